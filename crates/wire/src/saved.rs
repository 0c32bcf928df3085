//! Lists of saved buckets. `crates/wire/storage-format.md` specifies the format.
//!
//! A list stands alone: it names limits by their identity. What many buckets have in common is a
//! *shape*, which the list defines once and then refers to by its number.

use std::collections::HashMap;

use limiter::Rate;
use limiter::internals::{LOG_MAX, SavedBucket, SavedUsage, Terms};

use crate::cursor::ByteReader;
use crate::varint::{self, VARINT_BYTES_MAX};

/// A list has at most this size, unless it consists of one long log.
pub const SAVED_LIST_BYTES: usize = 64 << 10;

/// The most bytes of a bucket and its shape, without the times of a log.
const BUCKET_BYTES_MAX: usize = 128;
/// The most times of one log: the largest log with its deepest debt. Older times are left out.
#[expect(clippy::cast_possible_truncation, reason = "the constant is small")]
const LOG_TIMES_MAX: usize = 2 * LOG_MAX as usize;

const NOTHING: u8 = 0;
const LEVEL: u8 = 1;
const WINDOW: u8 = 2;
const LOG: u8 = 3;
/// Added to the kind if per-request parameters follow.
const HAS_TERMS: u8 = 0x80;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct SavedShape {
    rule: u64,
    kind: u8,
    terms: Option<Terms>,
    /// The ticks per nanosecond and per unit of a level, or the start and length of a window.
    pair: (u64, u64),
}

/// Appends a list with as many of `buckets` as fit, and returns their count. That is at least one.
pub fn write_saved(out: &mut Vec<u8>, buckets: &[SavedBucket]) -> usize {
    let end = out.len() + SAVED_LIST_BYTES;
    let (mut shapes, mut last) = (HashMap::new(), None);
    for (written, bucket) in buckets.iter().enumerate() {
        let times = if let SavedUsage::Log(times) = &bucket.usage { times.len() } else { 0 };
        if written > 0 && out.len() + BUCKET_BYTES_MAX + times * 2 * VARINT_BYTES_MAX > end {
            return written;
        }
        let (shape, count) = (SavedShape::of(bucket), shapes.len() as u64);
        let number = match last {
            Some((last, number)) if last == shape => number,
            _ => *shapes.entry(shape).or_insert(count),
        };
        last = Some((shape, number));
        varint::append(out, number);
        if number == count {
            shape.append(out);
        }
        out.extend_from_slice(&bucket.hash.to_le_bytes());
        append_usage(out, &bucket.usage);
    }
    buckets.len()
}

/// Decodes a whole list. Returns `None` if it is malformed.
pub fn read_saved(bytes: &[u8]) -> Option<Vec<SavedBucket>> {
    let (mut cursor, mut shapes, mut buckets) = (ByteReader::new(bytes), Vec::new(), Vec::new());
    while cursor.len() > 0 {
        let number = usize::try_from(varint::read(&mut cursor)?).ok()?;
        if number == shapes.len() {
            shapes.push(SavedShape::read(&mut cursor)?);
        }
        let (shape, hash) = (shapes.get(number)?, cursor.u64()?);
        let usage = shape.read_usage(&mut cursor)?;
        buckets.push(SavedBucket { rule: shape.rule, hash, terms: shape.terms, usage });
    }
    Some(buckets)
}

impl SavedShape {
    fn of(bucket: &SavedBucket) -> Self {
        let (kind, pair) = match bucket.usage {
            SavedUsage::Nothing => (NOTHING, (0, 0)),
            SavedUsage::Level { per_ns, per_unit, .. } => (LEVEL, (per_ns, per_unit)),
            SavedUsage::Window { start_ms, length_ms, .. } => (WINDOW, (start_ms, length_ms)),
            SavedUsage::Log(_) => (LOG, (0, 0)),
        };
        Self { rule: bucket.rule, kind, terms: bucket.terms, pair }
    }

    fn append(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.rule.to_le_bytes());
        out.push(self.kind | if self.terms.is_some() { HAS_TERMS } else { 0 });
        append_numbers(out, [self.pair.0, self.pair.1]);
        if let Some(Terms { rate, burst }) = self.terms {
            append_numbers(out, [rate.count, rate.period_ns, burst]);
        }
    }

    fn read(cursor: &mut ByteReader<'_>) -> Option<Self> {
        let (rule, kind, pair) = (cursor.u64()?, cursor.u8()?, read_numbers(cursor)?.into());
        let mut terms = None;
        if kind & HAS_TERMS != 0 {
            let [count, period_ns, burst] = read_numbers(cursor)?;
            terms = Some(Terms { rate: Rate { count, period_ns }, burst });
        }
        Some(Self { rule, kind: kind & !HAS_TERMS, terms, pair })
    }

    fn read_usage(&self, cursor: &mut ByteReader<'_>) -> Option<SavedUsage> {
        Some(match (self.kind, self.pair) {
            (NOTHING, _) => SavedUsage::Nothing,
            (LEVEL, (per_ns, per_unit)) => {
                SavedUsage::Level { missing: varint::read(cursor)?, per_ns, per_unit }
            }
            (WINDOW, (start_ms, length_ms)) => {
                let (left_ns, units) = (varint::read(cursor)?, read_numbers(cursor)?);
                SavedUsage::Window { start_ms, length_ms, left_ns, units }
            }
            (LOG, _) => {
                let count = varint::read(cursor).filter(|count| *count <= LOG_TIMES_MAX as u64)?;
                let (mut times, mut age_ms) = (Vec::new(), 0_u64);
                for _ in 0..count {
                    let [step_ms, units] = read_numbers(cursor)?;
                    age_ms = age_ms.checked_add(step_ms)?;
                    times.push((age_ms, units));
                }
                SavedUsage::Log(times)
            }
            _ => return None,
        })
    }
}

fn append_usage(out: &mut Vec<u8>, usage: &SavedUsage) {
    match *usage {
        SavedUsage::Nothing => {}
        SavedUsage::Level { missing, .. } => varint::append(out, missing),
        SavedUsage::Window { left_ns, units, .. } => {
            varint::append(out, left_ns);
            append_numbers(out, units);
        }
        SavedUsage::Log(ref times) => {
            let (times, mut last_ms) = (&times[..times.len().min(LOG_TIMES_MAX)], 0);
            varint::append(out, times.len() as u64);
            for &(age_ms, units) in times {
                debug_assert!(age_ms >= last_ms, "the newest time comes first");
                append_numbers(out, [age_ms.saturating_sub(last_ms), units]);
                last_ms = age_ms;
            }
        }
    }
}

fn append_numbers<const N: usize>(out: &mut Vec<u8>, numbers: [u64; N]) {
    numbers.into_iter().for_each(|number| varint::append(out, number));
}

fn read_numbers<const N: usize>(cursor: &mut ByteReader<'_>) -> Option<[u64; N]> {
    let mut numbers = [0; N];
    for number in &mut numbers {
        *number = varint::read(cursor)?;
    }
    Some(numbers)
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn usage() -> impl Strategy<Value = SavedUsage> {
        let log = |mut times: Vec<(u64, u64)>| {
            times.sort_unstable();
            SavedUsage::Log(times)
        };
        prop_oneof![
            Just(SavedUsage::Nothing),
            (any::<u64>(), 0..3_u64, any::<u64>()).prop_map(|(missing, per_ns, per_unit)| {
                SavedUsage::Level { missing, per_ns, per_unit }
            }),
            (0..2_u64, any::<u64>(), any::<[u64; 3]>()).prop_map(|(start_ms, left_ns, units)| {
                SavedUsage::Window { start_ms, length_ms: 60_000, left_ns, units }
            }),
            vec(any::<(u64, u64)>(), 0..400).prop_map(log),
        ]
    }

    fn bucket() -> impl Strategy<Value = SavedBucket> {
        let terms =
            proptest::option::of(any::<(u64, u64, u64)>().prop_map(|(count, period_ns, burst)| {
                Terms { rate: Rate { count, period_ns }, burst }
            }));
        (0..3_u64, any::<u64>(), terms, usage())
            .prop_map(|(rule, hash, terms, usage)| SavedBucket { rule, hash, terms, usage })
    }

    proptest! {
        #[test]
        fn buckets_survive_a_round_trip_in_bounded_lists(buckets in vec(bucket(), 0..120)) {
            let mut read = Vec::new();
            while read.len() < buckets.len() {
                let mut list = Vec::new();
                let written = write_saved(&mut list, &buckets[read.len()..]);
                prop_assert!(list.len() <= SAVED_LIST_BYTES);
                let decoded = read_saved(&list).unwrap();
                prop_assert_eq!(decoded.len(), written);
                read.extend(decoded);
            }
            prop_assert_eq!(read, buckets);
        }

        #[test]
        fn a_list_without_its_last_byte_is_malformed(buckets in vec(bucket(), 1..5)) {
            let mut list = Vec::new();
            write_saved(&mut list, &buckets);
            prop_assert_eq!(read_saved(&list[..list.len() - 1]), None);
        }
    }

    #[test]
    fn a_log_keeps_only_its_newest_times() {
        let times: Vec<_> = (0..=LOG_TIMES_MAX as u64).map(|age_ms| (age_ms, 1)).collect();
        let usage = SavedUsage::Log(times.clone());
        let mut list = Vec::new();
        write_saved(&mut list, &[SavedBucket { rule: 1, hash: 2, terms: None, usage }]);
        let read = read_saved(&list).unwrap();
        assert_eq!(read[0].usage, SavedUsage::Log(times[..LOG_TIMES_MAX].to_vec()));
    }
}
