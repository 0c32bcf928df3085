//! Finds the sequences of value patterns that may overlap a given one, without visiting the others.
//!
//! The index knows only how each pattern starts and ends. It returns candidates, and the caller
//! compares them in full.

use compact::CompactSort;

use super::values::{ValuePattern, split_ends};

/// Keys and their original positions. They are sorted, so that equal beginnings form a run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PatternIndex(Vec<IndexRow>);

type IndexRow = (Vec<Affix>, usize);

impl PatternIndex {
    /// Indexes `keys` by their positions.
    pub fn new(keys: impl Iterator<Item = PatternKey>) -> Self {
        let mut rows: Vec<_> = keys.map(|key| key.0).zip(0..).collect();
        rows.compact_sort();
        Self(rows)
    }

    /// Yields the position of every key that may overlap `key`, in no particular order.
    pub fn candidates(&self, key: PatternKey) -> impl Iterator<Item = usize> {
        let mut runs = vec![(self.0.as_slice(), 0)];
        let found = std::iter::from_fn(move || {
            loop {
                let (run, depth) = runs.pop()?;
                let (ended, longer) = run.split_at(run.partition_point(|row| row.0.len() == depth));
                let Some(wanted) = key.0.get(depth) else { return Some(ended) };
                visit_runs(longer, depth, wanted, |run| runs.push((run, depth + 1)));
            }
        });
        found.flatten().map(|(_, position)| *position)
    }
}

/// Visits each run of `rows` whose affix at `depth` overlaps `wanted`, from the last to the first.
fn visit_runs<'r>(
    mut rows: &'r [IndexRow],
    depth: usize,
    wanted: &Affix,
    mut visit: impl FnMut(&'r [IndexRow]),
) {
    let mut bound = wanted.bytes.as_slice();
    loop {
        let is_in_reach = |own: &Affix| own.bytes.as_slice() <= bound || wanted.admits(own);
        rows = &rows[..rows.partition_point(|row| is_in_reach(&row.0[depth]))];
        let Some(own) = rows.last().map(|row| &row.0[depth]) else { return };
        let (before, run) = rows.split_at(rows.partition_point(|row| row.0[depth] < *own));
        if own.admits(wanted) || wanted.admits(own) {
            visit(run);
        }
        // A prefix of `wanted` that sorts before `own` is also a prefix of `own`.
        bound = &bound[..bound.iter().zip(&own.bytes).take_while(|(a, b)| a == b).count()];
        rows = before;
    }
}

/// A sequence of names, values and patterns. A value and a pattern may stand in the same place.
#[derive(Debug, Default)]
pub struct PatternKey(Vec<Affix>);

impl PatternKey {
    /// Appends a name. `None` stands for any name.
    pub fn with_name(mut self, name: Option<&str>) -> Self {
        self.0.push(Affix { bytes: name.unwrap_or_default().into(), is_whole: name.is_some() });
        self
    }

    /// Appends an exact value.
    pub fn with_value(self, value: &[u8]) -> Self {
        self.with_ends(value, value, true)
    }

    /// Appends a pattern.
    pub fn with_pattern(self, pattern: &ValuePattern) -> Self {
        match pattern {
            ValuePattern::Any => self.with_ends(b"", b"", false),
            ValuePattern::Exactly(value) => self.with_value(value.as_bytes()),
            ValuePattern::Wildcard(pieces) => {
                let (start, _, end) = split_ends(pieces);
                self.with_ends(start.as_bytes(), end.as_bytes(), false)
            }
        }
    }

    fn with_ends(mut self, start: &[u8], end: &[u8], is_whole: bool) -> Self {
        let ends = [start.to_vec(), end.iter().rev().copied().collect()];
        self.0.extend(ends.map(|bytes| Affix { bytes, is_whole }));
        self
    }
}

/// The start of a text, or its end in reverse.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Affix {
    bytes: Vec<u8>,
    /// Whether the text has no further bytes.
    is_whole: bool,
}

impl Affix {
    /// Whether the bytes of `other` are a text with this affix.
    fn admits(&self, other: &Self) -> bool {
        if self.is_whole { other.bytes == self.bytes } else { other.bytes.starts_with(&self.bytes) }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn key(patterns: &[ValuePattern]) -> PatternKey {
        patterns.iter().fold(PatternKey::default(), PatternKey::with_pattern)
    }

    #[test]
    fn patterns_with_another_start_or_end_are_no_candidates() {
        let key = |text| key(&[ValuePattern::parse(text)]);
        let texts = ["/a/*", "/a/b.png", "*.png", "/a", "/a/a*", "/b/*", "*.jpg", "/a/b.png2"];
        let index = PatternIndex::new(texts.into_iter().map(key));
        let mut found: Vec<_> = index.candidates(key("/a/b.png")).collect();
        found.sort_unstable();
        assert_eq!(found, [0, 1, 2]);
    }

    fn patterns() -> impl Strategy<Value = Vec<ValuePattern>> {
        let text = prop::option::weighted(0.9, "[ab*]{0,4}");
        let one = text.prop_map(|it| it.as_deref().map_or(ValuePattern::Any, ValuePattern::parse));
        prop::collection::vec(one, 0..3)
    }

    proptest! {
        #[test]
        fn finds_everything_that_a_scan_finds(all in prop::collection::vec(patterns(), 0..40)) {
            let index = PatternIndex::new(all.iter().map(|own| key(own)));
            for own in &all {
                let overlaps = |at: &usize| own.iter().zip(&all[*at]).all(|(a, b)| a.overlaps(b));
                let mut found: Vec<_> = index.candidates(key(own)).filter(overlaps).collect();
                found.sort_unstable();
                let as_long = (0..all.len()).filter(|at| all[*at].len() == own.len());
                prop_assert_eq!(found, as_long.filter(overlaps).collect::<Vec<_>>());
            }
        }
    }
}
