//! Reads how much of a limit one key has used. It changes and counts nothing.

use std::sync::Arc;

use super::key_form::KeyForm;
use super::key_period::{ListedPeriod, PeriodUsage, past_omissions};
use crate::bucket::Allowance;
use crate::check::context::Stages;
use crate::counters::Omission;
use crate::handle::Limiter;
use crate::lockout::blocked_reading;
use crate::model::{BucketId, Quota, Request, Wait};
use crate::plan::{Listing, Plan, Rule};
use crate::state::{LimiterState, PinnedPlan};

/// The usage of one key in one limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyUsage<'p> {
    /// The limit, or its override that lists the key.
    pub limit_name: &'p str,
    /// The plan that the key's last check has named, or else that of its row in the limit's table.
    pub plan: Option<&'p str>,
    /// What decides the key's checks.
    pub standing: KeyStanding,
    /// The capacity, in units.
    pub limit: u64,
    /// The units that count against the capacity, rounded up. They exceed it in debt.
    pub used: u64,
    /// The whole units that a check would report as left.
    pub remaining: u64,
    /// The time until no usage counts any more.
    pub reset_after: Wait,
}

/// What a list of usage says of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyReport<'p> {
    /// How the key stands now.
    pub usage: KeyUsage<'p>,
    /// `None` means that its quota has no such period.
    pub period: Option<PeriodUsage>,
    /// Its periods under a former billing day or span, until the last of them ends. Only a list of previous
    /// periods has them, and not for an exact limit on a member.
    pub former: Vec<PeriodUsage>,
    /// Why this node may lack some of that usage, apart from missing members.
    pub omissions: Vec<Omission>,
}

impl KeyReport<'_> {
    /// Adds up two buckets of a key. The more used one says how the key stands.
    fn joined(self, other: Self) -> Self {
        let (mut sum, rest) =
            if other.usage.used > self.usage.used { (other, self) } else { (self, other) };
        sum.usage.used = sum.usage.used.saturating_add(rest.usage.used);
        if let Some((period, rest)) = sum.period.as_mut().zip(rest.period) {
            period.used = period.used.saturating_add(rest.used);
        }
        sum.former.extend(rest.former);
        rest.omissions.into_iter().for_each(|it| add_once(&mut sum.omissions, it));
        sum
    }
}

/// What decides the checks of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyStanding {
    /// Its bucket.
    Counted,
    /// Its plan, an override or the allow list admits everything.
    Unlimited,
    /// Its plan, an override or a ban denies everything.
    Denied,
}

/// Reads the usage of keys in one limit. See [`crate::Limiter::usage_reader`].
///
/// A reload waits for this handle, so keep it only for some thousand keys.
#[derive(Debug)]
pub struct UsageReader<'l> {
    state: &'l LimiterState,
    plan: PinnedPlan<'l>,
    /// The index of the rule.
    index: usize,
    form: KeyForm,
}

/// # Usage by key
impl Limiter {
    /// Returns the handle that reads the usage of keys in the limit or override `name`. `None` means
    /// that there is no such rule, or that it is the per-request limit.
    #[doc(hidden)]
    pub fn usage_reader(&self, name: &str) -> Option<UsageReader<'_>> {
        let plan = self.state.pin();
        let is_named = |rule: &Rule| rule.is_called(name) && !rule.is_carried();
        let index = plan.rules().iter().position(is_named)?;
        let template = &plan.rules()[index].template;
        let form = KeyForm::new(&template.to_text(), template.prefixes());
        Some(UsageReader { state: &self.state, plan, index, form })
    }
}

impl UsageReader<'_> {
    /// The active plan.
    pub fn plan(&self) -> &Arc<Plan> {
        &(*self.plan).plan
    }

    /// The limit or override.
    pub fn rule(&self) -> &Rule {
        &self.plan.rules()[self.index]
    }

    /// The form of its keys.
    pub fn form(&self) -> &KeyForm {
        &self.form
    }

    /// The overrides of the limit in which a key can have further usage.
    pub fn left_out(&self) -> impl Iterator<Item = &Rule> {
        let is_limit = self.rule().at.override_index.is_none();
        let later = self.plan.rules()[self.index + 1..].iter();
        let overrides = later.take_while(move |it| is_limit && it.at.override_index.is_some());
        overrides.filter(|it| it.parameters().is_some() && !self.plan.only_lists_keys(it))
    }

    /// Returns the usage at `now_ns` of `key`, which is the value of the limit's one `{name}`.
    pub fn read(&self, now_ns: u64, key: &[u8]) -> KeyUsage<'_> {
        debug_assert!(self.rule().is_by_single_key(), "one value selects no bucket");
        self.report(now_ns, &self.rule().template.request_of(key), ListedPeriod::Current).usage
    }

    /// Returns the usage at `now_ns` of the key in `request`, which comes from the [form](Self::form).
    pub fn report(
        &self,
        now_ns: u64,
        request: &Request<'_>,
        period: ListedPeriod,
    ) -> KeyReport<'_> {
        let (rule, hash) = self.find(request);
        let mut report = self.read_bucket(now_ns, (rule, hash), period);
        for hash in self.state.hasher.hash_spellings(rule.id, &rule.template, request) {
            report = report.joined(self.read_bucket(now_ns, (rule, hash), period));
        }
        if let Some(standing) = self.listed(now_ns, request) {
            report.usage.standing = standing;
            if standing == KeyStanding::Unlimited && report.period.is_some() {
                add_once(&mut report.omissions, Omission::Exempt);
            }
        }
        report
    }

    /// Starts loading what a [report](Self::report) on `request` reads. In a large table, waiting for
    /// that memory is a third of the time of a list.
    pub fn prefetch(&self, request: &Request<'_>) {
        let rule = self.rule();
        if let Ok((hash, _)) = self.state.hasher.hash(rule.id, &rule.template, request) {
            self.state.store.prefetch_in(rule, hash);
        }
    }

    /// Returns the bucket of `key`, which is the value of the limit's one `{name}`.
    pub fn bucket(&self, key: &[u8]) -> BucketId {
        let (rule, hash) = self.find(&self.rule().template.request_of(key));
        BucketId { rule_number: rule.rule_number, hash }
    }

    /// Returns the buckets of the key in `request`: its own, and those of its spellings in a path.
    /// Exact ones must be [refreshed](crate::Limiter::ask_leader) before they are read.
    pub fn buckets_of(&self, request: &Request<'_>) -> impl Iterator<Item = BucketId> + use<> {
        let (rule, hash) = self.find(request);
        let of_segments = self.state.hasher.hash_spellings(rule.id, &rule.template, request);
        let rule_number = rule.rule_number;
        std::iter::once(hash).chain(of_segments).map(move |hash| BucketId { rule_number, hash })
    }

    fn find(&self, request: &Request<'_>) -> (&Rule, u64) {
        let rule = self.plan.rule_of_key(self.rule(), request);
        let stages = Stages { state: self.state, plan: &self.plan, now_ns: 0 };
        // Only its bucket says whether a key without a row is a customer.
        let is_stranger =
            |(limit, hash): &(&Rule, u64)| stages.last_plan(limit, *hash).named_plan().is_none();
        if let Some(row) = stages.suspension(rule, request).filter(is_stranger) {
            return row;
        }
        let hashed = self.state.hasher.hash(rule.id, &rule.template, request);
        (rule, hashed.expect("the request has every part of the key").0)
    }

    fn read_bucket<'p>(
        &'p self,
        now_ns: u64,
        (rule, hash): (&'p Rule, u64),
        period: ListedPeriod,
    ) -> KeyReport<'p> {
        let rule = Stages { state: self.state, plan: &self.plan, now_ns }.last_plan(rule, hash);
        let mut usage = KeyUsage {
            limit_name: rule.name(),
            plan: rule
                .named_plan()
                .or(rule.customer_plan(hash))
                .and_then(|plan| plan.name.as_deref()),
            standing: match rule.quota {
                Quota::Unlimited => KeyStanding::Unlimited,
                _ => KeyStanding::Denied,
            },
            limit: 0,
            used: 0,
            remaining: 0,
            reset_after: Wait::ZERO,
        };
        let mut shard = self.plan.lock(now_ns, hash);
        let mut bucket = shard.copy(BucketId { rule_number: rule.rule_number, hash });
        let state = match bucket.parameters().filter(|_| rule.is_remote) {
            Some(parameters) => {
                let spent = self.state.uplink.mirror.read(hash, parameters, shard.now, true);
                bucket.record.usage.spent = spent;
                shard.local_state(&bucket)
            }
            None => shard.state(&mut bucket),
        };
        let Some(state) = state else {
            return KeyReport { usage, period: None, former: Vec::new(), omissions: Vec::new() };
        };
        usage.standing = match bucket.record.own.as_deref().unwrap_or(rule.allowance_of(hash)) {
            Allowance::Deny { .. } => KeyStanding::Denied,
            Allowance::Unlimited => KeyStanding::Unlimited,
            Allowance::Counted(_) | Allowance::PerRequest => KeyStanding::Counted,
        };
        let reading = match (!rule.is_remote).then(|| shard.advance(&mut bucket)).flatten() {
            Some(replicated) => replicated.read_after(&replicated.share(), 0, None),
            None => shard.local(&mut bucket).read(),
        };
        let reading = blocked_reading(reading, shard.lockout_standing(rule, hash).blocked_for);
        let parameters = bucket.parameters().expect("the bucket has a state");
        let limit = parameters.capacity();
        let used = i128::from(limit) - state.level.div_euclid(state.per_unit.into());
        let mut usage = KeyUsage {
            limit,
            used: u64::try_from(used.max(0)).unwrap_or(u64::MAX),
            remaining: reading.remaining,
            reset_after: reading.reset_after,
            ..usage
        };
        let former = match period {
            ListedPeriod::Current => Vec::new(),
            ListedPeriod::Previous => {
                let remembered = shard.published_remembered(bucket.id);
                PeriodUsage::former(&remembered, (rule, parameters), shard.now)
            }
        };
        let period = PeriodUsage::of(&bucket.record.usage, parameters, period, shard.now);
        let mut omissions = past_omissions((rule, hash), parameters, period, shard.now);
        // A sampled level is full again within a minute, so its past does not matter.
        if shard.sampling(parameters).debt > 0 {
            add_once(&mut omissions, Omission::Flood);
        }
        // The leader stores no plan. If the limit itself counts nothing, only a named plan can have spent this.
        let has_unknown_plan = rule.is_remote
            && rule.has_named_plans()
            && rule.leaves_out(hash)
            && bucket.record.own.is_none()
            && (usage.used > 0 || period.is_some_and(|it| it.used > 0));
        if has_unknown_plan {
            usage.standing = KeyStanding::Counted;
        }
        let is_exempt = usage.standing == KeyStanding::Unlimited
            && (bucket.record.own.is_some() || rule.leaves_out(hash));
        if is_exempt && period.is_some() {
            add_once(&mut omissions, Omission::Exempt);
        }
        KeyReport { usage, period, former, omissions }
    }

    fn listed(&self, now_ns: u64, request: &Request<'_>) -> Option<KeyStanding> {
        if !self.state.has_listings(&self.plan) {
            return None;
        }
        Some(match self.state.listing(now_ns, &self.plan, request).ok()?? {
            Listing::Allowed => KeyStanding::Unlimited,
            Listing::Banned(_) => KeyStanding::Denied,
        })
    }
}

fn add_once(omissions: &mut Vec<Omission>, omission: Omission) {
    if !omissions.contains(&omission) {
        omissions.push(omission);
    }
}
