//! Ordinary mishaps that kill no process: slow disks, bad bits, clocks that are set, former voters.

use limiter::{Quota, Rate, Window};

use super::fleet::{Fleet, simulate, sleep_ms};
use super::group::{ASKER, LOGINS, assert_usage_is_kept, used_fleet};
use super::host::{SECOND, name_of};

/// Between 600 and 780 ms, the leader committed nothing, but was never quiet for long enough.
#[test]
fn checks_pass_however_slow_the_disk_of_the_leader_is() {
    for delay_ms in (200..=1_000).step_by(50) {
        simulate(async {
            let fleet = Fleet::started(LOGINS, None).await;
            let leader = fleet.whole().await;
            fleet.world().machines[leader].disk_delay_ms = delay_ms;
            let mut passed = 0;
            for key in 0..20 {
                passed += fleet.passes(ASKER, key, 1).await;
            }
            assert!(passed >= 18, "{passed} at {delay_ms} ms");
        });
    }
}

/// The members followed the highest term of any group.
#[test]
fn replaced_voters_that_return_have_no_say() {
    simulate(async {
        let mut fleet = Fleet::new(1, 5, &[LOGINS], None);
        fleet.settings.voters.truncate(3);
        fleet.heal();
        for _ in 0..3 {
            let leader = fleet.whole().await;
            fleet.kill(leader);
            fleet.leader_after(leader).await;
            fleet.heal();
        }
        (0..3).for_each(|voter| fleet.cut_off(voter));
        sleep_ms(1_000).await;
        fleet.settings.voters = (3..6).map(name_of).collect();
        (3..7).for_each(|machine| fleet.service(machine).configure(fleet.settings.clone()));
        fleet.whole().await;
        assert_eq!(fleet.passes(6, 0, 9).await, 5);
        fleet.heal();
        sleep_ms(5_000).await;
        assert_eq!(fleet.passes(6, 0, 9).await, 0);

        // Their leader must not hold up an election either.
        let leader = fleet.whole().await;
        fleet.kill(leader);
        assert!(fleet.leader_after(leader).await >= 3);
    });
}

/// A row from the future never aged.
#[test]
fn a_spent_key_refills_after_all_clocks_have_gone_back() {
    let quotas = [
        Rate::per_second(5).with_burst(5),
        Quota::SlidingLog { limit: 5, period_ns: SECOND },
        Quota::FixedWindow { limit: 5, window: Window::Period(SECOND) },
        Quota::SlidingWindow { limit: 5, period_ns: SECOND },
    ];
    for (quota, refilled) in quotas.into_iter().map(|it| (it, 5)).chain([(LOGINS, 0)]) {
        simulate(async {
            let fleet = Fleet::started(quota.clone(), None).await;
            assert_eq!(fleet.passes(ASKER, 0, 5).await, 5);
            for machine in &mut fleet.world().machines {
                machine.clock_offset_ns = -3_600 * SECOND.cast_signed();
            }
            fleet.whole().await;
            fleet.passes(ASKER, 0, 1).await;
            sleep_ms(5_000).await;
            assert_eq!(fleet.passes(ASKER, 0, 5).await, refilled, "{quota:?}");
        });
    }
}

/// The leader sent its damaged file for good.
#[test]
fn a_voter_joins_although_the_snapshot_of_the_leader_has_gone_bad() {
    for at in [20, 2_000] {
        simulate(async {
            let mut fleet = used_fleet().await;
            let leader = fleet.whole().await;
            fleet.world().machines[leader].files.get_mut("snapshot").unwrap()[at] ^= 1;
            fleet.lose_disk((leader + 1) % 3).await;
            fleet.heal();
            assert_eq!(fleet.whole().await, leader);
            assert_usage_is_kept(&fleet).await;
        });
    }
}

/// It read the file at every tick.
#[test]
fn the_leader_leaves_its_snapshot_alone_until_the_voter_that_needs_it_is_back() {
    simulate(async {
        let mut fleet = Fleet::started(LOGINS, None).await;
        let leader = fleet.whole().await;
        fleet.kill((leader + 1) % 3);
        for key in 0..600 {
            fleet.passes(ASKER, key, 1).await;
        }
        sleep_ms(1_000).await;
        let reads = fleet.world().machines[leader].reads;
        sleep_ms(5_000).await;
        assert_eq!(fleet.world().machines[leader].reads, reads);
        fleet.heal();
        fleet.whole().await;
        fleet.kill((leader + 2) % 3);
        assert_eq!(fleet.passes(ASKER, 0, 9).await, 4);
    });
}

/// The node denied from its copy of the bucket, while its own return was in flight.
#[test]
fn a_caller_can_spend_at_once_what_it_has_returned() {
    simulate(async {
        let fleet = Fleet::started(LOGINS, None).await;
        assert_eq!(fleet.passes(ASKER, 0, 5).await, 5);
        fleet.refund(ASKER, 0);
        assert_eq!(fleet.passes(ASKER, 0, 5).await, 1);
    });
}

/// The leader decided nothing for a limit that its own file lacked.
#[test]
fn a_new_algorithm_goes_from_host_to_host_in_any_order_and_admits_both_quotas_at_most() {
    let bucket = [Rate { count: 3, period_ns: 900 * SECOND }.with_burst(3)];
    for order in [[0, 1, 2, 3, 4], [4, 3, 2, 1, 0]] {
        simulate(async {
            let (fleet, mut passed) = (Fleet::started(LOGINS, None).await, 0);
            for (step, changed) in (1..).zip(order) {
                fleet.replace_limits(changed, &bucket);
                for machine in 0..5 {
                    assert_eq!(fleet.passes(machine, 10 * step + machine as u64, 1).await, 1);
                    passed += fleet.passes(machine, 0, 9).await;
                }
            }
            assert_eq!(passed, 5 + 3);
        });
    }
}

/// The node gave up its calls as soon as it heard of the next leader.
#[test]
fn a_refund_that_a_deposed_leader_declines_goes_to_the_next() {
    simulate(async {
        let mut fleet = Fleet::started(LOGINS, None).await;
        let leader = fleet.whole().await;
        assert_eq!(fleet.passes(ASKER, 0, 5).await, 5);
        // The refund waits behind a check whose commit never ends.
        fleet.world().machines[leader].is_disk_hung = true;
        tokio::spawn(fleet.check(leader, (0, 1), 1));
        sleep_ms(10).await;
        fleet.refund(ASKER, 0);
        sleep_ms(10).await;
        fleet.pause(leader);
        fleet.leader_after(leader).await;
        sleep_ms(300).await;
        fleet.start(leader);
        sleep_ms(3_000).await;
        assert_eq!(fleet.passes(ASKER, 0, 5).await, 1);
    });
}

/// The refund found no unit in the short log, and left its row alone. The long log then revived that.
#[test]
fn a_refund_outlasts_the_return_to_a_longer_log() {
    simulate(async {
        let fleet = Fleet::started(LOGINS, None).await;
        let roll_out = |quota: Quota| {
            let quotas = [quota];
            (0..fleet.machines()).for_each(|machine| fleet.replace_limits(machine, &quotas));
        };
        assert_eq!(fleet.passes(ASKER, 0, 2).await, 2);
        roll_out(Quota::SlidingLog { limit: 5, period_ns: SECOND });
        assert_eq!(fleet.passes(ASKER, 0, 2).await, 2);
        sleep_ms(1_500).await;
        fleet.refund(ASKER, 0);
        sleep_ms(100).await;
        roll_out(LOGINS);
        assert_eq!(fleet.passes(ASKER, 0, 5).await, 2);
    });
}
