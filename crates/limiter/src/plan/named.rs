//! Lets a check name its plan. `usage.md` of this crate has the design.
//!
//! Each such plan is a *plan rule*: a further rule that matches no request, and has the identity of its limit.
//! A key thus has one bucket under all of them, and the rule number of that bucket says which plan it has.
//!
//! The limit and each of its overrides also have a *bare* plan rule, which is no plan but has their own quota. It
//! keeps the buckets of customers apart from those of strangers where no plan decides.

use hashbrown::HashSet;

use super::compile::{LimitSetting, PlanError};
use super::compiled::Plan;
use super::customers::CustomerPlan;
use super::identity::unkeyed_hash;
use super::plan_names::{PlanName, PlanNames};
use super::rule::{Rule, RuleAt};
use crate::bucket::{Allowance, Parameters};
use crate::model::{
    ATTRIBUTE_NAME_BYTES_MAX, BillingDay, BucketId, Calendar, Limit, Quota, RULES_MAX, Request,
    RuleNumber, Window,
};

/// The most plans of one limit that checks can name. A check compares its plan with each.
const NAMED_PLANS_MAX: usize = 256;
/// The [ids](Rule::id) of a limit and its plan rules differ only in so many low bits.
const TAG_BITS: u32 = 24;

/// Returns what the id of a limit has in common with those of its plan rules. A node that lacks a plan thus
/// still finds the limit.
pub const fn limit_part(rule_id: u64) -> u64 {
    rule_id >> TAG_BITS
}

/// How a limit finds the rule of a plan.
#[derive(Debug)]
pub(crate) struct NamedPlans {
    pub(crate) names: PlanNames,
    /// The index in [`Plan::plan_rules`] that follows its bare rule. There is one for each name, and then the same
    /// again for the rows of each billing day.
    first: usize,
    /// For each plan of the table, the index of the first rule for such a row. `None` means that the row decides.
    first_of_row: Vec<Option<usize>>,
}

/// What makes a rule that of a plan.
#[derive(Debug)]
pub(super) struct PlanRule {
    plan: CustomerPlan,
    /// Its position among the limit's plans. `None` means that the rule is bare.
    index: Option<usize>,
    attribute: String,
    /// The number of its limit or override. It is set when the plan becomes active.
    limit_number: RuleNumber,
    /// It serves only keys of the limit's table.
    is_listed: bool,
}

impl Plan {
    /// Makes the plan rules of the limit `index`, if checks name its plans.
    pub(super) fn add_plan_rules(&mut self, index: usize) -> Result<(), PlanError> {
        let at = RuleAt { limit: index, override_index: None };
        let first = self.index_of(at);
        let limit = &self.limits()[index];
        let Some(attribute) = limit.plan_attribute() else { return Ok(()) };
        let own = &self.rules[first];
        check_named_plans(limit, own)?;
        let names = PlanNames::new(attribute, limit.named_plans().iter().map(|it| it.0.as_str()));
        let (days, day_of_row) = billing_days(limit, own);
        let of_row = |row| {
            let plans = plans_of(limit).enumerate();
            plans.map(move |(index, plan)| plan_rule(limit, own, (Some(index), plan), row))
        };
        let mut rules = vec![bare_rule(limit, own)];
        rules.extend([None].into_iter().chain(days.into_iter().map(Some)).flat_map(of_row));
        make_ids_unique(&mut rules);
        let capacities = rules.iter().chain([own]).filter_map(Rule::parameters);
        let largest = capacities.map(Parameters::capacity).max().unwrap_or(0);
        for rule in &mut rules {
            rule.allowance.share_log(largest);
        }
        let (len, overrides) = (limit.named_plans().len(), limit.overrides.len());
        // Neither eviction nor sampling reaches the other overrides.
        let is_shared = |it: &&Rule| it.parameters().is_some() && !it.lists_keys && !it.is_exact;
        let shared = self.rules[first + 1..=first + overrides].iter().filter(is_shared);
        rules.extend(shared.map(|it| bare_rule(limit, it)));
        let can_deny = limit.named_plans().iter().map(|it| &it.1).chain(&limit.unlisted);
        let denies =
            can_deny.into_iter().any(|it| *it == Quota::Deny) && limit.denies_in_overrides();

        let start = self.plan_rules.partition_point(|it| it.at.limit < index);
        let end = self.plan_rules.partition_point(|it| it.at.limit <= index);
        if self.rules_len() - (end - start) + rules.len() > RULES_MAX {
            let message = format!("there are more than {RULES_MAX} limits, overrides and plans");
            return Err(PlanError::of_setting(at, LimitSetting::PlanAttribute, message));
        }
        for at in rules.iter().filter_map(|it| it.at.override_index) {
            self.rules[first + 1 + at].has_named_plans = true;
        }
        self.plan_rules.splice(start..end, rules);
        self.rules[first..=first + overrides]
            .iter_mut()
            .for_each(|it| it.denies_in_overrides |= denies);
        let first_of_row = day_of_row.into_iter().map(|day| Some((1 + day?) * len)).collect();
        let own = &mut self.rules[first];
        own.named_plans = Some(Box::new(NamedPlans { names, first: 0, first_of_row }));
        own.has_named_plans = true;
        own.allowance.share_log(largest);
        own.fixed = own.unlisted.as_ref().filter(|_| own.customers.is_none()).and_then(fixed);
        Ok(())
    }

    /// Gives the plan rules what they share with their limits. The rule numbers must be final.
    pub(super) fn link_plan_rules(&mut self) {
        for own in self.rules.iter_mut().filter(|it| it.has_named_plans) {
            let bare = first_plan_rule(&self.plan_rules, own.at);
            own.named_plans.iter_mut().for_each(|plans| plans.first = bare + 1);
            for rule in self.plan_rules[bare..].iter_mut().take_while(|it| it.at == own.at) {
                rule.counters.clone_from(&own.counters);
                rule.of_plan.iter_mut().for_each(|it| it.limit_number = own.rule_number);
            }
        }
    }

    /// The rule that decides the bucket `hash` of `limit`, if a check names the plan at `index`.
    #[inline(always)]
    pub(crate) fn rule_of_plan<'p>(
        &'p self,
        (limit, plans): (&'p Rule, &NamedPlans),
        index: usize,
        hash: u64,
    ) -> &'p Rule {
        let first = match limit.customers.as_ref().and_then(|it| it.plan_index(hash)) {
            None => Some(0),
            Some(row) => plans.first_of_row[row],
        };
        first.map_or(limit, |first| &self.plan_rules[plans.first + first + index])
    }

    /// Returns the rule that decides the bucket `hash` of `request` in `rule`: that of the plan which the request
    /// names, or else `rule`. The plan must be active.
    #[doc(hidden)]
    pub fn planned<'p>(&'p self, rule: &'p Rule, hash: u64, request: &Request<'_>) -> &'p Rule {
        let Some(plans) = rule.named_plans.as_deref() else { return rule };
        match plans.names.find(request) {
            PlanName::Known(index) => self.rule_of_plan((rule, plans), index, hash),
            PlanName::Absent | PlanName::Unknown => rule,
        }
    }

    /// The bare rule of a limit or override that [has named plans](Rule::has_named_plans).
    #[doc(hidden)]
    pub fn bare_plan(&self, rule: &Rule) -> &Rule {
        &self.plan_rules[first_plan_rule(&self.plan_rules, rule.at)]
    }

    /// Returns the rule that takes the bucket `hash` of a plan which `limit` lacks. A row is better than the bare
    /// rule, which has no billing days.
    #[doc(hidden)]
    pub fn stand_in<'p>(&'p self, limit: &'p Rule, hash: u64) -> &'p Rule {
        let is_bare = limit.has_named_plans && limit.customer_plan(hash).is_none();
        if is_bare { self.bare_plan(limit) } else { limit }
    }

    /// The bare rule of the override `rule`, if it has one and `request` names a plan of its limit.
    pub(crate) fn planned_override(&self, rule: &Rule, request: &Request<'_>) -> Option<&Rule> {
        let plans = rule.has_named_plans.then(|| self.limit_of(rule))?.named_plans.as_deref()?;
        matches!(plans.names.find(request), PlanName::Known(_)).then(|| self.bare_plan(rule))
    }

    /// Whether the checks of any limit name their plans.
    #[inline(always)]
    pub(crate) fn has_named_plans(&self) -> bool {
        !self.plan_rules.is_empty()
    }

    /// Returns the rules of the plans that checks name.
    #[doc(hidden)]
    pub fn plan_rules(&self) -> &[Rule] {
        &self.plan_rules
    }

    /// The rules of the file, and those of their plans.
    pub(crate) fn rules_and_plans(&self) -> impl Iterator<Item = &Rule> {
        self.rules.iter().chain(&self.plan_rules)
    }

    /// The limit or override of a plan rule, or else `rule`.
    #[inline]
    pub(crate) fn limit_rule<'p>(&'p self, rule: &'p Rule) -> &'p Rule {
        match rule.of_plan {
            None => rule,
            Some(_) => &self.rules[self.index_of(rule.at)],
        }
    }

    /// The rule of the limit itself to which `rule` belongs.
    pub(crate) fn limit_of(&self, rule: &Rule) -> &Rule {
        &self.rules[self.index_of(RuleAt { override_index: None, ..rule.at })]
    }

    /// The bucket `id` under the rule of its limit, whatever its plan is.
    pub(crate) fn limit_bucket(&self, id: BucketId) -> BucketId {
        let rule = self.rule(id.rule_number).filter(|_| self.has_named_plans());
        rule.map_or(id, |it| BucketId { rule_number: it.limit_number(), ..id })
    }

    /// Of `rule` and the plans that checks can name in its place, the one with the largest capacity.
    pub(crate) fn widest_plan<'p>(&'p self, rule: &'p Rule) -> &'p Rule {
        let start = self.plan_rules.partition_point(|it| it.at.limit < rule.at.limit);
        let plans = self.plan_rules[start..].iter().take_while(|it| it.id == rule.id);
        let plans =
            plans.filter(|it| it.fixed.is_none() && it.is_listed_plan() == rule.is_listed_plan());
        let capacity = |it: &&Rule| it.parameters().map(Parameters::capacity);
        plans.chain([self.limit_rule(rule), rule]).max_by_key(capacity).unwrap_or(rule)
    }
}

impl Rule {
    /// Returns the plan, if this is the rule of one that checks name.
    #[doc(hidden)]
    pub fn named_plan(&self) -> Option<&CustomerPlan> {
        self.of_plan.as_ref().map(|it| &it.plan)
    }

    /// The position of [`Self::named_plan`] among the plans of its limit.
    pub(crate) fn plan_index(&self) -> Option<usize> {
        self.of_plan.as_ref()?.index
    }

    /// Whether the attribute `name` chooses the plan in this rule's limit.
    pub(crate) fn reads_plan_from(&self, name: &str) -> bool {
        self.of_plan.as_ref().is_some_and(|it| it.attribute == name)
            || self.named_plans.as_ref().is_some_and(|it| it.names.attribute() == name)
    }

    /// Whether it is a plan rule for keys of the limit's table.
    pub(super) fn is_listed_plan(&self) -> bool {
        self.of_plan.as_ref().is_some_and(|it| it.is_listed)
    }

    /// Returns the number of the rule, or for a plan rule that of its limit or override.
    #[doc(hidden)]
    pub fn limit_number(&self) -> u16 {
        self.of_plan.as_ref().map_or(self.rule_number, |it| it.limit_number)
    }

    /// Returns whether it has plan rules, or is one.
    #[doc(hidden)]
    pub fn has_named_plans(&self) -> bool {
        self.has_named_plans
    }

    /// Returns when a check has last named a plan that this limit lacks, within a second, and the first bytes of that name.
    #[doc(hidden)]
    pub fn unknown_plan(&self) -> Option<(u64, Vec<u8>)> {
        self.named_plans.as_ref()?.names.last_unknown()
    }
}

/// Returns the plans that the checks of `limit` can name.
pub fn plans_of(limit: &Limit) -> impl Iterator<Item = CustomerPlan> + use<'_> {
    let to_plan =
        |(name, quota): &(String, Quota)| CustomerPlan::new(Some(name.clone()), quota.clone());
    limit.named_plans().iter().map(to_plan)
}

/// The billing day of a row, if it has one.
#[derive(Clone, Copy, PartialEq, Eq)]
struct RowDay(Option<BillingDay>);

/// Compiles a `plan` of `limit`, whose `own` rule is finished. `row` says which keys of the table it serves.
fn plan_rule(
    limit: &Limit,
    own: &Rule,
    (index, plan): (Option<usize>, CustomerPlan),
    row: Option<RowDay>,
) -> Rule {
    let billed = |quota: &Quota| match row {
        Some(RowDay(Some(day))) => quota.clone().with_billing_day(day),
        _ => quota.clone(),
    };
    let fixed = fixed(&plan.quota);
    let quota = billed(if fixed.is_some() { largest_quota(limit) } else { &plan.quota });
    let allowance = Allowance::new(&quota).expect("the plans are valid");
    let mut rule = Rule::new(own.at, limit, own.name.clone(), own.template.clone(), allowance);
    rule.allowance
        .set_leeway(own.leeway_of_plan(&CustomerPlan::new(plan.name.clone(), quota.clone())));
    let day = row.map(|RowDay(day)| day.map(|it| [it.month(), it.day()]));
    let name = plan.name.as_deref().unwrap_or_default().to_lowercase();
    let tag = match day {
        None => unkeyed_hash(name.as_bytes()),
        Some(day) => unkeyed_hash(&[name.as_bytes(), &[0], &day.unwrap_or_default()].concat()),
    };
    let plan = CustomerPlan::new(plan.name, billed(&plan.quota));
    let attribute = limit.plan_attribute().unwrap_or_default().to_owned();
    Rule {
        unique_id: own.id ^ (tag >> (u64::BITS - TAG_BITS)),
        quota,
        fixed,
        unlisted: None,
        count: own.count.clone(),
        lists_keys: own.lists_keys || row.is_some(),
        has_named_plans: true,
        of_plan: Some(Box::new(PlanRule {
            plan,
            index,
            attribute,
            limit_number: 0,
            is_listed: row.is_some(),
        })),
        ..rule
    }
}

/// Compiles the bare rule of `own`, which is `limit` itself or one of its overrides.
fn bare_rule(limit: &Limit, own: &Rule) -> Rule {
    let mut rule = plan_rule(limit, own, (None, CustomerPlan::new(None, own.quota.clone())), None);
    rule.allowance.set_leeway(own.leeway());
    // In a limit that counts only its customers, the own quota is one that no key has.
    rule.fixed = own.unlisted.as_ref().and_then(fixed);
    rule
}

/// The index of the first of `plan_rules` that belongs to the limit or override `at`.
fn first_plan_rule(plan_rules: &[Rule], at: RuleAt) -> usize {
    let order = |at: RuleAt| (at.limit, at.override_index);
    plan_rules.partition_point(|it| order(it.at) < order(at))
}

/// The answer of a `quota` that counts nothing.
#[inline]
pub(super) fn fixed(quota: &Quota) -> Option<&'static Allowance> {
    static UNLIMITED: Allowance = Allowance::Unlimited;
    static DENY: Allowance = Allowance::Deny { until_ns: None };
    match quota {
        Quota::Unlimited => Some(&UNLIMITED),
        Quota::Deny => Some(&DENY),
        _ => None,
    }
}

/// Usage ages by this under a plan that counts nothing. A smaller quota would cut it.
fn largest_quota(limit: &Limit) -> &Quota {
    let capacity =
        |quota: &&Quota| Allowance::new(quota).ok()?.parameters().map(Parameters::capacity);
    let quotas = limit.named_plans().iter().map(|it| &it.1);
    quotas.chain([&limit.quota]).max_by_key(capacity).unwrap_or(&limit.quota)
}

/// Two names have the same tag once in 16 million times. The later one then takes the next.
fn make_ids_unique(rules: &mut [Rule]) {
    let mut taken = HashSet::new();
    for rule in rules {
        let mut tag = rule.unique_id ^ rule.id;
        while tag == 0 || !taken.insert(tag) {
            tag = (tag + 1) % (1 << TAG_BITS);
        }
        rule.unique_id = rule.id ^ tag;
    }
}

/// Returns the billing days in the table of the limit's `own` rule, and for each plan of that table the index of
/// its day. A row that denies, or has a quota of its own, has none.
fn billing_days(limit: &Limit, own: &Rule) -> (Vec<RowDay>, Vec<Option<usize>>) {
    let Some(customers) = &own.customers else { return Default::default() };
    let unbilled = |quota: &Quota| quota.clone().with_billing_day(BillingDay::FIRST);
    let named: Vec<_> = plans_of(limit).collect();
    let mut days = Vec::new();
    let mut index_of_day = |(index, row): (usize, &CustomerPlan)| {
        let inherited = match &row.name {
            Some(name) => &named.iter().find(|it| it.is_called(name))?.quota,
            None => limit.unlisted_quota(),
        };
        let is_own = row.has_own_quota || unbilled(&row.quota) != unbilled(inherited);
        if is_own || row.quota == Quota::Deny {
            return None;
        }
        let counting = customers.counting_quota_at(index).unwrap_or(&limit.quota);
        let day = RowDay(counting.calendar().and_then(Calendar::billing_day));
        days.iter().position(|it| *it == day).or_else(|| {
            days.push(day);
            Some(days.len() - 1)
        })
    };
    let indices = customers.table.plans().iter().enumerate().map(&mut index_of_day).collect();
    (days, indices)
}

fn check_named_plans(limit: &Limit, own: &Rule) -> Result<(), PlanError> {
    if let Some(why) = objection_to_attribute(limit, own) {
        return Err(PlanError::of_setting(own.at, LimitSetting::PlanAttribute, why));
    }
    let mut names = HashSet::new();
    for (index, plan) in plans_of(limit).enumerate() {
        let refuse =
            |why: String| PlanError::of_setting(own.at, LimitSetting::NamedPlan(index), why);
        plan.validate(limit).map_err(|why| refuse(why.to_string()))?;
        if limit.is_exact {
            plan.quota.check_exact().map_err(|why| refuse(why.to_string()))?;
        }
        if !names.insert(plan.name.as_deref().map(str::to_lowercase)) {
            return Err(refuse(SAME_NAME.into()));
        }
        if window_of(&plan.quota).is_some_and(|it| Some(it) != window_of(&limit.quota)) {
            return Err(refuse(OTHER_PERIOD.into()));
        }
    }
    Ok(())
}

fn objection_to_attribute(limit: &Limit, own: &Rule) -> Option<String> {
    let attribute = limit.plan_attribute()?;
    let shown = attribute.escape_debug();
    Some(if !(1..=ATTRIBUTE_NAME_BYTES_MAX).contains(&attribute.len()) {
        format!("the attribute name `{shown}` is not 1 to {ATTRIBUTE_NAME_BYTES_MAX} bytes")
    } else if ["key", "endpoint", "ip"].contains(&attribute) {
        format!("`{shown}` cannot name a plan; choose an attribute such as `plan`")
    } else if own.template.reads(attribute) {
        format!(
            "each plan would have a fresh quota, because the key has `{{{shown}}}`; drop it from `key`"
        )
    } else if own.parameters().is_none() {
        "plans need a limit with an algorithm; give it a quota, and call `with_unlisted` if only \
         the plans count"
            .into()
    } else if !(1..=NAMED_PLANS_MAX).contains(&limit.named_plans().len()) {
        format!(
            "checks can name 1 to {NAMED_PLANS_MAX} plans; give the limit that many `[[limit.plan]]`"
        )
    } else {
        return None;
    })
}

/// The period in which `quota` counts, unless it is a bucket or has slots.
fn window_of(quota: &Quota) -> Option<Window> {
    match quota {
        Quota::FixedWindow { window, .. } => Some(window.clone()),
        Quota::SlidingWindow { period_ns, .. } | Quota::SlidingLog { period_ns, .. } => {
            Some(Window::Period(*period_ns))
        }
        _ => None,
    }
}

const SAME_NAME: &str = "two plans have this name, whose letter case does not count; rename one";
const OTHER_PERIOD: &str = "a check that names this plan would get a fresh quota, because its period \
     differs; give the limit and all its plans the same period, `time_zone` and `week_start`, or \
     make a limit for each period";
