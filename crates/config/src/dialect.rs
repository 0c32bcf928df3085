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
    /// draft-ietf-httpapi-ratelimit-headers from revision 08 to 11.
    RateLimit,
    /// `RateLimit-Limit`, `-Remaining`, `-Reset` in seconds from now, and `RateLimit-Policy`,
    /// following the same draft up to revision 06.
    RateLimit06,
    /// Like [`Self::RateLimit`], with the parameters of revision 12.
    RateLimit12,
}

impl Dialect {
    /// Every dialect.
    pub const ALL: [Self; 5] = [
        Self::XRateLimit,
        Self::XRateLimitDelta,
        Self::RateLimit,
        Self::RateLimit06,
        Self::RateLimit12,
    ];

    /// The name of the dialect in the configuration.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::XRateLimit => "x-ratelimit",
            Self::XRateLimitDelta => "x-ratelimit-delta",
            Self::RateLimit => "ratelimit",
            Self::RateLimit06 => "ratelimit-06",
            Self::RateLimit12 => "ratelimit-12",
        }
    }

    /// Whether `other` uses the same header names, which it would give another meaning.
    pub fn conflicts_with(self, other: Self) -> bool {
        let is_legacy = |it| matches!(it, Self::XRateLimit | Self::XRateLimitDelta);
        self != other && is_legacy(self) == is_legacy(other)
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

    /// Whether a dialect of the set has the header `RateLimit`, which lists the request's limits.
    pub fn lists_limits(self) -> bool {
        self.has(Dialect::RateLimit) || self.has(Dialect::RateLimit12)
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
