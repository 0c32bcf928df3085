//! Drives one node as the daemon would: decides and defers checks, polls the cluster, and shuts
//! down.

use std::sync::Arc;

use cluster::Output;
use limiter::{Answer, Decision, Operation};
use wire::peer::{PeerDecoded, PeerFrame, decode_peer};

use crate::clock::MS;
use crate::network::{ConnectionEnd, SimChannel};
use crate::process::{DeferredRequest, SimProcess, name};
use crate::queue::{ProcessId, SimEvent};
use crate::record::SimOutcome;
use crate::simulation::Simulation;

/// A cluster that still has output after this many polls is in a livelock.
const ROUNDS_MAX: usize = 1_000;

/// A cluster that requests this many immediate polls in a row is spinning on a deadline that
/// polling does not clear.
const BUSY_POLLS_MAX: u32 = 100;

impl Simulation {
    /// Sends the request at `index` to `node`, which must be running.
    pub(crate) fn check(&mut self, node: usize, index: usize) {
        let arrival = self.scenario.arrivals[index];
        self.inspector.requested(self.now_ns, arrival.key);
        let local_ns = self.scenario.clocks[node].local(self.now_ns);
        let process = self.nodes[node].process.as_ref().expect("checks go to running nodes");
        let max_wait_ns = self.scenario.truth[self.scenario.keys[arrival.key]].max_wait_ns;
        let may_defer = process.may_defer(max_wait_ns);
        let answer = {
            let request = self.key_requests[arrival.key].costing(arrival.cost);
            match process.limiter.check(local_ns, &request, may_defer) {
                Ok(Answer::Decided(decision)) => {
                    self.fingerprint.add_decision(self.now_ns, node, &decision);
                    Ok(Ok(decided(&decision, self.now_ns, false)))
                }
                Ok(Answer::Held(ticket)) => Ok(Err(ticket)),
                Err(error) => Err(error),
            }
        };
        match answer {
            Ok(Ok(outcome)) => self.finish(node, index, outcome),
            Ok(Err(ticket)) => {
                self.defer(node, DeferredRequest::Check { arrival: index, ticket }, max_wait_ns);
            }
            Err(error) => {
                self.inspector.violated(self.now_ns, format!("invalid request: {error}"));
            }
        }
        self.settle_if_wanted(node);
    }

    /// Polls the cluster of `node` if a request has asked for an early flush.
    pub(crate) fn settle_if_wanted(&mut self, node: usize) {
        if self.nodes[node].process.as_ref().is_some_and(|it| it.limiter.flush_wanted()) {
            self.settle(node);
        }
    }

    /// Defers `request` until an acknowledgement arrives, for at most `max_wait_ns`.
    pub(crate) fn defer(&mut self, node: usize, request: DeferredRequest, max_wait_ns: u64) {
        let (index, bucket) = request.index_and_bucket();
        self.fingerprint.add(self.now_ns, node, "defers", &[index as u64]);
        let process = self.nodes[node].process.as_mut().expect("a running node deferred it");
        let waiter = process.waiters;
        process.waiters += 1;
        process.deferred.insert(waiter, request);
        let id = ProcessId { node, incarnation: process.incarnation };
        if process.cluster.defer(bucket, waiter).is_ok() {
            self.queue.push(self.now_ns + max_wait_ns, SimEvent::WaitExpired(id, waiter));
        } else {
            self.retry(node, waiter, true);
        }
    }

    /// Retries a deferred request. `last` forces a decision.
    pub(crate) fn retry(&mut self, node: usize, waiter: usize, last: bool) {
        let local_ns = self.scenario.clocks[node].local(self.now_ns);
        let Some(process) = self.nodes[node].process.as_mut() else { return };
        // Both the deadline and the cluster wake a waiter, so the request may be decided already.
        let Some(request) = process.deferred.remove(&waiter) else { return };
        let limiter = Arc::clone(&process.limiter);
        let request = match request {
            DeferredRequest::Check { arrival, ticket } => {
                match limiter.retry(local_ns, ticket, last) {
                    Answer::Decided(decision) => {
                        self.fingerprint.add_decision(self.now_ns, node, &decision);
                        return self.finish(node, arrival, decided(&decision, self.now_ns, true));
                    }
                    Answer::Held(ticket) => DeferredRequest::Check { arrival, ticket },
                }
            }
            DeferredRequest::Reserve { call, ticket } => {
                let answer = limiter.retry_reserve(local_ns, ticket, last);
                let Some(ticket) = self.handle_reserve_answer(node, call, answer) else {
                    return;
                };
                DeferredRequest::Reserve { call, ticket }
            }
        };
        let process = self.nodes[node].process.as_mut().expect("a retry stops no node");
        let (_, bucket) = request.index_and_bucket();
        process.deferred.insert(waiter, request);
        if last || process.cluster.defer(bucket, waiter).is_err() {
            self.inspector.violated(self.now_ns, format!("node {node}: a check stays deferred"));
        }
    }

    /// Records the decision on a request.
    pub(crate) fn finish(&mut self, node: usize, index: usize, outcome: SimOutcome) {
        let arrival = self.scenario.arrivals[index];
        self.fingerprint.add(self.now_ns, node, "ends the request", &[index as u64]);
        self.record.decided(node, index, arrival.at_ns, outcome);
        if outcome.allowed {
            let ahead_ns = self.scenario.walls[node].ahead_ns(self.now_ns);
            self.inspector.admitted((self.now_ns, ahead_ns), arrival.key, arrival.cost);
            self.inspect_admission(node, arrival.key);
        }
        self.answer(arrival, outcome);
    }

    /// Polls the cluster of `node` and handles its output until there is none.
    pub(crate) fn settle(&mut self, node: usize) {
        let local_ns = self.scenario.clocks[node].local(self.now_ns);
        for _ in 0..ROUNDS_MAX {
            let Some(process) = self.nodes[node].process.as_mut() else { return };
            let next_ns = process.expire(local_ns).min(process.cluster.poll(local_ns));
            let outputs: Vec<_> = std::iter::from_fn(|| process.cluster.output()).collect();
            if outputs.is_empty() {
                // `next_ns` is valid only if no woken check has requested an early flush.
                if !process.limiter.flush_wanted() {
                    return self.poll_at(node, next_ns);
                }
                continue;
            }
            for output in outputs {
                self.handle_output(node, output);
            }
        }
        self.inspector.violated(self.now_ns, format!("node {node}: its cluster never settles"));
    }

    /// Polls the cluster of `node` when its own clock shows `local_ns`.
    fn poll_at(&mut self, node: usize, local_ns: u64) {
        let at_ns = self.scenario.clocks[node].true_at(local_ns).max(self.now_ns + 1);
        let process = self.nodes[node].process.as_mut().expect("only running nodes poll");
        let id = ProcessId { node, incarnation: process.incarnation };
        let is_busy = at_ns == self.now_ns + 1;
        // Count each instant once: many checks can expire together, and each causes a poll.
        if process.polled_ns != self.now_ns {
            process.busy_polls = if is_busy { process.busy_polls + 1 } else { 0 };
            process.polled_ns = self.now_ns;
        }
        let at_ns = if process.busy_polls > BUSY_POLLS_MAX { self.now_ns + MS } else { at_ns };
        if process.busy_polls == BUSY_POLLS_MAX {
            self.inspector.violated(self.now_ns, format!("node {node} polls in a busy loop"));
        }
        // If an earlier poll is queued, it will schedule the next one.
        if local_ns < u64::MAX && at_ns < process.poll_at_ns {
            process.poll_at_ns = at_ns;
            self.queue.push(at_ns, SimEvent::Poll(id));
        }
    }

    fn handle_output(&mut self, node: usize, output: Output<usize>) {
        match output {
            Output::Send { link, channel, frame } => {
                self.fingerprint.add_frame(self.now_ns, node, link.0, &frame);
                let Some(process) = self.nodes[node].process.as_ref() else { return };
                let Some(end) = process.end(link) else { return };
                let channel = match channel {
                    cluster::Channel::Ordered => SimChannel::Ordered,
                    cluster::Channel::Bulk => SimChannel::Bulk,
                };
                self.count_batch(node, &frame);
                self.send(end, channel, frame);
            }
            Output::Close { link, refusal } => {
                let process = self.nodes[node].process.as_ref();
                if let Some(end) = process.and_then(|process| process.end(link)) {
                    // A transport that closes during a partition discards its unsent data.
                    let finish = refusal.is_some() || self.rng.chance(500_000);
                    self.close_end(node, end, finish);
                }
            }
            Output::Wake(waiter) => self.retry(node, waiter, false),
            Output::Ready => {
                if let Some(process) = self.nodes[node].process.as_mut() {
                    process.accepting = true;
                }
                self.record.ready(node, self.now_ns);
            }
            Output::Left => self.stop(node, true),
            Output::Event(event) => {
                self.record.event(self.now_ns, node, &event);
            }
        }
    }

    /// Sends `frame` from `end`, or closes the connection if its queue is full.
    pub(crate) fn send(&mut self, end: ConnectionEnd, channel: SimChannel, frame: Arc<[u8]>) {
        let mut out = Vec::new();
        if !self.network.is_open(end) {
            return;
        }
        self.record.message(self.now_ns);
        let sent = self.network.send(self.now_ns, end, channel, frame, &mut out);
        self.schedule(out);
        if sent.is_err() {
            self.close(self.network.node(end), end, false);
        }
    }

    /// Closes `end` on the transport's initiative, and notifies the cluster.
    pub(crate) fn close(&mut self, node: usize, end: ConnectionEnd, finish: bool) {
        self.close_end(node, end, finish);
        let local_ns = self.scenario.clocks[node].local(self.now_ns);
        let link = self.network.link(end);
        if let Some(process) = self.nodes[node].process.as_mut() {
            process.cluster.closed(local_ns, link);
            // Schedule the poll, because the caller may still be handling the cluster's output.
            self.poll_at(node, local_ns);
        }
    }

    fn close_end(&mut self, node: usize, end: ConnectionEnd, finish: bool) {
        let mut out = Vec::new();
        self.network.close(self.now_ns, end, finish, &mut out);
        self.schedule(out);
        let link = self.network.link(end);
        if let Some(process) = self.nodes[node].process.as_mut() {
            process.ends.remove(&link.0);
        }
    }

    /// Starts a graceful shutdown of `node`.
    pub(crate) fn leave(&mut self, node: usize) {
        let local_ns = self.scenario.clocks[node].local(self.now_ns);
        let Some(process) = self.nodes[node].process.as_mut() else { return };
        process.accepting = false;
        // Decide the deferred checks first. Usage after the handover would reach no peer.
        for waiter in process.deferred.keys().copied().collect::<Vec<_>>() {
            self.retry(node, waiter, true);
        }
        if let Some(process) = self.nodes[node].process.as_mut() {
            process.cluster.leave(local_ns);
        }
        self.settle(node);
    }

    /// Removes the member `gone` on `node`, as an operator would.
    pub(crate) fn forget(&mut self, node: usize, gone: usize) {
        let local_ns = self.scenario.clocks[node].local(self.now_ns);
        let Some(process) = self.nodes[node].process.as_mut() else { return };
        if let Err(error) = process.cluster.forget(local_ns, &name(gone)) {
            self.inspector.violated(self.now_ns, format!("node {node}: forget failed: {error:?}"));
        }
        self.settle(node);
    }

    /// Resets `key` on `node`, as an operator would.
    pub(crate) fn reset(&mut self, node: usize, key: usize) {
        let local_ns = self.scenario.clocks[node].local(self.now_ns);
        let request = self.key_requests[key].costing(0);
        let Some(process) = self.nodes[node].process.as_mut() else { return };
        match process.cluster.operate(local_ns, &Operation::Reset { request, limit: None }) {
            Ok(operated) => {
                self.fingerprint.add_answer(self.now_ns, node, "resets", &operated);
                self.inspector.refunded(self.now_ns, key, operated.units);
            }
            Err(error) => {
                self.inspector.violated(self.now_ns, format!("node {node}: reset failed: {error}"));
            }
        }
        self.settle(node);
    }

    /// Ends the process of `node`. If `is_graceful`, it flushes and closes its connections.
    /// Otherwise its peers get no notice.
    pub(crate) fn stop(&mut self, node: usize, is_graceful: bool) {
        let Some(process) = self.nodes[node].process.take() else { return };
        // Even a graceful shutdown can lose usage, because a partitioned node cannot hand it over.
        let local_ns = self.scenario.clocks[node].local(self.now_ns);
        self.inspector.exited(&process, self.now_ns, local_ns);
        if let Some(judge) = &mut self.judge {
            judge.handle_exit(self.now_ns, (node, &process), is_graceful);
        }
        self.nodes[node].paused_until_ns = 0;
        self.nodes[node].last_forks = process.cluster.counts().forks;
        if is_graceful {
            let ends: Vec<ConnectionEnd> = process.ends.values().copied().collect();
            ends.into_iter().for_each(|end| self.close_end(node, end, true));
        }
        self.network.vanish_all(node);
        for deferred in process.deferred.into_values() {
            if let DeferredRequest::Check { arrival, .. } = deferred {
                self.finish(node, arrival, SimOutcome::unanswered(self.now_ns));
            }
        }
    }

    /// Counts a batch once, however many peers it is sent to.
    fn count_batch(&mut self, node: usize, frame: &Arc<[u8]>) {
        let process = self.nodes[node].process.as_mut().expect("only running nodes send");
        let SimProcess { last_batch, open, .. } = process;
        if last_batch.as_ref().is_some_and(|last| Arc::ptr_eq(last, frame)) {
            return;
        }
        if let Ok(PeerDecoded::Frame(PeerFrame::Batch(batch))) = decode_peer(frame) {
            *last_batch = Some(Arc::clone(frame));
            if self.now_ns >= self.scenario.warm_up_ns {
                open.sent(batch.seq, self.now_ns);
            }
            self.record.batch(node, self.now_ns);
        }
    }
}

fn decided(decision: &Decision<'_>, now_ns: u64, deferred: bool) -> SimOutcome {
    let verdict = &decision.verdict;
    SimOutcome {
        allowed: verdict.allowed,
        at_ns: now_ns,
        deferred,
        share: decision.lacks_share(),
        retry_ns: verdict.retry_after.to_ns(),
        delay_ns: verdict.delay.to_ns(),
    }
}
