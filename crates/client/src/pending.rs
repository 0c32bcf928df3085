//! Tracks the frames that wait for an answer, and matches replies to them by id.
//!
//! It has no socket or timer. A caller that gives up removes its own frame.

use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use tokio::sync::oneshot;
use wire::FrameError;

use crate::answer::Silence;
use crate::counts::Counts;
use crate::packing::FrameOutcome;
use crate::reservation::OwnedSettlement;
use crate::settlement_queue::QueueHandle;
use crate::tcp::RoundFailure;

/// The maximum number of unanswered frames per client. It bounds memory and how far a client can
/// get ahead of its node. Use batches to send more checks.
pub const FRAMES_IN_FLIGHT_MAX: usize = 1_024;

/// Issues consecutive frame ids. The random start makes replies to another client or an earlier
/// process recognisable. 0 is skipped, because a node sends it when it cannot read the id.
#[derive(Debug)]
pub(crate) struct FrameIds {
    first: u64,
    next: u64,
}

impl FrameIds {
    pub(crate) fn new() -> Self {
        Self::starting_at(RandomState::new().hash_one(0_u64))
    }

    fn starting_at(first: u64) -> Self {
        Self { first, next: first }
    }

    pub(crate) fn issue(&mut self) -> u64 {
        if self.next == 0 {
            self.next = 1;
        }
        let id = self.next;
        self.next = self.next.wrapping_add(1);
        id
    }

    pub(crate) fn has_issued(&self, id: u64) -> bool {
        id != 0 && id.wrapping_sub(self.first) < self.next.wrapping_sub(self.first)
    }
}

/// The latest frames that were sent and then given up, at most [`FRAMES_IN_FLIGHT_MAX`].
///
/// A reservation in the late reply to such a frame has no guard, so the client releases it. Any
/// other late reply may be the duplicate of one whose reservation is in use.
#[derive(Debug, Default)]
pub(crate) struct AbandonedFrames(VecDeque<u64>);

impl AbandonedFrames {
    pub(crate) fn insert(&mut self, id: u64) {
        if self.0.len() == FRAMES_IN_FLIGHT_MAX {
            self.0.pop_front();
        }
        self.0.push_back(id);
    }

    /// Returns whether the frame was given up, and forgets it.
    pub(crate) fn remove(&mut self, id: u64) -> bool {
        self.0.iter().position(|it| *it == id).and_then(|index| self.0.remove(index)).is_some()
    }
}

/// The frames of an async client that wait for an answer.
#[derive(Debug)]
pub(crate) struct PendingFrames {
    ids: FrameIds,
    waiting: HashMap<u64, PendingFrame>,
    /// The frames that were admitted and not forgotten. A caller with an unread outcome counts,
    /// because it is ready to run and may call again.
    callers: usize,
    abandoned: AbandonedFrames,
    settlement_queue: QueueHandle,
    counts: Counts,
    /// Over TCP, the outcome of a frame that times out before it is sent.
    round_failure: Option<RoundFailure>,
}

#[derive(Debug)]
struct PendingFrame {
    outcome: oneshot::Sender<FrameOutcome>,
    /// Whether a connection accepted the frame, so that the node may have received it.
    is_sent: bool,
    /// The time that a notice has added to its time-out.
    extension: Option<Duration>,
}

impl PendingFrames {
    pub(crate) fn new(settlement_queue: QueueHandle) -> Self {
        Self {
            ids: FrameIds::new(),
            waiting: HashMap::new(),
            callers: 0,
            abandoned: AbandonedFrames::default(),
            settlement_queue,
            counts: Counts::default(),
            round_failure: None,
        }
    }

    /// Registers a frame, and returns its id and a receiver for its outcome. Returns `None` if too
    /// many frames are pending.
    pub(crate) fn admit(&mut self) -> Option<(u64, oneshot::Receiver<FrameOutcome>)> {
        if self.waiting.len() >= FRAMES_IN_FLIGHT_MAX {
            return None;
        }
        let id = self.ids.issue();
        let (outcome, receiver) = oneshot::channel();
        self.waiting.insert(id, PendingFrame { outcome, is_sent: false, extension: None });
        self.callers += 1;
        Some((id, receiver))
    }

    pub(crate) fn callers(&self) -> usize {
        self.callers
    }

    /// Returns an id for a frame that several pending ones share.
    pub(crate) fn issue_id(&mut self) -> u64 {
        self.ids.issue()
    }

    /// Removes a frame whose caller has stopped waiting. Every caller does that once.
    pub(crate) fn forget(&mut self, id: u64) {
        self.callers -= 1;
        if self.waiting.remove(&id).is_some_and(|waiting| waiting.is_sent) {
            self.abandoned.insert(id);
        }
    }

    pub(crate) fn is_waiting(&self, id: u64) -> bool {
        self.waiting.contains_key(&id)
    }

    pub(crate) fn set_round_failure(&mut self, failure: RoundFailure) {
        self.round_failure = Some(failure);
    }

    /// Completes the frame `id` if it still waits for a TCP connection.
    pub(crate) fn handle_timeout(&mut self, id: u64) {
        if let Some(failure) = self.round_failure
            && self.waiting.get(&id).is_some_and(|waiting| !waiting.is_sent)
        {
            self.complete(id, failure.into());
        }
    }

    /// Releases the reservation in an outcome that no caller will read, if it has one.
    pub(crate) fn release_unread(&self, outcome: &FrameOutcome) {
        if let Some(id) = outcome.granted_id() {
            self.settlement_queue.push(id, OwnedSettlement::Release);
        }
    }

    /// Marks a frame as sent. Returns false if its caller has given up, so it must not be sent.
    pub(crate) fn mark_sent(&mut self, id: u64) -> bool {
        match self.waiting.get_mut(&id) {
            Some(waiting) => {
                waiting.is_sent = true;
                true
            }
            None => false,
        }
    }

    /// Records that the node defers the frame `id` for at most `wait`. Returns whether its caller
    /// still waits.
    pub(crate) fn handle_notice(&mut self, id: u64, wait: Duration) -> bool {
        self.waiting.get_mut(&id).map(|waiting| waiting.extension = Some(wait)).is_some()
    }

    /// Returns the time that a notice has added to the time-out of the frame `id`.
    pub(crate) fn extension(&self, id: u64) -> Option<Duration> {
        self.waiting.get(&id)?.extension
    }

    /// Passes a reply to the caller that waits for `id`. Returns whether it is a valid reply to a
    /// frame of this client.
    pub(crate) fn handle_reply(
        &mut self,
        id: u64,
        outcome: Result<FrameOutcome, FrameError>,
    ) -> bool {
        let waiting = self.waiting.remove(&id);
        match (outcome, waiting) {
            (Ok(outcome), Some(waiting)) => {
                // Sending fails only if the caller has given up.
                let _ = waiting.outcome.send(outcome);
                true
            }
            (Ok(outcome), None) => {
                if self.abandoned.remove(id) {
                    self.release_unread(&outcome);
                }
                self.counts.count_stray(self.ids.has_issued(id))
            }
            (Err(_), waiting) => {
                self.counts.malformed_replies += 1;
                if let Some(waiting) = waiting {
                    let _ = waiting.outcome.send(FrameOutcome::Silent(Silence::Garbled));
                }
                false
            }
        }
    }

    /// Completes one pending frame with `silence`.
    pub(crate) fn settle(&mut self, id: u64, silence: Silence) {
        self.complete(id, FrameOutcome::Silent(silence));
    }

    pub(crate) fn complete(&mut self, id: u64, outcome: FrameOutcome) {
        if let Some(waiting) = self.waiting.remove(&id) {
            let _ = waiting.outcome.send(outcome);
        }
    }

    pub(crate) fn count_failed_connection(&mut self) {
        self.counts.failed_connections += 1;
    }

    /// Completes every frame that was sent on the failed connection with `silence`.
    pub(crate) fn handle_failure(&mut self, silence: Silence) {
        self.count_failed_connection();
        for (_, waiting) in self.waiting.extract_if(|_, waiting| waiting.is_sent) {
            let _ = waiting.outcome.send(FrameOutcome::Silent(silence));
        }
    }

    pub(crate) fn counts(&self) -> Counts {
        self.counts
    }
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;

    use super::*;
    use crate::settlement_queue::SettlementQueue;

    fn pending() -> PendingFrames {
        PendingFrames::new(SettlementQueue::new().0.handle().clone())
    }

    #[test]
    fn only_the_latest_abandoned_frames_are_remembered_and_each_is_found_once() {
        let mut abandoned = AbandonedFrames::default();
        (0..=FRAMES_IN_FLIGHT_MAX as u64).for_each(|id| abandoned.insert(id));
        assert_eq!([0, 1, 1].map(|id| abandoned.remove(id)), [false, true, false]);
    }

    #[test]
    fn ids_are_known_as_issued_across_the_wrap_and_zero_is_never_issued() {
        let mut ids = FrameIds::starting_at(u64::MAX - 1);
        let issued: Vec<_> = (0..4).map(|_| ids.issue()).collect();
        assert_eq!(issued, [u64::MAX - 1, u64::MAX, 1, 2]);
        assert!(issued.iter().all(|id| ids.has_issued(*id)));
        for id in [0, 3, u64::MAX - 2] {
            assert!(!ids.has_issued(id), "{id}");
        }
        assert!(!FrameIds::starting_at(7).has_issued(7));
    }

    #[test]
    fn admits_up_to_the_bound_and_again_when_a_frame_is_forgotten() {
        let mut pending = pending();
        let mut admitted: Vec<_> = std::iter::from_fn(|| pending.admit()).collect();
        assert_eq!(admitted.len(), FRAMES_IN_FLIGHT_MAX);
        let (id, _) = admitted.swap_remove(0);
        pending.forget(id);
        assert!(pending.admit().is_some());
        assert!(pending.admit().is_none());
    }

    #[test]
    fn failed_connection_completes_only_the_frames_that_were_sent() {
        let mut pending = pending();
        let (sent, mut sent_outcome) = pending.admit().expect("free capacity");
        let (_, mut unsent_outcome) = pending.admit().expect("free capacity");
        assert!(pending.mark_sent(sent));
        let silence = Silence::Lost(ErrorKind::BrokenPipe);
        pending.handle_failure(silence);
        let outcome = sent_outcome.try_recv().expect("an outcome");
        assert!(matches!(outcome, FrameOutcome::Silent(got) if got == silence));
        assert!(unsent_outcome.try_recv().is_err());
        assert_eq!(pending.counts().failed_connections, 1);
    }

    #[test]
    fn forgotten_frame_is_not_to_be_sent_and_its_reply_is_late() {
        let mut pending = pending();
        let (id, _outcome) = pending.admit().expect("free capacity");
        pending.forget(id);
        assert!(!pending.mark_sent(id));
        assert!(pending.handle_reply(id, Ok(FrameOutcome::empty())));
        assert!(!pending.handle_reply(0, Ok(FrameOutcome::empty())));
        let counts = pending.counts();
        assert_eq!((counts.late_replies, counts.unknown_replies), (1, 1));
    }
}
