//! A billing day that the members change one by one, around a leap day.

use std::sync::Arc;

use limiter::internals::{LoadMode, StorePart};
use limiter::{
    BillingDay, Calendar, CalendarSpan, CustomerPlan, CustomerTable, Limit, Op, Plan, Quota,
    Request, Unmatched, Window,
};

use super::disk::Disk;
use super::network::{Network, START_UNIX_MS, config};
use crate::config::{MS, SECOND};

const ALL: [&str; 3] = ["a", "b", "c"];
/// The start of 29 February 2028 in Berlin. Daylight saving begins on 26 March.
const LEAP_DAY_MS: u64 = 1_835_391_600_000;
const HOUR_MS: u64 = 3_600_000;
/// In place of a day.
const NO_ROW: u8 = 0;

fn plan(day: u8) -> Plan {
    let window = Window::Calendar(Calendar::new(CalendarSpan::Month, "Europe/Berlin").unwrap());
    let limit = Limit::new("l", Quota::FixedWindow { limit: 300, window });
    let quota = limit.quota().clone().with_billing_day(BillingDay::new(1, day.max(1)).unwrap());
    let mut table = CustomerTable::builder(&limit).unwrap();
    let id = table.add_plan(CustomerPlan::new(None, quota)).unwrap();
    table.add_row(if day == NO_ROW { b"bob" } else { b"alice" }, id).unwrap();
    let plan = Plan::compile(vec![limit.clone()], Unmatched::Allow).unwrap();
    plan.with_customers("l", table.finish()).unwrap()
}

/// Starts 20 seconds before `midnight_ms`, and spends 100 units.
fn formed(day: u8, midnight_ms: u64) -> Network {
    formed_with([day; 3], midnight_ms)
}

fn formed_with(days: [u8; 3], midnight_ms: u64) -> Network {
    let mut net = Network::new();
    for (name, day) in ALL.into_iter().zip(days) {
        net.walls.insert(name, (midnight_ms - 20_000 - START_UNIX_MS).cast_signed());
        net.start_within(name, config(name, 3), (plan(day), 1 << 22));
    }
    net.run(1_500 * MS);
    net.spend_all("a", 100);
    net.run(SECOND);
    net
}

fn load(net: &mut Network, name: &str, day: u8) {
    let now_ns = net.now_ns;
    net.node(name).limiter.replace(now_ns, plan(day)).unwrap();
}

/// Reloads `name`. Then each member spends 10 units.
fn reload(net: &mut Network, name: &str, day: u8) {
    load(net, name, day);
    for name in ALL {
        net.spend_all(name, 10);
    }
    net.run(SECOND);
}

/// The units left, and the end of the period in hours after the start of the leap day.
fn periods(net: &mut Network) -> [(u64, u64); 3] {
    let peek = Request::check(b"", b"alice").with_op(Op::Peek);
    ALL.map(|name| {
        let (now_ns, unix_ms) = (net.now_ns, net.unix_ms(name));
        let verdict = net.node(name).limiter.decide(now_ns, &peek).unwrap().verdict;
        let end_ms = unix_ms + verdict.reset_after.to_ms().unwrap();
        (verdict.remaining.unwrap(), (end_ms + 1_000 - LEAP_DAY_MS) / HOUR_MS)
    })
}

#[test]
fn the_new_day_grants_nothing_within_the_running_period_even_on_a_new_member() {
    let mut net = formed(10, LEAP_DAY_MS);
    for name in ALL {
        reload(&mut net, name, 31);
    }
    net.crash("c");
    net.start_within("c", config("c", 3), (plan(31), 1 << 22));
    for wait_ns in [5 * SECOND, 15 * SECOND] {
        net.run(wait_ns);
        assert_eq!(periods(&mut net), [(110, 31 * 24 - 1); 3]);
    }
    for name in ALL {
        reload(&mut net, name, 10);
    }
    assert_eq!(periods(&mut net), [(20, 10 * 24); 3]);
}

#[test]
fn members_agree_if_the_former_day_comes_between_their_reloads() {
    let mut net = formed(31, LEAP_DAY_MS);
    reload(&mut net, "a", 29);
    reload(&mut net, "b", 10);
    net.run(20 * SECOND);
    for name in ALL {
        reload(&mut net, name, 10);
    }
    net.run(10 * SECOND);
    assert_eq!(periods(&mut net), [(50, 10 * 24); 3]);
}

/// The period of the 31st has begun on 29 February, so the 29th ends it two days earlier.
#[test]
fn a_period_that_has_ended_at_one_member_is_not_charged_to_the_next() {
    let mut net = formed(31, LEAP_DAY_MS + (29 * 24 - 1) * HOUR_MS);
    net.run(20 * SECOND);
    for day in [29, 31] {
        let now_ns = net.now_ns;
        net.node("a").limiter.replace(now_ns, plan(day)).unwrap();
        net.spend_all("a", 10);
        net.run(10 * SECOND);
    }
    assert_eq!(periods(&mut net), [(280, 61 * 24 - 1); 3]);
}

#[test]
fn a_first_row_sets_the_calendar_of_all_members() {
    let mut net = formed(NO_ROW, LEAP_DAY_MS + 5 * 24 * HOUR_MS);
    for (name, left) in ALL.into_iter().zip([170, 140, 110]) {
        reload(&mut net, name, 31);
        assert_eq!(periods(&mut net), [(left, 31 * 24 - 1); 3]);
    }
}

#[test]
fn a_member_with_an_older_table_neither_ends_nor_lengthens_a_period() {
    for older in [NO_ROW, 1] {
        let mut net = formed_with([10, 10, older], LEAP_DAY_MS + 24 * HOUR_MS);
        for left in [190, 180] {
            net.spend_all("c", 10);
            net.run(20 * SECOND);
            assert_eq!(periods(&mut net), [(left, 10 * 24); 3], "{older}");
        }
        reload(&mut net, "c", 10);
        assert_eq!(periods(&mut net), [(150, 10 * 24); 3], "{older}");
    }
}

#[test]
fn a_member_with_an_older_table_learns_the_next_period_although_it_gets_all_calls() {
    for older in [NO_ROW, 1] {
        let mut net = formed_with([29, 29, older], LEAP_DAY_MS);
        net.run(20 * SECOND);
        net.spend_all("c", 10);
        net.run(3 * SECOND);
        assert_eq!(periods(&mut net), [(290, 29 * 24 - 1); 3], "{older}");
    }
}

#[test]
fn a_change_reaches_the_other_members_without_a_call_and_survives_their_storage() {
    let mut net = formed(29, LEAP_DAY_MS);
    net.run(10 * SECOND);
    load(&mut net, "a", 10);
    net.run(3 * SECOND);
    let now_ns = net.now_ns;
    let mut saved = Vec::new();
    let limiter = &net.node("c").limiter;
    limiter.saver().save_lasting(now_ns, (StorePart::START, usize::MAX), &mut saved);
    limiter.saver().load(now_ns, 0, &saved, LoadMode::Replace);
    net.run(10 * SECOND);
    assert_eq!(periods(&mut net), [(200, 10 * 24); 3]);
}

#[test]
fn a_period_that_began_on_the_former_day_in_a_partition_joins_the_running_one() {
    let mut net = formed(29, LEAP_DAY_MS);
    net.partition("a", "c");
    net.partition("b", "c");
    load(&mut net, "a", 10);
    net.run(20 * SECOND);
    net.spend_all("c", 10);
    net.reconnect();
    net.run(15 * SECOND);
    assert_eq!(periods(&mut net), [(190, 10 * 24); 3]);
}

#[test]
fn a_new_day_applies_once_all_members_have_started_empty_with_it() {
    let mut net = formed(5, LEAP_DAY_MS);
    for name in ALL {
        net.crash(name);
        net.start_within(name, config(name, 3), (plan(10), 1 << 22));
        net.run(10 * SECOND);
    }
    assert_eq!(periods(&mut net), [(200, 10 * 24); 3]);
}

/// The merge took the cut-off member's new period as its base, and kept only the larger usage.
#[test]
fn the_usage_of_both_periods_adds_up_when_a_member_has_got_the_new_day_too_late() {
    for apart_ns in [5 * SECOND, 70 * SECOND] {
        let mut net = formed(29, LEAP_DAY_MS);
        net.partition("a", "c");
        net.partition("b", "c");
        load(&mut net, "a", 10);
        load(&mut net, "b", 10);
        net.run(20 * SECOND);
        net.spend_all("c", 10);
        net.run(apart_ns);
        load(&mut net, "c", 10);
        net.reconnect();
        net.run(15 * SECOND);
        assert_eq!(periods(&mut net), [(190, 10 * 24); 3], "{apart_ns}");
    }
}

/// The returning row passed for a change, so the former day opened a second quota on all members.
#[test]
fn a_row_that_returns_with_the_former_day_changes_no_period() {
    let mut net = formed(29, LEAP_DAY_MS);
    for (name, day) in [("a", 10), ("b", 10), ("c", NO_ROW), ("c", 29)] {
        reload(&mut net, name, day);
    }
    net.run(20 * SECOND);
    assert_eq!(periods(&mut net), [(80, 10 * 24); 3]);
}

/// The merge added the peers' rows from the key's calendar month to the new member's empty period.
#[test]
fn a_new_member_does_not_count_the_usage_from_before_the_first_row_in_the_next_period() {
    let mut net = formed(NO_ROW, LEAP_DAY_MS);
    // The others keep their tails for a missing member.
    net.crash("c");
    load(&mut net, "a", 29);
    load(&mut net, "b", 29);
    net.run(20 * SECOND);
    net.spend_all("a", 10);
    net.start_within("c", config("c", 3), (plan(29), 1 << 22));
    net.run(10 * SECOND);
    assert_eq!(periods(&mut net), [(290, 29 * 24 - 1); 3]);
}

/// The member that had ended the period was the only possible base, and the month's usage was lost.
#[test]
fn a_lengthened_period_keeps_its_usage_if_only_the_member_that_has_ended_it_can_be_the_base() {
    for units in [0, 10] {
        let mut net = formed(29, LEAP_DAY_MS);
        // The others forget a member that has left, and drop the rows that it lacks.
        let now_ns = net.now_ns;
        net.node("c").cluster.leave(now_ns);
        net.run(100 * MS);
        load(&mut net, "c", 10);
        let disk = Disk::save(&mut net, "c");
        net.crash("c");
        net.run(20 * SECOND);
        net.spend_all("a", units);
        net.run(20 * SECOND);
        net.start_within("c", config("c", 3), (plan(10), 1 << 22));
        disk.load(&mut net, "c");
        net.run(5 * SECOND);
        load(&mut net, "a", 10);
        load(&mut net, "b", 10);
        net.run(10 * SECOND);
        assert_eq!(periods(&mut net), [(200 - units as u64, 10 * 24); 3]);
    }
}

/// The period after a reset passed for one that had followed the lengthened period on its former day.
#[test]
fn a_reset_in_a_lengthened_period_holds_when_a_stopped_member_returns() {
    let mut net = formed(29, LEAP_DAY_MS);
    ALL.into_iter().for_each(|name| load(&mut net, name, 10));
    net.run(20 * SECOND);
    let now_ns = net.now_ns;
    net.node("c").cluster.leave(now_ns);
    net.run(100 * MS);
    let disk = Disk::save(&mut net, "c");
    net.crash("c");
    net.reset("a", b"alice");
    net.run(5 * SECOND);
    for node in net.nodes.values() {
        node.limiter.sweep(net.now_ns, node.limiter.sweep_round());
    }
    net.spend_all("a", 10);
    net.run(20 * SECOND);
    net.start_within("c", config("c", 3), (plan(10), 1 << 22));
    disk.load(&mut net, "c");
    net.run(10 * SECOND);
    assert_eq!(periods(&mut net), [(290, 10 * 24); 3]);
}

/// The units were in flight under the former day, and then ended with it.
#[test]
fn units_that_a_lost_member_has_not_acknowledged_follow_a_new_day() {
    let mut net = formed(29, LEAP_DAY_MS);
    net.spend_all("a", 5);
    net.partition("a", "c");
    net.partition("b", "c");
    net.run(250 * MS);
    for name in ALL {
        load(&mut net, name, 10);
    }
    net.run(25 * SECOND);
    net.reconnect();
    net.run(15 * SECOND);
    assert_eq!(periods(&mut net), [(195, 10 * 24); 3]);
}

/// A member that had ended the period added the others' usage to its marker of that period. They took
/// the sum for their running usage, which so grew by a unit with each comparison.
#[test]
fn a_member_that_has_ended_a_period_adds_nothing_to_it_at_the_others() {
    let mut net = formed(29, LEAP_DAY_MS);
    net.partition("a", "c");
    net.partition("b", "c");
    load(&mut net, "a", 10);
    load(&mut net, "b", 10);
    net.run(20 * SECOND);
    load(&mut net, "c", 10);
    net.spend_all("c", 1);
    net.reconnect();
    net.run(15 * SECOND);
    load(&mut net, "c", 29);
    for _ in 0..3 {
        // Any change of the members makes them compare their buckets.
        net.sever("a", "c");
        net.run(15 * SECOND);
    }
    assert_eq!(periods(&mut net)[0], (199, 10 * 24));
}

/// Both periods had the same day, so no member told the other which one prevails.
#[test]
fn a_member_that_has_missed_a_first_row_and_its_change_gets_the_others_period() {
    let mut net = formed(NO_ROW, LEAP_DAY_MS);
    let (saved_ns, mut saved) = (net.now_ns, Vec::new());
    let limiter = Arc::clone(&net.node("c").limiter);
    limiter.saver().save_lasting(saved_ns, (StorePart::START, usize::MAX), &mut saved);
    for day in [29, 10] {
        ALL.into_iter().for_each(|name| load(&mut net, name, day));
        net.run(20 * SECOND);
    }
    // The stored calendar month turns into a period from the 10th, and the others' began on the 29th.
    limiter.saver().load(net.now_ns, net.now_ns - saved_ns, &saved, LoadMode::Replace);
    net.spend_all("c", 1);
    net.run(5 * SECOND);
    assert_eq!(periods(&mut net).map(|(_, end)| end), [41 * 24 - 1; 3]);
}

/// One member had ended the period and had no usage in the next, so neither side ever gave way.
#[test]
fn members_agree_after_one_of_them_has_undone_and_repeated_a_change() {
    let mut net = formed(29, LEAP_DAY_MS);
    for name in ALL {
        load(&mut net, name, 10);
    }
    net.run(20 * SECOND);
    for day in [29, 10] {
        load(&mut net, "c", day);
        net.run(3 * SECOND);
    }
    net.sever("a", "c");
    net.run(15 * SECOND);
    assert_eq!(periods(&mut net), [(200, 10 * 24); 3]);
}

/// The others then had one table, whose day ended the period at once.
#[test]
fn a_lengthened_period_outlasts_a_restart_of_the_only_member_with_the_new_day() {
    let mut net = formed(29, LEAP_DAY_MS);
    load(&mut net, "c", 10);
    net.run(20 * SECOND);
    let now_ns = net.now_ns;
    net.node("c").cluster.leave(now_ns);
    net.run(100 * MS);
    net.crash("c");
    net.run(10 * SECOND);
    net.start_within("c", config("c", 3), (plan(10), 1 << 22));
    net.run(10 * SECOND);
    assert_eq!(periods(&mut net), [(200, 10 * 24); 3]);
}

/// The peers' tails had rows of the lengthened period, which the new member took for a running one.
#[test]
fn a_new_member_revives_no_period_that_an_undone_change_had_lengthened() {
    let mut net = formed(29, LEAP_DAY_MS);
    // The others keep their tails for a missing member.
    net.crash("c");
    for day in [10, 29] {
        load(&mut net, "a", day);
        load(&mut net, "b", day);
        net.spend_all("a", 10);
        net.run(2 * SECOND);
    }
    net.run(20 * SECOND);
    net.start_within("c", config("c", 3), (plan(29), 1 << 22));
    net.run(10 * SECOND);
    assert_eq!(ALL.map(|name| net.remaining(name)), [300; 3]);
}
