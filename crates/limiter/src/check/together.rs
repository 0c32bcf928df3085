//! Decides several checks as one: all of them spend, or none.

use smallvec::SmallVec;

use super::intent::{Intent, KeyFaults, RuleMatches};
use super::stages::Stages;
use super::verdicts::Verdicts;
use crate::counters::LimiterEvent;
use crate::model::{Decision, Op, Request, RequestError, Unmatched, Verdict};
use crate::plan::{Listing, Matched};
use crate::state::LimiterState;
use crate::store::StalePlan;

/// What decides one of the checks.
enum DecidedBy {
    Listing(Listing),
    /// Indices into the matches of all checks.
    Rules(SmallVec<[usize; 4]>),
}

pub(crate) fn decide<'l>(
    state: &'l LimiterState,
    now_ns: u64,
    requests: &[Request<'_>],
) -> Result<Vec<Decision<'l>>, RequestError> {
    requests.iter().try_for_each(Request::validate)?;
    loop {
        if let Ok(decisions) = attempt(Stages { state, plan: &state.plan(), now_ns }, requests) {
            return Ok(decisions);
        }
    }
}

fn attempt<'l: 'p, 'p>(
    stages: Stages<'l, 'p>,
    requests: &[Request<'_>],
) -> Result<Vec<Decision<'l>>, StalePlan> {
    let mut matches = RuleMatches::new();
    let checks: Vec<_> = requests.iter().map(|it| gather(stages, it, &mut matches)).collect();
    let is_unmatched = |check: &&DecidedBy| matches!(check, DecidedBy::Rules(own) if own.iter().all(|at| matches[*at].rule.shadow));
    let unmatched = checks.iter().filter(is_unmatched).count();
    let is_refused = (unmatched > 0 && stages.plan.unmatched() == Unmatched::Deny)
        || checks.iter().any(|check| matches!(check, DecidedBy::Listing(Listing::Banned(_))));

    let intent = Intent { is_peek: matches.iter().all(|it| it.cost == 0), ..Intent::CHECK };
    let mut all = SmallVec::<[Verdict<'l>; 4]>::new();
    let ticket =
        stages.transact(&intent, &matches, is_refused, &mut |verdict| all.push(verdict))?;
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

/// Adds the rules of `request` to `matches`. A bucket that is already there gets the sum of the costs.
fn gather<'l: 'p, 'p>(
    stages: Stages<'l, 'p>,
    request: &Request<'_>,
    matches: &mut RuleMatches<'p>,
) -> DecidedBy {
    if stages.state.has_listings(stages.plan)
        && let Some(listing) = stages.listing(request, Op::Check)
    {
        return DecidedBy::Listing(listing);
    }
    let (mut own, mut faults) = (SmallVec::new(), KeyFaults::default());
    for rule in stages.plan.matched(request, &mut Matched::new()) {
        let Some(new) = stages.hash(rule, request, &mut faults) else { continue };
        let same = matches.iter().position(|it| it.hash.is_some() && it.hash == new.hash);
        own.push(same.unwrap_or(matches.len()));
        match same {
            Some(at) => matches[at].cost = matches[at].cost.saturating_add(new.cost),
            None => matches.push(new),
        }
    }
    stages.count_faults(faults);
    DecidedBy::Rules(own)
}
