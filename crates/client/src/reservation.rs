//! The rules for reservations that both clients share: what a guard holds, what a reply means, and
//! when a settlement is sent again. This module does no I/O.

use std::slice;
use std::time::Duration;

use limiter::internals::COSTS_MAX;
use limiter::{
    Costs, Op, Request, Reservation, ReservationId, SettleOutcome, Settled, Settlement, Wait,
};
use wire::UnknownCosts;

use crate::answer::{Answer, Silence};
use crate::fallback::Fallback;
use crate::packing::{FrameOutcome, PackedRequests, request_as};
use crate::{Backoff, Error};

/// How often a client sends a commit, release or renew at most. With the default options, all
/// attempts and their pauses take up to 140 ms.
pub const SETTLE_ATTEMPTS_MAX: u32 = 4;

/// Why a commit, release or renew has no outcome. It is always safe to send it again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SettleError {
    /// No node answered any attempt, and this is the cause of the last. A node may have applied it
    /// all the same. Otherwise the reservation expires.
    #[error("{0}; settle again, or let the reservation expire")]
    Unanswered(Silence),
    /// The caller named more than 4 costs. Nothing was sent.
    #[error("a commit has too many costs; name up to {COSTS_MAX}")]
    TooManyCosts,
    /// It failed like a check. A node that has no reservations causes
    /// [`Status::UnsupportedOp`](crate::Status::UnsupportedOp).
    #[error(transparent)]
    Client(Error),
}

/// What a guard knows of its reservation.
#[derive(Debug)]
pub(crate) struct GuardState {
    /// `None` if the fallback allowed the request.
    pub(crate) id: Option<ReservationId>,
    pub(crate) ttl: Option<Duration>,
    pub(crate) granted: Vec<u64>,
    /// What the guard sends when it is dropped. `None` once it is settled or detached.
    pub(crate) on_drop: Option<OwnedSettlement>,
}

impl GuardState {
    /// The answer to any settlement of a guard without an id.
    pub(crate) const NOT_ISSUED: Settled = Settled::new(SettleOutcome::Unknown, Wait::ZERO);

    pub(crate) fn new(reservation: &Reservation) -> Self {
        Self {
            id: Some(reservation.id),
            ttl: Some(Duration::from_nanos(reservation.ttl.to_ns())),
            granted: reservation.granted.to_vec(),
            on_drop: Some(OwnedSettlement::Release),
        }
    }

    fn without_id(request: &Request<'_>) -> Self {
        let granted = request.costs.iter().map(|&(_, amount)| amount).collect();
        Self { id: None, ttl: None, granted, on_drop: None }
    }

    /// Makes the guard commit `costs` when it is dropped. After an error it sends nothing, because
    /// a release would return the units of a call that has run.
    pub(crate) fn commit_on_drop(&mut self, costs: &[(&[u8], u64)]) -> Result<(), SettleError> {
        // The call has run, so invalid costs must not make it free.
        self.on_drop = Some(OwnedSettlement::Commit(std::iter::empty().collect()));
        let costs = valid_costs(costs)?.into_iter().map(|(unit, amount)| (unit.into(), amount));
        self.on_drop = Some(OwnedSettlement::Commit(costs.collect()));
        Ok(())
    }

    /// Takes what the guard still has to send.
    pub(crate) fn take_due(&mut self) -> Option<(ReservationId, OwnedSettlement)> {
        self.id.zip(self.on_drop.take())
    }
}

/// A commit or release that outlives its caller.
#[derive(Debug)]
pub(crate) enum OwnedSettlement {
    Commit(Vec<(Box<[u8]>, u64)>),
    Release,
}

impl OwnedSettlement {
    pub(crate) fn to_settlement(&self) -> Settlement<'_> {
        match self {
            Self::Commit(costs) => {
                Settlement::Commit(costs.iter().map(|(unit, amount)| (&**unit, *amount)).collect())
            }
            Self::Release => Settlement::Release,
        }
    }
}

/// Checks the costs of a commit as a node would.
pub(crate) fn valid_costs<'a>(costs: &[(&'a [u8], u64)]) -> Result<Costs<'a>, SettleError> {
    let costs = Costs::try_from(costs).map_err(|_| SettleError::TooManyCosts)?;
    let mut request = Request::check(b"", b"-");
    request.costs = costs;
    request.validate().map_err(|error| SettleError::Client(error.into()))?;
    Ok(request.costs)
}

/// Interprets the outcome of a reserve. If no node decided it, the fallback decides a check.
pub(crate) fn read_reserved(
    request: &Request<'_>,
    (packed, outcome): (PackedRequests, FrameOutcome),
    fallback: &Fallback,
) -> Result<(Answer, Option<GuardState>), Error> {
    let outcome = match outcome {
        FrameOutcome::Granted(grant) if grant.1.granted.len() == request.costs.len() => {
            let (answer, reservation, _) = *grant;
            return Ok((answer, Some(GuardState::new(&reservation))));
        }
        FrameOutcome::Answered(list, _) if list.iter().flatten().any(|answer| answer.allowed) => {
            FrameOutcome::Silent(Silence::Garbled)
        }
        other => other,
    };
    let mut answers = Vec::with_capacity(1);
    let check = request_as(Op::Check, request);
    packed.answer(slice::from_ref(&*check), outcome, fallback, &mut answers);
    let answer = answers.pop().expect("a frame consumes its reserve")?;
    let state = answer.allowed.then(|| GuardState::without_id(request));
    Ok((answer, state))
}

/// Interprets the outcome of one attempt to settle.
pub(crate) fn read_settled(outcome: &FrameOutcome) -> Result<(Settled, UnknownCosts), SettleError> {
    if let Some(silence) = outcome.silence() {
        return Err(SettleError::Unanswered(silence));
    }
    let garbled = SettleError::Unanswered(Silence::Garbled);
    match outcome {
        FrameOutcome::Settled(settled, unknown) => Ok((*settled, *unknown)),
        FrameOutcome::Failed(error) => Err(SettleError::Client(*error)),
        FrameOutcome::Answered(list, _) => match list[..] {
            [Err(status)] => Err(SettleError::Client(Error::Refused(status))),
            _ => Err(garbled),
        },
        FrameOutcome::Granted(_)
        | FrameOutcome::Ruled(_)
        | FrameOutcome::Silent(_)
        | FrameOutcome::Overloaded(_) => Err(garbled),
    }
}

/// Returns the pause before the next attempt, or `None` if `result` is final.
///
/// The second attempt follows at once, which suits a lost datagram, a broken connection and the
/// next node. The later ones wait as long as a link backs off.
pub(crate) fn pause_after(
    attempts: u32,
    result: &Result<(Settled, UnknownCosts), SettleError>,
    reconnect: &Backoff,
) -> Option<Duration> {
    let may_help =
        matches!(result, Err(SettleError::Unanswered(_) | SettleError::Client(Error::Busy)));
    (may_help && attempts < SETTLE_ATTEMPTS_MAX)
        .then(|| attempts.checked_sub(2).map_or(Duration::ZERO, |it| reconnect.delay(it)))
}

#[cfg(test)]
mod tests {
    use limiter::RequestError;

    use super::*;
    use crate::Status;

    #[test]
    fn only_a_settlement_without_an_answer_is_retried_and_only_so_often() {
        let backoff = Backoff::with_seed(Duration::from_millis(10), Duration::from_secs(1), 1);
        let pauses = |result| [1, 2, 3, 4].map(|attempts| pause_after(attempts, &result, &backoff));
        let retried = [Some(Duration::ZERO), Some(backoff.delay(0)), Some(backoff.delay(1)), None];
        assert_eq!(pauses(Err(SettleError::Unanswered(Silence::TimedOut))), retried);
        assert_eq!(pauses(Err(SettleError::Client(Error::Busy))), retried);
        for error in [Error::Closed, Error::Refused(Status::UnsupportedOp)] {
            assert_eq!(pauses(Err(SettleError::Client(error))), [None; 4]);
        }
        assert_eq!(pauses(Ok((GuardState::NOT_ISSUED, UnknownCosts(0)))), [None; 4]);
    }

    #[test]
    fn the_costs_of_a_commit_are_checked_before_sending() {
        let costs = [b"a", b"b", b"c", b"d", b"e"].map(|unit| (&unit[..], 1));
        assert!(valid_costs(&costs[..COSTS_MAX]).is_ok());
        assert_eq!(valid_costs(&costs), Err(SettleError::TooManyCosts));
        let repeated = SettleError::Client(Error::Request(RequestError::Cost));
        assert_eq!(valid_costs(&[(b"", 1), (b"requests", 2)]), Err(repeated));
    }
}
