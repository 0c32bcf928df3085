//! Computes the proven overshoot ceiling of a limit from the size and latency of this cluster.
//!
//! The formula is in `limiter::internals::bound`, and the proof is in crates/limiter/ceiling.md.

use std::time::Duration;

use limiter::Quota;
use limiter::internals::bound::{Circumstances, ceiling_with, hidden_max};
use limiter::internals::{Leeway, RoundTrip};

use crate::wait::wait_needed;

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
    /// The assumed time for every member to acknowledge a batch: four of the slowest round trips,
    /// and at least one plus the time for which a member may withhold its acknowledgement.
    pub fn acknowledged_within_ms(&self) -> u64 {
        let round_trip_us = self.round_trip_us.unwrap_or(0);
        let withheld_us = cluster::ack_delay_max_ns(self.members) / 1_000;
        let least_us = round_trip_us.saturating_add(withheld_us);
        round_trip_us.saturating_mul(ROUND_TRIPS).max(least_us).div_ceil(1_000)
    }

    /// The round trip, which is taken to be steady. An unknown one counts as zero.
    pub fn round_trip(&self) -> RoundTrip {
        let ns = self.round_trip_us.unwrap_or(0).saturating_mul(1_000);
        RoundTrip { least_ns: ns, smoothed_ns: ns }
    }

    /// The longest time that a check without its own `max_wait` is deferred.
    pub fn wait_needed(&self) -> Duration {
        wait_needed(self.round_trip())
    }

    /// Returns the most units above `burst + rate x t` that the cluster admits in any window of
    /// length t, or `None` unless `quota` is a token or leaky bucket.
    ///
    /// The bound applies while all members reach each other and acknowledge within
    /// [`Self::acknowledged_within_ms`], and no check waits longer than [`Self::wait_needed`].
    pub fn ceiling(&self, leeway: Leeway, quota: &Quota) -> Option<u64> {
        let (Quota::TokenBucket { rate, burst } | Quota::LeakyBucket { rate, burst, .. }) = *quota
        else {
            return None;
        };
        let circumstances = Circumstances {
            members: self.members,
            rate,
            burst,
            sync_interval_ns: self.sync_interval_ns,
            acknowledged_within_ns: self.acknowledged_within_ms().saturating_mul(1_000_000),
            held_ns: u64::try_from(self.wait_needed().as_nanos())
                .expect("a wait is a second at most"),
        };
        Some(ceiling_with(&circumstances, leeway))
    }

    /// Returns the most units that a key gets at once under a limit of `capacity` units, if the cluster
    /// exceeds that by `overshoot` while no member is skipped.
    pub fn most_at_once(
        &self,
        leeway: Leeway,
        capacity: u64,
        overshoot: u64,
        skips_late_peers: bool,
    ) -> u64 {
        // The others must remain a majority, and each skipped member can add its share.
        let skipped = if skips_late_peers { self.members.saturating_sub(1) / 2 } else { 0 };
        let of_skipped = capacity.div_ceil(2).saturating_mul(skipped as u64);
        let hidden = hidden_max(self.members, capacity, leeway);
        capacity.saturating_add(overshoot.saturating_add(of_skipped).min(hidden))
    }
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
    fn an_acknowledgement_is_given_its_delay_or_four_round_trips() {
        for (round_trip_us, ms) in
            [(None, 20), (Some(400), 21), (Some(5_000), 25), (Some(7_000), 28), (Some(90_000), 360)]
        {
            assert_eq!(of(3, round_trip_us).acknowledged_within_ms(), ms, "{round_trip_us:?}");
        }
        assert_eq!(of(64, Some(400)).acknowledged_within_ms(), 65);
        assert!(of(3, Some(u64::MAX)).acknowledged_within_ms() > 1 << 50);
    }

    #[test]
    fn the_ceiling_is_that_of_the_limiter() {
        let (rate, burst) = (Rate { count: 100, period_ns: 3_600_000_000_000 }, 100);
        let circumstances = Circumstances {
            members: 3,
            rate,
            burst,
            sync_interval_ns: 200_000_000,
            acknowledged_within_ns: 80_000_000,
            held_ns: 130_000_000,
        };
        let leeway = Leeway { overdraft: 90, ..Leeway::default() };
        let actual = of(3, Some(20_000)).ceiling(leeway, &HUNDRED_PER_HOUR);
        assert_eq!(actual, Some(ceiling_with(&circumstances, leeway)));
        assert_eq!(of(1, None).ceiling(leeway, &HUNDRED_PER_HOUR), Some(0));
        assert_eq!(of(3, None).ceiling(leeway, &Quota::Unlimited), None);
    }

    #[test]
    fn the_ceiling_allows_for_the_wait_that_the_distance_needs() {
        let waits = [None, Some(150_000), Some(u64::MAX)].map(|us| of(3, us).wait_needed());
        assert_eq!(waits, [50, 650, 1_000].map(Duration::from_millis));
    }
}
