//! Which voters an orchestrator may count on.

use super::fleet::{Fleet, simulate, sleep_ms};
use super::group::{ASKER, LOGINS, used_fleet};
use crate::VoterFitness::{self, Fit, Unfit, Waiting};

fn fitness(fleet: &Fleet, voter: usize) -> VoterFitness {
    fleet.service(voter).fitness().expect("a voter")
}

/// Each voter starts only once the one before it has passed its probe, as in a rollout.
async fn start_in_turn(fleet: &mut Fleet, expected: [VoterFitness; 3]) {
    for (voter, expected) in expected.into_iter().enumerate() {
        fleet.start(voter);
        sleep_ms(5_000).await;
        assert_eq!(fitness(fleet, voter), expected, "voter {voter}");
    }
    assert_eq!([0, 1, 2].map(|voter| fitness(fleet, voter)), [Fit; 3]);
}

#[test]
fn voters_can_found_a_group_and_recover_one_at_a_time() {
    simulate(async {
        let mut fleet = Fleet::new(1, 3, &[LOGINS], None);
        start_in_turn(&mut fleet, [Waiting, Waiting, Fit]).await;
        (0..3).for_each(|voter| fleet.kill(voter));
        sleep_ms(1_000).await;
        start_in_turn(&mut fleet, [Waiting, Fit, Fit]).await;
    });
}

#[test]
fn the_leader_may_go_as_soon_as_a_voter_with_a_new_disk_is_fit() {
    simulate(async {
        let mut fleet = used_fleet().await;
        assert_eq!(fleet.service(ASKER).fitness(), None);
        let leader = fleet.whole().await;
        let new = (leader + 1) % 3;
        fleet.lose_disk(new).await;
        fleet.start(new);
        fleet.wait_for(|_| (!matches!(fitness(&fleet, new), Unfit(_))).then_some(())).await;
        fleet.kill(leader);
        fleet.leader_after(leader).await;
        assert_eq!(fleet.passes(ASKER, 0, 5).await, 2);
        assert_eq!(fitness(&fleet, new), Fit);
    });
}

#[test]
fn a_follower_is_unfit_while_it_does_not_get_or_store_the_leaders_entries() {
    let faults: [fn(&Fleet, usize, usize); 4] = [
        |fleet, voter, _| fleet.world().machines[voter].is_disk_full = true,
        |fleet, voter, _| fleet.world().machines[voter].is_disk_hung = true,
        |fleet, voter, leader| fleet.world().cuts.extend([(voter, leader), (leader, voter)]),
        |fleet, voter, _| fleet.world().machines[voter].disk_delay_ms = 3_000,
    ];
    for (index, fault) in faults.into_iter().enumerate() {
        simulate(async {
            let mut fleet = Fleet::started(LOGINS, None).await;
            let leader = fleet.whole().await;
            let voter = (leader + 1) % 3;
            fault(&fleet, voter, leader);
            for key in 0..50 {
                fleet.passes(ASKER, key, 1).await;
                sleep_ms(100).await;
                assert_eq!(fitness(&fleet, (leader + 2) % 3), Fit);
            }
            assert!(matches!(fitness(&fleet, voter), Unfit(_)), "fault {index}");
            fleet.heal();
            fleet.wait_for(|_| (fitness(&fleet, voter) == Fit).then_some(())).await;
        });
    }
}
