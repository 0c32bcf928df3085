//! The conventions for rate limit headers that a node can use. The server builds the headers.

use std::fmt;

/// A convention for rate limit headers. `Retry-After` belongs to no dialect: every denial with a
/// finite wait has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// `X-RateLimit-Limit`, `-Remaining`, and `-Reset` in Unix seconds.
    XRateLimit,
    /// The same with `-Reset` in seconds from now.
    XRateLimitDelta,
    /// `RateLimit` and `RateLimit-Policy` as structured field lists, following
    /// draft-ietf-httpapi-ratelimit-headers from revision 08.
    RateLimit,
    /// `RateLimit-Limit`, `-Remaining`, `-Reset` in seconds from now, and `RateLimit-Policy`,
    /// following the same draft up to revision 06.
    RateLimit06,
}

impl Dialect {
    /// Every dialect.
    pub const ALL: [Self; 4] =
        [Self::XRateLimit, Self::XRateLimitDelta, Self::RateLimit, Self::RateLimit06];

    /// The name of the dialect in the configuration.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::XRateLimit => "x-ratelimit",
            Self::XRateLimitDelta => "x-ratelimit-delta",
            Self::RateLimit => "ratelimit",
            Self::RateLimit06 => "ratelimit-06",
        }
    }

    /// The dialect that uses the same header names with a different meaning.
    pub fn conflicting(self) -> Self {
        match self {
            Self::XRateLimit => Self::XRateLimitDelta,
            Self::XRateLimitDelta => Self::XRateLimit,
            Self::RateLimit => Self::RateLimit06,
            Self::RateLimit06 => Self::RateLimit,
        }
    }

    const fn bit(self) -> u8 {
        1 << self as u8
    }
}

/// A set of dialects. A response has the headers of all of them.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Dialects(u8);

impl Dialects {
    /// The empty set, which leaves only `Retry-After`.
    pub const NONE: Self = Self(0);

    /// Returns the set with `dialect` added.
    #[must_use]
    pub const fn with(self, dialect: Dialect) -> Self {
        Self(self.0 | dialect.bit())
    }

    /// Whether the set contains `dialect`.
    pub fn has(self, dialect: Dialect) -> bool {
        self.0 & dialect.bit() != 0
    }
}

impl Default for Dialects {
    fn default() -> Self {
        Self::NONE.with(Dialect::XRateLimit).with(Dialect::RateLimit)
    }
}

impl fmt::Debug for Dialects {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(Dialect::ALL.iter().filter(|dialect| self.has(**dialect))).finish()
    }
}
