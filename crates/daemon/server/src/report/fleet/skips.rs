//! Finds the limits that do nothing, because no check has a value of their key.
//!
//! A value counts as optional once any member has had checks both with and without it. Until the
//! first check with it, an optional value looks like a misspelt one. The result is therefore a
//! notice, which fails no pipeline.

use std::cmp::Reverse;

use compact::{CompactSort, SortedMap};
use serde::{Deserialize, Serialize};
use serving::node::Node;
use serving::node::findings::FindingKind;
use serving::node::skips::keyed_checks;

use super::FleetNotice;

/// Fewer checks may be an operator's trials, or the first anonymous callers after a start.
const SKIPPED_MIN: u64 = 100;
/// A member reports the limits with the most recent skips, so that they fit in a reply.
const LIMITS_MAX: usize = 128;

/// The checks that one limit and its overrides have skipped on one member.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct LimitSkips {
    pub(super) name: String,
    /// Those in the time that the member's heavy hitters cover.
    pub(super) recent: u64,
    /// Those since the member got the limit, unless it has had only health checks.
    total: u64,
    /// The attribute that they lacked, or `key`.
    field: String,
    /// Whether the limit has counted other checks, or the file has `present` for the field.
    is_optional: bool,
}

impl LimitSkips {
    /// Lists the limits that have ever skipped a check on `node`.
    pub(super) fn of(node: &Node, recent_since_ns: u64) -> Vec<Self> {
        let plan = node.limiter().plan();
        let recent = node.skips_since(recent_since_ns);
        // Health checks have no key, and so say nothing about a limit.
        let is_idle = node.evidence().has_only_health_checks();
        let mut by_limit = SortedMap::<_, Self>::new();
        for rule in plan.rules() {
            let Some(field) = rule.lacking_field() else { continue };
            let limit = &plan.limits()[rule.at().limit];
            let skips = by_limit.entry(rule.at().limit).or_insert_with(|| Self {
                name: limit.name().to_owned(),
                field: field.to_owned(),
                is_optional: limit.selector().present().contains(field),
                ..Self::default()
            });
            skips.total += if is_idle { 0 } else { rule.skipped_count() };
            skips.recent += recent.get(&rule.id()).unwrap_or(&0);
        }
        for (rule, counts) in plan.rules().iter().zip(node.limiter().counts_of(&plan).rules) {
            if let Some(skips) = by_limit.get_mut(&rule.at().limit) {
                skips.is_optional |= keyed_checks(rule, &counts) > 0;
            }
        }
        let mut limits = Vec::from_iter(by_limit.into_values());
        limits.compact_sort_by_key(|it| Reverse(it.recent));
        limits.truncate(LIMITS_MAX);
        limits
    }
}

/// Judges the skips of all members, which come with the member's name.
pub(super) fn notices<'r>(
    reports: impl Iterator<Item = (&'r str, &'r LimitSkips)>,
) -> Vec<FleetNotice> {
    let mut by_field = SortedMap::<_, Vec<_>>::new();
    for (member, skips) in reports {
        by_field.entry((&skips.name, &skips.field)).or_default().push((member, skips));
    }
    let mut notices = Vec::new();
    for ((name, field), members) in by_field {
        let total = members.iter().map(|(_, it)| it.total).fold(0, u64::saturating_add);
        let is_optional = members.iter().any(|(_, it)| it.is_optional);
        if is_optional || total < SKIPPED_MIN {
            continue;
        }
        notices.push(FleetNotice {
            kind: Some(FindingKind::MissingAttribute.as_str().to_owned()),
            subjects: members.iter().map(|(member, _)| (*member).to_owned()).collect(),
            text: format!(
                "the limit `{name}` has counted nothing, and has skipped {total} checks that \
                 lacked `{field}`; send that value, or correct the limit's `key`; if the value is \
                 optional, give the limit `present = [{field:?}]`"
            ),
        });
    }
    notices
}

#[cfg(test)]
mod tests {
    use std::ops::ControlFlow;
    use std::sync::Arc;

    use limiter::Request;
    use serving::node::labels::ListenerKind;

    use super::*;

    const BY_USER: &str = "[[limit]]\nname = 'l'\nrate = '5/h'\nkey = '{user}'\n";

    fn load(node: &Node, file: &str) {
        let host = config::HostContext { name: "a".into(), environment: Default::default() };
        let plan = config::parse(file.as_bytes(), "test.toml".as_ref(), &host).unwrap().plan;
        node.limiter().replace(0, plan).unwrap();
    }

    /// A node that has had so many checks `without` and `with` the attribute `user`.
    fn checked(file: &str, without: u64, with: u64) -> Arc<Node> {
        let node = Node::with_burst(1);
        load(&node, file);
        let anonymous = Request::check(b"/", b"k");
        let known = anonymous.clone().with_attribute(b"user", b"u");
        for request in (0..without).map(|_| &anonymous).chain((0..with).map(|_| &known)) {
            node.limiter().decide(0, request).unwrap();
        }
        node
    }

    /// The members that notices name, if `nodes` are called `a` and `b`.
    fn named(nodes: &[&Node]) -> String {
        let reports: Vec<_> = nodes.iter().map(|node| LimitSkips::of(node, 0)).collect();
        let reports = ["a", "b"].into_iter().zip(&reports);
        let found = notices(reports.flat_map(|(name, all)| all.iter().map(move |it| (name, it))));
        found.into_iter().flat_map(|it| it.subjects).collect()
    }

    #[test]
    fn names_the_members_that_never_get_the_value() {
        assert_eq!(named(&[&checked(BY_USER, 50, 0), &checked(BY_USER, 50, 0)]), "ab");
        assert_eq!(named(&[&checked(BY_USER, 0, 9), &checked(BY_USER, 100, 0)]), "b");
    }

    #[test]
    fn an_optional_value_a_few_trials_and_a_rare_rule_get_no_notice() {
        assert_eq!(named(&[&checked(BY_USER, 500, 0), &checked(BY_USER, 500, 1)]), "");
        assert_eq!(named(&[&checked(BY_USER, 99, 0)]), "");
        assert_eq!(named(&[&checked(&format!("{BY_USER}endpoint = '/rare'"), 500, 0)]), "");
    }

    #[test]
    fn an_exempt_check_does_not_end_the_notice_but_the_advice_does() {
        let exempt = "override = [{ endpoint = '/health', unlimited = true }]";
        let node = checked(&format!("{BY_USER}{exempt}"), 100, 0);
        node.limiter().decide(0, &Request::check(b"/health", b"k")).unwrap();
        assert_eq!(named(&[&node]), "a");
        load(&node, &format!("{BY_USER}present = ['user']"));
        assert_eq!(named(&[&node]), "");
    }

    #[test]
    fn names_the_next_value_once_the_first_is_sent() {
        let file = BY_USER.replace("{user}", "{user}:{tenant}");
        assert_eq!(LimitSkips::of(&checked(&file, 2_000, 0), 0)[0].field, "user");
        assert_eq!(LimitSkips::of(&checked(&file, 2_000, 1), 0)[0].field, "tenant");
    }

    #[test]
    fn a_batch_that_ends_early_counts_only_its_answered_checks() {
        let node = checked(BY_USER, 0, 0);
        let requests = vec![Request::check(b"/", b"k"); 100];
        let flow = |at| if at < 69 { ControlFlow::Continue(()) } else { ControlFlow::Break(()) };
        node.submit_batch(0, &requests, ListenerKind::Redis, |_| None, |at, _| flow(at));
        assert_eq!(LimitSkips::of(&node, 0)[0].total, 70);
    }

    #[test]
    fn a_long_report_keeps_the_limits_that_skip_most() {
        let limit = |at| BY_USER.replace("'l'", &format!("'l{at}'\nendpoint = '/{at}'"));
        let node = checked(&(0..=LIMITS_MAX).map(limit).collect::<String>(), 0, 0);
        for at in (0..=LIMITS_MAX).chain([LIMITS_MAX]) {
            node.limiter().decide(0, &Request::check(format!("/{at}").as_bytes(), b"k")).unwrap();
        }
        let report = LimitSkips::of(&node, 0);
        assert_eq!((report.len(), report[0].recent), (LIMITS_MAX, 2));
    }
}
