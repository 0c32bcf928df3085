//! Vouchers, from which a member learns what became of a message whose answer it has missed.
//!
//! A voucher is a row of the table, and is committed with the usage that it describes. So every
//! later leader has both or neither. The member reuses the row once it knows the outcome.

use limiter::Limiter;
use limiter::internals::{
    ExactTable, ExactUsage, LeaderTime, SavedUsage, TAKE_AGE_NS_MAX, Take, TakeClock, TakenBucket,
};
use wire::exact::{Takes, TakesOutcome, Voucher};

/// A missing voucher means that nothing was applied, so it must outlast every inquiry. It has a day
/// to spare for the clocks.
const LIFE_NS: u64 = TAKE_AGE_NS_MAX + 86_400 * 1_000_000_000;

/// A message that only the leader can answer.
#[derive(Debug)]
pub(crate) enum Question {
    /// The leader's own sweep names no `row` for a voucher.
    Takes {
        row: Option<u64>,
        takes: Takes,
    },
    Inquiry {
        row: u64,
        id: u64,
    },
}

impl Question {
    pub(super) fn id(&self) -> u64 {
        match self {
            Self::Takes { takes: Takes { id, .. }, .. } | Self::Inquiry { id, .. } => *id,
        }
    }

    /// The answer of a voter that does not lead.
    pub(super) fn refusal(&self) -> TakesOutcome {
        match self {
            Self::Takes { .. } => TakesOutcome::Declined,
            Self::Inquiry { .. } => TakesOutcome::Uncertain,
        }
    }

    /// The leader's answer, which holds once the changes to `table` are committed.
    pub(super) fn decide(
        &self,
        limiter: &Limiter,
        own_ns: u64,
        now: LeaderTime,
        table: &mut dyn ExactTable,
    ) -> TakesOutcome {
        let (row, Takes { id, sender_ns, takes }) = match self {
            Self::Takes { row, takes } => (*row, takes),
            Self::Inquiry { row, id } => return inquire(table, *row, *id, now),
        };
        // An inquiry has overtaken the message, and made it void.
        if row.and_then(|row| read(table, row)).is_some_and(|stored| stored.id >= *id) {
            return TakesOutcome::Uncertain;
        }
        let clock = TakeClock { own_ns, sender_ns: *sender_ns, unix_ns: now.unix_ns };
        let answers: Vec<_> =
            takes.iter().map(|it| limiter.decide_take(clock, it, table)).collect();
        let Some(row) = row else { return TakesOutcome::Committed(answers) };
        let voucher = Voucher { decided_at: now, applied: applied(takes, &answers) };
        // Denials and peeks must not need an entry in the log.
        if !voucher.applied.is_empty() {
            write(table, row, *id, &voucher);
        }
        TakesOutcome::Recorded(now, answers)
    }
}

fn inquire(table: &mut dyn ExactTable, row: u64, id: u64, now: LeaderTime) -> TakesOutcome {
    TakesOutcome::Voucher(match read(table, row) {
        Some(stored) if stored.id > id => None,
        Some(stored) if stored.id == id => {
            Some(Voucher { decided_at: stored.decided_at, applied: stored.applied.to_vec() })
        }
        // The commit of this row also proves that the table is not that of a deposed leader.
        _ => {
            let void = Voucher { decided_at: now, applied: Vec::new() };
            write(table, row, id, &void);
            Some(void)
        }
    })
}

/// See [`Voucher::applied`].
fn applied(takes: &[Take], answers: &[Option<Vec<TakenBucket>>]) -> Vec<(u64, u64)> {
    let units = takes.iter().zip(answers).flat_map(|(take, answer)| {
        (0..take.buckets.len()).map(move |at| answer.as_ref()?[at].applied(take.op))
    });
    (0..).zip(units).filter_map(|(position, units)| Some((position, units?))).collect()
}

/// A voucher in its row. That has the form of a log, which the voters of every release can store.
struct StoredVoucher<'t> {
    id: u64,
    decided_at: LeaderTime,
    applied: &'t [(u64, u64)],
}

fn read(table: &dyn ExactTable, row: u64) -> Option<StoredVoucher<'_>> {
    let (ExactUsage(SavedUsage::Log(pairs)), _) = table.read(row)? else { return None };
    let (&[(id, _), (epoch, unix_ns)], applied) = pairs.split_first_chunk::<2>()?;
    Some(StoredVoucher { id, decided_at: LeaderTime { epoch, unix_ns }, applied })
}

fn write(table: &mut dyn ExactTable, row: u64, id: u64, voucher: &Voucher) {
    let head = [(id, 0), (voucher.decided_at.epoch, voucher.decided_at.unix_ns)];
    table.write(row, ExactUsage(SavedUsage::Log([&head[..], &voucher.applied].concat())), LIFE_NS);
}
