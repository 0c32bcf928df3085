//! Three nodes that are far apart, and the clients that they must not deny.

use std::time::Duration;

use relay::{LinkProfile, Relay};
use serde_json::{Value, json};

use crate::fleet::{STEADY_CLUSTER, await_cluster};
use crate::stall::{FIRST_CALL_MARGIN, repeat_after_stall};
use crate::{Fleet, Listener, Node, check};

/// They are balanced, so that their checks need the peers.
const LIMITS: &str = r#"
[[limit]]
name = "burst"
endpoint = "burst"
rate = "100/h"
overdraft = 0

[[limit]]
name = "login"
endpoint = "login"
rate = "5/15m"
overdraft = 0

[[limit]]
name = "tokens"
endpoint = "tokens"
rate = "10000/h"
overdraft = 0
"#;

/// The nodes, and the relay that delays their traffic.
#[derive(Debug)]
pub struct DistantCluster {
    pub nodes: Vec<Node>,
    _relay: Relay,
}

impl DistantCluster {
    /// Starts the nodes, and waits until each has measured its peers.
    #[track_caller]
    pub fn start(round_trip_ms: u64) -> Self {
        Self::with(round_trip_ms, "", LIMITS)
    }

    /// Like [`Self::start`], with further lines in `[listen]` and with other limits.
    #[track_caller]
    pub fn with(round_trip_ms: u64, listen: &str, limits: &str) -> Self {
        let limits =
            format!("{limits}\n[[limit]]\nname = \"ping\"\nendpoint = \"ping\"\nrate = \"99/s\"");
        let (fleet, relay) = Fleet::behind_relay(&["a", "b", "c"], STEADY_CLUSTER, &limits, 1);
        let path = fleet.folder().join("cluster.toml");
        let text = std::fs::read_to_string(&path).expect("the file of the fleet");
        let text = text.replacen("[listen]", &format!("[listen]\n{listen}"), 1);
        std::fs::write(path, text).expect("the file is written");
        let delay = Duration::from_millis(round_trip_ms) / 2;
        relay.set_all_profiles(LinkProfile { delay, ..LinkProfile::default() });
        let nodes = fleet.start();
        for node in &nodes {
            node.client(Listener::Stream).decide(&check("ping", node.fixture().node()));
        }
        for node in &nodes {
            await_cluster(node, "has measured its peers", |cluster| {
                let mut peers = cluster["peers"].as_array().expect("peers").iter();
                peers.all(|peer| !peer["rtt_us"].is_null())
            });
        }
        Self { nodes, _relay: relay }
    }

    /// Asserts that three clients within their limits are admitted. `send` sends checks to a node
    /// at once, and returns how many passed, or `None` after a time-out.
    pub fn assert_admits_honest_clients(
        &self,
        name: &str,
        send: impl Fn(&Node, &[Value]) -> Option<usize>,
    ) {
        let admits = |what: &str, nodes: &[usize], checks_of: &dyn Fn(&str) -> Vec<Value>| {
            repeat_after_stall(what, FIRST_CALL_MARGIN, |attempt| {
                let checks = checks_of(&format!("{name}-{attempt}"));
                for &at in nodes {
                    assert_eq!(send(&self.nodes[at], &checks)?, checks.len(), "{name}: {what}");
                }
                Some(())
            });
        };
        admits("a first cost of 4,000 of 10,000", &[0], &|key| vec![large_check(key)]);
        let burst = |key: &str| vec![json!({"endpoint": "burst", "key": key}); 50];
        admits("a burst of 50 of 100", &[1], &burst);
        let login = |key: &str| vec![json!({"endpoint": "login", "key": key})];
        admits("five logins at the nodes in turn", &[0, 1, 2, 0, 1], &login);
    }
}

/// A check that exceeds one node's share of an idle key, and so needs the peers.
pub fn large_check(key: &str) -> Value {
    json!({"endpoint": "tokens", "key": key, "costs": {"requests": 4_000}})
}
