//! Passes the cluster's weight on to the limits that can be [sampled](crate::bucket::Sampler), and their
//! tolerated debt on to other processes.

use super::handle::Replica;
use crate::bucket::{CommonWeight, Parameters, SampledAs, SampledGroup, Sampler};
use crate::model::{Delta, LimitRecord, SavedBucket};
use crate::plan::{ActivePlan, Rule};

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
        self.has_short_path && self.own_parameters().any(|it| it.sampled_as != SampledAs::Never)
    }

    /// Gives each limit as much of `weight` as it can have, and lets its tolerated debt shrink for
    /// `elapsed_ns`. Call this in each sync round in which the weight is above 1, or the sampler
    /// [is active](Sampler::is_active).
    pub fn follow_weight(
        &self,
        weight: u64,
        group: SampledGroup,
        elapsed_ns: u64,
    ) -> SampledLimits {
        let (sampler, mut all) = (&self.sync.sampler, SampledLimits::NONE);
        let plans_weight = if group.samples_plans { weight } else { 1 };
        let levels = || {
            let weight_of =
                |rule: &Rule| if rule.named_plan().is_some() { plans_weight } else { weight };
            let all = self.plan.rules_and_plans();
            let all = all.filter_map(move |rule| Some((rule.parameters()?, weight_of(rule))));
            all.filter(|(it, _)| matches!(it.sampled_as, SampledAs::Level(_)))
        };
        let sampled = levels().filter(|(_, own_weight)| *own_weight == weight);
        let least_burst = sampled.map(|(it, _)| it.capacity()).min().unwrap_or(1);
        for (parameters, weight) in levels() {
            let common = CommonWeight { weight, least_burst };
            let sampling = sampler.of(parameters).following(parameters, common, group, elapsed_ns);
            sampler.store(parameters, sampling);
            all.weight = all.weight.max(sampling.weight);
            all.tolerates_debt |= sampling.debt > 0;
        }
        sampler.set_weight(weight, plans_weight, all.tolerates_debt);
        all.weight =
            self.own_parameters().map(|it| sampler.hold_weight(it)).fold(all.weight, u64::max);
        all
    }

    fn own_parameters(&self) -> impl Iterator<Item = &Parameters> {
        self.plan.rules_and_plans().filter_map(Rule::parameters)
    }

    /// Counts those of a batch's `deltas` that belong to named plans, during an overload.
    #[inline]
    pub(super) fn count_plan_deltas(&self, deltas: &[Delta]) {
        if self.plan.has_named_plans() && self.sync.sampler.is_active() {
            let is_on_plan = |it: &&Delta| self.plan.limit_bucket(it.bucket) != it.bucket;
            self.sync.sampler.add_plan_deltas(deltas.iter().filter(is_on_plan).count());
        }
    }
}

/// Appends a record for each limit that tolerates a debt. A process that gets the buckets without it would
/// deny honest keys for their samples.
pub(crate) fn save_debts(plan: &ActivePlan, sampler: &Sampler, out: &mut Vec<SavedBucket>) {
    for rule in plan.rules_and_plans().filter(|_| sampler.is_active()) {
        let Some(parameters) = rule.parameters() else { continue };
        let debt = sampler.of(parameters).kept_debt(parameters);
        out.extend((debt > 0).then(|| LimitRecord::ToleratedDebt(debt).to_saved(rule.id())));
    }
}
