//! Interns rule names for the lifetime of the limiter. A decision can thus borrow the name of a
//! rule that a reload removes.

use hashbrown::HashMap;
use parking_lot::Mutex;

/// Only a reload adds names, typically a few thousand at most.
const NAMES_MAX: usize = 1_000_000;

#[derive(Debug, Default)]
pub(crate) struct Names {
    list: boxcar::Vec<Box<str>>,
    indices: Mutex<HashMap<Box<str>, usize>>,
}

impl Names {
    /// Interns `name` and returns its index, or `None` if the table is full.
    pub(crate) fn intern(&self, name: &str) -> Option<usize> {
        let mut indices = self.indices.lock();
        if let Some(index) = indices.get(name) {
            return Some(*index);
        }
        if indices.len() >= NAMES_MAX {
            return None;
        }
        let index = self.list.push(name.into());
        indices.insert(name.into(), index);
        Some(index)
    }

    #[inline(always)]
    pub(crate) fn get(&self, index: usize) -> &str {
        &self.list[index]
    }
}
