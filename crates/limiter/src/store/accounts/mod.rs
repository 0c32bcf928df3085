//! Divides a nearly full shard among the [owners](BucketOwner) of its buckets.
//!
//! 1. Room for the listed keys is set aside.
//! 2. Any limit may use the first seven eighths of the rest.
//! 3. The last eighth is the *margin*. Each enforced limit may add an equal part of it.
//! 4. Shadow limits stay out of the margin, and give way to any bucket that would enter it.
//! 5. A limit that has run out of room leaves the others what they have recently held, up to its
//!    own size. A flood would otherwise take the memory of every window that ends.
//! 6. If that limit evicts, it also does so for any smaller one that has used up its part, and so
//!    does a block log. Only a limit that finds no such *donor* evicts its own buckets.
//! 7. The keys on the plans that checks name count as a limit of their own. They are no donor, and the
//!    other keys of their limit are theirs, down to one part.
//!
//! The accounts count what a limit has added since the shard reached the margin, and not its size.
//! A large limit thus keeps its part beside a smaller one that is flooded, and a shard with room
//! needs no accounts. They do not survive a restart: a load charges the limits by their sizes.
//! So that repeated restarts cannot hand a flood the whole margin, a limit that holds its part must
//! also leave each smaller one room for its own.
//!
//! Rows for replication change hands within moments, so they follow a *dynamic threshold*, as the
//! buffers of a switch do: an owner may hold a multiple of what is free. Several flooded limits can still
//! take the last row that way, so a limit with a table or named plans keeps some from its other keys.
//!
//! The store [reports](ShardAccounts::record) what each bucket takes and frees. Before a bucket
//! grows, it asks [`room`], which may [`evict`] others. A bucket sees the accounts only as
//! [`Rationing`]. [`budget`] works out once per plan when a shard needs them.

mod ages;
mod blocks;
mod budget;
mod evict;
mod occupancy;
mod resource;
mod room;

use std::sync::Arc;

use compact::SortedMap;
use rng::Rng;

use self::ages::Ages;
pub use self::occupancy::Occupancy;
use self::resource::{ByOwner, Resource};
pub(crate) use self::room::Filling;
use super::shard::Shard;
use crate::bucket::{Footprint, Rationing, RowKind, Space, Tally};
use crate::model::{BucketId, BucketOwner};
use crate::plan::{ActivePlan, Plan};

/// What a limit has held counts for one to two times this long.
const PEAK_NS: u64 = 3_600_000_000_000;
const MARGIN_PART: i64 = 8;
/// With more limits than this, the parts overlap. Smaller ones would hold too few keys.
const PARTS_MAX: i64 = 16;
/// One eviction takes at most this fraction of a limit, or it would reach a small limit's spent keys.
const EVICTED_PART_MAX: i64 = 8;
/// An owner may hold this many times the free rows, which is seven eighths of all if it is alone.
const ROWS_PER_FREE: usize = 7;
/// It may always hold this many, because the hot states of others can outgrow their memory.
const ROWS_GRANTED: usize = 32;
/// Strangers leave this fraction of the hot rows to the customers. One owner alone never takes more.
const CUSTOMER_ROWS_PART: usize = 16;
/// Shadow limits cannot give rows back. They get one only while this many are free per taken one.
const FREE_PER_SHADOW_ROW: usize = 3;

/// What each owner holds in one shard.
type Holdings = SortedMap<BucketOwner, Footprint>;

/// The accounts of one shard under one plan.
#[derive(Debug)]
pub(super) struct ShardAccounts {
    plan: Arc<Plan>,
    /// One for the entries, and one for the bytes. Either can run out first.
    resources: [Resource; 2],
    /// Whether the rows are rationed at all.
    shares_rows: bool,
    /// With this many hot rows taken, [strangers](Plan::has_strangers) get none.
    stranger_rows_max: usize,
    unreplicated_rows: ByOwner<i64>,
    /// The hot states and tallies. They lack those of the buckets that were open at the first count.
    hot_rows: ByOwner<i64>,
    /// For an owner that had little to evict: the requests to refuse before it searches again.
    backoff: SortedMap<BucketOwner, usize>,
    /// Picks the positions that eviction probes. All keys of a batch have the same time, so a
    /// generator seeded with that would probe the positions that it has just emptied.
    lots: Rng,
    ages: Ages,
    /// A load has not fitted. Its rest must leave the other limits their parts.
    has_overflowed: bool,
    /// The number of the current period of [`PEAK_NS`].
    period: u64,
}

impl ShardAccounts {
    /// The accounts of the `shard` at `index`. They continue the `previous` ones of another plan.
    /// The part of the margin that those do not explain goes to the largest limit.
    pub(super) fn new(
        shard: &Shard,
        plan: &ActivePlan,
        index: usize,
        previous: Option<&Self>,
    ) -> Self {
        let holdings = holdings(shard, plan);
        let held = |owner| amounts(holdings.get(&owner).copied().unwrap_or_default());
        let parts = i64::try_from(plan.budget.limits).expect("a plan is small").clamp(1, PARTS_MAX);
        let resources = [0, 1].map(|at| {
            let [capacity, set_aside] =
                [plan.space, plan.budget.listed(index)].map(|it| capacities(it)[at]);
            let part = (capacity - set_aside) / MARGIN_PART / parts;
            let added = previous.iter().flat_map(|it| it.resources[at].added.0.clone());
            let mut sizes = previous.map(|it| it.resources[at].sizes.clone()).unwrap_or_default();
            holdings.keys().for_each(|owner| _ = sizes.or_default(*owner));
            sizes.0.retain_mut(|(owner, size)| {
                size.set(held(*owner)[at]);
                let BucketOwner::Limit(rule_number) = *owner else { return false };
                plan.rule(rule_number).is_some_and(|rule| rule.owner == *owner)
            });
            let mut resource = Resource {
                sizes,
                capacity,
                set_aside,
                start: capacity - set_aside - part * parts,
                part,
                listed: held(BucketOwner::Listed)[at],
                shadow: held(BucketOwner::Shadow)[at],
                added: ByOwner(added.filter(|(owner, _)| holdings.contains_key(owner)).collect()),
            };
            if let Some(owner) = largest_limit(&holdings, plan) {
                resource.settle(owner, amounts(shard.used)[at]);
            }
            resource
        });
        let rows = holdings.iter().map(|(owner, held)| (*owner, held.unreplicated.into()));
        let rows_max = shard.peers.as_ref().map_or(0, |it| usize::from(it.rows_max));
        Self {
            plan: Arc::clone(&plan.plan),
            resources,
            shares_rows: plan.budget.shares_rows,
            stranger_rows_max: rows_max - rows_max / CUSTOMER_ROWS_PART,
            unreplicated_rows: ByOwner(rows.collect()),
            hot_rows: count_hot_rows(shard, plan),
            backoff: SortedMap::new(),
            lots: Rng::new(shard.now_ns),
            ages: previous.map(|it| it.ages.clone()).unwrap_or_default(),
            has_overflowed: false,
            period: previous.map_or(shard.now_ns / PEAK_NS, |it| it.period),
        }
    }

    /// Forgets old peaks.
    fn age(&mut self, now_ns: u64) {
        let periods = now_ns / PEAK_NS - std::mem::replace(&mut self.period, now_ns / PEAK_NS);
        for _ in 0..periods.min(2) {
            let sizes = self.resources.iter_mut().flat_map(|it| it.sizes.values_mut());
            for size in sizes {
                (size.peaks, size.was_full) =
                    ([size.held, size.peaks[0]], [false, size.was_full[0]]);
            }
        }
    }

    fn note_full(&mut self, owner: BucketOwner) {
        let sizes = self.resources.iter_mut().filter_map(|it| it.sizes.get_mut(owner));
        sizes.for_each(|size| size.was_full[0] = true);
    }

    /// The limit that must evict for `owner`, if any.
    fn donor(&self, owner: BucketOwner) -> Option<BucketOwner> {
        let [_, bytes] = &self.resources;
        let has_spare =
            |of: &Resource, it| of.sizes.get(it).is_some_and(|size| size.held > of.part);
        let can_give = |it: &BucketOwner| {
            self.evicts(*it) && self.resources.iter().any(|of| has_spare(of, *it))
        };
        if let Some(strangers) = self.plan.strangers_of(owner).filter(can_give) {
            return Some(strangers);
        }
        let least = self.bytes_of(owner) + bytes.part;
        let donors = bytes.sizes.0.iter().filter(|(other, size)| {
            size.held > least
                && self.evicts(*other)
                && self.plan.strangers_of(*other).is_none()
                && (size.was_full.contains(&true) || self.gives_way(*other))
        });
        donors.max_by_key(|it| it.1.held).map(|it| it.0).filter(|_| owner != BucketOwner::Shadow)
    }

    /// Whether `owner` is a donor although it has not run out of room lately.
    fn gives_way(&self, owner: BucketOwner) -> bool {
        // The keys of a flood can outlast it by a month, and a restart. A limit that has evicted
        // still has about half of its part, whereas one that was only large has next to none.
        let mut added = self.resources.iter().zip(self.added_by(owner));
        added.any(|(resource, added)| added > resource.part / 3)
            || matches!(owner, BucketOwner::Limit(log) if self.plan.blocking_rule(log).is_some())
    }

    fn bytes_of(&self, owner: BucketOwner) -> i64 {
        let [_, bytes] = &self.resources;
        bytes.sizes.get(owner).map_or(0, |it| it.held)
    }

    /// Whether no limit holds more than `owner`.
    fn is_largest(&self, owner: BucketOwner) -> bool {
        let [_, bytes] = &self.resources;
        bytes.sizes.values().all(|it| it.held <= self.bytes_of(owner))
    }

    fn evicts(&self, owner: BucketOwner) -> bool {
        evicts(&self.plan, owner)
    }

    fn added_by(&self, owner: BucketOwner) -> [i64; 2] {
        self.resources.each_ref().map(|it| it.added.get(owner).copied().unwrap_or(0))
    }

    /// Credits `owner` with what `donor` has freed in the margin since it had `added` so much.
    fn pass_on(&mut self, donor: BucketOwner, added: [i64; 2], owner: BucketOwner) {
        for (resource, before) in self.resources.iter_mut().zip(added) {
            if let Some(now) = resource.added.get_mut(donor) {
                let freed = before - std::mem::replace(now, before);
                *resource.added.or_default(owner) -= freed;
            }
        }
    }

    /// Records that the bucket `id` has taken the shard's footprint from `before` to `after`.
    #[inline(never)]
    pub(super) fn record(&mut self, id: BucketId, before: Footprint, after: Footprint) {
        self.record_hot_rows(id, i64::from(after.hot) - i64::from(before.hot));
        let rows = i64::from(after.unreplicated) - i64::from(before.unreplicated);
        let (before, after) = (amounts(before), amounts(after));
        if before == after && rows == 0 {
            return;
        }
        let owner = self.plan.owner_of(id);
        if rows != 0 {
            *self.unreplicated_rows.or_default(owner) += rows;
        }
        for (at, resource) in self.resources.iter_mut().enumerate() {
            resource.record(owner, before[at], after[at]);
        }
    }

    /// Records that the bucket `id` has gained or lost a hot state or a tally. To exchange one for the
    /// other changes nothing.
    #[inline(never)]
    pub(super) fn record_hot_rows(&mut self, id: BucketId, rows: i64) {
        if rows != 0 {
            *self.hot_rows.or_default(self.plan.owner_of(id)) += rows;
        }
    }

    /// Records a use of the bucket `id`, here or at a peer.
    #[inline(never)]
    pub(super) fn touch(&mut self, id: BucketId) {
        if self.plan.rule(id.rule_number).is_some_and(|rule| rule.evicts) {
            self.ages.touch(id.hash);
        }
    }

    /// Whether `owner` may take the shard's footprint from `before` to `after`.
    fn admits(&self, owner: BucketOwner, before: Footprint, after: Footprint) -> bool {
        let (before, after) = (amounts(before), amounts(after));
        (0..).zip(&self.resources).all(|(at, it)| it.admits(owner, before[at], after[at]))
    }

    /// Whether shadow limits must give way before the shard has the footprint `used`.
    fn displaces_shadow(&self, used: Footprint) -> bool {
        self.resources
            .iter()
            .zip(amounts(used))
            .any(|(it, used)| it.shadow > 0 && it.depth(used) > 0)
    }

    /// Whether the footprint `used` takes at most one part of the margin.
    fn is_within_one_part(&self, used: Footprint) -> bool {
        self.resources.iter().zip(amounts(used)).all(|(it, used)| it.depth(used) <= it.part)
    }

    /// Charges all that `used` takes of the margin to `owner`.
    fn charge_all(&mut self, owner: BucketOwner, used: Footprint) {
        for (resource, used) in self.resources.iter_mut().zip(amounts(used)) {
            resource.added.0.clear();
            resource.sizes.values_mut().for_each(|size| size.peaks = [size.held; 2]);
            resource.settle(owner, used);
        }
    }

    /// The limits that evict, and that a load or reload has left with more than their part.
    fn overdrawn(&self) -> Vec<BucketOwner> {
        let resources = self.resources.iter();
        let above =
            resources.flat_map(|it| it.added.0.iter().filter(|(_, added)| *added > it.part));
        above.map(|(owner, _)| *owner).filter(|owner| self.evicts(*owner)).collect()
    }

    /// The spare room that one eviction in `owner` makes, so that many new keys share its search. With
    /// more than a part, another flooded limit could take what it frees.
    fn eviction_step(&self, owner: BucketOwner) -> Footprint {
        let step = |it: &Resource| {
            let most = it.sizes.get(owner).map_or(i64::MAX, |it| it.held.max(0) / EVICTED_PART_MAX);
            u32::try_from(it.step().min(most)).expect("a shard is small")
        };
        let [entries, heap_bytes] = self.resources.each_ref().map(step);
        Footprint { entries, heap_bytes, ..Footprint::NONE }
    }
}

impl Rationing for ShardAccounts {
    fn grants(&self, id: BucketId, before: Footprint, after: Footprint) -> bool {
        self.admits(self.plan.owner_of(id), before, after)
    }

    fn grants_row(&self, id: BucketId, kind: RowKind, taken: usize, free: usize) -> bool {
        if !self.shares_rows {
            return free > 0;
        }
        let owner = self.plan.owner_of(id);
        let rows = match (owner, kind) {
            (BucketOwner::Shadow, _) => return taken * FREE_PER_SHADOW_ROW < free,
            (_, RowKind::Hot)
                if taken >= self.stranger_rows_max && self.plan.has_strangers(owner) =>
            {
                return false;
            }
            (_, RowKind::Hot) => &self.hot_rows,
            (_, RowKind::Unreplicated) => &self.unreplicated_rows,
        };
        let held = rows.get(owner).and_then(|rows| usize::try_from(*rows).ok());
        held.unwrap_or(0).min(taken) < ROWS_GRANTED.max(ROWS_PER_FREE * free)
    }
}

/// What the buckets take that are not open.
fn holdings(shard: &Shard, plan: &Plan) -> Holdings {
    let mut holdings = Holdings::new();
    for (id, record) in shard.table.records() {
        let held = holdings.entry(plan.owner_of(id)).or_default();
        *held = *held + record.footprint();
    }
    holdings
}

/// The hot states and tallies of the buckets that are not open.
fn count_hot_rows(shard: &Shard, plan: &Plan) -> ByOwner<i64> {
    let mut rows = ByOwner::default();
    if shard.hot_rows() == 0 {
        return rows;
    }
    let hot = shard.table.records().filter(|(_, record)| record.hot.is_some()).map(|(id, _)| id);
    let tallied = shard.peers.iter().flat_map(|peers| peers.tallies()).map(Tally::id);
    for id in hot.chain(tallied) {
        *rows.or_default(plan.owner_of(id)) += 1;
    }
    rows
}

/// The enforced limit that holds the most memory. For keys on named plans, others stand in that could
/// free the margin: those of their limit, or else those of the largest one that evicts.
fn largest_limit(holdings: &Holdings, plan: &Plan) -> Option<BucketOwner> {
    let limits = holdings.iter().filter(|(owner, _)| matches!(owner, BucketOwner::Limit(_)));
    let (&largest, held) = limits.clone().max_by_key(|(_, held)| held.bytes())?;
    let Some(strangers) = plan.strangers_of(largest) else { return Some(largest) };
    let others = limits.filter(|(it, _)| evicts(plan, **it) && plan.strangers_of(**it).is_none());
    let other = others.max_by_key(|(_, held)| held.bytes()).map(|it| *it.0);
    let can_free = |owner: &BucketOwner| {
        holdings
            .get(owner)
            .is_some_and(|it| amounts(*it)[1] * (MARGIN_PART - 1) >= amounts(*held)[1])
    };
    Some([strangers].into_iter().chain(other).find(can_free).unwrap_or(largest))
}

fn evicts(plan: &Plan, owner: BucketOwner) -> bool {
    let BucketOwner::Limit(rule_number) = owner else { return false };
    plan.rule(rule_number).is_some_and(|rule| rule.evicts)
}

/// The entries and the bytes of `footprint`.
fn amounts(footprint: Footprint) -> [i64; 2] {
    [footprint.entries.into(), (footprint.bytes() as u64).cast_signed()]
}

/// The entries and the bytes that fit into `space`.
fn capacities(Space { entries, cells }: Space) -> [i64; 2] {
    amounts(Footprint { entries, cells, ..Footprint::NONE })
}
