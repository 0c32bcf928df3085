//! Bans and key overrides, as nodes replicate and list them.

use super::quota::calendar_of;
use crate::model::{CalendarSpan, Quota, Rate, Subject, Window};
use crate::plan::{DigestKey, Digester, FormerMask, Rule, is_abbreviation, is_mask};

/// The target of a replicated operator command.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CommandTarget {
    /// A ban.
    Ban(Subject),
    /// The parameters of one bucket.
    Override {
        /// [`crate::internals::Rule::id`] of its limit.
        rule: u64,
        /// [`crate::internals::BucketId::hash`] of the bucket.
        hash: u64,
    },
}

impl CommandTarget {
    /// Whether it is a ban that has only a digest of its key.
    pub fn needs_digest_key(&self) -> bool {
        matches!(self, Self::Ban(Subject::Key(key)) if is_mask(key) || is_abbreviation(key))
    }

    /// The target that names the same callers under another secret, if there is one. `digest_key` is
    /// that of the target's own secret.
    pub fn under_other_secret(self, digest_key: Option<DigestKey>) -> Option<Self> {
        match &self {
            Self::Ban(Subject::Key(key)) if self.needs_digest_key() => {
                let digest_key = digest_key?;
                let number = Digester::with_key(&digest_key).mask_number(key);
                Some(Self::Ban(Subject::Key(FormerMask { number, digest_key }.to_stored())))
            }
            Self::Ban(_) => Some(self),
            Self::Override { .. } => None,
        }
    }
}

/// The parameters that an operator set for one bucket. The limit's algorithm interprets them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum KeyParameters {
    /// Denies every request.
    Deny,
    /// Admits every request.
    Unlimited,
    /// The parameters of a token or leaky bucket.
    Level {
        /// Units per `period_ns`.
        count: u64,
        /// The refill period, in nanoseconds.
        period_ns: u64,
        /// The capacity, in units.
        burst: u64,
    },
    /// The parameters of a window, log or concurrency limit.
    Count {
        /// Units per window.
        limit: u64,
        /// The window length, in nanoseconds. `None` keeps the limit's own.
        period_ns: Option<u64>,
    },
    /// The parameters of a calendar window, in the calendar that the key has otherwise.
    Calendar {
        /// Units per window.
        limit: u64,
        /// See [`CalendarSpan::to_number`].
        span: u8,
    },
}

impl KeyParameters {
    pub(super) fn of(quota: &Quota) -> Option<Self> {
        Some(match *quota {
            Quota::Deny => Self::Deny,
            Quota::Unlimited => Self::Unlimited,
            Quota::TokenBucket { rate, burst } | Quota::LeakyBucket { rate, burst, .. } => {
                Self::Level { count: rate.count, period_ns: rate.period_ns, burst }
            }
            Quota::FixedWindow { limit, window: Window::Calendar(ref calendar) } => {
                Self::Calendar { limit, span: calendar.span().to_number() }
            }
            Quota::FixedWindow { limit, window: Window::Period(period_ns) }
            | Quota::SlidingWindow { limit, period_ns }
            | Quota::SlidingLog { limit, period_ns } => {
                Self::Count { limit, period_ns: Some(period_ns) }
            }
            Quota::Concurrency { limit, .. } => Self::Count { limit, period_ns: None },
            Quota::Carried => return None,
        })
    }

    /// Combines these parameters with the algorithm of `rule`, for its bucket `hash`. Returns `None`
    /// if they do not suit it.
    pub(super) fn quota(self, rule: &Rule, hash: u64) -> Option<Quota> {
        Some(match (self, rule.quota()) {
            (Self::Deny, _) => Quota::Deny,
            (Self::Unlimited, _) => Quota::Unlimited,
            (Self::Level { count, period_ns, burst }, Quota::TokenBucket { .. }) => {
                Quota::TokenBucket { rate: Rate { count, period_ns }, burst }
            }
            (Self::Level { count, period_ns, burst }, Quota::LeakyBucket { queue, .. }) => {
                Quota::LeakyBucket { rate: Rate { count, period_ns }, burst, queue: *queue }
            }
            (Self::Calendar { limit, span }, Quota::FixedWindow { .. }) => {
                let calendar = calendar_of(rule, hash, CalendarSpan::from_number(span)?);
                Quota::FixedWindow { limit, window: Window::Calendar(calendar) }
            }
            (Self::Count { limit, period_ns }, Quota::FixedWindow { window, .. }) => {
                let window = period_ns.map_or_else(|| window.clone(), Window::Period);
                Quota::FixedWindow { limit, window }
            }
            (Self::Count { limit, period_ns: Some(period_ns) }, Quota::SlidingWindow { .. }) => {
                Quota::SlidingWindow { limit, period_ns }
            }
            (Self::Count { limit, period_ns: Some(period_ns) }, Quota::SlidingLog { .. }) => {
                Quota::SlidingLog { limit, period_ns }
            }
            (Self::Count { limit, .. }, Quota::Concurrency { lease_ns, .. }) => {
                Quota::Concurrency { limit, lease_ns: *lease_ns }
            }
            _ => return None,
        })
    }
}

/// The effect of an active ban or key override.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CommandEffect {
    /// The remaining duration. `None` means until an operator ends it.
    pub for_ns: Option<u64>,
    /// The key and parameters, if this is an override. A key longer than
    /// [`crate::internals::OPERATION_KEY_BYTES_MAX`] is abbreviated.
    pub parameters: Option<(Vec<u8>, KeyParameters)>,
}

/// A ban or key override in the form that nodes replicate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OperatorCommand {
    /// The command's target.
    pub target: CommandTarget,
    /// Orders commands for the same target: the higher version wins. It combines Unix milliseconds
    /// with a node tag in the low 16 bits, and exceeds every version that the issuing node had
    /// seen.
    pub version: u64,
    /// The effect. `None` means that the ban or override has ended.
    pub effect: Option<CommandEffect>,
}

/// An active ban.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Banned {
    /// The banned key or network.
    pub subject: Subject,
    /// The remaining duration. `None` means until an operator ends it.
    pub for_ns: Option<u64>,
}

/// A key override that concerns the caller of an explained request.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MatchedOverride {
    /// The override.
    pub overridden: Overridden,
    /// Whether the request uses its bucket. Otherwise it covers other requests of the key.
    pub applies: bool,
}

/// An active key override.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Overridden {
    /// The key, abbreviated if it is longer than [`crate::internals::OPERATION_KEY_BYTES_MAX`].
    pub key: Vec<u8>,
    /// The name of the bucket's limit or override.
    pub limit: String,
    /// The parameters.
    pub quota: Quota,
    /// The remaining duration. `None` means until an operator ends it.
    pub for_ns: Option<u64>,
}
