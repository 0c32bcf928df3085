//! Names the members of which a sum over the last minutes lacks all or a part.

use compact::SortedMap;
use serving::node::Node;
use serving::node::member_report::MemberReport;

use super::TopJson;

/// A member that began this much later than another may have replaced a process that stored nothing.
/// Those of one rollout begin closer together.
const LATE_START_MS: u64 = 30_000;

/// What a sum leaves out.
#[derive(Debug, Default, PartialEq, Eq)]
pub(in crate::report) struct Coverage {
    /// The members of its time that have not contributed.
    pub(in crate::report) lacking: Vec<String>,
    /// Those that began within its time, each with the milliseconds that their counts cover.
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
        let mut members = member.map(|it| node.members_seen_ago_ms(&it.status)).unwrap_or_default();
        members.retain(|name, ago_ms| *ago_ms <= window_ms && parts.iter().all(|it| it.0 != name));
        let is_partial = |part: &TopJson| {
            let slack_ms = if part.has_restarted { 0 } else { LATE_START_MS };
            part.window_ms < window_ms.saturating_sub(slack_ms).min(u64::from(minutes) * 60_000)
        };
        let partial = parts.iter().filter(|(_, it)| is_partial(it));
        Self {
            lacking: members.into_keys().collect(),
            partial: partial.map(|(name, it)| ((*name).to_owned(), it.window_ms)).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_is_short_if_its_member_has_restarted_or_began_much_later() {
        let is_partial = |longest_s: u64, own_s: u64, has_restarted| {
            let longest = TopJson { window_ms: longest_s * 1_000, ..TopJson::default() };
            let own = TopJson { window_ms: own_s * 1_000, has_restarted, ..TopJson::default() };
            let parts = [("a", &longest), ("b", &own)];
            Coverage::of(&Node::with_burst(1), None, &parts, 5).partial.into_keys().eq(["b"])
        };
        assert!(is_partial(20, 19, true) && is_partial(100, 69, false));
        assert!(!is_partial(100, 70, false) && !is_partial(359, 300, true));
    }
}
