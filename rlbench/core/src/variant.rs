//! The variants that the benchmarks compare. A variant is a limiter, its limits and a way to call it.

use std::fmt;

use clap::ValueEnum;
use serde::{Serialize, Serializer};

/// A limiter under measurement. All but the last two are rlnode.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Variant {
    /// Single checks of one token bucket
    Single,
    /// The same in batches of 16
    Batch,
    /// Single checks on a member of three, with its sync rounds
    Member,
    /// The same in batches of 16
    MemberBatch,
    /// 10 limits for different endpoints, of which one matches
    #[value(name = "limits-10")]
    Limits10,
    /// 100 such limits
    #[value(name = "limits-100")]
    Limits100,
    /// 1,000 such limits
    #[value(name = "limits-1000")]
    Limits1000,
    /// 2 limits that all match
    #[value(name = "matching-2")]
    Matching2,
    /// 4 such limits
    #[value(name = "matching-4")]
    Matching4,
    /// 10 such limits
    #[value(name = "matching-10")]
    Matching10,
    /// One fixed window
    Window,
    /// The per-request limit
    PerRequest,
    /// governor 0.10.4 with its defaults, and a new `String` for each check
    GovernorString,
    /// governor 0.10.4 with ahash, and byte arrays as keys
    GovernorTuned,
}

impl Variant {
    /// The variants that the others are compared with.
    pub(crate) const BASELINES: [Self; 3] =
        [Self::Single, Self::GovernorString, Self::GovernorTuned];

    /// Whether the limiter is a cluster member.
    pub(crate) fn is_member(self) -> bool {
        matches!(self, Self::Member | Self::MemberBatch)
    }

    /// Whether the limiter gets batches.
    pub(crate) fn is_batched(self) -> bool {
        matches!(self, Self::Batch | Self::MemberBatch)
    }
}

impl fmt::Display for Variant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&name_of(self))
    }
}

impl Serialize for Variant {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// The name of `value` on the command line.
pub(crate) fn name_of(value: &impl ValueEnum) -> String {
    value.to_possible_value().expect("no value is skipped").get_name().to_owned()
}
