//! A node whose file says nothing about eviction, in floods of ten times its table.

use limiter::{Op, Request};
use testkit::{Config, Listener, Node, NodeClient, check, run};

/// The entries of the table.
const TABLE: usize = 2_000;
const LOGIN: &str =
    "[[limit]]\nname = 'login'\nendpoint = '/login'\nrate = '3/h'\nlockout = ['1h']\n";
const MONTH: &str = "[[limit]]\nname = 'month'\nendpoint = '/api'\nrate = '10/30d'\n";

fn start(limits: &str) -> (Node, NodeClient) {
    let node = Node::start(&Config::new(&format!("[memory]\nmax_entries = {TABLE}\n{limits}")));
    let client = node.client(Listener::Stream);
    (node, client)
}

/// Sends what `requests` returns for each of `count` keys, and returns how many of those pass.
fn send(
    client: &mut NodeClient,
    (prefix, count): (&str, usize),
    requests: impl Fn(&str) -> Vec<Request<'_>>,
) -> usize {
    let keys: Vec<_> = (0..count).map(|number| format!("{prefix}-{number}")).collect();
    let passed = |keys: &[String]| {
        let answers =
            client.decide_all(&keys.iter().flat_map(|it| requests(it)).collect::<Vec<_>>());
        answers.into_iter().filter(|it| it.as_ref().expect("a decision").allowed).count()
    };
    keys.chunks(20).map(passed).sum()
}

fn logins(client: &mut NodeClient, keys: (&str, usize), tries: usize) -> usize {
    send(client, keys, |key| vec![check("/login", key); tries])
}

fn calls(client: &mut NodeClient, keys: (&str, usize), cost: u64) -> usize {
    send(client, keys, |key| vec![check("/api", key).with_cost(cost)])
}

fn fleet_status(node: &Node) -> String {
    run(&["status", "--fleet", "--addr", &node.stream_path().display().to_string()]).stdout
}

#[test]
fn a_blocked_guesser_stays_blocked_and_the_flood_leaves_no_warning() {
    let (node, mut client) = start(LOGIN);
    assert_eq!(logins(&mut client, ("guesser", 10), 4), 30);
    assert_eq!(logins(&mut client, ("flood", 10 * TABLE), 1), 10 * TABLE);
    assert_eq!(logins(&mut client, ("guesser", 10), 4), 0);
    assert!(node.metrics().sum("rlnode_usage_evicted_total", &[]) > 8 * TABLE as u64);
    let status = run(&["status", "--addr", &node.stream_path().display().to_string()]).stdout;
    let shown = status.split(" evicted").next().and_then(|it| it.rsplit(' ').next()?.parse().ok());
    assert!(shown > Some(8 * TABLE), "{status}");
    assert!(node.metrics().text().contains("rlnode_memory_evictable_ratio 0.9"));
    assert!(!fleet_status(&node).contains("of the memory"), "{}", fleet_status(&node));
    assert_eq!(node.metrics().sum("rlnode_full_total", &[]), 0);
}

#[test]
fn users_log_in_while_all_keys_of_a_flood_get_blocked() {
    let (_node, mut client) = start(LOGIN);
    for round in 0..10 {
        assert_eq!(logins(&mut client, (&format!("flood{round}"), TABLE), 4), 3 * TABLE);
        assert_eq!(logins(&mut client, (&format!("user{round}"), 50), 1), 50);
    }
}

#[test]
fn a_flood_of_heavy_keys_locks_nobody_out_and_spares_listed_ones() {
    let listed =
        "[[limit.override]]\nname = 'listed'\nkeys = ['listed-0']\nabsent = 'x'\nrate = '10/30d'\n";
    let (node, mut client) = start(&format!("{MONTH}{listed}"));
    assert_eq!(calls(&mut client, ("listed", 1), 1), 1);
    assert_eq!(calls(&mut client, ("flood", 10 * TABLE), 6), 10 * TABLE);
    assert_eq!(calls(&mut client, ("user", 100), 1), 100);
    assert_eq!(calls(&mut client, ("listed", 1), 10), 0);
    // Such a table forgets usage that matters.
    assert!(fleet_status(&node).contains("the limit `month` holds the most"));
}

#[test]
fn a_full_table_still_counts_failed_logins() {
    fn failure(key: &str) -> Vec<Request<'_>> {
        let mut debit = check("/login", key).with_op(Op::Debit);
        debit.costs = [(&b"responses"[..], 1)].into_iter().collect();
        vec![debit]
    }
    let guesses = "[[limit]]\nname = 'guesses'\nrate = '5/h'\ncount = { status = [401] }\n";
    let (_node, mut client) = start(&format!("{guesses}{MONTH}"));
    calls(&mut client, ("junk", 5 * TABLE), 1);
    send(&mut client, ("flood", 5 * TABLE), failure);
    for tried in 0..10 {
        assert_eq!(logins(&mut client, ("guesser", 10), 1), if tried < 5 { 10 } else { 0 });
        send(&mut client, ("guesser", 10), failure);
    }
    assert_eq!(logins(&mut client, ("user", 100), 1), 100);
}
