//! Seeded random numbers for simulations, benchmarks, tests and jitter. They are not secret.
#![doc = include_str!("../README.md")]
//!
//! The generator is SplitMix64 (Steele, Lea and Flood, 2014). A seed must replay the same run on
//! every machine and in every release, and an external crate may change its streams.

/// The step of SplitMix64: 2^64 divided by the golden ratio, made odd.
const GAMMA: u64 = 0x9e37_79b9_7f4a_7c15;

/// A stream of random numbers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rng(u64);

impl Rng {
    /// Starts the stream of `seed`.
    pub fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// Derives an independent stream, so that one part of a run does not shift the draws of another.
    #[must_use]
    pub fn fork(&self, stream: u64) -> Self {
        Self(Self(self.0 ^ stream.wrapping_mul(0xd1b5_4a32_d192_ed03)).at(1))
    }

    /// Draws the next 64 bits.
    pub fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(GAMMA);
        mix(self.0)
    }

    /// Returns the draw that follows `skipped` others, without advancing the stream.
    pub fn at(&self, skipped: u64) -> u64 {
        Self(self.0.wrapping_add(skipped.wrapping_mul(GAMMA))).next_u64()
    }

    /// Draws a number below `end`, which must not be 0. The bias is at most `end` / 2^64.
    pub fn below(&mut self, end: u64) -> u64 {
        self.next_u64() % end
    }

    /// Draws an index below `len`, which must not be 0.
    pub fn index(&mut self, len: usize) -> usize {
        usize::try_from(self.below(len as u64)).expect("the draw is below a usize")
    }

    /// Draws a number from `first` to `last`, both included.
    pub fn between(&mut self, first: u64, last: u64) -> u64 {
        first + self.below(last - first + 1)
    }

    /// Draws one of `choices`, which must not be empty.
    pub fn one_of<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.index(choices.len())]
    }

    /// Returns true in `ppm` of a million draws.
    pub fn chance(&mut self, ppm: u64) -> bool {
        self.below(1_000_000) < ppm
    }

    /// Draws `len` bytes.
    pub fn bytes(&mut self, len: usize) -> Vec<u8> {
        std::iter::repeat_with(|| self.next_u64().to_le_bytes()).flatten().take(len).collect()
    }
}

/// Maps a draw evenly to the numbers from 0 to `max`, both included.
pub fn scale(draw: u64, max: u64) -> u64 {
    ((u128::from(draw) * (u128::from(max) + 1)) >> 64) as u64
}

/// The finalizer of SplitMix64: every bit of the result depends on every bit of `word`.
pub fn mix(word: u64) -> u64 {
    let word = (word ^ (word >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    word ^ (word >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn is_the_published_stream() {
        // The first words of SplitMix64 from the seed 1234567.
        let mut rng = Rng::new(1_234_567);
        let words = [rng.next_u64(), rng.next_u64(), rng.next_u64()];
        assert_eq!(
            words,
            [6_457_827_717_110_365_317, 3_203_168_211_198_807_973, 9_817_491_932_198_370_423]
        );
    }

    #[test]
    fn skipping_gives_the_same_draws_as_stepping() {
        let (start, mut rng) = (Rng::new(5), Rng::new(5));
        assert!((0..10).all(|skipped| start.at(skipped) == rng.next_u64()));
    }

    #[test]
    fn scaling_reaches_both_ends() {
        assert_eq!([0, 1 << 63, u64::MAX].map(|draw| scale(draw, 9)), [0, 5, 9]);
        assert_eq!(scale(u64::MAX, u64::MAX), u64::MAX);
    }

    #[test]
    fn stays_within_its_bounds() {
        let mut rng = Rng::new(3);
        for _ in 0..1000 {
            assert!(rng.below(7) < 7);
            assert!((5..=9).contains(&rng.between(5, 9)));
        }
        assert!((0..1000).all(|_| !rng.chance(0) && rng.chance(1_000_000)));
    }

    #[test]
    fn parts_of_a_run_are_different_streams() {
        let rng = Rng::new(9);
        assert_ne!(rng.fork(1).next_u64(), rng.fork(2).next_u64());
        assert_eq!(rng.fork(1).next_u64(), rng.fork(1).next_u64());
    }
}
