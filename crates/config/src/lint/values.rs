//! Finds keys and conditions that wait for a value which no request has.

use compact::{CompactSort, SortedSet};
use limiter::internals::{MatchEntry, endpoint_fills, unknown_variant};
use limiter::{Selector, Subject};
use wire::forwarded::{BUILT_IN_ATTRIBUTES, RequestReader, Source};
use wire::normal_host;

use super::conditions::Conditions;
use super::escape::PUBLIC_HEADERS;
use super::{LintedLimit, Policy, about, has_bucket};
use crate::syntax::error::{proposed, quoted};
use crate::syntax::section::nearest;
use crate::table::request::{OWN_ATTRIBUTES_MAX, RESERVED_NAMES};
use crate::unmatchable::{never_read, short_scheme};

const HOST: &str = "host";

pub(super) fn warnings(policy: &Policy<'_>) -> Vec<String> {
    let mut warnings = Vec::new();
    for limit in &policy.limits {
        warnings.extend(of_segments(policy, limit));
        for (rule, conditions) in limit.all_conditions() {
            let faults = of_values(policy, limit, conditions);
            warnings.extend(faults.iter().map(|it| about(rule, it)));
        }
    }
    warnings.extend(of_sources(policy));
    warnings.extend(of_lists(policy));
    warnings
}

/// Finds a rule of `limit` that counts by a segment, but tests it as an attribute, or matches paths
/// without it.
fn of_segments(policy: &Policy<'_>, limit: &LintedLimit<'_>) -> Option<String> {
    let endpoints = limit.all_conditions().flat_map(|(_, it)| &it.endpoints);
    let segments = endpoints.flat_map(|it| it.split('/'));
    let mut names: SortedSet<_> =
        segments.filter_map(|it| it.strip_prefix('{')?.strip_suffix('}')).collect();
    names.extend(limit.path_fields());
    names.retain(|it| limit.key_fields.contains(it) && lacks_source(policy.request, it));
    for (rule, conditions) in limit.all_conditions() {
        if let Some(name) = conditions.fields().find(|it| names.contains(it)) {
            let predicate = format!(
                "has a condition on {}, but the path fills only the key; select such paths with \
                 `endpoint`",
                quoted(name)
            );
            return Some(about(rule, &predicate));
        }
    }
    let overrides = limit.overrides.iter().map(|(rule, conditions)| (*rule, conditions));
    for (rule, conditions) in std::iter::once((limit.rule, &limit.conditions)).chain(overrides) {
        for name in names.iter().filter(|_| has_bucket(rule)) {
            let [Some(own), Some(_)] = [conditions, &limit.conditions].map(|it| lacking(it, name))
            else {
                continue;
            };
            let predicate = format!(
                "counts by {}, but cannot read it from {own}; give those paths a limit with another \
                 key, or write `{name} = \"gateway\"` in `[request.attributes]` if a gateway or an \
                 application sends it",
                quoted(name)
            );
            return Some(about(rule, &predicate));
        }
    }
    None
}

/// Describes the paths that meet `conditions`, but have no value for `{field}` in a key.
fn lacking(conditions: &Conditions<'_>, field: &str) -> Option<String> {
    if conditions.endpoints.is_empty() {
        return Some("every path that it matches".into());
    }
    let endpoint = conditions.endpoints.iter().find(|it| !endpoint_fills(it, field))?;
    Some(format!("the endpoint {}", quoted(endpoint)))
}

/// Whether `field` is an attribute that is neither built in nor named in `request`.
pub(crate) fn lacks_source(request: Option<&RequestReader>, field: &str) -> bool {
    !BUILT_IN_ATTRIBUTES.contains(&field)
        && !RESERVED_NAMES.contains(&field)
        && request.is_none_or(|it| !it.attributes.contains_key(field))
}

/// Without `[request]`, applications may send any attributes, and each its own.
fn of_sources(policy: &Policy<'_>) -> Vec<String> {
    let Some(request) = policy.request else { return Vec::new() };
    let unknown =
        Vec::from_iter(policy.plan.attribute_names().filter(|it| lacks_source(policy.request, it)));
    let count = request.attributes.len() + unknown.len();
    if count > OWN_ATTRIBUTES_MAX {
        return vec![format!(
            "the file names {count} attributes beside `ip` and `host`, and a forwarded request with \
             more than {OWN_ATTRIBUTES_MAX} gets 400; name fewer"
        )];
    }
    let describe = |name: &str| {
        let known = request.attributes.keys().map(String::as_str).chain(BUILT_IN_ATTRIBUTES);
        let advice = match nearest(name, known) {
            Some(near) => format!("did you mean {}? Otherwise name", quoted(near)),
            None => "name".to_owned(),
        };
        format!(
            "a limit reads the attribute {}, which has no source; {advice} one in \
             `[request.attributes]`: \"header:NAME\", or \"gateway\" if a gateway or an application \
             sends it",
            quoted(name)
        )
    };
    let sent: SortedSet<_> = policy.limits.iter().flat_map(LintedLimit::sent_fields).collect();
    unknown.into_iter().filter(|it| sent.contains(it)).map(describe).collect()
}

fn of_values(
    policy: &Policy<'_>,
    limit: &LintedLimit<'_>,
    conditions: &Conditions<'_>,
) -> Vec<String> {
    let of_value = |field: &str, value: &str| match field {
        HOST => of_host(value),
        _ => of_text(policy, field, value).map(String::from),
    };
    let mut faults = Vec::new();
    let mut add = |setting: &str, field: &str, fault: Option<String>| {
        let describe = |it| format!("has a value for {} in `{setting}` that {it}", quoted(field));
        faults.extend(fault.map(describe));
    };
    for (field, value) in &conditions.exact {
        add("attributes", field, of_value(field, value));
    }
    for (field, entries) in &conditions.entries {
        let is_agent = is_agent(policy, field);
        let texts: Vec<_> = entries.iter().map(|it| it.text.to_ascii_lowercase()).collect();
        let is_regex = |it: &String| resembles_regex(it) || (is_agent && is_regex_for_agents(it));
        let fault = if let Some(fault) = of_escapes(entries) {
            Some(fault)
        } else if texts.iter().any(is_regex) {
            Some(REGEX.to_owned())
        } else if is_agent && let Some(fault) = of_agents(entries) {
            Some(fault)
        } else {
            texts.iter().find_map(|it| of_value(field, it))
        };
        add("match", field, fault);
    }
    // Only a key of one field can have `keys`.
    if let Some(field) = limit.key_fields.first() {
        let mut keys = conditions.keys.iter().map(|it| String::from_utf8_lossy(it));
        add("keys", field, keys.find_map(|it| of_value(field, &it)));
    }
    faults
}

fn of_text(policy: &Policy<'_>, field: &str, value: &str) -> Option<&'static str> {
    let fault = policy.source(field).and_then(|source| never_read(source, value));
    fault.or_else(|| short_scheme(value).filter(|_| field == Selector::KEY))
}

fn is_agent(policy: &Policy<'_>, field: &str) -> bool {
    match policy.source(field) {
        Some(Source::Header(name)) => name == "user-agent",
        _ => field.replace(['-', '_'], "").eq_ignore_ascii_case("useragent"),
    }
}

/// Finds a published list of crawlers in a form that matches no user agent.
fn of_agents(entries: &[MatchEntry<'_>]) -> Option<String> {
    let mut faults: Vec<_> = entries.iter().filter_map(of_agent).collect();
    if faults.len() <= (entries.len() / 2).min(WHOLE_AGENTS_MAX) {
        return None;
    }
    faults.compact_sort();
    let (fault, advice) = faults.chunk_by(PartialEq::eq).max_by_key(|it| it.len())?[0];
    Some(format!("{fault} ({} of {} entries); {advice}", faults.len(), entries.len()))
}

/// Why one entry matches no user agent, and what to do.
fn of_agent(
    &MatchEntry { text, is_word }: &MatchEntry<'_>,
) -> Option<(&'static str, &'static str)> {
    if let Some((name, _)) = text.split_once(':')
        && ROBOTS_DIRECTIVES.iter().any(|it| it.eq_ignore_ascii_case(name.trim()))
    {
        return Some(ROBOTS_FILE);
    }
    // A whole agent has commas too, but only in its parentheses.
    let has_cells =
        (text.contains([',', ';', '"']) || text.contains(": ")) && !text.contains(['(', '*']);
    if has_cells || text.starts_with("- ") {
        return Some(OTHER_FORMAT);
    }
    (!is_word && !text.contains(['*', '/'])).then_some(BARE_NAME)
}

fn resembles_regex(pattern: &str) -> bool {
    ["^", "~*", ".*", "(?"].iter().any(|it| pattern.starts_with(it)) || pattern.contains(r"\.")
}

/// Other values, such as the names of users, can contain any of these. Agents do have brackets.
fn is_regex_for_agents(lower_case: &str) -> bool {
    // `[Ww]` has become `[ww]`.
    let is_class = |it: &[u8]| matches!(*it, [b'[', one, other, b']'] if one == other);
    lower_case.contains(['|', '\\'])
        || lower_case.ends_with('$')
        || ["[0-9", "[a-z"].iter().any(|range| lower_case.contains(range))
        || lower_case.as_bytes().windows(4).any(is_class)
}

/// Finds a list of names that was published for a web server's regular expressions.
fn of_escapes(entries: &[MatchEntry<'_>]) -> Option<String> {
    // A backslash before a letter may be part of a name, as in `SHOP\ann`.
    let is_escape =
        |it: &[u8]| matches!(*it, [b'\\', next] if next == b' ' || next.is_ascii_punctuation());
    let words = entries.iter().filter(|it| it.is_word);
    let count = words.filter(|it| it.text.as_bytes().windows(2).any(is_escape)).count();
    (count > 0).then(|| {
        format!("has an escape such as `\\ ` ({count} of {} entries), {UNESCAPE}", entries.len())
    })
}

fn of_host(written: &str) -> Option<String> {
    let address = written.split_once("://").map_or(written, |(_, rest)| rest);
    let authority = address.split_once('/').map_or(address, |(authority, _)| authority);
    let normal = normal_host(authority.as_bytes());
    (*normal != *written.as_bytes()).then(|| {
        format!(
            "no gateway's request has: a host is a bare name in lower case; unless an application \
             sends it, write {}, which matches on every port and path",
            proposed(&String::from_utf8_lossy(&normal))
        )
    })
}

#[deny(clippy::wildcard_enum_match_arm)]
fn of_lists(policy: &Policy<'_>) -> Vec<String> {
    let source = policy.source(Selector::KEY).unwrap_or(&Source::Gateway);
    let is_public = matches!(source, Source::Header(it) if PUBLIC_HEADERS.contains(&it.as_str()));
    let lists = policy.plan.lists();
    let of_list = |(name, list): (&str, Vec<Subject>)| {
        let fault = list.iter().find_map(|subject| match subject {
            Subject::Key(key) if limiter::internals::is_mask(key) => Some(MASK),
            Subject::Key(_) if is_public && name == "allow" => Some(PUBLIC),
            Subject::Key(key) => of_text(policy, Selector::KEY, &String::from_utf8_lossy(key)),
            Subject::Network(_) => None,
            _ => unknown_variant(),
        })?;
        Some(format!("`[{name}]` has a key that {fault}"))
    };
    [("allow", lists.allow), ("ban", lists.ban)].into_iter().filter_map(of_list).collect()
}

const MASK: &str = "is a mask, which only `rlnode key ban` accepts; write the real value";
const PUBLIC: &str = "any caller can send, and so escape all limits; allow addresses instead";
/// A few agents really are one bare name. More suggest a published file, even beside longer lists.
const WHOLE_AGENTS_MAX: usize = 20;
const ROBOTS_DIRECTIVES: [&str; 5] = ["user-agent", "disallow", "allow", "sitemap", "crawl-delay"];
const BARE_NAME: (&str, &str) = (
    "must be the whole agent",
    "to find names within it, write `{ words = { file = \"bots.txt\" } }` or \
     `{ words = [\"GPTBot\"] }`, and move a whole agent to `attributes`",
);
const OTHER_FORMAT: (&str, &str) = (
    "looks like CSV, JSON, YAML or the error of a download",
    "put one bare name on each line of the file, and write `{ words = { file = \"bots.txt\" } }`",
);
const ROBOTS_FILE: (&str, &str) = (
    "is a line of a `robots.txt`",
    "extract the names with `grep -i 'user-agent: *[a-z0-9]' robots.txt | grep -v '^#' | \
     cut -d: -f2 > bots.txt`, remove those that you welcome, and write \
     `{ words = { file = \"bots.txt\" } }`",
);
const UNESCAPE: &str = concat!(
    "but a backslash matches only itself; remove those backslashes, in a file with ",
    r"`sed -i 's/\\\([[:punct:] ]\)/\1/g' bots.txt`"
);
const REGEX: &str = "looks like a regular expression, but only `*` is special; write a list of \
                     patterns for the whole value, like `[\"*bot*\", \"curl/*\"]`";
