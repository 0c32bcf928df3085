//! Starts, watches and stops the servers under load. rlnode and its competitors share one interface.

mod cost;
mod echo;
mod members;
mod node;
mod preload;
mod redis;

use std::fmt;
use std::time::Duration;

use clap::ValueEnum;
use load_test::error::BenchError;
use load_test::local::{LocalCluster, LocalNode, StatusExcerpt};
use load_test::process::Process;
use rustix::process::Pid;
use serde::Serialize;

pub(crate) use self::cost::{ClusterReading, NodeFigures};
pub(crate) use self::echo::EchoOptions;
pub(crate) use self::node::{GivenNode, NodeConfig};
pub(crate) use self::preload::{PreloadMemory, per_key, preload, preload_from};
pub(crate) use self::redis::RedisConfig;
use crate::procfs::{self, ProcessActivity};
use crate::traffic::LoadTarget;

/// A member gets its keys at this rate. At full speed on two CPUs, it often loses its peers.
const MEMBER_NEW_KEYS_PER_S: u64 = 150_000;

/// A node's default memory cap.
pub(crate) const DEFAULT_MEMORY_MIB: u64 = 1024;

/// A bucket per key, a bucket per address and a calendar month, as a node's configuration.
pub(crate) const THREE_LIMITS: &str = include_str!("three_limits/rlnode.toml");

/// The token bucket of every key of a load.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct LoadLimit {
    /// The time to refill one unit.
    pub(crate) period_ms: u64,
    /// The capacity in units.
    pub(crate) burst: u64,
}

impl LoadLimit {
    /// At one unit per hour, a checked key stays in the table for the whole load. Only a million
    /// checks of one key drain the burst.
    pub(crate) const DEFAULT: Self = Self { period_ms: 3_600_000, burst: 1_000_000 };

    /// The limit as a part of a node's configuration.
    pub(crate) fn to_toml(self) -> String {
        let Self { period_ms, burst } = self;
        format!("[[limit]]\nname = 'per-key'\nrate = '1/{period_ms}ms'\nburst = {burst}\n")
    }
}

/// A listener of the node. It also selects the Redis socket for comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum LoadListener {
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
    /// `GET /v1/auth` over TCP.
    Auth,
    /// `RL.CHECK` over TCP.
    Redis,
}

impl LoadListener {
    /// The listeners that a load measures unless it names others.
    pub(crate) const DEFAULT: [Self; 5] =
        [Self::Udp, Self::Unix, Self::Seqpacket, Self::Http, Self::HttpUnix];

    /// The name on the command line and in reports.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Udp => "udp",
            Self::Unix => "unix",
            Self::Seqpacket => "seqpacket",
            Self::Http => "http",
            Self::HttpUnix => "http-unix",
            Self::Auth => "auth",
            Self::Redis => "redis",
        }
    }

    /// The name of the comparable Redis socket: TCP if this listener uses the network stack.
    pub(crate) fn redis_socket(self) -> &'static str {
        if self.is_unix() { "unix" } else { "tcp" }
    }

    fn is_unix(self) -> bool {
        matches!(self, Self::Unix | Self::Seqpacket | Self::HttpUnix)
    }
}

impl fmt::Display for LoadListener {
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
    kind: ServerKind,
}

#[derive(Debug)]
enum ServerKind {
    /// A standalone node that the bench started.
    Node(LocalNode),
    /// A node that the user runs, with its process id if the user gave one.
    Given(GivenNode, Option<Pid>),
    /// The first member of a cluster that the bench started.
    Member(LocalCluster),
    Redis(redis::RedisServer),
    Echo(echo::EchoServer),
}

impl Server {
    /// Gives the server another name in reports.
    pub(crate) fn named(self, name: &'static str) -> Self {
        Self { name, ..self }
    }

    /// The address and protocol of a listener, if the server has it.
    pub(crate) fn target(&self, listener: LoadListener) -> Option<LoadTarget> {
        match &self.kind {
            ServerKind::Node(node) => Some(listener.of(node)),
            ServerKind::Member(cluster) => Some(listener.of(&cluster.nodes()[0])),
            ServerKind::Given(given, _) => given.target(listener),
            ServerKind::Echo(echo) => echo.target(listener),
            ServerKind::Redis(redis) => Some(redis.target(listener.is_unix())),
        }
    }

    /// The listener for preloading keys, which is the one with the highest throughput.
    pub(crate) fn preload_target(&self) -> LoadTarget {
        match &self.kind {
            ServerKind::Given(given, _) => given.own_target(),
            _ => self.target(LoadListener::Unix).expect("a started server has a unix socket"),
        }
    }

    /// The most new keys per second that a preload may send, if the server needs a bound.
    pub(crate) fn preload_rate(&self) -> Option<u64> {
        matches!(self.kind, ServerKind::Member(_)).then_some(MEMBER_NEW_KEYS_PER_S)
    }

    /// Reads the node's status.
    ///
    /// # Errors
    /// Fails if the server is not a node that the bench started, or does not answer.
    pub(crate) fn status(&self) -> Result<StatusExcerpt, BenchError> {
        match &self.kind {
            ServerKind::Node(node) => node.status(),
            _ => Err(BenchError::new(format!("{} has no status to read", self.name))),
        }
    }

    /// The activity of its threads so far, if the process id is known.
    pub(crate) fn activity(&self) -> Result<Option<ProcessActivity>, BenchError> {
        self.pid().map(ProcessActivity::of).transpose()
    }

    /// Resident memory in bytes, if the process id is known.
    pub(crate) fn rss_bytes(&self) -> Result<Option<u64>, BenchError> {
        self.pid().map(procfs::rss_bytes).transpose()
    }

    /// The process id, if it is known.
    pub(crate) fn pid(&self) -> Option<Pid> {
        match &self.kind {
            ServerKind::Given(_, pid) => *pid,
            _ => self.process().map(Process::pid),
        }
    }

    /// The process, if the bench started it.
    fn process(&self) -> Option<&Process> {
        match &self.kind {
            ServerKind::Node(node) => Some(&node.process),
            ServerKind::Member(cluster) => Some(&cluster.nodes()[0].process),
            ServerKind::Given(..) => None,
            ServerKind::Echo(echo) => Some(&echo.process),
            ServerKind::Redis(redis) => Some(&redis.process),
        }
    }

    /// Waits for `time`.
    ///
    /// # Errors
    /// Fails if the server exits meanwhile, or the bench did not start it.
    pub(crate) fn watch_for(&self, time: Duration) -> Result<(), BenchError> {
        match self.process() {
            Some(it) if it.has_ended_within(time) => Err(it.failed("ended under load")),
            Some(_) => Ok(()),
            None => Err(BenchError::new("cannot wait for a node that the bench did not start")),
        }
    }

    /// The other members of its cluster, if the bench started one.
    pub(crate) fn peers(&self) -> &[LocalNode] {
        match &self.kind {
            ServerKind::Member(cluster) => &cluster.nodes()[1..],
            _ => &[],
        }
    }

    /// Pauses a server that the bench started, so that it does not disturb another's measurement. A
    /// member keeps running, or its peers would lose it.
    pub(crate) fn pause(&self) -> Result<(), BenchError> {
        self.process().filter(|_| self.peers().is_empty()).map_or(Ok(()), Process::pause)
    }

    /// Resumes a paused server.
    pub(crate) fn resume(&self) -> Result<(), BenchError> {
        self.process().map_or(Ok(()), Process::resume)
    }

    /// Stops the server, if the bench started it.
    ///
    /// # Errors
    /// Fails if it does not exit cleanly in time.
    pub(crate) fn stop(self) -> Result<(), BenchError> {
        match self.kind {
            ServerKind::Node(mut node) => node.stop(),
            ServerKind::Member(cluster) => cluster.stop(),
            // Dropping the echo server kills it.
            ServerKind::Given(..) | ServerKind::Echo(_) => Ok(()),
            ServerKind::Redis(mut redis) => redis.process.stop(),
        }
    }
}

/// The order of the servers in a run. It alternates, to cancel any effect of the order.
pub(crate) fn turns(run: u64, count: usize) -> Vec<usize> {
    let forwards = 0..count;
    if run.is_multiple_of(2) { forwards.collect() } else { forwards.rev().collect() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listener_names_match_the_command_line_and_json() {
        for listener in LoadListener::value_variants() {
            let value = listener.to_possible_value().unwrap();
            assert_eq!(value.get_name(), listener.as_str());
            assert_eq!(serde_json::to_value(listener).unwrap(), listener.as_str());
        }
    }

    #[test]
    fn servers_take_turns_in_both_orders() {
        assert_eq!(turns(0, 2), [0, 1]);
        assert_eq!(turns(1, 2), [1, 0]);
        assert_eq!(turns(1, 1), [0]);
    }
}
