//! Everything that a node stores about one bucket.

use std::sync::Arc;

use super::footprint::Footprint;
use super::group::GroupView;
use super::hot::HotState;
use super::merge::UsageMath;
use super::parameters::{Allowance, Parameters};
use super::spent::Spent;
use super::ticks::saturated;
use super::unreplicated::Unreplicated;
use crate::algorithm::{Algorithm, Now};
use crate::model::When;

/// The state of one bucket. The default is an idle bucket, which needs no memory.
#[derive(Clone, Debug, Default)]
pub(crate) struct BucketRecord {
    /// The quota that an operator or a request gave this bucket instead of its rule's.
    pub(crate) own: Option<Arc<Allowance>>,
    pub(crate) usage: BucketUsage,
}

impl BucketRecord {
    /// The parameters of the usage, given those of the bucket's rule. Under an operator's `deny` or
    /// `unlimited`, the usage keeps ageing by the rule's.
    #[inline]
    pub(crate) fn parameters<'a>(
        &'a self,
        of_rule: Option<&'a Parameters>,
    ) -> Option<&'a Parameters> {
        self.own.as_deref().and_then(Allowance::parameters).or(of_rule)
    }

    /// Like [`Self::parameters`], together with the usage.
    #[inline]
    pub(crate) fn split<'a>(
        &'a mut self,
        of_rule: Option<&'a Parameters>,
    ) -> Option<(&'a Parameters, &'a mut BucketUsage)> {
        Some((self.own.as_deref().and_then(Allowance::parameters).or(of_rule)?, &mut self.usage))
    }
}

/// The usage of one bucket. A standalone node has only `spent`.
#[derive(Clone, Debug, Default)]
pub(crate) struct BucketUsage {
    pub(crate) spent: Spent,
    /// Present while some node has recent demand for the bucket.
    pub(crate) hot: Option<HotState>,
    /// Usage that missing members lack. It stays outside `spent` until they return.
    pub(crate) unreplicated: Option<Box<Unreplicated>>,
}

impl BucketUsage {
    /// Brings the replication state up to `now`. Call this before reading it.
    #[inline]
    pub(crate) fn advance(&mut self, parameters: &Parameters, group: &GroupView, now: Now) {
        if let Some(hot) = &mut self.hot {
            hot.fade(now.ns);
        }
        if self.unreplicated.is_some() {
            self.drain(parameters, group, now);
        }
    }

    /// Ages the unreplicated usage. For a level, the refill that it could not take repays it.
    #[cold]
    pub(crate) fn drain(&mut self, parameters: &Parameters, group: &GroupView, now: Now) {
        let Some(unreplicated) = &mut self.unreplicated else { return };
        match &parameters.algorithm {
            Algorithm::Count(counter) => unreplicated.age(counter, now),
            Algorithm::Level(level) => {
                let since_drain = level.elapsed(now.ns.saturating_sub(unreplicated.drained_ns()));
                let since_full = self.spent.full_at().map_or(u128::MAX, |full_at| {
                    let passed = level.tick(now.ns).wrapping_sub(full_at).cast_signed();
                    passed.max(0).unsigned_abs().into()
                });
                unreplicated.drain(now.ns, since_drain.min(since_full), group.reach, group.size);
            }
        }
        self.drop_replicated();
    }

    /// Moves the usage across a span of any length. See [`Spent::skip`].
    pub(crate) fn skip(
        &mut self,
        parameters: &Parameters,
        group: Option<&GroupView>,
        from: Now,
        to_ns: u64,
    ) {
        if let Some(group) = group {
            self.drain(parameters, group, from);
        }
        let Some(level) = parameters.level() else { return };
        let refill = self.spent.skip(level, from.ns, to_ns);
        if let (Some(unreplicated), Some(group)) = (&mut self.unreplicated, group) {
            unreplicated.drain(to_ns, refill, group.reach, group.size);
        }
    }

    /// Converts all usage to as many units of the parameters `to`. It must be drained up to `now`.
    pub(crate) fn convert(
        &mut self,
        from: &Parameters,
        to: &Parameters,
        group: Option<&GroupView>,
        now: Now,
    ) {
        let before = to.convert_ticks(from, self.spent.missing(from, now).into());
        self.spent.convert(from, to, group.map(|group| group.size), now);
        if let Some(hot) = &mut self.hot {
            hot.convert(from, to);
        }
        if let Some(unreplicated) = &mut self.unreplicated {
            unreplicated.convert(from, to, now);
            // A return must not cancel again the units that the new quota has just cut off.
            if unreplicated.ticks < 0 && to.level().is_some() {
                let cut = before - i128::from(self.spent.missing(to, now));
                unreplicated.ticks = saturated(i128::from(unreplicated.ticks) + cut).min(0);
            }
        }
    }

    /// Raises the usage to `total`, which counts the unreplicated usage too.
    pub(crate) fn include(&mut self, total: Spent, parameters: &Parameters, now: Now) {
        let apart = self.unreplicated.as_ref().map(|it| (When::Untimed, -i128::from(it.ticks)));
        let common = UsageMath { parameters, now, own: &self.spent }.plus(total, apart.as_slice());
        self.spent = self.spent.larger(common, parameters, now);
    }

    #[inline]
    pub(crate) fn drop_replicated(&mut self) {
        self.unreplicated.take_if(|it| it.is_replicated());
    }

    /// The additional memory that `units` more in the common level would take.
    #[inline]
    pub(crate) fn growth(&self, parameters: &Parameters, units: u64) -> Footprint {
        let growth = self.spent.growth(parameters, units);
        if self.unreplicated.is_some() { growth.beyond(self.kept_entry()) } else { growth }
    }

    /// The entry that is kept free for the unreplicated usage, which will join the common level.
    pub(crate) fn kept_entry(&self) -> Footprint {
        let alone = self.unreplicated.as_deref().filter(|_| self.spent.is_nothing());
        alone.map_or(Footprint::NONE, Unreplicated::entry)
    }

    #[inline]
    pub(crate) fn footprint(&self) -> Footprint {
        let mut footprint = self.spent.footprint();
        if let Some(hot) = &self.hot {
            footprint = footprint + Footprint::hot(hot.heap_bytes());
        }
        if let Some(it) = &self.unreplicated {
            footprint = footprint
                + Footprint::UNREPLICATED
                + Footprint::heap(it.heap_bytes())
                + self.kept_entry();
        }
        footprint
    }
}
