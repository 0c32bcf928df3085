//! Which requests a limit or override applies to.

use std::collections::{BTreeMap, BTreeSet};

use compact::{SortedMap, SortedSet};

use super::ip;
use super::network::Network;
use super::network_list::{NetworkList, Networks};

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
    pub(crate) endpoints: Vec<String>,
    pub(crate) attributes: Vec<(String, String)>,
    /// The lists of [`Self::with_match`] and [`Self::with_words`], by the name of their field.
    patterns: SortedMap<String, SortedSet<String>>,
    words: SortedMap<String, SortedSet<String>>,
    present: SortedSet<String>,
    absent: SortedSet<String>,
    pub(crate) networks: Networks,
    pub(crate) keys: Vec<Vec<u8>>,
}

impl Selector {
    /// Names the request's key in [`Self::with_match`], [`Self::with_present`] and
    /// [`Self::with_absent`].
    pub const KEY: &str = "key";

    /// Adds endpoint patterns, one of which must match. Each is exact (`POST /search`), a template
    /// (`/users/{id}`) or has wildcards (`/static/*`, `*.css`), and its method is optional.
    ///
    /// An override ranks by the most specific one that matches.
    /// If that leaves the selector without any, [`crate::Plan::compile`] refuses it.
    #[must_use]
    pub fn with_endpoints(mut self, patterns: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        self.endpoints.extend(distinct(patterns));
        if self.endpoints.is_empty() {
            self.endpoints.push(String::new());
        }
        self
    }

    /// Drops the patterns of [`Self::with_endpoints`].
    #[doc(hidden)]
    #[must_use]
    pub fn without_endpoints(self) -> Self {
        Self { endpoints: Vec::new(), ..self }
    }

    /// Requires that each of these attributes has exactly its value.
    #[must_use]
    pub fn with_attributes(
        mut self,
        pairs: impl IntoIterator<Item = (impl Into<String>, impl Into<String>)>,
    ) -> Self {
        self.attributes.extend(pairs.into_iter().map(|(name, value)| (name.into(), value.into())));
        self
    }

    /// Adds bucket keys, one of which must match. The limit's key template must be a single `{name}`.
    #[must_use]
    pub fn with_keys(mut self, keys: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Self {
        self.keys.extend(keys.into_iter().map(|key| key.as_ref().to_vec()));
        self
    }

    /// Adds patterns, one of which must match the whole value of the attribute `name`. A `*` stands
    /// for any text, and ASCII letters match in either case. An empty value matches none.
    /// [`crate::Plan::compile`] refuses an empty list.
    #[must_use]
    pub fn with_match(
        mut self,
        name: &str,
        patterns: impl IntoIterator<Item = impl AsRef<str>>,
    ) -> Self {
        extend_list(self.patterns.entry(name.into()).or_default(), patterns);
        self
    }

    /// Adds words to the list of [`Self::with_match`]. A word matches anywhere in the value, unless a
    /// letter, a digit or `_` continues it: `Bot` matches `a bot/1.0`, but not `robot`.
    #[must_use]
    pub fn with_words(
        mut self,
        name: &str,
        words: impl IntoIterator<Item = impl AsRef<str>>,
    ) -> Self {
        extend_list(self.words.entry(name.into()).or_default(), words);
        self
    }

    /// Requires the attribute `name`, with a value that is not empty.
    #[must_use]
    pub fn with_present(mut self, name: &str) -> Self {
        self.present.insert(name.into());
        self
    }

    /// Requires that the attribute `name` is missing or empty.
    #[must_use]
    pub fn with_absent(mut self, name: &str) -> Self {
        self.absent.insert(name.into());
        self
    }

    /// Adds networks, one of which must contain the attribute `ip`. Among overrides, a network ranks
    /// below listed keys and above attributes, and a smaller one above a larger one.
    #[must_use]
    pub fn with_networks(self, networks: impl IntoIterator<Item = Network>) -> Self {
        self.with_network_list(networks.into_iter().collect())
    }

    /// Like [`Self::with_networks`], for a list that several selectors share.
    #[must_use]
    #[doc(hidden)]
    pub fn with_network_list(mut self, list: NetworkList) -> Self {
        self.networks.add(list);
        self
    }

    /// Returns the first of [`Self::endpoints`].
    pub fn endpoint(&self) -> Option<&str> {
        self.endpoints().next()
    }

    /// Returns all endpoint patterns.
    pub fn endpoints(&self) -> impl Iterator<Item = &str> {
        self.endpoints.iter().map(String::as_str)
    }

    /// Returns the keys of [`Self::with_keys`].
    pub fn keys(&self) -> &[Vec<u8>] {
        &self.keys
    }

    /// Returns the patterns of [`Self::with_match`] for each name.
    pub fn value_patterns(&self) -> BTreeMap<&str, Vec<&str>> {
        let lists = self.patterns.iter();
        lists
            .map(|(name, list)| (name.as_str(), list.iter().map(String::as_str).collect()))
            .collect()
    }

    /// Returns the patterns and the words for each name.
    #[doc(hidden)]
    pub fn match_lists(&self) -> SortedMap<&str, Vec<MatchEntry<'_>>> {
        let mut lists: SortedMap<&str, Vec<MatchEntry<'_>>> = SortedMap::new();
        for (of_kind, is_word) in [(&self.patterns, false), (&self.words, true)] {
            for (name, texts) in of_kind {
                let entries = texts.iter().map(|text| MatchEntry { text, is_word });
                lists.entry(name).or_default().extend(entries);
            }
        }
        lists
    }

    /// Returns the names of [`Self::with_present`].
    pub fn present(&self) -> BTreeSet<&str> {
        borrowed(&self.present)
    }

    /// Returns the names of [`Self::with_absent`].
    pub fn absent(&self) -> BTreeSet<&str> {
        borrowed(&self.absent)
    }

    /// Returns each network once, in ascending order.
    pub fn networks(&self) -> impl Iterator<Item = Network> {
        self.networks.iter()
    }

    /// Returns the networks in their shared form.
    #[doc(hidden)]
    pub fn network_lists(&self) -> &Networks {
        &self.networks
    }

    /// Returns the attributes that must have exactly one value, with that value.
    pub fn exact_attributes(&self) -> impl Iterator<Item = &(String, String)> {
        self.attributes.iter()
    }

    /// Returns all attributes that the conditions read. Networks read `ip`. The key is no attribute.
    pub fn attribute_names(&self) -> BTreeSet<&str> {
        let mut names = BTreeSet::new();
        names.extend(self.tested_names().filter(|it| *it != Self::KEY));
        names.extend(self.attributes.iter().map(|(name, _)| name.as_str()));
        names.extend((!self.networks.is_empty()).then_some(ip::ATTRIBUTE));
        names
    }

    /// Returns whether there is no condition, apart from any [keys](Self::with_keys).
    #[doc(hidden)]
    pub fn has_only_keys(&self) -> bool {
        self.endpoints.is_empty()
            && self.attributes.is_empty()
            && self.networks.is_empty()
            && self.tested_names().next().is_none()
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
            && (self.networks == other.networks || is_extended(self.networks(), other.networks()))
            && is_extended(self.keys.iter(), other.keys.iter())
            && own.keys().eq(others.keys())
            && own.values().zip(others.values()).all(|(a, b)| is_extended(a.iter(), b.iter()))
    }

    /// The fields in `match`, `present` and `absent`.
    fn tested_names(&self) -> impl Iterator<Item = &str> {
        let lists = self.patterns.keys().chain(self.words.keys());
        lists.chain(&self.present).chain(&self.absent).map(String::as_str)
    }
}

/// One entry of a list in `match`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct MatchEntry<'s> {
    /// The pattern or the word, as it was written.
    pub text: &'s str,
    /// Whether it comes from [`Selector::with_words`].
    pub is_word: bool,
}

fn borrowed(names: &SortedSet<String>) -> BTreeSet<&str> {
    // `collect` would compile a sort and a second way to build the tree.
    let mut set = BTreeSet::new();
    set.extend(names.iter().map(String::as_str));
    set
}

fn extend_list(list: &mut SortedSet<String>, entries: impl IntoIterator<Item = impl AsRef<str>>) {
    list.extend(distinct(entries));
    if list.is_empty() {
        // The compiler refuses this entry. Without it, every request would match.
        list.insert(String::new());
    }
}

/// An empty list is no condition, so a first entry does not extend it.
fn is_extended<T: Ord>(old: impl Iterator<Item = T>, new: impl Iterator<Item = T>) -> bool {
    let old: SortedSet<T> = old.collect();
    let new: SortedSet<T> = new.collect();
    old.is_empty() == new.is_empty() && old.is_subset(&new)
}

/// Neither the order of a list nor a repeated entry may change a derived name or the fingerprint.
fn distinct(patterns: impl IntoIterator<Item = impl AsRef<str>>) -> SortedSet<String> {
    patterns.into_iter().map(|it| it.as_ref().to_owned()).collect()
}
