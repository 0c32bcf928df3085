//! For which times the buckets of one rule have all usage, so that a report can say when they may not.
//!
//! It names no key, because the keys that have lost usage are no longer known. Times are whole Unix
//! minutes, rounded up: calendar periods begin on those, and a flood then changes one only once a minute.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

const MINUTE_NS: u64 = 60_000_000_000;

/// Why a list of usage may lack some.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Omission {
    /// Some members cannot be reached.
    Members,
    /// The counts began within the period or after it.
    Start,
    /// The limit has evicted, sampled or had no room for keys that no table lists.
    Flood,
    /// Usage of any key has found no room or no leader, or a merge could not add it up. Or a member has run
    /// release 0.8.0, or the table has changed since a flood.
    Loss,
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
            Self::Exempt => "exempt",
        }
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
    /// The journal lacks a change.
    is_unsaved: AtomicBool,
    /// The peers lack a flood or a loss of this node.
    is_unshared: AtomicBool,
}

impl Default for Coverage {
    fn default() -> Self {
        Self {
            since: AtomicU64::new(Self::NEVER),
            flood: AtomicU64::new(0),
            loss: AtomicU64::new(0),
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
        self.note(&self.flood, unix_ns);
    }

    pub(crate) fn note_loss(&self, unix_ns: u64) {
        self.note(&self.loss, unix_ns);
    }

    /// Notes that the table has changed, so that a key which it lists may have been a victim of the last flood.
    pub(crate) fn widen_flood(&self) {
        self.note(&self.loss, self.flood.load(Ordering::Relaxed).saturating_mul(MINUTE_NS));
    }

    fn note(&self, last: &AtomicU64, unix_ns: u64) {
        let minute = unix_ns.div_ceil(MINUTE_NS);
        // All threads may come here in a flood, so write only for a change.
        if minute > last.load(Ordering::Relaxed) {
            last.fetch_max(minute, Ordering::Relaxed);
            self.mark_unsaved();
            self.is_unshared.store(true, Ordering::Release);
        }
    }

    /// What the usage from the Unix time `from_ns` on may lack.
    pub(crate) fn omissions_from(&self, from_ns: u64) -> impl Iterator<Item = Omission> {
        let causes = [Omission::Start, Omission::Flood, Omission::Loss].into_iter();
        let later = causes.zip(self.to_minutes()).filter(move |(_, at)| *at > from_ns / MINUTE_NS);
        later.map(|(cause, _)| cause)
    }

    /// The beginning, the last flood and the last loss.
    pub(crate) fn to_minutes(&self) -> [u64; 3] {
        [&self.since, &self.flood, &self.loss].map(|it| it.load(Ordering::Relaxed))
    }

    /// Takes the [`Self::to_minutes`] of a state that these buckets have merged, or that `replaces` them.
    pub(crate) fn adopt(&self, [since, flood, loss]: [u64; 3], replaces: bool) {
        let before = self.to_minutes();
        if replaces {
            self.end();
        }
        self.since.fetch_min(since, Ordering::Relaxed);
        self.flood.fetch_max(flood, Ordering::Relaxed);
        self.loss.fetch_max(loss, Ordering::Relaxed);
        if self.to_minutes() != before {
            self.mark_unsaved();
        }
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
