//! Bounds the usage of one key from what its clients have done in one round.
//!
//! The bounds part only where the manual says that a change may be late or lost. The quotations
//! are from the manual of release 0.9.0, which describes these cases in more detail.

use limiter::OnExpiry;

use super::client::{Call, Question, Reply, Sequel, TTL_MS};
use super::file::{Key, Service};
use super::round::Round;
use crate::tests::host::{MS, SECOND};

/// The least and the most of some number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Bounds {
    pub(super) least: i64,
    pub(super) most: i64,
}

impl Bounds {
    pub(super) fn exactly(units: i64) -> Self {
        Self { least: units, most: units }
    }

    /// `None` means that no number is within both.
    pub(super) fn and(self, other: Self) -> Option<Self> {
        let both = Self { least: self.least.max(other.least), most: self.most.min(other.most) };
        (both.least <= both.most).then_some(both)
    }

    pub(super) fn or(self, other: Self) -> Self {
        Self { least: self.least.min(other.least), most: self.most.max(other.most) }
    }
}

/// The side of the midnight at which the key's period ends. Without such an end, all is `Old`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    Old,
    New,
    Either,
}

/// Whether a change counts once the round has settled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    /// It counts from this time on, at which its client had the answer.
    Granted(u64),
    /// "Debits, refunds and commits are accepted at once, and count when they reach the leader."
    Arrives,
    /// "A node may give up waiting and deny a check that the leader then admits and charges. The
    /// node then withdraws the charge. Until it has done so, other nodes see those units as spent."
    Undone,
    /// It may be lost, or its undoing may be.
    Unknown,
}

#[derive(Clone, Copy, Debug)]
struct Charge {
    /// The position of its call.
    call: usize,
    /// A return has negative units.
    units: i64,
    from_ns: u64,
    side: Side,
    fate: Fate,
}

/// The moment at which the usage is to be bounded.
#[derive(Clone, Copy, Debug)]
pub(super) enum Moment {
    /// The decision of the call at this position, which has seen all earlier grants.
    Grant(usize),
    /// The decision of the call at this position, which may have missed the grants of this round:
    /// "A deposed leader may thus deny from an old table", says `design.md`, and so may the mirror.
    Reading(usize),
    /// All changes have arrived.
    Settled,
}

#[derive(Debug)]
pub(super) struct Charges<'r> {
    round: &'r Round,
    key: Key,
    calls: &'r [Call],
    /// The usage before the round.
    before: Bounds,
    /// The true time at which the key's period ends, if it does so in this round.
    edge_ns: Option<u64>,
    charges: Vec<Charge>,
}

impl<'r> Charges<'r> {
    pub(super) fn new(round: &'r Round, key: Key, before: Bounds, edge_ns: Option<u64>) -> Self {
        let calls = &round.calls[key.0];
        let mut charges = Self { round, key, calls, before, edge_ns, charges: Vec::new() };
        (0..calls.len()).for_each(|call| charges.add_call(call));
        charges.doubt_deep_debits();
        charges
    }

    /// Lets each change of the round go to another counter.
    pub(super) fn doubt_all(&mut self) {
        self.charges.iter_mut().for_each(|charge| charge.fate = Fate::Unknown);
    }

    /// Lets a bucket's residue become a whole unit, if a change of the quota can leave it beyond the
    /// maximum debt. The key then remembers its usage, which the voters store in whole units.
    pub(super) fn allow_remembered_residue(&mut self, had_residue: bool) {
        // A new residue is there only once its grant has left the bucket.
        let late_grants = self.charges.iter().filter(|it| self.calls[it.call].may_be_withdrawn());
        let withdrawn = if had_residue { Some(0) } else { late_grants.map(|it| it.units).min() };
        let Some(withdrawn) = withdrawn else { return };
        let [former, capacity] = self.round.capacities(self.key);
        if former != capacity && self.peak() - withdrawn >= 2 * self.round.least_capacity(self.key)
        {
            self.before.most += 1;
        }
    }

    pub(super) fn usage(&self, moment: Moment, side: Side) -> Bounds {
        if side == Side::Either {
            return self.usage(moment, Side::Old).or(self.usage(moment, Side::New));
        }
        let mut usage = if side == Side::Old { self.before } else { Bounds::default() };
        for charge in self.charges.iter().filter(|it| [side, Side::Either].contains(&it.side)) {
            let (is_possible, is_certain) = match moment {
                Moment::Grant(call) | Moment::Reading(call) if call == charge.call => continue,
                Moment::Grant(call) => {
                    let Call { from_ns, to_ns, .. } = self.calls[call];
                    let is_earlier = matches!(charge.fate, Fate::Granted(at_ns) if at_ns < from_ns);
                    (charge.from_ns <= to_ns, is_earlier)
                }
                Moment::Reading(call) => (charge.from_ns <= self.calls[call].to_ns, false),
                Moment::Settled => (charge.fate != Fate::Undone, charge.fate != Fate::Unknown),
            };
            if is_possible && is_certain && charge.side == side {
                usage.least += charge.units;
                usage.most += charge.units;
            } else if is_possible {
                usage.least += charge.units.min(0);
                usage.most += charge.units.max(0);
            }
        }
        Bounds { least: usage.least.max(0), ..usage }
    }

    /// The most usage that the key can have had at any moment.
    pub(super) fn peak(&self) -> i64 {
        self.before.most + self.charges.iter().map(|charge| charge.units.max(0)).sum::<i64>()
    }

    /// The most units that can have come back.
    pub(super) fn returned(&self) -> i64 {
        let returned = |charge: &Charge| match charge.fate {
            Fate::Granted(_) | Fate::Arrives => (-charge.units).max(0),
            Fate::Undone | Fate::Unknown => charge.units.abs(),
        };
        self.charges.iter().map(returned).sum()
    }

    /// The side in which the leader has counted the grant of `call`, as its `reply` tells.
    pub(super) fn side_of_grant(&self, reply: Reply) -> Side {
        let ends_soon = reply.reset_after_ns < 60 * SECOND;
        if self.edge_ns.is_none() || ends_soon { Side::Old } else { Side::New }
    }

    /// The side of a take that was sent at `from_ns`, and that may be delayed.
    pub(super) fn side_from(&self, from_ns: u64) -> Side {
        match self.edge_ns {
            None => Side::Old,
            // "Window edges depend on those clocks."
            Some(edge_ns) if from_ns >= edge_ns + self.round.offset_ns_max => Side::New,
            Some(_) => Side::Either,
        }
    }

    fn add_call(&mut self, position: usize) {
        let call = self.calls[position];
        let side = self.side_from(call.from_ns);
        let charge = |units: u64, side, fate| Charge {
            call: position,
            units: units.cast_signed(),
            from_ns: call.from_ns,
            side,
            fate,
        };
        let asked = match call.question {
            Question::Peek => return,
            Question::Debit { units } => {
                let fate = self.fate_at(call.machine, call.from_ns, Fate::Arrives);
                return self.charges.push(charge(units, side, fate));
            }
            Question::Check { cost: asked } | Question::Reserve { estimate: asked, .. } => asked,
        };
        match call.reply {
            Some(reply @ Reply { granted: 1.., .. }) => {
                let side = self.side_of_grant(reply);
                let grant = charge(reply.granted, side, Fate::Granted(call.to_ns));
                self.charges.push(grant);
                self.add_sequel(call, grant);
            }
            Some(Reply { is_unanswered: false, .. }) => {}
            _ => {
                // Of a withdrawal, `design.md` says that "units that it counted in its predecessor's
                // later window stay there". That takes two leaders whose clocks differ.
                let may_stay = side == Side::Either && self.round.offset_ns_max > 0;
                let fate =
                    if may_stay && !self.round.is_calm { Fate::Unknown } else { Fate::Undone };
                let fate = self.fate_at(call.machine, call.from_ns, fate);
                self.charges.push(charge(asked, side, fate));
            }
        }
    }

    fn add_sequel(&mut self, call: Call, grant: Charge) {
        match (call.question, call.sequel) {
            (_, Some(Sequel::Refund { machine, at_ns })) => {
                let side = self.side_from(at_ns);
                // A later period may lack the units, and "a bucket never rises above full", says
                // `docs/reference/semantics.md`.
                let fate = if side == grant.side { Fate::Arrives } else { Fate::Unknown };
                let fate = self.fate_at(machine, at_ns, fate);
                let units = -grant.units;
                self.charges.push(Charge { units, from_ns: at_ns, side, fate, ..grant });
            }
            (Question::Reserve { .. }, _) => self.add_settlement(call, grant),
            _ => {}
        }
    }

    /// Adds how a reservation ends.
    fn add_settlement(&mut self, call: Call, grant: Charge) {
        let round = self.round;
        let returns_on_expiry = round.file.on_expiry == OnExpiry::Return;
        // "A crash loses the reservations that the keeper had not yet sent to its peers. Their commits
        // charge nothing." These nodes have no storage, so that holds for any stop.
        let mut is_at_risk = round.has_stopped(call.machine, call.from_ns);
        let (cost, at_ns) = match call.sequel {
            Some(Sequel::Settlement { machine, at_ns, cost }) => {
                is_at_risk |= round.has_stopped(machine, at_ns);
                (cost.cast_signed(), at_ns)
            }
            _ => (if returns_on_expiry { 0 } else { grant.units }, call.to_ns),
        };
        let fate = if is_at_risk { Fate::Unknown } else { Fate::Arrives };
        let fate = self.fate_at(call.machine, call.from_ns, fate);
        // "Units reserved in one window are never returned to a later window."
        let of_return = Charge { from_ns: call.to_ns, fate, ..grant };
        let of_debit = Charge { from_ns: at_ns, side: self.side_from(at_ns), fate, ..grant };
        let mut add = |units, fate, like| self.charges.push(Charge { units, fate, ..like });

        // A bucket "can return too little if the key has moved to a slower rate".
        let [former, capacity] = round.capacities(self.key);
        let may_slow_down = round.file.is_bucket(self.key.service()) && former != capacity;
        let return_fate = if may_slow_down { Fate::Unknown } else { fate };
        add((cost - grant.units).min(0), return_fate, of_return);
        let excess = (cost - grant.units).max(0);
        add(excess, fate, of_debit);

        // If the expiry has returned the estimate first, "the commit still charges the real cost,
        // once". That differs from a timely commit only if one of the two steps miscarries.
        let recharged = if returns_on_expiry { cost.min(grant.units) } else { 0 };
        let is_in_one_period = of_debit.side == grant.side;
        let is_sure = fate == Fate::Arrives && is_in_one_period;
        add(-recharged, if is_sure { Fate::Undone } else { Fate::Unknown }, of_return);
        // A crash after the expiry can lose the return, and the next keeper still charges the commit.
        let may_lose_return = round.has_crashed(call.machine, call.to_ns + TTL_MS * MS);
        if may_slow_down || !is_in_one_period || may_lose_return {
            add(recharged, Fate::Unknown, of_debit);
        } else if !round.is_calm || at_ns >= call.to_ns + TTL_MS * MS {
            // The commit may be late, and its debit may reach the leader before the return does.
            add(recharged, Fate::Undone, of_debit);
        }
        // "A commit can count twice if its keeper applies it, and then stops."
        if round.has_stopped(call.machine, at_ns) {
            add(excess + recharged, Fate::Unknown, of_debit);
        }
    }

    /// The fate of a change that `machine` owes the leader from `from_ns` on.
    fn fate_at(&self, machine: usize, from_ns: u64, usual: Fate) -> Fate {
        // "A crash, or a stop without storage, loses them."
        let has_crashed = self.round.has_crashed(machine, from_ns);
        // Condition 6 is that "all nodes have the same version of the limit".
        let was_missing = self.round.lacks_metered && self.key.service() == Service::Metered;
        if has_crashed || was_missing { Fate::Unknown } else { usual }
    }

    /// A bucket or log owes at most one quota, says `docs/reference/semantics.md`. A window counts all.
    fn doubt_deep_debits(&mut self) {
        let is_window = self.round.file.is_window(self.key.service());
        if is_window || self.peak() <= 2 * self.round.least_capacity(self.key) {
            return;
        }
        for charge in &mut self.charges {
            let is_debit = charge.fate == Fate::Arrives && charge.units > 0;
            // A commit after the expiry debits what that has returned.
            let is_late_commit = charge.fate == Fate::Undone && charge.units < 0;
            if is_debit || is_late_commit {
                charge.fate = Fate::Unknown;
            }
        }
    }
}
