//! Draws the payload of a call from its type.
//!
//! Bugs show where calls meet on the same data. So most values come from earlier steps, and new ones from small sets.
//! Each string and number is drawn in a lottery among its possible sources. A source gains weight if its name suits the
//! field, and if calls with its values have had an effect.

use std::ops::RangeInclusive;
use std::rc::Rc;

use quorate_schema::{Field, Format, Length, Type, Variant, rfc3339};
use serde_json::{Map, Value, json};

use super::chooser::Chooser;
use super::hash::{mix, stem};
use super::interface::{Function, Interface};
use super::knowledge::Choice;
use super::memory::{Event, KnownValue, Recalled, Shelf, ValueKind};
use super::step::{Leaf, Link, Origin, pointer_to};
use crate::random::Random;

pub(super) const NAMES: [&str; 3] = ["ann", "bob", "eve"];
/// From this depth on, values are as small as their type allows, so that a recursive type ends.
const DEEP: usize = 8;
const DEPTH_MAX: usize = 32;
const ITEMS_MAX: u64 = 3;
/// A payload with this many values gets no further long list.
const LEAVES_MAX: usize = 40;
/// The simulator numbers its sessions, so their ids begin like this.
const SESSION_START: &str = "00000000-0000-0000-";
const DAY_SECONDS: i64 = 86_400;

/// The preferences of one run.
#[derive(Debug, Clone, Copy)]
pub(super) struct Taste {
    salt: u64,
    /// The chance that a new value is unusual, such as an empty string or the largest integer.
    extreme_percent: u32,
    long_list_percent: u32,
    /// The chance that an optional field has a value.
    option_percent: u32,
}

impl Taste {
    pub(super) fn new(random: &mut Random) -> Self {
        Self {
            salt: random.number(),
            extreme_percent: random.one_of([0, 0, 0, 0, 2, 15]),
            long_list_percent: random.one_of([0, 0, 3, 25]),
            option_percent: random.one_of([15, 50, 50, 85]),
        }
    }

    /// Returns the weight that this run gives to the thing with this name.
    pub(super) fn pick<const N: usize>(self, name: u64, weights: [f32; N]) -> f32 {
        weights[mix(self.salt, name) as usize % N]
    }
}

/// A way to make up a value.
#[derive(Debug, Clone, Copy)]
enum Invention {
    Tiny,
    Round,
    Large,
    /// A number up to the greatest that the function has accepted.
    Ample,
    /// A number in a description of the function.
    Documented,
    /// A number at which a comparison has turned.
    Boundary,
    /// A number or word in an error of the function.
    FromError,
    /// A time near the present.
    Soon,
    Name,
    /// A string that no step has used.
    Unused,
    Example,
    NearExample,
    /// An example of another function, or of a type.
    OtherExample,
    /// A string of the format in the schema.
    Formatted,
    /// A string of a common format.
    Guess,
}

/// The winner of a lottery.
enum Drawn {
    Known(Recalled),
    New(Invention),
}

/// Draws one payload.
pub(super) struct Drawer<'a, 'b> {
    chooser: &'b mut Chooser<'a>,
    interface: &'a Interface,
    function: &'a Function,
    /// The event that the call continues. The first value from another event moves it there.
    pub(super) focus: Option<Rc<Event>>,
    has_used_focus: bool,
    /// The strings and numbers in the payload so far.
    used: Vec<Value>,
    pub(super) links: Vec<Link>,
    pub(super) leaves: Vec<Leaf>,
}

/// The position of a value in the payload.
struct Slot<'a> {
    pointer: String,
    field: &'a str,
    depth: usize,
}

impl<'a> Slot<'a> {
    fn item(&self, position: usize) -> Self {
        let pointer = format!("{}/{position}", self.pointer);
        Self { pointer, field: self.field, depth: self.depth + 1 }
    }

    fn field(&self, field: &'a str) -> Self {
        Self { pointer: pointer_to(&self.pointer, field), field, depth: self.depth + 1 }
    }

    /// Returns the same position, for a variant or a part of its type.
    fn again(&self) -> Self {
        Self { pointer: self.pointer.clone(), field: self.field, depth: self.depth + 1 }
    }
}

impl<'a, 'b> Drawer<'a, 'b> {
    pub(super) fn new(
        chooser: &'b mut Chooser<'a>,
        function: &'a Function,
        focus: Option<Rc<Event>>,
    ) -> Self {
        Self {
            interface: chooser.knowledge.interface(chooser.run.has_upgraded()),
            chooser,
            function,
            focus,
            has_used_focus: false,
            used: Vec::new(),
            links: Vec::new(),
            leaves: Vec::new(),
        }
    }

    pub(super) fn payload(&mut self) -> Value {
        let Function { id, ty, .. } = self.function;
        self.draw(ty, &Slot { pointer: String::new(), field: &id.name, depth: 0 })
    }

    fn draw(&mut self, declared: &'a Type, slot: &Slot<'a>) -> Value {
        let schema = &self.interface.schema;
        let ty = schema.resolve_whole(declared);
        if let Some(hint) = self.hint(ty, slot) {
            return hint;
        }
        match ty {
            _ if slot.depth > DEPTH_MAX => Value::Null,
            Type::Constant(text) => text.as_str().into(),
            Type::Boolean => self.chooser.random.happens(50).into(),
            Type::Integer { min, max, .. } => {
                self.integer(within_64_bits(*min, *max), schema.is_timestamp(declared), slot)
            }
            Type::Number(_) => self.number(slot),
            Type::Text(rules) => self.string(rules.format, slot),
            Type::List(item, Length { min, max }) => {
                let count = self.count(slot).max(*min).min(max.unwrap_or(u64::MAX));
                (0..count as usize).map(|at| self.draw(item, &slot.item(at))).collect()
            }
            Type::Tuple(items) => {
                items.iter().enumerate().map(|(at, item)| self.draw(item, &slot.item(at))).collect()
            }
            Type::Map(key, value) => self.map(key, value, slot),
            Type::Object(fields) => self.fields(fields, slot).into(),
            Type::OneOf(variants) => match self.variant(variants, slot) {
                Some(variant) => self.draw(&variant.ty, &slot.again()),
                None => Value::Null,
            },
            Type::All(parts) => self.flattened(parts, slot),
            Type::Any => match self.chooser.random.below(4) {
                0 => self.string(Format::Plain, slot),
                1 => self.integer(i64::MIN.into()..=i64::MAX.into(), false, slot),
                2 => self.chooser.random.happens(50).into(),
                _ => Value::Null,
            },
            Type::Null | Type::Named(_) | Type::Optional(_) | Type::Enum(_) => Value::Null,
        }
    }

    /// Returns a value that the author has given for the field, unless the value belongs further inside.
    fn hint(&mut self, ty: &Type, slot: &Slot<'_>) -> Option<Value> {
        let hint = self.chooser.random.pick(self.chooser.knowledge.hints.get(slot.field)?)?;
        let is_unfit = match ty {
            Type::Constant(_) => true,
            // These wrap the arguments of a function.
            Type::Object(_) | Type::All(_) => slot.depth <= 1,
            Type::List(..) | Type::Tuple(_) => !hint.is_array(),
            _ => false,
        };
        if is_unfit { None } else { Some(hint.clone()) }
    }

    fn variant(&mut self, all: &'a [Variant], slot: &Slot<'_>) -> Option<&'a Variant> {
        if slot.depth > DEEP {
            return all.iter().min_by_key(|variant| names_in(&variant.ty));
        }
        self.chooser.random.pick(all)
    }

    /// Draws a struct with `#[serde(flatten)]`, which has the fields of all its parts.
    fn flattened(&mut self, parts: &'a [Type], slot: &Slot<'a>) -> Value {
        let mut whole = Map::new();
        for part in parts {
            match part {
                Type::Any => {}
                Type::Object(fields) => whole.extend(self.fields(fields, slot)),
                _ => match self.draw(part, &slot.again()) {
                    Value::Object(fields) => whole.extend(fields),
                    other => return other,
                },
            }
        }
        whole.into()
    }

    /// Draws the length of a list or map.
    fn count(&mut self, slot: &Slot<'_>) -> u64 {
        let may_be_long = self.used.len() < LEAVES_MAX && slot.depth < DEEP / 2;
        match slot.depth {
            DEEP.. => 0,
            _ if may_be_long
                && self.chooser.random.happens(self.chooser.taste.long_list_percent) =>
            {
                self.chooser.random.one_of([4, 4, 5, 6, 9, 11, 17, 33])
            }
            _ if self.chooser.random.happens(50) => 1,
            _ => self.chooser.random.number() % (ITEMS_MAX + 1),
        }
    }

    fn map(&mut self, key: &Type, value: &'a Type, slot: &Slot<'a>) -> Value {
        let keys = if matches!(key, Type::Integer { .. }) { ["1", "2", "3"] } else { NAMES };
        let mut map = Map::new();
        for key in keys.into_iter().take(self.count(slot) as usize) {
            let entry = Slot { field: slot.field, ..slot.field(key) };
            map.insert(key.to_owned(), self.draw(value, &entry));
        }
        map.into()
    }

    fn fields(&mut self, fields: &'a [Field], slot: &Slot<'a>) -> Map<String, Value> {
        let percent = self.chooser.taste.option_percent;
        let mut object = Map::new();
        for Field { name, ty, is_required, .. } in fields {
            if *is_required || (slot.depth < DEEP && self.chooser.random.happens(percent)) {
                object.insert(name.clone(), self.draw(ty, &slot.field(name)));
            }
        }
        object
    }

    /// Draws the source of a value. `inventions` compete with the known values of this kind, each with its weight.
    fn lottery(
        &mut self,
        field: &str,
        kind: ValueKind,
        fits: &dyn Fn(&Value) -> bool,
        inventions: &[(Invention, f32)],
    ) -> Drawn {
        let Chooser { knowledge, run, taste, .. } = *self.chooser;
        let field = stem(field);
        if let Some(key) = self.live_key(field, kind, fits) {
            return Drawn::Known(key);
        }
        let choice = |source: u64| Choice::new(self.function.hash, mix(field, source));
        let weight = |source: u64, prior: f32| {
            let lift = knowledge.scores.lift(choice(source)).min(4.0);
            prior
                * (lift * lift.sqrt() + 0.03)
                * taste.pick(mix(field, source), [0.3, 1.0, 1.0, 3.0])
        };
        let is_possible = |shelf: &&Shelf| {
            shelf.source.kind == kind
                && shelf.values.last().is_some_and(|known| fits(known.value()))
        };
        let shelves = Vec::from_iter(run.memory().shelves.iter().filter(is_possible));
        let focus = self.focus.as_ref().map_or(&[][..], |event| &event.values);
        // The many sources whose names do not suit the field share one weight.
        let share = 1.0 / (1.0 + shelves.len() as f32 / 8.0);
        let mut weights = Vec::with_capacity(shelves.len() + inventions.len());
        for Shelf { source, .. } in &shelves {
            let mut prior = if source.is_id { 2.5 * share } else { 0.8 * share };
            if source.stem == field {
                prior = if kind == ValueKind::String || source.is_id { 6.0 } else { 2.0 };
            }
            if focus.iter().any(|known| known.source.id == source.id) {
                prior *= 4.0;
            }
            weights.push(weight(source.id, prior));
        }
        // A field that is named after a collection mostly wants one of its keys.
        let has_keys = shelves.iter().any(|shelf| shelf.source.is_id && shelf.source.stem == field);
        let share = if has_keys { 0.35 } else { 1.0 };
        weights.extend(
            inventions.iter().map(|(invention, prior)| weight(*invention as u64, share * *prior)),
        );
        let position = self.chooser.random.weighted(&weights).expect("a value can be invented");
        match shelves.get(position) {
            Some(shelf) => {
                self.chooser.choices.push(choice(shelf.source.id));
                Drawn::Known(self.recall(shelf))
            }
            None => {
                let (invention, _) = inventions[position - shelves.len()];
                self.chooser.choices.push(choice(invention as u64));
                Drawn::New(invention)
            }
        }
    }

    /// Often returns the key of a row that has the facts which the field needs, or whose collection has the field's name.
    fn live_key(
        &mut self,
        field: u64,
        kind: ValueKind,
        fits: &dyn Fn(&Value) -> bool,
    ) -> Option<Recalled> {
        let needs = self.chooser.knowledge.needs(self.function.hash);
        let needed = needs.of_key(field);
        if needs.has_succeeded && needed == 0 || self.chooser.random.happens(35) {
            return None;
        }
        // A row in another state tests the checks of the command.
        let lacks_max = self.chooser.random.one_of([0, 0, needed.count_ones() / 2]);
        let suits = |row: &&Rc<Event>| {
            row.values.first().is_some_and(|KnownValue { source, value, .. }| {
                let is_wanted = if needed == 0 {
                    source.stem == field
                } else {
                    (needed & !row.facts).count_ones() <= lacks_max
                };
                is_wanted && source.kind == kind && fits(value) && !self.used.contains(value)
            })
        };
        let rows = Vec::from_iter(
            self.chooser.run.memory().rows().iter().map(|(_, row)| row).filter(suits),
        );
        let recent = self.chooser.random.one_of([1, 2, usize::MAX]);
        let row = self.chooser.random.pick(&rows[rows.len().saturating_sub(recent)..])?;
        self.chooser.choices.push(Choice::new(self.function.hash, field));
        if !std::mem::replace(&mut self.has_used_focus, true) {
            self.focus = Some(Rc::clone(row));
        }
        Some(Recalled { event: Rc::clone(row), position: 0 })
    }

    /// Prefers the value in the focus, and then a recent one.
    fn recall(&mut self, shelf: &Shelf) -> Recalled {
        let random = &mut *self.chooser.random;
        if let Some(event) = &self.focus {
            let is_wanted = |at: &usize| {
                let known = &event.values[*at];
                known.source.id == shelf.source.id && !self.used.contains(&known.value)
            };
            let positions = Vec::from_iter((0..event.values.len()).filter(is_wanted));
            if let Some(position) = random.pick(&positions).filter(|_| random.happens(85)) {
                self.has_used_focus = true;
                return Recalled { event: Rc::clone(event), position: *position };
            }
        }
        let recent = random.one_of([1, 3, usize::MAX]).saturating_add(self.used.len());
        let values = &shelf.values[shelf.values.len().saturating_sub(recent)..];
        let known = values[random.below(values.len())].clone();
        if !self.has_used_focus {
            self.has_used_focus = true;
            self.focus = Some(Rc::clone(&known.event));
        }
        known
    }

    fn linked(&mut self, known: &Recalled, slot: &Slot<'_>) -> Value {
        let origin = known.event.origin_of(known.position);
        self.links.extend(origin.map(|origin| Link { target: slot.pointer.clone(), origin }));
        known.value().clone()
    }

    fn is_extreme(&mut self) -> bool {
        self.chooser.random.happens(self.chooser.taste.extreme_percent)
    }

    fn integer(&mut self, range: RangeInclusive<i128>, is_time: bool, slot: &Slot<'_>) -> Value {
        let integer = if self.is_extreme() {
            let extremes = [*range.start(), *range.end(), range.end() - 1, range.end() / 2, -1];
            self.chooser.random.one_of(extremes)
        } else if is_time {
            self.time(slot)
        } else {
            self.amount(slot, &range)
        };
        let integer = json!(integer.min(*range.end()).max(*range.start()));
        self.used.push(integer.clone());
        let field = stem(slot.field);
        self.leaves.push(Leaf { pointer: slot.pointer.clone(), field, range: Some(range) });
        integer
    }

    fn time(&mut self, slot: &Slot<'_>) -> i128 {
        let drawn =
            self.lottery(slot.field, ValueKind::Time, &|_| true, &[(Invention::Soon, 12.0)]);
        let hours = [1, 2, 3, 24, 48, 72, 7 * 24, 30 * 24].map(|hours| hours * 3600);
        let seconds = if self.chooser.random.happens(40) {
            self.chooser.random.one_of([-DAY_SECONDS, -60, 0, 1, 10, 60, 120, 600])
        } else {
            self.chooser.random.one_of(hours)
        };
        let Drawn::Known(known) = drawn else {
            // The run fills in the value.
            self.links
                .push(Link { target: slot.pointer.clone(), origin: Origin::Clock { seconds } });
            return 0;
        };
        if self.chooser.random.happens(60) {
            return integer_in(&self.linked(&known, slot)).unwrap_or(0);
        }
        integer_in(known.value()).unwrap_or(0) + i128::from(seconds) * 1_000_000
    }

    fn amount(&mut self, slot: &Slot<'_>, range: &RangeInclusive<i128>) -> i128 {
        let knowledge = self.chooser.knowledge;
        let boundaries = knowledge.learned(stem(slot.field));
        let in_errors = knowledge.learned(self.function.hash).iter();
        let in_errors = Vec::from_iter(in_errors.filter_map(integer_in));
        let greatest = knowledge.needs(self.function.hash).greatest.get(&stem(slot.field));
        let greatest = greatest.copied().unwrap_or(0);
        let inventions = [
            (Invention::Tiny, 5.0),
            (Invention::Round, 4.0),
            (Invention::Large, 2.0),
            (Invention::Ample, weight_if(greatest > 10, 3.0)),
            (Invention::Documented, weight_if(!self.function.numbers.is_empty(), 2.0)),
            (Invention::Boundary, weight_if(!boundaries.is_empty(), 3.0)),
            (Invention::FromError, weight_if(!in_errors.is_empty(), 1.0)),
        ];
        let fits = |value: &Value| integer_in(value).is_some_and(|known| range.contains(&known));
        let drawn = self.lottery(slot.field, ValueKind::Number, &fits, &inventions);
        let random = &mut *self.chooser.random;
        let base = match drawn {
            Drawn::Known(known) if fits(known.value()) && random.happens(80) => {
                return integer_in(&self.linked(&known, slot)).unwrap_or(0);
            }
            // A limit is often what remains of one number after another.
            Drawn::Known(known) => {
                let own = integer_in(known.value()).unwrap_or(0);
                let beside = known
                    .event
                    .values
                    .iter()
                    .filter(|other| other.source.kind == ValueKind::Number);
                let beside = Vec::from_iter(beside.filter_map(|other| integer_in(&other.value)));
                let other = random.pick(&beside).copied().unwrap_or(0);
                return random.one_of([
                    own - 1,
                    own + 1,
                    own + 1,
                    own / 2,
                    (own - other).abs(),
                    own + other,
                ]);
            }
            Drawn::New(Invention::Tiny) => return random.one_of([0, 1, 1, 1, 2, 2, 3, 4]),
            Drawn::New(Invention::Round) => {
                return random.one_of([5, 7, 10, 10, 20, 30, 50, 60, 100]);
            }
            Drawn::New(Invention::Ample) => {
                return greatest - random.below(greatest as usize / 2 + 1) as i128;
            }
            Drawn::New(Invention::Documented) => random.pick(&self.function.numbers).copied(),
            Drawn::New(Invention::Boundary) => random.pick(boundaries).and_then(integer_in),
            Drawn::New(Invention::FromError) => random.pick(&in_errors).copied(),
            Drawn::New(_) => {
                let odd = i128::from(random.number() % 10_000);
                return random.one_of([
                    250,
                    500,
                    1000,
                    1000,
                    3600,
                    10_000,
                    100_000,
                    odd,
                    odd,
                    odd / 10,
                ]);
            }
        };
        base.unwrap_or(0) + random.one_of([-1, 0, 0, 1])
    }

    fn number(&mut self, slot: &Slot<'_>) -> Value {
        if self.is_extreme() {
            return self.chooser.random.one_of([-1.0, 1e-9, 1e300, -1e300]).into();
        }
        match self.lottery(slot.field, ValueKind::Number, &|_| true, &[(Invention::Round, 8.0)]) {
            Drawn::Known(known) => self.linked(&known, slot),
            Drawn::New(_) => self.chooser.random.one_of([0.0, 0.1, 0.2, 1.0, 2.5, 100.0]).into(),
        }
    }

    fn string(&mut self, format: Format, slot: &Slot<'_>) -> Value {
        let leaf = Leaf { pointer: slot.pointer.clone(), field: stem(slot.field), range: None };
        if let Some(formatted) = self.formatted(format) {
            // Unlike a date or a decimal, a UUID mostly names a row.
            if format == Format::Uuid {
                self.leaves.push(leaf);
            }
            // The same length tells a UUID or date from most other strings.
            let fits =
                |value: &Value| value.as_str().is_some_and(|text| text.len() == formatted.len());
            return match self.lottery(
                slot.field,
                ValueKind::String,
                &fits,
                &[(Invention::Formatted, 8.0)],
            ) {
                Drawn::Known(known) => self.linked(&known, slot),
                Drawn::New(_) => formatted.into(),
            };
        }
        self.leaves.push(leaf);
        if self.is_extreme() {
            let long = "x".repeat(300);
            return self.chooser.random.one_of(["", " ann", "ANN", "Zoë 東京", &long]).into();
        }
        let links = self.links.len();
        let mut text = self.text(slot);
        // The same value twice, as in a transfer to oneself, should be possible but not usual.
        for _ in 0..3 {
            if self.used.contains(&text) && self.chooser.random.happens(85) {
                self.links.truncate(links);
                self.chooser.choices.pop();
                text = self.text(slot);
            }
        }
        self.used.push(text.clone());
        text
    }

    fn text(&mut self, slot: &Slot<'_>) -> Value {
        let examples = &self.function.examples;
        let in_errors = self.chooser.knowledge.learned(self.function.hash).iter();
        let in_errors = Vec::from_iter(in_errors.filter(|word| word.is_string()));
        let inventions = [
            (Invention::Name, 6.0),
            (Invention::Unused, 0.4 + self.used.len() as f32 / 4.0),
            (Invention::Example, weight_if(!examples.is_empty(), 5.0)),
            (Invention::NearExample, weight_if(!examples.is_empty(), 2.0)),
            (Invention::OtherExample, weight_if(!self.interface.examples.is_empty(), 0.7)),
            (Invention::FromError, weight_if(!in_errors.is_empty(), 0.3)),
            (Invention::Guess, 0.3),
        ];
        // As a name, the id of a session would make rows look related to that session.
        let may_be_session = stem(slot.field) == stem("session") || self.chooser.random.happens(3);
        let fits = |value: &Value| {
            may_be_session || value.as_str().is_some_and(|text| !text.starts_with(SESSION_START))
        };
        let invention = match self.lottery(slot.field, ValueKind::String, &fits, &inventions) {
            Drawn::Known(known) => return self.linked(&known, slot),
            Drawn::New(invention) => invention,
        };
        let random = &mut *self.chooser.random;
        match invention {
            Invention::Unused => format!("new{}", random.below(10_000)).into(),
            Invention::Example => random.pick(examples).cloned().into(),
            Invention::NearExample => random
                .pick(examples)
                .map(|example| neighbour_of(example, random.one_of([1, 1, 2, 3])))
                .into(),
            Invention::OtherExample => random.pick(&self.interface.examples).cloned().into(),
            Invention::FromError => in_errors[random.below(in_errors.len())].clone(),
            Invention::Guess => {
                random.one_of(["ann@example.com", "A1", "A2", "2025-01-02", "EUR", "1"]).into()
            }
            _ => random.one_of(NAMES).into(),
        }
    }

    /// Draws the id of the user who sends the call, such as the owner of the row in the focus.
    pub(super) fn user_id(&mut self) -> String {
        let fits = |value: &Value| value.as_str().is_some_and(|id| (1..=64).contains(&id.len()));
        let inventions = [(Invention::Name, 8.0), (Invention::Unused, 0.5)];
        match self.lottery("user", ValueKind::String, &fits, &inventions) {
            Drawn::Known(known) if fits(known.value()) => {
                known.value().as_str().unwrap_or_default().to_owned()
            }
            Drawn::New(Invention::Unused) => format!("new{}", self.chooser.random.below(10_000)),
            _ => self.chooser.random.one_of(NAMES).to_owned(),
        }
    }

    fn formatted(&mut self, format: Format) -> Option<String> {
        let random = &mut *self.chooser.random;
        let digit = random.one_of([1, 2, 3]);
        let days = random.one_of([-1, 0, 0, 1, 1, 2, 2, 3, 4, 7, 31]);
        let now_us = self.chooser.run.machine().time().as_micros();
        let day = || {
            rfc3339(now_us.saturating_add_signed(days * DAY_SECONDS * 1_000_000))[..10].to_owned()
        };
        Some(match format {
            Format::Uuid => format!("00000000-0000-4000-8000-00000000000{digit}"),
            Format::Date => day(),
            Format::DateTime => format!("{}T1{digit}:00:00Z", day()),
            Format::LocalDateTime => format!("{}T1{digit}:00:00", day()),
            Format::Base64 => format!("AAA{digit}"),
            Format::Decimal | Format::Pattern if random.happens(70) => format!("{digit}.50"),
            _ => return None,
        })
    }
}

fn weight_if(is_possible: bool, weight: f32) -> f32 {
    if is_possible { weight } else { 0.0 }
}

/// Adds to the number at the end of a text, or appends one. This makes a second seat of `A1`.
pub(super) fn neighbour_of(text: &str, distance: u64) -> String {
    let start = text.trim_end_matches(|letter: char| letter.is_ascii_digit());
    let digits = &text[start.len()..];
    let number = digits.parse::<u64>().unwrap_or(0).saturating_add(distance);
    format!("{start}{number:0width$}", width = digits.len())
}

pub(super) fn integer_in(value: &Value) -> Option<i128> {
    value.as_number()?.as_i128()
}

/// Narrows a range to the integers that a [`Value`] can hold.
fn within_64_bits(min: i128, max: i128) -> RangeInclusive<i128> {
    min.max(i64::MIN.into())..=max.min(u64::MAX.into())
}

/// Counts the named types in a type. Only they can be recursive.
fn names_in(ty: &Type) -> usize {
    let mut count = 0;
    ty.walk("", &mut |_, part| count += usize::from(matches!(part, Type::Named(_))));
    count
}
