//! The usage of a bucket in a form that outlives the process: it has no rule number and no clock
//! reading.

use super::limit_record::LimitRecord;
use super::request::Terms;

/// The usage of one bucket at the moment of saving.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SavedBucket {
    /// [`crate::internals::Rule::id`] of its limit.
    pub rule: u64,
    /// [`crate::internals::BucketId::hash`] of the bucket.
    pub hash: u64,
    /// The parameters, if the bucket belongs to the per-request limit.
    pub terms: Option<Terms>,
    /// What the bucket has spent.
    pub usage: SavedUsage,
}

impl SavedBucket {
    /// Whether it has a key's usage. It may instead describe a full bucket, or a limit.
    pub fn has_usage(&self) -> bool {
        self.usage != SavedUsage::Nothing && !LimitRecord::is_one(self)
    }
}

/// What a bucket has spent, by algorithm.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SavedUsage {
    /// The bucket is full.
    Nothing,
    /// A token or leaky bucket.
    Level {
        /// The ticks by which the bucket is below full.
        missing: u64,
        /// Ticks in a nanosecond.
        per_ns: u64,
        /// Ticks in a unit.
        per_unit: u64,
    },
    /// A fixed or sliding window.
    Window {
        /// The start of the current window, in milliseconds of Unix time.
        start_ms: u64,
        /// The length of the current window.
        length_ms: u64,
        /// The time until the current window ends.
        left_ns: u64,
        /// The units in the previous, the current and the next window.
        units: [u64; 3],
    },
    /// A sliding log: ages in milliseconds with their units, newest first. A last age without units is
    /// the log's period.
    Log(Vec<(u64, u64)>),
}

impl SavedUsage {
    /// The period of a log, if it names one. Releases up to 0.7.0 and the voters do not save it.
    pub(crate) fn log_period_ms(&self) -> Option<u64> {
        let Self::Log(ages) = self else { return None };
        let [.., (period_ms, 0)] = ages[..] else { return None };
        Some(period_ms)
    }
}

/// Which buckets to save. Each scope tracks its changes separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SaveScope {
    /// The buckets that take longer than a minute to refill.
    Lasting,
    /// Every bucket.
    All,
}

/// How loaded usage combines with the usage that a bucket has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoadMode {
    /// The loaded usage is newer, and replaces it.
    Replace,
    /// The loaded usage replaces all but this node's unpublished usage. A node that publishes
    /// nothing cannot tell those apart, and keeps the larger one.
    Published,
    /// Both may describe the same units, so the larger one stays.
    Larger,
}

/// What became of the buckets of a load.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LoadCounts {
    /// Buckets whose limit does not count here. They are retired.
    pub unknown: u64,
    /// Buckets for which the store had no room.
    pub dropped: u64,
    /// Buckets that were saved under another rate, window or billing day.
    pub converted: u64,
}
