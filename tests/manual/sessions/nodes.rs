//! The nodes and the traffic that several set-ups need.

use limiter::Request;
use testkit::{Fleet, Listener, Node};

use super::terminal::Terminal;

pub(super) const THREE: [&str; 3] = ["edge-1", "edge-2", "edge-3"];
pub(super) const FIVE: [&str; 5] = ["edge-1", "edge-2", "edge-3", "edge-4", "edge-5"];

/// The limit that most pages assume.
pub(super) const PER_KEY: &str = "[[limit]]\nname = \"per-key\"\nrate = \"100/min\"\n";
pub(super) const LOGIN: &str = r#"[[limit]]
name = "login"
endpoint = "POST /login"
rate = "5/15m"
overdraft = 1
"#;

/// Prepares a cluster in which a stall of the machine causes no partition.
pub(super) fn fleet(cluster: &str, names: &[&str], tables: &str) -> Fleet {
    Fleet::with(names, &format!("name = \"{cluster}\"\nfailure_timeout = \"2s\""), tables)
}

/// Opens a terminal beside the file that `rlnode init` writes for these hosts. No node runs it.
pub(super) fn initialised(names: &[&str]) -> Terminal {
    let terminal = Terminal::without_node();
    terminal.prepare(&format!("rlnode init --limit 100/min --peer {}", names.join(",")));
    terminal
}

/// Kills the last of `nodes`.
pub(super) fn crash_last(nodes: &mut Vec<Node>) {
    nodes.pop().expect("a cluster has nodes").crash();
}

/// Sends `request` repeatedly, and asserts how often it is first allowed and then denied.
#[track_caller]
pub(super) fn send(node: &Node, request: &Request<'_>, allowed: usize, denied: usize) {
    let mut client = node.client(Listener::Stream).patient();
    for index in 0..allowed + denied {
        let answer = client.decide(request);
        assert_eq!(answer.allowed, index < allowed, "check {index}: {answer:?}");
    }
}
