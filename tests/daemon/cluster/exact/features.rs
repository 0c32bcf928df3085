//! Exact limits with the listeners, the operator's commands and the other features of a node.

use std::fs;
use std::time::Duration;

use limiter::{Op, Request};
use relay::{LinkProfile, Relay};
use serde_json::{Value, json};
use testkit::resp::RespClient;
use testkit::stall::repeat_after_stall;
use testkit::time::PATIENCE;
use testkit::{Answer, Fleet, Listener, Node, check, pause, run, run_in, wait_until};

use super::{
    CLUSTER, LOGIN, LOGINS, STALL_MARGIN, VOTERS, answered, ask_leader, await_voters, decide,
    is_unanswered, logins,
};
use crate::grpc::{Descriptor, GrpcClient, call};

const NAMES: [&str; 4] = ["a", "b", "c", "d"];
/// The node that does not vote.
const ASKER: usize = 3;
/// With the longest failure timeout, a leader outlasts a stall of [`CALM_STALL`].
const CALM_CLUSTER: &str = "name = \"test\"\nfailure_timeout = \"3s\"";
const CALM_STALL: Duration = Duration::from_secs(1);
/// The longest time between two beacons of a voter in that cluster.
const CALM_BEACON_GAP: Duration = Duration::from_millis(900);

fn exact(name: &str, lines: &str) -> String {
    format!("[[limit]]\nname = \"{name}\"\nendpoint = \"/{name}\"\nexact = true\n{lines}\n")
}

fn start(limits: &str) -> (Fleet, Vec<Node>) {
    start_in(CLUSTER, limits)
}

fn start_in(cluster: &str, limits: &str) -> (Fleet, Vec<Node>) {
    let fleet = Fleet::with(&NAMES, cluster, &format!("{VOTERS}{LOGINS}{limits}"));
    let nodes = fleet.start();
    await_voters(&nodes);
    (fleet, nodes)
}

/// Envoy's calls get the needed wait at most. Only a long round trip makes that enough for a busy
/// machine.
fn start_with_distant_asker(limits: &str) -> (Relay, Vec<Node>) {
    let limits = format!("{VOTERS}{LOGINS}{limits}");
    let (fleet, relay) = Fleet::behind_relay(&NAMES, CALM_CLUSTER, &limits, 1);
    let delay = Duration::from_millis(150);
    for voter in 0..ASKER {
        relay.set_profile(voter, ASKER, LinkProfile { delay, ..LinkProfile::default() });
    }
    let nodes = fleet.start();
    await_voters(&nodes);
    (relay, nodes)
}

/// Runs `rlnode WORDS` against `node`, and returns its output.
#[track_caller]
pub(super) fn command(node: &Node, words: &str) -> String {
    let address = node.http_path().to_string_lossy().into_owned();
    let ended = run(&words.split(' ').chain(["--addr", &address]).collect::<Vec<_>>());
    assert_eq!(ended.code, Some(0), "{words}: {ended:?}");
    ended.stdout
}

fn post(node: &Node, path: &str, body: &Value) -> Value {
    node.connection().request("POST", path, &[], body.to_string().as_bytes()).json()
}

#[track_caller]
fn leaders_answer(node: &Node, request: &Request<'_>) -> Answer {
    ask_leader(&node.stream_path(), request, 1).remove(0)
}

/// A node may trust what it knows of a spent key for a second, or still recover from a fault.
#[track_caller]
fn await_left(node: &Node, endpoint: &str, key: &str, units: u64) {
    wait_until(&format!("{units} left of `{key}`"), 3 * PATIENCE, || {
        let answer = decide(node, check(endpoint, key).with_op(Op::Peek));
        !is_unanswered(&answer.reason) && answer.remaining == Some(units)
    });
}

/// Runs `attempt`, whose checks at `node` the leader must answer. After a stall, it runs again with
/// a new key. That excuses only denials, so `attempt` must assert that no check passes wrongly.
#[track_caller]
fn when_answered<T>(node: &Node, mut attempt: impl FnMut(usize) -> T) -> T {
    let unanswered = || node.status()["exact"]["unanswered"].take();
    repeat_after_stall("the leader answers every check", STALL_MARGIN, |round| {
        let before = unanswered();
        let result = attempt(round);
        (unanswered() == before).then_some(result)
    })
}

#[test]
fn every_algorithm_is_exact_and_every_listener_asks_the_leader() {
    let algorithms = [
        ("token", "rate = \"5/day\""),
        ("leaky", "algorithm = \"leaky-bucket\"\nrate = \"5/day\"\nburst = 5"),
        ("fixed", "algorithm = \"fixed-window\"\nlimit = \"5 per 366d\""),
        ("sliding", "algorithm = \"sliding-window\"\nlimit = \"5 per 366d\""),
    ];
    let listen = "[node.d.listen]\nredis = \"127.0.0.1:0\"\n";
    let (_fleet, nodes) = start_in(
        CALM_CLUSTER,
        &(algorithms.map(|(name, lines)| exact(name, lines)).concat() + listen),
    );
    for (name, _) in algorithms {
        let endpoint = format!("GET /{name}");
        let passed =
            (0..12).filter(|at| leaders_answer(&nodes[at % 4], &check(&endpoint, "alice")).allowed);
        assert_eq!(passed.count(), 5, "{name}");
    }
    let node = &nodes[ASKER];
    for listener in [Listener::Udp, Listener::Stream, Listener::Seqpacket, Listener::Http] {
        let mut client = node.client(listener).patient();
        assert_last_login(&nodes, &format!("{listener:?}"), |key| {
            client.decide(&check(LOGIN, key)).allowed
        });
    }
    let mut redis = RespClient::connect(node);
    assert_last_login(&nodes, "Redis", |key| {
        redis.map(&format!("RL.CHECK {key} /login MAXWAIT 1000"))["allowed"].integer() == 1
    });
}

/// After four logins at a voter, `log_in` at the asker must pass exactly once.
fn assert_last_login(nodes: &[Node], listener: &str, mut log_in: impl FnMut(&str) -> bool) {
    let allowed = when_answered(&nodes[ASKER], |round| {
        let key = format!("{listener}{round}");
        assert_eq!(logins(&nodes[0].stream_path(), &key, 4), 4);
        let allowed = [(); 3].map(|()| log_in(&key));
        assert!(allowed.iter().filter(|it| **it).count() <= 1, "{listener}: {allowed:?}");
        allowed
    });
    assert_eq!(allowed, [true, false, false], "{listener}");
}

#[test]
fn a_denied_request_costs_nothing_in_exact_or_ordinary_limits() {
    let limits = "[[limit]]\nname = \"per-address\"\noverdraft = 0\nkey = \"{ip}\"\nrate = \"1000/day\"\nmissing = \"skip\"\n\
                  [[limit]]\nname = \"bytes\"\noverdraft = 0\nendpoint = \"/login\"\nunit = \"bytes\"\nrate = \"1000/day\"\n\
                  [[envoy]]\ndescriptor = [\"user\"]\nkey = \"{user}\"\nendpoint = \"/login\"\n\
                  [node.d.listen]\nenvoy = \"127.0.0.1:0\"\n";
    let (_relay, nodes) = start_with_distant_asker(limits);
    let node = &nodes[ASKER];
    let upload = |bytes| {
        leaders_answer(node, &check(LOGIN, "alice").with_cost(1).with_unit_cost(b"bytes", bytes))
    };
    assert_eq!(upload(1_001).limit_name, "bytes");
    // This node does not know what the other has spent, so only the leader can deny.
    assert_eq!(logins(&nodes[0].stream_path(), "alice", 9), 5);
    assert_eq!(upload(10).limit_name, "login");
    let peek = check(LOGIN, "alice").with_op(Op::Peek).with_unit_cost(b"bytes", 1);
    let left = node.client(Listener::Stream).patient().details(&peek.with_details(true));
    assert!(left.contains(&("bytes".into(), Some(1_000))), "{left:?}");

    let mut client = GrpcClient::connect(node);
    let (over, left) = when_answered(node, |round| {
        let (spent, fresh) = (format!("spent{round}"), format!("fresh{round}"));
        let before = logins(&nodes[0].stream_path(), &spent, 4);
        let address = Descriptor::of(&[("remote_address", &format!("192.0.2.{round}"))]);
        let all = call(
            "edge",
            &[Descriptor::of(&[("user", &fresh)]), Descriptor::of(&[("user", &spent)]), address],
        );
        let replies = [(); 3].map(|()| client.check_within(&all, "2S").expect("an answer"));
        let left = (logins(&nodes[1].stream_path(), &fresh, 9), replies[2].statuses[2].remaining);
        let passed = replies.iter().filter(|reply| !reply.is_over).count();
        assert!(before + passed <= 5, "{passed} passed after {before}");
        assert!(passed + left.0 <= 5, "{} passed after {passed}", left.0);
        (replies.map(|reply| reply.is_over), left)
    });
    assert_eq!((over, left), ([false, true, true], (4, 999)));
}

#[test]
fn operator_commands_reservations_reloads_and_restarts_keep_the_count() {
    let tokens = exact("chat", "rate = \"1000/day\"");
    let (fleet, mut nodes) = start(&tokens);
    let pass = |node: &Node, user: &str| logins(&node.stream_path(), user, 20);
    assert_eq!(pass(&nodes[0], "alice"), 5);
    command(&nodes[ASKER], "key reset alice --endpoint /login");
    await_left(&nodes[0], LOGIN, "alice", 5);
    assert_eq!(pass(&nodes[0], "alice"), 5);

    command(
        &nodes[ASKER],
        "key override alice --limit login --endpoint /login --count 8/15m --for 1h",
    );
    for node in &nodes {
        await_left(node, LOGIN, "alice", 3);
    }
    assert_eq!(pass(&nodes[1], "alice") + pass(&nodes[2], "alice"), 3);
    command(&nodes[ASKER], "key ban mallory");
    assert_eq!(decide(&nodes[ASKER], check(LOGIN, "mallory")).reason, "banned");

    let reserve = json!({"endpoint": "/chat", "key": "dave", "cost": 4_000, "min_cost": 100, "max_wait_ms": 1_000});
    let reserved = answered(|| post(&nodes[ASKER], "/v1/reserve", &reserve));
    assert_eq!(reserved["reservation"]["granted"]["requests"], 1_000, "{reserved}");
    assert_eq!(answered(|| post(&nodes[0], "/v1/reserve", &reserve))["allowed"], false);
    for node in [1, 2, ASKER] {
        post(
            &nodes[node],
            "/v1/commit",
            &json!({"id": reserved["reservation"]["id"], "cost": 300}),
        );
    }
    await_left(&nodes[0], "/chat", "dave", 700);

    assert_eq!(logins(&nodes[0].stream_path(), "bob", 3), 3);
    fleet.write(CLUSTER, &format!("{VOTERS}{}{tokens}", LOGINS.replace("5 per", "7 per")));
    for index in 0..nodes.len() {
        command(&nodes[index], "reload");
        nodes[index].restart();
        await_voters(&nodes);
    }
    assert_eq!(pass(&nodes[ASKER], "bob"), 4);
    await_left(&nodes[1], "/chat", "dave", 700);
}

/// The command once returned before the voter voted, so a loop over the hosts emptied all folders.
#[test]
fn restarts_in_a_row_move_the_voters_to_a_usable_folder_with_their_usage() {
    let (fleet, mut nodes) = start("");
    let move_to = |dir| fleet.write(CLUSTER, &(VOTERS.replace("{node}.exact", dir) + LOGINS));
    assert_eq!(logins(&nodes[ASKER].stream_path(), "alice", 3), 3);
    move_to("cluster.toml/{node}");
    let refused = nodes[0].try_restart();
    assert!(refused.code == Some(1) && refused.stderr.contains("`dir` in [exact]"), "{refused:?}");

    move_to("{node}.moved");
    for node in &mut nodes[..ASKER] {
        node.restart();
    }
    await_voters(&nodes);
    assert_eq!(logins(&nodes[ASKER].stream_path(), "alice", 9), 2);

    move_to("{node}.unreadable");
    fs::create_dir_all(fleet.folder().join("a.unreadable/log")).unwrap();
    let failed = nodes[0].try_restart();
    assert!(failed.code == Some(1) && failed.stderr.contains("cannot vote"), "{failed:?}");
}

#[test]
fn without_a_majority_each_limit_decides_as_it_says() {
    let rate =
        |policy: &str| exact(policy, &format!("rate = \"8/day\"\nwhen_isolated = \"{policy}\""));
    let (fleet, mut nodes) = start(&[rate("allow"), rate("split")].concat());
    nodes.drain(..2).for_each(Node::crash);
    let node = &nodes[1];
    wait_until("no leader", PATIENCE, || node.status()["exact"]["isolated"] == true);
    let passed =
        |endpoint| (0..20).filter(|_| decide(node, check(endpoint, "alice")).allowed).count();
    assert_eq!([passed(LOGIN), passed("/allow"), passed("/split")], [0, 20, 2]);
    assert_eq!(decide(node, check(LOGIN, "alice")).reason, "isolated");
    assert_eq!(node.metrics().sum("rlnode_exact_isolated", &[]), 1);
    assert!(command(node, "key peek alice --endpoint /login").contains("the node is isolated"));
    assert!(!command(node, "why /login alice").contains("never full"));

    nodes.extend(["a", "b"].map(|name| fleet.spawn(name).await_ready()));
    await_voters(&nodes);
    assert_eq!(logins(&nodes[1].stream_path(), "alice", 9), 5);
}

#[test]
fn the_reports_show_the_voters_and_a_flood_stays_local() {
    let (fleet, nodes) = start("");
    let node = &nodes[ASKER];
    assert_eq!(logins(&nodes[0].stream_path(), "alice", 5), 5);
    let flood: usize = (0..50).map(|_| logins(&node.stream_path(), "alice", 20)).sum();
    let asked = node.metrics().sum("rlnode_exact_requests_total", &[]);
    assert!(flood == 0 && asked < 250, "{flood} passed, and {asked} of 1,000 reached the leader");

    let file = fleet.folder().join("cluster.toml");
    let explain = format!("explain --verbose --node d --config {}", file.display());
    // An election can come between any two reports.
    let await_report = |what: &str, shows: &dyn Fn(&str) -> bool| {
        wait_until(&format!("the leader in {what}"), 3 * PATIENCE, || {
            shows(NAMES[await_voters(&nodes)])
        });
    };
    for words in ["status", "why /login alice"] {
        await_report(words, &|leader| command(node, words).contains(&format!("{leader} (leader)")));
    }
    await_report("explain", &|leader| {
        command(node, &explain).contains(&format!("Now `{leader}` leads"))
    });
    await_report("the fleet's status", &|_| {
        let text =
            run(&["status", "--fleet", "--addr", &node.http_path().to_string_lossy()]).stdout;
        text.contains("(leader)") && text.contains("fresh budgets")
    });
    await_report("the metrics", &|leader| {
        let metrics = node.metrics();
        metrics.sum("rlnode_exact_leader", &[("voter", leader)]) == 1
            && metrics.sum("rlnode_exact_voter_up", &[]) == 3
    });
}

#[test]
fn a_standalone_node_accepts_the_setting_and_validate_warns() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("alone.toml"), LOGINS).unwrap();
    let ended = run_in(folder.path(), &["validate", "alone.toml"]);
    assert_eq!(ended.code, Some(0), "{ended:?}");
    assert!(format!("{ended:?}").contains("a crash loses usage"), "{ended:?}");
    let node = Node::start(&testkit::Config::new(LOGINS));
    assert_eq!(logins(&node.stream_path(), "alice", 40), 5);
}

/// What waited for a leader ended with the old process.
#[test]
fn a_restart_keeps_the_debits_that_wait_for_a_leader() {
    let (fleet, mut nodes) = start(&exact("quota", "rate = \"1000/365d\""));
    nodes[..2].iter().for_each(|it| it.signal(rustix::process::Signal::KILL));
    wait_until("no leader", PATIENCE, || nodes[ASKER].status()["exact"]["isolated"] == true);
    assert!(
        decide(&nodes[ASKER], check("/quota", "ann").with_op(Op::Debit).with_cost(300)).allowed
    );
    nodes[ASKER].restart();
    nodes[0] = fleet.spawn(NAMES[0]).await_ready();
    await_left(&nodes[2], "/quota", "ann", 700);
}

/// Commits that no leader had confirmed ended with the process, and denied checks stayed charged.
#[test]
fn a_stop_with_storage_and_a_restart_settle_what_no_leader_has_answered() {
    let limit = exact("quota", "rate = \"1000/365d\"");
    let (fleet, mut nodes) = start(&format!("{limit}[storage]\ndir = \"{{node}}.usage\"\n"));
    let stop_and_start = |nodes: &mut Vec<Node>| {
        nodes.remove(ASKER).end(rustix::process::Signal::TERM);
        nodes.push(fleet.spawn(NAMES[ASKER]));
    };
    for key in ["restart", "stop"] {
        await_voters(&nodes);
        let reserve = |max_wait_ms: u64| {
            let call =
                json!({"key": key, "endpoint": "/quota", "cost": 10, "max_wait_ms": max_wait_ms});
            post(&nodes[ASKER], "/v1/reserve", &call)
        };
        let ids = [(); 3].map(|()| answered(|| reserve(1_000))["reservation"]["id"].take());
        nodes[..ASKER].iter().for_each(Node::suspend);
        assert_eq!(reserve(50)["allowed"], false);
        // Two messages can be in flight, so only the first commit is sent.
        for (id, cost) in ids.iter().zip([70, 200, 4]) {
            post(&nodes[ASKER], "/v1/commit", &json!({"id": id, "cost": cost}));
        }
        if key == "stop" {
            stop_and_start(&mut nodes);
        } else {
            nodes[ASKER].restart();
        }
        nodes[..ASKER].iter().for_each(|it| it.signal(rustix::process::Signal::CONT));
        await_voters(&nodes[..ASKER]);
        await_left(&nodes[0], "/quota", key, 726);
    }
    stop_and_start(&mut nodes);
    await_left(&nodes.remove(ASKER).await_ready(), "/quota", "stop", 726);
}

/// Each commit left a mark for an hour, and a table that was half full returned no units.
#[test]
#[ignore = "slow: scripts/gate clusters"]
fn steady_commits_do_not_fill_the_table() {
    // A sixteenth of the table has 409 rows. The bucket has one, and so has each message in flight.
    const ROWS_MAX: u64 = 410 + 8;
    // A leader ends only the marks of its own epoch, so the bound needs one that is not interrupted.
    repeat_after_stall("few rows after steady commits", CALM_STALL, |_| {
        (rows_after_steady_commits() <= ROWS_MAX).then_some(())
    });
}

/// Each commit must return its units, whoever leads.
fn rows_after_steady_commits() -> u64 {
    let limit =
        exact("quota", "algorithm = \"fixed-window\"\nlimit = \"100000 per calendar-year\"");
    let (_fleet, nodes) = start_in(CALM_CLUSTER, &format!("{limit}[memory]\nmax = \"1MiB\"\n"));
    let call = json!({"key": "ann", "endpoint": "/quota", "cost": 9, "max_wait_ms": 1_000});
    for _ in 0..600 {
        let reserved = answered(|| post(&nodes[ASKER], "/v1/reserve", &call));
        let id = &reserved["reservation"]["id"];
        post(&nodes[ASKER], "/v1/commit", &json!({"id": id, "cost": 1}));
    }
    await_left(&nodes[ASKER], "/quota", "ann", 100_000 - 600);
    // The status has the rows of the last beacon, or 0 if that is too old.
    pause(CALM_BEACON_GAP);
    let mut rows = 0;
    wait_until("a voter's beacon", PATIENCE, || {
        rows = nodes[ASKER].status()["exact"]["rows"].as_u64().expect("a number");
        rows > 0
    });
    rows
}

/// A voter with a broken folder was ready, so Kubernetes allowed the eviction of a second one.
#[test]
fn the_voters_probe_fails_for_a_broken_folder_and_lets_all_voters_recover() {
    let (fleet, mut nodes) = start("");
    let await_probe = |node: &Node, status, words| {
        wait_until(words, 3 * PATIENCE, || {
            let response = node.connection().get("/voterz");
            response.status == status && response.text().contains(words)
        });
    };
    await_probe(&nodes[ASKER], 503, "no voter");
    nodes[..ASKER].iter().for_each(|node| await_probe(node, 200, "ready"));

    nodes.drain(..ASKER).for_each(Node::stop);
    for name in ["a", "b"] {
        let voter = fleet.spawn(name).await_ready();
        await_probe(&voter, 200, "ready");
        nodes.push(voter);
    }
    let log = fleet.folder().join("c.exact/log");
    fs::remove_file(&log).and_then(|()| fs::create_dir(&log)).expect("a writable folder");
    let broken = fleet.spawn("c").await_ready();
    await_probe(&broken, 503, "cannot use its folder");
    fs::remove_dir(&log).expect("an empty folder");
    await_probe(&broken, 200, "ready");
}
