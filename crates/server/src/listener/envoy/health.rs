//! The gRPC health service, which reports whether the node is ready for checks.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{Stream, unfold};
use tonic::Status;

use super::RATE_LIMIT_SERVICE;
use super::calls::OpenCall;
use super::messages::{HealthCheckRequest, HealthCheckResponse, Serving};
use crate::node::{Node, Readiness};
use crate::shutdown::{Phase, Shutdown};

/// How often a `Watch` call polls the node's readiness.
const LOOK_EVERY: Duration = Duration::from_millis(250);

pub(super) type Watched =
    Pin<Box<dyn Stream<Item = Result<HealthCheckResponse, Status>> + Send + 'static>>;

fn is_known(service: &str) -> bool {
    service.is_empty() || service == RATE_LIMIT_SERVICE
}

fn serving(node: &Node) -> Serving {
    match node.readiness() {
        Readiness::Ready => Serving::Serving,
        Readiness::Starting | Readiness::Stopping => Serving::NotServing,
    }
}

/// `Health/Check`: returns the current status.
pub(super) fn check(
    node: &Node,
    request: &HealthCheckRequest,
) -> Result<HealthCheckResponse, Status> {
    if !is_known(&request.service) {
        return Err(Status::not_found("there is no such service"));
    }
    Ok(HealthCheckResponse { status: serving(node).into() })
}

/// `Health/Watch`: streams the current status and every change until shutdown. The stream owns
/// `open`, so the connection does not count as idle.
pub(super) fn watch(
    node: Arc<Node>,
    request: &HealthCheckRequest,
    shutdown: Shutdown,
    open: Option<OpenCall>,
) -> Watched {
    let is_known = is_known(&request.service);
    let told: Option<Serving> = None;
    Box::pin(unfold((node, shutdown, open, told), move |it| async move {
        let (node, mut shutdown, open, told) = it;
        loop {
            let now = if is_known { serving(&node) } else { Serving::ServiceUnknown };
            if told != Some(now) {
                let response = HealthCheckResponse { status: now.into() };
                return Some((Ok(response), (node, shutdown, open, Some(now))));
            }
            tokio::select! {
                () = tokio::time::sleep(LOOK_EVERY) => {}
                () = shutdown.reached(Phase::Closing) => return None,
            }
        }
    }))
}
