//! The state of a limiter, which checks, replication and operator commands all work on.

use std::ops::{Deref, Range};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use arc_swap::{ArcSwap, Guard};
use parking_lot::{Mutex, RecursiveRwLock, RecursiveRwLockReadGuard};

use crate::bucket::SyncState;
use crate::counters::EventCounters;
use crate::denials::DenialHistory;
use crate::history::SharedHistory;
use crate::ledger::Ledger;
use crate::model::{BucketId, Freshness, Request, StorePart, View, WhenFull, Witness, part_of};
use crate::plan::{
    ActivePlan, Bans, BucketHasher, CustomerTable, ListedBy, Listing, Names, OpaqueAddress, Plan,
    ReplaceError, Replaced, Rule,
};
use crate::reactions::Reactions;
use crate::store::{LockedShard, Store, StoreBounds};
use crate::top::HeavyHitters;
use crate::uplink::Uplink;

/// Bounds and secret of the store.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct StoreConfig {
    /// The memory budget of the tables in bytes, including allocator overhead. The store always has
    /// at least one table of eight entries.
    pub memory_bytes: u64,
    /// The maximum number of entries. `None` means as many as fit in the memory budget.
    pub entries_max: Option<u64>,
    /// What happens to a new key when the store is full and no entry is idle.
    pub when_full: WhenFull,
    /// The key of the hash that identifies buckets. It prevents clients from choosing colliding
    /// keys. All nodes of a cluster must use the same secret.
    pub secret: [u8; 16],
}

impl StoreConfig {
    /// Tables of at most `memory_bytes`, in which new keys share a bucket once they are full.
    /// `secret` must be random.
    pub fn new(memory_bytes: u64, secret: [u8; 16]) -> Self {
        Self { memory_bytes, entries_max: None, when_full: WhenFull::Overflow, secret }
    }

    /// Sets [`Self::memory_bytes`].
    #[must_use]
    pub fn with_memory_bytes(self, memory_bytes: u64) -> Self {
        Self { memory_bytes, ..self }
    }

    /// Sets [`Self::entries_max`].
    #[must_use]
    pub fn with_entries_max(self, entries_max: Option<u64>) -> Self {
        Self { entries_max, ..self }
    }

    /// Sets [`Self::when_full`].
    #[must_use]
    pub fn with_when_full(self, when_full: WhenFull) -> Self {
        Self { when_full, ..self }
    }

    /// Sets [`Self::secret`].
    #[must_use]
    pub fn with_secret(self, secret: [u8; 16]) -> Self {
        Self { secret, ..self }
    }

    /// Returns how much the listed keys of `plan` need, in percent of the most that such a store
    /// sets aside for them. Above 100, other keys can take their room.
    #[doc(hidden)]
    pub fn listed_percent(&self, plan: &Plan, is_member: bool) -> u64 {
        let Self { memory_bytes, entries_max, .. } = *self;
        StoreBounds { memory_bytes, entries_max, is_member }.listed_percent(plan)
    }
}

/// The initial cluster settings of a member's limiter.
#[derive(Clone, Debug)]
pub struct ShareConfig {
    /// The time between sync rounds, in nanoseconds; at least 1.
    pub sync_interval_ns: u64,
    /// The initial membership.
    pub view: View,
}

#[derive(Debug)]
pub(crate) struct LimiterState {
    plan: ArcSwap<ActivePlan>,
    /// The generation of `plan`, which is cheaper to read here.
    generation: AtomicU32,
    /// A reload locks this exclusively while it converts buckets. See [`PinnedPlan`].
    pin: RecursiveRwLock<()>,
    /// Only one reload runs at a time.
    pub(crate) reloading: Mutex<()>,
    bans: ArcSwap<Bans>,
    has_bans: AtomicBool,
    pub(crate) names: Names,
    pub(crate) hasher: BucketHasher,
    pub(crate) store: Store,
    pub(crate) ledger: Ledger,
    /// It stays empty on a standalone node.
    pub(crate) history: SharedHistory,
    pub(crate) when_full: WhenFull,
    pub(crate) counters: EventCounters,
    pub(crate) top: HeavyHitters,
    pub(crate) denials: DenialHistory,
    /// `None` on a standalone node.
    pub(crate) sync: Option<Arc<SyncState>>,
    pub(crate) reactions: Arc<Reactions>,
    pub(crate) witness: Option<Arc<dyn Witness>>,
    /// Only a member with exact limits uses it.
    pub(crate) uplink: Box<Uplink>,
}

impl LimiterState {
    pub(crate) fn new(plan: Plan, config: StoreConfig, share: Option<ShareConfig>) -> Self {
        let plan = if share.is_some() { plan.for_member() } else { plan };
        let reactions = Arc::<Reactions>::default();
        let sync = share.as_ref().map(|it| {
            Arc::new(SyncState::new(it.sync_interval_ns, &config.secret, reactions.clone()))
        });
        let member = share.as_ref().map(|it| it.view.own_id().unwrap_or(0));
        let cluster = share.map(|it| it.view).zip(sync.clone());
        let store = Store::new(config.memory_bytes, config.entries_max, &plan, cluster);
        let names = Names::default();
        let hasher = BucketHasher::new(&config.secret);
        let plan = store.with_budget(ActivePlan::first(plan, &names, &hasher), &hasher);
        Self {
            plan: ArcSwap::from_pointee(plan),
            generation: AtomicU32::new(0),
            pin: RecursiveRwLock::new(()),
            reloading: Mutex::new(()),
            bans: ArcSwap::default(),
            has_bans: AtomicBool::new(false),
            names,
            hasher,
            ledger: Ledger::new(&config.secret, member, store.reserved.clone()),
            store,
            history: SharedHistory::new(config.memory_bytes),
            when_full: config.when_full,
            counters: EventCounters::default(),
            top: HeavyHitters::default(),
            denials: DenialHistory::new(),
            sync,
            reactions,
            witness: None,
            uplink: Box::default(),
        }
    }

    /// The active plan. A reload may replace it at any time, so checks never wait for one.
    #[inline(always)]
    pub(crate) fn plan(&self) -> Guard<Arc<ActivePlan>> {
        self.plan.load()
    }

    /// Whether a reload has replaced `plan`.
    #[inline(always)]
    pub(crate) fn has_replaced(&self, plan: &ActivePlan) -> bool {
        self.generation.load(Ordering::Relaxed) > plan.generation
    }

    /// The active plan, which stays active until the result is dropped. Calls may nest.
    pub(crate) fn pin(&self) -> PinnedPlan<'_> {
        let pin = self.pin.read();
        PinnedPlan { plan: self.plan(), store: &self.store, _pin: pin }
    }

    /// The caller must hold `reloading`.
    pub(crate) fn reload(&self, now_ns: u64, plan: Plan) -> Result<Replaced, ReplaceError> {
        let plan = if self.sync.is_some() { plan.for_member() } else { plan };
        // With tens of thousands of limits this takes long, so replication continues meanwhile.
        let old = self.plan();
        if old.uses_per_request() {
            plan.mark_per_request_used();
        }
        let (new, replaced) = old.next(plan, &self.names, &self.hasher)?;
        self.denials.handle_reload(now_ns, &old, &new);
        for rule in new.rules() {
            if let Some(former) = old.rule(rule.rule_number) {
                rule.inherit_coverage(former, self.store.now(now_ns).unix_ns);
            }
        }
        if let Some(sync) = &self.sync {
            let is_ended =
                |rule: &&Rule| !new.rule(rule.rule_number).is_some_and(Rule::can_be_sampled);
            old.rules_and_plans()
                .filter(is_ended)
                .for_each(|rule| sync.sampler.forget(rule.rule_number));
            let kept =
                old.rules_and_plans().filter_map(|old| Some((old, new.rule(old.rule_number)?)));
            let kept = kept.flat_map(|(old, new)| {
                // In another table, any customer may have come from the largest plan.
                let (number, widest) = (old.rule_number, old.widest());
                let is_same = old.customers_digest() == new.customers_digest()
                    && old.customers().map(CustomerTable::plans)
                        == new.customers().map(CustomerTable::plans);
                let before = old.all_parameters().filter(move |_| is_same);
                let before = before.chain(widest.into_iter().cycle());
                before.zip(new.all_parameters()).map(move |(old, new)| (number, old, new))
            });
            sync.larger.handle_reload(now_ns, kept);
        }
        self.activate(now_ns, new);
        Ok(replaced)
    }

    /// Sets memory aside for the per-request limit, once it has had its first request.
    pub(crate) fn make_space_on_demand(&self, now_ns: u64) {
        let plan = self.plan();
        let is_due = plan.uses_per_request() && !plan.budget.has_per_request;
        if is_due && let Some(_reloading) = self.reloading.try_lock() {
            // A reload may have replaced `plan` before the lock was free.
            self.activate(now_ns, self.plan().renewed());
        }
    }

    fn activate(&self, now_ns: u64, new: ActivePlan) {
        let new = self.store.with_budget(new, &self.hasher);
        let lengthened = self.sync.as_ref().map(|_| new.lengthened());
        let (new, _exclusive) = (Arc::new(new), self.pin.write());
        self.plan.store(Arc::clone(&new));
        self.generation.store(new.generation, Ordering::Relaxed);
        self.store.adopt(now_ns, &new);
        if let Some(sync) = &self.sync {
            self.reactions.repairs.extend(&lengthened.unwrap_or_default());
            self.reactions.statistics.forget_debts(new.removed());
            sync.larger.forget(new.removed());
        }
    }

    pub(crate) fn set_bans(&self, bans: Bans) {
        let has_bans = !bans.is_empty();
        self.bans.store(Arc::new(bans));
        self.has_bans.store(has_bans, Ordering::Relaxed);
    }

    /// Whether checks and deltas may change buckets without opening them. Only the full stages
    /// tell a witness of their usage, so a node that has one needs no tallies either.
    #[inline(always)]
    pub(crate) fn has_short_path(&self) -> bool {
        self.witness.is_none()
    }

    /// Whether there are any bans or lists.
    #[inline]
    pub(crate) fn has_listings(&self, plan: &Plan) -> bool {
        plan.lists.is_some() || self.has_bans.load(Ordering::Relaxed)
    }

    /// See [`Listing::find`].
    pub(crate) fn listing(
        &self,
        now_ns: u64,
        plan: &Plan,
        request: &Request<'_>,
    ) -> Result<Option<Listing>, OpaqueAddress> {
        Listing::find(
            now_ns,
            request,
            &self.bans.load(),
            plan.lists.as_deref(),
            self.hasher.digester(),
        )
    }

    /// See [`Listing::find_entry`]. An address that cannot be read is in no list.
    pub(crate) fn listed_by(
        &self,
        now_ns: u64,
        plan: &Plan,
        request: &Request<'_>,
    ) -> Option<(Listing, ListedBy)> {
        let bans = self.bans.load();
        let digester = self.hasher.digester();
        Listing::find_entry(now_ns, request, &bans, plan.lists.as_deref(), digester).ok()?
    }

    #[inline]
    pub(crate) fn freshness(&self) -> (Freshness, u32) {
        self.sync.as_deref().map_or((Freshness::Alone, 0), |it| it.conditions.freshness())
    }
}

/// The active plan while reloads are locked out, so that locking a shard cannot fail.
#[derive(Debug)]
pub(crate) struct PinnedPlan<'l> {
    plan: Guard<Arc<ActivePlan>>,
    pub(crate) store: &'l Store,
    _pin: RecursiveRwLockReadGuard<'l, ()>,
}

impl PinnedPlan<'_> {
    /// Locks the shard of `hash`.
    pub(crate) fn lock(&self, now_ns: u64, hash: u64) -> LockedShard<'_> {
        self.lock_at(now_ns, self.store.shard_of(hash))
    }

    pub(crate) fn lock_at(&self, now_ns: u64, index: usize) -> LockedShard<'_> {
        self.store.lock(index, now_ns, self).expect("the plan is pinned")
    }

    /// Locks the shards one after the other.
    pub(crate) fn lock_each(&self, now_ns: u64) -> impl Iterator<Item = LockedShard<'_>> {
        (0..self.store.shards()).map(move |index| self.lock_at(now_ns, index))
    }

    /// Calls `act` for the shards from `from` on, until `out` has at least `max` entries. Returns
    /// where to resume, or `None` at the end.
    pub(crate) fn scan<T>(
        &self,
        now_ns: u64,
        (from, max): (StorePart, usize),
        out: &mut Vec<T>,
        mut act: impl FnMut(&mut LockedShard<'_>, &mut Vec<T>),
    ) -> Option<StorePart> {
        for index in from.0..self.store.shards() {
            if out.len() >= max {
                return Some(StorePart(index));
            }
            act(&mut self.lock_at(now_ns, index), out);
        }
        None
    }

    /// Returns the buckets of `parts` that have a record.
    pub(crate) fn buckets_in(&self, now_ns: u64, parts: &Range<u16>) -> Vec<BucketId> {
        let ids =
            self.store.shards_of(parts).flat_map(|index| self.lock_at(now_ns, index).buckets());
        ids.filter(|id| parts.contains(&part_of(id.hash))).collect()
    }

    /// Returns whether any bucket of `part` may have its own quota.
    pub(crate) fn has_own_quotas(&self, part: u16) -> bool {
        self.store.shards_of(&(part..part + 1)).any(|index| self.lock_at(0, index).has_own_quotas())
    }
}

impl Deref for PinnedPlan<'_> {
    type Target = ActivePlan;

    fn deref(&self) -> &ActivePlan {
        &self.plan
    }
}
