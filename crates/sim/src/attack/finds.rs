//! The *finds*: the worst known runs, which `finds.txt` stores and `config::attack_results` summarises.
//!
//! The file identifies a run of the random search by class and seed, and spells out an attack.
//! `rlnode-sim attack SEEDS --as-data` regenerates the file, and `rlnode-sim found` the code.

use std::fmt::{self, Display, Write as _};

use compact::CompactSort;

use super::{Attack, AttackDamage, AttackTarget, BurstScale, Family};
use crate::scenario::Scenario;
use crate::search::{self, Class};
use crate::simulation::Simulation;

/// The cluster sizes that the search covers.
pub const SIZES: [usize; 7] = [2, 3, 5, 7, 10, 32, 50];

const TEXT: &str = include_str!("finds.txt");

/// How to reproduce a find.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The seed of a climb, and the attack that it produced.
    Climb(u64, Attack),
    /// A run of the random search: nodes, class, seed.
    Search(usize, Class, u64),
}

/// A run and the overshoot that it causes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AttackFind {
    /// The overshoot, in thousandths of a large burst or in units of a small one.
    pub figure: u64,
    /// How to reproduce the run.
    pub origin: Origin,
}

/// The provenance of the finds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SearchProvenance {
    /// The day of the search.
    pub date: String,
    /// Commit of the code that was searched.
    pub commit: String,
    /// The number of simulated runs.
    pub runs: u64,
}

/// The contents of `finds.txt`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AttackFinds {
    /// The provenance of the finds.
    pub searched: SearchProvenance,
    /// The finds.
    pub finds: Vec<AttackFind>,
}

impl AttackFind {
    /// Builds the scenario of this find.
    pub fn scenario(&self) -> Scenario {
        match &self.origin {
            Origin::Climb(_, attack) => attack.scenario(),
            Origin::Search(nodes, class, seed) => search::scenario(*nodes, *class, *seed),
        }
    }

    /// Simulates this find.
    ///
    /// # Errors
    /// Fails if the limiter rejects the parameters.
    pub fn run(&self) -> Result<AttackDamage, String> {
        let scenario = self.scenario();
        Simulation::run(scenario.clone()).map(|record| AttackDamage::of(&scenario, &record))
    }

    /// The target that this find belongs to.
    pub fn target(&self) -> AttackTarget {
        match &self.origin {
            Origin::Climb(_, attack) => attack.target(),
            Origin::Search(nodes, class, _) => {
                let is_disturbed = *class == Class::Faults;
                let family = if is_disturbed { Family::Disturbed } else { Family::Undisturbed };
                let spec = self.scenario().truth[0];
                let scale = BurstScale::of(spec.burst);
                AttackTarget { nodes: *nodes, family, scale }
            }
        }
    }

    /// The class that identifies this find in `rlnode-sim replay`.
    pub fn class(&self) -> &'static str {
        match &self.origin {
            Origin::Climb(_, attack) => attack.target().family.as_str(),
            Origin::Search(_, class, _) => class.as_str(),
        }
    }

    /// The seed that identifies this find in `rlnode-sim replay`.
    pub fn seed(&self) -> u64 {
        match &self.origin {
            Origin::Climb(seed, _) | Origin::Search(_, _, seed) => *seed,
        }
    }

    fn parse(line: &str) -> Option<Self> {
        let (kind, rest) = line.split_once(' ')?;
        let (figure, rest) = rest.split_once(' ')?;
        let figure = figure.parse().ok()?;
        let origin = match kind {
            "attack" => {
                let (seed, text) = rest.split_once(' ')?;
                Origin::Climb(seed.parse().ok()?, Attack::parse(text).ok()?)
            }
            "search" => {
                let (nodes, rest) = rest.split_once(' ')?;
                let (class, seed) = rest.split_once(' ')?;
                Origin::Search(nodes.parse().ok()?, Class::from_word(class)?, seed.parse().ok()?)
            }
            _ => return None,
        };
        Some(Self { figure, origin })
    }
}

impl Display for AttackFind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.origin {
            Origin::Climb(seed, attack) => write!(f, "attack {} {seed} {attack}", self.figure),
            Origin::Search(nodes, class, seed) => {
                write!(f, "search {} {nodes} {} {seed}", self.figure, class.as_str())
            }
        }
    }
}

impl AttackFinds {
    /// Parses the committed `finds.txt`.
    ///
    /// # Errors
    /// Fails on a malformed line.
    pub fn committed() -> Result<Self, String> {
        Self::parse(TEXT)
    }

    /// Parses one find per line, plus comments and a `searched` line.
    ///
    /// # Errors
    /// Fails on a malformed line.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut all = Self::default();
        for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            if let Some(rest) = line.strip_prefix("searched ") {
                let words: Vec<&str> = rest.split(' ').collect();
                let [date, commit, runs] = words.as_slice() else {
                    return Err(format!("`{line}` is not `searched DATE COMMIT RUNS`"));
                };
                let runs = runs.parse().map_err(|_| format!("`{runs}` is not a number of runs"))?;
                all.searched =
                    SearchProvenance { date: (*date).into(), commit: (*commit).into(), runs };
            } else {
                all.finds.push(
                    AttackFind::parse(line)
                        .ok_or_else(|| format!("`{line}` is not a valid find"))?,
                );
            }
        }
        Ok(all)
    }

    /// The attacks among the finds for `target`.
    pub fn attacks(&self, target: &AttackTarget) -> Vec<Attack> {
        let attack = |find: &AttackFind| match &find.origin {
            Origin::Climb(_, attack) if attack.target() == *target => Some(attack.clone()),
            Origin::Climb(..) | Origin::Search(..) => None,
        };
        self.finds.iter().filter_map(attack).collect()
    }

    /// The worst find for `target`.
    pub fn worst(&self, target: &AttackTarget) -> Option<&AttackFind> {
        self.finds.iter().filter(|find| find.target() == *target).max_by_key(|find| find.figure)
    }

    /// The first find with this cluster size, class and seed.
    pub fn named(&self, nodes: usize, class: &str, seed: u64) -> Option<&AttackFind> {
        let is_named = |find: &&AttackFind| {
            (find.target().nodes, find.class(), find.seed()) == (nodes, class, seed)
        };
        self.finds.iter().find(is_named)
    }

    /// Reruns every find and keeps the worst for each target, sorted by target. Drops undisturbed
    /// attacks in which a node loses a peer.
    ///
    /// # Errors
    /// Fails if the limiter rejects the parameters.
    pub fn measured(mut self) -> Result<Self, String> {
        let mut finds: Vec<AttackFind> = Vec::new();
        for mut find in std::mem::take(&mut self.finds) {
            let (target, damage) = (find.target(), find.run()?);
            if target.family == Family::Undisturbed && damage.changes > 0 {
                continue;
            }
            find.figure = damage.figure(target.scale);
            match finds.iter_mut().find(|other| other.target() == target) {
                Some(other) if other.figure < find.figure => *other = find,
                Some(_) => {}
                None => finds.push(find),
            }
        }
        finds.compact_sort_by_key(|find| {
            let AttackTarget { nodes, family, scale } = find.target();
            (nodes, family, scale)
        });
        Ok(Self { finds, ..self })
    }

    /// Generates the source of `config::attack_results`.
    ///
    /// # Errors
    /// Fails if a target has no find.
    pub fn code(&self) -> Result<String, String> {
        let mut rows = String::new();
        for nodes in SIZES {
            let _infallible = writeln!(rows, "    Worst {{\n        members: {nodes},");
            for family in [Family::Undisturbed, Family::Disturbed] {
                let (row, family) = (self.row(nodes, family)?, family.as_str());
                let _infallible = writeln!(rows, "        {family}: {row},");
            }
            rows.push_str("    },\n");
        }
        let SearchProvenance { date, commit, runs } = &self.searched;
        let tail = format!(
            "\n/// The provenance of [`WORST`].\n\
             pub const SEARCHED: Searched = Searched {{ date: \
             \"{date}\", commit: \"{commit}\", runs: {} }};\n",
            grouped(*runs)
        );
        Ok(CODE.replace("{rows}", &rows).replace("{searched}", &tail))
    }

    /// Generates one struct literal, which covers both the large and the small burst.
    fn row(&self, nodes: usize, family: Family) -> Result<String, String> {
        let find = |scale| {
            let target = AttackTarget { nodes, family, scale };
            let none = || format!("nothing was found for N={nodes} {}", family.as_str());
            self.worst(&target).ok_or_else(none)
        };
        let (large, small) = (find(BurstScale::Large)?, find(BurstScale::Small)?);
        Ok(format!(
            "Find {{\n            permille: {},\n            class: \"{}\",\n            \
             seed: {},\n            units: {},\n            units_class: \"{}\",\n            \
             units_seed: {},\n        }}",
            large.figure,
            large.class(),
            large.seed(),
            small.figure,
            small.class(),
            small.seed()
        ))
    }
}

/// Formats `number` as a Rust literal, in groups of three digits.
fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let group = |(index, digit): (usize, char)| {
        let is_first_of_group = index > 0 && (digits.len() - index).is_multiple_of(3);
        is_first_of_group.then_some('_').into_iter().chain([digit])
    };
    digits.chars().enumerate().flat_map(group).collect()
}

impl Default for SearchProvenance {
    fn default() -> Self {
        Self { date: "never".into(), commit: "none".into(), runs: 0 }
    }
}

impl Display for AttackFinds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let SearchProvenance { date, commit, runs } = &self.searched;
        writeln!(f, "searched {date} {commit} {runs}")?;
        for find in &self.finds {
            let AttackTarget { nodes, family, scale } = find.target();
            let (family, scale) = (family.as_str(), scale.as_str());
            writeln!(f, "# N={nodes}, {family}, a {scale} burst\n{find}")?;
        }
        Ok(())
    }
}

/// The code of `config::attack_results`, without its figures.
const CODE: &str = include_str!("found.template");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_committed_finds_can_be_read_and_written() {
        let finds = AttackFinds::committed().unwrap();
        assert_eq!(AttackFinds::parse(&finds.to_string()).as_ref(), Ok(&finds));
        assert_eq!(finds.to_string(), TEXT);
    }

    #[test]
    fn there_is_a_find_for_every_target() {
        let finds = AttackFinds::committed().unwrap();
        for nodes in SIZES {
            for family in Family::ALL {
                for scale in BurstScale::ALL {
                    let target = AttackTarget { nodes, family, scale };
                    let find = finds.worst(&target).expect("a find");
                    let named = finds.named(nodes, find.class(), find.seed()).unwrap();
                    assert_eq!((named.class(), named.seed()), (find.class(), find.seed()));
                }
            }
        }
    }

    #[test]
    fn malformed_finds_are_refused() {
        for text in ["attack 1 2 N=99", "search 1 3 faults x", "found 1 2", "searched today x"] {
            assert!(AttackFinds::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn digits_are_grouped() {
        assert_eq!([1, 999, 1_000, 1_234_567].map(grouped), ["1", "999", "1_000", "1_234_567"]);
    }
}
