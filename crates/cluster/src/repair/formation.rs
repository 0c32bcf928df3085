//! Decides when a node that finds no synced peer forms a new cluster.
//!
//! Strangers delay that, because two clusters side by side would both admit the limit. Each side
//! sees the other as the stranger. A node with inconsistent TLS files knows that it is wrong, and
//! never forms a cluster alone. Otherwise size and age decide:
//!
//! - A starting group of at most half the expected members waits while it is outnumbered.
//! - In a tie it waits for [`STRANGER_WAIT_NS`], so that the wrong side cannot block it forever.
//! - While it waits, it refuses the strangers' connections. A stranger that restarts then finds no
//!   other node, and is not blocked in turn.
//!
//! A full cluster blocks a starting group for as long as it refuses that group.

use std::cmp::Ordering;
use std::net::SocketAddr;

use compact::{SortedMap, SortedSet};
use wire::peer::RefusalReason;

use crate::config::SECOND;

/// How long a node waits for the peers that it lacks. That allows for a seed that stalls, and for
/// three dials. A refusal restarts the wait of a node without peers, because it must not use a
/// partition quota beside the cluster.
const JOIN_WAIT_NS: u64 = 3 * SECOND;
/// How long tied or silent strangers block a node. A machine can restart within this time.
const STRANGER_WAIT_NS: u64 = 30 * SECOND;
/// The maximum number of remembered strangers, which equals that of dialled addresses.
const STRANGERS_MAX: usize = 256;

/// Why two nodes are incompatible. It does not say which one is misconfigured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mismatch {
    /// One node does not trust the authority that signed the other's certificate.
    Authority,
    /// The cluster names differ.
    Cluster,
    /// The cluster secrets differ.
    Secret,
    /// The nodes have no protocol version in common.
    Protocol,
}

impl Mismatch {
    /// Returns the mismatch behind a refusal, or `None` if the refusal is transient or concerns
    /// only one node.
    pub fn of(refusal: RefusalReason) -> Option<Self> {
        match refusal {
            RefusalReason::Cluster => Some(Self::Cluster),
            RefusalReason::Secret => Some(Self::Secret),
            RefusalReason::Protocol => Some(Self::Protocol),
            RefusalReason::Identity
            | RefusalReason::Itself
            | RefusalReason::DuplicateName
            | RefusalReason::Busy
            | RefusalReason::TooManyMembers
            | RefusalReason::Malformed
            | RefusalReason::Leaving
            | RefusalReason::Unknown(_) => None,
        }
    }
}

/// The evidence against forming a cluster.
#[derive(Debug, Default)]
pub(crate) struct Formation {
    strangers: SortedMap<SocketAddr, Stranger>,
    /// When a stranger last stopped counting, or 0.
    stranger_gone_ns: u64,
    /// When a peer last refused to admit this node, or 0.
    rejected_ns: u64,
    /// When a full cluster last did so.
    turned_away_ns: Option<u64>,
    has_inconsistent_files: bool,
}

#[derive(Clone, Debug)]
struct Stranger {
    mismatch: Mismatch,
    /// The name in its certificate or hello, if any.
    name: Option<String>,
    /// When it last answered a dial. `None` means that it now refuses this node's connections.
    answered_ns: Option<u64>,
}

/// A node that is not synced, together with its linked peers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StartingGroup {
    pub(crate) size: usize,
    pub(crate) expected: usize,
    /// When the node began to join, or last had a synced peer.
    pub(crate) since_ns: u64,
    /// Whether a host in `peers` has not answered. Other newcomers do not stand in for it.
    pub(crate) has_silent_seeds: bool,
    /// Whether the node itself has no place for another member.
    pub(crate) is_full: bool,
}

impl Formation {
    pub(crate) fn mark_files_inconsistent(&mut self) {
        self.has_inconsistent_files = true;
    }

    pub(crate) fn record_stranger(
        &mut self,
        now_ns: u64,
        address: SocketAddr,
        name: Option<&str>,
        mismatch: Mismatch,
    ) {
        if self.strangers.len() < STRANGERS_MAX || self.strangers.contains_key(&address) {
            let name = name.map(str::to_owned);
            self.strangers.insert(address, Stranger { mismatch, name, answered_ns: Some(now_ns) });
        }
    }

    /// Records that the node at `address` refuses this node's connections.
    pub(crate) fn record_shunned(&mut self, now_ns: u64, address: SocketAddr) {
        if self.has_inconsistent_files {
            // That node is right to see a stranger here. Refusing it in turn lets it start.
            self.record_stranger(now_ns, address, None, Mismatch::Authority);
        }
        if let Some(stranger) = self.strangers.get_mut(&address)
            && stranger.answered_ns.take().is_some()
        {
            self.stranger_gone_ns = now_ns;
        }
    }

    pub(crate) fn retain_strangers(
        &mut self,
        now_ns: u64,
        is_stranger: impl Fn(SocketAddr) -> bool,
    ) {
        let before = self.strangers.len();
        self.strangers.retain(|address, _| is_stranger(*address));
        if self.strangers.len() < before {
            self.stranger_gone_ns = now_ns;
        }
    }

    /// Records that a peer refused this node. `group` is `None` on a synced node.
    pub(crate) fn record_refusal(
        &mut self,
        now_ns: u64,
        reason: RefusalReason,
        group: Option<StartingGroup>,
    ) {
        let is_rejected = match reason {
            // A stranger refuses forever, and may be the misconfigured side.
            RefusalReason::Cluster | RefusalReason::Secret | RefusalReason::Protocol => {
                group.is_none_or(|group| now_ns < group.since_ns + STRANGER_WAIT_NS)
            }
            RefusalReason::Identity
            | RefusalReason::DuplicateName
            | RefusalReason::TooManyMembers => true,
            // These are transient, or say nothing about this node.
            RefusalReason::Itself
            | RefusalReason::Busy
            | RefusalReason::Malformed
            | RefusalReason::Leaving
            | RefusalReason::Unknown(_) => false,
        };
        if is_rejected {
            self.rejected_ns = now_ns;
        }
        if reason == RefusalReason::TooManyMembers {
            self.turned_away_ns = Some(now_ns);
        }
    }

    /// Returns when `group` forms a cluster, unless it finds a synced peer first.
    pub(crate) fn due_ns(&self, group: StartingGroup) -> u64 {
        let due_ns = if group.size >= group.expected && !group.has_silent_seeds {
            group.since_ns
        } else if group.size == 1 {
            group.since_ns.max(self.rejected_ns).max(self.stranger_gone_ns) + JOIN_WAIT_NS
        } else {
            group.since_ns + JOIN_WAIT_NS
        };
        due_ns.max(self.blocked_until_ns(group)).max(self.turned_away_until_ns(group))
    }

    /// Returns whether a full cluster still blocks `group` after its startup wait.
    pub(crate) fn is_turned_away(&self, now_ns: u64, group: StartingGroup) -> bool {
        (group.since_ns + JOIN_WAIT_NS..self.turned_away_until_ns(group)).contains(&now_ns)
    }

    /// Returns until when a full cluster blocks `group`, or 0 if none does.
    fn turned_away_until_ns(&self, group: StartingGroup) -> u64 {
        match self.turned_away_ns {
            // If too many hosts start at once, all of them are refused somewhere. Those that
            // refuse must then form the cluster, or none would.
            Some(at_ns) if !group.is_full => at_ns + JOIN_WAIT_NS,
            _ => 0,
        }
    }

    /// Returns the strangers that still block `group` after its startup wait.
    pub(crate) fn blocking_strangers(
        &self,
        now_ns: u64,
        group: StartingGroup,
    ) -> Vec<(SocketAddr, Mismatch)> {
        if !self.is_overdue(now_ns, group) {
            return Vec::new();
        }
        let answering = self.strangers.iter().filter(|(_, it)| it.answered_ns.is_some());
        answering.map(|(address, stranger)| (*address, stranger.mismatch)).collect()
    }

    pub(crate) fn is_blocked_by_own_files(&self, now_ns: u64, group: StartingGroup) -> bool {
        self.has_inconsistent_files && self.is_overdue(now_ns, group)
    }

    /// Returns the addresses whose connections this node refuses.
    pub(crate) fn shunned(&self, now_ns: u64, group: StartingGroup) -> Vec<SocketAddr> {
        let is_blocked = now_ns < self.blocked_until_ns(group);
        if is_blocked { self.strangers.keys().copied().collect() } else { Vec::new() }
    }

    fn is_overdue(&self, now_ns: u64, group: StartingGroup) -> bool {
        (group.since_ns + JOIN_WAIT_NS..self.blocked_until_ns(group)).contains(&now_ns)
    }

    /// Returns until when strangers or this node's own files block `group`, or 0 if they do not.
    fn blocked_until_ns(&self, group: StartingGroup) -> u64 {
        if group.size * 2 > group.expected {
            return 0;
        }
        // A link proves that the files are usable.
        if self.has_inconsistent_files && group.size == 1 {
            return u64::MAX;
        }
        // A node may have several addresses, so count names. A silent stranger counts while any
        // other answers, because it will return with the same files.
        let (mut names, mut nameless, mut expiry_ns) = (SortedSet::new(), 0, 0);
        for stranger in self.strangers.values() {
            let Some(answered_ns) = stranger.answered_ns else { continue };
            // Nodes that agree on a cluster name may share their peer list with another cluster.
            if group.size > 1 && stranger.mismatch == Mismatch::Cluster {
                continue;
            }
            names.extend(&stranger.name);
            nameless += usize::from(stranger.name.is_none());
            expiry_ns = expiry_ns.max(answered_ns + STRANGER_WAIT_NS);
        }
        match (names.len() + nameless).cmp(&group.size) {
            Ordering::Less => 0,
            Ordering::Equal => expiry_ns.min(group.since_ns + STRANGER_WAIT_NS),
            Ordering::Greater => expiry_ns,
        }
    }
}
