//! The times in which the test's machine did not keep up, and the checks that this may have harmed.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::clock::NS_PER_MS;

/// An idle machine loses this much all the time.
const LOST_NS_MIN: u64 = NS_PER_MS;
/// A deferred check passes through about this many threads, and each of them may have to wait.
pub(super) const THREADS_PER_CHECK: u64 = 4;
/// The effects of a stall last this many times as long as the stall. A steady caller refills its
/// bucket in four. The 500 ms that split a cluster can put a peer on probation for ten seconds.
const AFTERMATH_FACTOR: u64 = 20;

/// A time in which a thread of the test or of a local node was kept from running.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Stall {
    pub(super) from_ns: u64,
    pub(super) to_ns: u64,
    /// How much of that time the thread lost.
    pub(super) lost_ns: u64,
}

/// Appends `stall`, or lets it prolong the last one if it reaches back into that.
pub(super) fn add(stalls: &mut Vec<Stall>, stall: Stall) {
    match stalls.last_mut() {
        _ if stall.lost_ns < LOST_NS_MIN => {}
        Some(last) if stall.from_ns < last.to_ns => {
            last.from_ns = last.from_ns.min(stall.from_ns);
            last.to_ns = stall.to_ns;
            last.lost_ns = last.lost_ns.max(stall.lost_ns);
        }
        _ => stalls.push(stall),
    }
}

/// The times in which the machine may be to blame for a bad answer. They are sorted and disjoint.
#[derive(Debug, Default)]
pub(super) struct StalledTimes(Vec<Range<u64>>);

impl StalledTimes {
    /// Covers the stalls that can delay a check by `delay_ns`, and their aftermath.
    pub(super) fn new(stalls: &[Stall], delay_ns: u64) -> Self {
        let long = stalls.iter().filter(|it| it.lost_ns * THREADS_PER_CHECK >= delay_ns);
        let mut times: Vec<_> =
            long.map(|it| it.from_ns..it.to_ns + it.lost_ns * AFTERMATH_FACTOR).collect();
        times.sort_unstable_by_key(|it| it.start);
        times.dedup_by(|next, kept| {
            let overlaps = next.start <= kept.end;
            if overlaps {
                kept.end = kept.end.max(next.end);
            }
            overlaps
        });
        Self(times)
    }

    /// Whether a check that was under way from `from_ns` to `to_ns` met one of these times.
    pub(super) fn touch(&self, from_ns: u64, to_ns: u64) -> bool {
        let next = self.0.partition_point(|it| it.end <= from_ns);
        self.0.get(next).is_some_and(|it| it.start <= to_ns)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stall(times_ms: [u64; 3]) -> Stall {
        let [from_ns, to_ns, lost_ns] = times_ms.map(|ms| ms * NS_PER_MS);
        Stall { from_ns, to_ns, lost_ns }
    }

    #[test]
    fn a_stall_goes_on_until_the_machine_recovers() {
        let mut stalls = Vec::new();
        for look in [[0, 20, 20], [5, 40, 35], [40, 60, 3], [60, 80, 0], [80, 100, 20]] {
            add(&mut stalls, stall(look));
        }
        assert_eq!(stalls, [[0, 40, 35], [40, 60, 3], [80, 100, 20]].map(stall));
    }

    #[test]
    fn only_a_stall_that_is_long_enough_touches_checks_and_only_for_a_while() {
        let stalls = [[200, 220, 15], [100, 150, 50], [2_000, 2_020, 5]].map(stall);
        let times = StalledTimes::new(&stalls, 50 * NS_PER_MS);
        let touch = |ms: u64| times.touch(ms * NS_PER_MS, (ms + 10) * NS_PER_MS);
        assert_eq!([80, 95, 1_140, 1_150, 2_005].map(touch), [false, true, true, false, false]);
    }
}
