//! Counts the transport's refusals, drops and failures since startup.

use std::sync::atomic::{AtomicU64, Ordering};

use super::failure::Failure;

/// The transport's monotonic counters.
#[derive(Debug, Default)]
pub struct Counts {
    pub(super) not_quic: AtomicU64,
    pub(super) over_handshakes: AtomicU64,
    pub(super) retried: AtomicU64,
    authority: AtomicU64,
    protocol: AtomicU64,
    unfinished: AtomicU64,
    pub(super) malformed: AtomicU64,
    pub(super) full: AtomicU64,
    pub(super) datagrams_dropped: AtomicU64,
}

/// The values of the counters at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Snapshot {
    /// UDP datagrams on the peer port that cannot be QUIC version 1. Datagrams that look like QUIC
    /// but match no connection are dropped uncounted.
    pub not_quic: u64,
    /// Incoming connections refused at the limit of connections or of unfinished handshakes.
    pub over_handshakes: u64,
    /// Incoming connections that were asked to prove their address, because many handshakes were
    /// unfinished.
    pub retried: u64,
    /// Connections that failed because one side did not accept the other's certificate, or because
    /// it names no node.
    pub authority: u64,
    /// Connections that failed because the other side speaks another protocol.
    pub protocol: u64,
    /// Incoming connections whose setup failed for any other reason.
    pub unfinished: u64,
    /// Connections closed because a frame or stream violated the protocol.
    pub malformed: u64,
    /// Connections closed because their send queue was full.
    pub full: u64,
    /// Datagrams dropped because the event queue was full.
    pub datagrams_dropped: u64,
}

impl Counts {
    /// Reads the counters.
    #[must_use]
    pub fn snapshot(&self) -> Snapshot {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        Snapshot {
            not_quic: read(&self.not_quic),
            over_handshakes: read(&self.over_handshakes),
            retried: read(&self.retried),
            authority: read(&self.authority),
            protocol: read(&self.protocol),
            unfinished: read(&self.unfinished),
            malformed: read(&self.malformed),
            full: read(&self.full),
            datagrams_dropped: read(&self.datagrams_dropped),
        }
    }

    pub(super) fn add_one(counter: &AtomicU64) {
        counter.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts an incoming connection that failed during setup.
    pub(super) fn count_incoming(&self, why: &Failure) {
        match why {
            Failure::Authority(_) | Failure::Dates(_) | Failure::Nameless => {
                Self::add_one(&self.authority);
            }
            Failure::Protocol(_) => Self::add_one(&self.protocol),
            Failure::Malformed(_) => Self::add_one(&self.malformed),
            _ => Self::add_one(&self.unfinished),
        }
    }

    /// Counts a refused dial. An absent peer is not a refusal.
    pub(super) fn count_dial(&self, why: &Failure) {
        match why {
            Failure::Authority(_) | Failure::Dates(_) | Failure::Nameless => {
                Self::add_one(&self.authority);
            }
            Failure::Protocol(_) => Self::add_one(&self.protocol),
            _ => {}
        }
    }

    /// Counts the failure of an established connection.
    pub(super) fn count_closed(&self, why: &Failure) {
        match why {
            Failure::Malformed(_) => Self::add_one(&self.malformed),
            Failure::Full => Self::add_one(&self.full),
            // In TLS 1.3 the client learns of its rejected certificate only after the handshake.
            Failure::Authority(_) | Failure::Dates(_) => Self::add_one(&self.authority),
            _ => {}
        }
    }
}
