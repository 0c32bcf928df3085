//! Stream framing: requests split or joined in any way, and idle connections.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use rng::Rng;
use testkit::client::{json_of, read_frame};
use testkit::config::PLENTY;
use testkit::http::request_bytes;
use testkit::process::open_files;
use testkit::time::{PATIENCE, pause};
use testkit::{Config, HttpConnection, Listener, Node, Response, check, frame_of, wait_until};

/// Encodes `count` frames that each check `key`, with ids from 0.
fn frames(count: u64, key: &str) -> Vec<u8> {
    (0..count).flat_map(|id| frame_of(id, &[check("GET /", key)])).collect()
}

/// Writes `bytes`, split at the offsets in `splits`, and reads the replies concurrently.
fn answers_to(node: &Node, bytes: &[u8], splits: &[usize], answers: usize) -> Vec<Vec<u8>> {
    let mut stream = UnixStream::connect(node.stream_path()).expect("the node listens");
    stream.set_read_timeout(Some(PATIENCE)).expect("a timeout");
    stream.set_write_timeout(Some(PATIENCE)).expect("a timeout");
    let mut writer = stream.try_clone().expect("a second handle");
    std::thread::scope(|scope| {
        scope.spawn(move || {
            let mut begin = 0;
            for end in splits.iter().copied().chain([bytes.len()]) {
                writer.write_all(&bytes[begin..end]).expect("it is sent");
                begin = end;
            }
        });
        (0..answers).map(|_| read_frame(&mut stream).expect("a frame")).collect()
    })
}

/// Asserts that the replies are in request order, and that each has one unit less remaining.
#[track_caller]
fn assert_counts_down(answers: &[Vec<u8>]) {
    for (id, bytes) in (0..).zip(answers) {
        match wire::decode_reply(bytes).expect("a reply") {
            wire::ServerFrame::Reply(reply) => {
                let answer = reply.answers().next().expect("an answer").expect("a decision");
                assert_eq!((reply.id, answer.remaining), (id, Some(PLENTY - 1 - id)));
            }
            other => panic!("{other:?}"),
        }
    }
}

/// PR-05: a thousand frames in one write.
#[test]
fn frames_joined_into_one_write_are_answered_in_order() {
    let node = Node::start(&Config::with_plenty());
    let answers = answers_to(&node, &frames(1_000, "joined"), &[], 1_000);
    assert_counts_down(&answers);
}

/// PR-05: one byte per write.
#[test]
fn frames_sent_byte_by_byte_are_answered() {
    let node = Node::start(&Config::with_plenty());
    let bytes = frames(200, "bytewise");
    let splits: Vec<_> = (1..bytes.len()).collect();
    assert_counts_down(&answers_to(&node, &bytes, &splits, 200));
}

/// PR-05: two and a half frames per write, and then random splits.
#[test]
fn frames_split_anywhere_are_answered() {
    let node = Node::start(&Config::with_plenty());
    let bytes = frames(1_000, "halves");
    let frame = bytes.len() / 1_000;
    let splits: Vec<_> =
        (1..).map(|n| n * frame * 5 / 2).take_while(|at| *at < bytes.len()).collect();
    assert_counts_down(&answers_to(&node, &bytes, &splits, 1_000));
    for seed in 0..5 {
        let key = format!("seed {seed}");
        let bytes = frames(1_000, &key);
        let mut rng = Rng::new(seed);
        let mut splits: Vec<_> = (0..500).map(|_| rng.index(bytes.len())).collect();
        splits.sort_unstable();
        assert_counts_down(&answers_to(&node, &bytes, &splits, 1_000));
    }
}

/// PR-05: the node also answers the frames after the refused one.
#[test]
fn a_refused_frame_is_answered_in_order() {
    let node = Node::start(&Config::with_plenty());
    let mut bytes = frames(3, "error");
    let frame = bytes.len() / 3;
    bytes[frame + 16] = 1;
    let answers = answers_to(&node, &bytes, &[], 3);
    let middle = wire::decode_reply(&answers[1]).expect("a frame");
    assert!(
        matches!(
            middle,
            wire::ServerFrame::Error { id: 1, code: wire::ErrorCode::UnknownFlags, .. }
        ),
        "{middle:?}"
    );
    for (answer, left) in [(&answers[0], PLENTY - 1), (&answers[2], PLENTY - 2)] {
        match wire::decode_reply(answer).expect("a reply") {
            wire::ServerFrame::Reply(reply) => {
                let answer = reply.answers().next().expect("an answer").expect("a decision");
                assert_eq!(answer.remaining, Some(left));
            }
            other => panic!("{other:?}"),
        }
    }
}

/// PR-05: a thousand messages, fifty at a time.
#[test]
fn pipelined_seqpacket_messages_are_answered_in_order() {
    let node = Node::start(&Config::with_plenty());
    let mut client = node.client(Listener::Seqpacket);
    let mut answers = Vec::new();
    for batch in 0..20 {
        for id in batch * 50..(batch + 1) * 50 {
            client.send(&frame_of(id, &[check("GET /", "messages")])).expect("it is sent");
        }
        answers.extend((0..50).map(|_| client.receive().expect("an answer")));
    }
    assert_counts_down(&answers);
}

/// Writes `bytes` on one HTTP connection, split at the offsets in `splits`, and reads the
/// responses.
fn responses_to(node: &Node, bytes: &[u8], splits: &[usize], answers: usize) -> Vec<Response> {
    let mut connection = HttpConnection::tcp(node.http()).expect("the node listens");
    let mut begin = 0;
    for end in splits.iter().copied().chain([bytes.len()]) {
        connection.send(&bytes[begin..end]).expect("it is sent");
        begin = end;
    }
    (0..answers).map(|_| connection.receive().expect("an answer")).collect()
}

/// PR-05: keep-alive requests in one write, byte by byte, and with random splits.
#[test]
fn http_requests_split_anywhere_are_answered_in_order() {
    let node = Node::start(&Config::with_plenty());
    let request = |key: &str| {
        let body = json_of(&check("GET /", key)).to_string();
        request_bytes("POST", "/v1/check", &[], body.as_bytes())
    };
    let mut rng = Rng::new(5);
    for (key, count) in [("joined", 300), ("bytewise", 20), ("random", 300)] {
        let bytes = request(key).repeat(count);
        let mut splits: Vec<_> = match key {
            "joined" => Vec::new(),
            "bytewise" => (1..bytes.len()).collect(),
            _ => (0..200).map(|_| rng.index(bytes.len())).collect(),
        };
        splits.sort_unstable();
        let responses = responses_to(&node, &bytes, &splits, count);
        for (left, response) in (0..PLENTY).rev().zip(responses) {
            assert_eq!(response.status, 200, "{key}");
            assert_eq!(response.json()["remaining"], left, "{key}");
        }
    }
}

/// PR-05: an invalid request in a pipeline does not close the connection.
#[test]
fn a_refused_http_request_is_answered_in_order() {
    let node = Node::start(&Config::with_plenty());
    let good = request_bytes("POST", "/v1/check", &[], b"{\"key\":\"alice\"}");
    let bad = request_bytes("POST", "/v1/check", &[], b"{\"key\":\"alice\",\"cost\":-1}");
    let unknown = request_bytes("GET", "/v1/nothing", &[], b"");
    let wrong_method = request_bytes("GET", "/v1/check", &[], b"");
    let all = [&good, &bad, &unknown, &wrong_method, &good].map(Vec::as_slice).concat();
    let responses = responses_to(&node, &all, &[], 5);
    let statuses: Vec<_> = responses.iter().map(|response| response.status).collect();
    assert_eq!(statuses, [200, 400, 404, 405, 200]);
    assert_eq!(responses[4].json()["remaining"], PLENTY - 2);
    for refused in &responses[1..4] {
        assert_eq!(refused.header("Content-Type"), Some("application/problem+json"));
    }
}

/// PR-11: stalled, idle and half-closed connections delay no other client, and leak no descriptors.
/// The listeners' unit tests cover the timeouts (20 seconds, 30 seconds and ten minutes).
#[test]
fn idle_connections_block_no_client() {
    const EACH: usize = 100;
    let node = Node::start(&Config::with_plenty());
    let mut silent = UnixStream::connect(node.stream_path()).expect("the node listens");
    silent.set_read_timeout(Some(PATIENCE)).expect("a timeout");
    node.client(Listener::Stream).decide(&check("GET /", "first"));
    // The journal opens its file at the first write.
    crate::lifecycle::storage::await_saved(&node);
    let files_before = open_files(node.id());
    let mut idle: Vec<Box<dyn Write>> = Vec::new();
    for number in 0..EACH {
        let mut stream = UnixStream::connect(node.stream_path()).expect("the node listens");
        let mut http = TcpStream::connect(node.http()).expect("the node listens");
        match number % 3 {
            0 => {
                stream.write_all(b"R").expect("it is sent");
                http.write_all(b"POST /v1/ch").expect("it is sent");
            }
            1 => {
                stream.shutdown(Shutdown::Write).expect("a half is closed");
                http.shutdown(Shutdown::Write).expect("a half is closed");
            }
            _ => {}
        }
        idle.push(Box::new(stream));
        idle.push(Box::new(http));
    }
    for listener in Listener::ALL {
        // The client gives up long before the node would close the idle connections.
        assert!(node.client(listener).decide(&check("GET /", "busy")).allowed, "{listener:?}");
    }
    silent.write_all(&frame_of(1, &[check("GET /", "silent")])).expect("it is sent");
    let frame = read_frame(&mut silent).expect("a frame");
    assert!(matches!(wire::decode_reply(&frame), Ok(wire::ServerFrame::Reply(_))));
    drop(idle);
    wait_until("file descriptors to be released", Duration::from_secs(5), || {
        open_files(node.id()) <= files_before
    });
}

/// A client that shuts down its write side still gets every reply.
#[test]
fn a_half_closed_connection_is_answered_to_its_end() {
    let node = Node::start(&Config::with_plenty());
    let mut stream = UnixStream::connect(node.stream_path()).expect("the node listens");
    stream.set_read_timeout(Some(PATIENCE)).expect("a timeout");
    stream.write_all(&frames(100, "half")).expect("it is sent");
    stream.shutdown(Shutdown::Write).expect("a half is closed");
    let answers: Vec<_> = (0..100).map(|_| read_frame(&mut stream).expect("a frame")).collect();
    assert_counts_down(&answers);
    assert_eq!(stream.read(&mut [0; 1]).expect("an end"), 0);
}

/// Returns how often the threads of `node` have gone to sleep.
fn sleeps(node: &Node) -> u64 {
    let mut sleeps = 0;
    for task in std::fs::read_dir(format!("/proc/{}/task", node.id())).expect("the node runs") {
        let path = task.expect("a thread").path().join("status");
        let status = std::fs::read_to_string(path).expect("its status");
        let count = status.lines().find_map(|it| it.strip_prefix("voluntary_ctxt_switches:"));
        sleeps += count.expect("a count").trim().parse::<u64>().expect("a number");
    }
    sleeps
}

#[test]
#[ignore = "counts wake-ups: scripts/gate timers"]
fn reading_a_reply_does_not_wake_the_node_on_a_quiet_machine() {
    let node = Node::start(&Config::with_plenty());
    let mut stream = UnixStream::connect(node.stream_path()).unwrap();
    let before = sleeps(&node);
    for _ in 0..300 {
        stream.write_all(&frames(1, "k")).unwrap();
        // The node must be asleep again, before the read and after it.
        pause(Duration::from_millis(3));
        read_frame(&mut stream).unwrap();
        pause(Duration::from_millis(3));
    }
    let woken = sleeps(&node) - before;
    assert!(woken < 500, "{woken} wake-ups for 300 checks");
}
