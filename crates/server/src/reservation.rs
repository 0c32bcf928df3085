//! The entry point for the reservations of all listeners, and their counters.

use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use limiter::{
    DEFAULT_UNIT, Request, ReservationId, ReserveAnswer, ReserveOptions, Reserved, SettleOutcome,
    Settled, Settlement,
};
use wire::UnknownCosts;

use crate::engine::Engine;
use crate::labels::{CheckOutcome, ListenerFault, ListenerKind};
use crate::log::Throttle;
use crate::node::{Node, Undecided};
use crate::submit::{DeferredGuard, wait_of};

const LOG_TARGET: &str = "rlnode::reservation";

/// The decision of a deferred reservation. Dropping the future cancels it and holds nothing.
pub type DeferredReserved<'n> = Pin<Box<dyn Future<Output = Reserved<'n>> + Send + 'n>>;

/// The result of submitting a reservation.
pub enum ReserveSubmission<'n> {
    /// The node decided at once.
    Decided(Reserved<'n>),
    /// The node deferred it. The future counts its own outcome.
    Deferred(DeferredReserved<'n>),
}

impl<'n> ReserveSubmission<'n> {
    /// Waits for the decision, if necessary.
    pub async fn decided(self) -> Reserved<'n> {
        match self {
            Self::Decided(reserved) => reserved,
            Self::Deferred(deferred) => deferred.await,
        }
    }
}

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
    ) -> Result<ReserveSubmission<'_>, Undecided> {
        self.ensure_started(listener)?;
        let wait = wait_of(max_wait);
        let may_defer = self.engine().may_defer(wait);
        let answer = self.engine().check_reserve(now_ns, requests, options, may_defer);
        let key = requests.first().map_or(&[][..], |first| first.key);
        match answer.inspect_err(|_| self.count_undecided(listener, ListenerFault::BadCheck))? {
            ReserveAnswer::Decided(reserved) => {
                self.handle_reserved(listener, &reserved, key, wait);
                Ok(ReserveSubmission::Decided(reserved))
            }
            ReserveAnswer::Deferred(ticket) => {
                let guard = DeferredGuard::new(self, listener, ticket.bucket(), key);
                let deciding = self.engine().await_reserve(ticket, wait);
                Ok(ReserveSubmission::Deferred(Box::pin(async move {
                    let reserved = deciding.await;
                    self.handle_reserved(listener, &reserved, &guard.finish(), wait);
                    reserved
                })))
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
        let settled = self.engine().settle_reservation(now_ns, id, settlement);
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
                || plan.limits().iter().any(|limit| limit.unit.as_bytes() == unit)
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

    /// See [`limiter::Limiter::remember_once`].
    pub fn remember_once(&self, now_ns: u64, name: &[u8]) -> bool {
        self.limiter().remember_once(now_ns, name)
    }

    /// Makes a standalone node the keeper of the reservations that it has loaded. A member decides
    /// that with its peers.
    pub(crate) fn adopt_reservations(&self) {
        if let Engine::Standalone(limiter) = self.engine() {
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
pub(crate) struct SettlementCounters {
    outcomes: [[AtomicU64; SettleOutcome::ALL.len()]; OPERATIONS.len()],
    /// The commits that named a unit which no limit counts.
    unknown_units: AtomicU64,
    unknown_warning: Throttle,
}

const OPERATIONS: [&str; 3] = ["commit", "release", "renew"];

impl SettlementCounters {
    fn count(&self, settlement: &Settlement<'_>, outcome: SettleOutcome) {
        let operation = match settlement {
            Settlement::Commit(_) => 0,
            Settlement::Release => 1,
            Settlement::Renew(_) => 2,
        };
        self.outcomes[operation][outcome as usize].fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn unknown_units(&self) -> u64 {
        self.unknown_units.load(Ordering::Relaxed)
    }

    /// Each count with its operation and its outcome.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&'static str, SettleOutcome, u64)> {
        OPERATIONS.into_iter().zip(&self.outcomes).flat_map(|(operation, counts)| {
            let counts = SettleOutcome::ALL.into_iter().zip(counts);
            counts.map(move |(outcome, count)| (operation, outcome, count.load(Ordering::Relaxed)))
        })
    }
}
