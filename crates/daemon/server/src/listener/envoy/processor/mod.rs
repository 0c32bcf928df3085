//! Envoy's external processor (`ext_proc`): takes a caller's request to the node, which reads it.
//!
//! Envoy opens one stream for each request, and sends the request's head and later the response's.
//! Once the node ends a stream with `OK`, Envoy goes on without it, in any failure mode. The node
//! does so as soon as it needs nothing more. A queue delays nothing here, because Envoy would take
//! a late reply for a failure.

pub mod head;
mod messages;
mod reply;
mod stream;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use hyper::Response;
use hyper::body::Incoming;
use limiter::internals::ResponsePart;
use tonic::Status;
use tonic::body::Body;

use self::head::{Head, RequestHead};
use self::messages::ProcessingResponse;
use self::stream::{Heads, NoHead, Replies};
use super::calls::OpenCall;
use super::{CallContext, INCOMPLETE};
use crate::host::shutdown::ShutdownPhase;
use crate::listener::timed;
use crate::node::headers::RateLimitHeaders;
use crate::node::labels::{ListenerFault, ListenerKind};
use crate::node::{GatewayAnswer, Node};

const ENVOY: ListenerKind = ListenerKind::Envoy;
/// Envoy does not tell its `message_timeout`, so a check may wait as long as in the HTTP recipes.
const MAX_WAIT: Duration = Duration::from_millis(500);
/// All callers would share one bucket, so the failure mode does less harm.
const NO_ADDRESS: &str =
    "the caller's address is missing; give the filter `request_attributes: [source.address]`";

/// Decides the request of a stream. The returned body handles its response.
pub(super) async fn process(
    context: &Arc<CallContext>,
    body: Incoming,
    open: OpenCall,
) -> Result<Response<Body>, Status> {
    let mut heads = Heads::new(body);
    let answer = match heads.next().await {
        Ok(Head::Request(request)) => decide(&context.node, request).await?,
        // If an earlier filter has answered the caller, the stream may begin with that response.
        Ok(Head::Response(_) | Head::Other) | Err(NoHead::Ended) => return Ok(end_stream()),
        // An error would let a caller get past the limits with large headers.
        Err(NoHead::TooLong) => {
            context.node.count_undecided(ENVOY, ListenerFault::BadCheck);
            return Ok(Replies::new(&reply::refuse_oversized()).into_http());
        }
        Err(NoHead::Malformed) => {
            return Err(Status::invalid_argument("the message is compressed or malformed"));
        }
    };
    if !answer.is_allowed() {
        return Ok(Replies::new(&reply::refuse(&answer)).into_http());
    }
    let GatewayAnswer { headers, report, .. } = answer;
    if report.is_empty() && headers.iter().len() == 0 {
        return Ok(end_stream());
    }
    let passed =
        PassedRequest { context: Arc::clone(context), heads, headers, report, _open: open };
    Ok(Replies::new(&reply::pass()).followed_by(passed.handle_response()).into_http())
}

async fn decide(node: &Node, request: RequestHead) -> Result<GatewayAnswer<'_>, Status> {
    let is_sampled = node.counters().count_frame(ENVOY);
    let now_ns = node.clock().now_ns();
    if request.is_only_observed {
        node.evidence().note_ignored_answer();
    }
    let submitted =
        request.with_request(|it| node.submit_forwarded(now_ns, it, ENVOY, Some(MAX_WAIT)));
    let Some(submitted) = submitted.transpose()? else {
        node.evidence().note_missing_address();
        return Err(Status::invalid_argument(NO_ADDRESS));
    };
    // A deferred check must not keep the headers.
    drop(request);
    Ok(timed(node, ENVOY, is_sampled.then_some(now_ns), pin!(submitted.decided())).await)
}

fn end_stream() -> Response<Body> {
    Status::ok("").into_http()
}

/// A request whose response the node wants to count, or to add headers to.
struct PassedRequest {
    context: Arc<CallContext>,
    heads: Heads<Incoming>,
    headers: RateLimitHeaders,
    /// See [`GatewayAnswer::report`].
    report: Vec<u8>,
    _open: OpenCall,
}

impl PassedRequest {
    /// Waits as long as Envoy waits for the application, but holds up no stop or restart.
    async fn handle_response(mut self) -> Option<ProcessingResponse> {
        let mut shutdown = self.context.shutdown.clone();
        let head = tokio::select! {
            biased;
            head = self.heads.next_in_time() => head,
            () = shutdown.reached(ShutdownPhase::Closing) => return None,
        };
        let Ok(head) = head else {
            self.context.refusals.report(ListenerFault::Timeout, INCOMPLETE);
            return None;
        };
        let Ok(Head::Response(response)) = head else { return None };
        if !self.report.is_empty() {
            let node = &self.context.node;
            let part = ResponsePart::Whole { bytes: response.body_bytes().unwrap_or(0) };
            let now_ns = node.clock().now_ns();
            node.report_response(now_ns, &self.report, response.status()?, part, ENVOY);
        }
        reply::add_headers(&self.headers, &response)
    }
}
