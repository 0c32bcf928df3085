//! The child process that runs the peers and answers the sender's control requests.

use std::path::Path;
use std::time::Duration;

use bench::clock;
use bench::error::BenchError;
use member::Member;
use tokio::runtime::Runtime;

use super::control::{ControlChannel, ControlRequest, MarkerArrivals, PeerCounters, PeersReady};
use super::fleet::{SENDER, SyncCluster};
use super::marker::Marker;

/// How often to poll for a marker. A measured delay errs high by up to this interval plus the
/// scheduler's latency.
const POLL_INTERVAL: Duration = Duration::from_micros(100);
/// How long to wait for a marker: twice the longest sync interval.
const WATCH_NS_MAX: u64 = 20 * clock::NS_PER_S;

/// Runs the peers of the measurement in `folder` until the sender has gone.
///
/// # Errors
/// Fails if they do not start, or do not link.
pub(crate) fn run(folder: &Path) -> Result<(), BenchError> {
    let fleet = SyncCluster::read(folder)?;
    let mut control = ControlChannel::connect(folder)?;
    let runtime = super::runtime()?;
    let members = (0..fleet.size()).filter(|index| *index != SENDER);
    let members: Vec<_> =
        members.map(|index| fleet.start(folder, index)).collect::<Result<_, _>>()?;
    fleet.wait_until_formed(&members, |time| {
        let has_gone = control.is_readable_within(time);
        if has_gone { Err(BenchError::new("the sender has gone")) } else { Ok(()) }
    })?;
    control.send(&PeersReady)?;
    while let Some(request) = control.receive()? {
        match request {
            ControlRequest::PeerCounters => control.send(&usage(&members, &runtime))?,
            ControlRequest::Watch(marker) => {
                let seen = watch(&members, marker, &control);
                control.send(&seen)?;
            }
        }
    }
    Ok(())
}

fn usage(members: &[Member], runtime: &Runtime) -> PeerCounters {
    let mut usage = PeerCounters { cpu_ns: clock::process_cpu_ns(), ..PeerCounters::default() };
    for member in members {
        let cluster = &runtime.block_on(member.status_now()).cluster;
        usage.rows_full += cluster.shares.rows_full;
        usage.dropped += cluster.shares.dropped;
        usage.splits += cluster.counts.splits;
    }
    usage
}

/// Polls `members` until each has applied `marker`.
fn watch(members: &[Member], marker: Marker, control: &ControlChannel) -> MarkerArrivals {
    let mut seen_ns = vec![None; members.len()];
    let until_ns = clock::now_ns() + WATCH_NS_MAX;
    loop {
        for (member, seen_ns) in members.iter().zip(&mut seen_ns) {
            if seen_ns.is_none() && marker.is_known(member.limiter(), clock::now_ns()) {
                *seen_ns = Some(clock::now_ns());
            }
        }
        if let Some(all) = seen_ns.iter().copied().collect() {
            return MarkerArrivals(Some(all));
        }
        if control.is_readable_within(POLL_INTERVAL) || clock::now_ns() > until_ns {
            return MarkerArrivals(None);
        }
    }
}
