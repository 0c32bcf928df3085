//! The response of `POST /v1/denials`: one caller's denials of the last week, on all members.

use std::cmp::Reverse;
use std::sync::Arc;

use compact::{CompactSort, SortedMap, SortedSet};
use config::is_shared_key;
use limiter::Wait;
use limiter::internals::{DENIALS_KEPT_NS, DenialGap, DenialKind, FoundDenials, Objection};
use serde::{Deserialize, Serialize};
use serving::node::Node;
use serving::node::forwarded::INVALID;

use super::denial_search::{DenialSearch, SearchError};
use super::query::{NoReport, Query, ask};
use super::top::expected_hosts;

/// How far back a search looks.
const KEPT_MS: u64 = DENIALS_KEPT_NS / 1_000_000;
/// The runs that one node reports, and likewise its gaps. They must fit into a reply to a peer.
const ROWS_MAX: usize = 200;

/// The result of a search. Times are Unix milliseconds, by the clock of the node in question.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DenialsJson {
    /// The time of the search.
    pub now_ms: u64,
    /// The earliest time that the search has covered.
    pub since_ms: Option<u64>,
    /// The nodes that have searched, sorted.
    pub nodes: Vec<String>,
    /// The latest comes first.
    pub denials: Vec<RunJson>,
    /// The same for requests that were refused as ambiguous, or would be without shadow mode.
    pub ambiguous: Vec<RunJson>,
    /// No later denial is missing. `None` means that a member has not searched.
    pub complete_since_ms: Option<u64>,
    /// Why that is less than a week ago. The latest comes first.
    pub gaps: Vec<GapJson>,
    /// See [`limiter::internals::Denials::missing`].
    pub missing: SortedSet<String>,
    /// The rules that have denied this caller too, but whose conditions the given values fail.
    pub left_out: SortedSet<String>,
    /// Only in a reply to a peer: the other members of the week, each with its latest time as one.
    #[serde(default, skip_serializing_if = "SortedMap::is_empty")]
    members: SortedMap<String, u64>,
}

/// Denials by one rule on one node, without a pause of ten minutes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunJson {
    /// The node that has denied.
    pub node: String,
    /// `name` or `name/override`. It is empty if no limit has decided.
    pub limit_name: String,
    /// The key template or the part of it that was looked up. The run has the denials of all who share those values.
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
    /// A host that has never connected appears as its entry of `peers`, or else as an empty name.
    pub node: String,
    /// Why they may be missing.
    pub cause: GapCause,
    /// The limit, if the gap concerns only one.
    pub limit: Option<String>,
    /// The beginning of the gap. `None` means that it covers all earlier times.
    pub since_ms: Option<u64>,
    /// The end of the gap. `None` means that it lasts until now.
    pub until_ms: Option<u64>,
}

/// See [`GapJson`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum GapCause {
    /// The node's process began then, and has no stored denials of the time before.
    Started,
    /// Other denials of the same limit have taken their place.
    Overwritten,
    /// The node has more runs than it reports.
    Cut,
    /// The member has no link, or has not replied in time.
    Unreachable,
    /// The node is no longer a member, and has taken its denials with it.
    Left,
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
        let mut unanswered = SortedMap::new();
        if let Some(member) = node.member_report().await {
            node.note_members(&member.status);
            let hosts = expected_hosts(&member.status).into_iter();
            unanswered.extend(hosts.map(|name| (name, GapCause::Unreachable)));
        }
        let mut all = Self::of_node(node, search).await?;
        for (name, reply) in ask::<Self>(node, &query).await {
            match reply {
                Ok(reply) => all.add(reply),
                Err(NoReport::Silent) => _ = unanswered.insert(name, GapCause::Unreachable),
                Err(NoReport::Declined) => _ = unanswered.insert(name, GapCause::NoHistory),
            }
        }
        unanswered.retain(|name, _| !all.nodes.contains(name));
        let to_gap = |(name, cause)| GapJson::until(name, cause, None);
        all.gaps.extend(unanswered.into_iter().map(to_gap));
        all.conclude();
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
        let since_ns = now_ns.saturating_sub(DENIALS_KEPT_NS);
        let gap = |cause, limit, gap: DenialGap| GapJson {
            limit,
            since_ms: (gap.since_ns > since_ns).then(|| unix_ms(gap.since_ns)),
            ..GapJson::until(node.name().to_owned(), cause, Some(unix_ms(gap.until_ns)))
        };
        let runs = denials.found.into_iter().map(|it| RunJson {
            node: node.name().to_owned(),
            shared: is_shared(&it),
            limit_name: it.limit_name,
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
        let gaps = overwritten.map(|(limit, lost)| gap(GapCause::Overwritten, Some(limit), lost));
        let left_out = denials.ruled_out.into_iter().filter(|it| !is_shared(it));
        let members = node.roster().lock().to_recent(now_ns);
        let mut own = Self {
            now_ms: unix_ms(now_ns),
            since_ms: Some(unix_ms(now_ns).saturating_sub(KEPT_MS)),
            nodes: vec![node.name().to_owned()],
            denials: runs.collect(),
            ambiguous: Vec::new(),
            complete_since_ms: None,
            gaps: gaps.collect(),
            missing: denials.missing,
            left_out: left_out.take(ROWS_MAX).map(|it| it.limit_name).collect(),
            members: members.into_iter().map(|(name, ns)| (name, unix_ms(ns))).collect(),
        };
        own.sort();
        own.gaps.truncate(ROWS_MAX);
        let cut = own.denials.get(ROWS_MAX);
        own.gaps
            .extend(cut.map(|it| GapJson::until(it.node.clone(), GapCause::Cut, Some(it.last_ms))));
        own.denials.truncate(ROWS_MAX);
        own.ambiguous = own.denials.extract_if(.., |run| run.cause.is_some()).collect();
        own.gaps.extend(denials.stops.into_iter().map(|stop| gap(GapCause::Started, None, stop)));
        Ok(own)
    }

    fn add(&mut self, other: Self) {
        for (name, seen_ms) in other.members {
            let latest_ms = self.members.entry(name).or_default();
            *latest_ms = seen_ms.max(*latest_ms);
        }
        self.nodes.extend(other.nodes);
        self.denials.extend(other.denials);
        self.ambiguous.extend(other.ambiguous);
        self.gaps.extend(other.gaps);
        self.missing.extend(other.missing);
        self.left_out.extend(other.left_out);
    }

    /// Names the members of the week that nobody has asked, and says how far the list is complete.
    fn conclude(&mut self) {
        let mut gone = std::mem::take(&mut self.members);
        gone.retain(|name, _| {
            !self.nodes.contains(name) && self.gaps.iter().all(|gap| gap.node != *name)
        });
        let have_all_searched = gone.is_empty() && !self.nodes.is_empty();
        let to_gap = |(name, seen_ms)| GapJson::until(name, GapCause::Left, Some(seen_ms));
        self.gaps.extend(gone.into_iter().map(to_gap));
        self.sort();
        let since_ms = self.gaps.first().map_or(self.since_ms, |it| it.until_ms);
        self.complete_since_ms = since_ms.filter(|_| have_all_searched);
    }

    fn sort(&mut self) {
        self.nodes.compact_sort();
        self.denials.compact_sort_by_key(|it| Reverse(it.last_ms));
        self.ambiguous.compact_sort_by_key(|it| Reverse(it.last_ms));
        self.gaps.compact_sort_by_key(|it| Reverse(it.until_ms.unwrap_or(u64::MAX)));
    }
}

impl GapJson {
    /// A gap in all limits, without a beginning.
    fn until(node: String, cause: GapCause, until_ms: Option<u64>) -> Self {
        Self { node, cause, limit: None, since_ms: None, until_ms }
    }
}

/// A route or a segment of the path names a resource, and not its caller.
fn is_shared(found: &FoundDenials) -> bool {
    let without = |by: String, field| by.replace(&format!("{{{field}}}"), "");
    is_shared_key(&found.path_fields.iter().fold(found.by.clone(), without))
}

fn reason_of(kind: DenialKind) -> &'static str {
    match kind {
        DenialKind::Verdict { reason, .. } => reason.as_str(),
        DenialKind::Ambiguous(Objection::Enforced(_)) => INVALID,
        DenialKind::Ambiguous(Objection::Shadow(_)) => "shadow_invalid",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reply_of(name: &str) -> DenialsJson {
        let since_ms = Some(9 * KEPT_MS);
        let nodes = vec![name.to_owned()];
        DenialsJson { now_ms: 10 * KEPT_MS, since_ms, nodes, ..DenialsJson::default() }
    }

    /// The causes of the gaps and the start of the complete part, if `a` has this `reply` of a peer.
    fn concluded(reply: DenialsJson) -> (Vec<GapCause>, Option<u64>) {
        let mut all = reply_of("a");
        all.add(reply);
        all.conclude();
        (all.gaps.iter().map(|it| it.cause).collect(), all.complete_since_ms)
    }

    #[test]
    fn the_week_is_complete_only_if_each_of_its_members_has_searched() {
        let whole =
            |known: &str| DenialsJson { members: [(known.to_owned(), 5)].into(), ..reply_of("b") };
        assert_eq!(concluded(whole("a")), (vec![], Some(9 * KEPT_MS)));
        assert_eq!(concluded(whole("c")), (vec![GapCause::Left], None));
    }
}
