//! Describes the members that count a flood by sampling.

use super::{Findings, FleetMember, Kind};
use crate::report::saturation::{SAMPLING_REMEDY, sampling_problem};

impl Findings {
    pub(super) fn of_sampling(&mut self, members: &[FleetMember]) {
        let weight_of = |it: &FleetMember| it.health.as_ref().map_or(1, |it| it.sampling_weight);
        // The weights differ a little from moment to moment, and should add up to one problem.
        let weight = members.iter().map(weight_of).max().unwrap_or(1);
        for member in members.iter().filter(|it| weight_of(it) > 1) {
            self.add(Kind::Sampling, &member.name, sampling_problem(weight), SAMPLING_REMEDY);
        }
    }
}
