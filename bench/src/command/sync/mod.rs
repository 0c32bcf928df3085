//! `rlbench sync`: measures the cost and delay of replication.
//!
//! Real members replicate over QUIC on loopback. The sender runs in this process and its peers in
//! another, so that each side's kernel time counts for that side. With `--hosts`, [`sizing`]
//! measures one real member of a large cluster instead.

mod control;
mod fleet;
mod marker;
mod options;
mod peers;
mod report;
mod sender;
pub(crate) mod sizing;

use std::process::Command;
use std::time::Duration;

use bench::error::BenchError;
use bench::process::{Folder, Process};
use tokio::runtime::Runtime;

use control::{ControlListener, PeersReady};
use fleet::{SENDER, SyncCluster};
use options::HOT_KEYS_MAX;
pub(crate) use options::{SyncOptions, SyncPeersOptions};
pub(crate) use peers::run as run_peers;
use report::SyncCase;
pub(crate) use report::SyncReport;
use sender::SyncSender;

/// Runs the benchmark for each number of peers.
///
/// # Errors
/// Fails if a member or a process does not start or stops working.
pub(crate) fn run(options: &SyncOptions) -> Result<SyncReport, BenchError> {
    if options.hot_keys() > HOT_KEYS_MAX {
        let keys = options.hot_keys();
        let advice = format!("write at most {HOT_KEYS_MAX}, or add `--hosts`");
        return Err(BenchError::new(format!("`{keys}` keys do not fit into a member; {advice}")));
    }
    let cells = options.peers.iter().map(|peers| measure(*peers, options));
    Ok(SyncReport::new(options, cells.collect::<Result<_, _>>()?))
}

fn measure(peers: u64, options: &SyncOptions) -> Result<SyncCase, BenchError> {
    let folder = Folder::new()?;
    let fleet = SyncCluster::new(&folder, peers, options.interval)?;
    let listener = ControlListener::bind(folder.path())?;
    let program = std::env::current_exe()
        .map_err(|error| BenchError::because("cannot locate rlbench", error))?;
    let mut command = Command::new(program);
    command.arg("sync-peers").arg("--folder").arg(folder.path());
    let process = Process::start("peers", &mut command, &folder, None)?;
    let mut control = listener.accept(&process)?;
    let member = fleet.start(folder.path(), SENDER)?;
    let failed = || process.failed("ended before its members were linked");
    let PeersReady = control.receive()?.ok_or_else(failed)?;
    fleet.wait_until_formed(std::slice::from_ref(&member), |time| pause(&process, time))?;
    let mut sender = SyncSender {
        fleet: &fleet,
        member: &member,
        process: &process,
        control,
        runtime: runtime()?,
    };
    sender.measure(options.hot_keys(), options.duration)
}

/// Waits for `time`.
///
/// # Errors
/// Fails if `process` exits meanwhile.
fn pause(process: &Process, time: Duration) -> Result<(), BenchError> {
    let has_ended = process.has_ended_within(time);
    if has_ended { Err(process.failed("exited during the measurement")) } else { Ok(()) }
}

/// Creates a runtime for awaiting a member's status.
fn runtime() -> Result<Runtime, BenchError> {
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    runtime.map_err(|error| BenchError::because("cannot start the runtime", error))
}
