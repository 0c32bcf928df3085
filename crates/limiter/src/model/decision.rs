//! Decisions, and the verdicts of single limits.

/// A wait in nanoseconds, or [`Wait::NEVER`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Wait(u64);

impl Wait {
    /// No wait.
    pub const ZERO: Self = Self(0);
    /// The request can never pass, however long the client waits.
    pub const NEVER: Self = Self(u64::MAX);

    /// A wait of `ns` nanoseconds; `u64::MAX` is [`Wait::NEVER`].
    pub const fn from_ns(ns: u64) -> Self {
        Self(ns)
    }

    /// Nanoseconds, `u64::MAX` for never.
    pub fn to_ns(self) -> u64 {
        self.0
    }

    /// Returns milliseconds, rounded up, or `None` for [`Wait::NEVER`].
    pub fn to_ms(self) -> Option<u64> {
        (self != Self::NEVER).then(|| self.0.div_ceil(1_000_000))
    }

    /// Returns seconds, rounded up, or `None` for [`Wait::NEVER`]. HTTP and `CL.THROTTLE` use this
    /// unit.
    pub fn to_secs(self) -> Option<u64> {
        (self != Self::NEVER).then(|| self.0.div_ceil(1_000_000_000))
    }
}

/// The wait for a denial whose end the node cannot know: a full store, or isolation.
pub(crate) const UNKNOWN_WAIT: Wait = Wait::from_ns(1_000_000_000);

/// The reason for a decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
#[non_exhaustive]
pub enum Reason {
    /// Allowed.
    Ok = 0,
    /// The limit has too few units left.
    Limit = 1,
    /// The cluster has units left, but this node's share does not cover the cost yet, or
    /// members are missing.
    Share = 2,
    /// The node is isolated and the limit sets `when_isolated = "deny"`.
    Isolated = 3,
    /// The limit sets `deny = true`, or sets `missing = "deny"` and an attribute is missing.
    Deny = 4,
    /// The key is banned.
    Banned = 5,
    /// No limit matched and the configuration sets `unmatched = "deny"`.
    Unmatched = 6,
    /// The store is full and the configuration sets `when_full = "deny"`.
    Full = 7,
}

impl Reason {
    /// Every reason, in the order of its number on the wire.
    pub const ALL: [Self; 8] = [
        Self::Ok,
        Self::Limit,
        Self::Share,
        Self::Isolated,
        Self::Deny,
        Self::Banned,
        Self::Unmatched,
        Self::Full,
    ];

    /// The word used in JSON, logs and metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Limit => "limit",
            Self::Share => "share",
            Self::Isolated => "isolated",
            Self::Deny => "deny",
            Self::Banned => "banned",
            Self::Unmatched => "unmatched",
            Self::Full => "full",
        }
    }
}

/// How current this node's view of the other nodes' usage is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(u8)]
#[non_exhaustive]
pub enum Freshness {
    /// Every reachable peer sent data within the last two sync intervals.
    Synced = 0,
    /// A reachable peer was silent for two sync intervals.
    Stale = 1,
    /// Members are missing, so the decision uses this group's partition quota.
    Split = 2,
    /// The node does not have the cluster's usage yet.
    Starting = 3,
    /// There is no cluster.
    #[default]
    Alone = 4,
}

impl Freshness {
    /// Every freshness, in the order of its number on the wire.
    pub const ALL: [Self; 5] =
        [Self::Synced, Self::Stale, Self::Split, Self::Starting, Self::Alone];

    /// The word used in JSON, logs and metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Synced => "synced",
            Self::Stale => "stale",
            Self::Split => "split",
            Self::Starting => "starting",
            Self::Alone => "alone",
        }
    }
}

/// One limit's result for a request. All values refer to that limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Verdict<'p> {
    /// `name`, or `name/override`; empty when no limit matched.
    pub limit_name: &'p str,
    /// Whether this limit admits the request.
    pub allowed: bool,
    /// The reason for the result.
    pub reason: Reason,
    /// Whether the limit is in shadow mode: counted and reported, but not enforced.
    pub shadow: bool,
    /// The bucket's capacity, in units. `None` means that no capacity applies, as for an unlimited
    /// or unmatched request.
    pub limit: Option<u64>,
    /// The whole units left after this request, at most `limit`. It is `None` if `limit` is.
    pub remaining: Option<u64>,
    /// The time until the bucket is full again.
    pub reset_after: Wait,
    /// The shortest wait after which the same request would pass, assuming no other requests. It is
    /// zero if the request is admitted, and at most a second if open reservations hold the units.
    pub retry_after: Wait,
    /// How long the caller must wait before it proceeds with an admitted request.
    pub delay: Wait,
    /// The time that an empty bucket takes to fill, which is the window of `limit`. It is zero if
    /// `limit` is `None`.
    pub window: Wait,
    /// Whether response headers may describe the limit. See [`crate::Limit::with_headers`].
    pub has_headers: bool,
    /// The denial comes from the block of a lockout, or from the bucket of all keys without room.
    pub(crate) is_indirect: bool,
}

impl<'p> Verdict<'p> {
    /// A verdict without a bucket. [`Reason::Ok`] admits, and any other reason denies permanently.
    #[inline]
    pub fn uncounted(limit_name: &'p str, reason: Reason) -> Self {
        let allowed = reason == Reason::Ok;
        Self {
            limit_name,
            allowed,
            reason,
            shadow: false,
            limit: None,
            remaining: None,
            reset_after: Wait::ZERO,
            retry_after: if allowed { Wait::ZERO } else { Wait::NEVER },
            delay: Wait::ZERO,
            window: Wait::ZERO,
            has_headers: true,
            is_indirect: false,
        }
    }

    /// Whether the limit denies the request for its key's own usage. A block, a full store or a missing
    /// member would deny an honest request too.
    #[doc(hidden)]
    pub fn is_own_excess(&self) -> bool {
        self.reason == Reason::Limit && !self.is_indirect
    }

    /// Whether this verdict is stricter than `other`. A denial beats an admission. Among denials
    /// the longer wait wins, and among admissions the smaller remaining fraction of a limit with
    /// headers.
    pub(crate) fn is_stricter_than(&self, other: &Self) -> bool {
        match (self.allowed, other.allowed) {
            (false, false) => self.retry_after > other.retry_after,
            (true, true) => self.has_less_left_than(other),
            (allowed, _) => !allowed,
        }
    }

    fn has_less_left_than(&self, other: &Self) -> bool {
        let share = |verdict: &Self| verdict.remaining.zip(verdict.limit);
        match (share(self), share(other)) {
            (Some(_), Some(_)) if self.has_headers != other.has_headers => self.has_headers,
            (Some((left, limit)), Some((other_left, other_limit))) => {
                u128::from(left) * u128::from(other_limit)
                    < u128::from(other_left) * u128::from(limit)
            }
            (mine, other) => mine.is_some() && other.is_none(),
        }
    }
}

/// The limiter's answer to one request.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Decision<'p> {
    /// The deciding limit's verdict. For a denial, this is the denying limit with the longest wait.
    /// Otherwise it is the limit with the lowest `remaining / limit`, among those with headers if any.
    pub verdict: Verdict<'p>,
    /// How current the node's view of the cluster's usage is.
    pub freshness: Freshness,
    /// The age of the stalest reachable peer's last update, in milliseconds.
    pub stale_ms: u32,
    /// The verdict of every applicable limit, in configuration order. It is empty unless the
    /// request sets `details`.
    pub details: Vec<Verdict<'p>>,
}

impl<'p> Decision<'p> {
    /// A decision without details, as a test's stand-in for a limiter would make it.
    pub fn new(verdict: Verdict<'p>, freshness: Freshness) -> Self {
        Self { verdict, freshness, stale_ms: 0, details: Vec::new() }
    }

    /// Whether a wait for the peers might have avoided this denial. It cannot bring back a missing one.
    #[doc(hidden)]
    pub fn lacks_share(&self) -> bool {
        self.verdict.reason == Reason::Share && self.freshness != Freshness::Split
    }
}
