//! Hashes of plans and rules, which detect changes at a reload and differences between nodes.

use compact::{CompactSort, SortedSet};

use super::compiled::{Fingerprints, Plan};
use super::customers::CustomerPlan;
use super::identity::unkeyed_hash;
use super::named::plans_of;
use super::rule::Rule;
use crate::model::{
    BillingDay, CalendarSpan, CountedEvent, Leeway, Limit, Missing, OnExpiry, Override, Quota,
    Selector, Subject, Unmatched, WhenIsolated, WhenLate, Window, ip,
};

impl Plan {
    /// Returns a hash of the limits, overrides, lists and the `unmatched` policy. Equivalent plans
    /// have the same hash regardless of their order, except where the order of overrides may
    /// decide. The hash excludes the per-request limit, which depends on the listeners, and the
    /// tables, which have [`Rule::customers_digest`]. It also excludes the defaults that a node's
    /// file implies, because those can differ between releases.
    #[doc(hidden)]
    pub fn fingerprint(&self) -> u64 {
        self.fingerprints().all
    }

    pub(crate) fn fingerprints(&self) -> Fingerprints {
        *self.fingerprints.get_or_init(|| {
            let rules = self.rules().iter().zip(self.digests(Scope::Stated));
            let rules = rules.filter(|(rule, _)| !rule.is_carried());
            let mut rules: Vec<_> = rules.map(|(rule, digest)| (rule.id(), digest)).collect();
            rules.compact_sort();
            let mut encoder = SettingsEncoder::default();
            encoder.number(u64::from(self.unmatched() == Unmatched::Deny));
            for (id, of_rule) in rules {
                encoder.number(id);
                encoder.number(of_rule);
            }
            let ordered = self.matcher.ordered_overrides().into_iter();
            let orders: SortedSet<Vec<u64>> =
                ordered.map(|range| self.rules()[range].iter().map(Rule::id).collect()).collect();
            orders.into_iter().flatten().for_each(|id| encoder.number(id));
            let (limits, limits_len) = (encoder.hash(), encoder.0.len());
            for (subject, is_banned) in self.lists.iter().flat_map(|listed| listed.sorted()) {
                encoder.number(u64::from(is_banned));
                encoder.subject(&subject);
            }
            let lists = unkeyed_hash(&encoder.0[limits_len..]);
            Fingerprints { all: encoder.hash(), limits, lists }
        })
    }

    /// A hash of each rule's settings. A limit's hash excludes its overrides. An override's hash
    /// includes the settings that it inherits.
    pub(crate) fn rule_digests(&self) -> Vec<u64> {
        self.digests(Scope::InForce)
    }

    fn digests(&self, scope: Scope) -> Vec<u64> {
        let of_limit = |limit: &Limit| {
            let mut encoder = SettingsEncoder::default();
            encoder.limit(limit);
            encoder.hash()
        };
        // Hash each limit only once, because it may have many keys and many overrides.
        let of_limits: Vec<_> = self.limits().iter().map(of_limit).collect();
        let of_rule = |rule: &Rule| {
            let mut encoder = SettingsEncoder::default();
            let at = rule.at();
            // The per-request limit is not among the configured limits.
            let Some(limit) = self.limits().get(at.limit) else { return 0 };
            encoder.number(of_limits[at.limit]);
            if let Some(index) = at.override_index {
                let Override { name, selector, .. } = &limit.overrides[index];
                encoder.bytes(name.as_deref().unwrap_or_default().as_bytes());
                encoder.selector(selector);
            }
            encoder.quota(&rule.quota);
            // The default adds nothing, so that nodes of all versions agree on a file without it.
            if rule.on_expiry() == OnExpiry::Return {
                encoder.number(1);
            }
            let [evicts, denies_in_overrides] = match scope {
                Scope::Stated => {
                    [limit.evicts, limit.denies_in_overrides].map(|it| it == Some(true))
                }
                Scope::InForce => [limit.evicts(), limit.denies_in_overrides()],
            };
            if evicts {
                encoder.number(2);
            }
            if denies_in_overrides {
                encoder.number(3);
            }
            if let Some(lockout) = rule.lockout() {
                for time in lockout.steps().iter().chain([&lockout.forget_after()]) {
                    encoder.bytes(&time.as_nanos().to_le_bytes());
                }
            }
            match scope {
                Scope::Stated => encoder.leeway(limit.stated_leeway(at.override_index)),
                Scope::InForce => {
                    encoder.leeways_of(rule);
                    rule.path_fields().for_each(|name| encoder.bytes(name.as_bytes()));
                }
            }
            if let Some(quota) = &rule.unlisted {
                encoder.number(10);
                encoder.quota(quota);
            }
            if !rule.has_headers {
                encoder.number(11);
            }
            if rule.named_plans.is_some() {
                encoder.named_plans(limit, rule, scope);
            }
            if rule.ipv4_prefix() < 32 {
                encoder.number(6);
                encoder.number(rule.ipv4_prefix().into());
            }
            if let Some(event) = rule.counted_event().filter(|_| at.override_index.is_none()) {
                encoder.counted_event(event);
            }
            encoder.hash()
        };
        self.rules().iter().map(of_rule).collect()
    }
}

/// The settings that a hash covers.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    /// Those that the file states. Nodes of different releases compare them.
    Stated,
    /// Also those that it implies.
    InForce,
}

/// A hash of the name, the quota and the `leeway` of `plan`, which is equal on all nodes.
pub(super) fn customer_plan_digest(plan: &CustomerPlan, leeway: Leeway) -> u64 {
    let mut encoder = SettingsEncoder::default();
    encoder.bytes(plan.name.as_deref().unwrap_or_default().as_bytes());
    encoder.quota(&plan.quota);
    encoder.leeway(leeway);
    // The default adds nothing, like that of a rule's settings.
    if plan.has_own_quota {
        encoder.bytes(b"own quota");
    }
    encoder.hash()
}

/// An unambiguous encoding of settings: eight-byte integers and length-prefixed byte strings.
#[derive(Default)]
struct SettingsEncoder(Vec<u8>);

impl SettingsEncoder {
    fn number(&mut self, number: u64) {
        self.0.extend_from_slice(&number.to_le_bytes());
    }

    fn bytes(&mut self, bytes: &[u8]) {
        self.number(bytes.len() as u64);
        self.0.extend_from_slice(bytes);
    }

    fn limit(&mut self, limit: &Limit) {
        let Limit { name, selector, key, unit, missing, ipv6_prefix, shadow, .. } = limit;
        for text in [name, key, unit] {
            self.bytes(text.as_bytes());
        }
        self.selector(selector);
        self.number(u64::from(*missing == Missing::Deny));
        self.number(u64::from(*ipv6_prefix));
        self.number(u64::from(*shadow));
        // Peers hash a flag here, which is never set.
        self.number(0);
        self.number(match limit.when_isolated {
            WhenIsolated::Split => 0,
            WhenIsolated::Allow => 1,
            WhenIsolated::Deny => 2,
        });
    }

    fn selector(&mut self, selector: &Selector) {
        let endpoint = selector.endpoint();
        self.number(u64::from(endpoint.is_some()));
        self.bytes(endpoint.unwrap_or_default().as_bytes());
        let mut attributes = condition_pairs(selector);
        attributes.compact_sort();
        self.number(attributes.len() as u64);
        for (name, value) in attributes {
            self.bytes(name.as_bytes());
            self.bytes(value.as_bytes());
        }
        let mut keys: Vec<_> = selector.keys.iter().collect();
        keys.compact_sort();
        self.number(keys.len() as u64);
        for key in keys {
            self.bytes(key);
        }
    }

    /// Appends a code for the kind of `quota`, and three numbers of which the unused ones are 0. Nodes of
    /// different versions compare the hash, so the codes and their order must never change.
    fn quota(&mut self, quota: &Quota) {
        let (kind, numbers) = match quota {
            Quota::Deny => (0, [0; 3]),
            Quota::Unlimited => (1, [0; 3]),
            Quota::TokenBucket { rate, burst } => (2, [rate.count, rate.period_ns, *burst]),
            Quota::LeakyBucket { rate, burst, queue } => {
                (3 + u64::from(*queue), [rate.count, rate.period_ns, *burst])
            }
            Quota::FixedWindow { limit, window: Window::Period(ns) } => (5, [*limit, *ns, 0]),
            Quota::FixedWindow { limit, window: Window::Calendar(calendar) } => {
                // The zone is no number, so it precedes the code.
                self.bytes(calendar.zone().as_bytes());
                (6, [*limit, span_code(calendar.span()), billing_day_code(calendar.billing_day())])
            }
            Quota::SlidingWindow { limit, period_ns } => (7, [*limit, *period_ns, 0]),
            Quota::SlidingLog { limit, period_ns } => (8, [*limit, *period_ns, 0]),
            Quota::Carried => (9, [0; 3]),
            Quota::Concurrency { limit, lease_ns } => (10, [*limit, *lease_ns, 0]),
        };
        self.number(kind);
        numbers.into_iter().for_each(|number| self.number(number));
    }

    /// The default adds nothing, like that of a rule's other settings.
    fn leeway(&mut self, leeway: Leeway) {
        if leeway != Leeway::default() {
            self.number(if leeway.when_late == WhenLate::Allow { 5 } else { 4 });
            self.number(leeway.overdraft.into());
        }
    }

    /// The leeway of `rule`, and those in its table, whatever the order of the rows.
    fn leeways_of(&mut self, rule: &Rule) {
        self.leeway(rule.leeway());
        let in_table = rule.customers.iter().flat_map(|it| it.parameters());
        let distinct: SortedSet<_> =
            in_table.map(|it| (it.leeway.overdraft, it.leeway.when_late)).collect();
        for (overdraft, when_late) in distinct {
            self.leeway(Leeway { overdraft, when_late });
        }
    }

    fn named_plans(&mut self, limit: &Limit, rule: &Rule, scope: Scope) {
        self.number(12);
        self.bytes(limit.plan_attribute().unwrap_or_default().as_bytes());
        let digest = |plan| match scope {
            Scope::Stated => customer_plan_digest(&plan, rule.stated_leeway_of_plan(&plan)),
            Scope::InForce => customer_plan_digest(&plan, rule.leeway_of_plan(&plan)),
        };
        let digests: SortedSet<_> = plans_of(limit).map(digest).collect();
        digests.into_iter().for_each(|it| self.number(it));
    }

    fn counted_event(&mut self, event: &CountedEvent) {
        match event {
            CountedEvent::Response { selector, statuses, by_bytes } => {
                self.number(7 + u64::from(*by_bytes));
                self.selector(selector);
                statuses.iter().for_each(|status| self.number((*status).into()));
            }
            CountedEvent::Refusal { limit } => {
                self.number(9);
                self.bytes(limit.as_bytes());
            }
        }
    }

    fn subject(&mut self, subject: &Subject) {
        match subject {
            Subject::Key(key) => {
                self.number(0);
                self.bytes(key);
            }
            Subject::Network(network) => {
                self.number(1);
                self.bytes(network.to_string().as_bytes());
            }
        }
    }

    fn hash(&self) -> u64 {
        unkeyed_hash(&self.0)
    }
}

/// The conditions of `selector` as peers hash them, without its first endpoint and its keys.
fn condition_pairs(selector: &Selector) -> Vec<(&str, String)> {
    // No attribute has the empty name. A field's name may contain any separator, so it has a length.
    let entry =
        |kind: &str, name: &str, text: &str| ("", format!("{kind}:{}:{name}{text}", name.len()));
    let mut pairs: Vec<_> =
        selector.exact_attributes().map(|(name, it)| (name.as_str(), it.clone())).collect();
    pairs.extend(selector.networks().map(|network| (ip::ATTRIBUTE, network.to_string())));
    pairs.extend(selector.endpoints().skip(1).map(|pattern| entry("endpoint", "", pattern)));
    for (name, list) in selector.match_lists() {
        pairs.extend(
            list.iter().map(|it| entry(if it.is_word { "word" } else { "match" }, name, it.text)),
        );
    }
    pairs.extend(selector.present().into_iter().map(|name| entry("present", name, "")));
    pairs.extend(selector.absent().into_iter().map(|name| entry("absent", name, "")));
    pairs
}

/// The weeks have the codes 3 to 9, for a start on Monday to Sunday.
fn span_code(span: CalendarSpan) -> u64 {
    match span {
        CalendarSpan::Day => 0,
        CalendarSpan::Month => 1,
        CalendarSpan::Year => 2,
        CalendarSpan::Week(start) => 3 + u64::from(start.to_monday_zero_offset().unsigned_abs()),
    }
}

/// Months and days count from 1, which leaves the code 0 for a calendar without a billing day.
fn billing_day_code(billing_day: Option<BillingDay>) -> u64 {
    let Some(billing_day) = billing_day else { return 0 };
    u16::from_le_bytes([billing_day.month(), billing_day.day()]).into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::internals::Lists;
    use crate::{Calendar, Rate, Weekday};

    const RATE: Rate = Rate { count: 10, period_ns: 1_000_000_000 };

    fn bucket(burst: u64) -> Quota {
        Quota::TokenBucket { rate: RATE, burst }
    }

    fn base() -> Limit {
        let selector = Selector::default()
            .with_endpoints(["POST /a"])
            .with_attributes([("plan", "pro")])
            .with_keys(["k", "l"]);
        let exception = Override::new(Selector::default().with_keys(["k"]), bucket(3));
        Limit::new("a", bucket(10)).with_selector(selector).with_overrides([exception])
    }

    fn plan(limits: Vec<Limit>) -> Plan {
        Plan::compile(limits, Unmatched::Allow).expect("valid limits")
    }

    /// Plans that all differ from each other.
    fn different() -> Vec<Plan> {
        let change = |change: fn(&mut Limit)| {
            let mut limit = base();
            change(&mut limit);
            plan(vec![limit])
        };
        let quota = |quota: Quota| plan(vec![Limit::new("a", quota)]);
        let window = |window: Window| quota(Quota::FixedWindow { limit: 10, window });
        let calendar =
            |span, zone| window(Window::Calendar(Calendar::new(span, zone).expect("a zone")));
        let network = |text: &str| Subject::Network(text.parse().expect("a network"));
        let listed = |allow: Vec<Subject>, ban: Vec<Subject>| {
            plan(vec![base()]).with_lists(Lists { allow, ban }).expect("valid lists")
        };
        vec![
            plan(vec![base()]),
            plan(vec![base(), Limit::new("b", bucket(10))]),
            Plan::compile(vec![base()], Unmatched::Deny).expect("valid limits"),
            change(|it| it.name = "b".to_owned()),
            change(|it| it.unit = "bytes".to_owned()),
            change(|it| it.selector.endpoints = vec!["POST /b".to_owned()]),
            change(|it| it.selector.endpoints.clear()),
            change(|it| it.selector.attributes[0].1 = "free".to_owned()),
            change(|it| drop(it.selector.attributes.pop())),
            change(|it| it.selector.keys[1] = b"m".to_vec()),
            change(|it| drop(it.selector.keys.pop())),
            change(|it| it.shadow = true),
            change(|it| it.when_isolated = WhenIsolated::Allow),
            change(|it| it.when_isolated = WhenIsolated::Deny),
            change(|it| it.quota = bucket(11)),
            change(|it| it.overrides[0].quota = bucket(4)),
            change(|it| it.overrides[0].name = Some("o".to_owned())),
            change(|it| it.overrides[0].selector.endpoints = vec!["POST /a".to_owned()]),
            change(|it| drop(it.overrides.pop())),
            quota(Quota::Deny),
            quota(Quota::Unlimited),
            quota(bucket(10)),
            quota(Quota::LeakyBucket { rate: RATE, burst: 10, queue: false }),
            quota(Quota::LeakyBucket { rate: RATE, burst: 10, queue: true }),
            quota(Quota::SlidingWindow { limit: 10, period_ns: 1_000_000_000 }),
            quota(Quota::SlidingLog { limit: 10, period_ns: 1_000_000_000 }),
            window(Window::Period(1_000_000_000)),
            calendar(CalendarSpan::Day, "UTC"),
            calendar(CalendarSpan::Day, "Europe/Berlin"),
            calendar(CalendarSpan::Week(Weekday::Monday), "UTC"),
            calendar(CalendarSpan::Week(Weekday::Sunday), "UTC"),
            calendar(CalendarSpan::Month, "UTC"),
            calendar(CalendarSpan::Year, "UTC"),
            listed(vec![Subject::Key(b"x".to_vec())], Vec::new()),
            listed(Vec::new(), vec![Subject::Key(b"x".to_vec())]),
            listed(vec![Subject::Key(b"10.0.0.0/8".to_vec())], Vec::new()),
            listed(vec![network("10.0.0.0/8")], Vec::new()),
            listed(vec![network("10.0.0.0/9")], Vec::new()),
            plan(vec![Limit::new("a", bucket(10)).with_key("{ip}")]),
            plan(vec![Limit::new("a", bucket(10)).with_key("{ip}").with_ipv6_prefix(56)]),
            plan(vec![Limit::new("a", bucket(10)).with_key("{ip}").with_missing(Missing::Deny)]),
        ]
    }

    #[test]
    fn different_plans_have_different_fingerprints() {
        let plans = different();
        for (index, one) in plans.iter().enumerate() {
            for (other_index, other) in plans.iter().enumerate().skip(index + 1) {
                assert_ne!(one.fingerprint(), other.fingerprint(), "{index} and {other_index}");
            }
        }
        let again = different();
        let same = plans.iter().zip(&again);
        same.for_each(|(one, other)| assert_eq!(one.fingerprint(), other.fingerprint()));
    }

    #[test]
    fn ignores_the_order_and_the_per_request_limit() {
        let two = || [base(), Limit::new("b", bucket(10))];
        let mut reversed = two();
        reversed.reverse();
        reversed[1].selector.keys.reverse();
        assert_eq!(plan(two().to_vec()).fingerprint(), plan(reversed.to_vec()).fingerprint());
        let per_request = plan(two().to_vec()).with_carried();
        assert_eq!(plan(two().to_vec()).fingerprint(), per_request.fingerprint());
        let key = |key: &[u8]| Subject::Key(key.to_vec());
        let listed = |ban: Vec<Subject>| {
            plan(vec![base()]).with_lists(Lists { allow: Vec::new(), ban }).expect("valid lists")
        };
        let (one, other) = (listed(vec![key(b"x"), key(b"y")]), listed(vec![key(b"y"), key(b"x")]));
        assert_eq!(one.fingerprint(), other.fingerprint());
    }

    /// Nodes of different versions compare their fingerprints.
    #[test]
    fn the_fingerprint_is_frozen() {
        assert_eq!(format!("{:016x}", plan(vec![base()]).fingerprint()), "0d0006f7e0a85187");
    }
}
