//! Passes the cluster's weight on to the limits that can be [sampled](crate::bucket::Sampler).

use super::handle::Replica;
use crate::bucket::{CommonWeight, Parameters, SampledGroup};
use crate::plan::Rule;

/// What sampling has come to in all limits together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SampledLimits {
    /// The largest weight of any limit. With 1, all checks count exactly.
    pub weight: u64,
    /// Whether some limit lets its keys be in debt. That outlasts the samples.
    pub tolerates_debt: bool,
}

impl SampledLimits {
    /// No limit is sampled, or has been lately.
    pub const NONE: Self = Self { weight: 1, tolerates_debt: false };
}

impl Replica<'_> {
    /// Whether this node has a limit that it could sample. A witness must see all usage as it is.
    pub fn can_sample(&self) -> bool {
        self.has_short_path && self.plan.rules().iter().any(Rule::can_be_sampled)
    }

    /// Gives each limit as much of `weight` as it can have, and lets its tolerated debt shrink for
    /// `elapsed_ns`. Call this in each sync round, until the result is [`SampledLimits::NONE`].
    pub fn follow_weight(
        &self,
        weight: u64,
        group: SampledGroup,
        elapsed_ns: u64,
    ) -> SampledLimits {
        let mut all = SampledLimits::NONE;
        let least_burst = self.sampled_limits().map(Parameters::capacity).min().unwrap_or(1);
        for parameters in self.sampled_limits() {
            parameters.follow_weight(CommonWeight { weight, least_burst }, group, elapsed_ns);
            all.weight = all.weight.max(parameters.weight());
            all.tolerates_debt |= parameters.tolerates_debt();
        }
        all
    }

    /// Whether any limit has a weight above 1.
    pub fn is_sampling(&self) -> bool {
        self.sampled_limits().any(|it| it.weight() > 1)
    }

    fn sampled_limits(&self) -> impl Iterator<Item = &Parameters> {
        self.plan.rules().iter().filter(|rule| rule.can_be_sampled()).filter_map(Rule::parameters)
    }
}
