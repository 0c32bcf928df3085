//! The framing of audit files: each block has a length, a checksum, and records.
//!
//! This module does no I/O.

/// The first bytes of every file. The last of them is the format version.
pub const MAGIC: [u8; 8] = *b"rlaudit\x01";
/// Size of a block header: the length and the checksum of the records, little-endian.
pub const BLOCK_HEADER_BYTES: usize = 8;
/// Maximum size of a block's records. A reader treats a larger length as damage and allocates
/// nothing for it.
pub const BLOCK_BYTES_MAX: usize = 128 << 10;

/// Appends a block of `records`, at most [`BLOCK_BYTES_MAX`] long, to `out`.
pub fn append_block(out: &mut Vec<u8>, records: &[u8]) {
    debug_assert!(records.len() <= BLOCK_BYTES_MAX, "the writer flushes well below the bound");
    let length = u32::try_from(records.len()).expect("a block is far smaller than 4 GiB");
    out.extend_from_slice(&length.to_le_bytes());
    out.extend_from_slice(&crc32(records).to_le_bytes());
    out.extend_from_slice(records);
}

/// CRC-32 of `bytes` as in IEEE 802.3, gzip and zip.
pub fn crc32(bytes: &[u8]) -> u32 {
    crc32fast::hash(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_checksum_is_standard_crc32() {
        assert_eq!(crc32(b"123456789"), 0xcbf4_3926);
        assert_eq!(crc32(b""), 0);
    }
}
