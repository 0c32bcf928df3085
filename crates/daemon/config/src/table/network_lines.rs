//! Remembers which line of which file has each network of a list, for warnings and explanations.

use std::collections::HashSet;
use std::sync::Arc;

use limiter::Network;

use crate::syntax::list::{FileLine, ListEntry};

/// The networks that a list has only from files, each with its first line.
#[derive(Clone, Debug, Default)]
pub struct NetworkLines {
    /// Sorted by network. A running node keeps those of its bans, and a map would be twice as large.
    lines: Arc<[(Network, FileLine)]>,
}

impl NetworkLines {
    pub(super) fn of(entries: &[ListEntry<Network>]) -> Self {
        let written: HashSet<Network> =
            entries.iter().filter(|it| it.line.is_none()).map(|it| it.value).collect();
        let mut lines = Vec::new();
        for entry in entries.iter().filter(|it| !written.contains(&it.value)) {
            lines.extend(entry.line.clone().map(|line| (entry.value, line)));
        }
        // The sort is stable, so the first line of a repeated network remains.
        lines.sort_by_key(|(network, _)| *network);
        lines.dedup_by_key(|(network, _)| *network);
        Self { lines: lines.into() }
    }

    /// Returns the line of `network`, unless the list lacks it or has it written in the configuration.
    pub fn find(&self, network: Network) -> Option<&FileLine> {
        let index = self.lines.binary_search_by_key(&network, |(it, _)| *it).ok()?;
        Some(&self.lines[index].1)
    }

    /// The line of the lowest network, if any is from a file.
    pub(super) fn first(&self) -> Option<&FileLine> {
        self.lines.first().map(|(_, line)| line)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.lines.is_empty()
    }
}
