//! A client's time-outs, backoffs and fallback policy.

use std::time::Duration;

use limiter::{Limit, Limiter, Plan, PlanError, Quota, Unmatched};
use wire::NeededWait;

use crate::local::new_limiter;
use crate::overload::CallTerms;
use crate::packing::FrameStyle;
use crate::{Addresses, Backoff};

/// The default time-out of a frame.
///
/// A node needs about 50 us to answer, or to announce that it defers the frame. The rest of the
/// 20 ms covers scheduling delays on a busy host. The total is still short compared with the
/// request that waits for the answer.
pub const DEFAULT_TIMEOUT: Duration = Duration::from_millis(20);
/// The longest time-out. A fallback serves a caller better than a longer wait.
pub const TIMEOUT_MAX: Duration = Duration::from_secs(60);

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
    ///
    /// If this and `max_wait` have their defaults, a node that defers a frame extends its time-out
    /// by the wait that the cluster needs, at most a second. It also grows while a node is alive.
    /// Otherwise the time-out is fixed, so a flood that delays this process can reach the policy.
    ///
    /// Over TCP, a frame may first wait up to a second for a new connection.
    pub timeout: Duration,
    /// How long the node may defer a check while it waits for its peers. Zero disables deferring.
    /// `None`, the default, means the wait that the cluster needs, up to half of a fixed time-out.
    pub max_wait: Option<Duration>,
    /// How to answer when the node does not. The default is [`OnSilence::Unset`], which allows.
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
            on_silence: OnSilence::Unset,
            reconnect: Backoff::new(RECONNECT.0, RECONNECT.1),
            retry: Backoff::new(RETRY.0, RETRY.1),
        }
    }
}

impl Options {
    pub(crate) fn to_call_terms(&self, addresses: &Addresses) -> CallTerms {
        CallTerms {
            timeout: self.timeout,
            is_timeout_fixed: self.timeout != DEFAULT_TIMEOUT || self.max_wait.is_some(),
            is_list: addresses.entries().len() > 1,
            is_strict: false,
        }
    }

    /// Returns how the client's frames state their wait.
    ///
    /// # Errors
    /// Fails if the options are out of range or inconsistent.
    pub(crate) fn to_frame_style(&self) -> Result<FrameStyle, OptionsError> {
        let &Self { timeout, max_wait, .. } = self;
        if timeout.is_zero() || timeout > TIMEOUT_MAX {
            return Err(OptionsError::Timeout(timeout));
        }
        // 32 bits of microseconds cover 71 times `TIMEOUT_MAX`.
        let to_us = |wait: Duration| u32::try_from(wait.as_micros()).expect("a bounded wait");
        let (max_wait_us, needed_wait) = match max_wait {
            Some(max_wait) if max_wait >= timeout => {
                return Err(OptionsError::MaxWait { max_wait, timeout });
            }
            Some(max_wait) => (Some(to_us(max_wait)), None),
            None if timeout == DEFAULT_TIMEOUT => (None, Some(NeededWait::Announced)),
            None => (None, Some(NeededWait::AtMost(to_us(timeout / 2)))),
        };
        Ok(FrameStyle { needed_wait, ..FrameStyle::new(max_wait_us) })
    }
}

/// How to answer when the node does not. The policy also applies to peeks, debits, refunds and
/// reserves. [`Answer::source`](crate::Answer::source) always identifies a fallback answer.
#[derive(Debug)]
#[non_exhaustive]
pub enum OnSilence {
    /// Allow, but let middleware that counts by outcome limit the failures of each address.
    Unset,
    /// Allow, without that exception.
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
        Ok(Self::Local(Box::new(new_limiter(plan, LOCAL_MEMORY_BYTES))))
    }
}

/// The memory cap of [`OnSilence::local`]. Its tables grow only while the node is silent.
const LOCAL_MEMORY_BYTES: u64 = 16 << 20;

/// Why options cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum OptionsError {
    /// The time-out is zero or above [`TIMEOUT_MAX`].
    #[error(
        "the time-out `{0:?}` is out of range; give more than zero and at most \
         {TIMEOUT_MAX:?}"
    )]
    Timeout(Duration),
    /// The node could still be deferring a check when the client times out.
    #[error(
        "max_wait `{max_wait:?}` is not below the time-out `{timeout:?}`; lengthen the \
         time-out or shorten the wait"
    )]
    MaxWait {
        /// The wait that was given.
        max_wait: Duration,
        /// The time-out that was given.
        timeout: Duration,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    fn max_wait_us(timeout: Duration, max_wait: Option<Duration>) -> Result<Option<u32>, String> {
        let options = Options { timeout, max_wait, ..Options::default() };
        options.to_frame_style().map(|style| style.max_wait_us).map_err(|error| error.to_string())
    }

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn only_default_options_let_the_node_extend_the_time_out() {
        let needed_wait = |timeout, max_wait| {
            let style = Options { timeout, max_wait, ..Options::default() }.to_frame_style();
            style.expect("valid options").needed_wait
        };
        assert_eq!(max_wait_us(DEFAULT_TIMEOUT, None), Ok(None));
        assert_eq!(needed_wait(DEFAULT_TIMEOUT, None), Some(NeededWait::Announced));
        assert_eq!(needed_wait(MS * 50, None), Some(NeededWait::AtMost(25_000)));
        assert_eq!(needed_wait(DEFAULT_TIMEOUT, Some(MS * 10)), None);
    }

    #[test]
    fn short_time_out_limits_max_wait_to_half_of_it() {
        let style = Options { timeout: MS, ..Options::default() }.to_frame_style().unwrap();
        assert_eq!((style.max_wait_us, style.needed_wait), (None, Some(NeededWait::AtMost(500))));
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
                Options { timeout, ..Options::default() }.to_frame_style().err(),
                Some(OptionsError::Timeout(timeout))
            );
        }
        assert_eq!(max_wait_us(TIMEOUT_MAX, None), Ok(None));
    }
}
