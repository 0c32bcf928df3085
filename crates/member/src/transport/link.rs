//! One connection: its handle for the owner, and the tasks that read and write it.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cluster::{CertifiedNames, Channel, LinkId};
use quinn::{Connection, RecvStream, SendStream, VarInt, WriteError};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::timeout;
use wire::peer::{PEER_HEADER_BYTES, PeerDecoded, PeerFrame, decode_peer, write_ping};

use super::config::UNI_STREAMS_MAX;
use super::counts::Counts;
use super::event::EventSender;
use super::failure::Failure;
use super::frames::FrameReader;
use super::heartbeat::{Heartbeat, LinkActivity, PingSchedule};

/// The maximum number of frames queued on one stream. A healthy peer keeps up, so an overflow
/// closes the link and the peer counts as lost.
pub const OUTGOING_FRAMES_MAX: usize = 4_096;

/// The maximum number of bytes queued on one stream. An overflow closes the link.
pub const OUTGOING_BYTES_MAX: usize = 64 << 20;

/// The maximum number of frames per write call.
const WRITE_FRAMES_MAX: usize = 64;

/// How long a close waits for earlier frames to arrive.
const CLOSE_FLUSH_MAX: Duration = Duration::from_millis(250);

/// QUIC sends streams of higher priority first.
const PRIORITY_LIVENESS: i32 = 2;
const PRIORITY_ORDERED: i32 = 1;
const PRIORITY_BULK: i32 = 0;

/// The close reason that this side sends to the peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CloseCode {
    /// The application error code. 0 is a normal close.
    pub number: u32,
    /// The reason in one word, for the other side's log.
    pub word: &'static str,
}

impl CloseCode {
    /// A normal close.
    pub const DONE: Self = Self { number: 0, word: "done" };
    /// The send queue overflowed.
    pub(super) const FULL: Self = Self { number: 1, word: "full" };
    /// The peer violated the protocol.
    pub(super) const MALFORMED: Self = Self { number: 2, word: "malformed" };
}

/// Why a frame could not be queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SendError {
    /// The send queue is full. The link is closed, because later frames would follow a gap.
    Full,
    /// The link is closed.
    Closed,
}

enum Outgoing {
    Frame(Bytes),
    Close(CloseCode),
}

#[derive(Debug)]
struct StreamQueue {
    queue: mpsc::Sender<Outgoing>,
    waiting_bytes: Arc<AtomicUsize>,
}

/// The receiving ends of a link's send queues.
pub(super) struct StreamReceivers {
    ordered: (mpsc::Receiver<Outgoing>, Arc<AtomicUsize>),
    bulk: (mpsc::Receiver<Outgoing>, Arc<AtomicUsize>),
}

fn stream_queue() -> (StreamQueue, (mpsc::Receiver<Outgoing>, Arc<AtomicUsize>)) {
    let (queue, receiver) = mpsc::channel(OUTGOING_FRAMES_MAX);
    let waiting_bytes = Arc::new(AtomicUsize::new(0));
    (StreamQueue { queue, waiting_bytes: Arc::clone(&waiting_bytes) }, (receiver, waiting_bytes))
}

/// A handle to one connection. Cloning it is cheap, and dropping it leaves the connection open.
#[derive(Clone, Debug)]
pub struct Link(Arc<LinkInner>);

#[derive(Debug)]
struct LinkInner {
    id: LinkId,
    dialed: Option<SocketAddr>,
    connection: Connection,
    names: CertifiedNames,
    heard_ns: AtomicU64,
    /// When the ordered stream last took a frame.
    sent_ns: AtomicU64,
    /// When a frame other than a ping last arrived.
    received_ns: AtomicU64,
    heartbeat: Heartbeat,
    is_full: std::sync::atomic::AtomicBool,
    ordered: StreamQueue,
    bulk: StreamQueue,
}

impl Link {
    pub(super) fn new(
        id: LinkId,
        connection: Connection,
        names: CertifiedNames,
        dialed: Option<SocketAddr>,
        heartbeat: Heartbeat,
        now_ns: u64,
    ) -> (Self, StreamReceivers) {
        let (ordered, ordered_end) = stream_queue();
        let (bulk, bulk_end) = stream_queue();
        let inner = LinkInner {
            id,
            dialed,
            connection,
            names,
            heard_ns: AtomicU64::new(now_ns),
            sent_ns: AtomicU64::new(0),
            received_ns: AtomicU64::new(0),
            heartbeat,
            is_full: false.into(),
            ordered,
            bulk,
        };
        (Self(Arc::new(inner)), StreamReceivers { ordered: ordered_end, bulk: bulk_end })
    }

    /// The names in the peer's certificate.
    pub(crate) fn names(&self) -> &CertifiedNames {
        &self.0.names
    }

    /// Returns the connection's id.
    #[must_use]
    pub fn id(&self) -> LinkId {
        self.0.id
    }

    /// Returns the dialled address, or `None` for an incoming connection.
    #[must_use]
    pub fn dialed(&self) -> Option<SocketAddr> {
        self.0.dialed
    }

    /// Returns the peer's address. An IPv4-mapped address is converted to IPv4.
    #[must_use]
    pub fn remote(&self) -> SocketAddr {
        canonical(self.0.connection.remote_address())
    }

    /// Returns the local address that the peer sends to, if the system reports it.
    #[must_use]
    pub fn local_ip(&self) -> Option<IpAddr> {
        self.0.connection.local_ip().map(|ip| ip.to_canonical())
    }

    /// Returns when data last arrived, on the endpoint's clock.
    #[must_use]
    pub fn heard_ns(&self) -> u64 {
        self.0.heard_ns.load(Ordering::Relaxed)
    }

    /// Returns the smoothed round-trip time.
    #[must_use]
    pub fn rtt(&self) -> Duration {
        self.0.connection.rtt()
    }

    /// Returns the UDP bytes sent and received.
    #[must_use]
    pub fn udp_bytes(&self) -> (u64, u64) {
        let stats = self.0.connection.stats();
        (stats.udp_tx.bytes, stats.udp_rx.bytes)
    }

    /// Returns the bytes that wait for the bulk stream.
    #[must_use]
    pub fn bulk_backlog_bytes(&self) -> usize {
        self.0.bulk.waiting_bytes.load(Ordering::Relaxed)
    }

    /// Queues a frame for immediate transmission, without waiting.
    ///
    /// # Errors
    /// See [`SendError`]. The link is closed after any error.
    pub fn send(&self, channel: Channel, frame: Bytes) -> Result<(), SendError> {
        let stream = match channel {
            Channel::Ordered => &self.0.ordered,
            Channel::Bulk => &self.0.bulk,
        };
        let size = frame.len();
        let waiting = stream.waiting_bytes.fetch_add(size, Ordering::Relaxed);
        let is_first = waiting == 0;
        if waiting.saturating_add(size) > OUTGOING_BYTES_MAX && !is_first {
            return Err(self.overflow());
        }
        match stream.queue.try_send(Outgoing::Frame(frame)) {
            Ok(()) => Ok(()),
            Err(mpsc::error::TrySendError::Full(_)) => Err(self.overflow()),
            Err(mpsc::error::TrySendError::Closed(_)) => Err(SendError::Closed),
        }
    }

    fn activity(&self, now_ns: u64) -> LinkActivity {
        let path = self.0.connection.stats().path;
        LinkActivity {
            sent_ns: self.0.sent_ns.load(Ordering::Relaxed),
            received_ns: self.0.received_ns.load(Ordering::Relaxed),
            rtt: path.rtt,
            lost_packets: path.lost_packets,
            has_usage: self.0.heartbeat.has_usage(now_ns),
        }
    }

    fn overflow(&self) -> SendError {
        self.0.is_full.store(true, Ordering::Relaxed);
        self.close_now(CloseCode::FULL);
        SendError::Full
    }

    /// Sends an unreliable datagram. Returns `false` if it is too large or the connection rejects
    /// it.
    pub fn send_datagram(&self, bytes: Bytes) -> bool {
        self.0.connection.send_datagram(bytes).is_ok()
    }

    /// Closes the link once the frames queued on the ordered stream have arrived. It waits at most
    /// 250 ms for their delivery.
    pub fn close(&self, code: CloseCode) {
        if self.0.ordered.queue.try_send(Outgoing::Close(code)).is_err() {
            self.close_now(code);
        }
    }

    /// Closes the link immediately and discards queued frames.
    pub fn close_now(&self, code: CloseCode) {
        self.0.connection.close(VarInt::from_u32(code.number), code.word.as_bytes());
    }
}

/// Converts the IPv4-mapped addresses of a dual-stack socket to IPv4.
pub(super) fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

/// Drives a connection until it ends, and returns the cause.
pub(super) async fn run(
    link: Link,
    receivers: StreamReceivers,
    ordered: (SendStream, RecvStream),
    events: EventSender,
    counts: Arc<Counts>,
    now: fn() -> u64,
) -> Failure {
    let (send, receive) = ordered;
    let _ = send.set_priority(PRIORITY_ORDERED);
    let connection = link.0.connection.clone();
    let mut readers = JoinSet::new();
    readers.spawn(read_frames(link.clone(), receive, events.clone(), now));
    readers.spawn(read_uni_streams(link.clone(), events.clone(), now));
    let mut others = JoinSet::new();
    others.spawn(write_ordered(send, receivers.ordered, link.clone(), now));
    others.spawn(write_bulk(connection.clone(), receivers.bulk));
    others.spawn(ping(link.clone()));
    others.spawn(read_datagrams(link.clone(), events, counts, now));
    let first = tokio::select! {
        ended = readers.join_next() => ended,
        ended = others.join_next() => ended,
    };
    let first = match first.expect("both task sets are nonempty") {
        Ok(failure) => failure,
        Err(error) => Failure::Other(error.to_string()),
    };
    // Any task may fail first, so prefer the connection's own close reason.
    let why = match (link.0.is_full.load(Ordering::Relaxed), connection.close_reason()) {
        (true, _) => Failure::Full,
        (false, Some(reason)) => Failure::from(reason),
        (false, None) => first,
    };
    let code = match &why {
        Failure::Malformed(_) => CloseCode::MALFORMED,
        _ => CloseCode::DONE,
    };
    link.close_now(code);
    others.shutdown().await;
    if matches!(why, Failure::Closed(..)) {
        // Deliver the frames that arrived before the close, because they usually explain it.
        let _ =
            timeout(CLOSE_FLUSH_MAX, async { while readers.join_next().await.is_some() {} }).await;
    }
    readers.shutdown().await;
    why
}

async fn write_ordered(
    mut stream: SendStream,
    (mut queue, waiting_bytes): (mpsc::Receiver<Outgoing>, Arc<AtomicUsize>),
    link: Link,
    now: fn() -> u64,
) -> Failure {
    let note_sent = || link.0.sent_ns.store(now(), Ordering::Relaxed);
    match write(&mut stream, &mut queue, &waiting_bytes, note_sent).await {
        Ok(code) => {
            if stream.finish().is_ok() {
                // Close whether the data arrived or the wait timed out.
                let _ = timeout(CLOSE_FLUSH_MAX, stream.stopped()).await;
            }
            link.close_now(code);
            Failure::ByUs
        }
        Err(error) => failure_of(error),
    }
}

async fn write_bulk(
    connection: Connection,
    (mut queue, waiting_bytes): (mpsc::Receiver<Outgoing>, Arc<AtomicUsize>),
) -> Failure {
    let mut stream = match connection.open_uni().await {
        Ok(stream) => stream,
        Err(error) => return error.into(),
    };
    let _ = stream.set_priority(PRIORITY_BULK);
    match write(&mut stream, &mut queue, &waiting_bytes, || {}).await {
        Ok(_) => Failure::ByUs,
        Err(error) => failure_of(error),
    }
}

/// Writes queued frames in bulk until a close is queued or all senders are dropped.
async fn write(
    stream: &mut SendStream,
    queue: &mut mpsc::Receiver<Outgoing>,
    waiting_bytes: &AtomicUsize,
    note_sent: impl Fn(),
) -> Result<CloseCode, WriteError> {
    let mut taken = Vec::with_capacity(WRITE_FRAMES_MAX);
    let mut chunks = Vec::with_capacity(WRITE_FRAMES_MAX);
    loop {
        if queue.recv_many(&mut taken, WRITE_FRAMES_MAX).await == 0 {
            return Ok(CloseCode::DONE);
        }
        let mut closing = None;
        for outgoing in taken.drain(..) {
            match outgoing {
                Outgoing::Frame(bytes) if closing.is_none() => chunks.push(bytes),
                Outgoing::Frame(_) => {}
                Outgoing::Close(code) => closing = closing.or(Some(code)),
            }
        }
        let size: usize = chunks.iter().map(Bytes::len).sum();
        stream.write_all_chunks(&mut chunks).await?;
        note_sent();
        chunks.clear();
        waiting_bytes.fetch_sub(size, Ordering::Relaxed);
        if let Some(code) = closing {
            return Ok(code);
        }
    }
}

async fn ping(link: Link) -> Failure {
    let mut stream = match link.0.connection.open_uni().await {
        Ok(stream) => stream,
        Err(error) => return error.into(),
    };
    let _ = stream.set_priority(PRIORITY_LIVENESS);
    let mut frame = Vec::with_capacity(PEER_HEADER_BYTES);
    write_ping(&mut frame);
    let frame = Bytes::from(frame);
    let mut beats = link.0.heartbeat.subscribe();
    let mut schedule = PingSchedule::default();
    loop {
        if let Err(error) = stream.write_chunk(frame.clone()).await {
            return failure_of(error);
        }
        loop {
            beats.changed().await.expect("the link owns a sender");
            let beat_ns = *beats.borrow();
            if schedule.handle_beat(beat_ns, link.activity(beat_ns)) {
                break;
            }
        }
    }
}

fn is_ping(frame: &[u8]) -> bool {
    frame.len() == PEER_HEADER_BYTES
        && matches!(decode_peer(frame), Ok(PeerDecoded::Frame(PeerFrame::Ping)))
}

async fn read_frames(
    link: Link,
    stream: RecvStream,
    events: EventSender,
    now: fn() -> u64,
) -> Failure {
    let mut reader = FrameReader::new(stream, &link.0.heard_ns, now);
    loop {
        match reader.next().await {
            Ok(Some(frame)) if is_ping(&frame) => {
                link.0.heartbeat.handle_ping(link.heard_ns(), link.rtt());
            }
            Ok(Some(frame)) => {
                link.0.received_ns.store(link.heard_ns(), Ordering::Relaxed);
                if events.frame(link.id(), frame).await.is_err() {
                    return Failure::ByUs;
                }
            }
            // The close that follows carries the reason.
            Ok(None) => return link.0.connection.closed().await.into(),
            Err(failure) => return failure,
        }
    }
}

/// Reads the peer's unidirectional streams, which QUIC limits to [`UNI_STREAMS_MAX`].
async fn read_uni_streams(link: Link, events: EventSender, now: fn() -> u64) -> Failure {
    let mut readers = JoinSet::new();
    for _ in 0..UNI_STREAMS_MAX {
        match link.0.connection.accept_uni().await {
            Ok(stream) => {
                readers.spawn(read_frames(link.clone(), stream, events.clone(), now));
            }
            Err(error) => {
                // Finish reading the data that has arrived on the other streams.
                while readers.join_next().await.is_some() {}
                return error.into();
            }
        }
    }
    match readers.join_next().await.expect("the loop spawned a reader per stream") {
        Ok(failure) => failure,
        Err(error) => Failure::Other(error.to_string()),
    }
}

async fn read_datagrams(
    link: Link,
    events: EventSender,
    counts: Arc<Counts>,
    now: fn() -> u64,
) -> Failure {
    loop {
        match link.0.connection.read_datagram().await {
            Ok(bytes) => {
                link.0.heard_ns.store(now(), Ordering::Relaxed);
                if !events.datagram(link.id(), bytes) {
                    Counts::add_one(&counts.datagrams_dropped);
                }
            }
            Err(error) => return error.into(),
        }
    }
}

fn failure_of(error: WriteError) -> Failure {
    match error {
        WriteError::ConnectionLost(error) => error.into(),
        WriteError::Stopped(_) => Failure::Malformed("a stream was stopped"),
        other => Failure::Other(other.to_string()),
    }
}
