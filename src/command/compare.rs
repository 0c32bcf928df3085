//! `rlnode compare`: runs the same traffic through every algorithm, or replays a trace against a
//! configuration.

use std::fs;
use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use lab::compare::trace::TraceOptions;
use lab::compare::{
    ComparisonReport, GRID, Progress, ReplayReport, page, picture, replay, replay_to_text,
    run_trace, suggestions_to_svg, to_text,
};
use limiter::Rate;
use serde::Serialize;
use sim::compare::{
    ComparedParameters, ComparisonSetup, NODES_MAX, SimAlgorithm, TrafficPattern, compare,
    run_on_cluster,
};

use super::trace_args::TraceArgs;
use super::{Console, load_config};
use crate::exit::Exit;

/// Maximum number of keys shown per limit.
const TOP_MAX: u64 = 1_000;
/// The defaults of `--top`.
const MOST_DENIED: usize = 5;
const BUSIEST: usize = 20;
/// The default of `--node`. Any name works, because every node has the same limits.
const NODE: &str = "compare";

/// Compare the algorithms, or replay a log against a configuration
///
/// This runs the node's own algorithms on virtual time. Without --trace, it generates traffic for
/// one key. With --config, it reports which keys in the trace that configuration would have denied,
/// and suggests the limits that would have spared them.
#[derive(Debug, Args)]
#[command(after_help = "Exit codes: 0 if the comparison ran, 1 if the file of --config is \
                        invalid, 2 if the trace is unusable or a result cannot be written.")]
pub(crate) struct CompareArgs {
    /// Traffic to generate: `steady`, `burst`, `window-edge`, `page-load` or `poisson`
    #[arg(long, value_name = "NAME", value_parser = parse_traffic, conflicts_with = "trace")]
    traffic: Option<TrafficPattern>,
    /// The limit, as a rate: `100/min`, `10/s`
    #[arg(long, value_name = "RATE", default_value = "100/min", value_parser = config::parse_rate)]
    limit: Rate,
    /// Capacity of the buckets [default: the count of the limit]
    #[arg(long, value_name = "UNITS", value_parser = clap::value_parser!(u64).range(1..))]
    burst: Option<u64>,
    /// Algorithms to compare, separated by commas [default: all]
    #[arg(long, value_name = "NAMES", value_delimiter = ',', value_parser = parse_algorithm)]
    algorithms: Vec<SimAlgorithm>,
    /// Random seed for the time and the node of each request
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
    /// Also simulate a cluster of N nodes, and show it next to the single exact node
    #[arg(long, value_name = "N", value_parser = parse_nodes, conflicts_with = "trace")]
    nodes: Option<usize>,
    /// Configuration file to replay the trace against
    #[arg(
        long,
        value_name = "FILE",
        requires = "trace",
        conflicts_with_all = ["limit", "burst", "algorithms", "nodes", "seed", "html"]
    )]
    config: Option<PathBuf>,
    /// Node name for reading the configuration, if it is valid only for certain nodes
    #[arg(long, value_name = "NAME", requires = "config")]
    node: Option<String>,
    /// Number of keys to show per limit with --config, most denied or busiest first [default: 5 and 20]
    #[arg(
        long,
        value_name = "COUNT",
        requires = "config",
        value_parser = clap::value_parser!(u64).range(1..=TOP_MAX)
    )]
    top: Option<u64>,
    /// Only replay, which takes less time and temporary space
    #[arg(long, requires = "config", conflicts_with = "svg")]
    no_suggestions: bool,
    /// Output format
    #[arg(long, value_enum, default_value_t = CompareFormat::Text)]
    format: CompareFormat,
    /// Print JSON, like `--format json`
    #[arg(long, conflicts_with = "format")]
    json: bool,
    /// Write a chart to an SVG file; with --config, it shows how many callers each limit would hit
    #[arg(long, value_name = "FILE")]
    svg: Option<PathBuf>,
    /// Write an HTML page with charts for several limits and every kind of traffic
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    #[command(flatten)]
    traces: TraceArgs,
}

/// The values of `--format`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum CompareFormat {
    /// Text and tables.
    Text,
    /// A JSON object.
    Json,
}

fn parse_traffic(text: &str) -> Result<TrafficPattern, String> {
    TrafficPattern::from_name(text).ok_or_else(|| {
        format!("write one of {}", names(TrafficPattern::ALL.map(TrafficPattern::name)))
    })
}

fn parse_algorithm(text: &str) -> Result<SimAlgorithm, String> {
    SimAlgorithm::from_word(text).ok_or_else(|| {
        format!("write one of {}", names(SimAlgorithm::ALL.map(SimAlgorithm::as_str)))
    })
}

fn names<const N: usize>(names: [&str; N]) -> String {
    names.map(|name| format!("`{name}`")).join(", ")
}

fn parse_nodes(text: &str) -> Result<usize, String> {
    let nodes = text.parse().ok().filter(|nodes| (2..=NODES_MAX).contains(nodes));
    nodes.ok_or_else(|| format!("give a number from 2 to {NODES_MAX}"))
}

impl CompareArgs {
    /// Runs the comparison or the replay and prints the report.
    pub(crate) fn run(self, output: &mut Console<'_>) -> Exit {
        let result = match &self.config {
            Some(config) => self.replay(config),
            None => self.compare(),
        };
        progress().finish();
        match result {
            Ok(text) => {
                output.print_line(&text.trim_end());
                Exit::Success
            }
            Err((exit, why)) => {
                output.print_error(&why);
                exit
            }
        }
    }

    fn compare(&self) -> Result<String, (Exit, String)> {
        let parameters = self.parameters(self.limit);
        let report = if self.traces.is_empty() {
            let traffic = self.traffic.unwrap_or(TrafficPattern::WindowEdge);
            self.compare_traffic(traffic, parameters, self.nodes)?
        } else {
            self.compare_trace(&parameters)?
        };
        if let Some(file) = &self.svg {
            write(file, &picture(&report))?;
        }
        let text = match self.format() {
            CompareFormat::Text => to_text(&report),
            CompareFormat::Json => json(&report)?,
        };
        if let Some(file) = &self.html {
            write(file, &page(&self.grid(report)?))?;
        }
        Ok(text)
    }

    fn format(&self) -> CompareFormat {
        if self.json { CompareFormat::Json } else { self.format }
    }

    fn parameters(&self, rate: Rate) -> ComparedParameters {
        ComparedParameters { rate, burst: self.burst.unwrap_or(rate.count) }
    }

    fn chosen(&self) -> Vec<SimAlgorithm> {
        let is_all = self.algorithms.is_empty();
        let is_chosen = |it: &SimAlgorithm| is_all || self.algorithms.contains(it);
        SimAlgorithm::ALL.into_iter().filter(is_chosen).collect()
    }

    fn compare_traffic(
        &self,
        traffic: TrafficPattern,
        parameters: ComparedParameters,
        nodes: Option<usize>,
    ) -> Result<ComparisonReport, (Exit, String)> {
        let algorithms = self.chosen();
        let setup = ComparisonSetup { parameters, traffic, seed: self.seed, algorithms };
        let found = compare(&setup).map_err(setup_error)?;
        let mut report = ComparisonReport::new(traffic.name().to_owned(), &parameters, &found);
        report.seed = Some(self.seed);
        if let Some(nodes) = nodes {
            let run = |algorithm: &SimAlgorithm| run_on_cluster(&setup, *algorithm, nodes);
            report.add_cluster(nodes, setup.algorithms.iter().map(run).collect());
        }
        Ok(report)
    }

    fn compare_trace(
        &self,
        parameters: &ComparedParameters,
    ) -> Result<ComparisonReport, (Exit, String)> {
        let run = |calls: &mut _| run_trace(calls, parameters, &self.chosen());
        let options = TraceOptions { progress: progress(), ..TraceOptions::default() };
        let (found, trace) = self.traces.run(options, run).map_err(setup_error)?;
        let mut report = ComparisonReport::new(self.traces.names(), parameters, &found);
        report.trace = Some(trace);
        Ok(report)
    }

    /// Returns the reports for the HTML page: `report` first and, for generated traffic, one for
    /// every other combination of traffic and limit.
    fn grid(&self, report: ComparisonReport) -> Result<Vec<ComparisonReport>, (Exit, String)> {
        let mut reports = Vec::new();
        if report.trace.is_none() {
            let mut rates = vec![self.limit];
            rates.extend(GRID.into_iter().filter(|rate| *rate != self.limit));
            for rate in rates {
                let parameters = if rate == self.limit {
                    self.parameters(rate)
                } else {
                    ComparedParameters { rate, burst: rate.count }
                };
                for traffic in TrafficPattern::ALL {
                    if rate != self.limit || traffic.name() != report.traffic {
                        reports.push(self.compare_traffic(traffic, parameters, None)?);
                    }
                }
            }
        }
        reports.insert(0, report);
        Ok(reports)
    }

    fn replay(&self, file: &Path) -> Result<String, (Exit, String)> {
        let node = self.node.clone().unwrap_or_else(|| NODE.to_owned());
        let config = load_config(file, Some(node)).map_err(|why| (Exit::Refused, why))?;
        let top = self.top.map(|it| usize::try_from(it).expect("clap limits --top to TOP_MAX"));
        let busiest = (!self.no_suggestions).then(|| top.unwrap_or(BUSIEST));
        let mut options = TraceOptions { progress: progress(), ..self.traces.options_for(&config) };
        if busiest.is_some() {
            options.wanted = options.wanted.with_agents();
        }
        let (replay, trace) = self
            .traces
            .run(options, |calls| replay(calls, config, busiest))
            .map_err(setup_error)?;
        let report = ReplayReport::new(
            file.display().to_string(),
            self.traces.names(),
            trace,
            &replay,
            top.unwrap_or(MOST_DENIED),
        );
        if let Some((file, suggestions)) = self.svg.as_ref().zip(report.suggestions.as_ref()) {
            write(file, &suggestions_to_svg(suggestions))?;
        }
        match self.format() {
            CompareFormat::Text => Ok(replay_to_text(&report)),
            CompareFormat::Json => json(&report),
        }
    }
}

/// Shows the progress in one line, if standard error is a terminal.
fn progress() -> Progress {
    if !io::stderr().is_terminal() {
        return Progress::default();
    }
    // The run goes on without its terminal.
    Progress::new(|line| drop(write!(io::stderr(), "\r\x1b[K{line}")))
}

fn setup_error(why: String) -> (Exit, String) {
    (Exit::Error, why)
}

fn write(file: &Path, text: &str) -> Result<(), (Exit, String)> {
    fs::write(file, text)
        .map_err(|error| (Exit::Error, format!("`{}` cannot be written: {error}", file.display())))
}

fn json(report: &impl Serialize) -> Result<String, (Exit, String)> {
    serde_json::to_string_pretty(report).map_err(|error| (Exit::Error, error.to_string()))
}
