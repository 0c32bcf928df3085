//! *Sample and hold*, after Estan and Varghese: in an overload, a key without a bucket gets one only with the
//! probability cost / weight. Its other checks pass and leave nothing, so nobody is overcharged.

use std::sync::atomic::Ordering;

use super::{SampledAs, Sampler, WEIGHT_MAX};
use crate::bucket::parameters::Parameters;
use crate::model::SaveScope;

/// A key gains less than this fraction of its quota on average.
const GAIN_PART: u64 = 10;
/// A smaller limit may guard a login, where each try counts.
const CAPACITY_MIN: u64 = 100;
/// A bucket is stored, merged and kept for long, so each step of the cluster's weight counts this many times.
const WEIGHT_SCALE: u64 = 8;

impl Parameters {
    /// The largest weight of sample and hold, or 1 if the quota is too small or too short for that. A key
    /// would soon have a new bucket in a short one, and gain again.
    pub(crate) fn hold_weight_max(&self) -> u64 {
        if self.capacity() < CAPACITY_MIN || !self.is_in(SaveScope::Lasting) {
            return 1;
        }
        (self.capacity() / GAIN_PART).min(WEIGHT_MAX)
    }
}

impl Sampler {
    /// The weight with which a new key under `parameters` gets its bucket. With 1, each does.
    #[inline]
    pub(crate) fn hold_weight(&self, parameters: &Parameters) -> u64 {
        let weight = match parameters.sampled_as {
            SampledAs::Held => &self.weight,
            SampledAs::HeldOnPlan => &self.plans_weight,
            SampledAs::Never | SampledAs::Level(_) => return 1,
        };
        let steps = weight.load(Ordering::Relaxed) - 1;
        (steps * WEIGHT_SCALE).clamp(1, parameters.hold_weight_max())
    }

    /// For how long a full level keeps its bucket: until it would have refilled what its key gains with
    /// a new one. A key could otherwise pause for a unit or two, and gain that again.
    #[inline]
    pub(crate) fn holding_ns(&self, parameters: &Parameters) -> u64 {
        match self.hold_weight(parameters) {
            1 => 0,
            weight => parameters.refill_ns(weight),
        }
    }
}
