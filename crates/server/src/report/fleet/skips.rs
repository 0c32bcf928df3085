//! The checks that a member's limits have lately skipped, because they lacked a value of the key.

use std::cmp::Reverse;

use compact::{CompactSort, SortedMap};
use serde::{Deserialize, Serialize};
use serving::node::Node;

/// A member reports the limits with the most recent skips, so that they fit in a reply.
const LIMITS_MAX: usize = 128;

/// The checks that one limit and its overrides have skipped on one member.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct LimitSkips {
    pub(super) name: String,
    /// Those in the time that the member's heavy hitters cover.
    pub(super) recent: u64,
}

impl LimitSkips {
    /// Lists the limits that have skipped a check on `node` since `since_ns`.
    pub(super) fn of(node: &Node, since_ns: u64) -> Vec<Self> {
        let plan = node.limiter().plan();
        let by_rule = node.skips_since(since_ns);
        let mut by_limit = SortedMap::<_, u64>::new();
        for rule in plan.rules() {
            if let Some(skipped) = by_rule.get(&rule.id()) {
                *by_limit.entry(rule.limit_name()).or_default() += skipped;
            }
        }
        let to_skips = |(name, recent): (&str, u64)| Self { name: name.to_owned(), recent };
        let mut limits = Vec::from_iter(by_limit.into_iter().map(to_skips));
        limits.compact_sort_by_key(|it| Reverse(it.recent));
        limits.truncate(LIMITS_MAX);
        limits
    }
}

#[cfg(test)]
mod tests {
    use std::ops::ControlFlow;
    use std::sync::Arc;

    use limiter::Request;
    use serving::node::labels::ListenerKind;

    use super::*;

    const BY_USER: &str = "[[limit]]\nname = 'l'\nrate = '5/h'\nkey = '{user}'\n";

    fn node_with(file: &str) -> Arc<Node> {
        let host = config::HostContext { name: "a".into(), environment: Default::default() };
        let plan = config::parse(file.as_bytes(), "test.toml".as_ref(), &host).unwrap().plan;
        let node = Node::with_burst(1);
        node.limiter().replace(0, plan).unwrap();
        node
    }

    #[test]
    fn a_batch_that_ends_early_counts_only_its_answered_checks() {
        let node = node_with(BY_USER);
        let requests = vec![Request::check(b"/", b"k"); 100];
        let flow = |at| if at < 69 { ControlFlow::Continue(()) } else { ControlFlow::Break(()) };
        node.submit_batch(0, &requests, ListenerKind::Redis, |_| None, |at, _| flow(at));
        assert_eq!(LimitSkips::of(&node, 0)[0].recent, 70);
    }

    #[test]
    fn a_long_report_keeps_the_limits_that_skip_most() {
        let limit = |at| BY_USER.replace("'l'", &format!("'l{at}'\nendpoint = '/{at}'"));
        let node = node_with(&(0..=LIMITS_MAX).map(limit).collect::<String>());
        for at in (0..=LIMITS_MAX).chain([LIMITS_MAX]) {
            node.limiter().decide(0, &Request::check(format!("/{at}").as_bytes(), b"k")).unwrap();
        }
        let report = LimitSkips::of(&node, 0);
        assert_eq!((report.len(), report[0].recent), (LIMITS_MAX, 2));
    }
}
