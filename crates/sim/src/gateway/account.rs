//! What a gateway was told about one granted call, and what the documentation then promises.

use std::ops::RangeInclusive;

use limiter::{OnExpiry, ReservationId, SettleOutcome, Settled};

use crate::queue::ProcessId;

/// Where and when a gateway got an answer.
#[derive(Clone, Copy, Debug)]
pub(super) struct AnswerOrigin {
    pub(super) process: ProcessId,
    pub(super) at_ns: u64,
    /// The process was killed before it had surely replicated the operation.
    is_in_doubt: bool,
}

impl AnswerOrigin {
    pub(super) fn new(process: ProcessId, at_ns: u64) -> Self {
        Self { process, at_ns, is_in_doubt: false }
    }
}

/// The grant, or an accepted renewal.
#[derive(Clone, Copy, Debug)]
struct ToldLease {
    origin: AnswerOrigin,
    until_ns: u64,
    /// The keeper has surely extended the slot. A `pending` renewal may reach it too late.
    is_sure: bool,
    /// The node had not seen the reservation. The keeper then counts the lease from its arrival.
    is_unseen: bool,
}

/// An accepted commit or release.
#[derive(Clone, Copy, Debug)]
struct ToldClosing {
    origin: AnswerOrigin,
    cost: u64,
    /// The answer was `ok`, so no other closing can win.
    is_applied: bool,
}

/// The answers for one granted call.
#[derive(Clone, Debug)]
pub(super) struct CallAccount {
    pub(super) id: ReservationId,
    pub(super) key: usize,
    granted: u64,
    /// The first one is the grant.
    leases: Vec<ToldLease>,
    closings: Vec<ToldClosing>,
    /// Its keeper was killed, and only some peers may have what it did last.
    is_torn: bool,
    /// A renewal that a fault has delayed may extend the reservation until this time.
    extended_ns: u64,
}

impl CallAccount {
    pub(super) fn new(
        (id, key): (ReservationId, usize),
        origin: AnswerOrigin,
        granted: u64,
        ttl_ns: u64,
    ) -> Self {
        let leases = vec![ToldLease {
            origin,
            until_ns: origin.at_ns + ttl_ns,
            is_sure: true,
            is_unseen: false,
        }];
        Self { id, key, granted, leases, closings: Vec::new(), is_torn: false, extended_ns: 0 }
    }

    pub(super) fn grant(&self) -> AnswerOrigin {
        self.leases[0].origin
    }

    /// Whether the keeper has confirmed a commit or release.
    pub(super) fn is_applied(&self) -> bool {
        self.closings.iter().any(|closing| closing.is_applied)
    }

    /// Records the answer to a commit of `cost`, or to a release, whose cost is 0.
    pub(super) fn handle_closing(
        &mut self,
        origin: AnswerOrigin,
        cost: u64,
        outcome: SettleOutcome,
    ) {
        if outcome.is_accepted() {
            self.closings.push(ToldClosing {
                origin,
                cost,
                is_applied: outcome == SettleOutcome::Ok,
            });
        }
    }

    /// Records the answer to a renewal. It surely reaches the keeper by `arrives_ns`, if known.
    pub(super) fn handle_renewal(
        &mut self,
        origin: AnswerOrigin,
        Settled { outcome, ttl, .. }: Settled,
        lease_ns: u64,
        arrives_ns: Option<u64>,
    ) {
        if !outcome.is_accepted() {
            return;
        }
        // A node that has not seen the reservation names no time. The keeper then cuts it.
        let is_seen = ttl.to_ns() > 0;
        let is_in_time = is_seen && arrives_ns.is_some_and(|ns| ns < self.until_ns());
        let until_ns = origin.at_ns + if is_seen { ttl.to_ns() } else { lease_ns };
        let is_sure = outcome == SettleOutcome::Ok || is_in_time;
        self.leases.push(ToldLease { origin, until_ns, is_sure, is_unseen: !is_seen });
    }

    /// Notes a fault, which may keep the renewals since `since_ns` from their keeper. A lease
    /// that begins once they arrive ends by `extended_ns`.
    pub(super) fn handle_fault(&mut self, since_ns: u64, extended_ns: u64) {
        for renewal in self.leases[1..].iter_mut().filter(|it| it.origin.at_ns > since_ns) {
            renewal.is_sure = false;
            if renewal.is_unseen {
                self.extended_ns = extended_ns;
            }
        }
    }

    /// Notes that `process` was killed, and had replicated what it did until `replicated_ns`.
    pub(super) fn handle_kill(&mut self, process: ProcessId, replicated_ns: u64) {
        let leases = self.leases.iter_mut().map(|it| &mut it.origin);
        for origin in leases.chain(self.closings.iter_mut().map(|it| &mut it.origin)) {
            origin.is_in_doubt |= origin.process == process && origin.at_ns > replicated_ns;
        }
    }

    /// Notes that the call's keeper was killed while peers were missing. If it may have returned
    /// units `during` that time, only some have the refund, and the lower level wins.
    pub(super) fn handle_tear(&mut self, during: &RangeInclusive<u64>) {
        let closed = self.closings.iter().map(|it| it.origin.at_ns);
        let expiries = self.leases.iter().map(|it| it.until_ns).filter(|_| !self.is_applied());
        self.is_torn |= closed.chain(expiries).any(|at_ns| during.contains(&at_ns));
    }

    /// Describes the fault in `outcome`, which a node answers at `now_ns`.
    pub(super) fn contradiction(
        &self,
        now_ns: u64,
        outcome: SettleOutcome,
    ) -> Option<&'static str> {
        // The clocks drift by less than this fraction.
        let ToldLease { origin, until_ns, .. } = self.leases[0];
        let is_early = now_ns + (until_ns - origin.at_ns) / 1_000 < until_ns;
        let is_final = |it: &ToldClosing| it.is_applied && !it.origin.is_in_doubt;
        match outcome {
            SettleOutcome::Unknown => Some("it was granted"),
            SettleOutcome::Repeated if self.closings.is_empty() => Some("it was never settled"),
            SettleOutcome::Late | SettleOutcome::Expired if is_early => Some("it has time left"),
            SettleOutcome::Ok if self.closings.iter().any(is_final) => Some("it was settled"),
            _ => None,
        }
    }

    /// The units that the call costs in the end. Only a kill makes this more than one number.
    pub(super) fn cost(&self, on_expiry: OnExpiry) -> RangeInclusive<u64> {
        let sure = || self.closings.iter().filter(|it| !it.origin.is_in_doubt);
        let mut costs: Vec<u64> = match sure().find(|it| it.is_applied) {
            Some(closing) => vec![closing.cost],
            None => self.closings.iter().map(|it| it.cost).collect(),
        };
        if sure().next().is_none() {
            costs.push(if on_expiry == OnExpiry::Charge { self.granted } else { 0 });
        }
        // The estimate's usage travels apart from the record, so either may be lost alone.
        if self.grant().is_in_doubt {
            costs.extend([0, self.granted]);
        }
        if self.is_torn {
            // If the lost refund was that of an expiry, a late commit adds to the estimate.
            let late = self.closings.iter().map(|it| it.cost).max();
            costs.push(self.granted + late.filter(|_| on_expiry == OnExpiry::Return).unwrap_or(0));
        }
        let (least, most) = (costs.iter().min(), costs.iter().max());
        let (least, most) = least.zip(most).expect("a call is closed or expires");
        *least..=*most
    }

    /// Whether the gateway regards the call as running at `now_ns`.
    pub(super) fn is_in_flight(&self, now_ns: u64) -> bool {
        self.closings.is_empty() && now_ns < self.until_ns()
    }

    /// Whether `process` must count the call's slot until `until_ns`. It knows what it has granted,
    /// and everything until `replicated_ns`.
    pub(super) fn must_have_slot(
        &self,
        until_ns: u64,
        process: ProcessId,
        replicated_ns: u64,
    ) -> bool {
        let counts = |lease: &ToldLease| {
            let AnswerOrigin { at_ns, is_in_doubt, .. } = lease.origin;
            let is_own = lease.origin.process == process && at_ns == self.grant().at_ns;
            let is_known = is_own || at_ns <= replicated_ns;
            lease.is_sure && !is_in_doubt && is_known && until_ns < lease.until_ns
        };
        self.closings.is_empty() && !self.grant().is_in_doubt && self.leases.iter().any(counts)
    }

    /// Whether a kill may have left some nodes without a slot that lasted until after `since_ns`.
    pub(super) fn may_lack_slot(&self, since_ns: u64) -> bool {
        self.leases.iter().any(|it| it.origin.is_in_doubt && it.until_ns > since_ns)
    }

    /// Whether a node that knows everything until `replicated_ns` may still count the call's slot.
    /// It may have dated the slot `late_ns` late.
    pub(super) fn may_have_slot(&self, replicated_ns: u64, late_ns: u64) -> bool {
        let is_known =
            |it: &ToldClosing| !it.origin.is_in_doubt && it.origin.at_ns <= replicated_ns;
        !self.closings.iter().any(is_known)
            && replicated_ns < self.until_ns().max(self.extended_ns) + late_ns
    }

    fn until_ns(&self) -> u64 {
        self.leases.iter().map(|it| it.until_ns).max().expect("the grant is a lease")
    }
}
