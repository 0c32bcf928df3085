//! Lets a table without rows take over those of its predecessor.

use super::table::{CUSTOMER_PLANS_MAX, CustomerPlan, CustomerTable};
use crate::model::{Calendar, Limit, Quota};
use crate::plan::Plan;

impl Plan {
    /// Gives the table of the limit `name` the rows that it has in the `former` plan, if it has any
    /// there. A row that has its quota from a named plan or from the limit gets the present one.
    #[doc(hidden)]
    #[must_use]
    pub fn with_rows_of(self, name: &str, former: &Self) -> Self {
        let Some((old, new)) = former.table_of(name).zip(self.table_of(name)) else { return self };
        let mut plans: Vec<_> = old.table.plans().iter().map(|it| new.successor(it, old)).collect();
        let is_new = |plan: &&CustomerPlan| old.named(plan).is_none();
        plans.extend(new.table.plans().iter().filter(is_new).cloned());
        plans.truncate(CUSTOMER_PLANS_MAX);
        let table = old.table.with_plans(plans);
        self.with_customers(name, table).expect("the limit has a table, and each plan suits it")
    }

    fn table_of(&self, name: &str) -> Option<LimitTable<'_>> {
        let rule = self.rules().iter().find(|rule| rule.name() == name)?;
        Some(LimitTable { limit: &self.limits()[rule.at.limit], table: rule.customers()? })
    }
}

#[derive(Clone, Copy)]
struct LimitTable<'p> {
    limit: &'p Limit,
    table: &'p CustomerTable,
}

impl<'p> LimitTable<'p> {
    /// The plan with the name of `plan`, as no row has changed it. The table has that one first.
    fn named(self, plan: &CustomerPlan) -> Option<&'p CustomerPlan> {
        let name = plan.name.as_ref()?;
        self.table.plans().iter().find(|it| it.is_called(name))
    }

    /// The quota that a row of `plan` has unless it gives its own. `None` means that the name is gone.
    fn inherited(self, plan: &CustomerPlan) -> Option<Quota> {
        let quota = if plan.name.is_some() {
            &self.named(plan)?.quota
        } else {
            self.limit.unlisted_quota()
        };
        let day = |quota: &Quota| quota.calendar().and_then(Calendar::billing_day);
        Some(match day(quota).and(day(&plan.quota)) {
            Some(day) => quota.clone().with_billing_day(day),
            None => quota.clone(),
        })
    }

    /// What becomes of a `plan` of the `old` table in this one.
    fn successor(self, plan: &CustomerPlan, old: Self) -> CustomerPlan {
        let suits = plan.validate(self.limit).is_ok()
            && (!self.limit.is_exact || plan.quota.check_exact().is_ok());
        let is_own = plan.has_own_quota || old.inherited(plan).is_none_or(|it| it != plan.quota);
        let quota = match self.inherited(plan) {
            Some(inherited) if !is_own || !suits => inherited,
            None if !suits => self.limit.unlisted_quota().clone(),
            _ => plan.quota.clone(),
        };
        CustomerPlan { name: plan.name.clone(), quota, has_own_quota: plan.has_own_quota && suits }
    }
}
