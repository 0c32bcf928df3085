//! Writes compiled limits as a configuration file again. Parsing it gives the same fingerprint.

use std::fmt::Write;
use std::time::Duration;

use compact::SortedMap;
use limiter::internals::{CountedEvent, DEFAULT_UNIT, MatchEntry, Rule, plans_of, unknown_variant};
use limiter::{
    Calendar, CalendarSpan, CustomerPlan, Limit, Missing, OnExpiry, Plan, Quota, Selector, Subject,
    Unmatched, WhenIsolated, WhenLate, Window,
};
use wire::forwarded::{RequestReader, Source};

use crate::display::toml_string as string;
use crate::fit::{copy, late_word};
use crate::lint::Policy;
use crate::syntax::window::{CalendarUnit, WEEKDAYS};
use crate::table::conflicts::COPIED_LISTS;
use crate::table::count::counted_selector;
use crate::table::customers::BILLING_DAY;
use crate::table::selector::key_fields;

/// The limits, overrides, lists and the `unmatched` policy of `plan`, as TOML. Each quota is
/// complete, and already divided by the cluster's `share`. Further tables may follow the text.
///
/// Billing days, a quota for unlisted keys and a written `deny_in_overrides` are part of the fingerprint, and need a table.
/// A limit with one of them therefore names `customers.csv`, whatever its real file is. Likewise,
/// `missing` and `absent` can need a source of the key, which is then `gateway`. A plan has no `status`.
pub fn write_limits(plan: &Plan) -> String {
    write_limits_with_plans(plan, |rule| {
        let limit = &plan.limits()[rule.at().limit];
        let needs_plans = limit.written_deny_in_overrides() == Some(true)
            || limit.unlisted_quota() != limit.quota();
        let needs_table =
            has_billing_day(rule.quota()) || (needs_plans && limit.plan_attribute().is_none());
        needs_table.then(|| ("customers.csv".into(), Vec::new()))
    })
}

/// Like [`write_limits`]. `table_of` may give a limit a file of customers, and named plans for it.
/// A limit that gets none loses the settings that need a table.
pub fn write_limits_with_plans<'p>(
    plan: &Plan,
    table_of: impl Fn(&Rule) -> Option<(String, Vec<&'p CustomerPlan>)>,
) -> String {
    let fitting = plan.limits().iter().find_map(|it| it.overdraft()?.fitting());
    let mut toml = Toml(copy::first_lines(fitting));
    if plan.has_conflicts() || has_dead_rules(plan) {
        toml.0.extend([COPIED_LISTS, "\n"]);
    }
    toml.text_if(plan.unmatched() == Unmatched::Deny, "unmatched", "deny");
    if plan.limits().iter().any(needs_key_source) || selects_keyless(plan) {
        toml.text("request.key", "gateway");
    }
    let lists = plan.lists();
    toml.list("[allow]", &lists.allow);
    toml.list("[ban]", &lists.ban);
    for rule in plan.rules().iter().filter(|rule| !rule.is_carried()) {
        let limit = &plan.limits()[rule.at().limit];
        let Some(index) = rule.at().override_index else {
            let (file, of_table) = table_of(rule).unzip();
            let named = Vec::from_iter(plans_of(limit));
            let plans = if named.is_empty() { of_table } else { Some(named.iter().collect()) };
            toml.limit(
                limit,
                rule,
                if plans.is_some() { limit.unlisted_quota() } else { limit.quota() },
            );
            toml.leeway(limit, plans.as_deref().unwrap_or_default(), fitting.is_some());
            if let Some(plans) = plans {
                toml.customers(limit, rule, file.as_deref(), &plans);
            }
            continue;
        };
        if rule.label() != rule.name() {
            let _ = write!(toml.0, "\n# {}", rule.label());
        }
        toml.exception(limit, index, rule);
        toml.overdraft(rule.overdraft().and_then(|it| it.of_override(index)));
    }
    toml.0
}

/// The settings of one limit or override by their names, each with its value as TOML.
pub(crate) fn settings_of(plan: &Plan, rule: &Rule) -> SortedMap<String, String> {
    let limit = &plan.limits()[rule.at().limit];
    let mut toml = Toml::default();
    if let Some(index) = rule.at().override_index {
        toml.exception(limit, index, rule);
    } else {
        toml.limit(limit, rule, limit.quota());
        toml.value("evict", rule.evicts());
        toml.value("deny_in_overrides", limit.denies_in_overrides());
    }
    toml.value("overdraft", rule.leeway().overdraft);
    toml.text("when_late", late_word(rule.leeway().when_late));
    let lines = toml.0.lines().filter_map(|line| line.split_once(" = "));
    lines.map(|(name, value)| (name.into(), value.into())).collect()
}

/// The settings that give `quota` to a plan, for an inline table. It leaves out what the plan inherits from `limit`.
pub(crate) fn inline_quota(quota: &Quota, limit: &Limit) -> String {
    let [own, inherited] = [quota, limit.quota()].map(|quota| {
        let mut toml = Toml::default();
        toml.quota(quota);
        toml.0
    });
    let is_needed = |line: &&str| {
        ["rate ", "burst ", "limit "].iter().any(|it| line.starts_with(it))
            || !inherited.lines().any(|it| it == *line)
    };
    Vec::from_iter(own.lines().filter(is_needed)).join(", ")
}

#[derive(Default)]
struct Toml(String);

impl Toml {
    #[deny(clippy::wildcard_enum_match_arm)]
    fn limit(&mut self, limit: &Limit, rule: &Rule, quota: &Quota) {
        let default = Limit::new("", Quota::Deny);
        self.table("[[limit]]");
        self.text("name", limit.name());
        self.selector(limit.selector());
        self.text_if(limit.key() != default.key(), "key", limit.key());
        self.text_if(limit.unit() != DEFAULT_UNIT, "unit", limit.unit());
        self.quota(quota);
        rule.counted_event().into_iter().for_each(|event| self.count(event));
        let (denies, denies_strangers) =
            (limit.missing() == Missing::Deny, *quota == Quota::Deny && quota != limit.quota());
        self.text_if(denies != denies_strangers, "missing", if denies { "deny" } else { "skip" });
        self.text_if(rule.on_expiry() == OnExpiry::Return, "on_expiry", "return");
        if rule.is_exact() {
            self.value("exact", true);
        }
        if rule.is_per_node() {
            self.value("per_node", true);
        }
        if let Some(evicts) = limit.written_eviction() {
            self.value("evict", evicts);
        }
        if let Some(lockout) = rule.lockout() {
            let text = |it: &Duration| time(u64::try_from(it.as_nanos()).expect("a year fits"));
            self.texts("lockout", lockout.steps().iter().map(text));
            if lockout.steps().len() > 1 {
                self.text("lockout_forget_after", &text(&lockout.forget_after()));
            }
        }
        match limit.when_isolated() {
            WhenIsolated::Split => self.text_if(rule.is_exact(), "when_isolated", "split"),
            WhenIsolated::Allow => self.text("when_isolated", "allow"),
            WhenIsolated::Deny => self.text("when_isolated", "deny"),
            _ => unknown_variant(),
        }
        if rule.ipv4_prefix() < 32 {
            self.value("ipv4_prefix", rule.ipv4_prefix());
        }
        if limit.ipv6_prefix() != default.ipv6_prefix() {
            self.value("ipv6_prefix", limit.ipv6_prefix());
        }
        limit.plan_attribute().into_iter().for_each(|it| self.text("plan_attribute", it));
        if !limit.has_headers() {
            self.value("headers", false);
        }
        if limit.is_shadow() {
            self.value("shadow", true);
        }
    }

    /// Writes what the file has said about the leeway of a limit that will have these `plans`.
    fn leeway(&mut self, limit: &Limit, plans: &[&CustomerPlan], fits_others: bool) {
        let overdraft = limit.overdraft().cloned().unwrap_or_default();
        let when_late = if let Some(fitting) = overdraft.fitting() {
            // If only a plan that the text lacks passes late, `allow` would reach the limit's own quota.
            let overrides = limit.overrides().iter().map(|it| &it.quota).zip(&fitting.overrides);
            let own = plans.iter().map(|it| &it.quota).chain([limit.quota()]);
            let mut fits = overrides.chain(own.map(|quota| (quota, &fitting.fit)));
            let has_effect = fitting.is_own_late || fits.any(|(it, fit)| fit.passes_late(it));
            fitting.fit.when_late.map(|it| if has_effect { it } else { WhenLate::Deny })
        } else {
            let has_slots = matches!(limit.quota(), Quota::Concurrency { .. });
            let could_be_fitted =
                fits_others && !has_slots && !limit.is_exact() && !limit.is_per_node();
            self.overdraft(Some(overdraft.units()).filter(|units| *units > 0 || could_be_fitted));
            // The file refuses `when_late` unless a quota that it has can pass late.
            let of_overrides =
                (0..limit.overrides().len()).filter_map(|it| overdraft.of_override(it));
            let of_plans = plans.iter().filter_map(|it| overdraft.of_plan(it.name.as_deref()?));
            let has_units =
                of_overrides.chain(of_plans).chain([overdraft.units()]).any(|it| it > 0);
            Some(overdraft.when_late()).filter(|it| *it == WhenLate::Allow && has_units)
        };
        when_late.into_iter().for_each(|it| self.text("when_late", late_word(it)));
    }

    fn exception(&mut self, limit: &Limit, index: usize, rule: &Rule) {
        let exception = &limit.overrides()[index];
        self.table("[[limit.override]]");
        exception.name.iter().for_each(|name| self.text("name", name));
        rule.original_name().iter().for_each(|name| self.text("original_name", name));
        self.selector(&exception.selector);
        self.quota(&exception.quota);
    }

    fn count(&mut self, event: &CountedEvent) {
        let mut table = Self::default();
        match event {
            CountedEvent::Refusal { limit } => table.text("refusals", limit),
            CountedEvent::Response { selector, statuses, by_bytes } => {
                if !statuses.is_empty() {
                    table.value("status", format_args!("{statuses:?}"));
                }
                if *by_bytes {
                    table.value("bytes", true);
                }
                table.selector(selector);
            }
        }
        self.0.extend(table.0.lines().flat_map(|line| ["count.", line, "\n"]));
    }

    fn customers(
        &mut self,
        limit: &Limit,
        rule: &Rule,
        file: Option<&str>,
        plans: &[&CustomerPlan],
    ) {
        file.into_iter().for_each(|file| self.text("customers", file));
        if file.is_some()
            && plans.iter().map(|it| &it.quota).chain([rule.quota()]).any(has_billing_day)
        {
            self.value("columns", format_args!("{{ {BILLING_DAY} = {} }}", string(BILLING_DAY)));
        }
        if let Some(denies) = limit.written_deny_in_overrides() {
            self.value("deny_in_overrides", denies);
        }
        // A limit for only its customers counts like its first plan that does.
        let first = plans.iter().map(|it| &it.quota).find(|it| it.algorithm().is_some());
        let is_needed = limit.unlisted_quota() != limit.quota() && first != Some(limit.quota());
        let example = is_needed.then(|| CustomerPlan::new(Some("~".into()), limit.quota().clone()));
        for CustomerPlan { name, quota, .. } in example.iter().chain(plans.iter().copied()) {
            self.table("[[limit.plan]]");
            name.iter().for_each(|name| self.text("name", name));
            self.quota(quota);
            let own = rule.overdraft().zip(name.as_deref()).and_then(|(it, name)| it.of_plan(name));
            self.overdraft(own.filter(|_| quota.algorithm().is_some()));
        }
    }

    fn overdraft(&mut self, units: Option<u32>) {
        units.into_iter().for_each(|units| self.value("overdraft", units));
    }

    fn selector(&mut self, selector: &Selector) {
        match Vec::from_iter(selector.endpoints())[..] {
            [only] => self.text("endpoint", only),
            ref endpoints => self.texts("endpoint", endpoints),
        }
        let exact = selector.exact_attributes();
        self.pairs("attributes", exact.map(|(name, value)| (name.as_str(), string(value))));
        let patterns = selector.match_lists().into_iter();
        self.pairs("match", patterns.map(|(name, patterns)| (name, match_list(&patterns))));
        self.texts("present", selector.present());
        self.texts("absent", selector.absent());
        self.texts("keys", selector.keys().iter().map(|key| String::from_utf8_lossy(key)));
        self.texts("ips", selector.networks().map(|network| network.to_string()));
    }

    #[deny(clippy::wildcard_enum_match_arm)]
    fn quota(&mut self, quota: &Quota) {
        if !matches!(quota, Quota::Concurrency { .. }) {
            quota.algorithm().iter().for_each(|name| self.text("algorithm", name));
        }
        match quota {
            Quota::Deny => self.value("deny", true),
            Quota::Unlimited => self.value("unlimited", true),
            Quota::TokenBucket { rate, burst } | Quota::LeakyBucket { rate, burst, .. } => {
                self.text("rate", &format!("{}/{}", rate.count, time(rate.period_ns)));
                self.value("burst", burst);
            }
            Quota::SlidingWindow { limit, period_ns } | Quota::SlidingLog { limit, period_ns } => {
                self.text("limit", &format!("{limit} per {}", time(*period_ns)));
            }
            Quota::FixedWindow { limit, window } => match window {
                Window::Period(ns) => self.text("limit", &format!("{limit} per {}", time(*ns))),
                Window::Calendar(it) => self.calendar(*limit, it),
                _ => unknown_variant(),
            },
            Quota::Concurrency { limit, lease_ns } => {
                self.value("concurrency", limit);
                self.text("lease", &time(*lease_ns));
            }
            Quota::Carried => unreachable!("no file has the per-request limit"),
            _ => unknown_variant(),
        }
        if let Quota::LeakyBucket { queue, .. } = quota {
            self.value("queue", queue);
        }
    }

    #[deny(clippy::wildcard_enum_match_arm)]
    fn calendar(&mut self, limit: u64, calendar: &Calendar) {
        let unit = match calendar.span() {
            CalendarSpan::Day => CalendarUnit::Day,
            CalendarSpan::Month => CalendarUnit::Month,
            CalendarSpan::Year => CalendarUnit::Year,
            CalendarSpan::Week(start) => {
                let day = WEEKDAYS.iter().find(|(_, day)| *day == start);
                self.text("week_start", day.expect("WEEKDAYS lists every day").0);
                CalendarUnit::Week
            }
            _ => unknown_variant(),
        };
        self.text("limit", &format!("{limit} per {}", unit.as_str()));
        self.text("time_zone", calendar.zone());
    }

    #[deny(clippy::wildcard_enum_match_arm)]
    fn list(&mut self, table: &str, subjects: &[Subject]) {
        let (mut keys, mut ips) = (Vec::new(), Vec::new());
        for subject in subjects {
            match subject {
                Subject::Key(key) => keys.push(String::from_utf8_lossy(key).into_owned()),
                Subject::Network(network) => ips.push(network.to_string()),
                _ => unknown_variant(),
            }
        }
        if !subjects.is_empty() {
            self.table(table);
            self.texts("keys", keys);
            self.texts("ips", ips);
        }
    }

    fn table(&mut self, heading: &str) {
        let gap = if self.0.is_empty() { "" } else { "\n" };
        self.0.extend([gap, heading, "\n"]);
    }

    fn texts(&mut self, name: &str, texts: impl IntoIterator<Item = impl AsRef<str>>) {
        let mut texts = texts.into_iter().peekable();
        if texts.peek().is_some() {
            self.value(name, array(texts));
        }
    }

    /// Writes an inline table, whose values are TOML already.
    fn pairs<'n>(&mut self, name: &str, pairs: impl Iterator<Item = (&'n str, String)>) {
        let pairs: Vec<String> =
            pairs.map(|(name, it)| format!("{} = {it}", string(name))).collect();
        if !pairs.is_empty() {
            self.value(name, format_args!("{{ {} }}", pairs.join(", ")));
        }
    }

    fn text_if(&mut self, is_wanted: bool, name: &str, text: &str) {
        if is_wanted {
            self.text(name, text);
        }
    }

    fn text(&mut self, name: &str, text: &str) {
        self.value(name, string(text));
    }

    fn value(&mut self, name: &str, value: impl std::fmt::Display) {
        // Writing to a string does not fail.
        let _ = writeln!(self.0, "{name} = {value}");
    }
}

fn needs_key_source(limit: &Limit) -> bool {
    (limit.missing() == Missing::Deny || limit.unlisted_quota() != limit.quota())
        && key_fields(limit.key()).all(|it| matches!(it, "key" | "endpoint"))
}

/// Whether some rule selects requests without a key, which only a source of the key allows.
fn selects_keyless(plan: &Plan) -> bool {
    let overrides = plan.limits().iter().flat_map(|it| it.overrides()).map(|it| &it.selector);
    let counted = plan.rules().iter().filter_map(counted_selector);
    let mut selectors =
        plan.limits().iter().map(|it| it.selector()).chain(overrides).chain(counted);
    selectors.any(|it| it.absent().contains(Selector::KEY))
}

/// Whether the entries of list files, once they stand in the text, prove that a rule is dead. A text
/// without `paths` would also be refused for a rule that names only one reading of a path.
fn has_dead_rules(plan: &Plan) -> bool {
    let request = RequestReader { key: Some(Source::Gateway), ..RequestReader::default() };
    let policy = Policy::new(plan, std::iter::repeat(false), Some(&request), &[]);
    !policy.dead_rules().is_empty() || !policy.partial_readings(false).is_empty()
}

fn has_billing_day(quota: &Quota) -> bool {
    quota.calendar().and_then(Calendar::billing_day).is_some()
}

fn array(texts: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let strings: Vec<String> = texts.into_iter().map(|text| string(text.as_ref())).collect();
    format!("[{}]", strings.join(", "))
}

fn match_list(entries: &[MatchEntry<'_>]) -> String {
    let texts = |is_word| entries.iter().filter(move |it| it.is_word == is_word).map(|it| it.text);
    let mut items: Vec<String> = texts(false).map(string).collect();
    if items.len() < entries.len() {
        items.push(format!("{{ words = {} }}", array(texts(true))));
    }
    format!("[{}]", items.join(", "))
}

/// A duration in the largest unit that divides it.
fn time(mut count: u64) -> String {
    for (unit, per_next) in
        [("ns", 1000), ("us", 1000), ("ms", 1000), ("s", 60), ("m", 60), ("h", 24)]
    {
        if !count.is_multiple_of(per_next) {
            return format!("{count}{unit}");
        }
        count /= per_next;
    }
    format!("{count}d")
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::table::listen::HostContext;

    const AWKWARD: &str = r#"
        unmatched = "deny"
        allow = { keys = ["a\"b\\c\n\u007Fé"], ips = ["10.0.0.0/8", "2001:db8::1"] }
        request = { key = "cookie:a" }
        ban = { keys = ["[[limit]]"] }
        [cluster]
        name = "c"
        listen = "127.0.0.1:1"
        peers = ["a:1"]
        share = "1 of 3"
        tls = { ca = "ca", cert = "cert", key = "key" }
        [[limit]]
        name = "queue"
        algorithm = "leaky-bucket"
        queue = true
        rate = "10/1500us"
        key = "{ip}"
        ipv6_prefix = 48
        missing = "deny"
        when_isolated = "allow"
        shadow = true
        headers = false
        override = [
          { keys = ["192.0.2.7"], queue = false, rate = "7/w" },
          { endpoint = "GET /a/*", attributes = { "a.b" = "c d", e = "f" }, deny = true },
          { name = "slots", endpoint = "/b", concurrency = 9, lease = "90s" },
          { endpoint = "/c/{id}", algorithm = "sliding-log", limit = "30 per 15m" },
          { endpoint = "/d", algorithm = "sliding-window", limit = "30 per 1ms" },
        ]
        [[limit]]
        name = "weeks"
        unit = "tokens"
        on_expiry = "return"
        when_isolated = "deny"
        algorithm = "fixed-window"
        limit = "900 per calendar-week"
        week_start = "sunday"
        time_zone = "Europe/Berlin"
        override = [
          { name = "a", endpoint = "/a", limit = "90 per calendar-month", time_zone = "UTC" },
          { name = "b", endpoint = "/b", limit = "90 per 1d" },
          { name = "c", endpoint = "/c", algorithm = "token-bucket", rate = "9/s", burst = 30 },
          { endpoint = "/d", unlimited = true },
        ]
        [[limit]]
        name = "networks"
        key = "{ip}"
        ipv4_prefix = 24
        ips = ["10.0.0.0/8", "::/0"]
        rate = "9/s"
        override = [{ ips = ["::ffff:10.0.0.7", "::1"], attributes = { a = "b" }, deny = true }]
        [[limit]]
        name = "failures"
        rate = "9/s"
        missing = "deny"
        count = { status = [403, 401], endpoint = ["/a", "/b"], match = { a = "b\n*" }, keys = "k" }
        override = [{ endpoint = "/a", rate = "6/s" }]
        [[limit]]
        name = "traffic"
        rate = "9/s"
        count = { bytes = true }
        [[limit]]
        name = "stubborn"
        rate = "9/s"
        count = { refusals = "traffic" }
        [[limit]]
        name = "billed"
        algorithm = "fixed-window"
        limit = "900 per calendar-year"
        customers = "a.csv"
        columns = { billing_day = "started" }
        [[limit]]
        name = "suspending"
        rate = "9/s"
        lockout = ["90s", "1h"]
        lockout_forget_after = "2h"
        customers = "b.csv"
        deny_in_overrides = true
        override = [{ endpoint = "/a", unlimited = true }]
    "#;

    fn plan_of(text: &str) -> Plan {
        let host = HostContext {
            name: "a".into(),
            environment: client::internals::Environment::default(),
        };
        let config = crate::file::parse(text.as_bytes(), Path::new("test.toml"), &host);
        config.unwrap_or_else(|errors| panic!("{errors}\n{text}")).plan
    }

    #[test]
    fn written_limits_parse_to_the_same_plan() {
        for text in
            [AWKWARD, include_str!("../../../cluster.toml"), include_str!("tests/full.toml")]
        {
            let plan = plan_of(text);
            let written = write_limits(&plan);
            assert_eq!(plan_of(&written).fingerprint(), plan.fingerprint(), "{written}");
        }
    }

    #[test]
    fn a_quota_is_written_as_this_cluster_enforces_it() {
        assert!(write_limits(&plan_of(AWKWARD)).contains("limit = \"300 per calendar-week\"\n"));
    }
}
