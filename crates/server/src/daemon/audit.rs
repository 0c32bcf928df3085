//! Starts the audit of a running node, and periodically records the state of its cluster.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use config::AuditSettings;
use serving::disk::audit::record::{Begin, ClusterStateRecord, PeerRecord};
use serving::disk::audit::recorder::AuditReceiver;
use serving::disk::audit::writer::{self, AuditError, Clocks};
use serving::host::random;
use serving::host::shutdown::{Shutdown, ShutdownPhase};
use serving::host::{clock, environment};
use serving::node::Node;
use serving::node::engine::Engine;

/// How often the audit samples the cluster status. The status itself lags by up to 200 ms.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);

/// Starts the writer thread for the node named `node`.
///
/// # Errors
/// See [`AuditError`].
pub(super) fn start(
    settings: &AuditSettings,
    node: &str,
    engine: &Engine,
    sync_interval_ns: u64,
    receiver: AuditReceiver,
) -> Result<(), AuditError> {
    let cluster = engine.member().map(|member| member.status().cluster.clone());
    let incarnation = match &cluster {
        Some(cluster) => cluster.incarnation,
        None => random().map_err(|error| AuditError::new(settings, error))?,
    };
    let begin = Begin {
        incarnation,
        file: 0,
        fingerprint: engine.limiter().fingerprint(),
        sample: settings.sample.to_one_in(),
        boot: environment::boot_id().unwrap_or_default(),
        sync_interval_ns,
        node: node.to_owned(),
        cluster: cluster.map(|cluster| cluster.cluster).unwrap_or_default(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
    };
    let head_start_ns = clock::HEAD_START_NS;
    let clocks = Clocks { now_ns: clock::boot_ns, wall_ns: clock::unix_ns, head_start_ns };
    writer::start(settings, begin, &engine.limiter().plan(), receiver, clocks)
}

fn random() -> io::Result<u64> {
    Ok(u64::from_le_bytes(random::bytes()?).max(1))
}

/// Reports the cluster status to the audit until the node stops. Returns early if the node has no
/// audit or no cluster.
pub(super) async fn watch(node: Arc<Node>, mut shutdown: Shutdown) {
    let mut ticks = tokio::time::interval(SAMPLE_INTERVAL);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            () = shutdown.reached(ShutdownPhase::Closing) => return,
        }
        let (Some(audit), Some(member)) = (node.audit(), node.member()) else { return };
        audit.handle_state(state_of(&member.status().cluster, clock::boot_ns()));
    }
}

fn state_of(status: &cluster::Status, at_ns: u64) -> ClusterStateRecord {
    let count = |members: usize| u16::try_from(members).expect("a cluster has at most 64 members");
    let peers = status.peers.iter().filter_map(|peer| {
        Some(PeerRecord {
            incarnation: peer.incarnation,
            counted: peer.state == cluster::PeerState::Counted,
            skew_ms: peer.linked_skew_ms,
            rtt_us: peer.rtt_us,
            name: peer.name.clone()?,
        })
    });
    ClusterStateRecord {
        at_ns,
        // The writer replaces this with the time of the previous state.
        since_ns: at_ns,
        members: count(status.members),
        reached: count(status.reached),
        splits: status.counts.splits,
        joins: status.counts.joins,
        peers: peers.collect(),
    }
}
