//! Copies the usage from the old process of a restart to the new one. `docs/operate/restart.md`
//! describes the order of the steps.
//!
//! Both processes run on one host, so every call takes the time since boot.

use limiter::internals::{
    LedgerReader, LoadMode, OwedTakes, ReservationRecord, Rule, SaveScope, SavedHistory, StorePart,
    TakeOp,
};
use limiter::{Limit, Limiter};
use wire::exact::{ExactMessage, Takes, read_message, read_owed, write_message, write_owed};
use wire::history::{read_history, write_history};
use wire::peer::{write_reservations, write_saved_commands};
use wire::saved::{read_saved, write_saved};

use crate::clocks::node_ns;
use crate::journal;
use crate::lists::{read_commands, read_foreign_commands, read_reservations};

/// The buckets or rows that are read in one go.
const PART_ITEMS: usize = 2_048;

const BUCKETS: u8 = 1;
const COMMANDS: u8 = 2;
const RESERVATIONS: u8 = 3;
const HISTORY: u8 = 4;
const TAKES: u8 = 5;
const DOUBTS: u8 = 6;
/// This many takes fit into a message, even if each has the most buckets.
const LIST_TAKES: usize = 256;

/// One message with usage.
#[derive(Clone, Debug)]
pub struct UsageList {
    /// What it has, from 1 on.
    pub kind: u8,
    /// The time since boot at which it was saved, and the list.
    pub payload: Vec<u8>,
}

impl UsageList {
    /// Whether it has bans and key overrides.
    pub fn has_commands(&self) -> bool {
        self.kind == COMMANDS
    }
}

/// The old process's side. Its calls append lists to `out`, which must arrive in that order.
#[derive(Debug, Default)]
pub struct UsageSender {
    /// The cursor of the bans and key overrides that the new process has.
    commands: u64,
    pass: Option<ChangePass>,
}

#[derive(Debug)]
struct ChangePass {
    from: StorePart,
    buckets: usize,
    /// These reservations follow the usage of their buckets.
    new_records: Vec<ReservationRecord>,
}

impl UsageSender {
    /// Begins with the reservations, and makes every bucket count as changed.
    pub fn begin(limiter: &Limiter, boot_ns: u64, out: &mut Vec<UsageList>) -> Self {
        limiter.saver().track(node_ns(boot_ns), SaveScope::All, true);
        limiter.ledger().track(LedgerReader::Successor);
        add_records(out, boot_ns, &limiter.ledger().records(LedgerReader::Successor));
        Self::default()
    }

    /// Continues a pass over what the new process lacks, or begins one. At the end of the pass, it
    /// returns the number of buckets.
    pub fn next_changes(
        &mut self,
        limiter: &Limiter,
        boot_ns: u64,
        out: &mut Vec<UsageList>,
    ) -> Option<usize> {
        let (now_ns, ledger) = (node_ns(boot_ns), limiter.ledger());
        let mut pass = self.pass.take().unwrap_or_else(|| {
            if self.commands != limiter.command_changes() {
                let (commands, cursor) = limiter.commands_since(now_ns, self.commands, usize::MAX);
                add_lists(out, (COMMANDS, boot_ns), &commands, |out, commands| {
                    write_saved_commands(out, commands, limiter.digest_key())
                });
                self.commands = cursor;
            }
            let new_records = ledger.take_new(LedgerReader::Successor);
            ChangePass { from: StorePart::START, buckets: 0, new_records }
        });
        let (part, mut buckets) = ((pass.from, PART_ITEMS), Vec::new());
        let next = limiter.saver().save_changes(now_ns, SaveScope::All, part, &mut buckets);
        add_records(out, boot_ns, &ledger.take_changed(LedgerReader::Successor));
        add_lists(out, (BUCKETS, boot_ns), &buckets, write_saved);
        pass.buckets += buckets.len();
        let Some(from) = next else {
            add_records(out, boot_ns, &pass.new_records);
            return Some(pass.buckets);
        };
        self.pass = Some(ChangePass { from, ..pass });
        None
    }

    /// Saves the history of a member that has stopped replicating. Begin with `from` = 0. Returns
    /// where to resume, or `None` at the end.
    pub fn next_history(
        limiter: &Limiter,
        boot_ns: u64,
        from: u16,
        out: &mut Vec<UsageList>,
    ) -> Option<u16> {
        let (saver, mut pieces) = (limiter.saver(), Vec::new());
        if from == 0 {
            saver.save_origins(SaveScope::All, &mut pieces);
        }
        let next = saver.save_tail(SaveScope::All, (from, pieces.len() + PART_ITEMS), &mut pieces);
        add_lists(out, (HISTORY, boot_ns), &pieces, |out, pieces| {
            write_history(out, node_ns(boot_ns), pieces)
        });
        next
    }

    /// Removes what a member has yet to tell the leader of the exact limits. Returns the lists
    /// with the plain takes, and one with the withdrawals and the doubted takes.
    pub fn take_owed(limiter: &Limiter, boot_ns: u64) -> (Vec<UsageList>, Option<UsageList>) {
        let mut owed = limiter.uplink().take_owed();
        let plain: Vec<_> =
            owed.unsent.extract_if(.., |it| !matches!(it.op, TakeOp::Withdraw(_))).collect();
        let doubts = (owed.count() > 0).then(|| {
            let mut payload = boot_ns.to_le_bytes().to_vec();
            write_owed(&mut payload, &owed);
            UsageList { kind: DOUBTS, payload }
        });
        let mut lists = Vec::new();
        add_lists(&mut lists, (TAKES, boot_ns), &plain, |out, takes| {
            let count = takes.len().min(LIST_TAKES);
            let takes =
                Takes { id: 0, sender_ns: node_ns(boot_ns), takes: takes[..count].to_vec() };
            write_message(out, &ExactMessage::Takes(takes));
            count
        });
        // The new process puts each list before those that it has.
        lists.reverse();
        (lists, doubts)
    }

    /// Lets the old process continue after a failed restart.
    pub fn cancel(limiter: &Limiter, boot_ns: u64) {
        limiter.saver().untrack(node_ns(boot_ns), SaveScope::All);
        limiter.ledger().untrack(LedgerReader::Successor);
        limiter.ledger().resume(node_ns(boot_ns));
    }
}

fn add_records(out: &mut Vec<UsageList>, boot_ns: u64, records: &[ReservationRecord]) {
    add_lists(out, (RESERVATIONS, boot_ns), records, |out, records| {
        write_reservations(out, node_ns(boot_ns), records)
    });
}

fn add_lists<T>(
    out: &mut Vec<UsageList>,
    (kind, boot_ns): (u8, u64),
    mut rest: &[T],
    write: impl Fn(&mut Vec<u8>, &[T]) -> usize,
) {
    while !rest.is_empty() {
        let mut payload = boot_ns.to_le_bytes().to_vec();
        rest = &rest[write(&mut payload, rest)..];
        out.push(UsageList { kind, payload });
    }
}

/// The buckets that the enforced limits of `limiter` have evicted.
fn evicted(limiter: &Limiter) -> u64 {
    let plan = limiter.plan();
    let is_shadow = |rule: &Rule| plan.limits().get(rule.at().limit).is_some_and(Limit::is_shadow);
    plan.rules().iter().filter(|it| !is_shadow(it)).map(Rule::evicted_count).sum()
}

/// The new process's side.
#[derive(Debug)]
pub struct UsageReceiver {
    /// That of the old process.
    fingerprint: u64,
    mode: LoadMode,
    passes: usize,
    /// A part of a history would be worse than none, so its lists wait here for the last one.
    history: Vec<Vec<SavedHistory>>,
    dropped: u64,
}

/// The old process sent a list that cannot be decoded. Nothing of it was loaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the other process sent usage that cannot be decoded")]
pub struct MalformedList;

impl UsageReceiver {
    /// Expects the usage of a limiter with this [fingerprint](Limiter::fingerprint).
    pub fn new(fingerprint: u64) -> Self {
        Self { fingerprint, mode: LoadMode::Replace, passes: 0, history: Vec::new(), dropped: 0 }
    }

    /// Whether the keys of both processes have the same hashes. Otherwise only plain bans carry over.
    pub fn has_same_secret(&self, limiter: &Limiter) -> bool {
        limiter.fingerprint() == self.fingerprint
    }

    /// The buckets for which the new process had no room.
    pub fn dropped(&self) -> u64 {
        self.dropped
    }

    /// Loads `list`.
    ///
    /// # Errors
    /// See [`MalformedList`].
    pub fn receive(
        &mut self,
        limiter: &Limiter,
        boot_ns: u64,
        list: &UsageList,
    ) -> Result<(), MalformedList> {
        let (saved_ns, bytes) = list.payload.split_first_chunk().ok_or(MalformedList)?;
        let (now_ns, saved_ns) = (node_ns(boot_ns), node_ns(u64::from_le_bytes(*saved_ns)));
        let (age_ns, has_same_secret) =
            (now_ns.saturating_sub(saved_ns), self.has_same_secret(limiter));
        match list.kind {
            COMMANDS => {
                let read = if has_same_secret { read_commands } else { read_foreign_commands };
                limiter.merge_commands(now_ns, read(bytes, age_ns).ok_or(MalformedList)?);
            }
            BUCKETS | RESERVATIONS | HISTORY | TAKES | DOUBTS if !has_same_secret => {}
            BUCKETS => {
                let buckets = read_saved(bytes).ok_or(MalformedList)?;
                self.dropped += limiter.saver().load(now_ns, age_ns, &buckets, self.mode).dropped;
                // Only a smaller memory must evict for the copy. Later, a flood's new keys may
                // arrive before the old process's evictions.
                if self.passes <= 1 {
                    self.dropped = self.dropped.max(evicted(limiter));
                }
            }
            RESERVATIONS => {
                let records = read_reservations(bytes, saved_ns).ok_or(MalformedList)?;
                limiter.ledger().load(now_ns, records, SaveScope::All);
            }
            HISTORY => self.history.push(read_history(bytes, saved_ns).ok_or(MalformedList)?),
            DOUBTS => limiter.uplink().inherit(read_owed(bytes).ok_or(MalformedList)?),
            TAKES => match read_message(bytes) {
                Some(ExactMessage::Takes(it)) => {
                    limiter.uplink().inherit(OwedTakes { unsent: it.takes, doubted: Vec::new() });
                }
                _ => return Err(MalformedList),
            },
            _ => return Err(MalformedList),
        }
        Ok(())
    }

    /// Notes that the old process waits for an answer. It does so first before any usage, and then
    /// after each pass.
    pub fn catch_up(&mut self, limiter: &Limiter, boot_ns: u64, has_storage: bool) {
        self.passes += 1;
        match self.passes {
            1 => limiter.ledger().pause(),
            // The journal's first round covers the copy, which is the first pass.
            2 if has_storage => journal::track(limiter, node_ns(boot_ns)),
            _ => {}
        }
    }

    /// Notes that the new process serves. From now on, both processes may use a bucket.
    pub fn take_over(&mut self, limiter: &Limiter, boot_ns: u64) {
        limiter.ledger().resume(node_ns(boot_ns));
        self.mode = LoadMode::Published;
    }

    /// Loads the history, after its last list.
    pub fn end_history(&mut self, limiter: &Limiter, boot_ns: u64) {
        let saver = limiter.saver();
        self.history.drain(..).for_each(|pieces| saver.load_history(node_ns(boot_ns), &pieces));
    }
}
