//! The conditions `match`, `present` and `absent`. To all three, an empty value is absent.
//!
//! The patterns of all rules for one name share an index, so a value is read only once.

use compact::SortedMap;
use hashbrown::HashMap;
use smallvec::SmallVec;

use super::pattern::InvalidPattern;
use super::wildcard::{Wildcard, WildcardIndex};
use super::words::WordIndex;
use crate::model::{
    ATTRIBUTE_NAME_BYTES_MAX, LONE_SCHEME, MatchEntry, PATTERN_BYTES_MAX, PATTERNS_MAX, Request,
    Selector, bare_pattern, ip, lone_schemes,
};

/// The number of a list of patterns for one name.
pub(super) type ListId = u16;

/// The lists that a request matches, sorted.
pub(super) type MatchedLists = SmallVec<[ListId; 8]>;

/// A condition on an attribute, or on the key.
#[derive(Clone, Debug)]
pub(crate) struct ValueCondition {
    pub(super) name: String,
    test: Test,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Test {
    Matches(ListId),
    Present,
    Absent,
}

impl ValueCondition {
    fn new(name: &str, test: Test) -> Result<Self, String> {
        match (name, test) {
            ("endpoint", _) => {
                Err("the endpoint is no attribute; write `endpoint = \"/users/*\"`".into())
            }
            (ip::ATTRIBUTE, Test::Matches(_)) => {
                Err("an address is not matched as text; list its network in `ips`".into())
            }
            _ if name.is_empty() || name.len() > ATTRIBUTE_NAME_BYTES_MAX => Err(format!(
                "the attribute name `{name}` is not 1 to {ATTRIBUTE_NAME_BYTES_MAX} bytes"
            )),
            _ => Ok(Self { name: name.to_owned(), test }),
        }
    }

    pub(super) fn holds(&self, request: &Request<'_>, lists: &MatchedLists) -> bool {
        match self.test {
            Test::Matches(list) => lists.binary_search(&list).is_ok(),
            Test::Present => value_of(request, &self.name).is_some(),
            Test::Absent => value_of(request, &self.name).is_none(),
        }
    }

    pub(crate) fn list(&self) -> Option<ListId> {
        match self.test {
            Test::Matches(list) => Some(list),
            Test::Present | Test::Absent => None,
        }
    }

    pub(super) fn needs_value(&self) -> bool {
        self.test != Test::Absent
    }
}

/// Collects the lists of a plan. Rules with the same list share it.
#[derive(Default)]
pub(crate) struct ValueLists {
    /// By the name and the entries. Each entry is its text in lower case, and whether it is a word.
    ids: SortedMap<(String, Vec<(String, bool)>), ListId>,
    /// By name.
    entries: SortedMap<String, Vec<ListedEntry>>,
    patterns_len: usize,
}

#[derive(Debug)]
struct ListedEntry {
    list: ListId,
    text: Box<str>,
    is_word: bool,
}

impl ValueLists {
    /// Compiles the conditions that `selector` puts on values.
    pub(crate) fn compile(&mut self, selector: &Selector) -> Result<Vec<ValueCondition>, String> {
        let mut tests = Vec::new();
        for (name, patterns) in selector.match_lists() {
            let texts = Vec::from_iter(patterns.iter().map(|it| it.text));
            if name == Selector::KEY && !lone_schemes(&texts, bare_pattern).is_empty() {
                return Err(format!("a pattern for the key {LONE_SCHEME}"));
            }
            tests.push((name, Test::Matches(self.add(name, &patterns)?)));
        }
        tests.extend(selector.present().into_iter().map(|name| (name, Test::Present)));
        tests.extend(selector.absent().into_iter().map(|name| (name, Test::Absent)));
        tests.into_iter().map(|(name, test)| ValueCondition::new(name, test)).collect()
    }

    fn add(&mut self, name: &str, patterns: &[MatchEntry<'_>]) -> Result<ListId, String> {
        patterns.iter().try_for_each(|it| check_value_pattern(it.text)).map_err(|why| why.0)?;
        let folded = patterns.iter().map(|it| (it.text.to_ascii_lowercase(), it.is_word));
        let content = (name.to_owned(), folded.collect());
        if let Some(id) = self.ids.get(&content) {
            return Ok(*id);
        }
        self.patterns_len += patterns.len();
        if self.patterns_len > PATTERNS_MAX {
            return Err(format!(
                "the limits have more than {PATTERNS_MAX} patterns in `match`; shorten the lists"
            ));
        }
        let list = ListId::try_from(self.ids.len()).expect("each list has a pattern");
        self.ids.insert(content, list);
        let entries = patterns.iter().map(|it| ListedEntry {
            list,
            text: it.text.into(),
            is_word: it.is_word,
        });
        self.entries.entry(name.to_owned()).or_default().extend(entries);
        Ok(list)
    }
}

/// Checks one pattern of [`Selector::with_match`].
///
/// # Errors
/// The message is that of [`crate::Plan::compile`].
pub fn check_value_pattern(pattern: &str) -> Result<(), InvalidPattern> {
    Err(InvalidPattern(match pattern.len() {
        0 => "an empty pattern matches nothing; use `absent` for an empty value".into(),
        1..=PATTERN_BYTES_MAX => return Ok(()),
        _ => format!("the pattern is longer than {PATTERN_BYTES_MAX} bytes; use a `*`"),
    }))
}

/// Finds the lists that a request matches.
#[derive(Debug, Default)]
pub(super) struct ValueIndex(Vec<PatternsOfName>);

/// The numbers in its three indexes are positions in `entries`.
#[derive(Debug)]
struct PatternsOfName {
    name: String,
    entries: Vec<ListedEntry>,
    exact: HashMap<Vec<u8>, Vec<u16>>,
    wildcards: Option<WildcardIndex>,
    words: Option<WordIndex>,
}

impl ValueIndex {
    pub(super) fn new(lists: ValueLists) -> Self {
        Self(lists.entries.into_iter().map(|(name, it)| PatternsOfName::new(name, it)).collect())
    }

    pub(super) fn matches(&self, request: &Request<'_>) -> MatchedLists {
        let mut found = MatchedLists::new();
        for patterns in &self.0 {
            let Some(value) = value_of(request, &patterns.name) else { continue };
            patterns.find(value, |entry| found.push(entry.list));
        }
        found.sort_unstable();
        found.dedup();
        found
    }

    /// The entry by which `value` meets `condition`. Of several, the longest says most about it.
    pub(super) fn matched_entry(&self, condition: &ValueCondition, value: &[u8]) -> Option<&str> {
        let list = condition.list().filter(|_| !value.is_empty())?;
        let patterns = self.0.iter().find(|it| it.name == condition.name)?;
        let mut longest: Option<&str> = None;
        patterns.find(value, |entry| {
            if entry.list == list && longest.is_none_or(|it| it.len() < entry.text.len()) {
                longest = Some(&entry.text);
            }
        });
        longest
    }
}

impl PatternsOfName {
    fn new(name: String, entries: Vec<ListedEntry>) -> Self {
        let mut exact: HashMap<Vec<u8>, Vec<u16>> = HashMap::new();
        let mut wildcards = Vec::new();
        let mut words: SortedMap<String, Vec<u16>> = SortedMap::new();
        for (number, entry) in (0..=u16::MAX).zip(&entries) {
            let text = entry.text.to_ascii_lowercase();
            if entry.is_word {
                words.entry(text).or_default().push(number);
            } else if let Some(wildcard) = Wildcard::from_value(&text) {
                wildcards.push((wildcard, number));
            } else {
                exact.entry(text.into_bytes()).or_default().push(number);
            }
        }
        let wildcards = WildcardIndex::new(&wildcards);
        Self { name, entries, exact, wildcards, words: WordIndex::new(words) }
    }

    /// Calls `found` with each entry that matches `value`.
    fn find<'p>(&'p self, value: &[u8], mut found: impl FnMut(&'p ListedEntry)) {
        let mut found = |number: u16| found(&self.entries[usize::from(number)]);
        let mut value: SmallVec<[u8; 256]> = SmallVec::from_slice(value);
        value.make_ascii_lowercase();
        if let Some(numbers) = self.exact.get(value.as_slice()) {
            numbers.iter().copied().for_each(&mut found);
        }
        if let Some(wildcards) = &self.wildcards {
            wildcards.find(&value, &mut found);
        }
        if let Some(words) = &self.words {
            words.find(&value, found);
        }
    }
}

pub(super) fn value_of<'r>(request: &Request<'r>, name: &str) -> Option<&'r [u8]> {
    let value = if name == Selector::KEY { request.key } else { request.attribute(name)? };
    (!value.is_empty()).then_some(value)
}
