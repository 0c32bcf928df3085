//! The times until a level has refilled enough, for `retry_after` and `reset_after`.

use super::Share;
use super::ranks::CUSHION_PART;
use crate::bucket::group::units_for_quota;
use crate::bucket::parameters::Parameters;
use crate::model::{View, Wait};

impl Share {
    /// The time until every node may have one unit in flight, unless the last units are earmarked.
    pub(crate) fn until_unit_each(&self, parameters: &Parameters) -> Wait {
        if self.is_scarce(parameters) {
            return Wait::ZERO;
        }
        let each = self.unit_each(parameters).min(self.low_mark(parameters));
        refill_time(parameters, each.max(parameters.ticks(self.reach as u64)) - self.available)
    }

    /// The time until an overloaded level has a unit for every node, or is no longer low. This
    /// node's usage in flight must first be `acknowledged`.
    pub(crate) fn until_own_unit(
        &self,
        parameters: &Parameters,
        acknowledged: Wait,
        view: &View,
        hash: u64,
    ) -> Wait {
        let until = |free| self.until_available(parameters, free + self.earmarked, view, hash);
        let in_flight = if self.unseen > 0 { acknowledged } else { Wait::ZERO };
        until(self.unit_each(parameters)).max(in_flight).min(until(self.low_mark(parameters)))
    }

    /// The level from which every node may have a unit in flight, even under overload.
    fn unit_each(&self, parameters: &Parameters) -> i128 {
        let nodes = self.reach as u64;
        parameters.ticks(nodes + (nodes - 1) / (CUSHION_PART - 1))
    }

    /// The time until a level is idle.
    #[inline]
    pub(crate) fn until_idle(&self, parameters: &Parameters) -> Wait {
        refill_time(
            parameters,
            (parameters.full() - self.level).max(0) + self.to_repay(self.deduction.ticks),
        )
    }

    /// The time until a level covers `units`, if no node spends. It is [`Wait::NEVER`] if that
    /// needs the missing members.
    pub(crate) fn until_covered(
        &self,
        parameters: &Parameters,
        units: u64,
        view: &View,
        hash: u64,
    ) -> Wait {
        let wanted = parameters.ticks(units);
        if !self.is_whole() && wanted > self.capacity {
            return Wait::NEVER;
        }
        self.until_available(parameters, wanted, view, hash)
    }

    /// The time until the group may spend `wanted` ticks, if no node spends.
    fn until_available(
        &self,
        parameters: &Parameters,
        wanted: i128,
        view: &View,
        hash: u64,
    ) -> Wait {
        if self.is_whole() {
            return refill_time(parameters, wanted - self.available);
        }
        // The partition quota must cover them and the unreplicated usage.
        let (full, unit) = (parameters.full(), parameters.ticks(1));
        let needed = (wanted + self.deduction.ticks).max(0);
        let units =
            u64::try_from(parameters.units(needed + unit - 1)).expect("both are below 2^63");
        let ticks =
            match units_for_quota(parameters, view, units, hash).cast_signed().checked_mul(unit) {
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

#[inline]
fn refill_time(parameters: &Parameters, ticks: i128) -> Wait {
    let wait = |ticks| parameters.level().map_or(Wait::ZERO, |level| level.wait(ticks));
    u64::try_from(ticks.max(0)).map_or(Wait::NEVER, wait)
}
