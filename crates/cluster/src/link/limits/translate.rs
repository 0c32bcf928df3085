//! Translates a peer's slots and ticks to this node's.

use std::collections::{BTreeMap, BTreeSet};

use limiter::{Bucket, Delta, Numbers, Plan, Standing, Sum};
use wire::peer::LimitNumbers;

/// The slot of a limit that a reload removed.
const VACANT: LimitNumbers = LimitNumbers { id: 0, burst: 0, per_ns: 0, per_unit: 0 };

/// The per-request limit. Each bucket's parameters precede its usage, so ticks need no conversion.
const PER_REQUEST: LimitNumbers = LimitNumbers { id: 0, burst: 0, per_ns: 0, per_unit: 1 };

/// This node's limits, by slot.
#[derive(Clone, Debug)]
pub(super) struct OwnLimits {
    pub(super) parameters: Vec<LimitNumbers>,
    names: Vec<String>,
    by_id: BTreeMap<u64, u16>,
}

impl OwnLimits {
    pub(super) fn of(plan: &Plan) -> Self {
        let mut own = Self { parameters: Vec::new(), names: Vec::new(), by_id: BTreeMap::new() };
        for rule in plan.rules() {
            let slot = usize::from(rule.slot());
            if own.parameters.len() <= slot {
                own.parameters.resize(slot + 1, VACANT);
                own.names.resize(slot + 1, String::new());
            }
            let id = rule.id();
            // A rule without buckets is sent with zeros.
            let Numbers { burst, per_ns, per_unit } = rule.numbers().unwrap_or_default();
            own.parameters[slot] = match rule.is_carried() {
                true => LimitNumbers { id, ..PER_REQUEST },
                false => LimitNumbers { id, burst, per_ns, per_unit },
            };
            own.names[slot] = rule.name().to_owned();
            own.by_id.insert(id, rule.slot());
        }
        own
    }
}

/// The translation for one peer. Its methods return `None` for a limit that has no buckets here.
#[derive(Clone, Debug, Default)]
pub(crate) struct SlotMap {
    /// Indexed by the peer's slot.
    slots: Vec<Option<LocalSlot>>,
    /// The names of the limits whose parameters differ on the peer.
    pub(crate) drift: Vec<String>,
    /// The peer's parameters for those limits, with the local slots.
    pub(super) differing: Vec<(u16, Numbers)>,
    /// The names of this node's limits that the peer lacks.
    pub(crate) unknown_there: Vec<String>,
    /// The number of the peer's limits that this node lacks.
    pub(crate) unknown_here: usize,
}

#[derive(Clone, Copy, Debug)]
struct LocalSlot {
    slot: u16,
    /// The nonzero ticks per unit on the peer and here, if any parameter differs.
    scale: Option<(u64, u64)>,
}

impl SlotMap {
    pub(super) fn new(own: &OwnLimits, limits: &[LimitNumbers]) -> Self {
        let mut map = Self { slots: vec![None; limits.len()], ..Self::default() };
        let mut is_missing: Vec<_> = own.parameters.iter().map(|ours| *ours != VACANT).collect();
        for (theirs, local) in limits.iter().zip(&mut map.slots).filter(|(it, _)| **it != VACANT) {
            let Some(&slot) = own.by_id.get(&theirs.id) else {
                map.unknown_here += 1;
                continue;
            };
            let ours = &own.parameters[usize::from(slot)];
            is_missing[usize::from(slot)] = false;
            if ours != theirs {
                map.drift.push(own.names[usize::from(slot)].clone());
            }
            // A limit without buckets on either side has no usage to translate.
            if ours.per_unit == 0 || theirs.per_unit == 0 {
                continue;
            }
            let LimitNumbers { burst, per_ns, per_unit, .. } = *theirs;
            let scale = (ours != theirs).then_some((per_unit, ours.per_unit));
            if scale.is_some() {
                map.differing.push((slot, Numbers { burst, per_ns, per_unit }));
            }
            *local = Some(LocalSlot { slot, scale });
        }
        let missing = own.names.iter().zip(is_missing).filter(|(_, is_missing)| *is_missing);
        map.unknown_there = missing.map(|(name, _)| name.clone()).collect();
        map
    }

    /// Returns the local slots of the limits that have buckets on both nodes.
    pub(crate) fn shared(&self) -> BTreeSet<u16> {
        self.slots.iter().flatten().map(|local| local.slot).collect()
    }

    pub(crate) fn bucket(&self, bucket: Bucket) -> Option<Bucket> {
        self.lookup(bucket).map(|(bucket, _)| bucket)
    }

    /// Units mean the same at any rate. Levels do not, so differing parameters drop the level.
    pub(crate) fn delta(&self, delta: Delta) -> Option<Delta> {
        let (bucket, scale) = self.lookup(delta.bucket)?;
        Some(Delta { bucket, level: delta.level.filter(|_| scale.is_none()), ..delta })
    }

    /// `has_own` reports whether a bucket has its own parameters, which are equal on all nodes.
    pub(super) fn sum(&self, sum: Sum, has_own: impl Fn(Bucket) -> bool) -> Option<Sum> {
        let (bucket, scale) = self.lookup(sum.bucket)?;
        let scale = scale.filter(|_| !has_own(bucket));
        Some(Sum { bucket, ticks: rescale(sum.ticks, scale), when: sum.when })
    }

    /// See [`SlotMap::sum`] for `has_own`.
    pub(super) fn snapshot_entry(
        &self,
        entry: Standing,
        has_own: impl Fn(Bucket) -> bool,
    ) -> Option<Standing> {
        let (bucket, scale) = self.lookup(entry.bucket)?;
        let scale = scale.filter(|_| !has_own(bucket));
        Some(Standing {
            bucket,
            missing: rescale(entry.missing, scale),
            charge: rescale(entry.charge, scale),
            ..entry
        })
    }

    fn lookup(&self, bucket: Bucket) -> Option<(Bucket, Option<(u64, u64)>)> {
        let LocalSlot { slot, scale } = (*self.slots.get(usize::from(bucket.slot))?)?;
        Some((Bucket { slot, ..bucket }, scale))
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
    use limiter::{Limit, Quota, Rate, Unmatched, When};

    use super::*;

    fn plan(limits: &[(&str, u64)]) -> OwnLimits {
        let limits = limits.iter().map(|(name, count)| {
            let rate = Rate { count: *count, period_ns: 60_000_000_000 };
            Limit::new(*name, Quota::TokenBucket { rate, burst: 10 })
        });
        OwnLimits::of(&Plan::compile(limits.collect(), Unmatched::Allow).unwrap())
    }

    fn sum(slot: u16, ticks: i64) -> Sum {
        Sum { bucket: Bucket { slot, hash: 5 }, ticks, when: When::Untimed }
    }

    #[test]
    fn the_same_limit_is_found_at_another_slot() {
        let (own, theirs) =
            (plan(&[("a", 60), ("b", 60)]), plan(&[("b", 60), ("a", 60), ("c", 60)]));
        let map = SlotMap::new(&own, &theirs.parameters);
        assert_eq!(map.sum(sum(0, 9), |_| false), Some(sum(1, 9)));
        assert_eq!(map.sum(sum(1, 9), |_| false), Some(sum(0, 9)));
        assert_eq!(map.sum(sum(2, 9), |_| false), None);
        assert_eq!(map.sum(sum(3, 9), |_| false), None);
        assert_eq!((map.unknown_here, map.drift.len(), map.unknown_there.len()), (1, 0, 0));
    }

    #[test]
    fn ticks_of_other_parameters_are_converted_and_rounded_up() {
        // 60 in a minute: a unit is 1e9 ticks. 7 in a minute: a unit is 60e9 ticks.
        let (own, theirs) = (plan(&[("a", 7)]), plan(&[("a", 60)]));
        let map = SlotMap::new(&own, &theirs.parameters);
        assert_eq!(map.drift, ["a"]);
        assert_eq!(map.sum(sum(0, 2_000_000_000), |_| false), Some(sum(0, 120_000_000_000)));
        let back = SlotMap::new(&theirs, &own.parameters);
        assert_eq!(back.sum(sum(0, 61), |_| false), Some(sum(0, 2)));
        assert_eq!(back.sum(sum(0, -61), |_| false), Some(sum(0, -1)));
        // A key's own parameters are equal on both sides.
        assert_eq!(back.sum(sum(0, 61), |_| true), Some(sum(0, 61)));
        let level = Some(7);
        let bucket = Bucket { slot: 0, hash: 1 };
        let delta = Delta {
            bucket,
            spent: 3,
            demand: 4,
            shift: 0,
            reserved: None,
            level,
            when: When::Untimed,
        };
        assert_eq!(map.delta(delta), Some(Delta { level: None, ..delta }));
    }

    #[test]
    fn a_limit_that_only_this_node_has_is_named() {
        let map = SlotMap::new(&plan(&[("a", 1), ("b", 1)]), &plan(&[("b", 1)]).parameters);
        assert_eq!(map.unknown_there, ["a"]);
    }
}
