//! Judges the blocks of one key from its clients' answers. The quotations are from
//! the manual of release 0.9.0, which describes these cases in more detail than the present one.

use limiter::{OnExpiry, Reason};

use super::charges::{Bounds, Charges, Moment, Side};
use super::client::{Call, Question, Reply, Sequel};
use super::file::{Key, STEP_NS, STEPS};
use super::model::{Finding, Objection};
use super::round::Round;
use super::tally::{Feature, Tally};

/// What is known of a key's blocks between two rounds.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Blocks {
    is_blocked: bool,
    /// The highest step that the key has reached.
    step: u64,
}

/// The step of the block that `reply` reports, or 0. Only a block causes a wait of nearly a step.
pub(super) fn step_of(reply: Reply) -> u64 {
    let is_timed = reply.reason == Reason::Limit && reply.retry_after_ns < u64::MAX;
    if is_timed && reply.retry_after_ns > STEP_NS / 10 * 9 {
        reply.retry_after_ns.div_ceil(STEP_NS)
    } else {
        0
    }
}

impl Blocks {
    pub(super) fn handle_suspension(&mut self) {
        self.is_blocked = false;
    }

    pub(super) fn judge(
        &mut self,
        round: &Round,
        key: Key,
        charges: &Charges<'_>,
        has_residue: bool,
        tally: &mut Tally,
    ) -> Result<(), Box<Finding>> {
        let attempts = Attempts { round, key, calls: &round.calls[key.0], charges, has_residue };
        for call in attempts.calls {
            self.judge_call(&attempts, call).map_err(|objection| (objection, *call))?;
        }
        let Some(first) = round.audits[key.0].first() else { return Ok(()) };
        let step = first.reply.map_or(0, step_of);
        // "Blocks are replicated", so all nodes give one answer now.
        if let Some(other) =
            round.audits[key.0].iter().find(|it| it.reply.map_or(0, step_of) != step)
        {
            return Err((Objection::LostBlock, *other).into());
        }
        let must_block = self.is_blocked || attempts.must_end_in_block();
        let may_block = self.is_blocked || attempts.may_end_in_block();
        if step == 0 && must_block {
            return Err((Objection::LostBlock, *first).into());
        }
        if step > 0 && !may_block {
            return Err((Objection::InventedBlock, *first).into());
        }
        self.judge_call(&attempts, first).map_err(|objection| (objection, *first))?;
        tally.note_block_judgement(must_block == may_block);
        tally.note(Feature::Block, step > 0 && !self.is_blocked);
        tally.note(Feature::BlockAfterReservations, step > 0 && key.reserves_logins());
        tally.note(Feature::LaterStep, step > 1 && !self.is_blocked);
        *self = Self { is_blocked: step > 0, step: step.max(self.step) };
        Ok(())
    }

    fn judge_call(self, attempts: &Attempts<'_>, call: &Call) -> Result<(), Objection> {
        let Some(reply) = call.reply else { return Ok(()) };
        let round = attempts.round;
        if reply.reason == Reason::Ok {
            // A node without storage may start without the blocks, if it reaches no peer that has them.
            let has_kept = self.is_blocked && !round.has_stopped(call.machine, 0);
            let has_reported = attempts
                .lasting_reports()
                .any(|report| report.machine == call.machine && report.to_ns < call.from_ns);
            return if has_kept || has_reported { Err(Objection::LostBlock) } else { Ok(()) };
        }
        let step = step_of(reply);
        if step == 0 {
            return Ok(());
        }
        if !self.is_blocked && !attempts.may_exceed_by(call.to_ns) {
            return Err(Objection::InventedBlock);
        }
        let due = if self.is_blocked { self.step } else { (self.step + 1).min(STEPS) };
        // A node that has started without the earlier blocks begins with the first step.
        let may_be_lower = round.stopped_ns.iter().any(Option::is_some) || self.is_blocked;
        if step > due || (step < due && !may_be_lower) { Err(Objection::OtherStep) } else { Ok(()) }
    }
}

/// The calls of one key in one round.
struct Attempts<'r> {
    round: &'r Round,
    key: Key,
    calls: &'r [Call],
    charges: &'r Charges<'r>,
    /// The bucket may hold a part of a withdrawn unit, which takes the room of a whole one.
    has_residue: bool,
}

/// An attempt that the limit has denied.
struct Denial<'r> {
    position: usize,
    call: &'r Call,
    /// The least usage with which the attempt exceeds the limit.
    excess: i64,
}

impl Attempts<'_> {
    /// "No block starts" if "the request is a peek", and none for a check that has timed out.
    fn denials(&self) -> impl Iterator<Item = Denial<'_>> {
        let capacity = self.round.file.capacity(self.key);
        self.calls.iter().enumerate().filter_map(move |(position, call)| {
            let (Question::Check { cost } | Question::Reserve { least: cost, .. }) = call.question
            else {
                return None;
            };
            call.reply.filter(|reply| reply.reason == Reason::Limit && !reply.is_unanswered)?;
            Some(Denial { position, call, excess: (capacity + 1 - cost).cast_signed() })
        })
    }

    /// Whether the key may have "asked for more than its whole limit" until `until_ns`.
    fn may_exceed_by(&self, until_ns: u64) -> bool {
        self.denials().any(|Denial { position, call, excess }| {
            let Bounds { most, .. } = self.charges.usage(Moment::Reading(position), Side::Old);
            call.from_ns <= until_ns && most + i64::from(self.has_residue) >= excess
        })
    }

    fn may_end_in_block(&self) -> bool {
        // Faults can delay the news of a reservation by "over 400 ms", and keep a block from the
        // leader for longer than the "two more sync intervals" of `design.md`.
        if !self.round.is_calm || self.may_spend_after_withdrawal() {
            return self.may_exceed_by(u64::MAX);
        }
        // Otherwise only settled usage counts, and "the withdrawal ends the block" of a late grant.
        let refunded = self.calls.iter().filter_map(|call| match call.sequel {
            Some(Sequel::Refund { .. }) => call.reply.map(|reply| reply.granted.cast_signed()),
            _ => None,
        });
        // "Giving units back, by a refund or `key grant`, ends no block."
        let settled = self.charges.usage(Moment::Settled, Side::Old).most + refunded.sum::<i64>();
        self.denials().any(|denial| settled + i64::from(self.has_residue) >= denial.excess)
    }

    fn must_end_in_block(&self) -> bool {
        if self.lasting_reports().next().is_some() {
            return true;
        }
        // "A block starts when a key has certainly asked for more than its whole limit, and that
        // usage has settled", unless a node "knows that it is cut off", or units are returned.
        let is_certain = |Denial { position, call, excess }| {
            // Only the leader is sure. "If the node is not certain, it denies the check without a block."
            call.may_wait
                && self.charges.usage(Moment::Grant(position), Side::Old).least >= excess
                && !self.reserves_after_denial(call.machine)
        };
        self.round.is_calm
            && !self.may_withdraw()
            && !self.calls.iter().any(|call| self.may_return(call))
            && self.denials().any(is_certain)
    }

    /// A node with a pending block is not certain either if the key reserves again, because that
    /// reservation may have got returned units. Later denials by that `machine` join its pending block,
    /// and end with it.
    fn reserves_after_denial(&self, machine: usize) -> bool {
        let grants = self.calls.iter().filter(|call| call.reply.is_some_and(|it| it.granted > 0));
        let last_ns = grants.map(|call| call.to_ns).max().unwrap_or(0);
        let mut own_denials = self.denials().filter(|denial| denial.call.machine == machine);
        self.key.reserves_logins() && own_denials.any(|denial| denial.call.from_ns <= last_ns)
    }

    /// The answers that report a block which cannot have ended or died with its process.
    fn lasting_reports(&self) -> impl Iterator<Item = &Call> {
        self.calls.iter().filter(|call| {
            call.reply.is_some_and(|reply| step_of(reply) > 0)
                && !self.round.has_stopped(call.machine, call.from_ns)
                && !self.may_withdraw()
        })
    }

    /// "At a withdrawal the leader ends the key's blocks that began since the grant", says `design.md`.
    fn may_withdraw(&self) -> bool {
        self.calls.iter().any(Call::may_be_withdrawn)
    }

    /// A withdrawal ends a block "unless the key spends again before the leader has heard of that
    /// block", says that manual.
    fn may_spend_after_withdrawal(&self) -> bool {
        let mut withdrawn = self.calls.iter().filter(|call| call.may_be_withdrawn());
        let Some(late) = withdrawn.next() else { return false };
        let is_later_grant = |call: &Call| {
            call.to_ns >= late.from_ns && call.reply.is_some_and(|reply| reply.granted > 0)
        };
        withdrawn.next().is_some() || self.calls.iter().any(is_later_grant)
    }

    fn may_return(&self, call: &Call) -> bool {
        let is_reserved = self.key.reserves_logins() && call.reply.is_some_and(|it| it.granted > 0);
        matches!(call.sequel, Some(Sequel::Refund { .. } | Sequel::Settlement { cost: 0, .. }))
            || (is_reserved && self.round.file.on_expiry == OnExpiry::Return)
    }
}
