//! Translates a peer's rule numbers and ticks to this node's.

use std::sync::Arc;

use compact::{SortedMap, SortedSet};
use limiter::Plan;
use limiter::internals::{
    BucketId, Delta, RuleGenerations, SnapshotEntry, TickParameters, limit_part,
};
use wire::peer::{LIMITS_MAX, LimitParameters};

/// The rule number of a limit that a reload removed.
const VACANT: LimitParameters = LimitParameters { id: 0, burst: 0, per_ns: 0, per_unit: 0 };

/// The per-request limit. Each bucket's parameters precede its usage, so ticks need no conversion.
const PER_REQUEST: LimitParameters = LimitParameters { id: 0, burst: 0, per_ns: 0, per_unit: 1 };

/// Marks an entry that has the digest of a limit's table in place of its burst. Such entries follow
/// the rules.
const CUSTOMERS: LimitParameters = LimitParameters { id: 0, burst: 0, per_ns: 1, per_unit: 0 };

fn is_customers(entry: &LimitParameters) -> bool {
    (entry.per_ns, entry.per_unit) == (CUSTOMERS.per_ns, CUSTOMERS.per_unit)
}

/// The digests of the tables in `limits`, by the identity of their limit.
fn customer_digests(limits: &[LimitParameters]) -> SortedMap<u64, u64> {
    limits.iter().filter(|it| is_customers(it)).map(|it| (it.id, it.burst)).collect()
}

/// The identity of a second digest for the limit `id`: that of the parameters of its unlisted keys.
/// The limit's own entry has those of its largest plan, and so can hide a new rate.
fn unlisted_id(id: u64) -> u64 {
    !id
}

fn unlisted_digest(parameters: TickParameters) -> u64 {
    const MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;
    let TickParameters { burst, per_ns, per_unit } = parameters;
    [burst, per_ns, per_unit].into_iter().fold(0, |sum, it| (sum ^ it).wrapping_mul(MULTIPLIER))
}

/// This node's limits, by rule number.
#[derive(Clone, Debug, Default)]
pub(super) struct OwnLimits {
    pub(super) parameters: Vec<LimitParameters>,
    pub(super) names: Vec<String>,
    by_id: SortedMap<u64, u16>,
    /// The limits, by what their ids have in common with those of their plans.
    by_limit_part: SortedMap<u64, u16>,
    /// The plan, if its checks name plans. Its tables say where the buckets of a lacking one belong.
    plan: Option<Arc<Plan>>,
    /// The rule of each plan that checks name, with that of its limit.
    plans: Vec<(u16, u16)>,
    /// The rules whose usage the members replicate.
    pub(super) replicated: SortedMap<u16, RuleGenerations>,
    /// See [`customer_digests`].
    digests: SortedMap<u64, u64>,
}

impl OwnLimits {
    pub(super) fn of(plan: &Arc<Plan>) -> Self {
        let named = (!plan.plan_rules().is_empty()).then(|| Arc::clone(plan));
        let mut own = Self { plan: named, ..Self::default() };
        for rule in plan.all_rules() {
            let rule_number = usize::from(rule.rule_number());
            if own.parameters.len() <= rule_number {
                own.parameters.resize(rule_number + 1, VACANT);
                own.names.resize(rule_number + 1, String::new());
            }
            let id = rule.id();
            // A rule without buckets is sent with zeros, and so is one whose buckets no peer shares.
            let TickParameters { burst, per_ns, per_unit } =
                rule.tick_parameters().filter(|_| !rule.is_per_node()).unwrap_or_default();
            own.parameters[rule_number] = match rule.is_carried() {
                true => LimitParameters { id, ..PER_REQUEST },
                false => LimitParameters { id, burst, per_ns, per_unit },
            };
            own.names[rule_number] = rule.label().to_owned();
            own.by_id.insert(id, rule.rule_number());
            if rule.named_plan().is_some() {
                own.plans.push((rule.rule_number(), rule.limit_number()));
            } else {
                own.by_limit_part.insert(limit_part(id), rule.rule_number());
            }
            own.replicated.extend(rule.generations().map(|it| (rule.rule_number(), it)));
            own.digests.extend(rule.customers_digest().map(|digest| (id, digest)));
            if let Some(parameters) = rule.unlisted_tick_parameters() {
                own.digests.insert(unlisted_id(id), unlisted_digest(parameters));
            }
        }
        // Without room for a digest, the nodes treat their tables as different.
        let digests = own.digests.iter().take(LIMITS_MAX.saturating_sub(own.parameters.len()));
        own.parameters.extend(digests.map(|(&id, &burst)| LimitParameters {
            id,
            burst,
            ..CUSTOMERS
        }));
        own
    }

    /// The number of the bare plan rule of the limit or override `rule_number`, if it has one.
    fn bare_plan(&self, rule_number: u16) -> Option<u16> {
        let plan = self.plan.as_ref()?;
        let limit = plan.rule(rule_number).filter(|it| it.has_named_plans())?;
        Some(plan.bare_plan(limit).rule_number())
    }

    /// Whether a peer's `digests` give some key of the limit `id` another quota.
    fn has_other_customers(&self, id: u64, digests: &SortedMap<u64, u64>) -> bool {
        // A peer whose limit counts no unlisted key sends no second digest.
        let unlisted = digests.get(&unlisted_id(id));
        digests.get(&id) != self.digests.get(&id)
            || (unlisted.is_some() && unlisted != self.digests.get(&unlisted_id(id)))
    }

    /// Returns what has become of the `earlier` limits, in any number of reloads.
    pub(super) fn since(&self, earlier: &Self) -> ReloadedRules {
        let known = earlier.replicated.values().map(|it| it.changed).max().unwrap_or(0);
        let mut reloaded = ReloadedRules::default();
        for (&rule_number, generations) in &self.replicated {
            if generations.gained > known {
                reloaded.gained.insert(rule_number);
            } else if generations.changed > known {
                reloaded.changed.insert(rule_number);
            }
        }
        reloaded
    }
}

/// The replicated rules that reloads have affected.
#[derive(Debug, Default)]
pub(crate) struct ReloadedRules {
    /// Those that are new, or have returned.
    pub(crate) gained: SortedSet<u16>,
    /// Those that have kept their usage under other quotas.
    pub(crate) changed: SortedSet<u16>,
}

/// The translation for one peer. Its methods return `None` for a limit that has no buckets here.
#[derive(Clone, Debug, Default)]
pub(crate) struct RuleMap {
    /// Indexed by the peer's rule number.
    rule_numbers: Vec<Option<LocalRule>>,
    /// See [`OwnLimits::plan`].
    plan: Option<Arc<Plan>>,
    /// The names of the limits whose parameters differ on the peer.
    pub(crate) differing_limits: Vec<String>,
    /// The peer's parameters for those limits, with the local rule numbers.
    pub(super) differing: Vec<(u16, TickParameters)>,
    /// The names of this node's limits that the peer lacks.
    pub(crate) unknown_there: Vec<String>,
    /// The number of the peer's limits that this node lacks.
    pub(crate) unknown_here: usize,
    /// The local rules whose usage the peer drops, because it has no buckets for them.
    pub(crate) unshared: SortedSet<u16>,
    /// The peer's rules that have buckets only there, by its rule numbers. They may be retired here.
    only_there: SortedMap<u16, LimitParameters>,
}

#[derive(Clone, Copy, Debug)]
struct LocalRule {
    rule_number: u16,
    /// The nonzero ticks per unit on the peer and here, if any parameter differs.
    scale: Option<(u64, u64)>,
    /// For a plan that this node lacks, the scale of the limit's bare plan rule, which takes most of its buckets.
    bare_scale: Option<(u64, u64)>,
}

impl RuleMap {
    pub(super) fn new(own: &OwnLimits, limits: &[LimitParameters]) -> Self {
        let mut map = Self { rule_numbers: vec![None; limits.len()], ..Self::default() };
        map.plan.clone_from(&own.plan);
        let mut is_missing: Vec<_> = own.parameters.iter().map(|ours| *ours != VACANT).collect();
        map.unshared.extend(own.replicated.keys());
        let digests = customer_digests(limits);
        let entries = limits.iter().zip(&mut map.rule_numbers);
        for (theirs, local) in entries.filter(|(it, _)| **it != VACANT && !is_customers(it)) {
            // The usage of a plan that this node lacks counts under the limit's own quota.
            let of_limit = || own.by_limit_part.get(&limit_part(theirs.id));
            let Some(&rule_number) = own.by_id.get(&theirs.id).or_else(of_limit) else {
                map.unknown_here += 1;
                continue;
            };
            let ours = &own.parameters[usize::from(rule_number)];
            is_missing[usize::from(rule_number)] = false;
            let differs = ours != theirs || own.has_other_customers(ours.id, &digests);
            if differs {
                map.differing_limits.push(own.names[usize::from(rule_number)].clone());
            }
            // A limit without buckets on either side has no usage to translate.
            if ours.per_unit == 0 || theirs.per_unit == 0 {
                continue;
            }
            let LimitParameters { burst, per_ns, per_unit, .. } = *theirs;
            let scale = differs.then_some((per_unit, ours.per_unit));
            let bare = own.bare_plan(rule_number).filter(|_| ours.id != theirs.id);
            if scale.is_some() {
                let parameters = TickParameters { burst, per_ns, per_unit };
                map.differing
                    .extend(bare.into_iter().chain([rule_number]).map(|it| (it, parameters)));
            }
            let bare_scale = bare.map(|it| (per_unit, own.parameters[usize::from(it)].per_unit));
            *local = Some(LocalRule { rule_number, scale, bare_scale });
            map.unshared.remove(&rule_number);
        }
        for ((rule_number, theirs), local) in (0..=u16::MAX).zip(limits).zip(&map.rule_numbers) {
            if local.is_none() && theirs.per_unit > 0 {
                map.only_there.insert(rule_number, *theirs);
            }
        }
        map.add_lacking_plans(own, &mut is_missing);
        let missing = own.names.iter().zip(is_missing).filter(|(_, is_missing)| *is_missing);
        map.unknown_there = missing.map(|(name, _)| name.clone()).collect();
        map
    }

    /// Takes a plan that the peer lacks for a difference in its limit, unless that `is_missing` too.
    fn add_lacking_plans(&mut self, own: &OwnLimits, is_missing: &mut [bool]) {
        for &(plan, limit) in &own.plans {
            if std::mem::take(&mut is_missing[usize::from(plan)]) && !is_missing[usize::from(limit)]
            {
                let LimitParameters { burst, per_ns, per_unit, .. } =
                    own.parameters[usize::from(limit)];
                self.differing_limits.push(own.names[usize::from(limit)].clone());
                self.differing.extend(
                    (per_unit > 0).then_some((plan, TickParameters { burst, per_ns, per_unit })),
                );
            }
        }
        // A plan has the name of its limit.
        let mut named = SortedSet::new();
        self.differing_limits.retain(|name| named.insert(name.clone()));
    }

    /// Returns the local rule numbers of the limits that have buckets on both nodes.
    pub(crate) fn shared(&self) -> SortedSet<u16> {
        self.rule_numbers.iter().flatten().map(|local| local.rule_number).collect()
    }

    /// Returns the local rules for which the peer has other parameters or customers.
    pub(crate) fn differing_rules(&self) -> SortedSet<u16> {
        self.differing.iter().map(|(rule_number, _)| *rule_number).collect()
    }

    /// Returns the [shared](Self::shared) rules that do not differ.
    pub(crate) fn equal(&self) -> SortedSet<u16> {
        &self.shared() - &self.differing_rules()
    }

    /// Returns the usage that the peer's `entries` show in the rules that have buckets only there.
    pub(crate) fn usage_only_there(&self, entries: &[SnapshotEntry]) -> ForeignUsage {
        let mut units = SortedMap::<_, u64>::new();
        for entry in entries {
            let Some(rule) = self.only_there.get(&entry.bucket.rule_number) else { continue };
            let ticks = entry.missing.saturating_add(entry.unreplicated).max(0).unsigned_abs();
            let sum = units.entry(entry.bucket.hash).or_default();
            *sum = sum.saturating_add(ticks.div_ceil(rule.per_unit));
        }
        ForeignUsage { rules: self.only_there.values().map(|it| it.id).collect(), units }
    }

    pub(crate) fn rule_number(&self, theirs: u16) -> Option<u16> {
        self.rule_numbers.get(usize::from(theirs))?.map(|local| local.rule_number)
    }

    pub(crate) fn bucket(&self, bucket: BucketId) -> Option<BucketId> {
        self.lookup(bucket).map(|(bucket, _)| bucket)
    }

    /// Translates `delta`, and returns whether its limit has buckets here. Units mean the same at any
    /// rate. Levels do not, so differing parameters drop the level.
    #[inline]
    pub(crate) fn translate(&self, delta: &mut Delta) -> bool {
        let Some((bucket, scale)) = self.lookup(delta.bucket) else { return false };
        delta.bucket = bucket;
        if scale.is_some() {
            delta.level = None;
        }
        true
    }

    /// `has_own` reports whether a bucket has its own parameters, which are equal on all nodes.
    pub(super) fn snapshot_entry(
        &self,
        entry: SnapshotEntry,
        has_own: impl Fn(BucketId) -> bool,
    ) -> Option<SnapshotEntry> {
        let (bucket, scale) = self.lookup(entry.bucket)?;
        let scale = scale.filter(|_| !has_own(bucket));
        Some(SnapshotEntry {
            bucket,
            missing: rescale(entry.missing, scale),
            unreplicated: rescale(entry.unreplicated, scale),
            ..entry
        })
    }

    #[inline]
    fn lookup(&self, bucket: BucketId) -> Option<(BucketId, Option<(u64, u64)>)> {
        let LocalRule { rule_number, scale, bare_scale } =
            (*self.rule_numbers.get(usize::from(bucket.rule_number))?)?;
        if bare_scale.is_none() {
            return Some((BucketId { rule_number, ..bucket }, scale));
        }
        let plan = self.plan.as_ref()?;
        let stand_in = plan.stand_in(plan.rule(rule_number)?, bucket.hash).rule_number();
        let scale = if stand_in == rule_number { scale } else { bare_scale };
        Some((BucketId { rule_number: stand_in, ..bucket }, scale))
    }
}

/// What a peer's chunk shows of the rules that have no buckets here.
#[derive(Debug)]
pub(crate) struct ForeignUsage {
    /// The identities of those rules.
    rules: SortedSet<u64>,
    /// By the hash of the bucket.
    units: SortedMap<u64, u64>,
}

impl ForeignUsage {
    /// Returns the units in the bucket `hash`, if the peer has its `rule`.
    pub(crate) fn units_of(&self, rule: u64, hash: u64) -> Option<u64> {
        self.rules.contains(&rule).then(|| self.units.get(&hash).copied().unwrap_or(0))
    }
}

/// Converts a peer's ticks. It rounds up, because too much usage is the safe error, and saturates.
fn rescale(ticks: i64, scale: Option<(u64, u64)>) -> i64 {
    let Some((theirs, ours)) = scale else { return ticks };
    let scaled = i128::from(ticks) * i128::from(ours);
    let rounded_up = -(-scaled).div_euclid(i128::from(theirs));
    i64::try_from(rounded_up).unwrap_or(if ticks < 0 { i64::MIN } else { i64::MAX })
}

#[cfg(test)]
mod tests {
    use limiter::internals::When;
    use limiter::{Limit, Quota, Rate, Unmatched};

    use super::*;

    fn plan(limits: &[(&str, u64)]) -> OwnLimits {
        let limits = limits.iter().map(|(name, count)| {
            let rate = Rate { count: *count, period_ns: 60_000_000_000 };
            Limit::new(*name, Quota::TokenBucket { rate, burst: 10 })
        });
        OwnLimits::of(&Arc::new(Plan::compile(limits.collect(), Unmatched::Allow).unwrap()))
    }

    fn sum(rule_number: u16, ticks: i64) -> SnapshotEntry {
        let bucket = BucketId { rule_number, hash: 5 };
        SnapshotEntry {
            bucket,
            missing: ticks,
            unreplicated: ticks,
            others: 0,
            shift: 0,
            when: When::Untimed,
        }
    }

    #[test]
    fn the_same_limit_is_found_at_another_slot() {
        let (own, theirs) =
            (plan(&[("a", 60), ("b", 60)]), plan(&[("b", 60), ("a", 60), ("c", 60)]));
        let map = RuleMap::new(&own, &theirs.parameters);
        assert_eq!(map.snapshot_entry(sum(0, 9), |_| false), Some(sum(1, 9)));
        assert_eq!(map.snapshot_entry(sum(1, 9), |_| false), Some(sum(0, 9)));
        assert_eq!(map.snapshot_entry(sum(2, 9), |_| false), None);
        assert_eq!(map.snapshot_entry(sum(3, 9), |_| false), None);
        assert_eq!(
            (map.unknown_here, map.differing_limits.len(), map.unknown_there.len()),
            (1, 0, 0)
        );
    }

    #[test]
    fn ticks_of_other_parameters_are_converted_and_rounded_up() {
        // 60 in a minute: a unit is 1e9 ticks. 7 in a minute: a unit is 60e9 ticks.
        let (own, theirs) = (plan(&[("a", 7)]), plan(&[("a", 60)]));
        let map = RuleMap::new(&own, &theirs.parameters);
        assert_eq!(map.differing_limits, ["a"]);
        assert_eq!(
            map.snapshot_entry(sum(0, 2_000_000_000), |_| false),
            Some(sum(0, 120_000_000_000))
        );
        let back = RuleMap::new(&theirs, &own.parameters);
        assert_eq!(back.snapshot_entry(sum(0, 61), |_| false), Some(sum(0, 2)));
        assert_eq!(back.snapshot_entry(sum(0, -61), |_| false), Some(sum(0, -1)));
        // A key's own parameters are equal on both sides.
        assert_eq!(back.snapshot_entry(sum(0, 61), |_| true), Some(sum(0, 61)));
        let level = Some(7);
        let bucket = BucketId { rule_number: 0, hash: 1 };
        let delta = Delta {
            bucket,
            spent: 3,
            demand: 4,
            shift: 0,
            earmarked: None,
            level,
            when: When::Untimed,
        };
        let mut translated = delta;
        assert!(map.translate(&mut translated));
        assert_eq!(translated, Delta { level: None, ..delta });
    }

    #[test]
    fn a_limit_that_only_this_node_has_is_named() {
        let map = RuleMap::new(&plan(&[("a", 1), ("b", 1)]), &plan(&[("b", 1)]).parameters);
        assert_eq!(map.unknown_there, ["a"]);
    }
}
