//! Finds the key behind a sampled check, and passes it to the [heavy hitters](crate::top). It does
//! the same for a denial without a bucket and the [history](crate::denials).

use std::borrow::Cow;

use super::context::Stages;
use super::intent::{Intent, RuleMatch};
use super::rule_check::RuleCheck;
use super::ticket::{Ticket, TicketMatch};
use crate::bucket::Allowance;
use crate::counters::{RuleEvent, Sample};
use crate::denials::DenialKind;
use crate::model::{KEY_FIELD, Op, Reason, Request, Terms};
use crate::plan::{Matched, Plan, Rule};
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
        let check =
            SampledCheck { rule: Some(matched.rule), key: &key, reason, cost: matched.cost };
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
            let check = SampledCheck { rule: None, key: &key, reason, cost: 0 };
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
                    (lacks_value || matches!(rule.allowance, Allowance::Deny))
                        && decides(stages.plan, rule, request)
                };
                requests.iter().filter(is_denied).nth(earlier)
            };
            if let Some(request) = request {
                keep_denial(stages, Some(rule), request, Reason::Deny);
            }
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
        let key = self.key_of(state, plan, &matched).unwrap_or_default().into();
        TicketMatch { terms, key, ..TicketMatch::without_key(matched) }
    }

    /// The filled-in key template of `matched`. `None` means that nobody keeps heavy hitters.
    fn key_of(
        self,
        state: &LimiterState,
        plan: &Plan,
        matched: &RuleMatch<'_>,
    ) -> Option<Cow<'a, [u8]>> {
        let RuleMatch { rule, hash, .. } = *matched;
        let is_caller = |request: &&Request<'_>| match hash {
            Some(hash) => {
                let own = state.hasher.hash(rule.id, &rule.template, request);
                own.is_ok_and(|(own, _)| own == hash)
            }
            None => decides(plan, rule, request),
        };
        let shown = |name: &str, value| plan.shown(state.hasher.digester(), name, value);
        match self {
            _ if !state.top.is_enabled() => None,
            Self::Requests([only]) => Some(rule.template.fill(only, shown)),
            Self::Requests(all) => {
                all.iter().find(is_caller).map(|it| rule.template.fill(it, shown))
            }
            Self::Deferred(ticket) => {
                let mut matches = ticket.0.matches.iter();
                let same = matches.find(|it| it.rule_id == rule.id && it.hash == hash)?;
                Some(Cow::Borrowed(&same.key))
            }
        }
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
