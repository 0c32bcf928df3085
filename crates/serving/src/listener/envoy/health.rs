//! The gRPC health service, which reports whether the node is ready for checks.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{Stream, unfold};
use tonic::Status;

use super::calls::OpenCall;
use super::messages::{HealthCheckRequest, HealthCheckResponse, ServingStatus};
use super::{KUADRANT_SERVICE, PROCESSOR_SERVICE, RATE_LIMIT_SERVICE};
use crate::host::shutdown::{Shutdown, ShutdownPhase};
use crate::node::{Node, NodeReadiness};

/// The name under which Envoy's reference service reports its health. Existing probes ask for it.
const REFERENCE_SERVICE: &str = "ratelimit";
/// How often a `Watch` call polls the node's readiness.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub(super) type HealthStream =
    Pin<Box<dyn Stream<Item = Result<HealthCheckResponse, Status>> + Send + 'static>>;

fn is_known(service: &str) -> bool {
    ["", PROCESSOR_SERVICE, RATE_LIMIT_SERVICE, KUADRANT_SERVICE, REFERENCE_SERVICE]
        .contains(&service)
}

fn serving(node: &Node) -> ServingStatus {
    match node.readiness() {
        NodeReadiness::Ready => ServingStatus::Serving,
        NodeReadiness::Starting | NodeReadiness::Stopping => ServingStatus::NotServing,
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
) -> HealthStream {
    let is_known = is_known(&request.service);
    let last_sent: Option<ServingStatus> = None;
    Box::pin(unfold((node, shutdown, open, last_sent), move |it| async move {
        let (node, mut shutdown, open, last_sent) = it;
        loop {
            let now = if is_known { serving(&node) } else { ServingStatus::ServiceUnknown };
            if last_sent != Some(now) {
                let response = HealthCheckResponse { status: now.into() };
                return Some((Ok(response), (node, shutdown, open, Some(now))));
            }
            tokio::select! {
                () = tokio::time::sleep(POLL_INTERVAL) => {}
                () = shutdown.reached(ShutdownPhase::Closing) => return None,
            }
        }
    }))
}
