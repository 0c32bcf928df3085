//! `overdraft` and `when_late` on real members whose peers are too far away for the default wait.

use testkit::distant::DistantCluster;
use testkit::time::PATIENCE;
use testkit::{Node, run, wait_until};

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

#[test]
fn the_status_names_the_remedy_for_a_limit_that_denies_for_share() {
    let DistantCluster { nodes, .. } = &DistantCluster::with(150, "", LIMITS);
    let status = || command(&nodes[1], &["status", "--fleet"]).stdout;
    assert!(!status().contains("overdraft"));
    assert!(!passes(&nodes[0], "old", "alice", 6));
    wait_until("the notice", PATIENCE, || {
        let text = status();
        text.contains("the limit `old` has denied") && text.contains("give it an `overdraft`")
    });
}
