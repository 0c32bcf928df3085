//! Decides several checks as one: all of them spend, or none.

use smallvec::SmallVec;

use super::gather::{DecidedBy, GatheredRules};
use super::intent::Intent;
use super::stages::{RuleLanes, Stages};
use super::verdicts::Verdicts;
use crate::counters::LimiterEvent;
use crate::model::{Decision, Request, RequestError, Unmatched, Verdict};
use crate::plan::Listing;
use crate::state::LimiterState;
use crate::store::{LockedShards, StalePlan};

pub(crate) fn decide<'l>(
    state: &'l LimiterState,
    now_ns: u64,
    requests: &[Request<'_>],
) -> Result<Vec<Decision<'l>>, RequestError> {
    requests.iter().try_for_each(Request::validate)?;
    loop {
        let plan = state.plan();
        let (stages, mut rules) = (Stages { state, plan: &plan, now_ns }, GatheredRules::default());
        let checks = requests.iter().map(|it| rules.add(stages, it, u64::saturating_add));
        let checks = checks.collect::<Result<Vec<_>, _>>()?;
        if let Ok(decisions) = attempt(stages, &rules, &checks) {
            return Ok(decisions);
        }
    }
}

fn attempt<'l: 'p, 'p>(
    stages: Stages<'l, 'p>,
    rules: &GatheredRules<'p>,
    checks: &[DecidedBy],
) -> Result<Vec<Decision<'l>>, StalePlan> {
    let unmatched = checks.iter().filter(|check| rules.is_unmatched(check)).count();
    let is_refused = (unmatched > 0 && stages.plan.unmatched() == Unmatched::Deny)
        || checks.iter().any(|check| matches!(check, DecidedBy::Listing(Listing::Banned(_))));

    let intent = Intent { is_peek: rules.matches.iter().all(|it| it.cost == 0), ..Intent::CHECK };
    let (mut lanes, mut shards) = (RuleLanes::new(), LockedShards::new());
    rules.lock(stages, &mut lanes, &mut shards)?;
    let mut all = SmallVec::<[Verdict<'l>; 4]>::new();
    let report = &mut |verdict| all.push(verdict);
    let ticket = stages.test_and_commit(&intent, &mut lanes, &mut shards, is_refused, report);
    stages.unlock(intent.op, &lanes, shards);
    debug_assert!(ticket.is_none(), "the checks may not be deferred");
    stages.state.counters.add(LimiterEvent::Unmatched, unmatched as u64);

    let decisions = checks.iter().map(|check| match check {
        DecidedBy::Listing(listing) => stages.answer_listed(*listing),
        DecidedBy::Rules(own) => {
            let mut verdicts = Verdicts::new(false);
            own.iter().for_each(|at| verdicts.add(all[*at]));
            stages.answer(&intent, verdicts)
        }
    });
    Ok(decisions.collect())
}
