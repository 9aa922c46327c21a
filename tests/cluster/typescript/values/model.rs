//! Draws a table and a sequence of writes, and writes the program that checks each read.

use std::collections::BTreeMap;

use super::types::{Drawn, Random, Type, joined};

const WRITES: usize = 8;
/// The properties and stored names of the indexes.
const INDEXES: [(&str, &str); 3] =
    [("byA", "rows-by-a"), ("byB", "rows-by-b"), ("byTags", "rows-by-tags")];

pub(super) struct Case {
    pub(super) program: String,
    /// The stored keys and values at the end of the program.
    pub(super) data: BTreeMap<Vec<u8>, String>,
}

impl Case {
    pub(super) fn draw(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let mut table = Table::declare(&mut random);
        for _ in 0..WRITES {
            table.write(&mut random);
        }
        table.check_indexes(&mut random);
        let mut case = Self { data: table.data(), program: table.lines.join("\n") };

        // Two random types may overlap. Then the library may refuse a value, but must not change it.
        let union = Type::Union(vec![random.any_type(1), random.any_type(1)]);
        let values = joined((0..4).map(|_| random.value(&union).read));
        let union = union.source();
        case.program +=
            &format!("\nfor (const it of [{values}]) expectKeptOrAmbiguous(cx, {union}, it);");
        case
    }
}

struct Row {
    key: Drawn,
    value: Drawn,
    /// The encoded field for each index, if the row is in it.
    fields: [Option<Vec<u8>>; 3],
}

struct Table {
    /// There are few keys and fields, so that writes meet each other.
    keys: Vec<Drawn>,
    a_fields: Vec<Drawn>,
    b_fields: Vec<Drawn>,
    value_type: Type,
    /// The position of the unique index, if there is such a position.
    unique: usize,
    /// The runtime leaves a row with a record to the library, so only some tables have one.
    has_tags: bool,
    rows: BTreeMap<Vec<u8>, Row>,
    lines: Vec<String>,
}

impl Table {
    fn declare(random: &mut Random) -> Self {
        let types = [(); 3].map(|()| random.key_type());
        let [keys, a_fields, b_fields] =
            types.each_ref().map(|of| (0..5).map(|_| random.value(of)).collect());
        let [key, a, b] = types.each_ref().map(Type::source);
        let (value_type, unique, has_tags) =
            (random.any_type(3), random.below(6), random.one_in(2));
        let value = value_type.source();
        let tags = if has_tags { ", tags: t.record(t.null())" } else { "" };
        let declaration = format!(
            "const unique = (at) => ({{ unique: at === {unique} }});
const Row = t.object({{ a: {a}, b: {b}.optional(), value: {value}{tags} }});
const rows = table('rows', {key}, Row)
  .index('byA', {a}, (row) => row.a, unique(0))
  .index('byB', {b}, (row) => row.b, unique(1))
  .index('byTags', t.string(), (row) => row.tags && Object.keys(row.tags).join(''), unique(2));"
        );
        let (rows, lines) = (BTreeMap::new(), vec![declaration]);
        Self { keys, a_fields, b_fields, value_type, unique, has_tags, rows, lines }
    }

    fn write(&mut self, random: &mut Random) {
        let key = random.pick(&self.keys);
        let given = &key.given;
        let line = match random.below(10) {
            0 | 1 => {
                self.rows.remove(&key.key);
                format!("rows.delete(cx, {given});")
            }
            2 => {
                let deleted: Vec<_> =
                    self.rows.range(key.key.clone()..).take(2).map(|it| it.0.clone()).collect();
                self.rows.retain(|key, _| !deleted.contains(key));
                format!("expect(rows.deleteRange(cx, {{ gte: {given} }}, 2), {});", deleted.len())
            }
            3 => {
                let row = self.row(random, key.clone()).value.given;
                let set = format!("rows.set(cx, {given}, {{ ...{row}, value: NaN }})");
                format!("expectError(() => {set}, /wrong type/);")
            }
            _ => self.set(self.row(random, key.clone())),
        };
        let read = self.rows.get(&key.key).map_or("undefined", |row| &row.value.read);
        self.lines.extend([line, format!("expect(rows.get(cx, {given}), {read});")]);
    }

    fn row(&self, random: &mut Random, key: Drawn) -> Row {
        let a = random.pick(&self.a_fields);
        let b = (!random.one_in(3)).then(|| random.pick(&self.b_fields));
        let mut fields = [Some(a.key.clone()), b.as_ref().map(|b| b.key.clone()), None];
        let b = b.unwrap_or_else(Drawn::undefined);
        let mut value = vec![("a", a), ("b", b), ("value", random.value(&self.value_type))];
        if self.has_tags {
            let tags: Vec<_> = ["x", "y", "z"].into_iter().filter(|_| random.one_in(2)).collect();
            fields[2] = Some([tags.concat().as_bytes(), b"\0\x01"].concat());
            let entries = tags.into_iter().map(|tag| (tag, random.value(&Type::Null)));
            value.push(("tags", Drawn::record(entries.collect())));
        }
        Row { key, value: Drawn::object(&value), fields }
    }

    fn set(&mut self, row: Row) -> String {
        let set = format!("rows.set(cx, {}, {})", row.key.given, row.value.given);
        let unique = |row: &Row| row.fields.get(self.unique).cloned().flatten();
        let mut others = self.rows.values().filter(|other| other.key.key != row.key.key);
        if unique(&row).is_some() && others.any(|other| unique(other) == unique(&row)) {
            return format!("expectError(() => {set}, /has the same field/);");
        }
        self.rows.insert(row.key.key.clone(), row);
        set + ";"
    }

    /// Builds an index from the rows. Returns the field and the row of each entry, in order.
    fn index(&self, at: usize) -> Vec<(&[u8], &Row)> {
        let entries = self.rows.values().filter_map(|row| Some((row.fields[at].as_deref()?, row)));
        let mut entries: Vec<_> = entries.collect();
        entries.sort_by_key(|(field, _)| *field);
        entries
    }

    fn check_indexes(&mut self, random: &mut Random) {
        let check = |range: &str, rows: Vec<&Row>| {
            let entries =
                joined(rows.iter().map(|row| format!("[{},{}]", row.key.read, row.value.read)));
            format!("expectRange({range}, [{entries}], {range:?});")
        };
        let keys = |range: &str, entries: Vec<(&[u8], &Row)>| {
            let keys = joined(entries.iter().map(|(_, row)| row.key.read.clone()));
            format!("expectRange({range}, [{keys}], {range:?});")
        };
        let mut lines = vec![check("rows.entries(cx)", self.rows.values().collect())];
        for (at, (property, _)) in INDEXES.iter().enumerate() {
            lines.push(keys(&format!("rows.{property}.keys(cx)"), self.index(at)));
        }
        let bound = random.pick(&self.a_fields);
        let kind = random.pick(&["eq", "gt", "gte", "lt", "lte"]);
        let is_within = |field: &[u8]| match field.cmp(&bound.key) {
            std::cmp::Ordering::Less => kind.starts_with('l'),
            std::cmp::Ordering::Equal => kind.contains('e'),
            std::cmp::Ordering::Greater => kind.starts_with('g'),
        };
        let within = self.index(0).into_iter().filter(|(field, _)| is_within(field));
        lines.push(format!("const bounds = {{ {kind}: {} }};", bound.given));
        lines.push(check("rows.byA.entries(cx, bounds)", within.map(|(_, row)| row).collect()));
        self.lines.extend(lines);
    }

    fn data(&self) -> BTreeMap<Vec<u8>, String> {
        let rows = self.rows.iter();
        let rows =
            rows.map(|(key, row)| ([b"rows\0".as_slice(), key].concat(), row.value.json.clone()));
        let entries = INDEXES.iter().enumerate().flat_map(|(at, (_, name))| {
            let key = move |(field, row): (&[u8], &Row)| {
                [name.as_bytes(), b"\0", field, &row.key.key].concat()
            };
            self.index(at).into_iter().map(key)
        });
        rows.chain(entries.map(|key| (key, String::new()))).collect()
    }
}
