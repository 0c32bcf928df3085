//! Carries the limiter's calls to the leader, and brings the answers back.
//!
//! It never sends a take twice, unless the receiver has decided nothing of it. A take without an answer may
//! thus be charged, but only once.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;

use limiter::replication::{Call, RoundTrip};
use wire::exact::{ExactMessage, Takes, TakesOutcome};

use crate::context::{Context, LOG_TARGET};
use crate::status::GroupStatus;

/// Calls that arrive while this many messages await their answer share the next one. A leader that
/// dies leaves only these messages in doubt.
const IN_FLIGHT_NEAR: usize = 2;
/// A distant leader gets a further message per tick until its answer is due, up to this many.
const IN_FLIGHT_MAX: usize = 8;
/// The answer to a message of this many buckets fits in a frame, even with the longest logs.
const BUCKETS_MAX: usize = 1_024;
/// An answer is given up after this many ticks, and so is an election that brings no leader.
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
    in_flight: VecDeque<SentTakes>,
    /// No request waits for these any more. But a deposed leader may still decline them, and their
    /// debits and settlements then go to the next one.
    at_former: VecDeque<SentTakes>,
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

#[derive(Debug)]
struct SentTakes {
    id: u64,
    to: Leader,
    at_ns: u64,
    calls: Vec<Call>,
}

impl<'c> Gateway<'c> {
    pub(crate) fn new(context: &'c Context) -> Self {
        let (next_id, now_ns) = (context.host.random() >> 32, context.host.now_ns());
        let in_flight = VecDeque::new();
        Self {
            context,
            leader: None,
            group: None,
            in_flight,
            at_former: VecDeque::new(),
            next_id,
            listening_ns: now_ns,
            looked_ns: now_ns,
            round_trip: None,
        }
    }

    pub(crate) fn may_send(&self) -> bool {
        let age_ns = |at: usize| self.context.host.now_ns() - self.in_flight[at].at_ns;
        let usual_ns = || self.context.host.limiter().round_trip().smoothed_ns;
        self.leader.is_some()
            && match self.in_flight.len() {
                ..IN_FLIGHT_NEAR => true,
                IN_FLIGHT_MAX.. => false,
                sent => age_ns(sent - 1) >= self.context.ticks_ns(1) && age_ns(0) < usual_ns(),
            }
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.in_flight.is_empty() && self.context.host.limiter().uplink().prune() == 0
    }

    /// Waits for calls. Cancelling it loses none.
    pub(crate) fn next_calls(&self) -> impl Future<Output = Vec<Call>> + use<'c> {
        let uplink = self.context.host.limiter().uplink();
        poll_fn(move |task| uplink.poll_calls(task, BUCKETS_MAX))
    }

    pub(crate) fn send(&mut self, calls: Vec<Call>) {
        let (to, at_ns) = (self.leader.clone().expect("it may send"), self.context.host.now_ns());
        let takes = calls.iter().map(|call| call.take().clone()).collect();
        self.next_id += 1;
        let message = ExactMessage::Takes(Takes { id: self.next_id, sender_ns: at_ns, takes });
        let is_sent = self.context.send(&to.name, message);
        let sent = SentTakes { id: self.next_id, to, at_ns, calls };
        if is_sent { self.in_flight.push_back(sent) } else { self.put_back(sent) }
    }

    pub(crate) fn handle_taken(&mut self, from: &str, id: u64, outcome: TakesOutcome) {
        let remove = |list: &mut VecDeque<SentTakes>| {
            list.remove(list.iter().position(|it| it.id == id && *it.to.name == *from)?)
        };
        let Some(sent) = remove(&mut self.in_flight).or_else(|| remove(&mut self.at_former)) else {
            return;
        };
        let (limiter, now_ns) = (self.context.host.limiter(), self.context.host.now_ns());
        let mut answers = match outcome {
            TakesOutcome::Declined => return self.put_back(sent),
            TakesOutcome::Uncertain => Vec::new().into_iter(),
            TakesOutcome::Committed(answers) => {
                if self.leader.as_ref() == Some(&sent.to) {
                    self.measure(now_ns - sent.at_ns);
                }
                answers.into_iter()
            }
        };
        // While the files differ, the leader may lack a limit. It then needs this node's quotas.
        let mut again = Vec::new();
        for mut call in sent.calls {
            let answer = answers.next();
            if answer == Some(None) && limiter.add_quotas(now_ns, &mut call) {
                again.push(call);
            } else {
                limiter.finish_call(now_ns, call, answer.flatten());
            }
        }
        if self.leader.is_some() && !again.is_empty() {
            self.send(again);
        } else {
            limiter.uplink().put_back(again);
        }
    }

    /// Ends the calls that await their answer, when the node stops.
    pub(crate) fn give_up(self) {
        let (limiter, now_ns) = (self.context.host.limiter(), self.context.host.now_ns());
        let calls = self.in_flight.into_iter().chain(self.at_former).flat_map(|it| it.calls);
        calls.for_each(|call| limiter.finish_call(now_ns, call, None));
    }

    fn put_back(&mut self, sent: SentTakes) {
        self.context.host.limiter().uplink().put_back(sent.calls);
        self.context.roster.lock().doubt(&sent.to.name);
        self.follow_roster();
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

    /// Gives up what has waited too long.
    pub(crate) fn handle_tick(&mut self) {
        self.follow_roster();
        let (limiter, now_ns) = (self.context.host.limiter(), self.context.host.now_ns());
        let patience_ns = self.context.ticks_ns(PATIENCE_TICKS);
        let pop = |list: &mut VecDeque<SentTakes>| {
            list.pop_front_if(|it| now_ns - it.at_ns > patience_ns)
        };
        while let Some(sent) = pop(&mut self.in_flight).or_else(|| pop(&mut self.at_former)) {
            sent.calls.into_iter().for_each(|call| limiter.finish_call(now_ns, call, None));
        }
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
            for sent in std::mem::take(&mut self.in_flight) {
                match sent.to == *leader {
                    true => self.in_flight.push_back(sent),
                    false => {
                        sent.calls.iter().for_each(Call::end_wait);
                        self.at_former.push_back(sent);
                    }
                }
            }
            limiter
                .uplink()
                .set_round_trip(RoundTrip { least_ns: 0, ..limiter.uplink().round_trip() });
        }
        (self.leader, self.round_trip) = (leader, None);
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
