//! The payloads in the file of past denials. `crates/wire/storage-format.md` specifies the format.
//!
//! Times are those of the writer's limiter, in nanoseconds.

use limiter::internals::{DenialGap, SavedDenials, SavedDenier, SavedRun};

use crate::cursor::ByteReader;
use crate::varint;

const DENIALS: u8 = 1;
const COMMIT: u8 = 2;

/// The content of one frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DenialPayload {
    /// Denials of one limit.
    Denials(SavedDenials),
    /// The end of one write.
    Commit(DenialCommit),
}

/// Says that the frames before it have all denials up to its time, apart from the gaps.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DenialCommit {
    /// Identifies the secret of the hashes.
    pub fingerprint: u64,
    /// Identifies the limits.
    pub plan_digest: u64,
    /// The id of the boot, the time since the boot, and the Unix time.
    pub clocks: [u64; 3],
    /// The writer denies nothing after this.
    pub is_last: bool,
    /// The times in which no process kept the denials, oldest first.
    pub stops: Vec<DenialGap>,
    /// The other members of the last week, each with the time at which it last was one.
    pub members: Vec<(String, u64)>,
}

/// Appends `payload`.
pub fn write_denial_payload(out: &mut Vec<u8>, payload: &DenialPayload) {
    match payload {
        DenialPayload::Denials(SavedDenials { limit_name, deniers, runs, lost }) => {
            out.push(DENIALS);
            write_text(out, limit_name);
            write_list(out, deniers, write_denier);
            write_list(out, lost.as_slice(), write_gap);
            write_list(out, runs, write_run);
        }
        DenialPayload::Commit(commit) => {
            out.push(COMMIT);
            let numbers = [commit.fingerprint, commit.plan_digest].into_iter().chain(commit.clocks);
            out.extend(numbers.flat_map(u64::to_le_bytes));
            out.push(commit.is_last.into());
            write_list(out, &commit.stops, write_gap);
            write_list(out, &commit.members, |out, (name, seen_ns)| {
                write_text(out, name);
                write_time(out, seen_ns);
            });
        }
    }
}

/// Returns the payload that fills `bytes`. `None` means that it is malformed.
pub fn read_denial_payload(bytes: &[u8]) -> Option<DenialPayload> {
    let reader = &mut ByteReader::new(bytes);
    let payload = match reader.u8()? {
        DENIALS => DenialPayload::Denials(SavedDenials {
            limit_name: read_text(reader)?,
            deniers: read_list(reader, read_denier)?,
            lost: read_option(reader, read_gap)?.pop(),
            runs: read_list(reader, read_run)?,
        }),
        COMMIT => DenialPayload::Commit(DenialCommit {
            fingerprint: reader.u64()?,
            plan_digest: reader.u64()?,
            clocks: [reader.u64()?, reader.u64()?, reader.u64()?],
            is_last: read_flag(reader)?,
            stops: read_list(reader, read_gap)?,
            members: read_list(reader, |it| Some((read_text(it)?, it.u64()?)))?,
        }),
        _ => return None,
    };
    (reader.len() == 0).then_some(payload)
}

fn write_denier(out: &mut Vec<u8>, denier: &SavedDenier) {
    out.extend(denier.rule_id.to_le_bytes());
    write_text(out, &denier.rule_name);
    write_text(out, &denier.template);
    out.extend(denier.prefixes);
    out.push(denier.has_buckets.into());
    write_list(out, denier.removed_ns.as_slice(), write_time);
    write_list(out, denier.edited_ns.as_slice(), write_time);
}

fn read_denier(reader: &mut ByteReader<'_>) -> Option<SavedDenier> {
    Some(SavedDenier {
        rule_id: reader.u64()?,
        rule_name: read_text(reader)?,
        template: read_text(reader)?,
        prefixes: reader.array()?,
        has_buckets: read_flag(reader)?,
        removed_ns: read_option(reader, ByteReader::u64)?.pop(),
        edited_ns: read_option(reader, ByteReader::u64)?.pop(),
    })
}

fn write_run(out: &mut Vec<u8>, run: &SavedRun) {
    out.extend(run.tag.to_le_bytes());
    varint::append(out, run.count.into());
    write_gap(out, &DenialGap { since_ns: run.first_ns, until_ns: run.last_ns });
}

fn read_run(reader: &mut ByteReader<'_>) -> Option<SavedRun> {
    let tag = reader.u64()?;
    let count = varint::read(reader)?.try_into().ok()?;
    let DenialGap { since_ns: first_ns, until_ns: last_ns } = read_gap(reader)?;
    Some(SavedRun { tag, count, first_ns, last_ns })
}

fn write_gap(out: &mut Vec<u8>, gap: &DenialGap) {
    write_time(out, &gap.since_ns);
    varint::append(out, gap.until_ns - gap.since_ns);
}

fn read_gap(reader: &mut ByteReader<'_>) -> Option<DenialGap> {
    let since_ns = reader.u64()?;
    Some(DenialGap { since_ns, until_ns: since_ns.checked_add(varint::read(reader)?)? })
}

fn write_time(out: &mut Vec<u8>, ns: &u64) {
    out.extend(ns.to_le_bytes());
}

fn read_flag(reader: &mut ByteReader<'_>) -> Option<bool> {
    reader.u8().filter(|it| *it <= 1).map(|it| it == 1)
}

fn write_text(out: &mut Vec<u8>, text: &str) {
    varint::append(out, text.len() as u64);
    out.extend(text.as_bytes());
}

fn read_text(reader: &mut ByteReader<'_>) -> Option<String> {
    let len = varint::read(reader)?.try_into().ok()?;
    Some(str::from_utf8(reader.bytes(len)?).ok()?.to_owned())
}

fn write_list<T>(out: &mut Vec<u8>, items: &[T], write: impl Fn(&mut Vec<u8>, &T)) {
    varint::append(out, items.len() as u64);
    items.iter().for_each(|item| write(out, item));
}

/// Every item takes some bytes, so the list grows only with the input.
fn read_list<'b, T>(
    reader: &mut ByteReader<'b>,
    read: impl Fn(&mut ByteReader<'b>) -> Option<T>,
) -> Option<Vec<T>> {
    (0..varint::read(reader)?).map(|_| read(reader)).collect()
}

/// Reads a list of one item at most.
fn read_option<'b, T>(
    reader: &mut ByteReader<'b>,
    read: impl Fn(&mut ByteReader<'b>) -> Option<T>,
) -> Option<Vec<T>> {
    read_list(reader, read).filter(|it| it.len() <= 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_payload_survives_a_round_trip_and_no_part_of_it_is_one() {
        let gap = DenialGap { since_ns: 7, until_ns: u64::MAX };
        let denier = SavedDenier {
            rule_id: 1,
            rule_name: "api/é".into(),
            template: "{org}:{project}".into(),
            prefixes: [24, 64],
            has_buckets: true,
            removed_ns: None,
            edited_ns: Some(5),
        };
        let denials = SavedDenials {
            limit_name: "api".into(),
            deniers: vec![denier],
            runs: vec![SavedRun { tag: 9, count: u32::MAX, first_ns: 3, last_ns: 300 }],
            lost: Some(gap),
        };
        let commit = DenialCommit {
            fingerprint: 1,
            plan_digest: 2,
            clocks: [3, 4, 5],
            is_last: true,
            stops: vec![gap],
            members: vec![("b".into(), 6)],
        };
        for payload in [DenialPayload::Denials(denials), DenialPayload::Commit(commit)] {
            let mut bytes = Vec::new();
            write_denial_payload(&mut bytes, &payload);
            assert_eq!(read_denial_payload(&bytes), Some(payload));
            assert!((0..bytes.len()).all(|len| read_denial_payload(&bytes[..len]).is_none()));
            bytes.push(0);
            assert_eq!(read_denial_payload(&bytes), None);
        }
    }

    #[test]
    fn a_claimed_length_allocates_nothing() {
        let mut bytes = vec![DENIALS, 0];
        varint::append(&mut bytes, u64::MAX);
        assert_eq!(read_denial_payload(&bytes), None);
    }
}
