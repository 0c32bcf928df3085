//! Starts, disturbs and stops a node process. Every benchmark starts its nodes here.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use rustix::process::Pid;
use serde::de::DeserializeOwned;

use super::listeners::NodeListeners;
use super::status::{ClusterExcerpt, MetricsText, StatusExcerpt};
use crate::error::BenchError;
use crate::pin::CpuList;
use crate::process::{Folder, Process};

/// The daemon's file name.
pub const PROGRAM: &str = "rlnode";

/// A listener that is off by default. Enabling one adds the per-request limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OptionalListener {
    /// Envoy's rate limit service.
    Envoy,
    /// The Redis protocol.
    Redis,
    /// HAProxy's SPOE.
    Spoe,
}

/// Makes the command for a program.
pub(super) type Launch = fn(&Path) -> Command;

/// How to start a node.
#[derive(Clone, Copy, Debug)]
pub struct NodeSpec<'s> {
    /// The path of rlnode. `None` means the one next to this program.
    pub program: Option<&'s Path>,
    /// The node's CPUs, if pinned.
    pub cpus: Option<&'s CpuList>,
    /// Memory for the tables, in MiB.
    pub memory_mib: u64,
    /// The listeners besides UDP, HTTP and the unix sockets.
    pub optional: &'s [OptionalListener],
    /// The start of the configuration file.
    pub tables: &'s str,
}

/// A node that the bench has started. Dropping it kills the process.
#[derive(Debug)]
pub struct LocalNode {
    /// Its process.
    pub process: Process,
    /// Its addresses.
    pub listeners: NodeListeners,
    name: String,
    program: PathBuf,
    launch: Launch,
    is_killed: bool,
    /// Declared after the process, so that it is removed after that exits.
    folder: Arc<Folder>,
}

impl LocalNode {
    /// Starts a node in a folder of its own, and does not wait for it.
    ///
    /// # Errors
    /// Fails if the process cannot start.
    pub fn spawn(spec: &NodeSpec<'_>) -> Result<Self, BenchError> {
        let folder = Arc::new(Folder::new()?);
        let listeners = NodeListeners::free(folder.path(), PROGRAM)?;
        Self::spawn_in(folder, PROGRAM.to_owned(), listeners, spec, |it| Command::new(it))
    }

    /// Starts the node `name` in a folder that others may share.
    pub(super) fn spawn_in(
        folder: Arc<Folder>,
        name: String,
        listeners: NodeListeners,
        spec: &NodeSpec<'_>,
        launch: Launch,
    ) -> Result<Self, BenchError> {
        folder.write(&format!("{name}.toml"), &file_text(spec, &listeners))?;
        let program = program(spec.program)?;
        let process = start(launch(&program), &folder, &name, spec.cpus)?;
        Ok(Self { process, listeners, name, program, launch, is_killed: false, folder })
    }

    /// Kills the node, as a crash would.
    pub fn kill(&mut self) {
        self.process.kill();
        self.is_killed = true;
    }

    /// Whether [`LocalNode::kill`] has ended the node, and it has not started again.
    pub fn is_killed(&self) -> bool {
        self.is_killed
    }

    /// Starts a node that has ended again, unpinned, and does not wait for it.
    ///
    /// # Errors
    /// Fails if the process cannot start.
    pub fn start_again(&mut self) -> Result<(), BenchError> {
        self.process = start((self.launch)(&self.program), &self.folder, &self.name, None)?;
        self.is_killed = false;
        Ok(())
    }

    /// Stops the node.
    ///
    /// # Errors
    /// Fails if it does not exit cleanly in time.
    pub fn stop(&mut self) -> Result<(), BenchError> {
        self.process.stop()
    }

    /// Waits until the node is ready.
    pub fn wait_until_ready(&self) -> Result<(), BenchError> {
        self.process.wait_until(|| self.listeners.is_ready())
    }

    /// Reads the node's status.
    ///
    /// # Errors
    /// Fails if the node does not answer.
    pub fn status(&self) -> Result<StatusExcerpt, BenchError> {
        self.listeners.status()
    }

    /// Like [`LocalNode::status`], for other fields.
    pub fn status_as<T: DeserializeOwned>(&self) -> Result<T, BenchError> {
        self.listeners.status()
    }

    /// Reads the node's view of its cluster.
    ///
    /// # Errors
    /// Fails if the node does not answer.
    pub fn cluster(&self) -> Result<ClusterExcerpt, BenchError> {
        let cluster = self.status()?.cluster;
        cluster.ok_or_else(|| BenchError::new("a node reports no cluster"))
    }

    /// Reads the node's metrics.
    ///
    /// # Errors
    /// Fails if the node does not answer.
    pub fn metrics(&self) -> Result<MetricsText, BenchError> {
        self.listeners.metrics()
    }

    /// Its process id.
    pub fn pid(&self) -> Pid {
        self.process.pid()
    }

    /// Waits for `time`.
    ///
    /// # Errors
    /// Fails if the node exits meanwhile.
    pub fn watch_for(&self, time: Duration) -> Result<(), BenchError> {
        let has_ended = self.process.has_ended_within(time);
        if has_ended { Err(self.process.failed("exited during the measurement")) } else { Ok(()) }
    }

    /// Pauses the node.
    ///
    /// # Errors
    /// Fails if it has exited.
    pub fn pause(&self) -> Result<(), BenchError> {
        self.process.pause()
    }

    /// Resumes the node.
    ///
    /// # Errors
    /// Fails if it has exited.
    pub fn resume(&self) -> Result<(), BenchError> {
        self.process.resume()
    }
}

fn start(
    mut command: Command,
    folder: &Folder,
    name: &str,
    cpus: Option<&CpuList>,
) -> Result<Process, BenchError> {
    command.arg("--config").arg(folder.path().join(format!("{name}.toml"))).args(["--node", name]);
    Process::start(name, &mut command, folder, cpus)
}

fn file_text(spec: &NodeSpec<'_>, listeners: &NodeListeners) -> String {
    let NodeListeners { udp, http, envoy, redis, spoe, unix } = listeners;
    let line = |listener: &OptionalListener| match listener {
        OptionalListener::Envoy => format!("envoy = '{envoy}'\n"),
        OptionalListener::Redis => format!("redis = '{redis}'\n"),
        OptionalListener::Spoe => format!("spoe = '{spoe}'\n"),
    };
    // Unless it measures the storage, a run must not depend on the disk, or on a node's earlier life.
    let storage = if spec.tables.contains("\n[storage]\n") { "" } else { "storage = false\n" };
    // Single quotes make TOML literal strings. The generated paths contain no quote.
    format!(
        "{storage}{}\n[listen]\nudp = '{udp}'\nhttp = '{http}'\nunix = '{}'\n{}\n[memory]\nmax = '{}MiB'\n",
        spec.tables,
        unix.display(),
        spec.optional.iter().map(line).collect::<String>(),
        spec.memory_mib,
    )
}

/// Returns the path of rlnode: `named`, or else the one next to this program.
pub fn program(named: Option<&Path>) -> Result<PathBuf, BenchError> {
    let fail = |cause: String| {
        BenchError::because("cannot find rlnode; build it, or name it with --rlnode", cause)
    };
    let path = match named {
        // The path must be absolute, because the child has another working directory.
        Some(path) => std::path::absolute(path).map_err(|error| fail(error.to_string()))?,
        None => {
            let own = std::env::current_exe().map_err(|error| fail(error.to_string()))?;
            own.with_file_name(PROGRAM)
        }
    };
    if path.is_file() { Ok(path) } else { Err(fail(format!("there is no `{}`", path.display()))) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_names_only_the_listeners_that_are_wanted() {
        let [udp, http, envoy, redis, spoe] =
            [1, 2, 3, 4, 5].map(|port| ([127, 0, 0, 1], port).into());
        let listeners = NodeListeners { udp, http, envoy, redis, spoe, unix: "/x/a.sock".into() };
        let optional = &[OptionalListener::Redis];
        let spec =
            NodeSpec { program: None, cpus: None, memory_mib: 256, optional, tables: "REST" };
        assert_eq!(
            file_text(&spec, &listeners),
            "storage = false\nREST\n[listen]\nudp = '127.0.0.1:1'\nhttp = '127.0.0.1:2'\n\
             unix = '/x/a.sock'\nredis = '127.0.0.1:4'\n\n[memory]\nmax = '256MiB'\n"
        );
    }
}
