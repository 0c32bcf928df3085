//! Windows that are emptied just after their start. A refund once let the next leader reopen the
//! previous window, and a withdrawal kept one unit to prevent that.

use limiter::{Calendar, CalendarSpan, Quota, Reason, Window};

use super::fleet::{Fleet, simulate, sleep_ms};
use super::group::ASKER;
use super::host::{MS, SECOND, UNIX_START_NS};

const KEY: u64 = 0;
/// All windows begin on 1 February 2027, which is this long after the start of a test.
const EDGE_MS: u64 = 10_000;
const EDGE_UNIX_NS: u64 = 1_801_440_000 * SECOND;
/// The first leader's clock is this far ahead of the others.
const AHEAD_MS: u64 = 1_900;

fn fixed_windows() -> [Quota; 3] {
    let calendar = |span| Window::Calendar(Calendar::new(span, "UTC").expect("a known zone"));
    [Window::Period(60 * SECOND), calendar(CalendarSpan::Day), calendar(CalendarSpan::Month)]
        .map(|window| Quota::FixedWindow { limit: 5, window })
}

/// Spends the previous window, and returns the fleet and its leader when only that has left it.
async fn at_the_edge(quota: &Quota) -> (Fleet, usize) {
    let mut fleet = Fleet::new(1, 3, std::slice::from_ref(quota), None);
    let offset_ns = (EDGE_UNIX_NS - UNIX_START_NS - EDGE_MS * MS).cast_signed();
    fleet.world().machines.iter_mut().for_each(|it| it.clock_offset_ns = offset_ns);
    fleet.heal();
    let leader = fleet.whole().await;
    fleet.world().machines[leader].clock_offset_ns += (AHEAD_MS * MS).cast_signed();
    assert_eq!(fleet.passes(ASKER, KEY, 5).await, 5);
    sleep_until(&fleet, EDGE_MS - AHEAD_MS + 10).await;
    (fleet, leader)
}

async fn sleep_until(fleet: &Fleet, at_ms: u64) {
    let now_ms = fleet.world().now_ns() / MS;
    sleep_ms(at_ms.checked_sub(now_ms).expect("the script is on time")).await;
}

async fn replace_leader(fleet: &mut Fleet, leader: usize) {
    sleep_ms(100).await;
    fleet.kill(leader);
    fleet.leader_after(leader).await;
    sleep_ms(200).await;
}

/// After `script`, the key must get the new window's whole limit at once, and nothing later.
fn assert_one_limit(script: impl AsyncFn(&mut Fleet, usize)) {
    for quota in fixed_windows() {
        simulate(async {
            let (mut fleet, leader) = at_the_edge(&quota).await;
            script(&mut fleet, leader).await;
            assert_eq!(fleet.passes(ASKER, KEY, 9).await, 5, "{quota:?}");
            sleep_until(&fleet, EDGE_MS).await;
            sleep_ms(3_000).await;
            assert_eq!(fleet.passes(ASKER, KEY, 9).await, 0, "{quota:?}");
        });
    }
}

#[test]
fn a_refund_does_not_reopen_the_previous_window() {
    assert_one_limit(async |fleet, leader| {
        assert_eq!(fleet.passes(ASKER, KEY, 1).await, 1);
        fleet.refund(ASKER, KEY);
        replace_leader(fleet, leader).await;
    });
}

#[test]
fn a_withdrawal_returns_every_unit() {
    assert_one_limit(async |fleet, leader| {
        fleet.pause(leader);
        assert_eq!(fleet.check_within(50, ASKER, (0, KEY), 1).await, Some(Reason::Share));
        fleet.start(leader);
        replace_leader(fleet, leader).await;
    });
}

#[test]
fn the_next_leader_withdraws_from_a_window_that_its_clock_has_not_reached() {
    assert_one_limit(async |fleet, leader| {
        fleet.world().cuts.insert((leader, ASKER));
        assert_eq!(fleet.check_within(50, ASKER, (0, KEY), 1).await, Some(Reason::Share));
        replace_leader(fleet, leader).await;
    });
}

#[test]
fn only_a_new_window_keeps_an_emptied_row_and_that_expires() {
    let [period, calendar, _] = fixed_windows();
    assert_emptied_rows_expire(&period, 0);
    // The first key's row also has its finished period.
    assert_emptied_rows_expire(&calendar, 1);
}

fn assert_emptied_rows_expire(quota: &Quota, finished_periods: u64) {
    simulate(async {
        let (fleet, _) = at_the_edge(quota).await;
        let rows_after_emptying = async |key| {
            assert_eq!(fleet.passes(ASKER, key, 1).await, 1);
            fleet.refund(ASKER, key);
            sleep_ms(300).await;
            fleet.status().group.expect("a group").rows
        };
        let rows = rows_after_emptying(KEY).await;
        // A key that has no row gets none.
        fleet.refund(ASKER, 99);
        sleep_ms(100).await;
        assert_eq!(rows_after_emptying(1).await, rows + 1);
        sleep_ms(4_000).await;
        // Only entries sweep the table, and a round takes ten seconds.
        for key in 2..50 {
            rows_after_emptying(key).await;
        }
        assert_eq!(rows_after_emptying(50).await, rows - 1 + finished_periods);
    });
}
