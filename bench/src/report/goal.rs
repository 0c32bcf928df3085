//! Compares measured figures with their goals.

use std::fmt;

use serde::Serialize;

use super::table::{ReportTable, decimals};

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
}

/// Writes a table of `goals`, or nothing if there are none.
pub(crate) fn write_goals(f: &mut fmt::Formatter<'_>, goals: &[GoalResult]) -> fmt::Result {
    if goals.is_empty() {
        return Ok(());
    }
    let mut table = ReportTable::new(1, &["goal", "measured", "at most"]);
    for &GoalResult { what, measured, goal, is_met } in goals {
        let verdict = if is_met { "met" } else { "MISSED" };
        table.row(vec![what.into(), decimals(measured), goal.to_string(), verdict.into()]);
    }
    write!(f, "{table}")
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
