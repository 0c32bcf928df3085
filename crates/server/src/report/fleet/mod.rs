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

use compact::{CompactSort, SortedMap};
use limiter::internals::TOP_MINUTES_MAX;
use serde::{Deserialize, Serialize};
use serving::host::clock;
use serving::node::Node;
use serving::node::access::Audience;
use serving::node::findings::{Finding, as_notices};
use serving::node::member_report::MemberReport;
use serving::node::traffic::{FleetStep, TRAFFIC_STEP_S, TrafficMinute, TrafficStep};

pub use self::health::{Health, LargestLimit, LinkHealth, StorageHealth};
pub(super) use self::limit_values::LimitValues;
pub use self::limits::FleetLimit;
use self::skips::LimitSkips;
use super::cluster_status::{AbsentJson, ClusterStatusJson, LeftJson};
use super::exact::ExactJson;
use super::query::{NoReport, Query, RankedBy, ask};
use super::top::{Coverage, TopJson, hosts_seen_ago_ms, label_modes};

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
    pub attention: Vec<Finding>,
    /// What may be intended, and so needs no attention.
    #[serde(with = "as_notices")]
    pub notices: Vec<Finding>,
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
    skips: Vec<LimitSkips>,
    /// The problems that it finds in its own checks.
    #[serde(default)]
    problems: Vec<Finding>,
    /// The notices that it finds in them.
    #[serde(rename = "findings", with = "as_notices")]
    notices: Vec<Finding>,
}

impl MemberReply {
    pub(super) fn of(node: &Node, member: Option<&MemberReport>, audience: Audience) -> Self {
        let now_ns = node.clock().now_ns();
        let (problems, notices) = node.findings().into_iter().partition(Finding::is_problem);
        let recent = node.limiter().top(now_ns, TOP_MINUTES_MAX, 0);
        let mut health = Health::of(node, member);
        for error in [&mut health.reload_error, &mut health.restart_error].into_iter().flatten() {
            *error = audience.error(std::mem::take(error));
        }
        Self {
            health,
            recent: TopJson {
                startup: Some(node.startup()),
                ..TopJson::from_top(&recent, RankedBy::Checks)
            },
            traffic: node.traffic(),
            skips: LimitSkips::of(node, now_ns.saturating_sub(recent.window_ns)),
            problems,
            notices,
        }
    }
}

impl FleetJson {
    /// Collects the reports of `node` and its peers.
    pub async fn of(node: &Node, audience: Audience) -> Self {
        let mut replies = ask::<MemberReply>(node, &Query::Member { audience }).await;
        let (member, at_ms) = (node.member_report().await, clock::unix_ms());
        let cluster = member.as_ref().map(|it| ClusterStatusJson::new(it, &node.limiter().plan()));
        replies
            .push((node.name().to_owned(), Ok(MemberReply::of(node, member.as_ref(), audience))));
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
        let seen = hosts_seen_ago_ms(node, member.as_ref());
        let steps = named().map(|(name, it)| (name, &it.traffic[..]));
        let traffic = node.fleet_traffic().add_up(steps, &seen, at_ms / 1_000);
        let own_findings = reports().flat_map(|it| it.problems.iter().chain(&it.notices));
        let fleet = attention::Fleet {
            own_name: node.name(),
            cluster: cluster.as_ref(),
            exact: exact.as_ref(),
            members: &members,
            limits: &values,
            own_findings: own_findings.cloned().collect(),
            unix_s: clock::unix_s(),
        };
        let (attention, notices) = fleet.find().into_iter().partition(Finding::is_problem);
        Self {
            node: node.name().to_owned(),
            at_ms,
            has_admin_token: node.has_admin_token(),
            attention,
            exact,
            notices,
            left: cluster.as_ref().map(|it| it.left_members.clone()).unwrap_or_default(),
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
