//! Gives a limit its lockout.
//!
//! The limit gets a *block log*: a further rule, which matches no request. It is a sliding log with
//! a bucket for each key and step, and a unit in it is the start of a block. Blocks therefore
//! replicate, merge and survive restarts like any usage. If several nodes start the same block at
//! once, they add to the same bucket, so the key still climbs only one step.

use super::compile::unmatched_rule;
use super::compiled::Plan;
use super::overdraft::LATE_LOCKOUT;
use super::per_node::PER_NODE_LOCKOUT;
use super::rule::Rule;
use crate::bucket::Allowance;
use crate::model::{LOG_MAX, Limit, Lockout, Quota, RULES_MAX, WhenLate};

impl Plan {
    /// Lets the limit `name` and its overrides block a key that exceeds them. A blocked key is denied
    /// with [`crate::Reason::Limit`]. A shadow limit blocks nobody.
    ///
    /// # Errors
    /// Fails if there is no such limit, if it counts nothing or is per node, or if it has slots or
    /// [`WhenLate::Allow`].
    pub fn with_lockout(mut self, name: &str, lockout: &Lockout) -> Result<Self, String> {
        let index = self.limit_index(name)?;
        let allows_late =
            |rule: &Rule| rule.overdraft().is_some_and(|it| it.when_late() == WhenLate::Allow);
        if self.rules_of_mut(index).any(|rule| rule.has_slots()) {
            return Err("a slot is only reserved, so a concurrency limit is never exceeded; move \
                        `lockout` to a limit that counts calls per time"
                .into());
        } else if self.rules_of_mut(index).all(|rule| rule.parameters().is_none()) {
            return Err("a limit that counts nothing is never exceeded; drop `lockout`".into());
        } else if self.rules_of_mut(index).any(|rule| allows_late(rule)) {
            return Err(LATE_LOCKOUT.into());
        } else if self.rules_of_mut(index).any(|rule| rule.is_per_node) {
            return Err(PER_NODE_LOCKOUT.into());
        } else if self.rules_len() >= RULES_MAX {
            return Err(format!("there are more than {RULES_MAX} limits, overrides and lockouts"));
        }
        self.rules_of_mut(index).for_each(|rule| rule.lockout = Some(Box::new(lockout.clone())));
        if !self.limits()[index].shadow {
            let period_ns = u64::try_from(lockout.memory().as_nanos()).expect("two years fit");
            let quota = Quota::SlidingLog { limit: LOG_MAX, period_ns };
            // No configured name has a space, so this identity is unique.
            let limit = Limit::new(format!("{name} (lockout)"), quota);
            let log = unmatched_rule(&limit, index, Allowance::new(&limit.quota)?);
            match self.block_logs.binary_search_by_key(&index, |it| it.at.limit) {
                Ok(at) => self.block_logs[at] = log,
                Err(at) => self.block_logs.insert(at, log),
            }
        }
        Ok(self)
    }

    /// The block log of `rule`, if it blocks keys.
    #[inline]
    pub(crate) fn block_log(&self, rule: &Rule) -> Option<&Rule> {
        rule.lockout.as_ref()?;
        let at = self.block_logs.binary_search_by_key(&rule.at.limit, |it| it.at.limit);
        Some(&self.block_logs[at.ok()?])
    }

    #[doc(hidden)]
    pub fn block_logs(&self) -> &[Rule] {
        &self.block_logs
    }

    pub(crate) fn has_lockouts(&self) -> bool {
        !self.block_logs.is_empty()
    }

    /// Returns the name of each limit that blocks keys, and how many blocks this node has started.
    pub fn blocks_started(&self) -> impl Iterator<Item = (&str, u64)> {
        self.block_logs.iter().map(|log| {
            let started = log.counters.as_ref().map_or(0, |it| it.read().units);
            (self.limits()[log.at.limit].name.as_str(), started)
        })
    }
}
