//! Answers that come late, or never. Denied checks were once charged then, and refunds were lost.

use limiter::internals::{DEFAULT_UNIT, ReserveAnswer, TAKE_AGE_NS_MAX};
use limiter::{Costs, Quota, Rate, Reason, Request, ReserveOptions, Window};
use tokio::sync::mpsc;

use super::fleet::{Fleet, simulate, sleep_ms};
use super::group::{ASKER, LOGINS};
use super::host::{MS, SECOND};
use crate::Host;

const CHECKED: u64 = 0;
const REFUNDED: u64 = 1;

/// A check times out and a refund is sent after `fault`, and then comes `sequel`. Both get the leader.
/// The check must cost nothing, and the refund must count once.
fn assert_settled(fault: impl Fn(&Fleet, usize), sequel: impl AsyncFn(&mut Fleet, usize)) {
    simulate(async {
        let mut fleet = Fleet::started(LOGINS, None).await;
        let leader = fleet.whole().await;
        for key in [CHECKED, REFUNDED] {
            assert_eq!(fleet.passes(ASKER, key, 4).await, 4);
        }
        fault(&fleet, leader);
        fleet.refund(ASKER, REFUNDED);
        assert_eq!(fleet.check_within(50, ASKER, (0, CHECKED), 1).await, Some(Reason::Share));
        sequel(&mut fleet, leader).await;
        fleet.heal();
        fleet.whole().await;
        sleep_ms(2_000).await;
        assert_eq!(fleet.passes(4, CHECKED, 5).await, 1);
        assert_eq!(fleet.passes(4, REFUNDED, 5).await, 2);
        assert_eq!(fleet.service(ASKER).status().counts.lost, 0);
    });
}

fn lose_takes(fleet: &Fleet, leader: usize) {
    fleet.world().cuts.insert((ASKER, leader));
}

fn lose_answers(fleet: &Fleet, leader: usize) {
    fleet.world().cuts.insert((leader, ASKER));
}

#[test]
fn a_denied_check_costs_nothing_and_a_refund_counts_once() {
    for fault in [Fleet::pause, lose_takes, lose_answers] {
        assert_settled(fault, async |_, _| sleep_ms(200).await);
        assert_settled(fault, async |_, _| sleep_ms(5_000).await);
        assert_settled(fault, async |fleet, leader| fleet.kill(leader));
        assert_settled(fault, async |fleet, _| (0..3).for_each(|voter| fleet.kill(voter)));
        assert_settled(fault, async |fleet, _| fleet.restart(ASKER).await);
    }
}

#[test]
fn a_late_grant_is_no_reason_to_report_the_limit_as_spent() {
    simulate(async {
        let mut fleet = Fleet::started(LOGINS, None).await;
        let leader = fleet.whole().await;
        fleet.world().link_ms = (1, 1);
        fleet.pause(leader);
        fleet.check_within(50, ASKER, (0, CHECKED), 5).await;
        let retry = tokio::spawn(fleet.check(ASKER, (0, CHECKED), 1));
        sleep_ms(50).await;
        fleet.start(leader);
        assert_eq!(retry.await.unwrap(), Some(Reason::Share));
        assert_eq!(fleet.passes(ASKER, CHECKED, 9).await, 5);
    });
}

/// The refund took the unit of the late grant, which was the newest, and the withdrawal found none.
#[test]
fn a_late_grant_is_withdrawn_after_the_refund_of_an_earlier_unit() {
    const PERIOD_MS: u64 = 8_000;
    for quota in [LOGINS, Quota::SlidingWindow { limit: 5, period_ns: 8 * SECOND }] {
        simulate(async {
            let mut fleet = Fleet::started(quota.clone(), None).await;
            let leader = fleet.whole().await;
            assert_eq!(fleet.passes(4, CHECKED, 1).await, 1);
            let now_ms = fleet.world().now_ns() / MS;
            sleep_ms(PERIOD_MS - now_ms).await;
            lose_answers(&fleet, leader);
            assert_eq!(fleet.check_within(50, ASKER, (0, CHECKED), 1).await, Some(Reason::Share));
            fleet.refund(4, CHECKED);
            sleep_ms(50).await;
            fleet.heal();
            sleep_ms(3_000).await;
            assert_eq!(fleet.passes(4, CHECKED, 9).await, 5, "{quota:?}");
        });
    }
}

/// A key has used 3 units of `own`. It gets a late grant of 9 under `at_grant`, which is withdrawn under
/// `at_withdrawal`. Returns what the key has left once it has `own` again.
fn left_after_withdrawal(own: &Quota, at_grant: &Quota, at_withdrawal: &Quota) -> usize {
    simulate(async {
        let mut fleet = Fleet::started(own.clone(), None).await;
        let roll_out = |fleet: &Fleet, quota| {
            let quotas = std::slice::from_ref(quota);
            (0..fleet.machines()).for_each(|machine| fleet.replace_limits(machine, quotas));
        };
        let leader = fleet.whole().await;
        assert_eq!(fleet.passes(4, CHECKED, 3).await, 3);
        roll_out(&fleet, at_grant);
        lose_answers(&fleet, leader);
        assert_eq!(fleet.check_within(50, ASKER, (0, CHECKED), 9).await, Some(Reason::Share));
        roll_out(&fleet, at_withdrawal);
        sleep_ms(1_000).await;
        fleet.heal();
        sleep_ms(3_000).await;
        roll_out(&fleet, own);
        fleet.passes(4, CHECKED, 40).await
    })
}

/// The remembered usage lost only the units that the withdrawal had found in the bucket.
#[test]
fn a_late_grant_is_withdrawn_from_the_remembered_usage() {
    let algorithms: [fn(u64, u64) -> Quota; 4] = [
        |count, period_ns| Rate { count, period_ns }.with_burst(count),
        |limit, period_ns| Quota::FixedWindow { limit, window: Window::Period(period_ns) },
        |limit, period_ns| Quota::SlidingWindow { limit, period_ns },
        |limit, period_ns| Quota::SlidingLog { limit, period_ns },
    ];
    let left = algorithms.map(|quota| {
        let own = quota(30, 3_600 * SECOND);
        let smaller = quota(2, 3_600 * SECOND);
        let shorter = quota(30, 500 * MS);
        [(&own, &smaller), (&own, &shorter), (&shorter, &shorter)]
            .map(|(at_grant, at_withdrawal)| left_after_withdrawal(&own, at_grant, at_withdrawal))
    });
    // A withdrawal does not name its counter, so a fixed window that the leader has left stays charged.
    assert_eq!(left, [[27; 3], [27, 18, 27], [27; 3], [27; 3]]);
}

/// The client got its whole estimate, although the leader had granted only what was left.
#[test]
fn a_range_stays_cut_if_a_reload_removes_its_limit_before_the_answer() {
    simulate(async {
        let fleet = Fleet::started(LOGINS, None).await;
        assert_eq!(fleet.passes(4, CHECKED, 3).await, 3);
        let process = fleet.world().machines[ASKER].process.upgrade().unwrap();
        let requests = [Request::check(b"0", b"0").with_cost(4)];
        let min_costs = Costs::from_iter([(DEFAULT_UNIT.as_bytes(), 1)]);
        let options = ReserveOptions::default().with_min_costs(min_costs);
        let answer = process.limiter.check_reserve(process.now_ns(), &requests, &options, true);
        let Ok(ReserveAnswer::Deferred(ticket)) = answer else { panic!("the leader decides") };
        sleep_ms(50).await;
        fleet.replace_limits(ASKER, &[]);
        let answer = process.limiter.retry_reserve(process.now_ns(), ticket, true);
        let ReserveAnswer::Decided(reserved) = answer else { panic!("the last retry decides") };
        assert_eq!(reserved.reservation.unwrap().granted[..], [2]);
    });
}

#[test]
fn takes_that_arrive_after_their_inquiry_are_void() {
    simulate(async {
        let fleet = Fleet::started(LOGINS, None).await;
        let leader = fleet.whole().await;
        assert_eq!(fleet.passes(ASKER, REFUNDED, 5).await, 5);
        let (detour, mut delayed) = mpsc::channel(64);
        let inbox = fleet.world().machines[leader].inbox.replace(detour).unwrap();
        fleet.refund(ASKER, REFUNDED);
        sleep_ms(10).await;
        fleet.world().machines[leader].inbox = Some(inbox.clone());
        sleep_ms(3_000).await;
        while let Ok(message) = delayed.try_recv() {
            inbox.try_send(message).unwrap();
        }
        assert_eq!(fleet.passes(ASKER, REFUNDED, 5).await, 1);
    });
}

#[test]
fn a_node_whose_takes_are_all_lost_keeps_its_refunds_and_uses_few_rows() {
    simulate(async {
        let mut fleet = Fleet::started(LOGINS, None).await;
        for key in 0..30 {
            fleet.passes(4, key, 5).await;
        }
        lose_takes(&fleet, fleet.whole().await);
        let rows = fleet.status().group.unwrap().rows;
        for key in 0..30 {
            fleet.refund(ASKER, key);
            sleep_ms(1_000).await;
        }
        fleet.heal();
        fleet.whole().await;
        assert_eq!(fleet.status().group.unwrap().rows, rows + 16);
        for key in 0..30 {
            assert_eq!(fleet.passes(4, key, 5).await, 1);
        }
    });
}

#[test]
fn a_refund_is_given_up_before_its_voucher_can_expire() {
    simulate(async {
        let mut fleet = Fleet::started(LOGINS, None).await;
        lose_answers(&fleet, fleet.whole().await);
        fleet.refund(ASKER, REFUNDED);
        sleep_ms(10).await;
        (0..3).for_each(|voter| fleet.kill(voter));
        tokio::time::advance(std::time::Duration::from_nanos(TAKE_AGE_NS_MAX)).await;
        sleep_ms(100).await;
        assert_eq!(fleet.service(ASKER).status().counts.lost, 1);
    });
}
