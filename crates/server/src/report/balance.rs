//! Moves the clients on TCP between members, a few at a time, because each move costs a handshake.
//!
//! A node that stops or restarts sends all its clients away. Clients keep their connections, so the
//! member that a rollout restarts last would have none. The others therefore ask some of theirs to
//! reconnect. A client chooses its next member by itself, so this takes several rounds.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serving::node::labels::ListenerKind;
use serving::node::{Node, NodeReadiness};

use super::query::{Query, ask};

/// The pause between two rounds, in which the clients arrive at their new members.
const ROUND_PAUSE: Duration = Duration::from_secs(2);
const ROUND_PAUSE_MAX: Duration = Duration::from_secs(32);
/// A member asks for clients until this age, by which DNS should have published it. Clients that
/// still avoid it cannot reach it, or prefer another entry of their list.
const NEW_FOR_NS: u64 = 120_000_000_000;
/// A member sends away 50 clients a second, unless that would exceed [`MOVE_TIME_MAX`].
const GOAWAY_GAP: Duration = Duration::from_millis(20);
/// How long a stop or restart waits for its clients to be sent away. If they all reconnected at once,
/// their handshakes could outlast the second that a call waits.
const MOVE_TIME_MAX: Duration = Duration::from_secs(3);
/// With this many from each member, about as many clients try the new one.
const FIRST_GOAWAYS: u64 = 3;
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
            && !node.restarts().status().restarting
            && node.addresses().iter().any(|it| it.listener == ListenerKind::Tcp);
        wants_clients.then(|| Self { connections: connections(node) })
    }
}

/// Runs rounds until it is dropped.
pub(crate) async fn run(node: &Node) {
    let mut pace = Pace::START;
    loop {
        tokio::time::sleep(pace.pause).await;
        if connections(node) < DIFFERENCE_MIN {
            continue;
        }
        let replies = ask::<Vacancy>(node, &Query::Vacancy).await.into_iter();
        let emptiest = replies.filter_map(|(name, it)| Some((it.ok()?.connections, name))).min();
        send_away(node, pace.next_round(connections(node), emptiest), GOAWAY_GAP).await;
    }
}

/// Asks each of the present clients to reconnect.
pub(crate) async fn send_all_away(node: &Node) {
    let count = connections(node);
    let parts = u32::try_from(count.max(1)).expect("the listeners bound their connections");
    send_away(node, count, GOAWAY_GAP.min(MOVE_TIME_MAX / parts)).await;
}

/// Asks up to `count` clients to reconnect, roughly the oldest first.
async fn send_away(node: &Node, count: u64, gap: Duration) {
    // Unlike a sleep, an interval keeps its pace if the gap is below the timer's resolution.
    let mut turns = tokio::time::interval(gap);
    for _ in 0..count {
        turns.tick().await;
        node.goaways().notify_one();
    }
}

/// A slow start. Clients do not stay with a member that is slow, and do not find one that DNS lacks.
/// So the rounds grow only while the new member does, and otherwise become rare.
#[derive(Debug)]
struct Pace {
    pause: Duration,
    goaways_max: u64,
    /// The connections and the name of the last round's peer.
    served: Option<(u64, String)>,
}

impl Pace {
    const START: Self = Self { pause: ROUND_PAUSE, goaways_max: FIRST_GOAWAYS, served: None };

    /// How many of its `own` connections the member ends for the `emptiest` of the new peers.
    fn next_round(&mut self, own: u64, emptiest: Option<(u64, String)>) -> u64 {
        let Some((fewest, name)) = emptiest.filter(|(fewest, _)| surplus(own, *fewest) > 0) else {
            *self = Self::START;
            return 0;
        };
        match self.served.take().filter(|it| it.1 == name) {
            Some((before, _)) if fewest > before => {
                self.pause = ROUND_PAUSE;
                self.goaways_max = ROUND_GOAWAYS_MAX.min(self.goaways_max * 4);
            }
            Some(_) => *self = Self { pause: ROUND_PAUSE_MAX.min(self.pause * 2), ..Self::START },
            None => *self = Self::START,
        }
        self.served = Some((fewest, name));
        surplus(own, fewest).min(self.goaways_max)
    }
}

fn connections(node: &Node) -> u64 {
    node.counters().connections_open(ListenerKind::Tcp)
}

/// The connections that a member with `own` has too many, if a new peer has only `fewest`.
fn surplus(own: u64, fewest: u64) -> u64 {
    let difference = own.saturating_sub(fewest);
    let is_uneven = difference >= DIFFERENCE_MIN.max(own / 8);
    if is_uneven { difference / 2 } else { 0 }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use serving::node::scripted::virtual_now;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn all_clients_leave_in_time_and_at_an_even_pace() {
        for (count, gap_us) in [(0, 0), (5, 20_000), (200, 15_000), (4_000, 750)] {
            let (node, began) = (&Node::with_burst(1), virtual_now());
            let open = (0..count).map(|_| node.counters().open_connection(ListenerKind::Tcp));
            let clients = join_all(open.map(async |_open| {
                node.goaways().notified().await;
                virtual_now() - began
            }));
            let (left, ()) = tokio::join!(clients, send_all_away(node));
            for (index, after) in (0..).zip(left) {
                assert!(after.as_micros().abs_diff(index * gap_us) <= 1_000, "{index}: {after:?}");
            }
        }
    }

    #[test]
    fn only_a_clear_surplus_moves() {
        assert_eq!(surplus(3, 0), 0);
        assert_eq!(surplus(200, 180), 0);
        assert_eq!(surplus(100, 200), 0);
        assert_eq!(surplus(200, 100), 50);
    }

    #[test]
    fn rounds_grow_only_while_the_new_member_keeps_its_clients() {
        let rounds = |counts: [u64; 6]| {
            let mut pace = Pace::START;
            counts.map(|it| (pace.next_round(1_000, Some((it, "b".into()))), pace.pause.as_secs()))
        };
        assert_eq!(rounds([0, 3, 15, 60, 160, 990]), [3, 12, 48, 100, 100, 0].map(|it| (it, 2)));
        assert_eq!(rounds([0; 6]), [2, 4, 8, 16, 32, 32].map(|it| (3, it)));
    }
}
