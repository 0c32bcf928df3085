//! Random faults under load. No seed may overshoot or charge a denied check, and each must serve
//! again once it has healed.

use limiter::{Quota, Rate, Window};
use rng::Rng;
use sim::RunFingerprint;

use super::fleet::{Fleet, WAIT_MS, simulate, sleep_ms};
use super::host::{MS, SECOND, machine_of};

const RUN_NS: u64 = 30 * SECOND;
const KEYS: u64 = 3;
/// Two clocks are at most twice this far apart, which is what the voters allow.
const OFFSET_MS_MAX: u64 = 1_000;
const LOGINS: usize = 5;
/// These keys log in one after another, on the machine that never dies.
const USERS: std::ops::Range<u64> = 100..400;

fn quotas() -> [Quota; 6] {
    let period_ns = 4 * SECOND;
    [
        Quota::SlidingLog { limit: LOGINS as u64, period_ns: 900 * SECOND },
        Quota::SlidingLog { limit: 6, period_ns },
        Rate::per_second(2).with_burst(6),
        Quota::LeakyBucket { rate: Rate::per_second(2), burst: 4, queue: false },
        Quota::FixedWindow { limit: 6, window: Window::Period(period_ns) },
        Quota::SlidingWindow { limit: 6, period_ns },
    ]
}

/// What a seed has shown.
pub(super) struct Flood {
    /// The checks that have passed, without the logins of the users.
    admitted: u64,
    terms: u64,
    objections: Vec<String>,
    pub(super) fingerprint: RunFingerprint,
}

/// Plays `seed`, and adds its events to `fingerprint`.
pub(super) async fn play(seed: u64, fingerprint: RunFingerprint) -> Flood {
    let mut rng = Rng::new(seed).fork(1);
    let (mut fleet, offset_ms_max) = draw_fleet(seed, &mut rng, &quotas(), fingerprint);
    fleet.heal();
    let mut fault_ns = 0;
    while fleet.world().now_ns() < RUN_NS {
        for _ in 0..rng.below(8) {
            let bucket = (rng.index(quotas().len()), rng.below(KEYS));
            tokio::spawn(fleet.check_within(
                rng.one_of(&[5, WAIT_MS, WAIT_MS]),
                rng.index(fleet.machines()),
                bucket,
                rng.one_of(&[1, 1, 1, 3]),
            ));
        }
        let user = USERS.start + fleet.world().now_ns() * (USERS.end - USERS.start) / RUN_NS;
        tokio::spawn(fleet.check_within(rng.one_of(&[5, 200]), fleet.machines() - 1, (0, user), 1));
        sleep_ms(rng.between(1, 40)).await;
        if fleet.world().now_ns() >= fault_ns {
            // Its file lacks some limits, or has them again. The others must stay exact.
            let edit_file = |fleet: &mut Fleet, rng: &mut Rng, machine| {
                fleet.replace_limits(machine, &quotas()[..rng.one_of(&[1, 3, 6])]);
            };
            strike(&mut fleet, &mut rng, offset_ms_max, edit_file).await;
            fault_ns = fleet.world().now_ns() + rng.between(1, 2_000) * MS;
        }
    }
    fleet.heal();
    fleet.whole().await;
    sleep_ms(3_000).await;
    judge(&fleet, offset_ms_max).await
}

async fn judge(fleet: &Fleet, offset_ms_max: u64) -> Flood {
    let mut objections = Vec::new();
    let passes = fleet.passes(0, KEYS, 2 * LOGINS).await;
    if passes != LOGINS {
        objections.push(format!("a new key gets {passes} logins: {:?}", fleet.status()));
    }
    let admitted = fleet.admitted() - USERS.map(|user| fleet.admitted_of(user)).sum::<usize>();
    futures_util::future::join_all(USERS.map(|user| fleet.passes(0, user, LOGINS))).await;
    for user in USERS.filter(|user| fleet.admitted_of(*user) != LOGINS) {
        objections.push(format!("user {user} gets {} logins", fleet.admitted_of(user)));
    }
    if let Some(overshoot) = fleet.overshoot(offset_ms_max * MS) {
        objections.push(format!("overshoot, clocks off by {offset_ms_max} ms: {overshoot:?}"));
    }
    let terms = fleet.status().group.expect("a group").term;
    let fingerprint = std::mem::take(&mut fleet.world().fingerprint);
    Flood { admitted: admitted as u64, terms, objections, fingerprint }
}

fn assert_holds(seed: u64) -> Flood {
    let flood = simulate(play(seed, RunFingerprint::default()));
    assert!(flood.objections.is_empty(), "seed {seed}: {:?}", flood.objections);
    flood
}

/// Returns a fleet that has yet to start, and how far its clocks may be from the true time, in
/// milliseconds.
pub(super) fn draw_fleet(
    seed: u64,
    rng: &mut Rng,
    quotas: &[Quota],
    fingerprint: RunFingerprint,
) -> (Fleet, u64) {
    let (voters, offset_ms_max) = (rng.one_of(&[3, 3, 5]), rng.one_of(&[0, OFFSET_MS_MAX]));
    let fleet = Fleet::new(seed, voters, quotas, None);
    fleet.world().fingerprint = fingerprint;
    fleet.world().link_ms = rng.one_of(&[(1, 1), (1, 5), (1, 20), (50, 80)]);
    fleet.world().disk_ms = (0, rng.one_of(&[1, 10, 30]));
    (0..fleet.machines()).for_each(|machine| set_clock(&fleet, rng, machine, offset_ms_max));
    (fleet, offset_ms_max)
}

fn set_clock(fleet: &Fleet, rng: &mut Rng, machine: usize, offset_ms_max: u64) {
    let offset_ms = rng.between(0, 2 * offset_ms_max).cast_signed() - offset_ms_max.cast_signed();
    fleet.world().machines[machine].clock_offset_ns = offset_ms * MS.cast_signed();
}

/// Half of the faults hit the leader. One of them lets `edit_file` change the limits of a machine.
pub(super) async fn strike(
    fleet: &mut Fleet,
    rng: &mut Rng,
    offset_ms_max: u64,
    edit_file: impl FnOnce(&mut Fleet, &mut Rng, usize),
) {
    let (status, machines) = (fleet.status(), fleet.machines());
    let any = rng.index(machines - 1);
    let victim = status.leader.as_deref().filter(|_| rng.chance(500_000)).map_or(any, machine_of);
    match rng.below(25) {
        0 | 1 => fleet.kill(victim),
        2 => (0..status.voters.len()).for_each(|voter| fleet.kill(voter)),
        3 | 4 => fleet.pause(victim),
        5 => fleet.cut_off(victim),
        6 => drop(fleet.world().cuts.insert((victim, any))),
        7 => fleet.world().loss_ppm = rng.one_of(&[10_000, 100_000, 300_000]),
        8 => set_clock(fleet, rng, victim, offset_ms_max),
        9 => fleet.world().machines[victim].is_disk_full = true,
        10 => {
            // The group survives the loss of one disk at a time.
            fleet.heal();
            let leader = fleet.whole().await;
            fleet.lose_disk(rng.one_of(&[leader, any])).await;
        }
        11 => fleet.world().machines[victim].is_disk_hung = true,
        12 => {
            // The voter is back before the others miss it.
            fleet.kill(victim);
            sleep_ms(1).await;
            fleet.start(victim);
        }
        13 => fleet.world().machines[victim].disk_delay_ms = rng.between(100, 1_000),
        14 | 15 => edit_file(fleet, rng, victim),
        _ => fleet.heal(),
    }
}

#[expect(clippy::print_stdout, reason = "the manual states these figures")]
fn play_seeds(seeds: std::ops::Range<u64>) {
    let count = seeds.end - seeds.start;
    let floods: Vec<_> = seeds.map(assert_holds).collect();
    let admitted: u64 = floods.iter().map(|flood| flood.admitted).sum();
    let terms: u64 = floods.iter().map(|flood| flood.terms).sum();
    println!("{count} seeds admitted {admitted} checks in {terms} terms, without overshoot");
    assert!(admitted > 100 * count && terms > 3 * count, "the seeds test too little");
}

#[test]
fn random_faults_cause_no_overshoot() {
    play_seeds(0..3);
}

/// A withdrawal emptied a new window, and the next leader's clock was still in the previous one.
#[test]
fn a_withdrawal_does_not_reopen_the_previous_window() {
    assert_holds(403);
}

#[test]
#[ignore = "takes minutes: scripts/long voter-seeds"]
fn a_thousand_seeds_cause_no_overshoot() {
    play_seeds(0..1_000);
}
