//! Encodings of the records and operations of a split. They never change.
//!
//! The macros of `codec.rs` implement `Record`. A struct is encoded as the listed fields in this order, an enum as one
//! byte with the listed number, and a list as its length and its elements.

use super::{PastSplit, Phase, Role, Split, SplitAction, SplitFailure, SplitOperation, SplitPlan};
use crate::codec::{
    DecodeError, Record, RecordReader, RecordWriter, enum_records, list_records, struct_records,
};

struct_records! {
    SplitPlan { id, service, partition, count, module, http }
    Split {
        plan, role, phase, attempt, parcels, digest, copied_keys, is_pass_complete, cursor,
        touched_us, frozen_us, thaws_us
    }
    PastSplit { plan, role, index, attempt }
    SplitOperation { id, action }
}

enum_records! {
    Role, "role in a split" { Source = 1, Target = 2 }
    Phase, "phase of a split" {
        Copying = 1, Frozen = 2, Sealed = 3, Ready = 4, Settling = 5, Discarding = 6
    }
}

list_records! { String, Vec<u8>, PastSplit }

impl Record for SplitAction {
    fn encode(&self, out: &mut RecordWriter) {
        match self {
            Self::Begin(plan) => out.u8(1).raw(&plan.to_bytes()),
            Self::Expect(plan) => out.u8(2).raw(&plan.to_bytes()),
            Self::Step { carried, keys } => out.u8(3).raw(carried).u32(*keys),
            Self::Take { parcel } => out.u8(4).bytes(parcel),
            Self::Freeze { attempt, milliseconds } => out.u8(5).u32(*attempt).u32(*milliseconds),
            Self::Seal { attempt } => out.u8(6).u32(*attempt),
            Self::Ready { attempt, carried } => out.u8(7).u32(*attempt).raw(carried),
            Self::Thaw { attempt } => out.u8(8).u32(*attempt),
            Self::Expire { attempt } => out.u8(9).u32(*attempt),
            Self::Switch { attempt } => out.u8(10).u32(*attempt),
            Self::Cancel => out.u8(11),
            Self::Tidy => out.u8(12),
            Self::Announce { http } => out.u8(13).raw(&http.to_bytes()),
        };
    }

    fn decode(input: &mut RecordReader<'_>) -> Result<Self, DecodeError> {
        Ok(match input.u8()? {
            1 => Self::Begin(SplitPlan::decode(input)?),
            2 => Self::Expect(SplitPlan::decode(input)?),
            3 => Self::Step { carried: input.array()?, keys: input.u32()? },
            4 => Self::Take { parcel: input.bytes()?.to_vec() },
            5 => Self::Freeze { attempt: input.u32()?, milliseconds: input.u32()? },
            6 => Self::Seal { attempt: input.u32()? },
            7 => Self::Ready { attempt: input.u32()?, carried: input.array()? },
            8 => Self::Thaw { attempt: input.u32()? },
            9 => Self::Expire { attempt: input.u32()? },
            10 => Self::Switch { attempt: input.u32()? },
            11 => Self::Cancel,
            12 => Self::Tidy,
            13 => Self::Announce { http: Record::decode(input)? },
            other => return Err(DecodeError::unknown("action of a split", other)),
        })
    }
}

impl SplitFailure {
    /// Appends the bytes that enter the rolling hash, by which nodes compare what they have applied. They are never
    /// decoded.
    pub(crate) fn encode(&self, out: &mut RecordWriter) {
        match self {
            Self::NotEmpty => out.u8(1),
            Self::WrongPlace => out.u8(2),
            Self::Busy => out.u8(3),
            Self::Unsupported => out.u8(4),
            Self::Module(response) => out.u8(5).raw(&response.to_bytes()),
            Self::TooLarge => out.u8(6),
            Self::HookFails => out.u8(7),
            Self::Damaged => out.u8(8),
            Self::WrongSum(_) => out.u8(9),
            Self::SeparatedRow(_) => out.u8(10),
            Self::Paused => out.u8(11),
        };
    }
}
