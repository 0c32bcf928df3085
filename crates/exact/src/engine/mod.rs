//! The parts that openraft needs: a log, a state machine and a network.

mod convert;
mod log;
mod machine;
mod network;

use std::sync::Arc;
use std::time::Duration;

use openraft::{Config, SnapshotPolicy};

pub(crate) use self::convert::Raft;
pub(crate) use self::log::{Log, LogView};
pub(crate) use self::machine::{Machine, MachineState};
pub(crate) use self::network::{Network, OpenCalls, SnapshotReceiver, answer};
use crate::context::Context;

/// The log keeps this many entries of its snapshot, for a follower that is slightly behind.
const KEPT_ENTRIES: u64 = 64;
/// A voter sends its beacon this often, and a leader its heartbeat.
pub(crate) const HEARTBEAT_TICKS: u32 = 2;
/// A follower grants no vote for this long after a heartbeat. Every call waits as long for its reply.
pub(crate) const LEASE_TICKS: u32 = 6;

/// The voters start their own elections, heartbeats and snapshots, which need what the engine does
/// not know.
pub(crate) fn config(context: &Context) -> Arc<Config> {
    let ms = |time: Duration| u64::try_from(time.as_millis()).expect("a few seconds");
    let lease_ms = ms(context.ticks(LEASE_TICKS));
    let config = Config {
        // The engine drops a reply to entries that takes longer than this.
        heartbeat_interval: lease_ms - 1,
        enable_heartbeat: false,
        election_timeout_min: lease_ms,
        election_timeout_max: lease_ms + 1,
        enable_elect: false,
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: KEPT_ENTRIES,
        ..Config::default()
    };
    Arc::new(config.validate().expect("the lease is longer than a heartbeat"))
}
