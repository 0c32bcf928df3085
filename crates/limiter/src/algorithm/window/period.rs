//! The identity of a billing period, as counts, deltas and journals hold it.
//!
//! A period begins on a whole minute. Its *id* is that time in Unix milliseconds, with the revision in
//! place of the seconds and the billing day in place of the milliseconds. The id stands wherever another
//! window has its start, so it needs no memory and no format. A node that takes it for a time finds the same period.

use crate::model::BillingDay;

/// A month or year of one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Period {
    pub(super) start_ms: u64,
    /// The day on which it ends. `None` means that the key has no row, and follows the calendar.
    pub(super) day: Option<BillingDay>,
    /// How often the key's day has changed, up to [`REVISION_MAX`].
    pub(super) revision: u64,
}

impl Period {
    /// Returns `None` for a plain time: the window of a limit without billing days, or of release 0.4.
    pub(super) fn from_id(id: u64) -> Option<Self> {
        let day = match id % ADOPTED {
            UNLISTED => None,
            code => Some(BillingDay::new(u8::try_from(code / 32).ok()?, (code % 32) as u8)?),
        };
        Some(Self { start_ms: id - id % MINUTE_MS, day, revision: id % MINUTE_MS / SECOND_MS })
    }

    pub(super) fn to_id(self) -> u64 {
        let mark = self.revision * SECOND_MS + u64::from(day_code(self.day));
        (self.start_ms - self.start_ms % MINUTE_MS).saturating_add(mark)
    }

    /// The period after the key's row has got `day`.
    pub(super) fn revised(self, day: BillingDay) -> Self {
        if self.day == Some(day) {
            return self;
        }
        Self { day: Some(day), revision: (self.revision + 1).min(REVISION_MAX), ..self }
    }
}

/// The milliseconds of an id.
pub(super) fn day_code(day: Option<BillingDay>) -> u16 {
    day.map_or(UNLISTED_CODE, |it| 32 * u16::from(it.month()) + u16::from(it.day()))
}

/// Whether a saved `id` has [`ADOPTED`].
pub(super) fn is_adopted(id: u64) -> bool {
    id % SECOND_MS >= ADOPTED
}

/// `id` without [`ADOPTED`], which concerns no peer.
pub(super) fn shared_id(id: u64) -> u64 {
    if is_adopted(id) { id - ADOPTED } else { id }
}

/// A node adds this to an id that it saves, if its own row has another day. At the next start, that
/// row then does not look like a change. A count has it too while that row is missing.
pub(super) const ADOPTED: u64 = 500;
pub(super) const UNLISTED_CODE: u16 = 1;
const UNLISTED: u64 = UNLISTED_CODE as u64;
/// Further changes still apply, but a peer's former day can undo them until all tables agree.
const REVISION_MAX: u64 = 59;
const SECOND_MS: u64 = 1_000;
pub(super) const MINUTE_MS: u64 = 60_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_holds_every_day_after_any_number_of_changes() {
        let mut period = Period { start_ms: 1_835_391_600_000, day: None, revision: 0 };
        assert_eq!(Period::from_id(period.start_ms), None);
        assert_eq!(Period::from_id(period.to_id()), Some(period));
        let days = (1..=12).flat_map(|month| (1..=31).map(move |day| BillingDay::new(month, day)));
        for day in days.flatten() {
            period = period.revised(day);
            let ids = [period.to_id(), period.to_id() + ADOPTED];
            assert_eq!(ids.map(Period::from_id), [Some(period); 2]);
            assert_eq!(ids.map(is_adopted), [false, true]);
        }
        assert_eq!(period.revision, REVISION_MAX);
    }
}
