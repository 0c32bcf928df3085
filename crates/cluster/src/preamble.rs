//! Buffers *preambles*: frames that belong to the next batch, resync frame or snapshot chunk on the
//! same stream.
//!
//! Credits and the entries of windows and logs travel this way, so that older peers can skip them.

use limiter::{Bucket, Members, Standing, Sum};
use wire::peer::{
    CREDITS_MAX, CreditsFrame, CreditsOf, Position, RESYNC_SUMS_MAX, SNAPSHOT_STANDINGS_MAX,
    TimedStandings, TimedSums,
};

use crate::limits::SlotMap;
use crate::membership::PerLink;
use crate::output::LinkRefusal;

/// The maximum number of timed entries per chunk. A chunk may exceed its usual size, because the
/// buckets of one hash stay together.
const CHUNK_ENTRIES_MAX: usize = 4 * SNAPSHOT_STANDINGS_MAX;

/// The buffered preambles of every link.
#[derive(Debug, Default)]
pub(crate) struct Preambles(PerLink<LinkPreambles>);

#[derive(Debug)]
struct LinkPreambles {
    sums: TimedBuffer<Sum, RESYNC_SUMS_MAX>,
    entries: TimedBuffer<Standing, CHUNK_ENTRIES_MAX>,
    ordered_credits: Vec<CreditNotice>,
    bulk_credits: Vec<CreditNotice>,
}

/// Lists the buckets of a frame that an operator reset or granted units to.
#[derive(Debug)]
pub(crate) struct CreditNotice {
    of: CreditsOf,
    /// The usage of each member that the operator's node had received at the time.
    pub(crate) positions: Vec<Position>,
    /// The local buckets in ascending order, each with its remaining credit.
    pub(crate) credits: Vec<(Bucket, u64)>,
}

impl CreditNotice {
    pub(crate) fn contains(&self, bucket: Bucket) -> bool {
        self.credits.binary_search_by_key(&bucket, |(bucket, _)| *bucket).is_ok()
    }
}

/// A preamble is too large, or belongs to another frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BadPreamble;

impl From<BadPreamble> for LinkRefusal {
    fn from(_: BadPreamble) -> Self {
        Self::malformed("an incomplete multi-part frame")
    }
}

impl Preambles {
    pub(crate) fn add_link(&mut self, peer: u8) {
        let empty = LinkPreambles {
            sums: TimedBuffer::new(),
            entries: TimedBuffer::new(),
            ordered_credits: Vec::new(),
            bulk_credits: Vec::new(),
        };
        self.0.insert(peer, empty);
    }

    pub(crate) fn remove_links(&mut self, peers: Members) {
        self.0.remove(peers);
    }

    pub(crate) fn add_sums(
        &mut self,
        now_ns: u64,
        peer: u8,
        frame: TimedSums<'_>,
    ) -> Result<(), BadPreamble> {
        self.0[peer].sums.add(frame.seq, frame.sums(now_ns), frame.len())
    }

    /// Takes the timed sums of the resync frame `seq`.
    pub(crate) fn take_sums(&mut self, peer: u8, seq: u64) -> Result<Vec<Sum>, BadPreamble> {
        self.0[peer].sums.take(seq)
    }

    pub(crate) fn add_entries(
        &mut self,
        now_ns: u64,
        peer: u8,
        frame: TimedStandings<'_>,
    ) -> Result<(), BadPreamble> {
        self.0[peer].entries.add(frame.first, frame.standings(now_ns), frame.len())
    }

    /// Takes the timed entries of the chunk whose range starts at `first`.
    pub(crate) fn take_entries(
        &mut self,
        peer: u8,
        first: u64,
    ) -> Result<Vec<Standing>, BadPreamble> {
        self.0[peer].entries.take(first)
    }

    pub(crate) fn add_credits(
        &mut self,
        peer: u8,
        slots: &SlotMap,
        frame: CreditsFrame<'_>,
    ) -> Result<(), BadPreamble> {
        let to_local = |(bucket, units)| Some((slots.bucket(bucket)?, units));
        let mut credits: Vec<_> = frame.credits().filter_map(to_local).collect();
        credits.sort_unstable();
        let notices = self.notices(peer, frame.of);
        // An empty notice counts too, so that the number of notices is bounded.
        let buffered: usize = notices.iter().map(|notice| notice.credits.len() + 1).sum();
        if buffered + credits.len() >= 2 * CREDITS_MAX {
            return Err(BadPreamble);
        }
        notices.push(CreditNotice { of: frame.of, positions: frame.positions, credits });
        Ok(())
    }

    pub(crate) fn take_credits(
        &mut self,
        peer: u8,
        of: CreditsOf,
    ) -> Result<Vec<CreditNotice>, BadPreamble> {
        let notices = std::mem::take(self.notices(peer, of));
        if notices.iter().all(|notice| notice.of == of) { Ok(notices) } else { Err(BadPreamble) }
    }

    fn notices(&mut self, peer: u8, of: CreditsOf) -> &mut Vec<CreditNotice> {
        match of {
            CreditsOf::Spends(_) => &mut self.0[peer].ordered_credits,
            CreditsOf::Chunk(_) => &mut self.0[peer].bulk_credits,
        }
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
