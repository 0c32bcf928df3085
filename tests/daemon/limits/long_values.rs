//! Long keys, paths and attributes count like short ones, at every listener and on every node.

use testkit::fleet::await_left;
use testkit::process::memory_kib;
use testkit::time::PATIENCE;
use testkit::{Config, Ended, Fleet, Listener, Node, Refusal, check, run, wait_until};

use crate::listeners::all_protocols::{AnyListener, Client, node};

/// A token of `length` bytes. The tokens of two users differ only in their last byte.
fn token(length: usize, user: char) -> String {
    format!("eyJhbGci{}{user}", "x".repeat(length - 9))
}

#[track_caller]
fn key_command(node: &Node, arguments: &[&str]) -> Ended {
    let address = node.stream_path().display().to_string();
    let ended = run(&[&["key"], arguments, &["--addr", &address]].concat());
    assert_eq!(ended.code, Some(0), "{ended:?}");
    ended
}

#[test]
fn a_long_token_is_one_bucket_at_every_listener() {
    for length in [1_024, 1_025, 1_100, 5_000, 30_000] {
        let listeners = AnyListener::all();
        let calls = listeners.len() as u64 + 2;
        let node = node(Config::of_rate(&format!("{calls}/h")));
        for user in ['a', 'b'] {
            let key = token(length, user);
            let check_at =
                |listener: &AnyListener| Client::connect(&node, *listener).check(&key, 1);
            let left: Vec<_> = listeners.iter().map(check_at).collect();
            let expected: Vec<_> = (2..calls).rev().map(|left| (true, left)).collect();
            assert_eq!(left, expected, "{length} bytes");
            // Gateways send it as a header or in the URL.
            let in_query = format!("/v1/auth?key={key}");
            let statuses = || {
                let header = [("X-RateLimit-Key", key.as_str())];
                let by_header = node.connection().request("GET", "/v1/auth", &header, b"");
                [by_header.status, node.connection().get(&in_query).status]
            };
            assert_eq!((statuses(), statuses()), ([200; 2], [429; 2]), "{length} bytes");
        }
    }
}

/// A client cannot bypass a limit by padding the path.
#[test]
fn a_long_path_is_counted_by_its_limits() {
    let limit = |name: &str, endpoint: &str| {
        format!("[[limit]]\nname = \"{name}\"\nendpoint = \"{endpoint}\"\nrate = \"1/h\"\n")
    };
    let limits = [limit("template", "GET /users/{id}"), limit("prefix", "/files/*")].concat();
    let node = Node::start(&Config::new(&limits));
    for (path, name) in [("/users/", "template"), ("/files/a/", "prefix")] {
        let statuses: Vec<_> = ["x", "y"]
            .into_iter()
            .map(|letter| {
                let uri = format!("{path}{}", letter.repeat(5_000));
                let headers = [
                    ("X-Forwarded-Method", "GET"),
                    ("X-Forwarded-Uri", uri.as_str()),
                    ("X-RateLimit-Key", "alice"),
                ];
                node.connection().request("GET", "/v1/auth", &headers, b"").status
            })
            .collect();
        assert_eq!(statuses, [200, 429], "{name}");
    }
}

#[test]
fn a_long_attribute_is_a_bucket_of_its_own_at_every_listener() {
    let limit = "[[limit]]\nname = \"session\"\nkey = \"{session}\"\nrate = \"1/h\"\n";
    let node = Node::start(&Config::new(limit));
    for listener in Listener::ALL {
        for allowed in [true, false] {
            for user in ['a', 'b'] {
                let session = format!("{listener:?} {}", token(2_000, user));
                let request = check("", "k").with_attribute(b"session", session.as_bytes());
                assert_eq!(node.client(listener).decide(&request).allowed, allowed, "{listener:?}");
            }
        }
    }
}

/// Only the message size bounds a key. The node refuses a longer key instead of truncating it.
#[test]
fn a_key_that_its_message_cannot_hold_is_refused() {
    let node = Node::start(&Config::of_rate("1/h"));
    for length in [1 << 16, 1 << 20] {
        let refused = node.client(Listener::Http).try_decide(&check("", &token(length, 'a')));
        assert!(matches!(refused, Err(Refusal::Http(413, _))), "{refused:?}");
    }
    assert_eq!(node.metrics().sum("rlnode_entries", &[]), 0);
}

#[test]
fn long_keys_take_no_more_memory_than_short_ones() {
    const KEYS: usize = 2_000;
    let node = Node::start(&Config::of_rate("1/h"));
    let mut client = node.client(Listener::Stream);
    assert!(client.decide(&check("", &token(65_000, 'a'))).allowed);
    let before_kib = memory_kib(node.id());
    for number in 0..KEYS {
        assert!(client.decide(&check("", &format!("{number:>65000}"))).allowed);
    }
    let grown_kib = memory_kib(node.id()).saturating_sub(before_kib);
    assert!(grown_kib < 20 * 1024, "{grown_kib} KiB");
    assert_eq!(node.metrics().sum("rlnode_entries", &[]), KEYS as u64 + 1);
}

#[test]
fn operator_commands_accept_a_long_key() {
    let node = Node::start(&Config::of_rate("1/h"));
    let (alice, bob) = (token(1_100, 'a'), token(1_100, 'b'));
    let allowed = |key: &str| node.client(Listener::Udp).decide(&check("", key)).allowed;
    assert!(allowed(&alice) && allowed(&bob) && !allowed(&alice));

    key_command(&node, &["reset", &alice]);
    assert!(allowed(&alice) && !allowed(&bob));

    key_command(&node, &["override", &alice, "--limit", "per-key", "--unlimited"]);
    assert!(allowed(&alice) && allowed(&alice) && !allowed(&bob));

    key_command(&node, &["ban", &alice]);
    assert!(!allowed(&alice));
    let bans = key_command(&node, &["bans"]).stdout;
    assert!(bans.starts_with("masked-") && !bans.contains("eyJhbGci"), "{bans}");
    key_command(&node, &["unban", &alice]);
    assert!(allowed(&alice) && !allowed(&bob));
}

/// All members map a long key to the same bucket, even after a restart.
#[test]
fn a_long_key_is_one_bucket_and_one_ban_in_a_cluster() {
    let fleet = Fleet::new(&["a", "b"], "[[limit]]\nname = \"per-key\"\nrate = \"100/h\"\n");
    let mut nodes = fleet.start();
    let key = token(1_100, 'a');
    let spend = |node: &Node, cost| {
        assert!(node.client(Listener::Stream).decide(&check("", &key).with_cost(cost)).allowed);
    };
    spend(&nodes[0], 10);
    await_left(&nodes[1], &key, 90);
    let second = fleet.spawn_after(nodes.remove(1), Node::crash).await_ready();
    await_left(&second, &key, 90);
    spend(&second, 10);
    await_left(&nodes[0], &key, 80);
    key_command(&nodes[0], &["ban", &key]);
    wait_until("the ban", PATIENCE, || {
        second.client(Listener::Stream).decide(&check("", &key)).reason == "banned"
    });
}
