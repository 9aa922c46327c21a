//! Records what modules store, so that later releases of the Rust library can be compared with it.
//!
//! [`Depot`] and the modules in the other files together use each attribute of `#[module]`, each collection and each stored
//! type. Their logic and values are arbitrary. `cargo xtask freeze` copies this file to `tests/releases/VERSION/`, and
//! saves the output of [`transcript`] beside it. Later releases must compile the copy, and give the same output.

#[path = "bank.rs"]
mod bank;
#[path = "board.rs"]
mod board;
#[path = "old_board.rs"]
mod old_board;
#[path = "old_shop.rs"]
mod old_shop;
#[path = "shop.rs"]
mod shop;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

use quorate_guest::prelude::*;
use quorate_guest::{Sender, User};
use quorate_sim::{Services, Sim};

use self::bank::*;
pub use self::board::Board;
use self::board::{BoardCalls as _, MAILS};
use self::old_board::OldBoard;
use self::old_shop::OldShop;
use self::shop::{Shop, ShopCalls as _};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Parcel {
    owner: String,
    code: Option<u32>,
    price: Decimal,
    weight: f64,
    label: Bytes,
    day: NaiveDate,
    sent: DateTime<Utc>,
    due: Timestamp,
    id: Uuid,
    size: Size,
    notes: BTreeMap<String, (i64, bool)>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub enum Size {
    Letter,
    Box { litres: u128 },
}

#[derive(Debug, PartialEq, ModuleError)]
pub enum DepotError {
    #[error(code = 1, "{owner} has no parcel")]
    NoParcel { owner: String },
    #[error(code = 2, "the depot is closed")]
    Closed,
}

const NAME: Item<String> = Item::new("name");
const IDS: Sequence = Sequence::new("ids");
const PARCELS: Table<u64, Parcel> = Table::new("parcels", &[&BY_OWNER, &BY_CODE]);
const BY_OWNER: Index<(String, NaiveDate), u64, Parcel> =
    Index::new("by-owner", |parcel| Some((parcel.owner.clone(), parcel.day)));
const BY_CODE: Index<u32, u64, Parcel> = Index::unique("by-code", |parcel| parcel.code);
const PACKED: Map<(DateTime<Utc>, Bytes), (Size, Bytes, NaiveDate, f32), Postcard> =
    Map::new("packed");
const EVENTS: Set<String> = Set::new("events");
const SESSIONS: Sessions = Sessions::new("sessions");
const DOCKS: SessionMap<u8, String> = SessionMap::new("docks");
const NEWS: Topics<String> = Topics::new("news");
const DELIVERIES: Jobs<u64> = Jobs::new("deliveries");
const PICKUPS: Timers<u64> = Timers::new("pickups");
const SWEEP: Timers<()> = Timers::new("sweep");

#[derive(Debug)]
pub struct Depot;

#[module(
    name = "depot",
    collections(NAME, IDS, PARCELS, PACKED, EVENTS, SESSIONS, DOCKS, NEWS, DELIVERIES),
    error = DepotError,
    request = Job<u64>,
    state_version = 2
)]
impl Depot {
    #[init]
    fn init(cx: &mut Context<Self>, argument: &[u8]) -> Result<()> {
        SWEEP.repeat(cx, &(), Duration::from_secs(45));
        NAME.set(cx, &format!("dépôt {argument:?}"))
    }

    #[command(users, alias = "post")]
    fn send(cx: &mut Context<Self>, sender: Sender, code: Option<u32>) -> Result<u64> {
        let owner = sender.user().map_or("\"client\"\0", User::id).to_owned();
        let (id, due) = (IDS.next(cx)?, Timestamp::from_micros(1 << 51));
        let (sent, label) = (DateTime::<Utc>::from(due), Bytes(vec![0, 255, 7]));
        let size = if code.is_some() { Size::Box { litres: u128::MAX } } else { Size::Letter };
        let day = sent.date_naive();
        PACKED.insert(cx, &(sent, label.clone()), &(size.clone(), label.clone(), day, 0.1))?;
        let notes = [("ü😀".to_owned(), (i64::MIN, true))].into();
        let (price, uuid) = (Decimal::new(1990, 2), Uuid::from_bytes(*b"0123456789abcdef"));
        let weight = 1.5e-7;
        let parcel =
            Parcel { owner, code, price, weight, label, day, sent, due, id: uuid, size, notes };
        PARCELS.insert(cx, &id, &parcel)?;
        PICKUPS.set(cx, &id, cx.time().after(Duration::from_secs(30)));
        Ok(id)
    }

    #[command(transparent)]
    fn deliver(cx: &mut Context<Self>, attempts: u32) -> Result<u64> {
        DELIVERIES.submit(cx, Job { attempts_left: attempts, ..Job::new("drive=v1", 7) })
    }

    #[command(name = "end")]
    fn report(cx: &mut Context<Self>, job: u64, error: Option<String>) -> Result<()> {
        match error {
            Some(error) => DELIVERIES.fail(cx, job, &error),
            None => DELIVERIES.finish(cx, job).map(drop),
        }
    }

    #[command]
    fn dock(cx: &mut Context<Self>, #[default(3)] number: u8) -> Result<()> {
        let session = cx.require_session()?;
        assert!(cx.has_session(session));
        NEWS.subscribe(cx, session, &"docks".to_owned())?;
        let is_free = DOCKS.insert(cx, session, &number, &"lorry".to_owned())?;
        if is_free { Ok(()) } else { Err(DepotError::Closed.into()) }
    }

    #[query(users)]
    fn parcels(
        cx: &ReadContext,
        sender: Sender,
        owner: String,
        #[default] after: Option<String>,
    ) -> Result<Page<(u64, Parcel)>> {
        sender.allow(|user| user.id() == owner)?;
        let page = PARCELS.prefix_by(cx, &BY_OWNER, &owner).page(after.as_deref(), 1)?;
        if page.items.is_empty() { Err(DepotError::NoParcel { owner }.into()) } else { Ok(page) }
    }

    #[timer(PICKUPS)]
    fn pick_up(cx: &mut Context<Self>, id: u64) -> Result<()> {
        PARCELS.remove(cx, &id)
    }

    #[timer(SWEEP)]
    fn sweep(cx: &mut Context<Self>) -> Result<()> {
        log_event(cx, "swept")
    }

    #[job_failed(DELIVERIES)]
    fn lost(cx: &mut Context<Self>, job: Job<u64>) -> Result<()> {
        log_event(cx, &format!("lost {}", job.id))
    }

    #[session_created]
    fn came(cx: &mut Context<Self>, _: SessionId, capabilities: &Capabilities) -> Result<()> {
        log_event(cx, &format!("came {capabilities:?}"))
    }

    #[session_expired]
    fn left(cx: &mut Context<Self>, _: SessionId, reason: SessionEnd) -> Result<()> {
        log_event(cx, &format!("left {reason:?}"))
    }

    #[request_acknowledged]
    fn acknowledged(cx: &mut Context<Self>, _: SessionId, up_to: u64) -> Result<()> {
        log_event(cx, &format!("acknowledged {up_to}"))
    }

    #[migrate(from = 1)]
    fn up(cx: &mut Context<Self>, _: MigrationStep<'_>) -> Result<MigrationProgress> {
        PARCELS.migrate(cx, |parcel: Parcel| parcel).map(|()| MigrationProgress::Done)
    }

    #[migrate_down(to = 1)]
    fn down(cx: &mut Context<Self>) -> Result<()> {
        log_event(cx, "down")
    }
}

/// Stores `event`, so that the transcript shows that a hook has run.
fn log_event(cx: &mut Context<Depot>, event: &str) -> Result<()> {
    EVENTS.insert(cx, event).map(drop)
}

/// Runs all modules. Returns the result of each step, and the keys and timers that it has changed.
pub fn transcript() -> String {
    depot_transcript() + &bank_transcript() + &shop_transcript() + &board_transcript()
}

#[derive(Default)]
struct Transcript {
    text: String,
    /// The keys and timers after the last step.
    stored: Vec<String>,
}

impl Transcript {
    /// Appends `step`, and then the lines that have left (`-`) or entered (`+`) the stored data.
    fn record(&mut self, step: &str, stored: Vec<String>) {
        writeln!(self.text, "{step}").unwrap();
        let removed = self.stored.iter().filter(|line| !stored.contains(line));
        let added = stored.iter().filter(|line| !self.stored.contains(line));
        for (sign, line) in removed.map(|line| ('-', line)).chain(added.map(|line| ('+', line))) {
            writeln!(self.text, "  {sign} {line}").unwrap();
        }
        self.stored = stored;
    }
}

/// Returns the bytes as escaped ASCII. Double quotes stay as they are, so that JSON is readable.
fn shown(bytes: &[u8]) -> String {
    bytes.escape_ascii().to_string().replace("\\\"", "\"")
}

/// Returns a line for each key and each timer.
fn stored_lines<M>(sim: &mut Sim<M>) -> Vec<String> {
    let data = sim.state().into_iter();
    let data = data.map(|(key, value)| format!("{} = {}", shown(&key), shown(&value)));
    let timers = sim.machine().timers().unwrap().into_iter();
    let timers = timers
        .map(|(due, key)| format!("timer {} at {} s", shown(&key), due.as_micros() / 1_000_000));
    data.chain(timers).map(|line| line.trim_end().to_owned()).collect()
}

/// Hides each run of 16 or 32 hex digits that begins a word: `1767225600000042` becomes `<16 digits>`.
///
/// Such runs are random ids of messages and jobs, or times in microseconds. They depend on log indexes, which may
/// change with a release.
fn masked(line: &str) -> String {
    let words = line.split_inclusive(|char: char| !char.is_ascii_alphanumeric());
    let mask = |word: &str| {
        let rest = word.trim_start_matches(|char| matches!(char, '0'..='9' | 'a'..='f'));
        match word.len() - rest.len() {
            digits @ (16 | 32) => format!("<{digits} digits>{rest}"),
            _ => word.to_owned(),
        }
    };
    words.map(mask).collect()
}

fn depot_transcript() -> String {
    let mut sim = Sim::native::<Depot>();
    // Round the time up to a millisecond. Each log entry takes a microsecond, and a later release may start with a
    // different number of entries.
    sim.advance(Duration::from_micros(1000 - sim.time().as_micros() % 1000));
    // The capabilities of this session make it a worker that takes two jobs of `deliver` at a time.
    let worker = sim.session(&[("drive", "v1"), ("work-slots", "2")]);
    let mut transcript = Transcript::default();
    let mut record =
        |sim: &mut Sim<Depot>, step: String| transcript.record(&step, stored_lines(sim));

    let sent = [sim.as_user("ann").send(Some(9_u32)), sim.as_user("ann").send(None)];
    record(&mut sim, format!("users send {sent:?}"));
    for command in [
        r#"{"post":{}}"#,
        r#"{"dock":{}}"#,
        r#"{"deliver":1}"#,
        r#"{"deliver":3}"#,
        r#"{"deliver":3}"#,
        r#"{"deliver":3}"#,
        r#"{"deliver":3}"#,
        r#"{"end":{"job":1,"error":"no road"}}"#,
        r#"{"end":{"job":2,"error":"no fuel"}}"#,
        r#"{"end":{"job":3}}"#,
    ] {
        let response = shown(&sim.call_bytes(worker, command.as_bytes()).unwrap());
        record(&mut sim, format!("{command} -> {response}"));
    }
    // A page has one parcel. Record the second page, so that the transcript also has the cursor.
    let first = sim.as_user("ann").parcels("ann", None).unwrap();
    let query = format!(r#"{{"parcels":{{"owner":"ann","after":"{}"}}}}"#, first.next.unwrap());
    let second = shown(&sim.query_bytes(query.as_bytes()).unwrap());
    record(&mut sim, format!("{query} -> {second}"));
    assert_eq!(sim.parcels("bob", None), Err(DepotError::NoParcel { owner: "bob".into() }.into()));

    let requests = sim.requests_bytes(worker).into_iter().map(|request| shown(&request.payload));
    let requests = requests.collect::<Vec<_>>().join("\n  ");
    sim.acknowledge(worker, 2).unwrap();
    record(&mut sim, format!("requests\n  {requests}"));
    // In this time, the pickups become due (after 30 s), and so does the sweep (after 45 s).
    sim.advance(Duration::from_secs(70));
    record(&mut sim, "70 s pass".to_owned());
    sim.expire(worker);
    record(&mut sim, "the worker dies".to_owned());
    transcript.text
}

/// Runs the module `Bank` as two services: bank with two partitions, and audit with one. They exchange messages, which
/// a *relay* carries between them. The calls whose names begin with `quorate.` belong to the library.
///
/// The account `bob` belongs to partition 1. The accounts `ann` and `nobody` belong to partition 2.
fn bank_transcript() -> String {
    let seed = 1;
    let mut services = Services::new(seed);
    let bank = services.add("bank", 2, Sim::native::<Bank>);
    let audit = services.add("audit", 1, Sim::native::<Bank>);
    let mut transcript = Transcript::default();
    let mut record = |services: &mut Services, step: &str| {
        let mut lines = Vec::new();
        for (name, service, partition) in
            [("bank", &bank, 1), ("bank", &bank, 2), ("audit", &audit, 1)]
        {
            let stored = stored_lines(services.partition(service, partition));
            lines.extend(stored.iter().map(|line| format!("{name} {partition}: {}", masked(line))));
        }
        transcript.record(&masked(step), lines);
    };
    let call = |services: &mut Services, partition: u32, command: &str| {
        let machine = services.partition(&bank, partition).machine();
        let response = machine.command_without_session(command.as_bytes()).unwrap().unwrap();
        format!("{command} -> {}", shown(&response))
    };
    record(&mut services, "the services start");

    // In the first round, messages wait until the sender learns how many partitions the receiver has. In the second,
    // they go straight into the queue for their partition.
    for _round in 0..2 {
        for (partition, command) in [
            (1, r#"{"open":{"account":"bob","balance":100}}"#),
            (2, r#"{"open":{"account":"ann","balance":100}}"#),
            (1, r#"{"transfer":{"from":"bob","to":"ann","amount":1}}"#),
            (1, r#"{"transfer":{"from":"bob","to":"nobody","amount":2}}"#),
            (2, r#"{"transfer":{"from":"ann","to":"bob","amount":4}}"#),
            (2, r#"{"suspect":{"account":"ann"}}"#),
        ] {
            let step = call(&mut services, partition, command);
            record(&mut services, &step);
        }
        // Partition 0 in `quorate.batch` stands for the messages whose receiving partition is not known yet.
        for query in [
            r#"{"quorate.place":null}"#,
            r#"{"quorate.outbox":null}"#,
            r#"{"quorate.inbox":null}"#,
            r#"{"quorate.batch":{"service":"self","partition":0,"limit":10}}"#,
        ] {
            let answer = services.partition(&bank, 1).query_bytes(query.as_bytes()).unwrap();
            record(&mut services, &format!("{query} -> {}", shown(&answer)));
        }
        services.deliver().unwrap();
        record(&mut services, "the relay delivers");
    }
    let misplaced = services.partition(&bank, 1).balance("ann").unwrap_err();
    // The code is `Error::WRONG_PARTITION`.
    assert_eq!(misplaced.code(), Some(0xffff_000e));

    // Make a transfer, and return it to its sender before it is delivered. Its number is 5, because each of the two
    // rounds has sent two transfers from partition 1 to partition 2. Then submit four jobs with `print`.
    for command in [
        r#"{"transfer":{"from":"bob","to":"ann","amount":8}}"#,
        r#"{"quorate.return":{"service":"self","partition":2,"up-to":5,"without-receiver":true}}"#,
        r#"{"open":{"account":"cat","balance":0}}"#,
        r#"{"print":{"account":"bob"}}"#,
        r#"{"print":{"account":"bob"}}"#,
        r#"{"print":{"account":"cat"}}"#,
        r#"{"print":{"account":"cat"}}"#,
    ] {
        let step = call(&mut services, 1, command);
        record(&mut services, &step);
    }

    // A worker gets the jobs, and reports each kind of outcome. With `later`, the library only stores the outcome, and
    // calls the module's `#[job_done]` function from a timer.
    let capabilities =
        [("work-on", "statements"), ("work-slots", "4"), ("quorate.client", "printer")];
    let worker = services.partition(&bank, 1).session(&capabilities);
    let requests = services.partition(&bank, 1).requests_bytes(worker);
    let requests: Vec<_> = requests.iter().map(|request| shown(&request.payload)).collect();
    record(&mut services, &format!("requests\n  {}", requests.join("\n  ")));
    for report in [
        r#"{"job":1,"outcome":"done","result":3}"#,
        r#"{"job":2,"outcome":"done","result":4,"later":true,"error":"not now"}"#,
        r#"{"job":3,"outcome":"given-up","error":"no printer"}"#,
        r#"{"job":4,"outcome":"running"}"#,
        r#"{"job":4,"outcome":"failed","error":"no paper"}"#,
    ] {
        let command = format!(r#"{{"quorate.jobs.statements":{report}}}"#);
        let response = services.partition(&bank, 1).call_bytes(worker, command.as_bytes()).unwrap();
        record(&mut services, &format!("{command} -> {}", shown(&response)));
    }
    services.partition(&bank, 1).close(worker);
    services.advance(Duration::from_secs(7 * 24 * 3600));
    record(&mut services, "a week passes");
    // Only job 4 is left. It has failed once, and now gets its second attempt.
    let count = services.partition(&bank, 1).work_on(&STATEMENTS, |_, _| Ok(5)).unwrap();
    record(&mut services, &format!("a worker does {count} job"));

    // Read a page of events again, up to its cursor.
    let first = services.partition(&bank, 1).events(None, None).unwrap();
    let query = format!(r#"{{"events":{{"until":"{}"}}}}"#, first.next.unwrap());
    let again = services.partition(&bank, 1).query_bytes(query.as_bytes()).unwrap();
    // The cursor is not random, so it needs no mask.
    writeln!(transcript.text, "{query} -> {}", shown(&again)).unwrap();
    // The second round has opened the account again with 100. It has then received 1, and sent 4.
    assert_eq!(services.partition(&bank, 2).as_visitor().balance("ann"), Ok(97));
    transcript.text
}

/// Upgrades the rows of a shop, corrects them, and then splits the service.
///
/// The customer `bob` belongs to partition 1, and `ann` to partition 2.
fn shop_transcript() -> String {
    let mut transcript = Transcript::default();
    let mut record = |sim: &mut Sim<Shop>, step: &str| {
        let stored = stored_lines(sim).iter().map(|line| masked(line)).collect();
        transcript.record(&masked(step), stored);
    };
    let call = |sim: &mut Sim<Shop>, command: &str| {
        let response = sim.machine().command_without_session(command.as_bytes()).unwrap().unwrap();
        format!("{command} -> {}", shown(&response))
    };

    let mut old = Sim::native::<OldShop>();
    old.machine().command_without_session(br#""fill""#).unwrap().unwrap();
    let mut sim = old.upgrade_to::<Shop>(&[]).unwrap();
    record(&mut sim, "the second version is active");
    sim.advance(Duration::from_secs(1));
    record(
        &mut sim,
        "the rows are converted, the staged index is full, and the removed one is gone",
    );
    for command in [
        r#"{"place":{"customer":"ann","cents":250}}"#,
        r#"{"place":{"customer":"bob","cents":50}}"#,
        r#"{"announce":{"text":"tea"}}"#,
        r#"{"review":{"author":"ann","at":"2026-03-01T09:30:00.123456789Z","stars":5,"text":""}}"#,
        r#"{"review":{"author":"ann","at":1,"stars":4,"comment":"کریمی ヤマダ צה״ל می\u200cروم Қ"}}"#,
        r#"{"review":{"author":"ann","at":2,"stars":3,"text":"E-Mail-Adresse, Wi-Fi 1.5"}}"#,
        r#"{"issue":{"number":1,"cents":10}}"#,
        r#"{"issue":{"number":2,"cents":20}}"#,
        r#"{"issue":{"number":3,"cents":30}}"#,
    ] {
        let step = call(&mut sim, command);
        record(&mut sim, &step);
    }
    sim.as_operator().patch("orders", &1_u64, r#"{"note":"İstanbul çay"}"#).unwrap();
    sim.as_operator().set("prices", &"coffee".to_owned(), "3").unwrap();
    sim.as_operator().delete("prices", &"tea".to_owned()).unwrap();
    record(&mut sim, "an operator corrects rows");

    // Record the first two pages of a search and of the groups, so that the transcript has their cursors.
    let found = sim.find("green te", None).unwrap().next.unwrap();
    let days = sim.days(None).unwrap().next.unwrap();
    let mut pages = String::new();
    for query in [
        r#"{"find":{"text":"green te"}}"#,
        &format!(r#"{{"find":{{"text":"green te","after":"{found}"}}}}"#),
        r#"{"find":{"text":"weiss dr"}}"#,
        r#"{"reviews":{"author":"ann","text":"やまだ كريمي"}}"#,
        r#"{"reviews":{"author":"ann","text":"wifi email"}}"#,
        r#"{"reviews":{"author":"ann","text":"leary"}}"#,
        r#"{"reviews":{"author":"bob","text":"leary"}}"#,
        r#"{"days":{}}"#,
        &format!(r#"{{"days":{{"after":"{days}"}}}}"#),
        r#""praise""#,
    ] {
        let answer = shown(&sim.query_bytes(query.as_bytes()).unwrap());
        // A cursor is not random, so it needs no mask.
        pages += &format!("{query} -> {answer}\n");
    }

    let mut services = Services::new(1);
    let mut only = Some(sim);
    let mut shop = services.add("shop", 1, || only.take().unwrap());
    services.split(&mut shop, Sim::native::<Shop>).unwrap();
    for (partition, customer) in [(1, "bob"), (2, "ann")] {
        let sim = services.partition(&shop, partition);
        record(sim, &format!("partition {partition} after a split"));
        for query in [r#""figures""#, r#"{"search":{"text":"MÜ"}}"#, r#"{"days":{}}"#] {
            let answer = shown(&sim.query_bytes(query.as_bytes()).unwrap());
            record(sim, &format!("{query} -> {answer}"));
        }
        // Only one of the partitions may store an order under this id.
        let adopted = sim.adopt(customer, 1000_u64).map_err(|failure| failure.code());
        record(sim, &format!("{customer} adopts an order: {adopted:?}"));
    }
    transcript.text + &pages
}

/// Migrates a board, yields, and ends failed jobs.
fn board_transcript() -> String {
    let mut transcript = Transcript::default();
    let mut record = |sim: &mut Sim<Board>, step: &str| {
        let stored = stored_lines(sim).iter().map(|line| masked(line)).collect();
        transcript.record(step, stored);
    };

    let mut old = Sim::native::<OldBoard>();
    old.machine().command_without_session(br#""fill""#).unwrap().unwrap();
    old.accept_change("cards.remark");
    let mut sim = old.upgrade_to::<Board>(&[]).unwrap();
    record(&mut sim, "the migration has moved the remarks");

    sim.post(4_u64, "new").unwrap();
    sim.sweep().unwrap();
    record(&mut sim, "a sweep yields");
    sim.advance(Duration::from_secs(1));
    record(&mut sim, "its timer does the rest");

    sim.mail("ann").unwrap();
    sim.mail("bob").unwrap();
    sim.work_on(&MAILS, |_, _| Err("no stamp".into())).unwrap();
    record(&mut sim, "two jobs fail");
    sim.as_operator().retry("mails", 1).unwrap();
    sim.as_operator().discard("mails", 2).unwrap();
    record(&mut sim, "an operator retries the first job, and discards the second");
    transcript.text
}
