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
            Ok(units) if level > 0 => parameters.ticks(self.units_of(parameters, units, hash)),
            _ => (level * self.reach as i128).div_euclid(self.size as i128),
        }
    }

    /// The group's quota of a level of whole `units`.
    #[inline]
    pub(super) fn units_of(&self, parameters: &Parameters, units: u64, hash: u64) -> u64 {
        self.view.part(units, hash).max(group_overdraft(parameters, &self.view).min(units))
    }

    /// The ticks by which the overdrafts of the other members raise the group's quota of `level`.
    #[cold]
    pub(super) fn lent_by_peers(&self, parameters: &Parameters, level: i128, hash: u64) -> i128 {
        let units = u64::try_from(parameters.units(level)).unwrap_or(0);
        let own = self.view.part(units, hash).max(parameters.leeway.overdraft.into());
        (self.partition_quota(parameters, level, hash) - parameters.ticks(own)).max(0)
    }
}

/// The inverse of [`GroupView::quota`]: the fewest units whose quota is at least `wanted`.
pub(super) fn units_for_quota(
    parameters: &Parameters,
    view: &View,
    wanted: u64,
    hash: u64,
) -> u128 {
    match wanted <= group_overdraft(parameters, view) {
        true => wanted.into(),
        false => view.units_for_quota(wanted, hash),
    }
}

/// A group's quota is at least an overdraft for each of its members, as far as the level goes. Its
/// usage is still repaid at n/N of the rate, so it gets those units only once.
fn group_overdraft(parameters: &Parameters, view: &View) -> u64 {
    u64::from(parameters.leeway.overdraft) * view.reach() as u64
}
