//! The HTTP/1.1 listener, on TCP or a unix socket: checks, reservations, and forward authentication
//! for gateways. The crate `server` adds the routes of operator commands, reports and the live page.
//! The listener `metrics` is the same with fewer routes.
//!
//! This file serves connections and bounds the size of request headers. Every request then enters
//! at `service.rs`, and must pass `guard.rs`. `request.rs` and `auth.rs` answer gateways, and
//! `routes.rs` has the other handlers and bounds the body.

mod auth;
mod browser;
pub mod check;
pub mod decision;
mod forwarded;
pub mod guard;
mod hang_up;
pub mod header_timeout;
pub mod problem;
mod request;
pub mod reservation_body;
mod reservations;
mod response_headers;
pub mod routes;
mod service;
mod turns;

use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use futures_util::FutureExt;
use hyper::Request;
use hyper::body::Incoming;
use hyper::header::{CONNECTION, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};

use super::ListenerContext;
use super::accept::{Accept, Transport, serve_connections};
use super::any_stream::AnyListener;
use super::transfer::{ConnectionState, ParkedConnection};
use super::when_woken::WhenWoken;
use super::write_timeout::{WriteTimeout, is_stalled};
use crate::host::clock::node_ns;
use crate::host::shutdown::{FINAL_READ, LINGER, Shutdown, ShutdownPhase};
use crate::node::Node;
use crate::node::labels::{ListenerFault, ListenerKind};
pub(super) use browser::Port;
pub use forwarded::{Forwarded, parse_forwarded, parse_why};
use header_timeout::HeaderTimeout;
pub use service::HttpService;
use turns::{Turn, TurnStream};

/// The buffer size for the request line and headers, which contain the key, up to 16 attributes,
/// and the headers that a gateway adds. Hyper stops growing its buffer here, and responds with 431
/// if the headers are still incomplete after its last read.
const HEADER_BYTES_MAX: usize = 64 * 1024;
/// How much of an oversized head the node skips: twice what Caddy and Traefik accept.
const SKIPPED_BYTES_MAX: u64 = 2 << 20;
/// How long it does so. The recipes wait less long for an answer.
const SKIP_TIMEOUT: Duration = Duration::from_secs(5);

/// Serves connections until the shutdown closes them and all received requests are answered.
pub(super) async fn serve(
    socket: AnyListener,
    kind: ListenerKind,
    port: Port,
    context: ListenerContext,
) {
    // The first client builds the router, which keeps that work out of the node's start.
    let service = OnceLock::new();
    let transport = socket.transport();
    let more_routes = context.more_routes;
    serve_connections(socket, kind, context, &|(io, origin, standing), state, node, shutdown| {
        let service = service.get_or_init(|| HttpService::new(node, more_routes));
        let service = service.for_client(kind, port, origin, standing);
        let served = serve_connection(io, transport, state, service, shutdown, node_ns);
        Box::pin(hang_up::scope(served).map(move |parked| {
            let (io, state) = parked?;
            ParkedConnection::new(kind, io.detach(), state)
        }))
    })
    .await;
}

/// In a handover, this returns the connection with its unread input.
async fn serve_connection<S: AsyncRead + AsyncWrite + Unpin>(
    io: S,
    transport: Transport,
    state: ConnectionState,
    service: HttpService,
    mut shutdown: Shutdown,
    now_ns: fn() -> u64,
) -> Option<(S, ConnectionState)> {
    let turn = Turn::default();
    let timeout = &HeaderTimeout::new(now_ns);
    let io = WriteTimeout::new(io);
    let is_unix = transport == Transport::Unix;
    let io = TurnStream { io, is_unix, unread: state.input, turn: &turn, timeout };
    let (service, is_last) = (&service, &AtomicBool::new(false));
    let answer = service_fn(|request: Request<Incoming>| {
        timeout.record_request();
        service.review_standing(request.headers());
        async move {
            let mut response = service.answer(request).await;
            if is_last.load(Ordering::Relaxed) {
                response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
            service.charge_stranger(&response);
            timeout.record_response();
            Ok::<_, Infallible>(response)
        }
    });
    let mut connection = http1::Builder::new()
        .half_close(true)
        .header_read_timeout(None)
        .max_buf_size(HEADER_BYTES_MAX)
        .serve_connection(TokioIo::new(io), answer);
    let mut ended = tokio::select! {
        // A busy client must not hold up the shutdown, and a request that has arrived is in time.
        biased;
        () = WhenWoken::new(shutdown.reached(ShutdownPhase::Closing)) => None,
        ended = &mut connection => Some(ended),
        () = WhenWoken::new(timeout.expired()) => {
            service.node.counters().count_fault(service.listener, ListenerFault::Timeout);
            return None;
        }
    };
    let is_handover = shutdown.is_handover() && transport.can_park();
    if ended.is_none() && !is_handover {
        // An unread request may already be in the socket. Its response ends the connection.
        is_last.store(true, Ordering::Relaxed);
        let time = if shutdown.is_handover() { LINGER } else { FINAL_READ };
        ended = tokio::time::timeout(time, &mut connection).await.ok();
    } else if ended.is_none() && !turn.park() {
        // Answer the current request as usual, so that the client keeps the connection.
        let answered = poll_fn(|cx| match Pin::new(&mut connection).poll(cx) {
            Poll::Pending if turn.park() => Poll::Ready(None),
            polled => polled.map(Some),
        });
        ended = answered.await;
    }
    let ended = match ended {
        Some(ended) => ended,
        None => {
            Pin::new(&mut connection).graceful_shutdown();
            (&mut connection).await
        }
    };
    if is_handover && ended.is_ok() && turn.is_parked() {
        let parts = connection.into_parts();
        let TurnStream { io, unread, .. } = parts.io.into_inner();
        let input = [&parts.read_buf[..], &unread].concat();
        let state = ConnectionState { input, ..ConnectionState::default() };
        return Some((io.into_inner(), state));
    }
    if let Err(error) = ended {
        count_failure(&service.node, service.listener, &error);
        if error.is_parse_too_large() {
            skip_rest(connection.into_parts().io.into_inner(), shutdown).await;
        }
    }
    None
}

/// Lets a client finish a request that has got 431. Closing a socket with unread bytes resets the
/// connection, and a gateway that sees the reset first takes it for a failure of the node.
async fn skip_rest(io: impl AsyncRead + Unpin, mut shutdown: Shutdown) {
    let skip =
        async { tokio::io::copy(&mut io.take(SKIPPED_BYTES_MAX), &mut tokio::io::sink()).await };
    tokio::select! {
        _ = tokio::time::timeout(SKIP_TIMEOUT, skip) => {}
        () = shutdown.reached(ShutdownPhase::Closing) => {}
    }
}

fn count_failure(node: &Node, listener: ListenerKind, error: &hyper::Error) {
    let fault = if is_stalled(error) {
        ListenerFault::Timeout
    } else if error.is_parse_too_large() {
        ListenerFault::TooLarge
    } else if error.is_parse() {
        ListenerFault::Malformed
    } else {
        // The client disconnected during a request, which is not a fault.
        return;
    };
    node.counters().count_fault(listener, fault);
    if listener == ListenerKind::Http && fault != ListenerFault::Timeout {
        routes::warn_of_refusal(node, error);
    }
}
