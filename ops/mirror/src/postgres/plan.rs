//! Decides how a table of the copy follows a new module. This file has no I/O.
//!
//! A column stays with its field through all renames and changes of its type, and so do its grants and comments. The
//! mirror never creates an object of a user again. If such an object keeps PostgreSQL from changing a type, the column
//! keeps its type for as long as it can show each value. After that, the copy waits.
//!
//! A column or table that the module no longer needs is dropped, unless an object of a user depends on it. Then it is
//! *set aside* under another name, and returns if the module needs it again. The copy waits if a view would lose its
//! values.

use super::catalog::{OwnColumn, OwnTable, Role};
use super::cells::SqlType;
use super::columns::{Column, aside_name};
use super::dependents::{Conflict, Dependent, Kind};

#[derive(Debug, Default)]
pub(super) struct Plan {
    /// Empty if the table stays as it is.
    pub(super) steps: Vec<Step>,
    /// The table after the steps, unless they drop it.
    pub(super) table: Option<OwnTable>,
    /// The conflicts for which the copy must wait.
    pub(super) obstacles: Vec<Conflict>,
    /// The conflicts for which a column keeps its type.
    pub(super) postponed: Vec<Conflict>,
}

#[derive(Debug)]
pub(super) enum Step {
    AddColumn {
        name: String,
        ty: String,
    },
    RenameColumn {
        from: String,
        to: String,
    },
    /// Rewrites the table, with NULL in these columns until the load fills them.
    ChangeTypes(Vec<OwnColumn>),
    DropColumn(String),
    RenameTable(String),
    DeleteRows,
    DropTable,
}

/// Plans for a table whose collection the copy no longer has.
pub(super) fn remove(table: &OwnTable, dependents: &[Dependent], taken: &[String]) -> Plan {
    if dependents.is_empty() {
        return Plan { steps: vec![Step::DropTable], ..Plan::default() };
    }
    let mut plan = Plan::default();
    let mut table = table.clone();
    if table.name == table.collection {
        let change = format!("the collection {:?} is removed", table.collection);
        plan.obstacles.extend(Conflict::new(change, dependents, &[Kind::Reader]));
        table.name = aside_name(&table.collection, taken);
        plan.steps = vec![Step::DeleteRows, Step::RenameTable(table.name.clone())];
    }
    Plan { table: Some(table), ..plan }
}

/// Plans for a table that must get the `wanted` columns.
pub(super) fn adapt(table: &OwnTable, wanted: &[Column], dependents: &[Dependent]) -> Plan {
    let mut planner = Planner {
        collection: &table.collection,
        wanted,
        dependents,
        taken: table.columns.iter().map(|own| own.name.clone()).collect(),
        columns: Vec::new(),
        retyped: Vec::new(),
        plan: Plan::default(),
    };
    let columns_of = |field: Option<usize>| -> Vec<OwnColumn> {
        table.columns.iter().filter(|own| field_of(own, wanted) == field).cloned().collect()
    };
    for own in columns_of(None) {
        planner.retire(own);
    }
    for (position, field) in wanted.iter().enumerate() {
        planner.follow(field, columns_of(Some(position)));
    }
    let Planner { columns, retyped, mut plan, .. } = planner;
    if !retyped.is_empty() {
        plan.steps.push(Step::ChangeTypes(retyped));
    }
    let name = table.collection.clone();
    if table.name != name {
        plan.steps.push(Step::RenameTable(name.clone()));
    }
    Plan { table: Some(OwnTable { collection: name.clone(), name, columns }), ..plan }
}

/// Returns the main column for a field. `previous` is the column that has had its values.
pub(super) fn main_column(field: &Column, previous: Option<&OwnColumn>) -> OwnColumn {
    let mut known_names = previous.map(|own| own.known_names.clone()).unwrap_or_default();
    for name in field.names.iter().rev() {
        if !known_names.contains(name) {
            known_names.push(name.clone());
        }
    }
    // Until a row tells the present name, the newest is the best guess. Format 1 has only the name from the rows.
    let newest = known_names.iter().rfind(|name| field.names.contains(name));
    let from_rows = previous.filter(|own| own.known_names.is_empty()).map(|own| &own.field);
    let certain = field.current_name().or(from_rows);
    let name = certain.or(newest).unwrap_or(&field.names[0]).clone();
    let ty = field.ty.name().to_owned();
    let is_whole_row = Some(field.is_whole_row());
    let mut column =
        OwnColumn { field: name.clone(), name, ty, role: Role::Main, known_names, is_whole_row };
    if let Some(name) = certain {
        column.learn_name(name);
    }
    column
}

/// Finds the field of a column by its last name, or else by an earlier one, as after the rollback of a rename.
fn field_of(own: &OwnColumn, wanted: &[Column]) -> Option<usize> {
    let mut names = std::iter::once(&own.field).chain(own.known_names.iter().rev());
    let position =
        names.find_map(|name| wanted.iter().position(|field| field.names.contains(name)))?;
    // A grant on one field must not come to show the whole row.
    let is_whole_row = wanted[position].is_whole_row();
    if own.is_whole_row.is_none_or(|was| was == is_whole_row) { Some(position) } else { None }
}

struct Planner<'a> {
    collection: &'a str,
    wanted: &'a [Column],
    dependents: &'a [Dependent],
    /// The names that a column cannot get when it is set aside.
    taken: Vec<String>,
    columns: Vec<OwnColumn>,
    /// The columns that get a new type.
    retyped: Vec<OwnColumn>,
    plan: Plan,
}

impl Planner<'_> {
    /// Gives a field its main column. Only format 2 can have several `candidates`, of which the last is the newest.
    fn follow(&mut self, field: &Column, mut candidates: Vec<OwnColumn>) {
        candidates.sort_by_key(|own| own.role == Role::Main);
        let previous = candidates.pop();
        for own in candidates {
            self.retire_duplicate(own);
        }
        let mut main = main_column(field, previous.as_ref());
        // An earlier name that another field has taken no longer leads to this one.
        let others: Vec<_> = self.wanted.iter().flat_map(|other| &other.names).collect();
        main.known_names.retain(|name| field.names.contains(name) || !others.contains(&name));

        if let Some(previous) = previous {
            if previous.ty != main.ty {
                self.change_type(field, &previous, &mut main);
            }
            self.rename(previous.name, &main.name);
        } else {
            self.plan.steps.push(Step::AddColumn { name: main.name.clone(), ty: main.ty.clone() });
        }
        self.columns.push(main);
    }

    /// Changes the type of a column if PostgreSQL keeps all its dependents as they are.
    fn change_type(&mut self, field: &Column, previous: &OwnColumn, main: &mut OwnColumn) {
        let change =
            format!("{} changes its type from {} to {}", self.describe(main), previous.ty, main.ty);
        let dependents = self.dependents_of(previous);
        let Some(conflict) = Conflict::new(change, &dependents, &[Kind::Reader, Kind::Typed])
        else {
            self.retyped.push(main.clone());
            return;
        };
        if !field.is_outgrown
            && SqlType::named(&previous.ty).is_some_and(|ty| ty.can_show(field.ty))
        {
            main.ty.clone_from(&previous.ty);
            self.plan.postponed.push(conflict);
        } else {
            self.plan.obstacles.push(conflict);
        }
    }

    /// Gives up the column of a field that the module has removed.
    fn retire(&mut self, own: OwnColumn) {
        let change = format!("{} is removed", self.describe(&own));
        let dependents = self.dependents_of(&own);
        self.set_aside(own, change, &dependents);
    }

    /// Gives up a further column of a field. Its grants are copies that may have been revoked, so they do not keep it.
    fn retire_duplicate(&mut self, own: OwnColumn) {
        let change = format!("the old column {:?} of {:?} is removed", own.name, self.collection);
        let mut dependents = self.dependents_of(&own);
        dependents.retain(|dependent| dependent.kind != Kind::Annotation);
        self.set_aside(own, change, &dependents);
    }

    /// Drops a column, or keeps it without values if it has dependents.
    fn set_aside(&mut self, mut own: OwnColumn, change: String, dependents: &[Dependent]) {
        if dependents.is_empty() {
            self.plan.steps.push(Step::DropColumn(own.name));
            return;
        }
        if own.role != Role::Empty {
            self.plan.obstacles.extend(Conflict::new(change, dependents, &[Kind::Reader]));
        }
        if own.role == Role::Main {
            let aside = aside_name(&own.field, &self.taken);
            self.rename(own.name, &aside);
            self.taken.push(aside.clone());
            own.name = aside;
        }
        self.columns.push(OwnColumn { role: Role::Empty, ..own });
    }

    fn rename(&mut self, from: String, to: &str) {
        if from != to {
            self.plan.steps.push(Step::RenameColumn { from, to: to.to_owned() });
        }
    }

    fn describe(&self, own: &OwnColumn) -> String {
        format!("the field {:?} of {:?}", own.field, self.collection)
    }

    fn dependents_of(&self, own: &OwnColumn) -> Vec<Dependent> {
        let is_on_column = |dependent: &&Dependent| dependent.column.as_ref() == Some(&own.name);
        self.dependents.iter().filter(is_on_column).cloned().collect()
    }
}
