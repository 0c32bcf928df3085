//! The replication state that all shards share: the early flush queue, the sync thread's timing,
//! and counters.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use hashbrown::HashMap;
use parking_lot::Mutex;

use super::denials::DeniedUsage;
use super::parameters::Parameters;
use super::peer_parameters::LargerParameters;
use super::quota_changes::{QuotaChanges, QuotaLog};
use super::recent::RecentEvents;
use crate::algorithm::Now;
use crate::model::{BucketId, Freshness, RoundTrip, RuleNumber, ShareCounts, Wait, part_of};

/// The values that a member's checks and its sync thread exchange.
#[derive(Debug)]
pub struct SyncState {
    pub(crate) sync_interval_ns: u64,
    /// The buckets for the next early flush. A flag in their hot state prevents duplicates.
    early: Mutex<Vec<BucketId>>,
    is_flush_wanted: AtomicBool,
    /// The ledger has a change for the next early flush.
    is_ledger_early: AtomicBool,
    /// The number of shards with dirty buckets. An idle sync round visits no shard.
    pub(crate) dirty_shards: AtomicUsize,
    /// A deferred check waits for the early flush to publish its earmark.
    is_awaited: AtomicBool,
    /// An earmark may outlast its check.
    keeps_units: AtomicBool,
    /// The time of the next sync round.
    exchange_ns: AtomicU64,
    /// The earliest time of the next early flush.
    early_from_ns: AtomicU64,
    /// How long a peer may withhold an acknowledgement that no check awaits.
    ack_delay_ns: AtomicU64,
    /// The two parts of the [`RoundTrip`].
    least_ns: AtomicU64,
    smoothed_ns: AtomicU64,
    /// The late peers that this node's shares do not wait for.
    skipped_peers: AtomicUsize,
    is_congested: AtomicBool,
    is_regrouping: AtomicBool,
    /// The end of the sync thread's lease.
    alive_until_ns: AtomicU64,
    /// Until when this node is surely not isolated.
    connected_until_ns: AtomicU64,
    /// When a partition is expected to end, because the missing members return or are forgotten.
    whole_at_ns: AtomicU64,
    /// Freshness in the upper half, age in milliseconds in the lower.
    freshness: AtomicU64,
    events: [AtomicU64; EVENTS],
    /// By rule: the Unix time until which dropped usage could count. The history takes these over.
    new_gaps: Mutex<HashMap<RuleNumber, u64>>,
    gaps_taken: AtomicU64,
    debt_permille: AtomicU64,
    /// The deepest debt in units, for each rule that had any.
    debts: Mutex<HashMap<RuleNumber, u64>>,
    /// See [`Self::take_cut_parts`].
    cut_parts: Mutex<BTreeSet<u16>>,
    /// See [`Self::set_differing_rules`].
    differing_rules: Mutex<BTreeSet<RuleNumber>>,
    /// When this node has started a block, by the hash of the key's bucket.
    pub(crate) own_blocks: RecentEvents,
    /// What the limits with a lockout have denied without a block.
    pub(crate) denied: DeniedUsage,
    pub(crate) quota_log: QuotaLog,
    pub(crate) larger: LargerParameters,
}

/// The events that [`ShareCounts`] reports.
#[derive(Clone, Copy, Debug)]
pub(crate) enum SyncEvent {
    RowsFull,
    Untracked,
    Dropped,
    Clipped,
    ShareDenied,
    PassedLate,
    Deferred,
    Earmarked,
    Released,
    LevelCorrection,
}

const EVENTS: usize = 10;

impl SyncState {
    pub(crate) fn new(sync_interval_ns: u64) -> Self {
        Self {
            sync_interval_ns,
            early: Mutex::new(Vec::new()),
            is_flush_wanted: AtomicBool::new(false),
            is_ledger_early: AtomicBool::new(false),
            dirty_shards: AtomicUsize::new(0),
            is_awaited: AtomicBool::new(false),
            keeps_units: AtomicBool::new(true),
            exchange_ns: AtomicU64::new(0),
            early_from_ns: AtomicU64::new(0),
            ack_delay_ns: AtomicU64::new(0),
            least_ns: AtomicU64::new(0),
            smoothed_ns: AtomicU64::new(0),
            skipped_peers: AtomicUsize::new(0),
            is_congested: AtomicBool::new(false),
            is_regrouping: AtomicBool::new(false),
            alive_until_ns: AtomicU64::new(u64::MAX),
            connected_until_ns: AtomicU64::new(u64::MAX),
            whole_at_ns: AtomicU64::new(u64::MAX),
            freshness: AtomicU64::new((Freshness::Starting as u64) << 32),
            events: Default::default(),
            new_gaps: Mutex::default(),
            gaps_taken: AtomicU64::new(0),
            debt_permille: AtomicU64::new(0),
            debts: Mutex::default(),
            cut_parts: Mutex::default(),
            differing_rules: Mutex::default(),
            own_blocks: RecentEvents::default(),
            denied: DeniedUsage::default(),
            quota_log: QuotaLog::default(),
            larger: LargerParameters::default(),
        }
    }

    /// Requests an early flush of `bucket`.
    pub(crate) fn queue_early(&self, bucket: BucketId) {
        self.early.lock().push(bucket);
        self.is_flush_wanted.store(true, Ordering::Release);
    }

    /// Requests an early flush of the ledger's changes.
    pub(crate) fn request_early(&self) {
        self.is_ledger_early.store(true, Ordering::Relaxed);
        self.is_flush_wanted.store(true, Ordering::Release);
    }

    /// Clears the ledger's request for an early flush. Call this before you read its changes.
    pub fn serve_ledger(&self) {
        self.is_ledger_early.store(false, Ordering::Relaxed);
    }

    /// Takes the buckets that are queued for an early flush.
    pub(crate) fn take_early(&self) -> Vec<BucketId> {
        self.is_awaited.store(false, Ordering::Relaxed);
        std::mem::take(&mut *self.early.lock())
    }

    /// Records that a deferred check waits for the next early flush.
    pub(crate) fn await_early(&self) {
        self.is_awaited.store(true, Ordering::Relaxed);
        self.is_flush_wanted.store(true, Ordering::Release);
    }

    /// Returns whether a deferred check is waiting for the early flush to publish its earmark.
    pub fn is_early_awaited(&self) -> bool {
        self.is_awaited.load(Ordering::Relaxed)
    }

    pub(crate) fn keeps_units(&self) -> bool {
        self.keeps_units.load(Ordering::Relaxed)
    }

    /// Sets whether units may stay earmarked for a client whose check was denied. The default is
    /// `true`.
    pub fn set_keeps_units(&self, keeps: bool) {
        self.keeps_units.store(keeps, Ordering::Relaxed);
    }

    /// Returns whether a bucket or the ledger has requested an early flush.
    pub fn has_early(&self) -> bool {
        self.is_ledger_early.load(Ordering::Relaxed) || !self.early.lock().is_empty()
    }

    /// Whether an early flush was requested since the last call.
    pub(crate) fn take_flush_wanted(&self) -> bool {
        self.is_flush_wanted.load(Ordering::Relaxed)
            && self.is_flush_wanted.swap(false, Ordering::AcqRel)
    }

    /// The time until all peers have acknowledged the local usage: the wait for the next sync
    /// round, at most one interval, plus a peer's delay and a round trip.
    pub(crate) fn until_acknowledged(&self, now_ns: u64) -> Wait {
        let delay_ns = self.ack_delay_ns.load(Ordering::Relaxed);
        self.plus_round_trip(self.until_sync_round(now_ns) + delay_ns)
    }

    /// Like [`Self::until_acknowledged`], for an earmark. It goes in an early flush, and peers
    /// do not delay its acknowledgement.
    pub(crate) fn until_acknowledged_early(&self, now_ns: u64) -> Wait {
        let early_ns = self.early_from_ns.load(Ordering::Relaxed).saturating_sub(now_ns);
        self.plus_round_trip(self.until_sync_round(now_ns).min(early_ns))
    }

    fn until_sync_round(&self, now_ns: u64) -> u64 {
        let wait_ns = self.exchange_ns().saturating_sub(now_ns);
        if wait_ns == 0 { self.sync_interval_ns } else { wait_ns.min(self.sync_interval_ns) }
    }

    fn plus_round_trip(&self, wait_ns: u64) -> Wait {
        Wait::from_ns(wait_ns.saturating_add(self.round_trip().with_margin_ns()))
    }

    /// The time within which a reachable peer's change arrives, even if it misses a sync round.
    pub(crate) fn lag_ns(&self) -> u64 {
        2 * self.sync_interval_ns + self.round_trip().smoothed_ns
    }

    /// Returns the round trip to the slowest reachable peer.
    pub fn round_trip(&self) -> RoundTrip {
        RoundTrip {
            least_ns: self.least_ns.load(Ordering::Relaxed),
            smoothed_ns: self.smoothed_ns.load(Ordering::Relaxed),
        }
    }

    /// Sets that round trip. It extends `retry_after` for clients that need an acknowledgement.
    pub fn set_round_trip(&self, round_trip: RoundTrip) {
        self.least_ns.store(round_trip.least_ns, Ordering::Relaxed);
        self.smoothed_ns.store(round_trip.smoothed_ns, Ordering::Relaxed);
    }

    /// Sets how long a peer may withhold an acknowledgement that no check awaits. It extends
    /// `retry_after` too.
    pub fn set_ack_delay(&self, ns: u64) {
        self.ack_delay_ns.store(ns, Ordering::Relaxed);
    }

    /// Returns the time set by [`Self::set_exchange`].
    pub fn exchange_ns(&self) -> u64 {
        self.exchange_ns.load(Ordering::Relaxed)
    }

    /// Sets the time of the next sync round, which determines `retry_after` for `share` denials.
    pub fn set_exchange(&self, at_ns: u64) {
        self.exchange_ns.store(at_ns, Ordering::Relaxed);
    }

    /// Sets the earliest time of the next early flush, which determines `retry_after` for a client
    /// with earmarked units.
    pub fn set_early_from(&self, at_ns: u64) {
        self.early_from_ns.store(at_ns, Ordering::Relaxed);
    }

    #[inline]
    pub(crate) fn skipped_peers(&self) -> usize {
        self.skipped_peers.load(Ordering::Relaxed)
    }

    /// Sets how many late peers lack usage that no longer occupies this node's shares.
    pub fn set_skipped_peers(&self, peers: usize) {
        self.skipped_peers.store(peers, Ordering::Relaxed);
    }

    pub(crate) fn is_congested(&self) -> bool {
        self.is_congested.load(Ordering::Relaxed)
    }

    /// Sets whether the peers are behind with this node's deltas. New keys then wait for the sync
    /// round, unless a deferred check needs their flush.
    pub fn set_congested(&self, is_congested: bool) {
        self.is_congested.store(is_congested, Ordering::Relaxed);
    }

    /// Returns whether some shards have yet to get the latest change of the group.
    pub fn is_regrouping(&self) -> bool {
        self.is_regrouping.load(Ordering::Relaxed)
    }

    pub(crate) fn set_regrouping(&self, is_regrouping: bool) {
        self.is_regrouping.store(is_regrouping, Ordering::Relaxed);
    }

    /// Whether the sync thread's lease is valid.
    pub(crate) fn is_alive(&self, now_ns: u64) -> bool {
        now_ns <= self.alive_until_ns.load(Ordering::Acquire)
    }

    /// Renews the sync thread's lease until `ns`. While the lease is expired, the limiter
    /// decides as if no peer were reachable.
    pub fn set_alive_until(&self, ns: u64) {
        self.alive_until_ns.store(ns, Ordering::Release);
    }

    /// Returns whether the others cannot have given this node's reservations to another keeper.
    pub fn is_connected(&self, now_ns: u64) -> bool {
        now_ns < self.connected_until_ns.load(Ordering::Relaxed)
    }

    /// Sets until when [`Self::is_connected`] holds. The default is forever.
    pub fn set_connected_until(&self, ns: u64) {
        self.connected_until_ns.store(ns, Ordering::Relaxed);
    }

    /// The time until the group is expected to have the whole limit again.
    pub(crate) fn until_whole(&self, now_ns: u64) -> Wait {
        match self.whole_at_ns.load(Ordering::Relaxed) {
            u64::MAX => Wait::NEVER,
            at_ns => Wait::from_ns(at_ns.saturating_sub(now_ns).max(self.sync_interval_ns)),
        }
    }

    /// Sets when that is. The default is never.
    pub fn set_whole_at(&self, at_ns: u64) {
        self.whole_at_ns.store(at_ns, Ordering::Relaxed);
    }

    /// The `freshness` and `stale_ms` that decisions report.
    pub(crate) fn freshness(&self) -> (Freshness, u32) {
        let packed = self.freshness.load(Ordering::Relaxed);
        (Freshness::ALL[(packed >> 32) as usize], (packed & 0xffff_ffff) as u32)
    }

    /// Sets the freshness that decisions report.
    pub fn set_freshness(&self, freshness: Freshness, stale_ms: u64) {
        let stale_ms = stale_ms.min(u64::from(u32::MAX));
        self.freshness.store((freshness as u64) << 32 | stale_ms, Ordering::Relaxed);
    }

    pub(crate) fn count(&self, event: SyncEvent) {
        self.events[event as usize].fetch_add(1, Ordering::Relaxed);
    }

    /// Notes that this node lacks usage of the bucket `id`, for want of room.
    pub(crate) fn note_gap(&self, id: BucketId, parameters: &Parameters, now: Now) {
        let mut gaps = self.new_gaps.lock();
        let end_ns = gaps.entry(id.rule_number).or_default();
        *end_ns = now.unix_ns.saturating_add(parameters.lifetime_ns()).max(*end_ns);
    }

    /// Takes the gaps that were noted since the last call. Returns the last end among those of the
    /// rules that `matter`.
    pub(crate) fn take_gap_end_ns(&self, matter: impl Fn(RuleNumber) -> bool) -> Option<u64> {
        let end_ns = self.new_gaps.lock().drain().filter(|it| matter(it.0)).map(|it| it.1).max();
        self.gaps_taken.fetch_add(end_ns.is_some().into(), Ordering::Relaxed);
        end_ns
    }

    /// How often that has returned an end.
    pub(crate) fn gaps_taken(&self) -> u64 {
        self.gaps_taken.load(Ordering::Relaxed)
    }

    pub(crate) fn note_cut_return(&self, bucket: BucketId) {
        self.cut_parts.lock().insert(part_of(bucket.hash));
    }

    /// Takes the parts in which a peer has returned more units than a bucket counted. The usage of
    /// such a bucket depends on the order of the batches, so another node may count less.
    pub fn take_cut_parts(&self) -> BTreeSet<u16> {
        std::mem::take(&mut *self.cut_parts.lock())
    }

    /// Takes the buckets that are due for a comparison, because their quota has changed.
    pub fn take_quota_changes(&self, now_ns: u64) -> QuotaChanges {
        self.quota_log.take(now_ns)
    }

    pub(crate) fn differs_at_peers(&self, rule_number: RuleNumber) -> bool {
        self.differing_rules.lock().contains(&rule_number)
    }

    /// Sets the rules for which a linked peer has other parameters or customers.
    pub fn set_differing_rules(&self, rule_numbers: BTreeSet<u16>) {
        *self.differing_rules.lock() = rule_numbers;
    }

    /// Updates the deepest debts with a bucket's `level`, in ticks.
    pub(crate) fn note_level(&self, rule_number: RuleNumber, level: i128, parameters: &Parameters) {
        let full = parameters.full();
        if level >= 0 || full <= 0 {
            return;
        }
        let permille = u64::try_from(-level * 1_000 / full).unwrap_or(u64::MAX);
        self.debt_permille.fetch_max(permille, Ordering::Relaxed);
        // Round up, so that the report never understates a debt.
        let units = (-level).unsigned_abs().div_ceil(u128::from(parameters.per_unit()));
        let mut debts = self.debts.lock();
        let deepest = debts.entry(rule_number).or_default();
        *deepest = (*deepest).max(u64::try_from(units).unwrap_or(u64::MAX));
    }

    /// The deepest debt of each of `rule_numbers`, in units rounded up.
    pub(crate) fn deepest_debts(&self, rule_numbers: impl Iterator<Item = RuleNumber>) -> Vec<u64> {
        let debts = self.debts.lock();
        rule_numbers.map(|rule_number| debts.get(&rule_number).copied().unwrap_or(0)).collect()
    }

    /// Forgets removed rules.
    pub(crate) fn forget_debts(&self, rule_numbers: impl Iterator<Item = RuleNumber>) {
        let mut debts = self.debts.lock();
        for rule_number in rule_numbers {
            debts.remove(&rule_number);
        }
    }

    /// The counters. The store fills in the numbers of buckets.
    pub(crate) fn counts(&self) -> ShareCounts {
        let read = |event: SyncEvent| self.events[event as usize].load(Ordering::Relaxed);
        ShareCounts {
            hot_buckets: 0,
            unreplicated_buckets: 0,
            rows_max: 0,
            rows_full: read(SyncEvent::RowsFull),
            untracked: read(SyncEvent::Untracked),
            dropped: read(SyncEvent::Dropped),
            clipped: read(SyncEvent::Clipped),
            share_denied: read(SyncEvent::ShareDenied),
            passed_late: read(SyncEvent::PassedLate),
            deferred: read(SyncEvent::Deferred),
            earmarked: read(SyncEvent::Earmarked),
            released: read(SyncEvent::Released),
            corrections: read(SyncEvent::LevelCorrection),
            debt_permille: self.debt_permille.load(Ordering::Relaxed),
        }
    }
}
