//! The frames of a voter's files, format 1. `crates/exact/design.md` specifies them.
//!
//! One write is one frame. A crash can thus tear only the last frame, which nobody has relied on.

use wire::exact::{VoterRecord, read_records, write_record};

const MAGIC: [u8; 4] = *b"RLNX";
const FORMAT: u16 = 1;
const HEAD_BYTES: usize = 14;
/// The checksum covers everything after the magic and itself.
const CHECKED_FROM: usize = 8;

/// Why a file cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FileFault {
    /// Something is lost that had reached the disk.
    Damaged,
    /// A later release wrote it in this format.
    Format(u16),
}

/// Appends a frame with `records`.
pub(crate) fn append_frame<'r>(
    out: &mut Vec<u8>,
    records: impl IntoIterator<Item = &'r VoterRecord>,
) {
    let start = out.len();
    out.extend_from_slice(&MAGIC);
    out.extend_from_slice(&[0; 4]);
    out.extend_from_slice(&FORMAT.to_le_bytes());
    out.extend_from_slice(&[0; 4]);
    records.into_iter().for_each(|record| write_record(out, record));
    let frame = &mut out[start..];
    let length =
        u32::try_from(frame.len() - HEAD_BYTES).expect("a frame has a few entries or one shard");
    frame[10..HEAD_BYTES].copy_from_slice(&length.to_le_bytes());
    let checksum = crc32fast::hash(&frame[CHECKED_FROM..]);
    frame[4..CHECKED_FROM].copy_from_slice(&checksum.to_le_bytes());
}

/// Yields the records of each frame. It ignores a torn frame at the end, and zeros.
pub(crate) fn frames(mut file: &[u8]) -> impl Iterator<Item = Result<Vec<VoterRecord>, FileFault>> {
    std::iter::from_fn(move || {
        let Some((format, payload)) = whole_frame(file) else {
            let rest = std::mem::take(&mut file);
            let has_later = (1..rest.len())
                .any(|at| rest[at] == MAGIC[0] && whole_frame(&rest[at..]).is_some());
            return has_later.then_some(Err(FileFault::Damaged));
        };
        file = &file[HEAD_BYTES + payload.len()..];
        Some(match format {
            FORMAT => read_records(payload).ok_or(FileFault::Damaged),
            later => Err(FileFault::Format(later)),
        })
    })
}

/// Whether `file` consists of sound frames only.
pub(crate) fn is_whole(mut file: &[u8]) -> bool {
    while let Some((_, payload)) = whole_frame(file) {
        file = &file[HEAD_BYTES + payload.len()..];
    }
    file.is_empty()
}

/// The format and the payload of the frame at the start of `bytes`.
fn whole_frame(bytes: &[u8]) -> Option<(u16, &[u8])> {
    let (checksum, checked) = bytes.strip_prefix(&MAGIC)?.split_first_chunk()?;
    let (format, rest) = checked.split_first_chunk()?;
    let (length, rest) = rest.split_first_chunk()?;
    let payload = rest.get(..u32::from_le_bytes(*length) as usize)?;
    let is_whole = crc32fast::hash(&checked[..HEAD_BYTES - CHECKED_FROM + payload.len()])
        .to_le_bytes()
        == *checksum;
    is_whole.then_some((u16::from_le_bytes(*format), payload))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file() -> Vec<u8> {
        let mut file = Vec::new();
        (1..=2).for_each(|group| append_frame(&mut file, &[VoterRecord::Group(group)]));
        file
    }

    #[test]
    fn format_1_keeps_its_bytes() {
        let mut first = b"RLNX____\x01\0\x02\0\0\0\x01\x01".to_vec();
        let checksum = crc32fast::hash(&first[8..]);
        first[4..8].copy_from_slice(&checksum.to_le_bytes());
        assert!(file().starts_with(&first));
    }

    #[test]
    fn a_torn_last_frame_is_ignored_and_any_earlier_fault_is_damage() {
        let (whole, half) = (file(), file().len() / 2);
        for at in 0..whole.len() {
            let mut flipped = [&whole[..], &[0; 64]].concat();
            flipped[at] ^= 1;
            let first = Ok(vec![VoterRecord::Group(1)]);
            let expected = if at < half { Err(FileFault::Damaged) } else { first };
            assert_eq!(frames(&flipped).collect::<Vec<_>>(), [expected], "byte {at}");
            assert_eq!(frames(&whole[..at]).count(), at / half, "cut at {at}");
        }
    }
}
