//! Damaged entries and records are refused. They cause neither panics nor large allocations.

use proptest::collection::vec;
use proptest::prelude::*;
use quorate_core::codec::DecodeError;
use quorate_core::entry::{
    CHUNK_BYTES_MAX, CommandHeader, DataPolicy, ENTRY_FORMAT, Entry, NewSession, Operation,
    RequestNumbering,
};
use quorate_core::limits::Limits;
use quorate_core::module::{Manifest, ModuleHash};
use quorate_core::records::{
    Activation, ActiveModule, CachedResponse, DeferredEvent, FeatureLevels, MembershipPlan,
    Migration, ModuleRecord, OutboxEntry, PayloadReferences, Record, SessionProfile,
    SessionProgress, SharedResponses, StateMeta, Timer, UndoValue,
};
use quorate_protocol::{CreationKey, Generation, RequestId, SessionId};

use crate::golden::{entries, records};

type Decoder = fn(&[u8]) -> Option<Vec<u8>>;

/// Decodes a record of this kind, and encodes it again.
fn decode_record(kind: usize, bytes: &[u8]) -> Option<Vec<u8>> {
    fn reencode<R: Record>(bytes: &[u8]) -> Option<Vec<u8>> {
        R::from_bytes(bytes).ok().map(|record| record.to_bytes())
    }
    let kinds: [Decoder; 23] = [
        reencode::<StateMeta>,
        reencode::<Limits>,
        reencode::<FeatureLevels>,
        reencode::<SessionProfile>,
        reencode::<SessionProgress>,
        reencode::<CachedResponse>,
        reencode::<OutboxEntry>,
        reencode::<PayloadReferences>,
        reencode::<SessionId>,
        reencode::<Timer>,
        reencode::<Manifest>,
        reencode::<ActiveModule>,
        reencode::<ModuleRecord>,
        reencode::<Activation>,
        reencode::<CachedResponse>,
        reencode::<CachedResponse>,
        reencode::<CachedResponse>,
        reencode::<Migration>,
        reencode::<UndoValue>,
        reencode::<UndoValue>,
        reencode::<DeferredEvent>,
        reencode::<MembershipPlan>,
        reencode::<SharedResponses>,
    ];
    kinds[kind](bytes)
}

fn any_operation() -> impl Strategy<Value = Operation> {
    let id = || any::<[u8; 16]>().prop_map(SessionId);
    let generation = || any::<u64>().prop_map(Generation);
    let request = || any::<u64>().prop_map(RequestId);
    let hash = || any::<[u8; 32]>().prop_map(ModuleHash);
    let bytes = || vec(any::<u8>(), 0..40);
    let numbering = prop_oneof![Just(RequestNumbering::Any), Just(RequestNumbering::Consecutive)];
    let pairs = proptest::collection::btree_map(".{0,5}", ".{0,5}", 0..4);
    let limits = any::<(u64, u32, u64)>().prop_map(|(fuel, timeout, sessions)| {
        let mut limits =
            Limits { session_timeout_ms: timeout, sessions_max: sessions, ..Limits::default() };
        limits.module.fuel_per_command = fuel;
        limits
    });
    prop_oneof![
        (id(), any::<[u8; 16]>(), any::<[u8; 32]>(), any::<u32>(), numbering, pairs).prop_map(
            |(session, key, secret_hash, timeout_ms, numbering, capabilities)| {
                Operation::CreateSession(NewSession {
                    session,
                    creation_key: CreationKey(key),
                    secret_hash,
                    timeout_ms,
                    numbering,
                    capabilities,
                })
            }
        ),
        id().prop_map(|session| Operation::ContinueSession { session }),
        (id(), generation())
            .prop_map(|(session, generation)| Operation::CloseSession { session, generation }),
        (id(), generation())
            .prop_map(|(session, generation)| Operation::ExpireSession { session, generation }),
        (id(), generation(), request(), request(), bytes()).prop_map(
            |(session, generation, request, lowest_pending, payload)| Operation::Command {
                header: CommandHeader { session, generation, request, lowest_pending },
                payload
            }
        ),
        (id(), generation(), request()).prop_map(|(session, generation, up_to)| {
            Operation::Acknowledge { session, generation, up_to }
        }),
        (id(), generation(), request(), request()).prop_map(
            |(session, generation, request, lowest_pending)| Operation::Void(CommandHeader {
                session,
                generation,
                request,
                lowest_pending
            })
        ),
        (bytes(), any::<u64>()).prop_map(|(name, due_us)| Operation::FireTimer { name, due_us }),
        (hash(), any::<u32>(), any::<u32>(), bytes()).prop_map(|(hash, number, total, bytes)| {
            Operation::ModuleChunk { hash, number, total, bytes }
        }),
        (proptest::option::of(hash()), hash(), bytes()).prop_map(|(expected, hash, argument)| {
            Operation::Activate { expected, hash, argument }
        }),
        (hash(), hash(), any::<bool>(), bytes()).prop_map(|(expected, hash, delete, argument)| {
            Operation::Reinstall {
                expected,
                hash,
                data_policy: if delete { DataPolicy::Delete } else { DataPolicy::RequireEmpty },
                argument,
            }
        }),
        limits.prop_map(Operation::SetLimits),
        any::<(u32, u32)>()
            .prop_map(|(core, engine)| Operation::RaiseLevels(FeatureLevels { core, engine })),
        (bytes(), bytes()).prop_map(|(start, end)| Operation::ConsistencyCheck { start, end }),
        any::<[u8; 32]>().prop_map(|genesis| Operation::GenesisMark { genesis }),
        hash().prop_map(|hash| Operation::RemoveModule { hash }),
        Just(Operation::RefuseGrowth),
        any::<u32>().prop_map(|minutes| Operation::ExpireKeys { minutes }),
        any::<u32>().prop_map(|number| Operation::MigrationStep { number }),
    ]
}

proptest! {
    #[test]
    fn entry_round_trips_within_its_bound(
        time_us in any::<u64>(),
        seed in any::<[u8; 16]>(),
        operations in vec(any_operation(), 0..6),
    ) {
        let bound: usize = operations.iter().map(Operation::bytes_bound).sum();
        let entry = Entry { time_us, seed, operations };
        let bytes = entry.encode();
        prop_assert!(bytes.len() <= 29 + bound);
        prop_assert_eq!(Entry::decode(&bytes).unwrap(), entry);
    }

    #[test]
    fn garbage_never_panics(mut bytes in vec(any::<u8>(), 0..300), kind in 0usize..22) {
        let _ = Entry::decode(&bytes);
        let _ = decode_record(kind, &bytes);
        if let Some(first) = bytes.first_mut() {
            *first = ENTRY_FORMAT;
        }
        let _ = Entry::decode(&bytes);
    }

    #[test]
    fn one_changed_byte_never_panics(at in any::<prop::sample::Index>(), value in any::<u8>()) {
        for (_, entry) in entries() {
            let mut bytes = entry.encode();
            *at.get_mut(&mut bytes) = value;
            if let Ok(entry) = Entry::decode(&bytes) {
                // Capabilities may be out of order, or have the same key twice.
                prop_assert!(entry.encode().len() <= bytes.len());
            }
        }
        for (kind, (_, bytes)) in records().into_iter().enumerate() {
            let mut bytes = bytes;
            *at.get_mut(&mut bytes) = value;
            let _ = decode_record(kind, &bytes);
        }
    }
}

#[test]
fn entry_with_missing_or_extra_bytes_is_refused() {
    for (name, entry) in entries() {
        let mut bytes = entry.encode();
        for length in 0..bytes.len() {
            let error = Entry::decode(&bytes[..length]).unwrap_err();
            assert!(matches!(error, DecodeError::Truncated { .. }), "{name} {length}: {error}");
        }
        bytes.push(0);
        let trailing = Err(DecodeError::Trailing { bytes: 1 });
        assert_eq!(Entry::decode(&bytes), trailing, "{name}");
    }
}

#[test]
fn record_with_missing_or_extra_bytes_is_refused() {
    for (kind, (name, bytes)) in records().into_iter().enumerate() {
        assert_eq!(decode_record(kind, &bytes).as_ref(), Some(&bytes), "{name}");
        // These records end with data of any length.
        let fixed = match name {
            "timer" => 8,
            "before" => 1,
            "waiting-event" => 17,
            _ => bytes.len(),
        };
        for length in 0..fixed {
            assert_eq!(decode_record(kind, &bytes[..length]), None, "{name} {length}");
        }
        if fixed == bytes.len() {
            let longer = [&bytes[..], &[0]].concat();
            assert_eq!(decode_record(kind, &longer), None, "{name}");
        }
    }
}

#[test]
fn length_beyond_the_input_is_refused() {
    let mut bytes = vec![ENTRY_FORMAT];
    bytes.extend_from_slice(&[0; 24]);
    bytes.extend_from_slice(&u32::MAX.to_be_bytes());
    assert!(Entry::decode(&bytes).is_err());
    // A byte string with a length of 4 GiB.
    *bytes.last_chunk_mut::<4>().unwrap() = 1_u32.to_be_bytes();
    bytes.push(8);
    bytes.extend_from_slice(&u32::MAX.to_be_bytes());
    let truncated = DecodeError::Truncated { at: bytes.len() };
    assert_eq!(Entry::decode(&bytes), Err(truncated));
}

#[test]
fn error_names_the_unknown_value() {
    let unknown = |what, value| Err(DecodeError::Unknown { what, value });
    assert_eq!(Entry::decode(&[2]), unknown("entry format", 2));
    let activate = Entry {
        time_us: 0,
        seed: [0; 16],
        operations: vec![Operation::Activate {
            expected: None,
            hash: ModuleHash([0; 32]),
            argument: Vec::new(),
        }],
    };
    let mut bytes = activate.encode();
    bytes[30] = 2;
    assert_eq!(Entry::decode(&bytes), unknown("flag of a module hash", 2));
}

#[test]
fn several_module_chunks_fit_into_an_entry() {
    let chunk = Operation::ModuleChunk {
        hash: ModuleHash([0; 32]),
        number: 0,
        total: 1,
        bytes: vec![0; CHUNK_BYTES_MAX],
    };
    assert!(!chunk.must_be_alone() && chunk.bytes_bound() * 4 < 2 << 20);
    let (start, end) = (Vec::new(), Vec::new());
    let check = Operation::ConsistencyCheck { start, end };
    assert!(check.must_be_alone() && Operation::SetLimits(Limits::default()).must_be_alone());
}
