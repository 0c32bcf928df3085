//! Recognises a key that asks for more than its limit. Messages and deferred checks gain it
//! nothing.

use super::Share;
use crate::bucket::parameters::Parameters;
use crate::bucket::ticks::divide;

/// A level is low below the refill of this many sync intervals and round trips. Under steady
/// overload, the shares keep it at a little more than one of each.
const LOW_INTERVALS: u64 = 2;

impl Share {
    /// Whether a check of `units`, which the share does not cover, shows that the key asks for more
    /// than its limit. It must not wait then, or one key would take all places for deferred checks.
    pub(crate) fn is_overloaded(&self, parameters: &Parameters, units: u64) -> bool {
        let has_free = self.has_free(parameters.ticks(units));
        if !self.is_drained(parameters) {
            return !has_free && !self.has_place(parameters, units);
        }
        // The level may look low only because of the checks that wait here.
        let kept = self.own.kept.map_or(0, |kept| kept.units());
        let sent = self.own.units - kept - self.own.unpublished;
        if has_free && self.divided() + parameters.ticks(sent) >= self.low_mark(parameters) {
            return false;
        }
        // The shares hand out all single units of a level. A window or log cannot save its last
        // ones until the ranks reach them.
        let needs_earmark =
            units > 1 || (parameters.level().is_none() && self.is_scarce(parameters));
        // Earmarked units lie idle for a round trip, so a node has one message's worth at a time.
        let is_first = sent == 0
            && self
                .own
                .kept
                .is_none_or(|it| it.cost < units || (it.cost == units && it.is_joinable()));
        !(needs_earmark && is_first && self.may_earmark(parameters, units))
    }

    /// Whether an exact limiter may have `units` left. It would have charged the checks that wait
    /// here, and refilled since. If other limits deny some of them, they take less.
    pub(crate) fn has_place(&self, parameters: &Parameters, units: u64) -> bool {
        let spare = parameters.flow(self.round_trip_ns.into())
            + if self.own.is_in_doubt { self.capacity } else { 0 };
        self.group_has(self.with_waiting(parameters, units) - spare)
    }

    /// Whether the limit refills so fast that a low level can still have a unit.
    pub(crate) fn can_overload(&self, parameters: &Parameters) -> bool {
        self.low_mark(parameters) > parameters.ticks(1)
    }

    /// Whether a check was denied recently, and few units have returned since.
    pub(crate) fn is_drained(&self, parameters: &Parameters) -> bool {
        self.has_recent_denial && self.can_overload(parameters) && {
            let free = self.divided();
            // If all units are earmarked, their client may be gone, and a check must be able to
            // object.
            let left = if free >= parameters.ticks(1) { free } else { free + self.announced };
            left < self.low_mark(parameters)
        }
    }

    /// Whether the bucket must remember a denial: as a sign of overload if the level is low, and at
    /// any level because it suspends an overdraft.
    pub(crate) fn remembers_denial(&self, parameters: &Parameters) -> bool {
        let mark = self.low_mark(parameters);
        mark == 0 || self.divided() < mark || parameters.leeway.overdraft > 0
    }

    /// The free ticks from which a bucket is no longer overloaded.
    pub(super) fn low_mark(&self, parameters: &Parameters) -> i128 {
        if self.reach == 1 || !parameters.refills_steadily() {
            return 0;
        }
        let refill = parameters
            .flow(LOW_INTERVALS * (self.sync_interval_ns + u64::from(self.round_trip_ns)));
        if self.is_whole() {
            return refill.min(self.capacity / 2);
        }
        let mark = divide(refill * self.reach as i128, self.size as u64).min(self.capacity / 2);
        // A partition quota grows by whole units, so a fraction would count as one more.
        let unit = parameters.ticks(1);
        if mark < unit { mark } else { mark - mark % unit }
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
