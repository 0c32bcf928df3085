//! The words with which `explain` and `diff` show these settings and their price.

use limiter::internals::{Leeway, unknown_variant};
use limiter::{Quota, WhenLate};

use crate::display::count;
use crate::syntax::value::show_time;

/// A fitted `leeway`, as a file would spell it.
pub(crate) fn describe_settings(leeway: Leeway) -> String {
    format!("`overdraft = {}`, `when_late = \"{}\"`", leeway.overdraft, late_word(leeway.when_late))
}

/// The value of `when_late` in a file.
#[deny(clippy::wildcard_enum_match_arm)]
pub(crate) fn late_word(when_late: WhenLate) -> &'static str {
    match when_late {
        WhenLate::Allow => "allow",
        WhenLate::Deny => "deny",
        _ => unknown_variant(),
    }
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
    let each = if members.is_some() { "" } else { " for each node but the first" };
    let repayment = match quota {
        Quota::TokenBucket { rate, .. } | Quota::LeakyBucket { rate, .. } => {
            let ns = u128::from(price) * u128::from(rate.period_ns);
            format!("and then waits {} longer to repay that", show_time(ns, rate.count.into()))
        }
        _ => "and can do so again in every period".to_owned(),
    };
    format!("can get {} more than the limit{each}, {repayment}", count(price, "unit"))
}
