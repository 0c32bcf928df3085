//! The QUIC endpoint: one UDP socket that dials and accepts peers.

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cluster::{CertifiedNames, LinkId};
use compact::SortedSet;
use quinn::{
    ClientConfig, Connection, Incoming, RecvStream, SendStream, ServerConfig, TransportConfig,
    VarInt,
};
use rustls::pki_types::CertificateDer;
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::timeout;

use super::config;
use super::counts::Counts;
use super::event::{Event, EventSender};
use super::failure::Failure;
use super::heartbeat::Heartbeat;
use super::link::{self, CloseCode, Link, canonical};
use super::runtime::QuicRuntime;
use super::socket;
use crate::alarm::Alarm;
use crate::settings::DEFAULT_FAILURE_TIMEOUT;
use crate::tls::{Credentials, TlsDialer, certified_names};

/// A member's connection limit. A mesh of 64 members needs one connection per peer, and briefly two
/// when both sides dial.
pub const CONNECTIONS_MAX: usize = 256;

const COMMANDS_MAX: usize = 256;

/// The QUIC handshake timeout, which exceeds any terrestrial round trip. Retransmission reaches a
/// peer that comes up within this time.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(1);

/// How long an authenticated dialler may take to send its first frame. The dialler itself waits no
/// longer.
const FIRST_FRAME_TIMEOUT: Duration = Duration::from_secs(2);

/// Quinn requires a server name. It is never checked, because certificates name nodes.
const SERVER_NAME: &str = "peer.rlnode.invalid";

/// The configuration of an [`Endpoint`].
#[derive(Debug)]
pub struct EndpointConfig<'c> {
    /// The address to bind. Port 0 picks a free port.
    pub listen: SocketAddr,
    /// This node's credentials.
    pub credentials: &'c Credentials,
    /// The maximum number of connections, including those in a handshake. Incoming handshakes get
    /// at most half of them.
    pub connections_max: usize,
    /// Reads a monotonic clock in nanoseconds, to timestamp received data.
    pub now: fn() -> u64,
}

/// The peer socket could not be bound.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen for peers on `{address}`: {error}; choose another `listen`")]
pub struct BindError {
    address: SocketAddr,
    error: io::Error,
}

/// Binds the socket on which a node accepts and dials its peers.
///
/// # Errors
/// Fails if the address cannot be bound.
pub fn bind_peer_socket(address: SocketAddr) -> Result<UdpSocket, BindError> {
    socket::open(address).map_err(|error| BindError { address, error })
}

enum EndpointCommand {
    Renew(Box<TlsDialer>, ServerConfig),
    Dial(SocketAddr),
    Shun(SortedSet<SocketAddr>),
    Close,
}

/// A handle to the QUIC endpoint. Dropping it closes every connection.
#[derive(Debug)]
pub struct Endpoint {
    local: SocketAddr,
    transport: Arc<TransportConfig>,
    counts: Arc<Counts>,
    heartbeat: Heartbeat,
    commands: mpsc::Sender<EndpointCommand>,
    task: JoinHandle<()>,
}

impl Endpoint {
    /// Binds the socket and starts accepting connections. The endpoint runs on the current runtime
    /// and reports to `events`.
    ///
    /// # Errors
    /// Fails if the address cannot be bound.
    pub fn bind(
        config: &EndpointConfig<'_>,
        events: mpsc::Sender<Event>,
    ) -> Result<Self, BindError> {
        Self::on_socket(bind_peer_socket(config.listen)?, config, DEFAULT_FAILURE_TIMEOUT, events)
    }

    /// Like [`Self::bind`], on a socket from [`bind_peer_socket`].
    pub(crate) fn on_socket(
        socket: UdpSocket,
        config: &EndpointConfig<'_>,
        failure_timeout: Duration,
        events: mpsc::Sender<Event>,
    ) -> Result<Self, BindError> {
        let fault = |error| BindError { address: config.listen, error };
        let counts = Arc::new(Counts::default());
        let runtime = Arc::new(QuicRuntime);
        let socket = socket::wrap(socket, runtime.as_ref(), &counts).map_err(fault)?;
        let local = socket.local_addr().map_err(fault)?;
        let transport = config::transport(failure_timeout);
        let (quic, server) = (config::endpoint(), server_config(config.credentials, &transport));
        let endpoint =
            quinn::Endpoint::new_with_abstract_socket(quic, Some(server), socket, runtime)
                .map_err(fault)?;

        let (heartbeat, alarm) = (Heartbeat::new((config.now)()), Alarm::new().map_err(fault)?);
        let context = ConnectionContext {
            client: config.credentials.client(),
            transport: Arc::clone(&transport),
            events: EventSender::new(events),
            counts: Arc::clone(&counts),
            heartbeat: heartbeat.clone(),
            next_link: Arc::new(AtomicU64::new(1)),
            connections_max: config.connections_max,
            now: config.now,
        };
        let (commands, receiver) = mpsc::channel(COMMANDS_MAX);
        let task = tokio::spawn(drive(endpoint, receiver, alarm, context));
        Ok(Self { local, transport, counts, heartbeat, commands, task })
    }

    /// The address that was bound.
    #[must_use]
    pub fn local(&self) -> SocketAddr {
        self.local
    }

    /// Returns the endpoint's counters.
    #[must_use]
    pub fn counts(&self) -> &Arc<Counts> {
        &self.counts
    }

    /// Notes that the owner has sent a batch on all links, which then need fewer pings.
    pub(crate) fn handle_batch(&self, now_ns: u64) {
        self.heartbeat.handle_batch(now_ns);
    }

    /// Returns a receiver that changes whenever the links may send a ping, at least every 100 ms.
    pub(crate) fn beats(&self) -> watch::Receiver<u64> {
        self.heartbeat.subscribe()
    }

    /// Dials an address and reports the result as [`Event::Connected`] or [`Event::NotDialed`].
    /// Returns `false`, and reports nothing, if the command queue is full.
    pub fn dial(&self, address: SocketAddr) -> bool {
        self.commands.try_send(EndpointCommand::Dial(address)).is_ok()
    }

    /// Replaces the addresses from which new connections are refused. Established connections stay
    /// open. Returns `false`, and changes nothing, if the command queue is full.
    pub fn shun(&self, addresses: SortedSet<SocketAddr>) -> bool {
        self.commands.try_send(EndpointCommand::Shun(addresses)).is_ok()
    }

    /// Uses `credentials` for new connections. Established connections stay open. Returns `false`,
    /// and changes nothing, if the command queue is full.
    pub(crate) fn renew(&self, credentials: &Credentials) -> bool {
        let server = server_config(credentials, &self.transport);
        let command = EndpointCommand::Renew(credentials.client().into(), server);
        self.commands.try_send(command).is_ok()
    }

    /// Closes every connection and waits until the peers have been notified.
    pub async fn close(self) {
        // The send fails only if the driver has already stopped.
        let _ = self.commands.send(EndpointCommand::Close).await;
        drop(self.commands);
        let _ = self.task.await;
    }
}

fn server_config(credentials: &Credentials, transport: &Arc<TransportConfig>) -> ServerConfig {
    let mut server = ServerConfig::with_crypto(credentials.server());
    server.transport_config(Arc::clone(transport)).migration(false);
    server
}

#[derive(Clone)]
struct ConnectionContext {
    client: TlsDialer,
    transport: Arc<TransportConfig>,
    events: EventSender,
    counts: Arc<Counts>,
    heartbeat: Heartbeat,
    next_link: Arc<AtomicU64>,
    connections_max: usize,
    now: fn() -> u64,
}

/// Accepts, dials, runs the heartbeat, and owns the task of every connection.
async fn drive(
    endpoint: quinn::Endpoint,
    mut commands: mpsc::Receiver<EndpointCommand>,
    alarm: Alarm,
    mut context: ConnectionContext,
) {
    // In a crowd, a dialler must prove its address first (RFC 9000, 8.1.2). That costs a round trip,
    // but a member's 63 peers are no crowd.
    let crowded_from = context.connections_max.div_ceil(4);
    // The other places stay free for links, and for this node's own dials.
    let handshakes_max = context.connections_max.div_ceil(2);
    let mut handshakes = JoinSet::new();
    let mut connections = JoinSet::new();
    let mut shunned = SortedSet::new();
    let heartbeat = context.heartbeat.clone();
    let mut heartbeat = pin!(heartbeat.run(alarm, context.now));
    loop {
        let has_room = handshakes.len() + connections.len() < context.connections_max;
        tokio::select! {
            never = &mut heartbeat => match never {},
            incoming = endpoint.accept() => match incoming {
                Some(incoming) if shunned.contains(&canonical(incoming.remote_address())) => {
                    incoming.refuse();
                }
                Some(incoming)
                    if handshakes.len() >= crowded_from
                        && !incoming.remote_address_validated() =>
                {
                    Counts::add_one(&context.counts.retried);
                    incoming.retry().expect("an address that is not validated has had no retry");
                }
                Some(incoming) if has_room && handshakes.len() < handshakes_max => {
                    handshakes.spawn(accept(incoming));
                }
                Some(incoming) => {
                    Counts::add_one(&context.counts.over_handshakes);
                    incoming.refuse();
                }
                None => break,
            },
            command = commands.recv() => match command {
                Some(EndpointCommand::Dial(address)) if has_room => {
                    connections.spawn(dial(endpoint.clone(), address, context.clone()));
                }
                Some(EndpointCommand::Dial(address)) => {
                    let events = context.events.clone();
                    connections.spawn(async move {
                        let why = Failure::Full;
                        let _ = events.send(Event::NotDialed { address, node: None, why }).await;
                    });
                }
                Some(EndpointCommand::Renew(client, server)) => {
                    context.client = *client;
                    endpoint.set_server_config(Some(server));
                }
                Some(EndpointCommand::Shun(addresses)) => shunned = addresses,
                Some(EndpointCommand::Close) | None => break,
            },
            Some(finished) = handshakes.join_next() => match finished {
                Ok(Ok((connection, names, streams))) => {
                    connections.spawn(serve(connection, names, streams, None, context.clone()));
                }
                Ok(Err(failure)) => context.counts.count_incoming(&failure),
                Err(panic) => context.counts.count_incoming(&Failure::Other(panic.to_string())),
            },
            Some(_) = connections.join_next() => {}
        }
    }
    endpoint.close(VarInt::from_u32(CloseCode::DONE.number), CloseCode::DONE.word.as_bytes());
    handshakes.shutdown().await;
    connections.shutdown().await;
    endpoint.wait_idle().await;
}

type EstablishedConnection = (Connection, CertifiedNames, (SendStream, RecvStream));

async fn accept(incoming: Incoming) -> Result<EstablishedConnection, Failure> {
    let late = |_| Failure::Timeout;
    let connection = timeout(HANDSHAKE_TIMEOUT, incoming).await.map_err(late)??;
    let names = names_of(&connection)?;
    let streams = timeout(FIRST_FRAME_TIMEOUT, connection.accept_bi()).await.map_err(late)??;
    Ok((connection, names, streams))
}

async fn dial(endpoint: quinn::Endpoint, address: SocketAddr, context: ConnectionContext) {
    let (opened, node) = match context.client.dial() {
        Ok((crypto, presented)) => {
            let mut config = ClientConfig::new(crypto);
            config.transport_config(Arc::clone(&context.transport));
            let opened = timeout(HANDSHAKE_TIMEOUT, connect(&endpoint, config, address)).await;
            (opened.unwrap_or(Err(Failure::Timeout)), presented.name())
        }
        Err(error) => (Err(Failure::Other(error.to_string())), None),
    };
    match opened {
        Ok((connection, names, streams)) => {
            serve(connection, names, streams, Some(address), context).await;
        }
        Err(why) => {
            context.counts.count_dial(&why);
            let _ = context.events.send(Event::NotDialed { address, node, why }).await;
        }
    }
}

async fn connect(
    endpoint: &quinn::Endpoint,
    config: ClientConfig,
    address: SocketAddr,
) -> Result<EstablishedConnection, Failure> {
    let connecting = endpoint
        .connect_with(config, address, SERVER_NAME)
        .map_err(|error| Failure::Other(error.to_string()))?;
    let connection = connecting.await?;
    let names = names_of(&connection)?;
    let streams = connection.open_bi().await?;
    Ok((connection, names, streams))
}

/// Runs a connection between its `Connected` and `Closed` events.
async fn serve(
    connection: Connection,
    names: CertifiedNames,
    streams: (SendStream, RecvStream),
    dialed: Option<SocketAddr>,
    context: ConnectionContext,
) {
    let id = LinkId(context.next_link.fetch_add(1, Ordering::Relaxed));
    let identity = names.identity.clone();
    let (link, receivers) =
        Link::new(id, connection, names, dialed, context.heartbeat, (context.now)());
    let sent = context.events.send(Event::Connected { link: link.clone(), identity }).await;
    if sent.is_err() {
        return;
    }
    let (events, counts) = (context.events.clone(), Arc::clone(&context.counts));
    let why = link::run(link, receivers, streams, events, counts, context.now).await;
    context.counts.count_closed(&why);
    let _ = context.events.send(Event::Closed { link: id, why }).await;
}

/// Reads the peer's names from the chain that the handshake verified.
fn names_of(connection: &Connection) -> Result<CertifiedNames, Failure> {
    let names = connection
        .peer_identity()
        .and_then(|any| any.downcast::<Vec<CertificateDer<'static>>>().ok())
        .and_then(|chain| chain.first().and_then(certified_names));
    if names.is_none() {
        connection.close(VarInt::from_u32(CloseCode::DONE.number), b"identity");
    }
    names.ok_or(Failure::Nameless)
}
