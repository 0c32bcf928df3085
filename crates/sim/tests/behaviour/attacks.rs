//! Checks that every committed find reproduces its figure, and bounds the damage of specific
//! attacks.
//!
//! If a change to the code changes the figures, regenerate both files with `rlnode-sim`:
//! - `attack 4 known --as-data date=D commit=C` prints `crates/sim/src/attack/finds.txt`.
//! - `found` then prints `crates/config/src/attack_results.rs`.

use config::attack_results::{SEARCHED, WORST, Worst};
use sim::attack::finds::{AttackFind, AttackFinds, Origin, SIZES};
use sim::attack::{Attack, AttackDamage, AttackTarget, BurstScale, Family};
use sim::{Scenario, Simulation};

use crate::run_checked;

const AGAIN: &str = "regenerate the finds: rlnode-sim attack 4 known --as-data";

/// Runs the finds for clusters of `nodes` again. Each must cause its figure and break no invariant.
fn run_again(nodes: usize) {
    let finds = AttackFinds::committed().unwrap();
    let of_size: Vec<&AttackFind> =
        finds.finds.iter().filter(|find| find.target().nodes == nodes).collect();
    assert_eq!(of_size.len(), 4, "N = {nodes}: families and scales");
    for find in of_size {
        let (target, damage) = (find.target(), find.run().unwrap());
        let name = format!("replay {nodes} {} {}", find.class(), find.seed());
        assert_eq!(damage.figure(target.scale), find.figure, "{name}: {AGAIN}");
        assert_eq!(damage.violations, Vec::<String>::new(), "{name}");
        if target.family == Family::Undisturbed {
            assert_eq!(damage.changes, 0, "{name}: nodes were lost: {AGAIN}");
        } else if let Origin::Climb(_, attack) = &find.origin {
            assert_recovers(attack);
        }
    }
}

/// Runs `attack` until the cluster has settled. Its own run may end sooner, and the simulator checks
/// levels only in a healthy cluster.
fn assert_recovers(attack: &Attack) {
    let inspect_every_ns = attack.scenario().inspect_every_ns;
    run_checked(&Scenario { inspect_every_ns, ..attack.scenario_with_quiet_end() });
}

#[test]
fn the_finds_for_two_nodes_reproduce() {
    run_again(2);
}

#[test]
fn the_finds_for_three_nodes_reproduce() {
    run_again(3);
}

#[test]
fn the_finds_for_five_nodes_reproduce() {
    run_again(5);
}

#[test]
fn the_finds_for_seven_nodes_reproduce() {
    run_again(7);
}

#[test]
fn the_finds_for_ten_nodes_reproduce() {
    run_again(10);
}

#[test]
#[ignore = "slow; run `scripts/long variants`"]
fn the_finds_for_thirty_two_nodes_reproduce() {
    run_again(32);
}

#[test]
#[ignore = "slow; run `scripts/long variants`"]
fn the_finds_for_fifty_nodes_reproduce() {
    run_again(50);
}

#[test]
fn no_find_exceeds_its_figure_with_rounds_in_step() {
    let mut worse = Vec::new();
    for find in AttackFinds::committed().unwrap().finds.iter().filter(|it| it.target().nodes <= 10)
    {
        let scenario = Scenario { has_rounds_in_step: true, ..find.scenario() };
        let damage = AttackDamage::of(&scenario, &Simulation::run(scenario.clone()).unwrap());
        let figure = damage.figure(find.target().scale);
        if figure > find.figure || !damage.violations.is_empty() {
            worse.push((find.target(), find.figure, figure, damage.violations));
        }
    }
    assert!(worse.is_empty(), "{worse:?}");
}

#[test]
fn the_published_figures_match_the_finds() {
    let finds = AttackFinds::committed().unwrap();
    assert_eq!(WORST.map(|worst| worst.members), SIZES, "rlnode-sim found");
    let searched = &finds.searched;
    assert_eq!(
        (SEARCHED.date, SEARCHED.commit, SEARCHED.runs),
        (&*searched.date, &*searched.commit, searched.runs),
        "rlnode-sim found"
    );
    for Worst { members, undisturbed, disturbed } in WORST {
        let published = [(Family::Undisturbed, undisturbed), (Family::Disturbed, disturbed)];
        for (family, published) in published {
            let worst =
                |scale| finds.worst(&AttackTarget { nodes: members, family, scale }).unwrap();
            let (large, small) = (worst(BurstScale::Large), worst(BurstScale::Small));
            assert_eq!(
                (u64::from(published.permille), published.class, published.seed),
                (large.figure, large.class(), large.seed()),
                "N = {members}: rlnode-sim found"
            );
            assert_eq!(
                (u64::from(published.units), published.units_class, published.units_seed),
                (small.figure, small.class(), small.seed()),
                "N = {members}: rlnode-sim found"
            );
        }
    }
}

/// Measures an attack, from which the cluster must recover without breaking an invariant.
fn damage(attack: &str) -> AttackDamage {
    let attack = Attack::parse(attack).unwrap();
    assert_recovers(&attack);
    let scenario = attack.scenario();
    AttackDamage::of(&scenario, &Simulation::run(scenario.clone()).unwrap())
}

/// Ten nodes each get a request for the whole bucket, while one link is too slow for an earmark
/// to complete within `max_wait`. Then each gets requests for single units. The overshoot must not
/// exceed one burst, and every invariant must hold.
#[test]
fn competing_earmarks_on_a_slow_link_stay_bounded() {
    let damage = damage(
        "N=10 seed=1004190 burst=4 window=10000 wait=5 delay=1000 jitter=0 loss=0 \
         line=20:3ff:3000 line=3ff:20:3000 ask=207260:3ff:0:1:4:10000:0 \
         ask=219417:3ff:0:4:1:0:60",
    );
    assert!(damage.units <= 4, "{damage:?}");
    assert!(damage.violations.is_empty(), "{damage:?}");
}

/// Seven overloaded nodes get large requests that together exceed the bucket. Two overlapping
/// partitions begin, the first while those checks may still wait. Each group must count all that it
/// admits, and still use its quota. No node has earned a large share, so the overshoot has the same
/// bound as in any partition under an even load.
#[test]
fn large_requests_in_overlapping_partitions_stay_bounded() {
    let attack = Attack::parse(
        "N=7 seed=113728 burst=200 window=1000 wait=20 delay=1000 jitter=500 loss=0 \
         line=7f:77:3000 ask=240285:7f:0:279:1:1132000:0 ask=241486:7f:0:400:2:1132000:0 \
         ask=245872:26:0:1:106:100000:0 ask=245887:2b:0:300:1:979000:0 \
         ask=247050:7f:2:29:1:16743:0 ask=247089:7f:0:1:174:0:0 ask=253603:7f:0:351:2:1644000:-60 \
         ask=279111:7f:0:391:1:1633277:0 cut=254104:829094:1b:0 cut=287533:1964666:2:0",
    );
    let (record, report) = run_checked(&attack.unwrap().scenario_with_quiet_end());
    assert!(record.changes > 0, "no node noticed a partition");
    assert!(report.overshoot_percent <= 2.0, "{report:?}");
    assert!(report.utilisation_percent >= 85.0, "{report:?}");
}

/// One of five nodes is paused for a second and cannot acknowledge earmarks, while the others
/// get requests for most or all of the bucket. The overshoot must not exceed 40 units of the burst
/// of 99.
#[test]
fn large_requests_during_a_pause_stay_bounded() {
    let damage = damage(
        "N=5 seed=355468 burst=99 window=1000 wait=20 delay=1000 jitter=0 loss=0 \
         line=7:1f:50000 line=1e:1f:3000 ask=588620:1f:0:5:99:99573:60 \
         ask=596508:1e:0:6:57:1403974:-60 pause=585199:1600197:0",
    );
    assert!(damage.units <= 40, "{damage:?}");
}

/// Three nodes get requests for the whole bucket. One is then partitioned, and another crashes and
/// takes a snapshot from the third. Under continued load the overshoot must not exceed 65 % of the
/// burst, and every invariant must hold.
#[test]
fn a_crash_during_a_partition_stays_bounded() {
    let damage = damage(
        "N=3 seed=151358 burst=999 window=3600000 wait=5 delay=5000 jitter=0 \
         loss=0 ask=20934:7:0:2:999:0:-400 ask=29588:7:0:2000:1:1223000:-400 \
         ask=37471:4:0:2601:4:1222144:0 ask=1313311:7:0:213:19:1362000:2000 \
         cut=36691:1703260:1:0 crash=112359:223977:2",
    );
    assert!(damage.permille <= 650, "{damage:?}");
    assert!(damage.violations.is_empty(), "{damage:?}");
}

/// The last frame of a node before a partition carries most of the bucket. Its peers must not take
/// that for usage which the node lacks, or its level is too high after the resync.
#[test]
fn a_large_batch_just_before_a_partition_leaves_the_levels_right() {
    let damage = damage(
        "N=3 seed=457447 burst=300 window=1000 wait=20 delay=200 jitter=0 loss=0 \
         ask=196556:1:0:600:1:1483000:0 ask=197191:5:0:300:1:0:2000 ask=236350:7:0:100:1:2000:400 \
         ask=300671:7:0:600:1:1883000:0 ask=322412:1:0:1:57:300:-400 cut=236435:967366:6:0",
    );
    assert!(damage.violations.is_empty(), "{damage:?}");
}

/// Two nodes drain a full bucket within ten milliseconds, which exhausts the budget of early
/// flushes. The bucket then looks overloaded, but neither node may hide its usage from the other.
#[test]
fn a_burst_beyond_the_flush_budget_stays_bounded() {
    let damage = damage(
        "N=2 seed=846701 burst=300 window=1000 wait=0 delay=200 jitter=0 loss=0 \
         ask=623189:2:0:3:234:250000:60 ask=623953:1:0:3:1:3:-2000 ask=624743:3:0:391:1:9925:0",
    );
    assert!(damage.permille <= 50, "{damage:?}");
}

/// Two nodes restart during overlapping partitions, one of them one-way, so that nodes must rejoin.
/// No node may request polls in a busy loop, and the cluster must settle.
#[test]
fn a_rejoining_node_does_not_poll_in_a_busy_loop() {
    let attack = Attack::parse(
        "N=5 seed=640414 burst=3 window=50 wait=0 delay=1000 jitter=0 loss=0 \
         ask=280421:4:0:1:2:2000:0 ask=282426:1b:3:963:1:321000:0 ask=606158:1f:0:4:1:2000:0 \
         ask=608589:1e:0:1:1:0:-60 cut=0:1283337:f:0 restart=236892:634091:1 \
         restart=644091:796916:0 cut=282407:4159274:1e:1",
    );
    run_checked(&attack.unwrap().scenario_with_quiet_end());
}
