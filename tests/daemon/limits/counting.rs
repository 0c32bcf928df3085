//! Concurrency: all connections, ports and threads share the same buckets.

use std::io::Write;
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use rng::Rng;
use testkit::client::json_of;
use testkit::http::request_bytes;
use testkit::process::open_files;
use testkit::{Config, Listener, Node, Refusal, Stopwatch, check, frame_of, wait_until};

/// CC-06: no worker, port or connection has a bucket of its own.
#[test]
fn two_hundred_ports_and_fifty_connections_share_ten_units() {
    let node = Node::start(&Config::of_rate("10/h"));
    let request = check("GET /", "alice");
    let frame = frame_of(1, std::slice::from_ref(&request));
    let mut ports: Vec<_> = (0..200).map(|_| node.client(Listener::Udp)).collect();
    let mut connections: Vec<_> = (0..50).map(|_| node.client(Listener::Http)).collect();
    let http_request =
        request_bytes("POST", "/v1/check", &[], json_of(&request).to_string().as_bytes());
    for port in &mut ports {
        port.send(&frame).expect("it is sent");
    }
    for connection in &mut connections {
        connection.send(&http_request).expect("it is sent");
    }
    let mut passed = 0;
    for port in &mut ports {
        let bytes = port.receive().expect("an answer");
        match wire::decode_reply(&bytes).expect("a reply") {
            wire::ServerFrame::Reply(reply) => {
                let answer = reply.answers().next().expect("an answer").expect("a decision");
                passed += usize::from(answer.allowed);
            }
            other => panic!("{other:?}"),
        }
    }
    for connection in &mut connections {
        let response = connection.http().receive().expect("an answer");
        passed += usize::from(response.json()["allowed"] == true);
    }
    assert_eq!(passed, 10);
}

/// CC-07: truncated, malformed and abandoned requests leak no locks or file descriptors.
#[test]
fn failed_requests_leak_nothing() {
    let node = Node::start(&Config::of_rate("100/h"));
    let mut rng = Rng::new(7);
    node.client(Listener::Stream).decide(&check("GET /", "first"));
    // The journal opens its file at the first write.
    crate::lifecycle::storage::await_saved(&node);
    let files_before = open_files(node.id());
    let frame = frame_of(1, &[check("GET /", "cut")]);
    let mut spoiled = frame.clone();
    spoiled[20..22].copy_from_slice(&u16::MAX.to_le_bytes());
    for round in 0..1_000 {
        let cut = 1 + rng.index(frame.len() - 1);
        match round % 6 {
            0 => {
                let mut stream = UnixStream::connect(node.stream_path()).expect("it listens");
                stream.write_all(&frame[..cut]).expect("it is sent");
            }
            1 => node.client(Listener::Seqpacket).send(&frame[..cut]).expect("it is sent"),
            2 => node.client(Listener::Udp).send(&frame[..cut]).expect("it is sent"),
            3 => node.client(Listener::Stream).send(&spoiled).expect("it is sent"),
            4 => {
                let mut stream = TcpStream::connect(node.http()).expect("it listens");
                let head =
                    "POST /v1/check HTTP/1.1\r\nHost: x\r\nContent-Length: 100\r\n\r\n{\"key\"";
                stream.write_all(head.as_bytes()).expect("it is sent");
            }
            _ => {
                let refused = node.connection().request("POST", "/v1/check", &[], b"{\"key\":[]}");
                assert_eq!(refused.status, 400);
            }
        }
    }
    let mut client = node.client(Listener::Stream);
    let mut times: Vec<Duration> = (0..1_000)
        .map(|number| {
            let stopwatch = Stopwatch::start();
            let answer = client.decide(&check("GET /", &format!("key-{number}")));
            assert_eq!(answer.remaining, Some(99));
            stopwatch.elapsed()
        })
        .collect();
    times.sort_unstable();
    // Use the 99th percentile, because other tests compete for the processors.
    assert!(times[989] < Duration::from_millis(50), "{:?}", times[989]);
    drop(client);
    wait_until("file descriptors to be released", Duration::from_secs(5), || {
        open_files(node.id()) <= files_before
    });
}

#[test]
fn a_refused_frame_charges_none_of_its_checks() {
    let node = Node::start(&Config::of_rate("100/h"));
    for listener in Listener::FRAMES {
        let mut client = node.client(listener);
        let mut frame = frame_of(9, &[check("GET /", "alice"), check("GET /", "alice")]);
        let last_record = frame.len() - 24;
        frame[last_record..last_record + 2].copy_from_slice(&u16::MAX.to_le_bytes());
        client.send(&frame).expect("it is sent");
        let bytes = client.receive().expect("an answer");
        let refusal = wire::decode_reply(&bytes).expect("a frame");
        assert!(
            matches!(
                refusal,
                wire::ServerFrame::Error { id: 9, code: wire::ErrorCode::Malformed, .. }
            ),
            "{refusal:?}"
        );
        assert_eq!(client.decide(&check("GET /", listener.label())).remaining, Some(99));
    }
    assert_eq!(node.client(Listener::Udp).decide(&check("GET /", "alice")).remaining, Some(99));
    let empty = node.client(Listener::Udp).try_decide(&check("GET /", ""));
    assert_eq!(empty, Err(Refusal::Status(wire::Status::KeyEmpty)));
}
