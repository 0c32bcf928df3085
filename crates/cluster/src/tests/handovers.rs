//! The view that a restart's new process inherits, and the waits that a partition causes.

use limiter::{
    Limit, Overdraft, Plan, Quota, Reason, Request, Unmatched, Verdict, WhenIsolated, WhenLate,
};

use super::network::{MEMORY_BYTES, Network, bucket, config, hourly};
use crate::config::{MS, SECOND};
use crate::{NodeSettings, Restored};

const PEERS: [&str; 4] = ["a", "b", "c", "d"];

fn strict(limit: Limit) -> Plan {
    Plan::compile(vec![limit], Unmatched::Allow).unwrap()
}

fn late(limit: Limit) -> Plan {
    strict(limit.with_overdraft(Overdraft::new(8).with_when_late(WhenLate::Allow)))
}

/// Starts `e` as the successor of a process that lacked `missing` of its five members.
fn take_over(net: &mut Network, plan: Plan, missing: usize) {
    let settings = NodeSettings { ready_early: true, ..config("e", 5) };
    net.start_within("e", settings, (plan, MEMORY_BYTES));
    net.nodes["e"].limiter.sync_state().conditions.inherit_view(net.now_ns, missing);
}

/// A successor whose peers never answer.
fn without_peers(plan: Plan, missing: usize) -> Network {
    let mut net = Network::new();
    take_over(&mut net, plan, missing);
    net
}

fn check<'n>(net: &'n Network, key: &str, cost: u64) -> Verdict<'n> {
    let request = Request::check(b"", key.as_bytes()).with_cost(cost);
    net.nodes["e"].limiter.decide(net.now_ns, &request).unwrap().verdict
}

#[test]
fn no_member_has_a_partition_quota_while_a_successor_joins() {
    let mut net = Network::formed(&PEERS);
    net.far.set_round_trip(&["e"], &PEERS, 30 * MS);
    take_over(&mut net, late(hourly("l")), 0);
    assert_eq!(net.spend("e", 60), 60);
    for step in 0..200 {
        for name in net.nodes.keys() {
            assert_eq!(net.remaining_key(name, b"bob"), 100, "{name} in step {step}");
        }
        net.run(5 * MS);
    }
    for name in net.nodes.keys() {
        assert_eq!((net.members(name), net.remaining(name)), ((5, 5), 40), "{name}");
    }
}

/// The peers that were lost later had the units, so they did not count against the widened quota.
#[test]
fn a_successor_counts_all_its_usage_while_it_loses_its_peers_in_two_steps() {
    let mut net = Network::formed(&PEERS);
    net.crash("d");
    take_over(&mut net, late(hourly("l")), 0);
    net.run(800 * MS);
    assert_eq!(net.spend("e", 40), 40);
    net.run(300 * MS);
    for peer in PEERS {
        net.partition("e", peer);
    }
    net.run(700 * MS);
    assert_eq!((net.members("e"), net.remaining("e")), ((1, 5), 60));
}

#[test]
fn the_view_lasts_two_seconds_even_if_the_sync_thread_never_runs() {
    let mut net = without_peers(late(hourly("l")), 0);
    net.now_ns += 2 * SECOND - 1;
    assert!(check(&net, "alice", 30).allowed);
    net.now_ns += 1;
    let denied = check(&net, "bob", 30);
    assert_eq!((denied.reason, denied.retry_after.to_ns()), (Reason::Share, 200 * MS));
    assert_eq!(net.spend("e", 1), 0, "her 30 units count against the quota of 20");
}

#[test]
fn the_view_hides_no_partition_after_the_join() {
    let mut net = Network::formed(&PEERS);
    take_over(&mut net, late(hourly("l")), 0);
    net.run(500 * MS);
    for peer in PEERS {
        net.sever("e", peer);
    }
    assert_eq!(net.spend("e", 100), 20);
}

#[test]
fn the_view_ends_if_the_old_process_was_cut_off_at_last() {
    for (is_unshared, passed) in [(false, 100), (true, 20)] {
        let mut net = without_peers(late(hourly("l")), 0);
        let now_ns = net.now_ns;
        net.node("e").cluster.restore(now_ns, Restored { is_unshared, ..Restored::default() });
        assert_eq!(net.spend("e", 200), passed);
    }
}

#[test]
fn a_flood_gains_one_burst_however_fast_the_limit_refills() {
    let mut net = without_peers(late(bucket("l", 100, 3_600_000)), 0);
    let mut passed = 0;
    for _ in 0..200 {
        passed += net.spend("e", 9);
        net.run(10 * MS);
    }
    // The node's own part of the refill is 400.
    assert!((400..=500).contains(&passed), "{passed}");
}

#[test]
fn only_when_late_in_a_whole_cluster_passes_more_than_the_partition_quota() {
    let log = Limit::new("l", Quota::SlidingLog { limit: 100, period_ns: 3_600 * SECOND });
    let cases = [(strict(hourly("l")), 0, 80), (strict(log), 0, 80), (late(hourly("l")), 1, 60)];
    for (plan, missing, left) in cases {
        let mut net = without_peers(plan, missing);
        assert_eq!(net.spend("e", 100), 20);
        net.run(SECOND);
        assert_eq!(net.spend("e", 100), 0, "no peer has acknowledged anything");
        let denied = check(&net, "alice", left);
        assert_eq!((denied.reason, denied.remaining), (Reason::Share, Some(left)));
        assert!(denied.retry_after.to_ns() < SECOND, "{denied:?}");
        let beyond = if missing == 0 { Reason::Limit } else { Reason::Share };
        assert_eq!(check(&net, "alice", left + 1).reason, beyond);
        assert_eq!(check(&net, "alice", 81).reason, Reason::Limit);
    }
}

#[test]
fn a_patient_check_passes_only_once_the_successor_has_joined() {
    let mut net = Network::formed(&PEERS);
    net.dials = false;
    take_over(&mut net, strict(hourly("l")), 0);
    let now_ns = net.now_ns;
    net.node("e").submit(now_ns, &Request::check(b"", b"alice").with_cost(60), u64::MAX);
    net.run(500 * MS);
    assert!(net.node("e").decided.is_empty());
    assert!(net.node("e").polls < 50, "the check keeps the node busy");
    net.dials = true;
    net.run(100 * MS);
    assert_eq!(net.node("e").decided, [true]);
}

#[test]
fn when_isolated_applies_only_after_the_view() {
    for (when_isolated, during, after) in
        [(WhenIsolated::Deny, 20, 0), (WhenIsolated::Allow, 100, 200)]
    {
        let mut net = without_peers(strict(hourly("l").with_when_isolated(when_isolated)), 0);
        assert_eq!(net.spend_key("e", b"bob", 200), during);
        net.run(2 * SECOND);
        assert_eq!(net.spend("e", 200), after);
    }
}

#[test]
fn a_wait_grows_with_its_partition_up_to_forget_after() {
    let mut net = Network::formed(&["a", "b", "e"]);
    for _ in 0..2 {
        net.partition("e", "a");
        net.partition("e", "b");
        for (run_s, wait_s) in [(1, 1), (9, 10), (60, 60)] {
            net.run(run_s * SECOND);
            assert_eq!(check(&net, "alice", 60).retry_after.to_secs(), Some(wait_s));
        }
        net.reconnect();
        net.run(3 * SECOND);
    }
}

#[test]
fn an_older_outage_does_not_lengthen_the_wait_of_a_brief_cut() {
    let mut net = Network::formed(&["a", "b", "e"]);
    net.partition("b", "a");
    net.partition("b", "e");
    net.run(30 * SECOND);
    net.partition("e", "a");
    net.run(SECOND);
    assert_eq!(check(&net, "alice", 60).retry_after.to_secs(), Some(1));
}
