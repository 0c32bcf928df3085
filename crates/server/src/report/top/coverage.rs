//! Decides whose data a report lacks. Each host that may have answered checks must contribute, and
//! a process knows only the time since its own start.

use compact::{SortedMap, SortedSet};
use serving::node::Node;
use serving::node::member_report::MemberReport;

use super::TopJson;
use crate::report::cluster_status::AbsentJson;

/// What a sum leaves out.
#[derive(Debug)]
pub(in crate::report) struct Coverage {
    /// See [`TopJson::lacking`].
    pub(in crate::report) lacking: Vec<String>,
    /// See [`TopJson::partial`].
    pub(in crate::report) partial: SortedMap<String, u64>,
}

impl Coverage {
    /// Judges the sum of `parts`, for which `node` has asked over so many `minutes`.
    pub(in crate::report) fn of(
        node: &Node,
        member: Option<&MemberReport>,
        parts: &[(&str, &TopJson)],
        minutes: u8,
    ) -> Self {
        let window_ms = parts.iter().map(|(_, it)| it.window_ms).max().unwrap_or(0);
        let mut hosts = hosts_seen_ago_ms(node, member);
        hosts.retain(|name, ago_ms| *ago_ms <= window_ms && parts.iter().all(|it| it.0 != name));
        let to_name = |it: String| if it.is_empty() { "an expected member".into() } else { it };

        // Nodes that start together wait for each other, so none of them has missed a check. A
        // process that started later may have replaced one that no peer has ever seen.
        let first_ready_ms = parts.iter().map(|(_, it)| Some(it.startup?.ready_ms)).min().flatten();
        let wanted_ms = window_ms.min(u64::from(minutes) * 60_000);
        let partial = parts.iter().filter(|(_, part)| {
            let was_in_time = part.startup.is_some_and(|it| Some(it.started_ms) <= first_ready_ms);
            part.window_ms < wanted_ms && !was_in_time
        });
        Self {
            lacking: hosts.into_keys().map(to_name).collect(),
            partial: partial.map(|(name, it)| ((*name).to_owned(), it.window_ms)).collect(),
        }
    }
}

/// The other hosts of the last week, each with the milliseconds since it may last have served.
pub(in crate::report) fn hosts_seen_ago_ms(
    node: &Node,
    member: Option<&MemberReport>,
) -> SortedMap<String, u64> {
    let Some(MemberReport { status, .. }) = member else { return SortedMap::new() };
    let mut hosts = node.members_seen_ago_ms(status);
    // A host that is still in `peers` may be back, and unable to connect.
    let left = status.left.iter().filter(|it| it.is_listed).map(|it| it.name.clone());
    hosts.extend(expected_hosts(status).into_iter().chain(left).map(|name| (name, 0)));
    hosts
}

/// The other hosts that may be serving now, with or without a link. One whose name is unknown
/// appears as its entry of `peers`, or else as an empty name.
pub(in crate::report) fn expected_hosts(status: &member::Status) -> SortedSet<String> {
    let mut hosts: SortedSet<_> = status.unresolved.iter().map(|it| it.0.clone()).collect();
    for AbsentJson { entry, hosts: count, nodes, .. } in AbsentJson::all(status) {
        hosts.extend((count > nodes.len() as u64).then_some(entry).into_iter().chain(nodes));
    }
    // An entry says more about a member that never connected than an empty name does.
    let unnamed = hosts.is_empty().then(String::new);
    hosts.extend(status.cluster.peers.iter().filter_map(|it| it.name.clone().or(unnamed.clone())));
    hosts.extend(status.forgotten.iter().map(|it| it.name.clone()));
    hosts
}

#[cfg(test)]
mod tests {
    use serving::node::{Startup, scripted};

    use super::*;

    #[test]
    fn a_part_is_short_if_it_started_after_another_was_ready() {
        let part = |started_ms, ready_ms| TopJson {
            window_ms: 400_000 - started_ms,
            startup: Some(Startup { started_ms, ready_ms }),
            ..TopJson::default()
        };
        let is_partial = |a: TopJson, b: TopJson| {
            let parts = [("a", &a), ("b", &b)];
            Coverage::of(&Node::with_burst(1), None, &parts, 5).partial.contains_key("b")
        };
        assert!(!is_partial(part(300_000, 303_000), part(303_000, 303_100)));
        assert!(is_partial(part(300_000, 303_000), part(303_001, 303_100)));
        assert!(!is_partial(part(41_000, 42_000), part(100_000, 100_100)), "it has five minutes");
        let unknown = TopJson { startup: None, ..part(300_000, 303_000) };
        assert!(is_partial(unknown, part(303_000, 303_100)));
    }

    #[test]
    fn an_entry_that_does_not_resolve_is_expected() {
        let hosts = expected_hosts(&scripted::sample().status);
        assert_eq!(Vec::from_iter(hosts), ["a", "c", "edge-9:7401"]);
    }
}
