//! The answers that cannot be written yet, because a record of their frame is deferred.

use limiter::{Decision, Request, Reserved, Settled};
use wire::{RequestFrame, RequestWriter, Status, UnknownCosts};

use crate::batch::SubmissionRef;
use crate::engine::DeferredDecision;
use crate::reservation::DeferredReserved;

/// The answer to one record of a frame.
pub(super) enum RecordAnswer<'n> {
    Decision(Decision<'n>),
    Reserved(Reserved<'n>),
    Settled(Settled, UnknownCosts),
    Status(Status),
}

/// A [`RecordAnswer`] that may still wait for the node's peers.
pub(super) enum AnswerSlot<'n> {
    Known(RecordAnswer<'n>),
    DeferredCheck(DeferredDecision<'n>),
    DeferredReserve(DeferredReserved<'n>),
}

impl<'n> AnswerSlot<'n> {
    pub(super) async fn decided(self) -> RecordAnswer<'n> {
        match self {
            Self::Known(answer) => answer,
            Self::DeferredCheck(deferred) => RecordAnswer::Decision(deferred.await),
            Self::DeferredReserve(deferred) => RecordAnswer::Reserved(deferred.await),
        }
    }
}

impl<'n> From<Result<SubmissionRef<'n, '_>, Status>> for AnswerSlot<'n> {
    fn from(submitted: Result<SubmissionRef<'n, '_>, Status>) -> Self {
        match submitted {
            Ok(SubmissionRef::Decided(it)) => Self::Known(RecordAnswer::Decision(it.clone())),
            Ok(SubmissionRef::Deferred(deferred)) => Self::DeferredCheck(deferred),
            Err(status) => Self::Known(RecordAnswer::Status(status)),
        }
    }
}

/// A request that outlives the listener's buffer, as a frame of its own.
pub(super) struct SavedRequest(Vec<u8>);

impl SavedRequest {
    #[cold]
    pub(super) fn new(request: &Request<'_>) -> Self {
        let mut frame = Vec::new();
        let mut writer = RequestWriter::new(&mut frame, 0);
        writer.check(request, None).expect("the request came from a frame");
        writer.finish();
        Self(frame)
    }

    pub(super) fn to_request(&self) -> Request<'_> {
        let check = RequestFrame::decode(&self.0).ok().and_then(|it| it.checks().next()?.ok());
        check.expect("the frame has one valid check").request
    }
}
