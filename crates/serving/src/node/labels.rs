//! The kinds of listeners, check outcomes and faults.
//!
//! Metrics use these enums as label values, which bounds their cardinality.

use std::net::SocketAddr;

use limiter::internals::unknown_variant;
use limiter::{Decision, Op, Request};
use serde::{Deserialize, Serialize};

/// The protocol that a listener serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ListenerKind {
    /// One frame per datagram.
    Udp,
    /// Frames one after the other on a unix stream socket.
    Stream,
    /// One frame per message on a unix seqpacket socket.
    Seqpacket,
    /// HTTP/1.1 on TCP and on a unix socket.
    Http,
    /// The Redis protocol on TCP and on a unix socket.
    Redis,
    /// Envoy's rate limit service on TCP and on a unix socket.
    Envoy,
    /// Frames one after the other on TCP, after a hello.
    Tcp,
    /// HAProxy's SPOE on TCP and on a unix socket.
    Spoe,
    /// HTTP/1.1 on TCP, with only the metrics and the probes.
    Metrics,
}

impl ListenerKind {
    /// All kinds, in the order of their discriminants.
    pub const ALL: [Self; 9] = [
        Self::Udp,
        Self::Stream,
        Self::Seqpacket,
        Self::Http,
        Self::Redis,
        Self::Envoy,
        Self::Tcp,
        Self::Spoe,
        Self::Metrics,
    ];

    /// The name used in logs, metrics and status.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Udp => "udp",
            Self::Stream => "stream",
            Self::Seqpacket => "seqpacket",
            Self::Http => "http",
            Self::Redis => "redis",
            Self::Envoy => "envoy",
            Self::Tcp => "tcp",
            Self::Spoe => "spoe",
            Self::Metrics => "metrics",
        }
    }

    /// What it listens for, in words that need no manual.
    pub fn describe(self) -> &'static str {
        match self {
            Self::Udp => "client libraries over UDP",
            Self::Stream => "client libraries on a unix stream socket",
            Self::Seqpacket => "client libraries on a unix seqpacket socket",
            Self::Http => "HTTP",
            Self::Redis => "Redis clients",
            Self::Envoy => "Envoy",
            Self::Tcp => "client libraries over TCP",
            Self::Spoe => "HAProxy",
            Self::Metrics => "scrapes and probes",
        }
    }
}

/// The address that a listener is bound to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenerAddress {
    /// The kind of listener.
    pub listener: ListenerKind,
    /// Address or path.
    pub address: String,
    /// Whether it serves TLS.
    pub has_tls: bool,
}

impl ListenerAddress {
    /// The address as a shell command on this host passes it to `--addr`.
    pub fn to_argument(&self) -> String {
        match self.address.parse::<SocketAddr>() {
            Ok(port) if port.ip().is_unspecified() => format!("localhost:{}", port.port()),
            _ if self.address.chars().all(|c| c.is_alphanumeric() || "/.:_-".contains(c)) => {
                self.address.clone()
            }
            _ => format!("'{}'", self.address.replace('\'', r"'\''")),
        }
    }
}

/// How a check ended. Every check that a listener submits has exactly one outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckOutcome {
    /// An allowed check.
    Allowed,
    /// A denied check.
    Denied,
    /// A peek, whether allowed or denied.
    Peek,
    /// A debit.
    Debit,
    /// A refund.
    Refund,
    /// A check that could not be decided, such as one with an empty key.
    Error,
}

impl CheckOutcome {
    /// All outcomes, in the order of their discriminants.
    pub const ALL: [Self; 6] =
        [Self::Allowed, Self::Denied, Self::Peek, Self::Debit, Self::Refund, Self::Error];

    /// The outcome of a decided request.
    #[inline]
    #[deny(clippy::wildcard_enum_match_arm)]
    pub fn new(request: &Request<'_>, decision: &Decision<'_>) -> Self {
        match request.op {
            // Most checks name no cost, which spares them the comparison of units.
            Op::Check if request.costs.is_empty() || !request.is_peek() => {
                Self::from_check(decision)
            }
            Op::Check | Op::Peek => Self::Peek,
            Op::Debit => Self::Debit,
            // No listener submits a reset. Like a refund, it would return units.
            Op::Refund | Op::Reset => Self::Refund,
            _ => unknown_variant(),
        }
    }

    /// The outcome of a check that has a cost.
    pub fn from_check(decision: &Decision<'_>) -> Self {
        if decision.verdict.allowed { Self::Allowed } else { Self::Denied }
    }

    /// The name used in metrics and status.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Allowed => "allowed",
            Self::Denied => "denied",
            Self::Peek => "peek",
            Self::Debit => "debit",
            Self::Refund => "refund",
            Self::Error => "error",
        }
    }
}

/// An error at a listener. No fault itself spends units.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListenerFault {
    /// Bytes that are not a valid frame or request.
    Malformed,
    /// A frame of another version.
    Version,
    /// A frame with flags that this version does not know.
    UnknownFlags,
    /// A frame or body longer than allowed.
    TooLarge,
    /// More checks in one frame or body than allowed.
    TooManyChecks,
    /// A datagram on a non-loopback socket that is shorter than its longest possible reply.
    TooShortForReply,
    /// A request for which the client lacks the right, or a failed authentication.
    Forbidden,
    /// An invalid check in a well-formed request.
    BadCheck,
    /// A check that arrived before the node had the cluster's usage.
    Starting,
    /// A deferred check whose client disconnected before the decision.
    Gone,
    /// A check above the node's share that was denied at once, because the socket already had the
    /// maximum number of deferred frames. For SPOE, also a queued request that passed before its turn.
    DeferralLimit,
    /// A receive failed. The listener continues.
    Receive,
    /// A send failed or the send buffer was full. The reply is lost.
    Send,
    /// An accept failed, usually because the process ran out of file descriptors.
    Accept,
    /// The listener closed a connection because it had reached its connection limit.
    ConnectionLimit,
    /// The listener closed a connection that was idle or too slow to complete a request.
    Timeout,
    /// A TLS handshake failed, took too long, or had to make room for a newer one.
    Handshake,
    /// The listener closed a connection because strangers had used up their budget.
    StrangerLimit,
    /// The kernel dropped a datagram, usually because the receive buffer was full.
    Dropped,
}

impl ListenerFault {
    /// All faults, in the order of their discriminants.
    pub const ALL: [Self; 19] = [
        Self::Malformed,
        Self::Version,
        Self::UnknownFlags,
        Self::TooLarge,
        Self::TooManyChecks,
        Self::TooShortForReply,
        Self::Forbidden,
        Self::BadCheck,
        Self::Starting,
        Self::Gone,
        Self::DeferralLimit,
        Self::Receive,
        Self::Send,
        Self::Accept,
        Self::ConnectionLimit,
        Self::Timeout,
        Self::Handshake,
        Self::StrangerLimit,
        Self::Dropped,
    ];

    /// The name used in metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Malformed => "malformed",
            Self::Version => "version",
            Self::UnknownFlags => "unknown_flags",
            Self::TooLarge => "too_large",
            Self::TooManyChecks => "too_many_checks",
            Self::TooShortForReply => "too_short_for_reply",
            Self::Forbidden => "forbidden",
            Self::BadCheck => "bad_check",
            Self::Starting => "starting",
            Self::Gone => "gone",
            Self::DeferralLimit => "hold_limit",
            Self::Receive => "receive",
            Self::Send => "send",
            Self::Accept => "accept",
            Self::ConnectionLimit => "connection_limit",
            Self::Timeout => "timeout",
            Self::Handshake => "handshake",
            Self::StrangerLimit => "stranger_limit",
            Self::Dropped => "dropped",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_lists_are_in_discriminant_order() {
        assert!(ListenerKind::ALL.iter().enumerate().all(|(i, listener)| *listener as usize == i));
        assert!(CheckOutcome::ALL.iter().enumerate().all(|(i, outcome)| *outcome as usize == i));
        assert!(ListenerFault::ALL.iter().enumerate().all(|(i, fault)| *fault as usize == i));
    }
}
