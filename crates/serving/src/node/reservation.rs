//! The entry point for the reservations of all listeners, and their counters.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use limiter::internals::{DEFAULT_UNIT, ReserveAnswer, unknown_variant};
use limiter::{
    Request, ReservationId, ReserveOptions, Reserved, SettleOutcome, Settled, Settlement,
};
use wire::UnknownCosts;

use super::check::{DeferredGuard, wait_of};
use super::engine::Engine;
use super::labels::{CheckOutcome, ListenerFault, ListenerKind};
use super::{Node, Submission, Undecided};
use crate::host::log::Throttle;

const LOG_TARGET: &str = "rlnode::reservation";

impl Node {
    /// Like [`Node::submit`], for a reservation of the call that `requests` describe. It counts as
    /// one check.
    ///
    /// # Errors
    /// The reservation cannot be decided; nothing was changed.
    pub fn reserve(
        &self,
        now_ns: u64,
        requests: &[Request<'_>],
        options: &ReserveOptions<'_>,
        listener: ListenerKind,
        max_wait: Option<Duration>,
    ) -> Result<Submission<'_, Reserved<'_>>, Undecided> {
        self.ensure_started(listener)?;
        self.evidence.note_checks(requests);
        let wait = wait_of(max_wait);
        let may_defer = self.member().is_some_and(|member| member.may_defer(wait));
        let answer = self.limiter().check_reserve(now_ns, requests, options, may_defer);
        self.engine.flush_if_wanted();
        let key = requests.first().map_or(&[][..], |first| first.key);
        let answer =
            answer.inspect_err(|_| self.count_undecided(listener, ListenerFault::BadCheck))?;
        Ok(self.follow_reservation(answer, listener, key, wait))
    }

    /// Counts the limiter's `answer`, at once or when its wait has ended.
    pub(super) fn follow_reservation<'n>(
        &'n self,
        answer: ReserveAnswer<'n>,
        listener: ListenerKind,
        key: &[u8],
        wait: Duration,
    ) -> Submission<'n, Reserved<'n>> {
        match answer {
            ReserveAnswer::Decided(reserved) => {
                self.handle_reserved(listener, &reserved, key, wait);
                Submission::Decided(reserved)
            }
            ReserveAnswer::Deferred(ticket) => {
                let guard = DeferredGuard::new(self, listener, ticket.bucket(), key);
                let member = self.member().expect("only a member defers");
                let deciding = member.await_reserve(ticket, wait);
                Submission::Deferred(Box::pin(async move {
                    let reserved = deciding.await;
                    self.handle_reserved(listener, &reserved, &guard.finish(), wait);
                    reserved
                }))
            }
        }
    }

    /// Commits, releases or renews a reservation, and counts the outcome. Also returns the costs of
    /// a commit that no limit counts.
    ///
    /// # Errors
    /// The node is starting, or a cost is invalid; nothing was changed.
    pub fn settle_reservation(
        &self,
        now_ns: u64,
        id: ReservationId,
        settlement: &Settlement<'_>,
        listener: ListenerKind,
    ) -> Result<(Settled, UnknownCosts), Undecided> {
        self.ensure_started(listener)?;
        let settled = self.limiter().settle_reservation(now_ns, id, settlement);
        self.engine.flush_if_wanted();
        let settled =
            settled.inspect_err(|_| self.count_undecided(listener, ListenerFault::BadCheck))?;
        self.settlements().count(settlement, settled.outcome);
        let Settlement::Commit(costs) = settlement else {
            return Ok((settled, UnknownCosts::default()));
        };
        Ok((settled, self.find_unknown(now_ns, costs)))
    }

    /// Counts and logs a commit with units that no limit has. They are probably misspelt.
    fn find_unknown(&self, now_ns: u64, costs: &[(&[u8], u64)]) -> UnknownCosts {
        let plan = self.limiter().plan();
        let is_known = |unit: &[u8]| {
            unit.is_empty()
                || unit == DEFAULT_UNIT.as_bytes()
                || plan.limits().iter().any(|limit| limit.unit().as_bytes() == unit)
        };
        let bits = costs.iter().enumerate().map(|(at, (unit, _))| u8::from(!is_known(unit)) << at);
        let (unknown, counters) = (UnknownCosts(bits.sum()), self.settlements());
        if let Some(unit) = unknown.units(costs).first() {
            counters.unknown_units.fetch_add(1, Ordering::Relaxed);
            if let Some(suppressed) = counters.unknown_warning.pass(now_ns) {
                tracing::warn!(
                    target: LOG_TARGET,
                    unit = %unit.escape_ascii(),
                    suppressed,
                    "a commit names a unit that no limit counts; if that is misspelt, the estimate \
                     stays charged"
                );
            }
        }
        unknown
    }

    /// Makes a standalone node the keeper of the reservations that it has loaded. A member decides
    /// that with its peers.
    pub fn adopt_reservations(&self) {
        if let Engine::Standalone(limiter) = &self.engine {
            limiter.ledger().adopt_all(self.clock().now_ns());
            self.expiries().handle_change(limiter);
        }
    }

    fn handle_reserved(
        &self,
        listener: ListenerKind,
        reserved: &Reserved<'_>,
        key: &[u8],
        wait: Duration,
    ) {
        let decision = &reserved.decision;
        self.count(listener, CheckOutcome::from_check(decision), decision, key, wait);
        if reserved.reservation.is_some() {
            self.expiries().handle_change(self.limiter());
        }
    }
}

/// The units of `settlement` that `unknown` marks.
pub(crate) fn unknown_units<'s>(
    settlement: &Settlement<'s>,
    unknown: UnknownCosts,
) -> impl Iterator<Item = &'s [u8]> {
    let costs = if let Settlement::Commit(costs) = settlement { &costs[..] } else { &[] };
    unknown.units(costs).into_iter()
}

/// The settlements since the start, by operation and outcome.
#[derive(Debug, Default)]
pub struct SettlementCounters {
    outcomes: [[AtomicU64; SettleOutcome::ALL.len()]; OPERATIONS.len()],
    /// The commits that named a unit which no limit counts.
    unknown_units: AtomicU64,
    unknown_warning: Throttle,
}

const OPERATIONS: [&str; 3] = ["commit", "release", "renew"];

impl SettlementCounters {
    #[deny(clippy::wildcard_enum_match_arm)]
    fn count(&self, settlement: &Settlement<'_>, outcome: SettleOutcome) {
        let operation = match settlement {
            Settlement::Commit(_) => 0,
            Settlement::Release => 1,
            Settlement::Renew(_) => 2,
            _ => unknown_variant(),
        };
        self.outcomes[operation][outcome as usize].fetch_add(1, Ordering::Relaxed);
    }

    pub fn unknown_units(&self) -> u64 {
        self.unknown_units.load(Ordering::Relaxed)
    }

    /// Each count with its operation and its outcome.
    pub fn iter(&self) -> impl Iterator<Item = (&'static str, SettleOutcome, u64)> {
        OPERATIONS.into_iter().zip(&self.outcomes).flat_map(|(operation, counts)| {
            let counts = SettleOutcome::ALL.into_iter().zip(counts);
            counts.map(move |(outcome, count)| (operation, outcome, count.load(Ordering::Relaxed)))
        })
    }
}
