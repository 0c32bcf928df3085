//! The cases of `rlbench core`: a number of keys, and the variants that take turns on them.

use clap::ValueEnum;

use crate::variant::Variant::{self, *};

/// A comparison of several variants under one workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum CoreCase {
    /// One key, for which the threads compete
    Hot,
    /// 1,000 keys, which fit into the CPU's cache
    #[value(name = "1k")]
    Thousand,
    /// A million keys
    #[value(name = "1m")]
    Million,
    /// Ten million keys
    #[value(name = "10m")]
    TenMillion,
    /// 1 to 1,000 limits, of which one matches; a million keys
    Limits,
    /// 1 to 10 limits that all match; a million keys
    Matching,
}

impl CoreCase {
    /// The number of distinct keys.
    pub(crate) fn keys(self) -> u64 {
        match self {
            Self::Hot => 1,
            Self::Thousand => 1_000,
            Self::Million | Self::Limits | Self::Matching => 1_000_000,
            Self::TenMillion => 10_000_000,
        }
    }

    /// The default numbers of threads.
    pub(crate) fn threads(self) -> &'static [u8] {
        if matches!(self, Self::Limits | Self::Matching) { &[1] } else { &[1, 2] }
    }

    /// The default variants.
    pub(crate) fn variants(self) -> &'static [Variant] {
        match self {
            Self::Hot | Self::Thousand | Self::Million => {
                &[Single, Batch, Member, MemberBatch, GovernorString, GovernorTuned]
            }
            // Filling the members takes too long.
            Self::TenMillion => &[Single, Batch, GovernorString, GovernorTuned],
            Self::Limits => &[Single, Limits10, Limits100, Limits1000],
            Self::Matching => &[Single, Matching2, Matching4, Matching10],
        }
    }
}

/// The rate of every limit, in units per second. No thread can reach it with this many `keys`.
pub(crate) fn rate_per_s(keys: u64) -> u32 {
    if keys == 1 { 1_000_000_000 } else { 1_000_000 }
}
