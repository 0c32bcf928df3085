//! Tables of customers, which the members reload one by one.

use limiter::{CustomerPlan, CustomerTable, Plan, Unmatched};

use super::network::{Network, bucket, config, hourly, three};
use crate::config::{MS, SECOND};

/// Gives `alice` the plan of `units` at `name`. Every table has the same two plans, so only the
/// digests tell them apart. The plans refill slowly, and their ticks differ.
fn give(net: &mut Network, name: &str, units: u64) {
    let limit = hourly("l");
    let mut table = CustomerTable::builder(&limit).unwrap();
    for (burst, count) in [(50, 7), (5_000, 11)] {
        let quota = bucket("", burst, count).quota().clone();
        let plan = table.add_plan(CustomerPlan::new(None, quota)).unwrap();
        table.add_row(if burst == units { b"alice" } else { b"other" }, plan).unwrap();
    }
    let plan = Plan::compile(vec![limit.clone()], Unmatched::Allow).unwrap().with_carried();
    let (plan, now_ns) = (plan.with_customers("l", table.finish()).unwrap(), net.now_ns);
    net.node(name).limiter.replace(now_ns, plan).unwrap();
}

fn with_tables(units: u64) -> Network {
    let mut net = three();
    for name in ["a", "b", "c"] {
        give(&mut net, name, units);
    }
    net.run(SECOND);
    net
}

#[track_caller]
fn assert_left(net: &Network, units: u64) {
    assert_eq!(["a", "b", "c"].map(|name| net.remaining(name)), [units; 3]);
}

#[test]
fn usage_counts_everywhere_while_only_one_member_has_the_larger_plan() {
    let mut net = with_tables(50);
    net.spend_all("b", 20);
    give(&mut net, "a", 5_000);
    net.run(500 * MS);
    assert_eq!(net.peer("b", "a").differing_limits, ["l"]);
    assert_eq!(net.peer("b", "c").differing_limits, [""; 0]);
    net.spend_all("a", 3_000);
    net.run(20 * SECOND);
    assert_eq!(["a", "b"].map(|name| net.remaining(name)), [1_980, 0]);

    give(&mut net, "b", 5_000);
    give(&mut net, "c", 5_000);
    net.run(SECOND);
    assert_left(&net, 1_980);
    let peer = net.peer("b", "a");
    assert_eq!((peer.differing_limits, peer.unknown_there, peer.unknown_here), (vec![], vec![], 0));
}

#[test]
fn a_smaller_plan_on_one_member_does_not_lower_the_others() {
    let mut net = with_tables(5_000);
    give(&mut net, "c", 50);
    for _ in 0..40 {
        net.spend_all("c", 1);
        net.run(SECOND);
    }
    assert_eq!(["a", "b", "c"].map(|name| net.remaining(name)), [4_960, 4_960, 10]);
}

#[test]
fn a_member_that_joins_with_another_table_or_none_gets_the_usage_in_units() {
    // The limit's own quota would forget the units hours early, so that member only remembers them.
    for (theirs, expected) in [(Some(5_000), 4_970), (Some(50), 20), (None, 100)] {
        let mut net = with_tables(50);
        net.spend_all("a", 30);
        net.run(SECOND);
        net.crash("c");
        net.start("c", config("c", 3), vec![hourly("l")]);
        theirs.into_iter().for_each(|units| give(&mut net, "c", units));
        net.run(5 * SECOND);
        assert_eq!(["a", "b", "c"].map(|name| net.remaining(name)), [20, 20, expected]);
        give(&mut net, "c", 50);
        assert_left(&net, 20);
    }
}

#[test]
fn a_plan_that_changes_during_a_partition_keeps_the_usage_of_both_sides() {
    let mut net = with_tables(50);
    net.spend_all("a", 6);
    net.run(SECOND);
    net.partition("a", "c");
    net.partition("b", "c");
    net.run(5 * SECOND);
    net.spend_all("c", 9);
    net.spend_all("a", 5);
    give(&mut net, "a", 5_000);
    give(&mut net, "b", 5_000);
    net.spend_all("a", 1_000);
    net.reconnect();
    net.run(10 * SECOND);
    give(&mut net, "c", 5_000);
    net.run(SECOND);
    assert_left(&net, 3_980);
}
