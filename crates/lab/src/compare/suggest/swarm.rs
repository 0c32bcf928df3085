//! Notices that one-time callers set a figure which then hits the regular ones.
//!
//! A crawler with one request for each of its addresses can be 99 % of the callers. But honest
//! visitors of many sites make only one or two calls too. There, callers become steadily rarer as
//! their calls rise. Beside a swarm, the visitors are a second group, beyond a gap.

use compact::SortedMap;

/// The highest [size](size_of_caller) of a one-time caller, who makes one or two calls.
const ONE_TIME_SIZE: u32 = 1;
/// Any site has fewer monitors and scrapers than this, and its figures are meant to hit those.
const REGULARS_MIN: u64 = 30;
/// A size is a gap if this many times as many callers are larger. Even where the callers with `n`
/// calls are as frequent as `1 / n²`, the larger ones are only about as many.
const GAP_FACTOR: u64 = 3;
/// The figure promises to hit one caller in a hundred. It misleads from one regular in this many on.
const HIT_ONE_IN: u64 = 10;

/// Counts the callers by their size and their peak. There are at most 65 sizes, and `n` calls of
/// equal cost have fewer than `√(2n)` different peaks.
#[derive(Default)]
pub(super) struct SwarmSigns(SortedMap<u32, SortedMap<u64, u64>>);

/// What a swarm does to a figure.
pub(super) struct Swarm {
    /// The part of the callers who made one or two calls.
    pub(super) percent: u64,
    /// The callers with more than `calls_above` calls.
    pub(super) regulars: u64,
    pub(super) calls_above: u64,
    /// The regulars whom the figure would deny.
    pub(super) hits: u64,
}

impl SwarmSigns {
    pub(super) fn add(&mut self, calls: u64, peak: u64) {
        *self.0.entry(size_of_caller(calls)).or_default().entry(peak).or_default() += 1;
    }

    /// Returns the swarm, if one has pulled `figure` down.
    pub(super) fn find(&self, figure: u64) -> Option<Swarm> {
        let all = self.callers(0, 0);
        let one_time = all - self.callers(ONE_TIME_SIZE + 1, 0);
        if one_time * 2 < all {
            return None;
        }
        for gap in ONE_TIME_SIZE + 1..u64::BITS {
            let regulars = self.callers(gap + 1, 0);
            if regulars < REGULARS_MIN {
                return None;
            }
            let in_gap = self.callers(gap, 0) - regulars;
            let hits = self.callers(gap + 1, figure.saturating_add(1));
            if regulars >= GAP_FACTOR * in_gap && hits * HIT_ONE_IN >= regulars {
                let percent = one_time * 100 / all;
                return Some(Swarm { percent, regulars, calls_above: 1 << gap, hits });
            }
        }
        None
    }

    /// The callers that have at least this size and this peak.
    fn callers(&self, size_min: u32, peak_min: u64) -> u64 {
        let peaks = self.0.range(size_min..).flat_map(|(_, peaks)| peaks.range(peak_min..));
        peaks.map(|(_, callers)| callers).sum()
    }
}

/// A caller of size `s` has made up to `2^s` calls, and more than half as many.
fn size_of_caller(calls: u64) -> u32 {
    calls.next_power_of_two().ilog2()
}
