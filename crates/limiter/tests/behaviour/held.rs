//! A member that is cut off decides alike whether or not it holds its light usage back.
//!
//! A limiter with a witness has no tallies, so all its usage is unreplicated at once.

use std::sync::Arc;

use limiter::internals::{Conditions, Members, ShareConfig};
use limiter::{Limit, Limiter, Overdraft, Plan, Request, StoreConfig, Unmatched, WhenLate};
use rng::Rng;

use crate::share::{ALL, INTERVAL, view};
use crate::support::{MS, SECOND, START, bucket};
use crate::witness::Recorder;

const STEPS: usize = 3_000;

#[test]
fn held_usage_changes_no_answer_and_saves_most_deltas() {
    let (mut all_deltas, mut held_deltas) = (0, 0);
    for seed in 0..40 {
        let [full, held] = [true, false].map(|has_witness| live(seed, has_witness));
        for (step, (full, held)) in full.answers.iter().zip(&held.answers).enumerate() {
            assert_eq!((full.0, full.1), (held.0, held.1), "seed {seed}, check {step}");
            assert!(full.2.abs_diff(held.2) < MS, "seed {seed}, check {step}: {full:?}, {held:?}");
        }
        all_deltas += full.deltas;
        held_deltas += held.deltas;
    }
    assert!(held_deltas * 2 < all_deltas, "{held_deltas} of {all_deltas}");
}

#[derive(Default)]
struct Life {
    /// Whether each check has passed, the units that remained, and the nanoseconds until the bucket is full.
    answers: Vec<(bool, Option<u64>, u64)>,
    deltas: usize,
}

fn live(seed: u64, has_witness: bool) -> Life {
    let mut rng = Rng::new(seed);
    let limiter = lone_member(&mut rng, has_witness);
    let mut life = Life::default();
    let mut now_ns = START;
    for _ in 0..STEPS {
        // Held usage rounds its refill down to a tick. At round times, that tick would often complete a unit.
        now_ns += rng.below(10 * MS);
        match rng.below(200) {
            0 => limiter.sweep(now_ns, limiter.sweep_round()),
            1 => {
                let linked_until_ns = rng.one_of(&[0, u64::MAX]);
                let conditions = Conditions { linked_until_ns, ..Conditions::default() };
                limiter.sync_state().conditions.store(conditions);
            }
            2..8 => {
                let mut deltas = Vec::new();
                limiter.replica().collect_due(now_ns, false, ALL, &mut deltas);
                limiter.replica().acknowledged(now_ns, &deltas);
                life.deltas += deltas.len();
            }
            _ => {
                let keys = rng.one_of(&[1, 20, 5_000, 5_000]);
                let key = rng.below(keys).to_string();
                let request = Request::check(b"", key.as_bytes()).with_cost(rng.one_of(&[1, 1, 3]));
                let verdict = limiter.decide(now_ns, &request).unwrap().verdict;
                life.answers.push((
                    verdict.allowed,
                    verdict.remaining,
                    verdict.reset_after.to_ns(),
                ));
            }
        }
    }
    life
}

fn lone_member(rng: &mut Rng, has_witness: bool) -> Limiter {
    let quota = bucket(100, 100, rng.one_of(&[SECOND, 10 * SECOND]));
    let overdraft = Overdraft::new(8).with_when_late(WhenLate::Allow);
    let plan =
        Plan::compile(vec![Limit::new("l", quota).with_overdraft(overdraft)], Unmatched::Allow)
            .unwrap();
    let view = view(rng.one_of(&[2, 3, 5]), 0, Members::only(0));
    let share = ShareConfig { sync_interval_ns: INTERVAL, view };
    let limiter = Limiter::new_member(plan, StoreConfig::new(16 << 20, [5; 16]), share);
    if has_witness { limiter.with_witness(Arc::new(Recorder::default())) } else { limiter }
}
