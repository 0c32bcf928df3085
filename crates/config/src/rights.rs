//! What a caller may do.

use std::fmt;
use std::ops::BitOr;

/// A class of requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Right {
    /// Checks, peeks, debits, reservations and their settlements.
    Check,
    /// Refunds, with which a caller can lift any limit. A file that grants it grants [`Self::Check`] too.
    Refund,
    /// The status, the metrics and explanations.
    Read,
    /// Operator commands. No `[[caller]]` can have it.
    Operate,
}

impl Right {
    /// The rights that a file can grant.
    pub const OF_CALLERS: [Self; 3] = [Self::Check, Self::Refund, Self::Read];

    /// The name in the file and in messages.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Check => "check",
            Self::Refund => "refund",
            Self::Read => "read",
            Self::Operate => "operate",
        }
    }
}

/// A set of rights.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rights(u8);

impl Rights {
    /// The empty set.
    pub const NONE: Self = Self(0);
    /// What a client on loopback may do if the file has neither a caller nor `anonymous`.
    pub const DEFAULT: Self = Self::NONE.with(Right::Check).with(Right::Read);
    /// All that a file can grant.
    pub const OPEN: Self = Self::DEFAULT.with(Right::Refund);
    /// What an operator may do.
    pub const ALL: Self = Self::OPEN.with(Right::Operate);

    /// Adds `right`.
    #[must_use]
    pub const fn with(self, right: Right) -> Self {
        Self(self.0 | 1 << right as u8)
    }

    /// Whether the set contains `right`.
    pub const fn has(self, right: Right) -> bool {
        self.0 == self.with(right).0
    }
}

/// The rights as a file lists them, such as `["check", "read"]`.
impl fmt::Display for Rights {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let granted = Right::OF_CALLERS.into_iter().filter(|right| self.has(*right));
        f.debug_list().entries(granted.map(Right::as_str)).finish()
    }
}

impl BitOr for Rights {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}
