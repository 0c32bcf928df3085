//! Classifies connection failures into the kinds that matter to an operator.

use std::fmt;

use quinn::{ConnectionError, VarInt};

/// The TLS alerts about certificates, except for validity dates (RFC 8446, 6.2).
const CERTIFICATE_ALERTS: [u8; 7] = [42, 43, 44, 46, 48, 51, 116];
/// The TLS alert for a certificate that has expired or is not valid yet.
const DATES_ALERT: u8 = 45;
/// The TLS alerts for a version or ALPN mismatch.
const PROTOCOL_ALERTS: [u8; 2] = [70, 120];
/// Codes of QUIC's transport errors that carry a TLS alert in their low byte (RFC 9001, 4.8).
const CRYPTO_ERRORS: std::ops::RangeInclusive<u64> = 0x100..=0x1ff;
/// Code of QUIC's transport error `CONNECTION_REFUSED` (RFC 9000, 20.1).
const CONNECTION_REFUSED: u64 = 0x2;

/// Why a connection closed or could not be established.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// One side did not accept the other's certificate.
    Authority(String),
    /// One side's certificate has expired or is not valid yet.
    Dates(String),
    /// The certificate is valid but names no node.
    Nameless,
    /// The two sides speak different protocols.
    Protocol(String),
    /// The peer refuses connections from this node.
    Shunned,
    /// The connection timed out.
    Timeout,
    /// The peer closed the connection with this code and reason.
    Closed(u64, String),
    /// This side closed the connection.
    ByUs,
    /// The peer violated the framing or stream rules.
    Malformed(&'static str),
    /// The send queue or the connection limit was exceeded.
    Full,
    /// Any other error, with the underlying library's message.
    Other(String),
}

impl Failure {
    /// Returns whether the failure persists until an operator fixes one side.
    pub(crate) fn is_persistent(&self) -> bool {
        match self {
            Self::Authority(_)
            | Self::Dates(_)
            | Self::Nameless
            | Self::Protocol(_)
            | Self::Malformed(_) => true,
            Self::Shunned
            | Self::Timeout
            | Self::Closed(..)
            | Self::ByUs
            | Self::Full
            | Self::Other(_) => false,
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Authority(text) | Self::Dates(text) => write!(f, "certificate refused: {text}"),
            Self::Nameless => f.write_str("the certificate names no node"),
            Self::Protocol(text) => write!(f, "protocol mismatch: {text}"),
            Self::Shunned => f.write_str("the peer refuses connections from this node"),
            Self::Timeout => f.write_str("timed out"),
            Self::Closed(code, text) => write!(f, "closed by the peer ({code}): {text}"),
            Self::ByUs => f.write_str("closed by this node"),
            Self::Malformed(what) => write!(f, "malformed: {what}"),
            Self::Full => f.write_str("a queue is full"),
            Self::Other(text) => f.write_str(text),
        }
    }
}

impl From<ConnectionError> for Failure {
    fn from(error: ConnectionError) -> Self {
        let text = error.to_string();
        match error {
            ConnectionError::TransportError(error) => classify_code(error.code.into(), text),
            ConnectionError::ConnectionClosed(close) => match close.error_code.into() {
                CONNECTION_REFUSED => Self::Shunned,
                code => classify_code(code, text),
            },
            ConnectionError::ApplicationClosed(close) => {
                let reason = String::from_utf8_lossy(&close.reason).into_owned();
                Self::Closed(VarInt::into_inner(close.error_code), reason)
            }
            ConnectionError::TimedOut => Self::Timeout,
            ConnectionError::LocallyClosed => Self::ByUs,
            ConnectionError::VersionMismatch => Self::Protocol(text),
            ConnectionError::Reset | ConnectionError::CidsExhausted => Self::Other(text),
        }
    }
}

/// Classifies a QUIC transport error code.
fn classify_code(code: u64, text: String) -> Failure {
    let alert = u8::try_from(code & 0xff).ok().filter(|_| CRYPTO_ERRORS.contains(&code));
    match alert {
        Some(alert) if CERTIFICATE_ALERTS.contains(&alert) => Failure::Authority(text),
        Some(DATES_ALERT) => Failure::Dates(text),
        Some(alert) if PROTOCOL_ALERTS.contains(&alert) => Failure::Protocol(text),
        _ => Failure::Other(text),
    }
}
