//! Says which quotas can be exact, and who has their buckets.

use super::compiled::Plan;
use crate::model::{EXACT_LOG_MAX, Quota, QuotaError};

impl Plan {
    /// Leaves the buckets of the exact limits to the leader.
    pub(crate) fn for_member(mut self) -> Self {
        self.all_rules_mut().for_each(|rule| rule.is_remote = rule.is_exact);
        self
    }
}

impl Quota {
    /// Checks that an exact limit can have this quota.
    ///
    /// # Errors
    /// The message says why not, and what to write instead.
    #[doc(hidden)]
    pub fn check_exact(&self) -> Result<(), QuotaError> {
        match *self {
            Self::Concurrency { .. } => Err(QuotaError::ExactSlots),
            Self::SlidingLog { limit, .. } if limit > EXACT_LOG_MAX => {
                Err(QuotaError::ExactLog(limit))
            }
            _ => Ok(()),
        }
    }
}
