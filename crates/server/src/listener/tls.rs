//! TLS for the listeners on TCP.
//!
//! A handshake costs as much as hundreds of checks, and anybody can start one. All of them therefore
//! run on one thread of low priority, and a listener sees only the connections that have passed.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rustls::InvalidMessage::InvalidContentType;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::{AbortHandle, JoinError, JoinSet};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::accept::Accept;
use crate::host::log::Throttle;
use crate::host::shutdown::LINGER;
use crate::node::Node;
use crate::node::access::{AccessRefusal, ClientOrigin};
use crate::node::labels::{ListenerFault, ListenerKind};

const LOG_TARGET: &str = "rlnode::endpoint::tls";

/// A client must have completed its handshake after this long.
pub(super) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// The most open handshakes per socket. Then the oldest makes room, so silent clients lock nobody out.
const HANDSHAKES_MAX: usize = 1_024;
/// It does so only at this age, or none would complete in a storm. New clients wait in the accept queue.
const HANDSHAKE_TIME_MIN: Duration = Duration::from_millis(250);
/// On a busy CPU, this leaves handshakes a quarter of the time.
const NICENESS: i32 = 5;

type Secured = (TlsStream<TcpStream>, ClientOrigin);

/// The thread for handshakes. It ends when this is dropped.
#[derive(Debug)]
pub struct HandshakeThread(Option<Runtime>);

impl HandshakeThread {
    pub(super) fn start() -> io::Result<Self> {
        let mut builder = Builder::new_multi_thread();
        builder.worker_threads(1).thread_name("rlnode-tls").enable_time();
        // Linux applies this to one thread. At the usual priority, handshakes still work.
        builder.on_thread_start(|| _ = rustix::process::nice(NICENESS));
        builder.build().map(|runtime| Self(Some(runtime)))
    }

    fn handle(&self) -> &Handle {
        self.0.as_ref().expect("only the drop takes it").handle()
    }
}

impl Drop for HandshakeThread {
    fn drop(&mut self) {
        self.0.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

/// A listening socket whose connections have completed their handshakes.
pub(super) struct TlsListener {
    socket: TcpListener,
    kind: ListenerKind,
    node: Arc<Node>,
    thread: Arc<HandshakeThread>,
    tasks: JoinSet<(u64, io::Result<Secured>)>,
    /// The open handshakes, by the order of their arrival.
    open: BTreeMap<u64, OpenHandshake>,
    arrivals: u64,
    throttle: Throttle,
}

struct OpenHandshake {
    client: Option<SocketAddr>,
    began_ns: u64,
    task: AbortHandle,
}

impl TlsListener {
    pub(super) fn new(
        socket: TcpListener,
        kind: ListenerKind,
        node: Arc<Node>,
        thread: Arc<HandshakeThread>,
    ) -> Self {
        let (tasks, open, throttle) = Default::default();
        Self { socket, kind, node, thread, tasks, open, arrivals: 0, throttle }
    }

    fn begin(&mut self, stream: TcpStream) {
        let tls = Arc::clone(self.node.access().tls().expect("a TLS listener has a certificate"));
        let (acceptor, address) =
            (TlsAcceptor::from(tls.config(self.kind)), stream.peer_addr().ok());
        let handshake = async move {
            let stream = timeout(HANDSHAKE_TIMEOUT, acceptor.accept(stream)).await??;
            let names = stream.get_ref().1.peer_certificates().map(|chain| tls.names_in(chain));
            let names = names.transpose().map_err(io::Error::other)?;
            Ok((stream, ClientOrigin::Network { address, names }))
        };
        self.arrivals += 1;
        let (number, began_ns) = (self.arrivals, self.node.clock().now_ns());
        let task =
            self.tasks.spawn_on(async move { (number, handshake.await) }, self.thread.handle());
        self.open.insert(number, OpenHandshake { client: address, began_ns, task });
    }

    fn end(&mut self, ended: Result<(u64, io::Result<Secured>), JoinError>) -> Option<Secured> {
        let (number, outcome) = ended.ok()?;
        let client = self.open.remove(&number)?.client;
        // Health checks of load balancers only connect and leave.
        let is_fault = |it: &&io::Error| {
            !matches!(it.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset)
        };
        if let Some(error) = outcome.as_ref().err().filter(is_fault) {
            match error.get_ref().and_then(|it| it.downcast_ref()) {
                Some(rustls::Error::InvalidMessage(InvalidContentType)) => {
                    self.report(client, "the client does not use TLS");
                }
                Some(rustls::Error::InvalidCertificate(_) | rustls::Error::AlertReceived(_)) => {
                    self.node.record_refusal(self.kind, client, AccessRefusal::Handshake);
                    self.report(client, error);
                }
                _ => self.report(client, error),
            }
        }
        outcome.ok()
    }

    /// The time until `handshake` has the `age`.
    fn until(&self, handshake: &OpenHandshake, age: Duration) -> Duration {
        let lived_ns = self.node.clock().now_ns().saturating_sub(handshake.began_ns);
        age.saturating_sub(Duration::from_nanos(lived_ns))
    }

    /// Makes room for another handshake, or returns how long that takes.
    fn make_room(&mut self) -> Duration {
        let oldest = self.open.values().next().filter(|_| self.open.len() >= HANDSHAKES_MAX);
        let Some(oldest) = oldest else { return Duration::ZERO };
        let wait = self.until(oldest, HANDSHAKE_TIME_MIN);
        if wait.is_zero() {
            oldest.task.abort();
            self.report(oldest.client, format_args!("it was the oldest of {HANDSHAKES_MAX}"));
            self.open.pop_first();
        }
        wait
    }

    fn report(&self, client: Option<SocketAddr>, why: impl Display) {
        self.node.counters().count_fault(self.kind, ListenerFault::Handshake);
        if let Some(held_back) = self.throttle.pass(self.node.clock().now_ns()) {
            let (door, client) = (self.kind.as_str(), client.map(tracing::field::display));
            tracing::warn!(target: LOG_TARGET, door, client, held_back, "a TLS handshake failed: {why}");
        }
    }
}

impl Accept for TlsListener {
    type Connection = TlsStream<TcpStream>;
    const IS_UNIX: bool = false;
    const CAN_PARK: bool = false;

    async fn accept(&mut self) -> io::Result<Secured> {
        loop {
            let wait = self.make_room();
            tokio::select! {
                biased;
                Some(ended) = self.tasks.join_next() => if let Some(secured) = self.end(ended) {
                    return Ok(secured);
                },
                accepted = Accept::accept(&mut self.socket), if wait.is_zero() => self.begin(accepted?.0),
                () = sleep(wait), if !wait.is_zero() => {}
            }
        }
    }

    async fn accept_remaining(&mut self, _is_handover: bool) -> Option<Secured> {
        loop {
            let wait = self.until(self.open.values().next_back()?, LINGER);
            let ended = timeout(wait, self.tasks.join_next()).await.ok()??;
            if let Some(secured) = self.end(ended) {
                return Some(secured);
            }
        }
    }
}
