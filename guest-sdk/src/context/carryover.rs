//! Gives all steps of a migration one time, one log index and one sequence of random numbers, as if they were one call.
//!
//! The host gives each step a header of its own. So the library passes the values of the first step on, at the start of
//! the cursor. A paused migration calls the author's function again, and that function must then draw the same numbers,
//! while the rows must get new ones. So the function and its conversions have separate generators.
//!
//! Without the header's flag for a step, the author alone decides where a call ends, and the cursor carries nothing else.

use std::mem;

use super::Context;
#[cfg(quorate_provides = "getrandom")]
use crate::entropy;
use crate::isolation::{Kept, keep_fields};
use crate::random::Random;
use crate::session::Timestamp;
use crate::wire::Reader;

/// The conversions draw from this position on in the stream of `entropy.rs`. No function gets that far.
const ENTROPY_OF_CONVERSIONS: u64 = 1 << 62;

/// The values that each step of a migration takes over from the previous one.
#[derive(Debug)]
pub(crate) struct Carryover {
    time_micros: u64,
    index: u64,
    /// The bytes of the first step's seed.
    seed: i128,
    /// The state with which the author's function begins.
    function: Generators,
    /// The state with which the next row begins.
    conversions: Generators,
}

keep_fields!(Carryover { time_micros, index, seed, function, conversions });

/// The state of [`Context::random`], and that of `getrandom`.
#[derive(Debug, Clone)]
struct Generators {
    random: Random,
    entropy_position: u64,
}

keep_fields!(Generators { random, entropy_position });

impl Generators {
    fn swap<M>(&mut self, cx: &mut Context<'_, M>) {
        mem::swap(&mut self.random, &mut cx.random);
        #[cfg(quorate_provides = "getrandom")]
        entropy::set_position(mem::replace(&mut self.entropy_position, entropy::position()));
    }
}

impl Carryover {
    /// Gives the context the values at the start of `cursor`, and removes them there. The first step has no cursor.
    pub(crate) fn resume<M>(cx: &mut Context<'_, M>, cursor: &mut &[u8]) -> Self {
        let mut reader = Reader::new(cursor);
        let saved = if cx.read.header.is_step { Self::unpack(&mut reader) } else { None };
        let this = saved.unwrap_or_else(|| Self::of_first_step(cx));
        *cursor = reader.rest();
        cx.read.header.time = Timestamp::from_micros(this.time_micros);
        cx.read.header.index = this.index;
        #[cfg(quorate_provides = "getrandom")]
        entropy::set_seed(this.seed.to_le_bytes());
        this.function.clone().swap(cx);
        this
    }

    fn of_first_step<M>(cx: &Context<'_, M>) -> Self {
        let header = &cx.read.header;
        let mut random = cx.random.clone();
        let mut seed_of_conversions = [0; 16];
        random.fill(&mut seed_of_conversions);
        Self {
            time_micros: header.time.as_micros(),
            index: header.index,
            seed: i128::from_le_bytes(header.seed),
            function: Generators { random, entropy_position: 0 },
            conversions: Generators {
                random: Random::new(seed_of_conversions),
                entropy_position: ENTROPY_OF_CONVERSIONS,
            },
        }
    }

    /// Runs the work of a conversion with the generators of the conversions.
    pub(crate) fn convert<M, T>(
        &mut self,
        cx: &mut Context<'_, M>,
        work: impl FnOnce(&mut Context<'_, M>) -> T,
    ) -> T {
        self.conversions.swap(cx);
        let result = work(cx);
        self.conversions.swap(cx);
        result
    }

    /// Lets the next call of the author's function draw new numbers, because this one has returned.
    pub(crate) fn end_function<M>(&mut self, cx: &mut Context<'_, M>) {
        self.function.swap(cx);
    }

    /// Returns the cursor for the host, in which `cursor` follows these values.
    pub(crate) fn before<M>(&self, cx: &Context<'_, M>, cursor: &[u8]) -> Vec<u8> {
        let mut bytes = Vec::new();
        if cx.read.header.is_step {
            self.pack(&mut bytes);
        }
        bytes.extend_from_slice(cursor);
        bytes
    }
}
