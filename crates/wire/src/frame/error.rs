//! Errors of whole frames, of single checks and of the request writer.

use std::fmt;

use limiter::internals::unknown_variant;

use super::header::{FrameKind, header_bytes};
use super::{CHECKS_MAX, ERROR_BYTES, FRAME_BYTES_MAX, HEADER_BYTES, VERSION};

/// Why a frame cannot be decoded. The sender is at fault, and nothing was spent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The input is shorter than a header.
    #[error("the frame is shorter than its {HEADER_BYTES}-byte header")]
    Short,
    /// The input does not start with the magic bytes.
    #[error("not a frame: it does not begin with `RL`")]
    Magic,
    /// The reader does not accept this kind of frame.
    #[error("unexpected frame kind `{0}`")]
    Kind(u8),
    /// The reader does not support this version.
    #[error("unsupported frame version `{0}`; use version {VERSION}")]
    Version(u8),
    /// The header has unknown flags.
    #[error("unknown frame flags `{0:#06x}`")]
    Flags(u16),
    /// The length is below [`HEADER_BYTES`] or differs from the size of the message.
    #[error("the frame's length `{0}` does not match the message's size")]
    Length(u32),
    /// The length exceeds [`FRAME_BYTES_MAX`].
    #[error("the frame's length `{0}` is above {FRAME_BYTES_MAX}")]
    TooLarge(u32),
    /// The record count is 0 or exceeds [`CHECKS_MAX`].
    #[error("the frame has `{0}` records; send 1 to {CHECKS_MAX}")]
    Count(u16),
    /// The record at this index has inconsistent lengths or counts.
    #[error("record `{0}` has inconsistent lengths or counts")]
    Record(u16),
}

impl FrameError {
    /// Returns the code for the error frame.
    ///
    /// `None` means that a datagram gets no answer, because its sender may not be a client at all.
    /// On a stream, the node sends [`ErrorCode::Malformed`] and closes the connection.
    pub fn code(self) -> Option<ErrorCode> {
        match self {
            Self::Short | Self::Magic | Self::Kind(_) => None,
            Self::Version(_) => Some(ErrorCode::Version),
            Self::Flags(_) => Some(ErrorCode::UnknownFlags),
            Self::TooLarge(_) => Some(ErrorCode::TooLarge),
            Self::Count(1..) => Some(ErrorCode::TooManyChecks),
            Self::Length(_) | Self::Count(0) | Self::Record(_) => Some(ErrorCode::Malformed),
        }
    }

    /// Whether the reader must close a stream, because it cannot find or trust the next frame.
    pub fn closes_stream(self) -> bool {
        match self {
            Self::Short
            | Self::Magic
            | Self::Kind(_)
            | Self::Version(_)
            | Self::Length(_)
            | Self::TooLarge(_) => true,
            Self::Flags(_) | Self::Count(_) | Self::Record(_) => false,
        }
    }

    /// Returns the label for logs and metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Short => "short",
            Self::Magic => "magic",
            Self::Kind(_) => "kind",
            Self::Version(_) => "version",
            Self::Flags(_) => "flags",
            Self::Length(_) => "length",
            Self::TooLarge(_) => "too_large",
            Self::Count(_) => "count",
            Self::Record(_) => "record",
        }
    }
}

/// The code of an error frame. The node rejected the whole frame and decided none of its checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorCode {
    /// The frame's lengths and counts do not add up. Code 1.
    Malformed,
    /// The node does not support the frame's version. Code 2.
    Version,
    /// The node does not know the frame's flags. Code 3.
    UnknownFlags,
    /// The frame is longer than [`FRAME_BYTES_MAX`]. Code 4.
    TooLarge,
    /// The frame has more than [`CHECKS_MAX`] checks. Code 5.
    TooManyChecks,
    /// The reply could be longer than the request, which UDP beyond loopback forbids. The client
    /// must pad the request. Code 6.
    ReplyTooLong,
    /// The node is overloaded. Code 7.
    Busy,
    /// A code newer than this program.
    Unknown(u16),
}

impl ErrorCode {
    /// The node requires a credential, and the client has shown none. Code 8.
    ///
    /// This and the next two are not variants, because programs match on this enum exhaustively.
    pub const NO_CREDENTIAL: Self = Self::Unknown(8);
    /// The node does not accept the client's token, or the name in its certificate. Code 9.
    pub const WRONG_CREDENTIAL: Self = Self::Unknown(9);
    /// The caller lacks the right `check`. Code 10.
    pub const NO_RIGHT: Self = Self::Unknown(10);

    /// Converts from the wire value.
    pub fn from_u16(code: u16) -> Self {
        match code {
            1 => Self::Malformed,
            2 => Self::Version,
            3 => Self::UnknownFlags,
            4 => Self::TooLarge,
            5 => Self::TooManyChecks,
            6 => Self::ReplyTooLong,
            7 => Self::Busy,
            other => Self::Unknown(other),
        }
    }

    /// Converts to the wire value.
    pub fn to_u16(self) -> u16 {
        match self {
            Self::Malformed => 1,
            Self::Version => 2,
            Self::UnknownFlags => 3,
            Self::TooLarge => 4,
            Self::TooManyChecks => 5,
            Self::ReplyTooLong => 6,
            Self::Busy => 7,
            Self::Unknown(other) => other,
        }
    }
}

impl fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Malformed => write!(f, "the node found the frame malformed"),
            Self::Version => write!(f, "the node does not support frame version {VERSION}"),
            Self::UnknownFlags => write!(f, "the node does not know the frame's flags"),
            Self::TooLarge => write!(f, "the frame is longer than {FRAME_BYTES_MAX} bytes"),
            Self::TooManyChecks => write!(f, "the frame has more than {CHECKS_MAX} checks"),
            Self::ReplyTooLong => {
                write!(f, "the reply would be longer than the request; pad the request")
            }
            Self::Busy => write!(f, "the node is busy; retry later"),
            Self::NO_CREDENTIAL => write!(f, "the node requires a token or a client certificate"),
            Self::WRONG_CREDENTIAL => {
                write!(f, "the node has no caller with this token or certificate")
            }
            Self::NO_RIGHT => write!(f, "the caller lacks the right `check`"),
            Self::Unknown(code) => write!(f, "the node answered with the unknown error `{code}`"),
        }
    }
}

impl std::error::Error for ErrorCode {}

/// Why the node did not decide a check. The check spent nothing, and the other checks of its frame
/// are not affected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Status {
    /// The node has no such operation. Status 1.
    UnsupportedOp,
    /// The node does not know the check's flags. Status 2.
    UnknownFlags,
    /// [`limiter::RequestError::KeyEmpty`]. Status 3.
    KeyEmpty,
    /// [`limiter::RequestError::KeyTooLong`]. Status 4.
    KeyTooLong,
    /// [`limiter::RequestError::EndpointTooLong`]. Status 5.
    EndpointTooLong,
    /// [`limiter::RequestError::Attribute`]. Status 6.
    BadAttribute,
    /// [`limiter::RequestError::Cost`]. Status 7.
    BadCost,
    /// The node has not loaded the cluster's usage yet. Treat it as unreachable. Status 8.
    Starting,
    /// The listener that received the check does not allow the operation. Status 9.
    Forbidden,
    /// A status without a variant of its own, such as one newer than this program; never 0.
    Unknown(u8),
}

impl Status {
    /// The fields of a reserve, commit, release or renew are missing or invalid. Status 10.
    ///
    /// It is not a variant, because programs match on this enum exhaustively.
    pub const BAD_RESERVATION: Self = Self::Unknown(10);
    /// The fields of a gateway or a middleware are invalid, or their frame has too many records.
    /// Status 11.
    pub const BAD_GATEWAY_CALL: Self = Self::Unknown(11);
    /// A middleware has chosen its headers by another list than the node's. Status 12.
    pub const OTHER_HEADERS: Self = Self::Unknown(12);

    /// Converts from the wire value. Returns `None` for 0, which means that a decision follows.
    pub fn from_u8(status: u8) -> Option<Self> {
        Some(match status {
            0 => return None,
            1 => Self::UnsupportedOp,
            2 => Self::UnknownFlags,
            3 => Self::KeyEmpty,
            4 => Self::KeyTooLong,
            5 => Self::EndpointTooLong,
            6 => Self::BadAttribute,
            7 => Self::BadCost,
            8 => Self::Starting,
            9 => Self::Forbidden,
            other => Self::Unknown(other),
        })
    }

    /// Converts to the wire value.
    pub fn to_u8(self) -> u8 {
        match self {
            Self::UnsupportedOp => 1,
            Self::UnknownFlags => 2,
            Self::KeyEmpty => 3,
            Self::KeyTooLong => 4,
            Self::EndpointTooLong => 5,
            Self::BadAttribute => 6,
            Self::BadCost => 7,
            Self::Starting => 8,
            Self::Forbidden => 9,
            Self::Unknown(other) => other,
        }
    }

    /// Returns the label for logs and metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::UnsupportedOp => "unsupported_op",
            Self::UnknownFlags => "unknown_flags",
            Self::KeyEmpty => "key_empty",
            Self::KeyTooLong => "key_too_long",
            Self::EndpointTooLong => "endpoint_too_long",
            Self::BadAttribute => "bad_attribute",
            Self::BadCost => "bad_cost",
            Self::Starting => "starting",
            Self::Forbidden => "forbidden",
            Self::Unknown(_) => "unknown",
        }
    }
}

impl From<limiter::RequestError> for Status {
    #[deny(clippy::wildcard_enum_match_arm)]
    fn from(error: limiter::RequestError) -> Self {
        use limiter::RequestError;
        match error {
            RequestError::KeyEmpty => Self::KeyEmpty,
            RequestError::KeyTooLong => Self::KeyTooLong,
            RequestError::EndpointTooLong => Self::EndpointTooLong,
            RequestError::Attribute => Self::BadAttribute,
            // Frames cannot carry a per-request limit, so `Terms` needs no status of its own.
            RequestError::Cost | RequestError::Terms => Self::BadCost,
            _ => unknown_variant(),
        }
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        use limiter::RequestError;
        match *self {
            Self::UnsupportedOp => write!(f, "the node has no such operation"),
            Self::UnknownFlags => write!(f, "the node does not know the check's flags"),
            Self::KeyEmpty => RequestError::KeyEmpty.fmt(f),
            Self::KeyTooLong => RequestError::KeyTooLong.fmt(f),
            Self::EndpointTooLong => RequestError::EndpointTooLong.fmt(f),
            Self::BadAttribute => RequestError::Attribute.fmt(f),
            Self::BadCost => RequestError::Cost.fmt(f),
            Self::Starting => write!(f, "the node is starting; retry, or use another node"),
            Self::Forbidden => {
                write!(f, "the operation is not allowed on this listener, or for this caller")
            }
            Self::BAD_RESERVATION => write!(f, "the reservation's fields are missing or invalid"),
            Self::BAD_GATEWAY_CALL => {
                write!(f, "the gateway's record is incomplete, or needs a frame of its own")
            }
            Self::Unknown(status) => {
                write!(f, "the node answered with the unknown status `{status}`")
            }
        }
    }
}

impl std::error::Error for Status {}

/// Why a request was not written. The frame is unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WriteError {
    /// The frame has [`CHECKS_MAX`] checks or too little space. The request fits in a new frame.
    #[error("the frame is full; send it and begin another")]
    Full,
    /// The request or one of its fields is too long for any frame.
    #[error("a key, endpoint, attribute or unit is too long for a frame")]
    TooLong,
    /// The operation is an operator command, which frames do not carry.
    #[error("frames do not carry this operation; use the admin interface")]
    Op,
}

/// Appends an error frame of [`ERROR_BYTES`] to `out`. `id` is the [`frame_id`](super::frame_id) of
/// the rejected input.
pub fn write_error(out: &mut Vec<u8>, id: u64, code: ErrorCode) {
    let [low, high] = code.to_u16().to_le_bytes();
    out.extend_from_slice(&header_bytes(FrameKind::Error, ERROR_BYTES, id));
    out.extend_from_slice(&[low, high, VERSION, VERSION]);
}
