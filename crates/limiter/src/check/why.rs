//! Explains the decision that a check would get. It tests copies of the buckets, so it changes and
//! counts nothing.

use std::sync::Arc;

use super::intent::{Intent, RuleMatches};
use super::lane::{Counting, LockedRequest, RuleLane};
use super::refusal::is_worth_waiting;
use super::stages::{RuleLanes, Stages};
use super::verdicts::{Verdicts, verdict};
use crate::model::{Bucket, BucketState, Decision, Request, RequestError, Verdict};
use crate::plan::{Consideration, Considered, Fit, Plan};
use crate::state::LimiterState;
use crate::store::LockedShards;

/// An explanation of the decision that a request would get.
#[derive(Debug)]
pub struct Why<'p> {
    /// The plan that was active.
    pub plan: Arc<Plan>,
    /// The limits that apply to the request or name its endpoint or key, in configuration order.
    pub limits: Vec<LimitWhy<'p>>,
    /// The number of other limits.
    pub others: usize,
    /// The decision that a check would get now, without being deferred.
    pub next: Decision<'p>,
    /// Whether that check would be denied, but might pass if it were deferred.
    pub may_wait: bool,
}

/// How one limit treats a request.
#[derive(Debug)]
pub struct LimitWhy<'p> {
    /// Its rules from the most specific to the limit itself, as [`crate::Consideration::rules`].
    pub rules: Vec<Considered>,
    /// Overrides left out of `rules`.
    pub left_out: usize,
    /// The deciding rule and its bucket. `None` means that the limit does not apply.
    pub applied: Option<Applied<'p>>,
}

/// The rule that decides for a limit.
#[derive(Debug)]
pub struct Applied<'p> {
    /// The rule's index in [`Plan::rules`].
    pub index: u16,
    /// The request's cost in the rule's unit.
    pub cost: u64,
    /// Where the rule counts the request.
    pub counted: Counted,
    /// The rule's verdict on a check. `None` means that the rule is skipped because an attribute of
    /// its key is missing.
    pub verdict: Option<Verdict<'p>>,
}

/// Where a rule counts a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Counted {
    /// In the key's own bucket.
    Bucket(Bucket, BucketState),
    /// In the rule's local overflow bucket, because the store is full. The value identifies the
    /// bucket that would have been created.
    Overflow(Bucket),
    /// Nowhere: the store is full, and `when_full` decides.
    NoRoom(Bucket),
    /// Nowhere: the rule denies or admits every request.
    Nothing,
    /// Nowhere: the request lacks an attribute of the key.
    MissingAttribute,
}

pub(crate) fn explain<'l>(
    state: &'l LimiterState,
    now_ns: u64,
    request: &Request<'_>,
) -> Result<Why<'l>, RequestError> {
    let plan = state.pin();
    let stages = Stages { state, plan: &plan, now_ns };
    let mut matches = RuleMatches::new();
    stages.match_rules(request, |matched| matches.push(matched))?;

    let intent = Intent { terms: request.terms, ..Intent::CHECK };
    let (mut lanes, mut shards) = (RuleLanes::new(), LockedShards::new());
    stages.lock(&matches, &mut lanes, &mut shards).expect("the plan is pinned");
    let mut locked =
        LockedRequest { state, plan: &plan, intent: &intent, shards: &mut shards, overflow: None };
    let (mut results, mut verdicts) = (Vec::new(), Verdicts::new(false));
    for lane in &mut lanes {
        let (rule, counted) = (lane.matched.rule, find_counting(lane, &mut locked, true));
        lane.test(&mut locked);
        let delay = lane.queue_delay(&mut locked);
        let verdict =
            Verdict { delay, ..verdict(&state.names, rule, lane.denial, lane.read(&mut locked)) };
        verdicts.add(verdict);
        results.push((rule.slot, counted, verdict));
    }
    drop(locked);
    drop(shards);

    // Both lists are in configuration order, but skipped rules have no result.
    let (considerations, others) = consider(&plan, request);
    let mut results = results.into_iter().peekable();
    let limits = considerations.into_iter().map(|consideration| {
        let applied = consideration.decides().map(|index| {
            let rule = plan.rule_at(index);
            let (counted, verdict) = match results.next_if(|(slot, ..)| *slot == rule.slot) {
                Some((_, counted, verdict)) => (counted, Some(verdict)),
                None => (Counted::MissingAttribute, None),
            };
            Applied { index, cost: rule.cost_of(request), counted, verdict }
        });
        LimitWhy { rules: consideration.rules, left_out: consideration.left_out, applied }
    });
    let listing = state.listing(now_ns, &plan, request).ok().flatten();
    Ok(Why {
        plan: Arc::clone(&(*plan).plan),
        limits: limits.collect(),
        others,
        may_wait: listing.is_none() && is_worth_waiting(&lanes),
        next: listing
            .map_or_else(|| stages.answer(&intent, verdicts), |it| stages.decision(it.verdict())),
    })
}

/// Like [`Plan::consider`], but a request with parameters meets only the per-request limit.
fn consider(plan: &Plan, request: &Request<'_>) -> (Vec<Consideration>, usize) {
    let Some(index) = request.terms.and(plan.per_request_index()) else {
        return plan.consider(request);
    };
    let rules = vec![Considered { index, fit: Fit::Decides }];
    (vec![Consideration { rules, left_out: 0 }], plan.limits().len())
}

/// Like [`RuleLane::open`], but only estimates whether there is room. Unless the lane `is_copy`,
/// the caller must close it.
pub(super) fn find_counting<'p>(
    lane: &mut RuleLane<'p>,
    request: &mut LockedRequest<'_, 'p>,
    is_copy: bool,
) -> Counted {
    if lane.matched.hash.is_none() {
        return lane
            .matched
            .rule
            .parameters()
            .map_or(Counted::Nothing, |_| Counted::MissingAttribute);
    }
    let (shard, id) = (&mut request.shards[lane.shard], lane.bucket.id);
    lane.look_up(shard);
    if is_copy {
        lane.detach(shard);
    }
    if lane.follow_operator() {
        return Counted::Nothing;
    }
    let mut state = shard.state(&mut lane.bucket);
    if let Some(terms) = lane.terms(request.intent) {
        shard.assume_terms(&mut lane.bucket, terms);
        state = state.or_else(|| shard.state(&mut lane.bucket));
    }
    lane.find_share(shard);
    let (state, parameters) = state.zip(lane.bucket.parameters()).expect("the bucket counts");
    let has_room = (state.has_entry
        || shard.could_book(lane.bucket.record.usage.spent.growth(parameters, 1)))
        && (!shard.replicates() || shard.replicated(&mut lane.bucket).can_replicate());
    if has_room || lane.terms(request.intent).is_some() {
        return Counted::Bucket(id, state);
    }
    lane.fall_back(request);
    match lane.counting {
        Counting::Overflow { .. } => Counted::Overflow(id),
        _ => Counted::NoRoom(id),
    }
}
