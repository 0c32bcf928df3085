//! The settings of a node, and the identifiers that its transport supplies.

use std::fmt;

/// The settings of this node and its cluster.
#[derive(Clone)]
pub struct NodeSettings {
    /// This node's name, which must match its certificate: 1 to [`wire::peer::PEER_NAME_BYTES_MAX`]
    /// bytes.
    pub node: String,
    /// The cluster's name. Nodes of another cluster are refused.
    pub cluster: String,
    /// The node's region, which may be empty. A joining node prefers a snapshot from its own.
    pub region: String,
    /// The cluster's secret. It never leaves the node: peers see a digest.
    pub secret: [u8; 16],
    /// The time between sync rounds, in nanoseconds.
    pub sync_interval_ns: u64,
    /// The number of members at the first start, including this node. It is clamped to the range
    /// from 1 to [`limiter::internals::MEMBERS_MAX`].
    pub expect: usize,
    /// Whether the node serves checks within its own partition quota before it has the peers'
    /// usage.
    pub ready_early: bool,
    /// How long a group that is not isolated waits before it forgets a missing member, in
    /// nanoseconds. A shorter time gives the survivors the full limit sooner. A longer time keeps
    /// the partition quotas exact through longer partitions.
    pub forget_after_ns: u64,
    /// How long a peer may be silent before it is lost, in nanoseconds. It has three times as long
    /// to acknowledge a batch. A longer time survives more packet loss, and notices a partition
    /// later. It is clamped to the range from [`crate::DEFAULT_FAILURE_TIMEOUT_NS`] to
    /// [`crate::FAILURE_TIMEOUT_NS_MAX`].
    pub failure_timeout_ns: u64,
    /// How long an isolated group must stay unchanged before it forgets the missing members, in
    /// nanoseconds. In a partition, each group then admits the whole limit. `None` means never.
    pub forget_isolated_after_ns: Option<u64>,
    /// Whether shares and earmarks wait for every reachable peer, instead of skipping late ones. The
    /// proven ceiling then holds with a slow member too, but that member makes all others deny.
    pub waits_for_late_peers: bool,
    /// How long a node keeps its whole tail at most after its start or its isolation, in nanoseconds.
    /// It can merge exactly with any cluster that it meets in that time. See [`DEFAULT_KEEP_FOR_NS`].
    pub keep_for_ns: u64,
}

/// The value of [`NodeSettings::keep_for_ns`] on a real node: as long as any usage can count.
pub const DEFAULT_KEEP_FOR_NS: u64 = 2 * 366 * 86_400 * SECOND;

/// Omits the secret.
impl fmt::Debug for NodeSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeSettings")
            .field("node", &self.node)
            .field("cluster", &self.cluster)
            .field("region", &self.region)
            .field("sync_interval_ns", &self.sync_interval_ns)
            .field("expect", &self.expect)
            .field("ready_early", &self.ready_early)
            .field("forget_after_ns", &self.forget_after_ns)
            .field("failure_timeout_ns", &self.failure_timeout_ns)
            .field("forget_isolated_after_ns", &self.forget_isolated_after_ns)
            .field("waits_for_late_peers", &self.waits_for_late_peers)
            .finish_non_exhaustive()
    }
}

/// What a node brings from an earlier process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Restored {
    /// How long ago the usage in the limiter was saved. `None` means that none was loaded.
    pub age_ns: Option<u64>,
    /// Whether the rest of the cluster may have lacked that usage. See
    /// [`Cluster::has_unshared_usage`](crate::cluster::Cluster::has_unshared_usage).
    pub is_unshared: bool,
}

/// Identifies one transport connection. An id is never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LinkId(pub u64);

/// The identity that a verified certificate proves.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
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

/// All node names that a verified certificate permits. An [`Identity`] can hold only one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertifiedNames {
    /// The certificate's URI, or else its first DNS name.
    pub identity: Identity,
    /// The other DNS names of a certificate without that URI.
    pub further: Vec<String>,
}

impl CertifiedNames {
    /// Returns whether the holder may use the node name `name`.
    #[must_use]
    pub fn permits(&self, name: &str) -> bool {
        self.identity.permits(name) || self.further.iter().any(|it| it == name)
    }

    /// Returns the holder's name if it has no choice. Otherwise only its hello tells.
    #[must_use]
    pub fn only(&self) -> Option<&str> {
        match &self.identity {
            Identity::Named(name) if self.further.is_empty() => Some(name),
            _ => None,
        }
    }
}

impl From<Identity> for CertifiedNames {
    fn from(identity: Identity) -> Self {
        Self { identity, further: Vec::new() }
    }
}

impl fmt::Display for CertifiedNames {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        /// A certificate can have hundreds of names, and this text is a part of one line.
        const FURTHER_MAX: usize = 2;
        let Identity::Named(first) = &self.identity else { return f.write_str("any node") };
        write!(f, "`{first}`")?;
        for name in self.further.iter().take(FURTHER_MAX) {
            write!(f, " or `{name}`")?;
        }
        match self.further.len().saturating_sub(FURTHER_MAX) {
            0 => Ok(()),
            more => write!(f, " or {more} more"),
        }
    }
}

pub(crate) const MS: u64 = 1_000_000;
pub(crate) const SECOND: u64 = 1_000 * MS;
