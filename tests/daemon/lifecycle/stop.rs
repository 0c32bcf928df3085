//! Graceful shutdown: the node becomes unready, answers all pending requests, and then exits.

use std::fs::OpenOptions;
use std::net::UdpSocket;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use rustix::fs::{CWD, FileType, Mode, mknodat};
use rustix::process::Signal;
use testkit::http::request_bytes;
use testkit::{
    Config, Fixture, HttpConnection, Listener, Node, Stopwatch, check, frame_of, wait_until,
};

/// How long a stop may take.
const GRACE: Duration = Duration::from_secs(5);

/// SD-01: under load, the unready node still serves old and new connections. It then removes its
/// socket files, and exits with 0 in time.
#[test]
fn readiness_fails_while_requests_are_still_served() {
    let mut node = Node::start(&Config::with_plenty());
    let (should_stop, sent) = (AtomicBool::new(false), AtomicU64::new(0));
    let stopwatch = std::thread::scope(|scope| {
        for listener in Listener::ALL {
            let (node, should_stop, sent) = (&node, &should_stop, &sent);
            scope.spawn(move || {
                let mut client = node.client(listener);
                while !should_stop.load(Ordering::Relaxed) {
                    // A stopping node sends `Connection: close`, but keeps frame connections open.
                    if listener.label() == "http" {
                        client = node.client(listener);
                    }
                    assert!(client.decide(&check("", "load")).allowed, "{listener:?}");
                    sent.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        wait_until("some load", GRACE, || sent.load(Ordering::Relaxed) > 500);
        let stopwatch = Stopwatch::start();
        node.signal(Signal::TERM);
        wait_until("readiness to fail", Duration::from_millis(500), || {
            node.connection().get("/readyz").status == 503
        });
        assert_eq!(node.connection().get("/livez").status, 200);
        for listener in Listener::ALL {
            assert!(node.client(listener).decide(&check("", "late")).allowed, "{listener:?}");
        }
        should_stop.store(true, Ordering::Relaxed);
        stopwatch
    });
    assert_eq!(node.wait(GRACE).code(), Some(0));
    assert!(stopwatch.elapsed() < GRACE, "{:?}", stopwatch.elapsed());
    for path in [node.stream_path(), node.seqpacket_path(), node.http_path()] {
        assert!(!path.exists(), "{}", path.display());
    }
}

/// SD-01: the node also answers requests that are still in its socket buffers, and then closes
/// without a reset.
#[test]
fn pending_requests_are_answered_before_exit() {
    const FRAMES: u64 = 500;
    let mut node = Node::start(&Config::with_plenty());
    let mut stream = node.client(Listener::Stream);
    let mut seqpacket = node.client(Listener::Seqpacket);
    let mut http = HttpConnection::tcp(node.http()).expect("the node listens");
    let frames: Vec<u8> = (0..FRAMES).flat_map(|id| frame_of(id, &[check("", "way")])).collect();
    stream.send(&frames).expect("it is sent");
    for id in 0..20 {
        seqpacket.send(&frame_of(id, &[check("", "way")])).expect("it is sent");
    }
    let request = request_bytes("POST", "/v1/check", &[], b"{\"key\":\"way\"}");
    http.send(&request).expect("it is sent");
    node.signal(Signal::TERM);
    assert_eq!(http.receive().expect("an answer").status, 200);
    assert_eq!(node.wait(GRACE).code(), Some(0));
    for _ in 0..FRAMES {
        stream.receive().expect("an answer");
    }
    for _ in 0..20 {
        seqpacket.receive().expect("an answer");
    }
    for (listener, rest) in [("stream", stream.receive()), ("seqpacket", seqpacket.receive())] {
        let error = rest.expect_err("an end");
        assert_eq!(error.kind(), std::io::ErrorKind::UnexpectedEof, "{listener}");
    }
}

/// SD-01: UDP has no connection to drain, so the node answers until it exits.
#[test]
fn udp_is_answered_until_the_end() {
    let mut node = Node::start(&Config::with_plenty());
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a free port");
    socket.connect(node.udp()).expect("an address of loopback");
    // The timeout is short, because a datagram that arrives during the exit gets no reply.
    socket.set_read_timeout(Some(Duration::from_millis(50))).expect("a timeout");
    let frame = frame_of(1, &[check("", "alice")]);
    let stopwatch = Stopwatch::start();
    node.signal(Signal::TERM);
    let mut last_answer = Duration::ZERO;
    while !node.has_ended() {
        if socket.send(&frame).is_ok() && socket.recv(&mut [0; 256]).is_ok() {
            last_answer = stopwatch.elapsed();
        }
    }
    let silent = stopwatch.elapsed() - last_answer;
    assert_eq!(node.wait(GRACE).code(), Some(0));
    assert!(last_answer > Duration::from_millis(900), "answered for {last_answer:?} only");
    assert!(silent < Duration::from_secs(1), "silent for {silent:?} before the end");
}

/// The node exits even if connections are open.
#[test]
fn a_second_signal_stops_at_once() {
    for signal in [Signal::TERM, Signal::INT] {
        let mut node = Node::start(&Config::with_plenty());
        let _held = node.client(Listener::Stream);
        node.signal(signal);
        assert!(node.log().wait_for("stopping", GRACE), "{}", node.log().text());
        node.signal(signal);
        node.wait(GRACE);
        // The node logs this instead of `stopped` only if the signal has cut the drain short.
        assert!(node.log().whole_text().contains("stopped at once"), "{}", node.log().text());
        assert!(!node.stream_path().exists());
    }
}

/// A token file on a hung disk blocks the start, but must not block a stop.
#[test]
fn a_node_that_waits_for_a_file_at_its_start_can_be_stopped() {
    let fixture = Fixture::new(&Config::of_rate("1/s").top("[admin]\ntoken_file = \"token\""));
    let token = fixture.folder().join("token");
    mknodat(CWD, &token, FileType::Fifo, Mode::RUSR | Mode::WUSR, 0).expect("a pipe");
    let mut node = Node::spawn_unready(Arc::clone(&fixture), fixture.command());
    // This open returns once the node opens the pipe. The node then blocks on its read.
    let _silent = OpenOptions::new().write(true).open(&token).expect("the node reads");
    node.signal(Signal::TERM);
    assert_eq!(node.wait(GRACE).code(), Some(0));
    assert!(!fixture.socket_path().exists());
}
