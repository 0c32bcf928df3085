//! Five logins stay five, whatever happens to the voters.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Barrier;
use std::time::Duration;

use rustix::process::Signal;
use testkit::fleet::await_connected;
use testkit::time::PATIENCE;
use testkit::{Fleet, Node, check, pause, wait_until};

use super::{CLUSTER, LOGIN, LOGINS, VOTERS, ask, await_voters, is_unanswered, logins};

const NAMES: [&str; 10] = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j"];
const ATTEMPTS: usize = 40;
/// A fault falls into the attack on one of this many users, who are attacked in turn.
const USERS: usize = 12;
/// A node that is killed cannot withdraw the grants of its own checks. That can hit the user whose
/// logins have just been committed, and the next one.
const USERS_IN_FLIGHT: usize = 2;

/// Like [`logins`], but it never asks again. A dead node passes none.
fn hasty_logins(socket: &Path, user: &str, count: usize) -> usize {
    let answers = ask(socket, &vec![check(LOGIN, user); count]).unwrap_or_default();
    answers.iter().filter(|answer| answer.allowed).count()
}

/// Like [`logins`], for a user whose earlier checks have met a fault. A node may have lost one with its
/// link. Until it has learned its fate, it reports each denial of that user as unanswered.
fn patient_logins(socket: &Path, user: &str, count: usize) -> usize {
    let mut passed = 0;
    wait_until("the fate of the lost checks", PATIENCE, || {
        let answers = ask(socket, &vec![check(LOGIN, user); count]).expect("the node answers");
        passed += answers.iter().filter(|answer| answer.allowed).count();
        !answers.iter().any(|answer| is_unanswered(&answer.reason))
    });
    passed
}

/// Sends 40 attempts for each of `users` to all nodes at once, and runs `fault` meanwhile. Returns
/// the passes of each user.
fn attack(
    sockets: &[PathBuf],
    users: &[String],
    log_in: fn(&Path, &str, usize) -> usize,
    fault: impl FnOnce(),
) -> Vec<usize> {
    let together = Barrier::new(sockets.len() + 1);
    std::thread::scope(|scope| {
        let attack_at = |socket| {
            together.wait();
            let attempt = |user: &String| {
                pause(Duration::from_millis(5));
                log_in(socket, user, ATTEMPTS)
            };
            users.iter().map(attempt).collect::<Vec<_>>()
        };
        let attackers: Vec<_> =
            sockets.iter().map(|socket| scope.spawn(move || attack_at(socket))).collect();
        together.wait();
        pause(Duration::from_millis(20));
        fault();
        let passed: Vec<_> = attackers.into_iter().map(|it| it.join().expect("no panic")).collect();
        (0..users.len()).map(|user| passed.iter().map(|at_node| at_node[user]).sum()).collect()
    })
}

#[test]
#[ignore = "slow: scripts/gate clusters"]
fn ten_nodes_admit_five_logins_while_their_leader_is_killed_paused_and_cut_off() {
    let (fleet, relay) = Fleet::behind_relay(&NAMES, CLUSTER, &format!("{VOTERS}{LOGINS}"), 1);
    let mut nodes = fleet.start();
    let sockets: Vec<_> = nodes.iter().map(Node::stream_path).collect();
    for fault in ["kill", "pause", "cut"] {
        let leader = await_voters(&nodes);
        assert_eq!(attack(&sockets, &[format!("before-{fault}")], logins, || ()), [5]);

        let users: Vec<_> = (0..USERS).map(|user| format!("{fault}-{user}")).collect();
        let during = attack(&sockets, &users, hasty_logins, || {
            match fault {
                "kill" => nodes[leader].signal(Signal::KILL),
                "pause" => nodes[leader].suspend(),
                _ => relay.isolate(leader),
            }
            wait_until("another leader", PATIENCE, || {
                let exact = nodes[9].status()["exact"].take();
                exact["leader"].as_str().is_some_and(|name| name != NAMES[leader])
            });
            match fault {
                "kill" => nodes[leader] = fleet.spawn(NAMES[leader]).await_ready(),
                "pause" => nodes[leader].signal(Signal::CONT),
                _ => relay.rejoin(leader),
            }
        });
        await_connected(&nodes);
        await_voters(&nodes);
        let after = attack(&sockets, &users, patient_logins, || ());
        let totals: Vec<_> =
            during.iter().zip(&after).map(|(during, after)| during + after).collect();
        assert!(totals.iter().all(|passed| *passed <= 5), "{fault}: {during:?}, then {after:?}");
        let short = totals.iter().filter(|passed| **passed < 5).count();
        assert!(short <= USERS_IN_FLIGHT, "{fault}: users lost logins: {during:?}, then {after:?}");
    }
}

#[test]
fn usage_survives_a_crash_of_all_nodes_and_each_lost_disk_but_not_all_of_them() {
    let fleet = Fleet::with(&NAMES[..3], CLUSTER, &format!("{VOTERS}{LOGINS}"));
    let lose_disk =
        |name: &str| fs::remove_dir_all(fleet.folder().join(format!("{name}.exact"))).unwrap();
    let group = |node: &Node| {
        let mut id = serde_json::Value::Null;
        wait_until("a voter's beacon", PATIENCE, || {
            id = node.status()["exact"]["group"].take();
            id.is_string()
        });
        id
    };
    let nodes = fleet.start();
    await_voters(&nodes);
    assert_eq!(logins(&nodes[0].stream_path(), "alice", 3), 3);
    let first = group(&nodes[0]);

    nodes.into_iter().for_each(Node::crash);
    let mut nodes = fleet.start();
    for (index, name) in NAMES[..3].iter().enumerate() {
        await_voters(&nodes);
        nodes.remove(index).crash();
        lose_disk(name);
        nodes.insert(index, fleet.spawn(name).await_ready());
    }
    await_voters(&nodes);
    assert_eq!((logins(&nodes[1].stream_path(), "alice", 9), group(&nodes[1])), (2, first.clone()));

    nodes.into_iter().for_each(Node::crash);
    NAMES[..3].iter().copied().for_each(lose_disk);
    let nodes = fleet.start();
    await_voters(&nodes);
    assert_eq!(logins(&nodes[2].stream_path(), "alice", 9), 5);
    assert_ne!(group(&nodes[2]), first);
    assert!(nodes[2].log().wait_for("fresh budgets", PATIENCE), "{}", nodes[2].log().text());
}
