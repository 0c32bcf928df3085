//! Says which responses are failures.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use http::{HeaderMap, StatusCode};
use limiter::DEFAULT_UNIT;

const DEFAULT_FAILURE_UNIT: &str = "failures";

/// How [`RateLimitLayer::outcome`](crate::RateLimitLayer::outcome) counts a request.
#[derive(Clone)]
#[must_use]
pub struct Outcome {
    /// `None` if the layer only holds slots.
    is_failure: Option<Arc<FailureFunction>>,
    unit: String,
    pub(crate) ttl: Option<Duration>,
}

type FailureFunction = dyn Fn(StatusCode, &HeaderMap) -> bool + Send + Sync;

impl Outcome {
    /// Counts the responses with one of `statuses` as failures, such as `[401, 403]`.
    ///
    /// # Panics
    /// Panics if a status does not have three digits.
    #[track_caller]
    pub fn failures(statuses: impl IntoIterator<Item = u16>) -> Self {
        let statuses: Vec<_> = statuses.into_iter().collect();
        if let Some(status) = statuses.iter().find(|it| StatusCode::from_u16(**it).is_err()) {
            panic!("`{status}` is not an HTTP status; give three digits");
        }
        Self::failures_with(move |status, _| statuses.contains(&status.as_u16()))
    }

    /// Counts a response as a failure if `function` returns `true` for its status and headers.
    pub fn failures_with(
        function: impl Fn(StatusCode, &HeaderMap) -> bool + Send + Sync + 'static,
    ) -> Self {
        Self { is_failure: Some(Arc::new(function)), ..Self::slots() }
    }

    /// Counts no failures, and only holds the slots of concurrency limits.
    pub fn slots() -> Self {
        Self { is_failure: None, unit: DEFAULT_FAILURE_UNIT.to_owned(), ttl: None }
    }

    /// Names the unit of the limits that count failures. The default is `failures`.
    ///
    /// # Panics
    /// Panics if `unit` is empty or `requests`, and after [`Self::slots`], which counts no unit.
    #[track_caller]
    pub fn unit(self, unit: &str) -> Self {
        assert!(self.is_failure.is_some(), "nothing would count in `{unit}`; name the failures");
        assert!(
            !matches!(unit, "" | DEFAULT_UNIT),
            "every request costs `{unit}`; name another unit"
        );
        Self { unit: unit.to_owned(), ..self }
    }

    /// Sets the time to live of a request's reservation, which the layer renews until the response
    /// ends. The default is the lease of its slots, or one minute if it takes none.
    pub fn ttl(self, ttl: Duration) -> Self {
        Self { ttl: Some(ttl), ..self }
    }

    pub(crate) fn failure_unit(&self) -> Option<&str> {
        self.is_failure.as_ref().map(|_| self.unit.as_str())
    }

    pub(crate) fn is_failure(&self, status: StatusCode, headers: &HeaderMap) -> bool {
        // An inner layer that catches a panic leaves only this status.
        status == StatusCode::INTERNAL_SERVER_ERROR
            || self.is_failure.as_ref().is_some_and(|function| function(status, headers))
    }

    /// Whether a reservation for this outcome has all that `other` would reserve.
    pub(crate) fn covers(&self, other: &Self) -> bool {
        other.failure_unit().is_none_or(|unit| self.failure_unit() == Some(unit))
    }
}

impl fmt::Debug for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Outcome")
            .field("unit", &self.failure_unit())
            .field("ttl", &self.ttl)
            .finish_non_exhaustive()
    }
}
