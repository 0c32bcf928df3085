//! A billing day that the members change one by one, around a leap day.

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

/// The periods of the 10th and the 31st, which the leap day meets, in the form of [`periods`].
const TENTH: u64 = 10 * 24;
const LAST: u64 = 31 * 24 - 1;

fn load_all(net: &mut Network, day: u8) {
    ALL.into_iter().for_each(|name| load(net, name, day));
    net.run(SECOND);
}

#[test]
fn each_member_counts_in_the_period_of_its_own_row_and_keeps_the_others() {
    let mut net = formed(10, LEAP_DAY_MS + 24 * HOUR_MS);
    reload(&mut net, "a", 31);
    assert_eq!(periods(&mut net), [(290, LAST), (180, TENTH), (180, TENTH)]);
    reload(&mut net, "b", 31);
    assert_eq!(periods(&mut net), [(270, LAST), (270, LAST), (170, TENTH)]);
    reload(&mut net, "c", 31);
    assert_eq!(periods(&mut net), [(240, LAST); 3]);
    // A member that starts empty gets the former counter too.
    for name in ALL {
        net.crash(name);
        net.start_within(name, config(name, 3), (plan(31), 1 << 22));
        net.run(5 * SECOND);
    }
    load_all(&mut net, 10);
    assert_eq!(periods(&mut net), [(170, TENTH); 3]);
}

#[test]
fn a_period_that_ends_at_one_member_goes_on_at_the_others() {
    let mut net = formed_with([10, 10, 29], LEAP_DAY_MS);
    net.spend_all("c", 7);
    net.run(20 * SECOND);
    net.spend_all("c", 10);
    net.run(3 * SECOND);
    assert_eq!(periods(&mut net), [(200, TENTH), (200, TENTH), (290, 29 * 24 - 1)]);
    load_all(&mut net, 29);
    assert_eq!(periods(&mut net), [(290, 29 * 24 - 1); 3]);
}

#[test]
fn a_change_that_is_undone_in_the_last_second_of_a_period_gives_no_fresh_quota() {
    let mut net = formed(29, LEAP_DAY_MS);
    net.run(16_800 * MS);
    load(&mut net, "a", 10);
    load(&mut net, "a", 29);
    assert_eq!(periods(&mut net), [(200, 0); 3]);
}

/// The member aged the usage by its own table, and its snapshot then replaced the stored usage.
#[test]
fn a_member_with_an_older_table_is_the_only_one_left_and_still_has_the_usage() {
    for older in [NO_ROW, 29] {
        let mut net = formed_with([10, 10, older], LEAP_DAY_MS);
        net.run(20 * SECOND);
        net.crash("b");
        let disk = Disk::after_stop(&mut net, "a");
        net.spend_key("c", b"bob", 1);
        net.run(5 * SECOND);
        net.start_within("a", config("a", 3), (plan(10), 1 << 22));
        disk.load(&mut net, "a");
        net.start_within("b", config("b", 3), (plan(10), 1 << 22));
        net.run(10 * SECOND);
        assert_eq!(periods(&mut net)[..2], [(200, TENTH); 2], "{older}");
    }
}

#[test]
fn both_sides_of_a_partition_add_up_in_each_period() {
    for apart_ns in [5 * SECOND, 70 * SECOND] {
        let mut net = formed(10, LEAP_DAY_MS + 24 * HOUR_MS);
        net.partition("a", "c");
        net.partition("b", "c");
        net.run(2 * SECOND);
        for (day, units) in [(10, 5), (31, 3)] {
            load_all(&mut net, day);
            net.spend_all("a", units);
            net.spend_all("c", units);
        }
        load(&mut net, "c", NO_ROW);
        net.run(apart_ns);
        net.reconnect();
        net.run(15 * SECOND);
        for (day, right) in [(10, (190, TENTH)), (31, (294, LAST))] {
            ALL.into_iter().for_each(|name| load(&mut net, name, day));
            assert_eq!(periods(&mut net), [right; 3], "{apart_ns}");
        }
    }
}

#[test]
fn a_reset_reaches_the_counter_that_only_other_members_use() {
    let mut net = formed_with([10, 10, NO_ROW], LEAP_DAY_MS);
    let disk = Disk::after_stop(&mut net, "b");
    assert_eq!(net.reset("c", b"alice"), 100);
    net.run(20 * SECOND);
    net.start_within("b", config("b", 3), (plan(10), 1 << 22));
    disk.load(&mut net, "b");
    net.run(10 * SECOND);
    load_all(&mut net, 10);
    assert_eq!(periods(&mut net), [(300, TENTH); 3]);
}

#[test]
fn every_member_counts_a_debit_far_above_the_quota() {
    let mut net = formed(10, LEAP_DAY_MS);
    let debit = Request::check(b"", b"alice").with_op(Op::Debit).with_cost(50_000);
    let now_ns = net.now_ns;
    net.node("a").limiter.decide(now_ns, &debit).unwrap();
    net.run(SECOND);
    assert_eq!(net.reset("c", b"alice"), 50_100);
}
