//! Decides many independent requests, and overlaps their cache misses.
//!
//! A batch first matches and hashes all requests, which starts loading their buckets. It then takes
//! each request through the remaining stages, so the results equal those of single checks.

use std::hint::cold_path;
use std::ops::ControlFlow;

use arrayvec::ArrayVec;
use smallvec::SmallVec;

use crate::check::context::Stages;
use crate::check::intent::RuleMatch;
use crate::check::ticket::Answer;
use crate::model::{Request, RequestError};
use crate::plan::Rule;
use crate::state::LimiterState;

/// The number of requests that a batch prepares at once. A longer batch proceeds in such steps.
pub const BATCH_MAX: usize = 64;

#[inline]
pub(crate) fn check<'l>(
    state: &'l LimiterState,
    now_ns: u64,
    requests: &[Request<'_>],
    may_defer: impl Fn(usize) -> bool,
    mut answer: impl FnMut(usize, Result<Answer<'l>, RequestError>) -> ControlFlow<()>,
) {
    let mut index = 0;
    while index < requests.len() {
        let plan = state.plan();
        let stages = Stages { state, plan: &plan, now_ns };
        let mut matches = SmallVec::<[RuleMatch<'_>; BATCH_MAX + 16]>::new();
        let mut prepared = ArrayVec::<_, BATCH_MAX>::new();
        let mut hot = ArrayVec::<_, BATCH_MAX>::new();
        let mut skips = SmallVec::<[_; BATCH_MAX]>::new();
        for request in requests[index..].iter().take(BATCH_MAX) {
            let start = matches.len();
            let skipped = |rule| skips.push((request, rule));
            let faults = stages.match_rules(request, |matched| matches.push(matched), skipped);
            stages.prefetch_and(&matches[start..], |hash| _ = hot.try_push(hash));
            prepared.push((start..matches.len(), faults));
            // More prefetched buckets would push each other out of the first-level cache.
            if matches.len() >= BATCH_MAX {
                break;
            }
        }
        hot.iter().for_each(|hash| state.store.prefetch_record(*hash));
        for (range, faults) in &prepared {
            let (request, matches) = (&requests[index], &matches[range.clone()]);
            let is_single = matches.len() == 1 && !request.details;
            let flow = if let Ok(faults) = *faults
                && is_single
                && let Some(verdict) = stages.try_short_verdict(request, matches[0], faults)
            {
                answer(index, Ok(Answer::Decided(stages.decision(verdict))))
            } else if let Ok(faults) = *faults
                && !is_single
                && let Some(decision) = stages.try_short(request, matches, faults)
            {
                answer(index, Ok(Answer::Decided(decision)))
            } else {
                cold_path();
                answer(
                    index,
                    faults.and_then(|faults| {
                        stages.finish(request, may_defer(index), matches, faults)
                    }),
                )
            };
            if flow.is_break() {
                return count_skips(&skips, &requests[..=index]);
            }
            index += 1;
            if state.has_replaced(&plan) {
                break;
            }
        }
        count_skips(&skips, &requests[..index]);
    }
}

/// Leaves out the requests beyond the `answered` ones, because those will be matched again.
#[inline(always)]
fn count_skips<'r>(skips: &[(&Request<'r>, &Rule)], answered: &[Request<'r>]) {
    for &(request, rule) in skips {
        if answered.as_ptr_range().contains(&std::ptr::from_ref(request)) {
            rule.count_skip(request);
        }
    }
}
