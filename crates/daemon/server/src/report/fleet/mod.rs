//! The response of `GET /v1/fleet`, which `rlnode status --fleet` and the live page read. It has no
//! keys.
//!
//! The node asks each peer for its [`Health`], and [`attention`] judges them all.

pub mod attention;
mod health;
mod limit_values;
mod limits;
mod links;
mod share_denials;
mod skips;
mod stops;

use compact::{CompactSort, SortedMap};
use limiter::internals::TOP_MINUTES_MAX;
use serde::{Deserialize, Serialize};
use serving::host::clock;
use serving::node::Node;
use serving::node::access::Audience;
use serving::node::findings::Finding;
use serving::node::member_report::MemberReport;
use serving::node::traffic::{FleetStep, TRAFFIC_STEP_S, TrafficMinute, TrafficStep};

use self::attention::Attention;
pub use self::health::{Health, LargestLimit, LinkHealth, StorageHealth};
pub(super) use self::limit_values::LimitValues;
pub use self::limits::FleetLimit;
use self::skips::LimitSkips;
use super::cluster_status::{AbsentJson, ClusterStatusJson, LeftJson};
use super::exact::ExactJson;
use super::query::{NoReport, Query, RankedBy, ask};
use super::top::{Coverage, TopJson, label_modes};

/// The fleet as one node sees it. Fields may be added.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FleetJson {
    /// The node that was asked.
    pub node: String,
    /// The name of its cluster. `None` means that it is standalone.
    pub cluster: Option<String>,
    /// Its wall clock, in Unix milliseconds.
    pub at_ms: u64,
    /// Whether it accepts an admin token.
    pub has_admin_token: bool,
    /// What needs attention, the most urgent first.
    pub attention: Vec<Attention>,
    /// What may be intended, and so needs no attention.
    pub notices: Vec<FleetNotice>,
    /// The members and the recently forgotten ones, sorted by name.
    pub members: Vec<FleetMember>,
    /// The entries of its `peers` that lead to a host without a link.
    pub absent: Vec<AbsentJson>,
    /// The members that have left cleanly in the last hour. They need no attention.
    pub left: Vec<LeftJson>,
    /// The voters of the exact limits, if the file has any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exact: Option<ExactJson>,
    /// The time that `limits` covers, in milliseconds.
    pub window_ms: u64,
    /// The members of that time whose checks `limits` lacks.
    pub lacking: Vec<String>,
    /// See [`TopJson::partial`].
    pub partial: SortedMap<String, u64>,
    /// The limits that had checks lately. The one with the most denials comes first.
    pub limits: Vec<FleetLimit>,
    /// The other limits. The one that has skipped the most checks comes first.
    pub idle_limits: Vec<FleetLimit>,
    /// Checks that `limits` lacks, because too many other limits had checks in their minute.
    pub untracked_checks: u64,
    /// The length of a step of `traffic`.
    pub step_s: u64,
    /// The recent checks of the members that report, or did so to an earlier request, oldest first.
    pub traffic: Vec<FleetStep>,
}

/// Something that may be intended, such as an open listener or a host without checks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FleetNotice {
    /// Why a limit cannot work: `no_checks`, or a [`FindingKind`](serving::node::findings::FindingKind).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// The members that it concerns.
    pub subjects: Vec<String>,
    /// What happens, and which setting changes it.
    pub text: String,
}

impl FleetNotice {
    /// The notices about rules that cannot work, as far as `node` can tell without its peers.
    pub(crate) fn of_rules(node: &Node) -> Vec<Self> {
        let skips = LimitSkips::of(node, node.clock().now_ns());
        [Self::of_findings(node), skips::notices(skips.iter().map(|it| (node.name(), it)))].concat()
    }

    fn of_findings(node: &Node) -> Vec<Self> {
        let to_notice = |Finding { kind, text }| Self {
            kind: Some(kind.as_str().to_owned()),
            subjects: vec![node.name().to_owned()],
            text,
        };
        node.findings().into_iter().map(to_notice).collect()
    }
}

/// One member of the fleet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FleetMember {
    /// Its name.
    pub name: String,
    /// Its state, as the asked node sees it.
    pub state: MemberState,
    /// Milliseconds since it went missing or was forgotten.
    pub since_ms: Option<u64>,
    /// What it reports about itself.
    pub health: Option<Health>,
    /// Why a linked member has no `health`.
    pub no_report: Option<NoReport>,
    /// Its traffic, if it reports.
    pub last_minute: Option<TrafficMinute>,
}

/// The state of a [`FleetMember`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MemberState {
    /// It shares its usage with the asked node, or is that node.
    Reachable,
    /// It has a link, but is not reachable yet.
    Linked,
    /// It has no link, and its part of every limit stays unused.
    Missing,
    /// It is no longer a member.
    Forgotten,
}

/// What a member contributes to the report.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct MemberReply {
    health: Health,
    /// The totals of its heavy hitters, without keys.
    recent: TopJson,
    traffic: Vec<TrafficStep>,
    /// Seconds since its steady traffic ended.
    stopped_for_s: Option<u64>,
    skips: Vec<LimitSkips>,
    findings: Vec<FleetNotice>,
}

impl MemberReply {
    pub(super) fn of(node: &Node, member: Option<&MemberReport>) -> Self {
        let now_ns = node.clock().now_ns();
        let unix_s = clock::unix_ms() / 1_000;
        let recent = node.limiter().top(now_ns, TOP_MINUTES_MAX, 0);
        let mut health = Health::of(node, member);
        for error in [&mut health.reload_error, &mut health.restart_error].into_iter().flatten() {
            *error = config::public::error(error);
        }
        Self {
            health,
            recent: TopJson {
                has_restarted: node.has_restarted(),
                ..TopJson::from_top(&recent, RankedBy::Checks)
            },
            traffic: node.traffic(),
            stopped_for_s: node.traffic_stopped_s().map(|at_s| unix_s.saturating_sub(at_s)),
            skips: LimitSkips::of(node, now_ns.saturating_sub(recent.window_ns)),
            findings: FleetNotice::of_findings(node),
        }
    }
}

impl FleetJson {
    /// Collects the reports of `node` and its peers.
    pub async fn of(node: &Node, audience: Audience) -> Self {
        let mut replies = ask::<MemberReply>(node, &Query::Member).await;
        let (member, at_ms) = (node.member_report().await, clock::unix_ms());
        let cluster = member.as_ref().map(|it| ClusterStatusJson::new(it, &node.limiter().plan()));
        replies.push((node.name().to_owned(), Ok(MemberReply::of(node, member.as_ref()))));
        let members = list_members(node.name(), cluster.as_ref(), &replies);
        let exact = ExactJson::of(node);
        let values = LimitValues::of_fleet(node, &members, audience).await;

        let reports = || replies.iter().filter_map(|(_, reply)| reply.as_ref().ok());
        let mut recent = limiter::internals::Top::default();
        reports().for_each(|report| recent.add(report.recent.to_top()));
        let plan = node.limiter().plan();
        label_modes(&mut recent, &plan);
        let skips = reports().flat_map(|report| &report.skips);
        let (limits, idle_limits) = limits::list(&plan, &recent, skips)
            .into_iter()
            .partition(|it| it.checks > 0 || it.denied > 0);
        let named =
            || replies.iter().filter_map(|(name, it)| Some((name.as_str(), it.as_ref().ok()?)));
        let parts: Vec<_> = named().map(|(name, it)| (name, &it.recent)).collect();
        let Coverage { lacking, partial } =
            Coverage::of(node, member.as_ref(), &parts, TOP_MINUTES_MAX);
        let seen =
            member.as_ref().map(|it| node.members_seen_ago_ms(&it.status)).unwrap_or_default();
        let steps = named().map(|(name, it)| (name, &it.traffic[..]));
        let traffic = node.fleet_traffic().add_up(steps, &seen, at_ms / 1_000);
        let left = cluster.as_ref().map(|it| it.left_members.clone()).unwrap_or_default();
        Self {
            node: node.name().to_owned(),
            at_ms,
            has_admin_token: node.has_admin_token(),
            attention: attention::find(
                node.name(),
                (cluster.as_ref(), exact.as_ref()),
                &members,
                &values,
                clock::unix_s(),
            ),
            exact,
            notices: [find_unlimited(&replies), notices_of_left(&left), merge_notices(&members)]
                .concat(),
            left,
            lacking,
            partial,
            members,
            absent: cluster.as_ref().map(|it| it.absent.clone()).unwrap_or_default(),
            cluster: cluster.map(|it| it.name),
            window_ms: recent.window_ns / 1_000_000,
            limits,
            idle_limits,
            untracked_checks: recent.untracked_checks,
            step_s: TRAFFIC_STEP_S,
            traffic,
        }
    }
}

fn list_members(
    own_name: &str,
    cluster: Option<&ClusterStatusJson>,
    replies: &[(String, Result<MemberReply, NoReport>)],
) -> Vec<FleetMember> {
    let member = |name: &str, state, since_ms| {
        let is_linked = matches!(state, MemberState::Reachable | MemberState::Linked);
        let reply = replies.iter().find(|(from, _)| is_linked && from == name).map(|(_, it)| it);
        let report = reply.and_then(|it| it.as_ref().ok());
        let health = report.map(|it| it.health.clone());
        let last_minute = report.map(|it| TrafficMinute::of(&it.traffic, 0));
        let no_report = (is_linked && health.is_none())
            .then(|| reply.and_then(|it| it.as_ref().err().copied()).unwrap_or(NoReport::Silent));
        FleetMember { name: name.to_owned(), state, since_ms, health, no_report, last_minute }
    };
    let peers = cluster.into_iter().flat_map(|it| &it.peers).filter_map(|peer| {
        let state = match (peer.is_reachable(), peer.is_missing()) {
            (true, _) => MemberState::Reachable,
            (_, true) => MemberState::Missing,
            _ => MemberState::Linked,
        };
        Some(member(peer.name.as_deref()?, state, peer.missing_ms))
    });
    let forgotten = cluster.into_iter().flat_map(|it| &it.forgotten_members);
    let forgotten = forgotten.map(|it| member(&it.name, MemberState::Forgotten, Some(it.ago_ms)));
    let mut all: Vec<_> =
        peers.chain([member(own_name, MemberState::Reachable, None)]).chain(forgotten).collect();
    // A peer can name a forgotten member again, which then counts as missing.
    all.compact_sort_by(|a, b| a.name.cmp(&b.name));
    all.dedup_by(|a, b| a.name == b.name);
    all
}

/// Finds the limits that cannot work, and the hosts whose requests may pass unlimited.
fn find_unlimited(replies: &[(String, Result<MemberReply, NoReport>)]) -> Vec<FleetNotice> {
    let reports: SortedMap<_, _> =
        replies.iter().filter_map(|(name, it)| Some((name.as_str(), it.as_ref().ok()?))).collect();
    let skips = reports.iter().flat_map(|(name, it)| it.skips.iter().map(|it| (*name, it)));
    let stops = reports.iter().filter_map(|(name, it)| Some((*name, it.stopped_for_s?)));
    let checks = reports.values().map(|it| TrafficMinute::of(&it.traffic, 0).checks);
    let stops = stops::notices(stops, checks.fold(0, u64::saturating_add));
    [merge_findings(&reports), skips::notices(skips), stops].concat()
}

fn merge_findings(reports: &SortedMap<&str, &MemberReply>) -> Vec<FleetNotice> {
    let mut by_text = SortedMap::<_, Vec<_>>::new();
    for (name, report) in reports {
        for FleetNotice { kind, text, .. } in report.findings.iter().cloned() {
            by_text.entry((kind, text)).or_default().push((*name).to_owned());
        }
    }
    by_text
        .into_iter()
        .map(|((kind, text), subjects)| FleetNotice { kind, subjects, text })
        .collect()
}

/// A planned restart must need no attention, and a host that `peers` no longer lists is no news.
fn notices_of_left(left: &[LeftJson]) -> Vec<FleetNotice> {
    let to_notice = |it: &LeftJson| FleetNotice {
        kind: None,
        subjects: vec![it.name.clone()],
        text: format!("{it}; start it again, or remove it from `peers` if it is gone for good"),
    };
    left.iter().filter(|it| it.listed).map(to_notice).collect()
}

fn merge_notices(members: &[FleetMember]) -> Vec<FleetNotice> {
    let mut by_text = SortedMap::<_, Vec<_>>::new();
    for FleetMember { name, health, .. } in members {
        for text in health.iter().flat_map(|it| &it.notices) {
            by_text.entry(text.clone()).or_default().push(name.clone());
        }
    }
    by_text.into_iter().map(|(text, subjects)| FleetNotice { kind: None, subjects, text }).collect()
}
