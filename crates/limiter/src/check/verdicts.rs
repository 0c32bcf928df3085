//! Builds the verdict of each rule, and finds the strictest.

use crate::bucket::{BucketDenial, BucketReading};
use crate::model::{Reason, Verdict, Wait};

#[inline(always)]
pub(super) fn verdict(
    limit_name: &str,
    shadow: bool,
    denial: Option<BucketDenial>,
    reading: Option<BucketReading>,
) -> Verdict<'_> {
    let (reason, retry_after) = denial.unwrap_or((Reason::Ok, Wait::ZERO));
    Verdict {
        limit_name,
        allowed: denial.is_none(),
        reason,
        shadow,
        limit: reading.map(|it| it.limit),
        remaining: reading.map(|it| it.remaining),
        reset_after: reading.map_or(Wait::ZERO, |it| it.reset_after),
        retry_after,
        delay: Wait::ZERO,
        window: reading.map_or(Wait::ZERO, |it| it.window),
        has_headers: true,
        is_indirect: false,
    }
}

/// Collects the verdicts of one request.
pub(crate) struct Verdicts<'l> {
    pub(super) strictest: Option<Verdict<'l>>,
    /// The longest delay, which is that of the [fastest queue](crate::bucket::QueueOffer).
    pub(super) delay: Wait,
    pub(super) details: Option<Vec<Verdict<'l>>>,
}

impl<'l> Verdicts<'l> {
    pub(super) fn new(has_details: bool) -> Self {
        Self { strictest: None, delay: Wait::ZERO, details: has_details.then(Vec::new) }
    }

    pub(crate) fn of(has_details: bool, all: impl IntoIterator<Item = Verdict<'l>>) -> Self {
        let mut verdicts = Self::new(has_details);
        all.into_iter().for_each(|verdict| verdicts.add(verdict));
        verdicts
    }

    #[inline(always)]
    pub(super) fn add(&mut self, verdict: Verdict<'l>) {
        if let Some(details) = &mut self.details {
            details.push(verdict);
        }
        if !verdict.shadow {
            self.delay = self.delay.max(verdict.delay);
            if self.strictest.as_ref().is_none_or(|strictest| verdict.is_stricter_than(strictest)) {
                self.strictest = Some(verdict);
            }
        }
    }
}
