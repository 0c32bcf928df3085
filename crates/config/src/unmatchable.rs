//! Warnings about keys, rows and endpoints that are valid, but match no caller as they are meant to.
//!
//! An application may send any text, so none of this is an error. Keys can be secrets, so a warning
//! gives a position instead.

use std::borrow::Cow;
use std::collections::{HashMap, HashSet};
use std::net::IpAddr;

use compact::SortedMap;
use limiter::internals::{
    Lists, ROUTE_FIELD, SCHEMES, caller_network, forwarded_addresses, has_short_scheme,
    unknown_variant,
};
use limiter::{Limit, Network, Plan, Request, Selector, Subject};
use wire::forwarded::{RequestReader, Source};

use crate::csv::unmarked;
use crate::display::is_invisible;
use crate::syntax::error::{WARNINGS_MAX, proposed, quoted};
use crate::table::count::counted_selector;
use crate::table::selector::{is_in_path, key_fields};

/// Warns about the selectors of `plan`, and about `lists`. A file that `has_request` is meant for
/// the paths of a site.
pub(crate) fn for_file(plan: &Plan, lists: &Lists, has_request: bool) -> Vec<String> {
    let mut warnings = Vec::new();
    for rules in plan.rules().chunk_by(|a, b| a.at().limit == b.at().limit) {
        // The per-request limit has no entry in `limits`.
        let Some(limit) = plan.limits().get(rules[0].at().limit) else { continue };
        let keys = LimitKeys::new(limit);
        let overrides = limit.overrides().iter().map(|it| &it.selector);
        for (rule, selector) in rules.iter().zip(std::iter::once(limit.selector()).chain(overrides))
        {
            let selectors = std::iter::once(selector).chain(counted_selector(rule));
            let doubts = selectors.flat_map(|it| for_selector(it, &keys, has_request));
            warnings.extend(doubts.map(|it| format!("the limit {}: {it}", quoted(rule.label()))));
        }
    }
    let counts_by = |part| plan.limits().iter().any(|it| it.key().contains(part));
    let is_by_address = counts_by("{ip}") && !counts_by("{key}");
    for (name, list) in [("allow", &lists.allow), ("ban", &lists.ban)] {
        warnings.extend(for_list(list, is_by_address).iter().map(|it| format!("`[{name}]`: {it}")));
    }
    let more = warnings.len().saturating_sub(WARNINGS_MAX);
    warnings.truncate(WARNINGS_MAX);
    warnings.extend((more > 0).then(|| format!("{more} more warnings about what cannot match")));
    warnings
}

/// Warns about the `keys` of a list that its writer seems to have escaped.
pub fn key_list_warnings(keys: &[String]) -> Vec<String> {
    Doubts::of(keys.iter().map(|key| of_export(key))).describe("key")
}

/// Whether a value of `request` that fills the key `template` has a `*`, as if it stood for many keys.
pub fn looks_like_pattern(template: &str, request: &Request<'_>) -> bool {
    let value_of = |field: &str| match field {
        "key" => Some(request.key),
        "endpoint" => Some(request.endpoint),
        // Its value is the pattern that has matched.
        ROUTE_FIELD => None,
        _ => request.attributes.iter().find(|it| it.0 == field.as_bytes()).map(|it| it.1),
    };
    key_fields(template).filter_map(value_of).any(|value| value.contains(&b'*'))
}

/// Collects the doubts about the rows of one table.
pub(crate) struct RowDoubts<'l> {
    keys: LimitKeys<'l>,
    /// The keys whose every request an override decides.
    overridden: HashSet<Cow<'l, [u8]>>,
    /// Where a forwarded request has the value that the rows list.
    source: Option<&'l Source>,
    /// The rows so far in lower case, if a forwarded request has its key so.
    folded: Option<HashMap<String, String>>,
    doubts: Doubts,
}

impl<'l> RowDoubts<'l> {
    pub(crate) fn new(limit: &'l Limit, request: &'l RequestReader) -> Self {
        let field = key_fields(limit.key()).next();
        let source = request.sources().find(|(name, _)| Some(*name) == field).map(|(_, it)| it);
        let selectors = limit.overrides().iter().map(|it| &it.selector);
        let by_key_alone = selectors.filter(|it| it.has_only_keys());
        let overridden =
            by_key_alone.flat_map(|it| it.keys()).map(|key| normal(limit, key)).collect();
        Self {
            keys: LimitKeys::new(limit),
            overridden,
            source,
            folded: is_folded_segment(limit, request).then(HashMap::new),
            doubts: Doubts::default(),
        }
    }

    pub(crate) fn add(&mut self, line: u32, key: &str) {
        let is_overridden = !self.overridden.is_empty()
            && self.overridden.contains(&*normal(self.keys.limit, key.as_bytes()));
        let doubt = of_export(key).or_else(|| self.keys.doubt(key));
        let doubt = doubt.or_else(|| never_read(self.source?, key));
        let doubt =
            doubt.or_else(|| short_scheme(key).filter(|_| self.keys.limit.key() == "{key}"));
        let twin = self.folded.as_mut().and_then(|it| it.insert(key.to_lowercase(), key.into()));
        let doubt = doubt.or(twin.filter(|it| it != key).map(|_| TWIN));
        self.doubts.add(line, doubt.or(is_overridden.then_some(OVERRIDDEN)));
    }

    pub(crate) fn warnings(&self) -> Vec<String> {
        let name = quoted(self.keys.limit.name());
        self.doubts.describe("line").iter().map(|it| format!("the table of {name}: {it}")).collect()
    }
}

/// For each doubt, its first position and the number of further ones.
#[derive(Default)]
struct Doubts(SortedMap<&'static str, (u32, usize)>);

impl Doubts {
    fn of(entries: impl Iterator<Item = Option<&'static str>>) -> Self {
        let mut doubts = Self::default();
        (1..).zip(entries).for_each(|(position, doubt)| doubts.add(position, doubt));
        doubts
    }

    fn add(&mut self, position: u32, doubt: Option<&'static str>) {
        if let Some(doubt) = doubt {
            self.0.entry(doubt).and_modify(|(_, more)| *more += 1).or_insert((position, 0));
        }
    }

    fn describe(&self, place: &str) -> Vec<String> {
        let described = self.0.iter().map(|(doubt, (first, more))| match more {
            0 => format!("{place} {first} {doubt}"),
            _ => format!("{place} {first}, like {more} more, {doubt}"),
        });
        described.collect()
    }
}

/// The keys to which a limit can apply.
struct LimitKeys<'l> {
    limit: &'l Limit,
    /// Empty if the limit lists none.
    listed: HashSet<Cow<'l, [u8]>>,
}

impl<'l> LimitKeys<'l> {
    fn new(limit: &'l Limit) -> Self {
        Self {
            limit,
            listed: limit.selector().keys().iter().map(|key| normal(limit, key)).collect(),
        }
    }

    fn doubt(&self, key: &str) -> Option<&'static str> {
        let is_listed = || self.listed.contains(&*normal(self.limit, key.as_bytes()));
        match self.limit.key() {
            "{ip}" if network_address(key).is_some() => Some(NETWORK),
            "{ip}" if address(key.as_bytes()).is_none() => Some(NO_ADDRESS),
            // An IPv6 network is the usual key of one caller.
            "{key}" if network_address(key).is_some_and(|it| it.is_ipv4()) => Some(NETWORK),
            _ if has_wildcard(key) => Some(WILDCARD),
            _ => (!self.listed.is_empty() && !is_listed()).then_some(UNLISTED),
        }
    }
}

fn for_selector(selector: &Selector, keys: &LimitKeys<'_>, has_request: bool) -> Vec<String> {
    let doubts = selector.keys().iter().map(|key| keys.doubt(&String::from_utf8_lossy(key)));
    let mut warnings = Doubts::of(doubts).describe("in `keys`, entry");
    let patterns = selector.exact_attributes().filter(|(_, value)| value.contains('*'));
    warnings.extend(patterns.map(|(name, _)| format!("the attribute {} {LITERAL}", quoted(name))));
    for endpoint in selector.endpoints() {
        let remedy = endpoint_remedy(endpoint).or_else(|| start_remedy(endpoint, has_request));
        let Some(remedy) = remedy else { continue };
        warnings.push(format!(
            "the endpoint {} matches only that text; {remedy}, unless an application sends exactly this",
            quoted(endpoint)
        ));
    }
    warnings
}

#[deny(clippy::wildcard_enum_match_arm)]
fn for_list(list: &[Subject], is_by_address: bool) -> Vec<String> {
    let keys = list.iter().filter_map(|subject| match subject {
        Subject::Key(key) => Some(String::from_utf8_lossy(key)),
        Subject::Network(_) => None,
        _ => unknown_variant(),
    });
    let doubts = keys.map(|key| match key.parse::<Network>() {
        Ok(_) if is_by_address => Some(NO_KEY),
        Ok(network) if key.contains('/') && network.prefix < CALLER_PREFIX_MIN => Some(NO_KEY),
        _ => has_wildcard(&key).then_some(WILDCARD),
    });
    Doubts::of(doubts).describe("in `keys`, entry")
}

/// What to write instead of an endpoint that looks like a slip.
fn endpoint_remedy(endpoint: &str) -> Option<String> {
    let (word, rest) =
        endpoint.split_at(endpoint.bytes().take_while(u8::is_ascii_uppercase).count());
    if endpoint.contains(",/") {
        Some("write a list with an entry for each path".to_owned())
    } else if METHODS.contains(&word) {
        let path = if rest.is_empty() { "/*" } else { rest.trim_start_matches(':') };
        path.starts_with('/').then(|| format!("write {}", quoted(&format!("{word} {path}"))))
    } else {
        let has_its_letters = |method: &&str| {
            method.chars().all(|c| word.contains(c)) && word.chars().all(|c| method.contains(c))
        };
        let method = METHODS.into_iter().find(has_its_letters).filter(|_| rest.starts_with(' '))?;
        Some(format!("write the method `{method}`"))
    }
}

/// What to write instead of an endpoint that begins with a host, or lacks its first slash.
fn start_remedy(endpoint: &str, has_request: bool) -> Option<String> {
    let (method, target) = endpoint.split_at(endpoint.find(' ').map_or(0, |at| at + 1));
    let (start, path) = target.split_at(target.find('/')?);
    let host = start.split_once(':').map_or(start, |(host, _)| host);
    // The service in `shop.Cart/Add` has a capital, and `*.git/*` is a path.
    let is_word = |it: &str| !it.is_empty() && it.bytes().all(|byte| byte.is_ascii_lowercase());
    if host.rsplit_once('.').is_some_and(|(name, last)| is_word(last) && !["", "*"].contains(&name))
    {
        let condition = format!("match = {{ host = \"{host}\" }}");
        Some(format!(
            "write {} with {}",
            proposed(&format!("{method}{path}")),
            proposed(&condition)
        ))
    } else {
        let is_segment =
            start.starts_with(|it: char| it.is_ascii_lowercase()) && !start.contains(['.', ':']);
        // Without such a sign, `jobs/send` is probably a name that an application has chosen.
        let is_path = has_request || !method.is_empty() || path.contains(['*', '{']);
        (is_segment && is_path)
            .then(|| format!("write {}", proposed(&format!("{method}/{target}"))))
    }
}

/// Whether the key of `limit` begins with a segment, which a forwarded request has in lower case.
fn is_folded_segment(limit: &Limit, request: &RequestReader) -> bool {
    let is_segment = |field: &str| field != ROUTE_FIELD && is_in_path(limit, field);
    !request.has_case_sensitive_paths && key_fields(limit.key()).next().is_some_and(is_segment)
}

/// Why the node reads nothing like `value`, which may be a pattern, from `source`.
pub fn never_read(source: &Source, value: &str) -> Option<&'static str> {
    let is_scheme = |word: &str| SCHEMES.iter().any(|it| word.eq_ignore_ascii_case(it));
    let is_escape = |it: &[u8]| it[0] == b'%' && it[1..].iter().all(u8::is_ascii_hexdigit);
    match source {
        Source::Gateway => None,
        _ if value.is_empty() => Some(EMPTY),
        Source::Header(name) if ["authorization", "proxy-authorization"].contains(&&**name) => {
            let (word, _) = value.split_once([' ', '*'])?;
            is_scheme(word).then_some(SCHEME)
        }
        Source::Header(_) => None,
        Source::Query if value.starts_with('?') => Some(QUESTION_MARK),
        Source::Query | Source::Parameter(_) | Source::Cookie(_) => {
            value.as_bytes().windows(3).any(is_escape).then_some(ESCAPE)
        }
    }
}

/// What the writer of a file may have added to `key`.
fn of_export(key: &str) -> Option<&'static str> {
    if key.contains(r"\\") {
        Some(BACKSLASHES)
    } else if key.starts_with('\'') && unmarked(key).is_some() {
        Some(APOSTROPHE)
    } else {
        (key.trim() != key || (!key.is_ascii() && key.contains(is_invisible))).then_some(INVISIBLE)
    }
}

/// One form for all keys that select the same bucket of `limit`.
fn normal<'k>(limit: &Limit, key: &'k [u8]) -> Cow<'k, [u8]> {
    match (limit.key() == "{ip}").then(|| address(key)).flatten() {
        Some(address) => {
            caller_network(address, limit.ipv6_prefix()).0.to_string().into_bytes().into()
        }
        None => key.into(),
    }
}

fn address(key: &[u8]) -> Option<IpAddr> {
    forwarded_addresses(key).next()?
}

/// The address of a text such as `192.0.2.7/24`, whose host bits may be set.
fn network_address(key: &str) -> Option<IpAddr> {
    key.split_once('/').filter(|(_, bits)| bits.parse::<u8>().is_ok())?.0.parse().ok()
}

/// Doubts a key or pattern such as `Token abc` or `Bearer *`. Unlike `Bearer abc`, it is no error.
pub fn short_scheme(key: &str) -> Option<&'static str> {
    has_short_scheme(key.as_bytes()).then_some(SHORT_SCHEME)
}

fn has_wildcard(text: &str) -> bool {
    text.starts_with('*') || text.ends_with('*')
}

const METHODS: [&str; 7] = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"];
/// A wider network is not the key of one caller. An IPv6 site usually has this prefix at most.
const CALLER_PREFIX_MIN: u8 = 48;

const NETWORK: &str = "is a network, which matches none of its addresses; list it in `ips` of the \
                       limit or of an override";
const NO_ADDRESS: &str =
    "has no address, but the limit counts by `{ip}`; write one like `192.0.2.7`";
const NO_KEY: &str = "matches only a key with that text, and no attribute `ip`; move it to `ips`";
const WILDCARD: &str =
    "has a `*`, which matches only itself; write each value in full, or use `match` in a limit";
const LITERAL: &str = "has a `*`, which matches only itself; move it from `attributes` to `match`, \
                       which also ignores case";
const EMPTY: &str = "is empty, which the node takes as absent; use `absent`";
const SCHEME: &str = "begins with a scheme such as `Bearer`, which the node drops; write only the \
                      rest, which then matches under every scheme";
const SHORT_SCHEME: &str = "begins with a word such as `Token`, and matches only the whole text; if that \
                            is a scheme, which gateways and middleware drop, give the key without it";
const QUESTION_MARK: &str = "begins with `?`, which is no part of the query; drop it";
const ESCAPE: &str =
    "has an escape such as `%20`, which the node decodes; write the character itself";
const UNLISTED: &str = "never applies, because the limit's own `keys` lack it; add it there";
const TWIN: &str = "differs from an earlier row only in its capitals, so the two share a bucket \
                    behind a gateway; write `case_sensitive_paths = true` in `[request]`";
const OVERRIDDEN: &str = "never applies, because an override lists its key; drop one of them";
const BACKSLASHES: &str = "has two backslashes, which do not match one; if the export has doubled \
                           them, use `mysql --raw` or `COPY` with `FORMAT csv`";
const APOSTROPHE: &str = "begins with the `'` that marks text in a spreadsheet, but here it is a \
                          part of the key; drop it";
const INVISIBLE: &str = "has an invisible character, or white space at an end; remove it, unless \
                         the callers send it too";
