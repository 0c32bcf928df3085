//! What a member tells the fleet about itself.

use cluster::PeerState;
use compact::{SortedMap, SortedSet};
use config::opt_outs::opt_outs_digest;
use serde::{Deserialize, Serialize};
use serving::host::clock;
use serving::node::Node;
use serving::node::labels::ListenerKind;
use serving::node::member_report::MemberReport;
use serving::node::overload::Overload;

use super::share_denials;
use crate::report::ambiguous;
use crate::report::cluster_status::fetching_notice;
use crate::report::customers::CustomersStatus;
use crate::report::distance::regional_distance_us;
use crate::report::saturation::SAMPLED_NOTICE;

/// A message is cut to this many characters, so that a report always fits in a reply.
const MESSAGE_CHARS_MAX: usize = 500;
/// For the same reason, it names only so many faulty files.
const FILE_FAULTS_MAX: usize = 8;

/// The state of one member. Fields may be added.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Health {
    /// Version of the program.
    pub version: String,
    /// Its region, or empty if none is configured.
    pub region: String,
    /// `starting`, `ready` or `stopping`.
    pub readiness: String,
    /// Milliseconds since it started.
    pub uptime_ms: u64,
    /// A digest of its limits, which only members of one cluster can compare.
    pub limits_digest: String,
    /// A digest of the settings that switch off a default, such as `overdraft = 0`. Only members of
    /// one version can compare it.
    pub opt_outs_digest: String,
    /// Like `limits_digest`, for `[allow]` and `[ban]`.
    pub lists_digest: String,
    /// A digest of `[request]`, `status`, `paths` and `[[envoy]]`, which only members of one
    /// version can compare.
    pub gateways_digest: String,
    /// The voters that its file names, sorted.
    pub voters: SortedSet<String>,
    /// Its tables of customers.
    pub customers: Vec<CustomersStatus>,
    /// The attributes without a source that no check has carried, each with a limit that needs it.
    pub undeclared_attributes: SortedMap<String, String>,
    /// The concurrency limits whose recent requests have mostly held no slot.
    pub limits_without_slots: Vec<String>,
    /// Whether so many reservations are open that the requests of gateways take no slots.
    pub lacks_room_for_slots: bool,
    /// Failed reloads since the start.
    pub failed_reloads: u64,
    /// The first line of the reason why its file is not active. `None` means that it is active.
    pub reload_error: Option<String>,
    /// The warnings of its last reload about customers that vanished.
    pub reload_warnings: Vec<String>,
    /// The bad rows that its start has skipped, for each table.
    pub skipped_rows: Vec<String>,
    /// The names of changed settings that need a restart.
    pub needs_restart: Vec<String>,
    /// Why the last reload kept the previous token or certificate, if it did.
    pub not_renewed: Vec<String>,
    /// Why the last restart failed, if it did.
    pub restart_error: Option<String>,
    /// The members that it counts but does not reach.
    pub unreached: Vec<String>,
    /// Its links.
    pub links: Vec<LinkHealth>,
    /// The number of nodes that have a link with one of its peers, but none with it.
    pub indirect: u64,
    /// Checks that it has denied since its start because they could not wait for its peers.
    pub short_wait_denials: u64,
    /// Whether it is in a partition with more active keys than it can track quotas for.
    pub has_untracked_usage: bool,
    /// The age of its oldest batch that a linked peer has not acknowledged, in milliseconds.
    pub lag_ms: u64,
    /// Whether that exceeds two sync intervals and two round trips.
    pub is_lagging: bool,
    /// The percentage of ten recent seconds in which its replication thread had work.
    pub busy_percent: u64,
    /// The milliseconds by which its sync round exceeds the sync interval.
    pub behind_ms: u64,
    /// Whether it has longer timeouts and weaker limits, because some member is far behind.
    pub is_saturated: bool,
    /// The most checks that one of its samples stands for, or 1.
    pub sampling_weight: u64,
    /// Why it does not keep up with its checks.
    pub overload: Overload,
    /// Its storage, if that is enabled.
    pub storage: Option<StorageHealth>,
    /// When its certificate expires, in Unix seconds. A standalone node has none.
    pub certificate_ends_s: Option<i64>,
    /// When it should be renewed.
    pub certificate_due_s: Option<i64>,
    /// When the certificate of its listeners expires, if it has `[tls]`.
    pub listener_certificate_ends_s: Option<i64>,
    /// When that one should be renewed.
    pub listener_certificate_due_s: Option<i64>,
    /// What its listeners allow to other hosts without a credential, whom they have lately refused,
    /// which limits have lately denied for `share`, and which it is still fetching.
    pub notices: Vec<String>,
    /// Whether it has refused the credentials or rights of clients 20 times in the last minute.
    pub is_refusing_clients: bool,
    /// Whose refund it has refused in the last hour, and what would allow it.
    pub refused_refund: Option<String>,
    /// The number of its entries.
    pub entries: u64,
    /// The maximum number of entries.
    pub entries_max: u64,
    /// How full its tables are, in percent.
    pub memory_percent: u64,
    /// The part of their contents that eviction can drop at little cost, in percent.
    pub evictable_percent: u64,
    /// The limit that holds the most of them.
    pub largest_limit: Option<LargestLimit>,
    /// Whether it lacks usage that may still count, because it or a peer had no room, and could not evict.
    pub has_gap: bool,
}

/// The limit that holds the most memory on a member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LargestLimit {
    /// Its name.
    pub name: String,
    /// Its estimated part of the memory in use, in percent.
    pub percent: u64,
    /// Whether it evicts.
    pub evicts: bool,
}

/// What a member measures on its link to one peer. A new or idle link has no measurements.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LinkHealth {
    /// The peer's name.
    pub name: String,
    /// The percentage of recent batches that the peer has acknowledged late.
    pub late_percent: Option<u64>,
    /// The least round trip in microseconds, if both are in the same region.
    pub distance_us: Option<u64>,
}

/// The state of a member's storage.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StorageHealth {
    /// The size of the journal.
    pub bytes: u64,
    /// Milliseconds since it was last up to date.
    pub saved_ago_ms: u64,
    /// Why the latest attempt failed. `None` means that it succeeded.
    pub error: Option<String>,
}

impl Health {
    pub(super) fn of(node: &Node, member: Option<&MemberReport>) -> Self {
        let (digests, usage) = (node.limiter().plan_digests(), node.limiter().usage());
        let (occupancy, plan) = (node.limiter().occupancy(), node.limiter().plan());
        let file = node.reloads().state();
        let peers = || member.into_iter().flat_map(|member| &member.status.cluster.peers);
        let status = member.map(|it| &it.status.cluster);
        // A newcomer is among the peers, but is no member.
        let is_split = status.is_some_and(|it| it.reached < it.members);
        let unreached = peers().filter(|peer| is_split && peer.state != PeerState::Counted);
        let linked = peers().filter(|peer| peer.heard_ms.is_some());
        let lag_ms = linked.map(|peer| peer.lag_ms).max().unwrap_or(0);
        let usual_ms = |it: &MemberReport| {
            2 * (it.times.sync_interval_ns + it.round_trip.smoothed_ns) / 1_000_000
        };
        let mut notices: Vec<_> = node.access().notices().iter().map(|it| first_line(it)).collect();
        notices.extend(node.refusal_notices());
        notices.extend(node.settings().blank_notices().into_iter().take(FILE_FAULTS_MAX));
        notices.extend(ambiguous::notices(node, node.clock().now_ns()));
        let has_sampled = status.is_some_and(|it| it.tolerates_debt && it.sampling_weight == 1);
        notices.extend(has_sampled.then(|| SAMPLED_NOTICE.to_owned()));
        notices.extend(share_denials::notices(&plan, node.clock().now_ns()));
        notices
            .extend(status.and_then(|it| fetching_notice(&it.fetching)).as_deref().map(first_line));
        let listener_expiry = node.access().certificate_expiry();
        Self {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            region: member.map(|it| it.status.cluster.region.clone()).unwrap_or_default(),
            readiness: node.readiness().as_str().to_owned(),
            uptime_ms: node.uptime_ns() / 1_000_000,
            limits_digest: format!("{:016x}", digests.limits),
            opt_outs_digest: opt_outs_digest(&plan),
            lists_digest: format!("{:016x}", digests.lists),
            gateways_digest: format!("{:016x}", node.settings().gateways_digest()),
            voters: node
                .exact_status()
                .into_iter()
                .flat_map(|it| it.voters)
                .map(|it| it.name)
                .collect(),
            customers: CustomersStatus::of(&plan),
            undeclared_attributes: node.undeclared_attributes(),
            limits_without_slots: node.limits_without_slots(),
            lacks_room_for_slots: node.lacks_room_for_slots(),
            reload_warnings: file.warnings.iter().map(|it| first_line(it)).collect(),
            skipped_rows: first_lines(&node.settings().skipped_rows),
            failed_reloads: node.reloads().failures(),
            reload_error: file.failure.map(|failure| first_line(&failure.error)),
            needs_restart: file.needs_restart,
            not_renewed: first_lines(&file.not_renewed),
            restart_error: node.restarts().status().restart_error.as_deref().map(first_line),
            unreached: unreached.filter_map(|peer| peer.name.clone()).collect(),
            links: status.map(links_of).unwrap_or_default(),
            indirect: status.map_or(0, |it| it.indirect as u64),
            short_wait_denials: ListenerKind::ALL
                .map(|it| node.counters().short_waits(it))
                .iter()
                .sum(),
            has_untracked_usage: member.is_some_and(MemberReport::has_untracked_usage),
            lag_ms,
            is_lagging: member.is_some_and(|member| lag_ms > usual_ms(member)),
            busy_percent: member.map_or(0, |it| it.status.busy_percent),
            behind_ms: status.map_or(0, |it| it.behind_ms),
            is_saturated: status.is_some_and(|it| it.is_saturated),
            sampling_weight: status.map_or(1, |it| it.sampling_weight),
            overload: node.overload(),
            storage: node.storage().map(|it| it.status()).map(|it| StorageHealth {
                bytes: it.bytes,
                saved_ago_ms: clock::unix_ms().saturating_sub(it.saved_at_ms),
                error: it.error.as_deref().map(first_line),
            }),
            certificate_ends_s: member.map(|it| it.status.certificate_expiry.unix_s),
            certificate_due_s: member.map(|it| it.status.certificate_expiry.due_s),
            listener_certificate_ends_s: listener_expiry.map(|it| it.unix_s),
            listener_certificate_due_s: listener_expiry.map(|it| it.due_s),
            notices,
            is_refusing_clients: node.is_refusing_clients(),
            refused_refund: node.refused_refund(),
            entries: usage.entries,
            entries_max: usage.entries_max,
            memory_percent: occupancy.used_permille / 10,
            evictable_percent: occupancy.evictable_permille / 10,
            largest_limit: occupancy.largest.map(|(name, permille)| LargestLimit {
                evicts: plan.rules().iter().any(|rule| rule.name() == name && rule.evicts()),
                name,
                percent: permille / 10,
            }),
            has_gap: status.is_some_and(|it| it.has_gap),
        }
    }
}

fn links_of(status: &cluster::Status) -> Vec<LinkHealth> {
    let link = |peer: &cluster::PeerStatus| {
        Some(LinkHealth {
            name: peer.name.clone()?,
            late_percent: peer.late_percent,
            distance_us: regional_distance_us(&status.region, peer),
        })
    };
    status.peers.iter().filter(|peer| peer.heard_ms.is_some()).filter_map(link).collect()
}

fn first_line(message: &str) -> String {
    message.chars().take_while(|it| *it != '\n').take(MESSAGE_CHARS_MAX).collect()
}

fn first_lines(faults: &[String]) -> Vec<String> {
    faults.iter().take(FILE_FAULTS_MAX).map(|it| first_line(it)).collect()
}
