//! Compares measured figures with their goals.

use serde::Serialize;

use super::table::Table;

/// A measured figure, and the value that it should not exceed.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct GoalResult {
    what: &'static str,
    measured: f64,
    goal: f64,
    /// Whether the figure is at most the goal.
    pub(crate) is_met: bool,
}

impl GoalResult {
    /// Judges the figure `what`.
    pub(crate) fn at_most(what: &'static str, measured: f64, goal: f64) -> Self {
        Self { what, measured, goal, is_met: measured <= goal }
    }

    /// The table of `goals`.
    pub(crate) fn table(goals: &[Self]) -> Table<&Self> {
        Table::of(goals)
            .label("goal", |it| it.what)
            .column("measured", |it| it.measured)
            .column("at most", |it| it.goal.to_string())
            .column("met", |it| it.is_met)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_goal_is_met_up_to_its_value_and_never_by_nan() {
        let is_met = |measured| GoalResult::at_most("ratio", measured, 2.0).is_met;
        assert_eq!([1.0, 2.0, 2.01, f64::NAN].map(is_met), [true, true, false, false]);
    }
}
