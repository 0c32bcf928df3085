//! Remembers which buckets of a shard have changed since they were last saved.

use hashbrown::HashTable;

use crate::bucket::Parameters;
use crate::model::{BucketId, SaveScope};

/// Beyond this many changed buckets, the whole shard counts as changed. That bounds the memory of
/// the list while the saver is stuck. A shard has at most three times as many.
const LISTED_MAX: usize = 4_096;
/// A shard that has changed as a whole still lists the buckets that were emptied, up to this many,
/// which is more than it can hold. If a further one is missed, its old usage stays saved.
const EMPTIED_MAX: usize = 16_384;

/// The changes for each [`SaveScope`] that is tracked.
#[derive(Debug, Default)]
pub(super) struct ShardChanges([Option<ChangedBuckets>; 2]);

/// The buckets of one shard that must be saved again.
#[derive(Debug, Default)]
pub(super) struct ChangedBuckets {
    /// Every bucket that has a record counts as changed.
    pub(super) is_whole: bool,
    pub(super) listed: HashTable<BucketId>,
}

impl ShardChanges {
    pub(super) fn of(&mut self, scope: SaveScope) -> &mut Option<ChangedBuckets> {
        &mut self.0[scope as usize]
    }

    pub(super) fn is_unused(&self) -> bool {
        self.0.iter().all(Option::is_none)
    }

    /// Notes a change of the bucket `id`, in each scope that `is_in` accepts.
    #[inline(never)]
    pub(super) fn mark(
        &mut self,
        id: BucketId,
        is_in: impl Fn(SaveScope) -> bool,
        is_emptied: impl Fn() -> bool,
    ) {
        for scope in [SaveScope::Lasting, SaveScope::All] {
            if let Some(changed) = self.of(scope).as_mut().filter(|_| is_in(scope)) {
                changed.mark(id, &is_emptied);
            }
        }
    }

    /// Notes that the bucket `id` has more usage to save. A journal needs only that which `is_published`.
    #[inline]
    pub(super) fn mark_used(&mut self, id: BucketId, parameters: &Parameters, is_published: bool) {
        let is_in = |scope| scope == SaveScope::All || (is_published && parameters.is_in(scope));
        self.mark(id, is_in, || false);
    }

    pub(super) fn mark_whole(&mut self) {
        self.0.iter_mut().flatten().for_each(|changed| changed.is_whole = true);
    }
}

impl ChangedBuckets {
    fn mark(&mut self, id: BucketId, is_emptied: impl Fn() -> bool) {
        self.is_whole |= self.listed.len() >= LISTED_MAX;
        if !self.is_whole || (self.listed.len() < EMPTIED_MAX && is_emptied()) {
            self.listed.entry(id.hash, |it| it.hash == id.hash, |it| it.hash).insert(id);
        }
    }
}
