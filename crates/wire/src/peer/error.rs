//! Errors in decoding and encoding peer frames.

use limiter::internals::MEMBERS_MAX;

use super::{
    LIMITS_MAX, PEER_FRAME_BYTES_MAX, PEER_HEADER_BYTES, PEER_NAME_BYTES_MAX, SNAPSHOT_ENTRIES_MAX,
};

/// Why a peer's frame cannot be decoded. The peer is at fault, and nothing of the frame was
/// applied. The receiver must close the connection, because the frame's content is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeerFrameError {
    /// The input is shorter than a header.
    #[error("the peer frame is shorter than its {PEER_HEADER_BYTES}-byte header")]
    Short,
    /// The type is unknown and not skippable.
    #[error("unknown peer frame type `{0:#04x}`; run the same version on all nodes")]
    Type(u8),
    /// The header has flags, but this version defines none.
    #[error("unknown peer frame flags `{0:#04x}`")]
    Flags(u8),
    /// The reserved field is not 0.
    #[error("the reserved field of a peer frame is `{0:#06x}`, not 0")]
    Reserved(u16),
    /// The length is below the header's size or differs from the input's size.
    #[error("the peer frame's length `{0}` does not match its size")]
    Length(u32),
    /// The length exceeds the maximum for the frame's type.
    #[error("a peer frame of type `{frame_type:#04x}` is too long: `{length}` bytes")]
    TooLarge {
        /// The frame's type.
        frame_type: u8,
        /// The length that the header claims.
        length: u32,
    },
    /// The payload of a frame of this type is too short, too long, or has an invalid value.
    #[error("the payload of a peer frame of type `{0:#04x}` is malformed")]
    Malformed(u8),
    /// A name, list or count in a frame of this type exceeds its bound.
    #[error("a name, list or count in a peer frame of type `{0:#04x}` is too long")]
    Bound(u8),
}

impl PeerFrameError {
    /// Returns the label for logs and metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Short => "short",
            Self::Type(_) => "type",
            Self::Flags(_) => "flags",
            Self::Reserved(_) => "reserved",
            Self::Length(_) => "length",
            Self::TooLarge { .. } => "too_large",
            Self::Malformed(_) => "malformed",
            Self::Bound(_) => "bound",
        }
    }
}

/// Why a frame was not written. The buffer is unchanged. The caller is at fault, because a node
/// validates its configuration before it connects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeerWriteError {
    /// A name is longer than [`PEER_NAME_BYTES_MAX`], or the name of a node is empty.
    #[error("a name is empty or longer than {PEER_NAME_BYTES_MAX} bytes")]
    Name,
    /// A list has more entries, or a body more bytes, than a frame can carry.
    #[error(
        "a frame carries at most {MEMBERS_MAX} members, {LIMITS_MAX} limits, {SNAPSHOT_ENTRIES_MAX} \
         bucket states, and {PEER_FRAME_BYTES_MAX} bytes"
    )]
    TooMany,
    /// A number is out of range: an incarnation of 0, a range that ends before it starts, or more
    /// members than [`MEMBERS_MAX`].
    #[error("a number is out of range for its field")]
    Number,
}

/// Why a payload is invalid. `decode_peer` adds the frame's type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PayloadError {
    /// See [`PeerFrameError::Malformed`].
    Malformed,
    /// See [`PeerFrameError::Bound`].
    Bound,
}

impl From<PeerWriteError> for PayloadError {
    fn from(error: PeerWriteError) -> Self {
        match error {
            PeerWriteError::Name | PeerWriteError::TooMany => Self::Bound,
            PeerWriteError::Number => Self::Malformed,
        }
    }
}
