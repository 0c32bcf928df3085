//! A member's check for the middleware, which tells callers their quota.

use std::time::Duration;

use limiter::internals::ServiceLimit;
use limiter::{Answer, Decision, Request};

use super::{CheckError, Member};

impl Member {
    /// Like [`Member::acquire`], and replaces `limits` by the service limits of the decision.
    ///
    /// # Errors
    /// See [`CheckError`].
    #[doc(hidden)]
    pub async fn acquire_with_limits<'m>(
        &'m self,
        request: &Request<'_>,
        max_wait: Duration,
        limits: &mut Vec<ServiceLimit<'m>>,
    ) -> Result<Decision<'m>, CheckError> {
        self.started()?;
        let now_ns = self.clock().now_ns;
        let may_defer = self.may_defer(max_wait);
        let answer = self.limiter().check_with_limits(now_ns(), request, may_defer, limits);
        self.flush_if_wanted();
        match answer.map_err(CheckError::Request)? {
            Answer::Decided(decision) => Ok(decision),
            Answer::Held(ticket) => {
                let decision = self.await_decision(ticket, max_wait).await;
                *limits = self.limiter().service_limits(now_ns(), request, &decision);
                Ok(decision)
            }
        }
    }
}
