//! Marks limits as exact, and says which quotas can be.

use super::compile::PlanError;
use super::compiled::Plan;
use super::overdraft::EXACT_OVERDRAFT;
use super::owners::EXACT_EVICTION;
use super::per_node::PER_NODE_EXACT;
use super::rule::RuleAt;
use crate::model::{EXACT_LOG_MAX, Quota};

impl Plan {
    /// Makes the limit `name` and its overrides exact, which gives them new identities.
    ///
    /// A standalone limiter decides them like any other. A member asks the leader of the voters,
    /// which only the program `rlnode` runs. Without one, the limit's `when_isolated` applies.
    ///
    /// # Errors
    /// Fails if there is no such limit, if it evicts, is per node or has an overdraft, or if one of its
    /// quotas fails [`Quota::check_exact`].
    pub fn with_exact(mut self, name: &str) -> Result<Self, PlanError> {
        let at = RuleAt { limit: self.limits().len(), override_index: None };
        let index =
            self.limit_index(name).map_err(|message| PlanError { at, with: None, message })?;
        let limit = self.limits()[index].clone();
        for rule in self.rules_of_mut(index) {
            let evicts = rule.evicts.then_some(EXACT_EVICTION);
            let per_node = rule.is_per_node.then_some(PER_NODE_EXACT);
            if let Some(why) = evicts.or(per_node).or(rule.overdraft().map(|_| EXACT_OVERDRAFT)) {
                return Err(PlanError { at: rule.at, with: None, message: why.into() });
            }
            let plans = rule.customers().into_iter().flat_map(|table| table.plans());
            let checked =
                plans.map(|plan| &plan.quota).chain([&rule.quota]).try_for_each(Quota::check_exact);
            checked.map_err(|message| PlanError { at: rule.at, with: None, message })?;
            rule.is_exact = true;
            rule.id = rule.identity(&limit);
        }
        Ok(self)
    }

    /// Leaves the buckets of the exact limits to the leader.
    pub(crate) fn for_member(mut self) -> Self {
        self.rules.iter_mut().for_each(|rule| rule.is_remote = rule.is_exact);
        self
    }
}

impl Quota {
    /// Checks that an exact limit can have this quota.
    ///
    /// # Errors
    /// The message says why not, and what to write instead.
    pub fn check_exact(&self) -> Result<(), String> {
        match *self {
            Self::Concurrency { .. } => Err(
                "a concurrency limit cannot be exact; drop `exact`, or count the calls per time"
                    .into(),
            ),
            Self::SlidingLog { limit, .. } if limit > EXACT_LOG_MAX => Err(format!(
                "an exact sliding log allows {EXACT_LOG_MAX} at most, not {limit}; use a \
                 `sliding-window` or a token bucket"
            )),
            _ => Ok(()),
        }
    }
}
