//! Keys are opaque, non-empty bytes. No listener truncates or alters them.

use std::time::Duration;

use limiter::Request;
use testkit::http::percent_encoded;
use testkit::{Config, Listener, Node, Refusal, check, pause};

/// KY-02: an empty key never selects a bucket.
#[test]
fn an_empty_key_is_refused_at_every_listener() {
    let node = Node::start(&Config::of_rate("1/h"));
    for listener in Listener::ALL {
        let mut client = node.client(listener);
        for _ in 0..2 {
            match client.try_decide(&check("GET /", "")) {
                Err(Refusal::Status(wire::Status::KeyEmpty)) => {}
                Err(Refusal::Http(400, message)) => assert!(message.contains("key"), "{message}"),
                other => panic!("{listener:?}: {other:?}"),
            }
        }
        assert_eq!(client.decide(&check("GET /", "alice")).limit, Some(1));
    }
    for target in ["/v1/auth?key=", "/v1/auth?key_b64=", "/v1/auth"] {
        assert_eq!(node.connection().get(target).status, 400, "{target}");
    }
}

/// KY-02: no sequence of keys grows the table beyond `max_entries`.
#[test]
fn the_table_never_holds_more_than_its_cap() {
    let tables = "[memory]\nmax_entries = 2\n\
                  [[limit]]\nname = \"per-key\"\nrate = \"1000/s\"\nburst = 1\n";
    let node = Node::start(&Config::new(tables));
    let mut client = node.client(Listener::Stream);
    for key in ["", "a", "b", "c", "d", "a"] {
        let answer = client.try_decide(&check("GET /", key));
        assert_eq!(answer.is_ok_and(|it| it.allowed), !key.is_empty(), "{key}");
        let entries = node.metrics().sum("rlnode_entries", &[]);
        assert!(entries <= 2, "{entries} after `{key}`");
        // A bucket of this limit becomes idle after a millisecond.
        pause(Duration::from_millis(5));
    }
}

/// KY-03: the node never truncates a key.
#[test]
fn long_keys_that_differ_in_their_last_byte_are_distinct() {
    let node = Node::start(&Config::of_rate("1/h"));
    for listener in Listener::ALL {
        let mut client = node.client(listener);
        for length in [255, 256, 257, 1_024, 1_025, 5_000] {
            let start = format!("{listener:?}");
            let pair = ["a", "b"].map(|last| format!("{start:-<0$}{last}", length - 1));
            for is_first in [true, false] {
                for key in &pair {
                    assert_eq!(key.len(), length);
                    let answer = client.decide(&check("", key));
                    assert_eq!(answer.allowed, is_first, "{listener:?}, {length} bytes");
                }
            }
        }
    }
}

/// KY-07: in particular, HTTP percent-decodes a key exactly once.
#[test]
fn a_key_is_the_same_bucket_at_every_listener() {
    const KEY: &str = "a:b c+d%2F";
    let node = Node::start(&Config::of_rate("7/h"));
    let in_query = format!("/v1/auth?key={}", percent_encoded(KEY.as_bytes()));
    let check_everywhere = || {
        let mut answers: Vec<(bool, u64)> = Listener::ALL
            .into_iter()
            .map(|listener| {
                let answer = node.client(listener).decide(&check("GET /", KEY));
                (answer.allowed, answer.remaining.expect("a count"))
            })
            .collect();
        let from_query = node.connection().get(&in_query);
        let header = [("X-RateLimit-Key", KEY)];
        let from_header = node.connection().request("GET", "/v1/auth", &header, b"");
        for response in [from_query, from_header] {
            answers.push((response.status == 200, response.number("X-RateLimit-Remaining")));
        }
        answers
    };
    assert_eq!(check_everywhere(), (0..7).rev().map(|left| (true, left)).collect::<Vec<_>>());
    assert_eq!(check_everywhere(), vec![(false, 0); 7]);
    for other in ["a:b c d%2F", "a:b c+d/", "a:b+c+d%2F", "a:b c d/"] {
        let answer = node.client(Listener::Udp).decide(&check("GET /", other));
        assert_eq!(answer.remaining, Some(6), "{other}");
    }
}

/// Keys, endpoints and attributes need not be UTF-8.
#[test]
fn keys_are_bytes() {
    let node = Node::start(&Config::of_rate("1/h"));
    for key in [&b"\0"[..], b"\xff\xfe", b"\r\n", b"a\0b", b"a\0c"] {
        let request = Request::check(b"\xff\0", key).with_attribute(b"\0", b"\xff");
        assert!(node.client(Listener::Stream).decide(&request).allowed, "{key:?}");
        assert!(!node.client(Listener::Udp).decide(&request).allowed, "{key:?}");
        let in_query = format!("/v1/auth?key={}", percent_encoded(key));
        assert_eq!(node.connection().get(&in_query).status, 429, "{key:?}");
    }
}
