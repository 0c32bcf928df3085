//! Tests the rights of a call.

use config::Right;
use hyper::header::HeaderMap;
use limiter::Op;
use tonic::Status;

use super::descriptor::DescriptorRequest;
use super::messages::RateLimitRequest;
use crate::listener::bearer_tokens;
use crate::node::Node;
use crate::node::access::{AccessRefusal, ClientOrigin, Grant};
use crate::node::labels::ListenerKind;

/// The client of a call.
pub(super) struct GrpcClient<'c> {
    node: &'c Node,
    origin: &'c ClientOrigin,
    grant: Grant,
}

impl<'c> GrpcClient<'c> {
    pub(super) fn new(node: &'c Node, origin: &'c ClientOrigin, metadata: &HeaderMap) -> Self {
        Self { node, origin, grant: node.access().grant(origin, bearer_tokens(metadata)) }
    }

    /// Counts the call, and refuses it without the `right`.
    pub(super) fn require(&self, right: Right) -> Result<(), Status> {
        self.node.admit(ListenerKind::Envoy, self.origin, self.grant, right).map_err(to_status)
    }

    /// Whether the refunds of `call` may be applied. A refusal is reported.
    ///
    /// # Errors
    /// They may not, and the call has nothing else. The status of a single descriptor cannot say so,
    /// and an error for a call with checks would leave those to Envoy's failure mode.
    pub(super) fn admit_refunds(&self, call: &RateLimitRequest) -> Result<Refunds, Status> {
        let refunds = call.descriptors.iter().filter(|it| it.is_negative_hits).count();
        if refunds == 0 {
            return Ok(Refunds::Apply);
        }
        match self.node.admit_refund(ListenerKind::Envoy, self.origin, self.grant) {
            Ok(()) => Ok(Refunds::Apply),
            Err(refusal) if refunds == call.descriptors.len() => Err(to_status(refusal)),
            Err(_) => Ok(Refunds::Skip),
        }
    }
}

/// What becomes of a call's descriptors with negative hits.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Refunds {
    Apply,
    Skip,
}

impl Refunds {
    /// Returns the `requests` that the client may make.
    pub(super) fn select(self, mut requests: Vec<DescriptorRequest>) -> Vec<DescriptorRequest> {
        if self == Self::Skip {
            requests.retain(|request| request.op != Op::Refund);
        }
        requests
    }
}

fn to_status(refusal: AccessRefusal) -> Status {
    match refusal {
        AccessRefusal::NoRight(..) => Status::permission_denied(refusal.to_string()),
        _ => Status::unauthenticated(format!("{refusal}; send `authorization: Bearer TOKEN`")),
    }
}
