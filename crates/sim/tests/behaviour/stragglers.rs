//! One sick host makes no healthy member deny, and a flood gains little by it.

use sim::attack::{Attack, AttackDamage};
use sim::clock::SECOND;
use sim::fleet::{FleetFault, FleetFigures, FleetKeys, FleetRun};
use sim::{LimitSpec, Scenario, SimAlgorithm};

use crate::fleets::{limits, on_a_lan};
use crate::{quick_or_all, run_checked};

fn sick(nodes: usize, limit: LimitSpec, keys: FleetKeys, fault: FleetFault) -> FleetRun {
    FleetRun { fault: Some(fault), ..on_a_lan(nodes, limit, keys, 1_000 / nodes as u64) }
}

fn measure(run: &FleetRun) -> FleetFigures {
    let figures = run.measure().unwrap();
    assert_eq!(figures.violations, Vec::<String>::new(), "{run:?}");
    figures
}

fn assert_nobody_suffers(nodes: usize, fault: FleetFault) {
    // A node waits 4.6 ms before it skips a peer, so that a lost packet can arrive. On 64 members,
    // the slowest checks take 5.3 ms of the 8 ms that their callers wait.
    let p99_ms_max = if nodes > 32 { 5.5 } else { 5.0 };
    for limit in limits() {
        let run = sick(nodes, limit, FleetKeys::Zipf, fault);
        let figures = measure(&run);
        let holds = figures.needless_percent <= 0.1
            && figures.bursts_denied_percent <= 1.0
            && figures.honest_p99_ms <= p99_ms_max;
        assert!(holds, "{run:?}\n{figures:#?}");
    }
}

fn assert_floods_gain_a_tenth(nodes: usize, algorithm: SimAlgorithm) {
    for fault in [FleetFault::Stall, FleetFault::SlowLink] {
        for (seed, limit) in (0..).zip(limits()) {
            let run =
                FleetRun { seed, ..sick(nodes, limit.by(algorithm), FleetKeys::Floods, fault) };
            let figures = measure(&run);
            assert!(figures.overshoot_units <= (limit.burst / 10).max(1), "{run:?}\n{figures:#?}");
        }
    }
}

#[test]
fn a_stalled_or_dead_member_denies_no_honest_key() {
    for nodes in [3, 8] {
        assert_nobody_suffers(nodes, FleetFault::Stall);
        assert_nobody_suffers(nodes, FleetFault::Death);
    }
    assert_nobody_suffers(8, FleetFault::ThreeStalls);
}

#[test]
#[ignore = "slow; run `scripts/long variants`"]
fn large_fleets_are_not_hurt_by_stragglers_either() {
    for nodes in [32, 64] {
        assert_nobody_suffers(nodes, FleetFault::Stall);
        assert_nobody_suffers(nodes, FleetFault::Death);
        assert_floods_gain_a_tenth(nodes, SimAlgorithm::TokenBucket);
    }
    assert_nobody_suffers(32, FleetFault::ThreeStalls);
}

#[test]
fn a_flood_during_a_stall_or_on_a_slow_link_gains_at_most_a_tenth() {
    for &nodes in quick_or_all(&[3][..], &[3, 8]) {
        assert_floods_gain_a_tenth(nodes, SimAlgorithm::TokenBucket);
    }
    assert_floods_gain_a_tenth(5, SimAlgorithm::SlidingLog);
}

#[test]
fn a_member_that_is_cut_off_adds_at_most_half_a_burst_and_one_unit() {
    for (nodes, limit) in limits().into_iter().flat_map(|it| [(3, it), (8, it)]) {
        let run = sick(nodes, limit, FleetKeys::Floods, FleetFault::Lag);
        assert!(measure(&run).overshoot_units <= limit.burst / 2 + 1, "{run:?}");
    }
}

#[test]
fn waiting_for_late_peers_trades_that_overshoot_for_denials() {
    let limit = LimitSpec::balanced(100, 100, 3_600 * SECOND);
    let waiting = |keys| {
        measure(&FleetRun { waits_for_late_peers: true, ..sick(8, limit, keys, FleetFault::Lag) })
    };
    assert_eq!(waiting(FleetKeys::Floods).overshoot_units, 0);
    assert!(waiting(FleetKeys::Zipf).bursts_denied_percent > 10.0);
}

/// Three of seven members each earn a share, and are then cut off. All get a flood afterwards.
#[test]
fn three_cuts_in_turn_add_up_unless_the_members_wait() {
    let attack = Attack::parse(
        "N=7 seed=1 burst=1000 window=3600000 wait=8 delay=250 jitter=0 loss=0 \
         ask=0:7f:1:1:1:0:0 ask=500000:1:0:40:1:1000:0 ask=530000:2:0:60:1:1000:0 \
         ask=580000:4:0:100:1:1000:0 ask=650000:7f:0:1000:1:50000:0 cut=520000:900000:1:0 \
         cut=570000:900000:2:0 cut=620000:900000:4:0",
    );
    let attack = attack.unwrap();
    let [skipping, waiting] = [false, true].map(|waits_for_late_peers| {
        let scenario = Scenario { waits_for_late_peers, ..attack.scenario_with_quiet_end() };
        AttackDamage::of(&scenario, &run_checked(&scenario).0).units
    });
    assert!((502..=3 * 501).contains(&skipping), "{skipping}");
    assert_eq!(waiting, 0);
}

/// The member is like a stalled host that answers its waiting clients before it reads its links.
/// The others have denied nothing yet when they skip it.
#[test]
fn a_flood_of_a_new_key_leaves_a_skipped_member_its_part() {
    for (nodes, all) in [(3, "7"), (8, "ff")] {
        let attack = Attack::parse(&format!(
            "N={nodes} seed=1 burst=100 window=3600000 wait=8 delay=250 jitter=0 \
             loss=0 ask=0:{all}:1:1:1:0:0 ask=510000:{all}:0:100:1:0:0 cut=500000:600000:1:0"
        ));
        let scenario = attack.unwrap().scenario_with_quiet_end();
        assert_eq!(AttackDamage::of(&scenario, &run_checked(&scenario).0).units, 0, "N={nodes}");
    }
}

/// A peer that missed the earmark for a whole burst was skipped, and spent its third meanwhile.
#[test]
fn a_peer_that_misses_one_packet_is_not_skipped() {
    for (delay, later) in [(250, 4_400), (20_000, 70_000)] {
        for seed in 1..=quick_or_all(30, 60) {
            let attack = Attack::parse(&format!(
                "N=3 seed={seed} burst=300 window=3600000 wait=210 delay={delay} \
                 jitter=0 loss=20000 ask=0:1:0:1:300:0:0 ask={later}:6:0:100:1:0:0"
            ));
            let scenario = attack.unwrap().scenario_with_quiet_end();
            let damage = AttackDamage::of(&scenario, &run_checked(&scenario).0);
            assert_eq!(damage.units, 0, "delay {delay}, seed {seed}");
        }
    }
}
