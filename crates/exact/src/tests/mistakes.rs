//! Each script stays exact with all rules, and overshoots without the one that it is about.

use limiter::{Quota, Rate, Window};

use super::fleet::{Fleet, simulate, sleep_ms};
use super::host::{MS, SECOND};
use crate::rules::Rule;

const LOGINS: Quota = Quota::SlidingLog { limit: 5, period_ns: 900 * SECOND };
const KEY: u64 = 0;
/// A machine that does not vote.
const ASKER: usize = 3;

fn assert_needed(rule: Rule, quota: &Quota, script: impl AsyncFn(&mut Fleet, usize)) {
    let overshoots = |dropped| {
        simulate(async {
            let mut fleet = Fleet::started(quota.clone(), dropped).await;
            let leader = fleet.whole().await;
            script(&mut fleet, leader).await;
            assert!(fleet.admitted() > 0, "the script admits nothing");
            fleet.overshoot(0).is_some()
        })
    };
    assert!(!overshoots(None), "it overshoots with all rules");
    assert!(overshoots(Some(rule)), "it stays exact without {rule:?}");
}

async fn flood(fleet: &Fleet, rounds: usize) {
    for _ in 0..rounds {
        fleet.passes(ASKER, KEY, 40).await;
        sleep_ms(100).await;
    }
}

#[test]
fn an_answer_before_the_commit_is_lost_with_its_leader() {
    assert_needed(Rule::CommitFirst, &LOGINS, async |fleet, leader| {
        fleet.cut_off(leader);
        fleet.passes(leader, KEY, 5).await;
        fleet.leader_after(leader).await;
        fleet.passes(ASKER, KEY, 5).await;
    });
}

#[test]
fn no_entry_counts_before_the_leader_has_synced_it() {
    simulate(async {
        let fleet = &mut Fleet::started(LOGINS, None).await;
        let leader = fleet.whole().await;
        let (near, far) = ((leader + 1) % 3, (leader + 2) % 3);
        fleet.cut_off(far);
        fleet.world().machines[leader].is_disk_hung = true;
        fleet.check(leader, (0, KEY), 5).await;
        fleet.kill(leader);
        fleet.kill(near);
        sleep_ms(1).await;
        fleet.heal();
        fleet.kill(near);
        flood(fleet, 30).await;
        assert_eq!(fleet.admitted(), 5);
    });
}

#[test]
fn a_leader_that_goes_on_without_its_last_entry_gives_one_position_to_two_entries() {
    assert_needed(Rule::NewTerm, &LOGINS, async |fleet, leader| {
        let files = fleet.world().machines[leader].files.clone();
        fleet.check(leader, (0, KEY + 1), 1).await;
        sleep_ms(20).await;
        fleet.kill(leader);
        sleep_ms(1).await;
        fleet.world().machines[leader].files = files;
        fleet.heal();
        // The followers take the lost entry for the leader's barrier, and ignore the rows behind it.
        flood(fleet, 10).await;
        fleet.kill(leader);
        flood(fleet, 20).await;
    });
}

#[test]
fn a_decision_from_an_earlier_epoch_overwrites_later_usage() {
    assert_needed(Rule::Fence, &LOGINS, async |fleet, first| {
        fleet.service(first).seat.rules.stall.send_replace(true);
        fleet.passes(first, KEY, 1).await;
        fleet.cut_off(first);
        let second = fleet.leader_after(first).await;
        fleet.heal();
        fleet.whole().await;
        // The third voter misses an entry, so the first one leads again.
        fleet.cut_off(3 - first - second);
        assert_eq!(fleet.passes(second, KEY, 5).await, 5);
        fleet.kill(second);
        fleet.world().cuts.clear();
        assert_eq!(fleet.leader_after(second).await, first);
        fleet.service(first).seat.rules.stall.send_replace(false);
        flood(fleet, 5).await;
    });
}

#[test]
fn a_leader_without_a_barrier_decides_before_it_has_applied_all_usage() {
    assert_needed(Rule::Barrier, &LOGINS, async |fleet, leader| {
        fleet.world().disk_ms = (30, 30);
        assert_eq!(fleet.check(leader, (0, KEY), 5).await, Some(limiter::Reason::Ok));
        // The followers have the entry, but never hear that it is committed.
        fleet.cut_off(leader);
        fleet.kill(leader);
        fleet.passes(ASKER, KEY, 5).await;
    });
}

#[test]
fn a_leader_whose_clock_is_ahead_refills_early() {
    assert_needed(
        Rule::ClockMargin,
        &Rate::per_second(10).with_burst(40),
        async |fleet, leader| {
            fleet.world().machines[leader].clock_offset_ns = -1_900 * MS.cast_signed();
            flood(fleet, 10).await;
            fleet.kill(leader);
            flood(fleet, 10).await;
        },
    );
}

#[test]
fn a_window_that_ends_late_adds_a_whole_limit() {
    let period_ns = 10 * SECOND;
    let quota = Quota::FixedWindow { limit: 20, window: Window::Period(period_ns) };
    assert_needed(Rule::FullWindowAge, &quota, async |fleet, leader| {
        assert_eq!(fleet.passes(ASKER, KEY, 1).await, 1);
        let left_ns = period_ns - fleet.world().now_ns();
        sleep_ms(left_ns / MS).await;
        fleet.kill(leader);
        flood(fleet, 50).await;
    });
}
