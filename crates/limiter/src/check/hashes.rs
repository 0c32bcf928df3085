//! Stage 2: names the bucket of each rule that a request has matched.

use std::hint::cold_path;

use super::context::Stages;
use super::intent::{KeyFaults, RuleMatch};
use crate::bucket::Allowance;
use crate::counters::LimiterEvent;
use crate::model::{Missing, Op, Request};
use crate::plan::{HasOpaqueAddress, MissingAttribute, NamedPlans, PlanName, Rule, RuleIndex};

impl<'l: 'p, 'p> Stages<'l, 'p> {
    #[inline(always)]
    pub(super) fn hash_all(
        &self,
        rules: &[RuleIndex],
        request: &Request<'_>,
        mut found: impl FnMut(RuleMatch<'p>),
        mut skipped: impl FnMut(&'p Rule),
    ) -> KeyFaults {
        let mut faults = KeyFaults::default();
        for rule in rules {
            let rule = self.plan.rule_at(*rule);
            match self.hash(rule, request, &mut faults) {
                Some(matched) => found(matched),
                None => skipped(rule),
            }
        }
        faults
    }

    /// Stage 2: names the bucket of `rule`. `None` skips the rule.
    #[inline(always)]
    pub(super) fn hash(
        &self,
        rule: &'p Rule,
        request: &Request<'_>,
        faults: &mut KeyFaults,
    ) -> Option<RuleMatch<'p>> {
        let matched = |hash| RuleMatch { rule, hash, cost: rule.cost_of(request), place: None };
        if !rule.always_counts {
            cold_path();
            let other = match rule.named_plans.as_deref() {
                Some(plans) => self.hash_with_plan((rule, plans), request, faults),
                None => self.hash_in_override(rule, request),
            };
            if let Some((rule, hash)) = other {
                return Some(RuleMatch { rule, ..matched(Some(hash)) });
            } else if matches!(rule.allowance, Allowance::Deny { .. } | Allowance::Unlimited) {
                return Some(matched(None));
            }
        }
        match self.state.hasher.hash(rule.id, &rule.template, request) {
            Ok((hash, HasOpaqueAddress(is_opaque))) => {
                faults.opaque_addresses += u32::from(is_opaque);
                Some(matched(Some(hash)))
            }
            Err(MissingAttribute) => {
                // A probe never has attributes, and the shipped alert fires on any count.
                faults.missing += u32::from(!request.is_probe());
                (rule.missing == Missing::Deny).then(|| matched(None))
            }
        }
    }

    /// The rule and the bucket of a `request` that names one of the `plans` of `limit`.
    // A function of its own would spend a quarter of its instructions on saving registers.
    #[inline(always)]
    fn hash_with_plan(
        &self,
        (limit, plans): (&'p Rule, &NamedPlans),
        request: &Request<'_>,
        faults: &mut KeyFaults,
    ) -> Option<(&'p Rule, u64)> {
        let index = match plans.names.find(request) {
            PlanName::Known(index) => index,
            PlanName::Absent => return None,
            PlanName::Unknown => {
                self.note_unknown_plan(plans, request);
                return None;
            }
        };
        let hashed = self.state.hasher.hash(limit.id, &limit.template, request);
        let (hash, HasOpaqueAddress(is_opaque)) = hashed.ok()?;
        faults.opaque_addresses += u32::from(is_opaque);
        Some((self.plan.rule_of_plan((limit, plans), index, hash), hash))
    }

    /// The rule and the bucket of a `request` that the override `rule` leaves to a suspension, or to its bare rule.
    #[inline(never)]
    fn hash_in_override(self, rule: &'p Rule, request: &Request<'_>) -> Option<(&'p Rule, u64)> {
        self.suspension(rule, request).or_else(|| {
            let bare = self.plan.planned_override(rule, request)?;
            let hashed = self.state.hasher.hash(rule.id, &rule.template, request);
            let (hash, HasOpaqueAddress(is_opaque)) = hashed.ok()?;
            let is_counted = is_opaque && request.op != Op::Peek;
            self.state.counters.add(LimiterEvent::OpaqueAddress, is_counted.into());
            Some((bare, hash))
        })
    }

    /// A peek notes nothing, because an explanation must change nothing.
    #[cold]
    #[inline(never)]
    fn note_unknown_plan(self, plans: &NamedPlans, request: &Request<'_>) {
        let shown = || {
            let attribute = plans.names.attribute();
            let name = request.attribute(attribute).unwrap_or_default();
            self.plan.shown(self.state.hasher.digester(), attribute, name).into_owned()
        };
        if request.op != Op::Peek {
            plans.names.note_unknown(self.now_ns, shown);
        }
    }

    #[inline(always)]
    pub(super) fn count_faults(&self, faults: KeyFaults) {
        self.state.counters.add(LimiterEvent::Missing, faults.missing.into());
        self.state.counters.add(LimiterEvent::OpaqueAddress, faults.opaque_addresses.into());
    }
}
