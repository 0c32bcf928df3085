//! Patterns with `*` anywhere, for paths and values, and an index of many such patterns.
//!
//! The stars cut a pattern into pieces. The first and the last piece must stand at the ends of the
//! text. Each other one takes its leftmost place, which leaves the most room for the rest. Matching
//! therefore never goes back to an earlier piece, and takes linear time in the text.

use std::cmp::Reverse;

use aho_corasick::{AhoCorasick, AhoCorasickKind};
use compact::SortedMap;
use hashbrown::HashMap;
use memchr::{memchr, memmem, memrchr};
use smallvec::{SmallVec, smallvec};

/// A pattern with at least one `*`, which matches any bytes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Wildcard {
    first: Piece,
    inner: Vec<Piece>,
    last: Piece,
}

impl Wildcard {
    /// Reads a pattern in which only `*` is special. Returns `None` if it has none.
    pub(super) fn from_value(text: &str) -> Option<Self> {
        Self::from_pieces(text.split('*').map(|piece| Piece(vec![piece.into()])))
    }

    /// Like [`Self::from_value`], for a path in which each `{name}` is a whole segment.
    pub(super) fn from_path(text: &str) -> Option<Self> {
        let without_names =
            |piece: &str| Piece(piece.split(['{', '}']).step_by(2).map(Vec::from).collect());
        Self::from_pieces(text.split('*').map(without_names))
    }

    fn from_pieces(mut pieces: impl DoubleEndedIterator<Item = Piece>) -> Option<Self> {
        Some(Self { first: pieces.next()?, last: pieces.next_back()?, inner: pieces.collect() })
    }

    pub(super) fn matches(&self, text: &[u8]) -> bool {
        let between = self.first.strip_start(text).and_then(|rest| self.last.strip_end(rest));
        let find_inner = |text| self.inner.iter().try_fold(text, |rest, it| it.skip_past(rest));
        between.and_then(find_inner).is_some()
    }

    pub(super) fn ends_with_star(&self) -> bool {
        self.last.is_empty()
    }

    /// The runs of bytes that every matching text contains.
    pub(super) fn literals(&self) -> impl Iterator<Item = &[u8]> {
        let pieces = [&self.first, &self.last].into_iter().chain(&self.inner);
        pieces.flat_map(|piece| &piece.0).map(Vec::as_slice).filter(|it| !it.is_empty())
    }

    pub(super) fn map_literals(&self, change: fn(&[u8]) -> Vec<u8>) -> Self {
        let map = |piece: &Piece| Piece(piece.0.iter().map(|it| change(it)).collect());
        let inner: Vec<Piece> = self.inner.iter().map(map).collect();
        Self { first: map(&self.first), inner, last: map(&self.last) }
    }

    /// Whether it has the form `*literal*`.
    fn is_substring(&self) -> bool {
        self.first.is_empty() && self.last.is_empty() && self.literals().count() == 1
    }
}

/// One or more literals. Between each two stands a path segment that is not empty.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Piece(Vec<Vec<u8>>);

impl Piece {
    fn is_empty(&self) -> bool {
        matches!(&self.0[..], [only] if only.is_empty())
    }

    fn strip_start<'t>(&self, text: &'t [u8]) -> Option<&'t [u8]> {
        let (first, others) = self.0.split_first().expect("a piece has a literal");
        others.iter().try_fold(text.strip_prefix(&first[..])?, |rest, literal| {
            let (segment, rest) = rest.split_at(memchr(b'/', rest).unwrap_or(rest.len()));
            rest.strip_prefix(&literal[..]).filter(|_| !segment.is_empty())
        })
    }

    fn strip_end<'t>(&self, text: &'t [u8]) -> Option<&'t [u8]> {
        let (last, others) = self.0.split_last().expect("a piece has a literal");
        others.iter().try_rfold(text.strip_suffix(&last[..])?, |rest, literal| {
            let (rest, segment) = rest.split_at(memrchr(b'/', rest)? + 1);
            rest.strip_suffix(&literal[..]).filter(|_| !segment.is_empty())
        })
    }

    /// Returns what follows the leftmost match.
    fn skip_past<'t>(&self, mut text: &'t [u8]) -> Option<&'t [u8]> {
        let finder = memmem::Finder::new(&self.0[0]);
        loop {
            text = &text[finder.find(text)?..];
            if let Some(rest) = self.strip_start(text) {
                return Some(rest);
            }
            text = text.get(1..)?;
        }
    }
}

/// Finds the patterns that a text matches. One pass looks for the rarest literal of every pattern
/// (Aho and Corasick, 1975). Only the patterns whose literal occurs are then tested, once each.
#[derive(Debug)]
pub(super) struct WildcardIndex {
    literals: AhoCorasick,
    /// The patterns and their numbers, in the order of `literals`.
    by_literal: Vec<Vec<(Wildcard, u16)>>,
    /// The numbers of the patterns that consist of stars.
    always: Vec<u16>,
}

impl WildcardIndex {
    /// Indexes patterns, each with a number. Returns `None` if there is none.
    pub(super) fn new(patterns: &[(Wildcard, u16)]) -> Option<Self> {
        if patterns.is_empty() {
            return None;
        }
        let mut popularity: HashMap<&[u8], usize> = HashMap::new();
        for literal in patterns.iter().flat_map(|(pattern, _)| pattern.literals()) {
            *popularity.entry(literal).or_default() += 1;
        }
        let mut groups: SortedMap<&[u8], Vec<(Wildcard, u16)>> = SortedMap::new();
        let mut always = Vec::new();
        for (pattern, number) in patterns {
            match pattern.literals().min_by_key(|it| (popularity[it], Reverse(it.len()))) {
                Some(literal) => {
                    groups.entry(literal).or_default().push((pattern.clone(), *number));
                }
                None => always.push(*number),
            }
        }
        let literals = automaton(groups.keys());
        Some(Self { literals, by_literal: groups.into_values().collect(), always })
    }

    /// Calls `found` with the number of each pattern that matches `text`.
    pub(super) fn find(&self, text: &[u8], mut found: impl FnMut(u16)) {
        self.always.iter().copied().for_each(&mut found);
        // Testing a pattern at every occurrence of its literal would take quadratic time.
        let mut seen: SmallVec<[u64; 32]> = smallvec![0; self.by_literal.len().div_ceil(64)];
        for occurrence in self.literals.find_overlapping_iter(text) {
            let literal = occurrence.pattern().as_usize();
            let bit = 1_u64 << (literal % 64);
            if seen[literal / 64] & bit != 0 {
                continue;
            }
            seen[literal / 64] |= bit;
            for (pattern, number) in &self.by_literal[literal] {
                if pattern.is_substring() || pattern.matches(text) {
                    found(*number);
                }
            }
        }
    }
}

/// Builds what finds all of `literals` in one pass.
pub(super) fn automaton(literals: impl Iterator<Item: AsRef<[u8]>> + Clone) -> AhoCorasick {
    let bytes: usize = literals.clone().map(|it| it.as_ref().len()).sum();
    AhoCorasick::builder()
        .kind((bytes <= DFA_BYTES_MAX).then_some(AhoCorasickKind::DFA))
        .build(literals)
        .expect("the bounds on patterns keep the states below 2^31")
}

/// A DFA's speed does not depend on the number of literals, but each of their bytes takes about
/// 256 bytes in it. Beyond this many, the crate chooses a slower and smaller automaton.
const DFA_BYTES_MAX: usize = 64 * 1024;
