//! Usage, bans and key overrides survive stops, crashes and moves, and no disk fault stops a node.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use limiter::Op;
use rustix::process::{Pid, Resource, Rlimit, prlimit};
use testkit::algorithm::Algorithm;
use testkit::fleet::{await_connected, left};
use testkit::process::{rlnode_path, skip};
use testkit::time::{PATIENCE, unix_ms};
use testkit::{Config, Fixture, Fleet, Listener, Node, check, run, wait_until};

pub(crate) const STORAGE: &str = "[storage]\ndir = \"usage-{node}\"\n";

/// 10,000 units a year for each algorithm. No unit refills during a test.
pub(crate) fn limits() -> String {
    Algorithm::key_of_each(10_000, "365d")
}

fn config() -> Config {
    Config::new(&format!("{STORAGE}{}", limits()))
}

/// Debits `units` for each algorithm.
pub(crate) fn debit_each(node: &Node, units: u64) {
    let mut client = node.client(Listener::Stream);
    for algorithm in Algorithm::ALL {
        client.decide(&check("GET /", algorithm.name()).with_cost(units).with_op(Op::Debit));
    }
}

pub(crate) fn left_of_each(node: &Node) -> [u64; 6] {
    Algorithm::ALL.map(|algorithm| left(node, algorithm.name()))
}

/// Waits for a whole step of the journal that begins after this call.
#[track_caller]
pub(crate) fn await_saved(node: &Node) {
    let mut since_ms = unix_ms();
    for _ in 0..2 {
        let saved_ms = || node.status()["storage"]["saved_at_ms"].as_u64().expect("a time");
        wait_until("a step of the journal", PATIENCE, || saved_ms() > since_ms);
        since_ms = saved_ms();
    }
}

#[track_caller]
pub(crate) fn operate(node: &Node, words: &[&str]) -> String {
    let ended = run(&[&["key"], words, &["--addr", &node.http_path().to_string_lossy()]].concat());
    assert_eq!(ended.code, Some(0), "{ended:?}");
    ended.stdout
}

pub(crate) fn files(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).expect("a folder");
    let mut files: Vec<_> = entries.map(|entry| entry.expect("an entry").path()).collect();
    files.sort();
    files
}

pub(crate) fn copy_folder(from: &Path, to: &Path) {
    let copied = Command::new("cp").arg("-a").args([from, to]).status().expect("cp");
    assert!(copied.success());
}

#[test]
fn usage_and_commands_survive_a_stop_a_crash_and_a_move() {
    let fixture = Fixture::new(&config());
    let node = fixture.start();
    operate(&node, &["ban", "mallory"]);
    operate(&node, &["override", "bob", "--limit", "per-key", "--rate", "50/30d"]);
    node.client(Listener::Stream).decide(&check("GET /", "bob").with_cost(20));
    debit_each(&node, 4_000);
    node.stop();

    let node = fixture.start();
    assert_eq!(left_of_each(&node), [6_000; 6]);
    debit_each(&node, 1_000);
    await_saved(&node);
    node.crash();

    let (elsewhere, dir) = (Fixture::new(&config()), fixture.folder().join("usage-n1"));
    copy_folder(&dir, elsewhere.folder());
    for node in [fixture.start(), elsewhere.start()] {
        assert_eq!((left_of_each(&node), left(&node, "bob")), ([5_000; 6], 30));
        assert!(!node.client(Listener::Stream).decide(&check("GET /", "mallory")).allowed);
    }
    let mode = |path: &Path| fs::metadata(path).expect("a file").permissions().mode() & 0o777;
    assert_eq!((mode(&dir), mode(&files(&dir)[0])), (0o700, 0o600));
}

#[test]
fn a_calendar_month_survives_a_stop() {
    let limit = "[[limit]]\nname = \"m\"\nalgorithm = \"fixed-window\"\nlimit = \"10000 per calendar-month\"\n";
    let fixture = Fixture::new(&Config::new(&format!("{STORAGE}{limit}")));
    let node = fixture.start();
    let answer = node.client(Listener::Stream).decide(&check("GET /", "alice").with_cost(4_000));
    node.stop();
    let is_ending = answer.reset_after_ms.is_some_and(|ms| ms < 60_000);
    assert!(left(&fixture.start(), "alice") == 6_000 || is_ending);
}

#[test]
#[ignore = "slow: scripts/gate clusters"]
fn three_nodes_killed_at_once_continue_with_their_usage() {
    kill_all_and_start_in(&[[0, 1, 2], [2, 1, 0]]);
}

#[test]
#[ignore = "takes half a minute: scripts/long variants"]
fn three_nodes_killed_at_once_continue_in_every_order() {
    kill_all_and_start_in(&[[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]]);
}

fn kill_all_and_start_in(orders: &[[usize; 3]]) {
    let names = ["a", "b", "c"];
    let fleet = Fleet::new(&names, &format!("{STORAGE}{}", limits()));
    let mut nodes = fleet.start();
    operate(&nodes[0], &["ban", "mallory"]);
    debit_each(&nodes[0], 4_000);
    let mut want = 6_000;
    for order in orders {
        debit_each(&nodes[order[2]], 100);
        want -= 100;
        for node in &nodes {
            wait_until("the usage on every node", PATIENCE, || left_of_each(node) == [want; 6]);
        }
        std::thread::scope(|scope| {
            nodes.iter().for_each(|it| drop(scope.spawn(|| await_saved(it))));
        });
        nodes.drain(..).for_each(Node::crash);
        // The first two form a cluster without the third.
        let first = [order[0], order[1]].map(|index| fleet.spawn(names[index]));
        nodes.extend(first.map(Node::await_ready));
        nodes.push(fleet.spawn(names[order[2]]).await_ready());
        await_connected(&nodes);
        for node in &nodes {
            assert_eq!(left_of_each(node), [want; 6], "{order:?}");
            assert!(operate(node, &["bans"]).contains("mallory"));
        }
    }
}

#[test]
fn the_last_node_to_stop_brings_its_usage_and_a_running_cluster_keeps_its_resets() {
    let fleet = Fleet::new(&["a", "b"], &format!("{STORAGE}{}", limits()));
    let [a, b] = fleet.start().try_into().expect("two nodes");
    debit_each(&a, 1_000);
    a.stop();
    debit_each(&b, 3_000);
    b.stop();
    let a = fleet.spawn("a").await_ready();
    let nodes = [a, fleet.spawn("b").await_ready()];
    await_connected(&nodes);
    assert_eq!(nodes.each_ref().map(left_of_each), [[6_000; 6]; 2]);

    let [a, b] = nodes;
    b.stop();
    Algorithm::ALL.iter().for_each(|algorithm| drop(operate(&a, &["reset", algorithm.name()])));
    let nodes = [a, fleet.spawn("b").await_ready()];
    await_connected(&nodes);
    assert_eq!(nodes.each_ref().map(left_of_each), [[10_000; 6]; 2]);
}

#[test]
fn a_second_node_on_the_same_folder_does_not_start() {
    let node = Node::start(&config());
    let dir = node.fixture().folder().join("usage-n1");
    let second = Config::new(&format!("[storage]\ndir = {dir:?}\n{}", limits()));
    let ended = Fixture::new(&second).start_failing();
    assert_eq!(ended.code, Some(1));
    assert!(ended.stderr.contains("another process uses the storage folder"), "{ended:?}");
}

#[test]
fn a_damaged_file_is_reported_and_kept() {
    let fixture = Fixture::new(&config());
    let node = fixture.start();
    debit_each(&node, 4_000);
    node.stop();
    let file = files(&fixture.folder().join("usage-n1")).remove(0);
    let bytes = [&b"damaged"[..], &fs::read(&file).expect("a file")].concat();
    fs::write(&file, &bytes).expect("a file");

    let node = fixture.start();
    assert_eq!(left_of_each(&node), [6_000; 6]);
    assert_eq!(node.log().count("has 7 bytes that are damaged"), 1);
    assert_eq!(node.metrics().sum("rlnode_storage_damaged_files_total", &[]), 1);
    await_saved(&node);
    assert_eq!(fs::read(file.with_extension("kept")).expect("a file"), bytes);
    node.crash();
    assert_eq!(left_of_each(&fixture.start()), [6_000; 6]);
}

#[test]
fn a_full_disk_is_reported_and_loses_nothing_once_there_is_room() {
    let fixture = Fixture::new(&config());
    let node = fixture.start();
    await_saved(&node);
    let limit_files = |current| {
        let id = Pid::from_raw(node.id().cast_signed());
        prlimit(id, Resource::Fsize, Rlimit { current, maximum: None }).expect("our process");
    };
    // A part of the next frame fits.
    limit_files(Some(120));
    debit_each(&node, 3_000);
    let failures = || node.metrics().sum("rlnode_storage_failures_total", &[]);
    wait_until("two failures", PATIENCE, || failures() >= 2);
    debit_each(&node, 1_000);
    assert_eq!(node.log().count("usage cannot be stored"), 1);
    let status = run(&["status", "--addr", &node.http_path().to_string_lossy()]).stdout;
    assert!(
        status.contains("** usage cannot be stored") && status.contains("make room"),
        "{status}"
    );

    limit_files(None);
    await_saved(&node);
    assert!(node.log().wait_for("usage is stored again", PATIENCE));
    node.crash();
    let node = fixture.start();
    assert_eq!(left_of_each(&node), [6_000; 6]);
    assert_eq!(node.status()["storage"]["damaged_files"], 0);
}

#[test]
fn files_without_permission_are_reported_until_they_are_moved_away() {
    if !rustix::process::geteuid().is_root() {
        return skip("only root can run the node as another user");
    }
    let fixture = Fixture::new(&config());
    let node = fixture.start();
    debit_each(&node, 4_000);
    node.stop();
    let dir = fixture.folder().join("usage-n1");
    let before: Vec<_> = files(&dir).iter().map(|file| fs::read(file).expect("a file")).collect();

    let open_up = |path: &Path| fs::set_permissions(path, PermissionsExt::from_mode(0o777));
    open_up(fixture.folder()).expect("our folder");
    let mut command = Command::new("setpriv");
    command.args([
        "--reuid=65534",
        "--regid=65534",
        "--clear-groups",
        rlnode_path(),
        "--node",
        "n1",
    ]);
    command.current_dir(fixture.folder());
    let node = Node::spawn(fixture.clone(), command);
    assert!(node.log().wait_for("let the node's user read and write it", PATIENCE));
    debit_each(&node, 10);
    open_up(&dir).expect("our folder");
    let failures = || node.metrics().sum("rlnode_storage_failures_total", &[]);
    let so_far = failures();
    wait_until("two more attempts", PATIENCE, || failures() >= so_far + 2);
    let after: Vec<_> = files(&dir).iter().map(|file| fs::read(file).expect("a file")).collect();
    assert_eq!(after, before);
    files(&dir).iter().for_each(|file| fs::remove_file(file).expect("our file"));
    await_saved(&node);
    node.stop();
    assert_eq!(left_of_each(&fixture.start()), [9_990; 6]);
}

#[test]
fn usage_in_a_folder_of_another_owner_returns_after_a_chown() {
    if !rustix::process::geteuid().is_root() {
        return skip("only root can act as another user");
    }
    let fixture = Fixture::new(&config());
    let node = fixture.start();
    debit_each(&node, 4_000);
    node.stop();
    let chown = |owner: &str, path: &Path| {
        assert!(Command::new("chown").args(["-R", owner]).arg(path).status().unwrap().success());
    };
    let start = || {
        let mut command = Command::new("setpriv");
        command.args(["--reuid=65534", "--regid=65534", "--clear-groups", rlnode_path()]);
        command.args(fixture.command().get_args());
        Node::spawn(std::sync::Arc::clone(&fixture), command)
    };
    let await_error = |node: &Node, words: &str| {
        let error = || node.status()["storage"]["error"].to_string();
        wait_until(words, PATIENCE, || error().contains(words));
    };
    let dir = fixture.folder().join(format!("usage-{}", fixture.node()));
    chown("65534", fixture.folder());
    files(&dir).iter().for_each(|file| chown("0", file));
    let node = start();
    await_error(&node, "let the node's user read and write it");
    chown("65534", &dir);
    await_error(&node, "stop and start the node to load that");
    node.stop();

    let node = start();
    assert_eq!(left_of_each(&node), [6_000; 6]);
    await_saved(&node);
    chown("0", &dir);
    await_error(&node, "let the node's user read and write it");
}

/// The copy has the identity of the folder, but usage of its own.
#[test]
fn a_copy_that_has_gone_its_own_way_is_left_for_the_next_start() {
    let fixture = Fixture::new(&config());
    let shell = |script: &str| {
        let ran = Command::new("sh").args(["-ec", script]).current_dir(fixture.folder()).status();
        assert!(ran.unwrap().success(), "{script}");
    };
    let serve = |cost| {
        let node = fixture.start();
        debit_each(&node, cost);
        node.stop();
    };
    serve(1_000);
    shell("cp -a usage-n1 stale");
    serve(8_000);
    shell("mv usage-n1 volume; mv stale usage-n1");
    let mut node = fixture.start();
    await_saved(&node);
    node.suspend();
    shell("mv usage-n1 hidden; mv volume usage-n1");
    node.signal(rustix::process::Signal::CONT);
    assert!(node.log().wait_for("usage that the node has not loaded", PATIENCE));
    let ended = node.try_restart();
    assert!(ended.code == Some(1) && ended.stderr.contains("stop and start"), "{ended:?}");
    node.stop();
    assert_eq!(left_of_each(&fixture.start()), [1_000; 6]);
}
