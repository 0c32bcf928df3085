//! Control messages of the handshake. `codec.rs` encodes them.

use super::error::PeerWriteError;
use super::frame::FrameType;
use super::{PEER_VERSION_MAX, PEER_VERSION_MIN, REFUSED_TEXT_BYTES_MAX, codec};

/// A node's identity, members and limits: the dialler's first message.
///
/// Versions only append fields, so every version can read the hello of every other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hello {
    /// The lowest protocol version that the node supports.
    pub protocol_min: u16,
    /// The highest protocol version that the node supports, at least `protocol_min`.
    pub protocol_max: u16,
    /// The capability bits that `crates/wire/peer-protocol.md` lists. Readers ignore unknown
    /// bits.
    pub capabilities: u64,
    /// The cluster's name, at most [`PEER_NAME_BYTES_MAX`](super::PEER_NAME_BYTES_MAX) bytes.
    pub cluster: String,
    /// The region's name, with the same bound. Empty if the node has no region.
    pub region: String,
    /// The node's name, 1 to [`PEER_NAME_BYTES_MAX`](super::PEER_NAME_BYTES_MAX) bytes.
    pub node: String,
    /// The incarnation: a non-zero random number that the process draws at startup.
    pub incarnation: u64,
    /// Whether the node has the cluster's usage. If not, it requests a snapshot.
    pub synced: bool,
    /// The members that the node counts and knows by name, at most
    /// [`limiter::internals::MEMBERS_MAX`]. The writer sorts them bytewise and removes
    /// duplicates.
    pub members: Vec<String>,
    /// The version of `members`, which the node increases with each change.
    pub members_version: u64,
    /// The node's limits by rule number, at most [`LIMITS_MAX`](super::LIMITS_MAX).
    pub limits: Vec<LimitParameters>,
    /// A digest keyed with the cluster's secret. It proves that both nodes have the same secret.
    pub digest: [u8; 16],
    /// The node's wall clock in milliseconds of Unix time. Peers use it only to report skew.
    pub unix_ms: u64,
    /// The number of members that the node expects or counts, including itself. At most
    /// [`limiter::internals::MEMBERS_MAX`].
    pub size: u32,
    /// Where the node's usage comes from. Only a release that is refused sends `None`.
    pub origin: Option<HelloOrigin>,
}

/// What a peer needs to know about stored usage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HelloOrigin {
    /// Nodes send 0, and ignore it.
    pub folder: u64,
    /// The time since the node's cluster formed, or 0 if the node is not synced.
    pub cluster_age_ms: u64,
    /// Whether the node begins the link with a transfer of stored usage, which may be empty.
    pub has_stored: bool,
}

impl Hello {
    /// Returns the highest protocol version that both sides support, if any. Without one, the
    /// receiver refuses the hello with [`RefusalReason::Protocol`].
    pub fn common_protocol(&self) -> Option<u16> {
        let highest = self.protocol_max.min(PEER_VERSION_MAX);
        (highest >= self.protocol_min.max(PEER_VERSION_MIN)).then_some(highest)
    }
}

/// The identity and parameters of one of the sender's limits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LimitParameters {
    /// The limit's identity, the same on every node that has it.
    pub id: u64,
    /// The capacity in units. This and the next two fields are 0 for a limit that counts nothing.
    pub burst: u64,
    /// Ticks per nanosecond.
    pub per_ns: u64,
    /// Ticks per unit.
    pub per_unit: u64,
}

/// How far a node has received a peer's batches and resync frames.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cursor {
    /// The peer's incarnation that `next` refers to. 0 means that nothing was ever received.
    pub incarnation: u64,
    /// The next expected sequence number. The node has received all earlier frames.
    pub next: u64,
}

/// The acceptor's answer to a hello.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HelloAnswer {
    /// The acceptor's own hello.
    pub hello: Hello,
    /// How far the acceptor has received the dialler's frames.
    pub cursor: Cursor,
}

/// The dialler's last message of the handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Done {
    /// How far the dialler has received the acceptor's frames.
    pub cursor: Cursor,
}

/// Why a node refuses a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RefusalReason {
    /// The peer belongs to another cluster. Code 1.
    Cluster,
    /// The peer has a different secret. Code 2.
    Secret,
    /// The nodes have no protocol version in common, or one runs a release before 0.9.0. Code 3.
    Protocol,
    /// The peer's name does not match its certificate. Code 4.
    Identity,
    /// The node dialled itself. Code 5.
    Itself,
    /// Another process with the same name is linked. Code 6.
    DuplicateName,
    /// The nodes are already linked, or are linking over another connection. Code 7.
    Busy,
    /// The cluster has the maximum number of members. Code 8.
    TooManyMembers,
    /// The peer sent an invalid or unexpected frame. Code 9.
    Malformed,
    /// This node is leaving. Code 10.
    Leaving,
    /// A code that this version does not know. Code 11 is retired.
    Unknown(u8),
}

impl RefusalReason {
    /// Every refusal that this version knows.
    pub const ALL: [Self; 10] = [
        Self::Cluster,
        Self::Secret,
        Self::Protocol,
        Self::Identity,
        Self::Itself,
        Self::DuplicateName,
        Self::Busy,
        Self::TooManyMembers,
        Self::Malformed,
        Self::Leaving,
    ];

    /// Converts from the wire value.
    pub fn from_u8(number: u8) -> Self {
        let known = Self::ALL.into_iter().find(|refusal| refusal.to_u8() == number);
        known.unwrap_or(Self::Unknown(number))
    }

    /// Converts to the wire value.
    pub fn to_u8(self) -> u8 {
        match self {
            Self::Cluster => 1,
            Self::Secret => 2,
            Self::Protocol => 3,
            Self::Identity => 4,
            Self::Itself => 5,
            Self::DuplicateName => 6,
            Self::Busy => 7,
            Self::TooManyMembers => 8,
            Self::Malformed => 9,
            Self::Leaving => 10,
            Self::Unknown(number) => number,
        }
    }

    /// Returns the label for logs and metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Cluster => "cluster",
            Self::Secret => "secret",
            Self::Protocol => "protocol",
            Self::Identity => "identity",
            Self::Itself => "itself",
            Self::DuplicateName => "duplicate_name",
            Self::Busy => "busy",
            Self::TooManyMembers => "too_many_members",
            Self::Malformed => "malformed",
            Self::Leaving => "leaving",
            Self::Unknown(_) => "unknown",
        }
    }
}

/// The last frame of a refused connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RefusedFrame {
    /// The reason.
    pub refusal: RefusalReason,
    /// An explanation for operators that names the differing values. At most
    /// [`REFUSED_TEXT_BYTES_MAX`] bytes.
    pub text: String,
    /// The sender's name. Releases up to 0.5.0 send none.
    pub node: Option<String>,
}

/// Appends a hello to `out`.
///
/// # Errors
/// Fails if a name, list or number is out of range; see [`PeerWriteError`].
pub fn write_hello(out: &mut Vec<u8>, hello: &Hello) -> Result<(), PeerWriteError> {
    codec::append(out, FrameType::Hello, codec::HelloBytes::of(hello)?)
}

/// Appends an answer to `out`.
///
/// # Errors
/// As [`write_hello`].
pub fn write_answer(out: &mut Vec<u8>, answer: &HelloAnswer) -> Result<(), PeerWriteError> {
    codec::append(out, FrameType::Answer, codec::AnswerBytes::of(answer)?)
}

/// Appends a done frame to `out`.
pub fn write_done(out: &mut Vec<u8>, done: Done) {
    let written = codec::append(out, FrameType::Done, codec::CursorBytes::of(done.cursor));
    debug_assert!(written.is_ok(), "a cursor is always written");
}

/// Appends the refusal of `node` to `out`, truncating `text` to [`REFUSED_TEXT_BYTES_MAX`] bytes.
pub fn write_refused(out: &mut Vec<u8>, refusal: RefusalReason, text: &str, node: Option<&str>) {
    let text = &text[..text.floor_char_boundary(REFUSED_TEXT_BYTES_MAX)];
    let written =
        codec::append(out, FrameType::Refused, codec::RefusedBytes::of(refusal, text, node));
    debug_assert!(written.is_ok(), "a bounded text is always written");
}
