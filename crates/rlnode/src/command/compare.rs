//! `rlnode compare`: runs the same traffic through every algorithm, or replays a trace against a
//! configuration.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use lab::compare::trace::TraceReader;
use lab::compare::{
    ComparisonReport, GRID, ReplayReport, TraceReport, page, picture, replay, replay_to_text,
    run_trace, to_text,
};
use limiter::Rate;
use serde::Serialize;
use server::config;
use sim::compare::{
    ComparedParameters, ComparisonSetup, NODES_MAX, SimAlgorithm, TrafficPattern, compare,
    run_on_cluster,
};

use super::{Console, load_config};
use crate::exit::Exit;

/// Maximum number of keys shown per limit.
const TOP_MAX: u64 = 1_000;
/// The default of `--node`. Any name works, because every node has the same limits.
const NODE: &str = "compare";

/// Run the same traffic through every algorithm, or replay a log against a configuration
///
/// This runs the node's own algorithms on virtual time. Without --trace, it generates traffic for
/// one key. With --config, it reports which keys in the trace that configuration would have denied.
#[derive(Debug, Args)]
pub(crate) struct CompareArgs {
    /// Traffic to generate: `steady`, `burst`, `window-edge`, `page-load` or `poisson`
    #[arg(long, value_name = "NAME", value_parser = parse_traffic, conflicts_with = "trace")]
    traffic: Option<TrafficPattern>,
    /// Recorded requests: an access log, CSV with `time,key,endpoint,cost`, or JSON lines; `-` is
    /// standard input
    #[arg(long, value_name = "FILE")]
    trace: Option<PathBuf>,
    /// Field of the trace to use as the key: `address`, `user` or `agent` for an access log, else a
    /// field name
    #[arg(long, value_name = "FIELD", requires = "trace")]
    key: Option<String>,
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
        conflicts_with_all = ["limit", "burst", "algorithms", "nodes", "seed", "svg", "html"]
    )]
    config: Option<PathBuf>,
    /// Node name for reading the configuration, if it is valid only for certain nodes
    #[arg(long, value_name = "NAME", requires = "config")]
    node: Option<String>,
    /// Number of keys to show per limit with --config, most denied first
    #[arg(
        long,
        value_name = "COUNT",
        default_value_t = 5,
        requires = "config",
        value_parser = clap::value_parser!(u64).range(1..=TOP_MAX)
    )]
    top: u64,
    /// Output format
    #[arg(long, value_enum, default_value_t = CompareFormat::Text)]
    format: CompareFormat,
    /// Write a chart to an SVG file
    #[arg(long, value_name = "FILE")]
    svg: Option<PathBuf>,
    /// Write an HTML page with charts for several limits and every kind of traffic
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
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
        let report = match &self.trace {
            Some(file) => self.compare_trace(file, &parameters)?,
            None => self.compare_traffic(
                self.traffic.unwrap_or(TrafficPattern::WindowEdge),
                parameters,
                self.nodes,
            )?,
        };
        if let Some(file) = &self.svg {
            write(file, &picture(&report))?;
        }
        let text = match self.format {
            CompareFormat::Text => to_text(&report),
            CompareFormat::Json => json(&report)?,
        };
        if let Some(file) = &self.html {
            write(file, &page(&self.grid(report)?))?;
        }
        Ok(text)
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
        file: &Path,
        parameters: &ComparedParameters,
    ) -> Result<ComparisonReport, (Exit, String)> {
        let mut trace = self.open(file)?;
        let found = run_trace(&mut trace, parameters, &self.chosen())
            .map_err(|error| trace_error(file, &error))?;
        let mut report = ComparisonReport::new(name_of(file), parameters, &found);
        report.trace = Some(TraceReport::from(trace.counts()));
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
        let Some(traffic) = &self.trace else {
            return Err((Exit::Error, "--config requires --trace".to_owned()));
        };
        let mut trace = self.open(traffic)?;
        let replay = replay(&mut trace, config).map_err(|error| trace_error(traffic, &error))?;
        let report = ReplayReport::new(
            file.display().to_string(),
            name_of(traffic),
            TraceReport::from(trace.counts()),
            &replay,
            usize::try_from(self.top).expect("clap limits --top to TOP_MAX"),
        );
        match self.format {
            CompareFormat::Text => Ok(replay_to_text(&report)),
            CompareFormat::Json => json(&report),
        }
    }

    fn open(&self, file: &Path) -> Result<TraceReader<Box<dyn BufRead>>, (Exit, String)> {
        let reader: Box<dyn BufRead> = if file == Path::new("-") {
            Box::new(BufReader::new(io::stdin()))
        } else {
            Box::new(BufReader::new(File::open(file).map_err(|error| trace_error(file, &error))?))
        };
        Ok(TraceReader::new(reader, self.key.clone()))
    }
}

/// Returns the name under which reports show the trace.
fn name_of(file: &Path) -> String {
    if file == Path::new("-") { "standard input".to_owned() } else { file.display().to_string() }
}

fn setup_error(why: String) -> (Exit, String) {
    (Exit::Error, why)
}

fn trace_error(file: &Path, error: &io::Error) -> (Exit, String) {
    let file = file.display();
    let why = match error.kind() {
        io::ErrorKind::NotFound => "there is no such file; name another".to_owned(),
        io::ErrorKind::IsADirectory => "it is a folder; name a file in it".to_owned(),
        _ => error.to_string(),
    };
    (Exit::Error, format!("the trace `{file}` cannot be read: {why}"))
}

fn write(file: &Path, text: &str) -> Result<(), (Exit, String)> {
    fs::write(file, text)
        .map_err(|error| (Exit::Error, format!("`{}` cannot be written: {error}", file.display())))
}

fn json(report: &impl Serialize) -> Result<String, (Exit, String)> {
    serde_json::to_string_pretty(report).map_err(|error| (Exit::Error, error.to_string()))
}
