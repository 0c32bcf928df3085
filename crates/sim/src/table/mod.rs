//! The table of the cluster's accuracy requirements.
//!
//! Each row shows the figures of the real code next to those of an independent floating-point
//! model.

mod algorithms;
mod bursts;
mod faults;
mod slow;
mod steady;

use crate::record::RunRecord;
use crate::report::{SimReport, simulate};
use crate::scenario::Scenario;

/// The sizes of clusters that the table has columns for.
pub const SIZES: [usize; 5] = [2, 3, 5, 10, 50];

/// The number of violations kept per row.
const VIOLATIONS_MAX: usize = 5;

/// Computes the cell of a row for one cluster size.
type CellFn = fn(&mut RowRunner, usize) -> Result<String, String>;

#[derive(Clone, Copy)]
struct RequirementRow {
    /// The number and the text of the requirement.
    requirement: &'static str,
    /// The legend of the cells.
    figures: &'static str,
    /// The figures of the floating-point model, by size. An empty string means that it did not run.
    reference: [&'static str; 5],
    /// Sizes that are run.
    sizes: &'static [usize],
    make: CellFn,
}

impl RequirementRow {
    fn number(&self) -> u32 {
        let number = self.requirement.split_once('.').and_then(|(number, _)| number.parse().ok());
        number.expect("a requirement starts with its number")
    }
}

/// Runs the scenarios of a row and collects their violations.
#[derive(Debug, Default)]
struct RowRunner {
    violations: Vec<String>,
}

impl RowRunner {
    fn simulate(&mut self, scenario: &Scenario) -> Result<SimReport, String> {
        Ok(self.record(scenario)?.1)
    }

    fn record(&mut self, scenario: &Scenario) -> Result<(RunRecord, SimReport), String> {
        let (record, report) = simulate(scenario)?;
        let (nodes, seed) = (scenario.nodes, scenario.seed);
        let violations = record
            .violations
            .iter()
            .map(|(at_ns, what)| format!("{} ms: {what}", at_ns / 1_000_000));
        let stuck = record.stuck.iter().map(|what| format!("at the end: {what}"));
        for what in violations.chain(stuck) {
            if self.violations.len() < VIOLATIONS_MAX {
                self.violations.push(format!("N = {nodes}, seed {seed}: {what}"));
            }
        }
        Ok((record, report))
    }
}

/// The argument that selects the table of algorithms instead of a requirement.
const ALGORITHMS: &str = "algorithms";

/// Prints each row for `sizes` as soon as it is computed, and returns the number of violations.
///
/// `requirements` selects requirements by number, and the table of algorithms by `algorithms`. An
/// empty list selects everything.
///
/// # Errors
/// Fails if the limiter rejects the parameters.
pub fn print(
    requirements: &[String],
    sizes: &[usize],
    mut emit: impl FnMut(&str),
) -> Result<usize, String> {
    let has_algorithms =
        requirements.is_empty() || requirements.iter().any(|requirement| requirement == ALGORITHMS);
    let mut violations = 0;
    if requirements.is_empty() || requirements.iter().any(|requirement| requirement != ALGORITHMS) {
        violations += print_requirements(requirements, sizes, &mut emit)?;
    }
    if has_algorithms {
        violations += algorithms::print(sizes, &mut emit)?;
    }
    Ok(violations)
}

fn print_requirements(
    requirements: &[String],
    sizes: &[usize],
    emit: &mut impl FnMut(&str),
) -> Result<usize, String> {
    emit("| requirement | figures | | N=2 | 3 | 5 | 10 | 50 |\n|---|---|---|---|---|---|---|---|");
    let mut violations = 0;
    for row in rows() {
        let number = row.number().to_string();
        if !requirements.is_empty() && !requirements.contains(&number) {
            continue;
        }
        let mut runner = RowRunner::default();
        let mut here = String::new();
        for size in SIZES {
            let is_run = row.sizes.contains(&size) && sizes.contains(&size);
            let figure = if is_run { (row.make)(&mut runner, size)? } else { String::new() };
            here += &format!(" {figure} |");
        }
        emit(&format!("| {} | {} | here |{here}", row.requirement, row.figures));
        let reference = row.reference.map(|figure| format!(" {figure} |")).concat();
        emit(&format!("| | | reference |{reference}"));
        for violation in &runner.violations {
            emit(&format!("BROKEN: {}: {violation}", row.requirement));
        }
        violations += runner.violations.len();
    }
    Ok(violations)
}

fn rows() -> impl Iterator<Item = RequirementRow> {
    let all = [steady::ROWS, bursts::ROWS, faults::ROWS, slow::ROWS];
    let mut rows: Vec<RequirementRow> = all.concat();
    // The sort is stable, so the rows of one requirement keep their order.
    rows.sort_by_key(RequirementRow::number);
    rows.into_iter()
}

fn keep_max(worst: &mut f64, figure: f64) {
    *worst = worst.max(figure);
}

fn keep_min(lowest: &mut f64, figure: f64) {
    *lowest = lowest.min(figure);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_requirement_has_a_row() {
        let numbers: Vec<u32> =
            rows().map(|row| row.requirement.split('.').next().unwrap().parse().unwrap()).collect();
        assert!((1..=18).all(|number| numbers.contains(&number)), "{numbers:?}");
        assert!(numbers.is_sorted());
    }
}
