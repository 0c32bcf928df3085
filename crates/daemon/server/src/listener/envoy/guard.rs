//! Tests the rights of a call.

use config::Right;
use hyper::header::HeaderMap;
use tonic::Status;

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

    /// Refuses a whole call that has a refund without the right.
    pub(super) fn admit_refunds(&self, call: &RateLimitRequest) -> Result<(), Status> {
        match self.grant.require(Right::Refund) {
            Err(refusal) if call.descriptors.iter().any(|it| it.is_negative_hits) => {
                self.node.report_refusal(ListenerKind::Envoy, self.origin, refusal);
                Err(to_status(refusal))
            }
            _ => Ok(()),
        }
    }
}

fn to_status(refusal: AccessRefusal) -> Status {
    match refusal {
        AccessRefusal::NoRight(..) => Status::permission_denied(refusal.to_string()),
        _ => Status::unauthenticated(format!("{refusal}; send `authorization: Bearer TOKEN`")),
    }
}
