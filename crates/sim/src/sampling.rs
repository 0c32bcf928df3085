//! What sampling gives to each kind of caller in a flood beyond what the members can replicate.
//!
//! These tests judge the counting. `flood.rs` has members that are short of CPU.

use limiter::internals::Counted;

use crate::clock::SECOND;
use crate::overload::{
    self, CAPACITY, Callers, FORMED_S, Fleet, LOGIN, LOGINS, PER_KEY, PER_MINUTE, QUOTA,
    QUOTA_UNITS, Route,
};
use crate::process::KeyRequest;
use crate::scenario::{Scenario, ScriptAction};

/// A flood of twice [`CAPACITY`] in new keys begins the sampling within this time.
const ONSET_S: u64 = 3;

#[test]
fn three_members_give_each_caller_its_due() {
    give_each_caller_its_due(3, 12);
}

#[test]
#[ignore = "takes minutes: scripts/long variants"]
fn sixteen_and_sixty_four_members_do_too() {
    give_each_caller_its_due(16, 40);
    give_each_caller_its_due(64, 80);
}

fn give_each_caller_its_due(members: usize, weight: u64) {
    const MEASURED_S: u64 = 120;
    let mut fleet = Fleet::sampling(members, Vec::new());
    // The samples of a key are few, so only many keys show what they get on average.
    let keys = 48 * weight;
    for percent in [50, 80] {
        let honest = |route| Callers::new(PER_KEY, keys / 4, PER_MINUTE * percent / 100, route);
        fleet.callers.extend([Route::Stays, Route::Spreads].map(honest));
    }
    fleet.callers.push(Callers::new(LOGIN, 10, 30, Route::Spreads));
    // Only one member gives the last unit to a check that does not wait, so the caller must reach all.
    fleet.callers.push(Callers::new(QUOTA, 10, 30 + 2 * members as u64, Route::Spreads));
    let load = weight * CAPACITY / 5;
    fleet.new_keys_per_s = load - keys * PER_MINUTE / 60;
    // The tolerated debt grows to its full size.
    fleet.run_for(240);

    let abusers = [Route::Stays, Route::Spreads, Route::ReadsRemaining];
    fleet.callers.extend(abusers.map(|route| Callers::new(PER_KEY, keys, 10 * PER_MINUTE, route)));
    fleet.new_keys_per_s = load - 4 * keys * PER_MINUTE / 60;
    // They use up their burst and that debt.
    fleet.run_for(150);
    let before: Vec<_> = fleet.callers.iter().map(|it| it.admitted).collect();
    let (debt_before, deltas_before) = (fleet.tolerated_debt(), fleet.deltas(0));
    fleet.run_for(MEASURED_S);
    let deltas = (fleet.deltas(0) - deltas_before) / MEASURED_S;
    let weights = fleet.weights();
    assert!(deltas <= CAPACITY / 3, "{deltas} deltas a second with {weights:?}");

    // Their first bursts have raised the weight and the debt for a while. What that shrinks, they repay.
    let due = keys * (PER_MINUTE * MEASURED_S / 60 + fleet.tolerated_debt() - debt_before);
    for (callers, before) in fleet.callers.iter().zip(before).rev().take(abusers.len()) {
        let per_mille = (callers.admitted - before) * 1_000 / due;
        assert!((950..=1_050).contains(&per_mille), "{members} members: {per_mille}, {callers:?}");
    }
    let [half_here, half_spread, most_here, most_spread, logins, quota, ..] = &fleet.callers[..]
    else {
        unreachable!("these callers were added");
    };
    assert_eq!((half_here.denied(), half_spread.denied()), (0, 0), "{members} members");
    for callers in [most_here, most_spread] {
        assert!(callers.denied() * 100 < callers.sent, "{members} members: {callers:?}");
    }
    assert_eq!(logins.admitted, logins.keys * LOGINS, "{members} members");
    assert_eq!(quota.admitted, quota.keys * QUOTA_UNITS, "{members} members");
}

#[test]
fn a_load_that_the_members_bear_is_counted_exactly() {
    let mut fleet = Fleet::new(3, Vec::new());
    fleet.new_keys_per_s = CAPACITY * 9 / 10;
    for _ in 0..30 {
        fleet.run_for(1);
        assert_eq!(fleet.weights(), [1; 3]);
    }
}

#[test]
fn four_times_the_flood_hardly_adds_deltas() {
    let mut fleet = Fleet::sampling(5, Vec::new());
    let [once, four_times] = [3, 12].map(|quarters| {
        // Five members can weigh a sample with 51 at most, which the larger flood nearly needs.
        fleet.new_keys_per_s = quarters * CAPACITY / 4;
        fleet.run_for(10);
        let before = fleet.deltas(0);
        fleet.run_for(10);
        (fleet.deltas(0) - before) / 10
    });
    assert!(four_times * 10 <= once * 13, "{once} and {four_times} deltas a second");
    assert!(
        four_times * 2 < CAPACITY,
        "{four_times} deltas a second leave too little to the checks"
    );
}

#[test]
fn sampling_ends_with_the_flood_and_keys_at_half_their_rate_repay_unharmed() {
    let mut fleet = Fleet::sampling(5, Vec::new());
    fleet.callers = [Route::Stays, Route::Spreads]
        .map(|route| Callers::new(PER_KEY, 100, PER_MINUTE / 2, route))
        .into();
    fleet.new_keys_per_s = 8 * CAPACITY;
    fleet.run_for(40);
    assert!(fleet.weights().iter().all(|it| *it >= 20), "{:?}", fleet.weights());

    fleet.new_keys_per_s = 0;
    fleet.run_for(120);
    assert_eq!(fleet.weights(), [1; 5]);
    assert!(fleet.tolerated_debt() > 0);
    // A quarter of the refill repays the largest debt of five members, which is four bursts.
    fleet.run_for(4 * 4 * 60);
    assert!(fleet.statuses().all(|it| !it.tolerates_debt));
    fleet.run_for(30);
    assert!(fleet.callers.iter().all(|it| it.denied() == 0), "{:?}", fleet.callers);
}

#[test]
fn the_members_agree_while_one_is_slow_dead_or_joining() {
    let at_ns = |seconds| (FORMED_S + ONSET_S + seconds) * SECOND;
    let script = vec![(at_ns(30), ScriptAction::Crash(4)), (at_ns(45), ScriptAction::Boot(4, 0))];
    let mut fleet = Fleet::sampling(5, script);
    fleet.new_keys_per_s = 2 * CAPACITY;
    fleet.run_for(10);
    let usual = fleet.weights()[0];

    // The samples take a fourteenth of its time, so it falls behind only if it is that much slower.
    fleet.delta_ns[1] *= 24;
    let mut is_apart = false;
    for second in 10..80 {
        fleet.run_for(1);
        let weights = fleet.weights();
        let (least, most) = (weights.iter().min().unwrap(), weights.iter().max().unwrap());
        // The members notice a change in different sync rounds.
        let was_apart = std::mem::replace(&mut is_apart, *most > 2 * least);
        assert!(!(was_apart && is_apart), "second {second}: {weights:?}");
        assert!(*most > 1, "second {second}");
    }
    // One slow host does not loosen the fleet.
    assert!(fleet.weights().iter().all(|it| 4 * it <= 5 * usual), "{usual}, {:?}", fleet.weights());
}

#[test]
fn every_seed_of_the_fingerprints_samples() {
    for seed in 0..20 {
        let fleet = overload::flood(seed, false).unwrap();
        assert!(fleet.weights().iter().all(|it| *it > 1), "seed {seed}: {:?}", fleet.weights());
        assert!(fleet.callers.iter().any(|it| it.denied() > 0), "seed {seed}");
    }
}

/// These seeds have each size, and each fault.
#[test]
fn a_seeded_run_lasts_until_the_sampling_has_ended() {
    for seed in 0..5 {
        let mut fleet = overload::flood(seed, false).unwrap();
        fleet.calm_down();
        assert!(fleet.weights().iter().all(|it| *it == 1), "seed {seed}: {:?}", fleet.weights());
    }
}

#[test]
fn a_run_that_samples_replays_from_its_seed() {
    let [first, again] = [1, 1].map(|seed| overload::run(seed, false).unwrap());
    assert_eq!(first, again);
}

impl Callers {
    fn denied(&self) -> u64 {
        self.sent - self.admitted
    }
}

impl Fleet {
    fn new(members: usize, script: Vec<(u64, ScriptAction)>) -> Self {
        Self::start(Scenario { script, ..overload::scenario(members, members as u64) }).unwrap()
    }

    /// Returns members that have just begun to sample.
    fn sampling(members: usize, script: Vec<(u64, ScriptAction)>) -> Self {
        let mut fleet = Self::new(members, script);
        fleet.new_keys_per_s = 2 * CAPACITY;
        fleet.run_for(ONSET_S);
        assert!(fleet.weights().iter().all(|it| *it > 1), "{:?}", fleet.weights());
        fleet
    }

    fn statuses(&self) -> impl Iterator<Item = cluster::Status> {
        let processes = self.running().into_iter().map(|node| self.simulation.running(node));
        processes.map(|(process, local_ns)| process.cluster.status(local_ns))
    }

    fn weights(&self) -> Vec<u64> {
        self.statuses().map(|it| it.sampling_weight).collect()
    }

    /// The units that the first member tolerates.
    fn tolerated_debt(&self) -> u64 {
        let (process, local_ns) = self.simulation.running(0);
        let why = process.limiter.why(local_ns, &KeyRequest::new(PER_KEY, 0).costing(1)).unwrap();
        match why.limits[PER_KEY].applied.as_ref().unwrap().counted {
            Counted::Bucket(_, state) => state.tolerated_debt,
            other => panic!("{other:?}"),
        }
    }
}
