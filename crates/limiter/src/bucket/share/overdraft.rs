//! What a node may spend beyond its share, if the limit has an [overdraft](crate::Overdraft).

use super::Share;
use super::ranks::LARGE_BURST_MIN;
use crate::bucket::demand::IDLE;
use crate::bucket::group::GroupView;
use crate::bucket::parameters::Parameters;
use crate::model::WhenLate;

impl Share {
    /// Raises the allowance of a quiet key to the overdraft, as far as the known level covers it.
    pub(super) fn add_overdraft(&mut self, parameters: &Parameters, group: &GroupView, hash: u64) {
        if !self.is_quiet() {
            if self.keeps_one_unit(parameters) {
                self.overdraft = parameters.ticks(1);
                self.allowance = self.allowance.max(self.overdraft);
            }
            return;
        }
        // A partition quota may have each member's overdraft already, which must not count twice.
        let lent = match self.is_whole() {
            true => 0,
            false => group.lent_by_peers(parameters, self.level, hash),
        };
        let overdraft = parameters.ticks(parameters.leeway.overdraft.into());
        self.overdraft = overdraft.min(self.divided() - lent).max(0);
        if self.overdraft > 0 {
            self.allowance = self.allowance.max(self.overdraft);
        }
    }

    /// Whether nothing shows that the nodes compete for the bucket.
    fn is_quiet(&self) -> bool {
        !self.has_recent_denial && self.earmarked == 0 && self.demand.1 < IDLE
    }

    /// Whether a denied key keeps one unit of its overdraft.
    ///
    /// A slow limit, such as `100/min`, refills too little to count as overloaded. Each of its units
    /// would cost an earmark and a flush. Instead, every node takes a unit when it sees one, and
    /// reports it in its sync round. If several take the same unit, the refill repays that debt.
    #[inline]
    fn keeps_one_unit(&self, parameters: &Parameters) -> bool {
        self.has_recent_denial
            && self.earmarked == 0
            && self.is_whole()
            && parameters.leeway.when_late == WhenLate::Allow
            // The debt of one unit per node must stay below a burst.
            && parameters.capacity() >= LARGE_BURST_MIN.max(self.size as u64)
            && !self.can_overload(parameters)
    }
}
