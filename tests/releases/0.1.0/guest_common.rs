//! The public items that commits ed451dc and 386b63d both have.

#![allow(dead_code, deprecated, unused_imports, reason = "it only has to compile")]

use std::collections::BTreeMap;
use std::fmt::{Debug, Display};
use std::hash::Hash;
use std::time::Duration;

use quorate_guest::prelude::{
    Capabilities, Codec, CodecName, Context, Deserialize, Error, Item, Json, Level, Malformed, Map,
    MigrationStep, Module, Postcard, Raw, ReadContext, Result, Sequence, Serialize, SessionEnd,
    SessionId, Sessions, Set, Timer, Timestamp, Uuid, export_module, log,
};
use quorate_guest::{
    EncodeKey, HasPrefix, Key, Order, Piece, Random, Range, SetRange, Store, StoreMut,
};

mod root {
    use quorate_guest::{
        Capabilities, Codec, CodecName, Context, Error, Item, Json, Level, Malformed, Map,
        MigrationStep, Module, Postcard, Raw, ReadContext, Result, Sequence, SessionEnd, SessionId,
        Sessions, Set, Timer, Timestamp, Uuid, export_module, log,
    };
}

/// A key and a codec of a user.
pub(crate) struct Own(u8);

impl EncodeKey for Own {
    fn encode(&self, out: &mut Vec<u8>) {
        self.0.encode(out);
    }
}

impl Key for Own {
    fn decode(encoded: &mut &[u8]) -> Option<Self> {
        u8::decode(encoded).map(Self)
    }
}

impl HasPrefix<u8> for Own {}

impl CodecName for Own {
    const NAME: &'static str = "own";
}

impl Codec<()> for Own {
    fn encode((): &()) -> Result<Vec<u8>> {
        Ok(Vec::new())
    }

    fn decode(_: &[u8]) -> Result<(), Malformed> {
        Err(Malformed::new("why"))
    }
}

/// A module with only the required items.
pub(crate) struct Least;

impl Module for Least {
    const STATE_VERSION: u32 = 1;
    type Codec = Own;
    type Command = ();
    type Response = ();
    type Query = ();
    type Answer = ();
    type Request = ();

    fn command(_: &mut Context<Self>, (): ()) -> Result<()> {
        Ok(())
    }

    fn query(_: &ReadContext, (): ()) -> Result<()> {
        Ok(())
    }
}

export_module!(Least);

type Cx<'a> = Context<'a, Least>;

fn hooks<M: Module>(cx: &mut Context<M>, id: SessionId, timer: Timer<'_>, end: SessionEnd) {
    let capabilities: &Capabilities = &BTreeMap::<String, String>::new();
    let _: [&'static [u32]; 2] = [M::MIGRATES_FROM, M::MIGRATES_DOWN_TO];
    let _: [Result<(), Error>; 7] = [
        M::init(cx, b"argument"),
        M::session_created(cx, id, capabilities),
        M::session_expired(cx, id, end, capabilities),
        M::request_acknowledged(cx, id, 1_u64),
        M::timer(cx, timer),
        M::migrate(cx, 1_u32, b"argument"),
        M::migrate_down(cx, 1_u32, b"argument"),
    ];
}

fn contexts(cx: &mut Cx<'_>, id: SessionId, due: Timestamp) {
    let read: &ReadContext<'_> = cx;
    let _: (Option<SessionId>, Timestamp) = (read.session(), read.time());
    let _: (u64, u32, Store<'_>) = (read.log_index(), read.position(), read.store());
    read.log(Level::Info, format_args!("text"));
    log!(cx, Level::Info, "{}", 1);
    let _: [Result<()>; 2] = [cx.send(id, &()), cx.send_to(&[id], &())];
    cx.set_timer("key", due, b"payload");
    cx.cancel_timer([0]);
    cx.close_session(id);
    let _: Uuid = cx.uuid_v7();
    let random: &mut Random = cx.random();
    let _: (u64, u64, Uuid) = (random.next_u64(), random.below(2_u64), random.uuid());
    random.fill(&mut [0_u8; 2][..]);
    let _: Result<Option<Vec<u8>>> = cx.store().get(b"key");
    let _: Result<Vec<(Vec<u8>, Vec<u8>)>> =
        cx.store().scan(b"a", b"z", Order::default(), 1_u32, 1_usize);
    let mut store: StoreMut<'_> = cx.store_mut();
    let _: [Result<()>; 2] = [store.put(b"key", b"value"), store.delete(b"key")];
    let _: Result<u32> = store.delete_range(b"a", b"z", 1_u32);
}

fn collections(cx: &mut Cx<'_>, id: SessionId) {
    const ITEM: Item<u8> = Item::<u8, Json>::new("item");
    const MAP: Map<Own, u8> = Map::<Own, u8, Json>::new("map");
    const SET: Set<Own> = Set::new("set");
    const SEQUENCE: Sequence = Sequence::new("sequence");
    const SESSIONS: Sessions = Sessions::new("sessions");
    let key = &Own(0);
    let _: [Result<Option<u8>>; 2] = [ITEM.get(cx), MAP.get(cx, key)];
    let _: [Result<()>; 3] = [ITEM.set(cx, &1), ITEM.remove(cx), ITEM.move_from(cx, &ITEM)];
    let _: Result<()> = ITEM.migrate::<Least, u8, Postcard>(cx, Ok);
    let _: [Result<()>; 2] = [MAP.insert(cx, key, &1), MAP.remove(cx, key)];
    let _: [Result<bool>; 2] = [MAP.contains(cx, key), SET.contains(cx, key)];
    let _: [Result<bool>; 2] = [SET.insert(cx, key), SET.remove(cx, key)];
    let [entries, _]: [Range<'_, Own, u8, Json>; 2] =
        [MAP.range::<Own>(cx, ..), MAP.prefix(cx, &0_u8)];
    let _: Option<Result<(Own, u8)>> = entries.descending().next();
    let [keys, ..]: [SetRange<'_, Own>; 3] =
        [MAP.keys::<Own>(cx, ..), SET.range::<Own>(cx, ..), SET.prefix(cx, &0_u8)];
    let _: Option<Result<Own>> = keys.descending().next();
    let _: [Result<u32>; 6] = [
        MAP.remove_range::<Least, Own>(cx, .., 1_u32),
        SET.remove_range::<Least, Own>(cx, .., 1_u32),
        MAP.remove_prefix(cx, &0_u8, 1_u32),
        SET.remove_prefix(cx, &0_u8, 1_u32),
        MAP.move_from(cx, &MAP, 1_u32),
        SET.move_from(cx, &SET, 1_u32),
    ];
    let _: Result<Piece> =
        MAP.migrate_values::<Least, u8, Json>(cx, b"", 1_u32, |_: &Own, old| Ok(old));
    let _: [Result<u64>; 2] = [SEQUENCE.next(cx), SEQUENCE.last(cx)];
    let _: Result<Option<Capabilities>> = SESSIONS.capabilities(cx, id);
    let _: Option<Result<(SessionId, String)>> = SESSIONS.with(cx, "name").next();
    let _: [&dyn Debug; 6] = [&ITEM, &MAP, &SET, &SEQUENCE, &SESSIONS, cx];
    let _: Result<bool> = Set::<String>::new("texts").contains(cx, "borrowed");
}

fn values(error: Error, duration: Duration) {
    const ID: [u8; 16] = SessionId::from_bytes([0; 16]).to_bytes();
    const TIME: Timestamp = Timestamp::from_micros(0_u64);
    const MICROS: u64 = TIME.as_micros();
    let _: Duration = TIME.after(duration).since(TIME);
    let _: (Error, u32, &str) = (Error::new(1_u32, "text"), error.code(), error.message());
    let _ = Timer { key: b"", due: TIME, payload: b"" };
    let _ = MigrationStep { from: 1_u32, to: 2_u32, number: 0_u32, cursor: b"", argument: b"" };
    let _ = Piece { entries: 0_u32, next: Some(vec![0_u8]) };
    let _ = [SessionEnd::Expired, SessionEnd::ClosedByClient, SessionEnd::ClosedByModule];
    let _ = (SessionEnd::TooSlow, Json, Raw, Postcard);
    let (Order::Ascending | Order::Descending) = Order::default();
}

fn levels((Level::Error | Level::Warn | Level::Info | Level::Debug | Level::Trace): Level) {}

fn traits() {
    fn key<K: Key>() {}
    fn lookup<Q: EncodeKey + ?Sized>() {}
    fn prefix<K: HasPrefix<str>>() {}
    fn codec<C: Codec<T> + CodecName + Copy + Debug, T>() {}
    fn data<T: Copy + Debug + Ord + Serialize + for<'a> Deserialize<'a> + Send + Sync>() {}
    fn name<T: Display + Hash>() {}
    fn error<T: std::error::Error + Clone + Eq + Send + Sync>() {}
    fn plain<T: Copy + Debug + Eq>() {}
    fn cloned<T: Clone + Debug>() {}
    let _ = [key::<(u8, u16, u32)>, key::<(u64, u128)>, key::<(i8, i16, i32)>, key::<(i64, i128)>];
    let _ = [key::<(bool, [u8; 3], Vec<u8>)>, key::<(String, SessionId)>, key::<(Timestamp, Uuid)>];
    let _ = [lookup::<str>, lookup::<&u8>, lookup::<dyn EncodeKey>];
    let _ = [prefix::<(String, u8)>, prefix::<(String, u8, u8)>];
    let _ = [codec::<Raw, ()>, codec::<Raw, String>, codec::<Raw, Vec<u8>>];
    let _ = [codec::<Json, u8>, codec::<Postcard, u8>, error::<Error>, error::<Malformed>];
    let _ = [data::<SessionId>, data::<Timestamp>, name::<SessionId>];
    let _ = [plain::<(Level, Order, SessionEnd, Timer<'_>, MigrationStep<'_>)>];
    let _ = [cloned::<(Piece, Random, Store<'_>)>];
}

#[test]
fn error_codes_keep_their_numbers() {
    let codes = [
        Error::RESERVED,
        Error::MALFORMED_PAYLOAD,
        Error::MALFORMED_STATE,
        Error::NOT_ENCODABLE,
        Error::KEY_TOO_LONG,
        Error::VALUE_TOO_LARGE,
        Error::NO_MIGRATION,
        Error::SEQUENCE_EXHAUSTED,
    ];
    assert!(codes.into_iter().eq(0xffff_0000..=0xffff_0007_u32));
}
