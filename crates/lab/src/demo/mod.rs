//! `rlnode demo`: several nodes in one process enforce one limit under uneven load, partitions and
//! crashes.
//!
//! The nodes are real members, with threads, sockets, QUIC and certificates. A relay between them
//! injects the partitions. The demo counts calls on the clients' side. It needs no configuration,
//! listens only on loopback, and leaves no files behind.
//!
//! | file | purpose |
//! |---|---|
//! | `runner.rs` | the main loop |
//! | `script.rs`, `traffic.rs` | scheduled actions; generated load |
//! | `fleet.rs`, `node.rs` | the cluster; one node |
//! | `tally.rs`, `view.rs`, `event_log.rs` | client statistics; node status; events |
//! | `dashboard.rs`, `chart.rs`, `table.rs`, `pen.rs` | drawing |
//! | `screen.rs`, `svg.rs`, `plain.rs` | output to a terminal, as SVG, and as lines |
//! | `format.rs` | formatting of numbers, names and times |

mod chart;
mod dashboard;
mod event_log;
mod fleet;
mod format;
mod node;
mod pen;
mod plain;
mod runner;
mod screen;
mod script;
mod svg;
mod table;
mod tally;
mod traffic;
mod view;

use std::fs;
use std::io::{self, ErrorKind, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use limiter::internals::QuotaFit;
use limiter::{Limit, Overdraft, Plan, PlanError, Quota, Rate, Unmatched};
use member::StartError;
use parking_lot::{Condvar, Mutex};

use chart::Palette;
use fleet::DemoFleet;
use format::node_name;
use node::DemoState;
use plain::LineReporter;
use runner::{DemoOutput, DemoRunner};
use screen::Screen;
use script::{Script, ScriptError};

/// The fewest nodes in a demo. A single node would share nothing.
pub const MEMBERS_MIN: usize = 2;
/// The most nodes in a demo, one per colour of the chart.
pub const MEMBERS_MAX: usize = 5;

/// The parameters of the demo's token bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct DemoLimit {
    per_s: u64,
    burst: u64,
}

const LIMIT: DemoLimit = DemoLimit { per_s: 200, burst: 200 };
/// The total load on all nodes: 150 % of the limit.
const CALLS_PER_S: u64 = LIMIT.per_s * 3 / 2;
/// Calls to each node in a burst: the whole bucket.
const BURST_CALLS: u64 = LIMIT.burst;
/// All calls use the same endpoint and key, so they share one bucket.
const ENDPOINT: &[u8] = b"GET /";
const KEY: &[u8] = b"all-clients";
const NS_PER_S: u64 = 1_000_000_000;
/// How long the nodes may take to find each other.
const CLUSTER_TIMEOUT_NS: u64 = 20 * NS_PER_S;

/// The limit gets the overdraft that a file with only its rate would give it on so many `members`.
fn plan(limit: DemoLimit, members: usize) -> Result<Plan, PlanError> {
    let rate = Rate { count: limit.per_s, period_ns: NS_PER_S };
    let quota = Quota::TokenBucket { rate, burst: limit.burst };
    let leeway = QuotaFit::new(members).leeway(&quota, None);
    let overdraft = Overdraft::new(leeway.overdraft).with_when_late(leeway.when_late);
    Plan::compile(vec![Limit::new("one-for-all", quota).with_overdraft(overdraft)], Unmatched::Deny)
}

/// The settings of one demo run.
#[derive(Clone, Debug)]
pub struct DemoOptions {
    /// Nodes: [`MEMBERS_MIN`] to [`MEMBERS_MAX`].
    pub members: usize,
    /// The seed of the traffic.
    pub seed: u64,
    /// The duration of the traffic. `None` means until the script ends or, on a terminal, until the
    /// user quits.
    pub seconds: Option<u64>,
    /// The script: `auto`, `none`, or steps such as `2s burst, 4s isolated c`.
    pub script: String,
    /// The kind of output.
    pub mode: DemoMode,
    /// The SVG file for the final dashboard, if any.
    pub picture: Option<PathBuf>,
}

/// How the demo is shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DemoMode {
    /// An interactive dashboard on the terminal.
    Screen {
        /// Whether to use colours instead of shades.
        colours: bool,
    },
    /// Plain lines without escape codes.
    Lines,
}

/// The reason why the demo failed.
#[derive(Debug, thiserror::Error)]
pub enum DemoError {
    /// The script is invalid.
    #[error(transparent)]
    Script(ScriptError),
    /// The named system resource is unavailable.
    #[error("cannot create the {0}: {1}")]
    System(&'static str, io::Error),
    /// The demo's limit is invalid.
    #[error("the demo's limit is invalid: {0}")]
    Plan(PlanError),
    /// The node with this index failed to start.
    #[error("node `{name}` failed to start: {1}", name = node_name(*.0))]
    Start(usize, StartError),
    /// The nodes did not form a cluster in time.
    #[error("the nodes did not find each other within {} s; is UDP on loopback blocked, or the \
         machine overloaded?", CLUSTER_TIMEOUT_NS / NS_PER_S)]
    NoCluster,
    /// The node with this index stopped unexpectedly.
    #[error("node `{}` has failed", node_name(*.0))]
    Failed(usize),
    /// The terminal or the output stream failed.
    #[error("the demo cannot be shown: {0}; try it with --plain")]
    Show(io::Error),
    /// The picture cannot be written to this file.
    #[error("the picture cannot be written to `{0}`: {1}")]
    Picture(PathBuf, io::Error),
}

/// Stops the demo from another thread, for example on a signal.
#[derive(Debug, Default)]
pub struct Interrupt {
    is_requested: Mutex<bool>,
    requested: Condvar,
}

impl Interrupt {
    /// Requests that the demo stop.
    pub fn request(&self) {
        *self.is_requested.lock() = true;
        self.requested.notify_all();
    }

    fn is_requested(&self) -> bool {
        *self.is_requested.lock()
    }

    /// Waits for a stop request, for at most `timeout`.
    fn wait(&self, timeout: Duration) {
        let mut is_requested = self.is_requested.lock();
        if !*is_requested {
            self.requested.wait_for(&mut is_requested, timeout);
        }
    }
}

/// Runs the demo, then writes a summary to `out`.
///
/// # Errors
/// See [`DemoError`]. A broken pipe on `out` is not an error.
pub fn run(
    options: &DemoOptions,
    out: &mut dyn Write,
    interrupt: &Interrupt,
) -> Result<(), DemoError> {
    match show(options, out, interrupt) {
        Err(DemoError::Show(error)) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
        result => result,
    }
}

fn show(
    options: &DemoOptions,
    out: &mut dyn Write,
    interrupt: &Interrupt,
) -> Result<(), DemoError> {
    let script = match options.script.as_str() {
        "auto" => Script::auto(options.members),
        "none" => Script::default(),
        text => Script::parse(text, options.members).map_err(DemoError::Script)?,
    };
    let shared = Arc::new(DemoState::new().map_err(DemoError::Plan)?);
    let fleet = DemoFleet::start(options.members, options.seed, CALLS_PER_S, &shared)?;
    let output = match options.mode {
        DemoMode::Screen { colours } => {
            let palette = if colours { Palette::Colour } else { Palette::Plain };
            DemoOutput::Screen(Box::new(
                Screen::open(palette, options.members).map_err(DemoError::Show)?,
            ))
        }
        DemoMode::Lines => {
            let DemoLimit { per_s, burst } = LIMIT;
            let (members, seed) = (options.members, options.seed);
            let title = format!(
                "{members} nodes in this process hold one limit: {per_s}/s, burst {burst}; seed \
                 {seed}"
            );
            writeln!(out, "{title}").map_err(DemoError::Show)?;
            DemoOutput::Lines { plain: LineReporter::default(), out, interrupt }
        }
    };
    let mut runner = DemoRunner::new(fleet, script, output, interrupt, options.seconds);
    runner.wait_for_cluster()?;
    runner.play()?;
    let Some((summary, picture)) = runner.end() else { return Ok(()) };
    if let Some(path) = &options.picture {
        fs::write(path, picture).map_err(|error| DemoError::Picture(path.clone(), error))?;
    }
    writeln!(out, "{summary}").map_err(DemoError::Show)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_demo_has_one_valid_limit() {
        assert_eq!(plan(LIMIT, 3).expect("a plan").rules()[0].leeway().overdraft, 8);
    }

    #[test]
    fn a_script_that_cannot_be_played_starts_nothing() {
        let options = DemoOptions {
            members: 3,
            seed: 1,
            seconds: None,
            script: "4s cut d".to_owned(),
            mode: DemoMode::Lines,
            picture: None,
        };
        let mut out = Vec::new();
        let error = run(&options, &mut out, &Interrupt::default()).expect_err("no node d");
        assert!(error.to_string().contains("there is no node `d`"), "{error}");
        assert!(out.is_empty());
    }
}
