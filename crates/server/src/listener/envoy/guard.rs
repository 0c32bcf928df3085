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

    pub(super) fn require(&self, right: Right) -> Result<(), Status> {
        self.grant.require(right).map_err(|refusal| {
            self.node.report_refusal(ListenerKind::Envoy, self.origin, refusal);
            match refusal {
                AccessRefusal::NoRight(_) => Status::permission_denied(refusal.to_string()),
                _ => Status::unauthenticated(format!(
                    "{refusal}; send `authorization: Bearer TOKEN`"
                )),
            }
        })
    }

    /// Refuses a whole call that has a refund without the right.
    pub(super) fn admit_refunds(&self, call: &RateLimitRequest) -> Result<(), Status> {
        let has_refund = call.descriptors.iter().any(|it| it.is_negative_hits);
        if has_refund { self.require(Right::Refund) } else { Ok(()) }
    }
}
