//! One shard: a table of buckets, and the sum of their memory.

use std::sync::Arc;

use super::accounts::ShardAccounts;
use super::changes::ShardChanges;
use super::own::OwnQuotas;
use super::table::BucketTable;
use crate::algorithm::{Now, TokenBucket};
use crate::bucket::{
    Allowance, BareUsage, BucketRecord, BucketUsage, CELL_BYTES, Footprint, GroupView, HotState,
    Parameters, ShardPeers, Space, Tally, Unreplicated,
};
use crate::model::{BucketId, RuleNumber, Terms};

/// With its lock, a shard takes two cache lines.
#[derive(Debug, Default)]
pub(super) struct Shard {
    pub(super) table: BucketTable,
    /// What the buckets take, and what open buckets have booked.
    pub(super) used: Footprint,
    /// `None` while every owner surely has room.
    pub(super) accounts: Option<Box<ShardAccounts>>,
    pub(super) own: Option<Box<OwnQuotas>>,
    /// `None` on a standalone node.
    pub(super) peers: Option<Box<ShardPeers>>,
    /// `None` unless the buckets are being saved.
    pub(super) changes: Option<Box<ShardChanges>>,
    /// The plan that the buckets belong to.
    pub(super) generation: u32,
    /// When the shard was last locked. Its time never goes back.
    pub(super) now_ns: u64,
    /// No level here has been full since before this time.
    pub(super) swept_ns: u64,
    /// The sweep last started at the first position at least this long after `swept_ns`.
    pub(super) pass_started_ms: u32,
    /// The next position that the sweep visits.
    pub(super) sweep_at: u16,
    /// Some of the data has moved since its address was published.
    pub(super) has_moved: bool,
}

/// A bucket whose record is out of the table, from `open` to `close` under one lock. Eviction and
/// growth cannot disturb it, so a request can have several buckets of one shard open.
#[derive(Debug)]
pub(crate) struct OpenBucket<'p> {
    pub(crate) id: BucketId,
    pub(crate) record: BucketRecord,
    /// The parameters of the bucket's rule.
    pub(super) of_rule: Option<&'p Parameters>,
    /// The part of [`Shard::used`] that stands for the bucket's usage.
    pub(super) booked: Footprint,
    position: Option<usize>,
}

impl<'p> OpenBucket<'p> {
    /// An empty place for the record of `id`.
    #[inline]
    pub(crate) fn new(id: BucketId, of_rule: Option<&'p Parameters>) -> Self {
        Self {
            id,
            record: BucketRecord::default(),
            of_rule,
            booked: Footprint::NONE,
            position: None,
        }
    }

    /// `None` means that the rule counts nothing, or that no request has supplied parameters yet.
    #[inline]
    pub(crate) fn parameters(&self) -> Option<&Parameters> {
        self.record.parameters(self.of_rule)
    }

    /// The parameters together with the usage.
    #[inline]
    pub(crate) fn split(&mut self) -> Option<(&Parameters, &mut BucketUsage)> {
        self.record.split(self.of_rule)
    }

    /// The parameters that a request supplied, if any.
    pub(crate) fn terms(&self) -> Option<Terms> {
        self.record.own.as_ref()?.terms()
    }
}

impl Shard {
    /// Expands the bucket's tally, if it has one. Returns the rule number under which the bucket
    /// was stored, if it was.
    pub(super) fn open(&mut self, bucket: &mut OpenBucket<'_>) -> Option<RuleNumber> {
        let (position, mut rule_number) = self.table.take(bucket.id, &mut bucket.record).unzip();
        let usage = &mut bucket.record.usage;
        bucket.position = position;
        bucket.booked = usage.footprint();
        if let Some(peers) = &mut self.peers
            && let Some((index, _)) = peers.find_tally(bucket.id.hash)
        {
            let tally = peers.remove_tally(index);
            debug_assert!(usage.hot.is_none(), "a bucket with a tally has no hot state");
            let hot = usage.hot.insert(HotState::from_tally(&tally, self.now_ns));
            if tally.unpublished > 0 {
                peers.push_dirty(tally.id());
                if !peers.group.is_whole() {
                    hot.mark_held();
                }
            }
            bucket.booked.hot = 1;
            self.used.hot += 1;
            rule_number = Some(tally.id().rule_number);
        }
        rule_number
    }

    pub(super) fn close(&mut self, bucket: &mut OpenBucket<'_>) {
        bucket.record.usage.drop_replicated();
        self.account(bucket.id, bucket.booked, bucket.record.usage.footprint());
        if self.table.put(bucket.id, bucket.position, &mut bucket.record) {
            self.handle_move();
        }
    }

    /// Records that the bucket `id` takes `after` instead of `before`.
    #[inline(always)]
    pub(super) fn account(&mut self, id: BucketId, before: Footprint, after: Footprint) {
        let used = self.used - before + after;
        if let Some(accounts) = &mut self.accounts {
            accounts.record(id, self.used, used);
        }
        self.used = used;
    }

    /// Records a change in the hot rows of the bucket `id` that [`Self::account`] does not see.
    #[inline(always)]
    pub(super) fn count_rows(&mut self, id: BucketId, rows: i64) {
        if let Some(accounts) = &mut self.accounts {
            accounts.record_hot_rows(id, rows);
        }
    }

    /// Tells eviction that the bucket `id` is in use.
    #[inline(always)]
    pub(super) fn touch(&mut self, id: BucketId) {
        if let Some(accounts) = &mut self.accounts {
            accounts.touch(id);
        }
    }

    /// Notes that an open bucket may have changed. One that was and stays full has not.
    #[inline(never)]
    pub(super) fn mark(&mut self, bucket: &OpenBucket<'_>, now: Now) {
        let BucketUsage { spent, unreplicated, .. } = &bucket.record.usage;
        let is_used = bucket.position.is_some() || !spent.is_nothing() || unreplicated.is_some();
        // Remembered usage is stored however short the present quota is, as far as it is published.
        let remembers = self.remembered(bucket.id).is_some();
        if is_used
            && let Some((changes, parameters)) = self.changes.as_mut().zip(bucket.parameters())
        {
            let apart = unreplicated.as_ref().map_or(0, |it| it.ticks);
            let is_emptied = || spent.missing(parameters, now).saturating_add_signed(apart) == 0;
            changes.mark(bucket.id, |scope| remembers || parameters.is_in(scope), is_emptied);
        }
    }

    /// Notes that the level `id` was changed in place.
    #[inline(always)]
    pub(super) fn mark_level(&mut self, id: BucketId, parameters: &Parameters, now_ns: u64) {
        self.touch(id);
        let remembers = self.changes.is_some() && self.remembered(id).is_some();
        if let Some(changes) = &mut self.changes {
            let is_emptied = || {
                let full_at = self.table.find(id.hash).and_then(|(_, record)| record.full_at);
                let level = full_at.zip(parameters.level());
                level.is_some_and(|(at, level)| TokenBucket::missing(at, level.tick(now_ns)) == 0)
            };
            changes.mark(id, |scope| remembers || parameters.is_in(scope), is_emptied);
        }
    }

    /// Changes the record of a bucket. If it has an entry, no entry moves.
    pub(super) fn update<R>(
        &mut self,
        id: BucketId,
        change: impl FnOnce(&mut Self, &mut BucketRecord) -> R,
    ) -> R {
        let mut bucket = OpenBucket::new(id, None);
        self.open(&mut bucket);
        let result = change(self, &mut bucket.record);
        self.close(&mut bucket);
        result
    }

    /// Stores a bare bucket that has no entry.
    #[inline(never)]
    pub(super) fn insert_bare(&mut self, id: BucketId, usage: BareUsage, space: Space) {
        if self.table.insert_bare(id, usage) {
            self.handle_move();
        }
        // Only a window can have made a pool grow. Tallies must keep their places for now.
        if let BareUsage::Window(_) = usage {
            self.has_moved |= self.has_slack(space);
        }
    }

    /// Removes the bucket `id` at `position`, if it is nothing but a level. Returns whether it was.
    /// A member that has the keys of a large fleet drops nearly one such bucket per delta.
    #[inline]
    pub(super) fn remove_bare_level(&mut self, id: BucketId, position: usize) -> bool {
        let is_removed = !self.has_tally(id) && self.table.remove_level(position);
        if is_removed {
            self.account(id, Footprint::LEVEL, Footprint::NONE);
        }
        is_removed
    }

    #[inline]
    pub(super) fn has_tally(&self, id: BucketId) -> bool {
        self.peers.as_ref().is_some_and(|it| it.find_tally(id.hash).is_some())
    }

    /// Turns the tallies that `select` picks into hot states. Entries may move.
    pub(super) fn expand_tallies(&mut self, select: impl Fn(&Tally) -> bool) {
        let tallies = self.peers.iter().flat_map(|it| it.tallies()).filter(|it| select(it));
        for id in tallies.map(Tally::id).collect::<Vec<_>>() {
            self.update(id, |_, _| {});
        }
        self.shrink_tallies();
    }

    fn shrink_tallies(&mut self) {
        self.has_moved |= self.peers.as_mut().is_some_and(|it| it.shrink_tallies());
    }

    /// The hot buckets, including those that have a tally instead.
    #[inline(always)]
    pub(super) fn hot_rows(&self) -> usize {
        self.peers.as_ref().map_or(0, |it| it.hot_rows(self.used))
    }

    /// Changes the unreplicated usage of every bucket that has some, in place.
    pub(super) fn update_unreplicated(
        &mut self,
        mut change: impl FnMut(BucketId, &mut BucketRecord, &GroupView),
    ) {
        let Some(peers) = self.peers.as_ref().filter(|_| self.used.unreplicated > 0) else {
            return;
        };
        let mut replicated = Vec::new();
        for (id, record) in self.table.unreplicated() {
            let before = record.usage.footprint();
            change(*id, record, &peers.group);
            record.usage.drop_replicated();
            let used = self.used - before + record.usage.footprint();
            self.accounts.iter_mut().for_each(|it| it.record(*id, self.used, used));
            self.used = used;
            if record.usage.unreplicated.is_none() {
                replicated.push(*id);
            }
        }
        // Closing a record stores it in its smallest shape.
        replicated.into_iter().for_each(|id| self.update(id, |_, _| {}));
    }

    /// The parameters that an operator or a request gave the bucket `id`, which is not open.
    pub(super) fn own_parameters(&self, id: BucketId) -> Option<&Parameters> {
        self.table.find(id.hash)?.1.own?.parameters()
    }

    /// Replaces the own quota of an open record, without converting its usage.
    pub(super) fn replace_own(
        &mut self,
        id: BucketId,
        record: &mut BucketRecord,
        new: Option<Arc<Allowance>>,
    ) {
        if record.own.is_none() && new.is_none() {
            return;
        }
        let quotas = self.own.get_or_insert_default();
        let before = Footprint { cells: quotas.cells(), ..Footprint::NONE };
        if let Some(new) = &new {
            quotas.add(new);
        }
        if let Some(old) = std::mem::replace(&mut record.own, new) {
            quotas.remove(&old);
        }
        let after = Footprint { cells: quotas.cells(), ..Footprint::NONE };
        self.account(id, before, after);
        self.own.take_if(|quotas| quotas.is_empty());
    }

    /// See [`BucketTable::shrink`].
    pub(super) fn shrink(&mut self, is_tight: bool) {
        if self.table.shrink(is_tight) {
            self.handle_move();
        }
        self.shrink_tallies();
    }

    /// Releases unused capacity once the shard has allocated a quarter more than its cells. That
    /// happens when buckets of one kind replace those of another.
    pub(super) fn limit_slack(&mut self, space: Space) {
        if self.has_slack(space) {
            self.shrink(true);
        }
    }

    fn has_slack(&self, space: Space) -> bool {
        self.bytes() > space.cells as usize * CELL_BYTES / 4 * 5
    }

    fn handle_move(&mut self) {
        // The sweep starts again, so that it misses no entry.
        self.sweep_at = 0;
        self.has_moved = true;
    }

    pub(super) fn group(&self) -> Option<&GroupView> {
        self.peers.as_ref().map(|peers| &*peers.group)
    }

    /// The memory that the buckets have allocated.
    pub(super) fn bytes(&self) -> usize {
        self.table.bytes()
            + self.own.as_deref().map_or(0, OwnQuotas::bytes)
            + self.peers.as_ref().map_or(0, |it| it.tallies().allocation_size())
            + self.used.heap_bytes as usize
            + self.used.hot_bytes as usize
            + usize::from(self.used.unreplicated) * size_of::<Unreplicated>()
    }
}
