//! Writes the versions of a module that random changes lead to, and says which rows they store.

use std::collections::BTreeMap;

use serde_json::{Value, json};

/// A conversion of the data adds this to the field `amount`.
const OFFSET: u64 = 100;
/// Does not fit into the first type of `amount`.
const LARGE: u64 = 1 << 40;

/// A row by the first names of its fields. Absent fields are left out.
pub(super) type Row = BTreeMap<String, Value>;

/// A change that the manual teaches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    AddQuery,
    AddIndex,
    AddCollection,
    RenameInCode,
    UpgradeRows,
    Migrate,
    UpgradeRowsOneWay,
    MigrateOneWay,
    AddField,
    AddVariant,
    AddTimers,
    RenameWithAlias,
    WidenInteger,
    DropField,
    RaiseMax,
    NarrowUniqueIndex,
    /// Doubles `amount`, so the way back rounds an odd one.
    UpgradeRowsToHalves,
    MigrateToHalves,
    /// Halves `amount`, and so rounds it.
    UpgradeRowsToPairs,
    MigrateToPairs,
}

impl Change {
    pub(super) const OF_VALUES: [Self; 4] = [
        Self::UpgradeRowsToHalves,
        Self::MigrateToHalves,
        Self::UpgradeRowsToPairs,
        Self::MigrateToPairs,
    ];

    pub(super) const ALL: [Self; 20] = [
        Self::AddQuery,
        Self::AddIndex,
        Self::AddCollection,
        Self::RenameInCode,
        Self::UpgradeRows,
        Self::Migrate,
        Self::UpgradeRowsOneWay,
        Self::MigrateOneWay,
        Self::AddField,
        Self::AddVariant,
        Self::AddTimers,
        Self::RenameWithAlias,
        Self::WidenInteger,
        Self::DropField,
        Self::RaiseMax,
        Self::NarrowUniqueIndex,
        Self::UpgradeRowsToHalves,
        Self::MigrateToHalves,
        Self::UpgradeRowsToPairs,
        Self::MigrateToPairs,
    ];

    /// Returns true if the deployment loses a part of each amount.
    fn rounds(self) -> bool {
        matches!(self, Self::UpgradeRowsToPairs | Self::MigrateToPairs)
    }

    /// Returns true if the deployment changes each amount without a way back, and so needs consent.
    pub(super) fn is_one_way(self) -> bool {
        self.rounds() || matches!(self, Self::UpgradeRowsOneWay | Self::MigrateOneWay)
    }

    fn doubles(self) -> bool {
        matches!(self, Self::UpgradeRowsToHalves | Self::MigrateToHalves)
    }

    fn upgrades_rows(self) -> bool {
        matches!(
            self,
            Self::UpgradeRows
                | Self::UpgradeRowsOneWay
                | Self::UpgradeRowsToHalves
                | Self::UpgradeRowsToPairs
        )
    }

    fn converts(self) -> bool {
        self.upgrades_rows()
            || matches!(
                self,
                Self::Migrate | Self::MigrateOneWay | Self::MigrateToHalves | Self::MigrateToPairs
            )
    }

    /// Converts a row of the previous version, as the deployment does.
    pub(super) fn convert(self, row: &mut Row) {
        if self.rounds() {
            row.insert("amount".to_owned(), json!(amount(row) / 2));
        } else if self.doubles() {
            row.insert("amount".to_owned(), json!(amount(row) * 2));
        } else if self.converts() {
            row.insert("amount".to_owned(), json!(amount(row) + OFFSET));
        }
        if self == Self::DropField {
            row.remove("legacy");
        }
    }

    /// Converts a row to the previous version, as the rollback does.
    pub(super) fn convert_back(self, row: &mut Row) {
        if self.converts() {
            row.insert("amount".to_owned(), json!(amount(row) - OFFSET));
        }
    }
}

fn amount(row: &Row) -> u64 {
    row["amount"].as_u64().unwrap()
}

/// The changes since the first version, of which none occurs twice.
#[derive(Debug, Clone, Default)]
pub(super) struct Design(pub(super) Vec<Change>);

/// A field of the table.
struct Field {
    first_name: &'static str,
    name: &'static str,
    type_code: &'static str,
}

impl Design {
    /// Returns `changed` if the change has been made, and otherwise `original`.
    fn after<T>(&self, change: Change, changed: T, original: T) -> T {
        if self.0.contains(&change) { changed } else { original }
    }

    fn fields(&self) -> Vec<Field> {
        let renamed = |first_name, name, type_code| Field { first_name, name, type_code };
        let field = |name, type_code| renamed(name, name, type_code);
        let text = |name| field(name, "t.string()");
        let note = renamed("note", "remark", r#"t.string().storedAs("note")"#);
        let owner = renamed("owner", "holder", r#"t.string().alias("owner")"#);
        let states =
            self.after(Change::AddVariant, r#"t.enum("open", "done")"#, r#"t.enum("open")"#);
        let mut fields = vec![
            field("amount", self.after(Change::WidenInteger, "t.uint()", "t.u32()")),
            field("state", states),
            field(
                "seats",
                self.after(Change::RaiseMax, "t.uint({ max: 99 })", "t.uint({ max: 9 })"),
            ),
            text("code"),
            field("archived", "t.boolean()"),
            self.after(Change::RenameInCode, note, text("note")),
            self.after(Change::RenameWithAlias, owner, text("owner")),
        ];
        fields.extend(self.after(
            Change::AddField,
            Some(field("color", "t.string().optional()")),
            None,
        ));
        fields.extend(self.after(Change::DropField, None, Some(text("legacy"))));
        fields
    }

    /// Returns a row that uses all that this version allows. Its amount is odd.
    pub(super) fn row(&self, id: u64, number: u64) -> Row {
        let number = 2 * number + 1;
        let value = |name| match name {
            "amount" => json!(10 * OFFSET + number + self.after(Change::WidenInteger, LARGE, 0)),
            "state" => json!(self.after(Change::AddVariant, "done", "open")),
            "seats" => json!(self.after(Change::RaiseMax, 99, 9)),
            "code" => json!(self.after(Change::NarrowUniqueIndex, 0, id).to_string()),
            "archived" => json!(self.after(Change::NarrowUniqueIndex, true, false)),
            _ => json!(format!("{name} {number}")),
        };
        let names = self.fields().into_iter().map(|field| field.first_name);
        names.map(|name| (name.to_owned(), value(name))).collect()
    }

    /// Returns the state version after the last change that `is_wanted` accepts.
    fn version_after(&self, is_wanted: fn(Change) -> bool) -> usize {
        let conversions: Vec<_> = self.0.iter().filter(|change| change.converts()).collect();
        conversions
            .iter()
            .rposition(|change| is_wanted(**change))
            .map_or(1, |position| position + 2)
    }

    /// Returns the code that follows the table's declaration, and the options of the module. Only the last change keeps
    /// its conversion.
    fn conversion(&self) -> [String; 2] {
        let version = self.version_after(Change::converts);
        let from = version - 1;
        let last = self.0.last().copied();
        let halved = "Math.floor(row.amount / 2)".to_owned();
        let [forward, back] = match last {
            Some(change) if change.rounds() => [halved, String::new()],
            Some(change) if change.doubles() => ["2 * row.amount".to_owned(), halved],
            _ => [format!("row.amount + {OFFSET}"), format!("row.amount - {OFFSET}")],
        }
        .map(|amount| format!("(row) => ({{ ...row, amount: {amount} }})"));
        let up = format!("migrateFrom: {{ {from}: (cx) => cards.migrate(cx, Card, {forward}) }},");
        let down = format!("migrateDownTo: {{ {from}: (cx) => cards.migrate(cx, Card, {back}) }},");
        let mut earlier = self.clone();
        earlier.0.pop_if(|change| change.upgrades_rows());
        let mut of_table = match earlier.version_after(Change::upgrades_rows) {
            1 => String::new(),
            of_rows => format!(".version({of_rows})"),
        };
        let mut of_module = format!("stateVersion: {version},");
        match last {
            Some(Change::UpgradeRows | Change::UpgradeRowsToHalves) => {
                of_table += &format!(".upgrade({version}, Card, {forward}, {{ back: {back} }})")
            }
            Some(Change::UpgradeRowsOneWay | Change::UpgradeRowsToPairs) => {
                of_table += &format!(".upgrade({version}, Card, {forward})")
            }
            Some(Change::Migrate | Change::MigrateToHalves) => of_module += &(up + &down),
            Some(Change::MigrateOneWay | Change::MigrateToPairs) => of_module += &up,
            _ => {}
        }
        [of_table, of_module]
    }

    /// Returns a module whose command `put` stores a [`Row`], and whose query `all` returns the rows by their ids.
    pub(super) fn source(&self) -> String {
        let each_field =
            |code: fn(&Field) -> String| self.fields().iter().map(code).collect::<String>();
        let types = each_field(|field| format!("{}: {},", field.name, field.type_code));
        let stored = each_field(|field| format!("{}: given.{},", field.name, field.first_name));
        let shown = each_field(|field| format!("{}: card.{},", field.first_name, field.name));
        let [of_table, of_module] = self.conversion();
        let code_for = |change, code| self.after(change, code, "");
        let index =
            code_for(Change::AddIndex, r#".index("byAmount", t.uint(), (card) => card.amount)"#);
        let code = self.after(
            Change::NarrowUniqueIndex,
            "card.archived ? undefined : card.code",
            "card.code",
        );
        let unique =
            format!(r#".index("byCode", t.string(), (card) => {code}, {{ unique: true }})"#);
        let query =
            code_for(Change::AddQuery, "hours: q.query({ returns: t.uint(), handler: () => 8 }),");
        let dropped = code_for(Change::DropField, r#"dropped: ["cards.legacy"],"#);
        let seen = code_for(Change::AddCollection, r#"const seen = q.set("seen", t.uint());"#);
        let see = code_for(Change::AddCollection, "seen.add(cx, id);");
        let timers =
            code_for(Change::AddTimers, r#"const due = q.timers("due", t.uint(), () => {});"#);
        let set_timer = code_for(Change::AddTimers, "due.set(cx, id, cx.time + 86_400_000);");
        format!(
            r#"import * as q from "quorate";
            import {{ t }} from "quorate";
            const Card = t.object({{ {types} }});
            const cards = q.table("cards", t.uint(), Card){unique}{index}{of_table};
            {seen} {timers}
            const put = q.command({{
              args: {{ id: t.uint(), row: t.json() }},
              handler(cx, {{ id, row }}) {{
                const given = row as any;
                cards.set(cx, id, {{ {stored} }});
                {see} {set_timer}
              }},
            }});
            const all = q.query({{
              returns: t.json(),
              handler(cx) {{
                const rows = cards.entries(cx).map(([id, card]) => [id, {{ {shown} }}]);
                return JSON.parse(JSON.stringify(Object.fromEntries(rows.toArray())));
              }},
            }});
            export default q.defineModule({{ {of_module} {dropped} commands: {{ put }}, queries: {{ all, {query} }} }});"#
        )
    }
}
