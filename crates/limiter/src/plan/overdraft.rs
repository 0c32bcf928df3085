//! Works out the leeway that a limit's overdraft gives each of its quotas.

use super::customers::CustomerPlan;
use super::rule::Rule;
use crate::model::{Leeway, Limit, Overdraft, Quota, QuotaError, WrittenUnits};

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

impl Limit {
    /// The leeway of the limit's own quota, or of its override `at`.
    pub(super) fn leeway(&self, at: Option<usize>) -> Leeway {
        let Some(overdraft) = self.overdraft() else { return Leeway::default() };
        if let (Some(fitting), None) = (overdraft.fitting(), at) {
            return fitting.own_leeway(&self.quota);
        }
        let quota = self.quota_at(at);
        let own = at.and_then(|index| overdraft.of_override(index)).map(|units| (units, quota));
        overdraft.leeway(at, own, (overdraft.units(), &self.quota), quota)
    }

    /// That leeway without any fitted values, as the fingerprint has it.
    pub(super) fn stated_leeway(&self, at: Option<usize>) -> Leeway {
        let Some(stated) = self.overdraft() else {
            return Leeway::default();
        };
        let quota = self.quota_at(at);
        let own = at.and_then(|index| stated.of_override(index)).map(|units| (units, quota));
        stated.written_leeway(own.unwrap_or((stated.units(), &self.quota)), quota)
    }

    fn quota_at(&self, at: Option<usize>) -> &Quota {
        at.map_or(&self.quota, |index| &self.overrides[index].quota)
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
        let Some(overdraft) = self.overdraft() else { return Leeway::default() };
        let own = self.units_of_plan(overdraft, plan);
        overdraft.leeway(None, own, (overdraft.units(), &self.quota), &plan.quota)
    }

    /// The leeway of a key that an operator has given `quota` in place of the rule's.
    pub(crate) fn inherited_leeway(&self, quota: &Quota) -> Leeway {
        let Some(overdraft) = self.overdraft() else { return Leeway::default() };
        let at = self.at.override_index;
        let own = at.and_then(|it| overdraft.of_override(it)).map(|units| (units, &self.quota));
        let leeway = overdraft.leeway(at, own, (self.leeway().overdraft, &self.quota), quota);
        if overdraft.fitting().is_some() {
            return leeway;
        }
        // A rule that is too slow for its limit's `when_late` does not hand it on.
        Leeway { when_late: leeway.when_late.min(self.leeway().when_late), ..leeway }
    }

    /// Call this when the rule gets a table.
    pub(super) fn pass_overdraft_to_plans(&mut self) {
        let plans = self.customers().into_iter().flat_map(|table| table.plans());
        let leeways: Vec<_> =
            plans.map(|it| (self.leeway_of_plan(it), self.stated_leeway_of_plan(it))).collect();
        self.customers.iter_mut().for_each(|customers| customers.set_leeways(&leeways));
    }

    pub(super) fn stated_leeway_of_plan(&self, plan: &CustomerPlan) -> Leeway {
        let Some(stated) = self.overdraft() else {
            return Leeway::default();
        };
        let units = self.units_of_plan(stated, plan).unwrap_or((stated.units(), &self.quota));
        stated.written_leeway(units, &plan.quota)
    }

    /// The overdraft that `settings` have for the name of `plan`.
    fn units_of_plan<'p>(
        &'p self,
        settings: &Overdraft,
        plan: &'p CustomerPlan,
    ) -> Option<WrittenUnits<'p>> {
        let units = settings.of_plan(plan.name.as_deref()?)?;
        // A row may name a plan and replace its quota. The table has the original first.
        let plans = self.customers().map_or(&[][..], |table| table.plans());
        let original = plans.iter().find(|it| it.name == plan.name).unwrap_or(plan);
        Some((units, &original.quota))
    }
}
