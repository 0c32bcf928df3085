//! What a member reports about its cluster, for the status and the metrics.

use std::sync::Arc;
use std::time::Duration;

use config::ClusterConfig;
use config::ceiling::ClusterProfile;
use limiter::internals::RoundTrip;
use member::Member;
use wire::peer::RefusalReason;

/// How long to wait for a fresh status from the replication thread before using its last one.
/// Monitoring needs an answer most when that thread is stuck.
const STATUS_TIMEOUT: Duration = Duration::from_millis(500);

/// A member's status, and what it takes to judge that.
#[derive(Clone, Debug)]
pub struct MemberReport {
    /// The member as it sees itself and its peers.
    pub status: member::Status,
    /// The times that it was started with.
    pub times: MemberTimes,
    /// The round trip to the slowest reachable peer.
    pub round_trip: RoundTrip,
}

impl MemberReport {
    pub(super) async fn fetch(member: &Member, times: MemberTimes) -> Self {
        let now = tokio::time::timeout(STATUS_TIMEOUT, member.status_now()).await;
        let status = Arc::unwrap_or_clone(now.unwrap_or_else(|_| member.status()));
        Self { status, times, round_trip: member.round_trip() }
    }

    /// Returns the properties of the cluster that a limit's ceiling depends on.
    pub fn cluster_profile(&self) -> ClusterProfile {
        ClusterProfile {
            members: self.status.cluster.members,
            sync_interval_ns: self.times.sync_interval_ns,
            round_trip_us: (self.status.cluster.reached > 1)
                .then_some(self.round_trip.smoothed_ns / 1_000),
        }
    }

    /// The checks that could not be deferred because too many were waiting, either on their way to
    /// the replication thread or in it.
    pub fn deferrals_refused(&self) -> u64 {
        self.status.deferrals_refused.saturating_add(self.status.cluster.counts.deferrals_refused)
    }

    /// Whether the current partition has more active keys than the node can track quotas for.
    pub fn has_untracked_usage(&self) -> bool {
        let cluster::Status { members, reached, shares, .. } = &self.status.cluster;
        // The counter includes earlier partitions, and one shard fills before the whole table.
        // The samples of a flood take only hot buckets.
        let is_crowded = shares.unreplicated_buckets.max(shares.hot_buckets) >= shares.rows_max / 2;
        shares.untracked > 0 && reached < members && is_crowded
    }

    /// Yields the connections that this node refused, for every reason. The transport refuses some
    /// before the cluster's handshake.
    pub fn refused(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let transport = self.status.transport;
        let known = reasons().map(move |reason| {
            let more = match reason {
                RefusalReason::Protocol => transport.protocol,
                RefusalReason::Malformed => transport.malformed,
                _ => 0,
            };
            (reason.as_str(), self.status.cluster.counts.refused.of(reason).saturating_add(more))
        });
        std::iter::once(("authority", transport.authority)).chain(known)
    }

    /// Yields the connections that peers refused, for every reason.
    pub fn refused_by_peers(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let refusals = &self.status.cluster.counts.refused_by_peers;
        reasons().map(|reason| (reason.as_str(), refusals.of(reason)))
    }
}

/// Every reason except `Itself`: it is normal for a node to dial its own address.
fn reasons() -> impl Iterator<Item = RefusalReason> {
    RefusalReason::ALL.into_iter().filter(|reason| *reason != RefusalReason::Itself)
}

/// The times that a member was started with.
#[derive(Clone, Copy, Debug)]
pub struct MemberTimes {
    /// How long a peer may be missing before it is forgotten, in nanoseconds.
    pub forget_after_ns: u64,
    /// The time between two sync rounds, in nanoseconds.
    pub sync_interval_ns: u64,
    /// How long a peer may be silent before it is lost, in nanoseconds.
    pub failure_timeout_ns: u64,
}

impl From<&ClusterConfig> for MemberTimes {
    fn from(cluster: &ClusterConfig) -> Self {
        let to_ns = |time: Duration| u64::try_from(time.as_nanos()).expect("a week at most");
        Self {
            forget_after_ns: to_ns(cluster.member.forget_after),
            sync_interval_ns: cluster.sync_interval_ns(),
            failure_timeout_ns: to_ns(cluster.member.failure_timeout),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::scripted::sample;

    #[test]
    fn untracked_usage_is_reported_only_during_a_crowded_partition() {
        let is_reported = |untracked, (unreplicated, hot), reached| {
            let mut report = sample();
            let status = &mut report.status.cluster;
            status.reached = reached;
            status.shares.rows_max = 100;
            status.shares.untracked = untracked;
            status.shares.unreplicated_buckets = unreplicated;
            status.shares.hot_buckets = hot;
            report.has_untracked_usage()
        };
        assert!(is_reported(1, (95, 0), 2) && is_reported(1, (0, 75), 2));
        assert!(!is_reported(0, (95, 75), 2) && !is_reported(1, (95, 75), 3));
        assert!(!is_reported(1, (5, 5), 2));
    }

    #[test]
    fn lists_each_reason_for_a_refusal_once_except_itself() {
        let mut report = sample();
        (report.status.transport.protocol, report.status.transport.malformed) = (2, 1);
        let ours: Vec<_> = report.refused().collect();
        assert_eq!(ours.len(), RefusalReason::ALL.len());
        for want in [("authority", 3), ("protocol", 2), ("malformed", 1), ("cluster", 0)] {
            assert!(ours.contains(&want), "{want:?}");
        }
        assert!(report.refused().chain(report.refused_by_peers()).all(|(it, _)| it != "itself"));
    }
}
