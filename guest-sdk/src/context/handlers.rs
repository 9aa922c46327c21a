//! Isolates the handlers that share a call, such as those for the messages of one delivery.
//!
//! The memory is rewound after each handler (`isolation.rs`), and the context is in that memory. So the handler gets a
//! copy of the context, and the fields that it may have changed are carried back. For example, the next handler
//! continues the random numbers, and does not repeat them.
//!
//! This file names every field of the context in both directions. A new field does not compile until it is handled.

use std::marker::PhantomData;

use super::{Context, ReadContext};
use crate::error::Error;
use crate::isolation::{self, CHECKPOINTS_MAX, Kept, keep_fields};
use crate::module::Module;
use crate::random::Random;
use crate::session::Timestamp;
use crate::store::atomic::{Journal, JournalRecords};

/// The innermost handler needs one more checkpoint, for its row functions.
const NESTED_HANDLERS_MAX: u8 = CHECKPOINTS_MAX - 1;

/// The fields of a context that a handler can change.
struct ContextChanges {
    time_micros: u64,
    random: Random,
    has_written: bool,
    is_handling_refusal: bool,
    key_hash: Option<u32>,
    is_alone: bool,
    checks_new_worker: bool,
    refused_timer: Option<Error>,
    /// The handler's part of the context's journal, if there is one.
    journal: Option<JournalRecords>,
}

keep_fields!(ContextChanges {
    time_micros,
    random,
    has_written,
    is_handling_refusal,
    key_hash,
    is_alone,
    checks_new_worker,
    refused_timer,
    journal,
});

impl<M: Module> Context<'_, M> {
    /// Calls `handler`, and then undoes its changes to the memory. Its writes, its effects and its changes to the
    /// context remain, even if it fails.
    pub(crate) fn isolated<T: Kept>(&mut self, handler: impl Fn(&mut Context<'_, M>) -> T) -> T {
        if !self.can_isolate() {
            return handler(self);
        }
        let (result, changes) = isolation::isolated(|| {
            let journal = self.journal.map(Journal::detached);
            let mut copy = self.copy_for_handler(journal.as_ref());
            let result = handler(&mut copy);
            (result, copy.into_changes())
        });
        self.apply_changes(changes);
        result
    }

    /// Returns false if a handler must run as a part of the author's function that has caused it, by a call of
    /// `Jobs::fail`. The handlers that the library starts by itself are always isolated.
    fn can_isolate(&self) -> bool {
        // That function may have seeded a generator in a static, as `rand` does. A rewind would make the generator
        // repeat the handler's numbers.
        #[cfg(quorate_provides = "getrandom")]
        if crate::entropy::may_have_seeded_generator() {
            return false;
        }
        self.nested_handlers < NESTED_HANDLERS_MAX && !self.read.is_migrating
    }

    /// `journal` replaces the journal of this context.
    fn copy_for_handler<'h>(&'h self, journal: Option<&'h Journal<'h>>) -> Context<'h, M> {
        let read = ReadContext {
            host: journal.map_or(self.read.host, |journal| journal),
            header: self.read.header.clone(),
            must_report_time: self.read.must_report_time.clone(),
            may_write: self.read.may_write,
            is_delivering: self.read.is_delivering,
            session_hook: self.read.session_hook,
            assert_listed: self.read.assert_listed,
            is_listed: self.read.is_listed,
            // Only a migration has these, and `conversions` and `inputs` below.
            is_migrating: false,
            unbuilt_indexes: Vec::new(),
            bypassed_indexes: None,
        };
        Context {
            read,
            random: self.random.clone(),
            journal,
            nested_handlers: self.nested_handlers + 1,
            conversions: None,
            inputs: None,
            has_written: self.has_written,
            is_handling_refusal: self.is_handling_refusal,
            key_hash: self.key_hash,
            is_alone: self.is_alone,
            checks_new_worker: self.checks_new_worker,
            refused_timer: self.refused_timer.clone(),
            module: PhantomData,
        }
    }

    fn into_changes(self) -> ContextChanges {
        let Self {
            read,
            random,
            journal,
            has_written,
            is_handling_refusal,
            key_hash,
            is_alone,
            checks_new_worker,
            refused_timer,
            // A handler cannot change these.
            nested_handlers: _,
            conversions: _,
            inputs: _,
            module: _,
        } = self;
        let ReadContext {
            // Only the time changes in the header.
            header,
            // Only a query changes this.
            must_report_time: _,
            // The library sets these for the scope of a handler, or of the whole call.
            host: _,
            may_write: _,
            is_delivering: _,
            session_hook: _,
            assert_listed: _,
            is_listed: _,
            // Only a migration changes these.
            is_migrating: _,
            unbuilt_indexes: _,
            bypassed_indexes: _,
        } = read;
        ContextChanges {
            time_micros: header.time.as_micros(),
            random,
            has_written,
            is_handling_refusal,
            key_hash,
            is_alone,
            checks_new_worker,
            refused_timer,
            journal: journal.map(Journal::take_records),
        }
    }

    fn apply_changes(&mut self, changes: ContextChanges) {
        let ContextChanges {
            time_micros,
            random,
            has_written,
            is_handling_refusal,
            key_hash,
            is_alone,
            checks_new_worker,
            refused_timer,
            journal: records,
        } = changes;
        self.read.header.time = Timestamp::from_micros(time_micros);
        self.random = random;
        self.has_written = has_written;
        self.is_handling_refusal = is_handling_refusal;
        self.key_hash = key_hash;
        self.is_alone = is_alone;
        self.checks_new_worker = checks_new_worker;
        self.refused_timer = refused_timer;
        if let (Some(journal), Some(records)) = (self.journal, records) {
            journal.append(records);
        }
    }
}
