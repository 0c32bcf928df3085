//! `overdraft` and `when_late` on real members whose peers are too far away for the default wait.

use std::time::Duration;

use relay::LinkProfile;
use testkit::distant::DistantCluster;
use testkit::time::PATIENCE;
use testkit::{Fleet, Node, run, wait_until};

const LIMITS: &str = r#"
[[limit]]
name = "login"
endpoint = "login"
rate = "2/h"
overdraft = 1

[[limit]]
name = "pages"
endpoint = "pages"
rate = "12/h"
overdraft = 2
when_late = "allow"

[[limit]]
name = "old"
endpoint = "old"
rate = "12/h"
overdraft = 0
"#;

fn passes(node: &Node, endpoint: &str, key: &str, cost: u64) -> bool {
    let path = format!("/v1/auth?endpoint={endpoint}&key={key}&cost={cost}");
    node.connection().get(&path).status == 200
}

fn command(node: &Node, words: &[&str]) -> testkit::Ended {
    run(&[words, &["--addr", &format!("http://{}", node.http())]].concat())
}

#[test]
fn honest_checks_pass_at_once_and_their_usage_reaches_the_peers() {
    let DistantCluster { nodes, .. } = &DistantCluster::with(150, "", LIMITS);
    for (user, node) in nodes.iter().cycle().take(30).enumerate() {
        assert!(passes(node, "login", &format!("user-{user}"), 1), "user {user}");
    }
    assert!((0..12).all(|_| passes(&nodes[0], "pages", "alice", 1)));
    assert!(nodes[0].metrics().sum("rlnode_cluster_passed_late_total", &[]) > 0);
    assert!(nodes.iter().all(|node| node.cluster()["held_total"] == 0));
    wait_until("a peer knows the usage", PATIENCE, || {
        command(&nodes[1], &["check", "pages", "alice", "--op", "peek"]).code == Some(1)
    });
}

/// Half of these requests were denied, unless the file had `fit_limits = true`.
#[test]
fn a_bare_file_passes_hasty_pages_on_five_hosts_that_are_20_ms_apart() {
    let pages_passed = |top: &str| {
        let limit = format!("[[limit]]\nname = 'api'\nrate = '100/min'\n{top}");
        // A stall of the machine must cause no partition, which ends `when_late`.
        let lines = "name = 'test'\nfailure_timeout = '3s'";
        let (fleet, relay) = Fleet::behind_relay(&["a", "b", "c", "d", "e"], lines, &limit, 1);
        let profile = LinkProfile { delay: Duration::from_millis(10), ..LinkProfile::default() };
        relay.set_all_profiles(profile);
        let nodes = fleet.start();
        let page = |(visitor, node): (usize, &Node)| {
            let path = format!("/v1/auth?endpoint=/&key=visitor-{visitor}");
            let mut connections: Vec<_> = (0..40).map(|_| node.connection()).collect();
            std::thread::scope(|scope| {
                let calls = connections.iter_mut().map(|it| scope.spawn(|| it.get(&path).status));
                let calls: Vec<_> = calls.collect();
                calls.into_iter().map(|it| it.join().unwrap()).filter(|it| *it == 200).count()
            })
        };
        nodes.iter().cycle().take(10).enumerate().map(page).sum::<usize>()
    };
    assert_eq!(pages_passed(""), 400);
    let balanced = pages_passed("overdraft = 0\n");
    testkit::process::report(&format!("without an overdraft, {balanced} of 400 requests pass"));
    assert!(balanced < 400, "the pages are not hasty");
}

#[test]
fn an_operators_override_inherits_the_overdraft() {
    let DistantCluster { nodes, .. } = &DistantCluster::with(150, "", LIMITS);
    let socket = nodes[0].stream_path().display().to_string();
    let flags = [
        "--limit",
        "login",
        "--endpoint",
        "login",
        "--rate",
        "1/h",
        "--for",
        "1h",
        "--addr",
        &socket,
    ];
    // Without an overdraft, a member would have the only unit of a third of these keys.
    for key in (0..12).map(|index| format!("bob-{index}")) {
        let ended = run(&[&["key", "override", &key][..], &flags].concat());
        assert_eq!(ended.code, Some(0), "{ended:?}");
        assert!(
            passes(&nodes[0], "login", &key, 1) && !passes(&nodes[0], "login", &key, 1),
            "{key}"
        );
    }
}

/// A key that was throttled to 20 a day got them on every host.
#[test]
fn a_key_that_an_operator_throttles_does_not_pass_late() {
    for lines in ["", "overdraft = 8\nwhen_late = 'allow'\n"] {
        let limit = format!("[[limit]]\nname = 'api'\nrate = '100/min'\n{lines}");
        let DistantCluster { nodes, .. } = &DistantCluster::with(400, "", &limit);
        let socket = nodes[0].stream_path().display().to_string();
        let line = "key override bob --limit api --rate 20/day --for 1h --addr";
        let ended = run(&Vec::from_iter(line.split(' ').chain([socket.as_str()])));
        assert_eq!(ended.code, Some(0), "{ended:?}");
        let passed_late = |key: &str, cost| {
            for _ in 0..20 {
                passes(&nodes[0], "/", key, cost);
            }
            nodes[0].metrics().sum("rlnode_cluster_passed_late_total", &[])
        };
        assert_eq!(passed_late("bob", 1), 0, "{lines}");
        assert!(passed_late("ann", 8) > 0, "{lines}");
    }
}

#[test]
fn the_status_names_the_remedy_for_a_limit_that_denies_for_share() {
    let DistantCluster { nodes, .. } = &DistantCluster::with(150, "", LIMITS);
    let status = || command(&nodes[1], &["status", "--fleet"]).stdout;
    assert!(!status().contains("overdraft"));
    assert!(!passes(&nodes[0], "old", "alice", 6));
    wait_until("the notice", PATIENCE, || {
        let text = status();
        text.contains("the limit `old` has denied") && text.contains("drop its `overdraft = 0`")
    });
}
