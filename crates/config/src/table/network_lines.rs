//! Remembers which line of which file has each network of a list, for warnings and explanations.

use std::collections::HashSet;
use std::sync::Arc;

use limiter::Network;

use crate::syntax::list::{FileLine, ListEntry, SortedLines, sorted_lines};

/// The networks that a list has only from files, each with its first line.
#[derive(Clone, Debug, Default)]
pub struct NetworkLines {
    /// In the order of the list. Other lists may share them.
    files: Vec<SortedLines>,
    /// The networks that are written in the configuration.
    written: Arc<HashSet<Network>>,
}

impl NetworkLines {
    pub(super) fn new(written: impl IntoIterator<Item = Network>, files: Vec<SortedLines>) -> Self {
        Self { files, written: Arc::new(written.into_iter().collect()) }
    }

    pub(super) fn of(entries: &[ListEntry<Network>]) -> Self {
        let written = entries.iter().filter(|it| it.line.is_none()).map(|it| it.value);
        Self::new(written, vec![sorted_lines(entries)])
    }

    /// Returns the line of `network`, unless the list lacks it or has it written in the configuration.
    pub fn find(&self, network: Network) -> Option<&FileLine> {
        if self.written.contains(&network) {
            return None;
        }
        self.files.iter().find_map(|lines| {
            let index = lines.binary_search_by_key(&network, |(it, _)| *it).ok()?;
            Some(&lines[index].1)
        })
    }

    /// The line of the lowest network, if any is from a file.
    pub(super) fn first(&self) -> Option<&FileLine> {
        let is_unwritten = |(network, _): &&(Network, FileLine)| !self.written.contains(network);
        let firsts = self.files.iter().filter_map(|lines| lines.iter().find(is_unwritten));
        firsts.min_by_key(|(network, _)| *network).map(|(_, line)| line)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.first().is_none()
    }
}
