//! How much of a bucket this node may spend before its peers know about it.

use super::demand::{DemandFraction, IDLE};
use super::group::GroupView;
use super::hot::HotState;
use super::parameters::{Parameters, SLACK, TRUST, TRUST_FAST};
use super::reservation::{ShareReservation, ShareReservations};
use super::ticks::saturated;
use super::unreplicated::Deduction;
use crate::model::{Accuracy, View, Wait};

/// A bucket requests an early flush once this fraction of its allowance is unpublished.
const FLUSH_PART: i128 = 4;

/// This node's share of one bucket at one moment. It is computed for each request and never
/// stored. Amounts are in ticks.
#[derive(Debug)]
pub(crate) struct Share {
    /// The common level, which is negative in debt.
    level: i128,
    /// The usage outside the common level.
    deduction: Deduction,
    /// What the group may still spend.
    available: i128,
    /// The part of `available` that this node and its peers have reserved.
    reserved: i128,
    /// The group's partition quota of a full bucket.
    capacity: i128,
    /// The local usage that peers may not know.
    unseen: i128,
    /// The most that may be unseen.
    allowance: i128,
    /// This node's reservation.
    reservation: Option<ShareReservation>,
    own_demand: u32,
    reach: usize,
    size: usize,
    sync_interval_ns: u64,
}

impl Share {
    #[inline(always)]
    pub(super) fn new(
        parameters: &Parameters,
        hash: u64,
        (level, deduction): (i128, Deduction),
        hot: Option<&HotState>,
        group: &GroupView,
        sync_interval_ns: u64,
    ) -> Self {
        let capacity = group.quota(parameters, parameters.full(), hash);
        // A refund that missing members lack belongs to this group only in part.
        let (level, deduction) = match deduction.ticks < 0 {
            true => ((level - deduction.ticks).min(parameters.full()), Deduction::default()),
            false => (level, deduction),
        };
        let available = group.quota(parameters, level, hash) - deduction.ticks;
        let unseen = hot.map_or(0, |hot| parameters.signed_ticks(hot.unseen()));
        let demand = hot.map_or((0, 0), |hot| (hot.own_demand, hot.peer_demand));
        let reservations = hot.and_then(HotState::reservations);
        let reserved =
            reservations.map_or(0, |it| parameters.ticks(it.units().min(parameters.debit_max())));
        // The nodes divide the level that all of them can see.
        let seen = available + unseen;
        let allowance = match group.reach {
            1 => seen,
            _ => allowance(parameters, seen.min(capacity) - reserved, demand, group, hash),
        };
        Self {
            level,
            deduction,
            available,
            reserved,
            capacity,
            unseen,
            allowance,
            reservation: reservations.and_then(ShareReservations::own),
            own_demand: demand.0,
            reach: group.reach,
            size: group.size,
            sync_interval_ns,
        }
    }

    /// Whether the group has `cost` ticks, whichever node may spend them.
    pub(crate) fn group_has(&self, cost: i128) -> bool {
        self.available >= cost
    }

    /// Whether the group has `cost` ticks that no node has reserved.
    pub(super) fn has_free(&self, cost: i128) -> bool {
        self.available - self.reserved >= cost
    }

    /// Whether this node may spend `cost` ticks without a reservation.
    pub(super) fn node_may_spend(&self, cost: i128) -> bool {
        self.has_free(cost) && self.unseen + cost <= self.allowance
    }

    /// The most units that this node may spend without a reservation.
    pub(crate) fn spendable(&self, parameters: &Parameters) -> u64 {
        whole_units(parameters, (self.available - self.reserved).min(self.allowance - self.unseen))
    }

    pub(super) fn has_reservation(&self) -> bool {
        self.reservation.is_some()
    }

    /// Whether a check of `units` spends this node's reservation. A smaller check does so only if
    /// it must, and if no deferred check waits for those units.
    pub(super) fn fits_reservation(&self, parameters: &Parameters, units: u64) -> bool {
        let Some(own) = self.reservation.filter(ShareReservation::is_granted) else { return false };
        let cost = parameters.ticks(units);
        let is_spare =
            own.is_kept() && (1..own.cost).contains(&units) && !self.node_may_spend(cost);
        (units == own.cost || is_spare) && self.has_free(cost - parameters.ticks(own.units()))
    }

    /// Whether a check of `units` can get a reservation, or wait for the existing one. A larger
    /// cost replaces a reservation that no deferred check waits for.
    pub(super) fn may_reserve(&self, parameters: &Parameters, units: u64) -> bool {
        let cost = parameters.ticks(units);
        match self.reservation {
            None => {
                let is_needed = units > 1 || (units == 1 && self.is_scarce(parameters));
                self.reach > 1 && is_needed && self.has_free(cost)
            }
            Some(own) if own.cost == units => true,
            Some(own) => {
                own.is_kept()
                    && own.cost < units
                    && self.has_free(cost - parameters.ticks(own.units()))
            }
        }
    }

    /// Whether a check of `units` that exceeds the share would pass after making a reservation, or
    /// after objecting to those of peers. An objection must reach every member.
    pub(crate) fn is_obtainable(&self, parameters: &Parameters, units: u64) -> bool {
        let may_object = self.reach == self.size && !self.has_free(parameters.ticks(units));
        parameters.may_wait() && (may_object || self.may_reserve(parameters, units))
    }

    /// Whether an acknowledgement may admit a check of `units` that exceeds the share.
    pub(crate) fn is_worth_waiting(&self, parameters: &Parameters, units: u64) -> bool {
        let can_claim_more = self.own_demand < parameters.scale.fair(self.reach) / 2;
        let may_grow = self.reach > 1
            && self.is_worth_flushing(parameters)
            && (can_claim_more || (self.unseen > 0 && self.is_high(parameters)));
        // The reservation that blocks the check may end.
        let is_blocked = !self.has_free(parameters.ticks(units));
        parameters.may_wait() && (may_grow || is_blocked || self.may_reserve(parameters, units))
    }

    /// Whether `unpublished` units use so much of the allowance that they should not wait for the
    /// next sync round.
    #[inline]
    pub(super) fn is_running_out(&self, parameters: &Parameters, unpublished: i64) -> bool {
        unpublished > 0 && parameters.signed_ticks(unpublished) * FLUSH_PART >= self.allowance
    }

    /// Whether the level is high enough, or the bucket refills fast enough, to justify a message.
    pub(super) fn is_worth_flushing(&self, parameters: &Parameters) -> bool {
        let interval = parameters.flow(self.sync_interval_ns);
        self.is_high(parameters)
            || parameters.full() < parameters.fast_refill_intervals() * interval
    }

    /// Whether the level exceeds the group's refill of one and a half sync intervals. A fixed
    /// window has no refill, so any rest counts as high.
    fn is_high(&self, parameters: &Parameters) -> bool {
        let seen = (self.available + self.unseen).min(self.capacity);
        let interval = parameters.flow(self.sync_interval_ns);
        2 * self.size as i128 * seen > 3 * self.reach as i128 * interval || parameters.is_fixed()
    }

    /// Whether even one unit needs a reservation, because an acknowledgement may not earn it.
    fn is_scarce(&self, parameters: &Parameters) -> bool {
        // A level that refills a unit per node in one interval is not worth the messages.
        let is_slow = parameters.level().is_none()
            || parameters.flow(self.sync_interval_ns) < parameters.ticks(self.size as u64);
        let is_low = !self.has_free(parameters.ticks(self.reach as u64));
        self.reach > 1
            && parameters.may_wait()
            && (is_small(parameters, self.reach) || (is_low && is_slow))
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

    /// The time until every node may have one unit in flight, unless the last units are reserved.
    pub(super) fn until_unit_each(&self, parameters: &Parameters) -> Wait {
        if self.is_scarce(parameters) || !parameters.may_wait() {
            return Wait::ZERO;
        }
        refill_time(parameters, parameters.ticks(self.reach as u64) - self.available)
    }

    /// The time until a level is idle.
    #[inline]
    pub(super) fn until_idle(&self, parameters: &Parameters) -> Wait {
        refill_time(
            parameters,
            (parameters.full() - self.level).max(0) + self.to_repay(self.deduction.ticks),
        )
    }

    /// The time until a level covers `units`, if no node spends. It is [`Wait::NEVER`] if that
    /// needs the missing members.
    pub(super) fn until_covered(
        &self,
        parameters: &Parameters,
        units: u64,
        view: &View,
        hash: u64,
    ) -> Wait {
        let (wanted, full) = (parameters.ticks(units), parameters.full());
        if self.reach == self.size {
            return refill_time(parameters, wanted - self.available);
        }
        if wanted > self.capacity {
            return Wait::NEVER;
        }
        // The partition quota must cover the cost and the unreplicated usage.
        let (needed, unit) = ((wanted + self.deduction.ticks).max(0), parameters.ticks(1));
        let units =
            u64::try_from(parameters.units(needed + unit - 1)).expect("both are below 2^63");
        let ticks = match view.units_for_quota(units, hash).cast_signed().checked_mul(unit) {
            Some(level) if level <= full => level - self.level,
            // A full level is not enough. From then on, its refill repays the usage.
            _ => full - self.level + self.to_repay(needed - self.capacity),
        };
        refill_time(parameters, ticks)
    }

    /// The refill that repays `ticks` of unreplicated usage. The group gets n/N of it.
    #[inline]
    fn to_repay(&self, ticks: i128) -> i128 {
        if ticks <= 0 {
            return 0;
        }
        let (reach, size) = (self.reach as i128, self.size as i128);
        ((ticks * size - i128::from(self.deduction.remainder)).max(0) + reach - 1) / reach
    }
}

/// This node's part of the `free` ticks, by its own demand and that of its peers.
#[inline(always)]
fn allowance(
    parameters: &Parameters,
    free: i128,
    (own, peers): (u32, u32),
    group: &GroupView,
    hash: u64,
) -> i128 {
    if free <= 0 {
        return free;
    }
    let earned = DemandFraction::new(group.reach, own, peers).of(free);
    let earned = match parameters.accuracy {
        Accuracy::Fast => earned,
        // In a small bucket, the single units are nearly all that there is.
        Accuracy::Balanced if is_small(parameters, group.reach) => 0,
        // A crash loses the usage in flight, and a partition hides it.
        Accuracy::Balanced => earned.min(parameters.full() / 2),
    };
    // Only a share of a few units is topped up.
    if earned >= parameters.ticks(TRUST_FAST) {
        return earned;
    }
    // With fewer units than nodes, those that rank first for the bucket get one each.
    let gets_a_unit = || {
        free >= parameters.ticks(group.reach as u64)
            || i128::from(group.view.rank(hash)) < parameters.units(free)
    };
    let (slack, trust) = match parameters.accuracy {
        Accuracy::Fast => (SLACK, TRUST_FAST),
        Accuracy::Balanced if gets_a_unit() => (SLACK, TRUST),
        Accuracy::Balanced => (0, 0),
    };
    let trusted = if peers < IDLE { parameters.ticks(trust).min(free / 2) } else { 0 };
    earned.max(parameters.ticks(slack).min(free)).max(trusted)
}

/// Whether the bucket has fewer than two units for each of `nodes`.
fn is_small(parameters: &Parameters, nodes: usize) -> bool {
    parameters.capacity() < 2 * nodes as u64
}

#[inline]
fn whole_units(parameters: &Parameters, ticks: i128) -> u64 {
    let ticks = u64::try_from(ticks.max(0).min(parameters.full()));
    ticks.expect("a bucket has fewer than 2^62 ticks") / parameters.per_unit()
}

#[inline]
fn refill_time(parameters: &Parameters, ticks: i128) -> Wait {
    let wait = |ticks| parameters.level().map_or(Wait::ZERO, |level| level.wait(ticks));
    u64::try_from(ticks.max(0)).map_or(Wait::NEVER, wait)
}
