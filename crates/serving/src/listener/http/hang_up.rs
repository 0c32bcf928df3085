//! Cancels the deferred checks of a TCP client that has stopped sending.
//!
//! A pipe into `socat` closes its sending side after the request, and still reads the response. A
//! gateway that gives up closes both sides, and must not be charged later. TCP shows no difference,
//! so both get a response, but neither gets a check that has to wait.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};

use super::problem::ProblemDetails;

tokio::task_local! {
    /// Hyper owns the stream that sets this, and the router owns the handlers that read it.
    static HAS_HUNG_UP: Cell<bool>;
}

/// Runs one `connection`, within which the other functions work.
pub(super) fn scope<F: Future>(connection: F) -> impl Future<Output = F::Output> {
    HAS_HUNG_UP.scope(Cell::new(false), connection)
}

/// Records that the client has stopped sending. Returns whether that is news.
pub(super) fn record() -> bool {
    HAS_HUNG_UP.try_with(|it| !it.replace(true)).unwrap_or(false)
}

/// Waits for the `answer` to a check, but only until the client hangs up.
pub(super) fn or_cancel(
    mut answer: Pin<&mut impl Future<Output = Response>>,
) -> impl Future<Output = Response> + Unpin {
    poll_fn(move |cx| match answer.as_mut().poll(cx) {
        Poll::Pending if HAS_HUNG_UP.try_with(Cell::get).unwrap_or(false) => {
            let detail = "a check had to wait for other nodes, and was cancelled because the \
                          client closed its sending side; keep that open, or use the unix socket";
            // 400 would promise that nothing was spent, but the rest of a batch may have been.
            Poll::Ready(ProblemDetails::new(StatusCode::GATEWAY_TIMEOUT, detail).into_response())
        }
        polled => polled,
    })
}

#[cfg(test)]
mod tests {
    use std::net::Shutdown;
    use std::sync::Arc;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::UnixStream;

    use super::super::{HttpService, serve_connection};
    use super::*;
    use crate::host::shutdown::Stop;
    use crate::listener::accept::Transport;
    use crate::listener::transfer::ConnectionState;
    use crate::node::Node;
    use crate::node::labels::{ListenerFault, ListenerKind};
    use crate::node::scripted::Scripted;

    const CHECKS: [&str; 2] = [
        "GET /v1/auth?key=a HTTP/1.1\r\nHost: x\r\n\r\n",
        "POST /v1/check HTTP/1.0\r\nContent-Length: 11\r\n\r\n{\"key\":\"a\"}",
    ];

    /// Lets the connection's task run, without advancing the time.
    async fn settle() {
        for _ in 0..200 {
            tokio::task::yield_now().await;
        }
    }

    /// Stops sending while `check` is deferred. Returns the response if the client `reads` it, and
    /// the number of cancelled checks. Socket pairs deliver at once, so they stand for TCP too.
    async fn hang_up(transport: Transport, check: &str, reads: bool) -> (String, u64) {
        let (node, peer) = Scripted::node(10);
        peer.spend_share(node.clock().now_ns(), b"a");
        let (_stop, shutdown) = Stop::new();
        let (io, mut client) = UnixStream::pair().unwrap();
        let service = HttpService::new(Arc::clone(&node), |_| axum::Router::new());
        let state = ConnectionState::default();
        tokio::spawn(scope(serve_connection(io, transport, state, service, shutdown, || 0)));
        client.write_all(check.as_bytes()).await.unwrap();
        settle().await;
        client.shutdown().await.unwrap();
        let client = reads.then_some(client);
        settle().await;
        peer.acknowledge();
        settle().await;
        let mut response = String::new();
        if let Some(mut client) = client {
            client.read_to_string(&mut response).await.unwrap();
        }
        (response, node.counters().faults(ListenerKind::Http, ListenerFault::Gone))
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_has_gone_loses_its_deferred_check() {
        for check in CHECKS {
            assert_eq!(hang_up(Transport::Unix, check, false).await.1, 1, "{check}");
            assert_eq!(hang_up(Transport::Tcp, check, false).await.1, 1, "{check}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_half_closed_client_gets_its_decision_on_unix_and_an_explanation_on_tcp() {
        for check in CHECKS {
            let (response, cancelled) = hang_up(Transport::Unix, check, true).await;
            assert!(response.contains(" 200 OK") && cancelled == 0, "{response}");
            let (response, cancelled) = hang_up(Transport::Tcp, check, true).await;
            assert!(response.contains("sending side") && cancelled == 1, "{response}");
            assert!(response.contains(" 504 "), "{response}");
        }
    }

    #[tokio::test]
    async fn a_request_is_not_checked_if_its_unix_client_left_before_the_node_read_it() {
        for (closed, checks) in [(Shutdown::Both, 0), (Shutdown::Write, 1)] {
            for check in CHECKS {
                let node = Node::with_burst(10);
                let (_stop, shutdown) = Stop::new();
                let (io, mut client) = std::os::unix::net::UnixStream::pair().unwrap();
                std::io::Write::write_all(&mut client, check.as_bytes()).unwrap();
                client.shutdown(closed).unwrap();
                io.set_nonblocking(true).unwrap();
                let io = UnixStream::from_std(io).unwrap();
                let service = HttpService::new(Arc::clone(&node), |_| axum::Router::new());
                let state = ConnectionState::default();
                let served = serve_connection(io, Transport::Unix, state, service, shutdown, || 0);
                tokio::spawn(served).await.unwrap();
                assert_eq!(node.counters().frames(ListenerKind::Http), checks, "{check}");
            }
        }
    }
}
