//! Stores the records that do not fit into a table entry. Each common shape of a record has its
//! own pool, so that a bucket pays only for the parts that it has.

use std::borrow::Cow;
use std::sync::Arc;

use super::own::OWN_CELLS;
use super::pool::{RowIndex, RowPool};
use super::windows::SharedBounds;
use crate::algorithm::Count;
use crate::bucket::{
    Allowance, BucketRecord, BucketUsage, Footprint, HotState, Spent, Unreplicated,
};
use crate::model::BucketId;

/// Which pool has a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RecordShape {
    HotLevel,
    OwnLevel,
    Count,
    Other,
}

impl RecordShape {
    pub(super) const ALL: [Self; 4] = [Self::HotLevel, Self::OwnLevel, Self::Count, Self::Other];
}

/// The pools of one shard.
#[derive(Debug, Default)]
pub(super) struct RecordPools {
    pub(super) hot_levels: RowPool<HotLevel>,
    /// Levels with their own quota: mostly those of the per-request limit.
    own_levels: RowPool<(u64, Arc<Allowance>)>,
    pub(super) counts: RowPool<Count>,
    /// Any other record, with its bucket.
    others: RowPool<(BucketId, BucketRecord)>,
    /// The part of each packed window that does not fit into its entry.
    pub(super) bounds: SharedBounds,
}

/// A token bucket that a member has used recently.
#[derive(Debug)]
pub(super) struct HotLevel {
    pub(super) hash: u64,
    pub(super) full_at: u64,
    /// `None` only while the bucket is in use.
    pub(super) hot: Option<HotState>,
}

/// A record as the sweep sees it, without taking it out.
#[derive(Default)]
pub(super) struct RecordPeek<'a> {
    pub(super) own: Option<&'a Allowance>,
    pub(super) full_at: Option<u64>,
    pub(super) count: Option<Cow<'a, Count>>,
    pub(super) hot: Option<&'a HotState>,
    pub(super) unreplicated: Option<&'a Unreplicated>,
}

impl RecordPeek<'_> {
    /// What the record takes, without its hot state.
    pub(super) fn footprint(&self) -> Footprint {
        let mut footprint = match (self.full_at, &self.count) {
            (Some(_), _) => Footprint::LEVEL,
            (_, Some(count)) => Footprint::COUNT + Footprint::heap(count.heap_bytes()),
            _ => self.unreplicated.map_or(Footprint::NONE, Unreplicated::entry),
        };
        if let Some(it) = self.unreplicated {
            footprint = footprint + Footprint::UNREPLICATED + Footprint::heap(it.heap_bytes());
        }
        footprint.cells += self.own.map_or(0, |_| OWN_CELLS);
        footprint
    }
}

impl RecordPools {
    #[inline(always)]
    pub(super) fn insert(&mut self, id: BucketId, record: BucketRecord) -> (RecordShape, RowIndex) {
        let BucketRecord { own, usage: BucketUsage { spent, hot, unreplicated } } = record;
        match (spent, own, hot, unreplicated) {
            (Spent::Level(full_at), None, hot @ Some(_), None) => (
                RecordShape::HotLevel,
                self.hot_levels.insert(HotLevel { hash: id.hash, full_at, hot }),
            ),
            (Spent::Level(full_at), Some(own), None, None) => {
                (RecordShape::OwnLevel, self.own_levels.insert((full_at, own)))
            }
            (Spent::Count(count), None, None, None) => {
                (RecordShape::Count, self.counts.insert(count))
            }
            (spent, own, hot, unreplicated) => {
                let record = BucketRecord { own, usage: BucketUsage { spent, hot, unreplicated } };
                (RecordShape::Other, self.others.insert((id, record)))
            }
        }
    }

    /// Moves a row into `record`, which must be empty.
    #[inline(always)]
    pub(super) fn remove(&mut self, shape: RecordShape, row: RowIndex, record: &mut BucketRecord) {
        match shape {
            RecordShape::HotLevel => {
                let HotLevel { full_at, hot, .. } = self.hot_levels.remove(row);
                (record.usage.spent, record.usage.hot) = (Spent::Level(full_at), hot);
            }
            RecordShape::OwnLevel => {
                let (full_at, own) = self.own_levels.remove(row);
                (record.usage.spent, record.own) = (Spent::Level(full_at), Some(own));
            }
            RecordShape::Count => record.usage.spent = Spent::Count(self.counts.remove(row)),
            RecordShape::Other => *record = self.others.remove(row).1,
        }
    }

    pub(super) fn peek(&self, shape: RecordShape, row: RowIndex) -> RecordPeek<'_> {
        let empty = RecordPeek::default();
        match shape {
            RecordShape::HotLevel => {
                let HotLevel { full_at, hot, .. } = self.hot_levels.row(row);
                RecordPeek { full_at: Some(*full_at), hot: hot.as_ref(), ..empty }
            }
            RecordShape::OwnLevel => {
                let (full_at, own) = self.own_levels.row(row);
                RecordPeek { full_at: Some(*full_at), own: Some(own), ..empty }
            }
            RecordShape::Count => {
                RecordPeek { count: Some(Cow::Borrowed(self.counts.row(row))), ..empty }
            }
            RecordShape::Other => {
                let (_, BucketRecord { own, usage }) = self.others.row(row);
                RecordPeek {
                    own: own.as_deref(),
                    full_at: usage.spent.full_at(),
                    count: usage.spent.count().map(Cow::Borrowed),
                    hot: usage.hot.as_ref(),
                    unreplicated: usage.unreplicated.as_deref(),
                }
            }
        }
    }

    #[inline]
    pub(super) fn prefetch(&self, shape: RecordShape, row: RowIndex) {
        match shape {
            RecordShape::HotLevel => self.hot_levels.prefetch(row),
            RecordShape::OwnLevel => self.own_levels.prefetch(row),
            RecordShape::Count => self.counts.prefetch(row),
            RecordShape::Other => self.others.prefetch(row),
        }
    }

    /// The hash and state of every hot bucket.
    pub(super) fn hot(&mut self) -> impl Iterator<Item = (u64, &mut HotState)> {
        let others =
            self.others.iter_mut().filter_map(|(id, it)| Some((id.hash, it.usage.hot.as_mut()?)));
        self.hot_levels.iter_mut().filter_map(|it| Some((it.hash, it.hot.as_mut()?))).chain(others)
    }

    /// Every record with unreplicated usage.
    pub(super) fn unreplicated(&mut self) -> impl Iterator<Item = &mut (BucketId, BucketRecord)> {
        self.others.iter_mut().filter(|(_, it)| it.usage.unreplicated.is_some())
    }

    /// Empty pools with room for exactly these records.
    pub(super) fn fitted(&self) -> Self {
        Self {
            hot_levels: self.hot_levels.fitted(),
            own_levels: self.own_levels.fitted(),
            counts: self.counts.fitted(),
            others: self.others.fitted(),
            bounds: self.bounds.clone(),
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.hot_levels.bytes()
            + self.own_levels.bytes()
            + self.counts.bytes()
            + self.others.bytes()
    }

    pub(super) fn used_bytes(&self) -> usize {
        self.hot_levels.used_bytes()
            + self.own_levels.used_bytes()
            + self.counts.used_bytes()
            + self.others.used_bytes()
    }
}
