//! The origins of the rows that say what resets have forgiven. `replica/resets.rs` explains those rows.
//!
//! No process has such an origin, and no vector lists one. Its number says for how long its rows last.

use std::ops::Range;

/// The first of these origins. It also alters the identity of a limit in a saved row.
pub(super) const FORGIVEN: u64 = u64::from_le_bytes(*b"\0forgive");

/// The origin of the resets that last for 2 to the power of this many nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ResetOrigin(u8);

impl ResetOrigin {
    /// The numbers of all of them.
    pub(crate) const ALL: Range<u64> = FORGIVEN..FORGIVEN + u64::BITS as u64;

    /// That of a reset whose usage would have counted for up to `lasts_ns`.
    pub(crate) fn lasting(lasts_ns: u64) -> Self {
        let power = lasts_ns.checked_next_power_of_two().unwrap_or(u64::MAX).ilog2();
        Self(u8::try_from(power).expect("it is below 64"))
    }

    /// Returns `None` for the origin of a process.
    pub(crate) fn from_origin(origin: u64) -> Option<Self> {
        let power = u8::try_from(origin.wrapping_sub(FORGIVEN)).ok()?;
        Self::ALL.contains(&origin).then_some(Self(power))
    }

    pub(crate) fn to_origin(self) -> u64 {
        FORGIVEN + u64::from(self.0)
    }

    /// Its place among [`Self::ALL`].
    pub(crate) fn index(self) -> u16 {
        self.0.into()
    }

    pub(crate) fn lifetime_ns(self) -> u64 {
        1 << self.0
    }
}
