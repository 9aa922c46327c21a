//! Module for simulations of whole clusters.
//!
//! Each command has a unique number. The module stores how often each command took effect, and
//! where in the log. So a simulation can compare the responses of clients with the effects.

use std::time::Duration;

use quorate_guest::prelude::*;
use quorate_guest::{User, UserModule};

/// The probe.
#[derive(Debug)]
pub struct Probe;

/// Executed commands, by number.
const EXECUTED: Map<u64, Execution> = Map::new("executed");
const TOTAL: Item<u64> = Item::new("total");
const REGISTERS: Map<u32, u64> = Map::new("registers");
const SUBSCRIBERS: Set<SessionId> = Set::new("subscribers");
/// Number of broadcasts.
const BROADCASTS: Item<u64> = Item::new("broadcasts");
/// Timers that fired, by the number of the command that set them.
const FIRED: Map<u64, Firing> = Map::new("fired");
/// Values of [`Action::Fill`], which nobody reads.
const FILLING: Map<u64, String> = Map::new("filling");
/// The state version of the last migration. Not set if there was none.
const LAYOUT: Item<u32> = Item::new("layout");
/// Sessions that ended.
const ENDED: Set<SessionId> = Set::new("ended");

/// A command.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Command {
    /// Unique number of the command.
    pub number: u64,
    /// The action of the command.
    pub action: Action,
}

/// Action of a command.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Action {
    /// Adds to the total, and returns it.
    Add(u64),
    /// Sets a register (number, value), and returns the old value.
    Put(u32, u64),
    /// Sets a register (number, expected value, new value) if it has the expected value, and
    /// returns the old value. An unset register has the value 0.
    Swap(u32, u64, u64),
    /// Subscribes the session to later broadcasts, and returns the number of broadcasts so far.
    Subscribe,
    /// Sends the number of this broadcast to every subscriber, and returns it.
    Broadcast,
    /// Sets a timer that fires after so many milliseconds.
    Timer(u64),
    /// Writes, sets a timer, sends a request, and then traps.
    Trap,
    /// Writes, sets a timer, sends a request, and then returns an error.
    Fail,
    /// Stores so many bytes.
    Fill(u32),
}

/// Record of an executed command.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, JsonSchema)]
pub struct Execution {
    /// Number of executions. More than 1 is an error of the cluster.
    pub times: u32,
    /// Log index of the entry.
    pub index: u64,
    /// Position of the command in the entry.
    pub position: u32,
    /// The state version of the last migration of this record, or 0.
    pub layout: u32,
}

/// Record of a timer that fired.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, JsonSchema)]
pub struct Firing {
    /// Replicated time for which the timer was set, in microseconds.
    pub due: u64,
    /// Replicated time at which the timer fired, in microseconds.
    pub at: u64,
    /// Number of times that the timer fired.
    pub times: u32,
}

/// A query.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Query {
    /// The total.
    Total,
    /// The value of a register, or 0.
    Register(u32),
    /// One page of the executed commands, starting with this number.
    Executed(u64),
    /// All timers that fired.
    Fired,
    /// The state version of the last migration, or 0.
    Layout,
}

/// Answer to a query.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Answer {
    /// A number.
    Number(u64),
    /// One page of executed commands.
    Executed(Vec<(u64, Execution)>),
    /// All timers that fired.
    Fired(Vec<(u64, Firing)>),
}

/// Request to a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Request {
    /// The number of a broadcast.
    Broadcast(u64),
    /// Sent only by commands that fail. So no client may ever receive it.
    Never,
}

/// Number of entries in a page.
const PAGE: usize = 256;
/// Error code of [`Action::Fail`] and of failing migrations.
const FAILED: u32 = 1;
/// Number of entries in a migration step. It is small, so that migrations have many steps.
const STEP: u32 = 8;
/// A migration with this argument fails in its second step.
const FAILS: &[u8] = b"fails";

impl Module for Probe {
    const STATE_VERSION: u32 = 1;
    const COLLECTIONS: Collections<Self> = &[
        &EXECUTED,
        &TOTAL,
        &REGISTERS,
        &SUBSCRIBERS,
        &BROADCASTS,
        &FIRED,
        &FILLING,
        &LAYOUT,
        &ENDED,
    ];
    type Codec = Json;
    type Command = Command;
    type Response = u64;
    type Query = Query;
    type Answer = Answer;
    type Request = Request;

    fn command(cx: &mut Context<Self>, command: Command) -> Result<u64> {
        let Command { number, action } = command;
        let executed = EXECUTED.get(cx, &number)?.unwrap_or_default();
        let executed = Execution {
            times: executed.times + 1,
            index: cx.log_index(),
            position: cx.position(),
            layout: LAYOUT.get(cx)?.unwrap_or(0),
        };
        EXECUTED.insert(cx, &number, &executed)?;
        act(cx, number, action)
    }

    fn query(cx: &ReadContext, query: Query) -> Result<Answer> {
        Ok(match query {
            Query::Total => Answer::Number(TOTAL.get(cx)?.unwrap_or(0)),
            Query::Register(register) => Answer::Number(REGISTERS.get(cx, &register)?.unwrap_or(0)),
            Query::Executed(from) => {
                let page = EXECUTED.range(cx, from..).take(PAGE);
                Answer::Executed(page.collect::<Result<_>>()?)
            }
            Query::Fired => Answer::Fired(FIRED.range(cx, 0..).collect::<Result<_>>()?),
            Query::Layout => Answer::Number(LAYOUT.get(cx)?.unwrap_or(0).into()),
        })
    }

    fn migrate_step(cx: &mut Context<Self>, step: MigrationStep<'_>) -> Result<MigrationProgress> {
        migrate_records(cx, step)
    }

    fn migrate_down_step(
        cx: &mut Context<Self>,
        step: MigrationStep<'_>,
    ) -> Result<MigrationProgress> {
        migrate_records(cx, step)
    }

    fn session_expired(
        cx: &mut Context<Self>,
        session: SessionId,
        _: SessionEnd,
        _: &Capabilities,
    ) -> Result<()> {
        SUBSCRIBERS.remove(cx, &session)?;
        ENDED.insert(cx, &session).map(drop)
    }

    fn timer(cx: &mut Context<Self>, timer: Timer<'_>) -> Result<()> {
        let number: [u8; 8] = timer.key.try_into().expect("a command's number");
        let number = u64::from_be_bytes(number);
        let times = FIRED.get(cx, &number)?.map_or(0, |firing| firing.times);
        let firing =
            Firing { due: timer.due.as_micros(), at: cx.time().as_micros(), times: times + 1 };
        FIRED.insert(cx, &number, &firing)
    }
}

/// Users may do everything, so that a simulation can check their commands like those of clients.
impl UserModule for Probe {
    fn user_command(
        cx: &mut Context<Self>,
        _: &User,
        command: Self::Command,
    ) -> Result<Self::Response> {
        Self::command(cx, command)
    }

    fn user_query(cx: &ReadContext, _: &User, query: Self::Query) -> Result<Self::Answer> {
        Self::query(cx, query)
    }
}

export_module!(Probe, name: "probe", users);

fn act(cx: &mut Context<Probe>, number: u64, action: Action) -> Result<u64> {
    match action {
        Action::Add(amount) => {
            let total = TOTAL.get(cx)?.unwrap_or(0) + amount;
            TOTAL.set(cx, &total)?;
            Ok(total)
        }
        Action::Put(register, value) => {
            let held = REGISTERS.get(cx, &register)?.unwrap_or(0);
            REGISTERS.insert(cx, &register, &value)?;
            Ok(held)
        }
        Action::Swap(register, expected, value) => {
            let held = REGISTERS.get(cx, &register)?.unwrap_or(0);
            if held == expected {
                REGISTERS.insert(cx, &register, &value)?;
            }
            Ok(held)
        }
        Action::Subscribe => {
            let session = cx.require_session()?;
            SUBSCRIBERS.insert(cx, &session)?;
            Ok(BROADCASTS.get(cx)?.unwrap_or(0))
        }
        Action::Broadcast => {
            let broadcast = BROADCASTS.get(cx)?.unwrap_or(0) + 1;
            BROADCASTS.set(cx, &broadcast)?;
            let subscribers: Vec<SessionId> = SUBSCRIBERS.range(cx, ..).collect::<Result<_>>()?;
            cx.send_to(&subscribers, &Request::Broadcast(broadcast))?;
            Ok(broadcast)
        }
        Action::Timer(in_ms) => {
            let due = cx.time().after(Duration::from_millis(in_ms));
            cx.set_timer(number.to_be_bytes(), due, &[]);
            Ok(due.as_micros())
        }
        Action::Trap => {
            make_invalid_changes(cx)?;
            panic!("as the command asked");
        }
        Action::Fail => {
            make_invalid_changes(cx)?;
            Err(Error::new(FAILED, "as the command asked"))
        }
        Action::Fill(bytes) => {
            FILLING.insert(cx, &number, &"x".repeat(bytes as usize))?;
            Ok(number)
        }
    }
}

/// Writes the new state version into every record. The simulation changes the state version in the
/// manifest.
fn migrate_records(cx: &mut Context<Probe>, step: MigrationStep<'_>) -> Result<MigrationProgress> {
    let layout = step.to;
    let progress = EXECUTED.migrate_step(cx, step, STEP, |cx, number, executed| {
        EXECUTED.insert(cx, &number, &Execution { layout, ..executed })
    })?;
    if step.argument == FAILS && !step.cursor.is_empty() {
        return Err(Error::new(FAILED, "as its argument asked"));
    }
    if progress == MigrationProgress::Done {
        LAYOUT.set(cx, &layout)?;
    }
    Ok(progress)
}

/// Makes changes that the cluster must drop, because the command fails.
fn make_invalid_changes(cx: &mut Context<Probe>) -> Result<()> {
    TOTAL.set(cx, &u64::MAX)?;
    BROADCASTS.set(cx, &u64::MAX)?;
    cx.set_timer(b"spoiled", cx.time(), &[]);
    let session = cx.require_session()?;
    cx.send(session, &Request::Never)
}
