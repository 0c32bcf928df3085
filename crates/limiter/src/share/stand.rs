//! Where a bucket stands for this node: what its group may still spend, and how much of that this
//! node may have in flight.

use super::bucket::{SLACK, SharedBucket, TRUST, TRUST_FAST};
use super::demand::{IDLE, Share};
use super::motion::Motion;
use super::reservation::{Reservation, Reservations};
use super::view::View;
use crate::{Accuracy, Wait};

/// An early flush is asked for when a quarter of the allowance is not published.
const FLUSH_PART: i128 = 4;

/// What is charged to a bucket and not in its common level.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Burden {
    /// Ticks, less relief; negative when more was given back.
    pub(crate) ticks: i128,
    /// What the last drain left over, in 1/N of a tick.
    pub(crate) remainder: u64,
}

/// Where a bucket stands. Amounts are ticks.
#[derive(Debug)]
pub(crate) struct Stand {
    /// The common level: negative in debt.
    level: i128,
    /// Spends that are not in the common level.
    burden: Burden,
    /// What the group may still spend.
    available: i128,
    /// Capacity of the group's part.
    cap: i128,
    /// What this node may have in flight.
    allowance: i128,
    /// What it has in flight.
    flying: i128,
    /// The level is high enough, or the bucket small enough, that an exchange is worth its message.
    is_stocked: bool,
    /// Waiting for an acknowledgement may help.
    may_hold: bool,
    /// A single unit needs a reservation: an acknowledgement alone may not give it to this node.
    is_scarce: bool,
    /// The part of `available` that this node and its peers have reserved.
    reserved: i128,
    /// The reservation of this node.
    reservation: Option<Reservation>,
    n: usize,
    size: usize,
}

/// What a bucket says to a cost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Judgement {
    /// It fits.
    Fits,
    /// The group has too few units.
    Limit,
    /// Units are left, but not this node's to spend yet.
    Share,
}

impl Stand {
    /// Where the bucket `hash` stands: at a common level of `level` ticks, with a `burden` that is
    /// not in it.
    pub(crate) fn new(
        shared: &SharedBucket,
        hash: u64,
        level: i128,
        burden: Burden,
        motion: Option<&Motion>,
        view: &View,
        sync_interval_ns: u64,
    ) -> Self {
        let (n, size) = (view.reach(), view.size());
        let unit = i128::from(shared.per_unit());
        let cap = shared.part(shared.full(), view, hash);
        // What was given back, and members that are missing do not know, is this group's in part.
        let (level, burden) = match burden.ticks < 0 {
            true => ((level - burden.ticks).min(shared.full()), Burden::default()),
            false => (level, burden),
        };
        let available = shared.part(level, view, hash) - burden.ticks;
        let flying = motion.map_or(0, |motion| shared.signed_ticks(motion.flying()));
        let (own, others) = motion.map_or((0, 0), |motion| (motion.own, motion.others));
        let reservations = motion.and_then(|motion| motion.reservations.as_deref());
        let reserved =
            reservations.map_or(0, |it| shared.ticks(it.units().min(shared.debit_max())));
        // The level as peers can know it.
        let seen = (available + flying).min(cap);
        let allowance = match n {
            // Nobody else spends of this group's part.
            1 => available + flying,
            _ => allowance(shared, seen - reserved, (own, others), view, hash),
        };
        let interval = shared.flow(sync_interval_ns);
        // More than one and a half intervals of the group's refill. What a fixed window has left comes back
        // in no other way than by being told.
        let is_rich = 2 * size as i128 * seen > 3 * n as i128 * interval || shared.is_fixed();
        let is_stocked = is_rich || shared.full() < shared.brisk_intervals() * interval;
        let is_modest = own < shared.scale.fair(n) / 2;
        let is_shared = n > 1 && shared.may_wait();
        let may_hold = is_shared && is_stocked && (is_modest || (flying > 0 && is_rich));
        // A level that refills a unit for every node in one interval is worth no messages.
        let is_slow = shared.level().is_none() || interval < size as i128 * unit;
        let is_low = available - reserved < n as i128 * unit;
        Self {
            level,
            burden,
            available,
            cap,
            allowance,
            flying,
            is_stocked,
            may_hold,
            is_scarce: is_shared && (is_small(shared, n) || (is_low && is_slow)),
            reserved,
            reservation: reservations.and_then(Reservations::own),
            n,
            size,
        }
    }

    /// The same for a node whose sync side runs (`is_alive`), and otherwise for a group of one: then
    /// nothing is known of the peers of the view.
    pub(crate) fn seen(
        shared: &SharedBucket,
        hash: u64,
        level: i128,
        burden: Burden,
        motion: Option<&Motion>,
        (view, is_alive): (&View, bool),
        sync_interval_ns: u64,
    ) -> Self {
        if is_alive {
            return Self::new(shared, hash, level, burden, motion, view, sync_interval_ns);
        }
        // What peers may not know is taken from this node's part alone, as in a split.
        let unpublished = motion.map_or(0, |motion| shared.signed_ticks(motion.unpublished));
        let level = level + unpublished;
        let burden = Burden { ticks: burden.ticks + unpublished, ..burden };
        Self::new(shared, hash, level, burden, motion, &view.alone(), sync_interval_ns)
    }

    /// Where a bucket stands that nobody else has.
    pub(crate) fn lone(shared: &SharedBucket, level: i128) -> Self {
        let cap = shared.full();
        Self {
            level,
            burden: Burden::default(),
            available: level,
            cap,
            allowance: level,
            flying: 0,
            is_stocked: false,
            may_hold: false,
            is_scarce: false,
            reserved: 0,
            reservation: None,
            n: 1,
            size: 1,
        }
    }

    /// Whether `units` may be spent.
    pub(crate) fn judge(&self, shared: &SharedBucket, units: u64) -> Judgement {
        let cost = shared.ticks(units);
        if !self.covers(cost) {
            Judgement::Limit
        } else if self.fits_share(cost) || self.fits_reservation(shared, units) {
            Judgement::Fits
        } else {
            Judgement::Share
        }
    }

    fn fits_share(&self, cost: i128) -> bool {
        self.has_free(cost) && self.flying + cost <= self.allowance
    }

    /// Whether a check of `units` spends this node's reservation. A smaller check does so only if it has to, and
    /// no check waits for the units.
    pub(super) fn fits_reservation(&self, shared: &SharedBucket, units: u64) -> bool {
        let Some(own) = self.reservation.filter(Reservation::is_granted) else { return false };
        let cost = shared.ticks(units);
        let is_spare = own.is_kept() && (1..own.cost).contains(&units) && !self.fits_share(cost);
        (units == own.cost || is_spare) && self.has_free(cost - shared.ticks(own.units()))
    }

    pub(super) fn has_reservation(&self) -> bool {
        self.reservation.is_some()
    }

    /// Whether the group has `cost` ticks that no node has reserved.
    pub(super) fn has_free(&self, cost: i128) -> bool {
        self.available - self.reserved >= cost
    }

    /// Whether the group has `cost` ticks, whoever of it may spend them.
    pub(crate) fn covers(&self, cost: i128) -> bool {
        self.available >= cost
    }

    /// Whether waiting for an acknowledgement may help where the share is too small.
    pub(crate) fn may_hold(&self) -> bool {
        self.may_hold
    }

    /// Whether a check of `units` that its share refuses can have a reservation, or wait for the one that is
    /// there. A larger cost takes the place of one that no check waits for.
    pub(super) fn may_reserve(&self, shared: &SharedBucket, units: u64) -> bool {
        let cost = shared.ticks(units);
        let is_needed = self.n > 1 && (units > 1 || (units == 1 && self.is_scarce));
        match self.reservation {
            None => is_needed && self.has_free(cost),
            Some(own) if own.cost == units => true,
            Some(own) => {
                own.is_kept() && own.cost < units && self.has_free(cost - shared.ticks(own.units()))
            }
        }
    }

    /// Whether reservations block a check of `units`, and an objection reaches every node that may have one.
    pub(super) fn may_object(&self, shared: &SharedBucket, units: u64) -> bool {
        self.n == self.size && !self.has_free(shared.ticks(units))
    }

    /// Time until every node may have a unit in flight, where the last units are not reserved.
    pub(crate) fn shared_after(&self, shared: &SharedBucket) -> Wait {
        if self.is_scarce || !shared.may_wait() {
            return Wait::ZERO;
        }
        wait(shared, shared.ticks(self.n as u64) - self.available)
    }

    /// Whether an exchange before the next tick is worth its messages.
    pub(super) fn is_stocked(&self) -> bool {
        self.is_stocked
    }

    /// Whether an early flush is wanted when `unpublished` ticks are in no batch yet, or when a check
    /// found the share too small.
    pub(crate) fn wants_flush(&self, unpublished: i128, is_short: bool) -> bool {
        self.is_stocked
            && (is_short || (unpublished > 0 && unpublished * FLUSH_PART >= self.allowance))
    }

    /// `ticks` were charged.
    pub(crate) fn moved(&mut self, ticks: i128) {
        self.available -= ticks;
        if self.n == self.size {
            self.level -= ticks;
        } else {
            self.burden.ticks += ticks;
        }
    }

    /// Whole units that this node may have in flight.
    pub(crate) fn allowance_units(&self, shared: &SharedBucket) -> i64 {
        let units = self.allowance.div_euclid(i128::from(shared.per_unit()));
        i64::try_from(units).unwrap_or(i64::MAX)
    }

    /// Whole units of the capacity that belong to the group.
    pub(crate) fn part_units(&self, shared: &SharedBucket) -> u64 {
        u64::try_from(self.cap / i128::from(shared.per_unit())).unwrap_or(u64::MAX)
    }

    /// Whole units that the group may still spend.
    pub(crate) fn remaining(&self, shared: &SharedBucket) -> u64 {
        let units = self.available.max(0) / i128::from(shared.per_unit());
        u64::try_from(units).map_or(shared.capacity(), |units| units.min(shared.capacity()))
    }

    /// Time until the bucket is as if untouched.
    pub(crate) fn reset_after(&self, shared: &SharedBucket) -> Wait {
        self.drained_after(shared, 0)
    }

    /// Time until everything that was spent has drained, but for `own` units that were spent last.
    pub(crate) fn drained_after(&self, shared: &SharedBucket, own: u64) -> Wait {
        let (below, own) = (shared.full() - self.level, shared.ticks(own));
        let (below, burden) = match self.n == self.size {
            true => (below - own, self.burden.ticks),
            false => (below, self.burden.ticks - own),
        };
        wait(shared, below.max(0) + self.paid_back_in(burden))
    }

    /// Time until a cost of `cost` units fits if nobody else spends; none if it cannot while the
    /// members that are missing stay away.
    pub(crate) fn fits_after(
        &self,
        shared: &SharedBucket,
        cost: u64,
        view: &View,
        hash: u64,
    ) -> Option<Wait> {
        let wanted = shared.ticks(cost);
        if self.n == self.size {
            return Some(wait(shared, wanted - self.available));
        }
        if wanted > self.cap {
            return None;
        }
        let full = shared.full();
        // The part must cover the cost and what was charged.
        let covered = (wanted + self.burden.ticks).max(0);
        let unit = i128::from(shared.per_unit());
        let units = u64::try_from((covered + unit - 1) / unit).unwrap_or(u64::MAX);
        let level = i128::try_from(view.whole_of(units, hash)).unwrap_or(i128::MAX);
        let ticks = match level.checked_mul(unit) {
            Some(level) if level <= full => level - self.level,
            // A full level does not suffice: from then on its refill pays the charge back.
            _ => full - self.level + self.paid_back_in(covered - self.cap),
        };
        Some(wait(shared, ticks))
    }

    /// Ticks of time in which a full level pays `charge` back: the group's part of the rate does.
    fn paid_back_in(&self, charge: i128) -> i128 {
        let (n, size) = (self.n as i128, self.size as i128);
        let flow = charge.max(0) * size - i128::from(self.burden.remainder);
        (flow.max(0) + n - 1) / n
    }
}

/// Ticks that one of several nodes may have in flight of the `free` ticks that no node has reserved, by its own
/// demand and that of the others.
fn allowance(
    shared: &SharedBucket,
    free: i128,
    (own, others): (u32, u32),
    view: &View,
    hash: u64,
) -> i128 {
    if free <= 0 {
        return free;
    }
    let (n, unit) = (view.reach(), i128::from(shared.per_unit()));
    let is_first = || free >= n as i128 * unit || i128::from(view.rank(hash)) < free / unit;
    let (slack, trust) = match shared.accuracy {
        Accuracy::Fast => (SLACK, TRUST_FAST),
        Accuracy::Balanced if is_first() => (SLACK, TRUST),
        Accuracy::Balanced => (0, 0),
    };
    let share = Share::new(n, own, others).of(free);
    let share = match shared.accuracy {
        Accuracy::Fast => share,
        // Of a small limit, the units of the first nodes in the order are nearly all that there is.
        Accuracy::Balanced if is_small(shared, n) => 0,
        // A crash forgets what is in flight, and a cut hides it.
        Accuracy::Balanced => share.min(shared.full() / 2),
    };
    let trusted = if others < IDLE { shared.ticks(trust).min(free / 2) } else { 0 };
    share.max(shared.ticks(slack).min(free)).max(trusted)
}

/// Whether the limit has fewer than two units for each of `n` nodes.
fn is_small(shared: &SharedBucket, n: usize) -> bool {
    shared.capacity() < 2 * n as u64
}

fn wait(shared: &SharedBucket, ticks: i128) -> Wait {
    let wait = |ticks| shared.level().map_or(Wait::ZERO, |level| level.wait(ticks));
    u64::try_from(ticks.max(0)).map_or(Wait::NEVER, wait)
}
