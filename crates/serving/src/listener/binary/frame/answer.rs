//! The answers that cannot be written yet, because a record of their frame is deferred.

use limiter::internals::ServiceLimit;
use limiter::{Decision, Request, Reserved, Settled};
use wire::{RequestFrame, RequestWriter, Status, UnknownCosts};

use super::middleware::MiddlewareAnswer;
use crate::node::{GatewayAnswer, Submission};

/// The answer to one record of a frame.
pub(super) enum RecordAnswer<'n> {
    Decision(Decision<'n>),
    /// A check that asks for headers, and was decided at once.
    DecisionWithLimits(Decision<'n>, Vec<ServiceLimit<'n>>),
    Reserved(Reserved<'n>),
    Settled(Settled, UnknownCosts),
    /// The box keeps the answers of other records small.
    Forwarded(Box<GatewayAnswer<'n>>),
    Middleware(Box<MiddlewareAnswer<'n>>),
    Reported,
    Status(Status),
}

impl RecordAnswer<'_> {
    /// Tells the client to send no headers about the quota.
    pub(super) fn hide_quota(&mut self) {
        if let Self::Decision(decision)
        | Self::DecisionWithLimits(decision, _)
        | Self::Reserved(Reserved { decision, .. }) = self
        {
            decision.verdict.has_headers = false;
        }
    }
}

/// A [`RecordAnswer`] that may still wait for the node's peers.
pub(super) type RecordSubmission<'n> = Submission<'n, RecordAnswer<'n>>;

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
