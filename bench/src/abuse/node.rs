//! Runs the node under abuse, with every listener enabled.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::listener::AbusedListener;
use crate::driver::codec::Codec;
use crate::driver::{LoadTarget, ServerAddress};
use crate::error::BenchError;
use crate::http::http_get;
use crate::pin::CpuList;
use crate::process::{Folder, Process, free_udp_port, ports};
use crate::procfs;
use crate::server::program;

const NAME: &str = "rlnode";

/// A running node and the addresses of its listeners.
#[derive(Debug)]
pub(super) struct AbusedNode {
    process: Process,
    udp: SocketAddr,
    http: SocketAddr,
    redis: SocketAddr,
    envoy: SocketAddr,
    unix: PathBuf,
    _folder: Folder,
}

impl AbusedNode {
    /// Starts a node and waits until it is ready.
    ///
    /// # Errors
    /// Fails if it does not start.
    pub(super) fn start(named: Option<&Path>, cpus: Option<&CpuList>) -> Result<Self, BenchError> {
        let folder = Folder::new()?;
        let local = |port| SocketAddr::from(([127, 0, 0, 1], port));
        let [http, redis, envoy] = *ports(3, crate::process::free_tcp_port)? else {
            unreachable!("`ports` returns the requested number of ports");
        };
        let (udp, http) = (local(free_udp_port()?), local(http));
        let (redis, envoy) = (local(redis), local(envoy));
        let unix = folder.path().join("rlnode.sock");
        let text = format!(
            "[listen]\nudp = '{udp}'\nhttp = '{http}'\nunix = '{}'\nredis = '{redis}'\n\
             envoy = '{envoy}'\n\n[[limit]]\nname = 'per-key'\nrate = '1/h'\nburst = 1000000\n",
            unix.display()
        );
        let file = folder.write("bench.toml", &text)?;
        let mut command = Command::new(program(named)?);
        command.arg("--config").arg(file);
        let process = Process::start(NAME, &mut command, &folder, cpus)?;
        process.wait_until(|| http_get(http, "/readyz").is_ok_and(|(code, _)| code == 200))?;
        Ok(Self { process, udp, http, redis, envoy, unix, _folder: folder })
    }

    /// The address and protocol of a listener.
    pub(super) fn target(&self, listener: AbusedListener) -> LoadTarget {
        let (address, codec) = match listener {
            AbusedListener::Udp => {
                (ServerAddress::Udp(self.udp), Codec::Frame { is_padded: false })
            }
            AbusedListener::Stream => {
                (ServerAddress::Unix(self.unix.clone()), Codec::Frame { is_padded: false })
            }
            AbusedListener::Seqpacket => {
                let path = self.unix.with_extension("seq");
                (ServerAddress::Seqpacket(path), Codec::Frame { is_padded: false })
            }
            AbusedListener::Http => (ServerAddress::Tcp(self.http), Codec::Http),
            AbusedListener::Redis => (ServerAddress::Tcp(self.redis), Codec::Throttle),
            AbusedListener::Envoy => (ServerAddress::Tcp(self.envoy), Codec::Grpc),
        };
        LoadTarget { address, codec }
    }

    /// Reads a listener's counters from the node's metrics.
    ///
    /// # Errors
    /// Fails if the node does not answer.
    pub(super) fn counts(&self, listener: AbusedListener) -> Result<ScrapedCounters, BenchError> {
        let fail = |cause: String| BenchError::because("cannot read the node's metrics", cause);
        let (_, text) = http_get(self.http, "/metrics").map_err(|e| fail(e.to_string()))?;
        let listener = format!("door=\"{listener}\"");
        let sum = |name: &str| -> u64 {
            let series = text.lines().filter(|line| {
                line.strip_prefix(name).is_some_and(|rest| rest.starts_with('{'))
                    && line.contains(&listener)
            });
            series.filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok()).sum()
        };
        Ok(ScrapedCounters { open: sum("rlnode_connections"), errors: sum("rlnode_errors_total") })
    }

    /// CPU time used so far, in nanoseconds.
    pub(super) fn cpu_ns(&self) -> Result<u64, BenchError> {
        procfs::cpu_ns(self.process.pid())
    }

    /// Resident memory, in bytes.
    pub(super) fn rss_bytes(&self) -> Result<u64, BenchError> {
        procfs::rss_bytes(self.process.pid())
    }

    /// Stops the node.
    ///
    /// # Errors
    /// Fails if it does not exit cleanly in time.
    pub(super) fn stop(self) -> Result<(), BenchError> {
        self.process.stop()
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
