//! Reads which requests a limit or override matches, and how a limit forms its key from them.

use std::collections::{BTreeSet, HashSet};

use limiter::{Network, Selector, caller_network};
use toml::Spanned;

use super::lists::take_networks;
use crate::syntax::error::{Problems, quoted};
use crate::syntax::section::ConfigSection;

/// Drops repeated entries, so that they change neither a derived name nor the hash of the limits.
pub(super) fn read_selector(
    section: &mut ConfigSection<'_, '_>,
    problems: &mut Problems,
) -> Selector {
    let endpoint = section.take_string("endpoint", problems);
    let attributes = section.take_string_table("attributes", problems).unwrap_or_default();
    if let Some((name, _)) = attributes.iter().find(|(name, _)| *name.get_ref() == "ip") {
        let message = "an address is not matched as text; list it like `ips = [\"192.0.2.7\"]`";
        problems.add(&name.span(), message);
    }
    let mut keys = section.take_strings("keys", problems).unwrap_or_default();
    let mut seen = HashSet::new();
    keys.retain(|key| seen.insert(*key.get_ref()));
    let networks = take_networks(section, problems);
    for network in networks.iter().filter(|it| is_nat64(*it.get_ref())) {
        let message = "a limit sees a NAT64 address as its IPv4 address; write that network";
        problems.add(&network.span(), message);
    }
    let networks = networks.into_iter().map(Spanned::into_inner);
    let owned = |text: Spanned<&str>| text.into_inner().to_owned();
    let selector = Selector {
        endpoint: endpoint.map(owned),
        attributes: attributes.into_iter().map(|(n, v)| (owned(n), owned(v))).collect(),
        keys: keys.into_iter().map(|key| key.into_inner().as_bytes().to_vec()).collect(),
    };
    selector.with_networks(networks.collect::<BTreeSet<_>>())
}

fn is_nat64(Network { address, prefix }: Network) -> bool {
    prefix >= 96 && caller_network(address, prefix).0.is_ipv4()
}

/// Reads `ipv4_prefix`. The limiter sees a table only later, so this refuses one next to it.
pub(super) fn read_ipv4_prefix(
    section: &mut ConfigSection<'_, '_>,
    problems: &mut Problems,
) -> Option<Spanned<u8>> {
    let bits = section.take_integer("ipv4_prefix", 1..=32, problems)?;
    if *bits.get_ref() < 32 && section.has("customers") {
        let message = "a limit with `ipv4_prefix` has no bucket for a single address in a table; \
                       match addresses with `ips` in an override";
        problems.add(&bits.span(), message);
    }
    Some(Spanned::new(bits.span(), u8::try_from(*bits.get_ref()).expect("at most 32")))
}

/// Rejects settings that refer to placeholders which the key template lacks.
pub(super) fn check_key_settings(
    section: &ConfigSection<'_, '_>,
    key: &str,
    problems: &mut Problems,
) {
    let mut parts = key.split('{').skip(1).filter_map(|rest| rest.split('}').next());
    let key = quoted(key);
    for name in ["ipv4_prefix", "ipv6_prefix"] {
        if let Some(span) = section.name_span(name)
            && !parts.clone().any(|part| part == "ip")
        {
            let message = format!("`{name}` has no effect: the key {key} has no `{{ip}}`");
            problems.add(&span, format!("{message}; write `key = \"{{ip}}\"`, or drop it"));
        }
    }
    let Some(span) = section.name_span("missing") else { return };
    if section.has("ips") && parts.clone().any(|part| part == "ip") {
        let message = "`missing` cannot apply: a request without an address does not match `ips`; \
                       move `ips` to an override";
        problems.add(&span, message);
    } else if !parts.any(|part| part != "key" && part != "endpoint") {
        let message = format!("`missing` has no effect: the key {key} names no attribute");
        problems.add(&span, format!("{message}; drop it"));
    }
}
