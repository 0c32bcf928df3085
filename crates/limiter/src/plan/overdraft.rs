//! Works out the leeway that a limit's overdraft gives each of its quotas.

use super::customers::CustomerPlan;
use super::rule::Rule;
use crate::model::{Leeway, Overdraft, Quota, QuotaError};

impl Quota {
    /// Checks that this quota can have an overdraft of its own.
    ///
    /// # Errors
    /// The message says why not, and what to write instead.
    #[doc(hidden)]
    pub fn check_overdraft(&self) -> Result<(), QuotaError> {
        match self {
            Self::Concurrency { .. } => Err(QuotaError::OverdraftOfSlots),
            _ => Ok(()),
        }
    }
}

impl Rule {
    /// Returns the settings of the rule's limit. See [`crate::Limit::with_overdraft`].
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

    /// Call this when the rule gets a table.
    pub(super) fn pass_overdraft_to_plans(&mut self) {
        let plans = self.customers().into_iter().flat_map(|table| table.plans());
        let leeways: Vec<_> = plans.map(|plan| self.leeway_of_plan(plan)).collect();
        self.customers.iter_mut().for_each(|customers| customers.set_leeways(&leeways));
    }
}
