//! Runs real members on loopback, for a tracer that counts the system calls of their threads.

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::time::Duration;

use load_test::clock;
use load_test::error::BenchError;
use load_test::local::certificates;
use load_test::process::{Folder, free_udp_port, ports};
use member::tls::TlsFiles;
use member::{Clock, Member, Settings};

use crate::load::{
    self, BURST_GAP_NS, COUNTED_BURSTS, Callers, NAMES, Outcome, QUIET_NS, SYNC_INTERVAL_NS,
    WARM_UP_BURSTS,
};

const SYNC_THREAD: &str = "rlnode-sync";
/// A load that ends this much too late has had fewer checks in each sync round.
const LATE_NS_MAX: u64 = SYNC_INTERVAL_NS;

/// Runs the load. The outcome names the threads, and two calls of `getppid` mark the counted time.
///
/// # Errors
/// Fails if a member does not start or loses a peer, or if the load falls behind.
pub(crate) fn run() -> Result<Outcome, BenchError> {
    let folder = Folder::new()?;
    certificates::issue(&folder, &NAMES.map(String::from))?;
    let ports = ports(NAMES.len(), free_udp_port)?;
    let (sender, sender_thread) = start(&folder, &ports, 0)?;
    let (_receiver, receiver_thread) = start(&folder, &ports, 1)?;
    let _bystander = start(&folder, &ports, 2)?;
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    let runtime = runtime.map_err(|error| BenchError::because("cannot start a runtime", error))?;
    clock::wait_until(clock::now_ns() + QUIET_NS);

    let mut callers = Callers::new();
    run_bursts(&sender, &mut callers, WARM_UP_BURSTS)?;
    let before = runtime.block_on(sender.status_now());
    let _ = rustix::process::getppid();
    let late_ns = run_bursts(&sender, &mut callers, COUNTED_BURSTS)?;
    let _ = rustix::process::getppid();
    let after = runtime.block_on(sender.status_now());
    if after.cluster.reached < NAMES.len() || after.cluster.counts.splits > 0 {
        return Err(BenchError::new("the sender has lost a peer; use a quiet machine"));
    }
    if late_ns > LATE_NS_MAX {
        return Err(BenchError::new("the load has fallen behind; use a quiet machine"));
    }
    Ok(vec![
        ("deltas", after.cluster.counts.deltas_sent - before.cluster.counts.deltas_sent),
        ("sender-thread", sender_thread),
        ("receiver-thread", receiver_thread),
    ])
}

/// Returns by how much the bursts have outlasted their schedule.
fn run_bursts(sender: &Member, callers: &mut Callers, bursts: u64) -> Result<u64, BenchError> {
    let mut due_ns = clock::now_ns();
    for _ in 0..bursts {
        callers.send_burst(|requests| {
            let mut admitted = 0;
            sender.decide_batch(requests, |decision| {
                admitted += u64::from(decision.is_ok_and(|it| it.verdict.allowed));
            });
            admitted
        })?;
        due_ns += BURST_GAP_NS;
        clock::wait_until(due_ns);
    }
    Ok(clock::now_ns().saturating_sub(due_ns))
}

/// Starts the member `index`, and returns it with the id of its replication thread.
fn start(folder: &Folder, ports: &[u16], index: usize) -> Result<(Member, u64), BenchError> {
    let address = |port: &u16| SocketAddr::from(([127, 0, 0, 1], *port));
    let mut settings = Settings::new(
        "bench",
        NAMES[index],
        address(&ports[index]),
        ports.iter().map(|port| address(port).to_string()),
        TlsFiles::in_folder(folder.path(), NAMES[index]),
    );
    settings.sync_interval = Duration::from_nanos(SYNC_INTERVAL_NS);
    let clock = Clock { now_ns: clock::now_ns, unix_ns: clock::unix_ns };
    let earlier = sync_threads()?;
    let member = Member::start(settings, load::plan(), load::store(), clock)
        .map_err(|error| BenchError::because(NAMES[index], error))?;
    let thread = sync_threads()?.difference(&earlier).next().copied();
    Ok((member, thread.ok_or_else(|| BenchError::new(format!("no thread is `{SYNC_THREAD}`")))?))
}

fn sync_threads() -> Result<BTreeSet<u64>, BenchError> {
    const TASKS: &str = "/proc/self/task";
    let listing = fs::read_dir(TASKS).map_err(|error| BenchError::because(TASKS, error))?;
    let id = |entry: fs::DirEntry| {
        let name = fs::read_to_string(entry.path().join("comm")).ok()?;
        entry.file_name().to_str()?.parse().ok().filter(|_| name.trim_end() == SYNC_THREAD)
    };
    Ok(listing.flatten().filter_map(id).collect())
}
