//! One take on its way to the leader, and the place for its answer.

use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;

use crate::model::{LeaderTime, Quota, Take, TakeNote, TakeOp, TakenBucket};

/// A take that awaits its answer. Dropping it tells its request that none will come.
#[derive(Debug)]
pub struct Call {
    take: Take,
    /// The take records what has happened, so it is sent even if nobody waits for it.
    is_owed: bool,
    slot: Arc<Mutex<ReplySlot>>,
}

/// The request's end of a [`Call`].
#[derive(Debug)]
pub struct PendingReply(Arc<Mutex<ReplySlot>>);

#[derive(Debug, Default)]
struct ReplySlot {
    taken: Option<Vec<TakenBucket>>,
    decided_at: Option<LeaderTime>,
    /// The request has gone on, so it never sees an answer that comes now.
    is_closed: bool,
    has_ended: bool,
    waiter: Option<Waker>,
}

impl Call {
    pub(super) fn new(take: Take, is_owed: bool) -> (Self, PendingReply) {
        let slot = Arc::default();
        (Self { take, is_owed, slot: Arc::clone(&slot) }, PendingReply(slot))
    }

    /// Continues a take of an earlier process, for which no request waits.
    pub fn inherited(take: Take) -> Self {
        Self { is_owed: !take.op.can_be_denied(), take, slot: Arc::default() }
    }

    /// Returns the take for the next process. An operator's command has failed for good, so a peek
    /// keeps its place in the message.
    pub fn to_inherited(&self) -> Take {
        let is_kept = self.is_owed || self.take.op == TakeOp::Check;
        Take { op: if is_kept { self.take.op } else { TakeOp::Peek }, ..self.take.clone() }
    }

    /// Returns what to ask.
    pub fn take(&self) -> &Take {
        &self.take
    }

    pub(crate) fn is_owed(&self) -> bool {
        self.is_owed
    }

    pub(super) fn is_wanted(&self) -> bool {
        self.is_owed || self.is_trial() || Arc::strong_count(&self.slot) > 1
    }

    /// Returns whether it is a check whose units must be withdrawn if the leader grants them.
    pub(crate) fn is_enforced_check(&self) -> bool {
        self.take.op == TakeOp::Check && !self.is_trial()
    }

    /// Returns whether it is such a check, and its request cannot pass any more.
    pub fn is_abandoned(&self) -> bool {
        self.is_enforced_check() && (!self.is_wanted() || self.slot.lock().has_ended)
    }

    /// Whether it is a check of nothing but shadow limits, for which no request waits.
    fn is_trial(&self) -> bool {
        self.take.op == TakeOp::Check && self.take.buckets.iter().all(|it| it.is_shadow)
    }

    /// Returns `false` if the call has had quotas before, or is no longer wanted.
    pub(crate) fn add_quotas(&mut self, quotas: Vec<(Quota, u64)>) -> bool {
        let is_first = !self.take.notes.iter().any(|it| matches!(it, TakeNote::Quotas(_)));
        self.take.notes.push(TakeNote::Quotas(quotas));
        is_first && self.is_wanted()
    }

    /// Passes `taken` to the request, or returns it if the request has gone on. One lock decides
    /// that, so a grant is either used or withdrawn.
    pub(crate) fn answer(
        &self,
        taken: Vec<TakenBucket>,
        decided_at: Option<LeaderTime>,
    ) -> Result<(), Vec<TakenBucket>> {
        let mut slot = self.slot.lock();
        if slot.is_closed || Arc::strong_count(&self.slot) == 1 {
            return Err(taken);
        }
        slot.taken = Some(taken);
        slot.decided_at = decided_at;
        Ok(())
    }

    /// Lets its request go on, with or without an answer.
    pub fn end_wait(&self) {
        let mut slot = self.slot.lock();
        slot.has_ended = true;
        let waiter = slot.waiter.take();
        drop(slot);
        waiter.into_iter().for_each(Waker::wake);
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.end_wait();
    }
}

impl PendingReply {
    /// Is ready once the call has ended, with or without an answer.
    pub fn poll_end(&self, context: &Context<'_>) -> Poll<()> {
        let mut slot = self.0.lock();
        if slot.has_ended {
            return Poll::Ready(());
        }
        slot.waiter = Some(context.waker().clone());
        Poll::Pending
    }

    /// A second end of the same call, which also keeps it wanted.
    pub(super) fn share(&self) -> Self {
        Self(Arc::clone(&self.0))
    }

    pub(super) fn has_ended(&self) -> bool {
        self.0.lock().has_ended
    }

    /// Removes the answer, if it has come: one entry for each bucket of the take. A later answer is
    /// refused.
    pub fn take(&self) -> Option<Vec<TakenBucket>> {
        let mut slot = self.0.lock();
        slot.is_closed = true;
        slot.taken.take()
    }

    /// The time of the answer, once it has come.
    pub(crate) fn decided_at(&self) -> Option<LeaderTime> {
        self.0.lock().decided_at
    }
}
