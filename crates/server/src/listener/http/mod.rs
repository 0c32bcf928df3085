//! The HTTP/1.1 listener, on TCP or a unix socket: checks, forward authentication for gateways,
//! operator commands, status and metrics.
//!
//! This file serves connections and bounds the size and duration of request headers. `routes.rs`
//! has the handlers and bounds the body. `response_headers.rs` builds the rate limit headers.

pub mod check;
pub mod cluster_status;
mod decision_json;
mod dialect;
mod forwarded;
mod operations;
mod problem;
mod response_headers;
mod routes;
pub mod status;
pub mod why;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::middleware::from_fn_with_state;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite};

pub use dialect::{ActiveDialects, Dialect, Dialects};
pub use forwarded::{Forwarded, parse_forwarded};

use super::accept::{Accept, serve_connections};
use super::write_timeout::{WriteTimeout, is_stalled};
use crate::labels::{ListenerFault, ListenerKind};
use crate::node::Node;
use crate::shutdown::{FINAL_READ, Shutdown, ShutdownPhase};
use routes::ClientRole;

/// The request headers must be complete this long after the connection opened or the last response
/// was sent. This is therefore also the idle timeout.
const HEADER_TIMEOUT: Duration = Duration::from_secs(30);
/// The buffer size for the request line and headers, which contain the key, up to 16 attributes,
/// and the headers that a gateway adds. Hyper stops growing its buffer here, and responds with 431
/// if the headers are still incomplete after its last read.
const HEADER_BYTES_MAX: usize = 64 * 1024;

/// Serves connections until the shutdown closes them and all received requests are answered.
pub(super) async fn serve<L>(socket: L, node: Arc<Node>, shutdown: Shutdown)
where
    L: Accept,
    L::Connection: AsyncRead + AsyncWrite + Unpin,
{
    // A client's role is known when it connects, so one router per role saves work on each request.
    // The first client of a role builds its router, which keeps that work out of the node's start.
    let (for_operators, for_others) = (OnceLock::new(), OnceLock::new());
    serve_connections(socket, ListenerKind::Http, node, shutdown, |io, node, shutdown| {
        let role = role_of::<L>(&io);
        let router = match role {
            ClientRole::Operator => &for_operators,
            ClientRole::Unprivileged => &for_others,
        };
        let router = router.get_or_init(|| {
            let require_host = from_fn_with_state(Arc::clone(&node), routes::require_host);
            routes::router(Arc::clone(&node), role).layer(require_host)
        });
        serve_connection(io, TowerToHyperService::new(router.clone()), node, shutdown)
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

async fn serve_connection(
    io: impl AsyncRead + AsyncWrite + Unpin,
    service: TowerToHyperService<axum::Router>,
    node: Arc<Node>,
    mut shutdown: Shutdown,
) {
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT)
        .max_buf_size(HEADER_BYTES_MAX)
        .serve_connection(TokioIo::new(WriteTimeout::new(io)), service);
    let mut connection = std::pin::pin!(connection);
    let ended = tokio::select! {
        ended = connection.as_mut() => ended,
        () = shutdown.reached(ShutdownPhase::Closing) => {
            // An unread request may already be in the socket. Its response ends the connection.
            match tokio::time::timeout(FINAL_READ, connection.as_mut()).await {
                Ok(ended) => ended,
                Err(_) => {
                    connection.as_mut().graceful_shutdown();
                    connection.await
                }
            }
        }
    };
    if let Err(error) = ended {
        let fault = if error.is_timeout() || is_stalled(&error) {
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
            routes::warn_of_refusal(&node, &error);
        }
    }
}

#[cfg(test)]
mod tests;
