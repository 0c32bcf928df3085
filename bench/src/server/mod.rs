//! Starts, watches and stops the servers under load. rlnode and Redis share one interface.

mod fleet;
mod node;
mod redis;

use std::fmt;
use std::time::Duration;

use clap::ValueEnum;
use rustix::process::Pid;
use serde::Serialize;

pub(crate) use fleet::{Fleet, FleetConfig, FleetNode};
pub(crate) use node::{ClusterStatus, GivenNode, NodeConfig, Status, program};

use crate::driver::Endpoint;
use crate::failure::Failure;
use crate::process::{Folder, Process};
use crate::procfs;

/// The token bucket of every key of a load.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Limit {
    /// The time to refill one unit.
    pub(crate) period_ms: u64,
    /// The capacity in units.
    pub(crate) burst: u64,
}

impl Limit {
    /// At one unit per hour, a checked key stays in the table for the whole load. Only a million
    /// checks of one key drain the burst.
    pub(crate) const OF_LOAD: Self = Self { period_ms: 3_600_000, burst: 1_000_000 };
}

/// A listener of the node. It also selects the Redis socket for comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Door {
    /// Frames over UDP.
    Udp,
    /// Frames over a unix stream socket.
    Unix,
    /// Frames over a unix seqpacket socket.
    Seqpacket,
    /// `POST /v1/check` over TCP.
    Http,
    /// The same over a unix socket.
    HttpUnix,
}

impl Door {
    /// Every listener.
    pub(crate) const ALL: [Self; 5] =
        [Self::Udp, Self::Unix, Self::Seqpacket, Self::Http, Self::HttpUnix];

    /// The name on the command line and in reports.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Udp => "udp",
            Self::Unix => "unix",
            Self::Seqpacket => "seqpacket",
            Self::Http => "http",
            Self::HttpUnix => "http-unix",
        }
    }

    /// The name of the comparable Redis socket: TCP if this listener uses the network stack.
    pub(crate) fn as_str_of_redis(self) -> &'static str {
        if self.is_unix() { "unix" } else { "tcp" }
    }

    fn is_unix(self) -> bool {
        matches!(self, Self::Unix | Self::Seqpacket | Self::HttpUnix)
    }
}

impl fmt::Display for Door {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// A server under load.
#[derive(Debug)]
pub(crate) struct Server {
    /// Its name in reports.
    pub(crate) name: &'static str,
    /// The version that the server reports.
    pub(crate) version: String,
    process: Running,
    endpoints: Endpoints,
}

/// The process of a server.
#[derive(Debug)]
enum Running {
    /// A process that the bench started, and its working directory.
    Started { process: Process, _folder: Folder },
    /// An external process, with its id if the user gave one.
    Given(Option<Pid>),
}

#[derive(Debug)]
enum Endpoints {
    Node(node::Doors),
    Given(GivenNode),
    Redis(redis::Doors),
}

impl Server {
    /// The address and protocol of a listener, if known.
    pub(crate) fn endpoint(&self, door: Door) -> Option<Endpoint> {
        match &self.endpoints {
            Endpoints::Node(doors) => Some(doors.endpoint(door)),
            Endpoints::Given(given) => given.endpoint(door),
            Endpoints::Redis(doors) => Some(doors.endpoint(door.is_unix())),
        }
    }

    /// The listener for preloading keys, which is the one with the highest throughput.
    pub(crate) fn endpoint_for_preload(&self) -> Endpoint {
        match &self.endpoints {
            Endpoints::Given(given) => given.own_endpoint(),
            Endpoints::Node(doors) => doors.endpoint(Door::Unix),
            Endpoints::Redis(doors) => doors.endpoint(true),
        }
    }

    /// Reads the node's status.
    ///
    /// # Errors
    /// Fails if the server is not a node that the bench started, or does not answer.
    pub(crate) fn status(&self) -> Result<Status, Failure> {
        match &self.endpoints {
            Endpoints::Node(doors) => doors.status(),
            Endpoints::Given(_) | Endpoints::Redis(_) => {
                Err(Failure::new(format!("{} has no status to read", self.name)))
            }
        }
    }

    /// CPU time used so far in nanoseconds, if the process id is known.
    pub(crate) fn cpu_ns(&self) -> Result<Option<u64>, Failure> {
        self.pid().map(procfs::cpu_ns).transpose()
    }

    /// Resident memory in bytes, if the process id is known.
    pub(crate) fn rss_bytes(&self) -> Result<Option<u64>, Failure> {
        self.pid().map(procfs::rss_bytes).transpose()
    }

    fn pid(&self) -> Option<Pid> {
        match &self.process {
            Running::Started { process, .. } => Some(process.pid()),
            Running::Given(pid) => *pid,
        }
    }

    /// Waits for `time`.
    ///
    /// # Errors
    /// Fails if the server exits meanwhile, or the bench did not start it.
    pub(crate) fn stays_for(&self, time: Duration) -> Result<(), Failure> {
        match &self.process {
            Running::Started { process, .. } if process.has_ended_within(time) => {
                Err(process.failed("ended under load"))
            }
            Running::Started { .. } => Ok(()),
            Running::Given(_) => {
                Err(Failure::new("cannot wait for a node that the bench did not start"))
            }
        }
    }

    /// Pauses a server that the bench started, so that it does not disturb another's measurement.
    pub(crate) fn pause(&self) -> Result<(), Failure> {
        match &self.process {
            Running::Started { process, .. } => process.pause(),
            Running::Given(_) => Ok(()),
        }
    }

    /// Resumes a paused server.
    pub(crate) fn resume(&self) -> Result<(), Failure> {
        match &self.process {
            Running::Started { process, .. } => process.resume(),
            Running::Given(_) => Ok(()),
        }
    }

    /// Stops the server, if the bench started it.
    ///
    /// # Errors
    /// Fails if it does not exit cleanly in time.
    pub(crate) fn stop(self) -> Result<(), Failure> {
        match self.process {
            Running::Started { process, .. } => process.stop(),
            Running::Given(_) => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_word_for_a_door_is_the_one_on_the_command_line() {
        for door in Door::ALL {
            let value = door.to_possible_value().unwrap();
            assert_eq!(value.get_name(), door.as_str());
            assert_eq!(serde_json::to_value(door).unwrap(), door.as_str());
        }
        assert_eq!(Door::ALL.as_slice(), Door::value_variants());
    }
}
