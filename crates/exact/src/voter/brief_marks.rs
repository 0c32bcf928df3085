//! Ends the marks that no second keeper can need, so that steady commits do not fill the table.
//!
//! A keeper tells its peers and its journal of a settlement within moments. Its later returns show
//! that it has lived on. Only the last marks of a keeper that dies thus stay for their whole life.

use std::collections::VecDeque;
use std::sync::Arc;

use compact::SortedMap;
use limiter::internals::{ExactUsage, MEMBERS_MAX};

/// This outlasts the longest sync interval and failure timeout together.
const BRIEF_NS: u64 = 15_000_000_000;
/// Marks end sooner once they take this fraction of the table.
const TABLE_PART: u64 = 16;
/// A new mark ends this many old ones at most, which is enough to catch up.
const ENDED_MAX: usize = 2;

/// The marks of this epoch with their times, by keeper and oldest first.
#[derive(Debug, Default)]
pub(super) struct BriefMarks(SortedMap<Arc<str>, VecDeque<(u64, u64)>>);

impl BriefMarks {
    /// Removes and returns the marks that end with the next one of `keeper`.
    pub(super) fn take_ended(
        &mut self,
        keeper: &str,
        unix_ns: u64,
        table_bytes_max: u64,
    ) -> Vec<u64> {
        let all = table_bytes_max / TABLE_PART / ExactUsage::NOTHING.table_bytes() as u64;
        let each = all / self.0.len().max(1) as u64;
        let Some(marks) = self.0.get_mut(keeper) else { return Vec::new() };
        let next = || {
            let is_crowded = marks.len() as u64 >= each;
            marks.pop_front_if(|(at_ns, _)| is_crowded || unix_ns - *at_ns >= BRIEF_NS)
        };
        std::iter::from_fn(next).take(ENDED_MAX).map(|(_, mark)| mark).collect()
    }

    pub(super) fn add(&mut self, keeper: &Arc<str>, unix_ns: u64, mark: u64) {
        if self.0.len() > MEMBERS_MAX {
            self.0.retain(|_, it| it.back().is_some_and(|(at_ns, _)| unix_ns - at_ns < BRIEF_NS));
        }
        self.0.entry(Arc::clone(keeper)).or_default().push_back((unix_ns, mark));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_later_mark_of_the_same_keeper_ends_one() {
        let (mut marks, keeper) = (BriefMarks::default(), "a".into());
        (1..=3).for_each(|mark| marks.add(&keeper, mark, mark));
        assert!(marks.take_ended("b", 2 * BRIEF_NS, 0).is_empty());
        assert!(marks.take_ended("a", BRIEF_NS, 1 << 20).is_empty());
        assert_eq!(marks.take_ended("a", BRIEF_NS + 1, 1 << 20), [1]);
        assert_eq!(marks.take_ended("a", BRIEF_NS + 1, 0), [2, 3]);
    }
}
