//! Gives a member that has just started its part of the clients on TCP.
//!
//! Clients keep their connections, so the member that a rollout restarts last would have none. The
//! others therefore ask some of theirs to reconnect. A client chooses its next member by itself, so
//! this takes several rounds.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::query::{Query, ask};
use crate::node::labels::ListenerKind;
use crate::node::{Node, NodeReadiness};

/// The pause between two rounds, in which the clients arrive at their new members.
const ROUND_PAUSE: Duration = Duration::from_secs(2);
/// A member asks for clients until this age, by which DNS should have published it. Clients that
/// still avoid it cannot reach it, or prefer another entry of their list.
const NEW_FOR_NS: u64 = 120_000_000_000;
/// Each moved client costs a handshake, so a member sends away 50 a second at most.
const GOAWAY_GAP: Duration = Duration::from_millis(20);
/// The counts are outdated after this many.
const ROUND_GOAWAYS_MAX: u64 = 100;
/// A difference of so few connections is not worth a handshake.
const DIFFERENCE_MIN: u64 = 4;

/// The reply of a member that wants clients.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Vacancy {
    connections: u64,
}

impl Vacancy {
    pub(super) fn of(node: &Node) -> Option<Self> {
        let wants_clients = node.uptime_ns() < NEW_FOR_NS
            && node.readiness() == NodeReadiness::Ready
            && node.addresses().iter().any(|it| it.listener == ListenerKind::Tcp);
        wants_clients.then(|| Self { connections: connections(node) })
    }
}

/// Runs rounds until it is dropped.
pub(crate) async fn run(node: &Node) {
    loop {
        tokio::time::sleep(ROUND_PAUSE).await;
        if connections(node) < DIFFERENCE_MIN {
            continue;
        }
        let replies = ask::<Vacancy>(node, &Query::Vacancy).await;
        let counts = replies.into_iter().filter_map(|(_, reply)| Some(reply.ok()?.connections));
        let Some(fewest) = counts.min() else { continue };
        for _ in 0..surplus(connections(node), fewest) {
            node.goaways().notify_one();
            tokio::time::sleep(GOAWAY_GAP).await;
        }
    }
}

fn connections(node: &Node) -> u64 {
    node.counters().connections_open(ListenerKind::Tcp)
}

/// How many of its `own` connections a member ends if a new peer has only `fewest`.
fn surplus(own: u64, fewest: u64) -> u64 {
    let difference = own.saturating_sub(fewest);
    let is_uneven = difference >= DIFFERENCE_MIN.max(own / 8);
    if is_uneven { (difference / 2).min(ROUND_GOAWAYS_MAX) } else { 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_clear_surplus_moves_and_a_round_is_bounded() {
        assert_eq!(surplus(3, 0), 0);
        assert_eq!(surplus(200, 180), 0);
        assert_eq!(surplus(100, 200), 0);
        assert_eq!(surplus(200, 100), 50);
        assert_eq!(surplus(10_000, 0), ROUND_GOAWAYS_MAX);
    }
}
