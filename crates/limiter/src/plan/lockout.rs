//! Gives a limit its lockout.
//!
//! The limit gets a *block log*: a further rule, which matches no request. It is a sliding log with
//! a bucket for each key and step, and a unit in it is the start of a block. Blocks therefore
//! replicate, merge and survive restarts like any usage. If several nodes start the same block at
//! once, they add to the same bucket, so the key still climbs only one step.

use super::compile::{LimitSetting, PlanError, unmatched_rule};
use super::compiled::Plan;
use super::rule::{Rule, RuleAt};
use crate::bucket::Allowance;
use crate::model::{LOG_MAX, Limit, Quota, RULES_MAX, RuleNumber};

/// The block logs of `limits`, which have `rules_len` rules. A shadow limit blocks nobody.
pub(super) fn block_logs(limits: &[Limit], rules_len: usize) -> Result<Vec<Rule>, PlanError> {
    let mut logs = Vec::new();
    for (index, limit) in limits.iter().enumerate() {
        let Some(lockout) = limit.lockout().filter(|_| !limit.shadow) else { continue };
        if rules_len + logs.len() >= RULES_MAX {
            let at = RuleAt { limit: index, override_index: None };
            let message = format!("there are more than {RULES_MAX} limits, overrides and lockouts");
            return Err(PlanError::of_setting(at, LimitSetting::Lockout, message));
        }
        let period_ns = u64::try_from(lockout.memory().as_nanos()).expect("two years fit");
        let quota = Quota::SlidingLog { limit: LOG_MAX, period_ns };
        let allowance = Allowance::new(&quota).expect("a log can last for two years");
        // No configured name has a space, so this identity is unique.
        let log = Limit::new(format!("{} (lockout)", limit.name), quota)
            // A block is never exact, so those of an exact limit give way too.
            .with_eviction(limit.evicts != Some(false));
        logs.push(unmatched_rule(&log, index, allowance));
    }
    Ok(logs)
}

impl Plan {
    /// The block log of `rule`, if it blocks keys.
    #[inline]
    pub(crate) fn block_log(&self, rule: &Rule) -> Option<&Rule> {
        rule.lockout.as_ref()?;
        let at = self.block_logs.binary_search_by_key(&rule.at.limit, |it| it.at.limit);
        Some(&self.block_logs[at.ok()?])
    }

    /// The limit whose block log has this number, if it is that of a block log.
    pub(crate) fn blocking_rule(&self, log_number: RuleNumber) -> Option<&Rule> {
        let limit = self.rule(log_number)?.at.limit;
        let rule = self.rules().get(self.rules().partition_point(|it| it.at.limit < limit))?;
        (self.block_log(rule)?.rule_number == log_number).then_some(rule)
    }

    #[doc(hidden)]
    pub fn block_logs(&self) -> &[Rule] {
        &self.block_logs
    }

    pub(crate) fn has_lockouts(&self) -> bool {
        !self.block_logs.is_empty()
    }

    /// Returns the name of each limit that blocks keys, and how many blocks this node has started.
    #[doc(hidden)]
    pub fn blocks_started(&self) -> impl Iterator<Item = (&str, u64)> {
        self.block_logs.iter().map(|log| {
            let started = log.counters.as_ref().map_or(0, |it| it.read().units);
            (self.limits()[log.at.limit].name.as_str(), started)
        })
    }
}
