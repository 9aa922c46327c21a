//! The first stage of a check: the new module decodes the rows, and its indexes are compared with them.
//!
//! `host/core/src/data_check.rs` specifies the calls.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_core::data_check::{self, DataCheck};
use quorate_core::keys;
use quorate_core::memory::InMemoryState;
use quorate_core::module::{ModuleReturn, Trap};
use quorate_core::state::{Fault, StateView};
use quorate_layout::codes::MALFORMED_STATE;

use crate::balances::Balances;
use crate::check::{Check, Findings, Unreadable};
use crate::comparison::Comparison;
use crate::entries::{self, Batches, Entry};
use crate::indexes::Rebuild;
use crate::plan::{Plan, RowState, Section, Task, is_staged};
use crate::remedy::unreadable_hint;
use crate::supervisor::Stage;
use crate::version::{Fuel, Version, smaller_batches};
use crate::views::batch_view;

const FUNCTION_HINT: &str =
    "correct the index or upgrade that fails at this row, or first correct the row";
const DAMAGE_HINT: &str = "let its function depend only on the row, and write only through the table; a new name rebuilds the index";

/// Returns `None` if the module has no check.
pub(crate) fn read(
    check: &Check<'_>,
    new: &Version<'_>,
    plan: &Plan<'_>,
) -> Result<Option<Findings>, Fault> {
    let no_data = Arc::new(InMemoryState::default());
    if new.check_data(&DataCheck::default().input(), no_data, Fuel::ForRows(0))?
        == Err(Trap::NoSuchExport)
    {
        return Ok(None);
    }
    let findings = Findings {
        values: 0,
        unknown: BTreeSet::new(),
        unreadable: None,
        comparison: Comparison::default(),
        is_complete: false,
        rebuild: check.rebuild.clone(),
        needs_new_trial: false,
        valid_invariants: Vec::new(),
    };
    let mut reader = Reader {
        check,
        new,
        plan,
        findings,
        balances: Balances::default(),
        uncompared: BTreeSet::new(),
    };
    reader.findings.is_complete =
        if new.is_described { reader.read_sections()? } else { reader.read_undescribed()? };
    if reader.findings.is_complete && new.description.lists_entries {
        reader.judge_indexes();
    }
    Ok(Some(reader.findings))
}

struct Reader<'a> {
    check: &'a Check<'a>,
    new: &'a Version<'a>,
    plan: &'a Plan<'a>,
    findings: Findings,
    balances: Balances,
    /// Indexes whose balance lacks the entries of some row.
    uncompared: BTreeSet<&'a str>,
}

/// The result for a batch that the module could read.
struct ReadBatch {
    values: u64,
    unknown: BTreeSet<String>,
    balances: Balances,
}

enum BatchFailure {
    Refused {
        code: u32,
        text: String,
    },
    /// `key` is the first key of the batch.
    Trapped {
        trap: Trap,
        key: Vec<u8>,
    },
}

type BatchResult = Result<ReadBatch, BatchFailure>;

impl Reader<'_> {
    /// Returns true if the module compares its indexes itself, as the libraries up to 0.1.4 do.
    fn module_compares_indexes(&self) -> bool {
        !self.new.description.lists_entries && self.findings.rebuild != Rebuild::Unproven
    }

    /// Lets a module with an unknown layout divide its data itself. Returns true if it has read everything.
    fn read_undescribed(&mut self) -> Result<bool, Fault> {
        let Some(view) = self.plan.other_keys() else { return Ok(true) };
        let supervisor = &**self.check.supervisor;
        supervisor
            .begin(Stage::Decoding, entries::count(&*view, &keys::module_data(), supervisor)?);
        // The real data lacks the entries that the trial has written.
        let is_unprepared = self.check.scope.follows_a_check() && !self.check.written.is_empty();
        let mut progress = DataCheck { is_unprepared, ..DataCheck::default() };
        let mut has_more = true;
        let mut goes_on = true;
        while has_more && goes_on {
            has_more = progress.add(self.new.check_data(
                &progress.input(),
                Arc::clone(&view),
                Fuel::ForRows(1),
            )?);
            goes_on = supervisor.goes_on(progress.values - self.findings.values);
            self.findings.values = progress.values;
        }
        let hint = unreadable_hint(&self.new.description.language);
        self.findings.unknown = progress.unknown;
        self.findings.unreadable = progress.error.map(|error| Unreadable { error, hint });
        Ok(!has_more && self.findings.unreadable.is_none())
    }

    /// Returns true if the module has read everything.
    fn read_sections(&mut self) -> Result<bool, Fault> {
        let supervisor = &**self.check.supervisor;
        let sections = self.plan.sections(self.new)?;
        let count =
            |section: &Section<'_>| entries::count(&*section.view, &section.range, supervisor);
        supervisor.begin(Stage::Decoding, supervisor.map(&sections, count)?.into_iter().sum());

        let mut goes_on = true;
        'sections: for section in &sections {
            let mut remaining = Batches::new(&*section.view, section.range.clone());
            while let Some(batches) = remaining.take(supervisor.batches_at_once())? {
                if !goes_on {
                    return Ok(false);
                }
                let with_indexes = self.module_compares_indexes();
                let results = supervisor
                    .map(&batches, |batch| self.read_batch(section, batch, with_indexes))?;
                for (batch, result) in batches.iter().zip(results) {
                    match (result, section.task, section.rows) {
                        (Ok(read), ..) => self.add(section, read),
                        (_, Task::ListEntries(table), RowState::Unmigrated | RowState::Earlier) => {
                            self.uncompared.extend(
                                self.new.indexes_of(table).map(|index| index.name.as_str()),
                            );
                            continue 'sections;
                        }
                        (Err(failure), ..) => self.handle_failure(section, batch, failure)?,
                    }
                    if self.findings.unreadable.is_some() {
                        return Ok(false);
                    }
                    goes_on = supervisor.goes_on(batch.len() as u64);
                }
            }
        }
        Ok(true)
    }

    fn add(&mut self, section: &Section<'_>, mut read: ReadBatch) {
        match section.rows {
            RowState::Current | RowState::Migrated => self.findings.values += read.values,
            RowState::Unmigrated => {}
            RowState::Earlier => read.balances.negate(),
        }
        if section.rows != RowState::Migrated {
            self.balances.merge(read.balances);
        }
        let room = data_check::UNKNOWN_MAX.saturating_sub(self.findings.unknown.len());
        self.findings.unknown.extend(read.unknown.into_iter().take(room));
    }

    /// Refuses the module, unless a rebuild of indexes is enough.
    fn handle_failure(
        &mut self,
        section: &Section<'_>,
        batch: &[Entry],
        failure: BatchFailure,
    ) -> Result<(), Fault> {
        let scope = self.check.scope;
        // The libraries up to 0.1.4 refuse an index that differs, and can rebuild only all indexes at once.
        let may_rebuild_all = !self.new.description.lists_entries
            && self.plan.replaces_module
            && !scope.follows_a_check();
        if may_rebuild_all && let Ok(read) = self.read_batch(section, batch, false)? {
            self.add(section, read);
            self.findings.rebuild = Rebuild::Unproven;
            self.findings.needs_new_trial = true;
            return Ok(());
        }
        self.findings.unreadable = Some(self.explain(section, batch, failure)?);
        Ok(())
    }

    fn explain(
        &self,
        section: &Section<'_>,
        batch: &[Entry],
        failure: BatchFailure,
    ) -> Result<Unreadable, Fault> {
        let error = match failure {
            BatchFailure::Refused { code: MALFORMED_STATE, text } => {
                return Ok(Unreadable {
                    error: text,
                    hint: unreadable_hint(&self.new.description.language),
                });
            }
            BatchFailure::Refused { text, .. } => text,
            BatchFailure::Trapped { trap, key } => {
                let mut error =
                    format!("the module trapped: {}, {}", trap.slug(), self.new.locate(&key)?);
                // Other threads may have panicked since, so cause this panic again.
                if trap == Trap::Panicked
                    && self.read_batch(section, batch, self.module_compares_indexes())?.is_err()
                    && let Some(panic) = self.check.supervisor.last_panic()
                {
                    error = format!("{error}: {panic}");
                }
                error
            }
        };
        Ok(Unreadable { error, hint: FUNCTION_HINT })
    }

    /// Divides a batch that traps. So costly rows pass, and a failure names its row.
    fn read_batch(
        &self,
        section: &Section<'_>,
        batch: &[Entry],
        with_indexes: bool,
    ) -> Result<BatchResult, Fault> {
        let result = match section.task {
            Task::Decode { has_indexes } => {
                self.decode(&section.view, batch, with_indexes && has_indexes)?
            }
            Task::ListEntries(table) => self.list_entries(table, batch)?,
            Task::ReadIndex => Ok(self.read_index(batch)),
        };
        if batch.len() == 1 || !matches!(result, Err(BatchFailure::Trapped { .. })) {
            return Ok(result);
        }
        let mut whole = self.result_for(&[]);
        for part in smaller_batches(batch) {
            let read = match self.read_batch(section, part, with_indexes)? {
                Ok(read) => read,
                failure => return Ok(failure),
            };
            whole.values += read.values;
            whole.unknown.extend(read.unknown);
            whole.balances.merge(read.balances);
        }
        Ok(Ok(whole))
    }

    fn result_for(&self, batch: &[Entry]) -> ReadBatch {
        ReadBatch {
            values: batch.len() as u64,
            unknown: BTreeSet::new(),
            balances: self.balances.part(),
        }
    }

    fn decode(
        &self,
        whole: &Arc<dyn StateView>,
        batch: &[Entry],
        with_indexes: bool,
    ) -> Result<BatchResult, Fault> {
        let view = batch_view(Arc::clone(whole), batch);
        let last_key = module_key(&batch[batch.len() - 1]);
        let mut progress = DataCheck { is_unprepared: !with_indexes, ..DataCheck::default() };
        let mut has_more = true;
        while has_more && progress.next.as_slice() <= last_key {
            let outcome =
                self.new.check_data(&progress.input(), view.clone(), self.plan.fuel_for(batch))?;
            match response_of(outcome, batch) {
                Ok(response) => has_more = progress.add(Ok(ModuleReturn::Success(response))),
                Err(failure) => return Ok(Err(failure)),
            }
        }
        if progress.error.is_some() {
            return Ok(Err(trapped(Trap::BadOutcome, batch)));
        }
        Ok(Ok(ReadBatch {
            values: progress.values,
            unknown: progress.unknown,
            ..self.result_for(batch)
        }))
    }

    fn list_entries(&self, table: &str, batch: &[Entry]) -> Result<BatchResult, Fault> {
        let input =
            data_check::rows_input(table, batch.iter().map(|row| (module_key(row), &*row.1)));
        let outcome = self.new.check_data(
            &input,
            Arc::new(InMemoryState::default()),
            self.plan.fuel_for(batch),
        )?;
        Ok(response_of(outcome, batch).and_then(|response| {
            let mut read = self.result_for(batch);
            data_check::visit_entries(&response, |key, value| read.balances.add(key, value))
                .map_err(|trap| trapped(trap, batch))?;
            Ok(read)
        }))
    }

    fn read_index(&self, batch: &[Entry]) -> ReadBatch {
        let mut read = self.result_for(batch);
        for entry in batch {
            read.balances.add(module_key(entry), &entry.1);
        }
        read.balances.negate();
        read
    }

    /// Adds each index that is not valid to the findings.
    fn judge_indexes(&mut self) {
        let Rebuild::Named(rebuilt) = &mut self.findings.rebuild else { return };
        for index in
            self.new.description.collections.iter().filter(|collection| collection.is_index())
        {
            let name = index.name.as_str();
            let is_incomplete = self.uncompared.contains(name);
            // A migration usually converts the rows that the module cannot read, and the trial has measured that.
            let is_converted = is_incomplete && self.check.written.contains(name);
            let is_compared = self.plan.compares(index) && !is_converted;
            let differs = is_compared && (is_incomplete || !self.balances.is_zero(name));
            // A staged index may be incomplete, and commands do not wait for it.
            let would_be_read = differs && !is_staged(index);
            if self.plan.is_unchanged(name) {
                // The activation would leave this index as it is.
                if would_be_read {
                    let error = format!("the index {name} does not match its table");
                    self.findings.unreadable = Some(Unreadable { error, hint: DAMAGE_HINT });
                    self.findings.is_complete = false;
                }
            } else if differs || !is_compared {
                rebuilt.insert(name.to_owned());
                if would_be_read {
                    self.findings.needs_new_trial = true;
                    let warning = format!(
                        "the index {name} has changed, and commands wait while it is rebuilt"
                    );
                    self.findings.comparison.warnings.push(warning);
                }
            }
        }
    }
}

/// Removes the byte with which the state marks the data of the module.
fn module_key((state_key, _): &Entry) -> &[u8] {
    &state_key[1..]
}

fn response_of(
    outcome: Result<ModuleReturn, Trap>,
    batch: &[Entry],
) -> Result<Vec<u8>, BatchFailure> {
    match outcome {
        Ok(ModuleReturn::Success(response)) => Ok(response),
        Ok(ModuleReturn::ApplicationError { code, payload }) => Err(BatchFailure::Refused {
            code,
            text: String::from_utf8_lossy(&payload).into_owned(),
        }),
        Ok(ModuleReturn::NextStep(_)) => Err(trapped(Trap::BadOutcome, batch)),
        Err(trap) => Err(trapped(trap, batch)),
    }
}

fn trapped(trap: Trap, batch: &[Entry]) -> BatchFailure {
    BatchFailure::Trapped { trap, key: batch[0].0.clone() }
}
