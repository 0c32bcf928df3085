//! The fingerprints of the seeds, which `scripts/fingerprints` compares between two commits.
//!
//! They cover every answer to a client, every message between nodes, and every write of a voter.

use sim::RunFingerprint;

use super::fleet::simulate;
use super::{customers, faults};

/// One seed in this many is a flood. It costs several times as much as one of customers, and has
/// fewer features, but only it has quotas that refill within seconds.
const FLOOD_EVERY: u64 = 5;

fn fingerprint(seed: u64, lists_events: bool) -> RunFingerprint {
    let fingerprint = RunFingerprint::new(lists_events);
    if seed.is_multiple_of(FLOOD_EVERY) {
        simulate(faults::play(seed, fingerprint)).fingerprint
    } else {
        customers::fingerprint(seed, fingerprint)
    }
}

/// The numbers in the variable `name`, if it is set.
#[expect(clippy::disallowed_methods, reason = "a script chooses the seeds of a test")]
pub(super) fn numbers_in<const N: usize>(name: &str) -> Option<[u64; N]> {
    let text = std::env::var(name).ok()?;
    let numbers: Result<Vec<u64>, _> = text.split_whitespace().map(str::parse).collect();
    let numbers = numbers.ok().and_then(|numbers| numbers.try_into().ok());
    Some(numbers.unwrap_or_else(|| panic!("`{name}` is `{text}`; write {N} whole numbers")))
}

#[test]
fn a_seed_names_one_run() {
    let [flood, customers] = [0, 1].map(|seed| fingerprint(seed, false));
    assert_ne!(flood.hash(), customers.hash());
    assert_eq!(flood, fingerprint(0, false));
    assert_eq!(customers, fingerprint(1, false));
}

/// `RLNODE_FINGERPRINTS="SEEDS FIRST"` prints a line for each seed, and `RLNODE_EVENTS=SEED` one
/// for each event of that seed.
#[test]
#[ignore = "prints for scripts/fingerprints"]
#[expect(clippy::print_stdout, reason = "the script reads these lines")]
fn print() {
    // With one thread, the test's name is still on the line, so each list begins a new one.
    if let Some([seeds, first]) = numbers_in("RLNODE_FINGERPRINTS") {
        println!();
        for seed in first..first + seeds {
            let run = fingerprint(seed, false);
            println!("{seed} {:016x} {}", run.hash(), run.events());
        }
    }
    if let Some([seed]) = numbers_in("RLNODE_EVENTS") {
        println!("\n{}", fingerprint(seed, true).lines().join("\n"));
    }
}
