//! The times of a cron expression in its time zone. All times are minutes since 1970.

use crate::calendar::{DAY_MINUTES, Date, weekday};

const EVERY_HOUR: u64 = (1 << 24) - 1;

/// An expression that `#[module]` has read. It has checked that such a time exists.
#[derive(Debug, Clone, Copy)]
pub struct Cron {
    /// A bit for each minute, hour, day of month, month and day of week.
    pub fields: [u64; 5],
    /// The zone of these fields.
    pub zone: TimeZone,
}

/// A line of the table of time zones (docs/internals/module-abi.md, "Schedules").
#[derive(Debug, Clone, Copy)]
pub struct TimeZone {
    /// The offset of a zone without yearly changes, after its last dated one.
    pub offset: i64,
    /// The month, the week, the day of week and the minute in UTC of each change, and the offset before it.
    pub yearly: &'static [i64],
    /// The time of each change, and the offset before it.
    pub dated: &'static [i64],
}

/// The time up to the next change of the clocks.
struct Period {
    offset: i64,
    end: i64,
}

impl Cron {
    /// Returns the first time after the minute `after`.
    ///
    /// A time that the clocks skip is due when they do so, and one that they repeat is due once. An expression for
    /// every hour keeps its rhythm instead.
    pub fn next_minute(self, after: i64) -> i64 {
        let keeps_rhythm = self.fields[1] == EVERY_HOUR;
        let mut period = self.zone.period(after);
        let mut first = after + 1;
        loop {
            let local = self.first_match(first + period.offset);
            let due = local - period.offset;
            if due < period.end {
                if keeps_rhythm || !self.zone.repeats_a_time(due) {
                    return due;
                }
                first = due + 1;
                continue;
            }
            first = period.end;
            period = self.zone.period(first);
            if !keeps_rhythm && local < first + period.offset {
                return first;
            }
        }
    }

    /// Returns the first local time from `minute` on that the fields name.
    fn first_match(self, mut minute: i64) -> i64 {
        let [minutes, hours, days, months, weekdays] = self.fields;
        let has = |bits: u64, value: i64| (bits >> value) & 1 == 1;
        loop {
            let day = minute.div_euclid(DAY_MINUTES);
            let of_day = minute.rem_euclid(DAY_MINUTES);
            let date = Date::from_days(day);
            let is_day = has(days, date.day) || has(weekdays, weekday(day));
            if !is_day || !has(months, date.month) {
                minute += DAY_MINUTES - of_day;
            } else if !has(hours, of_day / 60) {
                minute += 60 - of_day % 60;
            } else if !has(minutes, of_day % 60) {
                minute += 1;
            } else {
                return minute;
            }
        }
    }
}

impl TimeZone {
    fn period(self, minute: i64) -> Period {
        let dated = self.dated.as_chunks().0.iter().map(|&[end, offset]| Period { offset, end });
        let year = Date::from_days(minute.div_euclid(DAY_MINUTES)).year;
        let yearly = [year, year + 1].into_iter().flat_map(|year| {
            self.yearly.as_chunks().0.iter().map(move |&[month, week, day, of_day, offset]| {
                Period { offset, end: DAY_MINUTES * nth_weekday(year, month, week, day) + of_day }
            })
        });
        let last = Period { offset: self.offset, end: i64::MAX };
        dated.chain(yearly).find(|period| minute < period.end).unwrap_or(last)
    }

    /// Returns true if the clocks have shown the same time before they were put back.
    fn repeats_a_time(self, minute: i64) -> bool {
        let earlier = self.period(minute - DAY_MINUTES);
        let shift = earlier.offset - self.period(minute).offset;
        shift > 0 && minute - shift < earlier.end
    }
}

/// Returns days since 1970. The week 5 is the last one of its month.
fn nth_weekday(year: i64, month: i64, week: i64, day_of_week: i64) -> i64 {
    let first = Date { year, month, day: 1 }.days();
    let day = first + (day_of_week - weekday(first)).rem_euclid(7) + 7 * (week - 1);
    if Date::from_days(day).month == month { day } else { day - 7 }
}
