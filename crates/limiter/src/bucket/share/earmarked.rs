//! Whether a check can make an [earmark](crate::bucket::earmark), or spend one.

use super::Share;
use crate::bucket::earmark::{CheckTurn, KeptUnits};
use crate::bucket::parameters::Parameters;

impl Share {
    pub(crate) fn has_kept_units(&self) -> bool {
        self.own.kept.is_some()
    }

    /// Whether units are kept for checks of exactly `cost`.
    pub(in crate::bucket) fn keeps_cost(&self, cost: u64) -> bool {
        self.own.kept.is_some_and(|kept| kept.cost == cost)
    }

    /// The units that this node's deferred checks will surely take if they can.
    pub(crate) fn waiting_units(&self) -> u64 {
        if self.own.is_in_doubt { 0 } else { self.own.waiting }
    }

    /// The ticks of all deferred checks, and of `cost` more units.
    pub(super) fn with_waiting(&self, parameters: &Parameters, cost: u64) -> i128 {
        parameters.ticks(self.own.waiting.saturating_add(cost))
    }

    /// Whether a deferred check of `cost` spends its own earmark. The proof of the ceiling needs
    /// even such a check to leave the peers' earmarks in the level.
    pub(in crate::bucket) fn fits_own(
        &self,
        parameters: &Parameters,
        cost: u64,
        turn: CheckTurn,
    ) -> bool {
        turn == CheckTurn::Granted && self.peers_leave(parameters, cost)
    }

    /// Whether the share has come to cover a check that waits for the grant of its `cost`. A window
    /// or log would lose the units for as long as they wait.
    pub(in crate::bucket) fn covers_earmarked(
        &self,
        parameters: &Parameters,
        cost: u64,
        turn: CheckTurn,
    ) -> bool {
        turn == CheckTurn::Earmarked
            && self.has_free(0)
            && self.unseen + parameters.ticks(cost) <= self.allowance
    }

    /// Whether a check of `cost` spends the kept units. A smaller one does so only if it must.
    pub(in crate::bucket) fn fits_kept(&self, parameters: &Parameters, cost: u64) -> bool {
        let Some(kept) = self.own.kept.filter(KeptUnits::is_granted) else { return false };
        let is_spare =
            (1..kept.cost).contains(&cost) && !self.node_may_spend(parameters.ticks(cost));
        (cost == kept.cost || is_spare) && self.peers_leave(parameters, cost)
    }

    /// Whether the group has `units` that no peer has earmarked.
    pub(super) fn peers_leave(&self, parameters: &Parameters, units: u64) -> bool {
        self.has_free(parameters.ticks(units) - parameters.ticks(self.own.units))
    }

    /// Whether `cost` units can be earmarked now. They may displace those kept for a smaller cost.
    pub(in crate::bucket) fn may_earmark(&self, parameters: &Parameters, cost: u64) -> bool {
        let displaced = self.own.kept.filter(|kept| kept.cost < cost).map_or(0, |it| it.units());
        self.reach > 1
            && cost > 0
            && self.has_free(parameters.ticks(cost) - parameters.ticks(displaced))
    }

    /// Whether the client of a denied check of `cost` gets kept units, or can wait for those that
    /// are. It needs none if an acknowledgement of its demand will earn the units.
    pub(in crate::bucket) fn may_keep(&self, parameters: &Parameters, cost: u64) -> bool {
        let is_needed = match self.own.kept {
            None => cost > 1 || self.is_scarce(parameters),
            Some(kept) => kept.cost < cost,
        };
        self.keeps_cost(cost) || (is_needed && self.may_earmark(parameters, cost))
    }

    /// Whether the share will still cover `cost` after a wait, whatever the peers claim meanwhile.
    pub(in crate::bucket) fn is_ample(&self, parameters: &Parameters, cost: u64) -> bool {
        self.unseen + self.with_waiting(parameters, cost) <= self.guaranteed()
    }

    /// Whether a check of `cost` that exceeds the share would pass after making an earmark, or
    /// after objecting to those of peers. An objection must reach every member.
    pub(crate) fn is_obtainable(&self, parameters: &Parameters, cost: u64) -> bool {
        let may_object = self.is_whole() && !self.has_free(parameters.ticks(cost));
        may_object || self.keeps_cost(cost) || self.may_earmark(parameters, cost)
    }
}
