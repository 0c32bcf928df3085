//! The agent's side of HAProxy's Stream Processing Offload Protocol, version 2.0.
//!
//! `doc/SPOE.txt` of HAProxy defines it. This module reads what HAProxy sends, and writes what an
//! agent answers. It supports pipelining, but not the fragments and asynchronous replies that
//! HAProxy has deprecated.

#[cfg(test)]
mod tests;
mod writer;

use std::net::IpAddr;

pub use self::writer::{AckWriter, write_disconnect, write_hello};
use crate::cursor::ByteReader;
use crate::forwarded::Pair;

/// The longest frame, without its length. HAProxy's frames are as long as its buffers, which have
/// 16 KiB by default.
pub const FRAME_BYTES_MAX: usize = 64 * 1024;
/// HAProxy must accept frames of this length, which holds any answer of a node.
pub const FRAME_BYTES_MIN: usize = 2 * 1024;

const LENGTH_BYTES: usize = 4;
const FLAG_FIN: u32 = 1;

const HAPROXY_HELLO: u8 = 1;
const HAPROXY_DISCONNECT: u8 = 2;
const NOTIFY: u8 = 3;

const NULL: u8 = 0;
const BOOLEAN: u8 = 1;
const INT32: u8 = 2;
const UINT32: u8 = 3;
const INT64: u8 = 4;
const UINT64: u8 = 5;
const IPV4: u8 = 6;
const IPV6: u8 = 7;
const STRING: u8 = 8;
const BINARY: u8 = 9;

/// A number below this takes one byte.
const VARINT_ONE_BYTE: u8 = 240;

/// A frame from HAProxy.
#[derive(Clone, Debug)]
pub enum SpopFrame<'a> {
    /// The first frame of a connection.
    Hello {
        /// The longest frame that both sides accept.
        frame_bytes_max: usize,
        /// Whether HAProxy only tests the agent, and sends nothing more.
        is_health_check: bool,
    },
    /// HAProxy ends the connection.
    Disconnect,
    /// A request, which needs an ack with the same id.
    Notify(NotifyId, Arguments<'a>),
    /// A frame of another type, which an agent may skip.
    Unknown,
}

/// Identifies a request among those of its connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct NotifyId {
    /// HAProxy's number for the caller's request.
    pub stream: u64,
    /// The number of the frame within that stream.
    pub frame: u64,
}

/// A typed value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpopValue<'a> {
    /// HAProxy had no value, as for a missing header.
    Null,
    /// A boolean.
    Boolean(bool),
    /// A signed integer of either width.
    Signed(i64),
    /// An unsigned integer of either width.
    Unsigned(u64),
    /// An address.
    Ip(IpAddr),
    /// A string or a binary. Both may contain any bytes.
    Bytes(&'a [u8]),
}

/// Why a connection cannot continue. HAProxy caused it, and the discriminant is the status code
/// that tells it so.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpopError {
    /// A frame is longer than [`FRAME_BYTES_MAX`].
    TooLong = 3,
    /// The bytes are not a frame.
    Invalid = 4,
    /// The hello does not offer version 2.
    Version = 8,
    /// The hello does not allow frames of [`FRAME_BYTES_MIN`].
    FrameSize = 9,
    /// A frame is a fragment.
    Fragment = 10,
}

impl SpopError {
    /// The message for HAProxy.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::TooLong => "the frame is too long",
            Self::Invalid => "the frame is invalid",
            Self::Version => "the node needs version 2.0",
            Self::FrameSize => "`max-frame-size` is too small; leave it out",
            Self::Fragment => "the node takes no fragments",
        }
    }
}

/// Decodes the frame at the start of `input`, and returns it with the bytes that it takes. Returns
/// `None` if the frame is incomplete.
///
/// # Errors
/// The frame is invalid, or is a hello that the node cannot accept.
pub fn decode(input: &[u8]) -> Result<Option<(SpopFrame<'_>, usize)>, SpopError> {
    let Some((length, rest)) = input.split_first_chunk::<LENGTH_BYTES>() else { return Ok(None) };
    let length = usize::try_from(u32::from_be_bytes(*length));
    let length = length.ok().filter(|it| *it <= FRAME_BYTES_MAX).ok_or(SpopError::TooLong)?;
    let Some(frame) = rest.get(..length) else { return Ok(None) };
    let mut reader = ByteReader::new(frame);
    let (kind, flags, id) = read_header(&mut reader).ok_or(SpopError::Invalid)?;
    let frame = match kind {
        HAPROXY_HELLO => read_hello(reader)?,
        HAPROXY_DISCONNECT => SpopFrame::Disconnect,
        NOTIFY if flags & FLAG_FIN == 0 => return Err(SpopError::Fragment),
        NOTIFY => SpopFrame::Notify(id, Arguments { reader, left_in_message: 0 }),
        _ => SpopFrame::Unknown,
    };
    Ok(Some((frame, LENGTH_BYTES + length)))
}

/// The names and values of the arguments in all messages of a frame. It ends after an error.
#[derive(Clone, Debug)]
pub struct Arguments<'a> {
    reader: ByteReader<'a>,
    left_in_message: u8,
}

impl<'a> Iterator for Arguments<'a> {
    type Item = Result<(&'a [u8], SpopValue<'a>), SpopError>;

    fn next(&mut self) -> Option<Self::Item> {
        while self.left_in_message == 0 {
            if self.reader.len() == 0 {
                return None;
            }
            match read_bytes(&mut self.reader).and_then(|_name| self.reader.u8()) {
                Some(count) => self.left_in_message = count,
                None => return Some(Err(self.fail())),
            }
        }
        self.left_in_message -= 1;
        Some(read_pair(&mut self.reader).ok_or_else(|| self.fail()))
    }
}

impl Arguments<'_> {
    /// Whether no message is left, not even one without arguments.
    pub fn is_exhausted(&self) -> bool {
        self.left_in_message == 0 && self.reader.len() == 0
    }

    fn fail(&mut self) -> SpopError {
        *self = Self { reader: ByteReader::new(&[]), left_in_message: 0 };
        SpopError::Invalid
    }
}

/// Room for a browser's header lines, which saves growing the list.
const HEADER_LINES_USUAL: usize = 24;

/// Decodes the value of HAProxy's `req.hdrs_bin`. Returns `None` if it ends within a line.
pub fn decode_header_lines(bytes: &[u8]) -> Option<Vec<Pair<'_>>> {
    let mut reader = ByteReader::new(bytes);
    let mut lines = Vec::with_capacity(HEADER_LINES_USUAL);
    while reader.len() > 0 {
        let name = read_bytes(&mut reader)?;
        let value = read_bytes(&mut reader)?;
        // An empty name marks the end. Reading on ensures that no line can hide behind one.
        if !name.is_empty() {
            lines.push((name, value));
        }
    }
    Some(lines)
}

fn read_header(reader: &mut ByteReader<'_>) -> Option<(u8, u32, NotifyId)> {
    let kind = reader.u8()?;
    let flags = u32::from_be_bytes(reader.array()?);
    Some((kind, flags, NotifyId { stream: read_varint(reader)?, frame: read_varint(reader)? }))
}

fn read_hello(mut reader: ByteReader<'_>) -> Result<SpopFrame<'static>, SpopError> {
    let mut has_version = false;
    let mut frame_bytes_max = 0;
    let mut is_health_check = false;
    while reader.len() > 0 {
        match read_pair(&mut reader).ok_or(SpopError::Invalid)? {
            (b"supported-versions", SpopValue::Bytes(versions)) => {
                let mut versions = versions.split(|byte| *byte == b',');
                has_version = versions.any(|it| it.trim_ascii().starts_with(b"2."));
            }
            (b"max-frame-size", SpopValue::Unsigned(bytes)) => {
                frame_bytes_max = usize::try_from(bytes).unwrap_or(usize::MAX).min(FRAME_BYTES_MAX);
            }
            (b"healthcheck", SpopValue::Boolean(is_set)) => is_health_check = is_set,
            _ => {}
        }
    }
    if !has_version {
        return Err(SpopError::Version);
    }
    if frame_bytes_max < FRAME_BYTES_MIN {
        return Err(SpopError::FrameSize);
    }
    Ok(SpopFrame::Hello { frame_bytes_max, is_health_check })
}

fn read_pair<'a>(reader: &mut ByteReader<'a>) -> Option<(&'a [u8], SpopValue<'a>)> {
    let name = read_bytes(reader)?;
    let type_and_flags = reader.u8()?;
    let value = match type_and_flags & 0x0F {
        NULL => SpopValue::Null,
        BOOLEAN => SpopValue::Boolean(type_and_flags & 0x10 != 0),
        INT32 | INT64 => SpopValue::Signed(read_varint(reader)?.cast_signed()),
        UINT32 | UINT64 => SpopValue::Unsigned(read_varint(reader)?),
        IPV4 => SpopValue::Ip(reader.array::<4>()?.into()),
        IPV6 => SpopValue::Ip(reader.array::<16>()?.into()),
        STRING | BINARY => SpopValue::Bytes(read_bytes(reader)?),
        _ => return None,
    };
    Some((name, value))
}

fn read_bytes<'a>(reader: &mut ByteReader<'a>) -> Option<&'a [u8]> {
    let length = usize::try_from(read_varint(reader)?).ok()?;
    reader.bytes(length)
}

/// Reads a number in the encoding of HAProxy's peers. Each further byte is added whole, including
/// the bit that announces the next one.
fn read_varint(reader: &mut ByteReader<'_>) -> Option<u64> {
    let first = reader.u8()?;
    if first < VARINT_ONE_BYTE {
        return Some(first.into());
    }
    let mut number = u128::from(first);
    for shift in (4..u64::BITS).step_by(7) {
        let byte = reader.u8()?;
        number += u128::from(byte) << shift;
        if byte < 0x80 {
            return number.try_into().ok();
        }
    }
    None
}
