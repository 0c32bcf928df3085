//! The settings of a lockout, and where a key stands in it.

use std::time::Duration;

use super::decision::Wait;

/// The most steps of a lockout. A check looks each of them up.
pub const LOCKOUT_STEPS_MAX: usize = 8;

/// A shorter block could be over before the peers have heard of it.
const BLOCK_MIN: Duration = Duration::from_secs(1);
const TIME_MAX: Duration = Duration::from_hours(365 * 24);
/// Storage skips usage that lasts for a minute or less.
const MEMORY_MIN: Duration = Duration::from_secs(61);
const DEFAULT_QUIET: Duration = Duration::from_hours(24);
/// The start of each block is stored for the quiet period. This bounds how many a key can collect.
const QUIET_BLOCKS_MAX: u32 = 1_000;

/// For how long a limit blocks a key that exceeds it. See [`crate::Limit::with_lockout`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lockout {
    steps: Vec<Duration>,
    forget_after: Duration,
}

impl Lockout {
    /// The first block of a key lasts for the first of `steps`, the next one for the second, and so
    /// on. The last step repeats.
    ///
    /// # Errors
    /// Fails unless there are 1 to 8 steps of a second to a year, none of them
    /// shorter than the one before.
    pub fn new(steps: Vec<Duration>) -> Result<Self, LockoutError> {
        let Some(longest) = steps.last().filter(|_| steps.len() <= LOCKOUT_STEPS_MAX) else {
            return Err(LockoutError::Steps);
        };
        if !steps.iter().all(|it| (BLOCK_MIN..=TIME_MAX).contains(it)) {
            return Err(LockoutError::Length);
        } else if !steps.is_sorted() {
            return Err(LockoutError::Order);
        }
        let forget_after = match steps.len() {
            1 => Duration::ZERO,
            _ => DEFAULT_QUIET.min(*longest * QUIET_BLOCKS_MAX),
        };
        Ok(Self { steps, forget_after })
    }

    /// Lets a key begin with the first step again once its last block has been over for `quiet`. The
    /// default is a day, or 1,000 times the last step if that is less.
    ///
    /// # Errors
    /// Fails if there is only one step, or if `quiet` is below a second, or above a year or 1,000
    /// times the last step.
    pub fn with_forget_after(self, quiet: Duration) -> Result<Self, LockoutError> {
        let most = TIME_MAX.min(self.longest() * QUIET_BLOCKS_MAX);
        if self.steps.len() == 1 {
            Err(LockoutError::SingleStep)
        } else if !(BLOCK_MIN..=most).contains(&quiet) {
            Err(LockoutError::Quiet(most))
        } else {
            Ok(Self { forget_after: quiet, ..self })
        }
    }

    /// Returns the length of each block.
    pub fn steps(&self) -> &[Duration] {
        &self.steps
    }

    /// See [`Self::with_forget_after`]. With a single step, it is zero.
    pub fn forget_after(&self) -> Duration {
        self.forget_after
    }

    /// How long the start of a block is kept.
    pub(crate) fn memory(&self) -> Duration {
        MEMORY_MIN.max(self.longest() + self.forget_after)
    }

    pub(crate) fn longest(&self) -> Duration {
        *self.steps.last().expect("a lockout has a step")
    }

    /// Where a key stands whose latest block of each step began `age_of` that step ago.
    pub(crate) fn standing(
        &self,
        mut age_of: impl FnMut(usize) -> Option<Duration>,
    ) -> LockoutStanding {
        let wait =
            |time: Duration| Wait::from_ns(time.as_nanos().try_into().expect("two years fit"));
        let mut standing = LockoutStanding::CLEAN;
        for (stored, age) in (0..LOCKOUT_STEPS_MAX).filter_map(|it| Some((it, age_of(it)?))) {
            // A step that a reload has dropped counts as the last one.
            let index = stored.min(self.steps.len() - 1);
            let length = self.steps[index];
            let counts_for = length + self.forget_after;
            if age < counts_for {
                standing = LockoutStanding {
                    step: index + 1,
                    blocked_for: standing.blocked_for.max(wait(length.saturating_sub(age))),
                    forgotten_after: standing
                        .forgotten_after
                        .max(wait(counts_for.saturating_sub(age))),
                };
            }
        }
        standing
    }
}

/// Why the times of a [`Lockout`] are invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LockoutError {
    /// There are no steps, or too many.
    #[error("a lockout has 1 to {LOCKOUT_STEPS_MAX} steps; the last repeats")]
    Steps,
    /// A step is too short or too long.
    #[error("a block lasts from `1s` to `365d`; write a time in between")]
    Length,
    /// The steps do not ascend.
    #[error("a block is shorter than the one before it; put the shortest first")]
    Order,
    /// A single step has a quiet period.
    #[error("a lockout with one step has nothing to forget; add a step, or drop this")]
    SingleStep,
    /// The quiet period is below a second, or above this time.
    #[error(
        "the quiet period is at most a year, and {QUIET_BLOCKS_MAX} times the last step; write `1s` \
         to `{}s`",
        .0.as_secs()
    )]
    Quiet(Duration),
}

/// Where a key stands in a [`Lockout`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LockoutStanding {
    /// The step of its latest block, from 1. It is 0 if there was none, or if that is forgotten.
    pub step: usize,
    /// The rest of that block, which is zero once it is over.
    pub blocked_for: Wait,
    /// The time until the steps are forgotten, unless another block begins.
    pub forgotten_after: Wait,
}

impl LockoutStanding {
    pub(crate) const CLEAN: Self =
        Self { step: 0, blocked_for: Wait::ZERO, forgotten_after: Wait::ZERO };
}

/// The hash of a step's bucket, which all releases must agree on. `hash` is the key's own bucket.
pub(crate) fn step_hash(hash: u64, step: usize) -> u64 {
    hash ^ ((step as u64 + 1) << STEP_SHIFT)
}

/// What the hashes of a key's bucket and of all its steps have in common.
pub(crate) fn step_stem(hash: u64) -> u64 {
    hash & !(STEP_BITS << STEP_SHIFT)
}

/// The bits in which they differ. These four weigh least in the choice of a shard, so one lock covers
/// a key's bucket and its steps.
pub(crate) const STEP_BITS: u64 = 0xf;
pub(crate) const STEP_SHIFT: u32 = 32;
