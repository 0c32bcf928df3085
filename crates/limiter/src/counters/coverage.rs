//! For which times the buckets of one rule have all usage, so that a report can say when they may not.
//!
//! The victims of a flood or a loss are no longer known, so those concern all keys. A change of the table
//! casts [doubt](KeyDoubts) only on the keys that it has changed. Times are whole Unix minutes, rounded up:
//! calendar periods begin on those, and a flood then changes one only once a minute.

use std::panic::RefUnwindSafe;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use compact::SortedMap;
use parking_lot::Mutex;

const MINUTE_NS: u64 = 60_000_000_000;
/// The most keys of one rule with doubts, which take about 3 MB. A further doubt counts as a loss.
const DOUBTED_KEYS_MAX: usize = 65_536;

/// Why a list of usage may lack some.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Omission {
    /// Some members cannot be reached.
    Members,
    /// The counts began within the period or after it, or may have been interrupted since.
    Start,
    /// The limit has evicted, sampled or had no room for keys that no table listed then.
    Flood,
    /// Usage of any key has found no room or no leader, or a merge could not add it up. Or too many rows
    /// have changed to tell which.
    Loss,
    /// The key has had usage in the periods of another billing day, span or time zone.
    Moved,
    /// An operator or the allow list admits the key without counting it.
    Exempt,
}

impl Omission {
    /// The name in reports.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Members => "members",
            Self::Start => "start",
            Self::Flood => "flood",
            Self::Loss => "loss",
            Self::Moved => "moved",
            Self::Exempt => "exempt",
        }
    }
}

/// What may be lacking in the usage of one key, beyond that of the others. 0 means never.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct KeyDoubts {
    /// The last flood before the key has got its row.
    pub(crate) flood: u64,
    /// The last [`Omission::Moved`].
    pub(crate) moved: u64,
}

impl KeyDoubts {
    fn latest(self) -> u64 {
        self.flood.max(self.moved)
    }
}

#[derive(Debug)]
pub(crate) struct Coverage {
    /// The buckets have been counting calendar periods from then on.
    since: AtomicU64,
    /// The last [`Omission::Flood`].
    flood: AtomicU64,
    /// The last [`Omission::Loss`].
    loss: AtomicU64,
    /// The last flood, if the state that was loaded last has had other rows. That counts as a loss.
    flood_of_other_rows: AtomicU64,
    keys: Mutex<SortedMap<u64, KeyDoubts>>,
    /// The journal lacks a change.
    is_unsaved: AtomicBool,
    /// The peers lack a flood, a loss or a doubt of this node.
    is_unshared: AtomicBool,
}

// The public `Plan` has this trait. A panic cannot leave the doubts invalid.
impl RefUnwindSafe for Coverage {}

impl Default for Coverage {
    fn default() -> Self {
        Self {
            since: AtomicU64::new(Self::NEVER),
            flood: AtomicU64::new(0),
            loss: AtomicU64::new(0),
            flood_of_other_rows: AtomicU64::new(0),
            keys: Mutex::default(),
            is_unsaved: AtomicBool::new(false),
            is_unshared: AtomicBool::new(false),
        }
    }
}

impl Coverage {
    /// The beginning while no period is being counted.
    pub(crate) const NEVER: u64 = u64::MAX;

    /// Notes that the rule counts calendar periods at `unix_ns`. Only the first call has an effect.
    pub(crate) fn begin(&self, unix_ns: u64) {
        if self.since.load(Ordering::Relaxed) == Self::NEVER {
            self.since.fetch_min(unix_ns.div_ceil(MINUTE_NS), Ordering::Relaxed);
            self.mark_unsaved();
        }
    }

    /// Vouches for no period any more, until the next [`Self::begin`] or a peer does.
    pub(crate) fn end(&self) {
        self.since.store(Self::NEVER, Ordering::Relaxed);
    }

    pub(crate) fn note_flood(&self, unix_ns: u64) {
        self.share_if(self.raise(&self.flood, unix_ns.div_ceil(MINUTE_NS)));
    }

    pub(crate) fn note_loss(&self, unix_ns: u64) {
        self.share_if(self.raise(&self.loss, unix_ns.div_ceil(MINUTE_NS)));
    }

    /// Notes that the bucket `hash` has had usage in another grid of periods until `unix_ns`.
    #[cold]
    pub(crate) fn note_moved(&self, hash: u64, unix_ns: u64) {
        let doubts = KeyDoubts { flood: 0, moved: unix_ns.div_ceil(MINUTE_NS) };
        self.share_if(self.adopt_doubts(hash, doubts));
    }

    /// Notes that the buckets `hashes` have got rows, which did not protect them from the last flood.
    pub(crate) fn note_listed(&self, hashes: impl Iterator<Item = u64>) {
        let flood @ 1.. = self.flood.load(Ordering::Relaxed) else { return };
        for hash in hashes {
            self.share_if(self.adopt_doubts(hash, KeyDoubts { flood, moved: 0 }));
        }
    }

    /// Returns whether `minute` is news.
    fn raise(&self, last: &AtomicU64, minute: u64) -> bool {
        // All threads may come here in a flood, so write only for a change.
        let is_later = minute > last.load(Ordering::Relaxed);
        if is_later {
            last.fetch_max(minute, Ordering::Relaxed);
            self.mark_unsaved();
        }
        is_later
    }

    fn share_if(&self, is_news: bool) {
        if is_news {
            self.is_unshared.store(true, Ordering::Release);
        }
    }

    /// What the usage of the bucket `hash` may lack from the Unix time `from_ns` on. If it `is_listed`, it is
    /// neither evicted nor sampled.
    pub(crate) fn omissions_from(
        &self,
        (hash, is_listed): (u64, bool),
        from_ns: u64,
    ) -> impl Iterator<Item = Omission> {
        let doubts = self.keys.lock().get(&hash).copied().unwrap_or_default();
        let [flood, loss] = self.incidents();
        let causes = [
            (Omission::Start, self.since()),
            (Omission::Flood, if is_listed { doubts.flood } else { flood }),
            (Omission::Loss, loss),
            (Omission::Moved, doubts.moved),
        ];
        causes.into_iter().filter(move |(_, at)| *at > from_ns / MINUTE_NS).map(|(cause, _)| cause)
    }

    /// The beginning.
    pub(crate) fn since(&self) -> u64 {
        self.since.load(Ordering::Relaxed)
    }

    /// The last flood and the last loss.
    pub(crate) fn incidents(&self) -> [u64; 2] {
        let loss = self.loss.load(Ordering::Relaxed);
        let of_other_rows = self.flood_of_other_rows.load(Ordering::Relaxed);
        [self.flood.load(Ordering::Relaxed), loss.max(of_other_rows)]
    }

    pub(crate) fn doubts(&self) -> SortedMap<u64, KeyDoubts> {
        self.keys.lock().clone()
    }

    /// Takes the [`Self::since`] of a state that these buckets have merged, or that `replaces` them.
    pub(crate) fn adopt_since(&self, since: u64, replaces: bool) {
        let before = self.since();
        if replaces {
            self.end();
        }
        self.since.fetch_min(since, Ordering::Relaxed);
        if self.since() != before {
            self.mark_unsaved();
        }
    }

    /// Takes the [`Self::incidents`] of another state.
    pub(crate) fn adopt_incidents(&self, [flood, loss]: [u64; 2]) {
        self.raise(&self.flood, flood);
        self.raise(&self.loss, loss);
    }

    /// Notes whether a loaded state `has_other_rows`, of which nobody knows which. The last call counts,
    /// because a journal also has the states from before each reload.
    pub(crate) fn compare_rows(&self, has_other_rows: bool) {
        let flood = if has_other_rows { self.flood.load(Ordering::Relaxed) } else { 0 };
        self.flood_of_other_rows.store(flood, Ordering::Relaxed);
    }

    /// Adds `new` to the doubts of the bucket `hash`, and returns whether that is news.
    pub(crate) fn adopt_doubts(&self, hash: u64, new: KeyDoubts) -> bool {
        let mut keys = self.keys.lock();
        if keys.len() >= DOUBTED_KEYS_MAX && !keys.contains_key(&hash) {
            return self.raise(&self.loss, new.latest());
        }
        let doubts = keys.entry(hash).or_default();
        let both =
            KeyDoubts { flood: doubts.flood.max(new.flood), moved: doubts.moved.max(new.moved) };
        let is_news = std::mem::replace(doubts, both) != both;
        if is_news {
            self.mark_unsaved();
        }
        is_news
    }

    /// Forgets the doubts that concern no usage from the Unix time `from_ns` on.
    pub(crate) fn forget_doubts(&self, from_ns: u64) {
        self.keys.lock().retain(|_, doubts| doubts.latest() > from_ns / MINUTE_NS);
    }

    pub(crate) fn mark_unsaved(&self) {
        self.is_unsaved.store(true, Ordering::Release);
    }

    pub(crate) fn take_unsaved(&self) -> bool {
        self.is_unsaved.swap(false, Ordering::Acquire)
    }

    pub(crate) fn take_unshared(&self) -> bool {
        self.is_unshared.swap(false, Ordering::Acquire)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubts_beyond_the_bound_concern_all_keys_and_old_ones_make_room() {
        let coverage = Coverage::default();
        coverage.begin(0);
        let omissions = |hash| Vec::from_iter(coverage.omissions_from((hash, true), 0));
        let most = DOUBTED_KEYS_MAX as u64;
        (0..most).for_each(|hash| coverage.note_moved(hash, MINUTE_NS));
        assert_eq!([omissions(0), omissions(most)], [vec![Omission::Moved], Vec::new()]);
        coverage.note_moved(0, 2 * MINUTE_NS);
        coverage.note_moved(most, MINUTE_NS);
        assert_eq!(omissions(most + 1), [Omission::Loss]);
        coverage.forget_doubts(MINUTE_NS);
        assert_eq!(coverage.doubts().len(), 1);
    }
}
