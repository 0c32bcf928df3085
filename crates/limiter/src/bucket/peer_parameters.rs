//! Tracks parameters that exceed a rule's own: those of a peer, and those that it had recently.
//!
//! A node clamps received usage to the most that a member can have spent. Nodes reload one by one,
//! so this bound must follow the largest parameters of any member.
//!
//! Old parameters count until a bucket would have refilled under them. Until then they bound the
//! debt that a reload does not cut, such as overshoot. Afterwards, the current parameters do.

use std::sync::atomic::{AtomicU64, Ordering};

use hashbrown::{HashMap, HashSet};
use parking_lot::Mutex;

use super::parameters::{Parameters, SYNC_INTERVAL_NS_MAX};
use crate::algorithm::Algorithm;
use crate::model::{RuleNumber, TickParameters};

const MS_NS: u128 = 1_000_000;

/// The most that one member can spend under some parameters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct UsageBound {
    /// The units that it can spend before its peers learn of them.
    units: u64,
    /// The time until the bucket has refilled.
    lasts_ns: u64,
}

impl UsageBound {
    fn max(self, other: Self) -> Self {
        let lasts_ns = self.lasts_ns.max(other.lasts_ns);
        Self { units: self.units.max(other.units), lasts_ns }
    }
}

#[derive(Clone, Copy, Debug)]
struct LargerEntry {
    bound: UsageBound,
    /// The expiry. `None` means that a peer still has these parameters.
    ends_ns: Option<u64>,
}

/// The larger parameters of all rules that have any.
#[derive(Debug)]
pub(crate) struct LargerParameters {
    rows: Mutex<HashMap<RuleNumber, LargerEntry>>,
    /// The earliest expiry.
    due_ns: AtomicU64,
}

impl Default for LargerParameters {
    fn default() -> Self {
        Self { rows: Mutex::default(), due_ns: AtomicU64::new(u64::MAX) }
    }
}

impl LargerParameters {
    /// Changes the rows, and updates the earliest expiry.
    fn change<R>(&self, act: impl FnOnce(&mut HashMap<RuleNumber, LargerEntry>) -> R) -> R {
        let mut rows = self.rows.lock();
        let result = act(&mut rows);
        let due_ns = rows.values().filter_map(|row| row.ends_ns).min();
        self.due_ns.store(due_ns.unwrap_or(u64::MAX), Ordering::Relaxed);
        result
    }

    /// Handles a reload, given each rule's old and new parameters. A lowered rule remembers the
    /// old.
    pub(crate) fn handle_reload<'p>(
        &self,
        now_ns: u64,
        rules: impl Iterator<Item = (RuleNumber, &'p Parameters, &'p Parameters)>,
    ) {
        self.change(|rows| {
            for (rule_number, old, new) in rules {
                let bound = old.bound();
                let is_lowered = bound.units > new.bound().units;
                new.larger.set(if is_lowered {
                    raise(rows, now_ns, rule_number, bound)
                } else {
                    old.larger.get()
                });
            }
        });
    }

    /// Handles the start or end of a key override that moves a bucket of `rule` from `old` to
    /// `new`.
    pub(crate) fn handle_override(
        &self,
        now_ns: u64,
        rule_number: RuleNumber,
        [rule, old, new]: [&Parameters; 3],
    ) {
        if old.bound() == new.bound() {
            // A reload compiles each override again.
            new.larger.set(old.larger.get().max(new.larger.get()));
        } else {
            let bound = old.bound().max(new.bound()).max(rule.bound());
            let units = self.change(|rows| raise(rows, now_ns, rule_number, bound));
            rule.larger.set(units);
            new.larger.set(units);
        }
    }

    /// Replaces the peers' parameters, given each rule's local and remote ones.
    pub(crate) fn handle_peers<'p>(
        &self,
        now_ns: u64,
        rules: impl Iterator<Item = (RuleNumber, &'p Parameters, TickParameters)>,
    ) {
        self.change(|rows| {
            for row in rows.values_mut() {
                row.ends_ns.get_or_insert(now_ns.saturating_add(row.bound.lasts_ns));
            }
            for (rule_number, local, theirs) in rules {
                let (own, mut bound) = (local.bound(), local.bound_of(theirs));
                // The bound rounds a slow refill down to nothing, but a faster one still admits more.
                let is_faster = local.level().is_some() && bound.lasts_ns < own.lasts_ns;
                bound.units += u64::from(is_faster && bound.units == own.units);
                if bound.units > own.units {
                    let row =
                        rows.entry(rule_number).or_insert(LargerEntry { bound, ends_ns: None });
                    *row = LargerEntry { bound: row.bound.max(bound), ends_ns: None };
                    local.larger.set(row.bound.units);
                }
            }
        });
    }

    /// Accepts that a peer spent `units` of one bucket, although `parameters` allow fewer.
    pub(super) fn handle_usage(
        &self,
        now_ns: u64,
        rule_number: RuleNumber,
        parameters: &Parameters,
        units: u64,
    ) {
        let bound = UsageBound { units, ..parameters.bound() };
        parameters.larger.set(self.change(|rows| raise(rows, now_ns, rule_number, bound)));
    }

    /// The time until the larger parameters of `rule_number` expire, if all peers give them up now.
    pub(super) fn left_ns(&self, now_ns: u64, rule_number: RuleNumber) -> Option<u64> {
        let LargerEntry { bound, ends_ns } = *self.rows.lock().get(&rule_number)?;
        Some(ends_ns.map_or(bound.lasts_ns, |ends_ns| ends_ns.saturating_sub(now_ns)))
    }

    /// Whether a linked peer has larger parameters in any rule.
    pub(crate) fn has_any_peer(&self) -> bool {
        self.rows.lock().values().any(|row| row.ends_ns.is_none())
    }

    /// How long usage lasts under the larger parameters of `rule_number`, if a linked peer has them.
    pub(crate) fn lasts_at_peer_ns(&self, rule_number: RuleNumber) -> Option<u64> {
        let row = *self.rows.lock().get(&rule_number)?;
        row.ends_ns.is_none().then_some(row.bound.lasts_ns)
    }

    pub(crate) fn is_due(&self, now_ns: u64) -> bool {
        self.due_ns.load(Ordering::Relaxed) <= now_ns
    }

    /// Removes the expired parameters and returns their rule numbers. While members are missing it
    /// extends them instead.
    pub(crate) fn expire(&self, now_ns: u64, is_whole: bool) -> HashSet<RuleNumber> {
        self.change(|rows| {
            let is_expired =
                |row: &LargerEntry| row.ends_ns.is_some_and(|ends_ns| ends_ns <= now_ns);
            for row in rows.values_mut().filter(|row| !is_whole && is_expired(row)) {
                row.ends_ns = Some(now_ns.saturating_add(row.bound.lasts_ns.max(1)));
            }
            rows.extract_if(|_, row| is_expired(row)).map(|(rule_number, _)| rule_number).collect()
        })
    }

    /// Forgets removed rules.
    pub(crate) fn forget(&self, rule_numbers: impl Iterator<Item = RuleNumber>) {
        self.change(|rows| {
            for rule_number in rule_numbers {
                rows.remove(&rule_number);
            }
        });
    }
}

/// Raises the bound of `rule_number` to at least `bound`, and restarts its expiry. Returns the
/// bound in units.
fn raise(
    rows: &mut HashMap<RuleNumber, LargerEntry>,
    now_ns: u64,
    rule_number: RuleNumber,
    bound: UsageBound,
) -> u64 {
    let row = rows.entry(rule_number).or_insert(LargerEntry { bound, ends_ns: Some(now_ns) });
    row.bound = row.bound.max(bound);
    row.ends_ns = row.ends_ns.map(|_| now_ns.saturating_add(row.bound.lasts_ns));
    row.bound.units
}

impl Parameters {
    fn bound(&self) -> UsageBound {
        self.bound_of(self.tick_parameters())
    }

    /// The bound for a member that configures this rule with `numbers`.
    fn bound_of(&self, tick_parameters: TickParameters) -> UsageBound {
        let TickParameters { burst, per_ns, per_unit } = tick_parameters;
        let [burst_wide, per_ns, per_unit] = [burst, per_ns, per_unit].map(u128::from);
        let (refilled, lasts_ns) = match &self.algorithm {
            Algorithm::Level(_) => (
                u128::from(SYNC_INTERVAL_NS_MAX) * per_ns / per_unit.max(1),
                (burst_wide * per_unit).div_ceil(per_ns.max(1)),
            ),
            Algorithm::Count(counter) => {
                let length_ns = match per_ns {
                    // A calendar's windows are the same on every node.
                    0 => counter.rate().period_ns.into(),
                    length_ms => length_ms * MS_NS,
                };
                (burst_wide * u128::from(SYNC_INTERVAL_NS_MAX) / length_ns, 2 * length_ns)
            }
        };
        let narrow = |wide: u128| u64::try_from(wide).unwrap_or(u64::MAX);
        UsageBound { units: burst.saturating_add(narrow(refilled)), lasts_ns: narrow(lasts_ns) }
    }
}
