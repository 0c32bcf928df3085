//! The Envoy listener: Envoy's external processor and rate limit service (version 3), Kuadrant's
//! service, and the gRPC health service, over HTTP/2 on TCP or a unix socket.
//!
//! This file routes calls and bounds each connection: concurrent streams, message size, time per
//! frame and message, and idle time. `descriptor.rs` turns descriptors into requests,
//! `service.rs` and `kuadrant.rs` decide them, and `response.rs` builds the response with its
//! headers. [`processor`] serves forwarded requests.

mod body;
mod calls;
mod descriptor;
pub mod descriptor_limit;
pub mod frames;
mod guard;
mod health;
mod kuadrant;
pub mod messages;
pub mod processor;
mod read_budget;
mod refusals;
mod response;
mod service;

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use config::Right;
use config::wait::DEFAULT_MAX_WAIT;
use futures_util::FutureExt;
use futures_util::future::poll_immediate;
use hyper::body::Incoming;
use hyper::header::HeaderMap;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::body::Body;
use tonic::server::{Grpc, ServerStreamingService, UnaryService};
use tonic::{Code, Status};
use tonic_prost::ProstCodec;

use super::accept::serve_connections;
use super::any_stream::AnyListener;
use super::strangers::Standing;
use super::when_woken::WhenWoken;
use super::write_timeout::{WriteTimeout, is_stalled};
use super::{ListenerContext, bearer_tokens, timed};
use crate::host::shutdown::{FINAL_READ, Shutdown, ShutdownPhase};
use crate::node::Node;
use crate::node::access::ClientOrigin;
use crate::node::labels::{ListenerFault, ListenerKind};
use body::{CALL_WINDOW_BYTES, CONNECTION_WINDOW_BYTES, LongMessagePermits};
use calls::{CallExecutor, CallTracker, OpenCall, decoded_bytes};
use frames::Http2Filter;
use guard::GrpcClient;
use messages::{HealthCheckRequest, HealthCheckResponse};
use read_budget::take_turns;
use refusals::RefusalReporter;

const RATE_LIMIT_SERVICE: &str = "envoy.service.ratelimit.v3.RateLimitService";
const PROCESSOR_SERVICE: &str = "envoy.service.ext_proc.v3.ExternalProcessor";
const KUADRANT_SERVICE: &str = "kuadrant.service.ratelimit.v1.RateLimitService";
const HEALTH_SERVICE: &str = "grpc.health.v1.Health";
/// The maximum number of concurrent calls per connection. Further calls wait at the client.
const STREAMS_MAX: u32 = 256;
/// The maximum number of calls per connection that the client cancels before the node accepts them.
/// One more closes the connection.
const RESETS_MAX: usize = 16_384;
/// The longest header list of a call, in bytes. Envoy may fail open on a refusal, so headers that
/// its client controls must fit. With tracing enabled, Envoy forwards `tracestate`, which may fill
/// its whole limit of 60 KiB.
const HEADER_BYTES_MAX: u32 = 80 * 1024;
/// The first message of a call must be complete this long after the call's header, and a second one
/// this long after its own first byte.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(30);
const INCOMPLETE: &str = "the message was not complete in time";
/// The node pings a connection that has been silent for this long, and closes it unless the client
/// responds within [`KEEP_ALIVE_TIMEOUT`].
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(60);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(20);
/// A node that stops or restarts gives a flooded client this long to read its last replies.
const HANG_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// Serves connections until the shutdown closes them and all received calls are answered.
pub(super) async fn serve(socket: AnyListener, context: ListenerContext) {
    let refusals = RefusalReporter::new(Arc::clone(&context.node));
    serve_connections(socket, ListenerKind::Envoy, context, &|accepted, _, node, shutdown| {
        let (io, origin, standing) = accepted;
        let refusals = refusals.clone();
        let serve = move |io| serve_connection((io, origin, standing), node, refusals, shutdown);
        // HTTP/2 has too much state to park. Its client reconnects instead.
        take_turns(io, serve).map(|()| None).boxed()
    })
    .await;
}

async fn serve_connection(
    (io, origin, standing): (impl AsyncRead + AsyncWrite + Unpin, ClientOrigin, Standing),
    node: Arc<Node>,
    refusals: RefusalReporter,
    mut shutdown: Shutdown,
) {
    let mut io = Http2Filter::new(WriteTimeout::new(io), refusals.clone());
    let calls = Arc::new(CallTracker::default());
    let context = Arc::new(CallContext {
        node: Arc::clone(&node),
        origin,
        standing: standing.clone(),
        permits: LongMessagePermits::default(),
        refusals,
        shutdown: shutdown.clone(),
    });
    let service = service_fn(|call: Request<Incoming>| {
        let headers = call.headers();
        standing.review(|| node.access().grant(&context.origin, bearer_tokens(headers)).rights);
        let held = standing.hold(|| decoded_bytes(headers));
        // Spawning a call moves its future several times, and the future takes kilobytes.
        Box::pin(answer(Arc::clone(&context), call, calls.begin(held))).map(Ok::<_, Infallible>)
    });
    let connection = http2::Builder::new(CallExecutor(standing.clone()))
        .timer(TokioTimer::new())
        .max_concurrent_streams(STREAMS_MAX)
        .max_pending_accept_reset_streams(RESETS_MAX)
        .max_local_error_reset_streams(RESETS_MAX)
        .max_header_list_size(HEADER_BYTES_MAX)
        .initial_stream_window_size(CALL_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .keep_alive_interval(KEEP_ALIVE_INTERVAL)
        .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
        .serve_connection(TokioIo::new(&mut io), service);
    let mut connection = Box::pin(connection);
    let ended = tokio::select! {
        ended = connection.as_mut() => ended,
        () = WhenWoken::new(calls.idle()) => {
            node.counters().count_fault(ListenerKind::Envoy, ListenerFault::Timeout);
            connection.as_mut().graceful_shutdown();
            // Only the GOAWAY handshake remains, and its outcome does not matter.
            let _ = connection.await;
            return;
        }
        () = WhenWoken::new(shutdown.reached(ShutdownPhase::Closing)) => {
            // An unread call may already be in the socket. In a restart the client must move to the
            // next process at once, and the two steps of GOAWAY lose no call.
            let last_read = if shutdown.is_handover() { Duration::ZERO } else { FINAL_READ };
            match tokio::time::timeout(last_read, connection.as_mut()).await {
                Ok(ended) => ended,
                Err(_) => {
                    connection.as_mut().graceful_shutdown();
                    let ended = connection.await;
                    await_hang_up(&mut io).await;
                    ended
                }
            }
        }
    };
    // `Http2Filter` counts the refusals of `h2`. Any other error but a timeout means that the
    // client disconnected, which is not a fault.
    if ended.is_err_and(|error| error.is_timeout() || is_stalled(&error)) {
        node.counters().count_fault(ListenerKind::Envoy, ListenerFault::Timeout);
    }
}

/// Envoy resets each stream that the node has ended. A closed socket would answer that with a TCP
/// reset, and Envoy would lose the replies that it has not read yet.
async fn await_hang_up(io: &mut (impl AsyncRead + Unpin)) {
    // However the wait ends, nothing is left to do.
    let _ =
        tokio::time::timeout(HANG_UP_TIMEOUT, tokio::io::copy(io, &mut tokio::io::sink())).await;
}

/// What the calls of a connection share.
struct CallContext {
    node: Arc<Node>,
    origin: ClientOrigin,
    standing: Standing,
    permits: LongMessagePermits,
    refusals: RefusalReporter,
    shutdown: Shutdown,
}

async fn answer(
    context: Arc<CallContext>,
    call: Request<Incoming>,
    open: OpenCall,
) -> Response<Body> {
    let CallContext { node, origin, standing, permits, refusals, shutdown } = &*context;
    let client = GrpcClient::new(node, origin, call.headers());
    let node = Arc::clone(node);
    let Some(method) = GrpcMethod::from_path(call.uri().path()) else {
        let reason = "there is no such method; only version 3 of Envoy's service is served";
        refusals.report(ListenerFault::Malformed, reason);
        return Status::new(Code::Unimplemented, "there is no such method").into_http();
    };
    if let Some(Err(status)) = method.right().map(|right| client.require(right)) {
        return status.into_http();
    }
    // Defer for at most half of the client's timeout, so that the response arrives in time.
    let max_wait =
        timeout_of(call.headers()).map_or(DEFAULT_MAX_WAIT, |it| node.wait_needed().min(it / 2));
    let mut answered = std::pin::pin!(async {
        let (head, body) = call.into_parts();
        if matches!(method, GrpcMethod::Process) {
            return processor::process(&context, body, open)
                .await
                .unwrap_or_else(Status::into_http);
        }
        let (message, _permit) = match permits.read(body, standing).await {
            Ok(read) => read,
            Err(status) => return status.into_http(),
        };
        let call = Request::from_parts(head, axum::body::Body::from(message));
        match method {
            GrpcMethod::Process => unreachable!("its messages are read one by one"),
            GrpcMethod::ShouldRateLimit => {
                let method = |node, call| {
                    let refunds = client.admit_refunds(&call);
                    async move { service::should_rate_limit(node, call, refunds?, max_wait).await }
                };
                grpc().unary(RateLimitHandler(node, method), call).await
            }
            GrpcMethod::CheckRateLimit => {
                let method = |node, call| kuadrant::check(node, call, max_wait);
                grpc().unary(RateLimitHandler(node, method), call).await
            }
            GrpcMethod::Report => {
                let method = |node: Arc<Node>, call| {
                    let refunds = client.admit_refunds(&call);
                    ready(refunds.and_then(|refunds| kuadrant::report(&node, &call, refunds)))
                };
                grpc().unary(RateLimitHandler(node, method), call).await
            }
            GrpcMethod::Reserve => {
                let method = |node, call| kuadrant::reserve(node, call, max_wait);
                grpc().unary(RateLimitHandler(node, method), call).await
            }
            GrpcMethod::Commit => {
                let method = |node: Arc<Node>, call| ready(kuadrant::commit(&node, &call));
                grpc().unary(RateLimitHandler(node, method), call).await
            }
            GrpcMethod::Check => grpc().unary(HealthCheckHandler(node), call).await,
            GrpcMethod::Watch => {
                let handler = HealthWatchHandler(node, shutdown.clone(), Some(open));
                grpc().server_streaming(handler, call).await
            }
        }
    });
    // The message usually arrives with its header, and the call then needs no timer.
    let answered = match poll_immediate(&mut answered).await {
        Some(response) => Ok(response),
        None => tokio::time::timeout(MESSAGE_TIMEOUT, answered).await,
    };
    let Ok(response) = answered else {
        refusals.report(ListenerFault::Timeout, INCOMPLETE);
        return Status::deadline_exceeded(INCOMPLETE).into_http();
    };
    if let Some(status) = Status::from_header_map(response.headers()).filter(is_refusal) {
        refusals.report(ListenerFault::Malformed, status.message());
    }
    response
}

/// Whether the call was malformed or exceeded a bound.
fn is_refusal(status: &Status) -> bool {
    [
        Code::InvalidArgument,
        Code::OutOfRange,
        Code::ResourceExhausted,
        Code::Internal,
        Code::Unimplemented,
    ]
    .contains(&status.code())
}

enum GrpcMethod {
    Process,
    ShouldRateLimit,
    CheckRateLimit,
    Report,
    Reserve,
    Commit,
    Check,
    Watch,
}

impl GrpcMethod {
    /// Probes of the health service have no credential.
    fn right(&self) -> Option<Right> {
        (!matches!(self, Self::Check | Self::Watch)).then_some(Right::Check)
    }

    fn from_path(path: &str) -> Option<Self> {
        Some(match path.strip_prefix('/')?.split_once('/')? {
            (PROCESSOR_SERVICE, "Process") => Self::Process,
            (RATE_LIMIT_SERVICE, "ShouldRateLimit") => Self::ShouldRateLimit,
            (KUADRANT_SERVICE, "CheckRateLimit") => Self::CheckRateLimit,
            (KUADRANT_SERVICE, "Report") => Self::Report,
            (KUADRANT_SERVICE, "Reserve") => Self::Reserve,
            (KUADRANT_SERVICE, "Commit") => Self::Commit,
            (HEALTH_SERVICE, "Check") => Self::Check,
            (HEALTH_SERVICE, "Watch") => Self::Watch,
            _ => return None,
        })
    }
}

fn grpc<Out, In>() -> Grpc<ProstCodec<Out, In>>
where
    Out: prost::Message + 'static,
    In: prost::Message + Default + 'static,
{
    Grpc::new(ProstCodec::default()).max_decoding_message_size(body::MESSAGE_BYTES_MAX)
}

/// Parses the client's `grpc-timeout` header: at most eight digits, then a unit.
fn timeout_of(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get("grpc-timeout")?.to_str().ok()?;
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let number: u64 = digits.parse().ok().filter(|_| digits.len() <= 8)?;
    match unit {
        "H" => Some(Duration::from_secs(number.saturating_mul(3_600))),
        "M" => Some(Duration::from_secs(number.saturating_mul(60))),
        "S" => Some(Duration::from_secs(number)),
        "m" => Some(Duration::from_millis(number)),
        "u" => Some(Duration::from_micros(number)),
        "n" => Some(Duration::from_nanos(number)),
        _ => None,
    }
}

type GrpcFuture<T> = Pin<Box<dyn Future<Output = Result<tonic::Response<T>, Status>> + Send>>;

/// Runs a method of either rate limit service, and counts and times the call.
struct RateLimitHandler<M>(Arc<Node>, M);

impl<In, Out, M, F> UnaryService<In> for RateLimitHandler<M>
where
    M: Fn(Arc<Node>, In) -> F,
    F: Future<Output = Result<Out, Status>> + Send + 'static,
{
    type Response = Out;
    type Future = GrpcFuture<Out>;

    fn call(&mut self, call: tonic::Request<In>) -> Self::Future {
        let node = Arc::clone(&self.0);
        let is_sampled = node.counters().count_frame(ListenerKind::Envoy);
        let started_ns = is_sampled.then(|| node.clock().now_ns());
        let answer = self.1(Arc::clone(&node), call.into_inner());
        Box::pin(async move {
            timed(&node, ListenerKind::Envoy, started_ns, std::pin::pin!(answer))
                .await
                .map(tonic::Response::new)
        })
    }
}

struct HealthCheckHandler(Arc<Node>);

impl UnaryService<HealthCheckRequest> for HealthCheckHandler {
    type Response = HealthCheckResponse;
    type Future = Ready<Result<tonic::Response<HealthCheckResponse>, Status>>;

    fn call(&mut self, call: tonic::Request<HealthCheckRequest>) -> Self::Future {
        ready(health::check(&self.0, call.get_ref()).map(tonic::Response::new))
    }
}

struct HealthWatchHandler(Arc<Node>, Shutdown, Option<OpenCall>);

impl ServerStreamingService<HealthCheckRequest> for HealthWatchHandler {
    type Response = HealthCheckResponse;
    type ResponseStream = health::HealthStream;
    type Future = Ready<Result<tonic::Response<health::HealthStream>, Status>>;

    fn call(&mut self, call: tonic::Request<HealthCheckRequest>) -> Self::Future {
        let watched =
            health::watch(Arc::clone(&self.0), call.get_ref(), self.1.clone(), self.2.take());
        ready(Ok(tonic::Response::new(watched)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_the_grpc_timeout() {
        let timeout = |text: &str| {
            let mut headers = HeaderMap::new();
            headers.insert("grpc-timeout", text.parse().expect("a header"));
            timeout_of(&headers)
        };
        assert_eq!(timeout("20m"), Some(Duration::from_millis(20)));
        assert_eq!(timeout("99999999H"), Some(Duration::from_secs(99_999_999 * 3_600)));
        assert_eq!(timeout("1500u"), Some(Duration::from_micros(1_500)));
        for wrong in ["", "m", "20", "-1m", "1.5S", "123456789S", "20x", "20ä"] {
            assert_eq!(timeout(wrong), None, "{wrong}");
        }
        assert_eq!(timeout_of(&HeaderMap::new()), None);
    }
}
