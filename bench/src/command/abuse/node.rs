//! Runs the node under abuse, with every listener enabled.

use std::path::Path;

use bench::error::BenchError;
use bench::generator::ServerAddress;
use bench::local::{LocalNode, NodeSpec, OptionalListener};
use bench::pin::CpuList;

use super::listener::AbusedListener;
use crate::procfs;
use crate::server::{DEFAULT_MEMORY_MIB, LoadListener};
use crate::traffic::LoadTarget;
use crate::traffic::codec::Codec;

/// A running node, as the abuse sees it.
#[derive(Debug)]
pub(super) struct AbusedNode(pub(super) LocalNode);

impl AbusedNode {
    /// Starts a node and waits until it is ready.
    ///
    /// # Errors
    /// Fails if it does not start.
    pub(super) fn start(
        program: Option<&Path>,
        cpus: Option<&CpuList>,
    ) -> Result<Self, BenchError> {
        let node = LocalNode::spawn(&NodeSpec {
            program,
            cpus,
            memory_mib: DEFAULT_MEMORY_MIB,
            optional: &[OptionalListener::Redis, OptionalListener::Envoy],
            tables: "[[limit]]\nname = 'per-key'\nrate = '1/h'\nburst = 1000000\n",
        })?;
        node.wait_until_ready().map(|()| Self(node))
    }

    /// The address and protocol of a listener.
    pub(super) fn target(&self, listener: AbusedListener) -> LoadTarget {
        let over_tcp = |address, codec| LoadTarget { address: ServerAddress::Tcp(address), codec };
        match listener {
            AbusedListener::Udp => LoadListener::Udp.of(&self.0),
            AbusedListener::Stream => LoadListener::Unix.of(&self.0),
            AbusedListener::Seqpacket => LoadListener::Seqpacket.of(&self.0),
            AbusedListener::Http => LoadListener::Http.of(&self.0),
            AbusedListener::Redis => over_tcp(self.0.listeners.redis, Codec::Throttle),
            AbusedListener::Envoy => over_tcp(self.0.listeners.envoy, Codec::Grpc),
        }
    }

    /// Reads a listener's counters from the node's metrics.
    ///
    /// # Errors
    /// Fails if the node does not answer.
    pub(super) fn counts(&self, listener: AbusedListener) -> Result<ScrapedCounters, BenchError> {
        let (metrics, label) = (self.0.metrics()?, format!("door=\"{listener}\""));
        let [open, errors] =
            ["rlnode_connections", "rlnode_errors_total"].map(|it| metrics.sum(it, &label));
        Ok(ScrapedCounters { open, errors })
    }

    /// Resident memory, in bytes.
    pub(super) fn rss_bytes(&self) -> Result<u64, BenchError> {
        procfs::rss_bytes(self.0.pid())
    }
}

/// A listener's counters since the node started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ScrapedCounters {
    /// Connections open now.
    pub(super) open: u64,
    /// Errors of every kind.
    pub(super) errors: u64,
}
