//! The events that the transport reports to its owner.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use cluster::LinkId;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use super::failure::Failure;
use super::link::Link;
use crate::tls::Identity;

/// The capacity of the event queue. While it is full, reading pauses and QUIC flow control applies
/// backpressure to the peers.
pub const EVENTS_MAX: usize = 1_024;

/// The maximum total size of the frames in the event queue, in bytes.
pub const EVENT_BYTES_MAX: u32 = 64 << 20;

/// A frame's claim on [`EVENT_BYTES_MAX`], released on drop.
#[derive(Debug)]
pub struct Permit(#[expect(dead_code, reason = "held for its drop")] OwnedSemaphorePermit);

/// A transport event.
#[derive(Debug)]
pub enum Event {
    /// A mutually authenticated connection is established. This precedes all of its frames.
    Connected {
        /// The connection.
        link: Link,
        /// The identity in the peer's certificate.
        identity: Identity,
    },
    /// A complete frame arrived on any stream. Pings are not reported.
    Frame {
        /// The connection it came on.
        link: LinkId,
        /// Header and payload.
        bytes: Bytes,
        /// The frame's claim on the queue's capacity.
        permit: Permit,
    },
    /// A datagram arrived. Datagrams are unreliable, and a full queue drops them.
    Datagram {
        /// The connection it came on.
        link: LinkId,
        /// The payload.
        bytes: Bytes,
    },
    /// A connection closed. This is its last event, and follows each `Connected` exactly once.
    Closed {
        /// The connection.
        link: LinkId,
        /// The cause.
        why: Failure,
    },
    /// A dial failed. This is reported once per failed dial.
    NotDialed {
        /// The address that was dialled.
        address: SocketAddr,
        /// The name in the peer's certificate, if it has exactly one. It is unverified if the
        /// certificate was rejected.
        node: Option<String>,
        /// The cause.
        why: Failure,
    },
}

/// The sending end of the event queue. Each reader task has a clone.
#[derive(Clone, Debug)]
pub(super) struct EventSender {
    queue: mpsc::Sender<Event>,
    bytes: Arc<Semaphore>,
}

/// The owner has dropped the event receiver.
#[derive(Debug)]
pub(super) struct EventQueueClosed;

impl EventSender {
    pub(super) fn new(queue: mpsc::Sender<Event>) -> Self {
        // The bound fits: a semaphore holds far more than 2^26.
        Self { queue, bytes: Arc::new(Semaphore::new(EVENT_BYTES_MAX as usize)) }
    }

    pub(super) async fn send(&self, event: Event) -> Result<(), EventQueueClosed> {
        self.queue.send(event).await.map_err(|_| EventQueueClosed)
    }

    /// Queues a frame, waiting for capacity.
    pub(super) async fn frame(&self, link: LinkId, bytes: Bytes) -> Result<(), EventQueueClosed> {
        let size = u32::try_from(bytes.len()).expect("a frame header has a 32-bit length");
        // A request above the semaphore's capacity would wait forever.
        let size = size.min(EVENT_BYTES_MAX);
        let permit =
            Arc::clone(&self.bytes).acquire_many_owned(size).await.map_err(|_| EventQueueClosed)?;
        self.send(Event::Frame { link, bytes, permit: Permit(permit) }).await
    }

    /// Queues a datagram without waiting. Returns `false` if it was dropped.
    pub(super) fn datagram(&self, link: LinkId, bytes: Bytes) -> bool {
        self.queue.try_send(Event::Datagram { link, bytes }).is_ok()
    }
}
