//! The hints that follow the answer of a command. They say how to reach what it has left out.

use compact::CompactSort;

/// More would push the answer out of sight.
const SHOWN_MAX: usize = 2;

/// Hints, in the order of their importance.
#[derive(Debug, Default)]
pub(super) struct Hints {
    /// Each text, with the number of similar ones before it.
    all: Vec<(usize, String)>,
}

impl Hints {
    /// Adds hints of one kind, such as one for each limit. Other kinds come before its second hint.
    pub(super) fn add(&mut self, similar: impl IntoIterator<Item = String>) {
        self.all.extend(similar.into_iter().enumerate());
    }

    /// Returns the lines to print. If some are hidden, the last one says that `way_to_all` shows them.
    pub(super) fn into_lines(mut self, is_verbose: bool, way_to_all: &str) -> Vec<String> {
        if is_verbose || self.all.len() <= SHOWN_MAX {
            return self.all.into_iter().map(|(_, text)| text).collect();
        }
        let hidden = self.all.len() - SHOWN_MAX;
        self.all.compact_sort_by_key(|(position, _)| *position);
        let mut lines: Vec<_> = self.all.into_iter().take(SHOWN_MAX).map(|(_, it)| it).collect();
        lines[SHOWN_MAX - 1] += &format!(" ({way_to_all} shows {hidden} more)");
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_kinds_of_hints_come_before_the_second_of_a_kind() {
        let lines = |is_verbose| {
            let mut hints = Hints::default();
            hints.add(["a1", "a2", "a3"].map(String::from));
            hints.add(["b1", "b2"].map(String::from));
            hints.into_lines(is_verbose, "--verbose")
        };
        assert_eq!(lines(false), ["a1", "b1 (--verbose shows 3 more)"]);
        assert_eq!(lines(true), ["a1", "a2", "a3", "b1", "b2"]);
    }
}
