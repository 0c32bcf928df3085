//! The control channel between the two processes. The sender's process makes requests and the
//! peers' process replies, in JSON lines over a unix socket.

use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::time::Duration;

use bench::clock;
use bench::convert::to_ns;
use bench::error::BenchError;
use bench::process::Process;
use rustix::event::{PollFd, PollFlags, poll};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::marker::Marker;

const SOCKET: &str = "control";
/// How long the peers may take to link, or an answer may take to come.
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);

/// A request to the peers' process.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum ControlRequest {
    /// Requests the peers' counters. The reply is a [`PeerCounters`].
    PeerCounters,
    /// Requests the time at which each peer learns of the marker. The reply is a
    /// [`MarkerArrivals`].
    Watch(Marker),
}

/// Announces that every peer reaches all members.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct PeersReady;

/// The sum of all peers' counters since they started.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct PeerCounters {
    /// CPU time of the process, in nanoseconds.
    pub(super) cpu_ns: u64,
    /// Buckets that did not fit into the table of hot buckets.
    pub(super) rows_full: u64,
    /// Received deltas that were dropped for lack of space.
    pub(super) dropped: u64,
    /// Partitions that the peers detected.
    pub(super) splits: u64,
}

/// When the marker was first seen at each peer, in monotonic nanoseconds. `None` means that a peer
/// did not get it in time.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct MarkerArrivals(pub(super) Option<Vec<u64>>);

/// One end of the channel.
#[derive(Debug)]
pub(super) struct ControlChannel {
    stream: UnixStream,
    lines: BufReader<UnixStream>,
}

impl ControlChannel {
    fn new(stream: UnixStream) -> io::Result<Self> {
        stream.set_nonblocking(false)?;
        let lines = BufReader::new(stream.try_clone()?);
        Ok(Self { stream, lines })
    }

    /// Connects the peers' process to the sender's.
    ///
    /// # Errors
    /// Fails if the sender is not listening.
    pub(super) fn connect(folder: &Path) -> Result<Self, BenchError> {
        UnixStream::connect(folder.join(SOCKET)).and_then(Self::new).map_err(failed)
    }

    /// Sends `message`.
    ///
    /// # Errors
    /// Fails if the other side has closed the channel.
    pub(super) fn send(&mut self, message: &impl Serialize) -> Result<(), BenchError> {
        let mut line = serde_json::to_vec(message).map_err(failed)?;
        line.push(b'\n');
        self.stream.write_all(&line).map_err(failed)
    }

    /// Waits for a message. Returns `None` once the other side has closed the channel.
    ///
    /// # Errors
    /// Fails if the read times out or the message is malformed.
    pub(super) fn receive<T: DeserializeOwned>(&mut self) -> Result<Option<T>, BenchError> {
        let mut line = String::new();
        if self.lines.read_line(&mut line).map_err(failed)? == 0 {
            return Ok(None);
        }
        serde_json::from_str(&line).map(Some).map_err(failed)
    }

    /// Waits up to `time` for input or a close, and returns whether either came. It ignores
    /// buffered input, so the caller must have read all earlier messages.
    pub(super) fn is_readable_within(&self, time: Duration) -> bool {
        let ns = to_ns(time);
        let mut ends = [PollFd::new(&self.stream, PollFlags::IN)];
        poll(&mut ends, Some(&clock::timespec(ns))).is_ok_and(|ready| ready > 0)
    }
}

fn failed(error: impl std::fmt::Display) -> BenchError {
    BenchError::because("the control channel failed", error)
}

/// The socket on which the sender's process accepts the peers' process.
#[derive(Debug)]
pub(super) struct ControlListener(UnixListener);

impl ControlListener {
    /// Listens in `folder`.
    ///
    /// # Errors
    /// Fails if the socket cannot be bound.
    pub(super) fn bind(folder: &Path) -> Result<Self, BenchError> {
        let listener = UnixListener::bind(folder.join(SOCKET)).map_err(failed)?;
        listener.set_nonblocking(true).map_err(failed)?;
        Ok(Self(listener))
    }

    /// Waits until `process` connects.
    ///
    /// # Errors
    /// Fails if it exits, or does not connect in time.
    pub(super) fn accept(&self, process: &Process) -> Result<ControlChannel, BenchError> {
        let mut accepted = None;
        process.wait_until(|| {
            accepted = self.0.accept().ok();
            accepted.is_some()
        })?;
        let (stream, _) = accepted.expect("the wait ends only with a connection");
        stream.set_read_timeout(Some(REPLY_TIMEOUT)).map_err(failed)?;
        ControlChannel::new(stream).map_err(failed)
    }
}
