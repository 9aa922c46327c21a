//! Deploys random changes of types and rolls them back, while an analyst adds views, indexes and grants, and a dashboard
//! keeps joining two tables. `MIRROR_SEEDS` sets the number of seeds.
//!
//! Even seeds describe their types as the library for TypeScript does, and odd seeds as that for Rust.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use fastrand::Rng;
use serde_json::{Value, json};

use super::{Analyst, Collection, Server, Writer};

const SEEDS: u64 = 6;
const ACTIVATIONS: usize = 25;
/// The dashboard joins these collections, so no deployment removes them.
const JOINED: [&str; 2] = ["orders", "customers"];

/// Each ladder lists ever wider stored types, each with a value that the narrower ones lack.
const LADDERS: [&[(&str, &str)]; 5] = [
    &[
        (r#""u8""#, "7"),
        (r#""u16""#, "60000"),
        (r#""u32""#, "4000000000"),
        (r#""u64""#, "10000000000000000000"),
        (r#""f64""#, "0.5"),
    ],
    &[(r#""f32""#, "1.5"), (r#""f64""#, "0.1234567890123")],
    &[
        (r#"{"variants":[[["open"],"null"]]}"#, r#""open""#),
        (r#"{"variants":[[["open"],"null"],[["paid"],"null"]]}"#, r#""paid""#),
        (r#"{"variants":[[["open"],"null"],[["paid"],"null"],[["late"],"u8"]]}"#, r#"{"late":3}"#),
    ],
    &[
        (r#""uuid""#, r#""00112233-4455-6677-8899-aabbccddeeff""#),
        (r#""string""#, r#""text""#),
        (r#"{"union":["string","u8"]}"#, "9"),
        (r#""any""#, "[true]"),
    ],
    LISTS,
];
/// These types have the same type of column.
const LISTS: &[(&str, &str)] = &[(r#"{"list":"u8"}"#, "[1]"), (r#"{"list":"u32"}"#, "[70000]")];

#[derive(Debug, Clone)]
struct Field {
    /// The current name, and then the aliases.
    names: Vec<String>,
    ladder: usize,
    rung: usize,
    is_optional: bool,
}

/// The fields of each collection, by an id that survives renames.
type Module = BTreeMap<String, BTreeMap<u64, Field>>;

/// Something that the analyst has created for a field.
#[derive(Debug)]
struct Object {
    name: String,
    kind: Kind,
    collection: String,
    field: u64,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Kind {
    View,
    Index,
    TableGrant,
    ColumnGrant,
}

struct Model<'a> {
    random: Rng,
    is_typescript: bool,
    analyst: &'a Analyst,
    writer: Writer,
    /// The last module is the active one.
    history: Vec<Module>,
    withdrawn: Option<Module>,
    objects: Vec<Object>,
    /// The number of activations for which the copy has waited.
    waits: usize,
}

#[tokio::test]
#[ignore = "tools"]
async fn copy_follows_random_changes_and_rollbacks_or_waits_for_the_views_in_their_way() {
    let server = Server::start().await;
    let analyst = Analyst::of(&server).await;
    let dashboard = Analyst::of(&server).await;
    let seeds = std::env::var("MIRROR_SEEDS").map_or(SEEDS, |seeds| seeds.parse().unwrap());
    let mut waits = 0;
    for seed in 0..seeds {
        println!("seed {seed}");
        analyst.sql("drop schema if exists quorate cascade").await;
        let mut model = Model::start(seed, &server, &analyst).await;
        tokio::select! {
            () = model.run() => waits += model.waits,
            never = poll(&dashboard) => match never {},
        }
    }
    assert!(waits > 0);
    assert!(!std::fs::read_to_string(server.path("log")).unwrap().contains("deadlock"));
}

/// Panics if a query fails.
async fn poll(dashboard: &Analyst) -> Infallible {
    loop {
        for [first, second] in [JOINED, [JOINED[1], JOINED[0]]] {
            let join =
                format!("select count(*), pg_sleep(0.005) from {first} join {second} using (key)");
            assert_ne!(dashboard.sql(&join).await, "0|");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}

impl<'a> Model<'a> {
    async fn start(seed: u64, server: &Server, analyst: &'a Analyst) -> Self {
        let mut model = Self {
            random: Rng::with_seed(seed),
            is_typescript: seed.is_multiple_of(2),
            analyst,
            writer: Writer::opened(server).await,
            history: Vec::new(),
            withdrawn: None,
            objects: Vec::new(),
            waits: 0,
        };
        let first = JOINED.map(|name| (name.to_owned(), model.new_fields(3)));
        model.history.push(first.into());
        model.follow().await;
        model
    }

    async fn run(&mut self) {
        for _ in 0..ACTIVATIONS {
            self.add_object().await;
            if self.history.len() > 1 && self.random.u8(..3) == 0 {
                self.withdrawn = self.history.pop();
            } else {
                let again = self.withdrawn.take().filter(|_| self.random.bool());
                let module = again.unwrap_or_else(|| self.changed_module());
                self.history.push(module);
            }
            if self.random.u8(..5) == 0 {
                assert!(self.writer.reopen().await);
            }
            self.follow().await;
        }
    }

    fn active(&self) -> &Module {
        self.history.last().unwrap()
    }

    fn field_of(&self, object: &Object) -> Option<&Field> {
        self.active().get(&object.collection)?.get(&object.field)
    }

    fn new_name(&mut self) -> String {
        format!("{}{}", self.random.lowercase(), self.random.u32(..))
    }

    fn new_fields(&mut self, count: usize) -> BTreeMap<u64, Field> {
        let new_field = |_| {
            let names = vec![self.new_name()];
            let ladder = self.random.usize(..LADDERS.len());
            (self.random.u64(..), Field { names, ladder, rung: 0, is_optional: self.random.bool() })
        };
        (0..count).map(new_field).collect()
    }

    /// Returns the active module with some changes of docs/build/migrations.md.
    fn changed_module(&mut self) -> Module {
        let mut module = self.active().clone();
        // Once all rows have the current name, the aliases can go.
        for field in module.values_mut().flat_map(BTreeMap::values_mut) {
            if self.random.u8(..4) == 0 {
                field.names.truncate(1);
            }
        }
        for _ in 0..self.random.u8(1..5) {
            let name = self.random.choice(module.keys()).unwrap().clone();
            let fields = module.get_mut(&name).unwrap();
            let id = *self.random.choice(fields.keys()).unwrap();
            let field = fields.get_mut(&id).unwrap();
            match self.random.u8(..14) {
                0..3 => field.names.insert(0, self.new_name()),
                3..7 => field.rung = (field.rung + 1).min(LADDERS[field.ladder].len() - 1),
                7 => field.is_optional = true,
                8 | 9 => fields.extend(self.new_fields(1)),
                10 if fields.len() > 1 => drop(fields.remove(&id)),
                11 => drop(module.insert(self.new_name(), self.new_fields(2))),
                12 if !JOINED.contains(&name.as_str()) => drop(module.remove(&name)),
                // With `storedAs` or `serde(rename)`, a renamed field has the same description as before.
                _ => {}
            }
        }
        module
    }

    /// Returns the collections of the active module, each with this many random rows.
    fn random_data(&mut self, rows: usize) -> Vec<Collection> {
        let mut collections = Vec::new();
        for (name, fields) in self.active().clone() {
            let rows: Vec<_> = (0..rows).map(|_| self.random_row(&fields)).collect();
            let described = fields.values().map(|field| self.description(field)).collect();
            let mut collection = Collection::new(&name, &described, &rows);
            collection.table.lists_current_names_first = self.is_typescript;
            collections.push(collection);
        }
        collections
    }

    fn description(&self, field: &Field) -> Value {
        let mut names = field.names.clone();
        if !self.is_typescript {
            names.sort();
        }
        let ty: Value = LADDERS[field.ladder][field.rung].0.parse().unwrap();
        json!([names, if field.is_optional { json!({ "optional": ty }) } else { ty }])
    }

    fn random_row(&mut self, fields: &BTreeMap<u64, Field>) -> Value {
        let mut row = json!({});
        for field in fields.values() {
            if !field.is_optional || self.random.bool() {
                let (_, value) = LADDERS[field.ladder][self.random.usize(..=field.rung)];
                row[&field.names[0]] = value.parse().unwrap();
            } else if !self.is_typescript {
                row[&field.names[0]] = Value::Null;
            }
        }
        row
    }

    async fn add_object(&mut self) {
        let module = self.active().clone();
        let (collection, fields) = self.random.choice(&module).unwrap();
        let (id, field) = self.random.choice(fields).unwrap();
        let kinds = [Kind::View, Kind::View, Kind::Index, Kind::TableGrant, Kind::ColumnGrant];
        let kind = self.random.choice(kinds).unwrap();
        let name = self.new_name();
        let column = &field.names[0];
        let statement = match kind {
            Kind::View => {
                format!(
                    "create view {name} as select key, {column} as seen, _problem from {collection}"
                )
            }
            Kind::Index => format!("create index {name} on {collection} ({column}, key)"),
            Kind::TableGrant => {
                format!("create role {name}; grant select on {collection} to {name}")
            }
            Kind::ColumnGrant => {
                format!("create role {name}; grant select ({column}) on {collection} to {name}")
            }
        };
        self.analyst.sql(&statement).await;
        let collection = collection.clone();
        self.objects.push(Object { name, kind, collection, field: *id });
    }

    /// Loads the copy for the active module, and lets a round follow.
    async fn follow(&mut self) {
        let rows = self.random.usize(1..4);
        let data = self.random_data(rows);
        self.load(&data).await;
        // Without the order of the names, the copy may need the next round to give a column the right one.
        if self.is_typescript {
            self.check(&data).await;
        }
        let data = self.random_data(4);
        if let Err(error) = self.writer.round(&data).await {
            assert!(error.to_string().contains("does not fit"), "{error}");
            assert!(!self.writer.reopen().await);
            self.load(&data).await;
            self.writer.round(&data).await.unwrap();
        }
        self.check(&data).await;
    }

    /// Repeats a load, and runs the statements that the mirror prints. These may drop only views, and only for a
    /// field that is removed, or whose type can change.
    async fn load(&mut self, data: &[Collection]) {
        // Each view can stop the copy at a value, and then at the plan.
        for _ in 0..=2 * self.objects.len() {
            let Err(error) = self.writer.load(data).await else { return };
            let error = error.to_string();
            self.writer.reopen().await;
            if error.contains("does not fit") {
                continue;
            }
            self.analyst.obey(&error).await;
            self.waits += 1;
            let is_dropped = |object: &Object| error.contains(&format!(".{};", object.name));
            for object in self.objects.iter().filter(|object| is_dropped(object)) {
                assert_eq!(object.kind, Kind::View, "{error}");
                let field = self.field_of(object);
                assert!(field.is_none_or(|field| LADDERS[field.ladder] != LISTS), "{error}");
            }
            self.objects.retain(|object| !is_dropped(object));
        }
        panic!("the load does not end");
    }

    async fn check(&self, data: &[Collection]) {
        for Collection { table, rows } in data {
            let fields = &self.active()[&table.name];
            let expected: Vec<_> = rows.values().map(|row| with_all(fields, row)).collect();
            let mut found = self.rows_of(&table.name).await;
            for row in &mut found {
                row.as_object_mut()
                    .unwrap()
                    .retain(|name, _| name != "key" && !name.starts_with('_'));
            }
            assert_eq!(found, expected, "{}", table.name);
        }
        let tables = "select relname from pg_class where relnamespace = 'quorate'::regnamespace \
                      and relkind = 'r' and relname !~ '^_' order by 1";
        assert!(self.analyst.sql(tables).await.lines().eq(self.active().keys()));
        for object in &self.objects {
            self.check_object(object, data).await;
        }
    }

    async fn check_object(&self, object: &Object, data: &[Collection]) {
        let Object { name, collection, .. } = object;
        let Some(field) = self.field_of(object) else { return };
        let column = &field.names[0];
        let condition = match object.kind {
            Kind::View => return self.check_view(object, field, data).await,
            Kind::Index => format!("pg_get_indexdef('{name}'::regclass, 1, false) = '{column}'"),
            Kind::TableGrant => format!("has_table_privilege('{name}', '{collection}', 'select')"),
            Kind::ColumnGrant => {
                format!("has_column_privilege('{name}', '{collection}', '{column}', 'select')")
            }
        };
        assert_eq!(self.analyst.sql(&format!("select {condition}")).await, "t", "{object:?}");
    }

    /// A view shows each value exactly.
    async fn check_view(&self, view: &Object, field: &Field, data: &[Collection]) {
        let collection = data.iter().find(|one| one.table.name == view.collection).unwrap();
        let found = self.rows_of(&view.name).await;
        assert_eq!(found.len(), collection.rows.len());
        for (found, row) in found.iter().zip(collection.rows.values()) {
            let value = &row[&field.names[0]];
            assert_eq!(found["seen"], *value, "{view:?}");
            assert_eq!(found["_problem"], Value::Null, "{view:?}");
        }
    }

    async fn rows_of(&self, relation: &str) -> Vec<Value> {
        let select = format!("select to_jsonb(found) from {relation} as found order by key");
        self.analyst.sql(&select).await.lines().map(|row| row.parse().unwrap()).collect()
    }
}

/// Returns a row with null for each field that it lacks.
fn with_all(fields: &BTreeMap<u64, Field>, row: &Value) -> Value {
    fields.values().map(|field| (field.names[0].clone(), row[&field.names[0]].clone())).collect()
}
