//! Gives a limit its overdraft, and works out the leeway of each of its quotas.

use std::sync::Arc;

use super::compiled::Plan;
use super::customers::CustomerPlan;
use super::per_node::PER_NODE_OVERDRAFT;
use super::rule::Rule;
use crate::model::{Leeway, Overdraft, Quota, WhenLate};

pub(super) const EXACT_OVERDRAFT: &str = "an exact limit never overshoots, so it has no overdraft; drop `overdraft` and `when_late`, or \
     else `exact`";
pub(super) const LATE_LOCKOUT: &str = "a guesser would get a burst on every member before the \
                                       block; drop `when_late`, or the `lockout`";

impl Plan {
    /// Lets each member admit some units of a *quiet* key of the limit `name` without a wait or a
    /// message. A key is quiet while no member has denied it lately, or competes for its units.
    ///
    /// [`Leeway::price`] is the overshoot that this can add. A token or leaky bucket repays it from
    /// its refill. A standalone limiter stays exact.
    ///
    /// # Errors
    /// Fails if there is no such limit or override, or if it is exact, is per node or has slots.
    /// [`WhenLate::Allow`] also needs a token or leaky bucket with an overdraft, and no lockout.
    pub fn with_overdraft(mut self, name: &str, overdraft: &Overdraft) -> Result<Self, String> {
        let index = self.limit_index(name)?;
        let limit = &self.limits()[index];
        for at in overdraft.override_indices() {
            let missing = || format!("the limit `{name}` has no override at the index {at}");
            limit.overrides.get(at).ok_or_else(missing)?.quota.check_overdraft()?;
        }
        let (of_limit, settings) = (limit.quota.clone(), Arc::new(overdraft.clone()));
        let mut passes_late = overdraft.has_plan_units();
        for rule in self.rules_of_mut(index) {
            rule.set_overdraft(&settings, &of_limit)?;
            passes_late |= rule.leeway().when_late == WhenLate::Allow;
        }
        if overdraft.when_late() == WhenLate::Allow && !passes_late {
            return Err("`when_late` passes no cost above the overdraft, and no bucket of this \
                        limit has one; write `overdraft = 8`"
                .into());
        }
        Ok(self)
    }
}

impl Quota {
    /// Checks that this quota can have an overdraft of its own.
    ///
    /// # Errors
    /// The message says why not, and what to write instead.
    pub fn check_overdraft(&self) -> Result<(), String> {
        match self {
            Self::Concurrency { .. } => Err("a concurrency limit has no refill that could repay \
                                             an overdraft; drop `overdraft` and `when_late`"
                .into()),
            _ => Ok(()),
        }
    }
}

impl Rule {
    /// Returns the settings of the rule's limit. See [`Plan::with_overdraft`].
    pub fn overdraft(&self) -> Option<&Overdraft> {
        self.overdraft.as_deref()
    }

    /// Returns what those settings mean for the rule's own quota.
    pub fn leeway(&self) -> Leeway {
        self.parameters().map_or_else(Leeway::default, |it| it.leeway)
    }

    /// Returns what they mean for a `plan` of the rule's table.
    pub fn leeway_of_plan(&self, plan: &CustomerPlan) -> Leeway {
        let own = self.overdraft().zip(plan.name.as_deref()).and_then(|(settings, name)| {
            // A row may name a plan and replace its quota. The table has the original first.
            let units = settings.of_plan(name)?;
            let plans = self.customers().map_or(&[][..], |table| table.plans());
            let original = plans.iter().find(|it| it.name == plan.name).unwrap_or(plan);
            Some(settings.leeway(units, &original.quota, &plan.quota))
        });
        own.unwrap_or_else(|| self.inherited_leeway(&plan.quota))
    }

    /// The leeway of a key that has `quota` in place of the rule's.
    pub(crate) fn inherited_leeway(&self, quota: &Quota) -> Leeway {
        let inherit = |it: &Overdraft| it.leeway(self.leeway().overdraft, &self.quota, quota);
        self.overdraft().map_or_else(Leeway::default, inherit)
    }

    fn set_overdraft(&mut self, settings: &Arc<Overdraft>, of_limit: &Quota) -> Result<(), String> {
        of_limit.check_overdraft()?;
        let is_late = settings.when_late() == WhenLate::Allow;
        let is_window = self.parameters().is_some_and(|it| it.counter().is_some());
        if self.is_exact {
            return Err(EXACT_OVERDRAFT.into());
        } else if self.is_per_node {
            return Err(PER_NODE_OVERDRAFT.into());
        } else if is_late && self.lockout.is_some() {
            return Err(LATE_LOCKOUT.into());
        } else if is_late && is_window && self.at.override_index.is_none() {
            return Err("a window or log never repays what passes late; drop `when_late`, or use \
                        a token bucket"
                .into());
        }
        let leeway = match self.at.override_index.and_then(|at| settings.of_override(at)) {
            Some(units) => settings.leeway(units, &self.quota, &self.quota),
            None => settings.leeway(settings.units(), of_limit, &self.quota),
        };
        self.allowance.set_leeway(leeway);
        self.overdraft = Some(Arc::clone(settings));
        self.pass_overdraft_to_plans();
        Ok(())
    }

    /// Call this whenever the rule gets an overdraft or a table.
    pub(super) fn pass_overdraft_to_plans(&mut self) {
        let plans = self.customers().into_iter().flat_map(|table| table.plans());
        let leeways: Vec<_> = plans.map(|plan| self.leeway_of_plan(plan)).collect();
        self.customers.iter_mut().for_each(|customers| customers.set_leeways(&leeways));
    }
}
