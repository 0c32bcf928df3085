//! LEB128 integers of one to ten bytes.
//!
//! Each byte carries seven bits, lowest first, and all but the last byte have the top bit set.
//! Signed integers are zigzag-encoded first, so that small negative values are short too.

use crate::cursor::ByteReader;

pub(crate) const VARINT_BYTES_MAX: usize = 10;

/// The top bit of each byte in a word.
const CONTINUATION_BITS: u64 = 0x8080_8080_8080_8080;

/// Returns the encoded size of `value`.
#[inline]
pub(crate) fn len(value: u64) -> usize {
    let bits = u64::BITS - (value | 1).leading_zeros();
    bits.div_ceil(7) as usize
}

/// Appends the shortest encoding of `value`.
#[inline]
pub(crate) fn append(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(low_bits(value) | 0x80);
        value >>= 7;
    }
    out.push(low_bits(value));
}

/// Reads an integer. Accepts overlong encodings of up to ten bytes and 64 bits.
#[inline(always)]
pub(crate) fn read(cursor: &mut ByteReader<'_>) -> Option<u64> {
    // Nearly every integer ends within eight bytes, and needs no loop over them.
    let mut ahead = *cursor;
    if let Some(word) = ahead.u64()
        && let last_bytes @ 1.. = !word & CONTINUATION_BITS
    {
        let bits = last_bytes.trailing_zeros() + 1;
        cursor.bytes(bits as usize / 8)?;
        return Some(join_groups(word & (u64::MAX >> (u64::BITS - bits))));
    }
    read_bytewise(cursor)
}

/// Moves the seven low bits of each byte next to those of the byte before.
#[inline(always)]
fn join_groups(word: u64) -> u64 {
    let pairs = (word & 0x007f_007f_007f_007f) | (word & 0x7f00_7f00_7f00_7f00) >> 1;
    let fours = (pairs & 0x0000_3fff_0000_3fff) | (pairs & 0x3fff_0000_3fff_0000) >> 2;
    (fours & 0x0000_0000_0fff_ffff) | (fours & 0x0fff_ffff_0000_0000) >> 4
}

#[inline]
fn read_bytewise(cursor: &mut ByteReader<'_>) -> Option<u64> {
    let mut value = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let byte = cursor.u8()?;
        let bits = u64::from(byte & 0x7f);
        // Only one bit of the tenth byte fits in a `u64`.
        if shift + 7 > u64::BITS && bits > 1 {
            return None;
        }
        value |= bits << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

/// Maps 0, -1, 1, -2 to 0, 1, 2, 3.
#[inline]
pub(crate) fn zigzag(value: i64) -> u64 {
    (value.cast_unsigned() << 1) ^ (value >> 63).cast_unsigned()
}

#[inline]
pub(crate) fn unzigzag(value: u64) -> i64 {
    (value >> 1).cast_signed() ^ -(value & 1).cast_signed()
}

#[inline]
pub(crate) fn append_signed(out: &mut Vec<u8>, value: i64) {
    append(out, zigzag(value));
}

#[inline]
pub(crate) fn signed_len(value: i64) -> usize {
    len(zigzag(value))
}

#[inline(always)]
pub(crate) fn read_signed(cursor: &mut ByteReader<'_>) -> Option<i64> {
    read(cursor).map(unzigzag)
}

fn low_bits(value: u64) -> u8 {
    value.to_le_bytes()[0] & 0x7f
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes_of(value: u64) -> Vec<u8> {
        let mut out = Vec::new();
        append(&mut out, value);
        out
    }

    #[test]
    fn integers_take_the_bytes_that_they_need() {
        let cases: [(u64, &[u8]); 7] = [
            (0, &[0]),
            (1, &[1]),
            (127, &[0x7f]),
            (128, &[0x80, 1]),
            (300, &[0xac, 2]),
            (16_384, &[0x80, 0x80, 1]),
            (u64::MAX, &[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1]),
        ];
        for (value, bytes) in cases {
            assert_eq!(bytes_of(value), bytes);
            assert_eq!(len(value), bytes.len());
            assert_eq!(read(&mut ByteReader::new(bytes)), Some(value));
        }
    }

    #[test]
    fn lengths_are_right_at_every_power_of_two() {
        for shift in 0..64 {
            for value in [(1u64 << shift) - 1, 1 << shift, (1 << shift) + 1] {
                let bytes = bytes_of(value);
                assert_eq!(bytes.len(), len(value), "{value}");
                assert!(bytes.len() <= VARINT_BYTES_MAX);
                assert_eq!(read(&mut ByteReader::new(&bytes)), Some(value));
            }
        }
    }

    #[test]
    fn the_bytes_after_an_integer_do_not_change_it() {
        for value in (0..64).flat_map(|shift| [1 << shift, u64::MAX >> shift]) {
            for filler in [0, 0x7f, 0xff] {
                let bytes = [bytes_of(value), vec![filler; 9]].concat();
                let mut cursor = ByteReader::new(&bytes);
                assert_eq!((read(&mut cursor), cursor.len()), (Some(value), 9));
            }
        }
    }

    #[test]
    fn an_integer_may_be_written_longer_than_needed() {
        assert_eq!(read(&mut ByteReader::new(&[0x81, 0])), Some(1));
        let longest = [0x81, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0];
        assert_eq!(read(&mut ByteReader::new(&longest)), Some(1));
    }

    #[test]
    fn more_than_64_bits_or_ten_bytes_or_a_missing_end_is_none() {
        let overflow = [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 2];
        let eleven = [0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0];
        for bytes in [&overflow[..], &eleven, &[], &[0x80], &[0xff, 0xff]] {
            assert_eq!(read(&mut ByteReader::new(bytes)), None, "{bytes:?}");
        }
    }

    #[test]
    fn signed_integers_are_short_on_both_sides_of_0() {
        let cases =
            [(0, 0), (-1, 1), (1, 2), (-2, 3), (i64::MAX, u64::MAX - 1), (i64::MIN, u64::MAX)];
        for (value, encoded) in cases {
            assert_eq!(zigzag(value), encoded);
            assert_eq!(unzigzag(encoded), value);
            let mut out = Vec::new();
            append_signed(&mut out, value);
            assert_eq!(out.len(), signed_len(value));
            assert_eq!(read_signed(&mut ByteReader::new(&out)), Some(value));
        }
    }
}
