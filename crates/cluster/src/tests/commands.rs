//! Bans and key overrides converge on all nodes, in whatever order they arrive.

use limiter::internals::{Banned, CommandEffect, CommandTarget, OPERATIONS_MAX, OperatorCommand};
use limiter::{Operation, OperationError, Quota, Rate, Reason, Request, Subject};

use super::network::{Network, config, hourly, three};
use crate::config::{MS, SECOND};

fn key(name: &str) -> Subject {
    Subject::Key(name.into())
}

#[track_caller]
fn operate(net: &mut Network, name: &str, operation: &Operation<'_>) {
    let now_ns = net.now_ns;
    let done = net.node(name).limiter.operate(now_ns, operation).expect("the table has capacity");
    assert_eq!(done.changed, 1);
}

fn bans(net: &mut Network, name: &str) -> Vec<Banned> {
    let now_ns = net.now_ns;
    net.node(name).limiter.bans(now_ns)
}

fn reason(net: &mut Network, name: &str, key: &[u8]) -> Reason {
    let now_ns = net.now_ns;
    let limiter = &net.node(name).limiter;
    limiter.decide(now_ns, &Request::check(b"", key)).expect("the input is valid").verdict.reason
}

#[test]
fn a_ban_begins_and_ends_on_all_nodes() {
    let mut net = three();
    operate(&mut net, "a", &Operation::Ban { subject: key("m"), for_ns: Some(5 * SECOND) });
    net.run(SECOND);
    for name in ["a", "b", "c"] {
        assert_eq!(reason(&mut net, name, b"m"), Reason::Banned, "{name}");
        assert_eq!(reason(&mut net, name, b"n"), Reason::Ok, "{name}");
        let left = bans(&mut net, name)[0].for_ns.expect("it ends");
        assert!((3_500 * MS..=4_100 * MS).contains(&left), "{name}: {left}");
    }
    net.run(4_200 * MS);
    for name in ["a", "b", "c"] {
        assert_eq!(reason(&mut net, name, b"m"), Reason::Ok, "{name}");
    }
}

#[test]
fn the_latest_command_wins_across_a_partition() {
    let mut net = three();
    operate(&mut net, "a", &Operation::Ban { subject: key("m"), for_ns: None });
    net.run(SECOND);
    net.partition("a", "c");
    net.partition("b", "c");
    net.run(2 * SECOND);
    // `c` lifts the ban, and the other group renews it later.
    operate(&mut net, "c", &Operation::Unban { subject: key("m") });
    net.run(100 * MS);
    operate(&mut net, "b", &Operation::Ban { subject: key("m"), for_ns: None });
    operate(&mut net, "c", &Operation::Ban { subject: key("n"), for_ns: None });
    net.run(SECOND);
    assert_eq!(bans(&mut net, "c").len(), 1);
    net.reconnect();
    net.run(5 * SECOND);
    for name in ["a", "b", "c"] {
        let banned: Vec<_> = bans(&mut net, name).into_iter().map(|ban| ban.subject).collect();
        assert_eq!(banned, [key("m"), key("n")], "{name}");
    }
}

#[test]
fn a_joining_node_receives_bans_and_overrides() {
    let mut net = Network::new();
    for name in ["a", "b"] {
        net.start(name, config(name, 3), vec![hourly("l")]);
    }
    net.run(1_500 * MS);
    operate(&mut net, "a", &Operation::Ban { subject: key("m"), for_ns: None });
    let rate = Rate { count: 5, period_ns: 3_600 * SECOND };
    let quota = Quota::TokenBucket { rate, burst: 5 };
    let request = || Request::check(b"", b"k");
    let over = Operation::Override { request: request(), limit: "l", quota, for_ns: None };
    operate(&mut net, "b", &over);
    net.run(SECOND);
    net.start("c", config("c", 3), vec![hourly("l")]);
    net.run(2 * SECOND);
    assert_eq!(reason(&mut net, "c", b"m"), Reason::Banned);
    assert_eq!(net.remaining_key("c", b"k"), 5);
    assert_eq!(net.remaining_key("c", b"other"), net.remaining_key("a", b"other"));
    operate(&mut net, "c", &Operation::EndOverride { request: request(), limit: "l" });
    net.run(SECOND);
    for name in ["a", "b", "c"] {
        let now_ns = net.now_ns;
        assert!(net.node(name).limiter.overridden(now_ns).is_empty(), "{name}");
        assert!(net.remaining_key(name, b"k") > 5, "{name}");
    }
}

#[test]
fn a_full_table_refuses_local_commands_and_counts_those_of_peers() {
    let mut net = three();
    net.partition("a", "c");
    net.partition("b", "c");
    operate(&mut net, "c", &Operation::Ban { subject: key("other"), for_ns: None });
    let now_ns = net.now_ns;
    // The bans arrive as if from a peer.
    let many = (1..=OPERATIONS_MAX).map(|at| OperatorCommand {
        target: CommandTarget::Ban(Subject::Key(format!("{at:05}").into_bytes())),
        version: at as u64,
        effect: Some(CommandEffect { for_ns: None, parameters: None }),
    });
    assert_eq!(net.node("a").limiter.merge_commands(now_ns, many.collect()), 0);
    let more = Operation::Ban { subject: key("more"), for_ns: None };
    assert_eq!(net.node("a").limiter.operate(now_ns, &more), Err(OperationError::Full));
    net.run(SECOND);
    assert_eq!(bans(&mut net, "b").len(), OPERATIONS_MAX);
    net.reconnect();
    net.run(5 * SECOND);
    for name in ["a", "b", "c"] {
        assert_eq!(bans(&mut net, name).len(), OPERATIONS_MAX, "{name}");
        assert!(net.counts(name).commands_dropped >= 1, "{name}");
    }
}

/// The register went with the expiry, so the returning member brought the endless command back.
#[test]
fn a_shortened_ban_or_override_does_not_return_with_an_absent_member() {
    let commands = |for_ns| {
        let request = Request::check(b"", b"k");
        let deny = Operation::Override { request, limit: "l", quota: Quota::Deny, for_ns };
        [Operation::Ban { subject: key("m"), for_ns }, deny]
    };
    let mut net = three();
    commands(None).iter().for_each(|it| operate(&mut net, "a", it));
    net.run(SECOND);
    net.partition("a", "c");
    net.partition("b", "c");
    net.run(2 * SECOND);
    commands(Some(SECOND)).iter().for_each(|it| operate(&mut net, "a", it));
    net.run(2 * SECOND);
    // Both members that have seen the commands start empty, one after the other.
    for name in ["a", "b"] {
        let now_ns = net.now_ns;
        ["a", "b"].iter().for_each(|it| net.node(it).limiter.sweep(now_ns, 0));
        net.crash(name);
        net.start(name, config(name, 3), vec![hourly("l")]);
        net.run(3 * SECOND);
    }
    assert_eq!(reason(&mut net, "c", b"m"), Reason::Banned);
    net.reconnect();
    net.run(5 * SECOND);
    for name in ["a", "b", "c"] {
        assert_eq!([b"m", b"k"].map(|it| reason(&mut net, name, it)), [Reason::Ok; 2], "{name}");
    }
}

#[test]
fn bans_that_merely_expire_push_out_no_ban_that_was_cut_short() {
    let mut net = three();
    let (limiter, mut now_ns) = (net.node("a").limiter.clone(), net.now_ns);
    let ban = |name: &str, for_ns| Operation::Ban { subject: key(name), for_ns };
    for name in ["lifted", "shortened"] {
        limiter.operate(now_ns, &ban(name, None)).unwrap();
    }
    let (endless, _) = limiter.commands_since(now_ns, 0, usize::MAX);
    limiter.operate(now_ns, &Operation::Unban { subject: key("lifted") }).unwrap();
    limiter.operate(now_ns, &ban("shortened", Some(SECOND))).unwrap();
    limiter.operate(now_ns, &ban("shortened", Some(2 * SECOND))).unwrap();
    limiter.operate(now_ns, &ban("brief", Some(SECOND))).unwrap();
    let brief = limiter.commands_since(now_ns, 0, usize::MAX).0.pop().unwrap();
    for round in 0..5 {
        let later = (0..OPERATIONS_MAX / 2).map(|at| OperatorCommand {
            target: CommandTarget::Ban(key(&format!("{round}-{at}"))),
            ..brief.clone()
        });
        assert_eq!(limiter.merge_commands(now_ns, later.collect()), 0);
        now_ns += 3 * SECOND;
        limiter.sweep(now_ns, 0);
    }
    assert_eq!(limiter.commands_since(now_ns, 0, usize::MAX).0.len(), 2 * OPERATIONS_MAX);
    limiter.merge_commands(now_ns, endless);
    assert_eq!(limiter.bans(now_ns), []);
}
