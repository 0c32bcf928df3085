//! Carries the limiter's calls to the leader, and brings the answers back.
//!
//! A message whose answer does not come is *doubted*, and the gateway asks the leader for its
//! voucher. It sends a take again only if no leader has applied it, so each counts once.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;

use compact::SortedSet;
use limiter::internals::{Call, OwedTakes, RoundTrip, TAKE_AGE_NS_MAX, TakeOp};
use wire::exact::{ExactMessage, Takes, TakesOutcome};

use crate::context::{Context, LOG_TARGET};
use crate::sent::{SentTakes, is_spent};
use crate::status::GroupStatus;

/// Calls that arrive while this many messages await their answer share the next one. A leader that
/// dies leaves only these messages in doubt.
const IN_FLIGHT_NEAR: usize = 2;
/// A distant leader gets a further message per tick until its answer is due, up to this many.
const IN_FLIGHT_MAX: usize = 8;
/// The rows for the vouchers of one process. With this many messages in flight or doubted, calls
/// wait until the leader has answered one.
const ROWS_MAX: usize = 2 * IN_FLIGHT_MAX;
/// An inquiry is repeated after this many ticks.
const INQUIRY_TICKS: u32 = 10;
/// The answer to a message of this many buckets fits in a frame, even with the longest logs.
const BUCKETS_MAX: usize = 1_024;
/// An answer is overdue after this many ticks, and so is an election that brings no leader.
const PATIENCE_TICKS: u32 = 40;
/// The gateway runs at every tick. A gap of this many means that the process was paused.
const PAUSE_TICKS: u32 = 4;
/// A node that first hears a group this young reports it as new.
const NEW_GROUP_MS: u64 = 60_000;

#[derive(Debug)]
pub(crate) struct Gateway<'c> {
    context: &'c Context,
    leader: Option<Leader>,
    group: Option<u64>,
    /// The latest leader, which has the messages in flight.
    receiver: Option<Leader>,
    in_flight: VecDeque<SentTakes>,
    /// No request waits for these any more.
    doubted: VecDeque<SentTakes>,
    next_inquiry_ns: u64,
    /// The hash of the first row for vouchers. The others follow it.
    first_row: u64,
    next_id: u64,
    /// The start of the process, or the end of its last pause.
    listening_ns: u64,
    /// When the gateway last looked at the roster.
    looked_ns: u64,
    /// Measured since the leader last changed.
    round_trip: Option<RoundTrip>,
}

/// A voter that leads again in a later term may be another process, which has none of our takes.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Leader {
    name: Arc<str>,
    term: u64,
}

impl<'c> Gateway<'c> {
    pub(crate) fn new(context: &'c Context) -> Self {
        let first_row = context.host.random();
        let now_ns = context.host.now_ns();
        Self {
            context,
            leader: None,
            group: None,
            receiver: None,
            in_flight: VecDeque::new(),
            doubted: VecDeque::new(),
            next_inquiry_ns: 0,
            first_row,
            next_id: first_row >> 32,
            listening_ns: now_ns,
            looked_ns: now_ns,
            round_trip: None,
        }
    }

    pub(crate) fn may_send(&self) -> bool {
        let age_ns = |at: usize| self.context.host.now_ns() - self.in_flight[at].at_ns;
        let usual_ns = || self.context.host.limiter().round_trip().smoothed_ns;
        let has_row = self.in_flight.len() + self.doubted.len() < ROWS_MAX;
        self.leader.is_some()
            && has_row
            && match self.in_flight.len() {
                ..IN_FLIGHT_NEAR => true,
                IN_FLIGHT_MAX.. => false,
                sent => age_ns(sent - 1) >= self.context.ticks_ns(1) && age_ns(0) < usual_ns(),
            }
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.in_flight.is_empty()
            && self.doubted.is_empty()
            && self.context.host.limiter().uplink().prune() == 0
    }

    /// Waits for calls. Cancelling it loses none.
    pub(crate) fn next_calls(&self) -> impl Future<Output = Vec<Call>> + use<'c> {
        let uplink = self.context.host.limiter().uplink();
        poll_fn(move |task| uplink.poll_calls(task, BUCKETS_MAX))
    }

    pub(crate) fn send(&mut self, calls: Vec<Call>) {
        let to = self.leader.clone().expect("it may send");
        let at_ns = self.context.host.now_ns();
        self.next_id += 1;
        let takes = calls.iter().map(|call| call.take().clone()).collect();
        let takes = Takes { id: self.next_id, sender_ns: at_ns, takes };
        let row = self.free_row();
        if self.context.send(&to.name, ExactMessage::RecordedTakes(row, takes)) {
            self.in_flight.push_back(SentTakes { id: self.next_id, row, at_ns, calls });
        } else {
            self.put_back(&to.name, calls);
        }
    }

    fn unanswered(&self) -> impl Iterator<Item = &SentTakes> {
        self.doubted.iter().chain(&self.in_flight)
    }

    /// The first row whose voucher this node does not need any more.
    fn free_row(&self) -> u64 {
        let mut rows = (0..).map(|index| self.first_row.wrapping_add(index));
        rows.find(|row| self.unanswered().all(|it| it.row != *row)).expect("rows never end")
    }

    pub(crate) fn handle_taken(&mut self, from: &str, id: u64, outcome: TakesOutcome) {
        let remove =
            |list: &mut VecDeque<SentTakes>| list.remove(list.iter().position(|it| it.id == id)?);
        let in_flight = remove(&mut self.in_flight);
        let was_in_flight = in_flight.is_some();
        let Some(sent) = in_flight.or_else(|| remove(&mut self.doubted)) else { return };
        let (limiter, now_ns) = (self.context.host.limiter(), self.context.host.now_ns());
        let (decided_at, answers) = match outcome {
            TakesOutcome::Recorded(decided_at, answers) => (decided_at, answers),
            TakesOutcome::Declined => return self.put_back(from, sent.calls),
            TakesOutcome::Uncertain => return self.doubt(sent),
            TakesOutcome::Voucher(Some(it)) => return sent.finish_by_voucher(limiter, now_ns, it),
            TakesOutcome::Voucher(None) | TakesOutcome::Committed(_) => {
                return sent.give_up(limiter);
            }
        };
        if was_in_flight && self.leader.is_some() {
            self.measure(now_ns - sent.at_ns);
        }
        let may_be_inflated = answers.iter().flatten().flatten().any(is_spent);
        let inflated = if may_be_inflated { self.inflated(sent.at_ns) } else { SortedSet::new() };
        let again = sent.finish(limiter, now_ns, decided_at, answers, &inflated);
        if self.leader.is_some() && !again.is_empty() {
            self.send(again);
        } else {
            limiter.uplink().put_back(again);
        }
    }

    /// The buckets in which a message from `sent_ns` may have met a late grant of this node.
    fn inflated(&self, sent_ns: u64) -> SortedSet<u64> {
        let calls = self.unanswered().flat_map(|sent| {
            let is_earlier = sent.at_ns <= sent_ns;
            sent.calls
                .iter()
                .filter(move |it| is_withdrawal(it) || (is_earlier && it.is_abandoned()))
        });
        let hashes = calls.flat_map(|it| &it.take().buckets).map(|it| it.hash);
        hashes.chain(self.context.host.limiter().uplink().buckets_to_withdraw()).collect()
    }

    /// Leaves the unanswered messages to the next process.
    pub(crate) fn stop(self) {
        let limiter = self.context.host.limiter();
        let unanswered = self.doubted.into_iter().chain(self.in_flight);
        let doubted = unanswered.map(|sent| sent.to_doubted()).collect();
        limiter.uplink().inherit(OwedTakes { unsent: Vec::new(), doubted });
    }

    fn put_back(&mut self, voter: &str, calls: Vec<Call>) {
        self.context.host.limiter().uplink().put_back(calls);
        self.context.roster.lock().doubt(voter);
        self.follow_roster();
    }

    fn doubt(&mut self, sent: SentTakes) {
        sent.calls.iter().for_each(Call::end_wait);
        self.doubted.push_back(sent);
        self.next_inquiry_ns = 0;
    }

    /// Asks for the vouchers of the doubted messages, if that is due.
    fn inquire(&mut self) {
        let limiter = self.context.host.limiter();
        let now_ns = self.context.host.now_ns();
        for inherited in limiter.uplink().take_doubted() {
            self.doubt(SentTakes::from_doubted(inherited));
        }
        for sent in std::mem::take(&mut self.doubted) {
            if now_ns.saturating_sub(sent.at_ns) > TAKE_AGE_NS_MAX {
                sent.give_up(limiter);
            } else {
                self.doubted.push_back(sent);
            }
        }
        if let Some(leader) = &self.leader
            && now_ns >= self.next_inquiry_ns
        {
            self.next_inquiry_ns = now_ns + self.context.ticks_ns(INQUIRY_TICKS);
            for &SentTakes { row, id, .. } in &self.doubted {
                self.context.send(&leader.name, ExactMessage::Inquiry { row, id });
            }
        }
    }

    fn measure(&mut self, took_ns: u64) {
        let RoundTrip { least_ns, smoothed_ns } =
            self.round_trip.unwrap_or(RoundTrip { least_ns: took_ns, smoothed_ns: took_ns });
        let measured = RoundTrip {
            least_ns: least_ns.min(took_ns),
            smoothed_ns: (7 * smoothed_ns + took_ns) / 8,
        };
        self.round_trip = Some(measured);
        self.context.host.limiter().uplink().set_round_trip(measured);
    }

    /// Doubts what has waited too long.
    pub(crate) fn handle_tick(&mut self) {
        self.follow_roster();
        let (limiter, now_ns) = (self.context.host.limiter(), self.context.host.now_ns());
        let patience_ns = self.context.ticks_ns(PATIENCE_TICKS);
        while let Some(sent) = self.in_flight.pop_front_if(|it| now_ns - it.at_ns > patience_ns) {
            self.doubt(sent);
        }
        self.inquire();
        if !self.may_send() {
            limiter.uplink().prune();
        }
    }

    /// Finds the leader, and tells the limiter whether to expect one.
    pub(crate) fn follow_roster(&mut self) {
        let (context, now_ns) = (self.context, self.context.host.now_ns());
        let uplink = context.host.limiter().uplink();
        let gap_ns = now_ns - std::mem::replace(&mut self.looked_ns, now_ns);
        if gap_ns >= context.ticks_ns(PAUSE_TICKS) && !uplink.is_isolated() {
            self.listening_ns = now_ns;
        }
        let (roster, settings) = (context.roster.lock(), context.settings.borrow());
        let (leader, group) = (
            roster
                .leader(now_ns)
                .map(|(name, it)| Leader { name: Arc::clone(name), term: it.term }),
            roster.group(now_ns),
        );
        let works = |name: &&String| roster.find(now_ns, name).is_some_and(|it| it.beacon.id != 0);
        let has_majority = settings.voters.iter().filter(works).count() > settings.voters.len() / 2;
        // After a start or a pause, the node has yet to make its links.
        let since_ns = self.listening_ns.max(if has_majority { roster.led_ns } else { 0 });
        let is_isolated =
            leader.is_none() && now_ns.saturating_sub(since_ns) > context.ticks_ns(PATIENCE_TICKS);
        let has_voters = !settings.voters.is_empty();
        drop((roster, settings));

        if is_isolated && !uplink.is_isolated() && has_voters {
            tracing::warn!(target: LOG_TARGET, "the voters have no leader, so `when_isolated` decides exact limits");
        }
        uplink.set_isolated(is_isolated);
        if let Some(group) = group.filter(|_| leader.is_some()) {
            self.note_group(group);
        }
        if leader != self.leader {
            self.change_leader(leader);
        }
    }

    fn change_leader(&mut self, leader: Option<Leader>) {
        let limiter = self.context.host.limiter();
        if let Some(leader) = &leader {
            tracing::info!(target: LOG_TARGET, leader = &*leader.name, "exact limits have a leader");
            if self.receiver.replace(leader.clone()).as_ref() != Some(leader) {
                std::mem::take(&mut self.in_flight).into_iter().for_each(|sent| self.doubt(sent));
            }
            limiter
                .uplink()
                .set_round_trip(RoundTrip { least_ns: 0, ..limiter.uplink().round_trip() });
        }
        (self.leader, self.round_trip) = (leader, None);
        self.next_inquiry_ns = 0;
        self.inquire();
    }

    fn note_group(&mut self, GroupStatus { id, started_ms, .. }: GroupStatus) {
        let is_young =
            || self.context.host.unix_ns() / 1_000_000 < started_ms.saturating_add(NEW_GROUP_MS);
        if self.group.replace(id).map_or_else(is_young, |former| former != id) {
            let group = format!("{id:016x}");
            tracing::warn!(target: LOG_TARGET, group, "a new group of voters has started, so all exact limits have fresh budgets");
        }
    }
}

fn is_withdrawal(call: &Call) -> bool {
    matches!(call.take().op, TakeOp::Withdraw(_))
}
