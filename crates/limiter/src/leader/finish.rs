//! Step 5: applies a take to one bucket, writes its row, and answers.
//!
//! Each bucket answers for itself. If one of two buckets denies a check, the other one answers
//! [`Reason::Ok`] with all the units that it had before. The member sees that it has spent nothing
//! from [`When::Untimed`], and refuses the request because of the bucket that denies.

use super::bucket::{LoadedBucket, TABLE_FULL};
use super::emptied::{CLOCK_SPREAD_NS, NewWindow};
use super::marks::{self, AskedMark};
use crate::algorithm::Counter;
use crate::model::{
    ExactTable, ExactUsage, Op, Reason, Take, TakeNote, TakeOp, TakenBucket, Wait, When,
};

impl LoadedBucket {
    /// Applies `take` unless it `is_refused`, writes the row if need be, and returns the answer. That
    /// describes the bucket after the take.
    pub(super) fn finish(
        &mut self,
        take: &Take,
        is_refused: bool,
        table: &mut dyn ExactTable,
    ) -> TakenBucket {
        // A call waits only for those ahead of it, so its own units must not count yet.
        let delay = self.delay(take.op);
        // A bucket that a withdrawal has emptied no longer knows its window.
        let new_window = NewWindow::of(&self.local());

        let moved_units = self.apply(take, is_refused, table);

        let reading = self.local().read();
        let usage = self.spent.to_exact(&self.limit.parameters, self.now);
        let life_ns = self.life_ns();
        // Each write costs an entry in the voters' log, which a denial or peek normally avoids.
        if moved_units > 0 || self.needs_new_row(take.op, life_ns, table) {
            self.write_row(usage.clone(), life_ns, new_window, table);
        }

        let has_granted = take.op == TakeOp::Check && moved_units > 0;
        let (reason, retry_after) = self.denial.unwrap_or((Reason::Ok, Wait::ZERO));
        TakenBucket {
            reason,
            // The member must learn the cost that was tested, because step 3 may have cut it.
            units: if take.op.can_be_denied() { self.asked.cost } else { moved_units },
            limit: reading.limit,
            remaining: reading.remaining,
            reset_after: reading.reset_after,
            retry_after,
            delay,
            window: reading.window,
            when: if has_granted { self.when_granted(reading.reset_after) } else { When::Untimed },
            usage,
        }
    }

    /// The value of [`TakenBucket::delay`], which has one meaning in a denial and another in a queue.
    fn delay(&mut self, op: TakeOp) -> Wait {
        if self.denial.is_some() {
            // A lockout needs to know whether the usage is so new that it may yet be returned.
            return if self.limit.has_lockout { self.row_age } else { Wait::ZERO };
        }
        if self.limit.is_queue && op.can_be_denied() {
            return self.local().read().reset_after;
        }
        Wait::ZERO
    }

    /// Applies the operation of `take`, and returns the units that it has spent or given back.
    fn apply(&mut self, take: &Take, is_refused: bool, table: &mut dyn ExactTable) -> u64 {
        match take.op {
            TakeOp::Peek => 0,
            // A shadow limit can deny a check that passes. It then spends nothing, and the others do.
            TakeOp::Check if is_refused || self.denial.is_some() => 0,
            TakeOp::Check => self.commit(Op::Check, self.asked.cost, table),
            TakeOp::Debit => self.debit(take, table),
            TakeOp::Refund => self.commit(Op::Refund, self.asked.cost, table),
            TakeOp::Return { when, mark, mark_ns } => {
                let is_brief = take.notes.contains(&TakeNote::FirstKeeper);
                let mark = AskedMark { hash: mark, life_ns: mark_ns, is_brief };
                self.give_back(when, mark, table)
            }
            TakeOp::Withdraw(granted) => self.withdraw(granted, table),
        }
    }

    /// A debit records what has happened, so it needs no units to be left. Only a full table drops it.
    fn debit(&mut self, take: &Take, table: &mut dyn ExactTable) -> u64 {
        if !table.has_room(self.asked.hash, self.limit.owner) {
            self.denial = Some(TABLE_FULL);
            return 0;
        }
        let cost = marks::cost_of_debit(table, take, self.asked.cost);
        self.commit(Op::Debit, cost, table)
    }

    /// Whether the row must be written although the take has moved no units.
    fn needs_new_row(&self, op: TakeOp, life_ns: u64, table: &dyn ExactTable) -> bool {
        self.is_row_outdated
            || self.has_followed_quota
            || table.is_misdated(self.asked.hash, life_ns)
            || self.may_revive_returned_units(op, table)
    }

    /// Whether `op` may have taken units off the remembered usage that have expired in the bucket's log.
    /// The row still lists them, so a longer period would count them again.
    fn may_revive_returned_units(&self, op: TakeOp, table: &dyn ExactTable) -> bool {
        matches!(op, TakeOp::Refund | TakeOp::Return { .. } | TakeOp::Withdraw(_))
            && matches!(self.limit.parameters.counter(), Some(Counter::Log(_)))
            && !self.remembered(table).is_empty()
    }

    /// Writes `usage` as the bucket's row. A life of 0 deletes the row, unless it is that of a
    /// `new_window`, which leaves an [emptied row](super::emptied).
    fn write_row(
        &self,
        usage: ExactUsage,
        life_ns: u64,
        new_window: Option<NewWindow>,
        table: &mut dyn ExactTable,
    ) {
        let hash = self.asked.hash;
        let deletes_row = life_ns == 0 && table.read(hash).is_some();
        if deletes_row && let Some(window) = new_window {
            return table.write(hash, window.to_emptied_row(), CLOCK_SPREAD_NS);
        }
        table.write(hash, usage, life_ns);
    }

    /// Where the units that a check has just spent count, so that a reservation can return them. In a
    /// token or leaky bucket, that is the time at which it has refilled them.
    fn when_granted(&mut self, reset_after: Wait) -> When {
        if self.limit.parameters.level().is_some() {
            return When::At { ns: self.now.ns.saturating_add(reset_after.to_ns()) };
        }
        self.local().when()
    }
}
