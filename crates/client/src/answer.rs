//! The owned answer to a check, and its source.

use std::fmt;
use std::io;
use std::time::{Duration, SystemTime};

use limiter::{Freshness, Reason, Verdict, Wait};
use rustix::io::Errno;

/// The answer to one check. All values belong to the deciding limit.
///
/// A test can make one from [`Answer::default`], which is a denial without values.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Answer {
    /// Whether the node or the client's fallback answered.
    pub source: Source,
    /// Whether the request may proceed.
    pub allowed: bool,
    /// The deciding limit, as `name` or `name/override`.
    ///
    /// For a denial, it is the denying limit with the longest wait. Otherwise it is the limit with
    /// the smallest ratio of `remaining` to `limit`. Empty if no limit matched or none was
    /// consulted.
    pub limit_name: String,
    /// The capacity in units. `None` means that the limit is unlimited or that no limit decided.
    pub limit: Option<u64>,
    /// The whole units left after this call. `None` as for `limit`.
    pub remaining: Option<u64>,
    /// The time until the bucket is idle. `None` means never.
    pub reset_after: Option<Duration>,
    /// When the bucket becomes idle. `None` means never, or that no limit was consulted.
    pub reset_at: Option<SystemTime>,
    /// The shortest wait after which the same call would pass, given no other calls. Zero if
    /// allowed. `None` means never.
    ///
    /// If [`OnSilence::Closed`](crate::OnSilence::Closed) denied the call, this is the longest time
    /// until the client tries the node again.
    pub retry_after: Option<Duration>,
    /// How long the caller of an allowed request must wait before it proceeds. `None` means
    /// forever.
    pub delay: Option<Duration>,
    /// The reason for the decision. `None` means that no limit was consulted, or that this client
    /// does not know the node's value.
    pub reason: Option<Reason>,
    /// How current the node's view of the cluster was. `None` as for `reason`.
    pub freshness: Option<Freshness>,
    /// The longest time since the node heard from a reachable peer, in whole milliseconds.
    pub stale: Duration,
    /// Every limit that applied, in configuration order. Empty unless the check requested details.
    pub details: Vec<Detail>,
    /// Whether the node omitted details to make its reply fit in a frame.
    pub details_cut: bool,
}

impl Answer {
    /// Builds the answer of the open or closed fallback.
    pub(crate) fn without_limit(
        silence: Silence,
        allowed: bool,
        retry_after: Option<Duration>,
    ) -> Self {
        Self {
            source: Source::Fallback(silence),
            allowed,
            limit_name: String::new(),
            limit: None,
            remaining: None,
            reset_after: Some(Duration::ZERO),
            reset_at: None,
            retry_after,
            delay: Some(Duration::ZERO),
            reason: None,
            freshness: None,
            stale: Duration::ZERO,
            details: Vec::new(),
            details_cut: false,
        }
    }

    /// Converts a decision that a limiter in this process made at the time `wall`.
    pub fn from_decision(
        source: Source,
        decision: &limiter::Decision<'_>,
        wall: SystemTime,
    ) -> Self {
        let verdict = &decision.verdict;
        let reset_after = to_duration(verdict.reset_after);
        Self {
            source,
            allowed: verdict.allowed,
            limit_name: verdict.limit_name.to_owned(),
            limit: verdict.limit,
            remaining: verdict.remaining,
            reset_after,
            reset_at: reset_after.and_then(|after| wall.checked_add(after)),
            retry_after: to_duration(verdict.retry_after),
            delay: to_duration(verdict.delay),
            reason: Some(verdict.reason),
            freshness: Some(decision.freshness),
            stale: Duration::from_millis(decision.stale_ms.into()),
            details: decision.details.iter().map(Detail::from_verdict).collect(),
            details_cut: false,
        }
    }

    pub(crate) fn from_wire(answer: wire::DecodedAnswer<'_>) -> Self {
        let at = |ms| SystemTime::UNIX_EPOCH.checked_add(Duration::from_millis(ms));
        Self {
            source: Source::Node,
            allowed: answer.allowed,
            limit_name: answer.limit_name.to_owned(),
            limit: answer.limit,
            remaining: answer.remaining,
            reset_after: to_duration(answer.reset_after),
            reset_at: answer.reset_at_ms.and_then(at),
            retry_after: to_duration(answer.retry_after),
            delay: to_duration(answer.delay),
            reason: answer.reason,
            freshness: answer.freshness,
            stale: Duration::from_millis(answer.stale_ms.into()),
            details: answer.details.map(Detail::from_wire).collect(),
            details_cut: answer.details_cut,
        }
    }
}

/// One limit's verdict on a check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Detail {
    /// `name`, or `name/override`.
    pub limit_name: String,
    /// Whether this limit allows the request.
    pub allowed: bool,
    /// The reason for the verdict. `None` means that this client does not know the node's value.
    pub reason: Option<Reason>,
    /// Whether the limit only counts and reports, without affecting the decision.
    pub shadow: bool,
    /// As [`Answer::limit`].
    pub limit: Option<u64>,
    /// As [`Answer::remaining`].
    pub remaining: Option<u64>,
    /// As [`Answer::reset_after`].
    pub reset_after: Option<Duration>,
    /// As [`Answer::retry_after`].
    pub retry_after: Option<Duration>,
    /// As [`Answer::delay`].
    pub delay: Option<Duration>,
}

impl Detail {
    fn from_verdict(verdict: &Verdict<'_>) -> Self {
        Self {
            limit_name: verdict.limit_name.to_owned(),
            allowed: verdict.allowed,
            reason: Some(verdict.reason),
            shadow: verdict.shadow,
            limit: verdict.limit,
            remaining: verdict.remaining,
            reset_after: to_duration(verdict.reset_after),
            retry_after: to_duration(verdict.retry_after),
            delay: to_duration(verdict.delay),
        }
    }

    fn from_wire(detail: wire::DecodedDetail<'_>) -> Self {
        Self {
            limit_name: detail.limit_name.to_owned(),
            allowed: detail.allowed,
            reason: detail.reason,
            shadow: detail.shadow,
            limit: detail.limit,
            remaining: detail.remaining,
            reset_after: to_duration(detail.reset_after),
            retry_after: to_duration(detail.retry_after),
            delay: to_duration(detail.delay),
        }
    }
}

fn to_duration(wait: Wait) -> Option<Duration> {
    (wait != Wait::NEVER).then(|| Duration::from_nanos(wait.to_ns()))
}

/// The origin of an answer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Source {
    /// The node.
    #[default]
    Node,
    /// The client, because the node did not answer. It follows its [`OnSilence`](crate::OnSilence)
    /// policy in an outage, and otherwise denies.
    Fallback(Silence),
}

/// Why the node gave no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Silence {
    /// The client could not connect, or is backing off after a failed attempt. The check was not
    /// sent.
    Unreachable(io::ErrorKind),
    /// The time-out expired.
    TimedOut,
    /// The connection broke after it accepted the check. Over UDP, the host reported a closed port.
    Lost(io::ErrorKind),
    /// The reply was malformed.
    Garbled,
    /// The node is starting and has not loaded the cluster's usage yet. It decided nothing.
    Starting,
    /// The node or this process is overloaded. The node decided nothing.
    Overloaded,
    /// An earlier frame got no answer, so this check was not sent.
    NotAsked,
}

impl Silence {
    /// The cause after a failure to connect. A shortage of this process says nothing of the node.
    pub(crate) fn from_connect_error(error: &io::Error) -> Self {
        match Errno::from_io_error(error) {
            Some(Errno::MFILE | Errno::NFILE | Errno::NOBUFS | Errno::NOMEM) => Self::Overloaded,
            _ => Self::Unreachable(error.kind()),
        }
    }

    /// Whether the node may have spent the check's cost anyway. The client never resends such a
    /// check, and neither should the caller.
    pub fn may_have_been_spent(self) -> bool {
        match self {
            Self::TimedOut | Self::Lost(_) | Self::Garbled => true,
            Self::Unreachable(_) | Self::Starting | Self::Overloaded | Self::NotAsked => false,
        }
    }

    /// Returns the label for logs and metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Unreachable(_) => "unreachable",
            Self::TimedOut => "timed_out",
            Self::Lost(_) => "lost",
            Self::Garbled => "garbled",
            Self::Starting => "starting",
            Self::Overloaded => "overloaded",
            Self::NotAsked => "not_asked",
        }
    }
}

impl fmt::Display for Silence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreachable(kind) => write!(f, "the node cannot be reached: {kind}"),
            Self::TimedOut => write!(f, "the node did not answer in time"),
            Self::Lost(kind) => write!(f, "the connection to the node was lost: {kind}"),
            Self::Garbled => write!(f, "the node's reply cannot be read"),
            Self::Starting => write!(f, "the node is starting"),
            Self::Overloaded => write!(f, "the node or this process is overloaded"),
            Self::NotAsked => write!(f, "the node did not answer the checks before this one"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_of_the_wire_become_durations_and_never_becomes_none() {
        assert_eq!(to_duration(Wait::ZERO), Some(Duration::ZERO));
        assert_eq!(to_duration(Wait::from_ns(1_500)), Some(Duration::from_nanos(1_500)));
        assert_eq!(to_duration(Wait::NEVER), None);
    }

    #[test]
    fn only_a_check_that_reached_a_connection_and_was_not_refused_may_have_been_spent() {
        let kind = io::ErrorKind::ConnectionRefused;
        for silence in [Silence::TimedOut, Silence::Lost(kind), Silence::Garbled] {
            assert!(silence.may_have_been_spent(), "{silence}");
        }
        let unspent =
            [Silence::Unreachable(kind), Silence::Starting, Silence::Overloaded, Silence::NotAsked];
        for silence in unspent {
            assert!(!silence.may_have_been_spent(), "{silence}");
        }
    }
}
