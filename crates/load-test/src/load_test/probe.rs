//! Finds calls that a given limit, override or plan decides.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use compact::{SortedMap, SortedSet};
use limiter::internals::{ATTRIBUTES_MAX, CountedEvent, DEFAULT_UNIT};
use limiter::{Limit, Missing, Network, Selector};

use super::identity::Identity;
use super::limits::{Call, Limits, TestedRule};

/// Stands for the variable parts of an endpoint. No pattern can have it in a literal.
const VARIABLE: &str = "{}";
/// A probe tries these if its patterns name no method.
const METHODS: [&str; 4] = ["GET ", "POST ", "PUT ", ""];
/// A probe tries this many entries of a list of endpoints, because overrides may take some.
const ENTRIES_MAX: usize = 8;

/// The shape of the calls for one rule.
#[derive(Clone, Debug)]
pub(super) struct Probe<'l> {
    pub(super) target: TestedRule<'l>,
    /// The endpoint, with [`VARIABLE`] where any text matches.
    endpoint: String,
    /// The attributes that some limit counts by or the target needs, and that have no fixed value.
    counted: Vec<&'l str>,
    /// The attributes that the selectors ask for.
    fixed: SortedSet<&'l (String, String)>,
    /// A pattern for each name that the selectors have in `match`.
    patterns: SortedMap<&'l str, String>,
    /// The networks to which alone the target applies, if it lists any.
    networks: Vec<Network>,
    identity: Identity,
}

impl<'l> Probe<'l> {
    /// Returns the probes that reach `target`, and that no other rule denies outright.
    pub(super) fn all(
        limits: &'l Limits,
        target: TestedRule<'l>,
        identity: Identity,
    ) -> impl Iterator<Item = Self> {
        let counted = counted_attributes(limits, target);
        let mut lists = target.selectors().map(|it| Vec::from_iter(it.networks()));
        let networks = lists.find(|it| !it.is_empty()).unwrap_or_default();
        let fixed: SortedSet<_> = target.selectors().flat_map(|it| it.exact_attributes()).collect();
        let mut patterns: SortedMap<&str, String> = SortedMap::new();
        for (name, list) in target.selectors().flat_map(Selector::match_lists) {
            // Only a word or a `*` leaves room for a value of the test's own.
            let entry =
                list.iter().find(|it| it.is_word || it.text.contains('*')).unwrap_or(&list[0]);
            let room = if entry.is_word { "/*" } else { "" };
            patterns.entry(name).or_insert_with(|| format!("{}{room}", entry.text));
        }
        let probe = move |endpoint| Self {
            target,
            endpoint,
            counted: counted.clone(),
            fixed: fixed.clone(),
            patterns: patterns.clone(),
            networks: networks.clone(),
            identity,
        };
        endpoints(target).into_iter().map(probe).filter(move |probe| {
            let met = limits.met_by(&probe.call(0, 0, 1));
            let mut others = met.iter().filter(|it| it.rule_number != target.number());
            met.iter().any(|it| it.rule_number == target.number())
                && !others.any(|it| {
                    limits.always_denies(it) && !limits.rule(it.rule_number).limit.is_shadow()
                })
        })
    }

    /// A call of `caller`, who has one bucket in the target. Everything that the target does not
    /// count by comes from `serial`, so that other limits stay out of the way.
    pub(super) fn call(&self, caller: u64, serial: u64, cost: u64) -> Call {
        let (limit, listed) = (self.target.limit, self.target.listed_keys());
        let value =
            |source: &str| match (sources(limit).any(|it| it == source), listed.len() as u64) {
                (true, 0) => match self.target.plan {
                    Some(plan) => plan.key(caller),
                    None => self.made_up(source, caller),
                },
                (true, count) => {
                    String::from_utf8_lossy(&listed[crate::convert::to_usize(caller % count)])
                        .into_owned()
                }
                (false, _) => self.made_up(source, !serial),
            };
        let mut attributes: Vec<_> = self.fixed.iter().copied().cloned().collect();
        attributes.extend(self.counted.iter().map(|name| ((*name).to_owned(), value(name))));
        attributes.truncate(ATTRIBUTES_MAX);
        let is_listed = !listed.is_empty() || self.target.plan.is_some();
        Call {
            endpoint: match limit.key() == "{endpoint}" && is_listed {
                true => value("endpoint"),
                false => self.endpoint.replace(VARIABLE, &value("endpoint")),
            },
            key: value("key"),
            attributes,
            cost: (cost != 1 || limit.unit() != DEFAULT_UNIT)
                .then(|| (limit.unit().to_owned(), cost)),
        }
    }

    /// A value of `source` for the caller with this number. An address is in the target's networks.
    fn made_up(&self, source: &str, caller: u64) -> String {
        if let Some(pattern) = self.patterns.get(source) {
            return pattern.replacen('*', &self.identity.value(source, caller), 1);
        }
        if source != "ip" || self.networks.is_empty() {
            return self.identity.value(source, caller);
        }
        let count = self.networks.len() as u64;
        let Network { address, prefix } = self.networks[crate::convert::to_usize(caller % count)];
        // The low bits come first, so that callers differ even under a short prefix.
        let host = u128::from(caller / count).reverse_bits().unbounded_shr(prefix.into());
        match address {
            IpAddr::V4(it) => (it | Ipv4Addr::from_bits((host >> 96) as u32)).to_string(),
            IpAddr::V6(it) => (it | Ipv6Addr::from_bits(host)).to_string(),
        }
    }

    /// The rules in which its calls would share a bucket with real callers.
    pub(super) fn shared_rules(&self, limits: &Limits) -> Vec<u16> {
        let other = Self { identity: self.identity.other(), ..self.clone() };
        // Each listed key or network may meet other rules.
        let callers = 0..self.target.listed_keys().len().max(self.networks.len()).max(1) as u64;
        // The made-up customers of a plan are the same in every run, so the twin is another one.
        let step = u64::from(self.target.plan.is_some());
        let shared = |caller| {
            shared_rules(
                limits,
                &self.call(caller, caller, 1),
                &other.call(caller + step, caller, 1),
            )
        };
        let by_address = (!self.networks.is_empty()).then(|| self.target.number());
        callers.flat_map(shared).chain(by_address).collect::<SortedSet<_>>().into_iter().collect()
    }
}

/// The rules in which `call` has a bucket that is not the test's own, or that list its key. `twin`
/// is the same call under other names.
pub(super) fn shared_rules(limits: &Limits, call: &Call, twin: &Call) -> Vec<u16> {
    let of_twin = limits.met_by(twin);
    let shared = limits.met_by(call).into_iter().filter(|met| {
        met.bucket.is_some() && of_twin.contains(met)
            || !limits.rule(met.rule_number).listed_keys().is_empty()
    });
    // The test reports no response.
    let can_spend = |met: &limiter::internals::AppliedRule| {
        let event = limits.rule(met.rule_number).rule.counted_event();
        met.cost > 0 || !matches!(event, Some(CountedEvent::Response { .. }))
    };
    shared.filter(can_spend).map(|met| met.rule_number).collect()
}

/// The names in the key template of `limit`.
fn sources(limit: &Limit) -> impl Iterator<Item = &str> {
    limit.key().split('{').skip(1).filter_map(|rest| rest.split('}').next())
}

/// A request has room for few attributes, so those of the target come first, and then those without
/// which a limit denies.
fn counted_attributes<'l>(limits: &'l Limits, target: TestedRule<'l>) -> Vec<&'l str> {
    let fixed =
        target.selectors().flat_map(|it| it.exact_attributes()).map(|(name, _)| name.as_str());
    let mut seen: SortedSet<_> = fixed.chain(["key", "endpoint"]).collect();
    seen.extend(target.selectors().flat_map(Selector::absent));
    let demanding = limits.limits().iter().filter(|limit| limit.missing() == Missing::Deny);
    let all = std::iter::once(target.limit).chain(demanding).chain(limits.limits());
    let names = target.selectors().flat_map(Selector::attribute_names).chain(all.flat_map(sources));
    names.filter(|name| seen.insert(name)).take(ATTRIBUTES_MAX).collect()
}

/// Endpoints that may match both a pattern of the limit and one of the override.
fn endpoints(target: TestedRule<'_>) -> Vec<String> {
    let mut choices = vec![Vec::new()];
    for selector in target.selectors().filter(|it| it.endpoint().is_some()) {
        let entries = selector.endpoints().take(ENTRIES_MAX);
        choices = entries
            .flat_map(|entry| choices.iter().map(move |it| [it, &[entry][..]].concat()))
            .collect();
    }
    choices.iter().flat_map(|patterns| endpoints_for(patterns)).collect()
}

/// Endpoints that may match all `patterns`, of which there are two at most.
fn endpoints_for(patterns: &[&str]) -> Vec<String> {
    let patterns = patterns.iter().copied();
    let split =
        |pattern: &'_ str| pattern.split_at(pattern.find(' ').map_or(0, |at| at + 1)).0.to_owned();
    let named = patterns.clone().map(split).find(|method| !method.is_empty());
    let methods = named.map_or_else(|| METHODS.map(String::from).to_vec(), |method| vec![method]);
    let paths: Vec<_> =
        patterns.map(|it| it.split_once(' ').map_or(it, |(_, path)| path)).collect();
    let is_suffix = |path: &str| path.starts_with('*') && path != "*";
    let paths = match paths[..] {
        // A method counts only in front of a slash.
        [only] if is_suffix(only) => vec![fill(&format!("/{only}"), "")],
        [end, start] | [start, end] if is_suffix(end) => {
            let root = if start.starts_with('*') { "/" } else { "" };
            vec![fill(&format!("{root}{start}{end}"), ""), fill(&format!("{root}{start}"), "")]
        }
        [] => vec![format!("/{VARIABLE}"), VARIABLE.to_owned()],
        [only] => vec![fill(only, "")],
        [first, second, ..] => vec![fill(first, second), fill(second, first)],
    };
    paths
        .iter()
        .flat_map(|path| methods.iter().map(move |method| format!("{method}{path}")))
        .collect()
}

/// Marks the variable parts of the pattern `path`. Where `other` has a literal, that takes the
/// place of a variable segment.
fn fill(path: &str, other: &str) -> String {
    let mut others = other.split('/');
    let segments = path.split('/').map(|segment| {
        let literal = others.next().filter(|it| !it.is_empty() && !it.starts_with('{'));
        let segment = if segment.starts_with('{') { literal.unwrap_or("*") } else { segment };
        segment.replace('*', VARIABLE)
    });
    segments.collect::<Vec<_>>().join("/")
}
