//! The words with which `explain` and `diff` show these settings and their price.

use limiter::internals::{Leeway, Rule, unknown_variant};
use limiter::{Overdraft, Quota, WhenLate};

use crate::display::count;
use crate::syntax::value::show_time;

/// The settings of a fitted `rule` as its table would spell them. Only a limit has all three.
#[deny(clippy::wildcard_enum_match_arm)]
pub(crate) fn describe_settings(rule: &Rule) -> String {
    if rule.is_per_node() {
        return format!("`evict = {}`", rule.evicts());
    }
    let overdraft = format!("`overdraft = {}`", rule.leeway().overdraft);
    if rule.at().override_index.is_some() {
        return overdraft;
    }
    let when_late = match rule.overdraft().map(Overdraft::when_late) {
        Some(WhenLate::Allow) => "allow",
        Some(WhenLate::Deny) | None => "deny",
        _ => unknown_variant(),
    };
    format!("{overdraft}, `when_late = \"{when_late}\"`, `evict = {}`", rule.evicts())
}

/// What a key can get above the limit, and whether it pays for that.
pub(crate) fn describe_price(
    leeway: Leeway,
    quota: &Quota,
    burst: u64,
    members: Option<usize>,
) -> String {
    let members = members.filter(|members| *members > 1);
    let price = leeway.price(members.unwrap_or(2), burst);
    let each = if members.is_some() { "" } else { " for each member but the first" };
    let repayment = match quota {
        Quota::TokenBucket { rate, .. } | Quota::LeakyBucket { rate, .. } => {
            let ns = u128::from(price) * u128::from(rate.period_ns);
            format!("and then waits {} longer to repay that", show_time(ns, rate.count.into()))
        }
        _ => "and can do so again in every period".to_owned(),
    };
    format!("can get {} more than the limit{each}, {repayment}", count(price, "unit"))
}
