//! The header and the types of peer frames.

use limiter::internals::{BucketLifetime, OperatorCommand};

use super::batch::BatchFrame;
use super::control::{Done, Hello, HelloAnswer, RefusedFrame};
use super::error::{PayloadError, PeerFrameError};
use super::limits::{self, LimitsFrame, TermsFrame};
use super::load::{self, LoadReport};
use super::merge::MergeFrame;
use super::query::{self, QueryFrame};
use super::receipts::{RECEIPTS_BYTES_MAX, ReceiptsFrame};
use super::reservations::{self, ReservationsFrame};
use super::resync::{self, ResyncFrame};
use super::timed::TimedSnapshot;
use super::{
    BATCH_BYTES_MAX, PEER_FRAME_BYTES_MAX, PEER_HEADER_BYTES, SMALL_FRAME_BYTES_MAX, codec,
    commands, lifetimes, signal,
};
use crate::cursor::ByteReader;

/// A node refuses the connection on an unknown type from this value up, and skips one below it.
const MUST_UNDERSTAND: u8 = 0x80;

/// The first byte of a header. `02`, `06`, `09`, `85`, `88` and `89` are retired, and no new frame may take one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum FrameType {
    Ping = 0x01,
    TimedSnapshot = 0x03,
    Clock = 0x04,
    Limits = 0x05,
    Commands = 0x07,
    Parameters = 0x08,
    Reservations = 0x0a,
    Query = 0x0b,
    Exact = 0x0c,
    Behind = 0x0d,
    Load = 0x0e,
    Stamp = 0x0f,
    Lifetimes = 0x10,
    Hello = 0x80,
    Answer = 0x81,
    Done = 0x82,
    Refused = 0x83,
    Batch = 0x84,
    Resync = 0x86,
    ResyncAck = 0x87,
    Leave = 0x8a,
    Forget = 0x8b,
    Merge = 0x8c,
    Receipts = 0x8d,
}

impl FrameType {
    const ALL: [Self; 24] = [
        Self::Ping,
        Self::TimedSnapshot,
        Self::Clock,
        Self::Limits,
        Self::Commands,
        Self::Parameters,
        Self::Reservations,
        Self::Query,
        Self::Exact,
        Self::Behind,
        Self::Load,
        Self::Stamp,
        Self::Lifetimes,
        Self::Hello,
        Self::Answer,
        Self::Done,
        Self::Refused,
        Self::Batch,
        Self::Resync,
        Self::ResyncAck,
        Self::Leave,
        Self::Forget,
        Self::Merge,
        Self::Receipts,
    ];

    fn from_u8(number: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|known| *known as u8 == number)
    }

    /// Returns the maximum size of a frame, including its header.
    fn bytes_max(self) -> usize {
        match self {
            Self::Hello | Self::Answer | Self::Merge | Self::Exact => PEER_FRAME_BYTES_MAX,
            Self::Batch
            | Self::TimedSnapshot
            | Self::Limits
            | Self::Commands
            | Self::Reservations
            | Self::Query
            | Self::Lifetimes
            | Self::Parameters => BATCH_BYTES_MAX,
            Self::Receipts => RECEIPTS_BYTES_MAX,
            Self::Ping
            | Self::Clock
            | Self::Behind
            | Self::Load
            | Self::Stamp
            | Self::Done
            | Self::Refused
            | Self::Resync
            | Self::ResyncAck
            | Self::Leave
            | Self::Forget => SMALL_FRAME_BYTES_MAX,
        }
    }
}

/// A decoded frame of a known type. Frames with many buckets borrow from their input.
#[derive(Clone, Debug)]
pub enum PeerFrame<'b> {
    /// Starts a handshake. The dialler sends it at once.
    Hello(Hello),
    /// Answers a hello that was accepted.
    Answer(HelloAnswer),
    /// Ends a handshake.
    Done(Done),
    /// Ends a connection.
    Refused(RefusedFrame),
    /// The sender's new usage.
    Batch(BatchFrame<'b>),
    /// Acknowledges batches, and says which ones the sender has from its other peers.
    Receipts(ReceiptsFrame<'b>),
    /// The sender is synced.
    Resync(ResyncFrame),
    /// Acknowledges that a resync frame was applied.
    ResyncAck {
        /// The sequence number of the resync frame.
        seq: u64,
    },
    /// The sender is stopping and leaves the cluster.
    Leave,
    /// An operator removed a member permanently.
    Forget {
        /// The member's name, 1 to [`PEER_NAME_BYTES_MAX`](super::PEER_NAME_BYTES_MAX) bytes.
        name: &'b str,
    },
    /// The sender is alive.
    Ping,
    /// States of buckets, which belong to the next chunk of a merge on the stream.
    TimedSnapshot(TimedSnapshot<'b>),
    /// The sender's wall clock. The receiver uses it only to report skew.
    Clock {
        /// Milliseconds of Unix time.
        unix_ms: u64,
    },
    /// When the sender wrote the next frame on the stream.
    Stamp {
        /// Nanoseconds on its monotonic clock.
        ns: u64,
    },
    /// The sender's sync round is far behind.
    Behind,
    /// What the sender adds to the weight of samples.
    Load(LoadReport),
    /// Operator commands (bans and overrides) that the receiver may lack.
    Commands(Vec<OperatorCommand>),
    /// A part of the sender's table of limits, after a reload.
    Limits(LimitsFrame),
    /// The parameters of buckets of the per-request limit.
    Terms(TermsFrame),
    /// For how long the sender keeps the usage of some buckets.
    Lifetimes(Vec<BucketLifetime>),
    /// Records of reservations that the receiver may lack.
    Reservations(ReservationsFrame),
    /// A step of a merge.
    Merge(MergeFrame<'b>),
    /// A request for a report, or its reply.
    Query(QueryFrame<'b>),
    /// A message of [`crate::exact`].
    Exact(&'b [u8]),
}

/// The result of decoding a frame.
#[derive(Clone, Debug)]
#[expect(clippy::large_enum_variant, reason = "nearly every result is a frame, and none is kept")]
pub enum PeerDecoded<'b> {
    /// A frame that this version knows.
    Frame(PeerFrame<'b>),
    /// A skippable frame of this unknown type. The caller counts it.
    Skipped(u8),
}

/// A header whose type, flags and reserved field are valid.
struct PeerHeader {
    /// `None` means an unknown, skippable type.
    frame_type: Option<FrameType>,
    number: u8,
    length: u32,
}

impl PeerHeader {
    fn read(header: &[u8; PEER_HEADER_BYTES]) -> Result<Self, PeerFrameError> {
        let [number, flags, reserved_low, reserved_high, length @ ..] = *header;
        let reserved = u16::from_le_bytes([reserved_low, reserved_high]);
        let length = u32::from_le_bytes(length);
        let frame_type = FrameType::from_u8(number);
        if frame_type.is_none() && number >= MUST_UNDERSTAND {
            return Err(PeerFrameError::Type(number));
        }
        if flags != 0 {
            return Err(PeerFrameError::Flags(flags));
        }
        if reserved != 0 {
            return Err(PeerFrameError::Reserved(reserved));
        }
        Ok(Self { frame_type, number, length })
    }

    fn bounded_length(&self) -> Result<usize, PeerFrameError> {
        let length = self.length as usize;
        let bytes_max = self.frame_type.map_or(BATCH_BYTES_MAX, FrameType::bytes_max);
        if length < PEER_HEADER_BYTES {
            Err(PeerFrameError::Length(self.length))
        } else if length > bytes_max {
            Err(PeerFrameError::TooLarge { frame_type: self.number, length: self.length })
        } else {
            Ok(length)
        }
    }
}

/// Returns the length of a frame, including `header`: at most [`PEER_FRAME_BYTES_MAX`]. A transport
/// collects that many bytes and passes them to [`decode_peer`].
///
/// # Errors
/// Fails if the header is invalid. The caller must close the connection.
pub fn peer_frame_length(header: &[u8; PEER_HEADER_BYTES]) -> Result<usize, PeerFrameError> {
    PeerHeader::read(header)?.bounded_length()
}

/// Decodes `bytes`, which must be exactly one frame.
///
/// Allocations are proportional to the size of the input, regardless of the counts that it claims.
///
/// # Errors
/// Fails if the frame is invalid. Nothing was applied, and the caller must close the connection.
pub fn decode_peer(bytes: &[u8]) -> Result<PeerDecoded<'_>, PeerFrameError> {
    let (header, payload) =
        bytes.split_first_chunk::<PEER_HEADER_BYTES>().ok_or(PeerFrameError::Short)?;
    let header = PeerHeader::read(header)?;
    if header.bounded_length()? != bytes.len() {
        return Err(PeerFrameError::Length(header.length));
    }
    let Some(frame_type) = header.frame_type else {
        return Ok(PeerDecoded::Skipped(header.number));
    };
    match read_payload(frame_type, payload) {
        Ok(frame) => Ok(PeerDecoded::Frame(frame)),
        Err(PayloadError::Malformed) => Err(PeerFrameError::Malformed(header.number)),
        Err(PayloadError::Bound) => Err(PeerFrameError::Bound(header.number)),
    }
}

fn read_payload(frame_type: FrameType, payload: &[u8]) -> Result<PeerFrame<'_>, PayloadError> {
    Ok(match frame_type {
        FrameType::Hello => {
            PeerFrame::Hello(codec::read::<codec::HelloBytes<'_>>(payload)?.check()?)
        }
        FrameType::Answer => {
            PeerFrame::Answer(codec::read::<codec::AnswerBytes<'_>>(payload)?.check()?)
        }
        FrameType::Done => PeerFrame::Done(Done {
            cursor: codec::read::<codec::CursorBytes>(payload)?.to_cursor(),
        }),
        FrameType::Refused => {
            PeerFrame::Refused(codec::read::<codec::RefusedBytes<'_>>(payload)?.check()?)
        }
        FrameType::Forget => {
            PeerFrame::Forget { name: codec::read::<codec::ForgetBytes<'_>>(payload)?.check()? }
        }
        FrameType::Batch => PeerFrame::Batch(BatchFrame::read(payload)?),
        FrameType::Resync => {
            PeerFrame::Resync(resync::read(payload).ok_or(PayloadError::Malformed)?)
        }
        FrameType::Receipts => PeerFrame::Receipts(ReceiptsFrame::read(payload)?),
        FrameType::ResyncAck => PeerFrame::ResyncAck { seq: signal::read_number(payload)? },
        FrameType::Leave => signal::read_empty(payload).map(|()| PeerFrame::Leave)?,
        FrameType::Ping => signal::read_empty(payload).map(|()| PeerFrame::Ping)?,
        FrameType::Behind => signal::read_empty(payload).map(|()| PeerFrame::Behind)?,
        FrameType::Stamp => PeerFrame::Stamp { ns: signal::read_number(payload)? },
        FrameType::Load => PeerFrame::Load(load::read(payload)?),
        FrameType::TimedSnapshot => PeerFrame::TimedSnapshot(TimedSnapshot::read(payload)?),
        FrameType::Limits => PeerFrame::Limits(limits::read_limits(payload)?),
        FrameType::Parameters => PeerFrame::Terms(limits::read_terms(payload)?),
        FrameType::Lifetimes => PeerFrame::Lifetimes(lifetimes::read(payload)?),
        FrameType::Commands => PeerFrame::Commands(commands::read(payload)?),
        FrameType::Reservations => PeerFrame::Reservations(reservations::read(payload)?),
        FrameType::Merge => PeerFrame::Merge(MergeFrame::read(payload)?),
        FrameType::Exact => PeerFrame::Exact(payload),
        FrameType::Query => PeerFrame::Query(query::read(payload)?),
        FrameType::Clock => PeerFrame::Clock { unix_ms: signal::read_number(payload)? },
    })
}

/// Appends a frame to a buffer, and patches the header's length at the end.
#[derive(Debug)]
pub(super) struct PeerFrameWriter<'b> {
    out: &'b mut Vec<u8>,
    start: usize,
    bytes_max: usize,
}

impl<'b> PeerFrameWriter<'b> {
    pub(super) fn new(out: &'b mut Vec<u8>, frame_type: FrameType) -> Self {
        let start = out.len();
        out.extend_from_slice(&[frame_type as u8, 0, 0, 0, 0, 0, 0, 0]);
        Self { out, start, bytes_max: frame_type.bytes_max() }
    }

    pub(super) fn out(&mut self) -> &mut Vec<u8> {
        self.out
    }

    /// Returns how many more bytes fit in the frame.
    pub(super) fn remaining(&self) -> usize {
        (self.start + self.bytes_max).saturating_sub(self.out.len())
    }

    /// Completes the header.
    pub(super) fn finish(self) {
        let length = self.out.len() - self.start;
        debug_assert!(length <= self.bytes_max, "writers keep within the bound of their type");
        let length = u32::try_from(length).expect("frames are far shorter than 4 GiB");
        self.out[self.start + 4..][..4].copy_from_slice(&length.to_le_bytes());
    }

    /// Removes the partial frame from the buffer.
    pub(super) fn abandon(self) {
        self.out.truncate(self.start);
    }
}

/// Validates `count` entries with `read`. Returns the count and a cursor at the first entry.
///
/// Rejects a count that cannot fit at `entry_bytes_min` bytes per entry, so the input's size bounds
/// the loop.
pub(super) fn validate_list<'b, T>(
    cursor: &mut ByteReader<'b>,
    count: u64,
    entry_bytes_min: usize,
    mut read: impl FnMut(&mut ByteReader<'b>) -> Option<T>,
) -> Result<(usize, ByteReader<'b>), PayloadError> {
    let count = usize::try_from(count).map_err(|_| PayloadError::Bound)?;
    if count > cursor.len() / entry_bytes_min {
        return Err(PayloadError::Malformed);
    }
    let list = *cursor;
    for _ in 0..count {
        read(cursor).ok_or(PayloadError::Malformed)?;
    }
    Ok((count, list))
}

/// Fails if unread bytes remain.
pub(super) fn ensure_consumed(cursor: &ByteReader<'_>) -> Result<(), PayloadError> {
    if cursor.len() == 0 { Ok(()) } else { Err(PayloadError::Malformed) }
}
