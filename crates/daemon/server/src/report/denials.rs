//! The response of `POST /v1/denials`: one caller's denials of the last day, on all members.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use config::is_shared_key;
use limiter::Wait;
use limiter::internals::{DENIALS_KEPT_NS, DenialKind, Objection};
use serde::{Deserialize, Serialize};

use super::denial_search::{DenialSearch, SearchError};
use super::query::{NoReport, Query, ask};
use crate::node::Node;
use crate::node::forwarded::INVALID;

/// How far back a search looks.
const KEPT_MS: u64 = DENIALS_KEPT_NS / 1_000_000;
/// The runs that one node reports, and likewise its gaps. They must fit into a reply to a peer.
const ROWS_MAX: usize = 200;

/// The result of a search. Times are Unix milliseconds, by the clock of the node in question.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DenialsJson {
    /// The time of the search.
    pub now_ms: u64,
    /// The nodes that have searched, sorted.
    pub nodes: Vec<String>,
    /// The latest comes first.
    pub denials: Vec<RunJson>,
    /// The same for requests that were refused as ambiguous, or would be without shadow mode.
    pub ambiguous: Vec<RunJson>,
    /// No later denial is missing. `None` means that a member has not searched.
    pub complete_since_ms: Option<u64>,
    /// Why that is less than a day ago. The latest comes first.
    pub gaps: Vec<GapJson>,
    /// See [`limiter::internals::Denials::missing`].
    pub missing: BTreeSet<String>,
    /// The rules that have denied this caller too, but whose conditions the given values fail.
    pub left_out: BTreeSet<String>,
}

/// Denials by one rule on one node, without a pause of ten minutes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunJson {
    /// The node that has denied.
    pub node: String,
    /// `name` or `name/override`. It is empty if no limit has decided.
    pub limit_name: String,
    /// The key template that was looked up. The run has the denials of all who share those values.
    pub by: String,
    /// Whether all callers share the bucket, so that the denials may be those of others.
    pub shared: bool,
    /// The reason, as in a decision. An ambiguous request has `invalid` if it was refused, and
    /// `shadow_invalid` if it would once the shadow limits are enforced.
    pub reason: String,
    /// What made the requests ambiguous, in a few words.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// Whether the requests were peeks.
    pub peek: bool,
    /// The number of denials.
    pub count: u64,
    /// The time of the first one.
    pub first_ms: u64,
    /// The time of the last one.
    pub last_ms: u64,
}

/// A time of which one node's denials may be missing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GapJson {
    /// It is empty for a member that has never connected.
    pub node: String,
    /// Why they may be missing.
    pub cause: GapCause,
    /// The limit, if the gap concerns only one.
    pub limit: Option<String>,
    /// The end of the gap. `None` means that it lasts until now.
    pub until_ms: Option<u64>,
}

/// See [`GapJson`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum GapCause {
    /// The node's process began then.
    Started,
    /// Newer denials of the same limit have taken their place.
    Overwritten,
    /// The node has more runs than it reports.
    Cut,
    /// The member has no link, or has not replied in time.
    Unreachable,
    /// The member is part of another program.
    #[serde(other)]
    NoHistory,
}

impl DenialsJson {
    /// Searches this node and its peers.
    pub(crate) async fn of_fleet(
        node: &Arc<Node>,
        search: DenialSearch,
    ) -> Result<Self, SearchError> {
        let query = Query::Denials { search: Box::new(search.clone()) };
        let mut all = Self::of_node(node, search).await?;
        let mut unasked = other_members(node).await;
        for (name, reply) in ask::<Self>(node, &query).await {
            unasked.remove(&name);
            match reply {
                Ok(reply) => all.add(reply),
                Err(NoReport::Silent) => all.add_absent(name, GapCause::Unreachable),
                Err(NoReport::Declined) => {
                    all.add_absent(name, GapCause::NoHistory);
                }
            }
        }
        unasked.into_iter().for_each(|name| all.add_absent(name, GapCause::Unreachable));
        all.sort();
        let day_ago_ms = all.now_ms.saturating_sub(KEPT_MS);
        all.complete_since_ms = all.gaps.first().map_or(Some(day_ago_ms), |it| it.until_ms);
        Ok(all)
    }

    /// This node's part.
    pub(super) async fn of_node(
        node: &Arc<Node>,
        search: DenialSearch,
    ) -> Result<Self, SearchError> {
        let node = Arc::clone(node);
        // Many rules take a while, and would block a worker thread's checks.
        let read = move || Self::read(&node, node.clock().now_ns(), &search);
        // A node that stops cancels the task. The result then lists no node that has searched.
        tokio::task::spawn_blocking(read).await.unwrap_or_else(|_| Ok(Self::default()))
    }

    fn read(node: &Node, now_ns: u64, search: &DenialSearch) -> Result<Self, SearchError> {
        let denials = search.run(node, now_ns)?;
        let unix_ms = |ns| node.clock().unix_ms(ns, Wait::ZERO).expect("the wait is finite");
        let gap = |cause, limit, until_ms| GapJson {
            node: node.name().to_owned(),
            cause,
            limit,
            until_ms: Some(until_ms),
        };
        let runs = denials.found.into_iter().map(|it| RunJson {
            node: node.name().to_owned(),
            limit_name: it.limit_name,
            shared: is_shared_key(&it.by),
            by: it.by,
            reason: reason_of(it.kind).to_owned(),
            cause: match it.kind {
                DenialKind::Ambiguous(objection) => Some(objection.ambiguity().summary().into()),
                DenialKind::Verdict { .. } => None,
            },
            peek: matches!(it.kind, DenialKind::Verdict { is_peek: true, .. }),
            count: it.run.count,
            first_ms: unix_ms(it.run.first_ns),
            last_ms: unix_ms(it.run.last_ns),
        });
        let overwritten = denials.overwritten.into_iter();
        let gaps =
            overwritten.map(|(limit, ns)| gap(GapCause::Overwritten, Some(limit), unix_ms(ns)));
        let left_out = denials.ruled_out.into_iter().filter(|it| !is_shared_key(&it.by));
        let mut own = Self {
            now_ms: unix_ms(now_ns),
            nodes: vec![node.name().to_owned()],
            denials: runs.collect(),
            ambiguous: Vec::new(),
            complete_since_ms: None,
            gaps: gaps.collect(),
            missing: denials.missing,
            left_out: left_out.take(ROWS_MAX).map(|it| it.limit_name).collect(),
        };
        own.sort();
        own.gaps.truncate(ROWS_MAX);
        own.gaps.extend(own.denials.get(ROWS_MAX).map(|it| gap(GapCause::Cut, None, it.last_ms)));
        own.denials.truncate(ROWS_MAX);
        own.ambiguous = own.denials.extract_if(.., |run| run.cause.is_some()).collect();
        let began_ns = denials.began_ns.expect("every node keeps a history");
        if now_ns < began_ns + DENIALS_KEPT_NS {
            own.gaps.push(gap(GapCause::Started, None, unix_ms(began_ns)));
        }
        Ok(own)
    }

    fn add(&mut self, other: Self) {
        self.nodes.extend(other.nodes);
        self.denials.extend(other.denials);
        self.ambiguous.extend(other.ambiguous);
        self.gaps.extend(other.gaps);
        self.missing.extend(other.missing);
        self.left_out.extend(other.left_out);
    }

    fn add_absent(&mut self, node: String, cause: GapCause) {
        self.gaps.push(GapJson { node, cause, limit: None, until_ms: None });
    }

    fn sort(&mut self) {
        self.nodes.sort();
        self.denials.sort_by_key(|it| Reverse(it.last_ms));
        self.ambiguous.sort_by_key(|it| Reverse(it.last_ms));
        self.gaps.sort_by_key(|it| Reverse(it.until_ms.unwrap_or(u64::MAX)));
    }
}

fn reason_of(kind: DenialKind) -> &'static str {
    match kind {
        DenialKind::Verdict { reason, .. } => reason.as_str(),
        DenialKind::Ambiguous(Objection::Enforced(_)) => INVALID,
        DenialKind::Ambiguous(Objection::Shadow(_)) => "shadow_invalid",
    }
}

/// The names of the peers and of the members that were forgotten lately.
async fn other_members(node: &Node) -> BTreeSet<String> {
    let Some(member) = node.member_report().await else { return BTreeSet::new() };
    let peers = member.status.cluster.peers.iter().map(|it| it.name.clone().unwrap_or_default());
    peers.chain(member.status.forgotten.iter().map(|it| it.name.clone())).collect()
}
