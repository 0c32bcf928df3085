//! Overflow buckets, which the keys that found no room in the store share.

use hashbrown::HashMap;

use crate::algorithm::Now;
use crate::bucket::{LocalBucket, Parameters, Spent};
use crate::model::{RuleNumber, Terms};
use crate::plan::{ActivePlan, Rule};

/// The most overflow buckets of the per-request limit. Requests with further parameters are
/// answered as under `when_full = "deny"`.
const TERMS_MAX: usize = 1024;

/// One bucket per rule, and one per set of per-request parameters. They are not replicated.
#[derive(Debug, Default)]
pub(crate) struct OverflowBuckets {
    by_number: HashMap<RuleNumber, OverflowBucket>,
    by_terms: HashMap<Terms, OverflowBucket>,
}

#[derive(Debug)]
struct OverflowBucket {
    parameters: Parameters,
    /// The plan that `parameters` come from.
    generation: u32,
    spent: Spent,
    /// The latest time at which the bucket was read.
    read_ns: u64,
}

impl OverflowBuckets {
    /// The bucket of `rule` in `plan`, or that of `terms`. `None` means that there are too many.
    pub(crate) fn bucket(
        &mut self,
        plan: &ActivePlan,
        rule: &Rule,
        terms: Option<Terms>,
        now: Now,
    ) -> Option<LocalBucket<'_>> {
        let new = |parameters| OverflowBucket {
            parameters,
            generation: plan.generation,
            spent: Spent::Nothing,
            read_ns: now.ns,
        };
        let Some(terms) = terms else {
            let parameters = rule.parameters()?;
            let bucket =
                self.by_number.entry(rule.rule_number).or_insert_with(|| new(parameters.clone()));
            bucket.adopt(plan.generation, parameters, now);
            return Some(bucket.at(now));
        };
        if self.by_terms.len() >= TERMS_MAX && !self.by_terms.contains_key(&terms) {
            self.by_terms.retain(|_, bucket| !bucket.at(now).spent.is_nothing());
            if self.by_terms.len() >= TERMS_MAX {
                return None;
            }
        }
        let entry = self.by_terms.entry(terms);
        Some(entry.or_insert_with(|| new(Parameters::from_terms(terms))).at(now))
    }

    /// Moves all buckets to `plan`. They keep their usage in units.
    pub(super) fn adopt(&mut self, plan: &ActivePlan, now: Now) {
        if plan.per_request().is_none() {
            self.by_terms = HashMap::new();
        }
        self.by_number.retain(|rule_number, bucket| {
            let Some(parameters) = plan.parameters(*rule_number) else { return false };
            bucket.adopt(plan.generation, parameters, now);
            true
        });
    }
}

impl OverflowBucket {
    fn at(&mut self, now: Now) -> LocalBucket<'_> {
        // No sweep visits this bucket, so any time may have passed.
        if let Some(level) = self.parameters.level().filter(|_| now.ns >= self.read_ns) {
            self.spent.skip(level, self.read_ns, now.ns);
            self.read_ns = now.ns;
        }
        LocalBucket { parameters: &self.parameters, spent: &mut self.spent, now }
    }

    fn adopt(&mut self, generation: u32, to: &Parameters, now: Now) {
        if self.generation != generation {
            let LocalBucket { parameters: from, spent, .. } = self.at(now);
            spent.convert(from, to, None, now);
            (self.generation, self.parameters) = (generation, to.clone());
        }
    }
}
