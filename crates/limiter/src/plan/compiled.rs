//! The plan: an immutable set of compiled limits.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use compact::{SortedMap, SortedSet};

use super::compile::{NetworkConflict, PlanError, compile, unmatched_rule};
use super::customers::{CustomerError, CustomerTable, Customers};
use super::identity::BucketHasher;
use super::lists::{CompiledLists, ListConflict};
use super::lockout::block_logs;
use super::matching::{Consideration, Matched, Matcher, Precedence, RuleIndex};
use super::readings::Inputs;
use super::rule::{Rule, RuleAt};
use super::settings::LISTED_IN_NETWORK;
use crate::bucket::{Allowance, Parameters};
use crate::model::{
    BucketId, CARRIED, Limit, Lists, Op, Quota, RULES_MAX, Request, RequestError, RuleNumber,
    Selector, Unmatched, bare_key,
};

/// An immutable set of compiled limits.
#[derive(Debug)]
pub struct Plan {
    has_conflicts: bool,
    limits: Vec<Limit>,
    /// Indices into `limits`. A file may have settings for tens of thousands.
    by_name: SortedMap<String, usize>,
    /// See [`Self::rules`] for the order.
    pub(super) rules: Vec<Rule>,
    /// The [block logs](super::lockout), in the order of their limits.
    pub(super) block_logs: Vec<Rule>,
    /// The [plan rules](super::named), in the same order.
    pub(super) plan_rules: Vec<Rule>,
    /// Indices into [`Self::all_rules`]. Those two kinds get their numbers when the plan becomes active.
    by_number: Vec<Option<RuleIndex>>,
    /// Whether a limit with a table or named plans has overrides.
    pub(crate) has_customers_in_overrides: bool,
    pub(crate) matcher: Matcher,
    unmatched: Unmatched,
    per_request: Option<RuleIndex>,
    /// The per-request limit has no memory yet. See [`Self::with_carried_on_demand`].
    is_per_request_idle: AtomicBool,
    /// The allow and ban lists, unless both are empty.
    pub(crate) lists: Option<Box<CompiledLists>>,
    /// The names of the fields that are [credentials](super::secrets).
    pub(super) secrets: SortedSet<String>,
    /// Computed on first use.
    pub(crate) fingerprints: OnceLock<Fingerprints>,
    /// Computed on first use.
    pub(super) inputs: OnceLock<Inputs>,
}

/// The hash of [`Plan::fingerprint`], and those of its two parts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Fingerprints {
    pub(crate) all: u64,
    pub(crate) limits: u64,
    pub(crate) lists: u64,
}

impl Plan {
    /// Compiles `limits`, given in configuration order.
    ///
    /// # Errors
    /// Reports the first rejected rule: an invalid name, pattern, template or rate, two overrides
    /// that could tie, an override that can never match, settings that exclude each other, or too
    /// many rules.
    pub fn compile(limits: Vec<Limit>, unmatched: Unmatched) -> Result<Self, PlanError> {
        Self::compile_with_conflicts(limits, unmatched, &mut |_| false)
    }

    /// Like [`Self::compile`], but lets each conflict stand that the caller `accepts`.
    ///
    /// # Errors
    /// As [`Self::compile`].
    #[doc(hidden)]
    pub fn compile_with_conflicts(
        limits: Vec<Limit>,
        unmatched: Unmatched,
        accepts: &mut dyn FnMut(NetworkConflict) -> bool,
    ) -> Result<Self, PlanError> {
        // A conflict that is not accepted ends the compilation.
        let mut has_conflicts = false;
        let (rules, matcher) = compile(&limits, &mut |conflict| {
            has_conflicts = true;
            accepts(conflict)
        })?;
        let block_logs = block_logs(&limits, rules.len())?;
        let by_number = (0..rules.len()).map(|at| RuleIndex::try_from(at).ok()).collect();
        let by_name = limits.iter().enumerate().map(|(at, it)| (it.name.clone(), at)).collect();
        let mut plan = Self {
            has_conflicts,
            limits,
            by_name,
            rules,
            block_logs,
            plan_rules: Vec::new(),
            by_number,
            has_customers_in_overrides: false,
            matcher,
            unmatched,
            per_request: None,
            is_per_request_idle: AtomicBool::new(false),
            lists: None,
            secrets: SortedSet::new(),
            fingerprints: OnceLock::new(),
            inputs: OnceLock::new(),
        };
        (0..plan.limits.len()).try_for_each(|index| plan.add_plan_rules(index))?;
        Ok(plan)
    }

    /// Adds the per-request limit ([`crate::internals::CARRIED`]), which decides only requests that supply
    /// [`crate::internals::Terms`].
    ///
    /// The caller should reject a configured limit of the same name, because decisions could not
    /// distinguish the two. A plan that already has [`crate::internals::RULES_MAX`] rules stays unchanged and
    /// rejects requests with terms.
    #[must_use]
    #[doc(hidden)]
    pub fn with_carried(mut self) -> Self {
        if self.per_request.is_none() && self.rules_len() < RULES_MAX {
            let index = RuleIndex::try_from(self.rules.len()).expect("`RULES_MAX` fits");
            let limit = Limit::new(CARRIED, Quota::Carried);
            let mut rule = unmatched_rule(&limit, self.limits.len(), Allowance::PerRequest);
            rule.rule_number = index;
            self.rules.push(rule);
            self.by_number.push(Some(index));
            self.per_request = Some(index);
        }
        self
    }

    /// Like [`Self::with_carried`], for a limiter that may never get such a request. The store sets
    /// memory aside for its buckets only at the first [sweep](crate::Limiter::sweep) after one.
    #[must_use]
    #[doc(hidden)]
    pub fn with_carried_on_demand(self) -> Self {
        let is_new = self.per_request.is_none();
        let plan = self.with_carried();
        plan.is_per_request_idle.fetch_or(is_new, Ordering::Relaxed);
        plan
    }

    /// Whether the store must have memory for buckets of the per-request limit.
    pub(crate) fn uses_per_request(&self) -> bool {
        self.per_request.is_some() && !self.is_per_request_idle.load(Ordering::Relaxed)
    }

    pub(crate) fn mark_per_request_used(&self) {
        // Reading first keeps the cache line shared between the threads.
        if self.is_per_request_idle.load(Ordering::Relaxed) {
            self.is_per_request_idle.store(false, Ordering::Relaxed);
        }
    }

    /// Adds allow and ban lists, which take precedence over all limits. A key wins over a network,
    /// and a smaller network over a larger one.
    ///
    /// # Errors
    /// Fails if a key or network is on both lists. The message names it.
    #[doc(hidden)]
    pub fn with_lists(mut self, lists: Lists) -> Result<Self, ListConflict> {
        let lists = CompiledLists::new(lists)?;
        self.lists = (!lists.is_empty()).then(|| Box::new(lists));
        self.fingerprints = OnceLock::new();
        Ok(self)
    }

    /// Gives the keys in `table` their plans in the limit `name`. A key keeps its usage when a
    /// reload changes its plan. An override of the limit still decides in the limit's place.
    ///
    /// # Errors
    /// Fails if there is no such limit, or if the table does not suit it.
    pub fn with_customers(
        mut self,
        name: &str,
        table: CustomerTable,
    ) -> Result<Self, CustomerError> {
        let index = *self.by_name.get(name).ok_or_else(|| CustomerError::NoLimit(name.into()))?;
        let limit = &self.limits[index];
        CustomerTable::builder(limit)?;
        table.plans().iter().try_for_each(|plan| plan.validate(limit))?;
        let first = self.rules.partition_point(|rule| rule.at.limit < index);
        if self.rules[first].ipv4_prefix() < 32 {
            return Err(CustomerError::Limit(LISTED_IN_NETWORK.into()));
        }
        let has_lone_scheme =
            table.keys_after(b"").filter_map(bare_key).any(|key| !table.contains(&key));
        if has_lone_scheme && self.rules[first].template.is_key() {
            return Err(CustomerError::Scheme);
        }
        if self.rules[first].is_exact {
            table
                .plans()
                .iter()
                .try_for_each(|plan| plan.quota.check_exact())
                .map_err(|why| CustomerError::Plan(why.to_string()))?;
        }
        let own = self.rules[first].parameters().expect("a limit with a table counts");
        let customers = Customers::new(table, own).map_err(CustomerError::Plan)?;
        self.rules[first].customers = Some(Box::new(customers));
        self.rules[first].pass_overdraft_to_plans();
        for rule in &mut self.rules[first..=first + limit.overrides.len()] {
            rule.denies_in_overrides = limit.denies_in_overrides();
        }
        self.has_customers_in_overrides |= !limit.overrides.is_empty();
        self.add_plan_rules(index).map_err(|why| CustomerError::Limit(why.message))?;
        Ok(self)
    }

    /// The limit and its bucket, if they take `request` from the override `rule` because the table
    /// denies its key, or the plan that it names does.
    pub(crate) fn denying_row(
        &self,
        hasher: &BucketHasher,
        rule: &Rule,
        request: &Request<'_>,
    ) -> Option<(&Rule, u64)> {
        // A debit or refund belongs to a call that has passed in the override.
        let is_test = matches!(request.op, Op::Check | Op::Peek);
        rule.at.override_index.filter(|_| rule.denies_in_overrides && is_test)?;
        let limit = self.limit_of(rule);
        let (hash, _) = hasher.hash(limit.id, &limit.template, request).ok()?;
        let limit = self.planned(limit, hash, request);
        let quota = match limit.named_plan().or_else(|| limit.customer_plan(hash)) {
            Some(plan) => &plan.quota,
            // An override that lists the key makes it no stranger.
            None => limit.unlisted.as_ref().filter(|_| !rule.lists_keys)?,
        };
        (*quota == Quota::Deny).then_some((limit, hash))
    }

    /// Whether `request` has a row in the limit to which `rule` belongs.
    pub(crate) fn is_customer(
        &self,
        hasher: &BucketHasher,
        rule: &Rule,
        request: &Request<'_>,
    ) -> bool {
        let limit = self.limit_of(rule);
        let Ok((hash, _)) = hasher.hash(limit.id, &limit.template, request) else { return false };
        limit.customer_plan(hash).is_some()
    }

    /// The override that takes all requests of one key from the limit `rule`, or else `rule`.
    pub(crate) fn rule_of_key<'p>(&'p self, rule: &'p Rule, request: &Request<'_>) -> &'p Rule {
        let listing = self.matcher.listing(request).map(|index| self.rule_at(index));
        let own =
            listing.filter(|it| it.at.limit == rule.at.limit).find(|it| self.only_lists_keys(it));
        own.filter(|_| rule.at.override_index.is_none()).unwrap_or(rule)
    }

    /// Whether `rule` is an override that needs no endpoint and no attribute.
    pub(crate) fn only_lists_keys(&self, rule: &Rule) -> bool {
        rule.at.override_index.is_some()
            && self.selectors(rule).skip(1).all(Selector::has_only_keys)
    }

    /// The per-request limit, if any.
    pub(crate) fn per_request(&self) -> Option<&Rule> {
        self.per_request.map(|index| self.rule_at(index))
    }

    pub(crate) fn per_request_index(&self) -> Option<RuleIndex> {
        self.per_request
    }

    /// Returns all rules in configuration order, each limit before its overrides. The per-request
    /// limit, if any, comes last.
    #[doc(hidden)]
    pub fn rules(&self) -> &[Rule] {
        &self.rules
    }

    /// Returns [`Self::rules`], the rules in which lockouts store their blocks, and [`Self::plan_rules`].
    #[doc(hidden)]
    pub fn all_rules(&self) -> impl Iterator<Item = &Rule> {
        self.rules.iter().chain(&self.block_logs).chain(&self.plan_rules)
    }

    pub(super) fn all_rules_mut(&mut self) -> impl Iterator<Item = &mut Rule> {
        self.rules.iter_mut().chain(&mut self.block_logs).chain(&mut self.plan_rules)
    }

    pub(super) fn rules_len(&self) -> usize {
        self.rules.len() + self.block_logs.len() + self.plan_rules.len()
    }

    /// The limits as they were given.
    pub fn limits(&self) -> &[Limit] {
        &self.limits
    }

    /// Returns the allow and ban lists, sorted.
    #[doc(hidden)]
    pub fn lists(&self) -> Lists {
        let mut lists = Lists::default();
        for (subject, is_banned) in self.lists.iter().flat_map(|it| it.sorted()) {
            if is_banned { &mut lists.ban } else { &mut lists.allow }.push(subject);
        }
        lists
    }

    /// What happens to a request that no limit matches.
    pub fn unmatched(&self) -> Unmatched {
        self.unmatched
    }

    /// Whether `name` is the name of `rule` or of its limit.
    pub(crate) fn has_name(&self, rule: &Rule, name: &str) -> bool {
        let limit = self.limits.get(rule.at().limit);
        rule.is_called(name) || limit.is_some_and(|limit| limit.name == name)
    }

    /// The rules that apply to `request`: one per limit, in configuration order.
    #[inline]
    pub(crate) fn matched<'p: 'b, 'b>(
        &'p self,
        request: &Request<'_>,
        buffer: &'b mut Matched,
    ) -> impl Iterator<Item = &'p Rule> + use<'p, 'b> {
        self.matcher.matched(request, buffer).iter().map(|index| self.rule_at(*index))
    }

    /// Like [`Self::matched`], but only the per-request limit decides a request with parameters.
    #[inline(always)]
    pub(crate) fn deciding<'a>(
        &'a self,
        request: &Request<'_>,
        buffer: &'a mut Matched,
    ) -> Result<&'a [RuleIndex], RequestError> {
        Ok(match request.terms {
            None => self.matcher.matched(request, buffer),
            Some(terms) if self.per_request.is_some() && terms.make_a_bucket() => {
                self.per_request.as_slice()
            }
            Some(_) => return Err(RequestError::Terms),
        })
    }

    /// Returns the limits that apply to `request` or name its endpoint or key, in configuration
    /// order, and the number of other limits. This evaluates every rule, so use it only for
    /// diagnostics.
    #[doc(hidden)]
    pub fn consider(&self, request: &Request<'_>) -> (Vec<Consideration>, usize) {
        let found = self.matcher.consider_all(request);
        let others = self.limits.len() - found.len();
        (found, others)
    }

    /// Returns the precedence of the limit or override at `at`.
    #[doc(hidden)]
    pub fn precedence(&self, at: RuleAt) -> Precedence {
        self.matcher.precedence(self.index_of(at))
    }

    /// Returns whether the plan has an [accepted](Self::compile_with_conflicts) conflict.
    #[doc(hidden)]
    pub fn has_conflicts(&self) -> bool {
        self.has_conflicts
    }

    pub(super) fn index_of(&self, at: RuleAt) -> usize {
        let first = self.rules.partition_point(|rule| rule.at.limit < at.limit);
        first + at.override_index.map_or(0, |index| index + 1)
    }

    pub(crate) fn rule_at(&self, index: RuleIndex) -> &Rule {
        &self.rules[usize::from(index)]
    }

    /// Returns the entry that `value` matches in each list that the rule at `index` has for the field
    /// `name`. The entries for a credential are secret too, and are left out.
    #[doc(hidden)]
    pub fn matched_entries(&self, index: u16, name: &str, value: &[u8]) -> Vec<&str> {
        if self.is_secret(name) {
            return Vec::new();
        }
        self.matcher.matched_entries(index, name, value)
    }

    /// Returns the rule at `rule_number`, if it still exists.
    #[doc(hidden)]
    pub fn rule(&self, rule_number: u16) -> Option<&Rule> {
        let index = usize::from(self.by_number.get(usize::from(rule_number)).copied().flatten()?);
        self.rules.get(index).or_else(|| {
            let index = index - self.rules.len();
            self.block_logs
                .get(index)
                .or_else(|| self.plan_rules.get(index - self.block_logs.len()))
        })
    }

    /// Lets [`Self::rule`] find the rules by the numbers that they have now.
    pub(super) fn index_numbers(&mut self) {
        let len = self.all_rules().map(|rule| usize::from(rule.rule_number) + 1).max();
        let mut by_number = vec![None; len.unwrap_or(0)];
        for (index, rule) in (0..=RuleIndex::MAX).zip(self.all_rules()) {
            by_number[usize::from(rule.rule_number)] = Some(index);
        }
        self.by_number = by_number;
    }

    /// The parameters of the rule at `rule_number`, if it exists and has any.
    pub(crate) fn parameters(&self, rule_number: RuleNumber) -> Option<&Parameters> {
        self.rule(rule_number)?.parameters()
    }

    /// The parameters of the bucket `id`, unless an operator or a request gave it its own.
    #[inline]
    pub(crate) fn parameters_of(&self, id: BucketId) -> Option<&Parameters> {
        self.rule(id.rule_number)?.parameters_of(id.hash)
    }

    /// The parameters of all rules, and of all plans in their tables.
    pub(crate) fn all_parameters(&self) -> impl Iterator<Item = &Parameters> {
        self.all_rules().flat_map(Rule::all_parameters)
    }
}
