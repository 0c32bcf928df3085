//! The settings that fit a rate and a fleet. `fit_limits` gives them to a file's limits, and a file
//! that is far from them gets a warning.
//!
//! An overdraft trades two errors. A small one makes a page load wait for the peers. A large one lets
//! a burst pass on every host, and the key is then denied until it has repaid that *price*.

mod limits;
mod text;

use std::time::Duration;

use limiter::internals::{Leeway, Rule};
use limiter::{CustomerPlan, Limit, Quota, Rate, WhenLate};

pub(crate) use self::limits::fit_limit;
pub(crate) use self::text::{describe_price, describe_settings};
use crate::syntax::error::quoted;
use crate::syntax::value::show_time;
use crate::table::cluster::ClusterConfig;
use crate::table::key_override::describe_override;
use crate::table::selector::is_shared_key;

/// The calls of a page load.
const PAGE_UNITS: u32 = 8;
/// A lower rate per minute guards single actions, such as a login, and not page loads.
const PAGE_RATE_MIN: u64 = 30;
/// All visitors wait while a bucket that they share repays the price of `when_late`, so that must not
/// take longer.
const SHARED_REPAYMENT_MAX: Duration = Duration::from_secs(10);
/// The time after which either host of a pair takes over from the other.
pub const TAKEOVER: Duration = Duration::from_secs(10);
/// The fleet to allow for in doubt. It is the largest in which `100/min` affords a page load.
const LARGE_FLEET: usize = 13;
/// A warning needs this multiple of the fitting price, so that a fleet can grow under its file.
const WARNING_FACTOR: u64 = 2;
/// An overdraft that is never repaid is large if its price exceeds this fraction of the limit.
const LARGE_PRICE_PART: u64 = 10;
/// The size of a cluster that the file does not give, in the warnings that hold for most sizes.
const ASSUMED_MEMBERS: usize = 3;

/// The settings that suit one quota.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QuotaFit {
    /// Its `overdraft`, which is 0 if even one unit costs too much.
    pub overdraft: u32,
    /// Whether it refills quickly enough for `when_late` and `evict`.
    pub refills_quickly: bool,
}

impl QuotaFit {
    /// Fits `quota` to a fleet of so many `hosts`, for a limit that has only a name and a rate.
    pub fn new(quota: &Quota, hosts: usize) -> Self {
        Self::for_limit(quota, hosts, false, Debtor::Key)
    }

    /// Whether such a limit gets `when_late = "allow"`, which needs an overdraft.
    pub fn passes_late(self) -> bool {
        self.refills_quickly && self.overdraft > 0
    }

    /// A quota `is_strict` if something besides its rate shows that it may guard a login.
    fn for_limit(quota: &Quota, hosts: usize, is_strict: bool, debtor: Debtor) -> Self {
        let bucket = BucketFit::of(quota, debtor);
        let refills_quickly = bucket.is_some_and(BucketFit::refills_quickly);
        let most = match bucket {
            Some(bucket) => bucket.fitting_overdraft(hosts, is_strict || !refills_quickly),
            None => window_limit(quota).map_or(0, |limit| window_overdraft_max(limit, hosts)),
        };
        let overdraft = u32::try_from(most.min(PAGE_UNITS.into())).expect("it is at most a page");
        Self { overdraft, refills_quickly }
    }
}

/// Who is denied while a bucket repays its price.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Debtor {
    /// The key that got the excess.
    Key,
    /// All visitors, because they share the bucket.
    Everybody,
}

impl Debtor {
    pub(crate) fn of(limit: &Limit) -> Self {
        if is_shared_key(limit.key()) { Self::Everybody } else { Self::Key }
    }
}

/// The size of the fleet to allow for, if a file has these `peers` and this `expect`. It never
/// depends on the live members, because all hosts must arrive at the same limits.
pub fn fleet_size(peers: &[String], expect: Option<usize>) -> usize {
    // A single name may resolve to any number of hosts, and `expect` is then only the smallest.
    let listed = if peers.len() > 1 { peers.len() } else { LARGE_FLEET };
    listed.max(expect.unwrap_or(0))
}

/// A token or leaky bucket, for which to choose `overdraft` and `when_late`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BucketFit {
    /// The refill.
    rate: Rate,
    /// The capacity, at least 1.
    burst: u64,
    debtor: Debtor,
}

impl BucketFit {
    pub(crate) fn of(quota: &Quota, debtor: Debtor) -> Option<Self> {
        match *quota {
            Quota::TokenBucket { rate, burst } | Quota::LeakyBucket { rate, burst, .. } => {
                Some(Self { rate, burst, debtor })
            }
            _ => None,
        }
    }

    fn fitting_overdraft(self, members: usize, is_strict: bool) -> u64 {
        if peers_of(members) > self.price_max() {
            return 0;
        }
        // Even a pair should not double the tries of a login.
        if is_strict {
            return self.overdraft_max(members.max(LARGE_FLEET));
        }
        self.overdraft_max(members)
    }

    /// The largest overdraft whose price fits. A file may always ask for one unit, as for a first login.
    pub(crate) fn overdraft_max(self, members: usize) -> u64 {
        (self.price_max() / peers_of(members)).min(self.burst).max(1)
    }

    /// Warns if the `leeway` of the limit `name` costs too much on this many `members`.
    fn warning(self, name: &str, leeway: Leeway, members: usize) -> Option<String> {
        if members < 2 {
            return None;
        }
        let mut remedies = Vec::new();
        let mut price = Leeway { when_late: WhenLate::Deny, ..leeway }.price(members, self.burst);
        let most = self.overdraft_max(members);
        if u64::from(leeway.overdraft) > most && price / WARNING_FACTOR >= self.price_max() {
            remedies.push(format!("lower `overdraft` to {most}"));
        }
        if leeway.when_late == WhenLate::Allow && !self.suits_when_late(members) {
            price = leeway.price(members, self.burst);
            remedies.push("give this rate a limit without `when_late`".to_owned());
        }
        if remedies.is_empty() {
            return None;
        }
        let scaled_ns = u128::from(price) * u128::from(self.rate.period_ns);
        let (taker, waiter) = match self.debtor {
            Debtor::Key => ("a key", "waits"),
            Debtor::Everybody => ("one caller", "all visitors wait"),
        };
        Some(format!(
            "the limit {name} has a burst of {}, but on {members} members {taker} can get {price} \
             more, and then {waiter} {} to repay that; {}",
            self.burst,
            show_time(scaled_ns, self.rate.count.into()),
            remedies.join(", and "),
        ))
    }

    /// An overdraft's price fits if it is repaid within a minute. A key may also double its burst,
    /// however long it then waits.
    fn price_max(self) -> u64 {
        match self.debtor {
            Debtor::Key => self.burst.max(self.refill_per_minute()),
            Debtor::Everybody => self.refill_per_minute(),
        }
    }

    /// `when_late` costs a burst for each peer. A key may have to repay that for minutes, but a
    /// whole site must not.
    fn suits_when_late(self, members: usize) -> bool {
        let price = self.burst.saturating_mul(peers_of(members));
        self.refills_quickly()
            && (self.debtor == Debtor::Key || price <= self.refill_in(SHARED_REPAYMENT_MAX))
    }

    /// Whether the burst is that of page loads, which alone are worth the price of `when_late`.
    fn refills_quickly(self) -> bool {
        self.refill_per_minute() >= self.burst.max(PAGE_RATE_MIN)
    }

    fn refill_per_minute(self) -> u64 {
        self.refill_in(Duration::from_mins(1))
    }

    fn refill_in(self, time: Duration) -> u64 {
        let scaled = u128::from(self.rate.count) * time.as_nanos();
        u64::try_from(scaled / u128::from(self.rate.period_ns)).unwrap_or(u64::MAX)
    }
}

/// The [`overdraft_warning`] of `rule`, and those of the `plans` of its table.
pub(crate) fn overdraft_warnings(
    rule: &Rule,
    plans: &[CustomerPlan],
    members: Option<usize>,
    debtor: Debtor,
) -> impl Iterator<Item = String> {
    let name = quoted(rule.label());
    let own = overdraft_warning(&name, rule.leeway(), rule.quota(), members, debtor);
    own.into_iter().chain(plans.iter().filter_map(move |plan| {
        let name = format!("{name} in its plan {}", quoted(plan.name.as_deref()?));
        overdraft_warning(&name, rule.leeway_of_plan(plan), &plan.quota, members, debtor)
    }))
}

/// Warns of too large an overdraft. A window or log never repays it, and so affords less than a bucket.
pub(crate) fn overdraft_warning(
    name: &str,
    leeway: Leeway,
    quota: &Quota,
    members: Option<usize>,
    debtor: Debtor,
) -> Option<String> {
    if let Some(bucket) = BucketFit::of(quota, debtor) {
        // A debt that closes the site is worth a warning even if the size of the fleet is unknown.
        let assumed = (debtor == Debtor::Everybody).then_some(ASSUMED_MEMBERS);
        return bucket.warning(name, leeway, members.or(assumed)?);
    }
    let limit = window_limit(quota)?;
    let members = members.unwrap_or(ASSUMED_MEMBERS);
    let price = leeway.price(members, limit);
    (price > limit / LARGE_PRICE_PART).then(|| {
        let remedy = match window_overdraft_max(limit, members) {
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

/// Warns if rows of the table of `rule`, which is fitted to so many `hosts`, pass late although they
/// are slow. Only the file decides the fitted settings, so a row with a quota of its own inherits them.
pub(crate) fn slow_rows_warning(rule: &Rule, hosts: usize, debtor: Debtor) -> Option<String> {
    let is_slow =
        |quota: &Quota| BucketFit::of(quota, debtor).is_some_and(|it| !it.suits_when_late(hosts));
    let passes_late = |plan: &CustomerPlan| rule.leeway_of_plan(plan).when_late == WhenLate::Allow;
    // The file has then asked for that itself.
    if is_slow(rule.quota()) && rule.leeway().when_late == WhenLate::Allow {
        return None;
    }
    let plan = rule.customers()?.plans().iter().find(|it| is_slow(&it.quota) && passes_late(it))?;
    Some(format!(
        "the table of the limit {} has the slow quota {}, which inherits `when_late`, so its key can \
         get that burst on every member; give such keys a `[[limit.plan]]` without an `overdraft`",
        quoted(rule.label()),
        quoted(&describe_override(&plan.quota)),
    ))
}

/// The count of a window or log.
fn window_limit(quota: &Quota) -> Option<u64> {
    match *quota {
        Quota::FixedWindow { limit, .. }
        | Quota::SlidingWindow { limit, .. }
        | Quota::SlidingLog { limit, .. } => Some(limit),
        _ => None,
    }
}

fn window_overdraft_max(limit: u64, members: usize) -> u64 {
    limit / LARGE_PRICE_PART / peers_of(members)
}

/// A single member counts as a pair, because a second one may join.
fn peers_of(members: usize) -> u64 {
    members.saturating_sub(1).max(1) as u64
}

/// Whether the death of one host can isolate the rest of these `peers`. Their
/// `forget_isolated_after` should then equal `forget_after`.
pub fn is_pair(peers: &[String]) -> bool {
    peers.len() == 2
}

/// Warns of a pair with the times of a larger cluster, and of a larger one with those of a pair.
pub(crate) fn takeover_warning(cluster: &ClusterConfig) -> Option<String> {
    // Without the setting, the file never lets both sides of a cut take the whole limit.
    let isolated = cluster.member.forget_isolated_after?;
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
