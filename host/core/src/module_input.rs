//! Input of module calls (docs/internals/module-abi.md, "Input").
//!
//! An input is a [`CallHeader`] with a *tag*, which says the kind of the call, and then a body that depends on the tag.

use quorate_protocol::SessionId;

/// Length of the header at the beginning of every input.
pub const HEADER_BYTES: usize = 62;

/// Kinds of input.
pub mod tag {
    pub const COMMAND: u8 = 1;
    pub const SESSION_CREATED: u8 = 2;
    pub const SESSION_EXPIRED: u8 = 3;
    pub const REQUEST_ACKNOWLEDGED: u8 = 4;
    pub const TIMER: u8 = 5;
    pub const INIT: u8 = 6;
    pub const QUERY: u8 = 7;
    pub const MIGRATE: u8 = 8;
    /// A further step of a migration.
    pub const MIGRATE_STEP: u8 = 9;
    /// Asks the module to decode a part of its data, to prove that it can read it.
    pub const CHECK_DATA: u8 = 10;
    /// A step of the preparation, in which a new module fills its indexes.
    pub const PREPARE: u8 = 11;
    /// Tells a newly activated module about a session that is already open.
    pub const SESSION_EXISTS: u8 = 12;
    /// Tells a newly activated module that a session which its data names has ended.
    pub const SESSION_GONE: u8 = 13;
    /// Like [`CHECK_DATA`], while the preparation is not complete.
    pub const CHECK_UNPREPARED_DATA: u8 = 14;
    /// Asks the active module which indexes it maintains. The next module gets the answer when it prepares the data.
    pub const DESCRIBE: u8 = 15;
    // The tags 16 to 20 and 27 are in the crate `host/upgrade`, which sends them.
    /// An operator's [correction](crate::correction).
    pub const CORRECTION: u8 = 21;
    /// Asks if the module's data can be [split](crate::split) into two halves, and which keys neither half needs.
    pub const DESCRIBE_SPLIT: u8 = 22;
    /// Asks which half of a split gets some entries and timers.
    pub const FIND_OWNERS: u8 = 23;
    /// Lets the module write entries into a half of a split.
    pub const ADOPT: u8 = 24;
    /// Asks for the index entries of some rows, in the [check of the data](crate::data_check).
    pub const LIST_ENTRIES: u8 = 25;
    /// Follows a [`SESSION_EXISTS`] that has failed. The module then runs none of its author's hooks.
    pub const SESSION_EXISTS_UNCHECKED: u8 = 26;
    /// Lists or runs the module's rules. Only the simulator sends this.
    pub const RULES: u8 = 28;
}

/// Returns the tag of an input, and the fields after its header.
pub fn split(input: &[u8]) -> Option<(u8, &[u8])> {
    // The header ends with the tag and eight bytes of flags.
    let ([.., tag, _, _, _, _, _, _, _, _], body) = input.split_first_chunk::<HEADER_BYTES>()?;
    Some((*tag, body))
}

/// Returns the tag for a step of a migration, and its fields up to the description and the argument. Only the steps
/// after the first get their number and a cursor.
pub fn migration_body(from: u32, to: u32, number: u32, cursor: &[u8]) -> (u8, Vec<u8>) {
    let mut body = [from, to].map(u32::to_le_bytes).concat();
    if number == 0 {
        return (tag::MIGRATE, body);
    }
    body.extend_from_slice(&number.to_le_bytes());
    // A cursor is at most 4 KiB.
    body.extend_from_slice(&(cursor.len() as u32).to_le_bytes());
    body.extend_from_slice(cursor);
    (tag::MIGRATE_STEP, body)
}

/// Sets bit 1 of the flags, which says that the call is a [step](crate::step).
pub(crate) fn set_step_flag(input: &mut [u8]) {
    input[HEADER_BYTES - 8] |= 2;
}

/// Sets bit 2 of the flags, which says that a description of the indexes precedes the argument of a migration.
pub(crate) fn set_description_flag(input: &mut [u8]) {
    input[HEADER_BYTES - 8] |= 4;
}

/// Fields of the input's header.
#[derive(Debug, Clone, Copy, Default)]
pub struct CallHeader {
    /// Replicated time, in microseconds since the Unix epoch.
    pub time_us: u64,
    /// Log index of the entry.
    pub index: u64,
    /// Position of the operation in its entry.
    pub position: u32,
    /// Seed for the module's random numbers.
    pub seed: [u8; 16],
    /// Session that the call is about.
    pub session: Option<SessionId>,
    /// Set while a split keeps commands waiting. Only the relay, which carries messages between clusters, may then run
    /// commands. This is bit 0 of the flags.
    pub is_frozen: bool,
    /// Set if the module may ask whether a session lives. This is bit 3 of the flags.
    pub shows_sessions: bool,
    /// Set for a live query, which should report whether it reads the time. This is bit 4 of the flags.
    pub is_live: bool,
}

impl CallHeader {
    /// Returns the input of a call. `write_body` appends the fields after the header.
    pub fn input(&self, tag: u8, write_body: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
        let mut input = Vec::with_capacity(HEADER_BYTES + 256);
        input.extend_from_slice(&self.time_us.to_le_bytes());
        input.extend_from_slice(&self.index.to_le_bytes());
        input.extend_from_slice(&self.position.to_le_bytes());
        input.extend_from_slice(&self.seed);
        input.extend_from_slice(&self.session.map_or([0; 16], |session| session.0));
        input.push(u8::from(self.session.is_some()));
        input.push(tag);
        let flags = u64::from(self.is_frozen)
            | u64::from(self.shows_sessions) << 3
            | u64::from(self.is_live) << 4;
        input.extend_from_slice(&flags.to_le_bytes());
        write_body(&mut input);
        input
    }
}
