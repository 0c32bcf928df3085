//! All listeners give the same answers, and a misbehaving client does not affect others.

use std::io::Write;
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use testkit::client::{json_of, read_frame};
use testkit::config::PLENTY;
use testkit::fleet::left;
use testkit::http::request_bytes;
use testkit::time::PATIENCE;
use testkit::{Answer, Config, Listener, Node, Stopwatch, check, frame_of, wait_until};

const LIMIT: u64 = 100;
/// The refill time of one unit at 100 per hour.
const UNIT_MS: u64 = 36_000;

/// Sends `LIMIT` + 1 sequential checks for a fresh key.
fn check_until_denied(node: &Node, listener: Listener) -> (Vec<Answer>, Stopwatch) {
    let mut client = node.client(listener);
    let stopwatch = Stopwatch::start();
    let key = format!("{listener:?}");
    let answers = (0..=LIMIT).map(|_| client.decide(&check("GET /", &key))).collect();
    (answers, stopwatch)
}

#[test]
fn the_101st_of_100_is_denied_identically_at_every_listener() {
    let node = Node::start(&Config::of_rate("100/h"));
    for listener in Listener::ALL {
        let (answers, stopwatch) = check_until_denied(&node, listener);
        let (denied, allowed) = answers.split_last().expect("answers");
        for (left, answer) in (0..LIMIT).rev().zip(allowed) {
            let expected = (true, "per-key", "ok", "alone", Some(LIMIT), Some(left));
            assert_eq!(answer.without_times(), expected, "{listener:?}");
            assert_eq!((answer.retry_after_ms, answer.delay_ms), (Some(0), Some(0)));
        }
        let expected = (false, "per-key", "limit", "alone", Some(LIMIT), Some(0));
        assert_eq!(denied.without_times(), expected, "{listener:?}");
        let wait_ms = denied.retry_after_ms.expect("a finite retry time");
        let least_ms = UNIT_MS.saturating_sub(stopwatch.elapsed_ms());
        assert!((least_ms..=UNIT_MS).contains(&wait_ms), "{listener:?}: {wait_ms} ms");
    }
}

#[test]
fn the_101st_of_100_in_one_batch_waits_36_seconds() {
    let node = Node::start(&Config::of_rate("100/h"));
    for listener in Listener::ALL {
        let key = format!("{listener:?}");
        let checks: Vec<_> = (0..=LIMIT).map(|_| check("GET /", &key)).collect();
        let mut client = node.client(listener);
        let stopwatch = Stopwatch::start();
        let answers = client.decide_all(&checks);
        let answers: Vec<_> = answers.into_iter().map(|it| it.expect("a decision")).collect();
        let remaining: Vec<_> = answers.iter().map(|answer| answer.remaining).collect();
        let expected: Vec<_> = (0..LIMIT).rev().chain([0]).map(Some).collect();
        assert_eq!(remaining, expected, "{listener:?}");
        let denied = answers.last().expect("answers");
        assert!(!denied.allowed);
        stopwatch.assert_rest(denied.retry_after_ms, UNIT_MS);
        stopwatch.assert_rest(denied.reset_after_ms, 3_600_000);
    }
}

#[test]
fn aborted_requests_charge_nothing_and_block_no_client() {
    let node = Node::start(&Config::of_rate("100/h"));
    let request = check("GET /", "alice");
    let frame = frame_of(1, std::slice::from_ref(&request));
    let body = json_of(&request).to_string();
    let http_request = request_bytes("POST", "/v1/check", &[], body.as_bytes());
    for cut in [1, 19, 20, 30, frame.len() - 1] {
        for listener in Listener::FRAMES {
            node.client(listener).send(&frame[..cut]).expect("it is sent");
        }
    }
    for cut in [1, 20, http_request.len() - body.len(), http_request.len() - 1] {
        // Close once with FIN, and once with RST like a killed process.
        let mut stream = TcpStream::connect(node.http()).expect("the node listens");
        stream.write_all(&http_request[..cut]).expect("it is sent");
        drop(stream);
        let mut stream = TcpStream::connect(node.http()).expect("the node listens");
        stream.write_all(&http_request[..cut]).expect("it is sent");
        socket2::SockRef::from(&stream).set_linger(Some(Duration::ZERO)).expect("a TCP option");
        drop(stream);
        let mut stream = UnixStream::connect(node.http_path()).expect("the node listens");
        stream.write_all(&http_request[..cut]).expect("it is sent");
    }
    for (left, listener) in (0..LIMIT).rev().zip(Listener::ALL) {
        assert_eq!(node.client(listener).decide(&request).remaining, Some(left), "{listener:?}");
    }
}

/// The node stops reading from a client that does not read its replies, which bounds memory.
#[test]
fn a_slow_reader_blocks_no_client_and_loses_nothing() {
    /// The replies are several times larger than the buffers of the sockets and the node.
    const FRAMES: u64 = 20_000;
    let node = Node::start(&Config::with_plenty());
    let mut stream = UnixStream::connect(node.stream_path()).expect("the node listens");
    stream.set_read_timeout(Some(PATIENCE)).expect("a timeout");
    stream.set_write_timeout(Some(PATIENCE)).expect("a timeout");
    let mut writer = stream.try_clone().expect("a second handle");
    std::thread::scope(|scope| {
        scope.spawn(move || {
            for id in 0..FRAMES {
                writer.write_all(&frame_of(id, &[check("GET /", "slow")])).expect("it is sent");
            }
        });
        for listener in Listener::ALL {
            let mut client = node.client(listener);
            for _ in 0..20 {
                assert!(client.decide(&check("GET /", "other")).allowed);
            }
        }
        // The node stops reading once the buffers are full of replies.
        let mut decided = 0;
        wait_until("the node to stop deciding", PATIENCE, || {
            let before = std::mem::replace(&mut decided, PLENTY - left(&node, "slow"));
            before == decided && decided > 0
        });
        assert!(
            decided < FRAMES / 2,
            "{decided} frames were decided for a client that reads nothing"
        );
        for id in 0..FRAMES {
            let frame = read_frame(&mut stream).expect("a frame");
            match wire::decode_reply(&frame).expect("a reply") {
                wire::ServerFrame::Reply(reply) => {
                    assert_eq!(reply.id, id);
                    let answer = reply.answers().next().expect("an answer").expect("a decision");
                    assert_eq!(answer.remaining, Some(PLENTY - 1 - id));
                }
                other => panic!("{other:?}"),
            }
        }
    });
}
