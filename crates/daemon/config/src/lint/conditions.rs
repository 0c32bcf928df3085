//! Compares the sets of requests that two selectors match.
//!
//! `true` is certain, while `false` can also mean that the comparison cannot tell.

use std::collections::{BTreeMap, BTreeSet};

use limiter::{MatchEntry, Network, Selector};

use super::Budget;

/// The parts of a [`Selector`]. An empty list is no condition.
#[derive(PartialEq)]
pub(crate) struct Conditions<'p> {
    pub(super) endpoints: Vec<&'p str>,
    pub(super) exact: BTreeMap<&'p str, &'p str>,
    /// In lower case. A word stands here as `*word*`, which matches more.
    pub(super) patterns: BTreeMap<&'p str, Vec<String>>,
    /// The same lists as they were written.
    pub(super) entries: BTreeMap<&'p str, Vec<MatchEntry<'p>>>,
    pub(super) present: BTreeSet<&'p str>,
    pub(super) absent: BTreeSet<&'p str>,
    pub(super) keys: &'p [Vec<u8>],
    pub(super) networks: Vec<Network>,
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
        Self {
            endpoints: selector.endpoints().collect(),
            exact: selector.exact_attributes().map(|(name, it)| (&**name, &**it)).collect(),
            patterns: entries
                .iter()
                .map(|(name, it)| (*name, it.iter().map(fold).collect()))
                .collect(),
            entries,
            present: selector.present(),
            absent: selector.absent(),
            keys: &selector.keys,
            networks: selector.networks().collect(),
            size: 1 + selector.attributes.len() + selector.keys.len(),
        }
    }

    pub(crate) fn without_keys(self) -> Self {
        Self { keys: &[], size: self.size - self.keys.len(), ..self }
    }

    /// The fields that must have a value.
    pub(super) fn needed(&self) -> impl Iterator<Item = &'p str> {
        let exact = self.exact.iter().filter(|(_, it)| !it.is_empty()).map(|(name, _)| name);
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
            covers_list(own, &other.values(name), |own, it| matches(own, it))
        };
        budget.affords(self.size.saturating_mul(other.size))
            && covers_list(&self.endpoints, &other.endpoints, |a, b| covers_endpoint(a, b))
            && self.exact.iter().all(|(name, value)| other.exact.get(name) == Some(value))
            && self.patterns.iter().all(covers_values)
            && self.present.iter().all(|name| other.needed().any(|it| it == *name))
            && self.absent.is_subset(&other.absent)
            && covers_list(self.keys, other.keys, PartialEq::eq)
            && covers_list(&self.networks, &other.networks, covers_network)
    }

    /// Whether no request meets both.
    pub(crate) fn excludes(&self, other: &Self, budget: &Budget) -> bool {
        let overlap = |a: &Network, b: &Network| covers_network(a, b) || covers_network(b, a);
        budget.affords(self.size.saturating_mul(other.size))
            && (self.contradicts(other) || are_apart(&self.networks, &other.networks, overlap))
    }

    /// Like [`Self::excludes`], whatever the address of the request.
    pub(super) fn excludes_at_any_address(&self, other: &Self, budget: &Budget) -> bool {
        budget.affords(self.size.saturating_mul(other.size)) && self.contradicts(other)
    }

    fn contradicts(&self, other: &Self) -> bool {
        let differs = |name| are_apart(&self.values(name), &other.values(name), |a, b| meet(a, b));
        are_apart(&self.endpoints, &other.endpoints, |a, b| endpoints_may_meet(a, b))
            || self.needed().any(|name| other.absent.contains(name) || differs(name))
            || other.needed().any(|name| self.absent.contains(name))
    }

    /// Whether only their order separates two overrides, for any request that meets both.
    pub(super) fn ranks_like(&self, other: &Self) -> bool {
        self.exact.len() == other.exact.len()
            && self.patterns.len() == other.patterns.len()
            && self.present.len() + self.absent.len() == other.present.len() + other.absent.len()
            && self.keys.is_empty() == other.keys.is_empty()
            && self.endpoints == other.endpoints
            && self.networks == other.networks
    }

    /// Patterns that match every value which `name` may have.
    fn values(&self, name: &str) -> Vec<String> {
        match self.exact.get(name).filter(|it| !it.is_empty()) {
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

fn covers_network(wide: &Network, narrow: &Network) -> bool {
    wide.prefix <= narrow.prefix && wide.contains(narrow.address)
}

fn covers_endpoint(wide: &str, narrow: &str) -> bool {
    let (method, path) = split_method(wide);
    let (narrow_method, narrow_path) = split_method(narrow);
    (method.is_none() || method == narrow_method)
        && matches(&fill_segments(path, "{}"), &fill_segments(narrow_path, "{}"))
}

/// Allows for a router that ignores case and a final slash, and takes `HEAD` for `GET`.
fn endpoints_may_meet(one: &str, other: &str) -> bool {
    let [(method, path), (other_method, other_path)] = [one, other].map(|endpoint| {
        let (method, path) = split_method(endpoint);
        let method = method.map(|it| if it == "HEAD" { "GET" } else { it });
        (method, fill_segments(path, "*").to_ascii_lowercase())
    });
    method.zip(other_method).is_none_or(|(a, b)| a == b)
        && (meet(&path, &other_path)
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
