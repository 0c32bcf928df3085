//! The settings that fit a rate and a fleet. `rlnode init` writes them, and a file that is far from
//! them gets a warning.
//!
//! An overdraft trades two errors. A small one makes a page load wait for the peers. A large one lets
//! a burst pass on every host, and the key is then denied until it has repaid that *price*.

use std::time::Duration;

use limiter::{CustomerPlan, Leeway, Quota, Rate, Rule, WhenLate};

use crate::syntax::error::quoted;
use crate::syntax::value::show_time;
use crate::table::cluster::ClusterConfig;

/// The calls of a page load.
const PAGE_UNITS: u32 = 8;
/// A lower rate per minute guards single actions, such as a login, and not page loads.
const PAGE_RATE_MIN: u64 = 30;
/// The time after which either host of a pair takes over from the other.
pub const TAKEOVER: Duration = Duration::from_secs(10);
/// The fleet to allow for in doubt. It is the largest in which `100/min` affords a page load.
const LARGE_FLEET: usize = 13;
/// A warning needs this multiple of the fitting price, so that a fleet can grow under its file.
const WARNING_FACTOR: u64 = 2;
/// An overdraft that is never repaid is large if its price exceeds this fraction of the limit.
const LARGE_PRICE_PART: u64 = 10;
/// The size of a cluster that the file does not give, in the warning about such an overdraft.
const ASSUMED_MEMBERS: usize = 3;

/// A token or leaky bucket, for which to choose `overdraft` and `when_late`.
#[derive(Clone, Copy, Debug)]
pub struct BucketFit {
    /// The refill.
    pub rate: Rate,
    /// The capacity, at least 1.
    pub burst: u64,
}

impl BucketFit {
    pub(crate) fn of(quota: &Quota) -> Option<Self> {
        match *quota {
            Quota::TokenBucket { rate, burst } | Quota::LeakyBucket { rate, burst, .. } => {
                Some(Self { rate, burst })
            }
            _ => None,
        }
    }

    /// The settings to start with. `members` is `None` if the size of the fleet is unknown.
    pub fn recommended(self, members: Option<usize>) -> Leeway {
        let mut members = members.unwrap_or(LARGE_FLEET);
        // A slow limit may guard a login, which even a pair should not double.
        if self.refill_per_minute() < self.burst {
            members = members.max(LARGE_FLEET);
        }
        let overdraft = self.overdraft_max(members).min(PAGE_UNITS.into());
        Leeway {
            overdraft: u32::try_from(overdraft).expect("it is at most a page"),
            when_late: if self.suits_when_late() { WhenLate::Allow } else { WhenLate::Deny },
        }
    }

    /// The largest overdraft whose price fits. One unit always does, or first checks would wait.
    pub(crate) fn overdraft_max(self, members: usize) -> u64 {
        let peers = members.saturating_sub(1).max(1) as u64;
        (self.price_max() / peers).min(self.burst).max(1)
    }

    /// Warns if the `leeway` of the limit `name` costs too much on this many `members`.
    pub(crate) fn warning(self, name: &str, leeway: Leeway, members: usize) -> Option<String> {
        if members < 2 {
            return None;
        }
        let mut remedies = Vec::new();
        let mut price = Leeway { when_late: WhenLate::Deny, ..leeway }.price(members, self.burst);
        let most = self.overdraft_max(members);
        if u64::from(leeway.overdraft) > most && price / WARNING_FACTOR >= self.price_max() {
            remedies.push(format!("lower `overdraft` to {most}"));
        }
        if leeway.when_late == WhenLate::Allow && !self.suits_when_late() {
            price = leeway.price(members, self.burst);
            remedies.push("give this rate a limit without `when_late`".to_owned());
        }
        if remedies.is_empty() {
            return None;
        }
        let scaled_ns = u128::from(price) * u128::from(self.rate.period_ns);
        Some(format!(
            "the limit {name} has a burst of {}, but on {members} members a key can get {price} \
             more, and then waits {} to repay that; {}",
            self.burst,
            show_time(scaled_ns, self.rate.count.into()),
            remedies.join(", and "),
        ))
    }

    /// A price fits if it at most doubles the burst, or is repaid within a minute.
    fn price_max(self) -> u64 {
        self.burst.max(self.refill_per_minute())
    }

    /// `when_late` costs a burst for each peer, so the burst must refill quickly. Only the honest
    /// bursts of page loads are worth that price.
    fn suits_when_late(self) -> bool {
        self.refill_per_minute() >= self.burst.max(PAGE_RATE_MIN)
    }

    fn refill_per_minute(self) -> u64 {
        let scaled = u128::from(self.rate.count) * Duration::from_mins(1).as_nanos();
        u64::try_from(scaled / u128::from(self.rate.period_ns)).unwrap_or(u64::MAX)
    }
}

/// The [`overdraft_warning`] of `rule`, and those of the `plans` of its table.
pub(crate) fn overdraft_warnings(
    rule: &Rule,
    plans: &[CustomerPlan],
    members: Option<usize>,
) -> impl Iterator<Item = String> {
    let name = quoted(rule.label());
    let own = overdraft_warning(&name, rule.leeway(), rule.quota(), members);
    own.into_iter().chain(plans.iter().filter_map(move |plan| {
        let name = format!("{name} in its plan {}", quoted(plan.name.as_deref()?));
        overdraft_warning(&name, rule.leeway_of_plan(plan), &plan.quota, members)
    }))
}

/// Warns of too large an overdraft. A window or log never repays it, and so affords less than a bucket.
pub(crate) fn overdraft_warning(
    name: &str,
    leeway: Leeway,
    quota: &Quota,
    members: Option<usize>,
) -> Option<String> {
    if let Some(bucket) = BucketFit::of(quota) {
        return bucket.warning(name, leeway, members?);
    }
    let (Quota::FixedWindow { limit, .. }
    | Quota::SlidingWindow { limit, .. }
    | Quota::SlidingLog { limit, .. }) = *quota
    else {
        return None;
    };
    let members = members.unwrap_or(ASSUMED_MEMBERS);
    let price = leeway.price(members, limit);
    (price > limit / LARGE_PRICE_PART).then(|| {
        let remedy = match limit / LARGE_PRICE_PART / (members as u64 - 1) {
            0 => "write `overdraft = 0`".to_owned(),
            most => format!("lower `overdraft` to {most}"),
        };
        format!(
            "the limit {name} has an overdraft of {}, which a window or log never repays: on \
             {members} members, a key can get {} instead of {limit} in every period; use a token \
             bucket, or {remedy}",
            leeway.overdraft,
            limit.saturating_add(price),
        )
    })
}

/// Whether the death of one host can isolate the rest of these `peers`. Their
/// `forget_isolated_after` should then equal `forget_after`.
pub fn is_pair(peers: &[String]) -> bool {
    peers.len() == 2
}

/// Warns of a pair with the times of a larger cluster, and of a larger one with those of a pair.
pub(crate) fn takeover_warning(cluster: &ClusterConfig) -> Option<String> {
    // Without the setting, the file never lets both sides of a cut take the whole limit.
    let isolated = cluster.forget_isolated_after?;
    let forget_after = cluster.member.forget_after;
    let show = |time: Duration| show_time(time.as_nanos(), 1);
    match cluster.expected_members()? {
        // `expect` alone does not show a pair: beside one DNS name, it is only the smallest size.
        2 if is_pair(&cluster.member.peers) && isolated > forget_after => Some(format!(
            "if the host of this pair whose name sorts first dies, the other keeps half of each \
             limit, or follows `when_isolated`, for {}; lower `forget_isolated_after` to the {} of \
             `forget_after`, if a cut that lasts longer may admit twice the limit",
            show(isolated),
            show(forget_after),
        )),
        members @ 3.. if isolated <= TAKEOVER => Some(format!(
            "each of these {members} hosts takes the whole of every limit once it is cut off for \
             {}, which only a pair needs; raise `forget_isolated_after` to \"5m\"",
            show(isolated),
        )),
        _ => None,
    }
}
