//! The members that this node reaches, and their partition quota.

use super::parameters::Parameters;
use crate::model::View;

/// A [`View`] with the two numbers that every check needs.
#[derive(Debug)]
pub(crate) struct GroupView {
    pub(crate) view: View,
    /// The reachable members, n. This node is one of them.
    pub(crate) reach: usize,
    /// All members, N.
    pub(crate) size: usize,
}

impl GroupView {
    pub(crate) fn new(view: View) -> Self {
        Self { reach: view.reach(), size: view.size(), view }
    }

    pub(crate) fn is_whole(&self) -> bool {
        self.reach == self.size
    }

    /// Whether neither a partition quota nor `when_isolated` applies.
    #[inline(always)]
    pub(crate) fn is_undisturbed(&self) -> bool {
        self.is_whole() && !self.view.isolated
    }

    /// The ticks of `level` that belong to this group in the bucket `hash`.
    #[inline]
    pub(super) fn quota(&self, parameters: &Parameters, level: i128, hash: u64) -> i128 {
        if self.is_whole() { level } else { self.partition_quota(parameters, level, hash) }
    }

    #[cold]
    fn partition_quota(&self, parameters: &Parameters, level: i128, hash: u64) -> i128 {
        match u64::try_from(parameters.units(level)) {
            Ok(units) if level > 0 => parameters.ticks(self.view.part(units, hash)),
            _ => (level * self.reach as i128).div_euclid(self.size as i128),
        }
    }
}
