//! What a node may spend beyond its share, if the limit has an [overdraft](crate::Overdraft).

use super::Share;
use crate::bucket::demand::IDLE;
use crate::bucket::group::GroupView;
use crate::bucket::parameters::Parameters;

impl Share {
    /// Raises the allowance of a quiet key to the overdraft, as far as the known level covers it.
    pub(super) fn add_overdraft(&mut self, parameters: &Parameters, group: &GroupView, hash: u64) {
        if !self.is_quiet() {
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

    /// Whether the key may use any of its overdraft at present.
    pub(crate) fn has_overdraft(&self) -> bool {
        self.overdraft > 0
    }

    /// Whether nothing shows that the nodes compete for the bucket.
    fn is_quiet(&self) -> bool {
        !self.has_recent_denial && self.earmarked == 0 && self.demand.1 < IDLE
    }
}
