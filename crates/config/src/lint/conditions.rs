//! Compares the sets of requests that two selectors match.
//!
//! `true` is certain, while `false` can also mean that the comparison cannot tell. The stand-in
//! for a list's file may be any entry, so it meets all others, and few cover it.

use compact::{SortedMap, SortedSet};
use limiter::internals::{MatchEntry, Networks};
use limiter::{Network, Selector};

use super::Budget;
use crate::syntax::list::{is_stand_in, is_stand_in_network};

/// The parts of a [`Selector`]. An empty list is no condition.
#[derive(PartialEq)]
pub(crate) struct Conditions<'p> {
    pub(super) endpoints: Vec<&'p str>,
    pub(super) exact: SortedMap<&'p str, &'p str>,
    /// In lower case. A word stands here as `*word*`, which matches more.
    pub(super) patterns: SortedMap<&'p str, Vec<String>>,
    /// The same lists as they were written.
    pub(super) entries: SortedMap<&'p str, Vec<MatchEntry<'p>>>,
    pub(super) present: SortedSet<&'p str>,
    pub(super) absent: SortedSet<&'p str>,
    pub(super) keys: &'p [Vec<u8>],
    pub(super) networks: &'p Networks,
    /// The number of entries in all lists, and at least 1.
    size: usize,
}

impl<'p> Conditions<'p> {
    pub(crate) fn new(selector: &'p Selector) -> Self {
        let fold = |entry: &MatchEntry<'_>| match entry.is_word {
            true => format!("*{}*", entry.text.to_ascii_lowercase()),
            false => entry.text.to_ascii_lowercase(),
        };
        let entries = selector.match_lists();
        let size = selector.endpoints().count().max(1)
            + selector.exact_attributes().count()
            + entries.values().map(Vec::len).sum::<usize>()
            + selector.present().len()
            + selector.absent().len()
            + selector.keys().len()
            + selector.network_lists().entries_len();
        Self {
            endpoints: selector.endpoints().collect(),
            exact: selector.exact_attributes().map(|(name, it)| (&**name, &**it)).collect(),
            patterns: entries
                .iter()
                .map(|(name, it)| (*name, it.iter().map(fold).collect()))
                .collect(),
            entries,
            present: selector.present().into_iter().collect(),
            absent: selector.absent().into_iter().collect(),
            keys: selector.keys(),
            networks: selector.network_lists(),
            size,
        }
    }

    pub(crate) fn without_keys(self) -> Self {
        Self { keys: &[], size: self.size - self.keys.len(), ..self }
    }

    /// The fields that must have a value.
    pub(crate) fn needed(&self) -> impl Iterator<Item = &'p str> {
        let exact = self.exact.keys().filter(|name| self.exact_value(name).is_some());
        exact.chain(self.patterns.keys()).chain(&self.present).copied()
    }

    /// The fields that must have a value, or must have none.
    pub(crate) fn fields(&self) -> impl Iterator<Item = &'p str> {
        self.needed().chain(self.absent.iter().copied())
    }

    /// Whether every request of `other` meets these conditions. Both need the same key template.
    pub(crate) fn covers(&self, other: &Self, budget: &Budget) -> bool {
        let covers_values = |(name, own): (&&str, &Vec<String>)| {
            if self.entries[name].iter().any(|it| it.is_word) {
                let listed = other.entries.get(name).map_or(&[][..], Vec::as_slice);
                return covers_list(&self.entries[name], listed, PartialEq::eq);
            }
            covers_list(own, &other.values(name), |own, it| covers_pattern(own, it))
        };
        budget.affords(self.size.saturating_mul(other.size))
            && covers_list(&self.endpoints, &other.endpoints, |a, b| covers_endpoint(a, b))
            && self.exact.iter().all(|(name, value)| other.exact.get(name) == Some(value))
            && self.patterns.iter().all(covers_values)
            && self.present.iter().all(|name| other.needed().any(|it| it == *name))
            && self.absent.is_subset(&other.absent)
            && covers_list(self.keys, other.keys, PartialEq::eq)
            && covers_list(&self.listed_networks(), &other.listed_networks(), covers_network)
    }

    /// Whether no request meets both.
    pub(crate) fn excludes(&self, other: &Self, budget: &Budget) -> bool {
        budget.affords(self.size.saturating_mul(other.size))
            && (self.contradicts(other)
                || are_apart(&self.listed_networks(), &other.listed_networks(), overlap))
    }

    /// Like [`Self::excludes`], whatever the address of the request.
    pub(super) fn excludes_at_any_address(&self, other: &Self, budget: &Budget) -> bool {
        budget.affords(self.size.saturating_mul(other.size)) && self.contradicts(other)
    }

    /// A copy of a list that may be huge, so ask the budget first.
    fn listed_networks(&self) -> Vec<Network> {
        self.networks.iter().collect()
    }

    fn contradicts(&self, other: &Self) -> bool {
        let differs = |name| are_apart(&self.values(name), &other.values(name), |a, b| meet(a, b));
        are_apart(&self.endpoints, &other.endpoints, |a, b| endpoints_may_meet(a, b))
            || self.needed().any(|name| other.absent.contains(name) || differs(name))
            || other.needed().any(|name| self.absent.contains(name))
    }

    /// The attribute whose exact value misses its own patterns.
    pub(super) fn contradicted_field(&self, budget: &Budget) -> Option<&'p str> {
        let is_contradicted = |name: &&str| {
            let value = self.exact_value(name);
            value.is_some_and(|it| self.misses_patterns(name, it)) && budget.affords(self.size)
        };
        self.patterns.keys().copied().find(is_contradicted)
    }

    /// Takes the steps to compare one value with all entries.
    pub(super) fn affords_a_pass(&self, budget: &Budget) -> bool {
        budget.affords(self.size)
    }

    /// Whether a request in which `field` has `value` may meet the conditions on that field.
    pub(super) fn may_match_value(&self, field: &str, value: &str) -> bool {
        !self.absent.contains(field)
            && self.exact_value(field).is_none_or(|it| it == value)
            && !self.misses_patterns(field, value)
    }

    /// Whether any address of `network` may meet `ips`.
    pub(super) fn may_match_network(&self, network: Network) -> bool {
        self.networks.is_empty() || self.networks.iter().any(|it| overlap(&it, &network))
    }

    /// Whether a request that counts as `endpoint` in a key may meet the endpoints.
    pub(super) fn may_match_endpoint(&self, endpoint: &str) -> bool {
        let (method, path) = split_method(endpoint);
        // A form's `POST` can stand for any method, and a key has one word for all rare ones.
        let spelled = match method.map(str::to_ascii_uppercase).as_deref() {
            None | Some("POST" | "OTHER") => path.to_owned(),
            Some(method) => format!("{method} {path}"),
        };
        let may_match = |pattern: &&str| {
            endpoints_may_meet(pattern, &spelled) || meet(&fill_segments(pattern, "*"), endpoint)
        };
        self.endpoints.is_empty() || self.endpoints.iter().any(may_match)
    }

    fn misses_patterns(&self, name: &str, value: &str) -> bool {
        let value = value.to_ascii_lowercase();
        self.patterns.get(name).is_some_and(|all| !all.iter().any(|it| meet(it, &value)))
    }

    /// Whether this override takes every request of `other`, if it comes first.
    pub(super) fn wins_by_order(&self, other: &Self, budget: &Budget) -> bool {
        self.exact.len() == other.exact.len()
            && self.patterns.len() == other.patterns.len()
            && self.present.len() + self.absent.len() == other.present.len() + other.absent.len()
            && self.keys.is_empty() == other.keys.is_empty()
            && self.networks == other.networks
            && self.covers(other, budget)
            // A list ranks as its best entry that matches.
            && other.endpoints.iter().all(|it| self.endpoints.contains(it))
    }

    /// The value in `attributes`, unless it is empty. There, `key` is an attribute and not the key.
    fn exact_value(&self, name: &str) -> Option<&'p str> {
        self.exact.get(name).copied().filter(|it| !it.is_empty() && name != Selector::KEY)
    }

    /// Patterns that match every value which `name` may have.
    fn values(&self, name: &str) -> Vec<String> {
        match self.exact_value(name) {
            Some(value) => vec![value.to_ascii_lowercase()],
            None => self.patterns.get(name).cloned().unwrap_or_default(),
        }
    }
}

fn covers_list<T>(wide: &[T], narrow: &[T], covers: impl Fn(&T, &T) -> bool) -> bool {
    let is_covered = |entry| wide.iter().any(|it| covers(it, entry));
    wide.is_empty() || (!narrow.is_empty() && narrow.iter().all(is_covered))
}

fn are_apart<T>(one: &[T], other: &[T], meet: impl Fn(&T, &T) -> bool) -> bool {
    !one.is_empty() && !other.is_empty() && !one.iter().any(|a| other.iter().any(|b| meet(a, b)))
}

fn overlap(one: &Network, other: &Network) -> bool {
    [(one, other), (other, one)]
        .into_iter()
        .any(|(a, b)| is_stand_in_network(a) || covers_network(a, b))
}

pub(super) fn covers_network(wide: &Network, narrow: &Network) -> bool {
    if is_stand_in_network(narrow) {
        return wide == narrow;
    }
    wide.prefix <= narrow.prefix && wide.contains(narrow.address)
}

pub(super) fn covers_endpoint(wide: &str, narrow: &str) -> bool {
    let (method, path) = split_method(wide);
    let (narrow_method, narrow_path) = split_method(narrow);
    (method.is_none() || method == narrow_method)
        && covers_pattern(&fill_segments(path, "{}"), &fill_segments(narrow_path, "{}"))
}

fn covers_pattern(wide: &str, narrow: &str) -> bool {
    if is_stand_in(narrow) { wide == narrow || wide == "*" } else { matches(wide, narrow) }
}

/// Allows for a router that ignores case, escapes and a final slash, and takes `HEAD` for `GET`.
pub(crate) fn endpoints_may_meet(one: &str, other: &str) -> bool {
    let [(method, path), (other_method, other_path)] = [one, other].map(|endpoint| {
        let (method, path) = split_method(endpoint);
        let method = method.map(|it| if it == "HEAD" { "GET" } else { it });
        (method, fill_segments(path, "*").to_ascii_lowercase())
    });
    let has_other_spellings = |path: &str| path.contains(['%', ';']) || !path.is_ascii();
    method.zip(other_method).is_none_or(|(a, b)| a == b)
        && (has_other_spellings(&path)
            || has_other_spellings(&other_path)
            || meet(&path, &other_path)
            || meet(&format!("{path}/"), &other_path)
            || meet(&path, &format!("{other_path}/")))
}

pub(super) fn split_method(endpoint: &str) -> (Option<&str>, &str) {
    endpoint.split_once(' ').map_or((None, endpoint), |(method, path)| (Some(method), path))
}

/// Replaces each `{name}` of `path`.
pub(super) fn fill_segments(path: &str, filler: &str) -> String {
    let segments = path.split('/').map(|it| if it.starts_with('{') { filler } else { it });
    Vec::from_iter(segments).join("/")
}

/// Whether some text matches both patterns.
fn meet(one: &str, other: &str) -> bool {
    if is_stand_in(one) || is_stand_in(other) {
        return true;
    }
    match (literal_ends(one), literal_ends(other)) {
        (None, _) => matches(other, one),
        (_, None) => matches(one, other),
        (Some((start, end)), Some((other_start, other_end))) => {
            (start.starts_with(other_start) || other_start.starts_with(start))
                && (end.ends_with(other_end) || other_end.ends_with(end))
        }
    }
}

/// Whether `pattern` matches `text`. Only a `*` matches a `*`, so `text` may be a narrower pattern.
fn matches(pattern: &str, text: &str) -> bool {
    let Some((start, end)) = literal_ends(pattern) else { return pattern == text };
    let mut literals = pattern[start.len()..pattern.len() - end.len()].split('*');
    let middle = text.strip_prefix(start).and_then(|rest| rest.strip_suffix(end));
    middle.and_then(|all| literals.try_fold(all, |rest, it| Some(rest.split_once(it)?.1))).is_some()
}

/// The text before the first `*` and after the last.
fn literal_ends(pattern: &str) -> Option<(&str, &str)> {
    Some((pattern.split_once('*')?.0, pattern.rsplit_once('*')?.1))
}
