//! A client's time-outs, backoffs and fallback policy.

use std::fmt;
use std::time::Duration;

use limiter::{Limit, Limiter, Plan, PlanError, Quota, StoreConfig, Unmatched};
use rustix::rand::{GetRandomFlags, getrandom};

use crate::Backoff;

/// The default time-out of a frame.
///
/// A node defers a check for at most [`NODE_MAX_WAIT`] and needs about 50 us more. The rest of the
/// 20 ms covers scheduling delays on a busy host. The total is still short compared with the
/// request that waits for the answer.
pub const DEFAULT_TIMEOUT: Duration = Duration::from_millis(20);
/// The longest time-out. A fallback serves a caller better than a longer wait.
pub const TIMEOUT_MAX: Duration = Duration::from_secs(60);
/// How long a node may defer a check by default.
pub const NODE_MAX_WAIT: Duration = Duration::from_millis(5);

/// The default reconnect backoff. It finds a restarted node quickly, and slows to delays of up to a
/// second for a node that stays down.
const RECONNECT: (Duration, Duration) = (Duration::from_millis(10), Duration::from_secs(1));
/// The default jitter on `retry_after`. It separates callers that were denied together, and is
/// small compared with a typical wait.
const RETRY: (Duration, Duration) = (Duration::from_millis(1), Duration::from_millis(100));

/// A client's settings. [`Options::default`] suits a node on the same host.
#[derive(Debug)]
pub struct Options {
    /// How long to wait for the answer to a frame: above `max_wait`, and at most [`TIMEOUT_MAX`].
    /// The default is [`DEFAULT_TIMEOUT`].
    ///
    /// A shorter time-out causes more fallback answers. A longer one delays callers while the node
    /// is silent. A batch stops at the first frame that times out.
    pub timeout: Duration,
    /// How long the node may defer a check while it waits for its peers. Zero disables deferring.
    /// `None`, the default, means the node's [`NODE_MAX_WAIT`], or half the time-out if that is
    /// less.
    pub max_wait: Option<Duration>,
    /// How to answer when the node does not. The default is [`OnSilence::Open`].
    pub on_silence: OnSilence,
    /// The delays between connection attempts, 10 ms to 1 s by default. During a delay,
    /// `on_silence` answers checks at once.
    pub reconnect: Backoff,
    /// The jitter that [`Client::check_until_allowed`](crate::Client::check_until_allowed) adds to
    /// `retry_after`. By default it grows from 1 ms to 100 ms.
    pub retry: Backoff,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            timeout: DEFAULT_TIMEOUT,
            max_wait: None,
            on_silence: OnSilence::Open,
            reconnect: Backoff::new(RECONNECT.0, RECONNECT.1),
            retry: Backoff::new(RETRY.0, RETRY.1),
        }
    }
}

impl Options {
    /// Returns the `max_wait` field for each check. `None` means the node's default.
    ///
    /// # Errors
    /// Fails if the options are out of range or inconsistent.
    pub(crate) fn max_wait_us(&self) -> Result<Option<u32>, OptionsError> {
        if self.timeout.is_zero() || self.timeout > TIMEOUT_MAX {
            return Err(OptionsError::Timeout(self.timeout));
        }
        let max_wait = match self.max_wait {
            Some(max_wait) if max_wait >= self.timeout => {
                return Err(OptionsError::MaxWait { max_wait, timeout: self.timeout });
            }
            Some(max_wait) => max_wait,
            None if self.timeout / 2 >= NODE_MAX_WAIT => return Ok(None),
            None => self.timeout / 2,
        };
        // 32 bits of microseconds cover 71 times `TIMEOUT_MAX`.
        Ok(Some(u32::try_from(max_wait.as_micros()).expect("the wait is below `TIMEOUT_MAX`")))
    }
}

/// How to answer when the node does not. The policy also applies to peeks, debits, refunds and
/// reserves. [`Answer::source`](crate::Answer::source) always identifies a fallback answer.
#[derive(Debug)]
pub enum OnSilence {
    /// Allow.
    Open,
    /// Deny.
    Closed,
    /// Decide with a local limiter. It counts only this process's requests, and only while the node
    /// is silent. Configure it with this process's fraction of the cluster's limits.
    Local(Box<Limiter>),
}

impl OnSilence {
    /// Decides with one local limit per key, named `local`, such as `Rate::per_minute(10)`. It
    /// tracks about half a million keys, and further keys share one bucket.
    ///
    /// # Errors
    /// Fails if `quota` is out of range.
    ///
    /// # Panics
    /// Panics if the system provides no random bytes.
    pub fn local(quota: impl Into<Quota>) -> Result<Self, PlanError> {
        let plan = Plan::compile(vec![Limit::new("local", quota.into())], Unmatched::Allow)?;
        let mut secret = [0; 16];
        getrandom(&mut secret, GetRandomFlags::empty()).expect("the system has random bytes");
        let store = StoreConfig::new(LOCAL_MEMORY_BYTES, secret);
        Ok(Self::Local(Box::new(Limiter::new(plan, store))))
    }
}

/// The memory cap of [`OnSilence::local`]. Its tables grow only while the node is silent.
const LOCAL_MEMORY_BYTES: u64 = 16 << 20;

/// Why options cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OptionsError {
    /// The time-out is zero or above [`TIMEOUT_MAX`].
    Timeout(Duration),
    /// The node could still be deferring a check when the client times out.
    MaxWait {
        /// The wait that was given.
        max_wait: Duration,
        /// The time-out that was given.
        timeout: Duration,
    },
}

impl fmt::Display for OptionsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Timeout(timeout) => write!(
                f,
                "the time-out `{timeout:?}` is out of range; give more than zero and at most \
                 {TIMEOUT_MAX:?}"
            ),
            Self::MaxWait { max_wait, timeout } => write!(
                f,
                "max_wait `{max_wait:?}` is not below the time-out `{timeout:?}`; lengthen the \
                 time-out or shorten the wait"
            ),
        }
    }
}

impl std::error::Error for OptionsError {}

#[cfg(test)]
mod tests {
    use super::*;

    fn max_wait_us(timeout: Duration, max_wait: Option<Duration>) -> Result<Option<u32>, String> {
        let options = Options { timeout, max_wait, ..Options::default() };
        options.max_wait_us().map_err(|error| error.to_string())
    }

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn default_options_leave_the_wait_to_the_node() {
        assert_eq!(Options::default().max_wait_us(), Ok(None));
        assert!(DEFAULT_TIMEOUT > NODE_MAX_WAIT);
    }

    #[test]
    fn short_time_out_limits_max_wait_to_half_of_it() {
        assert_eq!(max_wait_us(MS * 10, None), Ok(None));
        assert_eq!(max_wait_us(MS * 9, None), Ok(Some(4_500)));
        assert_eq!(max_wait_us(MS, None), Ok(Some(500)));
    }

    #[test]
    fn wait_that_is_given_must_be_below_the_time_out() {
        assert_eq!(max_wait_us(MS * 2, Some(Duration::ZERO)), Ok(Some(0)));
        assert_eq!(max_wait_us(MS * 2, Some(MS)), Ok(Some(1_000)));
        assert_eq!(max_wait_us(TIMEOUT_MAX, Some(TIMEOUT_MAX - MS)), Ok(Some(59_999_000)));
        let error = max_wait_us(MS * 2, Some(MS * 2)).expect_err("as long as the time-out");
        assert!(error.starts_with("max_wait `2ms` is not below the time-out `2ms`"), "{error}");
    }

    #[test]
    fn time_out_of_zero_or_above_the_bound_is_refused() {
        for timeout in [Duration::ZERO, TIMEOUT_MAX + Duration::from_nanos(1)] {
            assert_eq!(
                Options { timeout, ..Options::default() }.max_wait_us(),
                Err(OptionsError::Timeout(timeout))
            );
        }
        assert_eq!(max_wait_us(TIMEOUT_MAX, None), Ok(None));
    }
}
