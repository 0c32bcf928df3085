//! Bounds the time for which a connection waits for the headers of its next request.
//!
//! Hyper's own timeout allocates, registers and cancels a timer for each request. Here a response
//! only notes its time, and the connection's one timer reads that when it fires.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// The request headers must be complete this long after the connection opened or the last response
/// was sent. This is therefore also the idle timeout.
pub const HEADER_TIMEOUT: Duration = Duration::from_secs(30);
/// The start of a wait that has not begun.
const NOT_YET_NS: u64 = u64::MAX;

/// The [`HEADER_TIMEOUT`] of one connection. Only the connection's task uses it.
#[derive(Debug)]
pub(super) struct HeaderTimeout {
    now_ns: fn() -> u64,
    waits_since_ns: AtomicU64,
    /// A handler runs, so a write is at most an interim response.
    is_answering: AtomicBool,
}

impl HeaderTimeout {
    /// Starts the wait for the first request, on the clock `now_ns`.
    pub(super) fn new(now_ns: fn() -> u64) -> Self {
        Self { now_ns, waits_since_ns: now_ns().into(), is_answering: false.into() }
    }

    /// Records that the headers of a request are complete.
    pub(super) fn record_request(&self) {
        self.is_answering.store(true, Ordering::Relaxed);
        self.waits_since_ns.store(NOT_YET_NS, Ordering::Relaxed);
    }

    /// Records that the response is ready to be written.
    pub(super) fn record_response(&self) {
        self.is_answering.store(false, Ordering::Relaxed);
    }

    /// Whether a handler runs.
    pub(super) fn is_answering(&self) -> bool {
        self.is_answering.load(Ordering::Relaxed)
    }

    /// Records an attempt to write. A blocked write has a timeout of its own.
    pub(super) fn record_write(&self, is_blocked: bool) {
        let is_waiting = !is_blocked && !self.is_answering();
        let since_ns = if is_waiting { (self.now_ns)() } else { NOT_YET_NS };
        self.waits_since_ns.store(since_ns, Ordering::Relaxed);
    }

    /// Waits until the client has taken too long.
    pub(super) async fn expired(&self) {
        let mut waited = Duration::ZERO;
        while waited < HEADER_TIMEOUT {
            tokio::time::sleep(HEADER_TIMEOUT - waited).await;
            let since_ns = self.waits_since_ns.load(Ordering::Relaxed);
            waited = Duration::from_nanos((self.now_ns)().saturating_sub(since_ns));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use axum::Router;
    use axum::routing::get;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
    use tokio::time::{Instant, sleep, timeout};

    use super::super::{HttpService, serve_connection};
    use super::*;
    use crate::host::shutdown::Stop;
    use crate::listener::accept::Transport;
    use crate::listener::transfer::ConnectionState;
    use crate::node::Node;
    use crate::node::labels::{ListenerFault, ListenerKind};
    use crate::node::scripted::virtual_now;

    const PIPE_BYTES: usize = 4_096;

    fn virtual_ns() -> u64 {
        thread_local!(static START: Instant = virtual_now());
        START.with(|start| (virtual_now() - *start).as_nanos()).try_into().expect("a short test")
    }

    /// Runs `client`, and reads until the node gives up on it. Returns what was left to read, and
    /// the age of the connection in seconds.
    async fn timed_out(client: impl AsyncFnOnce(&mut DuplexStream)) -> (String, u64) {
        let node = Node::with_burst(10);
        let (_stop, shutdown) = Stop::new();
        // Virtual time cannot overtake a connection in memory.
        let (io, mut pipe) = duplex(PIPE_BYTES);
        let long_page = |_: &_| Router::new().route("/long", get(async || "x".repeat(1 << 16)));
        let service = HttpService::new(Arc::clone(&node), long_page);
        let state = ConnectionState::default();
        let opened = virtual_now();
        tokio::spawn(serve_connection(io, Transport::Tcp, state, service, shutdown, virtual_ns));
        client(&mut pipe).await;
        let mut rest = Vec::new();
        let closed = timeout(3 * HEADER_TIMEOUT, pipe.read_to_end(&mut rest)).await;
        closed.expect("the node closes").expect("the pipe works");
        assert_eq!(node.counters().faults(ListenerKind::Http, ListenerFault::Timeout), 1);
        (String::from_utf8_lossy(&rest).into_owned(), (virtual_now() - opened).as_secs())
    }

    async fn send_after(pipe: &mut DuplexStream, seconds: u64, text: &str) {
        sleep(Duration::from_secs(seconds)).await;
        pipe.write_all(text.as_bytes()).await.expect("the connection is open");
    }

    #[tokio::test(start_paused = true)]
    async fn bytes_do_not_prolong_headers_that_do_not_end() {
        assert_eq!(timed_out(async |_| {}).await, (String::new(), 30));
        let closed = timed_out(async |pipe| {
            send_after(pipe, 10, "GET /livez HTTP/1.1\r\n").await;
            send_after(pipe, 19, "Host: x\r\n").await;
        });
        assert_eq!(closed.await, (String::new(), 30));
    }

    #[tokio::test(start_paused = true)]
    async fn each_response_starts_the_wait_again() {
        let closed = timed_out(async |pipe| {
            for target in ["/v1/auth?key=a", "/livez", "/v1/auth?key=a"] {
                send_after(pipe, 29, &format!("GET {target} HTTP/1.1\r\nHost: x\r\n\r\n")).await;
            }
        });
        let (responses, age_s) = closed.await;
        assert_eq!((responses.matches("200 OK").count(), age_s), (3, 3 * 29 + 30));
    }

    #[tokio::test(start_paused = true)]
    async fn a_body_gets_its_own_time() {
        let head = "POST /v1/check HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\n";
        let (response, age_s) = timed_out(async |pipe| send_after(pipe, 20, head).await).await;
        assert!(response.starts_with("HTTP/1.1 408 "), "{response}");
        assert_eq!(age_s, 50);
    }

    #[tokio::test(start_paused = true)]
    async fn the_wait_starts_when_a_slow_reader_has_its_response() {
        let closed = timed_out(async |pipe| {
            send_after(pipe, 0, "GET /long HTTP/1.1\r\nHost: x\r\n\r\n").await;
            for _ in 0..3 {
                sleep(Duration::from_secs(25)).await;
                pipe.read_exact(&mut [0; PIPE_BYTES]).await.expect("the response is long");
            }
        });
        assert_eq!(closed.await.1, 3 * 25 + 30);
    }

    #[tokio::test(start_paused = true)]
    async fn an_interim_response_starts_no_wait() {
        let headers = HeaderTimeout::new(virtual_ns);
        headers.record_request();
        headers.record_write(false);
        assert!(timeout(3 * HEADER_TIMEOUT, headers.expired()).await.is_err());
    }
}
