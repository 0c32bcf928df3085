//! The share of a restart's new process, which serves before it has rejoined.
//!
//! It treats the peers of the old process as late, and not as lost. Its usage still counts as in a
//! partition, so nothing needs undoing if they never answer.

use super::Share;
use crate::bucket::parameters::Parameters;
use crate::model::WhenLate;

impl Share {
    /// Widens the partition quota to that of a group which lacks only `missing` members.
    ///
    /// The peers spend the same units meanwhile. The allowance therefore grows only with `when_late`,
    /// whose price is a burst for each node anyway.
    ///
    /// The wider quota includes those of the lost members, so it also pays for their `relief`.
    pub(in crate::bucket) fn inherit(
        &mut self,
        parameters: &Parameters,
        missing: usize,
        relief: i64,
    ) {
        let passes_late = matches!(parameters.leeway.when_late, WhenLate::Allow)
            && missing == 0
            && !self.has_recent_denial;
        // The first peers to return could grant an earmark that the others know nothing of.
        if self.reach > 1 && !passes_late {
            return;
        }
        let reach = self.size.saturating_sub(missing);
        let quota = (self.level * reach as i128).div_euclid(self.size as i128);
        self.available = self.available.max(quota - self.deduction.ticks - i128::from(relief));
        if passes_late {
            self.allowance = self.available + self.unseen;
        }
    }
}
