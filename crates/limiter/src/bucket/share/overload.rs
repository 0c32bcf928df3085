//! Recognises a key that asks for more than its limit. Messages and deferred checks gain it nothing.

use super::Share;
use crate::bucket::parameters::Parameters;
use crate::bucket::reservation::WaitingUnits;

/// A level is low below the refill of this many sync intervals and round trips. Under steady
/// overload, the shares keep it at a little more than one of each.
const LOW_INTERVALS: u64 = 2;

/// How far a check has come in waiting for its units.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CheckTurn {
    /// It does not wait.
    New,
    /// It is deferred without a reservation, and has time left.
    Queued,
    /// It has made a reservation.
    Reserved,
}

impl Share {
    /// Whether a check of `cost` ticks goes on waiting, even if a later one has overloaded the
    /// bucket. It does so until other nodes take its units.
    pub(crate) fn keeps_place(&self, turn: CheckTurn, cost: i128) -> bool {
        match turn {
            CheckTurn::New => false,
            CheckTurn::Queued => self.has_free(cost),
            CheckTurn::Reserved => self.has_reservation(),
        }
    }

    /// Whether a check of `units`, which the share does not cover, shows that the key asks for more
    /// than its limit. It must not wait then, or one key would take all places for deferred checks.
    pub(crate) fn is_overloaded(&self, parameters: &Parameters, units: u64) -> bool {
        let WaitingUnits { covered, surplus, is_in_doubt } = self.waiting();
        let has_room = self.covers_queued(parameters, units);
        if covered > 0 && has_room && self.has_free(parameters.ticks(units)) {
            return false;
        }
        if self.is_drained(parameters) {
            // The shares hand out all single units of a level. A window or log cannot save its last
            // ones until the ranks reach them.
            let needs_reservation =
                units > 1 || (parameters.level().is_none() && self.is_scarce(parameters));
            return !(needs_reservation && self.may_reserve_now(parameters, units));
        }
        // An exact limiter would have charged the checks that wait, and refilled since. If other
        // limits deny some of them, they take less.
        let spare = parameters.flow(self.round_trip_ns.into())
            + if is_in_doubt { self.capacity } else { 0 };
        let waiting = covered.saturating_add(surplus);
        !has_room && !self.group_has(parameters.ticks(waiting.saturating_add(units)) - spare)
    }

    /// Whether a check was denied recently, and few units have returned since.
    pub(crate) fn is_drained(&self, parameters: &Parameters) -> bool {
        self.has_recent_denial && {
            let (unit, mark, free) =
                (parameters.ticks(1), self.low_mark(parameters), self.divided());
            // If all units are reserved, their client may be gone, and a check must be able to object.
            let left = if free >= unit { free } else { free + self.reserved };
            mark > unit && left < mark
        }
    }

    /// Whether the level is so high that a denial is no sign of overload.
    pub(crate) fn has_recovered(&self, parameters: &Parameters) -> bool {
        let mark = self.low_mark(parameters);
        mark > 0 && self.divided() >= mark
    }

    /// The free ticks from which a bucket is no longer overloaded.
    pub(super) fn low_mark(&self, parameters: &Parameters) -> i128 {
        if self.reach == 1 || !parameters.refills_steadily() {
            return 0;
        }
        let refill = parameters
            .flow(LOW_INTERVALS * (self.sync_interval_ns + u64::from(self.round_trip_ns)));
        (refill * self.reach as i128 / self.size as i128).min(self.capacity / 2)
    }

    /// Whether a message is justified. It is not if denials show that the last units find takers
    /// anyway, unless the bucket would overflow before the next sync round.
    pub(crate) fn is_worth_flushing(&self, parameters: &Parameters) -> bool {
        let interval = parameters.flow(self.sync_interval_ns);
        !self.has_recent_denial
            || self.is_high(parameters)
            || parameters.full() < parameters.fast_refill_intervals() * interval
    }

    /// Whether the level exceeds the group's refill of one and a half sync intervals. A fixed
    /// window has no refill, so any rest counts as high.
    fn is_high(&self, parameters: &Parameters) -> bool {
        let seen = (self.available + self.unseen).min(self.capacity);
        let interval = parameters.flow(self.sync_interval_ns);
        2 * self.size as i128 * seen > 3 * self.reach as i128 * interval || parameters.is_fixed()
    }
}
