//! The loop of the sync thread.

use std::collections::{HashMap, HashSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cluster::{ClusterEvent, Output};
use compact::SortedSet;
use limiter::Limiter;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use wire::peer::RefusalReason;

use super::contacts::Contacts;
use super::departures::Departures;
use super::dialer::Dialer;
use super::event_log::EventLog;
use super::forgotten::ForgottenLog;
use super::gossip::Gossip;
use super::hosts::ListedHosts;
use super::links::OpenLink;
use super::load::{ThreadLoad, WorkClock};
use super::mailbox::{AckWaiter, MemberShared, SyncCommand};
use super::queries::OpenQueries;
use super::resolve::{AddressCache, PeerLookup};
use super::upkeep::{DNS_STALE_NS, RESOLVE_MISSING_NS};
use super::{StateMachine, SyncInbox};
use crate::alarm::Alarm;
use crate::settings::{Clock, Settings};
use crate::status::Status;
use crate::tls::{Expiry, Secret};
use crate::transport::{CloseCode, Endpoint, Event, LinkId};

const LOG_TARGET: &str = "member::sync::run";

/// The maximum number of queued items handled between two polls of the state machine.
const DRAIN_MAX: usize = 256;

/// After this long with queued items, the transport runs. It shares this thread, so a long queue of
/// large frames would otherwise hold back the pings and acknowledgements in both directions.
const DRAIN_SLICE_NS: u64 = 2_000_000;

/// How long the steps of a sync round may follow each other before the transport runs. Batches that
/// leave together share their system calls, acknowledgements and wake-ups.
const POLL_SLICE_NS: u64 = 1_000_000;

/// How long shutdown waits for the final frames to arrive before it closes the port.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(300);

/// A refusal's close code is this base plus the refusal's number.
const REFUSAL_CODES: u32 = 0x100;

pub(super) struct SyncLoopParts {
    pub(super) settings: Settings,
    pub(super) clock: Clock,
    pub(super) certificate_expiry: Expiry,
    pub(super) secret: Secret,
    pub(super) limiter: Arc<Limiter>,
    pub(super) machine: StateMachine,
    pub(super) incarnation: u64,
    pub(super) endpoint: Endpoint,
    pub(super) events: mpsc::Receiver<Event>,
    pub(super) inbox: SyncInbox,
    pub(super) resolved: PeerLookup,
    pub(super) alarm: Alarm,
}

/// Owns the state machine and the connections.
pub(super) struct SyncLoop {
    pub(super) shared: Arc<MemberShared>,
    pub(super) settings: Settings,
    pub(super) certificate_expiry: Expiry,
    pub(super) secret: Secret,
    pub(super) machine: StateMachine,
    pub(super) incarnation: u64,
    pub(super) endpoint: Endpoint,
    pub(super) events: mpsc::Receiver<Event>,
    pub(super) inbox: SyncInbox,
    pub(super) links: HashMap<LinkId, OpenLink>,
    /// The peers that the state machine has reported as linked.
    pub(super) linked: HashSet<String>,
    pub(super) forgotten: ForgottenLog,
    /// The same for the members that have left cleanly.
    pub(super) left: ForgottenLog,
    pub(super) departures: Departures,
    /// The contact list that the peers have from this node.
    pub(super) contacts: Contacts,
    pub(super) queries: OpenQueries,
    pub(super) dialer: Dialer,
    /// Addresses from which the endpoint refuses connections.
    pub(super) shunned: SortedSet<SocketAddr>,
    pub(super) gossip: Option<Gossip>,
    pub(super) event_log: EventLog,
    pub(super) alarm: Alarm,
    beats: watch::Receiver<u64>,
    pub(super) resolving: Option<JoinHandle<PeerLookup>>,
    pub(super) resolve_at_ns: u64,
    /// Until this time, DNS may not show the last change of members.
    pub(super) dns_stale_until_ns: u64,
    pub(super) listed: ListedHosts,
    pub(super) found: AddressCache,
    pub(super) unresolved: Vec<(String, String)>,
    pub(super) upkeep_at_ns: u64,
    pub(super) slow_upkeep_at_ns: u64,
    pub(super) status_at_ns: u64,
    pub(super) load: ThreadLoad,
    pub(super) work: WorkClock,
    /// The callers that wait for this node to leave.
    pub(super) leavers: Vec<oneshot::Sender<()>>,
    pub(super) has_left: bool,
    /// Whether some host of `peers` has yet to answer. Once all have, this stays `false`.
    pub(super) has_silent_seeds: bool,
}

enum SyncWakeup {
    Command(Option<SyncCommand>),
    Waiter(Option<AckWaiter>),
    Event(Option<Event>),
    Resolved(PeerLookup),
    Heartbeat,
    Time,
}

impl SyncLoop {
    pub(super) fn new(mut parts: SyncLoopParts) -> Self {
        let listed = parts.resolved.to_hosts(parts.endpoint.local(), parts.settings.advertise);
        let mut found = AddressCache::default();
        found.take(&mut parts.resolved);
        let SyncLoopParts { settings, clock, certificate_expiry, limiter, machine, .. } = parts;
        let now_ns = (clock.now_ns)();
        let listen = parts.endpoint.local();
        let mut dialer = Dialer::new(parts.incarnation);
        dialer.set_configured(&found.addresses());
        let status = Status {
            unresolved: parts.resolved.failed.clone(),
            ..Status::new(machine.status(now_ns), listen, certificate_expiry)
        };
        Self {
            shared: Arc::new(MemberShared::new(limiter, clock, status)),
            settings,
            certificate_expiry,
            secret: parts.secret,
            machine,
            incarnation: parts.incarnation,
            beats: parts.endpoint.beats(),
            endpoint: parts.endpoint,
            events: parts.events,
            inbox: parts.inbox,
            links: HashMap::new(),
            linked: HashSet::new(),
            forgotten: ForgottenLog::default(),
            left: ForgottenLog::default(),
            departures: Departures::default(),
            contacts: Contacts::default(),
            queries: OpenQueries::default(),
            dialer,
            shunned: SortedSet::new(),
            gossip: None,
            event_log: EventLog::default(),
            alarm: parts.alarm,
            resolving: None,
            resolve_at_ns: now_ns + RESOLVE_MISSING_NS,
            dns_stale_until_ns: now_ns + DNS_STALE_NS,
            listed,
            found,
            unresolved: parts.resolved.failed,
            upkeep_at_ns: now_ns,
            slow_upkeep_at_ns: now_ns,
            status_at_ns: now_ns,
            load: ThreadLoad::new(now_ns),
            work: WorkClock::default(),
            leavers: Vec::new(),
            has_left: false,
            has_silent_seeds: true,
        }
    }

    pub(super) fn shared(&self) -> Arc<MemberShared> {
        Arc::clone(&self.shared)
    }

    pub(super) fn now_ns(&self) -> u64 {
        (self.shared.clock.now_ns)()
    }

    /// Runs until this node has left or every handle is dropped. Returns the callers to notify once
    /// the port is free.
    pub(super) async fn run(mut self) -> Vec<oneshot::Sender<()>> {
        self.find_silent_seeds();
        while !self.has_left {
            let next_ns = self.step();
            if self.has_left {
                break;
            }
            let woken = self.wait(next_ns).await;
            let end_ns = self.now_ns() + DRAIN_SLICE_NS;
            if !self.handle(woken) {
                break;
            }
            self.drain_queues(end_ns);
            if self.now_ns() >= end_ns {
                tokio::task::yield_now().await;
            }
        }
        self.finish().await
    }

    /// Reports link activity to the state machine, runs the due work and returns the next deadline.
    fn step(&mut self) -> u64 {
        for (id, open) in &mut self.links {
            let heard_ns = open.link.heard_ns();
            if heard_ns > open.reported_ns {
                open.reported_ns = heard_ns;
                self.machine.heard(heard_ns, *id);
            }
        }
        let now_ns = self.now_ns();
        let next_ns = self.expire_commands(now_ns).min(self.poll_machine(now_ns));
        self.shared.set_unshared(self.machine.has_unshared_usage());
        self.shared.set_readiness(self.machine.readiness());
        if now_ns >= self.upkeep_at_ns {
            self.upkeep(now_ns);
        }
        let mut upkeep_ns = self.upkeep_at_ns;
        if let Some(gossip) = &mut self.gossip {
            gossip.handle_timers(now_ns);
            upkeep_ns = upkeep_ns.min(gossip.next_ns());
            self.send_gossip();
        }
        // In a steady cluster, upkeep and gossip can wait for the next heartbeat.
        if self.is_steady(now_ns) { next_ns } else { next_ns.min(upkeep_ns) }
    }

    /// Ends the expired bans, key overrides and reservations, and returns when to do so again.
    fn expire_commands(&self, now_ns: u64) -> u64 {
        // Each run rebuilds the set of bans, so the commands that expire within one step share it.
        const STEP_NS: u64 = 20_000_000;
        let limiter = &self.shared.limiter;
        let due_ns = || limiter.next_expiry_ns()?.checked_next_multiple_of(STEP_NS);
        if due_ns().is_some_and(|due_ns| due_ns <= now_ns) {
            limiter.sweep(now_ns, 0);
        }
        due_ns().unwrap_or(u64::MAX)
    }

    /// Polls the state machine until no work is due or the time slice ends. Returns its deadline.
    fn poll_machine(&mut self, mut now_ns: u64) -> u64 {
        let end_ns = now_ns + POLL_SLICE_NS;
        loop {
            let batches_before = self.machine.counts().batches_sent;
            let next_ns = self.machine.poll(now_ns);
            self.deliver(now_ns);
            if self.machine.counts().batches_sent > batches_before {
                self.endpoint.handle_batch(now_ns);
            }
            now_ns = self.now_ns();
            if now_ns < next_ns || now_ns >= end_ns {
                return next_ns;
            }
        }
    }

    async fn wait(&mut self, next_ns: u64) -> SyncWakeup {
        let now_ns = self.now_ns();
        let resolved = async {
            match &mut self.resolving {
                Some(lookup) => lookup.await.unwrap_or_default(),
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            waiter = self.inbox.waiters.recv() => SyncWakeup::Waiter(waiter),
            command = self.inbox.commands.recv() => SyncWakeup::Command(command),
            event = self.events.recv() => SyncWakeup::Event(event),
            () = self.shared.flush.notified() => SyncWakeup::Time,
            resolved = resolved => SyncWakeup::Resolved(resolved),
            Ok(()) = self.beats.changed() => SyncWakeup::Heartbeat,
            () = self.alarm.wait(now_ns, next_ns) => SyncWakeup::Time,
        }
    }

    /// Returns `false` if the loop must stop.
    fn handle(&mut self, woken: SyncWakeup) -> bool {
        match woken {
            SyncWakeup::Waiter(Some(waiter)) => self.handle_waiter(waiter),
            SyncWakeup::Command(Some(command)) => self.handle_command(command),
            SyncWakeup::Event(Some(event)) => self.handle_event(event),
            SyncWakeup::Resolved(resolved) => self.handle_resolved(resolved),
            SyncWakeup::Heartbeat => self.upkeep_at_ns = 0,
            SyncWakeup::Time => {}
            // Every handle of this member is dropped.
            SyncWakeup::Waiter(None) | SyncWakeup::Command(None) => return false,
            SyncWakeup::Event(None) => {
                tracing::error!(
                    target: LOG_TARGET,
                    "the peer port closed: continuing alone within the partition quota"
                );
                return false;
            }
        }
        true
    }

    /// Handles waiters before events, because the next event may be their acknowledgement.
    fn drain_queues(&mut self, end_ns: u64) {
        for _ in 0..DRAIN_MAX {
            if self.now_ns() >= end_ns {
                break;
            } else if let Ok(waiter) = self.inbox.waiters.try_recv() {
                self.handle_waiter(waiter);
            } else if let Ok(event) = self.events.try_recv() {
                self.handle_event(event);
            } else {
                break;
            }
        }
    }

    fn handle_waiter(&mut self, waiter: AckWaiter) {
        if waiter.seen == self.shared.progress() {
            self.machine.defer(waiter.bucket, waiter).expect("every waiter has a place");
        } else {
            // The acknowledgement may have overtaken the waiter, so retry the check now.
            waiter.wake();
        }
    }

    fn handle_command(&mut self, command: SyncCommand) {
        let now_ns = self.now_ns();
        // A reply fails only if the caller has stopped waiting.
        match command {
            SyncCommand::AskPeers { body, reply } => {
                let _ = reply.send(self.ask_peers(&body));
            }
            SyncCommand::Forget { node, reply } => {
                let result = self.forget(now_ns, &node);
                self.deliver(now_ns);
                let _ = reply.send(result);
            }
            SyncCommand::SetPeers { peers, reply } => {
                self.set_peers(now_ns, peers);
                let _ = reply.send(());
            }
            SyncCommand::SetForgetIsolatedAfter { after_ns, reply } => {
                self.machine.set_forget_isolated_after_ns(after_ns);
                let _ = reply.send(());
            }
            SyncCommand::Grant { grant, reply } => {
                let result = self.machine.operate(now_ns, &grant.to_operation());
                self.deliver(now_ns);
                let _ = reply.send(result);
            }
            SyncCommand::EndBlocks { keys, reply } => {
                let result = self.machine.end_blocks(now_ns, keys);
                self.deliver(now_ns);
                let _ = reply.send(result);
            }
            SyncCommand::Renew { credentials, reply } => {
                let _ = reply.send(self.renew(&credentials));
            }
            SyncCommand::Leave { reply } => {
                self.leavers.push(reply);
                self.machine.leave(now_ns);
                self.deliver(now_ns);
            }
            SyncCommand::Status { reply } => {
                self.refresh_status(now_ns);
                let _ = reply.send(self.shared.status());
            }
        }
    }

    /// Executes the state machine's pending outputs.
    pub(super) fn deliver(&mut self, now_ns: u64) {
        while let Some(output) = self.machine.output() {
            match output {
                Output::Send { link, channel, frame } => {
                    if let Some(open) = self.links.get(&link) {
                        // A failed send closes the link, which `Event::Closed` reports later.
                        let _ = open.link.send(channel, Bytes::from_owner(frame));
                    }
                }
                Output::Close { link, refusal } => {
                    if let Some(open) = self.links.get_mut(&link) {
                        open.refusal = open.refusal.or(refusal);
                        open.link.close(close_code(refusal));
                    }
                }
                // The caller may have stopped waiting.
                Output::Wake(waiter) => waiter.wake(),
                Output::Ready => {}
                Output::Left => self.has_left = true,
                Output::Event(event) => self.handle_cluster_event(now_ns, &event),
            }
        }
    }

    fn handle_cluster_event(&mut self, now_ns: u64, event: &ClusterEvent) {
        self.event_log.write(now_ns, event);
        // A change in the reachable peers can unblock a deferred check without any frame.
        self.shared.advance();
        match event {
            ClusterEvent::Linked { peer } => {
                self.linked.insert(peer.clone());
                self.publish_links();
                self.forgotten.remove(peer);
                self.left.remove(peer);
                self.greet(now_ns, peer);
                self.resolve_soon(now_ns);
            }
            ClusterEvent::Lost { peers, .. } => {
                self.resolve_soon(now_ns);
                for peer in peers {
                    self.linked.remove(peer);
                }
            }
            ClusterEvent::Forgotten { peer: Some(peer), left, .. } => {
                self.linked.remove(peer);
                self.resolve_soon(now_ns);
                if *left {
                    self.note_departure(now_ns, peer);
                    self.left.add(now_ns, peer);
                } else {
                    self.forgotten.add(now_ns, peer);
                }
                self.gossip.iter_mut().for_each(|gossip| gossip.forget(now_ns, peer));
            }
            ClusterEvent::Dismissed { peer } => self.forgotten.remove(peer),
            _ => {}
        }
    }

    /// Waits briefly for the final frames to arrive, then closes the connections.
    async fn finish(mut self) -> Vec<oneshot::Sender<()>> {
        if self.has_left {
            for open in self.links.values() {
                open.link.close(CloseCode::DONE);
            }
            let _ = timeout(CLOSE_TIMEOUT, async {
                while !self.links.is_empty() {
                    match self.events.recv().await {
                        Some(Event::Closed { link, .. }) => drop(self.links.remove(&link)),
                        Some(_) => {}
                        None => break,
                    }
                }
            })
            .await;
        }
        let now_ns = self.now_ns();
        self.refresh_status(now_ns);
        self.shared.set_readiness(self.machine.readiness());
        // Drop the receiver first, so that tasks blocked on the event queue can exit.
        drop(self.events);
        // A link keeps the port open, and `shared` outlives this thread.
        self.shared.exact_links.clear();
        let _ = timeout(CLOSE_TIMEOUT, self.endpoint.close()).await;
        self.leavers
    }
}

fn close_code(refusal: Option<RefusalReason>) -> CloseCode {
    refusal.map_or(CloseCode::DONE, |refusal| CloseCode {
        number: REFUSAL_CODES + u32::from(refusal.to_u8()),
        word: refusal.as_str(),
    })
}
