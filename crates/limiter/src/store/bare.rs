//! Reads and changes [bare buckets](crate::bucket::BareBucket) without opening them.

use super::locked::LockedShard;
use super::shard::Shard;
use crate::algorithm::{Algorithm, Counter};
use crate::bucket::{
    BareBucket, BareLevel, BareShare, BareWindow, BucketEvent, Footprint, FreshShare,
    LevelSampling, Parameters, ShardPeers, SyncEvent, Tally, has_plenty, level_excess,
};
use crate::model::{BucketId, Delta, WhenLate};

/// A copy of a bare bucket. Its shard must not change before [`LockedShard::spend_bare`].
pub(crate) struct FoundBare<'p, B> {
    pub(crate) bucket: B,
    id: BucketId,
    parameters: &'p Parameters,
    /// The position of its entry, if it has one.
    position: Option<usize>,
    tally: TallyPlace,
}

#[derive(Clone, Copy)]
enum TallyPlace {
    /// The bucket has no tally, and gets none.
    None,
    New,
    /// It gets one if the check turns out to be a sample, and a row is left.
    NewIfFree,
    At(usize),
}

impl FoundBare<'_, BareLevel<'_>> {
    /// A full bucket is sampled although no row is left, so that the peers never learn of this one sample.
    /// A flood that counted exactly instead would take each row that becomes free, and would hide its load.
    fn needs_no_row(&self, sampling: LevelSampling) -> bool {
        sampling.weight > 1 && self.bucket.missing() == 0
    }
}

impl LockedShard<'_> {
    /// Finds a bucket that can decide a check of `cost` as a bare one. On a member it must still
    /// have plenty afterwards. The cost is from 1 to the capacity.
    #[inline(always)]
    pub(crate) fn bare_for_check<'p, B: BareBucket<'p>>(
        &self,
        id: BucketId,
        (parameters, algorithm): (&'p Parameters, &'p B::Algorithm),
        cost: u64,
        is_per_node: bool,
    ) -> Option<FoundBare<'p, B>> {
        let mut found = self.find_bare(id, parameters, algorithm)?;
        if let Some(peers) =
            self.shard.peers.as_deref().filter(|it| it.replicates() && !is_per_node)
        {
            if !peers.has_whole_limit(self.now.ns) {
                return None;
            }
            Self::find_tally(peers, &mut found, cost, cost)?;
            if let TallyPlace::None = found.tally {
                found.tally = self.has_tally_row(peers, id).then_some(TallyPlace::New)?;
            }
        }
        Some(found)
    }

    /// Like [`Self::bare_for_check`], on a member that is apart from others. The check must also be
    /// within its share, so it passes.
    pub(crate) fn bare_while_apart<'p>(
        &self,
        id: BucketId,
        parameters: &'p Parameters,
        cost: u64,
    ) -> Option<(FoundBare<'p, BareLevel<'p>>, BareShare<'p>)> {
        let level = parameters.level().filter(|_| parameters.holds_back_tallies())?;
        let peers = self.shard.peers.as_deref()?;
        let mut found = self.find_bare::<BareLevel<'_>>(id, parameters, level)?;
        Self::find_tally(peers, &mut found, cost, cost)?;
        let tally = match peers.find_tally(id.hash) {
            Some((_, tally)) => *tally,
            None if !peers.may_hold_more() || !self.has_tally_row(peers, id) => return None,
            None => {
                found.tally = TallyPlace::New;
                Tally::new(id)
            }
        };
        let share = BareShare::new(&found.bucket, &tally, parameters, peers, self.now)?;
        share.covers(cost).then_some((found, share))
    }

    /// Like [`Self::bare_while_apart`], but only for a [new key](FreshShare).
    #[inline]
    pub(crate) fn fresh_while_apart<'p>(
        &self,
        id: BucketId,
        parameters: &'p Parameters,
        cost: u64,
    ) -> Option<(FoundBare<'p, BareLevel<'p>>, FreshShare)> {
        let level = parameters.level().filter(|_| parameters.holds_back_tallies())?;
        let peers = self.shard.peers.as_deref()?;
        let mut found = self.find_bare::<BareLevel<'_>>(id, parameters, level)?;
        let is_new = found.bucket.missing() == 0 && peers.find_tally(id.hash).is_none();
        if !is_new {
            return None;
        }
        found.tally = if found.needs_no_row(self.sampling(parameters)) {
            TallyPlace::NewIfFree
        } else {
            (peers.may_hold_more() && self.has_tally_row(peers, id)).then_some(TallyPlace::New)?
        };
        Some((found, FreshShare::new(id.hash, cost, parameters, peers, self.now.ns)?))
    }

    /// Like [`Self::bare_for_check`] in a whole cluster, for a level that [decides alone](LevelSampling::is_by_level).
    /// It need not have plenty.
    #[inline(always)]
    pub(crate) fn bare_by_level<'p>(
        &self,
        id: BucketId,
        (parameters, sampling): (&'p Parameters, LevelSampling),
        cost: u64,
    ) -> Option<FoundBare<'p, BareLevel<'p>>> {
        let peers = self.shard.peers.as_deref()?;
        let level =
            parameters.level().filter(|_| parameters.leeway.when_late == WhenLate::Allow)?;
        let mut found = self.find_bare::<BareLevel<'_>>(id, parameters, level)?;
        if !sampling.is_by_level(parameters, parameters.full() - i128::from(found.bucket.missing()))
        {
            return None;
        }
        let mut unseen = cost;
        found.tally = match peers.find_tally(id.hash) {
            Some((index, tally)) if tally.id() == id => {
                unseen += tally.unseen();
                TallyPlace::At(index)
            }
            None if found.needs_no_row(sampling) => TallyPlace::NewIfFree,
            None if self.has_tally_row(peers, id) => TallyPlace::New,
            _ => return None,
        };
        // Only a hot bucket can ask for an early flush.
        (unseen <= sampling.overdraft(parameters).min(u32::MAX.into())).then_some(found)
    }

    /// How a level with `parameters` is sampled at present.
    #[inline(always)]
    pub(crate) fn sampling(&self, parameters: &Parameters) -> LevelSampling {
        self.shard.peers.as_ref().map_or(LevelSampling::NONE, |it| it.sync.sampler.of(parameters))
    }

    /// Whether this member knows no usage of the bucket `id`, and no quota of its own.
    #[inline]
    pub(crate) fn is_new_key(&self, id: BucketId) -> bool {
        self.shard.table.position(id.hash).is_none() && !self.remembers(id)
    }

    /// Returns a value for one draw in the bucket `id`.
    #[inline]
    pub(crate) fn next_nonce(&mut self, id: BucketId) -> [u64; 2] {
        let now_ns = self.now.ns;
        self.peers().next_nonce(id.hash, now_ns)
    }

    /// Like [`Self::spend_bare`], but a check that would begin a delta spends a sample or nothing.
    ///
    /// Nothing may send the check another way after this, or the draws that spend would be repeated.
    #[inline(always)]
    pub(crate) fn spend_sampled<'p>(
        &mut self,
        found: &mut FoundBare<'p, BareLevel<'p>>,
        sampling: LevelSampling,
        cost: u64,
    ) {
        let units = match found.tally {
            TallyPlace::At(_) => cost,
            _ => {
                let nonce = self.next_nonce(found.id);
                self.peers().sync.sampler.draw(cost, sampling, nonce)
            }
        };
        if units > 0 {
            self.spend_drawn(found, units);
        }
    }

    #[inline(never)]
    fn spend_drawn<'p>(&mut self, found: &mut FoundBare<'p, BareLevel<'p>>, units: u64) {
        if let (TallyPlace::NewIfFree, Some(peers)) = (found.tally, self.shard.peers.as_deref()) {
            let may_hold = peers.has_whole_limit(self.now.ns) || peers.may_hold_more();
            let has_row = may_hold && self.has_tally_row(peers, found.id);
            found.tally = if has_row { TallyPlace::New } else { TallyPlace::None };
        }
        self.spend_bare(found, units);
        if let TallyPlace::None = found.tally {
            let now = self.now;
            let ShardPeers { group, sync, .. } = self.peers();
            let event = if group.is_whole() { SyncEvent::RowsFull } else { SyncEvent::Untracked };
            sync.observer.handle(found.id, found.parameters, now, BucketEvent::Counted(event));
        }
    }

    /// Whether the bucket `id` is a bare level that lacks too little for a repair. To open it would end its
    /// tally, which could then no longer expire.
    pub(crate) fn is_soon_full(&self, id: BucketId) -> bool {
        self.find_level(id).is_some_and(|it| !it.parameters.would_last(it.bucket.missing().into()))
    }

    /// Whether the bucket `id` is a bare level that lacks [a single sample](LevelSampling::is_single_sample).
    pub(crate) fn is_single_sample(&self, id: BucketId) -> bool {
        self.find_level(id).is_some_and(|it| {
            self.sampling(it.parameters).is_single_sample(it.parameters, it.bucket.missing().into())
        })
    }

    fn find_level(&self, id: BucketId) -> Option<FoundBare<'_, BareLevel<'_>>> {
        let parameters = self.plan.parameters_of(id)?;
        self.find_bare(id, parameters, parameters.level()?)
    }

    /// Spends the `cost` for which [`Self::bare_for_check`] has found the bucket. It must fit.
    #[inline(always)]
    pub(crate) fn spend_bare<'p, B: BareBucket<'p>>(
        &mut self,
        found: &mut FoundBare<'p, B>,
        cost: u64,
    ) {
        found.bucket.spend(cost);
        self.store_bare(found, cost);
    }

    /// Tells eviction that the bucket `id` is in use, although a check has spent nothing in it.
    #[inline(always)]
    pub(crate) fn note_denied(&mut self, id: BucketId) {
        self.shard.touch(id);
    }

    /// Applies a peer's delta, if that changes nothing but the usage of a bare bucket. Such a delta
    /// forces no flush. Returns `None` if it has changed nothing.
    #[inline(always)]
    pub(crate) fn receive_bare(&mut self, delta: &Delta) -> Option<()> {
        if delta.demand > 0 || delta.earmarked.is_some() {
            return None;
        }
        let parameters = self.plan.parameters_of(delta.bucket)?;
        match &parameters.algorithm {
            Algorithm::Level(level) => self.receive_as::<BareLevel<'_>>(delta, parameters, level),
            Algorithm::Count(Counter::Window(window)) => {
                self.receive_as::<BareWindow<'_>>(delta, parameters, window)
            }
            Algorithm::Count(Counter::Log(_)) => None,
        }
    }

    #[inline(always)]
    fn receive_as<'p, B: BareBucket<'p>>(
        &mut self,
        delta: &Delta,
        parameters: &'p Parameters,
        algorithm: &'p B::Algorithm,
    ) -> Option<()> {
        let units = u64::try_from(delta.spent).ok().filter(|it| parameters.can_admit(*it))?;
        let mut found = self.find_bare::<B>(delta.bucket, parameters, algorithm)?;
        let peers = self.shard.peers.as_deref().filter(|it| it.group.is_undisturbed())?;
        let unseen = Self::find_tally(peers, &mut found, units, 0)?;
        found.bucket.spend(units);
        let needs_correction = delta.level.is_some_and(|theirs| {
            let level = parameters.full() - i128::from(found.bucket.missing());
            level_excess(parameters, level + parameters.ticks(unseen), theirs.into()) > 0
        });
        if needs_correction || delta.when != found.bucket.stamp().when() {
            return None;
        }
        self.store_bare(&found, 0);
        Some(())
    }

    /// Finds a bucket that is bare, or new and has room.
    #[inline(always)]
    fn find_bare<'p, B: BareBucket<'p>>(
        &self,
        id: BucketId,
        parameters: &'p Parameters,
        algorithm: &'p B::Algorithm,
    ) -> Option<FoundBare<'p, B>> {
        let position = self.shard.table.position(id.hash);
        let usage = match position {
            Some(position) => Some(self.shard.table.bare(id, position)?),
            None if self.has_room(id, B::FOOTPRINT) => None,
            None => return None,
        };
        let bucket = B::new(algorithm, usage, self.now)?;
        Some(FoundBare { bucket, id, parameters, position, tally: TallyPlace::None })
    }

    /// Finds the bucket's tally, if it has one. Returns the units that peers will lack after
    /// `units` more, of which `own` are this node's, provided that the bucket then has plenty.
    #[inline(always)]
    fn find_tally<'p, B: BareBucket<'p>>(
        peers: &ShardPeers,
        found: &mut FoundBare<'p, B>,
        units: u64,
        own: u64,
    ) -> Option<u64> {
        let mut unseen = own;
        if let Some((index, tally)) = peers.find_tally(found.id.hash) {
            if tally.id() != found.id || !tally.accepts(found.bucket.stamp()) {
                return None;
            }
            found.tally = TallyPlace::At(index);
            unseen += tally.unseen();
        }
        let missing = found.bucket.missing().saturating_add(units * found.parameters.per_unit());
        has_plenty(found.parameters, missing, unseen.try_into().ok()?, peers.group.size)
            .then_some(unseen)
    }

    /// Writes a bucket back that has spent, and adds `own` units to its tally.
    #[inline(always)]
    fn store_bare<'p, B: BareBucket<'p>>(&mut self, found: &FoundBare<'p, B>, own: u64) {
        let shard = &mut *self.shard;
        let usage = found.bucket.usage();
        if let Some(position) = found.position {
            shard.table.set_bare(found.id, position, usage);
        } else {
            shard.account(found.id, Footprint::NONE, B::FOOTPRINT);
            shard.insert_bare(found.id, usage, self.plan.space);
        }
        shard.touch(found.id);
        let Shard { peers, accounts, changes, has_moved, .. } = shard;
        let add = |tally: &mut Tally| {
            tally.stamp = found.bucket.stamp();
            tally.unpublished += u32::try_from(own).expect("`find_tally` has tested the sum");
            u64::from(tally.unpublished)
        };
        let missing = found.bucket.missing();
        match (found.tally, peers) {
            (TallyPlace::At(index), Some(peers)) => {
                let unpublished = add(peers.tally_at(index));
                if own > 0 {
                    peers.advise_flush(found.id, found.parameters, unpublished, missing);
                }
            }
            (TallyPlace::New, Some(peers)) => {
                let mut tally = Tally::new(found.id);
                peers.advise_flush(found.id, found.parameters, add(&mut tally), missing);
                *has_moved |= peers.insert_tally(tally);
                accounts.iter_mut().for_each(|it| it.record_hot_rows(found.id, 1));
            }
            _ => {}
        }
        if let Some(changes) = changes {
            // The journal has only published usage, and a tally marks its bucket when it publishes.
            let is_tallied = own > 0 && !matches!(found.tally, TallyPlace::None);
            changes.mark_used(found.id, found.parameters, !is_tallied);
        }
    }
}
