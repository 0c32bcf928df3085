//! The settings of a member's limits, with which the fleet's report shows what differs.
//!
//! Members exchange them only while their digests differ.

use compact::{SortedMap, SortedSet};
use config::opt_outs::{is_fitted, opt_outs_digest};
use limiter::Plan;
use serde::{Deserialize, Serialize};
use serving::node::Node;
use serving::node::access::Audience;

use super::FleetMember;
use crate::report::query::{Query, ask};

/// The settings that cannot contain a key or an address.
const COMPARED_SETTINGS: &str = "algorithm burst concurrency deny deny_in_overrides \
    endpoint evict exact ipv4_prefix ipv6_prefix key lease limit lockout lockout_forget_after \
    missing on_expiry overdraft queue rate shadow time_zone unit unlimited unmatched week_start \
    when_isolated when_late absent present count.absent count.bytes count.endpoint count.present \
    count.refusals count.status";
/// Only an operator sees the values of these.
const PRIVATE_SETTINGS: [&str; 2] = ["endpoint", "count.endpoint"];
/// About 1,000 rules. As JSON, they still fit in a reply.
const TEXT_BYTES_MAX: usize = 64 << 10;
/// A longer list is shown by its size. One from a file could fill a whole reply.
const LIST_BYTES_MAX: usize = 256;
/// The most differences that one problem names.
const SHOWN_MAX: usize = 5;

/// Values as a file writes them, by the name of their setting.
type Settings = SortedMap<String, String>;

/// The limits of all members that have the same digest.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::report) struct LimitValues {
    pub(super) digest: String,
    pub(super) opt_outs_digest: String,
    /// The settings by the label of their rule. The empty label has those at the top of the file.
    rules: SortedMap<String, Settings>,
    /// Whether all rules have fitted in [`TEXT_BYTES_MAX`].
    is_complete: bool,
    /// Whether an operator reads the differences.
    #[serde(skip)]
    is_for_operator: bool,
}

impl LimitValues {
    /// Collects the values of the `members`, unless they agree.
    pub(super) async fn of_fleet(
        node: &Node,
        members: &[FleetMember],
        audience: Audience,
    ) -> Vec<Self> {
        let mut digests = SortedSet::new();
        for health in members.iter().filter_map(|it| it.health.as_ref()) {
            digests.insert((&health.limits_digest, &health.opt_outs_digest));
        }
        if digests.len() < 2 {
            return Vec::new();
        }
        let own = Self::of(node, None).await;
        // A peer with this node's digest stays silent, which it must not if its opt-outs may differ.
        let own_digest = digest_of(node);
        let variants = digests.iter().filter(|(limits, _)| **limits == own_digest).count();
        let unless = if variants > 1 { String::new() } else { own_digest };
        let replies = ask::<Self>(node, &Query::Limits { unless }).await;
        let all = replies.into_iter().filter_map(|(_, reply)| reply.ok()).chain(own);
        all.map(|it| Self { is_for_operator: audience == Audience::Operator, ..it }).collect()
    }

    /// Returns `None` if `node` has the digest `unless`, or reloads meanwhile.
    pub(in crate::report) async fn of(node: &Node, unless: Option<&str>) -> Option<Self> {
        let digest = Some(digest_of(node)).filter(|it| Some(it.as_str()) != unless)?;
        let plan = node.limiter().plan();
        let values = tokio::task::spawn_blocking(move || Self::from_plan(&plan, digest)).await;
        values.ok().filter(|it| it.digest == digest_of(node))
    }

    fn from_plan(plan: &Plan, digest: String) -> Self {
        // The text has one table for each of these rules, in their order.
        let mut written = plan.rules().iter().filter(|it| !it.is_carried());
        let head = Self { digest, opt_outs_digest: opt_outs_digest(plan), ..Self::default() };
        let mut rules = SortedMap::from([(String::new(), Settings::new())]);
        let mut label = "";
        let mut bytes = 0;
        for line in config::write_limits(plan).lines() {
            if line.starts_with("[[") {
                if bytes >= TEXT_BYTES_MAX {
                    return Self { rules, ..head };
                }
                let rule = written.next().expect("each table has a rule");
                label = rule.label();
                bytes += label.len();
                // The text may say this with `fit_limits`, or replace it with another value.
                if rule.at().override_index.is_none() && !is_fitted(&plan.limits()[rule.at().limit])
                {
                    rules
                        .entry(label.to_owned())
                        .or_default()
                        .insert("overdraft".into(), "0".into());
                }
            } else if let Some((name, value)) = line.split_once(" = ")
                && COMPARED_SETTINGS.split(' ').any(|it| it == name)
            {
                let value = match value.starts_with('[') && value.len() > LIST_BYTES_MAX {
                    true => format!("[{} bytes]", value.len()),
                    false => value.to_owned(),
                };
                bytes += name.len() + " = ".len() + value.len();
                rules.entry(label.to_owned()).or_default().insert(name.into(), value);
            }
        }
        Self { rules, is_complete: true, ..head }
    }

    /// Says how these limits differ from the `usual` ones, if the known settings show it.
    pub(super) fn describe_against(&self, usual: &Self) -> Option<String> {
        let mut found = Vec::new();
        for (label, own, other) in differing(&self.rules, &usual.rules) {
            match (own, other) {
                (Some(own), Some(other)) => {
                    found.extend(describe_settings(label, own, other, self.is_for_operator));
                }
                (Some(_), None) if usual.is_complete => found.push(format!("`{label}` is extra")),
                (None, Some(_)) if self.is_complete => found.push(format!("`{label}` is missing")),
                _ => {}
            }
        }
        if let more @ 1.. = found.len().saturating_sub(SHOWN_MAX) {
            found.truncate(SHOWN_MAX);
            found.push(format!("and {more} more"));
        }
        (!found.is_empty()).then(|| found.join(", "))
    }
}

fn digest_of(node: &Node) -> String {
    format!("{:016x}", node.limiter().plan_digests().limits)
}

fn describe_settings(
    label: &str,
    own: &Settings,
    usual: &Settings,
    is_for_operator: bool,
) -> Vec<String> {
    let rule = if label.is_empty() { "the file".to_owned() } else { format!("`{label}`") };
    let described = differing(own, usual).map(|(name, own, usual)| {
        if !is_for_operator && PRIVATE_SETTINGS.contains(&name.as_str()) {
            return format!("{rule} differs in `{name}`");
        }
        match (own, usual) {
            (Some(own), Some(usual)) => format!("{rule} has `{name} = {own}` instead of `{usual}`"),
            (Some(own), None) => format!("{rule} has `{name} = {own}`"),
            (None, usual) => format!("{rule} lacks `{name} = {}`", usual.expect("they differ")),
        }
    });
    described.collect()
}

/// Returns each name for which the two maps differ, with both values.
fn differing<'m, T: PartialEq>(
    own: &'m SortedMap<String, T>,
    usual: &'m SortedMap<String, T>,
) -> impl Iterator<Item = (&'m String, Option<&'m T>, Option<&'m T>)> {
    let names: SortedSet<_> = own.keys().chain(usual.keys()).collect();
    names.into_iter().map(|it| (it, own.get(it), usual.get(it))).filter(|(_, a, b)| a != b)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::query::to_body;

    fn values(text: &str) -> LimitValues {
        let environment = serving::host::environment::of_process();
        let host = config::HostContext { name: "a".into(), environment };
        let config = config::parse(text.as_bytes(), "test.toml".as_ref(), &host).expect("a file");
        LimitValues { is_for_operator: true, ..LimitValues::from_plan(&config.plan, String::new()) }
    }

    #[test]
    fn names_the_settings_and_the_rules_that_differ() {
        let own = values(
            "unmatched = 'deny'
             limit = [{ name = 'a', rate = '2/s', burst = 9 }, { name = 'b', rate = '1/s' }]",
        );
        let usual = values(
            "limit = [{ name = 'c', rate = '1/s' },
                      { name = 'a', rate = '1/s', burst = 9, shadow = true }]",
        );
        let want = "the file has `unmatched = \"deny\"`, `a` has `rate = \"2/1s\"` instead of \
                    `\"1/1s\"`, `a` lacks `shadow = true`, `b` is extra, `c` is missing";
        assert_eq!(own.describe_against(&usual).as_deref(), Some(want));
    }

    #[test]
    fn names_a_setting_that_switches_a_default_off() {
        let file = |top: &str, settings: &str| {
            values(&format!(
                "{top}\n[cluster]\nname = 'c'\nlisten = '0.0.0.0:1'\npeers = ['a:1', 'b:1', 'c:1']\n\
                 tls = {{ ca = 'a', cert = 'b', key = 'c' }}\n\
                 [[limit]]\nname = 'a'\nrate = '100/min'\n{settings}"
            ))
        };
        let plain = file("", "");
        for (top, settings, want) in [
            ("", "overdraft = 0", "overdraft = 0"),
            ("fit_limits = false", "", "overdraft = 0"),
            ("", "when_late = 'deny'", "when_late = \"deny\""),
            ("", "evict = false", "evict = false"),
        ] {
            let strict = file(top, settings);
            assert_ne!(plain.opt_outs_digest, strict.opt_outs_digest, "{top}{settings}");
            assert_eq!(plain.describe_against(&strict), Some(format!("`a` lacks `{want}`")));
        }
        let with_override = |settings| {
            file("", &format!("override = [{{ keys = 'k', rate = '500/min'{settings} }}]"))
        };
        assert_ne!(
            with_override("").opt_outs_digest,
            with_override(", overdraft = 0").opt_outs_digest
        );
    }

    #[test]
    fn a_long_list_is_shown_by_its_size() {
        let file = |end| {
            let endpoints: Vec<_> = (100..end).map(|at| format!("/{at}")).collect();
            values(&format!("[[limit]]\nname = 'a'\nrate = '1/s'\nendpoint = {endpoints:?}"))
        };
        let want = "`a` has `endpoint = [808 bytes]` instead of `[800 bytes]`";
        assert_eq!(file(201).describe_against(&file(200)).as_deref(), Some(want));
    }

    #[test]
    fn names_a_count_that_differs_but_not_its_keys() {
        let file = |count: &str| values(&format!("[[limit]]\nname = 'a'\nrate = '1/s'\n{count}"));
        let own = file("count = { status = 404, keys = 'secret' }");
        let want = "`a` has `count.status = [404]` instead of `[401]`";
        assert_eq!(own.describe_against(&file("count.status = 401")).as_deref(), Some(want));
    }

    #[test]
    fn has_no_keys() {
        let values = values(
            "ban = { keys = ['secret'] }
             [[limit]]
             name = 'a'
             rate = '1/s'
             attributes = { tenant = \"\\nrate = secret\" }
             override = [{ keys = ['secret'], rate = '7/s' },
                         { attributes = { token = 'secret' }, deny = true }]",
        );
        let text = format!("{values:?}");
        assert!(text.contains("7/1s") && !text.contains("secret"), "{text}");
    }

    #[test]
    fn a_long_file_is_cut_and_its_last_rules_do_not_count_as_missing() {
        let file = |first| {
            let limit =
                |at| format!("[[limit]]\nname = 'l{at}'\nendpoint = '/{at}'\nrate = '1/s'\n");
            values(&(first..1_200).map(limit).collect::<String>())
        };
        let long = file(0);
        assert!(!long.is_complete && to_body(&long).len() < wire::peer::QUERY_BODY_BYTES_MAX);
        let last = file(1_199);
        let text = long.describe_against(&last).expect("extra rules");
        // Neither the top of the file nor the last rule is a difference.
        let more = long.rules.len() - 1 - SHOWN_MAX;
        assert!(text.ends_with(&format!("is extra, and {more} more")), "{text}");
    }
}
