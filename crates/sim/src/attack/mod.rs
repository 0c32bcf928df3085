//! Attacks: schedules that try to make a cluster overshoot, and a search for the most damaging
//! ones.
//!
//! An attack is one line of text, which is enough to reproduce the run.

mod breed;
mod climb;
pub mod finds;
mod plan;
mod session;
mod text;

pub use climb::{Best, Effort, climb};
pub use plan::{Attack, Fault, Line, Move};
pub use session::Session;
pub use text::{mode_of, mode_word};

use limiter::Accuracy;

use crate::record::{Excess, Record};
use crate::scenario::Scenario;
use crate::world::World;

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
pub enum Scale {
    /// 100 units or more. The overshoot is a fraction of the burst.
    Large,
    /// Fewer than 100 units. The overshoot is in whole units.
    Small,
}

/// The smallest burst that is large.
const LARGE_UNITS: u64 = 100;
/// The largest burst that the search generates.
const LARGE_UNITS_MAX: u64 = 3_000;

impl Scale {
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
pub struct Aim {
    /// The cluster size.
    pub nodes: usize,
    /// Whether a limit is balanced or fast.
    pub accuracy: Accuracy,
    /// Whether the attack may inject faults.
    pub family: Family,
    /// The size class of the burst.
    pub scale: Scale,
}

/// The result of an attack.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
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
    pub broken: Vec<String>,
}

impl Damage {
    /// Measures the damage to the first limit of `scenario`.
    pub fn of(scenario: &Scenario, record: &Record) -> Self {
        let of_first = record.excess.iter().zip(&scenario.keys).filter(|(_, limit)| **limit == 0);
        let excess = of_first
            .map(|(excess, _)| *excess)
            .max_by_key(score)
            .expect("the first limit has a key");
        let broken = record.broken.iter().map(|(at_ns, what)| format!("{at_ns} ns: {what}"));
        Self {
            permille: excess.permille(),
            units: excess.units(),
            score: score(&excess),
            changes: record.changes,
            broken: broken.collect(),
        }
    }

    /// The overshoot in the unit that `scale` uses.
    pub fn figure(&self, scale: Scale) -> u64 {
        match scale {
            Scale::Large => self.permille,
            Scale::Small => self.units,
        }
    }
}

fn score(excess: &Excess) -> i64 {
    let per_unit = i128::from(excess.per_unit.max(1));
    let whole = match Scale::of(excess.burst) {
        Scale::Large => per_unit * i128::from(excess.burst),
        Scale::Small => per_unit,
    };
    i64::try_from(-excess.least * 1_000_000 / whole)
        .expect("an attack admits a bounded number of units")
}

impl Attack {
    /// Simulates the attack.
    ///
    /// # Errors
    /// Fails if the limiter rejects the parameters.
    pub fn run(&self) -> Result<Damage, String> {
        let scenario = self.scenario();
        World::run(scenario.clone()).map(|record| Damage::of(&scenario, &record))
    }

    /// The target that this attack belongs to.
    pub fn aim(&self) -> Aim {
        let family = if self.faults.is_empty() { Family::Undisturbed } else { Family::Disturbed };
        let (nodes, accuracy) = (self.nodes, self.accuracy);
        Aim { nodes, accuracy, family, scale: Scale::of(self.burst) }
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
        for scale in Scale::ALL {
            assert_eq!(Scale::from_word(scale.as_str()), Some(scale));
        }
    }

    #[test]
    fn a_score_grows_with_what_is_let_through_and_knows_how_near_it_was() {
        let excess = |least| Excess { ticks: 0, least, per_unit: 10, burst: 100, at_ns: 0 };
        assert_eq!([score(&excess(500)), score(&excess(-20))], [-500_000, 20_000]);
        let small = Excess { burst: 10, ..excess(-20) };
        assert_eq!(score(&small), 2_000_000);
    }
}
