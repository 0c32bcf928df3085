//! Says which responses are failures, and what a request costs.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use http::{HeaderMap, StatusCode};
use limiter::Costs;
use limiter::internals::DEFAULT_UNIT;

const DEFAULT_FAILURE_UNIT: &str = "failures";

/// How [`RateLimitLayer::outcome`](crate::RateLimitLayer::outcome) counts a request.
#[derive(Clone)]
#[must_use]
pub struct Outcome {
    /// `None` if the layer only holds slots.
    is_failure: Option<Arc<FailureFunction>>,
    unit: String,
    error_unit: Option<String>,
    pub(crate) ttl: Option<Duration>,
}

type FailureFunction = dyn Fn(StatusCode, &HeaderMap) -> bool + Send + Sync;

/// How a request has ended. Of several endings the greatest counts: an error explains why a caller has
/// left, but it does not excuse a wrong guess.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Ending {
    #[default]
    Success,
    /// The caller has hung up, or the reservation has expired.
    Unfinished,
    /// The server has had an error.
    Error,
    /// The [`Outcome`] has selected the response.
    Failure,
}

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
        Self {
            is_failure: None,
            unit: DEFAULT_FAILURE_UNIT.to_owned(),
            error_unit: None,
            ttl: None,
        }
    }

    /// Names the unit of the limits that count failures. The default is `failures`.
    ///
    /// # Panics
    /// Panics if `unit` is empty, `requests` or the unit of errors, and after [`Self::slots`], which
    /// counts no unit.
    #[track_caller]
    pub fn unit(self, unit: &str) -> Self {
        self.assert_can_count(unit, self.error_unit.as_deref());
        Self { unit: unit.to_owned(), ..self }
    }

    /// Makes an error, a panic or a 5xx status cost one `unit`, unless this outcome selects that status.
    /// Give the unit a limit without a lockout, so that an outage blocks nobody.
    ///
    /// # Panics
    /// Panics if `unit` is empty, `requests` or the unit of failures, and after [`Self::slots`].
    #[track_caller]
    pub fn error_unit(self, unit: &str) -> Self {
        self.assert_can_count(unit, self.failure_unit());
        Self { error_unit: Some(unit.to_owned()), ..self }
    }

    /// Sets the time to live of a request's reservation, which the layer renews until the response
    /// ends. The default is the lease of its slots, or one minute if it takes none.
    pub fn ttl(self, ttl: Duration) -> Self {
        Self { ttl: Some(ttl), ..self }
    }

    #[track_caller]
    fn assert_can_count(&self, unit: &str, other_unit: Option<&str>) {
        assert!(self.is_failure.is_some(), "nothing would count in `{unit}`; name the failures");
        assert!(
            !matches!(unit, "" | DEFAULT_UNIT),
            "every request costs `{unit}`; name another unit"
        );
        assert!(other_unit != Some(unit), "errors and failures both cost `{unit}`; rename one");
    }

    pub(crate) fn failure_unit(&self) -> Option<&str> {
        self.is_failure.as_ref().map(|_| self.unit.as_str())
    }

    /// The units of which a request reserves one each.
    pub(crate) fn reserved_units(&self) -> impl Iterator<Item = &str> {
        self.failure_unit().into_iter().chain(self.error_unit.as_deref())
    }

    /// What a request with `ending` costs in those units.
    pub(crate) fn costs(&self, ending: Ending) -> Costs<'_> {
        let charged = match ending {
            Ending::Success => None,
            Ending::Error => self.error_unit.as_deref(),
            Ending::Unfinished | Ending::Failure => self.failure_unit(),
        };
        self.reserved_units().map(|it| (it.as_bytes(), u64::from(Some(it) == charged))).collect()
    }

    pub(crate) fn is_failure(&self, status: StatusCode, headers: &HeaderMap) -> bool {
        self.is_failure.as_ref().is_some_and(|function| function(status, headers))
    }

    /// Judges an error or a panic like a response with the status 500.
    pub(crate) fn ending_of_error(&self) -> Ending {
        // A second panic would abort the process.
        let is_failure = || self.is_failure(StatusCode::INTERNAL_SERVER_ERROR, &HeaderMap::new());
        if catch_unwind(AssertUnwindSafe(is_failure)).unwrap_or(false) {
            Ending::Failure
        } else {
            Ending::Error
        }
    }

    /// Whether a reservation for this outcome has the failure and the slots of `other`.
    pub(crate) fn covers(&self, other: &Self) -> bool {
        other.failure_unit().is_none_or(|unit| self.failure_unit() == Some(unit))
    }
}

impl fmt::Debug for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Outcome")
            .field("unit", &self.failure_unit())
            .field("error_unit", &self.error_unit)
            .field("ttl", &self.ttl)
            .finish_non_exhaustive()
    }
}
