//! The share of a bucket whose [level alone decides](LevelSampling::is_by_level).

use super::Share;
use crate::bucket::parameters::Parameters;
use crate::bucket::sampling::LevelSampling;

impl Share {
    /// Whether the level alone decides. Checks then record neither demand nor denials.
    #[inline(always)]
    pub(in crate::bucket) fn is_by_level(&self) -> bool {
        self.is_by_level
    }

    /// Gives every key what `when_late` gives a quiet one, at once.
    #[cold]
    pub(super) fn follow_level_alone(&mut self, parameters: &Parameters, sampling: LevelSampling) {
        self.is_by_level = true;
        self.allowance = parameters.ticks(sampling.allowance(parameters));
        self.overdraft = parameters.ticks(sampling.overdraft(parameters));
        self.has_recent_denial = false;
    }
}
