//! The command line: the list of commands, and what each runs.

use clap::{Args, Parser, Subcommand};
use load_test::error::BenchError;

use crate::command::in_process::InProcessOptions;
use crate::command::{added, busy, flood, in_process, load, overshoot, storage, sync};
use crate::report::{Output, OutputOptions, Report};
use crate::server::EchoOptions;

/// Benchmarks for rlnode, with Redis for comparison.
#[derive(Debug, Parser)]
#[command(version, about, max_term_width = 100)]
pub(crate) struct Cli {
    /// The benchmark to run.
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// A benchmark.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Time per check of rlnode and governor, alternately in one process
    Core(InProcessOptions),
    /// Throughput, latency and CPU per check for each listener, and memory per key
    Load(Box<Measured<load::LoadOptions>>),
    /// File size, startup time, CPU and latency of a node with storage
    Storage(Measured<storage::StorageOptions>),
    /// The behaviour of a node that gets more keys than fit under its memory cap
    Flood(Measured<flood::FloodOptions>),
    /// Overshoot and utilisation of a cluster under various workloads and faults
    Overshoot(Box<Measured<overshoot::OvershootOptions>>),
    /// Both errors and the CPU of default and balanced limits, on healthy and on throttled members
    Busy(Measured<busy::BusyOptions>),
    /// The cost of a large cluster to one real member, whose peers are scripted
    Sync(Measured<sync::SyncOptions>),
    /// CPU per request of gateways with their node, next to their own limiters
    Added(Measured<added::AddedOptions>),
    /// The child process of `load --echo`
    #[command(hide = true)]
    Echo(EchoOptions),
}

/// The options of a command that prints a report.
#[derive(Debug, Args)]
pub(crate) struct Measured<T: Args> {
    #[command(flatten)]
    options: T,
    #[command(flatten)]
    output: OutputOptions,
}

impl<T: Args> Measured<T> {
    fn by<R: Report>(&self, run: fn(&T) -> Result<R, BenchError>) -> Result<Output, BenchError> {
        Ok(self.output.render(&run(&self.options)?))
    }
}

impl Command {
    /// Runs the benchmark.
    ///
    /// # Errors
    /// Fails if it cannot measure.
    pub(crate) fn run(self) -> Result<Output, BenchError> {
        match self {
            Self::Core(options) => Err(in_process::exec(&options)),
            Self::Load(it) => it.by(load::run),
            Self::Storage(it) => it.by(storage::run),
            Self::Flood(it) => it.by(flood::run),
            Self::Overshoot(it) => it.by(overshoot::run),
            Self::Busy(it) => it.by(busy::run),
            Self::Sync(it) => it.by(sync::run),
            Self::Added(it) => it.by(added::run),
            Self::Echo(options) => Err(options.serve()),
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_definition_is_sound() {
        Cli::command().debug_assert();
    }

    #[test]
    fn passes_on_every_argument() {
        let words = ["rlbench", "core", "--help", "1m", "--threads", "2"];
        let Command::Core(options) = Cli::try_parse_from(words).unwrap().command else {
            panic!("not `core`");
        };
        assert_eq!(options.arguments, words[2..]);
    }
}
