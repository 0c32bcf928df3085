//! The seeded runs whose fingerprints `scripts/fingerprints` compares.

use crate::fingerprint::RunFingerprint;
use crate::scenario::{Mode, Scenario, SimAlgorithm};
use crate::search::{Class, SearchOptions};
use crate::simulation::Simulation;
use crate::{gateway, lives, overload};

/// Their number shares no factor with that of the classes or algorithms.
const SIZES: [usize; 7] = [2, 3, 3, 3, 4, 5, 7];
const SKEW_MS: u64 = 250;

/// A family of seeded runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Suite {
    /// The runs of [`crate::search`]. The seed also selects the size, class, algorithm and mode.
    Search,
    /// The runs of [`gateway`].
    Gateways,
    /// The runs of [`lives`].
    Lives,
    /// Floods under which the members sample. The seed also selects the size and a fault.
    Sampling,
}

impl Suite {
    /// Parses the name of a suite.
    pub fn from_word(word: &str) -> Option<Self> {
        match word {
            "search" => Some(Self::Search),
            "gateways" => Some(Self::Gateways),
            "lives" => Some(Self::Lives),
            "sampling" => Some(Self::Sampling),
            _ => None,
        }
    }

    /// Runs `seed`, and `lists` its events or not. A run that breaks an invariant has a fingerprint too.
    ///
    /// # Errors
    /// Fails if the limiter rejects the parameters.
    pub fn fingerprint(self, seed: u64, lists: bool) -> Result<RunFingerprint, String> {
        let scenario = match self {
            Self::Search => search_scenario(seed),
            Self::Gateways => gateway::scenario(seed),
            Self::Lives => return Ok(lives::run(seed, lists)?.fingerprint),
            Self::Sampling => return overload::run(seed, lists),
        };
        Ok(Simulation::run(Scenario { keep_notes: lists, ..scenario })?.fingerprint)
    }
}

/// Any 30 seeds in a row have each class under each algorithm. The mode changes after every 30.
fn search_scenario(seed: u64) -> Scenario {
    let algorithm = in_turn(&SimAlgorithm::ALL, seed);
    let options =
        SearchOptions { algorithm, mode: in_turn(&Mode::ALL, seed / 30), skew_ms: SKEW_MS };
    options.scenario(in_turn(&SIZES, seed), in_turn(&Class::ALL, seed), seed)
}

pub(crate) fn in_turn<T: Copy>(choices: &[T], seed: u64) -> T {
    choices[usize::try_from(seed % choices.len() as u64).expect("it is an index")]
}
