//! Fits a file's limits to its fleet, and warns of written settings that are far from fitting.

pub(crate) mod copy;
mod limits;
mod text;

use limiter::internals::{BucketFit, Debtor, Leeway, QuotaFit, Rule};
use limiter::{CustomerPlan, Limit, Quota, WhenLate};

pub(crate) use self::limits::fit_limit;
pub(crate) use self::text::{describe_price, describe_settings, late_word};
use crate::syntax::error::quoted;
use crate::syntax::value::show_time;
use crate::table::selector::has_shared_buckets;

/// A warning needs this multiple of the fitting price, so that a fleet can grow under its file.
const WARNING_FACTOR: u64 = 2;
/// The size of a cluster that the file does not give, in the warnings that hold for most sizes.
const ASSUMED_MEMBERS: usize = 3;

/// Who is denied while a bucket of `limit` repays its price.
pub(crate) fn debtor_of(limit: &Limit) -> Debtor {
    if has_shared_buckets(limit) { Debtor::Everybody } else { Debtor::Key }
}

/// The size of the fleet to allow for, if a file has these `peers` and this `expect`. It never
/// depends on the live members, because all hosts must arrive at the same limits.
pub(crate) fn fleet_size(peers: &[String], expect: Option<usize>) -> usize {
    // A single name may resolve to any number of hosts, and `expect` is then only the smallest.
    let listed = if peers.len() > 1 { peers.len() } else { QuotaFit::LARGE_FLEET };
    listed.max(expect.unwrap_or(0))
}

/// The [`overdraft_warning`] of `rule`, and those of the `plans` of its table.
pub(crate) fn overdraft_warnings(
    rule: &Rule,
    plans: &[CustomerPlan],
    members: Option<usize>,
    debtor: Debtor,
    may_be_fitted: bool,
) -> impl Iterator<Item = String> {
    let name = quoted(rule.label());
    let own = overdraft_warning(&name, rule.leeway(), rule.quota(), members, debtor, may_be_fitted);
    own.into_iter().chain(plans.iter().filter_map(move |plan| {
        let name = format!("{name} in its plan {}", quoted(plan.name.as_deref()?));
        let leeway = rule.leeway_of_plan(plan);
        overdraft_warning(&name, leeway, &plan.quota, members, debtor, may_be_fitted)
    }))
}

/// Warns of too large an overdraft. A window or log never repays it, and so affords less than a bucket.
pub(crate) fn overdraft_warning(
    name: &str,
    leeway: Leeway,
    quota: &Quota,
    members: Option<usize>,
    debtor: Debtor,
    may_be_fitted: bool,
) -> Option<String> {
    if let Some(bucket) = BucketFit::of(quota, debtor) {
        // A debt that closes the site is worth a warning even if the size of the fleet is unknown.
        let assumed = (debtor == Debtor::Everybody).then_some(ASSUMED_MEMBERS);
        return bucket_warning(bucket, name, leeway, members.or(assumed)?, may_be_fitted);
    }
    let limit = window_limit(quota)?;
    let members = members.unwrap_or(ASSUMED_MEMBERS);
    let price = leeway.price(members, limit);
    (price > limit / QuotaFit::LARGE_PRICE_PART).then(|| {
        let remedy = lowering(QuotaFit::window_overdraft_max(limit, members), may_be_fitted);
        format!(
            "the limit {name} has an overdraft of {}, which a window or log never repays: on \
             {members} members, a key can get {} instead of {limit} in every period; use a token \
             bucket, or {remedy}",
            leeway.overdraft,
            limit.saturating_add(price),
        )
    })
}

/// Warns if the `leeway` of the limit `name` costs too much on this many `members`.
fn bucket_warning(
    bucket: BucketFit,
    name: &str,
    leeway: Leeway,
    members: usize,
    may_be_fitted: bool,
) -> Option<String> {
    if members < 2 {
        return None;
    }
    let mut remedies = Vec::new();
    let mut price = Leeway { when_late: WhenLate::Deny, ..leeway }.price(members, bucket.burst);
    let most = bucket.overdraft_max(members);
    if u64::from(leeway.overdraft) > most && price / WARNING_FACTOR >= bucket.price_max() {
        remedies.push(lowering(most, may_be_fitted));
    }
    if leeway.when_late == WhenLate::Allow && !bucket.suits_when_late(members) {
        price = leeway.price(members, bucket.burst);
        remedies.push("give this rate a limit without `when_late`".to_owned());
    }
    if remedies.is_empty() {
        return None;
    }
    let scaled_ns = u128::from(price) * u128::from(bucket.rate.period_ns);
    let (taker, waiter) = match bucket.debtor {
        Debtor::Key => ("a key", "waits"),
        Debtor::Everybody => ("one caller", "all visitors wait"),
    };
    Some(format!(
        "the limit {name} has a burst of {}, but on {members} members {taker} can get {price} \
             more, and then {waiter} {} to repay that; {}",
        bucket.burst,
        show_time(scaled_ns, bucket.rate.count.into()),
        remedies.join(", and "),
    ))
}

/// How to get an overdraft of at `most` so many units. It names no number that is the default.
fn lowering(most: u64, may_be_fitted: bool) -> String {
    if may_be_fitted || most == 0 {
        return "drop `overdraft` wherever this limit has it".to_owned();
    }
    format!("lower `overdraft` to {most}")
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
