//! Which requests a limit or override applies to.
//!
//! Programs fill in a [`Selector`], so it cannot get a field for each kind of condition. The others
//! are [entries](Entry) of `attributes` under the empty name, which no attribute may have.

use std::collections::{BTreeMap, BTreeSet};

use super::ip;
use super::network::Network;

/// Longest pattern for an endpoint or a value, in bytes.
pub const PATTERN_BYTES_MAX: usize = 1024;
/// The maximum number of patterns for endpoints in a plan, and also of those for values.
pub const PATTERNS_MAX: usize = 65_536;

/// Which requests a limit or override applies to. Every part that is given must match.
///
/// ```
/// let anonymous_bots = limiter::Selector::default()
///     .with_endpoints(["/search", "/users/{id}/*"])
///     .with_match("agent", ["*bot*", "*spider*"])
///     .with_absent("user");
/// assert_eq!(Vec::from_iter(anonymous_bots.attribute_names()), ["agent", "user"]);
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Selector {
    /// Exact (`POST /search`), template (`/users/{id}`) or with wildcards (`/static/*`, `*.css`);
    /// method optional. Of [several](Self::with_endpoints), this is the first.
    pub endpoint: Option<String>,
    /// Attribute names and the values they must have. The name `ip` is special: it may repeat,
    /// and its values are the [networks](Self::with_networks). The other `with_` methods keep their
    /// conditions here too, so read it through [`Self::exact_attributes`].
    pub attributes: Vec<(String, String)>,
    /// The bucket keys to match. This requires a key template that is a single `{name}`.
    pub keys: Vec<Vec<u8>>,
}

impl Selector {
    /// Names the request's key in [`Self::with_match`], [`Self::with_present`] and
    /// [`Self::with_absent`].
    pub const KEY: &str = "key";

    /// Adds endpoint patterns, one of which must match. An override ranks by the most specific one
    /// that does. If that leaves the selector without any, [`crate::Plan::compile`] refuses it.
    #[must_use]
    pub fn with_endpoints(mut self, patterns: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        let mut patterns = distinct(patterns);
        self.endpoint.get_or_insert_with(|| patterns.pop_first().unwrap_or_default());
        patterns.iter().fold(self, |selector, it| selector.with_entry(ENDPOINT, "", it))
    }

    /// Adds patterns, one of which must match the whole value of the attribute `name`. A `*` stands
    /// for any text, and ASCII letters match in either case. An empty value matches none.
    /// [`crate::Plan::compile`] refuses an empty list.
    #[must_use]
    pub fn with_match(
        self,
        name: &str,
        patterns: impl IntoIterator<Item = impl AsRef<str>>,
    ) -> Self {
        self.with_list(MATCH, name, &distinct(patterns))
    }

    /// Adds words to the list of [`Self::with_match`]. A word matches anywhere in the value, unless a
    /// letter, a digit or `_` continues it: `Bot` matches `a bot/1.0`, but not `robot`.
    #[must_use]
    pub fn with_words(self, name: &str, words: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        self.with_list(WORD, name, &distinct(words))
    }

    /// Requires the attribute `name`, with a value that is not empty.
    #[must_use]
    pub fn with_present(self, name: &str) -> Self {
        self.with_entry(PRESENT, name, "")
    }

    /// Requires that the attribute `name` is missing or empty.
    #[must_use]
    pub fn with_absent(self, name: &str) -> Self {
        self.with_entry(ABSENT, name, "")
    }

    /// Adds networks, one of which must contain the attribute `ip`. Among overrides, a network ranks
    /// below listed keys and above attributes, and a smaller one above a larger one.
    #[must_use]
    pub fn with_networks(mut self, networks: impl IntoIterator<Item = Network>) -> Self {
        let pairs = networks.into_iter().map(|it| (ip::ATTRIBUTE.to_owned(), it.to_string()));
        self.attributes.extend(pairs);
        self
    }

    /// Returns all endpoint patterns.
    pub fn endpoints(&self) -> impl Iterator<Item = &str> {
        self.endpoint.as_deref().into_iter().chain(self.entries(ENDPOINT).map(|it| it.pattern))
    }

    /// Returns the patterns of [`Self::with_match`] for each name.
    pub fn value_patterns(&self) -> BTreeMap<&str, Vec<&str>> {
        let mut patterns: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for entry in self.entries(MATCH) {
            patterns.entry(entry.name).or_default().push(entry.pattern);
        }
        patterns
    }

    /// Returns the patterns and the words for each name.
    #[doc(hidden)]
    pub fn match_lists(&self) -> BTreeMap<&str, Vec<MatchEntry<'_>>> {
        let mut lists: BTreeMap<&str, Vec<MatchEntry<'_>>> = BTreeMap::new();
        for Entry { kind, name, pattern } in self.entries(MATCH).chain(self.entries(WORD)) {
            lists
                .entry(name)
                .or_default()
                .push(MatchEntry { text: pattern, is_word: kind == WORD });
        }
        lists
    }

    /// Returns the names of [`Self::with_present`].
    pub fn present(&self) -> BTreeSet<&str> {
        self.entries(PRESENT).map(|it| it.name).collect()
    }

    /// Returns the names of [`Self::with_absent`].
    pub fn absent(&self) -> BTreeSet<&str> {
        self.entries(ABSENT).map(|it| it.name).collect()
    }

    /// Returns the networks. [`crate::Plan::compile`] refuses a value of `ip` that is not one.
    pub fn networks(&self) -> impl Iterator<Item = Network> {
        self.network_texts().filter_map(|text| text.parse().ok())
    }

    /// Returns the attributes that must have exactly one value, with that value.
    pub fn exact_attributes(&self) -> impl Iterator<Item = &(String, String)> {
        self.named_pairs().filter(|(name, _)| name != ip::ATTRIBUTE)
    }

    /// Returns all attributes that the conditions read. Networks read `ip`. The key is no attribute.
    pub fn attribute_names(&self) -> BTreeSet<&str> {
        let entries =
            [MATCH, WORD, PRESENT, ABSENT].into_iter().flat_map(|kind| self.entries(kind));
        let tested = entries.map(|it| it.name).filter(|name| *name != Self::KEY);
        self.named_pairs().map(|(name, _)| name.as_str()).chain(tested).collect()
    }

    /// Whether `other` has the same conditions, and at most further entries in their lists.
    pub(crate) fn is_extended_by(&self, other: &Self) -> bool {
        if self == other {
            return true;
        }
        let [own, others] = [self, other].map(Self::match_lists);
        self.exact_attributes().eq(other.exact_attributes())
            && self.present() == other.present()
            && self.absent() == other.absent()
            && is_extended(self.endpoints(), other.endpoints())
            && is_extended(self.network_texts(), other.network_texts())
            && is_extended(self.keys.iter(), other.keys.iter())
            && own.keys().eq(others.keys())
            && own.values().zip(others.values()).all(|(a, b)| is_extended(a.iter(), b.iter()))
    }

    pub(crate) fn network_texts(&self) -> impl Iterator<Item = &str> {
        self.attributes.iter().filter(|(name, _)| name == ip::ATTRIBUTE).map(|(_, it)| it.as_str())
    }

    /// The exact attributes and the networks.
    pub(crate) fn named_pairs(&self) -> impl Iterator<Item = &(String, String)> {
        self.attributes.iter().filter(|pair| Entry::decode(pair).is_none())
    }

    fn with_list(self, kind: &str, name: &str, entries: &BTreeSet<String>) -> Self {
        if entries.is_empty() {
            // Without an entry, the condition would vanish and every request would match.
            return self.with_entry(kind, name, "");
        }
        entries.iter().fold(self, |selector, it| selector.with_entry(kind, name, it))
    }

    fn with_entry(mut self, kind: &str, name: &str, pattern: &str) -> Self {
        self.attributes.push(Entry { kind, name, pattern }.encode());
        self
    }

    fn entries(&self, kind: &'static str) -> impl Iterator<Item = Entry<'_>> {
        self.attributes.iter().filter_map(Entry::decode).filter(move |it| it.kind == kind)
    }
}

/// One entry of a list in `match`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MatchEntry<'s> {
    /// The pattern or the word, as it was written.
    pub text: &'s str,
    /// Whether it comes from [`Selector::with_words`].
    pub is_word: bool,
}

/// A condition, or one item of its list. Its encoding is part of the plan's fingerprint.
struct Entry<'s> {
    kind: &'s str,
    name: &'s str,
    pattern: &'s str,
}

impl<'s> Entry<'s> {
    /// Gives `match:5:agent*bot*`, for example. A name may contain any separator, so it has a length.
    fn encode(&self) -> (String, String) {
        let Self { kind, name, pattern } = self;
        (String::new(), format!("{kind}:{}:{name}{pattern}", name.len()))
    }

    fn decode((attribute, text): &'s (String, String)) -> Option<Self> {
        if !attribute.is_empty() {
            return None;
        }
        let (kind, rest) = text.split_once(':')?;
        let (name_len, rest) = rest.split_once(':')?;
        let (name, pattern) = rest.split_at_checked(name_len.parse().ok()?)?;
        [ENDPOINT, MATCH, WORD, PRESENT, ABSENT].contains(&kind).then_some(Self {
            kind,
            name,
            pattern,
        })
    }
}

/// An empty list is no condition, so a first entry does not extend it.
fn is_extended<T: Ord>(old: impl Iterator<Item = T>, new: impl Iterator<Item = T>) -> bool {
    let old: BTreeSet<T> = old.collect();
    let new: BTreeSet<T> = new.collect();
    old.is_empty() == new.is_empty() && old.is_subset(&new)
}

/// Neither the order of a list nor a repeated entry may change a derived name or the fingerprint.
fn distinct(patterns: impl IntoIterator<Item = impl AsRef<str>>) -> BTreeSet<String> {
    patterns.into_iter().map(|it| it.as_ref().to_owned()).collect()
}

const ENDPOINT: &str = "endpoint";
const MATCH: &str = "match";
const WORD: &str = "word";
const PRESENT: &str = "present";
const ABSENT: &str = "absent";
