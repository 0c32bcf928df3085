//! Recognises a key that asks for more than its limit. Messages and deferred checks gain it nothing.

use super::Share;
use crate::bucket::parameters::Parameters;

/// A level is low below the refill of this many sync intervals. Under steady overload, the shares
/// keep it at a little more than one.
const LOW_INTERVALS: u64 = 2;

impl Share {
    /// Whether the key asks for more than its limit: a check was denied, and the level is still
    /// low. Coordination would gain nothing then, because the shares hand out all of the refill.
    pub(crate) fn is_overloaded(&self, parameters: &Parameters) -> bool {
        self.is_drained(parameters)
            && self.reservation.is_none()
            // A window or log cannot save its last units until the ranks reach them.
            && (parameters.level().is_some() || !self.is_scarce(parameters))
    }

    /// Whether a check was denied recently, and few units have returned since.
    pub(super) fn is_drained(&self, parameters: &Parameters) -> bool {
        self.has_recent_denial
            && (parameters.ticks(1)..self.low_mark(parameters)).contains(&self.divided())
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
        let refill = parameters.flow(LOW_INTERVALS * self.sync_interval_ns);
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
