//! Warnings about the distance between a running member and its peers.
//!
//! Distance alone causes none. Each warning names a setting or a caller that does not suit it, and
//! ends when the operator has changed that.

use std::time::Duration;

use config::wait::{DEFAULT_MAX_WAIT, exceeds_fixed_wait, wait_needed};
use config::{display, forget_after_warning};
use limiter::Plan;
use limiter::internals::RoundTrip;
use member::FAILURE_TIMEOUT_MAX;
use serving::node::member_report::MemberReport;

/// A packet that is lost twice in a row is acknowledged after about this many round trips.
const TWO_LOSSES_ROUND_TRIPS: u64 = 5;
/// The same for three losses, which a link that loses 1 % sees once in a million packets.
const THREE_LOSSES_ROUND_TRIPS: u64 = 10;
/// The suggested failure timeout is a multiple of this.
const TIMEOUT_STEP_NS: u64 = 100_000_000;

/// Returns the warnings about settings that do not suit the member's distance.
pub fn setting_warnings(member: &MemberReport, plan: &Plan) -> Vec<String> {
    let own = &member.status.cluster.region;
    let is_elsewhere = |region: &String| !region.is_empty() && region != own;
    // Some operators label the zones of one region, which are close to each other.
    let spans_regions = member.status.cluster.peers.iter().any(|peer| is_elsewhere(&peer.region))
        && exceeds_fixed_wait(member.round_trip);
    let forget_after = Duration::from_nanos(member.times.forget_after_ns);
    let by_timeout = failure_timeout_warning(member.round_trip, member.times.failure_timeout_ns);
    let by_forgetting = forget_after_warning(forget_after, plan).filter(|_| spans_regions);
    by_timeout.into_iter().chain(by_forgetting).collect()
}

/// Returns a warning if `denied` recent checks lacked a share and could not wait for it, because
/// the peers are too distant for callers with the fixed wait.
pub fn latency_warning(round_trip: RoundTrip, denied: u64) -> Option<String> {
    (denied > 0 && exceeds_fixed_wait(round_trip)).then(|| {
        format!(
            "the round trip to the slowest peer takes {}, and the node has just denied {} for \
             `share`: a deferred check needs up to {}, but callers that do not opt in get {}; let \
             them opt in, or raise `burst`",
            display::duration(Duration::from_nanos(round_trip.smoothed_ns)),
            display::count(denied, "check"),
            display::duration(wait_needed(round_trip)),
            display::duration(DEFAULT_MAX_WAIT),
        )
    })
}

/// Returns the least round trip to a `peer` in the `region` of this node, in microseconds. It needs
/// as many batches as `late_percent`, because the first few may all have met a busy host.
pub(super) fn regional_distance_us(region: &str, peer: &cluster::PeerStatus) -> Option<u64> {
    peer.least_rtt_us.filter(|_| peer.region == region && peer.late_percent.is_some())
}

/// Returns whether this round trip leaves the hosts too little of the default wait to react.
pub(super) fn is_too_distant(least_rtt_us: u64) -> bool {
    Duration::from_micros(least_rtt_us) >= DEFAULT_MAX_WAIT * 3 / 4
}

/// Returns a warning if a few lost packets would look like a failure, and a longer timeout helps.
fn failure_timeout_warning(round_trip: RoundTrip, timeout_ns: u64) -> Option<String> {
    // The average also has the time that batches wait at a busy peer, which no lost packet repeats.
    let times = |round_trips: u64| round_trip.least_ns.saturating_mul(round_trips);
    let steps = times(THREE_LOSSES_ROUND_TRIPS) / TIMEOUT_STEP_NS;
    let wanted = Duration::from_nanos(steps * TIMEOUT_STEP_NS).min(FAILURE_TIMEOUT_MAX);
    let is_short = timeout_ns < times(TWO_LOSSES_ROUND_TRIPS);
    (is_short && wanted > Duration::from_nanos(timeout_ns)).then(|| {
        format!(
            "the round trip to the slowest peer takes {}, so a few lost packets exceed the \
             `failure_timeout` of {} and look like a partition; write `failure_timeout = \"{}ms\"` \
             on every node",
            display::duration(Duration::from_nanos(round_trip.least_ns)),
            display::duration(Duration::from_nanos(timeout_ns)),
            wanted.as_millis(),
        )
    })
}

#[cfg(test)]
mod tests {
    use limiter::{Limit, Rate, Unmatched, WhenIsolated};
    use serving::node::scripted::sample;

    use super::*;

    const MS: u64 = 1_000_000;

    fn apart(ms: u64) -> RoundTrip {
        RoundTrip { least_ns: ms * MS, smoothed_ns: ms * MS }
    }

    fn plan(when_isolated: WhenIsolated) -> Plan {
        let limit = Limit::new("l", Rate::per_minute(100).into()).with_when_isolated(when_isolated);
        Plan::compile(vec![limit], Unmatched::Allow).expect("a valid limit")
    }

    #[test]
    fn the_suggested_failure_timeout_ends_its_warning() {
        let warning = |ms, timeout_ms| failure_timeout_warning(apart(ms), timeout_ms * MS);
        assert_eq!(warning(100, 500), None);
        for (ms, wanted_ms) in [(101, 1_000), (153, 1_500), (700, 3_000)] {
            let words = warning(ms, 500).expect("it is too short");
            assert!(words.contains(&format!("`failure_timeout = \"{wanted_ms}ms\"`")), "{words}");
            assert_eq!(warning(ms, wanted_ms), None);
        }
    }

    #[test]
    fn a_regional_distance_needs_the_same_region_and_enough_batches() {
        let mut peer = sample().status.cluster.peers.remove(0);
        peer.least_rtt_us = Some(9_000);
        peer.late_percent = None;
        assert_eq!(regional_distance_us("eu", &peer), None);
        peer.late_percent = Some(0);
        assert_eq!(["eu", "us"].map(|it| regional_distance_us(it, &peer)), [Some(9_000), None]);
    }

    #[test]
    fn a_slow_handshake_alone_causes_no_warning() {
        let of_handshake = RoundTrip { least_ns: 0, ..apart(150) };
        assert_eq!(failure_timeout_warning(of_handshake, 500 * MS), None);
    }

    /// An overloaded cluster on a LAN was advised to raise its failure timeout for lost packets.
    #[test]
    fn a_queue_at_a_near_peer_causes_no_warning() {
        let of_queue = RoundTrip { least_ns: MS, ..apart(400) };
        assert_eq!(failure_timeout_warning(of_queue, 500 * MS), None);
    }

    #[test]
    fn distance_is_reported_only_once_it_denies_checks() {
        assert_eq!(latency_warning(apart(150), 0), None);
        assert_eq!(latency_warning(RoundTrip { least_ns: MS, ..apart(150) }, 3), None);
        let words = latency_warning(apart(150), 3).expect("it denies checks");
        assert!(
            words.contains("3 checks for `share`: a deferred check needs up to 650 ms"),
            "{words}"
        );
    }

    #[test]
    fn a_short_forget_after_matters_only_between_distant_regions() {
        let warnings = |region: &str, ms, forget_after_s: u64, when_isolated| {
            let mut member = MemberReport { round_trip: apart(ms), ..sample() };
            member.times.forget_after_ns = forget_after_s * 1_000 * MS;
            member.status.cluster.region = "eu".into();
            member.status.cluster.peers.iter_mut().for_each(|peer| peer.region = region.into());
            setting_warnings(&member, &plan(when_isolated)).len()
        };
        assert_eq!(warnings("us", 80, 599, WhenIsolated::Split), 1);
        assert_eq!(warnings("us", 80, 600, WhenIsolated::Split), 0);
        assert_eq!(warnings("us", 80, 60, WhenIsolated::Deny), 0);
        assert_eq!(warnings("us", 1, 60, WhenIsolated::Split), 0);
        assert_eq!(warnings("eu", 80, 60, WhenIsolated::Split), 0);
    }
}
