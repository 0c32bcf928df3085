//! Reads an audit file block by block, up to the first damage.

use std::fmt;
use std::io::{self, Read};

use serving::disk::audit::block::{BLOCK_BYTES_MAX, BLOCK_HEADER_BYTES, MAGIC, crc32};

/// The place where reading a file stopped, and the reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileDamage {
    /// The offset of the first unreadable byte.
    pub at_byte: u64,
    /// The reason.
    pub what: DamageKind,
}

/// The reason why an audit file is unreadable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DamageKind {
    /// The magic bytes are wrong.
    WrongMagic,
    /// The format version is unsupported.
    Version(u8),
    /// The file ends inside a block, because the node or the machine stopped during a write.
    Truncated,
    /// The checksum of a block is wrong.
    Checksum,
    /// A block is empty or too long.
    Length,
    /// A block contains a malformed record.
    Malformed,
    /// The first block does not identify the node.
    NoBegin,
    /// An I/O error occurred.
    System(String),
}

impl fmt::Display for DamageKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::WrongMagic => f.write_str("not an rlnode audit file"),
            Self::Version(version) => write!(f, "unsupported format version {version}"),
            Self::Truncated => f.write_str("it ends in the middle of a block"),
            Self::Checksum => f.write_str("the checksum of a block is wrong"),
            Self::Length => f.write_str("the length of a block is wrong"),
            Self::Malformed => f.write_str("a block contains a malformed record"),
            Self::NoBegin => f.write_str("the first block does not identify the node"),
            Self::System(error) => write!(f, "it cannot be read: {error}"),
        }
    }
}

impl fmt::Display for FileDamage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "from byte {}: {}", self.at_byte, self.what)
    }
}

/// Reads and verifies the blocks of an audit file.
#[derive(Debug)]
pub struct BlockReader<R> {
    from: R,
    at_byte: u64,
    body: Vec<u8>,
}

impl<R: Read> BlockReader<R> {
    /// Reads the file header.
    ///
    /// # Errors
    /// Fails on a wrong header or an I/O error.
    pub fn new(mut from: R) -> Result<Self, FileDamage> {
        let mut magic = [0; MAGIC.len()];
        let damage = |what| FileDamage { at_byte: 0, what };
        let length = read_up_to(&mut from, &mut magic).map_err(|error| damage(system(&error)))?;
        let known = MAGIC.len() - 1;
        if length < magic.len() && magic[..length] == MAGIC[..length] {
            return Err(damage(DamageKind::Truncated));
        }
        if magic[..known] != MAGIC[..known] {
            return Err(damage(DamageKind::WrongMagic));
        }
        if magic != MAGIC {
            return Err(damage(DamageKind::Version(magic[known])));
        }
        Ok(Self { from, at_byte: MAGIC.len() as u64, body: Vec::new() })
    }

    /// Returns the offset of the next block.
    pub fn at_byte(&self) -> u64 {
        self.at_byte
    }

    /// Returns the body of the next block, or `None` at the end of the file.
    ///
    /// # Errors
    /// Fails if the block is damaged. The blocks after it cannot be located.
    pub fn next_block(&mut self) -> Result<Option<&[u8]>, FileDamage> {
        let at_byte = self.at_byte;
        let damage = |what| FileDamage { at_byte, what };
        let mut header = [0; BLOCK_HEADER_BYTES];
        let read =
            read_up_to(&mut self.from, &mut header).map_err(|error| damage(system(&error)))?;
        match read {
            0 => return Ok(None),
            BLOCK_HEADER_BYTES => {}
            _ => return Err(damage(DamageKind::Truncated)),
        }
        let [a, b, c, d, e, f, g, h] = header;
        let length = u32::from_le_bytes([a, b, c, d]) as usize;
        if !(1..=BLOCK_BYTES_MAX).contains(&length) {
            return Err(damage(DamageKind::Length));
        }
        self.body.resize(length, 0);
        let read =
            read_up_to(&mut self.from, &mut self.body).map_err(|error| damage(system(&error)))?;
        if read < length {
            return Err(damage(DamageKind::Truncated));
        }
        if crc32(&self.body) != u32::from_le_bytes([e, f, g, h]) {
            return Err(damage(DamageKind::Checksum));
        }
        self.at_byte += (BLOCK_HEADER_BYTES + length) as u64;
        Ok(Some(&self.body))
    }
}

fn system(error: &io::Error) -> DamageKind {
    DamageKind::System(error.to_string())
}

/// Reads until `bytes` is full or the input ends, and returns the number of bytes read.
fn read_up_to(from: &mut impl Read, bytes: &mut [u8]) -> io::Result<usize> {
    let mut filled = 0;
    while filled < bytes.len() {
        match from.read(&mut bytes[filled..]) {
            Ok(0) => break,
            Ok(read) => filled += read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(filled)
}
