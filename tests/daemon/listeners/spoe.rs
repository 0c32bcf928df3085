//! The agent for HAProxy's SPOE, with a plain client. `integrations/haproxy` runs HAProxy itself.

use std::os::unix::net::UnixStream;

use rustix::process::Signal;
use testkit::spop::{AGENT_DISCONNECT, AgentFrame, SpopClient, notify};
use testkit::{Config, Node, Stopwatch};
use wire::spop::FRAME_BYTES_MAX;

const PER_KEY: &str = "[[limit]]\nname = 'per-key'\nrate = '2/h'\n";

fn start(limits: &str) -> (Node, SpopClient) {
    let node = Node::start(&Config::new(limits).listen("spoe = \"127.0.0.1:0\""));
    let client = SpopClient::connect(&node);
    (node, client)
}

#[test]
fn a_wrong_message_gets_no_verdict_and_is_reported() {
    let (node, mut client) = start(PER_KEY);
    for arguments in [&[("key", "bob")][..], &[], &[("delay_ms", "1"), ("kye", "ann")]] {
        assert!(client.check(arguments).values.is_empty(), "{arguments:?}");
    }
    assert_eq!(node.metrics().errors("spoe", "malformed"), 3);
    assert!(node.log().wait_for("use forward.conf", testkit::time::PATIENCE));
    assert_eq!(client.check(&[("target", "/"), ("key", "ann")]).get("remaining"), Some("1"));
}

#[test]
fn an_oversized_frame_ends_the_connection_after_the_earlier_acks() {
    let (node, mut client) = start(PER_KEY);
    let length = u32::try_from(FRAME_BYTES_MAX + 1).expect("it fits").to_be_bytes();
    client.send(&[&notify(1, &[("target", "/"), ("key", "ann")])[..], &length].concat());
    assert_eq!(client.receive().get("verdict"), Some("allowed"));
    assert_eq!(client.receive().get("status-code"), Some("3"));
    assert!(AgentFrame::read(&mut client.0).is_none());
    assert_eq!(node.metrics().errors("spoe", "too_large"), 1);
}

#[test]
fn a_queued_request_learns_its_delay_and_waits_for_it() {
    let (node, mut client) =
        start(&format!("{PER_KEY}algorithm = 'leaky-bucket'\nburst = 5\nqueue = true\n"));
    assert_eq!(client.check(&[("target", "/"), ("key", "ann")]).get("delay_ms"), None);
    let delay_ms = client.check(&[("target", "/"), ("key", "ann")]).values["delay_ms"].parse();
    assert!(delay_ms.is_ok_and(|ms: u64| (1_700_000..=1_800_000).contains(&ms)));
    let stopwatch = Stopwatch::start();
    let waits = [(1, "1000"), (2, "500"), (3, "none")];
    client.send(&waits.map(|(stream, ms)| notify(stream, &[("delay_ms", ms)])).concat());
    assert_eq!([(); 3].map(|()| client.receive().stream), [3, 2, 1]);
    assert!(stopwatch.elapsed_ms() >= 1_000);
    assert_eq!(node.metrics().checks("spoe", "allowed"), 2);
}

#[test]
fn requests_beyond_a_full_queue_pass_at_once_and_the_others_at_a_stop() {
    const QUEUED_MAX: u64 = 4_096;
    let (node, mut client) = start(PER_KEY);
    for stream in 0..=QUEUED_MAX {
        client.send(&notify(stream, &[("delay_ms", "30000")]));
    }
    assert_eq!(client.receive().stream, QUEUED_MAX);
    assert_eq!(node.metrics().errors("spoe", "hold_limit"), 1);
    node.signal(Signal::TERM);
    assert!((0..QUEUED_MAX).all(|stream| client.receive().stream == stream));
    let last = client.receive();
    assert_eq!((last.kind, last.get("status-code")), (AGENT_DISCONNECT, Some("0")));
}

#[test]
fn a_connection_continues_through_a_restart_in_the_middle_of_a_frame() {
    let (mut node, mut client) = start(PER_KEY);
    let frame = notify(7, &[("target", "/"), ("key", "ann")]);
    client.send(&[&frame[..], &frame[..11]].concat());
    assert_eq!(client.receive().get("remaining"), Some("1"));
    node.restart();
    client.send(&frame[11..]);
    assert_eq!(client.receive().get("remaining"), Some("0"));
}

/// The old process then hands over what a release without this listener does.
#[test]
fn a_restart_turns_the_listener_on_and_off() {
    let mut node = Node::start(&Config::new(PER_KEY));
    let file = node.fixture().config_path();
    std::fs::write(&file, Config::new(PER_KEY).listen("spoe = true").text()).expect("a file");
    node.restart();
    let mut client = SpopClient::over(UnixStream::connect(node.path("spoe")).expect("a socket"));
    assert_eq!(client.check(&[("target", "/"), ("key", "ann")]).get("verdict"), Some("allowed"));
    std::fs::write(&file, Config::new(PER_KEY).text()).expect("a file");
    node.restart();
    assert!(AgentFrame::read(&mut client.0).is_none());
}

#[test]
fn the_key_of_a_request_may_come_from_its_headers() {
    let (node, mut client) =
        start(&format!("[request]\nkey = 'cookie:sid'\n{PER_KEY}\npresent = 'key'"));
    client.check(&[("target", "/"), ("headers", "\x06cookie\x07sid=ann\0\0")]);
    let answer = node.connection().get("/v1/auth?key=ann");
    assert_eq!(answer.number("X-RateLimit-Remaining"), 0);
}

#[test]
fn a_misspelt_addition_is_reported_and_the_request_still_counts() {
    let (node, mut client) = start(PER_KEY);
    let ack = client.check(&[("target", "/"), ("add", "user=ann"), ("add", "no name")]);
    assert_eq!(ack.get("remaining"), Some("1"));
    assert!(node.log().wait_for("value `user`", testkit::time::PATIENCE));
}

#[test]
fn only_a_valid_report_counts() {
    let (node, mut client) = start(&format!("{PER_KEY}count = {{ status = [401] }}\n"));
    // The second status would be 401 in 16 bits.
    for (name, status) in
        [("status", "401"), ("status", "65937"), ("state", "401"), ("status", "401")]
    {
        let ack = client.check(&[("target", "/")]);
        client.send(&notify(
            2,
            &[("report", &ack.binaries["report"][..]), (name, status.as_bytes())],
        ));
        assert!(client.receive().values.is_empty());
    }
    assert_eq!(client.check(&[("target", "/")]).get("status"), Some("429"));
    assert_eq!(node.metrics().checks("spoe", "denied"), 1);
    assert_eq!(node.metrics().errors("spoe", "malformed"), 2);
}
