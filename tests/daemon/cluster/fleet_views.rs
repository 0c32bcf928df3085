//! `rlnode status --fleet` and `rlnode top` on real clusters, and the keys that they keep secret.

use std::fs::{self, Permissions};
use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::process::Stdio;

use rustix::process::Signal;
use serde_json::{Value, json};
use testkit::fleet::{
    HUNDRED_PER_HOUR, await_all_reachable, await_cluster, await_connected, await_reachable,
};
use testkit::time::PATIENCE;
use testkit::{
    Config, Ended, Fleet, HttpConnection, Listener, Node, check, process, run, wait_until,
};

use crate::commands::operations::TOKEN;
use crate::recommended;

/// The most denied key of a [`TroubledFleet`]. A longer one would show as a mask.
pub(crate) const ABUSER: &str = "<img src=x>\x1b[2J";

const LIMITS: &str = r#"
[admin]
token_file = "token"
[storage]
dir = "{node}.data"
[exact]
voters = ["a", "b", "c"]
dir = "{node}.exact"
[[limit]]
name = "per-key"
rate = "100/h"
customers = "customers.csv"
[[limit]]
name = "trial"
rate = "20/h"
shadow = true
[[limit]]
name = "login"
endpoint = "/login"
rate = "5/h"
exact = true
[[limit]]
name = "typo"
key = "{remote_addr}"
rate = "9/h"
"#;
const TROUBLES: [&str; 5] =
    ["absent e", "lists b", "reload c", "new_group exact limits", "certificate d"];

/// Five nodes. `b` bans a key that the others do not, the reload of `c` fails, the certificate of
/// `d` expires soon, and `e` has died and is forgotten. The group of voters is new, and no check
/// has the attribute of the limit `typo`.
pub(crate) struct TroubledFleet {
    pub(crate) fleet: Fleet,
    /// Those that run.
    pub(crate) nodes: Vec<Node>,
}

impl TroubledFleet {
    pub(crate) fn start() -> Self {
        let names = ["a", "b", "c", "d", "e"];
        let fleet = Fleet::with(
            &names,
            "name = \"edge\"\nfailure_timeout = \"2s\"\nforget_after = \"3s\"",
            LIMITS,
        );
        let folder = fleet.folder();
        fs::write(folder.join("token"), TOKEN).expect("a writable folder");
        fs::set_permissions(folder.join("token"), Permissions::from_mode(0o600)).expect("a mode");
        fs::write(folder.join("customers.csv"), "key,rate\nsecret-customer,5/s\n")
            .expect("a table");
        super::renewal::age_certificate(&fleet, "d", 9);
        let text = fs::read_to_string(folder.join("cluster.toml")).expect("the file");
        let write = |name: &str, more: &str| {
            fs::write(folder.join(format!("{name}.toml")), format!("{text}{more}"))
                .expect("a file");
        };
        let nodes = names.map(|name| {
            write(name, if name == "b" { "[ban]\nkeys = [\"secret-banned\"]\n" } else { "" });
            let arguments = ["--config", &format!("{name}.toml"), "--node", name];
            Node::spawn_unready(fleet.fixture(name), process::rlnode_in(folder, &arguments))
        });
        let mut nodes: Vec<_> = nodes.into_iter().map(Node::await_ready).collect();
        await_connected(&nodes);
        write("c", "[allow]\nkeys = [\"secret-twice\"]\n[ban]\nkeys = [\"secret-twice\"]\n");
        nodes.pop().expect("e").crash();
        nodes.iter().for_each(|node| await_all_reachable(node, 4));
        await_attention(&nodes[0], &TROUBLES);
        let troubled = Self { fleet, nodes };
        troubled.send_traffic();
        troubled
    }

    /// Sends the same checks to each node: 200 of [`ABUSER`], 10 of `alice` and 3 of the banned key.
    pub(crate) fn send_traffic(&self) {
        for node in &self.nodes {
            for (key, count) in [(ABUSER, 200), ("alice", 10), ("secret-banned", 3)] {
                node.client(Listener::Stream).decide_all(&vec![check("GET /", key); count]);
            }
        }
    }
}

fn command(node: &Node, arguments: &[&str]) -> Ended {
    run(&[arguments, &["--addr", &node.stream_path().display().to_string()]].concat())
}

fn over_tcp(node: &Node, path: &str) -> testkit::Response {
    HttpConnection::tcp(node.http()).expect("the node listens").get(path)
}

/// Waits until `node` reports exactly these kinds of problems and subjects, and returns the report.
#[track_caller]
pub(super) fn await_attention(node: &Node, want: &[&str]) -> Value {
    let mut fleet = Value::Null;
    wait_until(&format!("attention to {want:?}"), 2 * PATIENCE, || {
        fleet = over_tcp(node, "/v1/fleet").json();
        let attention = fleet["attention"].as_array().expect("a list").iter();
        // A busy machine can really starve one node, which is then reported for up to a minute.
        let attention = attention.filter(|it| it["kind"] != "late");
        let text = |it: &Value| it.as_str().expect("text").to_owned();
        let found =
            attention.map(|it| format!("{} {}", text(&it["kind"]), text(&it["subjects"][0])));
        found.eq(want.iter().copied())
    });
    fleet
}

fn top(node: &Node, arguments: &[&str]) -> Value {
    let ended = command(node, &[&["top", "--json"], arguments].concat());
    serde_json::from_str(&ended.stdout).unwrap_or_else(|_| panic!("{ended:?}"))
}

/// On a busy machine, a peer may reply too late once.
fn top_of_all(node: &Node, members: usize) -> Value {
    let mut keys = Value::Null;
    wait_until("the counts of all members", PATIENCE, || {
        keys = top(node, &[]);
        keys["nodes"].as_array().expect("names").len() == members
    });
    keys
}

#[test]
fn every_node_names_the_planted_problems_and_who_is_denied() {
    let TroubledFleet { nodes, fleet: _fleet } = TroubledFleet::start();
    let mut troubles = TROUBLES.to_vec();
    troubles.insert(2, "missing_attribute a");
    for node in &nodes {
        // A node reuses its peers' reports for a moment, so they may be older than the traffic.
        let mut fleet = Value::Null;
        wait_until("the skips of all members", 2 * PATIENCE, || {
            fleet = await_attention(node, &troubles);
            fleet["idle_limits"][0]["skipped"] == 4 * 213
                && fleet["attention"][2]["subjects"] == json!(["a", "b", "c", "d"])
        });
        assert_eq!(fleet["members"][4]["state"], "forgotten");
        assert_eq!(node.metrics().sum("rlnode_cluster_absent_hosts", &[]), 1);
    }
    let status = command(&nodes[3], &["status", "--fleet"]);
    assert_eq!(status.code, Some(1), "{status:?}");
    for words in [
        "cluster edge, seen from d: ",
        // A busy machine may add a problem for a moment, such as lag.
        " problems need attention",
        "CRITICAL b: has other `[allow]` or `[ban]` lists than a and 2 more",
        "both allowed and banned",
        "warning  d: the certificate expires in 8 days",
        "trial (shadow)",
    ] {
        assert!(status.stdout.contains(words), "{words}: {}", status.stdout);
    }
    // A minute after a host had died, the plain status had no warning.
    let plain = command(&nodes[0], &["status"]);
    assert_eq!(plain.code, Some(0));
    assert!(plain.stdout.contains("** e: no node answers at `127."), "{}", plain.stdout);

    let keys = top_of_all(&nodes[2], 4);
    assert_eq!(keys["lacking"], json!(["e"]));
    let limit = |name: &str| {
        let mut limits = keys["limits"].as_array().expect("a list").iter();
        limits.find(|it| it["name"] == name).expect(name)
    };
    let first = |ranking: &Value| json!([ranking["keys"][0]["key"], ranking["keys"][0]["count"]]);
    let denied =
        nodes.iter().map(|it| it.status()["limits"][0]["denied"].as_u64().expect("a count"));
    assert_eq!(limit("per-key")["denials"]["total"], denied.sum::<u64>());
    assert_eq!(limit("per-key")["denials"]["keys"][0]["key"], ABUSER);
    assert_eq!(first(&limit("per-key")["checks"]), json!([ABUSER, 800]));
    assert_eq!(first(&limit("")["denials"]), json!(["secret-banned", 3]));
    assert_eq!(limit("trial")["shadow"], true);
    let text = command(&nodes[0], &["top", "--limit", "per-key", "--count", "1"]).stdout;
    assert!(
        text.contains(r"\u{1b}[2J") && !text.contains(['\x1b']) && !text.contains("alice"),
        "{text}"
    );

    for node in &nodes {
        let public =
            ["/v1/fleet", "/v1/status", "/metrics", "/"].map(|it| over_tcp(node, it).text());
        for text in public.iter().chain([&node.log().text()]) {
            assert!(!["secret-", "<img src"].iter().any(|key| text.contains(key)), "{text}");
        }
        // The log suggests a first check for `alice`, so only the routes must lack her.
        assert!(!public.concat().contains("alice"), "{public:?}");
        assert_eq!(over_tcp(node, "/v1/top").status, 401);
    }
}

#[test]
fn a_fleet_is_fine_again_after_a_pause_a_crash_and_a_restart() {
    let fleet = Fleet::new(&["a", "b", "c"], HUNDRED_PER_HOUR);
    let mut nodes = fleet.start();
    await_attention(&nodes[0], &[]);
    wait_until("exit code 0", PATIENCE, || {
        command(&nodes[1], &["status", "--fleet"]).code == Some(0)
    });

    nodes[2].suspend();
    await_attention(&nodes[0], &["missing c"]);
    assert_eq!(top(&nodes[0], &[])["lacking"], json!(["c"]));
    nodes[2].signal(Signal::CONT);
    await_attention(&nodes[0], &[]);

    nodes.pop().expect("c").crash();
    await_reachable(&nodes[0], 2);
    assert_eq!(command(&nodes[0], &["node", "forget", "c"]).code, Some(0));
    await_attention(&nodes[1], &["absent c"]);
    nodes.push(fleet.spawn("c").await_ready());
    nodes[1].restart();
    for node in &nodes {
        let members = &await_attention(node, &[])["members"];
        assert!((0..3).all(|at| members[at]["health"]["readiness"] == "ready"), "{members}");
    }
    let gone = nodes[0].stream_path().with_file_name("gone.sock").display().to_string();
    assert_eq!(run(&["status", "--fleet", "--addr", &gone]).code, Some(2));
}

#[test]
fn the_chart_keeps_the_checks_of_a_member_that_has_died() {
    let mut nodes = Fleet::new(&["a", "b"], HUNDRED_PER_HOUR).start();
    let charted = |node: &Node| -> u64 {
        let fleet = over_tcp(node, "/v1/fleet").json();
        let steps = fleet["traffic"].as_array().expect("steps").iter();
        steps.map(|it| it["admitted"].as_u64().expect("a count")).sum()
    };
    assert!(nodes[1].client(Listener::Stream).patient().decide(&check("GET /", "alice")).allowed);
    wait_until("the check is in the chart", 2 * PATIENCE, || charted(&nodes[0]) == 1);
    nodes.pop().expect("b").crash();
    await_reachable(&nodes[0], 1);
    assert_eq!(charted(&nodes[0]), 1);
}

#[test]
fn a_node_sees_a_partition_between_two_others() {
    let (fleet, relay) =
        Fleet::behind_relay(&["a", "b", "c"], "name = \"test\"", HUNDRED_PER_HOUR, 1);
    let nodes = fleet.start();
    await_attention(&nodes[0], &[]);
    relay.block(1, 2);
    relay.block(2, 1);
    await_attention(&nodes[0], &["partition b", "partition c"]);
    // `b` once also advised to start `c`, or to forget it.
    await_attention(&nodes[1], &["partition b"]);
}

/// It once logged nothing, listed each healthy peer as a problem, and advised to forget one.
#[test]
fn a_host_behind_a_firewall_suspects_itself() {
    let (fleet, relay) =
        Fleet::behind_relay(&["a", "b", "c"], "name = \"test\"", HUNDRED_PER_HOUR, 1);
    let nodes = fleet.start();
    relay.block(0, 2);
    relay.block(1, 2);
    for node in &nodes {
        await_attention(node, &["missing c"]);
    }
    let cause = format!("firewalls must let UDP pass to and from `{}`", fleet.at(2));
    for words in [&["status"][..], &["status", "--fleet"]] {
        let text = command(&nodes[2], words).stdout;
        assert!(text.contains(&cause) && text.contains("1/3 of every limit"), "{text}");
        assert!(!text.contains("node forget"), "{text}");
    }
    assert!(nodes[2].log().wait_for(&cause, PATIENCE), "{}", nodes[2].log().text());
}

#[test]
fn a_broken_link_is_named_after_its_ends_have_forgotten_each_other() {
    let lines = "name = \"test\"\nforget_after = \"2s\"";
    let (fleet, relay) = Fleet::behind_relay(&["a", "b", "c"], lines, HUNDRED_PER_HOUR, 1);
    let nodes = fleet.start();
    relay.block(1, 2);
    relay.block(2, 1);
    for end in &nodes[1..] {
        await_cluster(end, "has forgotten the other", |it| {
            it["members"] == 2 && it["indirect"] == 1
        });
    }
    await_attention(&nodes[0], &["partition b", "partition c"]);
    wait_until("one end names the other", PATIENCE, || {
        command(&nodes[1], &["status", "--fleet"]).stdout.contains("b: does not reach c, but")
    });
}

#[test]
fn every_node_shows_the_values_in_which_the_limits_of_a_host_differ() {
    let fleet = Fleet::new(&["a", "b", "c"], HUNDRED_PER_HOUR);
    let text = fs::read_to_string(fleet.folder().join("cluster.toml")).expect("the file");
    fs::write(fleet.folder().join("c.toml"), text.replace("100/h", "200/h")).expect("a file");
    let c = process::rlnode_in(fleet.folder(), &["--config", "c.toml", "--node", "c"]);
    let nodes = [fleet.spawn("a"), fleet.spawn("b"), Node::spawn_unready(fleet.fixture("c"), c)];
    for node in &nodes.map(Node::await_ready) {
        wait_until("both rates", PATIENCE, || {
            let text = command(node, &["status", "--fleet"]).stdout;
            text.contains(r#"has `rate = "200/1h"` instead of `"100/1h"`"#)
        });
    }
}

/// Each abuser has one check in 500, and sends a third of them to each node. The abusers and a
/// fifth of the other keys also call a limit as `rlnode init` writes it.
#[test]
fn top_finds_ten_abusers_in_a_flood_of_keys_on_all_nodes() {
    const KEYS: usize = 150_000;
    let limits = format!(
        "[[limit]]\nname = 'l'\nrate = '30/h'\nendpoint = 'l'\n{}endpoint = 'init'\n",
        recommended::limit("init", "30/min")
    );
    let fleet = Fleet::new(&["a", "b", "c"], &limits);
    let nodes = fleet.start();
    let mut clients: Vec<_> = nodes.iter().map(|node| node.client(Listener::Stream)).collect();
    for frame in 0..KEYS / 250 {
        let honest = (0..250).map(|at| format!("key-{frame}-{at}"));
        let abusers = (0..5).map(|at| format!("abuser-{}", at + frame % 2 * 5));
        let keys: Vec<_> = honest.chain(abusers).collect();
        let checks: Vec<_> = keys.iter().map(|key| check("l", key)).collect();
        clients[frame % 3].decide_all(&checks);
        let checks: Vec<_> = keys[200..].iter().map(|key| check("init", key)).collect();
        for honest in &clients[frame % 3].decide_all(&checks)[..50] {
            assert!(honest.as_ref().is_ok_and(|it| it.allowed), "{honest:?}");
        }
    }
    let top = top_of_all(&nodes[1], 3);
    for (limit, ranking) in [(0, "denials"), (0, "checks"), (1, "denials"), (1, "checks")] {
        let keys = top["limits"][limit][ranking]["keys"].as_array().expect("keys");
        let is_abuser =
            |it: &&Value| it["key"].as_str().is_some_and(|key| key.starts_with("abuser"));
        assert_eq!(keys.iter().filter(is_abuser).count(), 10, "{top}");
    }
}

#[test]
fn top_looks_up_one_key_and_gives_a_load_test_one_row() {
    let by_address =
        "[[limit]]\nname = \"ip\"\nkey = \"{ip}\"\nrate = \"100/s\"\nmissing = \"skip\"\n";
    let node = Node::start(&Config::new(&format!("{HUNDRED_PER_HOUR}{by_address}")));
    node.client(Listener::Stream).decide_all(&vec![check("", "alice"); 102]);
    let top = |arguments: &[&str]| command(&node, &[&["top"], arguments].concat()).stdout;
    assert!(top(&["--key", "bob"]).contains("this key has no denials"));

    let socket = node.http_path().display().to_string();
    let bench = run(&["bench", "--nodes", &socket, "--yes", "--duration", "2s"]);
    let all = top(&["--count", "2"]);
    assert!(all.contains("keys of rlnode bench)") && all.contains("alice"), "{all}{bench:?}");
    assert!(!all.contains("rlnode-bench-") && !all.contains("3fff:"), "{all}");
    let one = top(&["--key", "alice"]);
    assert!(one.contains("2  2           limit  alice") && !one.contains("bench"), "{one}");
}

#[test]
fn a_standalone_node_reports_itself_and_a_watch_repeats() {
    let node = Node::start(&Config::of_rate("1/h"));
    node.client(Listener::Udp).decide_all(&vec![check("", "alice"); 3]);
    let status = command(&node, &["status", "--fleet"]);
    assert_eq!(status.code, Some(0));
    assert!(status.stdout.contains("3       2        0  1/h"), "{}", status.stdout);
    wait_until("a step of traffic", 2 * PATIENCE, || {
        let fleet = over_tcp(&node, "/v1/fleet").json();
        fleet["traffic"].as_array().expect("steps").iter().any(|step| step["denied"] == 2)
    });
    let fleet = over_tcp(&node, "/v1/fleet").json();
    assert_eq!(fleet["members"][0]["last_minute"], json!({ "checks": 3, "denied": 2 }));
    let unknown = command(&node, &["top", "--limit", "no & such"]);
    assert!(unknown.code == Some(2) && unknown.stderr.contains("no such limit"), "{unknown:?}");
    assert_eq!(node.connection().get("/v1/top?count=51").status, 400);

    let address = node.stream_path().display().to_string();
    let mut watch =
        process::rlnode(&["status", "--fleet", "--watch", "--json", "--addr", &address]);
    let mut watch = process::Background(watch.stdout(Stdio::piped()).spawn().expect("it starts"));
    let lines = BufReader::new(watch.0.stdout.take().expect("a pipe")).lines().take(2);
    let time_of =
        |line: String| serde_json::from_str::<Value>(&line).expect("JSON")["at_ms"].as_u64();
    let times: Vec<_> = lines.map(|line| time_of(line.expect("a line"))).collect();
    assert!(times[0] < times[1], "{times:?}");
    wait_until("the end of a watch that nobody reads", PATIENCE, || watch.has_ended());
}

#[test]
fn only_an_operator_sees_the_keys_in_the_name_of_an_override() {
    let node = Node::start(&Config::new(
        "[[limit]]\nname = \"l\"\nrate = \"1/h\"\n\
         [[limit.override]]\nkeys = [\"secret-1\"]\nrate = \"2/h\"\n\
         [[limit.override]]\nattributes = { api_key = \"secret-2\" }\nrate = \"3/h\"\n",
    ));
    for path in ["/v1/status", "/v1/why?key=alice&attr.api_key=other"] {
        let public = over_tcp(&node, path).text();
        assert!(public.contains("l/~") && !public.contains("secret"), "{public}");
    }
    let why = node.connection().get("/v1/why?key=alice&attr.api_key=other").text();
    assert!(why.contains("l/api_key=secret-2"), "{why}");
}

/// A misspelt `keys` once put its key into the log and the public status.
#[test]
fn a_failed_reload_shows_its_line_only_to_the_operator_who_asked() {
    let node = Node::start(&Config::of_rate("1/h"));
    let typo = "[[limit.override]]\nkey = \"secret-1\"\nrate = \"2/h\"\n";
    let text = format!("{}\n{typo}", Config::of_rate("1/h").text());
    fs::write(node.fixture().config_path(), text).expect("a file");
    assert!(command(&node, &["reload"]).stderr.contains("secret-1"));
    assert!(node.log().wait_for("did you mean `keys`", PATIENCE));
    for text in [over_tcp(&node, "/v1/status").text(), node.log().text()] {
        assert!(text.contains("did you mean `keys`") && !text.contains("secret-1"), "{text}");
    }
}

/// For five minutes after `shadow` was removed, both commands still said that nothing was denied.
#[test]
fn a_limit_is_labelled_with_the_mode_that_it_has_now() {
    let config =
        |is_shadow: bool| Config::new(&format!("{HUNDRED_PER_HOUR}shadow = {is_shadow}\n"));
    let node = Node::start(&config(true));
    node.client(Listener::Stream).decide_all(&vec![check("", "alice"); 102]);
    for is_shadow in [false, true] {
        fs::write(node.fixture().config_path(), config(is_shadow).text()).expect("a file");
        assert_eq!(command(&node, &["reload"]).code, Some(0));
        assert_eq!(top(&node, &[])["limits"][0]["shadow"], is_shadow);
        assert_eq!(over_tcp(&node, "/v1/fleet").json()["limits"][0]["shadow"], is_shadow);
        node.client(Listener::Stream).decide_all(&[check("", "alice")]);
    }
}

#[test]
fn the_page_loads_nothing_from_elsewhere_and_a_reload_turns_it_off() {
    let config = Config::of_rate("1/h");
    let node = Node::start(&config);
    let page = over_tcp(&node, "/");
    let policy = page.header("Content-Security-Policy").expect("a policy");
    assert!(policy.starts_with("default-src 'none'") && !page.text().contains("://"));
    assert_ne!(Some(policy), over_tcp(&node, "/").header("Content-Security-Policy"));
    fs::write(node.fixture().config_path(), config.top("page = false").text()).expect("a file");
    assert_eq!(command(&node, &["reload"]).code, Some(0));
    assert_eq!([over_tcp(&node, "/").status, over_tcp(&node, "/v1/fleet").status], [404, 200]);
}
