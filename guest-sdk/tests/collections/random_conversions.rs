//! A random test of the check of conversions. If one is activated without consent, the old rows can be recovered exactly:
//! they are still in their place, or the way back returns them. And an exact conversion needs no consent.
//!
//! Each [`Case`] has a random type, random rows, and an [`Edit`] for each field. Rust cannot create types at run time,
//! so the modules store untyped JSON, and [`Typed`] puts the drawn types into their descriptions.
//!
//! To run more cases:
//!
//! ```text
//! QUORATE_SEED=5000 QUORATE_CASES=10000 cargo test -p quorate-guest --test guest random_conversions
//! ```

use std::cell::RefCell;
use std::marker::PhantomData;
use std::rc::Rc;
use std::time::Duration;

use fastrand::Rng;
use quorate_guest::Upgrade;
use quorate_guest::native::{Export, ExportedModule, Host};
use quorate_guest::prelude::*;
use quorate_sim::{Checks, Sim, StartError};
use serde_json::{Value, json};

/// More than one batch of the check.
const MANY: u32 = 1100;

#[derive(Debug)]
enum Kind {
    Number,
    Flag,
    Text,
    State,
    Optional(Box<Kind>),
    List(Box<Kind>),
    Record(Box<Kind>),
    Object(Vec<Field>),
}

#[derive(Debug)]
struct Field {
    name: String,
    kind: Kind,
    edit: Edit,
}

/// The change of a field. The last three may lose values, depending on the rows.
#[derive(Debug)]
enum Edit {
    Keep,
    /// Only the new type has the field.
    Add(Value),
    Rename,
    /// Puts the value into a list.
    Wrap,
    /// The way back fills in this value.
    Remove(Value),
    Reset(Value),
    /// Turns the first value into the second, and the way back does the opposite.
    Replace(Value, Value),
}

/// Gets a field and the object that has it. Returns the name and the value that the field has in another object.
type FieldRule = fn(&Field, &Value) -> Option<(String, Value)>;

impl Kind {
    fn draw(random: &mut Rng, depth: u32) -> Self {
        match random.u32(..if depth == 0 { 4 } else { 9 }) {
            0 => Self::Number,
            1 => Self::Flag,
            2 => Self::Text,
            3 => Self::State,
            4 => Self::Optional(Self::draw(random, depth - 1).into()),
            5 => Self::List(Self::draw(random, depth - 1).into()),
            6 => Self::Record(Self::draw(random, depth - 1).into()),
            _ => Self::Object(Field::draw_some(random, depth - 1)),
        }
    }

    /// Draws from few values, so that equal and empty ones are common.
    fn value(&self, random: &mut Rng) -> Value {
        let count = random.usize(..3);
        match self {
            Self::Number => json!(count),
            Self::Flag => json!(random.bool()),
            Self::Text => Value::from(["", "a", "é"][count]),
            Self::State => Value::from(["active", "blocked", "closed"][count]),
            Self::Optional(_) if count == 0 => Value::Null,
            Self::Optional(inner) => inner.value(random),
            Self::List(item) => (0..count).map(|_| item.value(random)).collect(),
            Self::Record(item) => {
                (0..count).map(|key| (key.to_string(), item.value(random))).collect()
            }
            Self::Object(fields) => {
                let old = fields.iter().filter(|field| !matches!(field.edit, Edit::Add(_)));
                old.map(|field| (field.name.clone(), field.kind.value(random))).collect()
            }
        }
    }

    /// Returns the type before or after the edits, as a module describes it.
    fn describe(&self, is_edited: bool) -> Value {
        match self {
            Self::Number => json!("u64"),
            Self::Flag => json!("bool"),
            Self::Text => json!("string"),
            Self::State => {
                json!({ "variants": [[["active"], "null"], [["blocked"], "null"], [["closed"], "null"]] })
            }
            Self::Optional(inner) => json!({ "optional": inner.describe(is_edited) }),
            Self::List(item) => json!({ "list": item.describe(is_edited) }),
            Self::Record(item) => json!({ "map": ["string", item.describe(is_edited)] }),
            Self::Object(fields) => {
                let fields: Value =
                    fields.iter().filter_map(|field| field.describe(is_edited)).collect();
                json!({ "fields": fields })
            }
        }
    }

    /// Builds each object in `value` again, by a rule.
    fn rebuild(&self, value: &Value, rule: FieldRule) -> Value {
        match (self, value) {
            (Self::Optional(inner), _) => inner.rebuild(value, rule),
            (Self::List(item), Value::Array(items)) => {
                items.iter().map(|value| item.rebuild(value, rule)).collect()
            }
            (Self::Record(item), Value::Object(entries)) => entries
                .iter()
                .map(|(key, value)| (key.clone(), item.rebuild(value, rule)))
                .collect(),
            (Self::Object(fields), Value::Object(_)) => {
                fields.iter().filter_map(|field| rule(field, value)).collect()
            }
            _ => value.clone(),
        }
    }
}

impl Field {
    fn draw_some(random: &mut Rng, depth: u32) -> Vec<Self> {
        (0..random.u32(1..4)).map(|number| Self::draw(random, number, depth)).collect()
    }

    fn draw(random: &mut Rng, number: u32, depth: u32) -> Self {
        let kind = Kind::draw(random, depth);
        let edit = match random.u32(..14) {
            0 => Edit::Add(kind.rebuild(&kind.value(random), Self::forward)),
            1 => Edit::Rename,
            2 => Edit::Wrap,
            3 => Edit::Remove(kind.value(random)),
            4 => Edit::Reset(kind.value(random)),
            5 | 6 => Edit::Replace(kind.value(random), kind.value(random)),
            _ => Edit::Keep,
        };
        Self { name: format!("f{number}"), kind, edit }
    }

    fn new_name(&self) -> String {
        if matches!(self.edit, Edit::Rename) {
            format!("{}b", self.name)
        } else {
            self.name.clone()
        }
    }

    fn describe(&self, is_edited: bool) -> Option<Value> {
        let inner = self.kind.describe(is_edited);
        Some(match (&self.edit, is_edited) {
            (Edit::Add(_), false) | (Edit::Remove(_), true) => return None,
            (Edit::Wrap, true) => json!([[self.name], { "list": inner }]),
            (_, true) => json!([[self.new_name()], inner]),
            (_, false) => json!([[self.name], inner]),
        })
    }

    fn forward(&self, old: &Value) -> Option<(String, Value)> {
        let convert = |value: &Value| self.kind.rebuild(value, Self::forward);
        let value = &old[&self.name];
        let value = match &self.edit {
            Edit::Add(added) => added.clone(),
            Edit::Remove(_) => return None,
            Edit::Wrap => json!([convert(value)]),
            Edit::Reset(fixed) => convert(fixed),
            Edit::Replace(from, to) if value == from => convert(to),
            _ => convert(value),
        };
        Some((self.new_name(), value))
    }

    fn back(&self, new: &Value) -> Option<(String, Value)> {
        let convert = |value: &Value| self.kind.rebuild(value, Self::back);
        let value = &new[self.new_name()];
        let value = match &self.edit {
            Edit::Add(_) => return None,
            Edit::Remove(guess) => guess.clone(),
            Edit::Wrap => convert(&value[0]),
            Edit::Replace(from, to) if convert(value) == *to => from.clone(),
            _ => convert(value),
        };
        Some((self.name.clone(), value))
    }

    /// Reads the value in the field's old place, where a missing one counts as null.
    fn in_place(&self, new: &Value) -> Option<(String, Value)> {
        let value = self.kind.rebuild(&new[&self.name], Self::in_place);
        if matches!(self.edit, Edit::Add(_)) { None } else { Some((self.name.clone(), value)) }
    }
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Form {
    Upgrade,
    Migration,
}

#[derive(Debug)]
struct Case {
    kind: Kind,
    /// The key of a row is its position.
    rows: Vec<Value>,
    /// The conversion takes the first of these rows for the second, which may differ in one field.
    spoiled: Option<[Value; 2]>,
    /// The key of a row that the migration deletes.
    deleted: Option<u32>,
    form: Form,
    has_way_back: bool,
    /// True if the conversion under test is the way back of the later version.
    is_rollback: bool,
}

thread_local! {
    static CASE: RefCell<Option<Rc<Case>>> = const { RefCell::new(None) };
}

fn case() -> Rc<Case> {
    CASE.with_borrow(Clone::clone).unwrap()
}

impl Case {
    fn draw(seed: u64) -> Self {
        let random = &mut Rng::with_seed(seed);
        let mut fields = Field::draw_some(random, 2);
        fields.push(Field { name: "id".to_owned(), kind: Kind::Number, edit: Edit::Keep });
        let kind = Kind::Object(fields);
        let count = if seed.is_multiple_of(200) { MANY } else { random.u32(1..6) };
        let row = |id: u32| {
            let mut row = kind.value(random);
            row["id"] = json!(id);
            row
        };
        let rows: Vec<Value> = (0..count).map(row).collect();

        let unlucky = count - 1 - random.u32(..count.min(3));
        let original = rows[unlucky as usize].clone();
        let mut mistaken = original.clone();
        if let Some(other) = kind.value(random).get("f0") {
            mistaken["f0"] = other.clone();
        }
        let form = if random.bool() { Form::Upgrade } else { Form::Migration };
        let is_rollback = random.u32(..3) == 0;
        Self {
            spoiled: (count == MANY || random.u32(..3) == 0).then_some([original, mistaken]),
            deleted: (form == Form::Migration && random.u32(..8) == 0).then_some(unlucky),
            has_way_back: is_rollback || random.bool(),
            kind,
            rows,
            form,
            is_rollback,
        }
    }

    /// Converts a row from version 1 to 2 if `goes_up`, and otherwise from 2 to 1.
    fn convert(&self, row: &Value, goes_up: bool) -> Value {
        if goes_up == self.is_rollback {
            return self.kind.rebuild(row, Field::back);
        }
        let spoiled = self.spoiled.as_ref().filter(|[original, _]| original == row);
        self.kind.rebuild(spoiled.map_or(row, |[_, mistaken]| mistaken), Field::forward)
    }

    fn described_type(&self, state_version: u32) -> Value {
        self.kind.describe((state_version == 2) != self.is_rollback)
    }

    fn is_recovered(&self, converted: &[Value], rule: FieldRule) -> bool {
        converted.iter().map(|row| self.kind.rebuild(row, rule)).eq(self.rows.iter().cloned())
    }

    /// Returns true if the way back returns all rows.
    fn is_exact(&self) -> bool {
        let converted: Vec<_> =
            self.rows.iter().map(|row| self.convert(row, !self.is_rollback)).collect();
        self.has_way_back && self.deleted.is_none() && self.is_recovered(&converted, Field::back)
    }

    /// Returns the rows after the conversion, or the refusal.
    fn activate(&self) -> Result<Vec<Value>, String> {
        match (self.form, self.has_way_back, self.is_rollback) {
            (Form::Upgrade, false, _) => activate::<First, Upgrading>(),
            (Form::Upgrade, true, false) => activate::<First, UpgradingBack>(),
            (Form::Upgrade, true, true) => activate::<UpgradingBack, First>(),
            (Form::Migration, false, _) => activate::<First, Migrating>(),
            (Form::Migration, true, false) => activate::<First, MigratingBack>(),
            (Form::Migration, true, true) => activate::<MigratingBack, First>(),
        }
    }
}

const ONE_WAY: Upgrade<Value, Value> = Upgrade::new(2, |row: Value| case().convert(&row, true));
const BOTH_WAYS: Upgrade<Value, Value> = ONE_WAY.back(|row| case().convert(&row, false));
const ROWS: Table<u32, Value> = Table::new("rows", &[]);
const UPGRADED: Table<u32, Value> = Table::new("rows", &[]).upgrades(&[&ONE_WAY]);
const REVERSIBLE: Table<u32, Value> = Table::new("rows", &[]).upgrades(&[&BOTH_WAYS]);

fn migrate<M: Module>(cx: &mut Context<M>, goes_up: bool) -> Result<()> {
    let case = case();
    ROWS.migrate(cx, |row: Value| case.convert(&row, goes_up))?;
    if let Some(key) = case.deleted.filter(|_| goes_up != case.is_rollback) {
        ROWS.remove(cx, &key)?;
    }
    Ok(())
}

macro_rules! version {
    ($name:ident, $version:tt, $table:ident { $($function:tt)* }) => {
        struct $name;

        #[module(name = "drawn", state_version = $version, collections($table))]
        impl $name {
            #[command]
            fn fill(cx: &mut Context<Self>) -> Result<()> {
                (0_u32..).zip(&case().rows).try_for_each(|(key, row)| $table.insert(cx, &key, row))
            }

            $($function)*
        }
    };
}

version!(First, 1, ROWS {});
version!(Upgrading, 2, UPGRADED {});
version!(UpgradingBack, 2, REVERSIBLE {});
version!(Migrating, 2, ROWS {
    #[migrate(from = 1)]
    fn up(cx: &mut Context<Self>) -> Result<()> {
        migrate(cx, true)
    }
});
version!(MigratingBack, 2, ROWS {
    #[migrate(from = 1)]
    fn up(cx: &mut Context<Self>) -> Result<()> {
        migrate(cx, true)
    }

    #[migrate_down(to = 1)]
    fn down(cx: &mut Context<Self>) -> Result<()> {
        migrate(cx, false)
    }
});

/// `M` with the types of the case in its description.
struct Typed<M>(PhantomData<M>);

impl<M: Module> Module for Typed<M> {
    const STATE_VERSION: u32 = M::STATE_VERSION;
    type Codec = Json;
    type Command = ();
    type Response = ();
    type Query = ();
    type Answer = ();
    type Request = ();

    fn command(_: &mut Context<Self>, (): ()) -> Result<()> {
        unreachable!("`__RUN` calls M")
    }

    fn query(_: &ReadContext, (): ()) -> Result<()> {
        unreachable!("`__RUN` calls M")
    }
}

impl<M: ExportedModule> ExportedModule for Typed<M> {
    const MANIFEST: &'static [u8] = M::MANIFEST;
    const __RUN: fn(&dyn Host, Export, &[u8]) -> Vec<u8> = |host, export, input| {
        let output = M::__RUN(host, export, input);
        let Some(description) =
            str::from_utf8(&output).ok().filter(|text| text.contains(r#""value":"any""#))
        else {
            return output;
        };
        let typed = |field, version| format!(r#""{field}":{}"#, case().described_type(version));
        let description =
            description.replace(r#""value":"any""#, &typed("value", M::STATE_VERSION));
        description.replace(r#""old":"any""#, &typed("old", 1)).into_bytes()
    };
}

fn activate<Old: ExportedModule, New: ExportedModule>() -> Result<Vec<Value>, String> {
    let checks = Checks { twice: false, ..Checks::default() };
    let mut sim = Sim::builder().checks(checks).native::<Typed<Old>>().unwrap();
    sim.machine().command_without_session(br#""fill""#).unwrap().unwrap();
    let mut sim = match sim.upgrade_to::<Typed<New>>(b"").map_err(|failed| failed.why) {
        Ok(sim) => sim,
        Err(StartError::LosesData(refusal)) => return Err(refusal),
        Err(other) => panic!("{other}"),
    };
    // The upgraded rows are stored in the background.
    sim.advance(Duration::from_secs(1));
    let rows = sim.state().into_iter().filter(|(key, _)| key.starts_with(b"rows\0"));
    let parse =
        |row: &[u8]| serde_json::from_slice(row.strip_prefix(b"v2 ").unwrap_or(row)).unwrap();
    Ok(rows.map(|(_, row)| parse(&row)).collect())
}

#[test]
fn conversion_without_consent_loses_no_value() {
    let setting =
        |name, default| std::env::var(name).map_or(default, |text| text.parse::<u64>().unwrap());
    let first_seed = setting("QUORATE_SEED", 0);
    let cases = setting("QUORATE_CASES", 600);
    let (mut kept_in_place, mut returned, mut refused) = (0, 0, 0);
    for seed in (0..cases).map(|offset| first_seed.wrapping_add(offset)) {
        let case = Rc::new(Case::draw(seed));
        CASE.set(Some(Rc::clone(&case)));
        let context = || format!("QUORATE_SEED={seed} QUORATE_CASES=1: {case:?}");
        match case.activate() {
            Ok(rows) if case.is_recovered(&rows, Field::in_place) => kept_in_place += 1,
            Ok(rows) => {
                let has_returned = case.has_way_back && case.is_recovered(&rows, Field::back);
                assert!(has_returned, "{}\n{rows:?}", context());
                returned += 1;
            }
            Err(refusal) => {
                assert!(!case.is_exact(), "{}{refusal}", context());
                refused += 1;
            }
        }
    }
    let outcomes = [kept_in_place, returned, refused];
    assert!(outcomes.iter().all(|count| *count >= cases / 50), "an outcome is rare: {outcomes:?}");
}
