//! Strangers: nodes at the addresses of peers with which this node can never be linked.
//!
//! Two nodes of different authorities both see the same: the other is a stranger. Where the files of one do not
//! fit each other, that one knows that it is wrong, and begins no cluster alone. Otherwise neither can tell.
//! What decides is which side is larger, and which was there first:
//!
//! - nodes that start, and are half of the expected members or fewer, begin no cluster while more strangers
//!   answer than they are themselves;
//! - where both are as many, they wait for [`PATIENCE_NS`] and then begin: the wrong side must not keep the
//!   right one from its part;
//! - meanwhile they take no connection from these strangers. A stranger that starts again then meets no other
//!   node, and begins at once.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use wire::peer::RefusalReason;

use crate::config::SECOND;
use crate::join::Join;
use crate::node::Node;
use crate::start::NOBODY_NS;

/// Most strangers that are kept in mind, as many as there are addresses to dial. More change nothing.
const STRANGERS_MAX: usize = 256;

/// So long strangers keep a node from starting that are as many as it and those that it is linked to; and so
/// long any that are silent do. A restart of a machine fits into it.
pub(crate) const PATIENCE_NS: u64 = 30 * SECOND;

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

#[derive(Clone, Debug)]
struct Stranger {
    mismatch: Mismatch,
    /// The name that its certificate or its greeting gives, where it gives one.
    name: Option<String>,
    /// When it last showed what it is; none: it takes no connection from this node any more.
    answered_ns: Option<u64>,
}

/// The strangers that this node dialled, by address.
#[derive(Debug, Default)]
pub(crate) struct Strangers {
    known: BTreeMap<SocketAddr, Stranger>,
    /// One of them ceased to count last at this time.
    pub(crate) ceased_ns: Option<u64>,
    /// The files of this node do not fit each other.
    pub(crate) is_own_fault: bool,
}

impl Strangers {
    pub(crate) fn find(
        &mut self,
        now_ns: u64,
        address: SocketAddr,
        name: Option<&str>,
        mismatch: Mismatch,
    ) {
        if self.known.len() < STRANGERS_MAX || self.known.contains_key(&address) {
            let name = name.map(str::to_owned);
            self.known.insert(address, Stranger { mismatch, name, answered_ns: Some(now_ns) });
        }
    }

    /// The node at `address` takes no connection from this one.
    pub(crate) fn cease(&mut self, now_ns: u64, address: SocketAddr) {
        if self.is_own_fault {
            // That node takes this one for a stranger, and is right. It must not be kept from starting.
            self.find(now_ns, address, None, Mismatch::Authority);
        }
        if let Some(stranger) = self.known.get_mut(&address)
            && stranger.answered_ns.take().is_some()
        {
            self.ceased_ns = Some(now_ns);
        }
    }

    /// Forgets those at whose address `is_stranger` denies that there is one.
    pub(crate) fn retain(&mut self, now_ns: u64, is_stranger: impl Fn(SocketAddr) -> bool) {
        let before = self.known.len();
        self.known.retain(|address, _| is_stranger(*address));
        if self.known.len() < before {
            self.ceased_ns = Some(now_ns);
        }
    }

    fn answering(&self) -> impl Iterator<Item = (SocketAddr, &Stranger)> {
        let answering = self.known.iter().filter(|(_, stranger)| stranger.answered_ns.is_some());
        answering.map(|(address, stranger)| (*address, stranger))
    }
}

impl Node {
    /// Until when strangers, or its own files, keep this node and the starting nodes that it is linked to from
    /// beginning a cluster, as far as is known; 0: they do not. One that knew the counts before goes on whatever
    /// it meets.
    pub(crate) fn kept_out_until_ns(&self, join: &Join) -> u64 {
        let group = self.table.linked().len() + 1;
        if join.is_rejoin() || group * 2 > self.config.expect {
            return 0;
        }
        // A link proves that the files are of use.
        if self.strangers.is_own_fault && group == 1 {
            return u64::MAX;
        }
        // Several nodes that agree on another name are another cluster, which may share a list of peers.
        let counts = |mismatch| group == 1 || mismatch != Mismatch::Cluster;
        let strangers = self.strangers.answering().filter(|(_, it)| counts(it.mismatch));
        // A node may have several addresses. A silent one counts as long as another answers: one that is down
        // for a while comes back with the same files.
        let (mut names, mut nameless, mut silent_ns) = (BTreeSet::new(), 0, 0);
        for (_, stranger) in strangers {
            match &stranger.name {
                Some(name) => drop(names.insert(name)),
                None => nameless += 1,
            }
            silent_ns = silent_ns.max(stranger.answered_ns.unwrap_or(0) + PATIENCE_NS);
        }
        match (names.len() + nameless).cmp(&group) {
            Ordering::Less => 0,
            Ordering::Equal => silent_ns.min(join.since_ns + PATIENCE_NS),
            Ordering::Greater => silent_ns,
        }
    }

    /// The strangers that keep this node from starting; none before it had time to meet a peer.
    pub(crate) fn kept_out_by(&self, now_ns: u64) -> Vec<(SocketAddr, Mismatch)> {
        if !self.is_kept_out(now_ns) {
            return Vec::new();
        }
        self.strangers.answering().map(|(address, it)| (address, it.mismatch)).collect()
    }

    /// This node does not start, although it had time to meet a peer.
    pub(crate) fn is_kept_out(&self, now_ns: u64) -> bool {
        self.join.as_ref().is_some_and(|join| {
            now_ns >= join.since_ns + NOBODY_NS && now_ns < self.kept_out_until_ns(join)
        })
    }

    /// From where no connection is taken.
    pub(crate) fn shunned(&self, now_ns: u64) -> Vec<SocketAddr> {
        match &self.join {
            Some(join) if now_ns < self.kept_out_until_ns(join) => {
                self.strangers.known.keys().copied().collect()
            }
            _ => Vec::new(),
        }
    }
}
