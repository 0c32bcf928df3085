//! Describes for `rlnode explain` what a limit costs its callers at a cluster's size and distance.

use std::time::Duration;

use limiter::internals::{BucketFit, Debtor, Leeway, unknown_variant};
use limiter::{Quota, Rate, WhenLate};

use crate::ceiling::ClusterProfile;
use crate::display::{self, count};
use crate::wait::{DEFAULT_MAX_WAIT, exceeds_fixed_wait};
use crate::warnings::Capacity;

const US_PER_SECOND: u128 = 1_000_000;

/// Returns pairs of label and text; an empty label continues the previous line.
/// A single member, and a quota that counts nothing, have no lines.
#[deny(clippy::wildcard_enum_match_arm)]
pub(super) fn describe_cost(
    profile: &ClusterProfile,
    leeway: Leeway,
    quota: &Quota,
    debtor: Debtor,
) -> Vec<(&'static str, String)> {
    let members = profile.members as u64;
    let Some(Capacity { word, units, .. }) = Capacity::of(quota).filter(|_| members > 1) else {
        return Vec::new();
    };
    let mut lines = vec![("at once", describe_idle(leeway, units, members))];
    let denied = match leeway.when_late {
        WhenLate::Deny => "denied for `share`",
        WhenLate::Allow => "left to `when_late`",
        _ => unknown_variant(),
    };
    if Duration::from_nanos(profile.round_trip().least_ns) >= profile.wait_needed() {
        let longest = display::duration(profile.wait_needed());
        let words = format!("checks are {denied}: none may wait longer than {longest}");
        lines.push(("beyond that", words));
        return lines;
    }
    if units < members && leeway.overdraft == 0 {
        let words = "on the others, a first check asks every peer: one message to each";
        lines.push(("", words.into()));
    }
    let (round_trip, needed) = (describe_round_trip(profile), profile.wait_needed());
    let needed = display::duration(needed);
    lines.push(("beyond that", format!("a check waits {round_trip}, and at most {needed}")));
    if exceeds_fixed_wait(profile.round_trip()) {
        let fixed = display::duration(DEFAULT_MAX_WAIT);
        let words = format!("callers without a `max_wait` get {fixed}, and are {denied}");
        lines.push(("", words));
    }
    lines.push(("per node", describe_throughput(profile, quota, units)));
    let most = BucketFit::of(quota, debtor).map_or(units, |it| it.overdraft_max(profile.members));
    let advice = match (quota.check_overdraft(), leeway.overdraft) {
        (Err(_), _) => format!("raise `{word}`"),
        (Ok(()), _) if debtor == Debtor::Everybody => format!("raise `{word}`"),
        (Ok(()), 0) => format!("raise `{word}`, or give the limit an `overdraft`"),
        (Ok(()), overdraft) if u64::from(overdraft) >= most => format!("raise `{word}`"),
        (Ok(()), _) => format!("raise `{word}` or `overdraft`"),
    };
    lines.push(("to wait less", advice));
    lines
}

/// Describes the share of a node while no member has demand.
fn describe_idle(leeway: Leeway, units: u64, members: u64) -> String {
    let share = units / members;
    let admitted = match share.max(leeway.overdraft.into()) {
        0 => format!("{units} of the {members} nodes can admit 1 unit"),
        1 => "a node admits 1 unit".into(),
        share => format!("a node admits about {share} units"),
    };
    format!("{admitted} of an idle key without asking its peers")
}

fn describe_round_trip(profile: &ClusterProfile) -> String {
    match profile.round_trip_us {
        Some(us) if us < 1_000 => format!("about one round trip ({us} us)"),
        Some(us) => format!("about one round trip ({} ms)", us / 1_000),
        None => "about one round trip".into(),
    }
}

/// A node has at most half of a `balanced` limit in flight.
fn describe_throughput(profile: &ClusterProfile, quota: &Quota, units: u64) -> String {
    let half = (units / 2).max(1);
    let words =
        format!("at most {} of one key per round trip without waiting", count(half, "unit"));
    let (Quota::TokenBucket { rate, .. } | Quota::LeakyBucket { rate, .. }) = *quota else {
        return words;
    };
    let Some(us) = profile.round_trip_us.map(u128::from) else { return words };
    let Rate { count: refilled, period_ns } = rate;
    let per_round_trip =
        (u128::from(refilled) * us).saturating_mul(1_000).div_ceil(period_ns.into());
    if per_round_trip <= u128::from(half) {
        return words;
    }
    format!(
        "{words}: {}/s, less than the rate, which needs a burst of {}",
        u128::from(half) * US_PER_SECOND / us,
        per_round_trip.saturating_mul(2)
    )
}

#[cfg(test)]
mod tests {
    use limiter::internals::{ShareConfig, View, ViewMember, member_id};
    use limiter::{Limit, Limiter, Plan, Request, StoreConfig, Unmatched};

    use super::*;

    fn bucket(burst: u64, per_s: u64) -> Quota {
        Quota::TokenBucket { rate: Rate { count: per_s, period_ns: 1_000_000_000 }, burst }
    }

    fn render(members: usize, us: Option<u64>, quota: &Quota) -> String {
        let profile = ClusterProfile { members, sync_interval_ns: 200_000_000, round_trip_us: us };
        let line = |(what, words): (&str, String)| format!("{what:<13} {words}\n");
        describe_cost(&profile, Leeway::default(), quota, Debtor::Key)
            .into_iter()
            .map(line)
            .collect()
    }

    #[test]
    fn no_check_waits_for_a_round_trip_above_the_longest_wait() {
        let text = render(3, Some(2_000_000), &bucket(100, 1));
        assert!(text.ends_with("denied for `share`: none may wait longer than 1 s\n"), "{text}");
    }

    #[test]
    fn a_small_limit_across_regions_names_its_wait_and_the_remedy() {
        let want = format!(
            "at once       5 of the 6 nodes can admit 1 unit of an idle key without asking its \
             peers\n              on the others, a first check asks every peer: one message to each\n\
             beyond that   a check waits about one round trip (150 ms), and at most 650 ms\n              \
             callers without a `max_wait` get {} ms, and are denied for `share`\n\
             per node      at most 2 units of one key per round trip without waiting\n\
             to wait less  raise `burst`, or give the limit an `overdraft`\n",
            DEFAULT_MAX_WAIT.as_millis()
        );
        assert_eq!(render(6, Some(150_000), &bucket(5, 1)), want);
    }

    #[test]
    fn a_burst_too_small_for_the_rate_is_named() {
        let words = |burst| render(6, Some(150_000), &bucket(burst, 1_000));
        let want = "at most 50 units of one key per round trip without waiting: 333/s, less than \
                    the rate, which needs a burst of 300\n";
        assert!(words(100).contains(want), "{}", words(100));
        assert!(!words(300).contains("less than the rate"), "{}", words(300));
    }

    #[test]
    fn only_costs_that_apply_are_named() {
        assert_eq!(render(1, None, &bucket(5, 1)), "");
        assert_eq!(render(3, None, &Quota::Unlimited), "");
        for round_trip_us in [None, Some(0), Some(400)] {
            let near = render(3, round_trip_us, &bucket(100, 100));
            assert!(!near.contains("max_wait") && !near.contains("every peer"), "{near}");
        }
    }

    /// Returns the units that each member admits of an idle key, while no peer answers.
    fn admitted_at_once(burst: u64, size: u8) -> Vec<usize> {
        let member = |index| ViewMember { index, id: Some(member_id(&format!("n{index}"))) };
        let admitted = |me| {
            let (members, reachable) = ((0..size).map(member).collect(), (0..size).collect());
            let view = View { members, me, reachable, isolated: false };
            let limit = Limit::new("l", bucket(burst, 1));
            let plan = Plan::compile(vec![limit], Unmatched::Allow).expect("a valid limit");
            let share = ShareConfig { sync_interval_ns: 200_000_000, view };
            let limiter = Limiter::new_member(plan, StoreConfig::new(16 << 20, [7; 16]), share);
            let check = || limiter.decide(1, &Request::check(b"", b"k")).expect("a valid request");
            (0..burst).take_while(|_| check().verdict.allowed).count()
        };
        (0..size).map(admitted).collect()
    }

    #[test]
    fn the_units_at_once_are_those_that_the_limiter_admits() {
        for (burst, units) in [(120, 20), (6, 1)] {
            assert_eq!(admitted_at_once(burst, 6), [units; 6], "{burst}");
            assert!(describe_idle(Leeway::default(), burst, 6).contains(&format!(" {units} unit")));
        }
        assert_eq!(admitted_at_once(5, 6).iter().sum::<usize>(), 5);
    }
}
