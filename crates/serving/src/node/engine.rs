//! What a node is built around: a standalone limiter, or a member of a cluster.
//!
//! The node calls the limiter itself. Only the waits and the wake-ups here know of peers.

use std::time::Duration;

use futures_util::future::BoxFuture;
use limiter::internals::RoundTrip;
use limiter::{Decision, Limiter, Ticket};
use member::Member;

use super::member_report::{MemberReport, MemberTimes};

/// Owns the limiter of a node.
#[derive(Debug)]
pub enum Engine {
    /// A standalone limiter, which never defers a check.
    Standalone(Box<Limiter>),
    /// A member of a cluster, and the times that it was started with.
    Member(Member, MemberTimes),
    /// A member whose peer a test controls.
    #[cfg(any(test, feature = "scripted"))]
    Scripted(std::sync::Arc<super::scripted::Scripted>),
}

impl Engine {
    /// The limiter, which is the member's in a cluster.
    pub fn limiter(&self) -> &Limiter {
        match self {
            Self::Standalone(limiter) => limiter,
            Self::Member(member, _) => member.limiter(),
            #[cfg(any(test, feature = "scripted"))]
            Self::Scripted(scripted) => scripted.limiter(),
        }
    }

    /// The member, unless the node is standalone.
    pub fn member(&self) -> Option<&Member> {
        if let Self::Member(member, _) = self { Some(member) } else { None }
    }

    /// Whether the limiter has the usage that it needs to decide checks.
    pub(crate) fn is_ready(&self) -> bool {
        #[cfg(any(test, feature = "scripted"))]
        if let Self::Scripted(scripted) = self {
            return scripted.is_ready();
        }
        self.member().is_none_or(Member::has_started)
    }

    pub(super) async fn report(&self) -> Option<MemberReport> {
        match self {
            Self::Standalone(_) => None,
            Self::Member(member, times) => Some(MemberReport::fetch(member, *times).await),
            #[cfg(any(test, feature = "scripted"))]
            Self::Scripted(_) => Some(super::scripted::sample()),
        }
    }

    /// See [`Member::wait_needed`]. A standalone node needs no wait.
    #[inline]
    pub(super) fn wait_needed(&self) -> Duration {
        self.round_trip().map_or(Duration::ZERO, |it| Duration::from_nanos(it.wait_needed_ns()))
    }

    /// Whether a check that allows `max_wait` should be deferred. See [`Member::may_defer`].
    #[inline]
    pub(super) fn may_defer(&self, max_wait: Duration) -> bool {
        let wait_ns = u64::try_from(max_wait.as_nanos()).unwrap_or(u64::MAX);
        self.round_trip().is_some_and(|round_trip| round_trip.fits(wait_ns))
    }

    /// Call this after each use of the limiter that may have news for the peers.
    #[inline]
    pub(super) fn flush_if_wanted(&self) {
        if let Some(member) = self.member() {
            member.flush_if_wanted();
        }
    }

    /// Waits up to `max_wait` for the decision of a deferred check.
    pub(super) fn await_decision(
        &self,
        ticket: Ticket,
        max_wait: Duration,
    ) -> BoxFuture<'_, Decision<'_>> {
        #[cfg(any(test, feature = "scripted"))]
        if let Self::Scripted(scripted) = self {
            return Box::pin(scripted.await_decision(ticket, max_wait));
        }
        Box::pin(self.member().expect("only a member defers").await_decision(ticket, max_wait))
    }

    /// See [`Limiter::round_trip`]. `None` means that the node is standalone.
    #[inline]
    fn round_trip(&self) -> Option<RoundTrip> {
        (!matches!(self, Self::Standalone(_))).then(|| self.limiter().round_trip())
    }
}
