//! The command line: the list of commands, and what each runs.

use bench::error::BenchError;
use clap::{Args, Parser, Subcommand};

use crate::command::in_process::InProcessOptions;
use crate::command::{
    abuse, added, busy, customers, exact, fleet, flood, growth, idle, in_process, load, member,
    memory, overshoot, reservations, storage, sync, top,
};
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
    /// Time per check of rlnode, governor and rateguard, alternately in one process
    Core(InProcessOptions),
    /// Instructions per check, counted by callgrind
    Instructions(InProcessOptions),
    /// Throughput, latency and CPU per check for each listener, and memory per key
    Load(Box<Measured<load::LoadOptions>>),
    /// CPU per check and memory per key of a cluster member, next to a standalone node
    Member(Measured<member::MemberCostOptions>),
    /// Startup time, and the memory, CPU and wake-ups of a node without load
    Idle(Measured<idle::IdleOptions>),
    /// File size, startup time, CPU and latency of a node with storage
    Storage(Measured<storage::StorageOptions>),
    /// CPU and memory per reservation, on a standalone node, a member and its peer
    Reservations(Measured<reservations::ReservationOptions>),
    /// Load time, memory, CPU per check and the longest check for a table of customers
    Customers(Measured<customers::CustomersOptions>),
    /// CPU per check with and without the heavy hitters of `rlnode top`
    Top(Measured<top::TopOptions>),
    /// Latency and throughput of an exact limit, next to a Valkey that syncs each write
    Exact(Measured<exact::ExactOptions>),
    /// The longest check while tables grow, in CPU time and wall time
    Growth(Measured<growth::GrowthOptions>),
    /// Table memory and resident memory per key under each algorithm
    Memory(Measured<memory::MemoryOptions>),
    /// The behaviour of a node that gets more keys than fit under its memory cap
    Flood(Measured<flood::FloodOptions>),
    /// Overshoot and utilisation of a cluster under various workloads and faults
    Overshoot(Box<Measured<overshoot::OvershootOptions>>),
    /// Needless denials, overshoot and cost of a cluster under many keys
    Fleet(Measured<fleet::FleetBenchOptions>),
    /// Both errors and the CPU of local and balanced limits, on healthy and on throttled members
    Busy(Measured<busy::BusyOptions>),
    /// Bandwidth, CPU and delay of replication, and the cost of a large cluster to one member
    Sync(Measured<sync::SyncOptions>),
    /// The latency that a check adds to a request through nginx or Envoy
    Added(Measured<added::AddedOptions>),
    /// The effect of idle connections and garbage on a well-behaved client
    Abuse(Measured<abuse::AbuseOptions>),
    /// The child process of `load --echo`
    #[command(hide = true)]
    Echo(EchoOptions),
    /// The child process of `memory`, which measures one algorithm
    #[command(hide = true)]
    MemoryOf(memory::MemoryOfOptions),
    /// The child process of `sync`, which runs the peers
    #[command(hide = true)]
    SyncPeers(sync::SyncPeersOptions),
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
            Self::Core(options) => Err(in_process::exec("core", &options)),
            Self::Instructions(options) => Err(in_process::exec("instructions", &options)),
            Self::Load(it) => it.by(load::run),
            Self::Member(it) => it.by(member::run),
            Self::Idle(it) => it.by(idle::run),
            Self::Storage(it) => it.by(storage::run),
            Self::Reservations(it) => it.by(reservations::run),
            Self::Customers(it) if it.options.settings => it.by(customers::settings::run),
            Self::Customers(it) => it.by(customers::run),
            Self::Top(it) => it.by(top::run),
            Self::Exact(it) => it.by(exact::run),
            Self::Growth(it) => it.by(growth::run),
            Self::Memory(it) => it.by(memory::run),
            Self::Flood(it) => it.by(flood::run),
            Self::Overshoot(it) => it.by(overshoot::run),
            Self::Fleet(it) => it.by(fleet::run),
            Self::Busy(it) => it.by(busy::run),
            Self::Sync(it) if !it.options.sizing.hosts.is_empty() => it.by(sync::sizing::run),
            Self::Sync(it) => it.by(sync::run),
            Self::Added(it) if it.options.cpu => it.by(added::cpu::run),
            Self::Added(it) => it.by(added::run),
            Self::Abuse(it) => it.by(abuse::run),
            Self::Echo(options) => Err(options.serve()),
            Self::MemoryOf(options) => {
                memory::run_child(&options).map(|text| Output { text, holds: true })
            }
            Self::SyncPeers(options) => sync::run_peers(&options.folder)
                .map(|()| Output { text: String::new(), holds: true }),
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
    fn the_listener_flag_has_an_alias() {
        for command in ["load", "added", "abuse"] {
            let parse = |flag| {
                format!("{:?}", Cli::try_parse_from(["rlbench", command, flag, "http"]).unwrap())
            };
            assert_eq!(parse("--door"), parse("--listener"));
        }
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
