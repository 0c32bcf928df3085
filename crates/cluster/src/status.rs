//! The status and the counters that a node reports to operators.

use limiter::Freshness;
use limiter::internals::ShareCounts;
use wire::peer::RefusalReason;

use crate::config::LinkId;

/// Whether a node is ready for checks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Readiness {
    /// The node does not have the cluster's usage yet. Checks fail with the error `starting`.
    #[default]
    Starting,
    /// The node serves checks.
    Ready,
    /// The node is flushing its remaining usage and takes no more checks.
    Leaving,
    /// The node is no longer a member.
    Left,
}

impl Readiness {
    /// The word used in JSON, logs and metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::Ready => "ready",
            Self::Leaving => "leaving",
            Self::Left => "left",
        }
    }
}

/// The state of a peer, as this node sees it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PeerState {
    /// Expected, but never seen.
    #[default]
    Unmet,
    /// A member without a link.
    Missing,
    /// Linked, but not reachable yet.
    Linked,
    /// Linked and reachable: each side has the other's usage.
    Counted,
}

impl PeerState {
    /// The word used in JSON, logs and metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Unmet => "unmet",
            Self::Missing => "missing",
            Self::Linked => "linked",
            Self::Counted => "counted",
        }
    }
}

/// A peer whose handshake is complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinkedPeer<'c> {
    /// The peer's name.
    pub name: &'c str,
    /// Its connection.
    pub link: LinkId,
}

/// One peer as a node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PeerStatus {
    /// The peer's name. `None` means that it was never seen.
    pub name: Option<String>,
    /// The peer's region, while it is linked.
    pub region: String,
    /// The peer's state.
    pub state: PeerState,
    /// The peer's last known incarnation. 0 means that it was never seen.
    pub incarnation: u64,
    /// Whether the peer is linked and has the cluster's usage.
    pub synced: bool,
    /// Milliseconds since data last arrived from the peer, if it is linked.
    pub heard_ms: Option<u64>,
    /// Milliseconds since the peer went missing, if it is missing.
    pub missing_ms: Option<u64>,
    /// The number of this node's batches that the peer has not acknowledged.
    pub unacknowledged: u64,
    /// The age of the oldest unacknowledged batch in milliseconds, or 0 if there is none.
    pub lag_ms: u64,
    /// Smoothed time from a batch to its acknowledgement, in microseconds.
    pub rtt_us: Option<u64>,
    /// The shortest such time, in microseconds. This is the peer's distance.
    pub least_rtt_us: Option<u64>,
    /// The percentage of the batches of the last 30 to 60 seconds that the peer has acknowledged
    /// late. `None` means that the link is younger than ten seconds, or had too few batches.
    pub late_percent: Option<u64>,
    /// The linked peer's wall clock minus this node's, in milliseconds. The value is at most a few
    /// seconds old and is corrected for half a round trip.
    pub skew_ms: Option<i64>,
    /// The skew measured in the handshake, without correction for the transit time.
    pub linked_skew_ms: Option<i64>,
    /// Whether the skew is large enough for a warning. See [`crate::SKEW_MAX_MS`].
    pub clock_off: bool,
    /// The names of the limits whose parameters differ on the peer.
    pub differing_limits: Vec<String>,
    /// The names of this node's limits that the peer lacks.
    pub unknown_there: Vec<String>,
    /// The number of the peer's limits that this node lacks.
    pub unknown_here: u64,
    /// Whether the peer may have missed usage of this node since it was last reachable.
    pub owed: bool,
    /// Whether the peer is flapping. It does not become reachable until its link is stable.
    pub flapping: bool,
}

/// A node as it sees itself and its cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "the states are independent")]
#[non_exhaustive]
pub struct Status {
    /// The node's name.
    pub node: String,
    /// The cluster's name.
    pub cluster: String,
    /// The node's region.
    pub region: String,
    /// The random id of this incarnation.
    pub incarnation: u64,
    /// The number of members N, including this node. A newcomer counts once it serves checks.
    pub members: usize,
    /// The number of reachable members n, including this node.
    pub reached: usize,
    /// The number of nodes that have had a link with a peer, but none with this node, for at least
    /// the failure timeout. They may or may not be among the `members`.
    pub indirect: usize,
    /// The group has less than half of the members, or exactly half without the first by name.
    pub isolated: bool,
    /// See [`crate::NodeSettings::forget_isolated_after_ns`].
    pub forget_isolated_after_ns: Option<u64>,
    /// Whether the node is ready for checks.
    pub readiness: Readiness,
    /// How current the node's view of the cluster's usage is.
    pub freshness: Freshness,
    /// Milliseconds since data last arrived from a reachable peer, if that affects `freshness`.
    pub stale_ms: u64,
    /// The peers, sorted by name. Peers that were never seen come last.
    pub peers: Vec<PeerStatus>,
    /// The number of deferred checks.
    pub deferred: usize,
    /// The milliseconds by which the current sync round, or else the last one, has exceeded the
    /// sync interval. The usage of light keys reaches the peers that much later.
    pub behind_ms: u64,
    /// Whether a sync round of this node or of a peer is far behind. The node then has longer
    /// timeouts.
    pub is_saturated: bool,
    /// The most checks that one sample of a flood stands for. With 1, every check counts exactly.
    pub sampling_weight: u64,
    /// Whether keys may be in debt for their samples. That outlasts the sampling.
    pub tolerates_debt: bool,
    /// The number of this node's batches that some linked peer has not acknowledged.
    pub log_batches: u64,
    /// The size of the logs of sent and received batches, in bytes.
    pub log_bytes: u64,
    /// Handshakes in progress.
    pub handshakes: usize,
    /// The memory of the tail: the batches that another node may lack.
    pub tail_bytes: u64,
    /// Whether the node keeps its whole tail, because it may yet meet another cluster.
    pub retains_tail: bool,
    /// Whether the node lacks usage that may still count, because it or a peer had no room, and
    /// could not evict.
    pub has_gap: bool,
    /// The sorted names of the limits and overrides whose usage the node is still fetching from a
    /// linked peer. Until then, their keys may get units again here.
    pub fetching: Vec<String>,
    /// The cluster counters since startup.
    pub counts: Counts,
    /// The share counters since startup.
    pub shares: ShareCounts,
}

/// How many connections were refused, by reason.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Refusals([u64; RefusalReason::ALL.len() + 1]);

impl Refusals {
    pub(crate) fn count(&mut self, refusal: RefusalReason) {
        self.0[Self::index(refusal)] += 1;
    }

    /// Returns the count for `refusal`. All reasons unknown to this version share one counter.
    pub fn of(&self, refusal: RefusalReason) -> u64 {
        self.0[Self::index(refusal)]
    }

    /// Returns the sum over all reasons.
    pub fn total(&self) -> u64 {
        self.0.iter().sum()
    }

    /// The last counter is for unknown reasons.
    fn index(refusal: RefusalReason) -> usize {
        RefusalReason::ALL.iter().take_while(|known| **known != refusal).count()
    }
}

/// A node's cluster counters since startup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Counts {
    /// Handshakes that led to a link.
    pub links: u64,
    /// Partitions: steps in which reachable peers were lost.
    pub splits: u64,
    /// Peers lost.
    pub peers_lost: u64,
    /// Steps in which peers became reachable.
    pub resyncs: u64,
    /// Members forgotten.
    pub forgotten: u64,
    /// Batches sent; one that goes to several peers counts once.
    pub batches_sent: u64,
    /// Batches whose shares were freed without the acknowledgement of a late peer.
    pub skips: u64,
    /// Early flushes with usage that had to precede an acknowledgement.
    pub forced: u64,
    /// Deltas in batches sent.
    pub deltas_sent: u64,
    /// Deltas that were never sent, because their usage refilled while a sync round was behind.
    pub deltas_expired: u64,
    /// Batches received.
    pub batches_received: u64,
    /// Deltas in batches received.
    pub deltas_received: u64,
    /// Batches received again, and not applied.
    pub duplicates: u64,
    /// Resync frames sent.
    pub resyncs_sent: u64,
    /// Rows of merges sent.
    pub entries_sent: u64,
    /// Resync frames received.
    pub resyncs_received: u64,
    /// Rows of merges received.
    pub entries_received: u64,
    /// Bans and key overrides sent.
    pub commands_sent: u64,
    /// Bans and key overrides received.
    pub commands_received: u64,
    /// Received bans and key overrides that were dropped because the table was full.
    pub commands_dropped: u64,
    /// Bytes of frames sent, to all peers.
    pub bytes_sent: u64,
    /// Bytes of frames received.
    pub bytes_received: u64,
    /// Received frames that this version skips because of their type.
    pub frames_skipped: u64,
    /// Received batch sections that this version skips.
    pub sections_skipped: u64,
    /// Deltas and snapshot entries received for limits that this node lacks.
    pub unknown_limits: u64,
    /// Connections that this node refused.
    pub refused: Refusals,
    /// Connections that a peer refused.
    pub refused_by_peers: Refusals,
    /// Overflows of the batch log.
    pub log_overflows: u64,
    /// Checks that could not be deferred because too many were waiting.
    pub deferrals_refused: u64,
    /// Snapshots that this node needed after its first.
    pub joins: u64,
    /// Buckets loaded from snapshots.
    pub buckets_taken: u64,
    /// Times that a peer's wall clock skew became too large.
    pub clock_alarms: u64,
    /// Snapshots begun for a peer.
    pub snapshots_served: u64,
    /// Buckets sent in merges and comparisons.
    pub buckets_given: u64,
    /// Returns of units that went ahead of the usage that they cancel, because too many came at
    /// once.
    pub credits_dropped: u64,
    /// Merges that brought this node up to date with a peer.
    pub merges: u64,
    /// Those of them that kept the larger usage, because both sides had dropped batches.
    pub forks: u64,
    /// Times that the tail was dropped because its memory was full.
    pub tail_overflows: u64,
}
