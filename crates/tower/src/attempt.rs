//! Follows a request that counts by its outcome, from its reservations to their commits.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use client::{Answer, RateLimitFields};
use http::Response;
use limiter::Request;

use crate::backend::NoDecision;
use crate::outcome::Outcome;
use crate::reservation::{OpenReservation, ReservationTerms};

/// A request that counts by its outcome. Servers drop the future or the body of a request after a
/// hang-up, an error or a panic, so dropping an incomplete attempt counts a failure.
#[derive(Debug)]
pub(crate) struct Attempt {
    pub(crate) tally: Tally,
    /// One for each reading of the path that was allowed.
    reservations: Vec<OpenReservation>,
    is_complete: bool,
}

/// Where layers report the failure of a request. Nested layers that count the same unit share the flag.
#[derive(Clone, Debug)]
pub(crate) struct Tally {
    terms: Arc<ReservationTerms>,
    has_failed: Arc<AtomicBool>,
}

impl Attempt {
    pub(crate) fn new(terms: Arc<ReservationTerms>) -> Self {
        let tally = Tally { terms, has_failed: Arc::default() };
        Self { tally, reservations: Vec::new(), is_complete: false }
    }

    pub(crate) fn outcome(&self) -> &Outcome {
        &self.tally.terms.outcome
    }

    /// Reports to `outer` from now on, if that has reserved all that this attempt needs.
    pub(crate) fn try_join(&mut self, outer: &Tally) -> bool {
        let is_covered = outer.terms.outcome.covers(self.outcome());
        if is_covered {
            self.tally.has_failed = Arc::clone(&outer.has_failed);
        }
        is_covered
    }

    /// Decides like a check, and keeps the reservation.
    pub(crate) async fn reserve(
        &mut self,
        request: &Request<'_>,
    ) -> Result<(Answer, RateLimitFields), NoDecision> {
        let terms = &self.tally.terms;
        let (decided, grant) = terms.backend.reserve(request, terms.outcome.ttl).await?;
        self.reservations.extend(grant.map(|it| OpenReservation::new(Arc::clone(terms), it)));
        Ok(decided)
    }

    /// Judges the application's response.
    pub(crate) fn handle_response<B>(&mut self, response: &Response<B>) {
        if self.outcome().is_failure(response.status(), response.headers()) {
            self.tally.has_failed.store(true, Ordering::Relaxed);
        }
        // Callers need not read the body of a redirect.
        self.is_complete = response.status().is_redirection();
    }

    /// Settles a request whose response has ended, or that the layer has refused.
    pub(crate) fn finish(mut self) {
        self.is_complete = true;
        let has_failed = self.tally.has_failed.load(Ordering::Relaxed);
        self.reservations.drain(..).for_each(|it| it.commit(has_failed));
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        if !self.is_complete {
            self.tally.has_failed.store(true, Ordering::Relaxed);
        }
        let has_failed = self.tally.has_failed.load(Ordering::Relaxed);
        self.reservations.drain(..).for_each(|it| it.commit_from_drop(has_failed));
    }
}
