//! A file that says nothing about storage keeps usage and bans, and its folder never prevents a start.

use std::fs::{self, File};
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::Path;
use std::sync::Arc;

use rustix::process::Signal;
use testkit::fleet::await_connected;
use testkit::node::STATE_DIRECTORY;
use testkit::process::{finish, rlnode_in, skip};
use testkit::time::PATIENCE;
use testkit::{Config, Ended, Fixture, Fleet, Listener, Node, check, run, wait_until};

use super::storage::{await_saved, copy_folder, debit_each, files, left_of_each, limits, operate};

/// The folder of a standalone node, beside its file.
const FOLDER: &str = "cluster.n1.usage";

fn bare() -> Arc<Fixture> {
    Fixture::new(&Config::new(&limits()))
}

/// An empty `state_directory` counts as none.
fn spawn(fixture: &Arc<Fixture>, state_directory: &str) -> Node {
    let mut command = fixture.command();
    command.env(STATE_DIRECTORY, state_directory);
    Node::spawn_unready(Arc::clone(fixture), command)
}

fn start(fixture: &Arc<Fixture>) -> Node {
    spawn(fixture, "").await_ready()
}

fn status(node: &Node, flags: &[&str]) -> String {
    run(&[&["status", "--addr", &node.http_path().to_string_lossy()], flags].concat()).stdout
}

#[track_caller]
fn await_error(node: &Node, words: &str) {
    wait_until(words, PATIENCE, || node.status()["storage"]["error"].to_string().contains(words));
}

#[track_caller]
fn assert_stores_without_a_problem(node: &Node) {
    await_saved(node);
    let storage = node.status()["storage"].take();
    assert!(storage["failures"] == 0 && storage["damaged_files"] == 0, "{storage}");
}

fn kept_files(folder: &Path) -> usize {
    files(folder).iter().filter(|file| file.extension().is_some_and(|it| it == "kept")).count()
}

#[test]
fn usage_and_bans_stay_in_a_private_folder_that_git_ignores() {
    for (state_directory, folder) in [("", FOLDER), ("first:second", "first/usage")] {
        let fixture = bare();
        let node = spawn(&fixture, state_directory).await_ready();
        operate(&node, &["ban", "mallory"]);
        debit_each(&node, 4_000);
        node.stop();
        let node = spawn(&fixture, state_directory).await_ready();
        assert_eq!(left_of_each(&node), [6_000; 6]);
        assert!(operate(&node, &["bans"]).contains("mallory"));
        let folder = fixture.folder().join(folder);
        assert_eq!(folder.metadata().unwrap().permissions().mode() & 0o777, 0o700);
        assert_eq!(fs::read_to_string(folder.join(".gitignore")).unwrap(), "*\n");
    }
}

#[test]
fn storage_false_and_a_node_without_a_file_store_nothing() {
    let off = Fixture::new(&Config::new(&limits()).top("storage = false"));
    for node in [off.start(), Fixture::start_with_limit("1/day", &[])] {
        assert!(node.status()["storage"].is_null());
        assert!(!files(node.fixture().folder()).iter().any(|it| it.is_dir()));
    }
}

#[test]
fn a_restart_turns_storage_on_and_off_without_losing_usage() {
    let on = Config::new(&limits());
    let off = on.clone().top("storage = false");
    let fixture = Fixture::new(&off);
    let mut node = start(&fixture);
    for config in [&on, &off, &on] {
        debit_each(&node, 1_000);
        fs::write(fixture.config_path(), config.text()).unwrap();
        node.restart();
    }
    assert_stores_without_a_problem(&node);
    node.end(Signal::KILL);
    assert_eq!(left_of_each(&start(&fixture)), [7_000; 6]);
}

#[test]
fn a_folder_that_cannot_be_made_prevents_neither_a_start_nor_a_restart() {
    let fixture = Fixture::new(&Config::new(&limits()).top("storage = false"));
    let folder = fixture.folder().join(FOLDER);
    fs::write(&folder, "in the way").unwrap();
    let mut node = start(&fixture);
    debit_each(&node, 4_000);
    fs::write(fixture.config_path(), Config::new(&limits()).text()).unwrap();
    node.restart();
    assert_eq!(left_of_each(&node), [6_000; 6]);
    await_error(&node, "usage cannot be stored");
    node.end(Signal::KILL);

    let node = start(&fixture);
    debit_each(&node, 1_000);
    assert!(status(&node, &[]).contains("** usage cannot be stored"));
    assert!(status(&node, &["--fleet"]).contains("a crash would lose usage"));
    fs::remove_file(&folder).unwrap();
    await_saved(&node);
    node.crash();
    assert_eq!(left_of_each(&start(&fixture)), [9_000; 6]);
}

#[test]
fn a_second_node_with_the_same_folder_starts_and_leaves_it_to_the_first() {
    let (owner, other) = (bare(), bare());
    let state_directory = owner.folder().to_str().unwrap();
    let first = spawn(&owner, state_directory).await_ready();
    debit_each(&first, 4_000);
    let second = spawn(&other, state_directory).await_ready();
    assert_eq!(left_of_each(&second), [10_000; 6]);
    await_error(&second, "another process uses it");
    first.stop();
    await_error(&second, "usage that the node has not loaded");
    assert_eq!(left_of_each(&spawn(&owner, state_directory).await_ready()), [6_000; 6]);
}

/// A node that stops frees its ports before its folder.
#[test]
fn a_start_waits_for_a_folder_that_is_about_to_be_free() {
    let fixture = bare();
    let node = start(&fixture);
    debit_each(&node, 4_000);
    node.stop();
    let lock = File::open(fixture.folder().join(FOLDER)).unwrap();
    lock.lock().unwrap();
    let node = spawn(&fixture, "");
    wait_until("the socket", PATIENCE, || fixture.socket_path().exists());
    testkit::pause(std::time::Duration::from_millis(200));
    lock.unlock().unwrap();
    assert_eq!(left_of_each(&node.await_ready()), [6_000; 6]);
}

#[test]
fn another_user_cannot_plant_a_folder_in_a_public_one() {
    if !rustix::process::geteuid().is_root() {
        return skip("only root can give a folder to another user");
    }
    let fixture = bare();
    let node = start(&fixture);
    operate(&node, &["ban", "alice"]);
    node.stop();
    chown(fixture.folder().join(FOLDER), Some(65_534), None).unwrap();
    fs::set_permissions(fixture.folder(), PermissionsExt::from_mode(0o1777)).unwrap();
    let node = start(&fixture);
    await_error(&node, "it belongs to another user");
    assert!(!operate(&node, &["bans"]).contains("alice"));
}

/// A node of `fleet` that runs without `[cluster]`, and the text of its file with that table.
fn start_standalone(fleet: &Fleet) -> (Node, Vec<u8>) {
    let fixture = fleet.fixture("a");
    let of_member = fs::read(fixture.config_path()).expect("file I/O");
    let standalone = Config::new(&limits()).listen("unix = 'a.sock'");
    fs::write(fixture.config_path(), standalone.text()).expect("file I/O");
    (start(&fixture), of_member)
}

/// Runs `rlnode` in the folder of `fleet`, like its node without a state directory.
fn beside(fleet: &Fleet, words: &str) -> Ended {
    let mut command = rlnode_in(fleet.folder(), &Vec::from_iter(words.split(' ')));
    command.env(STATE_DIRECTORY, "");
    finish(command)
}

#[test]
fn a_standalone_node_becomes_a_member_with_its_usage() {
    for (is_handover, used) in [(false, 0), (false, 1), (true, 0), (true, 1)] {
        let fleet = Fleet::new(&["a"], &limits());
        let (fixture, (mut node, of_member)) = (fleet.fixture("a"), start_standalone(&fleet));
        if used > 0 {
            debit_each(&node, used);
        }
        await_saved(&node);
        fs::write(fixture.config_path(), of_member).unwrap();
        if used > 0 {
            for refused in [beside(&fleet, "validate --node a"), node.try_restart()] {
                assert!(
                    refused.code == Some(1) && refused.stderr.contains("cert init"),
                    "{refused:?}"
                );
            }
            let init = beside(&fleet, "cert init --force --node a");
            assert!(init.stdout.contains("keeps its usage"), "{init:?}");
            fleet.run_cert(&["cert", "issue", "--force", "--node", "a"]);
        }
        if is_handover {
            node.restart();
        } else {
            node.crash();
            node = start(&fixture);
        }
        debit_each(&node, 4_000);
        assert_stores_without_a_problem(&node);
        node.end(Signal::TERM);

        let node = start(&fixture);
        assert_eq!(left_of_each(&node), [6_000 - used; 6]);
        assert_eq!(kept_files(&fleet.folder().join("cluster.a.usage")), 0);
    }
}

#[test]
fn a_member_that_starts_with_another_secret_serves_and_leaves_the_standalone_usage() {
    let fleet = Fleet::new(&["a"], &limits());
    let (fixture, (node, of_member)) = (fleet.fixture("a"), start_standalone(&fleet));
    debit_each(&node, 4_000);
    node.stop();
    fs::write(fixture.config_path(), of_member).unwrap();
    let node = start(&fixture);
    debit_each(&node, 1);
    await_error(&node, "cert init");
    node.end(Signal::TERM);

    assert_eq!(beside(&fleet, "cert init --force --node a").code, Some(0));
    fleet.run_cert(&["cert", "issue", "--force", "--node", "a"]);
    // The node may get another name in the same step.
    let [own, former] = ["a", "old"].map(|it| fleet.folder().join(format!("cluster.{it}.usage")));
    fs::rename(own, former).unwrap();
    assert_eq!(left_of_each(&start(&fixture)), [6_000; 6]);
}

#[test]
fn a_standalone_node_finds_its_folder_under_a_new_name_and_beside_a_new_state_directory() {
    let fixture = bare();
    let node = start(&fixture);
    debit_each(&node, 4_000);
    node.stop();
    fs::rename(fixture.folder().join(FOLDER), fixture.folder().join("cluster.old.usage")).unwrap();
    assert_eq!(left_of_each(&start(&fixture)), [6_000; 6]);

    let node = spawn(&fixture, "rlnode").await_ready();
    debit_each(&node, 1_000);
    node.stop();
    assert_eq!(left_of_each(&spawn(&fixture, "agent:rlnode").await_ready()), [9_000; 6]);
}

/// A stop and start lifted all bans. A restart kept those of masks, which no longer matched anybody.
#[test]
fn a_node_that_gains_or_loses_its_cluster_keeps_its_bans() {
    for (is_member, is_handover) in [(false, false), (false, true), (true, false)] {
        let fleet = Fleet::new(&["a"], &limits());
        let fixture = fleet.fixture("a");
        let of_member = fs::read_to_string(fixture.config_path()).unwrap();
        let standalone = Config::new(&limits()).listen("unix = 'a.sock'").text();
        let [before, after] =
            if is_member { [of_member, standalone] } else { [standalone, of_member] };
        fs::write(fixture.config_path(), before).unwrap();
        let mut node = start(&fixture);
        let long = "k".repeat(2_000);
        let banned = ["mallory", "an-api-key-0123456789", &long];
        let forgiven = ["forgiven", "a-forgiven-api-key"];
        for key in banned.iter().chain(&forgiven) {
            operate(&node, &["ban", key]);
        }
        operate(&node, &["ban", "--ip", "192.0.2.0/24"]);
        await_saved(&node);
        for key in forgiven {
            operate(&node, &["unban", key]);
        }
        await_saved(&node);
        let kept = operate(&node, &["bans"]);
        assert_eq!([kept.lines().count(), kept.matches("masked-").count()], [4, 2], "{kept}");
        let is_banned = |node: &Node, key: &str| {
            node.client(Listener::Stream).decide(&check("/", key)).reason == "banned"
        };

        fs::write(fixture.config_path(), after).unwrap();
        if is_handover {
            node.restart();
        } else {
            node.crash();
            node = start(&fixture);
        }
        assert_eq!(operate(&node, &["bans"]), kept);
        await_saved(&node);
        node.end(Signal::TERM);
        let node = start(&fixture);
        assert_eq!(operate(&node, &["bans"]), kept);
        assert!(forgiven.iter().all(|key| !is_banned(&node, key)));
        assert!(banned.iter().all(|key| is_banned(&node, key)));
        let mask = kept.split_whitespace().find(|it| it.starts_with("masked-")).unwrap();
        operate(&node, &["unban", mask]);
        assert_eq!(banned.iter().filter(|key| is_banned(&node, key)).count(), 2);
        for key in banned {
            run(&["key", "unban", key, "--addr", &node.http_path().to_string_lossy()]);
        }
        assert_eq!(operate(&node, &["bans"]), "192.0.2.0/24 until it is ended\n");
    }
}

#[test]
fn clones_of_a_member_join_and_count_its_usage_once() {
    let fleet = Fleet::new(&["a", "b", "c"], &limits());
    let spawn = |name| spawn(&fleet.fixture(name), name);
    let nodes = ["a", "b", "c"].map(spawn).map(Node::await_ready);
    await_connected(&nodes);
    let [a, b, c] = nodes;
    debit_each(&a, 4_000);
    wait_until("the usage on `b`", PATIENCE, || left_of_each(&b) == [6_000; 6]);
    await_saved(&a);
    c.stop();
    fs::remove_dir_all(fleet.folder().join("c")).unwrap();
    copy_folder(&fleet.folder().join("a"), &fleet.folder().join("c"));
    debit_each(&a, 1_000);
    let nodes = [a, b, spawn("c").await_ready()];
    await_connected(&nodes);
    for node in &nodes {
        wait_until("the same usage", PATIENCE, || left_of_each(node) == [5_000; 6]);
    }
    assert_stores_without_a_problem(&nodes[2]);
}

#[test]
#[cfg(feature = "lab")]
fn the_nodes_of_a_load_test_leave_nothing_behind() {
    let fixture = Fixture::new(&Config::of_rate("100/h"));
    let mut command =
        rlnode_in(fixture.folder(), &["bench", "--config", "cluster.toml", "--duration", "1s"]);
    command.env(STATE_DIRECTORY, fixture.folder());
    let ended = finish(command);
    // The nodes must have run. The verdict does not matter, and a stall makes it inconclusive.
    assert!(ended.stdout.contains("on 3 local nodes"), "{ended:?}");
    assert_eq!(files(fixture.folder()), [fixture.config_path()]);
}
