//! The status that a member reports.

use std::fmt;
use std::net::SocketAddr;

use crate::tls::Expiry;
use crate::transport;

/// A member as an operator sees it.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Status {
    /// The node and its peers as the cluster's state machine sees them.
    pub cluster: cluster::Status,
    /// The bound address of the peer port.
    pub listen: SocketAddr,
    /// The earliest expiry in the node's certificate chain.
    pub certificate_expiry: Expiry,
    /// The transport's refusals, drops and failures since startup. `transport.authority` counts
    /// rejected certificates.
    #[doc(hidden)]
    pub transport: transport::Snapshot,
    /// The addresses at which this node looks for peers.
    pub addresses: Vec<AddressStatus>,
    /// The entries of `peers` whose last lookup failed, each with the reason. An entry whose hosts
    /// all left cleanly is omitted.
    pub unresolved: Vec<(String, String)>,
    /// The entries of `peers` that lead to a host without a link, unless it left cleanly.
    pub absent: Vec<AbsentHosts>,
    /// The members that were forgotten in the last hour without having left, and are not back.
    /// [`Member::forget`](crate::Member::forget) takes one off this list.
    pub forgotten: Vec<ForgottenMember>,
    /// The members that left cleanly in the last hour, and are not back.
    #[doc(hidden)]
    pub left: Vec<LeftMember>,
    /// The membership according to gossip. It never affects the member count.
    pub gossip: Vec<GossipStatus>,
    /// Gossip datagrams that were malformed or arrived while the node table was full.
    pub gossip_refused: u64,
    /// Checks that could not be deferred because the queue was full.
    pub deferrals_refused: u64,
    /// The percentage of ten recent seconds in which the replication thread had work. Near 100, this
    /// node holds back the sync rounds of its peers.
    pub busy_percent: u64,
    /// Why the node is still not ready after its startup wait, and how to fix it. `None` means that
    /// nothing blocks it.
    pub kept_out: Option<String>,
    /// Why the node has no link to its cluster, if the fault is probably on this host.
    pub cut_off: Option<CutOff>,
}

impl Status {
    /// The status of a member that has not dialled yet.
    #[doc(hidden)]
    pub fn new(cluster: cluster::Status, listen: SocketAddr, expiry: Expiry) -> Self {
        Self {
            cluster,
            listen,
            certificate_expiry: expiry,
            transport: transport::Snapshot::default(),
            addresses: Vec::new(),
            unresolved: Vec::new(),
            absent: Vec::new(),
            forgotten: Vec::new(),
            left: Vec::new(),
            gossip: Vec::new(),
            gossip_refused: 0,
            deferrals_refused: 0,
            busy_percent: 0,
            kept_out: None,
            cut_off: None,
        }
    }
}

/// The one cause for which a node has no link to its cluster, in words for an operator.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CutOff {
    /// What is wrong.
    pub problem: String,
    /// What to do.
    pub remedy: String,
}

impl fmt::Display for CutOff {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; {}", self.problem, self.remedy)
    }
}

/// The hosts behind one entry of `peers` that have no link to this node.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AbsentHosts {
    /// The entry, as it is written.
    pub entry: String,
    /// The number of absent hosts. A host may have an address in each family.
    pub hosts: usize,
    /// The entry's addresses without a link.
    pub addresses: Vec<AddressStatus>,
}

/// A member that the cluster no longer counts.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ForgottenMember {
    /// Its name.
    pub name: String,
    /// Milliseconds since this node forgot it.
    pub ago_ms: u64,
}

/// A member that has left cleanly.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeftMember {
    /// Its name.
    pub name: String,
    /// Milliseconds since it left. `None` means that only a peer has seen it leave.
    pub ago_ms: Option<u64>,
    /// Whether `peers` still leads to its address, so that it is expected back.
    pub is_listed: bool,
}

/// An address at which this node looks for a peer.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AddressStatus {
    /// The address.
    pub address: SocketAddr,
    /// The node last seen at this address, if any.
    pub node: Option<String>,
    /// Whether the address comes from the configuration rather than from peers.
    pub configured: bool,
    /// The result of the last dial.
    pub state: AddressState,
}

/// The result of dialling an address.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AddressState {
    /// The peer at this address is linked.
    Linked,
    /// A dial is in progress or starts within a second.
    Dialing,
    /// The address is this node's own.
    Itself,
    /// One side refused the other, for this one-word reason.
    Refused(String),
    /// The dial reached no node, for this reason.
    Unreachable(String),
}

/// A node known through gossip.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct GossipStatus {
    /// The node's name.
    pub node: String,
    /// The address at which the node can be dialled.
    pub address: SocketAddr,
    /// Whether the node answered a direct or indirect probe. Otherwise it is suspect or down.
    pub alive: bool,
}
