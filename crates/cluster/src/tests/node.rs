//! One process on the virtual network: a limiter, its cluster, and the checks that wait there.

use std::sync::Arc;

use compact::SortedMap;
use limiter::internals::ShareConfig;
use limiter::{
    Answer, Limit, Limiter, Plan, Reason, Request, ReserveOptions, StoreConfig, Ticket, Unmatched,
    Verdict, Wait,
};
use wire::peer::RefusalReason;

use super::network::{MEMORY_BYTES, START_NS, START_UNIX_MS};
use crate::config::{MS, SECOND};
use crate::{Cluster, ClusterEvent, NodeSettings};

/// How often a node that has a wall clock reads it.
const WALL_NS: u64 = SECOND;

/// What a client has heard, and when.
pub(super) struct Reply {
    pub(super) at_ns: u64,
    pub(super) allowed: bool,
    pub(super) reason: Reason,
    pub(super) remaining: Option<u64>,
    pub(super) retry_after: Wait,
}

struct DeferredCheck {
    ticket: Ticket,
    deadline_ns: u64,
}

pub(super) struct TestNode {
    /// It knows a deferred check by the number of its request.
    pub(super) cluster: Cluster<u64>,
    pub(super) limiter: Arc<Limiter>,
    pub(super) events: Vec<ClusterEvent>,
    /// Whether each check of [`Self::submit`] was admitted.
    pub(super) decided: Vec<bool>,
    /// The same answers in full, by the number of their request.
    pub(super) replies: SortedMap<u64, Reply>,
    deferred: SortedMap<u64, DeferredCheck>,
    requests: u64,
    /// How far its monotonic clock has drifted. Only links, polls and submitted requests see that.
    pub(super) ahead_ns: u64,
    pub(super) refusals: Vec<RefusalReason>,
    pub(super) ready: usize,
    pub(super) left: usize,
    pub(super) poll_ns: u64,
    /// The number of polls so far.
    pub(super) polls: usize,
    /// The time that the process takes for each byte of a frame.
    pub(super) ns_per_byte: u64,
    pub(super) busy_until_ns: u64,
    /// Whether the process is suspended.
    pub(super) paused: bool,
    pub(super) ping_ns: u64,
    /// The batches that the node had sent at the time of its last ping.
    pub(super) batches_at_ping: u64,
    pub(super) wall_ns: u64,
}

impl TestNode {
    pub(super) fn new(
        config: NodeSettings,
        limits: Vec<Limit>,
        incarnation: u64,
        now_ns: u64,
    ) -> Self {
        Self::within(
            config,
            (Plan::compile(limits, Unmatched::Allow).unwrap(), MEMORY_BYTES),
            incarnation,
            now_ns,
        )
    }

    pub(super) fn within(
        config: NodeSettings,
        (plan, memory_bytes): (Plan, u64),
        incarnation: u64,
        now_ns: u64,
    ) -> Self {
        let store = StoreConfig::new(memory_bytes, config.secret);
        let share = ShareConfig {
            sync_interval_ns: config.sync_interval_ns,
            view: Cluster::<u64>::initial_view(&config),
        };
        let limiter = Arc::new(Limiter::new_member(plan, store, share));
        let cluster = Cluster::new(config, Arc::clone(&limiter), incarnation, now_ns);
        Self {
            cluster,
            limiter,
            events: Vec::new(),
            decided: Vec::new(),
            replies: SortedMap::new(),
            deferred: SortedMap::new(),
            requests: 0,
            ahead_ns: 0,
            refusals: Vec::new(),
            ready: 0,
            left: 0,
            poll_ns: now_ns,
            polls: 0,
            ns_per_byte: 0,
            busy_until_ns: 0,
            paused: false,
            ping_ns: now_ns,
            batches_at_ping: 0,
            wall_ns: now_ns,
        }
    }

    /// Serves a request whose caller waits for `wait_ns`, as a listener does. Returns its number.
    pub(super) fn submit(&mut self, now_ns: u64, request: &Request<'_>, wait_ns: u64) -> u64 {
        self.requests += 1;
        let limiter = Arc::clone(&self.limiter);
        let may_defer = limiter.round_trip().fits(wait_ns);
        let answer = limiter.check(now_ns + self.ahead_ns, request, may_defer).unwrap();
        self.handle_answer(now_ns, self.requests, answer, now_ns.saturating_add(wait_ns));
        self.requests
    }

    /// Like [`Self::submit`], for a reservation that cannot wait.
    pub(super) fn reserve(&mut self, now_ns: u64, request: Request<'_>) -> u64 {
        self.requests += 1;
        let limiter = Arc::clone(&self.limiter);
        let options = ReserveOptions::default();
        let reserved = limiter.reserve(now_ns + self.ahead_ns, &[request], &options).unwrap();
        self.handle_answer(now_ns, self.requests, Answer::Decided(reserved.decision), now_ns);
        self.requests
    }

    pub(super) fn retry(&mut self, now_ns: u64, number: u64, is_last: bool) {
        let Some(check) = self.deferred.remove(&number) else { return };
        let limiter = Arc::clone(&self.limiter);
        let answer = limiter.retry(now_ns + self.ahead_ns, check.ticket, is_last);
        self.handle_answer(now_ns, number, answer, check.deadline_ns);
    }

    pub(super) fn end_overdue_checks(&mut self, now_ns: u64) {
        let overdue = self.deferred.iter().filter(|(_, it)| it.deadline_ns <= now_ns);
        for number in overdue.map(|(number, _)| *number).collect::<Vec<_>>() {
            self.retry(now_ns, number, true);
        }
    }

    fn handle_answer(&mut self, now_ns: u64, number: u64, answer: Answer<'_>, deadline_ns: u64) {
        match answer {
            Answer::Decided(decision) => {
                let Verdict { allowed, reason, remaining, retry_after, .. } = decision.verdict;
                self.decided.push(allowed);
                self.replies.insert(
                    number,
                    Reply { at_ns: now_ns, allowed, reason, remaining, retry_after },
                );
            }
            Answer::Held(ticket) => {
                let has_place = self.cluster.defer(ticket.bucket(), number).is_ok();
                self.deferred.insert(number, DeferredCheck { ticket, deadline_ns });
                if !has_place {
                    self.retry(now_ns, number, true);
                }
            }
        }
    }

    /// Reads a wall clock that is `off_ms` ahead.
    pub(super) fn read_wall(&mut self, now_ns: u64, off_ms: i64) {
        self.wall_ns = now_ns + WALL_NS;
        let right_ns = START_UNIX_MS * MS + (now_ns - START_NS);
        let off_ns = off_ms * i64::try_from(MS).unwrap();
        let unix_ns = right_ns.checked_add_signed(off_ns).unwrap();
        self.limiter.set_wall(now_ns, unix_ns);
        self.cluster.set_wall_clock(now_ns, unix_ns);
    }
}
