//! The records that describe a limit and not a bucket. They go wherever its buckets go: into the journal, a
//! handover and a merge.
//!
//! A merge carries only windows, so each is written as a window of 1 ms that has ended. Its identity is that of
//! its limit, XORed with a tag for its kind. Only this module knows that form.

use super::saved::{SavedBucket, SavedUsage};

const COUNTING: u64 = u64::from_le_bytes(*b"counting");
const INCIDENTS: u64 = u64::from_le_bytes(*b"incident");
const DOUBTS: u64 = u64::from_le_bytes(*b"doubtful");
const TOLERATED: u64 = u64::from_le_bytes(*b"tolerate");

/// Its times are Unix minutes, as in `counters/coverage.rs`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LimitRecord {
    /// Since when the limit has counted the periods of the calendar with this hash, and when it did before that.
    Counting { since: u64, earlier: CountedSpan, calendar_hash: u64 },
    /// The last flood and the last loss, with a digest of the keys that the table had then.
    Incidents { flood: u64, loss: u64, keys_digest: u64 },
    /// What the usage of the bucket `hash` may lack.
    Doubts { hash: u64, doubts: KeyDoubts },
    /// The debt that sampling allows each key.
    ToleratedDebt(u64),
}

/// What may be lacking in the usage of one key, beyond that of the others. 0 means never.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct KeyDoubts {
    /// The last flood before the key has got its row.
    pub(crate) flood: u64,
    /// When the key has last had usage in the periods of another calendar.
    pub(crate) moved: u64,
    /// The beginnings of the last two periods in which the key was admitted without being counted, the latest first.
    pub(crate) uncounted: [u32; 2],
}

/// A time in which a limit has counted without an interruption. The default is empty.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct CountedSpan {
    pub(crate) from: u32,
    pub(crate) until: u32,
}

impl LimitRecord {
    /// Encodes it for the limit with the identity `limit`.
    pub(crate) fn to_saved(self, limit: u64) -> SavedBucket {
        let (tag, hash, units) = match self {
            Self::Counting { since, earlier, calendar_hash } => {
                (COUNTING, 0, [since, calendar_hash, joined([earlier.from, earlier.until])])
            }
            Self::Incidents { flood, loss, keys_digest } => {
                (INCIDENTS, 0, [flood, loss, keys_digest])
            }
            Self::Doubts { hash, doubts } => {
                (DOUBTS, hash, [doubts.flood, doubts.moved, joined(doubts.uncounted)])
            }
            Self::ToleratedDebt(debt) => (TOLERATED, 0, [debt, 0, 0]),
        };
        let usage = SavedUsage::Window { start_ms: 0, length_ms: 1, left_ns: 0, units };
        SavedBucket { rule: limit ^ tag, hash, terms: None, usage }
    }

    /// Decodes `saved`, if it is a record of a limit that `is_known`. Returns that limit's identity too.
    pub(crate) fn from_saved(
        saved: &SavedBucket,
        is_known: impl Fn(u64) -> bool,
    ) -> Option<(u64, Self)> {
        let [first, second, third] = Self::values_of(saved)?;
        let doubts = KeyDoubts { flood: first, moved: second, uncounted: halves(third) };
        let [from, until] = halves(third);
        let earlier = CountedSpan { from, until };
        let readings = [
            (COUNTING, Self::Counting { since: first, earlier, calendar_hash: second }),
            (INCIDENTS, Self::Incidents { flood: first, loss: second, keys_digest: third }),
            (DOUBTS, Self::Doubts { hash: saved.hash, doubts }),
            (TOLERATED, Self::ToleratedDebt(first)),
        ];
        let (tag, record) = readings.into_iter().find(|(tag, _)| is_known(saved.rule ^ tag))?;
        Some((saved.rule ^ tag, record))
    }

    /// Whether `saved` is such a record, of any limit.
    pub(crate) fn is_one(saved: &SavedBucket) -> bool {
        Self::values_of(saved).is_some()
    }

    fn values_of(saved: &SavedBucket) -> Option<[u64; 3]> {
        match saved.usage {
            SavedUsage::Window { start_ms: 0, length_ms: 1, left_ns: 0, units } => Some(units),
            _ => None,
        }
    }
}

fn joined([lower, upper]: [u32; 2]) -> u64 {
    u64::from(upper) << u32::BITS | u64::from(lower)
}

#[expect(clippy::cast_possible_truncation, reason = "the two halves have all bits")]
fn halves(value: u64) -> [u32; 2] {
    [value as u32, (value >> u32::BITS) as u32]
}
