//! Buffers *preambles*: frames that belong to the next chunk or resync frame on the same stream.

use limiter::replication::{BacklogEntry, Members, SnapshotEntry};
use wire::peer::{RESYNC_ENTRIES_MAX, TimedBacklog, TimedSnapshot};

use crate::link::membership::PerLink;
use crate::output::LinkRefusal;

/// The most states in a chunk, and separately the most rows. A chunk has at least one whole part,
/// and this is a part of a store with 30 GB of sliding logs.
pub(crate) const CHUNK_ENTRIES_MAX: usize = 4 << 20;

#[derive(Debug, Default)]
pub(crate) struct Preambles(PerLink<LinkPreambles>);

#[derive(Debug)]
struct LinkPreambles {
    backlog_entries: TimedBuffer<BacklogEntry, RESYNC_ENTRIES_MAX>,
    entries: TimedBuffer<SnapshotEntry, CHUNK_ENTRIES_MAX>,
}

/// A preamble exceeds its bound, or another frame than its own follows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BadPreamble;

impl From<BadPreamble> for LinkRefusal {
    fn from(_: BadPreamble) -> Self {
        Self::malformed("an incomplete multi-part frame")
    }
}

impl Preambles {
    pub(crate) fn add_link(&mut self, peer: u8) {
        self.0.insert(
            peer,
            LinkPreambles { backlog_entries: TimedBuffer::new(), entries: TimedBuffer::new() },
        );
    }

    pub(crate) fn remove_links(&mut self, peers: Members) {
        self.0.remove(peers);
    }

    pub(crate) fn add_backlog(
        &mut self,
        now_ns: u64,
        peer: u8,
        frame: TimedBacklog<'_>,
    ) -> Result<(), BadPreamble> {
        self.0[peer].backlog_entries.add(frame.seq, frame.backlog_entries(now_ns), frame.len())
    }

    /// Takes the entries of the resync frame `seq`.
    pub(crate) fn take_backlog(
        &mut self,
        peer: u8,
        seq: u64,
    ) -> Result<Vec<BacklogEntry>, BadPreamble> {
        self.0[peer].backlog_entries.take(seq)
    }

    pub(crate) fn add_entries(
        &mut self,
        now_ns: u64,
        peer: u8,
        frame: TimedSnapshot<'_>,
    ) -> Result<(), BadPreamble> {
        self.0[peer].entries.add(frame.first, frame.snapshot_entries(now_ns), frame.len())
    }

    /// Takes the states of the chunk that starts at `first`.
    pub(crate) fn take_entries(
        &mut self,
        peer: u8,
        first: u64,
    ) -> Result<Vec<SnapshotEntry>, BadPreamble> {
        self.0[peer].entries.take(first)
    }
}

/// Up to `MAX` entries for the frame that `number` identifies.
#[derive(Debug)]
struct TimedBuffer<T, const MAX: usize> {
    number: u64,
    entries: Vec<T>,
}

impl<T, const MAX: usize> TimedBuffer<T, MAX> {
    const fn new() -> Self {
        Self { number: 0, entries: Vec::new() }
    }

    fn add(
        &mut self,
        number: u64,
        entries: impl Iterator<Item = T>,
        len: usize,
    ) -> Result<(), BadPreamble> {
        let is_same = self.entries.is_empty() || self.number == number;
        if !is_same || self.entries.len() + len > MAX {
            return Err(BadPreamble);
        }
        self.number = number;
        self.entries.extend(entries);
        Ok(())
    }

    fn take(&mut self, number: u64) -> Result<Vec<T>, BadPreamble> {
        let entries = std::mem::take(&mut self.entries);
        if entries.is_empty() || self.number == number { Ok(entries) } else { Err(BadPreamble) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_preamble_goes_to_its_frame_once() {
        let mut buffer = TimedBuffer::<u8, 4>::new();
        assert_eq!(buffer.take(7), Ok(vec![]));
        buffer.add(7, [1, 2].into_iter(), 2).unwrap();
        buffer.add(7, [3].into_iter(), 1).unwrap();
        assert_eq!(buffer.take(7), Ok(vec![1, 2, 3]));
        assert_eq!(buffer.take(8), Ok(vec![]));
    }

    #[test]
    fn a_preamble_of_another_frame_or_above_the_bound_is_refused() {
        let mut buffer = TimedBuffer::<u8, 4>::new();
        buffer.add(7, [1, 2].into_iter(), 2).unwrap();
        assert_eq!(buffer.add(8, [3].into_iter(), 1), Err(BadPreamble));
        assert_eq!(buffer.add(7, [3, 4, 5].into_iter(), 3), Err(BadPreamble));
        buffer.add(7, [3, 4].into_iter(), 2).unwrap();
        assert_eq!(buffer.take(8), Err(BadPreamble));
    }
}
