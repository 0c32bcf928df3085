//! Compiles the limits that were read into a plan, and gives the limiter's errors their positions.

use limiter::internals::{CARRIED, RULES_MAX};
use limiter::{Plan, Unmatched};

use crate::fit::fit_limit;
use crate::syntax::error::Problems;
use crate::table::conflicts::Conflicts;
use crate::table::envoy::with_descriptor_limits;
use crate::table::limits::{ParsedLimit, report_plan_error};
use crate::table::listen::Listen;
use crate::table::region::RegionPart;

/// The error message for a file without limits.
const MINIMAL_FILE: &str = "there is no limit in it; a file needs one at least\n\n# For example:\n\
                            [[limit]]\nname = \"per-key\"\nrate = \"10/s\"";

/// Compiles this cluster's `share` of the limits, all of which were read without a problem. It fits
/// them to a fleet of `fitted_hosts`, if that is given.
pub(super) fn divide_and_compile(
    limits: &mut [ParsedLimit<'_>],
    share: Option<RegionPart>,
    fitted_hosts: Option<usize>,
    unmatched: Unmatched,
    conflicts: &mut Conflicts,
    problems: &mut Problems,
) -> Option<Plan> {
    if limits.is_empty() {
        problems.add_about_file(MINIMAL_FILE);
    } else if let Some(share) = share {
        limits.iter_mut().for_each(|limit| limit.divide(share, problems));
    }
    if let Some(hosts) = fitted_hosts {
        limits.iter_mut().for_each(|limit| fit_limit(limit, hosts, share));
    }
    if problems.is_empty() { compile(limits, unmatched, conflicts, problems) } else { None }
}

fn compile(
    limits: &[ParsedLimit<'_>],
    unmatched: Unmatched,
    conflicts: &mut Conflicts,
    problems: &mut Problems,
) -> Option<Plan> {
    let list = limits.iter().map(ParsedLimit::to_limit).collect();
    let plan =
        Plan::compile_with_conflicts(list, unmatched, &mut |it| conflicts.accepts(it, limits));
    let plan = plan.map_err(|error| report_plan_error(&error, limits, problems)).ok()?;
    super::long_quotas::check(&plan, limits, problems);
    Some(plan)
}

/// Adds the limits that the Redis and Envoy listeners need, with a warning about the latter.
pub(super) fn with_listener_limits(
    mut plan: Plan,
    listen: &Listen,
    limits: &[ParsedLimit<'_>],
    problems: &mut Problems,
) -> Option<(Plan, Option<String>)> {
    if listen.redis.unix || listen.has_port("redis") {
        plan = with_per_request_limit(plan, limits, problems)?;
    }
    Some(if serves_envoy(listen) { with_descriptor_limits(plan) } else { (plan, None) })
}

pub(super) fn serves_envoy(listen: &Listen) -> bool {
    listen.envoy.unix || listen.has_port("envoy")
}

/// Adds the per-request limit, which the Redis listener needs.
fn with_per_request_limit(
    plan: Plan,
    limits: &[ParsedLimit<'_>],
    problems: &mut Problems,
) -> Option<Plan> {
    if let Some(read) = limits.iter().find(|read| read.limit.name() == CARRIED) {
        let message = format!(
            "`{CARRIED}` is reserved for the per-request limit of `[listen] redis`; rename this \
             limit"
        );
        problems.add(&read.span, message);
        return None;
    }
    let plan = plan.with_carried();
    if !plan.rules().iter().any(limiter::internals::Rule::is_carried) {
        problems.add_about_file(format!(
            "there are {RULES_MAX} limits and overrides, and `[listen] redis` needs one more for \
             its per-request limit; remove one"
        ));
        return None;
    }
    Some(plan)
}
