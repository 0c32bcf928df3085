//! Seeds in which the features of exact limits meet each other, and the faults.
//!
//! The nodes form a real cluster. Their customers have lockouts, reservations, billing days, late
//! rows, and quotas that shrink and return. A model judges from the answers alone that no usage is
//! lost or counted twice, and that no block is lost or invented. Most of its tolerances cite the manual.
//!
//! | file | contents |
//! |---|---|
//! | `file`, `client`, `round` | the limits and their edits; the requests; the course of a seed |
//! | `model`, `charges`, `dates`, `blocks` | the judge; what it knows of usage, periods and blocks |
//! | `tally` | what the seeds have reached |

mod blocks;
mod charges;
mod client;
mod dates;
mod file;
mod model;
mod round;
mod tally;

use std::fmt::Write;
use std::ops::Range;

use rng::Rng;
use sim::RunFingerprint;

use self::dates::Date;
pub(super) use self::file::File;
use self::file::Key;
use self::model::{Account, Finding};
use self::round::{Round, Stage};
use self::tally::{Feature, Tally};
use super::faults::draw_fleet;
use super::fingerprints::numbers_in;
use super::fleet::simulate;

const ROUNDS: usize = 4;

/// What a seed has shown.
struct Played {
    /// The first objection to each key, with all that explains it.
    objections: Vec<String>,
    fingerprint: RunFingerprint,
}

/// Adds the events of `seed` to `fingerprint`.
pub(super) fn fingerprint(seed: u64, fingerprint: RunFingerprint) -> RunFingerprint {
    simulate(play(seed, fingerprint, &mut Tally::default())).fingerprint
}

async fn play(seed: u64, fingerprint: RunFingerprint, tally: &mut Tally) -> Played {
    let mut rng = Rng::new(seed).fork(2);
    let (mut fleet, offset_ms_max) = draw_fleet(seed, &mut rng, &[], fingerprint);
    let file = File::draw(&mut rng);
    let mut accounts: Vec<_> = Key::all().map(|key| (key, Account::new(key))).collect();
    fleet.files = vec![file.clone(); fleet.machines()];
    fleet.heal();
    fleet.whole().await;
    fleet.joined().await;

    let mut stage = Stage { fleet, rng, offset_ms_max, file, today: Date::BEFORE_START };
    let mut objections = Vec::new();
    for number in 0..ROUNDS {
        let is_suspended = number == 0 || stage.rng.chance(500_000);
        let tonight = if is_suspended { Some(stage.suspend().await) } else { None };
        let round = stage.play(tonight, tally).await;
        tally.note_round(&round);
        // The account of a key is of no use after an objection.
        accounts.retain_mut(|(key, account)| {
            if is_suspended {
                account.handle_suspension();
            }
            let before = account.clone();
            let Err(finding) = account.judge(&round, tally) else { return true };
            objections
                .push(format!("round {number}, {}", explain(&round, *key, &before, &finding)));
            false
        });
    }
    let fingerprint = std::mem::take(&mut stage.fleet.world().fingerprint);
    Played { objections, fingerprint }
}

fn explain(round: &Round, key: Key, before: &Account, (objection, call): &Finding) -> String {
    let Round { tonight, offset_ns_max, is_calm, lacks_metered, stopped_ns, crashed_ns, .. } =
        round;
    let mut text = format!(
        "{}: {objection:?}\n  at {call:?}\n  before: {before:?}\n  was {}\n  is {}\n  \
         midnight {:?}, clocks off by {offset_ns_max}, calm: {is_calm}, a file lacks the metered \
         limit: {lacks_metered}\n  stops {stopped_ns:?}, crashes {crashed_ns:?}",
        key.service().name(),
        round.former.describe(key),
        round.file.describe(key),
        tonight.map(Date::run_ns),
    );
    let mut calls = round.calls[key.0].clone();
    calls.sort_by_key(|call| call.from_ns);
    for call in calls {
        write!(text, "\n    {call:?}").expect("a string has room");
    }
    text
}

/// Plays all `seeds` before it fails, so that a long run names each bad one.
#[expect(clippy::print_stdout, reason = "a long run reports its objections and its figures")]
fn play_seeds(seeds: Range<u64>) -> Tally {
    let mut tally = Tally::default();
    let mut failed = Vec::new();
    for seed in seeds.clone() {
        let Played { objections, .. } = simulate(play(seed, RunFingerprint::default(), &mut tally));
        objections.iter().for_each(|objection| println!("seed {seed}, {objection}"));
        failed.extend((!objections.is_empty()).then_some(seed));
    }
    println!("the seeds {seeds:?} of customers have reached {tally:?}");
    assert!(failed.is_empty(), "the model objects to the seeds {failed:?}");
    tally
}

#[test]
fn customers_keep_their_usage_and_blocks_and_the_model_is_mostly_exact() {
    let tally = play_seeds(0..6);
    assert_eq!(tally.features.len(), Feature::COUNT, "some feature never occurs");
    for judgements in [tally.audits, tally.blocks] {
        assert!(2 * judgements.exact > judgements.all, "the model allows too much");
    }
}

/// `RLNODE_VOTER_SEEDS="SEEDS FIRST"` selects other seeds.
#[test]
#[ignore = "takes minutes: scripts/long voter-seeds"]
fn a_thousand_seeds_of_customers_follow_the_model() {
    let [seeds, first] = numbers_in("RLNODE_VOTER_SEEDS").unwrap_or([1_000, 0]);
    play_seeds(first..first + seeds);
}
