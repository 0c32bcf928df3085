//! Membership gossip over datagrams (SWIM, implemented by `foca`).
//!
//! Gossip discovers unlisted nodes and shows operators what other nodes see. It affects neither
//! reachability, which the links determine, nor the member count.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::net::SocketAddr;
use std::num::{NonZeroU32, NonZeroUsize};
use std::time::Duration;

use bytes::Bytes;
use compact::CompactSort;
use foca::{
    AccumulatingRuntime, Foca, Identity, Member, NoCustomBroadcast, PostcardCodec, State, Timer,
};
use rand::SeedableRng;
use rand::rngs::SmallRng;
use serde::{Deserialize, Serialize};

use crate::status::GossipStatus;

/// The payload that fits in a datagram before the path MTU is known.
const MESSAGE_LEN_MAX: NonZeroUsize = NonZeroUsize::new(1_100).expect("the constant is nonzero");

/// The cluster size that gossip is tuned for. It only affects how often updates are repeated.
const CLUSTER_SIZE: NonZeroU32 = NonZeroU32::new(16).expect("the constant is nonzero");

/// The maximum number of tracked nodes, alive or not. At this limit, those that are down make room.
/// If there are none, messages are ignored until some go down.
const NODES_MAX: usize = 256;

/// How long a node that is down stays known, so that old rumours cannot revive it.
const DOWN_FOR: Duration = Duration::from_secs(600);

type Swim = Foca<GossipIdentity, PostcardCodec, SmallRng, NoCustomBroadcast>;

/// Postcard encodes this by position, so the field order is part of the wire format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct GossipIdentity {
    name: String,
    address: SocketAddr,
    /// The start time in Unix milliseconds. If two processes share a name, the later one wins.
    started_ms: u64,
    incarnation: u64,
}

impl Identity for GossipIdentity {
    type Addr = String;

    /// A node that was declared down rejoins with a later start time.
    fn renew(&self) -> Option<Self> {
        Some(Self { started_ms: self.started_ms.saturating_add(1), ..self.clone() })
    }

    fn addr(&self) -> String {
        self.name.clone()
    }

    fn win_addr_conflict(&self, adversary: &Self) -> bool {
        (self.started_ms, self.incarnation) > (adversary.started_ms, adversary.incarnation)
    }
}

/// A foca timer, ordered by deadline and then by foca's own order.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct GossipTimer {
    at_ns: u64,
    timer: Timer<GossipIdentity>,
}

pub(super) struct Gossip {
    foca: Swim,
    runtime: AccumulatingRuntime<GossipIdentity>,
    timers: BinaryHeap<Reverse<GossipTimer>>,
    refused: u64,
}

impl std::fmt::Debug for Gossip {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Gossip").field("refused", &self.refused).finish_non_exhaustive()
    }
}

impl Gossip {
    /// `address` is where peers can dial this node.
    pub(super) fn new(
        name: String,
        address: SocketAddr,
        started_ms: u64,
        incarnation: u64,
    ) -> Self {
        Self {
            foca: start_swim(GossipIdentity { name, address, started_ms, incarnation }),
            runtime: AccumulatingRuntime::new(),
            timers: BinaryHeap::new(),
            refused: 0,
        }
    }

    /// Announces this node to the newly linked peer `name`, which replies with its member list.
    pub(super) fn greet(&mut self, now_ns: u64, name: &str, address: SocketAddr) {
        let node = GossipIdentity { name: name.to_owned(), address, started_ms: 0, incarnation: 0 };
        // Only a message that does not fit can fail, and names are bounded.
        let _ = self.foca.announce(node, &mut self.runtime);
        self.schedule(now_ns);
    }

    pub(super) fn handle_message(&mut self, now_ns: u64, bytes: &[u8]) {
        self.make_room(now_ns);
        let has_capacity = self.foca.iter_membership_state().len() < NODES_MAX;
        if !has_capacity || self.foca.handle_data(bytes, &mut self.runtime).is_err() {
            self.refused += 1;
        }
        self.schedule(now_ns);
    }

    /// Declares `name` down, which has left or was forgotten. A node that is alive objects.
    pub(super) fn forget(&mut self, now_ns: u64, name: &str) {
        let gone = self
            .foca
            .iter_members()
            .find(|it| it.id().name == name)
            .map(|it| Member::down(it.id().clone()));
        // Only a message that does not fit can fail.
        let _ = self.foca.apply_many(gone.into_iter(), false, &mut self.runtime);
        self.schedule(now_ns);
    }

    /// Starts again with only the active nodes, if the table is full. Foca cannot remove a node.
    fn make_room(&mut self, now_ns: u64) {
        if self.foca.iter_membership_state().len() >= NODES_MAX
            && self.foca.num_members() < NODES_MAX
        {
            let active: Vec<_> =
                self.foca.iter_members().map(|it| Member::alive(it.id().clone())).collect();
            self.foca = start_swim(self.foca.identity().clone());
            self.timers.clear();
            let _ = self.foca.apply_many(active.into_iter(), false, &mut self.runtime);
            self.schedule(now_ns);
        }
    }

    pub(super) fn handle_timers(&mut self, now_ns: u64) {
        while self.next_ns() <= now_ns
            && let Some(Reverse(due)) = self.timers.pop()
        {
            // Foca reports a stale timer as an error, but it is harmless.
            let _ = self.foca.handle_timer(due.timer, &mut self.runtime);
            self.schedule(now_ns);
        }
    }

    fn schedule(&mut self, now_ns: u64) {
        while let Some((after, timer)) = self.runtime.to_schedule() {
            let after_ns = u64::try_from(after.as_nanos()).unwrap_or(u64::MAX);
            self.timers
                .push(Reverse(GossipTimer { at_ns: now_ns.saturating_add(after_ns), timer }));
        }
        // Discard notifications: the links determine liveness, and `status` reads foca directly.
        while self.runtime.to_notify().is_some() {}
    }

    /// When [`Gossip::handle_timers`] is next due.
    pub(super) fn next_ns(&self) -> u64 {
        self.timers.peek().map_or(u64::MAX, |due| due.0.at_ns)
    }

    /// Returns the next outgoing message and the name of its recipient.
    pub(super) fn poll_message(&mut self) -> Option<(String, Bytes)> {
        self.runtime.to_send().map(|(node, bytes)| (node.name, bytes))
    }

    /// Returns the names and addresses of the active nodes.
    pub(super) fn nodes(&self) -> Vec<(String, SocketAddr)> {
        self.foca
            .iter_members()
            .map(|member| (member.id().name.clone(), member.id().address))
            .collect()
    }

    /// Returns all known nodes, including those that are down.
    pub(super) fn status(&self) -> Vec<GossipStatus> {
        let mut nodes: Vec<_> = self
            .foca
            .iter_membership_state()
            .map(|member| GossipStatus {
                node: member.id().name.clone(),
                address: member.id().address,
                alive: member.state() == State::Alive,
            })
            .collect();
        nodes.compact_sort_by(|a, b| a.node.cmp(&b.node));
        nodes
    }

    /// Counts messages that were malformed or arrived while the node table was full.
    pub(super) fn refused(&self) -> u64 {
        self.refused
    }
}

fn start_swim(node: GossipIdentity) -> Swim {
    let mut config = foca::Config::new_lan(CLUSTER_SIZE);
    (config.max_packet_size, config.remove_down_after) = (MESSAGE_LEN_MAX, Some(DOWN_FOR));
    let rng = SmallRng::seed_from_u64(node.incarnation);
    Foca::new(node, config, rng, PostcardCodec)
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: u64 = 1_000_000_000;

    fn address(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    fn gossip(name: &str, port: u16, started_ms: u64) -> Gossip {
        Gossip::new(name.to_owned(), address(port), started_ms, u64::from(port))
    }

    /// Delivers messages until none is left, and drops those for other nodes.
    fn deliver(now_ns: u64, nodes: &mut [(&str, Gossip)]) {
        loop {
            let next = nodes.iter_mut().find_map(|(_, gossip)| gossip.poll_message());
            let Some((to, bytes)) = next else { break };
            if let Some((_, gossip)) = nodes.iter_mut().find(|(name, _)| *name == to) {
                gossip.handle_message(now_ns, &bytes);
            }
        }
    }

    fn run(from_ns: u64, seconds: u64, nodes: &mut [(&str, Gossip)]) {
        for step in 0..seconds * 100 {
            let now_ns = from_ns + step * S / 100;
            for (_, gossip) in nodes.iter_mut() {
                gossip.handle_timers(now_ns);
            }
            deliver(now_ns, nodes);
        }
    }

    #[test]
    fn a_node_discovers_the_peers_of_its_neighbour() {
        let mut nodes =
            [("a", gossip("a", 1, 5)), ("b", gossip("b", 2, 5)), ("c", gossip("c", 3, 5))];
        nodes[0].1.greet(S, "b", address(2));
        deliver(S, &mut nodes);
        nodes[2].1.greet(S, "b", address(2));
        deliver(S, &mut nodes);
        run(S, 3, &mut nodes);
        let mut known = nodes[2].1.nodes();
        known.sort();
        assert_eq!(known, [("a".to_owned(), address(1)), ("b".to_owned(), address(2))]);
    }

    #[test]
    fn a_restarted_node_replaces_its_previous_incarnation() {
        let mut nodes = [("a", gossip("a", 1, 5)), ("b", gossip("b", 2, 5))];
        nodes[0].1.greet(S, "b", address(2));
        deliver(S, &mut nodes);
        nodes[1].1 = gossip("b", 9, 6);
        nodes[1].1.greet(2 * S, "a", address(1));
        deliver(2 * S, &mut nodes);
        assert_eq!(nodes[0].1.nodes(), [("b".to_owned(), address(9))]);
    }

    #[test]
    fn a_silent_node_is_shown_as_such_and_found_again() {
        let mut nodes = [("a", gossip("a", 1, 5)), ("b", gossip("b", 2, 5))];
        nodes[0].1.greet(S, "b", address(2));
        deliver(S, &mut nodes);
        run(S, 30, &mut nodes[..1]);
        assert!(!nodes[0].1.status()[0].alive);
        nodes[1].1.greet(40 * S, "a", address(1));
        run(40 * S, 5, &mut nodes);
        assert!(nodes[0].1.status()[0].alive);
    }

    #[test]
    fn garbage_is_counted_and_harmless() {
        let mut gossip = gossip("a", 1, 5);
        for length in 0..2_000 {
            gossip.handle_message(S, &vec![0xa5; length]);
        }
        assert_eq!(gossip.refused(), 2_000);
        assert_eq!(gossip.nodes(), []);
    }

    #[test]
    fn newcomers_meet_through_a_seed_that_has_seen_any_number_of_hosts() {
        let mut seed = gossip("seed", 1, 5);
        for number in 0..4 * NODES_MAX {
            let name = format!("host-{number}");
            let mut nodes = [("seed", seed), (&name, gossip(&name, 2, 5))];
            nodes[1].1.greet(S, "seed", address(1));
            deliver(S, &mut nodes);
            [(_, seed), _] = nodes;
            seed.forget(S, &name);
        }
        let mut nodes = [("seed", seed), ("a", gossip("a", 3, 5)), ("b", gossip("b", 4, 5))];
        for newcomer in [1, 2] {
            nodes[newcomer].1.greet(S, "seed", address(1));
            deliver(S, &mut nodes);
        }
        run(S, 3, &mut nodes);
        assert!(nodes[1].1.nodes().contains(&("b".to_owned(), address(4))));
        assert_eq!(nodes[0].1.refused(), 0);
    }

    #[test]
    fn a_forgotten_node_that_is_alive_is_found_again() {
        let mut nodes = [("a", gossip("a", 1, 5)), ("b", gossip("b", 2, 5))];
        nodes[0].1.greet(S, "b", address(2));
        deliver(S, &mut nodes);
        nodes[0].1.forget(S, "b");
        assert_eq!(nodes[0].1.nodes(), []);
        run(S, 5, &mut nodes);
        assert_eq!(nodes[0].1.nodes(), [("b".to_owned(), address(2))]);
    }

    #[test]
    fn bounds_the_number_of_nodes() {
        let mut own = gossip("own", 1, 5);
        for number in 0..2 * NODES_MAX {
            let name = format!("node-{number}");
            let mut other = gossip(&name, 2, 5);
            other.greet(S, "own", address(1));
            while let Some((_, bytes)) = other.poll_message() {
                own.handle_message(S, &bytes);
            }
            while own.poll_message().is_some() {}
        }
        assert_eq!(own.nodes().len(), NODES_MAX);
        assert!(own.refused() > 0);
    }
}
