//! What a node is told about itself and its cluster.

use std::fmt;

/// The settings of this node and its cluster.
#[derive(Clone)]
pub struct Config {
    /// This node's name, which must match its certificate: 1 to [`wire::peer::PEER_NAME_BYTES_MAX`]
    /// bytes.
    pub node: String,
    /// The cluster's name. Nodes of another cluster are refused.
    pub cluster: String,
    /// The node's region, for display only. It may be empty.
    pub region: String,
    /// The cluster's secret. It never leaves the node: peers see a digest.
    pub secret: [u8; 16],
    /// The time between sync rounds, in nanoseconds.
    pub sync_interval_ns: u64,
    /// The number of members at the first start, including this node. It is clamped to the range
    /// from 1 to [`limiter::MEMBERS_MAX`].
    pub expect: usize,
    /// Whether the node serves checks within its own partition quota before it has the peers'
    /// usage.
    pub ready_early: bool,
    /// How long a group that is not isolated waits before it forgets a missing member, in
    /// nanoseconds. A shorter time gives the survivors the full limit sooner. A longer time keeps
    /// the partition quotas exact through longer partitions.
    pub forget_after_ns: u64,
}

/// Without the secret.
impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Config")
            .field("node", &self.node)
            .field("cluster", &self.cluster)
            .field("region", &self.region)
            .field("sync_interval_ns", &self.sync_interval_ns)
            .field("expect", &self.expect)
            .field("ready_early", &self.ready_early)
            .field("forget_after_ns", &self.forget_after_ns)
            .finish_non_exhaustive()
    }
}

/// Identifies one transport connection. An id is never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LinkId(pub u64);

/// The identity that a verified certificate proves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Identity {
    /// The holder is the node with this name.
    Named(String),
    /// The holder belongs to the cluster and may choose its own name.
    Fleet,
}

impl Identity {
    /// Returns whether the holder may use the node name `name`.
    #[must_use]
    pub fn permits(&self, name: &str) -> bool {
        match self {
            Self::Named(own) => own == name,
            Self::Fleet => true,
        }
    }
}

/// A millisecond.
pub(crate) const MS: u64 = 1_000_000;
/// A second.
pub(crate) const SECOND: u64 = 1_000 * MS;
/// A peer that sent nothing for so long, or left a batch unacknowledged for so long, is lost. Long
/// enough that a busy machine is not taken for a dead one, short enough that what a cut costs is a
/// fraction of a second's spends.
pub(crate) const DETECT_NS: u64 = 500 * MS;
