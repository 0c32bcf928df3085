//! The response of `GET /v1/fleet`, which `rlnode status --fleet` and the live page read. It has no
//! keys.
//!
//! The node asks each peer for its [`Health`], and [`attention`] judges them all.

pub mod attention;
mod health;
mod limit_values;
mod links;
mod share_denials;

use std::collections::{BTreeMap, BTreeSet};

use limiter::TOP_MINUTES_MAX;
use serde::{Deserialize, Serialize};

use self::attention::Attention;
pub use self::health::{Health, LargestLimit, LinkHealth, StorageHealth};
pub(super) use self::limit_values::LimitValues;
use super::cluster_status::{AbsentJson, ClusterStatusJson};
use super::exact::ExactJson;
use super::query::{NoReport, Query, RankedBy, ask};
use super::top::TopJson;
use crate::host::clock;
use crate::node::Node;
use crate::node::member_report::MemberReport;
use crate::node::traffic::{TRAFFIC_STEP_S, TRAFFIC_STEPS_MAX, TrafficStep};

/// A step counts once it has ended this long ago, because its replies may be that old.
const STEP_SETTLED_S: u64 = 2;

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
    #[serde(default)]
    pub notices: Vec<FleetNotice>,
    /// The members and the recently forgotten ones, sorted by name.
    pub members: Vec<FleetMember>,
    /// The entries of its `peers` that lead to a host without a link.
    pub absent: Vec<AbsentJson>,
    /// The voters of the exact limits, if the file has any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exact: Option<ExactJson>,
    /// The time that `limits` covers, in milliseconds.
    pub window_ms: u64,
    /// The limits that had checks lately. The one with the most denials comes first.
    pub limits: Vec<FleetLimit>,
    /// The length of a step of `traffic`.
    pub step_s: u64,
    /// The recent checks of the members that report, oldest first.
    pub traffic: Vec<TrafficStep>,
}

/// A listener that is open to other hosts, or a limit that denies for `share`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FleetNotice {
    /// The members that it concerns.
    pub subjects: Vec<String>,
    /// What happens, and which setting changes it.
    pub text: String,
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

/// The recent checks of one limit and its overrides.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FleetLimit {
    /// The limit's name. The empty name has the denials that belong to no limit, such as bans.
    pub name: String,
    /// Whether its denials stopped no request.
    pub shadow: bool,
    /// Whether it is an exact limit on the asked node.
    #[serde(default)]
    pub exact: bool,
    /// Checks that it admitted or denied.
    pub checks: u64,
    /// Checks that it denied.
    pub denied: u64,
}

/// What a member contributes to the report.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct MemberReply {
    health: Health,
    /// The totals of its heavy hitters, without keys.
    recent: TopJson,
    traffic: Vec<TrafficStep>,
}

impl MemberReply {
    pub(super) fn of(node: &Node, member: Option<&MemberReport>) -> Self {
        let recent = node.limiter().top(node.clock().now_ns(), TOP_MINUTES_MAX, 0);
        Self {
            health: Health::of(node, member),
            recent: TopJson::from_top(&recent, RankedBy::Checks),
            traffic: node.traffic(),
        }
    }
}

impl FleetJson {
    /// Collects the reports of `node` and its peers.
    pub async fn of(node: &Node) -> Self {
        let mut replies = ask::<MemberReply>(node, &Query::Member).await;
        let (member, at_ms) = (node.member_report().await, clock::unix_ms());
        let cluster = member.as_ref().map(|it| ClusterStatusJson::new(it, &node.limiter().plan()));
        replies.push((node.name().to_owned(), Ok(MemberReply::of(node, member.as_ref()))));
        let members = list_members(node.name(), cluster.as_ref(), &replies);
        let exact = ExactJson::of(node);
        let values = LimitValues::of_fleet(node, &members).await;

        let reports = || replies.iter().filter_map(|(_, reply)| reply.as_ref().ok());
        let mut recent = limiter::Top::default();
        reports().for_each(|report| recent.add(report.recent.to_top()));
        let TopJson { window_ms, limits, .. } = TopJson::from_top(&recent, RankedBy::Checks);
        let plan = node.limiter().plan();
        let exact_limits: BTreeSet<_> =
            plan.rules().iter().filter(|it| it.is_exact()).map(|it| it.limit_name()).collect();
        let limits = limits.into_iter().map(|it| FleetLimit {
            exact: exact_limits.contains(&*it.name),
            name: it.name,
            shadow: it.shadow,
            checks: it.checks.total,
            denied: it.denials.total,
        });
        let traffic = add_up(reports().flat_map(|report| &report.traffic), at_ms / 1_000);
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
            notices: merge_notices(&members),
            members,
            absent: cluster.as_ref().map(|it| it.absent.clone()).unwrap_or_default(),
            cluster: cluster.map(|it| it.name),
            window_ms,
            limits: limits.collect(),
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
        let health = reply.and_then(|it| it.as_ref().ok()).map(|it| it.health.clone());
        let no_report = (is_linked && health.is_none())
            .then(|| reply.and_then(|it| it.as_ref().err().copied()).unwrap_or(NoReport::Silent));
        FleetMember { name: name.to_owned(), state, since_ms, health, no_report }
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
    all.sort_by(|a, b| a.name.cmp(&b.name));
    all.dedup_by(|a, b| a.name == b.name);
    all
}

fn merge_notices(members: &[FleetMember]) -> Vec<FleetNotice> {
    let mut by_text = BTreeMap::<_, Vec<_>>::new();
    for FleetMember { name, health, .. } in members {
        for text in health.iter().flat_map(|it| &it.notices) {
            by_text.entry(text.clone()).or_default().push(name.clone());
        }
    }
    by_text.into_iter().map(|(text, subjects)| FleetNotice { subjects, text }).collect()
}

/// Adds up the steps of all members that have settled at `unix_s`.
fn add_up<'s>(steps: impl Iterator<Item = &'s TrafficStep>, unix_s: u64) -> Vec<TrafficStep> {
    let last_s = unix_s.saturating_sub(TRAFFIC_STEP_S + STEP_SETTLED_S);
    let first_s = last_s.saturating_sub(TRAFFIC_STEP_S * (TRAFFIC_STEPS_MAX as u64 - 1));
    let mut sums = BTreeMap::new();
    for step in steps.filter(|step| (first_s..=last_s).contains(&step.at_s)) {
        let sum = sums.entry(step.at_s).or_insert(TrafficStep { admitted: 0, denied: 0, ..*step });
        sum.admitted = sum.admitted.saturating_add(step.admitted);
        sum.denied = sum.denied.saturating_add(step.denied);
    }
    sums.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_steps_of_members_add_up_once_they_have_settled() {
        let step = |at_s, admitted| TrafficStep { at_s, admitted, denied: 2 * admitted };
        let steps = [step(5, 9), step(1_000, 1), step(1_005, 2), step(1_000, 4), step(1_010, 8)];
        assert_eq!(add_up(steps.iter(), 1_016), [step(1_000, 5), step(1_005, 2)]);
    }
}
