//! Recorded peer frames. A line has the sender, the receiver and the frame in hexadecimal.

use std::fmt;

use bytes::Bytes;
use member::internals::transport::Channel;

use crate::frames::{bytes_of, hex_of};

/// Types of frames.
pub(crate) const QUERY: u8 = 0x0b;
pub(crate) const EXACT: u8 = 0x0c;
pub(crate) const BEHIND: u8 = 0x0d;
pub(crate) const LOAD: u8 = 0x0e;
pub(crate) const STAMP: u8 = 0x0f;
pub(crate) const LIFETIMES: u8 = 0x10;
pub(crate) const HELLO: u8 = 0x80;
pub(super) const DONE: u8 = 0x82;
pub(super) const REFUSED: u8 = 0x83;
pub(super) const BATCH: u8 = 0x84;
pub(super) const RESYNC: u8 = 0x86;
pub(super) const RESYNC_ACK: u8 = 0x87;
pub(crate) const LEAVE: u8 = 0x8a;
pub(crate) const MERGE: u8 = 0x8c;
pub(crate) const RECEIPTS: u8 = 0x8d;

/// How the messages of exact limits begin: with the version and the variant.
pub(super) const BEACON: [u8; 2] = [1, 0];
pub(crate) const TAKEN: [u8; 2] = [1, 2];
pub(super) const REPLY: [u8; 2] = [1, 4];
pub(crate) const RECORDED_TAKES: [u8; 2] = [1, 5];
pub(crate) const INQUIRY: [u8; 2] = [1, 6];

const HEADER_BYTES: usize = 8;

/// A whole peer frame.
#[derive(Clone, Debug)]
pub(crate) struct Frame(pub(crate) Bytes);

impl Frame {
    pub(crate) fn new(kind: u8, payload: &[u8]) -> Self {
        let length = u32::try_from(HEADER_BYTES + payload.len()).expect("a short frame");
        Self([&[kind, 0, 0, 0], &length.to_le_bytes(), payload].concat().into())
    }

    pub(crate) fn kind(&self) -> u8 {
        self.0[0]
    }

    pub(crate) fn payload(&self) -> &[u8] {
        &self.0[HEADER_BYTES..]
    }

    pub(crate) fn channel(&self) -> Channel {
        if self.kind() == QUERY { Channel::Bulk } else { Channel::Ordered }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Line {
    pub(crate) from: String,
    pub(crate) to: String,
    pub(crate) frame: Frame,
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.from, self.to, hex_of(&self.frame.0))
    }
}

pub(super) fn read(text: &str) -> Vec<Line> {
    let read_line = |line: &str| {
        let words: Vec<_> = line.split(' ').collect();
        let [from, to, hex] = words[..] else { panic!("`{line}` is no line of a transcript") };
        Line { from: from.to_owned(), to: to.to_owned(), frame: Frame(bytes_of(hex).into()) }
    };
    text.lines().map(read_line).collect()
}
