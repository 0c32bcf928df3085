//! Computes the proven overshoot ceiling of a limit from the size and latency of this cluster.
//!
//! The formula is in `limiter::bound`, and the proof is in docs/accuracy.md.

use std::time::Duration;

use limiter::bound::{Circumstances, ceiling};
use limiter::{Accuracy, Quota};

use crate::node::{DEFAULT_MAX_WAIT, MAX_WAIT_MAX};

/// The minimum assumed acknowledgement time, in microseconds. It is far above data centre latency,
/// so that a brief load spike does not void the ceiling.
const ACKNOWLEDGED_WITHIN_US_MIN: u64 = 20_000;
/// The ceiling assumes that every member acknowledges within this many smoothed round trips.
const ROUND_TRIPS: u64 = 4;

/// The properties of a cluster that determine the ceiling of its limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClusterProfile {
    /// Members, this node included; at least 1.
    pub members: usize,
    /// Nanoseconds between sync rounds.
    pub sync_interval_ns: u64,
    /// The slowest smoothed round trip to a peer in microseconds, if any was measured.
    pub round_trip_us: Option<u64>,
}

impl ClusterProfile {
    /// The assumed time for every member to acknowledge a batch: 20 ms or four times the slowest
    /// round trip, whichever is longer.
    pub fn acknowledged_within_ms(&self) -> u64 {
        let by_round_trip = self.round_trip_us.unwrap_or(0).saturating_mul(ROUND_TRIPS);
        by_round_trip.max(ACKNOWLEDGED_WITHIN_US_MIN).div_ceil(1_000)
    }

    /// Returns the most units above `burst + rate x t` that the cluster admits in any window of
    /// length t, or `None` unless `quota` is a token or leaky bucket.
    ///
    /// The bound applies while all members reach each other and acknowledge within
    /// [`Self::acknowledged_within_ms`], and no check waits longer than [`DEFAULT_MAX_WAIT`].
    pub fn ceiling(&self, accuracy: Accuracy, quota: &Quota) -> Option<u64> {
        let (Quota::TokenBucket { rate, burst } | Quota::LeakyBucket { rate, burst, .. }) = *quota
        else {
            return None;
        };
        Some(ceiling(&Circumstances {
            members: self.members,
            accuracy,
            rate,
            burst,
            sync_interval_ns: self.sync_interval_ns,
            acknowledged_within_ns: self.acknowledged_within_ms().saturating_mul(1_000_000),
            held_ns: u64::try_from(DEFAULT_MAX_WAIT.as_nanos())
                .expect("the default wait is a few milliseconds"),
        }))
    }
}

/// Returns the slowest peer and its round trip in microseconds.
pub fn slowest<'p>(
    round_trips: impl Iterator<Item = (&'p str, Option<u64>)>,
) -> Option<(&'p str, u64)> {
    round_trips.filter_map(|(peer, us)| Some((peer, us?))).max_by_key(|(_, us)| *us)
}

/// Returns a warning if the slowest peer cannot acknowledge within the default `max_wait`.
pub fn latency_warning(slowest: Option<(&str, u64)>) -> Option<String> {
    let (peer, round_trip_us) = slowest?;
    // A deferred check needs a flush, a round trip and some margin: 2.5 round trips in all.
    let needed = Duration::from_micros(round_trip_us.saturating_mul(5) / 2);
    if needed <= DEFAULT_MAX_WAIT {
        return None;
    }
    let wanted = (needed + DEFAULT_MAX_WAIT).min(MAX_WAIT_MAX).as_micros().div_ceil(1_000);
    Some(format!(
        "the round trip to `{peer}` takes {} ms, but a deferred check waits only {} ms by \
         default, so it is denied too early with the reason `share`; let requests wait \
         {wanted} ms (`max_wait`), or write `accuracy = \"fast\"`, which never waits",
        round_trip_us.div_ceil(1_000),
        DEFAULT_MAX_WAIT.as_millis(),
    ))
}

#[cfg(test)]
mod tests {
    use limiter::Rate;

    use super::*;

    const HUNDRED_PER_HOUR: Quota =
        Quota::TokenBucket { rate: Rate { count: 100, period_ns: 3_600_000_000_000 }, burst: 100 };

    fn of(members: usize, round_trip_us: Option<u64>) -> ClusterProfile {
        ClusterProfile { members, sync_interval_ns: 200_000_000, round_trip_us }
    }

    #[test]
    fn an_acknowledgement_is_given_twenty_milliseconds_or_four_round_trips() {
        for (round_trip_us, ms) in
            [(None, 20), (Some(400), 20), (Some(5_000), 20), (Some(5_001), 21), (Some(90_000), 360)]
        {
            assert_eq!(of(3, round_trip_us).acknowledged_within_ms(), ms, "{round_trip_us:?}");
        }
        assert!(of(3, Some(u64::MAX)).acknowledged_within_ms() > 1 << 50);
    }

    #[test]
    fn the_ceiling_is_that_of_the_limiter() {
        let (rate, burst) = (Rate { count: 100, period_ns: 3_600_000_000_000 }, 100);
        let circumstances = Circumstances {
            members: 3,
            accuracy: Accuracy::Balanced,
            rate,
            burst,
            sync_interval_ns: 200_000_000,
            acknowledged_within_ns: 80_000_000,
            held_ns: 5_000_000,
        };
        let actual = of(3, Some(20_000)).ceiling(Accuracy::Balanced, &HUNDRED_PER_HOUR);
        assert_eq!(actual, Some(ceiling(&circumstances)));
        assert_eq!(of(1, None).ceiling(Accuracy::Balanced, &HUNDRED_PER_HOUR), Some(0));
        assert_eq!(of(3, None).ceiling(Accuracy::Fast, &Quota::Unlimited), None);
    }

    #[test]
    fn a_slow_peer_causes_a_warning_with_advice() {
        let near = [("a", Some(400)), ("b", None), ("c", Some(2_000))];
        assert_eq!(slowest(near.into_iter()), Some(("c", 2_000)));
        assert_eq!(latency_warning(slowest(near.into_iter())), None);
        assert_eq!(latency_warning(None), None);
        let words = latency_warning(Some(("b", 8_000))).expect("it is far");
        assert_eq!(
            words,
            "the round trip to `b` takes 8 ms, but a deferred check waits only 5 ms by \
             default, so it is denied too early with the reason `share`; let requests wait \
             25 ms (`max_wait`), or write `accuracy = \"fast\"`, which never waits"
        );
        let farthest = latency_warning(Some(("b", 3_000_000))).expect("it is far");
        assert!(farthest.contains("let requests wait 1000 ms"), "{farthest}");
    }
}
