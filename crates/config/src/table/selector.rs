//! Reads which requests a limit or override matches, and how a limit forms its key from them.

use std::collections::HashSet;

use compact::SortedSet;
use limiter::internals::{
    bare_pattern, caller_network, check_endpoint, check_value_pattern, endpoint_fills, lone_schemes,
};
use limiter::{Limit, Network, Selector};
use toml::Spanned;

use super::limits::PLAN_MESSAGE_CHARS_MAX;
use super::lists::{NETWORKS, missing_bare_keys, parse_network};
use super::network_lines::NetworkLines;
use crate::syntax::error::{Problems, printable, quoted};
use crate::syntax::list::{ListEntry, ListOf, stand_in_text};
use crate::syntax::section::ConfigSection;

/// Drops repeated entries, so that they change neither a derived name nor the hash of the limits.
/// Also says where the entries of `ips` come from. `template` is the limit's `key`.
pub(super) fn read_selector(
    section: &mut ConfigSection<'_, '_>,
    template: &str,
    problems: &mut Problems,
) -> (Selector, NetworkLines) {
    let endpoints = ENDPOINTS.take(section, "endpoint", problems);
    let attributes = section.take_string_table("attributes", problems).unwrap_or_default();
    if let Some((name, _)) = attributes.iter().find(|(name, _)| *name.get_ref() == "ip") {
        let message = "an address is not matched as text; list it like `ips = [\"192.0.2.7\"]`";
        problems.add(&name.span(), message);
    }
    let mut keys = section.take_strings("keys", problems).unwrap_or_default();
    let mut seen = HashSet::new();
    keys.retain(|key| seen.insert(*key.get_ref()));
    let bare_keys =
        if template == "{key}" { missing_bare_keys(&keys, problems) } else { Vec::new() };
    let (written, files) = CALLER_NETWORKS.take_shared(section, "ips", problems);
    let attributes =
        attributes.into_iter().map(|(name, value)| (name.into_inner(), value.into_inner()));
    let mut selector = Selector::default()
        .with_attributes(attributes)
        .with_keys(keys.into_iter().map(Spanned::into_inner))
        .with_keys(bare_keys);
    if !endpoints.is_empty() {
        selector = selector.with_endpoints(endpoints.iter().map(|it| &it.value));
    }
    for (name, mut entries) in take_match(section, problems).unwrap_or_default() {
        let of_key = entries.iter().filter(|_| name == Selector::KEY).map(|it| &it.value.text);
        let lone = lone_schemes(&Vec::from_iter(of_key), bare_pattern);
        for (at, bare) in lone {
            let ListEntry { value, span, line } = &entries[at];
            problems.lone_schemes.push((span.clone(), line.clone()));
            let value = ValuePattern { text: String::from_utf8_lossy(&bare).into(), ..*value };
            entries.push(ListEntry { value, span: span.clone(), line: None });
        }
        let (words, patterns): (Vec<_>, Vec<_>) =
            entries.into_iter().map(|it| it.value).partition(|it| it.is_word);
        if !patterns.is_empty() {
            selector = selector.with_match(name, patterns.iter().map(|it| &it.text));
        }
        if !words.is_empty() {
            selector = selector.with_words(name, words.iter().map(|it| &it.text));
        }
    }
    selector = take_names(section, "present", problems).fold(selector, Selector::with_present);
    selector = take_names(section, "absent", problems).fold(selector, Selector::with_absent);
    selector = selector.with_networks(written.iter().copied());
    let mut lines = Vec::new();
    for file in files {
        selector = selector.with_network_list(file.list);
        lines.push(file.lines);
    }
    (selector, NetworkLines::new(written, lines))
}

type NamedPatterns<'v> = (&'v str, Vec<ListEntry<ValuePattern>>);

struct ValuePattern {
    text: String,
    is_word: bool,
}

fn take_match<'v>(
    section: &mut ConfigSection<'v, '_>,
    problems: &mut Problems,
) -> Option<Vec<NamedPatterns<'v>>> {
    let value = section.take("match")?;
    let Some(table) = value.get_ref().as_table() else {
        return section.wrong_type("match", value, "a table", problems);
    };
    if table.is_empty() {
        problems.add(&value.span(), "`match` is empty; leave it out");
    }
    let lists = table.iter().map(|(name, list)| {
        (name.get_ref().as_ref(), VALUE_PATTERNS.read(section, "match", list, problems))
    });
    Some(lists.collect())
}

fn take_names<'v>(
    section: &mut ConfigSection<'v, '_>,
    setting: &'static str,
    problems: &mut Problems,
) -> impl Iterator<Item = &'v str> {
    let names = section.take_strings(setting, problems).unwrap_or_default();
    names.into_iter().map(Spanned::into_inner).collect::<SortedSet<&str>>().into_iter()
}

const ENDPOINTS: ListOf<String> = ListOf {
    parse: |text| match check_endpoint(text).map_err(|why| why.to_string()) {
        Ok(()) => Ok(text.to_owned()),
        // No pattern here can restrict a segment to digits or to a few words.
        Err(why) if why.contains("another tool") && restricts_segment(text) => {
            Err(printable(&why, PLAN_MESSAGE_CHARS_MAX) + ", which can match more paths")
        }
        Err(why) => Err(printable(&why, PLAN_MESSAGE_CHARS_MAX)),
    },
    stand_in: stand_in_text,
    comment_marks: &['#'],
    is_sweeping: |pattern| {
        let path = pattern.split_once(' ').map_or(pattern.as_str(), |(_, path)| path);
        path.contains('*') && path.trim_matches(['*', '/']).is_empty()
    },
    may_be_empty: false,
    words: None,
    json_advice: None,
};

fn restricts_segment(foreign: &str) -> bool {
    foreign.contains(['\\', '[', '(', '|', '?', '+'])
        || (foreign.contains('<') && foreign.contains(':'))
}

const VALUE_PATTERNS: ListOf<ValuePattern> =
    ListOf { parse: parse_pattern, words: Some(&WORDS), ..WORDS };

const WORDS: ListOf<ValuePattern> = ListOf {
    parse: parse_word,
    stand_in: stand_in_text,
    comment_marks: &['#'],
    is_sweeping: |pattern| pattern.text.trim_matches('*').is_empty(),
    may_be_empty: false,
    words: None,
    json_advice: None,
};

fn parse_pattern(text: &str) -> Result<ValuePattern, String> {
    check_value_pattern(text).map_err(|why| why.to_string())?;
    Ok(ValuePattern { text: text.to_owned(), is_word: false })
}

/// An entry with a `*` stays a pattern, so that people can add their own to a published list.
fn parse_word(text: &str) -> Result<ValuePattern, String> {
    let pattern = parse_pattern(text)?;
    // `*` and `/` remain if somebody cuts the names out of a `robots.txt`.
    if !text.contains(char::is_alphanumeric) {
        return Err("this word has no letter or digit, and could match everybody; remove it".into());
    }
    Ok(ValuePattern { is_word: !text.contains('*'), ..pattern })
}

const CALLER_NETWORKS: ListOf<Network> = ListOf { parse: parse_caller_network, ..NETWORKS };

fn parse_caller_network(text: &str) -> Result<Network, String> {
    let network = parse_network(text)?;
    if network.prefix >= 96 && caller_network(network.address, network.prefix).0.is_ipv4() {
        return Err("a limit sees a NAT64 address as its IPv4 address; write that network".into());
    }
    Ok(network)
}

/// Reads `ipv4_prefix`. The limiter sees a table only later, so this refuses one next to it.
pub(super) fn read_ipv4_prefix(
    section: &mut ConfigSection<'_, '_>,
    problems: &mut Problems,
) -> Option<u8> {
    let bits = section.take_integer("ipv4_prefix", 1..=32, problems)?;
    if *bits.get_ref() < 32 && section.has("customers") {
        let message = "a limit with `ipv4_prefix` has no bucket for a single address in a table; \
                       match addresses with `ips` in an override";
        problems.add(&bits.span(), message);
    }
    Some(u8::try_from(*bits.get_ref()).expect("at most 32"))
}

const SHARED_FIELDS: [&str; 2] = ["endpoint", "host"];

/// The names between the braces of a key template.
pub(crate) fn key_fields(template: &str) -> impl Iterator<Item = &str> + Clone {
    template.split('{').skip(1).filter_map(|rest| rest.split('}').next())
}

/// Whether a key template names no value of the caller, so that all callers share its buckets.
pub fn is_shared_key(template: &str) -> bool {
    key_fields(template).all(|name| SHARED_FIELDS.contains(&name))
}

/// Like [`is_shared_key`], and knows that a route or a segment names a resource, not its caller.
pub(crate) fn has_shared_buckets(limit: &Limit) -> bool {
    key_fields(limit.key()).all(|name| SHARED_FIELDS.contains(&name) || is_in_path(limit, name))
}

/// Whether some endpoint of `limit` itself fills `{field}` in its key.
pub(crate) fn is_in_path(limit: &Limit, field: &str) -> bool {
    limit.may_read_from_path(field)
        && limit.selector().endpoints().any(|it| endpoint_fills(it, field))
}

/// Rejects settings that refer to placeholders which the key template lacks.
pub(super) fn check_key_settings(
    section: &ConfigSection<'_, '_>,
    key: &str,
    may_lack_key: bool,
    problems: &mut Problems,
) {
    let mut parts = key_fields(key);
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
    } else if !parts.any(|part| (may_lack_key || part != "key") && part != "endpoint") {
        let message = format!("`missing` has no effect: the key {key} names no attribute");
        problems.add(&span, format!("{message}; drop it"));
    }
}
