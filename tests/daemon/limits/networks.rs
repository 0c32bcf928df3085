//! Limits for networks on running nodes, and the `key` commands with the keys that `top` shows.

use testkit::time::PATIENCE;
use testkit::{Config, Ended, Fleet, Node, run, wait_until};

const BY_NETWORK: &str = r#"
[[limit]]
name = "net"
endpoint = "/net/*"
key = "{ip}"
ipv4_prefix = 24
rate = "100/30d"
override = [
  { name = "office", ips = ["192.0.2.0/28", "198.51.100.9"], rate = "500/30d" },
  { name = "search", endpoint = "/net/search", rate = "50/30d" },
]
"#;

const OTHERS: &str = r#"
[[limit]]
name = "pair"
endpoint = "/pair"
attributes = { plan = "pro" }
key = "{ip}:{team}:{key}"
rate = "100/30d"

[[limit]]
name = "page"
endpoint = "/page/*"
key = "{endpoint}"
rate = "100/30d"

[[limit]]
name = "cloud"
ips = "203.0.113.0/24"
key = "*"
rate = "100/30d"

[[limit]]
name = "user"
endpoint = "/user"
rate = "100/30d"
override = [{ name = "inside", ips = ["10.0.0.0/8", "::1"], rate = "100/30d" }]
"#;

fn command(node: &Node, line: &str) -> Ended {
    let address = node.http_path().display().to_string();
    run(&Vec::from_iter(line.split(' ').chain(["--addr", &address])))
}

#[track_caller]
fn output(node: &Node, line: &str) -> String {
    let ended = command(node, line);
    assert_eq!(ended.code, Some(0), "{line}: {ended:?}");
    ended.stdout
}

#[test]
fn every_key_command_takes_a_row_of_top() {
    let node = Node::start(&Config::new(&[BY_NETWORK, OTHERS].concat()));
    let pair = "/pair ann --attribute plan=pro --attribute team=a --attribute ip=2001:db8::1";
    for (call, limit, key) in [
        ("/net/a k --attribute ip=192.0.2.77", "net", "192.0.2.0/24"),
        ("/net/a k --attribute ip=198.51.100.9", "net/office", "198.51.100.0/24"),
        ("/net/search k --attribute ip=2001:db8::1", "net/search", "2001:db8::/64"),
        (pair, "pair", "2001:db8::/64:a:ann"),
        ("/page/7 k", "page", "/page/7"),
        ("/ k --attribute ip=203.0.113.5", "cloud", "*"),
        ("/user ann --attribute ip=10.1.2.3", "user/inside", "ann"),
    ] {
        output(&node, &format!("check {call} --cost 10"));
        let top = output(&node, "top");
        assert!(top.lines().any(|row| row.split_whitespace().skip(2).eq([limit, key])), "{top}");
        let operate = |verb: &str| output(&node, &format!("key {verb} {key} --limit {limit}"));
        assert_eq!(operate("refund"), operate("peek"));
        operate("grant --units 2");
        assert_eq!(operate("reset"), "1 bucket, 7 units given back\n", "{key}");
        operate("override --deny");
        assert_eq!(command(&node, &format!("check {call}")).code, Some(1), "{key}");
        assert_eq!(operate("end-override"), "done\n");
    }
    output(&node, "check /user bob --attribute ip=10.1.2.3");
    assert_eq!(output(&node, "key reset bob --all"), "2 buckets, 1 unit given back\n");
    for (line, why) in [
        ("reset 192.0.0.0/16 --limit net", "has several buckets"),
        ("reset --ip 192.0.0.0/16", "has several buckets"),
        ("reset 192.0.2.7:a:b:c --limit pair", "in several ways"),
        ("override ann --limit cloud --deny", "counts by `*`"),
        ("override --ip 192.0.2.0/24 --limit user --deny", "selects no bucket"),
        ("override --ip ::1:2:3 --limit pair --deny", "selects no bucket"),
        ("peek ann --limit nte", "there is no limit `nte`"),
        ("peek 192.0.2.77 --limit net/office", "does not count this key"),
    ] {
        let ended = command(&node, &format!("key {line}"));
        assert!(ended.code == Some(1) && ended.stderr.contains(why), "{line}: {ended:?}");
    }
}

#[test]
fn the_usage_tells_a_row_of_top_from_a_key_that_looks_like_one() {
    let limit = |name, key| format!("[[limit]]\nname = '{name}'\nkey = '{key}'\nrate = '9/30d'\n");
    let node =
        Node::start(&Config::new(&(limit("a", "user:{key}") + &limit("b", "{key}:{endpoint}"))));
    // The two spaces enclose an empty endpoint.
    output(&node, "check  ann --cost 2");
    output(&node, "check  user:ann --cost 3");
    for (limit, units) in [("a", 3), ("a", 2), ("b", 3)] {
        let reset = output(&node, &format!("key reset user:ann --limit {limit}"));
        assert_eq!(reset, format!("1 bucket, {units} units given back\n"));
    }
    assert!(command(&node, "key peek user:bob --limit a").stderr.contains("give `bob`"));
}

#[test]
fn peers_and_restarted_nodes_keep_the_buckets_of_a_network_apart() {
    let fleet =
        Fleet::new(&["a", "b"], &format!("[storage]\ndir = 'usage-{{node}}'\n{BY_NETWORK}"));
    let nodes = fleet.start();
    for (ip, cost) in [("192.0.2.1", 3), ("192.0.2.77", 5)] {
        let body = serde_json::json!({
            "endpoint": "/net/a", "key": "k", "attributes": { "ip": ip }, "op": "debit", "cost": cost,
        });
        nodes[0].connection().request("POST", "/v1/check", &[], body.to_string().as_bytes());
    }
    let has_usage = |node: &Node| {
        let peek = |caller| output(node, &format!("key peek {caller} --endpoint /net/a"));
        ["192.0.2.2", "--ip 192.0.2.200"].map(peek)
            == ["net/office: 497 of 500 left\n", "net: 95 of 100 left\n"]
    };
    wait_until("the peer has the usage", PATIENCE, || has_usage(&nodes[1]));
    nodes.into_iter().for_each(Node::stop);
    let nodes = fleet.start();
    wait_until("the usage is loaded", PATIENCE, || nodes.iter().all(has_usage));

    let why = output(&nodes[0], "why /net/a k --attribute ip=192.0.2.77");
    assert!(why.contains("in none of the networks") && !why.contains("198.51"), "{why}");
    let notes = command(&nodes[0], "key peek 192.0.2.0/24 --limit net").stderr;
    assert!(notes.contains("left out `net/office`: add --all"), "{notes}");
    let notes = command(&nodes[0], "key peek --ip 192.0.2.77 --limit net").stderr;
    assert!(notes.contains("all addresses of 192.0.2.0/24"), "{notes}");
    let reset = output(&nodes[0], "key reset 192.0.2.0/24 --limit net --all");
    assert_eq!(reset, "3 buckets, 8 units given back\n");
}
