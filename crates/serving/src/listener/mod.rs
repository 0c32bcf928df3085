//! The listeners: each serves one client protocol on a bound socket until the node shuts down.
//!
//! | module | protocol | where a request becomes a decision |
//! |---|---|---|
//! | `binary` | frames over UDP, TCP, a unix stream or seqpacket | `binary/frame/mod.rs` |
//! | [`http`] | HTTP/1.1 | `http/auth.rs` and `http/routes.rs` |
//! | [`envoy`] | Envoy's rate limit service | `envoy/service.rs` |
//! | [`redis`] | RESP2 and RESP3 | `redis/pipeline.rs` |
//! | [`spoe`] | HAProxy's SPOP | `spoe/answer.rs` |
//!
//! `http/response_headers.rs` builds the rate limit headers of HTTP responses, and
//! `envoy/response.rs` builds the headers for Envoy.
//!
//! Every protocol has the entry point `serve`. [`bind`] opens the sockets, so a test
//! can pass in any. `accept` is the loop that all protocols with connections share, `tls` puts
//! TLS below any of them, and `strangers` bounds the clients that have shown no right. Each socket
//! has a `backlog`, which shows that the node does not keep up with it.

mod accept;
mod any_stream;
mod backlog;
mod binary;
pub mod bind;
pub mod envoy;
pub mod http;
pub mod redis;
mod redis_session;
pub mod running;
pub mod spoe;
mod strangers;
mod timeouts;
mod tls;
pub mod transfer;
mod watched;
mod when_woken;
mod write_timeout;

use std::io;
use std::net::UdpSocket;
use std::sync::Arc;

use futures_util::future::poll_immediate;
use hyper::header::{AUTHORIZATION, HeaderMap};
use socket2::Socket;
use tokio::io::Interest;
use tokio::net::{TcpListener, UnixListener, UnixStream};

use self::any_stream::AnyListener;
pub(crate) use self::binary::dedicated::DedicatedThreads;
use self::binary::{seqpacket, stream, tcp, udp};
use self::http::Port;
use self::http::routes::MoreRoutes;
use self::strangers::MeteredListener;
pub(crate) use self::strangers::StrangerBudget;
pub use self::tls::HandshakeThread;
use self::tls::TlsListener;
use self::transfer::Transfers;
use self::watched::WatchedListener;
use crate::host::shutdown::Shutdown;
use crate::node::Node;
use crate::node::access::TokenDigest;
use crate::node::labels::ListenerKind;

/// The maximum number of connections per listening socket. Ten thousand idle connections must not
/// lock out active clients. Each idle connection costs a few KiB.
pub const CONNECTIONS_MAX: usize = 16_384;

/// What a listener gets besides its socket.
#[derive(Clone, Debug)]
pub(crate) struct ListenerContext {
    pub(crate) node: Arc<Node>,
    pub(crate) shutdown: Shutdown,
    pub(crate) transfers: Arc<Transfers>,
    pub(crate) threads: DedicatedThreads,
    pub(crate) strangers: Arc<StrangerBudget>,
    pub(crate) more_routes: MoreRoutes,
}

impl ListenerContext {
    /// The context of a node that has no other listeners.
    #[cfg(test)]
    fn for_test(node: &Arc<Node>, shutdown: Shutdown) -> Self {
        let (transfers, threads) = (Arc::new(Transfers::new(&[])), DedicatedThreads::new());
        let strangers = StrangerBudget::new(node);
        let more_routes = |_: &_| axum::Router::new();
        Self { node: Arc::clone(node), shutdown, transfers, threads, strangers, more_routes }
    }
}

/// A bound socket, tagged with the protocol that it serves.
#[derive(Debug)]
pub enum BoundListener {
    /// Frames over UDP.
    Udp {
        /// The socket.
        socket: UdpSocket,
        /// Whether other hosts can reach the socket.
        is_exposed: bool,
    },
    /// A unix socket.
    Unix(ListenerKind, UnixListener),
    /// A TCP socket, with the thread for its handshakes if it serves TLS.
    Tcp(ListenerKind, TcpListener, Option<Arc<HandshakeThread>>),
}

impl BoundListener {
    /// Registers a bound socket of the kind `listener` with the runtime.
    fn new(
        listener: ListenerKind,
        socket: Socket,
        tls: Option<Arc<HandshakeThread>>,
    ) -> io::Result<Self> {
        let ip = socket.local_addr()?.as_socket().map(|address| address.ip().to_canonical());
        Ok(match (listener, ip) {
            (_, None) => Self::Unix(listener, UnixListener::from_std(socket.into())?),
            (ListenerKind::Udp, Some(ip)) => {
                Self::Udp { socket: socket.into(), is_exposed: !ip.is_loopback() }
            }
            (_, Some(_)) => Self::Tcp(listener, TcpListener::from_std(socket.into())?, tls),
        })
    }

    /// Serves the socket until the shutdown closes it and all received requests are answered.
    pub(crate) async fn serve(self, context: ListenerContext) {
        match self {
            Self::Udp { socket, is_exposed } => udp::serve(socket, is_exposed, context).await,
            Self::Unix(ListenerKind::Stream, socket) => stream::serve(socket, context).await,
            Self::Unix(ListenerKind::Seqpacket, socket) => seqpacket::serve(socket, context).await,
            Self::Unix(kind, socket) => {
                let socket = WatchedListener { socket, kind, node: Arc::clone(&context.node) };
                serve_streams(kind, AnyListener::Unix(socket), Port::Other, context).await;
            }
            Self::Tcp(kind, socket, thread) => {
                let own = socket.local_addr().expect("the socket is bound");
                let port = match (own.ip().to_canonical().is_loopback(), &thread) {
                    (true, None) => Port::Loopback,
                    (true, Some(_)) => Port::LoopbackTls,
                    (false, _) => Port::Other,
                };
                let budget = Arc::clone(&context.strangers);
                let socket = MeteredListener { socket, kind, has_tls: thread.is_some(), budget };
                let socket = match thread {
                    None => AnyListener::Tcp(socket),
                    Some(thread) => AnyListener::Tls(TlsListener::new(
                        socket,
                        Arc::clone(&context.node),
                        thread,
                    )),
                };
                serve_streams(kind, socket, port, context).await;
            }
        }
    }
}

/// Serves a protocol that runs over any stream of bytes.
async fn serve_streams(
    kind: ListenerKind,
    socket: AnyListener,
    port: Port,
    context: ListenerContext,
) {
    match kind {
        ListenerKind::Tcp => tcp::serve(socket, context).await,
        ListenerKind::Http | ListenerKind::Metrics => {
            http::serve(socket, kind, port, context).await;
        }
        ListenerKind::Redis => redis::serve(socket, context).await,
        ListenerKind::Envoy => envoy::serve(socket, context).await,
        ListenerKind::Spoe => spoe::serve(socket, context).await,
        ListenerKind::Udp | ListenerKind::Stream | ListenerKind::Seqpacket => {
            unreachable!("{kind:?} has its own kind of socket")
        }
    }
}

/// Waits for `answer`, and records its duration if it has a `started_ns`.
async fn timed<T>(
    node: &Node,
    listener: ListenerKind,
    started_ns: Option<u64>,
    mut answer: impl Future<Output = T> + Unpin,
) -> T {
    let Some(started_ns) = started_ns else { return answer.await };
    let took_ns = || node.clock().now_ns().saturating_sub(started_ns);
    if let Some(answer) = poll_immediate(&mut answer).await {
        node.counters().record_prompt_duration(listener, took_ns());
        return answer;
    }
    let answer = answer.await;
    node.counters().record_duration(listener, took_ns());
    answer
}

/// The tokens in the `Authorization` headers of an HTTP or gRPC request.
fn bearer_tokens(headers: &HeaderMap) -> impl Iterator<Item = TokenDigest> {
    const SCHEME: &[u8] = b"Bearer ";
    headers.get_all(AUTHORIZATION).into_iter().filter_map(|value| {
        let (scheme, token) = value.as_bytes().split_at_checked(SCHEME.len())?;
        scheme.eq_ignore_ascii_case(SCHEME).then(|| TokenDigest::of(token))
    })
}

/// Distinguishes a full close from a half-close after the client has stopped sending.
///
/// A client that has disconnected must not be charged for its deferred checks. A client that has
/// closed only its write half still waits for the replies.
async fn has_disconnected(client: &UnixStream) -> bool {
    let ready = client.ready(Interest::READABLE | Interest::WRITABLE).await;
    ready.is_ok_and(|ready| ready.is_write_closed())
}
