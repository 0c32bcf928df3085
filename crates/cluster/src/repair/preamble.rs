//! Buffers a *preamble*: frames that belong to a later frame on the same stream.

use crate::output::LinkRefusal;

/// The most states in a chunk, and separately the most rows. A chunk has at least one whole part,
/// and this is a part of a store with 30 GB of sliding logs.
pub(crate) const CHUNK_ENTRIES_MAX: usize = 4 << 20;

/// Up to `MAX` entries for the frame that `number` identifies.
#[derive(Debug)]
pub(crate) struct Preamble<T, const MAX: usize> {
    number: u64,
    entries: Vec<T>,
}

impl<T, const MAX: usize> Default for Preamble<T, MAX> {
    fn default() -> Self {
        Self { number: 0, entries: Vec::new() }
    }
}

impl<T, const MAX: usize> Preamble<T, MAX> {
    /// Adds the entries of one frame.
    pub(crate) fn add(
        &mut self,
        number: u64,
        entries: impl Iterator<Item = T>,
    ) -> Result<(), LinkRefusal> {
        let mut entries: Vec<_> = entries.collect();
        if !self.is_for(number) || self.entries.len() + entries.len() > MAX {
            return Err(incomplete());
        }
        self.number = number;
        self.entries.append(&mut entries);
        Ok(())
    }

    /// Takes the entries of the frame `number`, which has arrived.
    pub(crate) fn take(&mut self, number: u64) -> Result<Vec<T>, LinkRefusal> {
        if self.is_for(number) { Ok(std::mem::take(&mut self.entries)) } else { Err(incomplete()) }
    }

    fn is_for(&self, number: u64) -> bool {
        self.entries.is_empty() || self.number == number
    }
}

fn incomplete() -> LinkRefusal {
    LinkRefusal::malformed("an incomplete multi-part frame")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_preamble_goes_to_its_frame_once() {
        let mut buffer = Preamble::<u8, 4>::default();
        assert_eq!(buffer.take(7), Ok(vec![]));
        buffer.add(7, [1, 2].into_iter()).unwrap();
        buffer.add(7, [3].into_iter()).unwrap();
        assert_eq!(buffer.take(7), Ok(vec![1, 2, 3]));
        assert_eq!(buffer.take(8), Ok(vec![]));
    }

    #[test]
    fn a_preamble_of_another_frame_or_above_the_bound_is_refused() {
        let mut buffer = Preamble::<u8, 4>::default();
        buffer.add(7, [1, 2].into_iter()).unwrap();
        assert_eq!(buffer.add(8, [3].into_iter()), Err(incomplete()));
        assert_eq!(buffer.add(7, [3, 4, 5].into_iter()), Err(incomplete()));
        buffer.add(7, [3, 4].into_iter()).unwrap();
        assert_eq!(buffer.take(8), Err(incomplete()));
    }
}
