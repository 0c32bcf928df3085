//! The life of a group: its start, lost and damaged disks, other voters, and a full table.

use limiter::{Quota, Reason};

use super::fleet::{Fleet, simulate, sleep_ms};
use super::host::{MS, SECOND, name_of};
use crate::{KEYS_PERCENT_MAX, Status, VoterState};

pub(super) const LOGINS: Quota = Quota::SlidingLog { limit: 5, period_ns: 900 * SECOND };
/// A machine that does not vote at first.
pub(super) const ASKER: usize = 3;
/// Their rows fill several snapshots.
const KEYS: u64 = 600;

/// A fleet in which each of the keys has used 3 of its 5 units.
pub(super) async fn used_fleet() -> Fleet {
    let fleet = Fleet::started(LOGINS, None).await;
    for key in 0..KEYS {
        assert_eq!(fleet.check(ASKER, (0, key), 3).await, Some(Reason::Ok));
    }
    fleet
}

pub(super) async fn assert_usage_is_kept(fleet: &Fleet) {
    fleet.whole().await;
    for key in (0..KEYS).step_by(7) {
        assert_eq!(fleet.passes(ASKER, key, 5).await, 2, "key {key}");
    }
}

fn has_state(voter: usize, state: VoterState) -> impl Fn(&Status) -> Option<()> {
    move |status| (status.voters[voter].state == state).then_some(())
}

#[test]
fn a_group_starts_only_with_all_voters() {
    simulate(async {
        let mut fleet = Fleet::new(1, 3, &[LOGINS], None);
        (1..fleet.machines()).for_each(|machine| fleet.start(machine));
        sleep_ms(10_000).await;
        assert_eq!(fleet.check(ASKER, (0, 0), 1).await, Some(Reason::Isolated));
        fleet.start(0);
        fleet.whole().await;
        assert_eq!(fleet.passes(ASKER, 0, 9).await, 5);
    });
}

#[test]
fn usage_survives_the_death_of_all_voters() {
    simulate(async {
        let mut fleet = used_fleet().await;
        (0..3).for_each(|voter| fleet.kill(voter));
        sleep_ms(1_000).await;
        assert!(fleet.world().machines[..3].iter().all(|it| !it.files["snapshot"].is_empty()));
        fleet.heal();
        assert_usage_is_kept(&fleet).await;
    });
}

#[test]
fn each_voter_in_turn_comes_back_from_a_lost_or_damaged_disk() {
    for file in [None, Some("log"), Some("snapshot")] {
        simulate(async {
            let mut fleet = used_fleet().await;
            for voter in 0..3 {
                fleet.kill(voter);
                sleep_ms(1).await;
                match file {
                    None => fleet.lose_disk(voter).await,
                    Some(name) => {
                        fleet.world().machines[voter].files.get_mut(name).unwrap()[20] ^= 1;
                    }
                }
                fleet.heal();
                fleet.whole().await;
            }
            assert_usage_is_kept(&fleet).await;
        });
    }
}

/// The follower takes that for a torn write, and keeps its id.
#[test]
fn the_leader_repairs_a_follower_whose_log_has_lost_its_end() {
    simulate(async {
        let mut fleet = Fleet::started(LOGINS, None).await;
        let (leader, before) = (fleet.whole().await, fleet.status().group);
        let follower = (leader + 1) % 3;
        let length = fleet.world().machines[follower].files["log"].len();
        assert_eq!(fleet.passes(ASKER, 0, 3).await, 3);
        sleep_ms(200).await;
        fleet.kill(follower);
        fleet.world().machines[follower].files.get_mut("log").unwrap().truncate(length + 1);
        fleet.heal();
        assert_eq!(fleet.whole().await, leader);
        assert_eq!(fleet.status().group.map(|it| it.term), before.map(|it| it.term));
        // The follower is needed for a majority.
        fleet.kill((leader + 2) % 3);
        assert_eq!(fleet.passes(ASKER, 0, 5).await, 2);
    });
}

#[test]
fn two_lost_disks_stop_the_group_until_the_third_is_emptied() {
    simulate(async {
        let mut fleet = used_fleet().await;
        let former = fleet.status().group.unwrap().id;
        fleet.lose_disk(0).await;
        fleet.lose_disk(1).await;
        fleet.heal();
        sleep_ms(20_000).await;
        assert_eq!(fleet.check(4, (0, 0), 1).await, Some(Reason::Isolated));
        (0..3).for_each(|voter| fleet.kill(voter));
        for voter in 0..3 {
            fleet.lose_disk(voter).await;
        }
        fleet.heal();
        fleet.whole().await;
        assert_ne!(fleet.status().group.unwrap().id, former);
        assert_eq!(fleet.passes(4, 0, 9).await, 5);
    });
}

#[test]
fn a_reload_replaces_a_dead_voter() {
    simulate(async {
        let mut fleet = used_fleet().await;
        fleet.kill(0);
        fleet.settings.voters[0] = name_of(ASKER);
        fleet.reload();
        fleet.whole().await;
        // The new voter is needed for a majority.
        fleet.kill(1);
        fleet.leader_after(1).await;
        assert_eq!(fleet.passes(4, 1, 5).await, 2);
    });
}

/// They once joined the group of the old leader, which never took them in.
#[test]
fn voters_that_replace_all_others_start_a_group_even_if_they_reload_first() {
    simulate(async {
        let mut fleet = Fleet::new(1, 5, &[LOGINS], None);
        fleet.settings.voters.truncate(3);
        fleet.heal();
        fleet.whole().await;
        let former = fleet.status().group.unwrap().id;
        fleet.settings.voters = (3..6).map(name_of).collect();
        (3..6).for_each(|voter| fleet.service(voter).configure(fleet.settings.clone()));
        sleep_ms(2_000).await;
        fleet.reload();
        fleet.whole().await;
        assert_ne!(fleet.status().group.unwrap().id, former);
        assert_eq!(fleet.passes(0, 0, 9).await, 5);
    });
}

/// It once did, so `when_isolated = "allow"` admitted its queued checks beside a healthy leader.
#[test]
fn a_node_does_not_take_its_own_pause_for_isolation() {
    for pause_ms in [700, 5_000] {
        simulate(async {
            let mut fleet = Fleet::started(LOGINS, None).await;
            sleep_ms(3_000).await;
            fleet.pause(ASKER);
            fleet.cut_off(ASKER);
            sleep_ms(pause_ms).await;
            fleet.start(ASKER);
            sleep_ms(1_000).await;
            assert!(!fleet.service(ASKER).status().is_isolated);
            sleep_ms(1_100).await;
            assert!(fleet.service(ASKER).status().is_isolated);
        });
    }
}

#[test]
fn a_voter_that_returns_does_not_depose_the_leader() {
    simulate(async {
        let mut fleet = Fleet::started(LOGINS, None).await;
        let (leader, before) = (fleet.whole().await, fleet.status().group);
        fleet.cut_off((leader + 1) % 3);
        sleep_ms(10_000).await;
        fleet.heal();
        assert_eq!((fleet.whole().await, fleet.status().group), (leader, before));
    });
}

#[test]
fn a_leader_whose_clock_jumps_or_whose_disk_fails_is_replaced() {
    for is_clock in [true, false] {
        simulate(async {
            let fleet = used_fleet().await;
            let leader = fleet.whole().await;
            match is_clock {
                true => {
                    fleet.world().machines[leader].clock_offset_ns = 3_600 * SECOND.cast_signed();
                }
                false => fleet.world().machines[leader].is_disk_full = true,
            }
            let passed = fleet.passes(ASKER, 0, 5).await;
            fleet.leader_after(leader).await;
            assert!(passed + fleet.passes(ASKER, 0, 5).await <= 2);
            assert_eq!(fleet.passes(ASKER, 1, 5).await, 2);
            if !is_clock {
                fleet.wait_for(has_state(leader, VoterState::Failed)).await;
            }
        });
    }
}

#[test]
fn a_new_leader_answers_within_a_second() {
    simulate(async {
        let mut fleet = Fleet::started(LOGINS, None).await;
        let (leader, killed_ns) = (fleet.whole().await, fleet.world().now_ns());
        fleet.kill(leader);
        assert_eq!(fleet.passes(ASKER, 0, 9).await, 5);
        assert!(fleet.world().now_ns() - killed_ns < 1_000 * MS);
    });
}

#[test]
fn a_leader_whose_disk_hangs_is_replaced_within_a_second() {
    simulate(async {
        let fleet = Fleet::started(LOGINS, None).await;
        let (leader, hung_ns) = (fleet.whole().await, fleet.world().now_ns());
        fleet.world().machines[leader].is_disk_hung = true;
        assert_eq!(fleet.passes(ASKER, 0, 1).await, 0);
        assert_eq!(fleet.passes(ASKER, 1, 9).await, 5);
        assert!(fleet.world().now_ns() - hung_ns < 1_000 * MS);
    });
}

#[test]
fn a_voter_counts_as_failed_while_its_disk_hangs() {
    for after_leader in 0..2 {
        simulate(async {
            let mut fleet = Fleet::started(LOGINS, None).await;
            let voter = (fleet.whole().await + after_leader) % 3;
            fleet.world().machines[voter].is_disk_hung = true;
            fleet.passes(ASKER, 0, 1).await;
            fleet.wait_for(has_state(voter, VoterState::Failed)).await;
            assert_eq!(fleet.passes(ASKER, 1, 9).await, 5);
            fleet.heal();
            fleet.whole().await;
        });
    }
}

/// A leader that went on in its term once left them waiting for two seconds.
#[test]
fn checks_in_flight_end_soon_after_a_quick_restart_of_the_leader() {
    simulate(async {
        let mut fleet = Fleet::started(LOGINS, None).await;
        let (leader, killed_ns) = (fleet.whole().await, fleet.world().now_ns());
        fleet.pause(leader);
        let in_flight = tokio::spawn(fleet.check(ASKER, (0, 0), 1));
        sleep_ms(10).await;
        fleet.kill(leader);
        fleet.heal();
        assert_eq!(in_flight.await.expect("no panic"), Some(Reason::Share));
        assert!(fleet.world().now_ns() - killed_ns < 1_000 * MS);
    });
}

#[test]
fn a_check_waits_for_the_disk_of_the_leader_and_then_for_that_of_a_follower() {
    simulate(async {
        let fleet = Fleet::started(LOGINS, None).await;
        fleet.world().disk_ms = (40, 40);
        let (leader, asked_ns) = (fleet.whole().await, fleet.world().now_ns());
        assert_eq!(fleet.passes(leader, 0, 1).await, 1);
        assert!((80..90).contains(&((fleet.world().now_ns() - asked_ns) / MS)));
    });
}

/// The leader once gave up on each reply after 100 ms, so distant voters never committed. With slow
/// disks, two candidates deposed each other forever.
#[test]
fn voters_serve_and_fail_over_while_a_round_trip_and_a_sync_take_200_ms() {
    assert_serve_and_fail_over([1, 50, 99]);
}

#[test]
#[ignore = "slow; run `scripts/long variants`"]
fn voters_serve_and_fail_over_however_the_link_and_the_disk_divide_200_ms() {
    assert_serve_and_fail_over((1..100).step_by(7));
}

fn assert_serve_and_fail_over(links_ms: impl IntoIterator<Item = u64>) {
    for link_ms in links_ms {
        simulate(async {
            let disk_ms = 199 - 2 * link_ms;
            let mut fleet = Fleet::new(link_ms, 3, &[LOGINS], None);
            fleet.world().link_ms = (link_ms, link_ms);
            fleet.world().disk_ms = (disk_ms, disk_ms);
            fleet.heal();
            fleet.whole().await;
            for key in 0..20 {
                assert_eq!(fleet.passes(ASKER, key, 3).await, 3, "{link_ms} ms, key {key}");
                sleep_ms(key * 25).await;
            }
            let leader = fleet.whole().await;
            fleet.kill(leader);
            fleet.leader_after(leader).await;
            assert_eq!(fleet.passes(ASKER, 0, 5).await, 2, "{link_ms} ms");
            assert_eq!(fleet.status().group.expect("a group").term, 2, "{link_ms} ms");
        });
    }
}

/// One round trip leads to the leader, one commits, and one may wait for the previous commit.
#[test]
fn under_load_a_check_at_distant_voters_takes_under_four_round_trips() {
    simulate(async {
        let fleet = Fleet::started(LOGINS, None).await;
        fleet.world().link_ms = (75, 75);
        let waited_ms = async |key: u64| {
            sleep_ms(key * 10).await;
            let asked_ns = fleet.world().now_ns();
            assert_eq!(fleet.passes(ASKER, key, 1).await, 1);
            (fleet.world().now_ns() - asked_ns) / MS
        };
        let waits = futures_util::future::join_all((0..KEYS).map(waited_ms)).await;
        // In the first second, the node learns the distance.
        assert!(waits[100..].iter().all(|ms| *ms < 4 * 150), "{waits:?}");
    });
}

#[test]
fn a_spent_key_is_denied_without_the_leader() {
    simulate(async {
        let fleet = Fleet::started(LOGINS, None).await;
        assert_eq!(fleet.passes(ASKER, 0, 5).await, 5);
        let before = (fleet.service(ASKER).status().counts, fleet.world().now_ns());
        assert_eq!(fleet.passes(ASKER, 0, 1_000).await, 0);
        assert_eq!((fleet.service(ASKER).status().counts, fleet.world().now_ns()), before);
    });
}

#[test]
fn a_full_table_denies_new_keys_until_rows_expire_and_forgets_none() {
    simulate(async {
        let mut fleet =
            Fleet::started(Quota::SlidingLog { limit: 5, period_ns: 60 * SECOND }, None).await;
        fleet.settings.table_bytes_max = 32 << 10;
        fleet.reload();
        let mut key = 0;
        while fleet.check(ASKER, (0, key), 3).await == Some(Reason::Ok) {
            key += 1;
            assert!(key < 1_000, "the table has no bound");
        }
        assert_eq!(fleet.check(ASKER, (0, key), 3).await, Some(Reason::Full));
        fleet.wait_for(|it| it.group.filter(|it| it.table_percent == KEYS_PERCENT_MAX)).await;
        assert_eq!(fleet.passes(ASKER, 0, 5).await, 2);
        sleep_ms(70_000).await;
        for _ in 0..1_000 {
            if fleet.check(ASKER, (0, key), 1).await == Some(Reason::Ok) {
                return;
            }
        }
        panic!("expired rows keep their room");
    });
}

#[test]
fn a_flooded_limit_leaves_room_in_the_table_for_another() {
    simulate(async {
        let mut fleet = Fleet::new(1, 3, &[LOGINS, LOGINS], None);
        fleet.settings.table_bytes_max = 32 << 10;
        fleet.heal();
        fleet.whole().await;
        let mut admitted = [0, 0];
        for (limit, key) in (0..2).flat_map(|limit| (0..400).map(move |key| (limit, key))) {
            admitted[limit] +=
                u32::from(fleet.check(ASKER, (limit, key), 1).await == Some(Reason::Ok));
        }
        assert!(
            (150..175).contains(&admitted[0]) && (10..20).contains(&admitted[1]),
            "{admitted:?}"
        );
    });
}

#[test]
fn a_key_that_is_checked_under_a_slower_limit_keeps_its_usage_for_that_limit() {
    simulate(async {
        let mut fleet =
            Fleet::started(Quota::SlidingLog { limit: 5, period_ns: 10 * SECOND }, None).await;
        assert_eq!(fleet.passes(ASKER, 0, 5).await, 5);
        fleet.quotas = vec![LOGINS];
        (0..fleet.machines()).for_each(|machine| fleet.kill(machine));
        fleet.heal();
        fleet.whole().await;
        assert_eq!(fleet.passes(ASKER, 0, 5).await, 0);
        // Other keys make the voters sweep their table.
        for key in 1..KEYS {
            assert_eq!(fleet.passes(ASKER, key, 1).await, 1);
            sleep_ms(100).await;
        }
        assert_eq!(fleet.passes(ASKER, 0, 5).await, 0);
    });
}

#[test]
fn a_reload_with_another_folder_leaves_the_voters_running() {
    simulate(async {
        let mut fleet = Fleet::started(LOGINS, None).await;
        let before = fleet.status().group;
        fleet.settings.dir = "other".into();
        fleet.reload();
        fleet.whole().await;
        assert_eq!(fleet.status().group, before);
    });
}
