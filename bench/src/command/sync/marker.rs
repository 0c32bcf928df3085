//! Markers time replication. The sender admits a check of a fresh key, and the bench watches for
//! that usage at each peer.

use bench::error::BenchError;
use bench::keys::{KEY_BYTES, key_text};
use limiter::{Limiter, Request};
use serde::{Deserialize, Serialize};

use super::fleet::{EARLY_BURST, EARLY_ENDPOINT, LOAD_ENDPOINT};

/// An early marker uses the share divided by this. A quarter of the share triggers an early flush.
const EARLY_SHARE_DIVISOR: u64 = 2;

/// How the sender replicates a marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum MarkerKind {
    /// In the next sync round.
    SyncRound,
    /// In an early flush, because the marker uses much of the sender's share.
    Early,
}

/// A check of an unused key.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Marker {
    pub(super) kind: MarkerKind,
    number: u64,
}

/// The sender's timestamps for a marker.
#[derive(Clone, Copy, Debug)]
pub(super) struct MarkerTimes {
    /// The time just before the check.
    pub(super) at_ns: u64,
    /// When the next sync round is due.
    pub(super) round_ns: u64,
}

impl Marker {
    /// Creates the marker `number`. Its key is outside the range of any load.
    pub(super) fn new(kind: MarkerKind, number: u64) -> Self {
        Self { kind, number: u64::MAX - number }
    }

    fn key(self) -> [u8; KEY_BYTES] {
        key_text(self.number)
    }

    fn endpoint(self) -> &'static [u8] {
        match self.kind {
            MarkerKind::SyncRound => LOAD_ENDPOINT.as_bytes(),
            MarkerKind::Early => EARLY_ENDPOINT.as_bytes(),
        }
    }

    /// The marker's cost. All `members` have equal shares of an unused bucket.
    fn cost(self, members: usize) -> u64 {
        match self.kind {
            MarkerKind::SyncRound => 1,
            MarkerKind::Early => EARLY_BURST / members as u64 / EARLY_SHARE_DIVISOR,
        }
    }

    /// Checks the marker at `member`, which triggers any early flush.
    ///
    /// # Errors
    /// Fails if the member does not admit it.
    pub(super) fn spend(
        self,
        member: &member::Member,
        members: usize,
        now_ns: u64,
    ) -> Result<MarkerTimes, BenchError> {
        let round_ns = member.limiter().sync_state().conditions.next_round_ns();
        let key = self.key();
        let request = Request::check(self.endpoint(), &key).with_cost(self.cost(members));
        let answer = member.check(now_ns, &request, false);
        match answer.map_err(|error| BenchError::because("cannot check a marker", error))? {
            limiter::Answer::Decided(decision) if decision.verdict.allowed => {
                Ok(MarkerTimes { at_ns: now_ns, round_ns })
            }
            other => Err(BenchError::new(format!("a marker was not admitted: {other:?}"))),
        }
    }

    /// Whether a peer's `limiter` has applied the marker's usage.
    pub(super) fn is_known(self, limiter: &Limiter, now_ns: u64) -> bool {
        let key = self.key();
        let peek = Request::check(self.endpoint(), &key).with_cost(0);
        let decision = limiter.decide(now_ns, &peek);
        decision.is_ok_and(|decision| decision.verdict.remaining < decision.verdict.limit)
    }
}
