//! One compiled limit or override.

use std::sync::Arc;

use super::count::CompiledCount;
use super::customers::{CustomerPlan, CustomerTable, Customers};
use super::identity::{RuleIdentity, unit_id};
use super::named::{NamedPlans, PlanRule};
use super::naming::neutral_name;
use super::template::{KeySource, KeyTemplate};
use crate::bucket::{Allowance, Parameters, SampledAs};
use crate::counters::RuleCounters;
use crate::denial_table::RuleTables;
use crate::model::{
    BucketOwner, DEFAULT_UNIT, KEY_FIELD, Limit, Lockout, Missing, OnExpiry, Op, Overdraft, Quota,
    Request, RuleNumber, TickParameters, WhenIsolated,
};

/// A rule's position in the list passed to [`crate::Plan::compile`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RuleAt {
    /// Index of the limit.
    pub limit: usize,
    /// The index of the override within the limit. `None` means the limit itself.
    pub override_index: Option<usize>,
}

/// Since which [plans](crate::Limiter::plan_number) a rule has been as it is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RuleGenerations {
    /// It has had buckets since this plan.
    pub gained: u32,
    /// Its quota and those of its named plans have stayed since this one, which is never earlier.
    pub changed: u32,
}

/// One compiled limit or override.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a setting of its own")]
pub struct Rule {
    pub(crate) name: String,
    /// See [`Self::original_name`].
    pub(super) original_name: Option<Box<str>>,
    /// See [`Self::label`].
    pub(super) neutral_name: Option<String>,
    /// The index of [`Self::label`] in [`super::Names`].
    pub(crate) name_at: usize,
    /// See [`Self::rule_number`].
    pub(crate) rule_number: RuleNumber,
    /// `None` until the plan becomes active.
    pub(crate) counters: Option<Arc<RuleCounters>>,
    /// Behind a box, they let the compiler assume that a rule does not change during a check.
    pub(crate) denial_tables: Box<RuleTables>,
    pub(super) generations: RuleGenerations,
    pub(crate) at: RuleAt,
    pub(crate) quota: Quota,
    /// The identity under which its buckets are hashed. A [plan rule](super::named) has that of its limit.
    pub(crate) id: u64,
    /// See [`Self::id`]. Only in a plan rule does it differ from the field `id`.
    pub(crate) unique_id: u64,
    pub(crate) allowance: Allowance,
    /// The `deny` or `unlimited` that all keys get, although their buckets stay and age by `allowance`.
    pub(super) fixed: Option<&'static Allowance>,
    /// Only the rule of a limit has them.
    pub(crate) named_plans: Option<Box<NamedPlans>>,
    pub(super) of_plan: Option<Box<PlanRule>>,
    /// It has plan rules or is one, so another rule may have its bucket.
    pub(crate) has_named_plans: bool,
    /// The quotas of single keys. Only a limit that counts has them.
    pub(crate) customers: Option<Box<Customers>>,
    /// See [`Limit::with_unlisted`].
    pub(crate) unlisted: Option<Quota>,
    pub(crate) template: KeyTemplate,
    pub(crate) unit: String,
    pub(crate) missing: Missing,
    pub(crate) shadow: bool,
    pub(crate) has_headers: bool,
    pub(crate) when_isolated: WhenIsolated,
    pub(crate) on_expiry: OnExpiry,
    /// See [`Self::is_exact`].
    pub(crate) is_exact: bool,
    /// The rule is exact and this node is a member, so the leader has its buckets.
    pub(crate) is_remote: bool,
    /// See [`Self::is_per_node`].
    pub(crate) is_per_node: bool,
    /// See [`Self::evicts`].
    pub(crate) evicts: bool,
    /// Whether it matches only the keys that its selectors list.
    pub(super) lists_keys: bool,
    pub(crate) lockout: Option<Box<Lockout>>,
    /// See [`Self::counted_event`].
    pub(crate) count: Option<Arc<CompiledCount>>,
    /// See [`Self::overdraft`].
    pub(super) overdraft: Option<Arc<Overdraft>>,
    /// Whether its limit has a table, whose `deny` applies in the overrides too.
    pub(crate) denies_in_overrides: bool,
    /// Every request that the rule matches goes to one of its buckets.
    pub(crate) always_counts: bool,
    /// Nothing but the bucket on this node decides a check.
    pub(crate) suits_short_path: bool,
    /// The owner of the buckets that no table lists. It is set when the plan becomes active.
    pub(crate) owner: BucketOwner,
    /// The [`unit_id`] of `unit`.
    pub(crate) unit_id: u64,
    /// The cost of a request that names no costs.
    pub(super) default_cost: u64,
}

impl Rule {
    /// Compiles `limit`, or its override if `at` names one.
    pub(super) fn new(
        at: RuleAt,
        limit: &Limit,
        name: String,
        mut template: KeyTemplate,
        mut allowance: Allowance,
    ) -> Self {
        let over = at.override_index.map(|index| &limit.overrides[index]);
        let quota = over.map_or(&limit.quota, |it| &it.quota);
        let original_name = over.and_then(|it| it.original_name.as_deref());
        let override_name = original_name.or(name.get(limit.name.len() + 1..)).unwrap_or_default();
        template.set_ipv4_prefix(limit.ipv4_prefix);
        allowance.set_leeway(limit.leeway(at.override_index));
        let has_slots = matches!(quota, Quota::Concurrency { .. });
        let id = RuleIdentity::new(limit, override_name, quota).id();
        Self {
            id,
            unique_id: id,
            name,
            original_name: original_name.map(Into::into),
            neutral_name: at.override_index.and_then(|index| neutral_name(limit, index)),
            name_at: 0,
            rule_number: 0,
            counters: None,
            denial_tables: Box::default(),
            generations: RuleGenerations::default(),
            at,
            quota: quota.clone(),
            allowance,
            fixed: None,
            named_plans: None,
            of_plan: None,
            has_named_plans: false,
            customers: None,
            unlisted: limit.unlisted.clone().filter(|_| over.is_none()),
            template,
            unit: limit.unit.clone(),
            missing: limit.missing,
            shadow: limit.shadow,
            has_headers: limit.has_headers,
            when_isolated: limit.when_isolated,
            on_expiry: limit.on_expiry,
            is_exact: limit.is_exact,
            is_remote: false,
            is_per_node: limit.is_per_node,
            evicts: limit.evicts(),
            lists_keys: !limit.selector.keys.is_empty()
                || over.is_some_and(|it| !it.selector.keys.is_empty()),
            lockout: limit.lockout.clone().map(Box::new),
            count: None,
            overdraft: limit.overdraft.clone(),
            denies_in_overrides: false,
            always_counts: false,
            suits_short_path: false,
            owner: BucketOwner::Limit(0),
            unit_id: unit_id(limit.unit.as_bytes()),
            default_cost: u64::from(limit.unit == DEFAULT_UNIT && !has_slots),
        }
    }

    /// Sums up the settings that every check asks for, once they are final.
    pub(super) fn summarise(&mut self) {
        let yields_to_table = self.denies_in_overrides && self.at.override_index.is_some();
        self.always_counts = !yields_to_table
            && !self.has_named_plans
            && !matches!(self.allowance, Allowance::Deny { .. } | Allowance::Unlimited);
        self.suits_short_path =
            !self.is_remote && !self.is_queue() && self.lockout.is_none() && self.fixed.is_none();
    }

    /// `name` of a limit, `name/override` of an override.
    ///
    /// An override without a name is named after its conditions, which may be secrets. Show
    /// [`Self::label`] to anybody but an operator.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns [`crate::Override::original_name`]. It may contain keys.
    #[doc(hidden)]
    pub fn original_name(&self) -> Option<&str> {
        self.original_name.as_deref()
    }

    /// Returns the name of the limit, also for one of its overrides.
    pub fn limit_name(&self) -> &str {
        self.name.split_once('/').map_or(&self.name, |(limit, _)| limit)
    }

    /// Returns the name in answers, metrics and logs. An override without a name has its position
    /// in the limit, as in `per-key/~2`.
    pub fn label(&self) -> &str {
        self.neutral_name.as_deref().unwrap_or(&self.name)
    }

    /// Returns whether `name` is the rule's [name](Self::name) or its [label](Self::label).
    pub fn is_called(&self, name: &str) -> bool {
        name == self.name || name == self.label()
    }

    /// Returns the number by which buckets, usage and peers refer to the rule. It is stable across
    /// reloads that keep the rule.
    pub fn rule_number(&self) -> u16 {
        self.rule_number
    }

    /// Returns the rule's position in the compiled list.
    pub fn at(&self) -> RuleAt {
        self.at
    }

    /// Returns how much the rule admits.
    pub fn quota(&self) -> &Quota {
        &self.quota
    }

    /// Returns how much the rule admits for a key that no table lists.
    pub fn unlisted_quota(&self) -> &Quota {
        self.unlisted.as_ref().unwrap_or(&self.quota)
    }

    /// Whether the bucket `hash` has no row in a limit that counts only listed keys.
    pub(crate) fn leaves_out(&self, hash: u64) -> bool {
        self.unlisted.is_some() && self.customer_plan(hash).is_none()
    }

    /// Returns the rule's identity. It is equal on all nodes that configure the same name, key,
    /// counting and matching, regardless of the rate. Each plan that checks name has its own.
    #[expect(clippy::misnamed_getters, reason = "the field `id` is only for hashing")]
    pub fn id(&self) -> u64 {
        self.unique_id
    }

    /// Returns the bucket parameters, or `None` if the rule counts nothing or is the per-request
    /// limit. With a table, they are those with the largest capacity.
    pub fn tick_parameters(&self) -> Option<TickParameters> {
        self.widest().map(Parameters::tick_parameters)
    }

    /// Returns the parameters of the keys that the rule's table does not list, if it has a table.
    #[doc(hidden)]
    pub fn unlisted_tick_parameters(&self) -> Option<TickParameters> {
        self.customers.as_ref()?;
        self.parameters().map(Parameters::tick_parameters)
    }

    /// Returns since when the rule has been as it is, unless the members replicate no usage of it.
    #[doc(hidden)]
    pub fn generations(&self) -> Option<RuleGenerations> {
        let has_buckets = self.parameters().is_some() || self.is_carried();
        (has_buckets && self.is_replicated()).then_some(self.generations)
    }

    /// Returns the rule's table, if it has one.
    pub fn customers(&self) -> Option<&CustomerTable> {
        self.customers.as_ref().map(|it| &it.table)
    }

    /// Returns a digest of the keys and plans in the rule's table, once the plan is active.
    ///
    /// It does not depend on the order of the rows. It is keyed with the limiter's secret, so it
    /// reveals no key, and only limiters with the same secret can compare it.
    pub fn customers_digest(&self) -> Option<u64> {
        self.customers.as_ref()?.digest
    }

    /// Returns the plan of the bucket `hash`, if the rule is active and its table lists the key.
    pub fn customer_plan(&self, hash: u64) -> Option<&CustomerPlan> {
        self.customers.as_ref()?.plan(hash)
    }

    /// Returns whether one value, such as `{key}` or `{tenant}`, selects the bucket.
    pub fn is_by_single_key(&self) -> bool {
        self.template.single_source().is_some() && !self.is_carried()
    }

    /// Returns the fields of the key that some endpoint of the rule fills.
    #[doc(hidden)]
    pub fn path_fields(&self) -> impl Iterator<Item = &str> {
        self.template.path_fields()
    }

    /// Returns the value that the path of `request` has for one of the [`Self::path_fields`].
    #[doc(hidden)]
    pub fn value_in_path(&self, field: &str, request: &Request<'_>) -> Option<Vec<u8>> {
        self.template.value_in_path(field, request)
    }

    /// Returns the key template with the values of `request`, for a person to read.
    #[doc(hidden)]
    pub fn key_text(&self, request: &Request<'_>) -> Vec<u8> {
        self.template.fill(request, |_, value| value.into()).bytes.into_owned()
    }

    /// Returns whether the values that its key reads from a forwarded request's path keep their case.
    #[doc(hidden)]
    pub fn has_case_sensitive_paths(&self) -> bool {
        self.template.has_case_sensitive_paths
    }

    /// Returns the fields of the key that the path of `request` fills, each with its value.
    #[doc(hidden)]
    pub fn values_in_path(&self, request: &Request<'_>) -> Vec<(String, Vec<u8>)> {
        let value_of = |name: &str| {
            let value = self.template.value(&KeySource::Attribute(name.to_owned()), request)?;
            Some((name.to_owned(), value.as_slice().to_vec()))
        };
        self.template.path_fields().filter_map(value_of).collect()
    }

    /// Returns the bits of an IPv4 address that form its key. See [`Limit::with_ipv4_prefix`].
    pub fn ipv4_prefix(&self) -> u8 {
        self.template.prefixes().v4
    }

    /// Returns how many checks passed, and left the key above [`crate::internals::NEAR_LIMIT_PERCENT`].
    pub fn near_limit_count(&self) -> u64 {
        self.counters.as_ref().map_or(0, |it| it.near_limit())
    }

    /// Returns whether this is a concurrency limit.
    pub fn has_slots(&self) -> bool {
        matches!(self.quota, Quota::Concurrency { .. })
    }

    /// The lease, if this is a concurrency limit that is enforced.
    pub(crate) fn enforced_lease_ns(&self) -> Option<u64> {
        match self.quota {
            Quota::Concurrency { lease_ns, .. } if !self.shadow => Some(lease_ns),
            _ => None,
        }
    }

    /// Returns what the rule does with the estimate of a reservation that expires.
    pub fn on_expiry(&self) -> OnExpiry {
        self.on_expiry
    }

    /// Returns whether the rule belongs to an exact limit. See [`Limit::with_exact`].
    pub fn is_exact(&self) -> bool {
        self.is_exact
    }

    /// Returns whether the rule's limit evicts. See [`Limit::with_eviction`].
    pub fn evicts(&self) -> bool {
        self.evicts
    }

    /// Returns the lockout of the rule's limit. See [`Limit::with_lockout`].
    pub fn lockout(&self) -> Option<&Lockout> {
        self.lockout.as_deref()
    }

    /// Returns how many of the rule's buckets were evicted while they had usage.
    pub fn evicted_count(&self) -> u64 {
        self.counters.as_ref().map_or(0, |it| it.evicted())
    }

    /// Returns when the rule last denied a check with [`crate::Reason::Share`], if it ever has.
    pub fn share_denied_at_ns(&self) -> Option<u64> {
        self.counters.as_ref()?.share_denied_ns()
    }

    /// Returns how many checks the rule has skipped, because they lacked a value of its key.
    #[doc(hidden)]
    pub fn skipped_count(&self) -> u64 {
        self.counters.as_ref().map_or(0, |it| it.skipped())
    }

    /// Returns the name of the value that even the most complete of those checks lacked.
    #[doc(hidden)]
    pub fn lacking_field(&self) -> Option<&str> {
        let counters = self.counters.as_ref().filter(|it| it.skipped() > 0)?;
        // A forwarded request that has all attributes can still lack the key.
        Some(self.template.attributes().nth(counters.leading_attributes()).unwrap_or(KEY_FIELD))
    }

    /// Lets [`Self::lacking_field`] judge only the checks from now on.
    #[doc(hidden)]
    pub fn forget_lacking_field(&self) {
        self.counters.iter().for_each(|it| it.forget_leading_attributes());
    }

    /// Counts that the rule skips `request`, if that is a check.
    #[cold]
    pub(crate) fn count_skip(&self, request: &Request<'_>) {
        if request.op == Op::Check {
            let is_sent = |name: &&str| self.template.finds(name, request);
            self.counters().add_skip(self.template.attributes().take_while(is_sent).count());
        }
    }

    /// Whether the limit evicts, and no list protects the bucket `hash`.
    pub(crate) fn may_evict(&self, hash: u64) -> bool {
        self.evicts && self.owner_of(hash) != BucketOwner::Listed
    }

    /// The owner of the bucket `hash`.
    #[inline]
    pub(crate) fn owner_of(&self, hash: u64) -> BucketOwner {
        let is_listed = !self.shadow && self.customer_plan(hash).is_some();
        if is_listed { BucketOwner::Listed } else { self.owner }
    }

    /// Returns whether an overloaded cluster counts the rule by sampling: it is a bucket with `when_late`
    /// that refills within a minute, and has neither a queue nor `count`. Keys with their own quota always
    /// count exactly.
    pub fn can_be_sampled(&self) -> bool {
        self.parameters().is_some_and(Parameters::holds_back_tallies)
            && !self.is_queue()
            && self.count.is_none()
            && self.unlisted.is_none()
    }

    /// Returns the most units of debt that so many `members` tolerate while they sample the rule.
    pub fn tolerated_debt_max(&self, members: usize) -> u64 {
        let sampled = self.parameters().filter(|_| self.can_be_sampled());
        sampled.map_or(0, |it| it.tolerated_debt_max(members))
    }

    /// Returns the most units that a new key gets without a bucket on average, while an overloaded cluster
    /// counts the rule by sample and hold. That is 0 unless the rule may lose usage, and has neither a
    /// lockout nor `count`.
    pub fn uncounted_units_max(&self) -> u64 {
        let is_exempt = !self.evicts
            || self.lists_keys
            || self.lockout.is_some()
            || self.count.is_some()
            || self.unlisted.is_some()
            || self.is_queue()
            || self.has_slots()
            || self.is_exact
            || self.is_per_node;
        self.parameters().filter(|_| !is_exempt).map_or(0, |it| it.hold_weight_max() - 1)
    }

    /// Tells the rule's own parameters how an overload counts them. It must have its number.
    pub(super) fn choose_sampling(&mut self) {
        let sampled_as = if self.is_listed_plan() || self.fixed.is_some() {
            SampledAs::Never
        } else if self.can_be_sampled() {
            SampledAs::Level(self.rule_number)
        } else if self.uncounted_units_max() > 0 {
            if self.of_plan.is_some() { SampledAs::HeldOnPlan } else { SampledAs::Held }
        } else {
            SampledAs::Never
        };
        if let Allowance::Counted(parameters) = &mut self.allowance {
            parameters.sampled_as = sampled_as;
        }
    }

    /// Whether admitted requests get a delay.
    pub(crate) fn is_queue(&self) -> bool {
        matches!(self.quota, Quota::LeakyBucket { queue: true, .. })
    }

    /// Returns whether this is the per-request limit ([`crate::internals::CARRIED`]).
    pub fn is_carried(&self) -> bool {
        matches!(self.allowance, Allowance::PerRequest)
    }

    /// Returns how long a spent bucket takes to become full, in nanoseconds, or 0 without a bucket.
    /// With a table, this is the longest such time.
    pub fn refill_ns(&self) -> u64 {
        self.all_parameters().map(|it| it.refill_ns(it.capacity())).max().unwrap_or(0)
    }

    /// `None` if the rule counts nothing or is the per-request limit.
    pub(crate) fn parameters(&self) -> Option<&Parameters> {
        self.allowance.parameters()
    }

    /// The cost of `request` in this rule's unit. Only a reservation takes a slot, so the cost in a
    /// concurrency limit is 0.
    #[inline]
    pub(crate) fn cost_of(&self, request: &Request<'_>) -> u64 {
        if request.costs.is_empty() || self.has_slots() {
            self.default_cost
        } else {
            request.cost_in(&self.unit)
        }
    }

    #[inline]
    pub(crate) fn counters(&self) -> &RuleCounters {
        self.counters.as_ref().expect("an active rule has counters")
    }
}
