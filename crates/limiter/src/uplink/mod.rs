//! A member's way to the leader of the exact limits.
//!
//! Requests queue their [`Call`]s here, and the crate `exact` carries them to the leader. The
//! answers fill the [`Mirror`].

mod call;
mod late;
mod mirror;
mod usage;

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};

use compact::SortedMap;
use parking_lot::Mutex;

pub use self::call::{Call, PendingReply};
pub use self::late::LateGrants;
pub(crate) use self::mirror::Mirror;
use crate::model::{DoubtedTakes, OwedTakes, RoundTrip, Take, TakeBucket, TakeOp};

/// The most calls that wait for a leader. Further checks are denied, and further debits are lost.
pub const CALLS_MAX: usize = 65_536;
/// With this many waiting, the checks of shadow limits are not sent, so that they delay no other.
const CALLS_BEFORE_TRIAL_MAX: usize = 256;
/// With this many waiting, unlimited plans are not counted. They must leave the leader to the other keys,
/// but outlast its change.
const CALLS_BEFORE_METERED_MAX: usize = 8_192;

/// The calls that wait to be sent, and what is known about the leader.
#[derive(Debug)]
pub struct Uplink {
    outbox: Mutex<Outbox>,
    is_isolated: AtomicBool,
    least_ns: AtomicU64,
    smoothed_ns: AtomicU64,
    pub(crate) mirror: Mirror,
    /// On the leader: the buckets with a lockout that have just had a withdrawal, by hash.
    pub(crate) withdrawn: Mutex<SortedMap<u64, WithdrawnGrant>>,
    answered: AtomicU64,
    unanswered: AtomicU64,
    lost: AtomicU64,
}

#[derive(Debug, Default)]
struct Outbox {
    /// These go first, so that the waiting checks find their units.
    withdrawals: VecDeque<Call>,
    calls: VecDeque<Call>,
    /// The messages that pass from the gateway of one process to that of the next.
    doubted: Vec<DoubtedTakes>,
    sender: Option<Waker>,
}

impl Outbox {
    fn queue_of(&mut self, call: &Call) -> &mut VecDeque<Call> {
        match call.take().op {
            TakeOp::Withdraw(_) => &mut self.withdrawals,
            _ => &mut self.calls,
        }
    }

    fn first_queue(&mut self) -> &mut VecDeque<Call> {
        if self.withdrawals.is_empty() { &mut self.calls } else { &mut self.withdrawals }
    }
}

/// The time for which a bucket of `rule` had a late grant, on the limiter's clock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WithdrawnGrant {
    pub(crate) rule: u64,
    pub(crate) granted_ns: u64,
    pub(crate) withdrawn_ns: u64,
}

/// The counters of an [`Uplink`] since startup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UplinkCounts {
    /// Calls that the leader answered.
    pub answered: u64,
    /// Requests that were decided without the leader, because they could not wait for it.
    pub unanswered: u64,
    /// Debits, refunds, settlements and withdrawals that may not have reached the leader.
    pub lost: u64,
}

impl Default for Uplink {
    fn default() -> Self {
        Self {
            outbox: Mutex::default(),
            is_isolated: AtomicBool::new(true),
            least_ns: AtomicU64::new(u64::MAX),
            smoothed_ns: AtomicU64::new(0),
            mirror: Mirror::default(),
            withdrawn: Mutex::default(),
            answered: AtomicU64::new(0),
            unanswered: AtomicU64::new(0),
            lost: AtomicU64::new(0),
        }
    }
}

impl Uplink {
    /// Returns whether no leader is to be expected, so that `when_isolated` applies.
    pub fn is_isolated(&self) -> bool {
        self.is_isolated.load(Ordering::Relaxed)
    }

    /// See [`Self::is_isolated`], which is `true` at first.
    pub fn set_isolated(&self, is_isolated: bool) {
        self.is_isolated.store(is_isolated, Ordering::Relaxed);
    }

    /// Returns the time from a call to its answer. Until it is set, no wait fits and none is needed.
    #[inline]
    pub fn round_trip(&self) -> RoundTrip {
        let read = |ns: &AtomicU64| ns.load(Ordering::Relaxed);
        RoundTrip { least_ns: read(&self.least_ns), smoothed_ns: read(&self.smoothed_ns) }
    }

    /// See [`Self::round_trip`].
    pub fn set_round_trip(&self, round_trip: RoundTrip) {
        self.least_ns.store(round_trip.least_ns, Ordering::Relaxed);
        self.smoothed_ns.store(round_trip.smoothed_ns, Ordering::Relaxed);
    }

    /// Takes the oldest calls that are still wanted. They have at most `buckets_max` buckets, or
    /// are a single call.
    pub fn poll_calls(&self, context: &Context<'_>, buckets_max: usize) -> Poll<Vec<Call>> {
        let (mut outbox, mut calls, mut buckets) = (self.outbox.lock(), Vec::new(), 0);
        while let Some(call) = outbox
            .first_queue()
            .pop_front_if(|it| buckets == 0 || buckets + it.take().buckets.len() <= buckets_max)
        {
            if call.is_wanted() {
                buckets += call.take().buckets.len();
                calls.push(call);
            }
        }
        if calls.is_empty() {
            outbox.sender = Some(context.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(calls)
    }

    /// Queues `calls` again, before all others. No leader may have decided them.
    pub fn put_back(&self, calls: Vec<Call>) {
        let mut outbox = self.outbox.lock();
        calls.into_iter().rev().for_each(|call| outbox.queue_of(&call).push_front(call));
    }

    /// Drops the calls that nobody waits for any more, and returns how many calls are left.
    pub fn prune(&self) -> usize {
        let mut outbox = self.outbox.lock();
        outbox.calls.retain(Call::is_wanted);
        outbox.withdrawals.len() + outbox.calls.len()
    }

    /// Returns the hashes of the buckets whose withdrawals wait to be sent.
    pub fn buckets_to_withdraw(&self) -> Vec<u64> {
        let outbox = self.outbox.lock();
        outbox.withdrawals.iter().flat_map(|it| &it.take().buckets).map(|it| it.hash).collect()
    }

    /// Removes what the next process on this host must settle, and ends all calls.
    pub fn take_owed(&self) -> OwedTakes {
        let Outbox { withdrawals, calls, doubted, .. } = std::mem::take(&mut *self.outbox.lock());
        let unsent = withdrawals.iter().chain(&calls).filter(|it| it.is_owed());
        OwedTakes { unsent: unsent.map(Call::to_inherited).collect(), doubted }
    }

    /// Queues what an earlier process or gateway on this host has left, before all else.
    pub fn inherit(&self, owed: OwedTakes) {
        let own = std::mem::take(&mut self.outbox.lock().calls);
        owed.unsent.into_iter().for_each(|take| drop(self.send(take, true)));
        let mut outbox = self.outbox.lock();
        outbox.calls.extend(own);
        outbox.doubted.extend(owed.doubted);
    }

    /// Removes the inherited messages whose outcome is unknown.
    pub fn take_doubted(&self) -> Vec<DoubtedTakes> {
        std::mem::take(&mut self.outbox.lock().doubted)
    }

    /// Counts `calls` of an earlier process that may not have reached the leader.
    pub fn count_lost(&self, calls: u64) {
        self.lost.fetch_add(calls, Ordering::Relaxed);
    }

    /// Returns the counters.
    pub fn counts(&self) -> UplinkCounts {
        let [answered, unanswered, lost] =
            [&self.answered, &self.unanswered, &self.lost].map(|it| it.load(Ordering::Relaxed));
        UplinkCounts { answered, unanswered, lost }
    }

    pub(crate) fn has_room(&self) -> bool {
        self.outbox.lock().calls.len() < CALLS_MAX
    }

    /// Queues `take`. Unless it `is_owed`, it is not sent once the result is dropped.
    pub(crate) fn send(&self, take: Take, is_owed: bool) -> PendingReply {
        let (call, reply) = Call::new(take, is_owed);
        if is_owed && call.take().op != TakeOp::Debit {
            call.take().buckets.iter().for_each(|it| self.mirror.await_return(it.hash, &reply));
        }
        let mut outbox = self.outbox.lock();
        if outbox.queue_of(&call).len() >= CALLS_MAX {
            drop(outbox);
            self.give_up(call);
            return reply;
        }
        outbox.queue_of(&call).push_back(call);
        let sender = outbox.sender.take();
        drop(outbox);
        sender.into_iter().for_each(Waker::wake);
        reply
    }

    /// Queues a check of shadow limits, unless the leader is behind.
    pub(crate) fn send_trial(&self, take: Take) {
        if self.outbox.lock().calls.len() < CALLS_BEFORE_TRIAL_MAX {
            self.send(take, false);
        } else {
            self.count_unanswered();
        }
    }

    /// Queues the usage of an unlimited plan, unless the leader is far behind.
    pub(crate) fn send_metered(&self, take: Take) {
        if self.outbox.lock().calls.len() < CALLS_BEFORE_METERED_MAX {
            self.send(take, true);
        } else {
            self.count_lost(1);
        }
    }

    /// Renews the mirror's copy of a bucket that denies, before it expires. Otherwise a flood would
    /// wait for the leader once a second, and hold units of its other limits meanwhile.
    #[cold]
    pub(crate) fn refresh(&self, now_ns: u64, rule: u64, hash: u64) {
        if self.mirror.needs_refresh(hash, now_ns) {
            let buckets = vec![TakeBucket { rule, hash, cost: 0, least: 0, is_shadow: false }];
            self.mirror.await_refresh(hash, self.send(Take::new(TakeOp::Peek, buckets), false));
        }
    }

    /// Ends `call` without an answer.
    pub fn give_up(&self, call: Call) {
        self.count_call(&call, false);
    }

    pub(crate) fn count_call(&self, call: &Call, is_answered: bool) {
        if is_answered {
            self.answered.fetch_add(1, Ordering::Relaxed);
        } else if call.is_owed() {
            self.lost.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(crate) fn count_unanswered(&self) {
        self.unanswered.fetch_add(1, Ordering::Relaxed);
    }
}
