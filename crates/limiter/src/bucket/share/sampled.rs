//! The share of a limit that is [sampled](crate::bucket::Sampler), in a whole cluster.

use super::Share;
use crate::bucket::parameters::Parameters;

impl Share {
    /// Whether the level alone decides. Checks then record neither demand nor denials.
    #[inline(always)]
    pub(in crate::bucket) fn is_sampled(&self, parameters: &Parameters) -> bool {
        parameters.tolerates_debt() && self.is_whole()
    }

    /// Gives every key what `when_late` gives a quiet one, at once.
    #[cold]
    pub(super) fn follow_level_alone(&mut self, parameters: &Parameters) {
        self.allowance = parameters.ticks(parameters.sampled_allowance());
        self.overdraft = parameters.ticks(parameters.sampled_overdraft());
        self.has_recent_denial = false;
    }
}
