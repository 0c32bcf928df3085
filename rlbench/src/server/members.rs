//! Starts the cluster of three whose first member a benchmark measures.

use std::time::Duration;

use load_test::error::BenchError;
use load_test::local::{LocalCluster, LocalClusterConfig, LocalNode, OptionalListener};
use load_test::pin::Pins;

use super::NodeConfig;

const MEMBERS: usize = 3;
const TAIL_KEPT: &str = "rlnode_cluster_tail_kept";
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Starts a cluster of three, whose first member runs on the server's CPUs.
pub(super) fn start_members(
    config: &NodeConfig<'_>,
    pins: Option<&Pins>,
) -> Result<LocalCluster, BenchError> {
    let NodeConfig { program, memory_mib, optional, .. } = *config;
    LocalCluster::start(&LocalClusterConfig {
        program,
        pins,
        nodes: MEMBERS,
        relay: None,
        optional: &[&[OptionalListener::Envoy], optional].concat(),
        memory_mib,
        cluster: "",
        limits: &config.tables,
    })
}

/// Waits until the new cluster of `member` has ended its hold, in which it keeps its whole tail.
///
/// # Errors
/// Fails if the member exits or does not answer.
pub(super) fn wait_for_hold(member: &LocalNode) -> Result<(), BenchError> {
    // Older releases lack the metric.
    while member.metrics()?.value(TAIL_KEPT).is_ok_and(|is_kept| is_kept == 1) {
        member.watch_for(POLL_INTERVAL)?;
    }
    Ok(())
}
