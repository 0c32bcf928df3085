//! Handshakes, refusals and duplicate connections.

use wire::peer::{Hello, PeerDecoded, PeerFrame, RefusalReason, decode_peer, write_hello};

use super::network::{DELAY_NS, Network, START_NS, TestNode, address_of, config, hourly};
use crate::config::{MS, SECOND};
use crate::link::handshake::HANDSHAKES_MAX;
use crate::link::hello::{REQUIRED, digest};
use crate::{ClusterEvent, Identity, LinkId, Mismatch, NodeSettings, Output, PeerState, Readiness};

const HELLO: u8 = 0x80;
const ANSWER: u8 = 0x81;
const DONE: u8 = 0x82;
const RESYNC: u8 = 0x86;
const RESYNC_ACK: u8 = 0x87;

/// Starts `a` and `b` without automatic dials.
fn pair(b: NodeSettings) -> Network {
    let mut net = Network::new();
    net.dials = false;
    net.start("a", config("a", 2), vec![hourly("l")]);
    net.start("b", b, vec![hourly("l")]);
    net
}

/// Lets `b` dial `a`, checks that both record the refusal, and returns it.
fn refusal(b: NodeSettings, identity: Identity) -> (RefusalReason, String) {
    let mut net = pair(b);
    net.identities.insert("b", identity);
    net.dial("b", "a");
    net.run(5 * MS);
    let [ClusterEvent::Refused { refusal, text, by_peer: false, .. }] =
        net.node("a").events.as_slice()
    else {
        panic!("{:?}", net.node("a").events)
    };
    let found = (*refusal, text.clone());
    assert_eq!(net.node("b").refusals, [found.0]);
    assert_eq!(net.node("a").refusals, [found.0]);
    assert_eq!(net.counts("a").refused.of(found.0), 1);
    assert_eq!(net.counts("b").refused_by_peers.of(found.0), 1);
    assert_eq!(net.members("a"), (1, 2));
    assert_eq!((net.status("a").handshakes, net.status("b").handshakes), (0, 0));
    found
}

fn named(name: &str) -> Identity {
    Identity::Named(name.into())
}

#[test]
fn the_handshake_is_hello_answer_done_and_then_resyncs() {
    let mut net = pair(config("b", 2));
    net.dial("b", "a");
    net.run(10 * MS);
    let of_handshake = |(_, frame): &&(_, u8)| *frame <= RESYNC_ACK;
    let order: Vec<_> = net.arrived.iter().filter(of_handshake).copied().collect();
    // Both form a cluster once they are linked: `b` at the answer, `a` at done.
    assert_eq!(order[..3], [("a", HELLO), ("b", ANSWER), ("a", DONE)]);
    let mut resyncs = order[3..].to_vec();
    resyncs.sort_unstable();
    assert_eq!(resyncs, [("a", RESYNC), ("a", RESYNC_ACK), ("b", RESYNC), ("b", RESYNC_ACK)]);
    assert_eq!(net.state("a", "b"), PeerState::Counted);
    assert_eq!(net.state("b", "a"), PeerState::Counted);
    assert_eq!(net.node("a").events[0], ClusterEvent::Linked { peer: "b".into() });
    assert_eq!((net.node("a").ready, net.node("b").ready), (1, 1));
}

#[test]
fn strangers_are_refused_by_name() {
    let other = NodeSettings { cluster: "core".into(), ..config("b", 2) };
    let cluster = refusal(other, named("b"));
    assert_eq!(cluster, (RefusalReason::Cluster, "cluster `core` is not `edge`".into()));
    let secret = refusal(NodeSettings { secret: [8; 16], ..config("b", 2) }, named("b"));
    assert_eq!(secret.0, RefusalReason::Secret);
    let identity = refusal(config("b", 2), named("c"));
    assert_eq!(identity, (RefusalReason::Identity, "node `b` has the certificate of `c`".into()));
    let duplicate = refusal(config("a", 2), Identity::Fleet);
    assert_eq!(duplicate.0, RefusalReason::DuplicateName);
}

/// Both logs once had an empty name.
#[test]
fn a_refusal_names_the_holder_of_a_fleet_certificate() {
    let mut net = pair(NodeSettings { secret: [8; 16], ..config("b", 2) });
    net.identities.extend([("a", Identity::Fleet), ("b", Identity::Fleet)]);
    net.dial("b", "a");
    net.run(5 * MS);
    assert_eq!(net.node("a").events[0].to_string(), "refused `b`: the cluster secrets differ");
    assert_eq!(net.node("b").events[0].to_string(), "refused by `a`: the cluster secrets differ");
}

#[test]
fn a_fleet_certificate_names_itself() {
    let mut net = pair(config("b", 2));
    net.identities.extend([("a", Identity::Fleet), ("b", Identity::Fleet)]);
    net.dial("b", "a");
    net.run(10 * MS);
    assert_eq!(net.members("a"), (2, 2));
}

/// Returns why a node refuses a hello that `change` has altered, if it does.
fn refusal_of(change: impl Fn(&mut Hello)) -> Option<RefusalReason> {
    let mut node = TestNode::new(config("a", 2), vec![hourly("l")], 5, START_NS);
    let mut hello = Hello {
        protocol_min: 1,
        protocol_max: 1,
        capabilities: REQUIRED,
        cluster: "edge".into(),
        region: String::new(),
        node: "b".into(),
        incarnation: 6,
        synced: false,
        members: vec!["b".into()],
        members_version: 1,
        limits: Vec::new(),
        digest: [0; 16],
        unix_ms: 0,
        size: 2,
        origin: None,
    };
    change(&mut hello);
    hello.digest = digest(&config("a", 2), &hello.node, hello.incarnation);
    let mut bytes = Vec::new();
    write_hello(&mut bytes, &hello).unwrap();
    node.cluster.connected(START_NS, LinkId(1), false, Identity::Fleet);
    node.cluster.received(START_NS, LinkId(1), &bytes);
    std::iter::from_fn(|| node.cluster.output()).find_map(|output| match output {
        Output::Close { refusal, .. } => refusal,
        _ => None,
    })
}

#[test]
fn the_own_incarnation_and_other_protocols_are_refused() {
    assert_eq!(refusal_of(|_| ()), None);
    assert_eq!(refusal_of(|hello| hello.incarnation = 5), Some(RefusalReason::Itself));
    let later = |hello: &mut Hello| (hello.protocol_min, hello.protocol_max) = (2, 9);
    assert_eq!(refusal_of(later), Some(RefusalReason::Protocol));
    assert_eq!(refusal_of(|hello| hello.protocol_max = 9), None);
}

#[test]
fn a_hello_needs_every_capability_of_release_0_9_0_and_no_other() {
    for bit in 0..u64::BITS {
        let is_required = [1, 2, 3, 5, 6, 7, 8, 9].contains(&bit);
        let refusal = refusal_of(|hello| hello.capabilities = !(1 << bit));
        assert_eq!(refusal, is_required.then_some(RefusalReason::Protocol), "bit {bit}");
    }
}

#[test]
fn an_earlier_release_is_refused_with_advice_whichever_side_dials() {
    let advice = "`b` runs a release before 0.9.0; upgrade it through 0.9.0";
    for (from, to) in [("a", "b"), ("b", "a")] {
        let mut net = pair(config("b", 2));
        net.earlier = vec!["b"];
        net.dial(from, to);
        net.run(10 * MS);
        assert_eq!(net.node("a").events[0].to_string(), format!("refused `b`: {advice}"));
        assert_eq!(net.node("b").events[0].to_string(), format!("refused by `a`: {advice}"));
        assert_eq!(net.counts("a").refused.of(RefusalReason::Protocol), 1);
        assert_eq!([net.counts("a").links, net.counts("b").links], [0, 0]);
    }
}

/// Two clusters side by side would both admit the limit.
#[test]
fn a_node_forms_no_cluster_beside_a_majority_of_an_earlier_release() {
    let mut net = Network::new();
    net.start("b", config("b", 3), vec![hourly("l")]);
    net.start("c", config("c", 3), vec![hourly("l")]);
    net.run(5 * SECOND);
    net.earlier = vec!["b", "c"];
    net.start("a", config("a", 3), vec![hourly("l")]);
    net.run(40 * SECOND);
    assert_eq!(net.status("a").readiness, Readiness::Starting);
    let blocking = net.nodes["a"].cluster.blocking_strangers(net.now_ns);
    assert_eq!(blocking, ["b", "c"].map(|name| (address_of(name), Mismatch::Protocol)));
    assert_eq!(net.members("b"), (2, 3));
}

#[test]
fn garbage_and_frames_out_of_turn_are_refused() {
    for bytes in [&b"GET / HTTP/1.1\r\n\r\n"[..], &[0x84; 3], &ack(1)] {
        let mut node = TestNode::new(config("a", 2), vec![hourly("l")], 5, START_NS);
        node.cluster.connected(START_NS, LinkId(1), false, Identity::Fleet);
        node.cluster.received(START_NS, LinkId(1), bytes);
        let outputs: Vec<_> = std::iter::from_fn(|| node.cluster.output()).collect();
        let [Output::Send { frame, .. }, Output::Close { refusal, .. }, Output::Event(_)] =
            outputs.as_slice()
        else {
            panic!("{outputs:?}")
        };
        assert_eq!(*refusal, Some(RefusalReason::Malformed));
        let decoded = decode_peer(frame).unwrap();
        assert!(matches!(decoded, PeerDecoded::Frame(PeerFrame::Refused(_))), "{decoded:?}");
    }
}

fn ack(next: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    wire::peer::write_receipts(&mut bytes, next, []);
    bytes
}

#[test]
fn a_linked_peer_that_sends_garbage_is_lost() {
    let mut net = Network::formed(&["a", "b"]);
    let link = net.link_of("a", "b");
    net.inject("a", link, &[0xff; 8]);
    assert_eq!(net.members("a"), (1, 2));
    assert_eq!(net.node("a").refusals, [RefusalReason::Malformed]);
    net.run(SECOND);
    assert_eq!(net.members("a"), (2, 2));
}

#[test]
fn of_two_dials_that_of_the_smaller_name_wins() {
    for names in [["a", "b"], ["b", "a"]] {
        let mut net = pair(config("b", 2));
        let links = [net.dial(names[0], names[1]), net.dial(names[1], names[0])];
        net.run(20 * MS);
        let of_a = links[usize::from(names[0] == "b")];
        assert_eq!((net.link_of("a", "b"), net.link_of("b", "a")), (of_a, of_a));
        assert_eq!(net.node("b").refusals, [RefusalReason::Busy]);
        assert_eq!(net.counts("a").peers_lost + net.counts("b").peers_lost, 0);
    }
}

#[test]
fn two_dials_of_fleet_certificates_end_in_the_same_link() {
    let mut net = pair(config("b", 2));
    net.identities.extend([("a", Identity::Fleet), ("b", Identity::Fleet)]);
    net.dials = true;
    net.run(SECOND);
    assert_eq!((net.members("a"), net.members("b")), ((2, 2), (2, 2)));
    // Neither dialler knows its peer's name before the answer.
    net.dials = false;
    net.sever("a", "b");
    net.dial("b", "a");
    let of_a = net.dial("a", "b");
    net.run(20 * MS);
    assert_eq!((net.link_of("a", "b"), net.link_of("b", "a")), (of_a, of_a));
    net.run(SECOND);
    assert_eq!((net.members("a"), net.members("b")), ((2, 2), (2, 2)));
}

#[test]
fn a_second_link_of_the_larger_name_is_refused_while_the_first_is_heard() {
    let mut net = Network::formed(&["a", "b"]);
    let first = net.link_of("a", "b");
    net.dial("b", "a");
    net.run(20 * MS);
    assert_eq!(net.node("b").refusals, [RefusalReason::Busy]);
    assert_eq!(net.link_of("a", "b"), first);
    // Once the old link is silent, the new connection replaces it.
    net.dials = false;
    net.node("b").paused = true;
    net.run(300 * MS);
    net.node("b").paused = false;
    let now_ns = net.now_ns;
    net.node("b").cluster.closed(now_ns, first);
    let second = net.dial("b", "a");
    net.run(20 * MS);
    assert_eq!(net.link_of("a", "b"), second);
}

#[test]
fn a_new_link_of_the_smaller_name_replaces_the_old() {
    let mut net = Network::formed(&["a", "b"]);
    net.dials = false;
    // `a` has lost the connection, and `b` has not noticed.
    let (first, now_ns) = (net.link_of("a", "b"), net.now_ns);
    net.node("a").cluster.closed(now_ns, first);
    let second = net.dial("a", "b");
    net.run(SECOND);
    assert_eq!((net.link_of("a", "b"), net.link_of("b", "a")), (second, second));
    assert_eq!((net.members("a"), net.members("b")), ((2, 2), (2, 2)));
    assert_eq!((net.counts("a").peers_lost, net.counts("b").peers_lost), (1, 1));
}

#[test]
fn a_second_process_of_a_name_is_refused_until_the_first_is_silent() {
    let mut net = Network::formed(&["a", "b"]);
    net.start("c", NodeSettings { node: "b".into(), ..config("c", 2) }, vec![hourly("l")]);
    net.identities.insert("c", named("b"));
    net.run(SECOND);
    assert!(net.counts("a").refused.of(RefusalReason::DuplicateName) > 0);
    assert_eq!(net.members("a"), (2, 2));
    net.crash("b");
    net.run(2 * SECOND);
    assert_eq!(net.members("a"), (2, 2));
    assert_eq!(net.peer("a", "b").incarnation, net.status("c").incarnation);
}

#[test]
fn handshakes_are_bounded_in_time_and_number() {
    let mut node = TestNode::new(config("a", 2), vec![hourly("l")], 5, START_NS);
    for link in 0..=HANDSHAKES_MAX as u64 {
        node.cluster.connected(START_NS, LinkId(link), false, Identity::Fleet);
    }
    let outputs: Vec<_> = std::iter::from_fn(|| node.cluster.output()).collect();
    let last = LinkId(HANDSHAKES_MAX as u64);
    assert!(matches!(
        outputs.as_slice(),
        [Output::Close { link, refusal: Some(RefusalReason::Busy) }] if *link == last
    ));
    assert_eq!(node.cluster.status(START_NS).handshakes, HANDSHAKES_MAX);
    node.cluster.poll(START_NS + 2 * SECOND);
    assert_eq!(node.cluster.status(START_NS).handshakes, 0);
}

#[test]
fn the_handshake_measures_skew_and_links_regardless() {
    let mut net = pair(config("b", 2));
    net.node("a").cluster.set_wall_clock(START_NS, 5_000 * MS);
    net.node("b").cluster.set_wall_clock(START_NS, 65_000 * MS);
    net.dial("b", "a");
    net.run(10 * MS);
    // Each estimate is off by the transit time of the hello.
    assert!(net.peer("b", "a").skew_ms.is_some_and(|skew| (-60_010..=-60_000).contains(&skew)));
    assert!(net.peer("a", "b").skew_ms.is_some_and(|skew| (59_990..=60_000).contains(&skew)));
    assert_eq!(net.members("a"), (2, 2));
}

/// The node once closed such a connection. A peer that was linked already counted a flap, and after
/// three restarts it kept the node on probation for ten seconds.
#[test]
fn a_handshake_survives_a_snapshot_from_another_peer() {
    for (from, to, frames) in [("b", "c", 2), ("c", "b", 1)] {
        let mut net = Network::formed(&["a", "b", "c"]);
        net.spend_all("b", 10);
        net.dials = false;
        net.crash("c");
        net.run(SECOND);
        net.start("c", config("c", 3), vec![hourly("l")]);
        // `b` has learned that `c` is not synced, and its reply is held up.
        let link = net.dial(from, to);
        net.run(frames * DELAY_NS);
        net.stalled = Some(link);
        net.dial("a", "c");
        net.run(100 * MS);
        assert!(net.peer("a", "c").synced);
        assert_eq!(net.status("c").handshakes, 1);

        net.stalled = None;
        net.run(100 * MS);
        assert_eq!(["a", "b", "c"].map(|name| net.members(name)), [(3, 3); 3], "{from} dials");
        assert_eq!(net.counts("b").peers_lost, 1, "only the crash loses a link");
        assert_eq!(net.remaining("c"), 90);
    }
}
