//! The listeners: each serves one client protocol on a bound socket until the node shuts down.
//!
//! | module | protocol | where a request becomes a decision |
//! |---|---|---|
//! | `binary` | frames over UDP, a unix stream or seqpacket | `binary/frame/mod.rs` |
//! | [`http`] | HTTP/1.1 | `http/auth.rs` and `http/routes.rs` |
//! | [`envoy`] | Envoy's rate limit service | `envoy/service.rs` |
//! | [`redis`] | RESP2 and RESP3 | `redis/pipeline.rs` |
//!
//! `http/response_headers.rs` builds the rate limit headers of HTTP responses, and
//! `envoy/response.rs` builds the headers for Envoy.
//!
//! Every protocol has the entry point `serve`. [`bind`] opens the sockets, so a test
//! can pass in any. `accept` is the loop that all protocols with connections share.

mod accept;
mod binary;
pub mod bind;
pub mod envoy;
pub mod http;
pub mod redis;
mod redis_session;
mod timeouts;
pub(crate) mod transfer;
mod when_woken;
mod write_timeout;

use std::io;
use std::net::UdpSocket;
use std::sync::Arc;

use socket2::Socket;
use tokio::io::Interest;
use tokio::net::{TcpListener, UnixListener, UnixStream};

pub(crate) use self::binary::dedicated::DedicatedThreads;
use self::binary::{seqpacket, stream, udp};
use self::transfer::Transfers;
use crate::host::shutdown::Shutdown;
use crate::node::Node;
use crate::node::labels::ListenerKind;

/// The maximum number of connections per listening socket. Ten thousand idle connections must not
/// lock out active clients. Each idle connection costs a few KiB (see docs/internals/figures.md).
pub const CONNECTIONS_MAX: usize = 16_384;

/// What a listener gets besides its socket.
#[derive(Clone, Debug)]
pub(crate) struct ListenerContext {
    pub(crate) node: Arc<Node>,
    pub(crate) shutdown: Shutdown,
    pub(crate) transfers: Arc<Transfers>,
    pub(crate) threads: DedicatedThreads,
}

impl ListenerContext {
    /// The context of a node that has no other listeners.
    #[cfg(test)]
    fn for_test(node: &Arc<Node>, shutdown: Shutdown) -> Self {
        let (transfers, threads) = (Arc::new(Transfers::new(&[])), DedicatedThreads::new());
        Self { node: Arc::clone(node), shutdown, transfers, threads }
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
    /// Frames over a unix stream.
    Stream(UnixListener),
    /// Frames over unix seqpacket.
    Seqpacket(UnixListener),
    /// HTTP over TCP.
    Http(TcpListener),
    /// HTTP over a unix socket.
    HttpUnix(UnixListener),
    /// The Redis protocol over TCP.
    Redis(TcpListener),
    /// The Redis protocol over a unix socket.
    RedisUnix(UnixListener),
    /// Envoy's rate limit service over TCP.
    Envoy(TcpListener),
    /// Envoy's rate limit service over a unix socket.
    EnvoyUnix(UnixListener),
}

impl BoundListener {
    /// Registers a bound socket of the kind `listener` with the runtime.
    ///
    /// # Errors
    /// The runtime cannot poll the socket.
    pub fn new(listener: ListenerKind, socket: Socket) -> io::Result<Self> {
        let ip = socket.local_addr()?.as_socket().map(|address| address.ip().to_canonical());
        let unix = |socket: Socket| UnixListener::from_std(socket.into());
        let tcp = |socket: Socket| TcpListener::from_std(socket.into());
        Ok(match (listener, ip) {
            (ListenerKind::Udp, _) => Self::Udp {
                socket: socket.into(),
                is_exposed: !ip.is_some_and(|ip| ip.is_loopback()),
            },
            (ListenerKind::Stream, _) => Self::Stream(unix(socket)?),
            (ListenerKind::Seqpacket, _) => Self::Seqpacket(unix(socket)?),
            (ListenerKind::Http, Some(_)) => Self::Http(tcp(socket)?),
            (ListenerKind::Http, None) => Self::HttpUnix(unix(socket)?),
            (ListenerKind::Redis, Some(_)) => Self::Redis(tcp(socket)?),
            (ListenerKind::Redis, None) => Self::RedisUnix(unix(socket)?),
            (ListenerKind::Envoy, Some(_)) => Self::Envoy(tcp(socket)?),
            (ListenerKind::Envoy, None) => Self::EnvoyUnix(unix(socket)?),
        })
    }

    /// Serves the socket until the shutdown closes it and all received requests are answered.
    pub(crate) async fn serve(self, context: ListenerContext) {
        match self {
            Self::Udp { socket, is_exposed } => {
                udp::serve(socket, is_exposed, context).await;
            }
            Self::Stream(socket) => stream::serve(socket, context).await,
            Self::Seqpacket(socket) => seqpacket::serve(socket, context).await,
            Self::Http(socket) => http::serve(socket, context).await,
            Self::HttpUnix(socket) => http::serve(socket, context).await,
            Self::Redis(socket) => redis::serve(socket, context).await,
            Self::RedisUnix(socket) => redis::serve(socket, context).await,
            Self::Envoy(socket) => envoy::serve(socket, context).await,
            Self::EnvoyUnix(socket) => envoy::serve(socket, context).await,
        }
    }
}

/// Distinguishes a full close from a half-close after the client has stopped sending.
///
/// A client that has disconnected must not be charged for its deferred checks. A client that has
/// closed only its write half still waits for the replies.
async fn has_disconnected(client: &UnixStream) -> bool {
    let ready = client.ready(Interest::READABLE | Interest::WRITABLE).await;
    ready.is_ok_and(|ready| ready.is_write_closed())
}
