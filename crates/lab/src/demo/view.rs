//! The status that the nodes report, reduced for the dashboard and the event log.

use cluster::PeerState;
use limiter::Freshness;

use super::MEMBERS_MAX;
use super::format::{letter, letters, node_name};

/// Whether a node runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum RunState {
    /// The node is waiting for its snapshot.
    #[default]
    Starting,
    /// The node decides checks.
    Up,
    /// The node was killed.
    Dead,
}

/// A node as it sees itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct NodeView {
    pub(super) state: RunState,
    /// How current its view of the peers' usage is.
    pub(super) freshness: Freshness,
    /// The number of members, including itself.
    pub(super) members: usize,
    /// The number of reachable members, including itself.
    pub(super) reached: usize,
    /// The bucket's level. During a partition, this is the level of the group's quota.
    pub(super) level: Option<u64>,
    /// The longest silence of any reachable peer, in milliseconds. `None` means that it reaches no
    /// peer.
    pub(super) heard_ms: Option<u64>,
    /// Whether it reaches each node. Its own entry is false.
    pub(super) reaches: [bool; MEMBERS_MAX],
}

impl Default for NodeView {
    fn default() -> Self {
        Self {
            state: RunState::default(),
            freshness: Freshness::Starting,
            members: 0,
            reached: 0,
            level: None,
            heard_ms: None,
            reaches: [false; MEMBERS_MAX],
        }
    }
}

impl NodeView {
    /// A node that was killed.
    pub(super) fn dead() -> Self {
        Self { state: RunState::Dead, ..Self::default() }
    }

    /// Builds the view from a node's status and its bucket's level.
    pub(super) fn new(status: &cluster::Status, has_started: bool, level: Option<u64>) -> Self {
        let counted = || status.peers.iter().filter(|peer| peer.state == PeerState::Counted);
        let reaches = std::array::from_fn(|index| {
            let name = node_name(index);
            counted().any(|peer| peer.name.as_deref() == Some(name.as_str()))
        });
        Self {
            state: if has_started { RunState::Up } else { RunState::Starting },
            freshness: status.freshness,
            members: status.members,
            reached: status.reached,
            level,
            heard_ms: counted().filter_map(|peer| peer.heard_ms).max(),
            reaches,
        }
    }

    /// Returns the node's state as one word.
    pub(super) fn state_name(&self) -> &'static str {
        match self.state {
            RunState::Dead => "dead",
            RunState::Starting => Freshness::Starting.as_str(),
            RunState::Up => self.freshness.as_str(),
        }
    }
}

/// The views of all nodes, and the actual partitions.
#[derive(Clone, Copy, Debug)]
pub(super) struct FleetView<'a> {
    /// By index.
    pub(super) nodes: &'a [NodeView],
    /// Whether the relay isolates each node.
    pub(super) isolated: &'a [bool],
}

impl FleetView<'_> {
    /// Returns whether every running node has detected the actual partitions, and is synced if it
    /// reaches all members.
    pub(super) fn is_steady(&self) -> bool {
        self.nodes.iter().enumerate().all(|(node, view)| match view.state {
            RunState::Dead => true,
            RunState::Starting => false,
            RunState::Up => {
                let knows_all = view.reached < view.members || view.freshness == Freshness::Synced;
                let sees = |peer: usize| view.reaches[peer] == self.is_joined(node, peer);
                knows_all && (0..self.nodes.len()).all(sees)
            }
        })
    }

    /// Returns whether both nodes run and the relay connects them.
    fn is_joined(&self, node: usize, peer: usize) -> bool {
        let is_there =
            |index: usize| !self.isolated[index] && self.nodes[index].state != RunState::Dead;
        node != peer && is_there(node) && is_there(peer)
    }

    /// Describes the partition quotas, as in `A and B hold 2/3, C 1/3`.
    pub(super) fn quotas(&self) -> String {
        let mut groups: Vec<Vec<usize>> = Vec::new();
        // Nodes without peers share one phrase.
        let mut alone = Vec::new();
        for (node, view) in self.nodes.iter().enumerate() {
            if view.state == RunState::Dead || groups.iter().any(|group| group.contains(&node)) {
                continue;
            }
            let is_in = |it: &usize| *it == node || view.reaches[*it];
            let group: Vec<usize> = (0..self.nodes.len()).filter(is_in).collect();
            if group.len() > 1 { groups.push(group) } else { alone.push(node) }
        }
        let mut parts: Vec<(&[usize], usize, &str)> =
            groups.iter().map(|group| (group.as_slice(), group.len(), "")).collect();
        match alone.len() {
            0 => {}
            1 => parts.push((&alone, 1, "")),
            _ => parts.push((&alone, 1, " each")),
        }
        let texts: Vec<_> = parts
            .iter()
            .enumerate()
            .map(|(position, (nodes, size, each))| {
                let verb = match (position, nodes.len()) {
                    (1.., _) => "",
                    (0, 1) => " holds",
                    (0, _) => " hold",
                };
                let members = self.nodes[nodes[0]].members;
                let who = letters(nodes);
                if *size == members {
                    format!("{who}{verb} one limit")
                } else {
                    format!("{who}{verb} {size}/{members}{each}")
                }
            })
            .collect();
        if texts.is_empty() { "no node is running".to_owned() } else { texts.join(", ") }
    }

    /// Lists `node` and the peers that it reaches, as in `A B ·`.
    pub(super) fn reach(&self, node: usize) -> String {
        let reaches = |it: usize| {
            self.nodes[node].state != RunState::Dead && (it == node || self.nodes[node].reaches[it])
        };
        let marks: Vec<_> =
            (0..self.nodes.len()).map(|it| if reaches(it) { letter(it) } else { "·" }).collect();
        marks.join(" ")
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// A running node in a cluster of `members` that reaches the given peers.
    pub(in super::super) fn up(members: usize, reaches: &[usize]) -> NodeView {
        let reached = reaches.len() + 1;
        let is_connected = reached == members;
        NodeView {
            state: RunState::Up,
            freshness: if is_connected { Freshness::Synced } else { Freshness::Split },
            members,
            reached,
            level: Some(13),
            heard_ms: (reached > 1).then_some(40),
            reaches: std::array::from_fn(|it| reaches.contains(&it)),
        }
    }

    /// Three nodes that reach each other.
    pub(in super::super) fn connected() -> [NodeView; 3] {
        [up(3, &[1, 2]), up(3, &[0, 2]), up(3, &[0, 1])]
    }

    const NONE_ISOLATED: [bool; 3] = [false; 3];

    #[test]
    fn three_that_reach_each_other_hold_one_limit() {
        let fleet_view = FleetView { nodes: &connected(), isolated: &NONE_ISOLATED };
        assert!(fleet_view.is_steady());
        assert_eq!(fleet_view.quotas(), "A, B and C hold one limit");
        assert_eq!(fleet_view.reach(1), "A B C");
    }

    #[test]
    fn a_partition_is_steady_when_both_sides_detect_it() {
        let isolated = [false, false, true];
        assert!(!FleetView { nodes: &connected(), isolated: &isolated }.is_steady());
        let one_side = [up(3, &[1]), up(3, &[0]), up(3, &[0, 1])];
        assert!(!FleetView { nodes: &one_side, isolated: &isolated }.is_steady());
        let nodes = [up(3, &[1]), up(3, &[0]), up(3, &[])];
        let fleet_view = FleetView { nodes: &nodes, isolated: &isolated };
        assert!(fleet_view.is_steady());
        assert_eq!(fleet_view.quotas(), "A and B hold 2/3, C 1/3");
        assert_eq!(
            (fleet_view.reach(0).as_str(), fleet_view.reach(2).as_str()),
            ("A B ·", "· · C")
        );
        assert!(
            !FleetView { nodes: &nodes, isolated: &NONE_ISOLATED }.is_steady(),
            "not resynced yet"
        );
        let nodes = [up(3, &[]); 3];
        assert_eq!(
            FleetView { nodes: &nodes, isolated: &isolated }.quotas(),
            "A, B and C hold 1/3 each"
        );
    }

    #[test]
    fn steadiness_waits_for_starting_nodes_but_not_dead_ones() {
        let mut nodes = [up(3, &[2]), NodeView::dead(), up(3, &[0])];
        let fleet_view = FleetView { nodes: &nodes, isolated: &NONE_ISOLATED };
        assert!(fleet_view.is_steady());
        assert_eq!(fleet_view.quotas(), "A and C hold 2/3");
        assert_eq!((fleet_view.reach(1).as_str(), nodes[1].state_name()), ("· · ·", "dead"));
        nodes[1] = NodeView::default();
        assert!(!FleetView { nodes: &nodes, isolated: &NONE_ISOLATED }.is_steady());
        assert_eq!(nodes[1].state_name(), "starting");
        let nodes = [NodeView::dead(); 2];
        assert_eq!(
            FleetView { nodes: &nodes, isolated: &NONE_ISOLATED }.quotas(),
            "no node is running"
        );
    }

    #[test]
    fn a_stale_node_is_not_steady() {
        let mut nodes = connected();
        nodes[1].freshness = Freshness::Stale;
        assert!(!FleetView { nodes: &nodes, isolated: &NONE_ISOLATED }.is_steady());
    }
}
