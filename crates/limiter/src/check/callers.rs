//! Finds the key behind a sampled check, and passes it to the [heavy hitters](crate::top). It does
//! the same for a denial without a bucket and the [history](crate::denials).

use super::context::Stages;
use super::intent::{Intent, RuleMatch};
use super::rule_check::RuleCheck;
use super::ticket::{Ticket, TicketMatch};
use crate::bucket::Allowance;
use crate::counters::{RuleEvent, Sample};
use crate::denials::{DenialKind, PartHashes, part_hashes};
use crate::model::{KEY_FIELD, Op, Reason, Request, Terms};
use crate::plan::{KeyText, Matched, Plan, Rule};
use crate::state::LimiterState;
use crate::top::SampledCheck;

/// Where the keys of a decision's rules come from.
#[derive(Clone, Copy)]
pub(crate) enum Callers<'a, 'r> {
    /// The requests that are decided together.
    Requests(&'a [Request<'r>]),
    /// The requests are gone, and their ticket has kept the keys.
    Deferred(&'a Ticket),
}

impl<'a, 'r> Callers<'a, 'r> {
    #[inline(always)]
    pub(super) fn one(request: &'a Request<'r>) -> Self {
        Self::Requests(std::slice::from_ref(request))
    }

    /// Records that the rule of `matched` has decided for `reason`.
    #[cold]
    pub(super) fn record(
        self,
        state: &LimiterState,
        plan: &Plan,
        matched: &RuleMatch<'_>,
        reason: Reason,
        sample: Sample<'_>,
    ) {
        let key = self.key_of(state, plan, matched).unwrap_or_default();
        let RuleMatch { rule, hash, cost, .. } = *matched;
        let denial_hash = hash.or_else(|| {
            let request = self.request_of(state, plan, rule, None)?;
            state.denials.hash_without_bucket(&state.hasher, Some(rule), request)
        });
        let check = SampledCheck { rule: Some(rule), key: &key, denial_hash, reason, cost };
        state.top.record(state.hasher.digester(), &check, sample);
    }

    /// Counts that the request at `index` is denied, although no limit denies it.
    #[cold]
    pub(crate) fn count_refusal(self, stages: Stages<'_, '_>, index: usize, reason: Reason) {
        let Self::Requests(requests) = self else { return };
        let Some(request) = requests.get(index) else { return };
        keep_denial(stages, None, request, reason);
        let state = stages.state;
        if !request.is_peek()
            && let Some(sample) = state.top.refusals.add_denied(RuleEvent::Denied)
        {
            let key = state.plan().shown(state.hasher.digester(), KEY_FIELD, request.key);
            let key = KeyText::of_field(KEY_FIELD, key);
            let denial_hash = state.denials.hash_without_bucket(&state.hasher, None, request);
            let check = SampledCheck { rule: None, key: &key, denial_hash, reason, cost: 0 };
            state.top.record(state.hasher.digester(), &check, sample);
        }
    }

    /// Passes the denials of those rules to the history that deny without a bucket.
    #[inline(never)]
    pub(super) fn keep_denials_without_bucket(
        self,
        stages: Stages<'_, '_>,
        intent: &Intent,
        rule_checks: &[RuleCheck<'_>],
    ) {
        let Self::Requests(requests) = self else { return };
        let denying = rule_checks.iter().filter(|it| it.matched.hash.is_none() && it.refuses());
        let rules = denying.map(|it| it.matched.rule);
        for (at, rule) in rules.clone().enumerate() {
            let request = if intent.has_one_caller || requests.len() == 1 {
                requests.first()
            } else {
                // Such a rule has a match for each request that it denies, in their order.
                let earlier = rules.clone().take(at).filter(|it| it.id == rule.id).count();
                let is_denied = |request: &&Request<'_>| {
                    let lacks_value =
                        rule.template.attributes().any(|it| !rule.template.finds(it, request));
                    (lacks_value || matches!(rule.allowance, Allowance::Deny { .. }))
                        && decides(stages.plan, rule, request)
                };
                requests.iter().filter(is_denied).nth(earlier)
            };
            if let Some(request) = request {
                keep_denial(stages, Some(rule), request, Reason::Deny);
            }
        }
    }

    /// Keeps a denial by the bucket `hash` under each value of its key too, if that has several.
    #[inline(never)]
    pub(super) fn keep_parts(
        self,
        stages: Stages<'_, '_>,
        rule: &Rule,
        hash: u64,
        kind: DenialKind,
    ) {
        let Stages { state, plan, now_ns } = stages;
        for part in self.parts_of(state, plan, rule, hash) {
            state.denials.add(now_ns, plan, rule, part, kind);
        }
    }

    /// What a ticket keeps of `matched`.
    pub(super) fn to_ticket_match(
        self,
        state: &LimiterState,
        plan: &Plan,
        matched: RuleMatch<'_>,
        terms: Option<Terms>,
    ) -> TicketMatch {
        let key = self.key_of(state, plan, &matched).unwrap_or_default().into_owned();
        let parts = matched.hash.map(|hash| self.parts_of(state, plan, matched.rule, hash));
        TicketMatch {
            terms,
            key,
            parts: parts.unwrap_or_default(),
            ..TicketMatch::without_key(matched)
        }
    }

    /// The filled-in key template of `matched`. `None` means that nobody keeps heavy hitters.
    fn key_of(
        self,
        state: &LimiterState,
        plan: &Plan,
        matched: &RuleMatch<'_>,
    ) -> Option<KeyText<'a>> {
        let RuleMatch { rule, hash, .. } = *matched;
        let shown = |name: &str, value| plan.shown(state.hasher.digester(), name, value);
        if !state.top.is_enabled() {
            return None;
        }
        match self.ticket_match(rule, hash) {
            Some(kept) => Some(kept.key.as_borrowed()),
            None => Some(rule.template.fill(self.request_of(state, plan, rule, hash)?, shown)),
        }
    }

    /// The [`part_hashes`] of the bucket `hash`. There are none unless somebody keeps denials.
    fn parts_of(self, state: &LimiterState, plan: &Plan, rule: &Rule, hash: u64) -> PartHashes {
        if rule.template.sources().nth(1).is_none() || !state.denials.is_enabled() {
            return PartHashes::new();
        }
        if let Some(kept) = self.ticket_match(rule, Some(hash)) {
            return kept.parts.clone();
        }
        let request = self.request_of(state, plan, rule, Some(hash));
        request
            .map(|it| part_hashes(&state.hasher, rule.id, &rule.template, it))
            .unwrap_or_default()
    }

    /// The request that `rule` has decided with the bucket `hash`, unless the requests are gone.
    fn request_of(
        self,
        state: &LimiterState,
        plan: &Plan,
        rule: &Rule,
        hash: Option<u64>,
    ) -> Option<&'a Request<'r>> {
        let is_caller = |request: &&Request<'_>| match hash {
            Some(hash) => {
                let own = state.hasher.hash(rule.id, &rule.template, request);
                own.is_ok_and(|(own, _)| own == hash)
            }
            None => decides(plan, rule, request),
        };
        match self {
            Self::Requests([only]) => Some(only),
            Self::Requests(all) => all.iter().find(is_caller),
            Self::Deferred(_) => None,
        }
    }

    /// What the ticket has kept of that request, if the requests are gone.
    fn ticket_match(self, rule: &Rule, hash: Option<u64>) -> Option<&'a TicketMatch> {
        let Self::Deferred(ticket) = self else { return None };
        ticket.0.matches.iter().find(|it| it.rule_id == rule.id && it.hash == hash)
    }
}

fn decides(plan: &Plan, rule: &Rule, request: &Request<'_>) -> bool {
    plan.deciding(request, &mut Matched::new())
        .is_ok_and(|rules| rules.iter().any(|it| plan.rule_at(*it).id == rule.id))
}

fn keep_denial(stages: Stages<'_, '_>, rule: Option<&Rule>, request: &Request<'_>, reason: Reason) {
    let Stages { state, plan, now_ns } = stages;
    let kind = DenialKind::Verdict { reason, is_peek: request.op == Op::Peek };
    state.denials.add_without_bucket(now_ns, plan, &state.hasher, rule, request, kind);
}
