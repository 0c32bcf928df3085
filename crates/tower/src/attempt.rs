//! Follows a request that counts by its outcome, from its reservations to their commits.

use std::sync::Arc;
use std::thread;

use client::internals::clock;
use client::{Answer, RateLimitFields, Source};
use http::Response;
use limiter::Request;
use parking_lot::Mutex;

use crate::backend::NoDecision;
use crate::local_failures::Guesser;
use crate::outcome::{Ending, Outcome};
use crate::reservation::{OpenReservation, ReservationTerms};

/// A request that counts by its outcome. Servers drop the future or the body of a request after a
/// hang-up or a panic, so an attempt that is dropped while it is running is no success.
#[derive(Debug)]
pub(crate) struct Attempt {
    terms: Arc<ReservationTerms>,
    pub(crate) tally: Tally,
    /// One for each reading of the path that was allowed.
    reservations: Vec<OpenReservation>,
    /// Whether the application has got the request, and the caller lacks some of the response.
    is_running: bool,
}

/// Where layers report the ending of a request. Nested layers that count the same unit share it.
#[derive(Clone, Debug)]
pub(crate) struct Tally {
    /// Those of the layer that has reserved, which decide what an error costs.
    terms: Arc<ReservationTerms>,
    report: Arc<Mutex<Report>>,
}

#[derive(Debug, Default)]
struct Report {
    ending: Ending,
    /// Whose failure this process must count, because no node has decided the request.
    guesser: Option<Guesser>,
}

impl Attempt {
    pub(crate) fn new(terms: Arc<ReservationTerms>) -> Self {
        let tally = Tally { terms: Arc::clone(&terms), report: Arc::default() };
        Self { terms, tally, reservations: Vec::new(), is_running: false }
    }

    pub(crate) fn outcome(&self) -> &Outcome {
        &self.terms.outcome
    }

    /// Reports to `outer` from now on, if that has reserved all that this attempt needs.
    pub(crate) fn try_join(&mut self, outer: &Tally) -> bool {
        let is_covered = outer.terms.outcome.covers(self.outcome());
        if is_covered {
            self.tally = outer.clone();
        }
        is_covered
    }

    /// Decides like a check, and keeps the reservation.
    pub(crate) async fn reserve(
        &mut self,
        request: &Request<'_>,
    ) -> Result<(Answer, RateLimitFields), NoDecision> {
        let terms = &self.terms;
        let (decided, grant) = terms.backend.reserve(request, terms.outcome.ttl).await?;
        self.reservations.extend(grant.map(|it| OpenReservation::new(Arc::clone(terms), it)));
        Ok(decided)
    }

    /// Handles a request that the policy has allowed after the silence `source`. Returns its denial
    /// if `guesser` has failed too often.
    pub(crate) fn handle_silence(&self, guesser: Guesser, source: Source) -> Option<Answer> {
        let denial = self.terms.local_failures.as_ref()?.denial(clock::now_ns(), &guesser, source);
        self.tally.report.lock().guesser = Some(guesser);
        denial
    }

    /// Notes that the application gets the request. A caller who has left earlier has guessed nothing.
    pub(crate) fn start(&mut self) {
        self.is_running = true;
    }

    /// Judges the application's response.
    pub(crate) fn handle_response<B>(&mut self, response: &Response<B>) {
        if self.outcome().is_failure(response.status(), response.headers()) {
            self.report(Ending::Failure);
            let guesser = self.tally.report.lock().guesser.take();
            if let Some((failures, guesser)) = self.tally.terms.local_failures.as_ref().zip(guesser)
            {
                failures.add(clock::now_ns(), guesser);
            }
        } else if self.tally.terms.outcome.is_error(response.status()) {
            self.report(Ending::Error);
        }
        // Callers need not read the body of a redirect.
        self.is_running = !response.status().is_redirection();
    }

    /// Settles a request whose service or body has failed.
    pub(crate) fn abort(self) {
        if self.is_running {
            self.report(Ending::Error);
        }
    }

    /// Settles a request whose response has ended, or that the layer has refused.
    pub(crate) fn finish(mut self) {
        self.is_running = false;
        let ending = self.tally.report.lock().ending;
        self.reservations.drain(..).for_each(|it| it.commit(ending));
    }

    fn report(&self, ending: Ending) {
        let greatest = &mut self.tally.report.lock().ending;
        *greatest = ending.max(*greatest);
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        if self.is_running {
            self.report(if thread::panicking() { Ending::Error } else { Ending::Unfinished });
        }
        let ending = self.tally.report.lock().ending;
        self.reservations.drain(..).for_each(|it| it.commit_from_drop(ending));
    }
}
