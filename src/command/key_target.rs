//! Turns a key as `rlnode top` shows it into the request that selects its bucket.
//!
//! `top` shows a limit's key template, filled in, but a node finds buckets only by requests. This
//! module reads the values back, adds what the limit matches, and tries the result on a copy of the
//! node's limits.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use compact::{CompactSort, SortedMap, SortedSet};
use config::display::escaped;
use limiter::internals::{ATTRIBUTES_MAX, Rule};
use limiter::{Network, Plan, Request, Selector};
use server::report::customers::{LeftOutRule, ReachedBy};

/// The addresses that are tried for one list of networks. A /24 has no more.
const ADDRESSES_MAX: usize = 256;

/// What a `key` command sends to select buckets.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct KeyTarget {
    pub(super) key: String,
    pub(super) endpoint: String,
    pub(super) attributes: SortedMap<String, String>,
}

impl KeyTarget {
    /// Lets the key be the attribute `ip` too.
    ///
    /// # Errors
    /// The key is neither an address, nor a network that has a bucket in some limit.
    pub(super) fn with_key_as_address(mut self, plan: &Plan) -> Result<Self, String> {
        let network = self.key.parse::<Network>().map_err(|why| why.to_string())?;
        if !plan.rules().iter().any(|rule| !rule.is_carried() && is_one_bucket(plan, rule, network))
        {
            return Err(several_buckets(network));
        }
        self.attributes.entry("ip".into()).or_insert(network.address.to_string());
        Ok(self)
    }

    /// Adds the attributes that the endpoint fills in the key of `named`.
    pub(super) fn fill_from_path(&mut self, plan: &Plan, named: &Rule) {
        let Some(rule) = self.deciding(plan, named) else { return };
        let request = Request::check(self.endpoint.as_bytes(), b"");
        for field in rule.path_fields() {
            if let Some(value) = rule.value_in_path(field, &request) {
                let value = String::from_utf8_lossy(&value).into_owned();
                self.attributes.entry(field.to_owned()).or_insert(value);
            }
        }
    }

    /// Whether `named` counts the target as it is. Unlike an attribute, the endpoint may be missing.
    pub(super) fn is_counted(&self, plan: &Plan, named: &Rule) -> bool {
        let mut names = placeholders(plan.limits()[named.at().limit].key()).map(|(name, _)| name);
        self.deciding(plan, named).is_some()
            && names.all(|it| it == "endpoint" || self.value(it).is_some())
    }

    /// The second reading of a target that lacks nothing: for `user:{key}`, `user:ann` may mean `ann`.
    pub(super) fn other_reading(&self, template: &str) -> Option<Self> {
        self.read_key(template).ok()?.filter(|it| self.fills(template) && it != self)
    }

    /// The IPv4 network whose bucket in `rule` the target's single address shares.
    pub(super) fn shared_network(&self, rule: &Rule) -> Option<Network> {
        let address: Ipv4Addr = self.value("ip").unwrap_or(&self.key).parse().ok()?;
        Network::new(address.into(), rule.ipv4_prefix()).filter(|it| it.prefix < 32)
    }

    /// Completes the target so that it selects a bucket of the limit or override `named`, and
    /// returns the key's further buckets there. A target that needs nothing stays as it is. With
    /// `is_all`, another one may lose the values that the limit does not count by.
    ///
    /// # Errors
    /// The key stands for no bucket there, or for several.
    pub(super) fn aim(
        &mut self,
        plan: &Plan,
        named: &Rule,
        is_all: bool,
    ) -> Result<Vec<LeftOutRule>, String> {
        let template = plan.limits()[named.at().limit].key();
        // Only the key `*` may lead to the bucket that all callers share.
        let is_complete = template != "*" && self.fills(template);
        if is_complete && self.deciding(plan, named).is_some() {
            return Ok(Vec::new());
        }
        let read = if is_complete { Some(self.clone()) } else { self.read_key(template)? };
        let uncounted = || {
            format!(
                "the limit `{}` does not count this key with this endpoint and these attributes; it \
                 counts by `{}`, and `rlnode top` shows its keys",
                named.label(),
                escaped(template)
            )
        };
        let Some(mut read) = read else {
            return self.is_counted(plan, named).then(Vec::new).ok_or_else(uncounted);
        };
        if is_all {
            let is_counted = |name: &str| placeholders(template).any(|(it, _)| it == name);
            read.attributes.retain(|name, _| is_counted(name));
            if !is_counted("endpoint") {
                read.endpoint.clear();
            }
        }
        if let Some(network) = read.network().filter(|it| !is_one_bucket(plan, named, *it)) {
            return Err(several_buckets(network));
        }
        let mut reached = read.reached(plan, named).into_iter();
        *self = reached.next().ok_or_else(uncounted)?.1;
        let counting = reached.filter(|(rule, _)| rule.quota().algorithm().is_some());
        let describe = |(rule, Self { endpoint, attributes, .. }): (&Rule, Self)| LeftOutRule {
            limit_name: rule.label().to_owned(),
            key_template: template.to_owned(),
            reached_by: Some(ReachedBy { endpoint, attributes }),
            selector: None,
        };
        Ok(counting.map(describe).collect())
    }

    /// Reads the key as the filled `template`. `None` means that it has another form.
    fn read_key(&self, template: &str) -> Result<Option<Self>, String> {
        let fits = |name: &str, value: &str| match (name, self.value(name)) {
            ("key", _) => !value.is_empty(),
            (_, Some(given)) => value == given,
            ("ip", None) => value.parse::<Network>().is_ok(),
            _ => true,
        };
        let readings = split(template, &self.key, fits);
        if readings.len() > 1 {
            return Err(format!(
                "the key fits `{}` in several ways; give its parts with --attribute and --endpoint",
                escaped(template)
            ));
        }
        let Some(values) = readings.first() else { return Ok(None) };
        let mut read = self.clone();
        for ((name, _), value) in placeholders(template).zip(values) {
            let field = match name {
                "key" => &mut read.key,
                "endpoint" => &mut read.endpoint,
                _ => read.attributes.entry(name.to_owned()).or_default(),
            };
            *field = (*value).to_owned();
        }
        Ok(Some(read))
    }

    /// Returns a completed target for each rule of `named` that can decide one. Rules that count
    /// come first, and among them the limit itself.
    fn reached<'p>(&self, plan: &'p Plan, named: &Rule) -> Vec<(&'p Rule, Self)> {
        let rules = plan.rules().iter().filter(|rule| rule.at().limit == named.at().limit);
        // An override may take a part of a counted network, and leave the rest to other rules.
        let parts = self.network().map(|counted| {
            let selectors = rules.clone().filter_map(|rule| plan.selectors(rule).next_back());
            self.edges(std::iter::once(counted).chain(selectors.flat_map(Selector::networks)))
        });
        let mut tried = SortedSet::new();
        let mut found = SortedSet::new();
        let mut reached: Vec<_> = rules
            .flat_map(|rule| self.candidates(plan, rule, parts.as_deref()))
            .filter(|target| tried.insert(target.clone()))
            .filter_map(|target| Some((target.deciding(plan, named)?, target)))
            .filter(|(rule, _)| found.insert(rule.rule_number()))
            .collect();
        reached.compact_sort_by_key(|(rule, _)| {
            (rule.quota().algorithm().is_none(), rule.at().override_index.is_some())
        });
        reached
    }

    /// Fills the gaps of the target with what `rule` matches, once for each address to try. `parts`
    /// has the edges within the target's network, if it has one.
    fn candidates(&self, plan: &Plan, rule: &Rule, parts: Option<&[IpAddr]>) -> Vec<Self> {
        let selectors = || plan.selectors(rule).rev();
        let mut target = self.clone();
        if target.endpoint.is_empty() {
            // A pattern matches its own text.
            target.endpoint =
                selectors().find_map(|it| it.endpoint()).unwrap_or_default().to_owned();
        }
        for (name, value) in plan.example_attributes(rule) {
            target.attributes.entry(name.to_owned()).or_insert_with(|| value.to_owned());
        }
        let edges = match (parts, selectors().next()) {
            (Some(parts), Some(own)) => [parts, &self.edges(own.networks())].concat(),
            _ => self.edges(selectors().flat_map(Selector::networks)),
        };
        let at = |address: IpAddr| {
            let mut target = target.clone();
            target.attributes.insert("ip".into(), address.to_string());
            target
        };
        if edges.is_empty() { vec![target] } else { edges.into_iter().map(at).collect() }
    }

    /// The addresses that the target can have, and at which one of `networks` begins or has ended.
    fn edges(&self, networks: impl Iterator<Item = Network>) -> Vec<IpAddr> {
        let within = self.network();
        let mut seen = SortedSet::new();
        networks
            .flat_map(|it| [it.address, address_after(it)])
            .filter(|edge| within.map_or(self.value("ip").is_none(), |it| it.contains(*edge)))
            .filter(|edge| seen.insert(*edge))
            .take(ADDRESSES_MAX)
            .collect()
    }

    /// The rule that decides the target, if that is `named` or one of its overrides.
    fn deciding<'p>(&self, plan: &'p Plan, named: &Rule) -> Option<&'p Rule> {
        let rule = plan.deciding_in(named.at().limit, &self.to_request())?;
        [rule.name(), rule.limit_name()].contains(&named.name()).then_some(rule)
    }

    pub(super) fn to_request(&self) -> Request<'_> {
        let mut request = Request::check(self.endpoint.as_bytes(), self.key.as_bytes());
        let attributes = self.attributes.iter().take(ATTRIBUTES_MAX);
        request.attributes.extend(attributes.map(|(name, it)| (name.as_bytes(), it.as_bytes())));
        request
    }

    /// Whether the target has a value for each placeholder of `template`.
    fn fills(&self, template: &str) -> bool {
        placeholders(template).all(|(name, _)| self.value(name).is_some())
    }

    /// The value for a placeholder of a key template.
    fn value(&self, name: &str) -> Option<&str> {
        match name {
            "key" => Some(&self.key),
            "endpoint" => Some(self.endpoint.as_str()).filter(|it| !it.is_empty()),
            _ => self.attributes.get(name).map(String::as_str),
        }
    }

    fn network(&self) -> Option<Network> {
        self.value("ip")?.parse().ok()
    }
}

/// The name of each placeholder in `template`, with the text that follows it.
pub(super) fn placeholders(template: &str) -> impl Iterator<Item = (&str, &str)> {
    template.split('{').filter_map(|part| part.split_once('}'))
}

/// Returns up to two lists of values that fill `template` to give `text`.
fn split<'t>(
    template: &str,
    text: &'t str,
    fits: impl Fn(&str, &str) -> bool,
) -> Vec<Vec<&'t str>> {
    let start = template.split('{').next().and_then(|literal| text.strip_prefix(literal));
    // Callers choose the text. Keeping two readings for each rest avoids an exponential search.
    let mut by_rest = SortedMap::from_iter(start.map(|rest| (rest, vec![Vec::new()])));
    for (name, literal) in placeholders(template) {
        for (rest, readings) in std::mem::take(&mut by_rest) {
            for (value, after) in (0..=rest.len()).filter_map(|at| rest.split_at_checked(at)) {
                if let Some(after) = after.strip_prefix(literal).filter(|_| fits(name, value)) {
                    let longer = by_rest.entry(after).or_default();
                    longer.extend(readings.iter().map(|it| [&it[..], &[value]].concat()));
                    longer.truncate(2);
                }
            }
        }
    }
    by_rest.remove("").unwrap_or_default()
}

fn is_one_bucket(plan: &Plan, rule: &Rule, network: Network) -> bool {
    match network.address {
        IpAddr::V4(_) => network.prefix >= rule.ipv4_prefix(),
        IpAddr::V6(_) => network.prefix >= plan.limits()[rule.at().limit].ipv6_prefix(),
    }
}

fn several_buckets(network: Network) -> String {
    format!("`{network}` has several buckets; give an address, or a key that `rlnode top` shows")
}

/// The first address beyond `network`. It wraps around at the end of the address space.
fn address_after(Network { address, prefix }: Network) -> IpAddr {
    match address {
        IpAddr::V4(first) => {
            let last = first.to_bits() | u32::MAX.unbounded_shr(prefix.into());
            Ipv4Addr::from_bits(last.wrapping_add(1)).into()
        }
        IpAddr::V6(first) => {
            let last = first.to_bits() | u128::MAX.unbounded_shr(prefix.into());
            Ipv6Addr::from_bits(last.wrapping_add(1)).into()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_full_of_separators_has_two_readings_at_most() {
        let template = "<{a}:{b}:{c}:{d}:{e}:{f}:{g}:{h}>";
        let readings = |text: &str| split(template, text, |_, _| true).len();
        let counts = [6, 7, 100].map(|colons| readings(&format!("<é{}>", ":".repeat(colons))));
        assert_eq!(counts, [0, 1, 2]);
    }
}
