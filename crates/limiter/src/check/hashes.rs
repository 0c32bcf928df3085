//! Stage 2: names the bucket of each rule that a request has matched.

use std::hint::cold_path;

use super::context::Stages;
use super::intent::{KeyFaults, RuleMatch};
use crate::bucket::Allowance;
use crate::counters::LimiterEvent;
use crate::model::{Missing, Request};
use crate::plan::{HasOpaqueAddress, MissingAttribute, Rule, RuleIndex};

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
            if let Some((rule, hash)) = self.suspension(rule, request) {
                return Some(RuleMatch { rule, ..matched(Some(hash)) });
            } else if matches!(rule.allowance, Allowance::Deny | Allowance::Unlimited) {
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

    #[inline(always)]
    pub(super) fn count_faults(&self, faults: KeyFaults) {
        self.state.counters.add(LimiterEvent::Missing, faults.missing.into());
        self.state.counters.add(LimiterEvent::OpaqueAddress, faults.opaque_addresses.into());
    }
}
