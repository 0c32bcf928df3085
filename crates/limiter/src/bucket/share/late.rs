//! What `when_late` admits, and how long a denial suspends that and the overdraft.

use super::Share;
use crate::bucket::demand::IDLE;
use crate::bucket::parameters::Parameters;
use crate::model::WhenLate;

impl Share {
    /// Whether a check of `cost` that exceeds the share passes, once it cannot wait for the peers.
    pub(crate) fn passes_late(&self, parameters: &Parameters, cost: u64) -> bool {
        self.fits_late(parameters, cost)
            && (!self.has_recent_denial || self.has_recovered(parameters))
            && self.peers_leave(parameters, cost)
    }

    /// Whether a check of `cost` is denied for `share` only because `when_late` or the overdraft is
    /// suspended. Such a denial must not renew the suspension, which would then never end.
    #[cold]
    pub(crate) fn is_only_suspended(&self, parameters: &Parameters, cost: u64) -> bool {
        let overdraft = parameters.ticks(parameters.leeway.overdraft.into());
        let fits_overdraft = self.unseen + parameters.ticks(cost) <= overdraft;
        // Beside a busy peer there is no overdraft anyway, and the denied demand must earn a share.
        let would_be_quiet = self.demand.1 < IDLE;
        self.has_recent_denial
            && self.peers_leave(parameters, cost)
            && (self.fits_late(parameters, cost) || (fits_overdraft && would_be_quiet))
    }

    /// Whether the bucket has filled up since the denial that suspends `when_late`. The next honest
    /// burst could otherwise reach a low level, count as overload, and renew the suspension.
    #[inline(always)]
    pub(crate) fn has_recovered(&self, parameters: &Parameters) -> bool {
        self.has_recent_denial
            && parameters.leeway.when_late == WhenLate::Allow
            && self.available >= parameters.full()
    }

    /// Whether `when_late` extends to a check of `cost`. The node then has at most one burst in
    /// flight. In a partition, each node would get the quota of its whole group that way.
    fn fits_late(&self, parameters: &Parameters, cost: u64) -> bool {
        parameters.leeway.when_late == WhenLate::Allow
            && self.is_whole()
            && cost <= parameters.leeway.overdraft.into()
            && self.unseen + parameters.ticks(cost) <= self.capacity
    }
}
