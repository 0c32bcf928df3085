//! Prepares the files of a voter, format 1, for the repository and for a replay.

use wire::exact::{
    EntryContent, LogEntry, Proposal, TableRow, VoterRecord, read_records, write_record,
};

use crate::peers::reader::Fields;
use crate::storage::crc32;

const MAGIC: &[u8] = b"RLNX";
const HEAD_BYTES: usize = 14;
/// A log ends in up to 256 KiB of zeros. These are enough to show that a reader accepts them.
const ZEROS_KEPT: usize = 64;

/// Cuts most of the zeros from the end of `file`.
pub(crate) fn trimmed(file: &[u8]) -> Vec<u8> {
    let zeros = split(file).1.len();
    file[..file.len() - zeros.saturating_sub(ZEROS_KEPT)].to_vec()
}

/// Moves each decision in `file` forward by `age_ns`. Rows have Unix times, so they would refill otherwise.
pub(super) fn redated(file: &[u8], age_ns: i64) -> Vec<u8> {
    assert!(shifted(file, 0) == file, "the records are not written as they were read");
    shifted(file, age_ns)
}

fn shifted(file: &[u8], by_ns: i64) -> Vec<u8> {
    let (payloads, zeros) = split(file);
    let mut out = Vec::new();
    for payload in payloads {
        let mut records = Vec::new();
        for mut record in read_records(payload).expect("the records of a voter") {
            shift(&mut record, by_ns);
            write_record(&mut records, &record);
        }
        let length = u32::try_from(records.len()).expect("a short frame");
        let checked = [&1_u16.to_le_bytes()[..], &length.to_le_bytes(), &records].concat();
        out.extend([MAGIC, &crc32(&checked).to_le_bytes(), &checked].concat());
    }
    out.extend(zeros);
    out
}

fn shift(record: &mut VoterRecord, by_ns: i64) {
    let later = |unix_ns: u64| unix_ns.checked_add_signed(by_ns).expect("a Unix time");
    let later_row = |row: &TableRow| TableRow { unix_ns: later(row.unix_ns), ..row.clone() };
    match record {
        VoterRecord::Rows(rows) => *rows = rows.iter().map(later_row).collect(),
        VoterRecord::Entry(LogEntry {
            content: EntryContent::Proposal(Proposal::Rows(_, unix_ns, rows)),
            ..
        }) => {
            *unix_ns = later(*unix_ns);
            *rows = rows.iter().map(later_row).collect();
        }
        _ => {}
    }
}

/// The payload of each frame, and the bytes after the last one.
fn split(mut file: &[u8]) -> (Vec<&[u8]>, &[u8]) {
    let mut payloads = Vec::new();
    while file.starts_with(MAGIC) {
        let length = usize::try_from(Fields::of(file, HEAD_BYTES - 4).fixed(4)).expect("32 bits");
        let (payload, rest) = file[HEAD_BYTES..].split_at(length);
        payloads.push(payload);
        file = rest;
    }
    (payloads, file)
}
