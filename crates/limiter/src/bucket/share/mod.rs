//! How much of a bucket this node may spend before its peers know about it.

mod apart;
mod by_level;
mod earmarked;
mod late;
mod overdraft;
mod overload;
mod ranks;
mod waits;

pub(super) use self::apart::ApartBucket;
use super::demand::{DemandFraction, GUARANTEED_PART};
use super::earmark::{Earmarks, OwnEarmarks};
use super::group::GroupView;
use super::hot::HotState;
use super::parameters::{Parameters, SLACK};
use super::sync_state::SyncState;
use super::ticks::saturated;
use super::unreplicated::Deduction;
use crate::algorithm::Now;
use crate::model::View;

/// A bucket requests an early flush once this fraction of its allowance is unpublished.
const FLUSH_PART: i128 = 4;
const _: () = assert!(FLUSH_PART < GUARANTEED_PART as i128, "a tally requests no early flush");

/// This node's share of one bucket at one moment. It is computed for each request and never
/// stored. Amounts are in ticks.
#[derive(Clone, Debug)]
pub(crate) struct Share {
    /// The common level, which is negative in a debt that is not tolerated.
    level: i128,
    /// The usage outside the common level.
    deduction: Deduction,
    /// What the group may still spend.
    available: i128,
    /// The part of `available` that this node and its peers have earmarked.
    earmarked: i128,
    /// The part of that which peers may know of.
    announced: i128,
    /// The group's partition quota of a full bucket.
    capacity: i128,
    /// The local usage that peers may not know.
    unseen: i128,
    /// The most that may be unseen.
    allowance: i128,
    /// The part of it that needs neither a claim nor an early flush, because the key is quiet.
    overdraft: i128,
    own: OwnEarmarks,
    /// The acknowledged demand of this node, and that of its peers.
    demand: (u32, u32),
    has_recent_denial: bool,
    is_by_level: bool,
    /// Whether the members from which the node is [apart](apart) are known to be only late.
    lifts_isolation: bool,
    reach: usize,
    size: usize,
    sync_interval_ns: u64,
    /// The shortest round trip to the slowest peer. The longest failure timeout fits in 32 bits.
    round_trip_ns: u32,
}

impl Share {
    #[inline(always)]
    pub(super) fn new(
        parameters: &Parameters,
        hash: u64,
        (level, deduction): (i128, Deduction),
        hot: Option<&HotState>,
        group: &GroupView,
        sync: &SyncState,
        now: Now,
    ) -> Self {
        let (conditions, sampling) = (&sync.conditions, sync.sampler.of(parameters));
        let capacity = group.quota(parameters, parameters.full(), hash);
        // A refund that missing members lack belongs to this group only in part.
        let (level, deduction) = match deduction.ticks < 0 {
            true => ((level - deduction.ticks).min(parameters.full()), Deduction::default()),
            false => (level, deduction),
        };
        let level = sampling.with_debt(parameters, level);
        let available = group.quota(parameters, level, hash) - deduction.ticks;
        let unseen = hot.map_or(0, |hot| parameters.signed_ticks(hot.unseen()));
        let earmarks = hot.and_then(HotState::earmarks);
        let (earmarked, announced) = earmarks.map_or((0, 0), |it| {
            let ticks = |units: u64| parameters.ticks(units.min(parameters.debit_max()));
            (ticks(it.units()), ticks(it.units() - it.own().unpublished))
        });
        let mut share = Self {
            level,
            deduction,
            available,
            earmarked,
            announced,
            capacity,
            unseen,
            allowance: available + unseen,
            overdraft: 0,
            own: earmarks.map(Earmarks::own).unwrap_or_default(),
            demand: hot.map_or((0, 0), |hot| (hot.own_demand, hot.peer_demand)),
            has_recent_denial: hot.is_some_and(HotState::has_recent_denial),
            is_by_level: false,
            lifts_isolation: false,
            reach: group.reach,
            size: group.size,
            sync_interval_ns: conditions.sync_interval_ns,
            round_trip_ns: u32::try_from(conditions.round_trip().least_ns).unwrap_or(u32::MAX),
        };
        if sampling.is_by_level(parameters, level) && share.is_whole() {
            share.follow_level_alone(parameters, sampling);
            return share;
        }
        if group.reach > 1 {
            if share.has_recent_denial || earmarks.is_some_and(Earmarks::is_overbooked) {
                share.set_aside(parameters, conditions.skipped_peers());
            }
            share.allowance = share.divide(parameters, &group.view, hash, now);
            debug_assert!(
                share.allowance + announced <= capacity.min(available + unseen),
                "a share and the earmarks fit into what the group has: {share:?}"
            );
        }
        if parameters.leeway.overdraft > 0 {
            share.add_overdraft(parameters, group, hash);
        }
        share
    }

    /// Leaves an equal part of the burst alone for each of the `skipped` peers, as if they had
    /// earmarked it. A key above its limit takes all that it can get, also from them. The
    /// result is rounded down to whole units, so that a small limit still passes something.
    #[inline]
    fn set_aside(&mut self, parameters: &Parameters, skipped: usize) {
        if skipped > 0 {
            let part = self.capacity * skipped as i128 / self.reach as i128;
            let aside = parameters.ticks(whole_units(parameters, part));
            self.earmarked += aside;
            self.announced += aside;
        }
    }

    /// This node's part of the free ticks, by its own demand and that of its peers.
    #[inline(always)]
    fn divide(&self, parameters: &Parameters, view: &View, hash: u64, now: Now) -> i128 {
        let free = self.divided();
        if free <= 0 {
            return free;
        }
        let earned = self.earned(parameters);
        // Only a share below one unit is topped up.
        if earned >= parameters.ticks(SLACK) || !self.gets_a_unit(parameters, view, hash, now) {
            return earned;
        }
        earned.max(parameters.ticks(SLACK).min(free))
    }

    /// The ticks that the nodes divide: the level that all of them can see, without earmarks.
    #[inline(always)]
    fn divided(&self) -> i128 {
        (self.available + self.unseen).min(self.capacity) - self.announced
    }

    /// The part of them that this node's demand earns.
    #[inline(always)]
    fn earned(&self, parameters: &Parameters) -> i128 {
        // In a small bucket, the single units are nearly all that there is.
        if is_small(parameters.capacity(), self.reach) {
            return 0;
        }
        let (own, peers) = self.demand;
        let earned = DemandFraction::new(self.reach, own, peers).of(self.divided().max(0));
        // A crash loses the usage in flight, and a partition hides it.
        earned.min(parameters.full() / 2)
    }

    /// Whether the group has all members.
    pub(crate) fn is_whole(&self) -> bool {
        self.reach == self.size
    }

    /// Whether the group has `cost` ticks, whichever node may spend them.
    pub(crate) fn group_has(&self, cost: i128) -> bool {
        self.available >= cost
    }

    /// Whether the group has `cost` ticks that no node has earmarked.
    pub(super) fn has_free(&self, cost: i128) -> bool {
        self.available - self.earmarked >= cost
    }

    /// Whether this node may spend `cost` ticks without an earmark.
    pub(super) fn node_may_spend(&self, cost: i128) -> bool {
        self.has_free(cost) && self.unseen + cost <= self.allowance
    }

    /// The most units that this node may spend without an earmark.
    pub(crate) fn spendable(&self, parameters: &Parameters) -> u64 {
        whole_units(parameters, (self.available - self.earmarked).min(self.allowance - self.unseen))
    }

    /// Whether `units` of new usage are so few that every node may have them in flight, whatever
    /// its peers claim. Claiming them would earn nothing that this node needs. In a small bucket
    /// no claim earns anything.
    ///
    /// Units that cause an early flush are never that few. Beside a peer with demand, a busy node
    /// would otherwise always flush before it has enough to claim, and keep the least share.
    pub(super) fn is_plenty(&self, parameters: &Parameters, units: u64) -> bool {
        self.has_only_ranks(parameters)
            || parameters.ticks(units) <= self.overdraft
            || (parameters.ticks(units) <= self.guaranteed()
                && !self.is_running_out(parameters, saturated(units.into())))
    }

    /// The least share of any node. In a small bucket, it is below one unit.
    fn guaranteed(&self) -> i128 {
        DemandFraction::guaranteed(self.reach).of(self.divided().max(0))
    }

    /// Whether the usage in flight would still pass, after the peers' news. Single units beyond
    /// the earned share count only in a small bucket, where no peer can have earned those too.
    pub(super) fn covers_unseen(&self, parameters: &Parameters) -> bool {
        let has_ranks = self.has_only_ranks(parameters);
        self.unseen
            <= if has_ranks { self.allowance } else { self.earned(parameters).max(self.overdraft) }
    }

    /// Whether `unpublished` units use so much of the allowance that they should not wait for the
    /// next sync round.
    #[inline]
    pub(super) fn is_running_out(&self, parameters: &Parameters, unpublished: i64) -> bool {
        let ticks = parameters.signed_ticks(unpublished);
        ticks > self.overdraft && ticks * FLUSH_PART >= self.allowance
    }

    /// Records that the request spent `ticks`, so that its verdict shows the state afterwards.
    pub(super) fn spend(&mut self, ticks: i128) {
        self.available -= ticks;
        if self.reach == self.size {
            self.level -= ticks;
        } else {
            self.deduction.ticks += ticks;
        }
    }

    pub(super) fn allowance_units(&self, parameters: &Parameters) -> i64 {
        saturated(self.allowance.div_euclid(parameters.per_unit().into()))
    }

    pub(super) fn capacity_units(&self, parameters: &Parameters) -> u64 {
        whole_units(parameters, self.capacity)
    }

    /// The whole units that the group may still spend.
    #[inline]
    pub(super) fn remaining(&self, parameters: &Parameters) -> u64 {
        whole_units(parameters, self.available)
    }
}

/// Whether `unseen` units are within the overdraft, or the guaranteed share of what is left, in a
/// bucket that is `missing` ticks below full. Unless one of the `nodes` has claimed demand, they then
/// pass, and stay [`Share::is_plenty`] until the level falls again.
#[inline(always)]
pub(crate) fn has_plenty(parameters: &Parameters, missing: u64, unseen: u32, nodes: usize) -> bool {
    let beyond_overdraft = if unseen > parameters.leeway.overdraft { unseen } else { 0 };
    let needed = u64::from(beyond_overdraft) * GUARANTEED_PART * nodes as u64;
    parameters
        .capacity()
        .checked_sub(needed)
        .is_some_and(|it| missing <= it * parameters.per_unit())
}

/// Whether a `capacity` has fewer than two units for each of `nodes`.
pub(super) fn is_small(capacity: u64, nodes: usize) -> bool {
    capacity < 2 * nodes as u64
}

#[inline]
fn whole_units(parameters: &Parameters, ticks: i128) -> u64 {
    let ticks = u64::try_from(ticks.max(0).min(parameters.full()));
    ticks.expect("a bucket has fewer than 2^62 ticks") / parameters.per_unit()
}
