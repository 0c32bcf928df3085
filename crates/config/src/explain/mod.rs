//! The text of `rlnode explain`: which requests each limit matches, and how much it admits.
//!
//! It shows the effective parameters of the file. It knows nothing of live usage.

mod accuracy;
mod answers;
mod conditions;
mod cost;
mod customers;
mod exact;
mod forwarded;
mod overdraft;
mod quota;
mod worst_found;

use std::fmt;

use limiter::internals::{CARRIED, CountedEvent, Leeway, Rule, unknown_variant};
use limiter::{Limit, Missing, OnExpiry, Override, Quota, Unmatched, WhenIsolated};
use wire::path::Paths;

pub(crate) use self::accuracy::default_cluster;
pub use self::accuracy::{ClusterMeasurement, StatedCluster};
use self::accuracy::{Deployment, describe_mode};
use self::conditions::{describe_lists, describe_selector};
use self::cost::describe_cost;
use self::customers::{describe_customers, describe_named_plans};
use self::exact::{describe_exact_limit, describe_voters};
use self::forwarded::{describe_event, describe_event_accuracy, describe_request};
use self::overdraft::{describe_fit, describe_overdraft};
use self::quota::{describe_algorithm, describe_quota, describe_refill};
pub(crate) use self::worst_found::WorstCase;
pub use self::worst_found::{has_worst_found, worst_overshoot};
use crate::file::Config;
use crate::fit::{debtor_of, describe_settings, overdraft_warning};
use crate::syntax::error::quoted;
use crate::syntax::section::nearest;
use crate::syntax::value::show_time;
use crate::table::cluster::ClusterConfig;
use crate::table::lockout::describe_lockout;
use crate::table::region::RegionPart;
use crate::table::reservations::counts_units;
use crate::table::selector::{is_in_path, key_fields};
use crate::warnings;

/// The most limit names to list when an unknown name resembles none of them.
const NAMES_SHOWN_MAX: usize = 8;

const PER_NODE: &str = "each node counts its own checks exactly, and tells no peer";

/// No limit has the requested name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct UnknownLimit {
    name: String,
    nearest: Option<String>,
    known: Vec<String>,
}

impl fmt::Display for UnknownLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "no limit is named {}; ", quoted(&self.name))?;
        match &self.nearest {
            Some(near) => write!(f, "did you mean `{near}`?"),
            None => write!(f, "the file has {}", self.known.join(", ")),
        }
    }
}

/// How much an explanation says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verbosity {
    /// What each limit allows and matches, and its warnings.
    Brief,
    /// Also its waits, its bounds and their assumptions.
    Verbose,
}

/// Describes all limits of `config` in full, or only the one named `limit` with its overrides. A
/// name of the form `limit/override`, as in decisions, selects one override.
///
/// ```text
/// limit `search` (line 12)
///   allows        60 at once, then 20/s, per key
///   matches       endpoint `POST /search`
///   key           one bucket for each `{ip}`
///   counts        `requests`
///   refill        one per 50 ms; empty to full in 3 s
///   proven:       on a single node, at most 60 + 20/s x t in any window of t
/// ```
///
/// # Errors
/// There is no such limit; the error names the nearest.
pub fn explain(config: &Config, limit: Option<&str>) -> Result<String, UnknownLimit> {
    explain_measured(config, limit, None, StatedCluster::default(), Verbosity::Verbose)
}

/// Like [`explain`], but computes bounds and costs from the values that a running node `measured`
/// or the user `stated`.
///
/// # Errors
/// As [`explain`].
pub fn explain_measured(
    config: &Config,
    limit: Option<&str>,
    measured: Option<&ClusterMeasurement>,
    stated: StatedCluster,
    verbosity: Verbosity,
) -> Result<String, UnknownLimit> {
    let assumed = stated.members.filter(|_| config.cluster.is_none()).map(|_| default_cluster());
    let deployment =
        Deployment::new(config.cluster.as_ref().or(assumed.as_ref()), measured, stated);
    let explained = |rule| ExplainedRule::new(config, rule, deployment, verbosity);
    let rules: Vec<_> = config.plan.rules().iter().filter_map(explained).collect();
    let is_selected = |rule: &&ExplainedRule<'_>| {
        limit.is_none_or(|name| [rule.limit.name(), rule.name, rule.derived_name].contains(&name))
    };
    let selected: Vec<_> = rules.iter().filter(is_selected).collect();
    let mut paragraphs: Vec<_> = selected.iter().map(ToString::to_string).collect();
    if limit.is_none_or(|name| name == CARRIED) && has_per_request_limit(config) {
        paragraphs.push(describe_per_request_limit(config));
    }
    match limit {
        Some(name) if paragraphs.is_empty() => {
            let known = config.plan.limits().iter().map(|limit| quoted(limit.name()));
            return Err(UnknownLimit {
                name: name.into(),
                nearest: nearest(name, rules.iter().map(|rule| rule.name)).map(Into::into),
                known: known.take(NAMES_SHOWN_MAX).collect(),
            });
        }
        Some(_) => {}
        None => paragraphs.extend(describe_file(config, verbosity)),
    }
    if verbosity == Verbosity::Verbose {
        if limit.is_none() || selected.iter().any(|rule| rule.is_exact) {
            let leader = measured.and_then(|it| it.leader.as_deref());
            paragraphs.extend(config.exact.as_ref().map(|exact| describe_voters(exact, leader)));
        }
        let mut bounds = deployment.describe_assumptions(measured, stated);
        if assumed.is_some() {
            bounds.push_str("The file has no [cluster], so its settings have their defaults.\n");
        }
        paragraphs.push(bounds);
    }
    paragraphs.retain(|it| !it.is_empty());
    Ok(paragraphs.join("\n"))
}

/// Returns the paragraphs about what concerns all limits. Some may be empty.
#[deny(clippy::wildcard_enum_match_arm)]
fn describe_file(config: &Config, verbosity: Verbosity) -> Vec<String> {
    let is_verbose = verbosity == Verbosity::Verbose;
    let mut general = describe_lists(&config.lists);
    general.push_str(match config.plan.unmatched() {
        Unmatched::Allow if !is_verbose && !config.plan.limits().is_empty() => "",
        Unmatched::Allow => "A request that no limit matches is allowed.\n",
        Unmatched::Deny => "A request that no limit matches is denied.\n",
        _ => unknown_variant(),
    });
    if is_verbose {
        general.push_str(
            "Every limit that matches a request applies; of its overrides, the most specific one \
             that matches\ndecides in its place.\n",
        );
        general.extend(config.share().map(|share| {
            format!("Several clusters divide the limits, and this one has the share `{share}`.\n")
        }));
    }
    let mut paragraphs = vec![general];
    paragraphs.extend(describe_request(&config.live));
    paragraphs.extend(config.cluster.as_ref().filter(|_| is_verbose).map(describe_cluster));
    paragraphs
}

/// Describes the built-in per-request limit, [`limiter::internals::CARRIED`].
const PER_REQUEST_DESCRIPTION: &str = "\
limit `cl.throttle` (of the Redis and Envoy listeners)
  allows        set per request: a token bucket with the parameters of each call
  matches       CL.THROTTLE, THROTTLE, and Envoy descriptors with a `limit`
  key           one bucket for each `{key}`, with the parameters of its last call
  counts        `requests`
";

fn describe_per_request_limit(config: &Config) -> String {
    let share = "  share         all: the parameters of a call apply undivided to this cluster\n";
    format!("{PER_REQUEST_DESCRIPTION}{}", config.share().map_or("", |_| share))
}

fn has_per_request_limit(config: &Config) -> bool {
    config.plan.rules().iter().any(Rule::is_carried)
}

/// A limit or override, with the context needed to describe it.
struct ExplainedRule<'c> {
    name: &'c str,
    /// The same as `name`, unless this is an override without one.
    derived_name: &'c str,
    limit: &'c Limit,
    exception: Option<&'c Override>,
    line: usize,
    quota: &'c Quota,
    on_expiry: OnExpiry,
    is_exact: bool,
    is_per_node: bool,
    may_be_fitted: bool,
    tolerated_debt_max: u64,
    uncounted_units_max: u64,
    ipv4_prefix: u8,
    evicts: bool,
    leeway: Leeway,
    /// The number of nodes for which `fit_limits` has chosen the leeway, if it has.
    fitted_hosts: Option<usize>,
    /// Further lines about that choice.
    fitted: Vec<(&'static str, String)>,
    lockout: Option<String>,
    event: Option<&'c CountedEvent>,
    /// The status of its denials, unless that is the default.
    status: Option<u16>,
    /// This cluster's share and the undivided quota, which is `None` under `share = "all"`.
    share: Option<(RegionPart, Option<&'c Quota>)>,
    deployment: Deployment<'c>,
    /// The lines about the rule's table.
    customers: Vec<(&'static str, String)>,
    paths: Paths,
    verbosity: Verbosity,
}

impl<'c> ExplainedRule<'c> {
    /// Returns `None` for the per-request limit, which has no entry in the file.
    fn new(
        config: &'c Config,
        rule: &'c Rule,
        deployment: Deployment<'c>,
        verbosity: Verbosity,
    ) -> Option<Self> {
        let at = rule.at();
        let limit = config.plan.limits().get(at.limit)?;
        let settings = &config.limit_settings[at.limit];
        let (exception, line) = match at.override_index {
            None => (None, settings.line),
            Some(index) => (Some(&limit.overrides()[index]), settings.override_lines[index]),
        };
        let (name, quota, on_expiry) = (rule.label(), rule.unlisted_quota(), rule.on_expiry());
        let whole = settings.undivided_quotas.get(at.override_index.map_or(0, |index| index + 1));
        let share = config.share().map(|share| (share, whole));
        let paths = config.live.paths;
        let table = settings.customers.as_ref().zip(rule.customers());
        let describe = |(source, it)| describe_customers(source, (rule, it), deployment.members());
        let mut customers = describe_named_plans(rule, limit, deployment.members());
        customers.extend(table.into_iter().flat_map(describe));
        Some(Self {
            name,
            derived_name: rule.name(),
            limit,
            exception,
            line,
            quota,
            on_expiry,
            is_exact: rule.is_exact(),
            is_per_node: rule.is_per_node(),
            may_be_fitted: settings.may_be_fitted,
            tolerated_debt_max: deployment.members().map_or(0, |it| rule.tolerated_debt_max(it)),
            uncounted_units_max: deployment.cluster().map_or(0, |_| rule.uncounted_units_max()),
            evicts: rule.evicts(),
            leeway: rule.leeway(),
            fitted_hosts: settings.fitted_hosts,
            fitted: describe_fit(rule, settings),
            lockout: rule.lockout().filter(|_| counts_units(quota)).map(describe_lockout),
            event: rule.counted_event(),
            status: config.live.denial_statuses.get(limit.name()).copied(),
            share,
            deployment,
            customers,
            paths,
            verbosity,
            ipv4_prefix: rule.ipv4_prefix(),
        })
    }

    /// Whether the members of a cluster divide the rule's units.
    fn has_shares(&self) -> bool {
        !self.is_exact && !self.is_per_node && self.event.is_none()
    }

    /// The values of `overdraft` and `when_late`, where they have an effect or the reader asks.
    fn settings(&self) -> Option<String> {
        let has_effect = self.has_shares() && !self.is_alone();
        let is_asked_for = self.verbosity == Verbosity::Verbose && self.fitted_hosts.is_some();
        if !counts_units(self.quota) || !(has_effect || is_asked_for) {
            return None;
        }
        let values = describe_settings(self.leeway);
        Some(match self.fitted_hosts {
            Some(hosts) => format!("{values} (defaults for {hosts} nodes)"),
            None => values,
        })
    }

    /// Returns the labelled lines about cost and accuracy.
    fn details(&self) -> Vec<(&'static str, String)> {
        let Self { limit, quota, leeway, .. } = *self;
        let mut lines = self.fitted.clone();
        lines.extend(describe_refill(quota).map(|words| ("refill", words)));
        if self.is_per_node {
            lines.push(("per node", PER_NODE.to_owned()));
            return lines;
        }
        if let Some(event) = self.event {
            if counts_units(quota) {
                let when_isolated = self.deployment.cluster().map(|_| limit.when_isolated());
                lines.extend(describe_event_accuracy(event, when_isolated));
            }
            return lines;
        }
        lines.extend(self.modes());
        lines.extend(describe_overdraft(leeway, quota, self.deployment.members()));
        if self.is_exact {
            if quota.algorithm().is_some() {
                let is_member = self.deployment.cluster().is_some();
                lines.extend(describe_exact_limit(is_member, limit.when_isolated()));
            }
            return lines;
        }
        // No check waits for a shadow limit.
        if let Deployment::Cluster(_, profile) = &self.deployment
            && !limit.is_shadow()
        {
            lines.extend(describe_cost(profile, leeway, quota, debtor_of(limit)));
        }
        lines.extend(accuracy::describe_accuracy(&self.deployment, limit, (quota, leeway)));
        lines
    }

    fn warnings(&self) -> Vec<String> {
        let Self { name, limit, quota, leeway, may_be_fitted, .. } = *self;
        let selector = self.exception.map_or(limit.selector(), |it| &it.selector);
        let mut warned = Vec::from_iter(warnings::for_endpoint(self.paths, name, selector));
        if !self.has_shares() {
            return warned;
        }
        let members = self.deployment.members();
        let debtor = debtor_of(limit);
        warned.extend(overdraft_warning(
            &quoted(name),
            leeway,
            quota,
            members,
            debtor,
            may_be_fitted,
        ));
        if let Deployment::Cluster(cluster, profile) = &self.deployment {
            warned.extend(warnings::for_rule(name, quota, profile));
            warned.extend(warnings::for_rule_across_regions(
                name,
                quota,
                leeway,
                cluster,
                profile.members,
            ));
        }
        warned
    }

    /// The lines about the accuracy and `when_isolated`. An exact limit has its own.
    #[deny(clippy::wildcard_enum_match_arm)]
    fn modes(&self) -> Vec<(&'static str, String)> {
        let is_counted = self.quota.algorithm().is_some();
        let mode = describe_mode(&self.deployment, self.leeway);
        let accuracy = if is_counted { mode } else { "" };
        let is_alone = self.deployment.cluster().is_none();
        let isolated = match self.limit.when_isolated() {
            WhenIsolated::Split if is_alone => "",
            WhenIsolated::Allow if is_alone => "allows everything, once in a cluster",
            WhenIsolated::Deny if is_alone => "denies everything, once in a cluster",
            WhenIsolated::Split => "n of N nodes that still reach each other use n/N of the limit",
            WhenIsolated::Allow => "allows everything, and counts it",
            WhenIsolated::Deny => "denies everything",
            _ => unknown_variant(),
        };
        let lines = [("accuracy", accuracy), ("isolated", isolated)].into_iter();
        let lines = lines.filter(|(_, words)| !words.is_empty() && !self.is_exact);
        lines.map(|(what, words)| (what, words.into())).collect()
    }

    fn key(&self) -> String {
        let buckets = match self.limit.key() {
            "*" => "one bucket for all".into(),
            template => format!("one bucket for each {}", quoted(template)),
        };
        let in_path = key_fields(self.limit.key()).filter(|it| is_in_path(self.limit, it));
        let buckets = match Vec::from_iter(in_path.map(quoted)).join(" and ") {
            none if none.is_empty() => buckets,
            fields => format!("{buckets}, with {fields} from the path"),
        };
        let apart = self.exception.map_or("", |_| ", separate from the limit's");
        let bits = self.limit.ipv6_prefix();
        let by_prefix = match self.limit.key().contains("{ip}") {
            true if self.ipv4_prefix < 32 => format!(
                ", IPv4 addresses by their first {} bits, and IPv6 by their first {bits}",
                self.ipv4_prefix
            ),
            true => format!(", IPv6 addresses by their first {bits} bits"),
            false => String::new(),
        };
        format!("{buckets}{apart}{by_prefix}")
    }
}

impl fmt::Display for ExplainedRule<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = self.exception.map_or("limit", |_| "override");
        writeln!(f, "{kind} {} (line {})", quoted(self.name), self.line)?;
        let mut row = |what: &str, words: &str| writeln!(f, "  {what:<13} {words}");
        for (what, words) in self.answers() {
            row(what, &words)?;
        }
        match self.share.filter(|_| self.quota.algorithm().is_some()) {
            Some((share, Some(whole))) => {
                row("share", &format!("`{share}` of {}", describe_quota(whole)))?;
            }
            Some((_, None)) => row("share", "all: each cluster enforces the whole limit")?,
            None => {}
        }
        let algorithm = describe_algorithm(self.quota);
        if !algorithm.is_empty() {
            row("algorithm", &algorithm)?;
        }
        match self.exception {
            None => row("matches", &describe_selector(self.limit.selector(), "every request"))?,
            Some(exception) => {
                row("matches", &describe_selector(&exception.selector, "nothing"))?;
                let limit = describe_selector(self.limit.selector(), "every request");
                row("of", &format!("what limit {} matches: {limit}", quoted(self.limit.name())))?;
            }
        }
        row("key", &self.key())?;
        self.customers.iter().try_for_each(|(what, words)| row(what, words))?;
        match (self.quota, self.event) {
            (quota, Some(event)) if counts_units(quota) => {
                let lines =
                    describe_event(event, |it| describe_selector(it, "all that it matches"));
                lines.iter().try_for_each(|(what, words)| row(what, words))?;
            }
            (Quota::Concurrency { .. }, _) => {
                row("counts", "one slot for each reservation; a plain check takes none")?;
            }
            _ => row("counts", &quoted(self.limit.unit()))?,
        }
        if self.on_expiry == OnExpiry::Return && counts_units(self.quota) {
            row("on expiry", "returns the estimate of a reservation that was not settled")?;
        }
        if self.limit.missing() == Missing::Deny {
            row("missing", "denies a request that lacks an attribute of the key")?;
        }
        if !self.evicts && !self.limit.is_exact() && counts_units(self.quota) {
            row("evicts", "nothing, so a flood of keys can lock new ones out")?;
        }
        if let Some(lockout) = self.lockout.as_ref().filter(|_| !self.limit.is_shadow()) {
            row("lockout", lockout)?;
        }
        if let Some(status) =
            self.status.filter(|_| !self.limit.is_shadow() && *self.quota != Quota::Unlimited)
        {
            row("answers", &format!("{status} to a forwarded request that it denies"))?;
        }
        if !self.limit.has_headers() {
            row("headers", "leave it out; its denial has only `Retry-After`")?;
        }
        if let Some(settings) = self.settings() {
            row("settings", &settings)?;
        }
        if self.verbosity == Verbosity::Verbose {
            self.details().iter().try_for_each(|(what, words)| row(what, words))?;
        }
        self.warnings().iter().try_for_each(|words| row("warning:", words))
    }
}

/// Returns a paragraph about the cluster.
fn describe_cluster(cluster: &ClusterConfig) -> String {
    let peers: Vec<_> = cluster.member.peers.iter().map(|peer| quoted(peer)).collect();
    let begins = match cluster.expected_members() {
        Some(members) => format!("begins with {members} nodes"),
        None => "begins with as many nodes as that name resolves to".into(),
    };
    let isolated = cluster.member.forget_isolated_after.map_or_else(
        || "unless it is isolated itself".to_owned(),
        |time| format!("or for {} if it is isolated itself", show_time(time.as_nanos(), 1)),
    );
    format!(
        "A node of the cluster {} that peers reach at `{}` and that looks for peers at {}.\nIt \
         {begins}, sends them its usage every {}, and removes one that is missing for \
         {}\n{isolated}.\n",
        quoted(&cluster.member.cluster),
        cluster.member.listen,
        peers.join(", "),
        show_time(cluster.member.sync_interval.as_nanos(), 1),
        show_time(cluster.member.forget_after.as_nanos(), 1),
    )
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use client::internals::Environment;
    use limiter::Window;

    use super::*;
    use crate::{HostContext, parse};

    const FILE: &str = r#"fit_limits = false
unmatched = "deny"
[[limit]]
name = "per-key"
rate = "100/h"

  [[limit.override]]
  name = "pro"
  attributes = { is = "x" }
  keys = ["a", "b", "c", "d", "e", "f"]
  rate = "10/3s"
  burst = 40

  [[limit.override]]
  endpoint = "/health/*"
  unlimited = true

[[limit]]
name = "login"
endpoint = "POST /users/{id}/login"
key = "{ip}"
unit = "tries"
rate = "5/15m"
missing = "deny"
shadow = true
when_isolated = "allow"
"#;

    fn config() -> Config {
        let node = HostContext { name: "a".into(), environment: Environment::default() };
        parse(FILE.as_bytes(), Path::new("c.toml"), &node).unwrap_or_else(|e| panic!("{e}"))
    }

    #[test]
    fn a_limit_is_explained_with_its_overrides() {
        let words = explain(&config(), Some("per-key")).expect("an explanation");
        let want = "\
limit `per-key` (line 4)
  allows        100 at once, then 100/h, per key
  matches       every request
  key           one bucket for each `{key}`
  counts        `requests`
  refill        one per 36 s; empty to full in 1 h
  proven:       on a single node, at most 100 + 100/h x t in any window of t

override `per-key/pro` (line 7)
  allows        40 at once, then 10 per 3 s, per key
  matches       attribute `is` is `x`, and key is `a` or `b` or `c` or `d` or `e` or one of 1 more
  of            what limit `per-key` matches: every request
  key           one bucket for each `{key}`, separate from the limit's
  counts        `requests`
  refill        one per 300 ms; empty to full in 12 s
  proven:       on a single node, at most 40 + 10 per 3 s x t in any window of t

override `per-key/~2` (line 14)
  allows        everything
  matches       endpoints that begin like `/health/*`
  of            what limit `per-key` matches: every request
  key           one bucket for each `{key}`, separate from the limit's
  counts        `requests`
";
        assert_eq!(words, want);
    }

    #[test]
    fn shows_settings_that_differ_from_the_default() {
        let words = explain(&config(), Some("login")).expect("an explanation");
        let want = "\
limit `login` (line 19)
  shadow        only counts and reports, so every request passes
  allows        5 at once, then 5 per 15 min, per key
  matches       endpoints of the form `POST /users/{id}/login`
  key           one bucket for each `{ip}`, IPv6 addresses by their first 64 bits
  counts        `tries`
  missing       denies a request that lacks an attribute of the key
  refill        one per 3 min; empty to full in 15 min
  isolated      allows everything, once in a cluster
  proven:       on a single node, at most 5 + 5 per 15 min x t in any window of t
";
        assert_eq!(words, want);
    }

    #[test]
    fn every_algorithm_has_its_own_description() {
        let rate = limiter::Rate { count: 50, period_ns: 1_000_000_000 };
        let minute = 60_000_000_000;
        let calendar = |span, zone| {
            let calendar = limiter::Calendar::new(span, zone).expect("a zone");
            Quota::FixedWindow { limit: 1_000, window: Window::Calendar(calendar) }
        };
        let week = limiter::CalendarSpan::Week(limiter::Weekday::Sunday);
        let bucket = "50/s, burst 100";
        let cases = [
            (Quota::Deny, "nothing", ""),
            (Quota::TokenBucket { rate, burst: 100 }, bucket, ""),
            (
                Quota::LeakyBucket { rate, burst: 100, queue: false },
                bucket,
                "leaky-bucket: a meter: a call that fits passes at once, as with a token bucket",
            ),
            (
                Quota::LeakyBucket { rate, burst: 100, queue: true },
                bucket,
                "leaky-bucket: a queue: a call that passes gets a time slot (`delay_ms`), one per \
                 20 ms, at most 1.98 s ahead",
            ),
            (
                Quota::FixedWindow { limit: 100, window: Window::Period(15 * minute) },
                "100 in each window of 15 min",
                "fixed-window: each window begins a whole number of 15 min after 1970-01-01 00:00 \
                 UTC",
            ),
            (
                calendar(limiter::CalendarSpan::Month, "Europe/Berlin"),
                "1000 in each calendar month",
                "fixed-window: each begins at a midnight of `Europe/Berlin`",
            ),
            (
                calendar(week, "UTC"),
                "1000 in each calendar week from sunday on",
                "fixed-window: each begins at a midnight of `UTC`",
            ),
            (
                Quota::SlidingWindow { limit: 100, period_ns: minute },
                "100 in about any 1 min",
                "sliding-window: counts the current window, plus the previous one weighted by \
                 its overlap with the last period",
            ),
            (
                Quota::SlidingLog { limit: 5, period_ns: 15 * minute },
                "at most 5 in any 15 min",
                "sliding-log: the time of each unit is kept, 8 B for each: 40 B for a bucket \
                 that is used up, in addition to its entry",
            ),
        ];
        for (quota, passes, how) in cases {
            assert_eq!(describe_quota(&quota), passes);
            assert_eq!(describe_algorithm(&quota), how);
        }
    }

    #[test]
    fn describes_how_the_cluster_enforces_the_limits() {
        let tls = "tls = { ca = \"ca.pem\", cert = \"a.pem\", key = \"a.key\" }";
        let file = format!(
            "{FILE}\n[cluster]\nname = \"edge\"\nlisten = \"127.0.0.1:7401\"\n\
             peers = [\"edge-1:7401\", \"edge-2:7401\"]\n{tls}\n"
        );
        let node = HostContext { name: "a".into(), environment: Environment::default() };
        let config = parse(file.as_bytes(), Path::new("c.toml"), &node);
        let config = config.unwrap_or_else(|e| panic!("{e}"));
        let words = explain(&config, None).expect("an explanation");
        let want = "\
A node of the cluster `edge` that peers reach at `127.0.0.1:7401` and that looks for peers at \
`edge-1:7401`, `edge-2:7401`.
It begins with 2 nodes, sends them its usage every 200 ms, and removes one that is \
missing for 10 s
or for 10 s if it is isolated itself.
";
        assert!(words.contains(want), "{words}");
        let one = explain(&config, Some("per-key/pro")).expect("an explanation");
        assert!(one.contains("  accuracy      no overdraft: each node may use its share"), "{one}");
        assert!(one.contains("  isolated      n of N nodes that still reach"), "{one}");
        let login = explain(&config, Some("login")).expect("an explanation");
        assert!(login.contains("  isolated      allows everything, and counts it\n"), "{login}");

        let file = file.replace("rate = \"100/h\"", "rate = \"100/h\"\nshadow = true");
        let config = parse(file.as_bytes(), Path::new("c.toml"), &node).expect("a valid file");
        let shadow = explain(&config, Some("per-key/pro")).expect("an explanation");
        assert!(one.contains("a check waits") && !shadow.contains("a check waits"), "{shadow}");
    }

    #[test]
    fn without_a_name_everything_is_explained() {
        let config = config();
        let words = explain(&config, None).expect("an explanation");
        assert!(words.contains("A request that no limit matches is denied."), "{words}");
        for rule in config.plan.rules() {
            assert!(words.contains(&quoted(rule.label())), "{words}");
        }
    }

    #[test]
    fn selects_an_override_by_its_name_in_decisions() {
        let words = explain(&config(), Some("per-key/pro")).expect("an explanation");
        assert!(words.starts_with("override `per-key/pro`") && !words.contains("\n\n"), "{words}");
    }

    #[test]
    fn an_unknown_name_is_answered_with_the_nearest() {
        let error_for = |name| explain(&config(), Some(name)).expect_err(name).to_string();
        assert_eq!(error_for("per_kye"), "no limit is named `per_kye`; did you mean `per-key`?");
        assert_eq!(
            error_for("zzzzzz"),
            "no limit is named `zzzzzz`; the file has `per-key`, `login`"
        );
    }
}
