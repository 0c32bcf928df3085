//! The HTTP/1.1 listener, on TCP or a unix socket: checks, reservations, forward authentication
//! for gateways, operator commands, status, metrics and the live page.
//!
//! This file serves connections and bounds the size and duration of request headers. `routes.rs`
//! has the handlers and bounds the body. `response_headers.rs` builds the rate limit headers.

pub mod check;
mod fleet;
mod forwarded;
mod operations;
mod problem;
pub mod reservation_body;
mod reservations;
mod response_headers;
mod routes;
mod turns;
mod usage;

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::time::Duration;

use axum::middleware::from_fn_with_state;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite};

use super::ListenerContext;
use super::accept::{Accept, serve_connections};
use super::transfer::{ConnectionState, ParkedConnection};
use super::write_timeout::{WriteTimeout, is_stalled};
use crate::host::shutdown::{FINAL_READ, Shutdown, ShutdownPhase};
use crate::node::Node;
use crate::node::labels::{ListenerFault, ListenerKind};
pub use forwarded::{Forwarded, parse_forwarded};
use routes::ClientRole;
use turns::{Turn, TurnStream};

/// The request headers must be complete this long after the connection opened or the last response
/// was sent. This is therefore also the idle timeout.
const HEADER_TIMEOUT: Duration = Duration::from_secs(30);
/// The buffer size for the request line and headers, which contain the key, up to 16 attributes,
/// and the headers that a gateway adds. Hyper stops growing its buffer here, and responds with 431
/// if the headers are still incomplete after its last read.
const HEADER_BYTES_MAX: usize = 64 * 1024;

/// Serves connections until the shutdown closes them and all received requests are answered.
pub(super) async fn serve<L>(socket: L, context: ListenerContext)
where
    L: Accept,
    L::Connection: AsyncRead + AsyncWrite + Unpin,
{
    // A client's role is known when it connects, so one router per role saves work on each request.
    // The first client of a role builds its router, which keeps that work out of the node's start.
    let (for_operators, for_others) = (OnceLock::new(), OnceLock::new());
    serve_connections(socket, ListenerKind::Http, context, |io, state, node, shutdown| {
        let role = role_of::<L>(&io);
        let router = match role {
            ClientRole::Operator => &for_operators,
            ClientRole::Unprivileged => &for_others,
        };
        let router = router.get_or_init(|| {
            let require_host = from_fn_with_state(Arc::clone(&node), routes::require_host);
            routes::router(Arc::clone(&node), role).layer(require_host)
        });
        serve_connection::<L>(io, state, TowerToHyperService::new(router.clone()), node, shutdown)
    })
    .await;
}

fn role_of<L: Accept>(connection: &L::Connection) -> ClientRole {
    match L::peer_uid(connection) {
        Some(user) if user == 0 || user == rustix::process::geteuid().as_raw() => {
            ClientRole::Operator
        }
        _ => ClientRole::Unprivileged,
    }
}

async fn serve_connection<L: Accept<Connection: AsyncRead + AsyncWrite + Unpin>>(
    io: L::Connection,
    state: ConnectionState,
    service: TowerToHyperService<axum::Router>,
    node: Arc<Node>,
    mut shutdown: Shutdown,
) -> Option<ParkedConnection> {
    let turn = Turn::default();
    let io = TurnStream { io: WriteTimeout::new(io), unread: state.input, turn: &turn };
    let mut connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT)
        .max_buf_size(HEADER_BYTES_MAX)
        .serve_connection(TokioIo::new(io), service);
    let mut ended = tokio::select! {
        ended = &mut connection => Some(ended),
        () = shutdown.reached(ShutdownPhase::Closing) => None,
    };
    let is_handover = shutdown.is_handover();
    if ended.is_none() && !is_handover {
        // An unread request may already be in the socket. Its response ends the connection.
        ended = tokio::time::timeout(FINAL_READ, &mut connection).await.ok();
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
        return ParkedConnection::new(ListenerKind::Http, L::detach(io.into_inner()), state);
    }
    if let Err(error) = ended {
        count_failure(&node, &error);
    }
    None
}

fn count_failure(node: &Node, error: &hyper::Error) {
    let fault = if error.is_timeout() || is_stalled(error) {
        ListenerFault::Timeout
    } else if error.is_parse_too_large() {
        ListenerFault::TooLarge
    } else if error.is_parse() {
        ListenerFault::Malformed
    } else {
        // The client disconnected during a request, which is not a fault.
        return;
    };
    node.counters().count_fault(ListenerKind::Http, fault);
    if fault != ListenerFault::Timeout {
        routes::warn_of_refusal(node, error);
    }
}

#[cfg(test)]
mod tests;
