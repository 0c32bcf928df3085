//! An acknowledgement with *receipts*, which say how far its sender has the batches of its other
//! peers.
//!
//! A node sends thousands of these a second, so each has only what has changed since the last one
//! on its link. Both ends keep a table with a row for each of the sender's peers.

use limiter::internals::MEMBERS_MAX;

use super::error::PayloadError;
use super::frame::{FrameType, PeerFrameWriter};
use crate::cursor::ByteReader;
use crate::varint::{self, VARINT_BYTES_MAX};

/// The size of a frame in which every row has a new origin.
pub(super) const RECEIPTS_BYTES_MAX: usize =
    super::PEER_HEADER_BYTES + 8 + MEMBERS_MAX * (1 + 8 + VARINT_BYTES_MAX);

/// This bit of a row's number means that an origin follows.
const NEW_ORIGIN: u8 = 0x80;

/// A change to one row of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Receipt {
    /// The number of the row, below [`MEMBERS_MAX`].
    pub row: u8,
    /// The incarnation that the row describes from now on. Its sequence number starts again at 0.
    pub origin: Option<u64>,
    /// The amount by which the sequence number after the origin's last batch has grown.
    pub advance: u64,
}

/// An acknowledgement and its validated receipts.
#[derive(Clone, Copy, Debug)]
pub struct ReceiptsFrame<'b> {
    /// All batches and resync frames of the receiver before this number were applied.
    pub next: u64,
    list: ByteReader<'b>,
}

impl<'b> ReceiptsFrame<'b> {
    pub(super) fn read(payload: &'b [u8]) -> Result<Self, PayloadError> {
        let mut cursor = ByteReader::new(payload);
        let next = cursor.u64().ok_or(PayloadError::Malformed)?;
        let list = cursor;
        while cursor.len() > 0 {
            let receipt = read_receipt(&mut cursor).ok_or(PayloadError::Malformed)?;
            if usize::from(receipt.row) >= MEMBERS_MAX {
                return Err(PayloadError::Bound);
            }
        }
        Ok(Self { next, list })
    }

    /// Iterates over the receipts, in the order in which they apply.
    pub fn receipts(&self) -> impl Iterator<Item = Receipt> + use<'b> {
        let mut cursor = self.list;
        std::iter::from_fn(move || read_receipt(&mut cursor))
    }
}

/// Appends an acknowledgement of all sequence numbers below `next`. One receipt per row always fits.
pub fn write_receipts(out: &mut Vec<u8>, next: u64, receipts: impl IntoIterator<Item = Receipt>) {
    let mut frame = PeerFrameWriter::new(out, FrameType::Receipts);
    let out = frame.out();
    out.extend_from_slice(&next.to_le_bytes());
    for Receipt { row, origin, advance } in receipts {
        match origin {
            Some(origin) => {
                out.push(row | NEW_ORIGIN);
                out.extend_from_slice(&origin.to_le_bytes());
            }
            None => out.push(row),
        }
        varint::append(out, advance);
    }
    frame.finish();
}

fn read_receipt(cursor: &mut ByteReader<'_>) -> Option<Receipt> {
    let first = cursor.u8()?;
    let origin = if first & NEW_ORIGIN == 0 { None } else { Some(cursor.u64()?) };
    Some(Receipt { row: first & !NEW_ORIGIN, origin, advance: varint::read(cursor)? })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peer::{PeerDecoded, PeerFrame, decode_peer};

    fn round_trip(receipts: &[Receipt]) -> Vec<u8> {
        let mut bytes = Vec::new();
        write_receipts(&mut bytes, 42, receipts.iter().copied());
        let Ok(PeerDecoded::Frame(PeerFrame::Receipts(frame))) = decode_peer(&bytes) else {
            panic!("{bytes:x?} has no receipts");
        };
        assert_eq!((frame.next, &frame.receipts().collect::<Vec<_>>()[..]), (42, receipts));
        bytes
    }

    #[test]
    fn the_layout_is_frozen() {
        let bytes = round_trip(&[
            Receipt { row: 2, origin: None, advance: 1 },
            Receipt { row: 3, origin: Some(7), advance: 300 },
        ]);
        assert_eq!(bytes[..16], [0x8d, 0, 0, 0, 29, 0, 0, 0, 42, 0, 0, 0, 0, 0, 0, 0]);
        assert_eq!(bytes[16..], [2, 1, 0x83, 7, 0, 0, 0, 0, 0, 0, 0, 0xac, 2]);
    }

    #[test]
    fn the_longest_receipts_of_all_rows_fit() {
        let longest = |row| Receipt { row, origin: Some(1), advance: u64::MAX };
        let receipts: Vec<_> = (0..).take(MEMBERS_MAX).map(longest).collect();
        assert_eq!(round_trip(&receipts).len(), RECEIPTS_BYTES_MAX);
    }

    #[test]
    fn a_cut_receipt_and_a_row_beyond_the_table_are_refused() {
        for list in [&[2][..], &[2, 0x80], &[0x82, 1, 1], &[64, 1]] {
            assert!(ReceiptsFrame::read(&[&[0; 8], list].concat()).is_err(), "{list:?}");
        }
    }
}
