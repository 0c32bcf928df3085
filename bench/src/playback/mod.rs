//! Plays a schedule as an open loop. One thread sends each scheduled frame when it is due and records the replies
//! with their times. It does not evaluate them.

mod connection;
mod sending;

use rustix::event::{PollFd, PollFlags, poll};

pub(crate) use connection::{CheckOutcomes, NodeConnection, RequestNames};
pub(crate) use sending::SendFigures;

use crate::clock::{self, NS_PER_MS, NS_PER_S};
use crate::error::BenchError;

/// The most frames to send before reading replies, so that a burst does not delay their receipt.
const SENDS_IN_A_ROW: usize = 8;
/// How long to wait for replies after the last frame. A node defers a check for at most a second.
const LINGER_NS: u64 = 3 * NS_PER_S / 2;
/// The generator drops a frame that it still cannot send this long after its due time.
const GIVE_UP_NS: u64 = NS_PER_S;
/// An arbitrary bound on one sleep.
const SLEEP_NS_MAX: u64 = 100 * NS_PER_MS;

/// One frame of a schedule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ScheduledFrame {
    /// The due time, counted from the start of the run.
    pub(crate) at_ns: u64,
    /// Index of the node.
    pub(crate) node: usize,
    /// Number of the key, from 0 on.
    pub(crate) key: u64,
    /// Checks in it; at least 1.
    pub(crate) checks: u64,
    /// The cost of each check; at least 1. Redis supports only 1.
    pub(crate) cost: u64,
    /// The number of the frame's burst, if any.
    pub(crate) burst: Option<u64>,
}

impl ScheduledFrame {
    /// A frame with one check of one unit.
    pub(crate) fn single(at_ns: u64, node: usize, key: u64) -> Self {
        Self { at_ns, node, key, checks: 1, cost: 1, burst: None }
    }
}

/// The record of one frame. Times count from the start of the run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct FrameRecord {
    /// The time just before sending, if the frame was sent.
    pub(crate) sent_ns: Option<u64>,
    /// The time just after receiving the reply, if one arrived.
    pub(crate) received_ns: Option<u64>,
    /// The outcomes in the reply.
    pub(crate) answered: CheckOutcomes,
}

/// Sends `frames` over one connection per node, starting at `started_ns`. Returns one record per
/// frame.
///
/// # Errors
/// Fails if a connection fails.
pub(crate) fn run(
    frames: &[ScheduledFrame],
    connections: &mut [NodeConnection],
    naming: &RequestNames,
    started_ns: u64,
) -> Result<Vec<FrameRecord>, BenchError> {
    let mut seen = vec![FrameRecord::default(); frames.len()];
    let (mut next, mut open, mut sent_last_ns) = (0, 0_usize, started_ns);
    loop {
        let mut now_ns = clock::now_ns();
        let mut in_a_row = 0;
        while let Some(frame) = frames.get(next).filter(|frame| started_ns + frame.at_ns <= now_ns)
        {
            let sent_ns = clock::now_ns();
            if connections[frame.node].send_frame(next, naming, frame)? {
                seen[next].sent_ns = Some(sent_ns.saturating_sub(started_ns));
                (open, sent_last_ns) = (open + 1, sent_ns);
                next += 1;
            } else if sent_ns.saturating_sub(started_ns + frame.at_ns) > GIVE_UP_NS {
                next += 1;
            } else {
                break;
            }
            in_a_row += 1;
            if in_a_row == SENDS_IN_A_ROW {
                break;
            }
            now_ns = sent_ns;
        }
        now_ns = clock::now_ns();
        let due_ns = match frames.get(next) {
            Some(frame) => started_ns + frame.at_ns,
            None if open == 0 || now_ns > sent_last_ns + LINGER_NS => return Ok(seen),
            None => sent_last_ns + LINGER_NS,
        };
        // Reading only the ready sockets keeps the cost of a frame low with many nodes.
        for node in wait_for_ready(connections, due_ns.saturating_sub(now_ns)) {
            open -= take_answers(&mut connections[node], &mut seen, frames, started_ns)?;
        }
    }
}

/// Records all available replies and returns the number of frames that they complete.
fn take_answers(
    connection: &mut NodeConnection,
    seen: &mut [FrameRecord],
    frames: &[ScheduledFrame],
    started_ns: u64,
) -> Result<usize, BenchError> {
    let mut closed = 0;
    connection.flush()?;
    connection.receive(|mut answered| {
        let received_ns = clock::now_ns().saturating_sub(started_ns);
        let at = answered.index;
        // The id comes from the network, so it may be unknown or a duplicate.
        let (Some(seen), Some(frame)) = (seen.get_mut(at), frames.get(at)) else { return };
        if seen.sent_ns.is_none() || seen.received_ns.is_some() {
            return;
        }
        if answered.allowed + answered.denied + answered.failed == 0 {
            answered.failed = frame.checks;
        }
        seen.received_ns = Some(received_ns);
        seen.answered = answered;
        closed += 1;
    })?;
    Ok(closed)
}

/// Sleeps until something can be received or sent, or for `ns` at most. Returns the indices of the
/// connections that are ready.
fn wait_for_ready(connections: &[NodeConnection], ns: u64) -> Vec<usize> {
    let mut ends: Vec<_> = connections
        .iter()
        .map(|connection| {
            let mut flags = PollFlags::IN;
            flags.set(PollFlags::OUT, connection.has_unsent());
            PollFd::from_borrowed_fd(connection.fd(), flags)
        })
        .collect();
    // An interruption is handled like a timeout: the caller tries again.
    let _ = poll(&mut ends, Some(&clock::timespec(ns.min(SLEEP_NS_MAX))));
    (0..ends.len()).filter(|&node| !ends[node].revents().is_empty()).collect()
}
