//! Envoy's external processor (`ext_proc`): takes a caller's request to the node, which reads it.
//!
//! Envoy opens one stream for each request, and sends the request's head and later the response's.
//! Once the node ends a stream with `OK`, Envoy goes on without it, in any failure mode. The node
//! does so as soon as it needs nothing more. A request's slots last as long as its stream. A queue
//! delays nothing here, because Envoy would take a late reply for a failure.

pub mod head;
mod messages;
mod reply;
mod slots;
mod stream;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use hyper::Response;
use hyper::body::Incoming;
use limiter::internals::ResponsePart;
use tonic::Status;
use tonic::body::Body;

use self::head::{Head, RequestHead, ResponseHead};
use self::messages::ProcessingResponse;
use self::slots::HeldSlots;
use self::stream::{Heads, NoHead, Replies};
use super::calls::OpenCall;
use super::{CallContext, INCOMPLETE};
use crate::host::shutdown::ShutdownPhase;
use crate::listener::timed;
use crate::node::forwarded::ResponseEnd;
use crate::node::headers::RateLimitHeaders;
use crate::node::labels::{ListenerFault, ListenerKind};
use crate::node::{GatewayAnswer, Node};

const ENVOY: ListenerKind = ListenerKind::Envoy;
/// Envoy does not tell its `message_timeout`, so a check may wait as long as in the HTTP recipes.
const MAX_WAIT: Duration = Duration::from_millis(500);
/// A request that finds no slot looks again after each of these. It often overtakes the end of its
/// caller's last request: without a pause, one slot denied 81 % of the internal redirects.
const SLOT_PAUSES: [Duration; 2] = [Duration::from_millis(2), Duration::from_millis(20)];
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
    let GatewayAnswer { headers, report, slots, slot_limit, .. } = answer;
    let slots = slots.map(|it| HeldSlots::new(&context.node, &it, slot_limit));
    if slots.is_none() && report.is_empty() && headers.iter().len() == 0 {
        return Ok(end_stream());
    }
    let replies = Replies::new(&reply::pass(slots.is_some()));
    let context = Arc::clone(context);
    let passed =
        PassedRequest { context, heads, headers, report, slots, has_response: false, _open: open };
    let rest = futures_util::stream::unfold(passed, |mut passed| async move {
        Some((passed.next_reply().await?, passed))
    });
    Ok(replies.followed_by(rest).into_http())
}

async fn decide(node: &Node, request: RequestHead) -> Result<GatewayAnswer<'_>, Status> {
    for pause in SLOT_PAUSES {
        if request.with_request(&node.settings().request.trusted_proxies, |it| node.lacks_slot(it))
            != Some(true)
        {
            break;
        }
        tokio::time::sleep(pause).await;
    }
    let is_sampled = node.counters().count_frame(ENVOY);
    let now_ns = node.clock().now_ns();
    if request.is_only_observed {
        node.evidence().note_ignored_answer();
    }
    let submitted = request.with_request(&node.settings().request.trusted_proxies, |it| {
        node.submit_forwarded_until(ResponseEnd::Reported, now_ns, it, ENVOY, Some(MAX_WAIT))
    });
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

/// A request whose response the node wants to count, to add headers to, or to see end.
struct PassedRequest {
    context: Arc<CallContext>,
    heads: Heads<Incoming>,
    headers: RateLimitHeaders,
    /// See [`GatewayAnswer::report`].
    report: Vec<u8>,
    slots: Option<HeldSlots>,
    has_response: bool,
    _open: OpenCall,
}

impl PassedRequest {
    /// Returns `None` to end the stream.
    async fn next_reply(&mut self) -> Option<ProcessingResponse> {
        if self.has_response && self.slots.is_none() {
            return None;
        }
        // After the response's head, only its trailers or the end of the stream can come.
        let Head::Response(response) = self.next_head().await? else { return None };
        if std::mem::replace(&mut self.has_response, true) {
            return None;
        }
        if let Some(slots) = &mut self.slots {
            slots.note_response();
        }
        self.report(&response);
        let reply = reply::add_headers(&self.headers, &response);
        reply.or_else(|| self.slots.is_some().then(reply::pass_response))
    }

    /// Waits as long as Envoy waits for the application, but holds up no stop or restart. The next
    /// process would never learn of the response's end, so the slots are freed then.
    async fn next_head(&mut self) -> Option<Head> {
        let mut shutdown = self.context.shutdown.clone();
        let head = tokio::select! {
            biased;
            head = self.heads.next_in_time() => head,
            () = shutdown.reached(ShutdownPhase::Closing) => return None,
            never = HeldSlots::renew(self.slots.as_ref()) => match never {},
        };
        head.inspect_err(|_| self.context.refusals.report(ListenerFault::Timeout, INCOMPLETE))
            .ok()?
            .ok()
    }

    fn report(&self, response: &ResponseHead) {
        if self.report.is_empty() {
            return;
        }
        let Some(status) = response.status() else { return };
        let node = &self.context.node;
        let part = ResponsePart::Whole { bytes: response.body_bytes().unwrap_or(0) };
        node.report_response(node.clock().now_ns(), &self.report, status, part, ENVOY);
    }
}
