//! The part of `GET /v1/status` about the node's cluster.

use std::borrow::Cow;
use std::fmt;

use cluster::PeerState;
use compact::{SortedMap, SortedSet};
use config::display;
use config::wait::wait_needed;
use limiter::Plan;
use member::{AbsentHosts, AddressState};
use serde::{Deserialize, Serialize};
use serving::node::member_report::{MemberReport, MemberTimes};

use super::distance::setting_warnings;

/// A node's cluster as the node sees it. Fields may be added.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterStatusJson {
    /// Name of the cluster.
    pub name: String,
    /// The region of this node, or empty if none is configured.
    pub region: String,
    /// The incarnation of this node, in hexadecimal.
    #[serde(rename = "life")]
    pub incarnation: String,
    /// Members, this node included.
    pub members: u64,
    /// Reachable members, this node included.
    pub reached: u64,
    /// The number of nodes that have a link with a peer, but none with this node.
    pub indirect: u64,
    /// Whether the node reaches too few members to take over the quota of missing members
    /// automatically.
    pub isolated: bool,
    /// The limits and overrides whose usage the node is still fetching from its peers.
    pub fetching: Vec<String>,
    /// The percentage of ten recent seconds in which the replication thread had work.
    pub busy_percent: u64,
    /// The milliseconds by which a sync round exceeds the sync interval.
    pub behind_ms: u64,
    /// Whether the node has longer timeouts and weaker limits, because some member is far behind.
    pub is_saturated: bool,
    /// The most checks that one sample of a flood stands for, or 1.
    pub sampling_weight: u64,
    /// Whether keys may be in debt for their samples. That outlasts the sampling.
    pub tolerates_debt: bool,
    /// When the certificate of this node expires, in Unix seconds.
    pub certificate_ends_s: i64,
    /// When it should be renewed.
    pub certificate_due_s: i64,
    /// Entries of `peers` that do not resolve, each with the reason.
    pub unresolved: SortedMap<String, String>,
    /// The entries of `peers` that lead to a host without a link, member or not.
    pub absent: Vec<AbsentJson>,
    /// The members that were forgotten in the last hour without having left, and are not back.
    pub forgotten_members: Vec<ForgottenJson>,
    /// The members that have left cleanly in the last hour, and are not back.
    pub left_members: Vec<LeftJson>,
    /// Why this node has no link to its cluster, if the fault is probably on this host.
    pub cut_off: Option<CutOffJson>,
    /// How the cluster recovers and what the operator can do. `None` means that no member is
    /// missing.
    pub advice: Option<String>,
    /// The smoothed round trip to the slowest reachable peer in microseconds, if there is one.
    pub round_trip_us: Option<u64>,
    /// The `max_wait` that a deferred check needs at that round trip, in milliseconds.
    pub wait_needed_ms: u64,
    /// The time between sync rounds.
    pub sync_interval_ms: u64,
    /// The settings that do not suit the distance to the peers, each with a remedy.
    pub warnings: Vec<String>,
    /// The other members and the newcomers, sorted by name. Members that never connected come last.
    pub peers: Vec<PeerStatusJson>,
    /// The counters and gauges.
    #[serde(flatten)]
    pub counts: ClusterCounts,
    /// Connections that this node refused, by reason. Zero counts are omitted.
    pub refused: SortedMap<Cow<'static, str>, u64>,
    /// Connections of this node that peers refused, by reason. Zero counts are omitted.
    pub refused_by_peers: SortedMap<Cow<'static, str>, u64>,
}

/// The one cause for which a node has no link to its cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CutOffJson {
    /// What is wrong.
    pub problem: String,
    /// What to do.
    pub remedy: String,
}

/// The hosts behind one entry of `peers` that have no link to this node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AbsentJson {
    /// The entry, as it is written.
    pub entry: String,
    /// The number of absent hosts.
    pub hosts: u64,
    /// The entry's addresses without a link.
    pub addresses: Vec<String>,
    /// The nodes that were last seen there.
    pub nodes: Vec<String>,
    /// Why one side refuses the other. `None` means that no node answers.
    pub refused: Option<String>,
}

/// A member that the cluster no longer counts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForgottenJson {
    /// Its name.
    pub name: String,
    /// Milliseconds since this node forgot it.
    pub ago_ms: u64,
}

/// A member that has left cleanly.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeftJson {
    /// Its name.
    pub name: String,
    /// Milliseconds since it left. `None` means that only a peer has seen it leave.
    pub ago_ms: Option<u64>,
    /// Whether it is expected back: `peers` still leads to it, and it does not count as absent yet.
    pub listed: bool,
}

impl fmt::Display for LeftJson {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.ago_ms {
            Some(ms) => write!(f, "left {} ago", display::duration_ms(ms.next_multiple_of(1_000))),
            None => f.write_str("left"),
        }
    }
}

/// Cluster counters since the node started, and current gauges.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterCounts {
    /// Times that one or more peers became unreachable.
    pub splits: u64,
    /// Times that one or more peers became reachable again.
    #[serde(rename = "heals")]
    pub resyncs: u64,
    /// Members that were forgotten without having left.
    pub forgotten: u64,
    /// Times that this node discarded its usage and took a new snapshot.
    pub joins: u64,
    /// Batches sent.
    pub batches_sent: u64,
    /// Batches received.
    pub batches_received: u64,
    /// Bytes sent to peers.
    pub bytes_sent: u64,
    /// Bytes received from peers.
    pub bytes_received: u64,
    /// Checks that are deferred now.
    #[serde(rename = "held")]
    pub deferred: u64,
    /// Checks deferred in total.
    #[serde(rename = "held_total")]
    pub deferred_total: u64,
    /// Checks that could not be deferred because too many were waiting.
    #[serde(rename = "holds_refused")]
    pub deferrals_refused: u64,
    /// Checks denied because the node's share was exhausted, although the bucket had units left.
    pub share_denied: u64,
    /// Hot buckets.
    #[serde(rename = "motions")]
    pub hot_buckets: u64,
    /// Buckets with unreplicated usage.
    #[serde(rename = "charges")]
    pub unreplicated_buckets: u64,
    /// The maximum number of hot buckets, and of buckets with unreplicated usage.
    pub rows_max: u64,
    /// Buckets that could not become hot because `rows_max` was reached.
    pub rows_full: u64,
    /// Charges during a partition that counted against the whole limit, because there was no room
    /// to track their partition quota.
    pub untracked: u64,
    /// Batches for which this node skipped a late peer.
    pub skips: u64,
    /// Deepest debt seen in any bucket, in thousandths of its capacity.
    pub debt_permille: u64,
    /// Buckets that peers reported for a limit that this node does not have.
    pub unknown_limits: u64,
}

/// The state of a peer as this node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerStatusJson {
    /// The peer's name. `None` means that it is expected but has never connected.
    pub name: Option<String>,
    /// The peer's last known incarnation, in hexadecimal. `None` means that it has never connected.
    #[serde(rename = "life")]
    pub incarnation: Option<String>,
    /// The peer's region.
    pub region: String,
    /// `counted`, `linked`, `missing` or `unmet`.
    pub state: Cow<'static, str>,
    /// Milliseconds since the peer's last message, if it is connected.
    pub heard_ms: Option<u64>,
    /// Milliseconds since the peer went missing, if it is missing.
    pub missing_ms: Option<u64>,
    /// Batches of this node that the peer has not acknowledged.
    pub unacknowledged: u64,
    /// The replication lag from this node to the peer, in milliseconds.
    pub lag_ms: u64,
    /// Microseconds from a batch to its acknowledgement, once measured.
    pub rtt_us: Option<u64>,
    /// The shortest such time, which is the peer's distance.
    pub least_rtt_us: Option<u64>,
    /// The percentage of the batches of the last 30 to 60 seconds that the peer has acknowledged
    /// late. `None` means that the link is new, or had too few batches.
    pub late_percent: Option<u64>,
    /// The peer's wall clock minus this node's, in milliseconds, measured within the last few
    /// seconds. `None` means that the peer is not connected.
    pub skew_ms: Option<i64>,
    /// Whether the clock skew is large enough for a warning.
    pub clock_off: bool,
    /// Limits whose parameters differ on the peer.
    #[serde(rename = "drift")]
    pub differing_limits: Vec<String>,
    /// Limits of this node that the peer does not have.
    pub unknown_there: Vec<String>,
    /// The number of the peer's limits that this node does not have.
    pub unknown_here: u64,
    /// Whether the peer keeps reconnecting. It does not count as reachable until its link is
    /// stable.
    pub flapping: bool,
}

impl ClusterStatusJson {
    /// Converts the status of a member that enforces `plan` to its JSON form.
    pub fn new(member: &MemberReport, plan: &Plan) -> Self {
        let (status, times) = (&member.status.cluster, &member.times);
        let (counts, shares) = (&status.counts, &status.shares);
        Self {
            name: status.cluster.clone(),
            region: status.region.clone(),
            incarnation: format!("{:016x}", status.incarnation),
            members: status.members as u64,
            reached: status.reached as u64,
            indirect: status.indirect as u64,
            isolated: status.isolated,
            fetching: status.fetching.clone(),
            busy_percent: member.status.busy_percent,
            behind_ms: status.behind_ms,
            is_saturated: status.is_saturated,
            sampling_weight: status.sampling_weight,
            tolerates_debt: status.tolerates_debt,
            certificate_ends_s: member.status.certificate_expiry.unix_s,
            certificate_due_s: member.status.certificate_expiry.due_s,
            unresolved: member.status.unresolved.iter().cloned().collect(),
            absent: AbsentJson::all(&member.status),
            forgotten_members: (member.status.forgotten.iter())
                .map(|it| ForgottenJson { name: it.name.clone(), ago_ms: it.ago_ms })
                .collect(),
            left_members: (member.status.left.iter())
                .map(|it| LeftJson {
                    name: it.name.clone(),
                    ago_ms: it.ago_ms,
                    listed: it.is_listed,
                })
                .collect(),
            cut_off: (member.status.cut_off.clone())
                .map(|it| CutOffJson { problem: it.problem, remedy: it.remedy }),
            advice: member.status.kept_out.clone().or_else(|| advice(&member.status, *times)),
            round_trip_us: member.cluster_profile().round_trip_us,
            wait_needed_ms: u64::try_from(wait_needed(member.round_trip).as_millis())
                .expect("a wait is a second at most"),
            sync_interval_ms: times.sync_interval_ns / 1_000_000,
            warnings: setting_warnings(member, plan),
            peers: status.peers.iter().map(PeerStatusJson::new).collect(),
            counts: ClusterCounts {
                splits: counts.splits,
                resyncs: counts.resyncs,
                forgotten: counts.forgotten,
                joins: counts.joins,
                batches_sent: counts.batches_sent,
                batches_received: counts.batches_received,
                bytes_sent: counts.bytes_sent,
                bytes_received: counts.bytes_received,
                deferred: status.deferred as u64,
                deferred_total: shares.deferred,
                deferrals_refused: member.deferrals_refused(),
                share_denied: shares.share_denied,
                hot_buckets: shares.hot_buckets,
                unreplicated_buckets: shares.unreplicated_buckets,
                rows_max: shares.rows_max,
                rows_full: shares.rows_full,
                untracked: shares.untracked,
                skips: counts.skips,
                debt_permille: shares.debt_permille,
                unknown_limits: counts.unknown_limits,
            },
            refused: non_zero(member.refused()),
            refused_by_peers: non_zero(member.refused_by_peers()),
        }
    }
}

impl AbsentJson {
    /// A node that has started while a member was down knows its name from the peers, and its address
    /// from `peers`. If there is only one of each, it takes them for one host.
    pub(super) fn all(status: &member::Status) -> Vec<Self> {
        let mut all: Vec<_> = status.absent.iter().map(Self::new).collect();
        let missing = status.cluster.peers.iter().filter(|it| it.missing_ms.is_some());
        let mut gone: SortedSet<_> = missing.map(|it| it.name.as_ref()).collect();
        gone.extend(status.forgotten.iter().map(|it| Some(&it.name)));
        gone.retain(|name| name.is_none_or(|name| all.iter().all(|it| !it.nodes.contains(name))));
        let mut unnamed: Vec<_> = all.iter_mut().filter(|it| it.nodes.is_empty()).collect();
        if let ([Some(name)], [only]) = (&Vec::from_iter(gone)[..], &mut unnamed[..])
            && only.hosts == 1
            && only.refused.is_none()
        {
            only.nodes.push((*name).clone());
        }
        all
    }

    fn new(absent: &AbsentHosts) -> Self {
        let nodes: SortedSet<_> =
            absent.addresses.iter().filter_map(|it| it.node.clone()).collect();
        Self {
            entry: absent.entry.clone(),
            hosts: absent.hosts as u64,
            addresses: absent.addresses.iter().map(|it| it.address.to_string()).collect(),
            nodes: nodes.into_iter().collect(),
            refused: absent.addresses.iter().find_map(|it| match &it.state {
                AddressState::Refused(reason) => Some(reason.clone()),
                _ => None,
            }),
        }
    }
}

impl PeerStatusJson {
    /// Whether the peer is a member without a link.
    pub fn is_missing(&self) -> bool {
        self.state == PeerState::Missing.as_str()
    }

    /// Whether each side has the other's usage.
    pub fn is_reachable(&self) -> bool {
        self.state == PeerState::Counted.as_str()
    }

    pub(super) fn new(peer: &cluster::PeerStatus) -> Self {
        Self {
            name: peer.name.clone(),
            incarnation: (peer.incarnation != 0).then(|| format!("{:016x}", peer.incarnation)),
            region: peer.region.clone(),
            state: peer.state.as_str().into(),
            heard_ms: peer.heard_ms,
            missing_ms: peer.missing_ms,
            unacknowledged: peer.unacknowledged,
            lag_ms: peer.lag_ms,
            rtt_us: peer.rtt_us,
            least_rtt_us: peer.least_rtt_us,
            late_percent: peer.late_percent,
            skew_ms: peer.skew_ms,
            clock_off: peer.clock_off,
            differing_limits: peer.differing_limits.clone(),
            unknown_there: peer.unknown_there.clone(),
            unknown_here: peer.unknown_here,
            flapping: peer.flapping,
        }
    }
}

/// Says that a node is still fetching the usage of the `limits`, if there are any.
pub fn fetching_notice(limits: &[String]) -> Option<String> {
    let which = match limits {
        [] => return None,
        [only] => format!("`{only}`"),
        [first, others @ ..] => format!("`{first}` and {} more", others.len()),
    };
    Some(format!("still fetching the usage of {which} from the peers, so keys may get units again"))
}

fn non_zero(
    counts: impl Iterator<Item = (&'static str, u64)>,
) -> SortedMap<Cow<'static, str>, u64> {
    counts.filter(|(_, n)| *n > 0).map(|(reason, n)| (reason.into(), n)).collect()
}

/// Explains whether this group recovers automatically, and what the operator can do.
fn advice(member: &member::Status, times: MemberTimes) -> Option<String> {
    let status = &member.cluster;
    let is_missing = |state| matches!(state, PeerState::Missing | PeerState::Unmet);
    let missing: Vec<_> = status.peers.iter().filter(|peer| is_missing(peer.state)).collect();
    let first = missing.first()?.name.as_deref();
    let mut names: Vec<_> =
        missing.iter().filter_map(|peer| Some(format!("`{}`", peer.name.as_ref()?))).collect();
    if let unseen @ 1.. = missing.len() - names.len() {
        names.push(format!("{} that never connected", display::count(unseen, "member")));
    }
    let names = names.join(", ");
    let part = format!("{}/{} of every limit", status.reached, status.members);
    let missing_ms = missing.iter().filter_map(|peer| peer.missing_ms);
    let left_s = |after_ns: u64, missing_ms: Option<u64>| {
        (after_ns / 1_000_000).saturating_sub(missing_ms.unwrap_or(0)).div_ceil(1_000)
    };
    let outlook = match (status.isolated, status.forget_isolated_after_ns) {
        (true, None) => format!("isolated: this node stays at {part} until it reaches {names}"),
        (true, Some(after_ns)) => format!(
            "isolated: this node stays at {part} without {names}; missing members are forgotten \
             in about {} s",
            left_s(after_ns, missing_ms.min())
        ),
        (false, _) => format!(
            "{part} without {names}; missing members are forgotten in {} s",
            left_s(times.forget_after_ns, missing_ms.max())
        ),
    };
    // A forgotten member that still runs serves its quota on top of the limit.
    let answers = member.absent.iter().flat_map(|it| &it.addresses).any(|it| {
        matches!(it.state, AddressState::Refused(_))
            && (it.node.is_none() || it.node.as_deref() == first)
    });
    if answers || status.indirect > 0 || member.cut_off.is_some() {
        return Some(outlook);
    }
    let name = first.unwrap_or("NAME");
    Some(format!(
        "{outlook}; only if `{name}` has stopped for good, run `rlnode node forget {name}`"
    ))
}

#[cfg(test)]
mod tests {
    use serving::node::scripted::{peer, sample};

    use super::*;

    fn status_of(cluster: &cluster::Status) -> ClusterStatusJson {
        let mut member = sample();
        member.status.cluster = cluster.clone();
        let plan = Plan::compile(Vec::new(), limiter::Unmatched::Allow).expect("an empty plan");
        ClusterStatusJson::new(&member, &plan)
    }

    #[test]
    fn the_side_that_is_not_isolated_recovers_by_itself() {
        let status = status_of(&sample().status.cluster);
        assert_eq!(
            (status.members, status.reached, &*status.incarnation),
            (3, 2, "00000000000000ab")
        );
        assert_eq!(
            status.advice.as_deref(),
            Some(
                "2/3 of every limit without `c`; missing members are forgotten in 40 s; only if \
                 `c` has stopped for good, run `rlnode node forget c`"
            )
        );
    }

    #[test]
    fn the_advice_of_an_isolated_node_names_the_member_to_remove() {
        let mut sample = sample().status.cluster;
        sample.isolated = true;
        sample.peers = vec![peer(Some("a"), PeerState::Missing)];
        (sample.members, sample.reached) = (2, 1);
        let advice = status_of(&sample).advice.expect("a member is missing");
        let want = "isolated: this node stays at 1/2 of every limit until it reaches `a`;";
        assert!(advice.starts_with(want), "{advice}");
        assert!(advice.ends_with("`rlnode node forget a`"), "{advice}");
        sample.peers = vec![peer(None, PeerState::Unmet); 4];
        let advice = status_of(&sample).advice.expect("a member is missing");
        assert!(advice.contains("reaches 4 members that never connected;"), "{advice}");
        sample.peers = vec![peer(Some("a"), PeerState::Counted)];
        assert_eq!(status_of(&sample).advice, None);
    }

    #[test]
    fn the_json_round_trips() {
        let status = status_of(&sample().status.cluster);
        let text = serde_json::to_string(&status).expect("JSON");
        assert_eq!(serde_json::from_str::<ClusterStatusJson>(&text).expect("the same"), status);
    }

    #[test]
    fn a_member_that_peers_reach_is_not_to_be_forgotten() {
        let mut cluster = sample().status.cluster;
        cluster.indirect = 1;
        let status = status_of(&cluster);
        assert!(status.advice.expect("a member is missing").ends_with("forgotten in 40 s"));
    }
}
