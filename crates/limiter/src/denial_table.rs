//! The recent denials of one limit, by keyed hash, in a table that never grows.
//!
//! The table is a set-associative cache. An entry counts one hash's denials of one kind within one
//! slot of time, and a new entry replaces the oldest of its set. The set remembers the latest
//! denial that it has lost, so a search can tell how far back it is complete.
//!
//! Each set has its own lock, because bans and exact limits deny without that of a shard.

use std::fmt;
use std::ops::RangeInclusive;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;

use crate::model::{Ambiguity, Objection, Reason};

/// A key that is denied all day thus takes 144 entries.
const SLOT_NS: u64 = 600_000_000_000;
/// The entries of a set. Every denial compares their tags.
const WAYS: usize = 8;
/// The [`Reason`] or the [`Ambiguity`].
const CAUSE_BITS: u64 = 0b0_0111;
/// A peek, or the objection of a shadow limit.
const TRIAL_BIT: u64 = 0b0_1000;
const AMBIGUOUS_BIT: u64 = 0b1_0000;
const KIND_BITS: u64 = CAUSE_BITS | TRIAL_BIT | AMBIGUOUS_BIT;
const _: () = assert!(Reason::ALL.len() as u64 == CAUSE_BITS + 1);
const _: () = assert!(Ambiguity::ALL.len() as u64 <= CAUSE_BITS + 1);

/// A clone refers to the same table.
#[derive(Clone)]
pub(crate) struct DenialTable(Arc<[Mutex<Set>]>);

// The public `Rule` has these traits. A panic cannot leave a set invalid.
impl UnwindSafe for DenialTable {}
impl RefUnwindSafe for DenialTable {}

impl fmt::Debug for DenialTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "DenialTable({} sets)", self.0.len())
    }
}

/// A rule's shortcuts to the table of its limit. Its first denial of each sort sets one.
#[derive(Debug, Default)]
pub(crate) struct RuleTables {
    pub(crate) with_bucket: OnceLock<DenialTable>,
    pub(crate) without_bucket: OnceLock<DenialTable>,
}

/// How a request was denied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DenialKind {
    /// A limit, a ban or `unmatched` has denied it.
    Verdict {
        /// The reason in the verdict.
        reason: Reason,
        /// The request was a peek. Some gateways refuse a call for that, and charge the others later.
        is_peek: bool,
    },
    /// A forwarded request was refused as ambiguous, or would have been.
    Ambiguous(Objection),
}

/// Denials without a pause of ten minutes between them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DenialRun {
    /// Their number.
    pub count: u64,
    /// The time of the first one.
    pub first_ns: u64,
    /// The time of the last one.
    pub last_ns: u64,
}

/// What a table has of one hash.
#[derive(Debug, Default)]
pub(crate) struct FoundRuns {
    pub(crate) runs: Vec<(DenialKind, DenialRun)>,
    /// Denials of the hash up to this time may have been overwritten.
    pub(crate) lost_ns: Option<u64>,
}

#[derive(Debug, Default)]
struct Set {
    /// Each is a [`place`] with a kind. An unused one has [`Reason::Ok`], so no denial matches it.
    tags: [u64; WAYS],
    runs: [DenialRun; WAYS],
    /// The number of entries that were ever added, modulo 256.
    added: u8,
    /// The latest denial that was overwritten, or 0 without one.
    lost_ns: u64,
}

impl DenialTable {
    /// A table of at most `bytes`, but with one set at least.
    pub(crate) fn new(bytes: usize) -> Self {
        let sets = (bytes / size_of::<Mutex<Set>>()).max(1);
        Self((0..sets).map(|_| Mutex::default()).collect())
    }

    pub(crate) fn bytes(&self) -> usize {
        size_of_val(&*self.0)
    }

    /// Counts a denial. `hash` must be keyed, so that callers cannot choose their set.
    #[inline(always)]
    pub(crate) fn add(&self, now_ns: u64, hash: u64, kind: DenialKind) {
        let tag = place(hash, now_ns / SLOT_NS) | kind.to_bits();
        let mut set = self.set_of(tag).lock();
        if let Some(way) = set.tags.iter().position(|it| *it == tag) {
            let run = &mut set.runs[way];
            run.count += 1;
            // Threads read the clock before they get here, so their times are not in order.
            run.last_ns = run.last_ns.max(now_ns);
        } else {
            let oldest = usize::from(set.added) % WAYS;
            set.added = set.added.wrapping_add(1);
            set.lost_ns = set.lost_ns.max(set.runs[oldest].last_ns);
            set.tags[oldest] = tag;
            set.runs[oldest] = DenialRun { count: 1, first_ns: now_ns, last_ns: now_ns };
        }
    }

    /// Returns the denials of `hash` in the slots that `times_ns` touches, oldest first.
    pub(crate) fn find(&self, hash: u64, times_ns: &RangeInclusive<u64>) -> FoundRuns {
        let mut found = FoundRuns::default();
        for slot in times_ns.start() / SLOT_NS..=times_ns.end() / SLOT_NS {
            let place = place(hash, slot);
            let set = self.set_of(place).lock();
            for (tag, run) in set.tags.into_iter().zip(set.runs) {
                if tag & !KIND_BITS == place {
                    found.add(DenialKind::from_bits(tag), run);
                }
            }
            // Of all that the set has lost, only an entry of this slot can be the one in question.
            if set.lost_ns > *times_ns.start() && set.lost_ns / SLOT_NS >= slot {
                found.lost_ns = Some(set.lost_ns.min((slot + 1) * SLOT_NS));
            }
        }
        found
    }

    /// Scales the upper half of `tag` to the number of sets, which is cheaper than a remainder.
    #[inline(always)]
    fn set_of(&self, tag: u64) -> &Mutex<Set> {
        &self.0[(((tag >> 32) * self.0.len() as u64) >> 32) as usize]
    }
}

/// Identifies `hash` within `slot`. The golden ratio spreads one hash's slots evenly over the sets.
#[inline(always)]
fn place(hash: u64, slot: u64) -> u64 {
    hash.wrapping_add(slot.wrapping_mul(0x9e37_79b9_7f4a_7c15)) & !KIND_BITS
}

impl DenialKind {
    #[inline(always)]
    fn to_bits(self) -> u64 {
        let (cause, is_trial) = match self {
            Self::Verdict { reason, is_peek } => (reason as u64, is_peek),
            Self::Ambiguous(it) => (AMBIGUOUS_BIT | it.ambiguity() as u64, it.is_shadow()),
        };
        cause | if is_trial { TRIAL_BIT } else { 0 }
    }

    fn from_bits(tag: u64) -> Self {
        let cause = (tag & CAUSE_BITS) as usize;
        let is_trial = tag & TRIAL_BIT != 0;
        if tag & AMBIGUOUS_BIT != 0 {
            return Self::Ambiguous(Objection::new(Ambiguity::ALL[cause], is_trial));
        }
        Self::Verdict { reason: Reason::ALL[cause], is_peek: is_trial }
    }
}

impl FoundRuns {
    /// Joins `run` with the one before it, so that the result does not show where slots end.
    fn add(&mut self, kind: DenialKind, run: DenialRun) {
        match self.runs.iter_mut().rfind(|(other, _)| *other == kind) {
            Some((_, before)) if run.first_ns < before.last_ns + SLOT_NS => {
                before.count += run.count;
                before.last_ns = run.last_ns;
            }
            _ => self.runs.push((kind, run)),
        }
    }
}
