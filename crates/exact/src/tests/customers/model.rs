//! Judges the usage and the billing period of one key from its clients' answers. It shares no code
//! with the limiter: it only adds units, and counts dates.

use compact::SortedMap;
use limiter::Reason;

use super::blocks::{Blocks, step_of};
use super::charges::{Bounds, Charges, Moment, Side};
use super::client::{Call, Question, Reply};
use super::dates::Period;
use super::file::{File, Key, PERIOD_NS, Service, Tier};
use super::round::Round;
use super::tally::{Feature, Tally};
use crate::tests::host::SECOND;

/// An answer names the end of its period this precisely: the clocks differ, and the answer travels.
const END_NS_MAX_ERROR: u64 = 60 * SECOND;

/// What is known of a key between two rounds.
#[derive(Clone, Debug)]
pub(super) struct Account {
    key: Key,
    /// The usage of each billing period. Only the billed service has any, and the others have one usage.
    usage: SortedMap<Option<Period>, Bounds>,
    bucket: BucketHistory,
    blocks: Blocks,
}

/// What a token or leaky bucket has been through since it was last full. Other algorithms have none.
#[derive(Clone, Copy, Debug, Default)]
struct BucketHistory {
    /// It may hold a part of a withdrawn unit: "a part of the charge has refilled by then, and the
    /// node withdraws only the rest", says the manual of release 0.9.0.
    has_residue: bool,
    /// The most usage that it can have had.
    peak: i64,
    /// The most units that can have come back.
    returned: i64,
}

/// The calendar of one edition, during a round.
struct Counter<'r> {
    /// Its period at the start of the round, and at the end.
    periods: [Option<Period>; 2],
    /// The true time at which the first ends, if those differ.
    edge_ns: Option<u64>,
    charges: Charges<'r>,
}

/// An answer that the manual does not allow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Objection {
    Usage {
        seen: Bounds,
        allowed: Bounds,
    },
    DeniedWithRoom,
    RangeCutWithRoom,
    OtherQuota,
    OtherPeriod,
    /// The fleet has healed, and still gives no answer.
    NoAnswer,
    LostBlock,
    InventedBlock,
    OtherStep,
}

/// An objection, and the call that has caused it.
pub(super) type Finding = (Objection, Call);

impl Account {
    pub(super) fn new(key: Key) -> Self {
        Self {
            key,
            usage: SortedMap::new(),
            bucket: BucketHistory::default(),
            blocks: Blocks::default(),
        }
    }

    /// Follows a suspension of the fleet, which only billing periods can outlast.
    pub(super) fn handle_suspension(&mut self) {
        self.blocks.handle_suspension();
        self.bucket = BucketHistory::default();
        self.usage.remove(&None);
    }

    /// The counters that the leader may use in `round`. That of the new edition is last.
    fn counters<'r>(&self, round: &'r Round) -> Vec<Counter<'r>> {
        let key = self.key;
        let periods_of = |file: &File| {
            let period =
                |date| (key.service() == Service::Billed).then(|| Period::new(date, file.day(key)));
            (file.tier(key) != Tier::Brief).then(|| [round.yesterday, round.today()].map(period))
        };
        let mut calendars = Vec::from([&round.former, &round.file].map(periods_of));
        calendars.dedup();
        let counter = |periods: &[Option<Period>; 2]| {
            let edge_ns = (periods[0] != periods[1]).then(|| round.today().run_ns());
            let before = self.usage.get(&periods[0]).copied().unwrap_or_default();
            let mut charges = Charges::new(round, key, before, edge_ns);
            // No answer says whose table the leader had when a debit or a return arrived.
            if calendars.len() > 1 {
                charges.doubt_all();
            }
            Counter { periods: *periods, edge_ns, charges }
        };
        calendars.iter().flatten().map(counter).collect()
    }

    /// Judges the key's calls in `round`, and then takes over what the audit has read.
    pub(super) fn judge(&mut self, round: &Round, tally: &mut Tally) -> Result<(), Box<Finding>> {
        let key = self.key;
        let mut counters = self.counters(round);
        if round.file.is_bucket(key.service()) {
            let charges = &mut counters[0].charges;
            let had_residue = self.bucket.has_residue;
            self.bucket.has_residue |= round.calls[key.0].iter().any(Call::may_be_withdrawn);
            self.bucket.peak = self.bucket.peak.max(charges.peak());
            self.bucket.returned += charges.returned();
            charges.allow_remembered_residue(had_residue);
        }

        for (position, call) in round.calls[key.0].iter().enumerate() {
            if call.reply.is_some_and(is_of_brief_quota)
                && !round.capacities(key).contains(&(Tier::Brief as u64))
            {
                return Err(Box::new((Objection::OtherQuota, *call)));
            }
            let judged = counters.iter().map(|it| self.judge_call(round, it, position, tally));
            judged.reduce(Result::or).unwrap_or(Ok(())).map_err(|objection| (objection, *call))?;
        }
        if key.service() == Service::Login {
            self.blocks.judge(round, key, &counters[0].charges, self.bucket.has_residue, tally)?;
        }

        for Counter { periods: [_, period], edge_ns, charges } in &counters {
            let side = if edge_ns.is_some() { Side::New } else { Side::Old };
            self.usage.insert(*period, charges.usage(Moment::Settled, side));
            tally.note(Feature::EndOfPeriod, edge_ns.is_some());
        }
        // The leader answers for all nodes, so one peek tells the usage.
        if let Some(audit) = round.audits[key.0].first() {
            let period = counters.last().and_then(|it| it.periods[1]);
            self.adopt(round, period, audit, tally).map_err(|objection| (objection, *audit))?;
        }
        Ok(())
    }

    fn judge_call(
        &self,
        round: &Round,
        &Counter { periods, edge_ns, ref charges }: &Counter<'_>,
        position: usize,
        tally: &mut Tally,
    ) -> Result<(), Objection> {
        let call = &round.calls[self.key.0][position];
        let Some(reply) = call.reply else { return Ok(()) };
        let Some(seen) = self.read(call, reply)? else { return Ok(()) };
        if !reply.capacity.is_some_and(|it| round.capacities(self.key).contains(&it)) {
            return Err(Objection::OtherQuota);
        }
        // The brief windows are counters of their own, which end before anybody can read them.
        if is_of_brief_quota(reply) {
            return Ok(());
        }
        let mut allowed = charges.usage(Moment::Reading(position), Side::Old);
        if reply.granted > 0 {
            let side = charges.side_of_grant(reply);
            allowed = charges.usage(Moment::Grant(position), side);
            let is_early = edge_ns.is_some_and(|ns| call.to_ns + round.offset_ns_max < ns);
            let is_late = charges.side_from(call.from_ns) == Side::New;
            let is_misplaced = if side == Side::New { is_early } else { is_late };
            if is_misplaced || !periods.iter().any(|it| names(call, reply, *it)) {
                return Err(Objection::OtherPeriod);
            }
        } else if edge_ns.is_some() {
            allowed = charges.usage(Moment::Reading(position), Side::Either);
        }
        if self.is_cut_needlessly(round, charges, position, reply) {
            return Err(Objection::RangeCutWithRoom);
        }
        if self.may_hide_usage(reply) {
            allowed.least = 0;
        }
        seen.and(allowed).ok_or(Objection::Usage { seen, allowed })?;
        tally.note_judgement(reply.granted > 0, allowed);
        Ok(())
    }

    /// Whether the quota of `reply` may count less than the key has used, and only remember the rest.
    fn may_hide_usage(&self, reply: Reply) -> bool {
        let Some(capacity) = reply.capacity.map(u64::cast_signed) else { return false };
        // "Debt beyond one burst does not count", says `docs/operate/running.md`. That shows once
        // returns have repaid the burst that does count.
        self.bucket.peak > 2 * capacity && self.bucket.returned > capacity
    }

    /// Whether a reservation has got less of its range than was left. The node first tests it "in
    /// its mirror", says `design.md`, and thus by its own table.
    fn is_cut_needlessly(
        &self,
        round: &Round,
        charges: &Charges<'_>,
        position: usize,
        reply: Reply,
    ) -> bool {
        let Question::Reserve { estimate, .. } = round.calls[self.key.0][position].question else {
            return false;
        };
        let used = charges.usage(Moment::Reading(position), Side::Either).most;
        let left = round.least_capacity(self.key) - used - i64::from(self.bucket.has_residue);
        (1..estimate).contains(&reply.granted) && reply.granted.cast_signed() < left
    }

    /// The usage before the decision, if `reply` tells any.
    fn read(&self, call: &Call, reply: Reply) -> Result<Option<Bounds>, Objection> {
        let least_cost = match call.question {
            Question::Debit { .. } => return Ok(None),
            Question::Peek => 1,
            Question::Check { cost } | Question::Reserve { least: cost, .. } => cost,
        };
        let is_decided = matches!(reply.reason, Reason::Ok | Reason::Limit);
        let Some(capacity) = reply.capacity.filter(|_| is_decided && step_of(reply) == 0) else {
            return Ok(None);
        };
        // "A cost above the limit's capacity is always denied", says `docs/reference/semantics.md`.
        if least_cost > capacity && reply.reason == Reason::Limit {
            return Ok(None);
        }
        let used = capacity.cast_signed() - (reply.remaining + reply.granted).cast_signed();
        let mut seen = Bounds::exactly(used);
        // Real units have hardly begun to refill, so a last unit that nearly has is a residue.
        let unit_ns = PERIOD_NS / capacity;
        if self.bucket.has_residue && (1..unit_ns / 2).contains(&(reply.reset_after_ns % unit_ns)) {
            seen = Bounds::exactly(used - 1);
        }
        if reply.reason == Reason::Limit && reply.remaining >= least_cost {
            return Err(Objection::DeniedWithRoom);
        }
        if reply.reason == Reason::Limit && reply.remaining == 0 {
            // The remaining units do not show how deep a debt is.
            seen.most = i64::MAX;
        }
        Ok(Some(seen))
    }

    /// Judges a peek after the round has settled, and narrows the bounds to it.
    fn adopt(
        &mut self,
        round: &Round,
        period: Option<Period>,
        audit: &Call,
        tally: &mut Tally,
    ) -> Result<(), Objection> {
        let reply = audit.reply.filter(|reply| matches!(reply.reason, Reason::Ok | Reason::Limit));
        let reply = reply.ok_or(Objection::NoAnswer)?;
        if reply.capacity != Some(round.file.capacity(self.key)) {
            return Err(Objection::OtherQuota);
        }
        let seen = self
            .read(audit, reply)?
            .filter(|_| !self.may_hide_usage(reply) && !is_of_brief_quota(reply));
        let Some(seen) = seen else { return Ok(()) };
        let allowed = self.usage[&period];
        self.usage.insert(period, seen.and(allowed).ok_or(Objection::Usage { seen, allowed })?);
        tally.note_audit(allowed.least == allowed.most && seen.least == seen.most);
        if names(audit, reply, period) { Ok(()) } else { Err(Objection::OtherPeriod) }
    }
}

/// Whether `reply` names the end of `period`, if there is one.
fn names(call: &Call, reply: Reply, period: Option<Period>) -> bool {
    let end_ns = call.to_ns + reply.reset_after_ns;
    period.is_none_or(|it| it.end.run_ns().abs_diff(end_ns) <= END_NS_MAX_ERROR)
}

fn is_of_brief_quota(reply: Reply) -> bool {
    reply.capacity == Some(Tier::Brief as u64)
}
