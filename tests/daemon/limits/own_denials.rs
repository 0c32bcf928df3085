//! Which of the node's own answers count in a limit on responses.

use testkit::{Config, Node, Response};

const BAN: &str = "[[limit]]\nname = 'ban'\nkey = '{ip}'\ncount.status = [401, 403, 429, 503]\n\
                   rate = '3/h'\nstatus = 503\n";

fn forward(node: &Node, path: &str, address: &str) -> u16 {
    answer(node, path, address).status
}

fn answer(node: &Node, path: &str, address: &str) -> Response {
    let headers =
        [("X-Forwarded-Method", "GET"), ("X-Forwarded-Uri", path), ("X-Forwarded-For", address)];
    node.connection().request("GET", "/v1/request", &headers, b"")
}

/// Whether an address is banned after ten requests to `/a/1`, where a limit with these `lines` applies.
fn is_banned(ban: &str, lines: &str) -> bool {
    let limit = format!("[[limit]]\nname = 'a'\nendpoint = '/a/{{id}}'\n{lines}\n");
    let node = Node::start(&Config::new(&format!("{ban}{limit}")));
    let statuses = [(); 10].map(|()| forward(&node, "/a/1", "192.0.2.1"));
    assert_ne!(statuses[9], 200, "{lines}");
    assert_eq!(forward(&node, "/", "192.0.2.2"), 200, "{lines}");
    forward(&node, "/", "192.0.2.1") == 503
}

#[test]
fn a_429_for_the_callers_own_excess_counts() {
    for lines in ["rate = '1/h'", "rate = '1/h'\nkey = '{ip}:{id}'"] {
        assert!(is_banned(BAN, lines), "{lines}");
    }
}

#[test]
fn a_rule_another_status_a_shared_bucket_and_a_block_do_not_count() {
    for lines in [
        "deny = true",
        "deny = true\nstatus = 403",
        "rate = '1/h'\nkey = '{ip}'\nipv4_prefix = 16",
        "rate = '1/h'\nstatus = 403",
        "rate = '1/h'\nstatus = 503",
        "rate = '1/h'\nkey = '*'",
        "rate = '1/h'\nkey = '{route}'",
        "rate = '1/h'\nkey = '{id}'",
        "rate = '1/h'\nlockout = ['1h']",
    ] {
        assert!(!is_banned(BAN, lines), "{lines}");
    }
}

#[test]
fn the_count_must_select_the_429() {
    assert!(!is_banned(&BAN.replace(" 429,", ""), "rate = '1/h'"));
    assert!(!is_banned(&format!("{BAN}count.endpoint = '/b'\n"), "rate = '1/h'"));
}

/// A caller who keeps trying would never get out of a ban that counts its own answers.
#[test]
fn the_429_of_a_limit_with_count_does_not_count() {
    let first = "[[limit]]\nname = 'first'\nendpoint = '/a/*'\nkey = '{ip}'\ncount.status = [429]\n\
                 rate = '1/30d'\n";
    assert!(!is_banned(&format!("{BAN}{first}"), "rate = '1/h'"));
}

/// The limit with the longest wait decides the answer, but not what counts.
#[test]
fn every_denial_of_a_request_matters() {
    let shared = "[[limit]]\nname = 'all'\nendpoint = '/a/*'\nkey = '*'\nrate = '1/30d'\n";
    assert!(is_banned(&format!("{BAN}{shared}"), "rate = '1/h'"));

    let monthly = "[[limit]]\nname = 'a'\nendpoint = '/a/*'\nrate = '1/30d'\n";
    let node = Node::start(&Config::new(&format!("{BAN}{monthly}")));
    assert_eq!([(); 10].map(|()| forward(&node, "/a/1", "192.0.2.1"))[1..], [429; 9]);
    let wait_s = answer(&node, "/", "192.0.2.1").number("Retry-After");
    assert!((1..=1_200).contains(&wait_s), "{wait_s}");
}
