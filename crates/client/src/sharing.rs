//! Puts the calls that are ready together into one frame, and hands each its part of the reply. The
//! system calls for a datagram of its own are most of the cost of a call.
//!
//! Each call still writes a frame and has an entry among the pending frames, so it keeps its own
//! time-out, retries and cancellation. Only the driver knows that the frames have travelled as one.

use std::collections::VecDeque;
use std::task::Poll;

use parking_lot::Mutex;
use wire::{NeededWait, RequestWriter};

use crate::Silence;
use crate::driver::{FrameQueue, QueuedFrame, route_reply};
use crate::packing::{FrameOutcome, read_notice};
use crate::pending::{FRAMES_IN_FLIGHT_MAX, PendingFrames};

/// With fewer calls in progress, a call seldom finds company.
pub(crate) const SHARING_CALLS_MIN: usize = 4;
/// The reply then has 4 KiB for the details and headers of each call.
const SHARED_CALLS_MAX: usize = 16;
/// macOS sends no datagram above 9 KiB.
const SHARED_BYTES_MAX: usize = 8 * 1024;
/// A padded frame crosses a network, where the loss of one fragment would lose all its calls. This
/// leaves room in an Ethernet packet for IPv6 and UDP.
const PADDED_BYTES_MAX: usize = 1_428;
/// A deferred check delays its whole frame, so calls travel alone for this long after a notice.
const PAUSE_NS: u64 = 10_000_000_000;

/// The shared frames of one driver.
#[derive(Debug)]
pub(crate) struct Sharing {
    /// The frames of a stream share one write. They stay apart, so that none waits for another.
    is_stream: bool,
    resumes_at_ns: u64,
    /// The latest unanswered frames, at most [`FRAMES_IN_FLIGHT_MAX`], in the order of their ids.
    unanswered: VecDeque<SharedFrame>,
}

#[derive(Debug)]
struct SharedFrame {
    id: u64,
    /// The id of the pending frame that each record comes from.
    calls: Vec<u64>,
}

impl Sharing {
    pub(crate) fn new(is_stream: bool) -> Self {
        Self { is_stream, resumes_at_ns: 0, unanswered: VecDeque::new() }
    }

    /// Returns the next frame to send, which has the first calls of `queue`.
    pub(crate) fn poll_frame(
        &mut self,
        queue: &mut FrameQueue,
        pending: &mut PendingFrames,
        now_ns: u64,
    ) -> Option<Vec<u8>> {
        let first = queue.take_if(pending, |_| true)?;
        if !first.may_share || self.is_stream || now_ns < self.resumes_at_ns {
            return Some(first.frame);
        }
        let is_padded = first.is_padded;
        let bytes_max = if is_padded { PADDED_BYTES_MAX } else { SHARED_BYTES_MAX };
        let mut bytes = first.frame.len();
        let mut calls = vec![first];
        while calls.len() < SHARED_CALLS_MAX {
            let fits = |it: &QueuedFrame| {
                it.may_share && it.is_padded == is_padded && bytes + it.frame.len() <= bytes_max
            };
            let Some(call) = queue.take_if(pending, fits) else { break };
            bytes += call.frame.len();
            calls.push(call);
        }
        if calls.len() == 1 {
            return calls.pop().map(|call| call.frame);
        }

        let id = pending.issue_id();
        if self.unanswered.len() == FRAMES_IN_FLIGHT_MAX {
            self.unanswered.pop_front();
        }
        self.unanswered
            .push_back(SharedFrame { id, calls: calls.iter().map(|it| it.id).collect() });
        let mut frame = Vec::with_capacity(bytes);
        let mut writer = RequestWriter::new(&mut frame, id);
        writer.want_wait(Some(NeededWait::Announced));
        calls.iter().for_each(|call| writer.copy_record(&call.frame));
        let writer = if is_padded { writer.pad_for_reply() } else { writer };
        writer.finish();
        Some(frame)
    }

    /// Passes a frame from the node to its callers. Returns whether it answers a frame of this client.
    pub(crate) fn handle_frame(
        &mut self,
        pending: &Mutex<PendingFrames>,
        frame: &[u8],
        now_ns: u64,
    ) -> bool {
        let notice = read_notice(frame);
        if notice.is_some() {
            self.resumes_at_ns = now_ns.saturating_add(PAUSE_NS);
        }
        let Some(index) = self.position(wire::frame_id(frame)) else {
            return route_reply(pending, frame);
        };
        if let Some(wait) = notice {
            let mut pending = pending.lock();
            for call in &self.unanswered[index].calls {
                pending.handle_notice(*call, wait);
            }
            return true;
        }
        let SharedFrame { id, calls } = self.unanswered.remove(index).expect("it was found there");
        let outcomes = FrameOutcome::read_shared(frame, calls.len());
        let mut pending = pending.lock();
        match outcomes {
            Ok(outcomes) => {
                for (call, outcome) in calls.into_iter().zip(outcomes) {
                    pending.handle_reply(call, Ok(outcome));
                }
                true
            }
            Err(error) => {
                calls.into_iter().for_each(|call| pending.settle(call, Silence::Garbled));
                pending.handle_reply(id, Err(error))
            }
        }
    }

    fn position(&self, id: u64) -> Option<usize> {
        // Ids wrap around, so they ascend only from the oldest.
        let oldest = self.unanswered.front()?.id;
        let age = id.wrapping_sub(oldest);
        self.unanswered.binary_search_by_key(&age, |it| it.id.wrapping_sub(oldest)).ok()
    }
}

/// Lets the tasks that are ready queue their frames behind `first`. A runtime with several threads
/// runs a woken task next, so the driver would otherwise find each frame alone.
pub(crate) async fn await_company(first: &QueuedFrame) {
    // `yield_now` would also wait for the tasks that become ready meanwhile, and poll the sockets.
    let mut is_due = first.may_share;
    std::future::poll_fn(|context| {
        if !std::mem::take(&mut is_due) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use limiter::Request;
    use tokio::sync::mpsc;
    use wire::RequestFrame;

    use super::*;
    use crate::packing::{CallContent, FrameStyle, PackedRequests};
    use crate::settlement_queue::SettlementQueue;

    struct Stage {
        sharing: Sharing,
        pending: Mutex<PendingFrames>,
    }

    impl Stage {
        fn new() -> Self {
            let pending = PendingFrames::new(SettlementQueue::new().0.handle().clone());
            Self { sharing: Sharing::new(false), pending: Mutex::new(pending) }
        }

        /// Returns the frames for `calls` checks that are ready together. Their callers then give up.
        fn send(&mut self, calls: usize, key: &[u8], is_padded: bool, now_ns: u64) -> Vec<Vec<u8>> {
            let pending = self.pending.get_mut();
            let (sender, receiver) = mpsc::channel(calls);
            let ids: Vec<_> = (0..calls).map(|_| pending.admit().unwrap().0).collect();
            let needed_wait = Some(NeededWait::Announced);
            let style = FrameStyle { needed_wait, is_padded, ..FrameStyle::new(None) };
            for &id in &ids {
                let mut frame = Vec::new();
                let check = [Request::check(b"", key)];
                PackedRequests::write(&mut frame, id, CallContent::Checks(&check), style);
                let timeout = Duration::ZERO;
                let queued = QueuedFrame {
                    id,
                    frame,
                    timeout,
                    timer_start: None,
                    may_share: true,
                    is_padded,
                };
                sender.try_send(queued).unwrap();
            }
            let mut queue = FrameQueue::new(receiver);
            let frames =
                std::iter::from_fn(|| self.sharing.poll_frame(&mut queue, pending, now_ns))
                    .collect();
            ids.into_iter().for_each(|id| pending.forget(id));
            frames
        }
    }

    fn records(frames: &[Vec<u8>]) -> Vec<usize> {
        frames.iter().map(|it| RequestFrame::decode(it).unwrap().checks().count()).collect()
    }

    #[test]
    fn a_frame_is_full_at_sixteen_calls_or_at_its_size() {
        let mut stage = Stage::new();
        assert_eq!(records(&stage.send(33, b"k", false, 0)), [16, 16, 1]);
        assert_eq!(records(&stage.send(5, &[b'k'; 4_000], false, 0)), [2, 2, 1]);
        assert_eq!(records(&stage.send(2, &[b'k'; 60_000], false, 0)), [1, 1]);
    }

    #[test]
    fn a_padded_frame_has_room_for_its_reply_and_fits_one_packet() {
        let frames = Stage::new().send(8, b"k", true, 0);
        assert_eq!(records(&frames), [6, 2]);
        for (frame, calls) in frames.iter().zip([6, 2]) {
            let needed = wire::reply_bytes_max(calls) + wire::NOTICE_BYTES;
            assert!((needed..=PADDED_BYTES_MAX).contains(&frame.len()), "{}", frame.len());
        }
    }

    #[test]
    fn calls_travel_alone_until_the_pause_after_the_last_notice_is_over() {
        let mut stage = Stage::new();
        for now_ns in [0, 7] {
            let mut notice = Vec::new();
            wire::write_notice(&mut notice, wire::frame_id(&stage.send(2, b"k", false, 0)[0]), 1);
            stage.sharing.handle_frame(&stage.pending, &notice, now_ns);
        }
        assert_eq!(records(&stage.send(2, b"k", false, PAUSE_NS + 6)), [1, 1]);
        assert_eq!(records(&stage.send(2, b"k", false, PAUSE_NS + 7)), [2]);
    }

    #[test]
    fn only_the_latest_unanswered_frames_are_remembered() {
        let mut stage = Stage::new();
        let send = |_| wire::frame_id(&stage.send(2, b"k", false, 0)[0]);
        let ids: Vec<_> = (0..=FRAMES_IN_FLIGHT_MAX).map(send).collect();
        let found = [0, 1, FRAMES_IN_FLIGHT_MAX].map(|at| stage.sharing.position(ids[at]));
        assert_eq!(found, [None, Some(0), Some(FRAMES_IN_FLIGHT_MAX - 1)]);
    }

    #[test]
    fn a_frame_is_found_across_the_wrap_of_the_ids() {
        let mut sharing = Sharing::new(false);
        sharing.unanswered.extend([u64::MAX, 2, 5].map(|id| SharedFrame { id, calls: Vec::new() }));
        let found = [u64::MAX - 1, u64::MAX, 1, 2, 5].map(|id| sharing.position(id));
        assert_eq!(found, [None, Some(0), None, Some(1), Some(2)]);
    }
}
