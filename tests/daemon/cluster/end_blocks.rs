//! `rlnode key end-blocks`, on one node and in a cluster.

use limiter::Op;
use testkit::fleet::await_connected;
use testkit::time::PATIENCE;
use testkit::{Config, Ended, Fleet, Listener, Node, check, run, wait_until};

use super::exact::{VOTERS, await_voters};

/// The key `k0` has an override.
fn limit(name: &str, settings: &str) -> String {
    format!(
        "[[limit]]\nname = '{name}'\nendpoint = '{name}'\nalgorithm = 'sliding-log'\n\
         limit = '5 per 15m'\n{settings}\n\
         [[limit.override]]\nname = 'own'\nkeys = ['k0']\nlimit = '5 per 30m'\n"
    )
}

const LOCKOUT: &str = "lockout = ['1h', '12h']";

fn end_blocks(node: &Node, limit: &str) -> Ended {
    let address = node.stream_path().display().to_string();
    run(&["key", "end-blocks", "--limit", limit, "--addr", &address])
}

fn step(node: &Node, limit: &str, key: &str) -> u64 {
    let why = node
        .connection()
        .request("GET", &format!("/v1/why?endpoint={limit}&key={key}"), &[], b"")
        .json();
    let limits = why["limits"].as_array().expect("the limits");
    limits.iter().filter_map(|it| it["applied"]["lockout"]["step"].as_u64()).sum()
}

fn is_allowed(node: &Node, limit: &str, key: &str, op: Op) -> bool {
    let request = check(limit, key).with_cost(5).with_op(op);
    node.client(Listener::Stream).patient().decide(&request).allowed
}

fn block(node: &Node, limit: &str, key: &str) {
    assert!(is_allowed(node, limit, key, Op::Check));
    wait_until("the block", PATIENCE, || {
        assert!(!is_allowed(node, limit, key, Op::Check), "`{key}` has spent its limit twice");
        step(node, limit, key) == 1
    });
}

#[test]
fn the_command_frees_the_keys_of_one_limit_and_says_how_many() {
    let limits = [limit("login", LOCKOUT), limit("other", LOCKOUT), limit("plain", "")];
    let node = Node::start(&Config::new(&limits.concat()));
    let keys: Vec<_> = (0..130).map(|at| format!("k{at}")).collect();
    keys.iter().for_each(|key| block(&node, "login", key));
    block(&node, "other", "k1");
    assert!(is_allowed(&node, "login", "spent", Op::Check));
    for (limit, code, text) in [
        ("logon", 1, "there is no limit `logon`"),
        ("plain", 1, "`plain` has no `lockout`"),
        ("login/own", 1, "name its limit `login`"),
        ("login", 0, "of 130 keys"),
        ("login", 0, "nothing changed"),
    ] {
        let ended = end_blocks(&node, limit);
        assert_eq!(ended.code, Some(code), "{ended:?}");
        assert!(ended.stdout.contains(text) || ended.stderr.contains(text), "{ended:?}");
    }
    assert!(keys.iter().all(|key| is_allowed(&node, "login", key, Op::Check)));
    assert!(!is_allowed(&node, "login", "spent", Op::Peek));
    assert_eq!(step(&node, "other", "k1"), 1);
    assert_eq!(node.metrics().sum("rlnode_operations_total", &[("operation", "end_blocks")]), 2);
}

#[test]
fn a_stopped_member_brings_no_block_or_usage_back() {
    let limits = limit("login", LOCKOUT) + &limit("exact", &format!("{LOCKOUT}\nexact = true"));
    let file = format!("[storage]\ndir = 'usage-{{node}}'\n{VOTERS}{limits}");
    let fleet = Fleet::waiting(&["a", "b", "c", "d"], &file);
    let mut nodes = fleet.start();
    await_voters(&nodes);
    let buckets = [("login", "k0"), ("login", "k1"), ("exact", "k0"), ("exact", "k1")];
    for (limit, key) in buckets {
        block(&nodes[3], limit, key);
        wait_until("the peers", PATIENCE, || nodes.iter().all(|it| step(it, limit, key) == 1));
    }
    let returned = fleet.spawn_after(nodes.remove(3), |node| {
        node.stop();
        for limit in ["login", "exact"] {
            let ended = end_blocks(&nodes[0], limit);
            assert!(ended.stdout.contains("of 2 keys"), "{ended:?}");
        }
    });
    nodes.push(returned.await_ready());
    await_connected(&nodes);
    for (limit, key) in buckets {
        let is_free = |node| step(node, limit, key) == 0 && is_allowed(node, limit, key, Op::Peek);
        wait_until(&format!("{key} in {limit}"), PATIENCE, || nodes.iter().all(is_free));
    }
}
