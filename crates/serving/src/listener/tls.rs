//! TLS for the listeners on TCP.
//!
//! A handshake costs as much as hundreds of checks, and anybody can start one. All of them therefore
//! run on one thread of low priority, and a listener sees only the connections that have passed.
//! Until then they are [strangers](super::strangers), which bounds their number.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::fmt::Display;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use compact::SortedMap;
use futures_util::FutureExt;
use rustls::InvalidMessage::InvalidContentType;
use rustls::server::Acceptor;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::{mpsc, oneshot};
use tokio::task::{JoinError, JoinSet, yield_now};
use tokio::time::timeout;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

use super::accept::Accepted;
use super::strangers::{MeteredListener, MeteredStream};
use crate::host::log::Throttle;
use crate::host::shutdown::LINGER;
use crate::node::Node;
use crate::node::access::{AccessRefusal, ClientOrigin};
use crate::node::labels::ListenerFault;

const LOG_TARGET: &str = "rlnode::endpoint::tls";

/// A client must have completed its handshake after this long.
pub(super) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// On a busy CPU, this leaves handshakes a quarter of the time.
const NICENESS: i32 = 5;

type Secured = Accepted<TlsStream<MeteredStream>>;
/// The address of a client, and how its handshake has ended.
type HandshakeOutcome = (Option<SocketAddr>, io::Result<Secured>);

/// The thread for handshakes. It ends when this is dropped.
#[derive(Debug)]
pub struct HandshakeThread {
    runtime: Option<Runtime>,
    turns: SigningTurns,
}

impl HandshakeThread {
    pub(super) fn start() -> io::Result<Self> {
        let mut builder = Builder::new_multi_thread();
        builder.worker_threads(1).thread_name("rlnode-tls").enable_time();
        // Linux applies this to one thread. At the usual priority, handshakes still work.
        builder.on_thread_start(|| _ = rustix::process::nice(NICENESS));
        let runtime = builder.build()?;
        let turns = SigningTurns::start(runtime.handle());
        Ok(Self { runtime: Some(runtime), turns })
    }

    fn handle(&self) -> &Handle {
        self.runtime.as_ref().expect("only the drop takes it").handle()
    }
}

impl Drop for HandshakeThread {
    fn drop(&mut self) {
        self.runtime.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

/// The order in which handshakes get their signature, which is their expensive step.
///
/// The host with the fewest waiting handshakes goes first, so a caller overtakes a flood. Among
/// equals, the newest handshake does. In the order of arrival, a storm makes every client wait until it
/// is about to give up, so that each signature comes too late and the storm never ends.
#[derive(Clone, Debug)]
struct SigningTurns(mpsc::UnboundedSender<TurnRequest>);

struct TurnRequest {
    host: Option<IpAddr>,
    turn: oneshot::Sender<()>,
}

impl SigningTurns {
    /// Gives out turns until `thread` ends.
    fn start(thread: &Handle) -> Self {
        let (sender, requests) = mpsc::unbounded_channel();
        thread.spawn(Self::give_out(requests));
        Self(sender)
    }

    async fn wait(&self, host: Option<IpAddr>) {
        let (turn, given) = oneshot::channel();
        // Both fail only when the thread ends, which ends the handshake too.
        let _ = self.0.send(TurnRequest { host, turn });
        let _ = given.await;
    }

    async fn give_out(mut requests: mpsc::UnboundedReceiver<TurnRequest>) {
        let mut by_host = SortedMap::<_, VecDeque<_>>::new();
        let mut arrivals = 0_u64;
        loop {
            while by_host.is_empty() || !requests.is_empty() {
                let Some(TurnRequest { host, turn }) = requests.recv().await else { return };
                arrivals += 1;
                by_host.entry(host).or_default().push_back((Reverse(arrivals), turn));
            }
            let next = by_host.values_mut().min_by_key(|it| (it.len(), it.back().map(|it| it.0)));
            let (_, turn) = next.and_then(VecDeque::pop_back).expect("no queue is empty");
            let _ = turn.send(());
            // That handshake signs now, and the others take their cheap steps.
            yield_now().await;
            by_host.retain(|_, queue| {
                // The oldest handshakes time out or are evicted.
                while queue.pop_front_if(|(_, turn)| turn.is_closed()).is_some() {}
                !queue.is_empty()
            });
        }
    }
}

/// A listening socket whose connections have completed their handshakes.
pub(super) struct TlsListener {
    socket: MeteredListener,
    node: Arc<Node>,
    thread: Arc<HandshakeThread>,
    tasks: JoinSet<HandshakeOutcome>,
    last_arrival_ns: u64,
    throttle: Throttle,
}

impl TlsListener {
    pub(super) fn new(
        socket: MeteredListener,
        node: Arc<Node>,
        thread: Arc<HandshakeThread>,
    ) -> Self {
        let (tasks, throttle) = Default::default();
        Self { socket, node, thread, tasks, last_arrival_ns: 0, throttle }
    }

    fn begin(&mut self, (stream, origin, standing): Accepted<MeteredStream>) {
        let ClientOrigin::Network { address, .. } = origin else { unreachable!("it came by TCP") };
        let node = Arc::clone(&self.node);
        let tls = Arc::clone(node.access().tls().expect("a TLS listener has a certificate"));
        let kind = self.socket.kind;
        let config = tls.config(kind);
        let turns = self.thread.turns.clone();
        let handshake = async move {
            let secure = pin!(timeout(HANDSHAKE_TIMEOUT, async move {
                let hello = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
                hello.io.unless_closed(turns.wait(address.map(|it| it.ip()))).await?;
                hello.into_stream(config).await
            }));
            let Some(secured) = standing.unless_evicted(secure).await else {
                return Err(io::Error::other("it had to make room for newer connections"));
            };
            let stream = secured??;
            let names = stream.get_ref().1.peer_certificates().map(|chain| tls.names_in(chain));
            let record = |_: &_| node.record_refusal(kind, address, AccessRefusal::Handshake);
            let names = names.transpose().map_err(io::Error::other).inspect_err(record)?;
            let origin = ClientOrigin::Network { address, names };
            standing.review(|| node.access().grant(&origin, None).rights);
            Ok((stream, origin, standing))
        };
        self.last_arrival_ns = self.node.clock().now_ns();
        self.tasks.spawn_on(handshake.map(move |it| (address, it)), self.thread.handle());
    }

    fn end(&self, ended: Result<HandshakeOutcome, JoinError>) -> Option<Secured> {
        let (client, outcome) = ended.ok()?;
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
                    self.node.record_refusal(self.socket.kind, client, AccessRefusal::Handshake);
                    self.report(client, error);
                }
                _ => self.report(client, error),
            }
        }
        outcome.ok()
    }

    fn report(&self, client: Option<SocketAddr>, why: impl Display) {
        self.node.counters().count_fault(self.socket.kind, ListenerFault::Handshake);
        if let Some(held_back) = self.throttle.pass(self.node.clock().now_ns()) {
            let (door, client) = (self.socket.kind.as_str(), client.map(tracing::field::display));
            tracing::warn!(target: LOG_TARGET, door, client, held_back, "a TLS handshake failed: {why}");
        }
    }

    /// Waits for a client that has completed its handshake. This method is cancel safe.
    pub(super) async fn accept(&mut self) -> io::Result<Secured> {
        loop {
            tokio::select! {
                biased;
                Some(ended) = self.tasks.join_next() => if let Some(secured) = self.end(ended) {
                    return Ok(secured);
                },
                accepted = self.socket.accept() => self.begin(accepted?),
            }
        }
    }

    /// Waits for a handshake that began before the listener closed.
    pub(super) async fn accept_remaining(&mut self) -> Option<Secured> {
        loop {
            let waited_ns = self.node.clock().now_ns().saturating_sub(self.last_arrival_ns);
            let wait = LINGER.saturating_sub(Duration::from_nanos(waited_ns));
            let ended = timeout(wait, self.tasks.join_next()).await.ok()??;
            if let Some(secured) = self.end(ended) {
                return Some(secured);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::StreamExt;
    use futures_util::stream::FuturesUnordered;

    use super::*;

    #[tokio::test]
    async fn the_newest_handshake_of_the_quietest_host_signs_first() {
        let turns = SigningTurns::start(&Handle::current());
        let wait = |(number, host)| turns.wait(Some([10, 0, 0, host].into())).map(move |()| number);
        let waits: FuturesUnordered<_> = (0..).zip([1, 2, 3, 3, 3]).map(wait).collect();
        assert_eq!(waits.collect::<Vec<_>>().await, [1, 0, 4, 3, 2]);
    }
}
