//! Values of the status that no report shows, but that programs read from their member.

use limiter::{Operation, Subject};

use super::network::Network;
use crate::config::{MS, SECOND};

#[test]
fn a_batch_takes_memory_until_it_is_acknowledged_or_old() {
    let mut net = Network::formed(&["a", "b"]);
    net.spend_all("a", 1);
    net.run(300 * MS);
    assert_eq!(net.status("a").log_bytes, 0);
    assert!(net.status("b").log_bytes > 0);
    net.run(60 * SECOND);
    assert_eq!(net.status("b").log_bytes, 0);

    net.partition("a", "b");
    assert_eq!(net.spend("a", 1), 1);
    net.run(150 * MS);
    assert!(net.status("a").log_bytes > 0);
}

#[test]
fn a_peer_is_owed_the_usage_that_it_misses_until_it_returns() {
    // The node spends before it notices the partition, or afterwards.
    for idle_ns in [0, 2 * SECOND] {
        let mut net = Network::formed(&["a", "b"]);
        net.partition("a", "b");
        net.run(idle_ns);
        assert_eq!(net.spend("a", 1), 1);
        net.run(2 * SECOND);
        assert!(net.peer("a", "b").owed, "{idle_ns}");
        assert!(!net.peer("b", "a").owed, "{idle_ns}");
        net.reconnect();
        net.run(2 * SECOND);
        assert!(!net.peer("a", "b").owed, "{idle_ns}");
    }
}

#[test]
fn each_link_counts_its_resync_and_its_commands() {
    let mut net = Network::formed(&["a", "b", "c"]);
    assert_eq!(net.counts("a").resyncs_received, 2);
    for key in ["mallory", "trudy", "eve"] {
        let ban = Operation::Ban { subject: Subject::Key(key.into()), for_ns: None };
        net.nodes["a"].limiter.operate(net.now_ns, &ban).unwrap();
    }
    net.run(SECOND);
    // Every node passes a new command on to both of its peers.
    for name in ["a", "b", "c"] {
        assert_eq!(net.counts(name).commands_sent, 6, "{name}");
        assert_eq!(net.counts(name).commands_received, 6, "{name}");
    }
}
