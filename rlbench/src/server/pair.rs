//! Runs a standalone node next to a cluster, to compare it with one of the members.

use std::path::Path;
use std::time::Duration;

use load_test::error::BenchError;
use load_test::local::{
    ClusterExcerpt, LocalCluster, LocalClusterConfig, LocalNode, OptionalListener,
};
use load_test::pin::Pins;

use super::{DEFAULT_MEMORY_MIB, LoadLimit, NodeConfig};

const MEMBERS: usize = 3;
const TAIL_KEPT: &str = "rlnode_cluster_tail_kept";
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A standalone node and a member of three, with the same limit and memory cap. Every array of two
/// lists them in this order. Dropping the pair kills all nodes.
#[derive(Debug)]
pub(crate) struct NodePair {
    alone: LocalNode,
    cluster: LocalCluster,
    /// The partitions that each member saw while the cluster formed.
    initial_splits: Vec<u64>,
}

impl NodePair {
    /// Starts all nodes and waits until they are ready. The member's peers run on the client's
    /// CPUs. `limits` has further limits, in TOML.
    ///
    /// # Errors
    /// Fails if a node does not start, or the cluster does not form.
    pub(crate) fn start(
        program: Option<&Path>,
        pins: Option<&Pins>,
        limits: &str,
    ) -> Result<Self, BenchError> {
        let tables = LoadLimit::DEFAULT.to_toml() + limits;
        let cpus = pins.map(|pins| &pins.server);
        let config =
            NodeConfig { program, cpus, memory_mib: DEFAULT_MEMORY_MIB, optional: &[], tables };
        let alone = config.spawn()?;
        alone.wait_until_ready()?;
        let cluster = start_members(&config, pins)?;
        let splits = cluster.nodes().iter().map(|member| Ok(member.cluster()?.splits));
        let initial_splits = splits.collect::<Result<_, BenchError>>()?;
        Ok(Self { alone, cluster, initial_splits })
    }

    /// Both nodes.
    pub(crate) fn nodes(&self) -> [&LocalNode; 2] {
        [&self.alone, &self.cluster.nodes()[0]]
    }

    /// One of the member's peers.
    pub(crate) fn peer(&self) -> &LocalNode {
        &self.cluster.nodes()[1]
    }

    /// Checks that all members have replicated normally since the cluster formed.
    ///
    /// # Errors
    /// Fails if a member lost a peer, or had no room for a hot bucket.
    pub(crate) fn verify(&self) -> Result<(), BenchError> {
        let mut members = self.cluster.nodes().iter().zip(&self.initial_splits);
        members.try_for_each(|(member, &splits)| verify_member(member.cluster()?, splits))
    }
}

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

fn verify_member(member: ClusterExcerpt, initial_splits: u64) -> Result<(), BenchError> {
    let fault = if member.splits > initial_splits || member.reached < MEMBERS {
        "a member lost a peer; lower the load of the machine"
    } else if member.rows_full > 0 {
        "a member had no room for a hot bucket; use fewer keys"
    } else {
        return Ok(());
    };
    Err(BenchError::because("the run does not count", fault))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_does_not_count_after_a_lost_peer_or_without_room() {
        let sound = ClusterExcerpt { members: 3, reached: 3, splits: 1, rows_full: 0 };
        verify_member(sound, 1).unwrap();
        for (member, fault) in [
            (ClusterExcerpt { reached: 2, ..sound }, "lost a peer"),
            (ClusterExcerpt { splits: 2, ..sound }, "lost a peer"),
            (ClusterExcerpt { rows_full: 1, ..sound }, "no room"),
        ] {
            assert!(
                verify_member(member, 1).unwrap_err().to_string().contains(fault),
                "{member:?}"
            );
        }
    }
}
