//! Starts, disturbs and stops a node process. Every benchmark starts its nodes here.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use rustix::process::Pid;
use serde::de::DeserializeOwned;

use super::node::{self, ClusterExcerpt, MetricsText, NodeListeners, PROGRAM};
use super::{GivenNode, LoadListener, NodeConfig, Server, StatusExcerpt};
use crate::driver::LoadTarget;
use crate::error::BenchError;
use crate::pin::CpuList;
use crate::process::{Folder, Process};
use crate::procfs;

/// A listener that is off by default. Enabling one adds the per-request limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OptionalListener {
    Envoy,
    Redis,
}

/// How to start a node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NodeSpec<'s> {
    /// The path of rlnode. `None` means the one next to this program.
    pub(crate) program: Option<&'s Path>,
    /// The node's CPUs, if pinned.
    pub(crate) cpus: Option<&'s CpuList>,
    /// Memory for the tables, in MiB.
    pub(crate) memory_mib: u64,
    /// The listeners besides UDP, HTTP and the unix sockets.
    pub(crate) optional: &'s [OptionalListener],
    /// The rest of the configuration file.
    pub(crate) tables: &'s str,
}

/// A node that the bench has started. Dropping it kills the process.
#[derive(Debug)]
pub(crate) struct LocalNode {
    pub(super) process: Process,
    pub(super) listeners: NodeListeners,
    name: String,
    program: PathBuf,
    is_killed: bool,
    /// Declared after the process, so that it is removed after that exits.
    pub(super) folder: Arc<Folder>,
}

impl LocalNode {
    /// Starts a node in a folder of its own, and does not wait for it.
    ///
    /// # Errors
    /// Fails if the process cannot start.
    pub(crate) fn spawn(spec: &NodeSpec<'_>) -> Result<Self, BenchError> {
        let folder = Arc::new(Folder::new()?);
        let listeners = NodeListeners::free(folder.path(), PROGRAM)?;
        Self::spawn_in(folder, PROGRAM.to_owned(), listeners, spec)
    }

    /// Like [`LocalNode::spawn`], with the one limit of a load.
    pub(super) fn spawn_alone(config: &NodeConfig<'_>) -> Result<Self, BenchError> {
        let NodeConfig { program, cpus, limit, memory_mib, overrides } = *config;
        let tables = &(limit.to_toml() + overrides);
        Self::spawn(&NodeSpec { program, cpus, memory_mib, optional: &[], tables })
    }

    /// Starts the node `name` in a folder that others may share.
    pub(super) fn spawn_in(
        folder: Arc<Folder>,
        name: String,
        listeners: NodeListeners,
        spec: &NodeSpec<'_>,
    ) -> Result<Self, BenchError> {
        folder.write(&format!("{name}.toml"), &file_text(spec, &listeners))?;
        let program = node::program(spec.program)?;
        let process = start(&program, &folder, &name, spec.cpus)?;
        Ok(Self { process, listeners, name, program, is_killed: false, folder })
    }

    /// Kills the node, as a crash would.
    pub(crate) fn kill(&mut self) {
        self.process.kill();
        self.is_killed = true;
    }

    /// Whether [`LocalNode::kill`] has ended the node, and it has not started again.
    pub(crate) fn is_killed(&self) -> bool {
        self.is_killed
    }

    /// Starts a node that has ended again, unpinned, and does not wait for it.
    ///
    /// # Errors
    /// Fails if the process cannot start.
    pub(crate) fn start_again(&mut self) -> Result<(), BenchError> {
        self.process = start(&self.program, &self.folder, &self.name, None)?;
        self.is_killed = false;
        Ok(())
    }

    /// Stops the node.
    ///
    /// # Errors
    /// Fails if it does not exit cleanly in time.
    pub(crate) fn stop(&mut self) -> Result<(), BenchError> {
        self.process.stop()
    }

    /// Waits until the node is ready.
    pub(crate) fn wait_until_ready(&self) -> Result<(), BenchError> {
        self.process.wait_until(|| self.listeners.is_ready())
    }

    /// Returns the nanoseconds from the node's start to its first decision. Call it at once.
    pub(super) fn time_first_answer(&self) -> Result<u64, BenchError> {
        self.listeners.time_first_answer(&self.process)
    }

    /// One listener of the node as a server, which does not own the process.
    pub(crate) fn to_server(&self, listener: LoadListener) -> Server {
        let address = self.target(listener).address;
        Server::given_node(GivenNode { listener, address }, Some(self.pid()))
    }

    /// The address and protocol of a listener.
    pub(crate) fn target(&self, listener: LoadListener) -> LoadTarget {
        self.listeners.target(listener)
    }

    /// Reads the node's status.
    ///
    /// # Errors
    /// Fails if the node does not answer.
    pub(crate) fn status(&self) -> Result<StatusExcerpt, BenchError> {
        self.listeners.status()
    }

    /// Like [`LocalNode::status`], for other fields.
    pub(crate) fn status_as<T: DeserializeOwned>(&self) -> Result<T, BenchError> {
        self.listeners.status()
    }

    /// Reads the node's view of its cluster.
    ///
    /// # Errors
    /// Fails if the node does not answer.
    pub(crate) fn cluster(&self) -> Result<ClusterExcerpt, BenchError> {
        let cluster = self.status()?.cluster;
        cluster.ok_or_else(|| BenchError::new("a node reports no cluster"))
    }

    /// The address of the Envoy listener.
    pub(crate) fn envoy(&self) -> SocketAddr {
        self.listeners.envoy
    }

    /// The address of the Redis listener.
    pub(crate) fn redis(&self) -> SocketAddr {
        self.listeners.redis
    }

    /// Counts the connections accepted since the start at the listener with this metric label. For
    /// HTTP, that includes this request's own.
    ///
    /// # Errors
    /// Fails if the node does not answer.
    pub(crate) fn accepted(&self, listener: &str) -> Result<u64, BenchError> {
        self.metrics()?.value(&format!("rlnode_connections_accepted_total{{door=\"{listener}\"}}"))
    }

    /// Reads the node's metrics.
    ///
    /// # Errors
    /// Fails if the node does not answer.
    pub(crate) fn metrics(&self) -> Result<MetricsText, BenchError> {
        self.listeners.metrics()
    }

    /// CPU time used so far, in nanoseconds.
    ///
    /// # Errors
    /// Fails if the process has exited.
    pub(crate) fn cpu_ns(&self) -> Result<u64, BenchError> {
        procfs::cpu_ns(self.pid())
    }

    /// Its process id.
    pub(crate) fn pid(&self) -> Pid {
        self.process.pid()
    }

    /// Waits for `time`.
    ///
    /// # Errors
    /// Fails if the node exits meanwhile.
    pub(crate) fn watch_for(&self, time: Duration) -> Result<(), BenchError> {
        let has_ended = self.process.has_ended_within(time);
        if has_ended { Err(self.process.failed("exited during the measurement")) } else { Ok(()) }
    }

    /// Pauses the node.
    ///
    /// # Errors
    /// Fails if it has exited.
    pub(crate) fn pause(&self) -> Result<(), BenchError> {
        self.process.pause()
    }

    /// Resumes the node.
    ///
    /// # Errors
    /// Fails if it has exited.
    pub(crate) fn resume(&self) -> Result<(), BenchError> {
        self.process.resume()
    }
}

fn start(
    program: &Path,
    folder: &Folder,
    name: &str,
    cpus: Option<&CpuList>,
) -> Result<Process, BenchError> {
    let mut command = Command::new(program);
    command.arg("--config").arg(folder.path().join(format!("{name}.toml"))).args(["--node", name]);
    Process::start(name, &mut command, folder, cpus)
}

fn file_text(spec: &NodeSpec<'_>, listeners: &NodeListeners) -> String {
    let NodeListeners { udp, http, envoy, redis, unix } = listeners;
    let line = |listener: &OptionalListener| match listener {
        OptionalListener::Envoy => format!("envoy = '{envoy}'\n"),
        OptionalListener::Redis => format!("redis = '{redis}'\n"),
    };
    // Single quotes make TOML literal strings. The generated paths contain no quote.
    format!(
        "[listen]\nudp = '{udp}'\nhttp = '{http}'\nunix = '{}'\n{}\n[memory]\nmax = '{}MiB'\n\n{}",
        unix.display(),
        spec.optional.iter().map(line).collect::<String>(),
        spec.memory_mib,
        spec.tables,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_names_only_the_listeners_that_are_wanted() {
        let [udp, http, envoy, redis] = [1, 2, 3, 4].map(|port| ([127, 0, 0, 1], port).into());
        let listeners = NodeListeners { udp, http, envoy, redis, unix: "/x/a.sock".into() };
        let optional = &[OptionalListener::Redis];
        let spec =
            NodeSpec { program: None, cpus: None, memory_mib: 256, optional, tables: "REST" };
        assert_eq!(
            file_text(&spec, &listeners),
            "[listen]\nudp = '127.0.0.1:1'\nhttp = '127.0.0.1:2'\nunix = '/x/a.sock'\n\
             redis = '127.0.0.1:4'\n\n[memory]\nmax = '256MiB'\n\nREST"
        );
    }
}
