//! Periodic work that needs no precise timing: dials, name lookups and the status.
//!
//! It runs at each heartbeat of the transport, when the thread is awake anyway. Only a cluster in
//! flux needs a timer for it.

use std::sync::Arc;

use cluster::Readiness;

use super::cut_off::{diagnose, route_mtu};
use super::dialer::DIAL_EVERY_NS;
use super::gossip::Gossip;
use super::hosts::Host;
use super::load::busy_time;
use super::resolve::{PeerLookup, is_own, resolve};
use super::run::SyncLoop;
use crate::status::Status;

/// The interval while the cluster is not steady.
const UPKEEP_EVERY_NS: u64 = DIAL_EVERY_NS / 4;
/// A link that is silent for this long has missed a ping, and may soon make decisions stale.
const PING_OVERDUE_NS: u64 = 250_000_000;
/// Just under two heartbeats, so that every second one refreshes the status.
const STATUS_EVERY_NS: u64 = 190_000_000;
/// The interval for values that are only displayed or rarely change.
const SLOW_UPKEEP_EVERY_NS: u64 = 1_000_000_000;

/// The lookup interval while a configured peer is missing, or DNS may be out of date.
pub(super) const RESOLVE_MISSING_NS: u64 = 5_000_000_000;
const RESOLVE_EVERY_NS: u64 = 60_000_000_000;
/// The changes of members within this time share one lookup.
const RESOLVE_SOON_NS: u64 = 1_000_000_000;
/// How long DNS may lag behind a change: two caches of 30 s each, as is common in Kubernetes.
pub(super) const DNS_STALE_NS: u64 = 60_000_000_000;

impl SyncLoop {
    /// Returns whether this node is ready, reaches every member and misses no ping.
    pub(super) fn is_steady(&self, now_ns: u64) -> bool {
        let (members, reached) = self.machine.members_and_reached();
        self.machine.readiness() == Readiness::Ready
            && reached == members
            && self.links.values().all(|open| now_ns < open.reported_ns + PING_OVERDUE_NS)
    }

    pub(super) fn upkeep(&mut self, now_ns: u64) {
        self.upkeep_at_ns = now_ns + UPKEEP_EVERY_NS;
        self.dial(now_ns);
        self.update_strangers(now_ns);
        self.correct_expect();
        let counts = self.machine.counts();
        let deltas = counts.deltas_sent + counts.deltas_received;
        let busy_ns = self.work.read_ns(now_ns, deltas, self.shared.storage_cpu_ns());
        let has_late_checks = self.shared.take_late_checks();
        self.machine.report_work(self.now_ns(), busy_ns, has_late_checks);
        if self.has_silent_seeds {
            self.find_silent_seeds();
        }
        if now_ns >= self.status_at_ns {
            self.refresh_status(now_ns);
        }
        if now_ns >= self.slow_upkeep_at_ns {
            self.slow_upkeep_at_ns = now_ns + SLOW_UPKEEP_EVERY_NS;
            self.read_wall_clock();
            self.publish_contacts(now_ns);
            self.update_discovered();
        }
        if self.resolving.is_none() && now_ns >= self.resolve_at_ns {
            self.resolving = Some(tokio::spawn(resolve(self.settings.peers.clone())));
        }
    }

    /// Starts the due dials, up to the concurrency limit.
    pub(super) fn dial(&mut self, now_ns: u64) {
        let linked = &self.linked;
        for address in self.dialer.due(now_ns, |node| linked.contains(node)) {
            if !self.endpoint.dial(address) {
                self.dialer.dial_not_queued(address, now_ns);
            }
        }
    }

    /// Tells the state machine how many nodes `peers` leads to, by the answers so far.
    fn correct_expect(&mut self) {
        let (members, reached) = self.machine.members_and_reached();
        if self.settings.expect.is_some() || reached == members {
            return;
        }
        let expect = self.listed.members(|address| match self.dialer.node_at(address) {
            _ if self.dialer.is_itself(address) => Host::Own,
            // Another process with this node's name is another host.
            Some(node) if node != self.settings.node => Host::Peer(node),
            _ => Host::Unknown(address),
        });
        // The state machine has run since the upkeep's time was read, and must not go back.
        let now_ns = self.now_ns();
        self.machine.correct_expect(now_ns, expect);
        self.deliver(now_ns);
    }

    /// Tells the state machine whether some host of `peers` has yet to answer.
    pub(super) fn find_silent_seeds(&mut self) {
        let (linked, local) = (&self.linked, self.endpoint.local());
        let has_answered = |address| {
            self.dialer.has_answered(address, |node| linked.contains(node))
                || self.settings.advertise == Some(address)
                || is_own(address, local)
        };
        self.has_silent_seeds = self.found.has_silent_host(has_answered);
        self.machine.set_silent_seeds(self.has_silent_seeds);
    }

    /// Samples the wall clock, which aligns windows and sync rounds, and lets peers measure the skew.
    pub(super) fn read_wall_clock(&mut self) {
        // Read both clocks together, because a gap would look like a clock step.
        let (now_ns, unix_ns) = (self.now_ns(), (self.shared.clock.unix_ns)());
        self.shared.limiter.follow_wall(now_ns, unix_ns);
        self.machine.set_wall_clock(now_ns, unix_ns);
    }

    /// Replaces the configured peers and stops dialling the removed ones. A linked peer stays
    /// linked, and stays a member, until it leaves or is forgotten.
    pub(super) fn set_peers(&mut self, now_ns: u64, peers: Vec<String>) {
        if self.settings.peers == peers {
            return;
        }
        self.settings.peers = peers;
        // A lookup in progress still uses the old names.
        if let Some(lookup) = self.resolving.take() {
            lookup.abort();
        }
        self.found.keep(&self.settings.peers);
        self.dialer.set_configured(&self.found.addresses());
        self.unresolved.retain(|(name, _)| self.settings.peers.contains(name));
        self.resolve_at_ns = now_ns;
        self.upkeep_at_ns = now_ns;
    }

    /// Call this when the members change, because the names in `peers` then tend to change too.
    pub(super) fn resolve_soon(&mut self, now_ns: u64) {
        self.resolve_at_ns = self.resolve_at_ns.min(now_ns + RESOLVE_SOON_NS);
        self.dns_stale_until_ns = now_ns + DNS_STALE_NS;
    }

    pub(super) fn handle_resolved(&mut self, mut resolved: PeerLookup) {
        self.resolving = None;
        self.found.take(&mut resolved);
        self.dialer.set_configured(&self.found.addresses());
        self.unresolved = resolved.failed;
        let linked = &self.linked;
        let is_complete = self.now_ns() >= self.dns_stale_until_ns
            && self.unresolved.is_empty()
            && self.dialer.has_reached_all(|node| linked.contains(node));
        let pause_ns = if is_complete { RESOLVE_EVERY_NS } else { RESOLVE_MISSING_NS };
        self.resolve_at_ns = self.now_ns() + pause_ns;
    }

    pub(super) fn refresh_status(&mut self, now_ns: u64) {
        self.status_at_ns = now_ns + STATUS_EVERY_NS;
        let addresses = self.dialer.status(|node| self.linked.contains(node));
        let cluster = self.machine.status(now_ns);
        self.update_departures(now_ns, &cluster);
        let mut status = Status {
            absent: self.absent_hosts(&addresses),
            forgotten: self.forgotten.status(now_ns),
            left: self.left_members(now_ns),
            cluster,
            listen: self.endpoint.local(),
            certificate_expiry: self.certificate_expiry,
            transport: self.endpoint.counts().snapshot(),
            addresses,
            unresolved: self.unresolved_entries(),
            gossip: self.gossip.as_ref().map(Gossip::status).unwrap_or_default(),
            gossip_refused: self.gossip.as_ref().map_or(0, Gossip::refused),
            deferrals_refused: self.shared.deferrals_refused(),
            busy_percent: self.load.update(now_ns, busy_time()),
            kept_out: self.kept_out(now_ns),
            cut_off: None,
        };
        let unix_s = ((self.shared.clock.unix_ns)() / 1_000_000_000).cast_signed();
        let diagnosis = diagnose(&status, unix_s, route_mtu);
        match &status.kept_out {
            Some(reason) => self.event_log.kept_out(now_ns, reason),
            None => self.event_log.cut_off(now_ns, diagnosis.as_ref().map(|it| &it.cause)),
        }
        self.event_log.crowded(now_ns, status.transport.retried);
        status.cut_off = diagnosis.filter(|it| it.is_own_fault).map(|it| it.cause);
        self.shared.set_status(Arc::new(status));
    }
}
