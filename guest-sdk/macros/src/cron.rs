//! Reads expressions of cron. The library for TypeScript has the same rules and messages.

struct Field {
    name: &'static str,
    min: usize,
    max: usize,
    /// The names of the values from `min` on.
    names: &'static [&'static str],
}

const MONTHS: &[&str] =
    &["JAN", "FEB", "MAR", "APR", "MAY", "JUN", "JUL", "AUG", "SEP", "OCT", "NOV", "DEC"];
const WEEKDAYS: &[&str] = &["SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT"];
const FIELDS: [Field; 5] = [
    Field { name: "minute", min: 0, max: 59, names: &[] },
    Field { name: "hour", min: 0, max: 23, names: &[] },
    Field { name: "day of month", min: 1, max: 31, names: &[] },
    Field { name: "month", min: 1, max: 12, names: MONTHS },
    Field { name: "day of week", min: 0, max: 7, names: WEEKDAYS },
];
const MONTH_DAYS: [u32; 13] = [0, 31, 29, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31];
const SHORTHANDS: [(&str, &str); 7] = [
    ("@hourly", "0 * * * *"),
    ("@daily", "0 0 * * *"),
    ("@midnight", "0 0 * * *"),
    ("@weekly", "0 0 * * 0"),
    ("@monthly", "0 0 1 * *"),
    ("@yearly", "0 0 1 1 *"),
    ("@annually", "0 0 1 1 *"),
];
const TIME_ZONES: &str = include_str!("time_zones.txt");

/// The parts of `quorate_guest::__private::Cron`.
#[derive(Debug, PartialEq)]
pub(crate) struct Expression {
    pub(crate) fields: [u64; 5],
    pub(crate) offset: i64,
    pub(crate) yearly: Vec<i64>,
    pub(crate) dated: Vec<i64>,
}

pub(crate) fn parse(expression: &str) -> Result<Expression, String> {
    let mut words: Vec<_> = expression.split_whitespace().collect();
    let named = words
        .first()
        .and_then(|word| word.strip_prefix("CRON_TZ=").or_else(|| word.strip_prefix("TZ=")));
    words.drain(..usize::from(named.is_some()));
    let zone = named.unwrap_or("UTC");
    let rules = TIME_ZONES.lines().find_map(|line| {
        let (rules, names) = line.rsplit_once('|')?;
        names.split(' ').any(|name| name == zone).then_some(rules)
    });
    let rules =
        rules.ok_or_else(|| format!("\"{zone}\" is not a time zone, such as Europe/Berlin"))?;
    let numbers = |part: &str| part.split(' ').filter_map(|number| number.parse().ok()).collect();
    let parts: Vec<Vec<i64>> = rules.split('|').map(numbers).collect();
    let [offset, yearly, dated] = parts.try_into().expect("a zone has three parts");
    Ok(Expression { fields: fields(&words)?, offset: offset[0], yearly, dated })
}

/// Returns a bit for each value of the five fields. A day matches if it is in the third or in the fifth.
fn fields(words: &[&str]) -> Result<[u64; 5], String> {
    let texts: Vec<_> = match words {
        [word] if word.starts_with('@') => {
            let found = SHORTHANDS.iter().find(|(name, _)| name.eq_ignore_ascii_case(word));
            let (_, fields) = found.ok_or_else(|| {
                format!("expected @hourly, @daily, @weekly, @monthly or @yearly, not \"{word}\"")
            })?;
            fields.split(' ').collect()
        }
        _ => words.to_vec(),
    };
    if texts.len() != 5 {
        return Err(format!(
            "expected 5 fields, not {}: minute, hour, day of month, month and day of week. \
             A time zone comes first, as in CRON_TZ=Europe/Berlin",
            texts.len()
        ));
    }
    let mut fields = [0; 5];
    for ((bits, field), text) in fields.iter_mut().zip(&FIELDS).zip(&texts) {
        for item in text.split(',') {
            *bits |= field.bits(item)?;
        }
    }
    let [minutes, hours, days, months, weekdays] = fields;
    let is_every = |at: usize| matches!(texts[at], "*" | "*/1");
    if !is_every(4) {
        let days = if is_every(2) { 0 } else { days };
        return Ok([minutes, hours, days, months, weekdays | (weekdays >> 7)]);
    }
    if !(1..=12)
        .any(|month| (months >> month) & 1 == 1 && days.trailing_zeros() <= MONTH_DAYS[month])
    {
        return Err("none of these months has such a day".into());
    }
    Ok([minutes, hours, days, months, 0])
}

impl Field {
    /// Reads an item of a list: `5`, `1-5` or `*`, perhaps with a step.
    fn bits(&self, item: &str) -> Result<u64, String> {
        let (range, step) = item.split_once('/').unwrap_or((item, "1"));
        let is_week = self.max == 7;
        let end = if is_week { 6 } else { self.max };
        let (first, last) = match range.split_once('-') {
            Some((from, to)) => (self.value(from)?, self.value(to)?),
            None if range == "*" => (self.min, end),
            None => {
                self.value(range).map(|it| (it, if range == item { it } else { it.max(end) }))?
            }
        };
        // Sunday ends `FRI-SUN`.
        let last = if is_week && first > 0 && last == 0 { 7 } else { last };
        if first > last {
            return Err(format!("the range \"{range}\" runs backwards"));
        }
        let (name, step_max) = (self.name, end - self.min + 1);
        let Some(step) = number(step).filter(|step| (1..=step_max).contains(step)) else {
            return Err(format!("the step of the {name} is 1 to {step_max}, not \"{step}\""));
        };
        Ok((first..=last).step_by(step).map(|value| 1_u64 << value).sum())
    }

    fn value(&self, text: &str) -> Result<usize, String> {
        let &Self { name, min, max, names } = self;
        let position = names.iter().position(|name| name.eq_ignore_ascii_case(text));
        let value = position.map(|at| min + at).or_else(|| number(text));
        value.filter(|value| (min..=max).contains(value)).ok_or_else(|| match names {
            [first, .., last] => {
                format!("the {name} is {min} to {max} or {first} to {last}, not \"{text}\"")
            }
            _ => format!("the {name} is {min} to {max}, not \"{text}\""),
        })
    }
}

fn number(text: &str) -> Option<usize> {
    text.parse().ok().filter(|_| !text.starts_with('+'))
}
