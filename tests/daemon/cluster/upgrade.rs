//! A rolling upgrade from a former release to this build, and a rollback, under load.
//!
//! The former binary is not in the repository, so an environment variable gives its path.

use std::collections::BTreeMap;
use std::fs;
use std::iter::repeat;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use limiter::Op;
use serde_json::json;
use testkit::fleet::{HUNDRED_PER_HOUR, await_connected, await_isolated, await_left, spend};
use testkit::process::rlnode_path;
use testkit::time::PATIENCE;
use testkit::traffic::{dial, exchange};
use testkit::{
    Fleet, Listener, Node, Refusal, Stopwatch, Traffic, check, pause, process, wait_until,
};

use crate::lifecycle::storage::STORAGE;
use crate::load::{self, BASE_OVERSHOOT, CHECK_INTERVAL, COUNTER_BURST, Load, SHARE};

/// The variable that names the former program.
const FORMER: &str = "RLNODE_FORMER";

/// How long the mixed cluster runs after each replacement.
const PHASE: Duration = Duration::from_millis(700);

/// The limit of the fixed window. It lasts until about half of the replacements are done.
const WINDOW: u64 = 2_500;

/// Refusals that occur in any cluster: two nodes dial each other at once, or one is stopping.
const ORDINARY: [&str; 2] = ["busy", "leaving"];

/// The limits for [`key_traffic`]. Neither refills a unit during a test.
const KEY_LIMITS: &str = "[[limit]]\nname = \"login\"\nendpoint = \"/login\"\nrate = \"5/15m\"\n\
                          [[limit]]\nname = \"many\"\nendpoint = \"/many\"\nrate = \"100/day\"\n";
const LOGIN: &str = "POST /login";
const LOGIN_BURST: u64 = 5;
/// After a handover, a node admits its partition quota of 2 until it has joined again. Meanwhile, one of the other
/// two can spend its default overdraft of 1.
const LOGIN_OVERSHOOT: u64 = 2 + 1;
/// All nodes try the same user for this long.
const LOGIN_MS: u64 = 100;
const MANY: &str = "GET /many";
const MANY_BURST: u64 = 100;
const MANY_KEYS: u64 = 10_000;
const MANY_PER_FRAME: usize = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Program {
    Former,
    This,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Replacement {
    StopAndStart,
    /// `rlnode restart`.
    Handover,
}

const UPGRADE_AND_RETURN: [Program; 2] = [Program::This, Program::Former];

#[test]
#[ignore = "needs the program of a former release: scripts/upgrade"]
fn old_and_new_nodes_hold_a_bucket_together() {
    hold_a_bucket(Replacement::StopAndStart);
}

#[test]
#[ignore = "needs the program of a former release: scripts/upgrade"]
fn old_and_new_nodes_hand_over_without_a_gap() {
    hold_a_bucket(Replacement::Handover);
}

#[test]
#[ignore = "needs the program of a former release: scripts/upgrade"]
fn no_member_denies_a_job_during_an_upgrade() {
    use super::handovers::{NAMES, assert_jobs_pass_a_restart};
    assert_jobs_pass_a_restart(|fleet| {
        let nodes = NAMES.map(|name| spawn(fleet, name, Program::Former)).map(Node::await_ready);
        install(fleet, "c", Program::This);
        nodes.into()
    });
}

/// Six replacements stay within the overshoot allowed for one, and all nodes agree on the usage.
fn hold_a_bucket(replacement: Replacement) {
    let (fleet, mut nodes) = start_former(&load::limits());
    let outcome = replace_under_load(&fleet, &mut nodes, &UPGRADE_AND_RETURN, replacement);
    process::report(&format!("the longest gaps were {:?}", outcome.longest_gaps()));
    outcome.assert_accuracy(BASE_OVERSHOOT + SHARE);
    outcome.assert_usage_agrees(&nodes);
    if replacement == Replacement::Handover {
        outcome.assert_answered();
    }
}

#[test]
#[ignore = "needs the program of a former release: scripts/upgrade"]
fn old_and_new_nodes_hold_a_window_together() {
    let limits = format!(
        "[[limit]]\nname = \"hot\"\nendpoint = \"/hot\"\nalgorithm = \"fixed-window\"\n\
         limit = \"{WINDOW} per day\"\n\
         [[limit]]\nname = \"per-key\"\nrate = \"1/h\"\nburst = {COUNTER_BURST}\n"
    );
    let (fleet, mut nodes) = start_former(&limits);
    let outcome =
        replace_under_load(&fleet, &mut nodes, &UPGRADE_AND_RETURN, Replacement::StopAndStart);
    process::report(&format!("{} of {WINDOW} passed", outcome.allowed()));
    let most = WINDOW + (BASE_OVERSHOOT + SHARE).unsigned_abs();
    assert!((WINDOW * 9 / 10..=most).contains(&outcome.allowed()), "{outcome}");
    outcome.assert_usage_agrees(&nodes);
}

/// Without a handover, a node stops before its successor starts.
#[test]
#[ignore = "needs the program of a former release: scripts/upgrade"]
fn an_upgrade_by_stopping_leaves_a_gap() {
    let (fleet, mut nodes) = start_former(&load::limits());
    let outcome =
        replace_under_load(&fleet, &mut nodes, &[Program::This], Replacement::StopAndStart);
    process::report(&format!("the longest gaps were {:?}", outcome.longest_gaps()));
    assert!(outcome.broken() >= 3, "each stop breaks the connection of its client: {outcome}");
    outcome.assert_usage_agrees(&nodes);
}

#[test]
#[ignore = "needs the program of a former release: scripts/upgrade"]
fn old_and_new_nodes_hold_many_keys_and_a_small_limit_together() {
    let replacements = [Replacement::StopAndStart, Replacement::Handover];
    for (replacement, storage) in replacements.into_iter().flat_map(|it| [(it, ""), (it, STORAGE)])
    {
        let (fleet, mut nodes) = start_former(&format!("{storage}{KEY_LIMITS}"));
        let traffic = key_traffic(&nodes);
        replace(&fleet, &mut nodes, &UPGRADE_AND_RETURN, replacement);
        let tallies = stop_and_tally(traffic);
        let of = |endpoint| tallies.iter().filter(move |(it, _)| it.0 == endpoint).map(|it| it.1);
        let sum = |endpoint, units: fn(&KeyTally) -> u64| of(endpoint).map(units).sum::<u64>();
        let (logins, due) =
            (sum(LOGIN, |it| it.allowed), sum(LOGIN, |it| it.decided.min(LOGIN_BURST)));
        let most = of(LOGIN).map(|it| it.allowed).max().expect("some logins");
        let (passed, sent) = (sum(MANY, |it| it.allowed), sum(MANY, |it| it.decided));
        process::report(&format!(
            "{replacement:?}: {logins} of {due} due logins passed, at most {most} of one user; \
             {passed} of {sent} checks on {} keys passed",
            of(MANY).count()
        ));
        assert!(most <= LOGIN_BURST + LOGIN_OVERSHOOT && logins >= due * 95 / 100);
        assert_eq!(passed, sent);
        nodes.iter().for_each(|node| await_counted(node, &tallies));
    }
}

/// Each voter continues from the files of the other program, and no login is forgotten or counts twice.
#[test]
#[cfg(feature = "exact")]
#[ignore = "needs the program of a former release: scripts/upgrade"]
fn old_and_new_voters_hold_an_exact_limit_together() {
    use super::exact::{LOGINS, VOTERS, await_voters, logins};
    for replacement in [Replacement::StopAndStart, Replacement::Handover] {
        let (fleet, mut nodes) = start_former(&format!("{VOTERS}{LOGINS}"));
        await_voters(&nodes);
        for program in UPGRADE_AND_RETURN {
            for index in 0..nodes.len() {
                let user = format!("{program:?}-{index}");
                let log_in = |nodes: &[Node]| -> Vec<_> {
                    nodes.iter().map(|node| logins(&node.stream_path(), &user, 1)).collect()
                };
                assert_eq!(log_in(&nodes), [1, 1, 1], "{user} before {replacement:?}");
                replace_one(&fleet, &mut nodes, index, program, replacement);
                pause(PHASE);
                await_voters(&nodes);
                assert_eq!(log_in(&nodes), [1, 1, 0], "{user} after {replacement:?}");
                // The other two would hide a voter that has given up its files.
                let name = nodes[index].fixture().node();
                assert!(!fleet.folder().join(format!("{name}.exact/log.damaged")).exists());
            }
        }
        assert_none_refused(&nodes);
    }
}

/// A member of the former release is linked while the others become voters.
#[test]
#[cfg(feature = "exact")]
#[ignore = "needs the program of a former release: scripts/upgrade"]
fn exact_limits_start_beside_an_old_member() {
    use super::exact::{LOGINS, VOTERS, await_voters, logins};
    let (names, cluster) = (["a", "b", "c", "d"], "name = \"test\"");
    let fleet = Fleet::with(&names, cluster, HUNDRED_PER_HOUR);
    let program = |name| if name == "d" { Program::Former } else { Program::This };
    let mut nodes =
        Vec::from(names.map(|name| spawn(&fleet, name, program(name))).map(Node::await_ready));
    await_connected(&nodes);
    fleet.write(cluster, &format!("{VOTERS}{LOGINS}{HUNDRED_PER_HOUR}"));
    await_voters(&nodes[..3]);
    assert_eq!(logins(&nodes[0].stream_path(), "alice", 3), 3);
    assert_eq!(spend(&nodes[3], "bob", 10), 10);
    await_left(&nodes[1], "bob", 90);

    nodes.remove(3).stop();
    nodes.push(spawn(&fleet, "d", Program::This).await_ready());
    await_voters(&nodes);
    assert_eq!(logins(&nodes[3].stream_path(), "alice", 9), 2);
}

/// The node that was cut off can get the old member's usage from it, and from the other new member.
#[test]
#[ignore = "needs the program of a former release: scripts/upgrade"]
fn a_partition_of_a_half_upgraded_cluster_counts_nothing_twice() {
    let (names, programs) = (["a", "b", "c"], [Program::This, Program::Former, Program::This]);
    let limits = "[[limit]]\nname = \"quota\"\nrate = \"1/day\"\nburst = 1000\n";
    let (fleet, relay) = Fleet::behind_relay(&names, "name = \"test\"", limits, 1);
    let nodes: Vec<_> =
        names.iter().zip(programs).map(|(name, it)| spawn(&fleet, name, it)).collect();
    let nodes: Vec<_> = nodes.into_iter().map(Node::await_ready).collect();
    await_connected(&nodes);
    for round in 0..10 {
        let key = format!("key-{round}");
        relay.isolate(2);
        await_isolated(&nodes, 2);
        let spent: usize =
            nodes.iter().zip([200, 20, 50]).map(|(node, units)| spend(node, &key, units)).sum();
        assert_eq!(spent, 270);
        pause(PHASE);
        relay.rejoin(2);
        await_connected(&nodes);
        pause(PHASE);
        nodes.iter().for_each(|node| await_left(node, &key, 730));
    }
}

#[test]
#[ignore = "needs the program of a former release: scripts/upgrade"]
fn the_fleet_status_names_a_member_of_the_former_release() {
    let fleet = Fleet::new(&["a", "b", "c"], KEY_LIMITS);
    let nodes = [("a", Program::This), ("b", Program::Former), ("c", Program::This)];
    let nodes = nodes.map(|(name, program)| spawn(&fleet, name, program)).map(Node::await_ready);
    await_connected(&nodes);
    let report = nodes[0].connection().get("/v1/fleet").json();
    let version = former_version();
    let mut attention = report["attention"].as_array().expect("a list").iter();
    let is_named = attention.any(|it| it["kind"] == "version" && it["subjects"][0] == "b");
    // A revision since the last release has this tree's version.
    assert_eq!(is_named, version != env!("CARGO_PKG_VERSION"), "{report}");
    let lacking = |node: &Node| node.connection().get("/v1/top").json()["lacking"].take();
    assert_eq!(report["members"][1]["health"]["version"], version);
    let report = nodes[1].connection().get("/v1/fleet").json();
    assert_eq!(report["members"][0]["health"]["version"], env!("CARGO_PKG_VERSION"));
    nodes.iter().for_each(|node| assert_eq!(lacking(node), json!([])));
}

/// The former release hashes `fit_limits = true` into the limits and into the table.
#[test]
#[ignore = "needs the program of a former release: scripts/upgrade"]
fn old_and_new_nodes_agree_on_a_file_once_it_has_lost_its_line_for_fitting() {
    let table = "[[limit]]\nname = \"plans\"\nrate = \"100/day\"\ncustomers = \"customers.csv\"\n";
    let fleet = Fleet::new(&["a", "b"], &format!("{table}{KEY_LIMITS}"));
    let path = fleet.folder().join("cluster.toml");
    let file = fs::read_to_string(&path).expect("our own file");
    fs::write(&path, format!("fit_limits = true\n{file}")).expect("our own file");
    fs::write(fleet.folder().join("customers.csv"), "key,rate\nann,200/day\n").expect("a file");
    let nodes = ["a", "b"].map(|name| spawn(&fleet, name, Program::Former));
    let mut nodes = Vec::from(nodes.map(Node::await_ready));
    await_connected(&nodes);
    assert_eq!(spend(&nodes[0], "ann", 30), 30);
    install(&fleet, "a", Program::This);
    let refused = nodes[0].connection().request("POST", "/v1/restart", &[], b"").text();
    assert!(refused.contains("`fit_limits = true` is the default; drop the line"), "{refused}");

    fs::write(&path, file).expect("our own file");
    for node in &nodes {
        assert_eq!(node.connection().request("POST", "/v1/reload", &[], b"").status, 200);
    }
    replace_one(&fleet, &mut nodes, 0, Program::This, Replacement::Handover);
    for node in &nodes {
        await_left(node, "ann", 170);
        assert_eq!(node.cluster()["peers"][0]["drift"], json!([]));
        let report = node.connection().get("/v1/fleet").json();
        let attention = report["attention"].as_array().expect("a list");
        let differences = ["limits", "lists", "customers", "gateways"];
        assert!(attention.iter().all(|it| differences.iter().all(|kind| it["kind"] != *kind)));
    }
    let hashes: Vec<_> = nodes.iter().map(|it| it.status()["file"]["limits_hash"].take()).collect();
    assert!(hashes[0].is_string() && hashes[0] == hashes[1], "{hashes:?}");
}

/// In a rollback, the former package asks a node of this release to restart.
#[test]
#[ignore = "needs the program of a former release: scripts/upgrade"]
fn the_commands_of_each_release_read_a_node_of_the_other() {
    let (fleet, mut nodes) = start_former(KEY_LIMITS);
    replace_one(&fleet, &mut nodes, 0, Program::This, Replacement::Handover);
    for (program, node) in [(Program::Former, &nodes[0]), (Program::This, &nodes[1])] {
        for line in ["status", "top", "why --key ann", "key peek --endpoint /login ann"] {
            let mut command = Command::new(path_of(program));
            command.env_clear().args(line.split(' ')).arg("--addr").arg(node.path("http"));
            let ended = process::finish(command);
            assert_eq!(ended.code, Some(0), "`{line}` of {program:?}: {ended:?}");
        }
    }
}

/// Starts three nodes of the former release.
#[track_caller]
fn start_former(limits: &str) -> (Fleet, Vec<Node>) {
    let names = ["a", "b", "c"];
    let fleet = Fleet::new(&names, limits);
    let nodes: Vec<_> = names.iter().map(|name| spawn(&fleet, name, Program::Former)).collect();
    let nodes: Vec<_> = nodes.into_iter().map(Node::await_ready).collect();
    await_connected(&nodes);
    (fleet, nodes)
}

#[track_caller]
fn replace_under_load(
    fleet: &Fleet,
    nodes: &mut Vec<Node>,
    programs: &[Program],
    replacement: Replacement,
) -> load::Outcome {
    let load = Load::on(nodes, CHECK_INTERVAL);
    replace(fleet, nodes, programs, replacement);
    load.stop()
}

/// Replaces the nodes one by one by each of `programs`.
#[track_caller]
fn replace(fleet: &Fleet, nodes: &mut Vec<Node>, programs: &[Program], replacement: Replacement) {
    for &program in programs {
        for index in 0..nodes.len() {
            pause(PHASE);
            assert_none_refused(nodes);
            replace_one(fleet, nodes, index, program, replacement);
        }
    }
    pause(PHASE);
    assert_none_refused(nodes);
}

#[track_caller]
fn replace_one(
    fleet: &Fleet,
    nodes: &mut Vec<Node>,
    index: usize,
    program: Program,
    replacement: Replacement,
) {
    let name = nodes[index].fixture().node().to_owned();
    if replacement == Replacement::Handover {
        install(fleet, &name, program);
        nodes[index].restart();
    } else {
        nodes.remove(index).stop();
        nodes.insert(index, spawn(fleet, &name, program).await_ready());
    }
    let running = fs::read_link(format!("/proc/{}/exe", nodes[index].id()));
    assert_eq!(running.ok(), Some(path_of(program)));
    await_connected(nodes);
}

fn spawn(fleet: &Fleet, name: &str, program: Program) -> Node {
    let fixture = fleet.fixture(name);
    let mut command = Command::new(install(fleet, name, program));
    command.env_clear().arg("--config").arg(fixture.config_path()).args(["--node", name]);
    command.current_dir(fixture.folder()).env("TMPDIR", fixture.folder());
    // A node that returns to this program finds the default folder that it had before the rollback.
    command.env(testkit::node::STATE_DIRECTORY, "");
    Node::spawn_unready(fixture, command)
}

/// Puts `program` at the path from which the node `name` starts and restarts.
fn install(fleet: &Fleet, name: &str, program: Program) -> PathBuf {
    let (new, path) = (fleet.folder().join("new"), fleet.folder().join(format!("rlnode-{name}")));
    std::os::unix::fs::symlink(path_of(program), &new).expect("a link in our own folder");
    fs::rename(new, &path).expect("a link in our own folder");
    path
}

fn path_of(program: Program) -> PathBuf {
    let path = match program {
        Program::Former => former(),
        Program::This => rlnode_path().into(),
    };
    fs::canonicalize(path).expect("the program exists")
}

#[expect(clippy::disallowed_methods, reason = "`scripts/upgrade` sets it")]
fn former() -> std::ffi::OsString {
    std::env::var_os(FORMER).expect("`scripts/upgrade` names the former program")
}

fn former_version() -> String {
    let mut command = Command::new(former());
    command.arg("--version");
    let printed = process::finish(command).stdout;
    printed.trim().strip_prefix("rlnode ").expect("a version").to_owned()
}

/// Asserts that no node refused a peer as foreign or incompatible.
#[track_caller]
fn assert_none_refused(nodes: &[Node]) {
    for node in nodes {
        let cluster = node.cluster();
        for direction in ["refused", "refused_by_peers"] {
            let refused = cluster[direction].as_object().expect("reasons");
            let is_ordinary = |reason: &String| ORDINARY.contains(&reason.as_str());
            assert!(refused.keys().all(is_ordinary), "{direction}: {refused:?}");
        }
    }
}

/// An endpoint and a key.
type KeyCheck = (&'static str, String);

#[derive(Clone, Copy, Debug, Default)]
struct KeyTally {
    decided: u64,
    allowed: u64,
}

/// One client per node. Each uses many keys lightly, and all compete for one user's logins. A frame
/// has its own connection, and yields its decided checks.
fn key_traffic(nodes: &[Node]) -> Traffic<Vec<(KeyCheck, bool)>> {
    const MAX_WAIT_US: u32 = 200_000;
    let clock = Stopwatch::start();
    let mut traffic = Traffic::new(clock);
    for socket in nodes.iter().map(Node::stream_path) {
        let mut many = (0..MANY_KEYS).cycle().map(|key| (MANY, format!("key-{key}")));
        traffic.add_client(repeat(CHECK_INTERVAL), move || {
            let login = (LOGIN, format!("user-{}", clock.elapsed_ms() / LOGIN_MS));
            let checks: Vec<_> = many.by_ref().take(MANY_PER_FRAME).chain([login]).collect();
            let requests: Vec<_> = checks.iter().map(|(path, key)| check(path, key)).collect();
            let answers = exchange(&mut dial(&socket).ok()?, &requests, Some(MAX_WAIT_US)).ok()?;
            assert!(!matches!(answers[0], Err(Refusal::Frame(_))), "{answers:?}");
            let answers = checks.iter().cloned().zip(answers);
            Some(answers.filter_map(|(check, it)| Some((check, it.ok()?.allowed))).collect())
        });
    }
    traffic
}

fn stop_and_tally(traffic: Traffic<Vec<(KeyCheck, bool)>>) -> BTreeMap<KeyCheck, KeyTally> {
    let mut tallies = BTreeMap::<_, KeyTally>::new();
    for (check, is_allowed) in traffic.stop().into_iter().flatten().flat_map(|it| it.result) {
        let tally = tallies.entry(check).or_default();
        tally.decided += 1;
        tally.allowed += u64::from(is_allowed);
    }
    tallies
}

/// Waits until `node` has counted the admitted units of every key exactly once.
#[track_caller]
fn await_counted(node: &Node, tallies: &BTreeMap<KeyCheck, KeyTally>) {
    let mut client = node.client(Listener::Stream);
    for ((endpoint, key), tally) in tallies {
        let burst = if *endpoint == LOGIN { LOGIN_BURST } else { MANY_BURST };
        let left = burst.saturating_sub(tally.allowed);
        wait_until(&format!("{left} left of `{key}`"), PATIENCE, || {
            client.decide(&check(endpoint, key).with_op(Op::Peek)).remaining == Some(left)
        });
    }
}
