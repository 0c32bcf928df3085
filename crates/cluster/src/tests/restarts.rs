//! Restarts during a partition do not lose the usage of the previous incarnation.

use wire::peer::RefusalReason;

use super::network::{Network, config, hourly};
use crate::config::{MS, SECOND};
use crate::{NodeSettings, Readiness};

const FIVE: [&str; 5] = ["a", "b", "c", "d", "e"];
const THREE: [&str; 3] = ["a", "b", "c"];
/// The type of an acknowledgement.
const ACK: u8 = 0x8d;

fn partition_groups(net: &mut Network, some: &[&'static str], others: &[&'static str]) {
    for one in some {
        for other in others {
            net.partition(one, other);
        }
    }
}

fn restart(net: &mut Network, name: &'static str, members: usize, leaves: bool) {
    if leaves {
        let now_ns = net.now_ns;
        net.node(name).cluster.leave(now_ns);
        net.run(100 * MS);
    }
    net.crash(name);
    net.start(name, config(name, members), vec![hourly("l")]);
}

#[test]
fn nodes_that_restart_together_in_a_partition_rejoin_when_it_ends() {
    let mut net = Network::formed(&FIVE);
    net.spend_all("a", 40);
    net.run(300 * MS);
    partition_groups(&mut net, &["a", "b", "c"], &["d", "e"]);
    restart(&mut net, "d", 5, false);
    restart(&mut net, "e", 5, false);
    net.run(5 * SECOND);
    net.reconnect();
    net.run(4 * SECOND);
    assert_eq!(FIVE.map(|name| net.members(name)), [(5, 5); 5]);
    assert_eq!(FIVE.map(|name| net.remaining(name)), [60; 5]);
}

#[test]
fn a_majority_that_restarts_in_a_partition_gets_the_usage_of_the_survivor() {
    let mut net = Network::formed(&THREE);
    net.spend_all("a", 40);
    net.run(300 * MS);
    partition_groups(&mut net, &["a"], &["b", "c"]);
    restart(&mut net, "b", 3, false);
    restart(&mut net, "c", 3, false);
    net.run(5 * SECOND);
    net.reconnect();
    net.run(4 * SECOND);
    assert_eq!(THREE.map(|name| net.remaining(name)), [60; 3]);
}

#[test]
fn usage_from_before_a_restart_in_a_partition_reaches_returning_peers() {
    for leaves in [true, false] {
        let mut net = Network::formed(&THREE);
        partition_groups(&mut net, &["a", "b"], &["c"]);
        net.run(2 * SECOND);
        net.spend_all("a", 30);
        net.run(300 * MS);
        restart(&mut net, "a", 3, leaves);
        net.run(2 * SECOND);
        net.reconnect();
        net.run(3 * SECOND);
        assert_eq!(THREE.map(|name| net.remaining(name)), [70; 3], "leaves: {leaves}");
    }
}

#[test]
fn a_rolling_restart_in_a_partition_loses_no_usage() {
    for partition_s in [5, 61] {
        let mut net = Network::formed(&THREE);
        partition_groups(&mut net, &["a", "b"], &["c"]);
        net.run(partition_s * SECOND);
        net.spend_all("a", 30);
        net.run(300 * MS);
        for name in ["a", "b"] {
            restart(&mut net, name, 3, true);
            net.run(2 * SECOND);
        }
        net.reconnect();
        net.run(3 * SECOND);
        assert_eq!(THREE.map(|name| net.remaining(name)), [70; 3], "partition of {partition_s} s");
    }
}

#[test]
fn a_backlog_omits_the_usage_in_the_snapshot_of_a_restarted_node() {
    let mut net = Network::formed(&THREE);
    // Both peers get the usage, but their acknowledgements are lost, so it enters both backlogs.
    net.lost.push(("a", ACK));
    net.spend_all("a", 20);
    net.run(300 * MS);
    assert_eq!(THREE.map(|name| net.remaining(name)), [80; 3]);
    partition_groups(&mut net, &["a"], &["b", "c"]);
    restart(&mut net, "c", 3, false);
    net.run(3 * SECOND);
    net.lost.clear();
    net.reconnect();
    net.run(3 * SECOND);
    assert_eq!(THREE.map(|name| net.members(name)), [(3, 3); 3]);
    assert_eq!(THREE.map(|name| net.remaining(name)), [80; 3]);
}

#[test]
fn a_restarted_node_gets_usage_that_only_its_previous_incarnation_received() {
    let mut net = Network::formed(&THREE);
    net.partition("a", "b");
    net.spend_all("a", 20);
    net.run(300 * MS);
    assert_eq!(THREE.map(|name| net.remaining(name)), [80, 100, 80]);
    partition_groups(&mut net, &["a"], &["b", "c"]);
    restart(&mut net, "c", 3, false);
    net.run(3 * SECOND);
    assert_eq!(net.remaining("c"), net.remaining("b"));
    net.reconnect();
    net.run(3 * SECOND);
    assert_eq!(THREE.map(|name| net.members(name)), [(3, 3); 3]);
    assert_eq!(THREE.map(|name| net.remaining(name)), [80; 3]);
}

#[test]
fn two_nodes_that_were_forgotten_together_return_with_all_their_usage() {
    for apart_ms in [0, 250, 700] {
        let mut net = Network::formed(&FIVE);
        partition_groups(&mut net, &["a", "b", "c"], &["d", "e"]);
        net.run(61 * SECOND);
        net.spend_all("a", 20);
        net.run(300 * MS);
        let mut spent = 20;
        for name in ["d", "e"] {
            spent += net.spend(name, 9);
            net.run(SECOND);
        }
        net.reconnect();
        if apart_ms > 0 {
            partition_groups(&mut net, &["a", "b", "c"], &["e"]);
            net.run(apart_ms * MS);
            net.reconnect();
        }
        net.run(6 * SECOND);
        let left = FIVE.map(|name| net.remaining(name));
        let right = 100 - u64::try_from(spent).unwrap();
        assert_eq!(left, [right; 5], "{apart_ms} ms apart");
    }
}

#[test]
fn forgetting_one_name_on_two_nodes_removes_one_member() {
    let mut net = Network::new();
    for name in THREE {
        net.start(name, config(name, 4), vec![hourly("l")]);
    }
    net.run(4 * SECOND);
    net.crash("c");
    net.run(SECOND);
    let now_ns = net.now_ns;
    for name in ["a", "b"] {
        net.node(name).cluster.forget(now_ns, "c").unwrap();
    }
    net.run(100 * MS);
    assert_eq!([net.members("a"), net.members("b")], [(2, 3); 2]);
}

/// Returns the bucket of the default key.
fn bucket_of_alice(net: &mut Network) -> limiter::internals::BucketId {
    let (now_ns, nothing) = (net.now_ns, limiter::internals::VersionVector::default());
    let (parts, scope) =
        ((0..limiter::internals::PARTS, usize::MAX), limiter::internals::ChunkScope::All);
    net.node("a").limiter.replica().read_chunk(now_ns, parts, &nothing, scope).states[0].bucket
}

#[test]
fn an_impossible_delta_does_not_block_a_key_for_long() {
    use limiter::{Op, Request};
    for spent in [i64::MAX / 2, i64::MIN / 2] {
        let mut net = Network::formed(&THREE);
        net.spend_all("a", 1);
        net.run(2 * SECOND);
        let bucket = bucket_of_alice(&mut net);
        let delta = limiter::internals::Delta {
            bucket,
            spent,
            demand: 0,
            shift: 0,
            earmarked: None,
            level: None,
            when: limiter::internals::When::Untimed,
        };
        let mut bytes = Vec::new();
        let mut writer = wire::peer::BatchWriter::new(&mut bytes, 1 << 40, net.now_ns);
        writer.spends(&[delta]);
        writer.finish();
        let link = net.link_of("a", "c");
        net.inject("a", link, &bytes);
        partition_groups(&mut net, &["a", "b"], &["c"]);
        net.run(SECOND);
        let peek = Request::check(b"", b"alice").with_op(Op::Peek);
        let now_ns = net.now_ns;
        let verdict = net.node("a").limiter.decide(now_ns, &peek).unwrap().verdict;
        let wait_s = verdict.retry_after.to_secs().unwrap();
        // Two bursts at two thirds of the rate, at most.
        assert!(wait_s <= 2 * 100 * 36 * 3 / 2 + 36, "{wait_s}");
        assert!(verdict.remaining.unwrap() <= 67, "{verdict:?}");
    }
}

#[test]
fn a_refused_node_does_not_form_its_own_cluster() {
    let mut net = Network::formed(&["a", "b"]);
    net.start("0", NodeSettings { secret: [8; 16], ..config("0", 3) }, vec![hourly("l")]);
    net.run(20 * SECOND);
    assert!(net.counts("a").refused.of(RefusalReason::Secret) > 0);
    assert_eq!(net.status("0").readiness, Readiness::Starting);
}
