//! The conditions `match`, `present` and `absent`. To all three, an empty value is absent.
//!
//! The patterns of all rules for one name share an index, so a value is read only once.

use std::collections::BTreeMap;

use hashbrown::HashMap;
use smallvec::SmallVec;

use super::wildcard::{Wildcard, WildcardIndex};
use crate::model::{
    ATTRIBUTE_NAME_BYTES_MAX, PATTERN_BYTES_MAX, PATTERNS_MAX, Request, Selector, ip,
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
    /// By name, then by the patterns in lower case.
    ids: BTreeMap<String, BTreeMap<Vec<String>, ListId>>,
    lists_len: usize,
    patterns_len: usize,
}

impl ValueLists {
    /// Compiles the conditions that `selector` puts on values.
    pub(crate) fn compile(&mut self, selector: &Selector) -> Result<Vec<ValueCondition>, String> {
        let mut tests = Vec::new();
        for (name, patterns) in selector.value_patterns() {
            tests.push((name, Test::Matches(self.add(name, &patterns)?)));
        }
        tests.extend(selector.present().into_iter().map(|name| (name, Test::Present)));
        tests.extend(selector.absent().into_iter().map(|name| (name, Test::Absent)));
        tests.into_iter().map(|(name, test)| ValueCondition::new(name, test)).collect()
    }

    fn add(&mut self, name: &str, patterns: &[&str]) -> Result<ListId, String> {
        patterns.iter().copied().try_for_each(check_value_pattern)?;
        let patterns: Vec<String> = patterns.iter().map(|it| it.to_ascii_lowercase()).collect();
        let lists = self.ids.entry(name.to_owned()).or_default();
        if let Some(id) = lists.get(&patterns) {
            return Ok(*id);
        }
        self.patterns_len += patterns.len();
        if self.patterns_len > PATTERNS_MAX {
            return Err(format!(
                "the limits have more than {PATTERNS_MAX} patterns in `match`; shorten the lists"
            ));
        }
        let id = ListId::try_from(self.lists_len).expect("each list has a pattern");
        self.lists_len += 1;
        lists.insert(patterns, id);
        Ok(id)
    }
}

/// Checks one pattern of [`Selector::with_match`].
///
/// # Errors
/// The message is that of [`crate::Plan::compile`].
pub fn check_value_pattern(pattern: &str) -> Result<(), String> {
    match pattern.len() {
        0 => Err("an empty pattern matches nothing; use `absent` for an empty value".into()),
        1..=PATTERN_BYTES_MAX => Ok(()),
        _ => Err(format!("the pattern is longer than {PATTERN_BYTES_MAX} bytes; use a `*`")),
    }
}

/// Finds the lists that a request matches.
#[derive(Debug, Default)]
pub(super) struct ValueIndex(Vec<PatternsOfName>);

#[derive(Debug)]
struct PatternsOfName {
    name: String,
    exact: HashMap<Vec<u8>, Vec<ListId>>,
    wildcards: Option<WildcardIndex>,
}

impl ValueIndex {
    pub(super) fn new(lists: ValueLists) -> Self {
        Self(lists.ids.into_iter().map(|(name, lists)| PatternsOfName::new(name, lists)).collect())
    }

    pub(super) fn matches(&self, request: &Request<'_>) -> MatchedLists {
        let mut found = MatchedLists::new();
        for PatternsOfName { name, exact, wildcards } in &self.0 {
            let Some(value) = value_of(request, name) else { continue };
            let mut value: SmallVec<[u8; 256]> = SmallVec::from_slice(value);
            value.make_ascii_lowercase();
            if let Some(lists) = exact.get(value.as_slice()) {
                found.extend_from_slice(lists);
            }
            if let Some(wildcards) = wildcards {
                wildcards.find(&value, |list| found.push(list));
            }
        }
        found.sort_unstable();
        found.dedup();
        found
    }
}

impl PatternsOfName {
    fn new(name: String, lists: BTreeMap<Vec<String>, ListId>) -> Self {
        let mut exact: HashMap<Vec<u8>, Vec<ListId>> = HashMap::new();
        let mut wildcards = Vec::new();
        for (patterns, id) in lists {
            for pattern in patterns {
                match Wildcard::from_value(&pattern) {
                    Some(wildcard) => wildcards.push((wildcard, id)),
                    None => exact.entry(pattern.into_bytes()).or_default().push(id),
                }
            }
        }
        Self { name, exact, wildcards: WildcardIndex::new(&wildcards) }
    }
}

fn value_of<'r>(request: &Request<'r>, name: &str) -> Option<&'r [u8]> {
    let value = if name == Selector::KEY { request.key } else { request.attribute(name)? };
    (!value.is_empty()).then_some(value)
}
