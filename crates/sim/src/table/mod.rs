//! The table of the cluster's accuracy requirements.
//!
//! Each row measures some figures of the real code, and judges them by their bounds. A cell has those
//! of the default mode, and then those of a balanced limit.

mod algorithms;
mod bursts;
mod faults;
mod figure;
mod slow;
mod steady;
#[cfg(test)]
mod tests;

use compact::CompactSort;

use self::figure::Figure;
use crate::record::RunRecord;
use crate::report::{SimReport, simulate};
use crate::scenario::{Mode, Scenario};

/// The sizes of clusters that the table has columns for.
pub const SIZES: [usize; 5] = [2, 3, 5, 10, 50];

/// The number of violations kept per cell.
const VIOLATIONS_MAX: usize = 5;

/// The values of a row's figures in their order, unless the limiter rejects the parameters.
type Measured = Result<Vec<f64>, String>;

#[derive(Clone, Copy)]
struct RequirementRow {
    /// The number that selects the row. Related rows share one.
    number: u32,
    scenario: &'static str,
    figures: &'static [Figure],
    /// Sizes that are run.
    sizes: &'static [usize],
    measure: fn(&mut RowRunner, usize) -> Measured,
}

/// The result of one row for one cluster size and mode.
#[derive(Debug)]
struct JudgedCell {
    text: String,
    /// A line for each missed bound and each broken invariant.
    failures: Vec<String>,
}

impl RequirementRow {
    fn name(&self) -> String {
        format!("{}. {}", self.number, self.scenario)
    }

    fn judge(&self, mut runner: RowRunner, nodes: usize) -> Result<JudgedCell, String> {
        let mode = runner.mode;
        let name = format!("{}: {}", self.name(), mode.as_str());
        let values = (self.measure)(&mut runner, nodes)?;
        assert_eq!(values.len(), self.figures.len(), "`{name}` measures each of its figures");
        let mut texts = Vec::new();
        let mut failures = Vec::new();
        for (figure, value) in self.figures.iter().zip(values) {
            texts.push(figure.format(value));
            if !figure.allows(value, nodes, mode) {
                failures.push(format!("MISSED: {name}: N = {nodes}: {figure}, but it is {value}"));
            }
        }
        failures.extend(runner.violations.iter().map(|what| format!("BROKEN: {name}: {what}")));
        Ok(JudgedCell { text: texts.join("; "), failures })
    }

    /// Prints the row for `sizes`, and returns the number of its failures.
    fn print(
        &self,
        sizes: &[usize],
        modes: &[Mode],
        emit: &mut impl FnMut(&str),
    ) -> Result<usize, String> {
        let mut cells = String::new();
        let mut failures = Vec::new();
        for size in SIZES {
            let mut texts = Vec::new();
            for &mode in
                modes.iter().filter(|_| self.sizes.contains(&size) && sizes.contains(&size))
            {
                let cell = self.judge(RowRunner::new(mode), size)?;
                texts.push(cell.text);
                failures.extend(cell.failures);
            }
            cells += &format!(" {} |", texts.join(" / "));
        }
        let figures: Vec<String> = self.figures.iter().map(Figure::to_string).collect();
        emit(&format!("| {} | {} |{cells}", self.name(), figures.join("; ")));
        failures.iter().for_each(|failure| emit(failure));
        Ok(failures.len())
    }
}

/// Runs the scenarios of a row and collects their violations.
#[derive(Debug)]
struct RowRunner {
    mode: Mode,
    /// Whether to run fewer seeds and shorter scenarios, as the tests do. The bounds are the same.
    is_brief: bool,
    violations: Vec<String>,
}

impl RowRunner {
    fn new(mode: Mode) -> Self {
        Self { mode, is_brief: false, violations: Vec::new() }
    }

    /// A number of seeds or a duration: `full`, or `brief` in a brief run.
    fn extent(&self, full: u64, brief: u64) -> u64 {
        if self.is_brief { brief } else { full }
    }

    fn simulate(&mut self, scenario: &Scenario) -> Result<SimReport, String> {
        Ok(self.record(scenario)?.1)
    }

    fn record(&mut self, scenario: &Scenario) -> Result<(RunRecord, SimReport), String> {
        let (record, report) = simulate(&scenario.clone().in_mode(self.mode))?;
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

/// Prints each row for `sizes` as soon as it is computed, and returns the number of missed bounds
/// and broken invariants.
///
/// `requirements` selects requirements by number, and the table of algorithms by `algorithms`. An
/// empty list selects everything.
///
/// # Errors
/// Fails if a requirement is unknown, if nothing is selected, or if the limiter rejects the
/// parameters.
pub fn print(
    requirements: &[String],
    sizes: &[usize],
    modes: &[Mode],
    mut emit: impl FnMut(&str),
) -> Result<usize, String> {
    let has_algorithms =
        requirements.is_empty() || requirements.iter().any(|requirement| requirement == ALGORITHMS);
    let selected = select(requirements)?;
    let is_run = |row: &RequirementRow| row.sizes.iter().any(|size| sizes.contains(size));
    if !has_algorithms && !selected.iter().any(is_run) {
        return Err("none of these requirements is measured at these sizes".into());
    }
    if !selected.is_empty() {
        emit("| requirement | figures | N=2 | 3 | 5 | 10 | 50 |");
        emit("|---|---|---|---|---|---|---|");
    }
    let mut failures = 0;
    for row in selected {
        failures += row.print(sizes, modes, &mut emit)?;
    }
    if has_algorithms {
        failures += algorithms::print(sizes, modes, &mut emit)?;
    }
    Ok(failures)
}

/// The rows whose numbers are among `words`, or all rows if there are no words.
fn select(words: &[String]) -> Result<Vec<RequirementRow>, String> {
    let is_known =
        |word: &str| word == ALGORITHMS || rows().any(|row| row.number.to_string() == word);
    if let Some(word) = words.iter().find(|word| !is_known(word)) {
        return Err(format!("unknown requirement `{word}`"));
    }
    Ok(rows().filter(|row| words.is_empty() || words.contains(&row.number.to_string())).collect())
}

fn rows() -> impl Iterator<Item = RequirementRow> {
    let all = [steady::ROWS, bursts::ROWS, faults::ROWS, slow::ROWS];
    let mut rows: Vec<RequirementRow> = all.concat();
    // The sort is stable, so the rows of one requirement keep their order.
    rows.compact_sort_by_key(|row| row.number);
    rows.into_iter()
}

fn keep_max(worst: &mut f64, figure: f64) {
    *worst = higher(*worst, figure);
}

fn keep_min(lowest: &mut f64, figure: f64) {
    *lowest = lower(*lowest, figure);
}

/// Unlike [`f64::max`], this keeps a NaN, so that a sound run cannot hide one without a result.
fn higher(a: f64, b: f64) -> f64 {
    if a.is_nan() || a >= b { a } else { b }
}

/// The counterpart of [`higher`].
fn lower(a: f64, b: f64) -> f64 {
    if a.is_nan() || a <= b { a } else { b }
}
