//! Judges the usage and the billing period of one key from its clients' answers. It shares no code
//! with the limiter: it only adds units, and counts dates.

use std::collections::BTreeSet;

use limiter::Reason;

use super::blocks::{Blocks, step_of};
use super::charges::{Bounds, Charges, Moment, Side};
use super::client::{Call, Question, Reply};
use super::dates::{Date, Period};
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
    usage: Bounds,
    /// The billing periods that it may be in. Only the billed service has any.
    periods: BTreeSet<Period>,
    /// The billing day of its latest row, even if that has vanished.
    last_day: Option<u8>,
    bucket: BucketHistory,
    blocks: Blocks,
}

/// What a token or leaky bucket has been through since it was last full. Other algorithms have none.
#[derive(Clone, Copy, Debug, Default)]
struct BucketHistory {
    /// It may hold a part of a withdrawn unit: "a part of the charge has refilled by then, and the
    /// node withdraws only the rest", says `docs/reference/rare-cases.md`.
    has_residue: bool,
    /// The most usage that it can have had.
    peak: i64,
    /// The most units that can have come back.
    returned: i64,
}

/// Whether a key's billing period ends in a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ending {
    No,
    Tonight,
    Perhaps,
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
    pub(super) fn new(key: Key, file: &File) -> Self {
        let period = Period::new(Date::BEFORE_START, file.day(key));
        let periods = (key.service() == Service::Billed).then_some(period).into_iter().collect();
        Self {
            key,
            usage: Bounds::default(),
            periods,
            last_day: file.day(key),
            bucket: BucketHistory::default(),
            blocks: Blocks::default(),
        }
    }

    /// Follows a suspension of the fleet that has lasted until after the midnight `today`.
    pub(super) fn handle_suspension(&mut self, today: Date, file: &File) {
        self.blocks.handle_suspension();
        self.bucket = BucketHistory::default();
        match self.key.service() {
            Service::Billed => self.end_periods(today, file),
            _ => self.usage = Bounds::default(),
        }
    }

    fn end_periods(&mut self, today: Date, file: &File) {
        let running = self.periods.iter().filter(|period| period.end > today).count();
        if running == self.periods.len() {
            return;
        }
        self.usage = Bounds { least: 0, most: if running == 0 { 0 } else { self.usage.most } };
        self.periods.retain(|period| period.end > today);
        self.add_new_periods(today, file);
    }

    /// Adds the periods that the key can begin under `file`. A customer whose row has vanished
    /// "can also begin another period on the former billing day", says `docs/reference/rare-cases.md`.
    fn add_new_periods(&mut self, today: Date, file: &File) {
        let day = file.day(self.key);
        self.periods.extend([day, day.or(self.last_day)].map(|day| Period::new(today, day)));
    }

    /// Judges the key's calls in `round`, and then takes over what the audit has read.
    pub(super) fn judge(&mut self, round: &Round, tally: &mut Tally) -> Result<(), Box<Finding>> {
        let key = self.key;
        let ending = self.ending_in(round);
        // A brief quota only remembers usage that the key had at its move, and carries its own
        // usage along, also into a new period. See "Remembered usage" in `docs/operate/customers.md`.
        let is_brief = [&round.former, &round.file].iter().any(|it| it.tier(key) == Tier::Brief);
        let may_forget = is_brief && (self.usage.least == 0 || ending != Ending::No);
        let is_vague = may_forget || ending == Ending::Perhaps;
        let edge_ns =
            round.tonight.filter(|_| ending == Ending::Tonight && !is_vague).map(Date::run_ns);
        let mut charges = Charges::new(round, key, self.usage, edge_ns);
        if is_vague {
            charges.doubt_all();
        }
        self.follow_tables(round, ending);
        if round.file.is_bucket(key.service()) {
            let had_residue = self.bucket.has_residue;
            self.bucket.has_residue |= round.calls[key.0].iter().any(Call::may_be_withdrawn);
            self.bucket.peak = self.bucket.peak.max(charges.peak());
            self.bucket.returned += charges.returned();
            charges.allow_remembered_residue(had_residue);
        }

        for (position, call) in round.calls[key.0].iter().enumerate() {
            let judged = self.judge_call(round, &charges, position, edge_ns, tally);
            judged.map_err(|objection| (objection, *call))?;
        }
        if key.service() == Service::Login {
            self.blocks.judge(round, key, &charges, self.bucket.has_residue, tally)?;
        }

        let side = if edge_ns.is_some() { Side::New } else { Side::Old };
        self.usage = charges.usage(Moment::Settled, side);
        // All members have the table now, so its days apply, also to a customer who is idle.
        let under_table = |period: &Period| period.under(round.today(), round.file.day(key));
        let is_running = |period: &Period| period.end > round.today();
        let running = self.periods.iter().filter(|period| is_running(period));
        self.periods = running.map(under_table).filter(is_running).collect();
        // The leader answers for all nodes, so one peek tells the usage.
        if let Some(audit) = round.audits[key.0].first() {
            self.adopt(round, audit, tally).map_err(|objection| (objection, *audit))?;
        }
        tally.note(Feature::EndOfPeriod, edge_ns.is_some());
        Ok(())
    }

    fn ending_in(&self, round: &Round) -> Ending {
        // "Changing the day back before the period ends restores the former end", says
        // `docs/operate/customers.md`, and that end may have passed.
        let ends_early = |period: &Period| {
            let end = period.under(round.today(), round.file.day(self.key)).end;
            end < period.end && end <= round.today()
        };
        if self.periods.iter().any(ends_early) {
            return Ending::Perhaps;
        }
        match self.periods.iter().filter(|period| Some(period.end) == round.tonight).count() {
            0 => Ending::No,
            ending if ending == self.periods.len() => Ending::Tonight,
            _ => Ending::Perhaps,
        }
    }

    /// Adds the periods that the two editions of a rollout can make, in any order.
    fn follow_tables(&mut self, round: &Round, ending: Ending) {
        if self.key.service() != Service::Billed {
            return;
        }
        let days = [&round.former, &round.file].map(|file| file.day(self.key));
        // A day also applies at once "if the customer has used nothing in this period and the
        // previous one". The model does not keep the previous one.
        if self.usage.least == 0 || ending != Ending::No {
            self.add_new_periods(round.today(), &round.former);
            self.add_new_periods(round.today(), &round.file);
        }
        self.last_day = round.file.day(self.key).or(self.last_day);
        for day in days.repeat(2) {
            let running = self.periods.iter().filter(|period| period.end > round.today());
            let changed: Vec<_> = running.map(|period| period.under(round.today(), day)).collect();
            self.periods.extend(changed);
        }
    }

    fn judge_call(
        &self,
        round: &Round,
        charges: &Charges<'_>,
        position: usize,
        edge_ns: Option<u64>,
        tally: &mut Tally,
    ) -> Result<(), Objection> {
        let call = &round.calls[self.key.0][position];
        let Some(reply) = call.reply else { return Ok(()) };
        let Some(seen) = self.read(call, reply)? else { return Ok(()) };
        if !reply.capacity.is_some_and(|it| round.capacities(self.key).contains(&it)) {
            return Err(Objection::OtherQuota);
        }
        let mut allowed = charges.usage(Moment::Reading(position), Side::Old);
        if reply.granted > 0 {
            let side = charges.side_of_grant(reply);
            allowed = charges.usage(Moment::Grant(position), side);
            let is_early = edge_ns.is_some_and(|ns| call.to_ns + round.offset_ns_max < ns);
            let is_late = charges.side_from(call.from_ns) == Side::New;
            let is_misplaced = if side == Side::New { is_early } else { is_late };
            if is_misplaced || self.named_periods(call, reply).is_some_and(|it| it.is_empty()) {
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
        let has_cut_debt = self.bucket.peak > 2 * capacity && self.bucket.returned > capacity;
        has_cut_debt || is_of_brief_quota(reply)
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

    /// The periods that end when `reply` says. `None` means that it names no period.
    fn named_periods(&self, call: &Call, reply: Reply) -> Option<BTreeSet<Period>> {
        if self.periods.is_empty() || reply.reset_after_ns == 0 || is_of_brief_quota(reply) {
            return None;
        }
        let end_ns = call.to_ns + reply.reset_after_ns;
        let is_named = |period: &Period| period.end.run_ns().abs_diff(end_ns) <= END_NS_MAX_ERROR;
        Some(self.periods.iter().copied().filter(is_named).collect())
    }

    /// Judges a peek after the round has settled, and narrows the bounds to it.
    fn adopt(&mut self, round: &Round, audit: &Call, tally: &mut Tally) -> Result<(), Objection> {
        let reply = audit.reply.filter(|reply| matches!(reply.reason, Reason::Ok | Reason::Limit));
        let reply = reply.ok_or(Objection::NoAnswer)?;
        if reply.capacity != Some(round.file.capacity(self.key)) {
            return Err(Objection::OtherQuota);
        }
        let seen = self.read(audit, reply)?.filter(|_| !self.may_hide_usage(reply));
        let Some(seen) = seen else { return Ok(()) };
        let allowed = self.usage;
        self.usage = seen.and(allowed).ok_or(Objection::Usage { seen, allowed })?;
        tally.note_audit(allowed.least == allowed.most && seen.least == seen.most);
        if let Some(periods) = self.named_periods(audit, reply) {
            if periods.is_empty() {
                return Err(Objection::OtherPeriod);
            }
            self.periods = periods;
        }
        Ok(())
    }
}

fn is_of_brief_quota(reply: Reply) -> bool {
    reply.capacity == Some(Tier::Brief as u64)
}
