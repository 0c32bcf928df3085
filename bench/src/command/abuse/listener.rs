//! The listeners that `rlbench abuse` can test.

use std::fmt;

use clap::ValueEnum;
use serde::Serialize;

/// A listener of the node. It determines the protocol of the garbage and of the measured client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum AbusedListener {
    /// Frames over UDP, which has no connections and gets only garbage
    Udp,
    /// Frames over a unix stream socket
    Stream,
    /// Frames over a unix seqpacket socket
    Seqpacket,
    /// HTTP over TCP
    Http,
    /// The Redis protocol over TCP
    Redis,
    /// Envoy's rate limit service over TCP
    Envoy,
}

impl AbusedListener {
    /// Every listener.
    pub(super) const ALL: [Self; 6] =
        [Self::Udp, Self::Stream, Self::Seqpacket, Self::Http, Self::Redis, Self::Envoy];

    /// The listener's name, which is also its label in the node's metrics.
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Udp => "udp",
            Self::Stream => "stream",
            Self::Seqpacket => "seqpacket",
            Self::Http => "http",
            Self::Redis => "redis",
            Self::Envoy => "envoy",
        }
    }

    /// Whether the listener accepts connections.
    pub(super) fn has_connections(self) -> bool {
        self != Self::Udp
    }
}

impl fmt::Display for AbusedListener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
