//! The table of the cluster's accuracy requirements.
//!
//! Each row shows the figures of the real code next to those of an independent floating-point
//! model.

mod algorithms;
mod bursts;
mod faults;
mod slow;
mod steady;

use crate::record::Record;
use crate::report::{Report, simulate};
use crate::scenario::Scenario;

/// The sizes of clusters that the table has columns for.
pub const SIZES: [usize; 5] = [2, 3, 5, 10, 50];

/// The number of violations kept per row.
const FINDINGS_MAX: usize = 5;

/// Computes the cell of a row for one cluster size.
type Figure = fn(&mut Bench, usize) -> Result<String, String>;

#[derive(Clone, Copy)]
struct Line {
    /// The number and the text of the requirement.
    demand: &'static str,
    /// The legend of the cells.
    figures: &'static str,
    /// The figures of the floating-point model, by size. An empty string means that it did not run.
    reference: [&'static str; 5],
    /// Sizes that are run.
    sizes: &'static [usize],
    make: Figure,
}

impl Line {
    fn number(&self) -> u32 {
        let number = self.demand.split_once('.').and_then(|(number, _)| number.parse().ok());
        number.expect("a requirement starts with its number")
    }
}

/// Runs the scenarios of a row and collects their violations.
#[derive(Debug, Default)]
struct Bench {
    findings: Vec<String>,
}

impl Bench {
    fn simulate(&mut self, scenario: &Scenario) -> Result<Report, String> {
        Ok(self.record(scenario)?.1)
    }

    fn record(&mut self, scenario: &Scenario) -> Result<(Record, Report), String> {
        let (record, report) = simulate(scenario)?;
        let (nodes, seed) = (scenario.nodes, scenario.seed);
        let broken =
            record.broken.iter().map(|(at_ns, what)| format!("{} ms: {what}", at_ns / 1_000_000));
        let stuck = record.stuck.iter().map(|what| format!("at the end: {what}"));
        for what in broken.chain(stuck) {
            if self.findings.len() < FINDINGS_MAX {
                self.findings.push(format!("N = {nodes}, seed {seed}: {what}"));
            }
        }
        Ok((record, report))
    }
}

/// The argument that selects the table of algorithms instead of a requirement.
const ALGORITHMS: &str = "algorithms";

/// Prints each row for `sizes` as soon as it is computed, and returns the number of violations.
///
/// `demands` selects requirements by number, and the table of algorithms by `algorithms`. An empty
/// list selects everything.
///
/// # Errors
/// Fails if the limiter rejects the parameters.
pub fn print(
    demands: &[String],
    sizes: &[usize],
    mut say: impl FnMut(&str),
) -> Result<usize, String> {
    let has_algorithms = demands.is_empty() || demands.iter().any(|demand| demand == ALGORITHMS);
    let mut findings = 0;
    if demands.is_empty() || demands.iter().any(|demand| demand != ALGORITHMS) {
        findings += print_demands(demands, sizes, &mut say)?;
    }
    if has_algorithms {
        findings += algorithms::print(sizes, &mut say)?;
    }
    Ok(findings)
}

fn print_demands(
    demands: &[String],
    sizes: &[usize],
    say: &mut impl FnMut(&str),
) -> Result<usize, String> {
    say("| requirement | figures | | N=2 | 3 | 5 | 10 | 50 |\n|---|---|---|---|---|---|---|---|");
    let mut findings = 0;
    for line in lines() {
        let number = line.number().to_string();
        if !demands.is_empty() && !demands.contains(&number) {
            continue;
        }
        let mut bench = Bench::default();
        let mut here = String::new();
        for size in SIZES {
            let is_run = line.sizes.contains(&size) && sizes.contains(&size);
            let figure = if is_run { (line.make)(&mut bench, size)? } else { String::new() };
            here += &format!(" {figure} |");
        }
        say(&format!("| {} | {} | here |{here}", line.demand, line.figures));
        let reference = line.reference.map(|figure| format!(" {figure} |")).concat();
        say(&format!("| | | reference |{reference}"));
        for finding in &bench.findings {
            say(&format!("BROKEN: {}: {finding}", line.demand));
        }
        findings += bench.findings.len();
    }
    Ok(findings)
}

fn lines() -> impl Iterator<Item = Line> {
    let all = [steady::LINES, bursts::LINES, faults::LINES, slow::LINES];
    let mut lines: Vec<Line> = all.concat();
    // The sort is stable, so the rows of one requirement keep their order.
    lines.sort_by_key(Line::number);
    lines.into_iter()
}

fn worse(worst: &mut f64, figure: f64) {
    *worst = worst.max(figure);
}

fn least(lowest: &mut f64, figure: f64) {
    *lowest = lowest.min(figure);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_demand_has_its_lines() {
        let numbers: Vec<u32> =
            lines().map(|line| line.demand.split('.').next().unwrap().parse().unwrap()).collect();
        assert!((1..=18).all(|number| numbers.contains(&number)), "{numbers:?}");
        assert!(numbers.is_sorted());
    }
}
