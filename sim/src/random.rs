//! The random numbers with which a simulation of services chooses its faults, and a search its steps. The generator is SplitMix64.

#[derive(Debug)]
pub(crate) struct Random {
    state: u64,
}

impl Random {
    pub(crate) fn new(seed: u64) -> Self {
        Self { state: seed }
    }

    pub(crate) fn number(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let state = self.state;
        let mixed = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// Draws a number below `bound`.
    pub(crate) fn below(&mut self, bound: usize) -> usize {
        (self.number() % bound as u64) as usize
    }

    /// Returns true with this chance.
    pub(crate) fn happens(&mut self, percent: u32) -> bool {
        self.below(100) < percent as usize
    }

    /// Returns a random element, unless the list is empty.
    pub(crate) fn pick<'a, T>(&mut self, list: &'a [T]) -> Option<&'a T> {
        if list.is_empty() { None } else { Some(&list[self.below(list.len())]) }
    }

    pub(crate) fn one_of<T: Copy, const N: usize>(&mut self, choices: [T; N]) -> T {
        choices[self.below(N)]
    }

    /// Draws a position, with a chance in proportion to its weight. Returns `None` if no weight is positive.
    pub(crate) fn weighted(&mut self, weights: &[f32]) -> Option<usize> {
        let fraction = (self.number() >> 40) as f32 / (1 << 24) as f32;
        let mut rest = fraction * weights.iter().sum::<f32>();
        let position = weights.iter().position(|weight| {
            rest -= *weight;
            rest < 0.0
        });
        // Rounding can leave a rest.
        position.or_else(|| weights.iter().rposition(|weight| *weight > 0.0))
    }

    /// Removes a random element of a list, which must not be empty.
    pub(crate) fn take<T>(&mut self, list: &mut Vec<T>) -> T {
        let index = self.below(list.len());
        list.swap_remove(index)
    }
}
