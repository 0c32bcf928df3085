//! Attacks: schedules that try to make a cluster overshoot, and a search for the most damaging
//! ones.
//!
//! An attack is one line of text, which is enough to reproduce the run.

mod climb;
pub mod finds;
mod mutate;
mod plan;
mod session;
mod text;

pub use climb::{ClimbResult, Effort, climb};
pub use plan::{Attack, AttackFault, LinkDelay, Move};
pub use session::AttackSearch;

use crate::record::{KeyOvershoot, RunRecord};
use crate::scenario::Scenario;
use crate::simulation::Simulation;

/// Whether an attack may inject faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Family {
    /// All nodes always reach each other. Links may have any delay.
    Undisturbed,
    /// The attack includes partitions, crashes, pauses or restarts.
    Disturbed,
}

impl Family {
    /// Both families.
    pub const ALL: [Self; 2] = [Self::Undisturbed, Self::Disturbed];

    /// The name on the command line.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Undisturbed => "undisturbed",
            Self::Disturbed => "disturbed",
        }
    }

    /// Parses the name of a family.
    pub fn from_word(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|family| family.as_str() == word)
    }
}

/// The size class of a burst, which selects the unit of the overshoot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum BurstScale {
    /// 100 units or more. The overshoot is a fraction of the burst.
    Large,
    /// Fewer than 100 units. The overshoot is in whole units.
    Small,
}

/// The smallest burst that is large.
const LARGE_UNITS: u64 = 100;
/// The largest burst that the search generates.
const LARGE_UNITS_MAX: u64 = 3_000;

impl BurstScale {
    /// Both scales.
    pub const ALL: [Self; 2] = [Self::Large, Self::Small];

    /// The scale of a burst.
    pub fn of(burst: u64) -> Self {
        if burst < LARGE_UNITS { Self::Small } else { Self::Large }
    }

    /// Clamps `burst` to this scale.
    fn fit(self, burst: u64) -> u64 {
        match self {
            Self::Large => burst.clamp(LARGE_UNITS, LARGE_UNITS_MAX),
            Self::Small => burst.clamp(1, LARGE_UNITS - 1),
        }
    }

    /// The name on the command line.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Large => "large",
            Self::Small => "small",
        }
    }

    /// Parses the name of a scale.
    pub fn from_word(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|scale| scale.as_str() == word)
    }
}

/// The kind of cluster and limit that an attack targets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AttackTarget {
    /// The cluster size.
    pub nodes: usize,
    /// Whether the attack may inject faults.
    pub family: Family,
    /// The size class of the burst.
    pub scale: BurstScale,
}

/// The result of an attack. Its overshoot leaves out the price of the limit's overdraft.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AttackDamage {
    /// The overshoot in thousandths of the burst, rounded up.
    pub permille: u64,
    /// The overshoot in units, rounded up.
    pub units: u64,
    /// The overshoot in millionths of a large burst, or in millionths of a unit for a small burst.
    /// A negative score is the smallest margin that remained, which guides the search towards an
    /// overshoot.
    pub score: i64,
    /// How often a peer became unreachable or reachable.
    pub changes: u64,
    /// The invariant violations.
    pub violations: Vec<String>,
}

impl AttackDamage {
    /// Measures the damage to the first limit of `scenario`.
    pub fn of(scenario: &Scenario, record: &RunRecord) -> Self {
        let of_first =
            record.overshoot.iter().zip(&scenario.keys).filter(|(_, limit)| **limit == 0);
        let overshoot = of_first
            .map(|(overshoot, _)| *overshoot)
            .max_by_key(score)
            .expect("the first limit has a key")
            .beyond(scenario.truth[0].price(scenario.nodes));
        let violations =
            record.violations.iter().map(|(at_ns, what)| format!("{at_ns} ns: {what}"));
        Self {
            permille: overshoot.permille(),
            units: overshoot.units(),
            score: score(&overshoot),
            changes: record.changes,
            violations: violations.collect(),
        }
    }

    /// The overshoot in the unit that `scale` uses.
    pub fn figure(&self, scale: BurstScale) -> u64 {
        match scale {
            BurstScale::Large => self.permille,
            BurstScale::Small => self.units,
        }
    }
}

fn score(overshoot: &KeyOvershoot) -> i64 {
    let per_unit = i128::from(overshoot.per_unit.max(1));
    let whole = match BurstScale::of(overshoot.burst) {
        BurstScale::Large => per_unit * i128::from(overshoot.burst),
        BurstScale::Small => per_unit,
    };
    i64::try_from(-overshoot.least * 1_000_000 / whole)
        .expect("an attack admits a bounded number of units")
}

impl Attack {
    /// Simulates the attack.
    ///
    /// # Errors
    /// Fails if the limiter rejects the parameters.
    pub fn run(&self) -> Result<AttackDamage, String> {
        let scenario = self.scenario();
        Simulation::run(scenario.clone()).map(|record| AttackDamage::of(&scenario, &record))
    }

    /// The target that this attack belongs to.
    pub fn target(&self) -> AttackTarget {
        let family = if self.faults.is_empty() { Family::Undisturbed } else { Family::Disturbed };
        AttackTarget { nodes: self.nodes, family, scale: BurstScale::of(self.burst) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_name_families_and_scales() {
        for family in Family::ALL {
            assert_eq!(Family::from_word(family.as_str()), Some(family));
        }
        for scale in BurstScale::ALL {
            assert_eq!(BurstScale::from_word(scale.as_str()), Some(scale));
        }
    }

    #[test]
    fn the_score_measures_both_overshoot_and_margin() {
        let overshoot =
            |least| KeyOvershoot { ticks: 0, least, per_unit: 10, burst: 100, at_ns: 0 };
        assert_eq!([score(&overshoot(500)), score(&overshoot(-20))], [-500_000, 20_000]);
        let small = KeyOvershoot { burst: 10, ..overshoot(-20) };
        assert_eq!(score(&small), 2_000_000);
    }
}
