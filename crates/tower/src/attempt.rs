//! Follows a request that counts by its outcome, from its reservation to its commit.

use std::sync::Arc;
use std::thread;

use client::internals::clock;
use client::{Answer, Source};
use http::Response;
use parking_lot::Mutex;

use crate::backend::Grant;
use crate::local_failures::Guesser;
use crate::outcome::{Ending, Outcome};
use crate::reservation::{OpenReservation, ReservationTerms};

/// A request that counts by its outcome. Servers drop the future or the body of a request after a
/// hang-up or a panic, so an attempt that is dropped while it is running is no success.
#[derive(Debug)]
pub(crate) struct Attempt {
    terms: Arc<ReservationTerms>,
    pub(crate) tally: Tally,
    reservation: Option<OpenReservation>,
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

impl Tally {
    pub(crate) fn has_reserved(&self, unit: &str) -> bool {
        self.terms.outcome.reserved_units().any(|it| it == unit)
    }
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
        Self { terms, tally, reservation: None, is_running: false }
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

    /// Keeps the request's reservation open until it ends.
    pub(crate) fn hold(&mut self, grant: Grant) {
        self.reservation = Some(OpenReservation::new(Arc::clone(&self.terms), grant));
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
        } else if response.status().is_server_error() {
            self.report(Ending::Error);
        }
        // Callers need not read the body of a redirect.
        self.is_running = !response.status().is_redirection();
    }

    /// Settles a request whose service or body has failed.
    pub(crate) fn abort(self) {
        if self.is_running {
            self.report(self.outcome().ending_of_error());
        }
    }

    /// Settles a request whose response has ended, or that the layer has refused.
    pub(crate) fn finish(mut self) {
        self.is_running = false;
        let ending = self.tally.report.lock().ending;
        if let Some(reservation) = self.reservation.take() {
            reservation.commit(ending);
        }
    }

    fn report(&self, ending: Ending) {
        let greatest = &mut self.tally.report.lock().ending;
        *greatest = ending.max(*greatest);
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        if self.is_running {
            self.report(if thread::panicking() {
                self.outcome().ending_of_error()
            } else {
                Ending::Unfinished
            });
        }
        let ending = self.tally.report.lock().ending;
        if let Some(reservation) = self.reservation.take() {
            reservation.commit_from_drop(ending);
        }
    }
}
