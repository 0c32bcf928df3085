//! The UDP listener: malformed datagrams, vanished senders, and amplification.

use std::net::{Ipv4Addr, UdpSocket};

use limiter::Op;
use rng::Rng;
use testkit::config::PLENTY;
use testkit::process::skip;
use testkit::{Config, Listener, Metrics, Node, NodeClient, check, frame_of};

/// The datagrams sent before waiting for the node. They all fit in its receive buffer.
const BURST: usize = 64;

/// A sender that knows how many of its datagrams the node has seen.
struct Sender<'n> {
    node: &'n Node,
    client: NodeClient,
    sent_since: usize,
    sent: u64,
    id: u64,
}

impl<'n> Sender<'n> {
    fn new(node: &'n Node) -> Self {
        Self { node, client: node.client(Listener::Udp), sent_since: 0, sent: 0, id: 1 << 62 }
    }

    fn send(&mut self, datagram: &[u8]) {
        self.client.send(datagram).expect("it is sent");
        self.sent += 1;
        self.sent_since += 1;
        if self.sent_since == BURST {
            self.sync();
        }
    }

    /// Sends a valid frame and waits for the reply. One socket receives all of this sender's
    /// datagrams in order, so the node has then processed the earlier ones.
    fn sync(&mut self) {
        self.id += 1;
        self.sent += 1;
        self.sent_since = 0;
        let frame = frame_of(self.id, &[check("GET /", "sound")]);
        self.client.send(&frame).expect("it is sent");
        loop {
            let bytes = self.client.receive().expect("the valid frame is answered");
            match wire::decode_reply(&bytes).expect("a valid frame") {
                wire::ServerFrame::Reply(reply) if reply.id == self.id => return,
                _ => {}
            }
        }
    }

    fn finish(mut self) -> Metrics {
        self.sync();
        let metrics = self.node.metrics();
        assert_eq!(metrics.sum("rlnode_frames_total", &[("door", "udp")]), self.sent);
        metrics
    }
}

fn errors(metrics: &Metrics) -> u64 {
    metrics.sum("rlnode_errors_total", &[("door", "udp")])
}

/// PR-01: every proper prefix of a frame counts as malformed, and charges nothing.
#[test]
fn truncated_frames_are_malformed() {
    let node = Node::start(&Config::with_plenty());
    let frame = frame_of(1, &[check("GET /", "alice-and-a-longer-name-than-hers")]);
    assert!(frame.len() > 64);
    let mut sender = Sender::new(&node);
    for cut in 0..frame.len() {
        sender.send(&frame[..cut]);
    }
    let metrics = sender.finish();
    assert_eq!(metrics.errors("udp", "malformed"), u64::try_from(frame.len()).expect("small"));
    assert_eq!(errors(&metrics), u64::try_from(frame.len()).expect("small"));
    let alice = check("GET /", "alice-and-a-longer-name-than-hers");
    assert_eq!(node.client(Listener::Udp).decide(&alice).remaining, Some(PLENTY - 1));
}

/// PR-01: the listener survives the corruption of any byte.
#[test]
fn frames_with_any_byte_flipped_do_no_harm() {
    let node = Node::start(&Config::with_plenty());
    let request = check("GET /", "alice").with_attribute(b"plan", b"pro").with_cost(1);
    let frame = frame_of(1, &[request]);
    let mut sender = Sender::new(&node);
    for at in 0..frame.len() {
        for flip in [0x01, 0x80, 0xff] {
            let mut flipped = frame.clone();
            flipped[at] ^= flip;
            sender.send(&flipped);
        }
    }
    let metrics = sender.finish();
    assert!(metrics.errors("udp", "version") > 0);
    assert!(metrics.errors("udp", "unknown_flags") > 0);
    assert!(metrics.errors("udp", "malformed") > 0);
}

/// PR-01: length fields that are too large or too small.
#[test]
fn wrong_lengths_are_malformed() {
    let node = Node::start(&Config::with_plenty());
    let frame = frame_of(1, &[check("GET /", "alice")]);
    let with = |at: usize, value: u16| {
        let mut changed = frame.clone();
        changed[at..at + 2].copy_from_slice(&value.to_le_bytes());
        changed
    };
    // The frame's length, the record's length, the key's length, the endpoint's length.
    let bad_frames = [
        with(4, 0),
        with(4, 43),
        with(4, 45),
        with(4, u16::MAX),
        with(20, 0),
        with(20, 1),
        with(20, 23),
        with(20, 25),
        with(20, u16::MAX),
        with(30, 6),
        with(30, u16::MAX),
        with(32, 6),
        with(32, u16::MAX),
    ];
    let mut sender = Sender::new(&node);
    for bad_frame in &bad_frames {
        sender.send(bad_frame);
    }
    // A smaller key length is valid: it leaves trailing bytes, which a later version may use.
    sender.send(&with(30, 4));
    let metrics = sender.finish();
    assert_eq!(errors(&metrics), u64::try_from(bad_frames.len()).expect("small"));
}

/// PR-01: valid and invalid datagrams of the maximum size.
#[test]
fn the_longest_datagrams_are_read_whole() {
    let node = Node::start(&Config::with_plenty());
    let mut sender = Sender::new(&node);
    let mut padded = frame_of(7, &[check("GET /", "long")]);
    padded.resize(wire::FRAME_BYTES_MAX, 0xaa);
    let length = u32::try_from(padded.len()).expect("a length");
    padded[4..8].copy_from_slice(&length.to_le_bytes());
    sender.send(&padded);
    sender.send(&vec![b'R'; wire::FRAME_BYTES_MAX]);
    sender.send(&Rng::new(1).bytes(wire::FRAME_BYTES_MAX));
    let metrics = sender.finish();
    assert_eq!(metrics.errors("udp", "malformed"), 2);
    let long = node.client(Listener::Udp).decide(&check("GET /", "long"));
    assert_eq!(long.remaining, Some(PLENTY - 2), "the padded frame was decided");
}

/// PR-01: half of the datagrams start with a valid header.
#[test]
fn random_datagrams_do_no_harm() {
    const DATAGRAMS: usize = 100_000;
    let node = Node::start(&Config::with_plenty());
    let mut rng = Rng::new(2);
    let mut sender = Sender::new(&node);
    for number in 0..DATAGRAMS {
        let length = rng.index(200);
        let mut datagram = rng.bytes(length);
        if number % 2 == 0 && length >= 24 {
            let length = u32::try_from(length).expect("small");
            datagram[..4].copy_from_slice(b"RL\x01\x01");
            datagram[4..8].copy_from_slice(&length.to_le_bytes());
            datagram[16..20].copy_from_slice(&[0, 0, 1, 0]);
        }
        sender.send(&datagram);
    }
    let metrics = sender.finish();
    assert!(metrics.errors("udp", "malformed") > 90_000, "{:?}", errors(&metrics));
}

/// PR-03: clients close their port before the reply arrives. Source port 0 is not covered, because
/// it needs the privilege to forge packets.
#[test]
fn senders_that_are_gone_stop_nothing() {
    let node = Node::start(&Config::with_plenty());
    let frame = frame_of(1, &[check("GET /", "gone")]);
    let mut sender = Sender::new(&node);
    for number in 0..10_000 {
        let gone = UdpSocket::bind("127.0.0.1:0").expect("a free port");
        gone.send_to(&frame, node.udp()).expect("it is sent");
        drop(gone);
        if number % BURST == 0 {
            sender.sync();
        }
    }
    sender.sync();
    // This client never reads, so the kernel drops the replies that overflow its buffer.
    let mut stalled = node.client(Listener::Udp);
    let many = frame_of(1, &vec![check("GET /", "deaf"); 200]);
    for _ in 0..1_000 {
        stalled.send(&many).expect("it is sent");
        // Otherwise these frames could fill a slow node's own buffer, and displace the valid one.
        sender.sync();
    }
}

/// A port that other hosts can reach must not amplify traffic or accept refunds. The node warns
/// about it at startup.
#[test]
fn beyond_loopback_no_reply_is_longer_than_its_request() {
    let Some(address) = address_beyond_loopback() else {
        let what = "UDP beyond loopback: this host has no other IPv4 address";
        return skip(what);
    };
    let node = Node::start(
        &Config::with_plenty().with_refunds().listen(&format!("udp = \"{address}:0\"")),
    );
    assert_eq!(node.log().count(" WARN "), 1, "{}", node.log().text());
    let mut client = node.client(Listener::Udp);
    let short = frame_of(1, &[check("GET /", "alice")]);
    client.send(&short).expect("it is sent");
    let refused = client.receive().expect("an answer");
    assert!(refused.len() <= short.len());
    let refused = wire::decode_reply(&refused).expect("a frame");
    assert!(
        matches!(refused, wire::ServerFrame::Error { code: wire::ErrorCode::ReplyTooLong, .. }),
        "{refused:?}"
    );
    let padded = |request: limiter::Request<'_>| {
        let mut frame = Vec::new();
        let mut writer = wire::RequestWriter::new(&mut frame, 2);
        writer.check(&request, None).expect("it fits");
        writer.pad_for_reply().finish();
        frame
    };
    let request = padded(check("GET /", "alice"));
    client.send(&request).expect("it is sent");
    let answer = client.receive().expect("an answer");
    assert!(answer.len() <= request.len());
    match wire::decode_reply(&answer).expect("a frame") {
        wire::ServerFrame::Reply(reply) => {
            let answer = reply.answers().next().expect("an answer").expect("a decision");
            assert_eq!(answer.remaining, Some(PLENTY - 1), "the short one charged nothing");
        }
        other => panic!("{other:?}"),
    }
    client.send(&padded(check("GET /", "alice").with_op(Op::Refund))).expect("it is sent");
    match wire::decode_reply(&client.receive().expect("an answer")).expect("a frame") {
        wire::ServerFrame::Reply(reply) => {
            let refused = reply.answers().next().expect("an answer");
            assert_eq!(refused.expect_err("a status"), wire::Status::Forbidden);
        }
        other => panic!("{other:?}"),
    }
}

/// Finds a non-loopback IPv4 address of this host. In `fib_trie`, the line after a local address is
/// `/32 host LOCAL`.
fn address_beyond_loopback() -> Option<Ipv4Addr> {
    let routes = std::fs::read_to_string("/proc/net/fib_trie").ok()?;
    let mut address = None;
    for line in routes.lines().map(str::trim) {
        if let Some(leaf) = line.strip_prefix("|-- ") {
            address = leaf.parse().ok().filter(|address: &Ipv4Addr| !address.is_loopback());
        } else if line == "/32 host LOCAL" && address.is_some() {
            return address;
        }
    }
    None
}
