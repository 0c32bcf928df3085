//! The leader decides all waiting takes, commits the changed rows as one entry, and then answers.
//!
//! One entry is in flight at a time. So each decision sees the committed table and its own draft,
//! and a failed commit leaves nothing to undo.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use compact::SortedMap;
use limiter::Plan;
use limiter::internals::{BucketOwner, EXACT_LISTED_PERCENT, ExactTable, ExactUsage, LeaderTime};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::sleep;
use wire::exact::{ExactMessage, Proposal, TableRow, TakesOutcome};

use super::brief_marks::BriefMarks;
use super::margin::TableMargin;
use super::running::Voter;
use super::vouchers::Question;
use crate::context::{Context, LOG_TARGET};
use crate::rules::{CLOCK_SPREAD_NS_MAX, Rule, Rules};
use crate::status::{KEYS_PERCENT_MAX, MARKS_PERCENT_MAX};
use crate::table::{Table, bytes_of, end_ns};

/// An entry takes no further message once its rows need this much memory. With the largest message
/// on top, it still fits in a frame.
const ENTRY_BYTES_MAX: u64 = 1 << 20;
/// A larger step of the wall clock ends the epoch, so that windows follow it.
const CLOCK_STEP_NS_MAX: u64 = 100_000_000;
/// Shadow limits stop growing when the table is this full, well below [`MARKS_PERCENT_MAX`].
const SHADOW_PERCENT_MAX: u64 = 25;

type TakesQueue = mpsc::Receiver<(Arc<str>, Question)>;

/// The answers to one message, with its sender and its id.
type Answers = (Arc<str>, u64, TakesOutcome);

pub(super) async fn run(voter: &Voter, queue: &mut TakesQueue) -> Infallible {
    let mut leads = voter.leads.subscribe();
    loop {
        let term = tokio::select! {
            biased;
            term = async { leads.wait_for(Option::is_some).await.ok().and_then(|it| *it) } => term,
            Some((from, question)) = queue.recv() => {
                decline(&voter.context, &from, &question);
                continue;
            }
        };
        match Epoch::begin(voter, term.expect("the voter owns the sender")).await {
            Some(epoch) => epoch.serve(queue).await,
            None => sleep(voter.context.ticks(1)).await,
        }
    }
}

pub(super) fn decline_all(context: &Context, queue: &mut TakesQueue) {
    while let Ok((from, question)) = queue.try_recv() {
        decline(context, &from, &question);
    }
}

pub(super) fn decline(context: &Context, from: &str, question: &Question) {
    reply(context, from, question.id(), question.refusal());
}

fn reply(context: &Context, to: &str, id: u64, outcome: TakesOutcome) {
    context.send(to, ExactMessage::Taken(id, outcome));
}

/// The time from a barrier to the first doubt. It has one clock, which never steps.
struct Epoch<'v> {
    voter: &'v Voter,
    term: u64,
    /// The index of the barrier.
    number: u64,
    /// Unix time minus monotonic time, wrapping.
    clock_offset_ns: u64,
    has_warned: AtomicBool,
    /// Present while the table is nearly full.
    margin: Mutex<Option<TableMargin>>,
    marks: Mutex<BriefMarks>,
}

impl<'v> Epoch<'v> {
    async fn begin(voter: &'v Voter, term: u64) -> Option<Self> {
        let (now_ns, unix_ns) = (voter.context.host.now_ns(), voter.context.host.unix_ns());
        // This also tests the clock, which may just have stepped.
        voter.leadership().filter(|now| *now == term)?;
        let mut epoch = Self {
            voter,
            term,
            number: 0,
            clock_offset_ns: unix_ns.wrapping_sub(now_ns),
            has_warned: AtomicBool::new(false),
            margin: Mutex::default(),
            marks: Mutex::default(),
        };
        if voter.rules.has(Rule::Barrier) {
            epoch.number = epoch.commit(Proposal::Barrier(unix_ns)).await?;
        }
        Some(epoch)
    }

    async fn serve(&self, queue: &mut TakesQueue) {
        let context = &self.voter.context;
        loop {
            let first = tokio::select! {
                biased;
                () = self.ended() => return,
                first = queue.recv() => first.expect("the seat owns a sender"),
            };
            let (now_ns, wall_ns) = (context.host.now_ns(), context.host.unix_ns());
            if now_ns.wrapping_add(self.clock_offset_ns).abs_diff(wall_ns) > CLOCK_STEP_NS_MAX {
                return decline(context, &first.0, &first.1);
            }
            let (mut answers, proposal) = self.decide(now_ns, first, queue);
            if !self.voter.rules.has(Rule::CommitFirst) {
                self.answer(std::mem::take(&mut answers), true);
            }
            let is_committed = match proposal {
                Some(rows) => self.commit(rows).await.is_some(),
                None => true,
            };
            self.answer(answers, is_committed);
            if !is_committed {
                return;
            }
        }
    }

    /// Decides `first` and the messages behind it. Denials and peeks need no proposal.
    fn decide(
        &self,
        own_ns: u64,
        first: (Arc<str>, Question),
        queue: &mut TakesQueue,
    ) -> (Vec<Answers>, Option<Proposal>) {
        let (Voter { context, rules, state, .. }, unix_ns) =
            (self.voter, own_ns.wrapping_add(self.clock_offset_ns));
        let (state, bytes_max) = (state.lock(), context.settings.borrow().table_bytes_max);
        let mut draft = Draft {
            table: &state.table,
            plan: &context.host.limiter().plan(),
            margin: &self.margin,
            marks: &mut self.marks.lock(),
            sender: Arc::clone(&first.0),
            rules,
            epoch: self.number,
            unix_ns,
            rows: SortedMap::new(),
            bytes: 0,
            bytes_max,
            lacks_room: false,
            needs_sweep: false,
        };
        let (mut answers, mut next) = (Vec::new(), Some(first));
        let now = LeaderTime { epoch: self.number, unix_ns };
        while let Some((from, question)) = next {
            draft.sender = Arc::clone(&from);
            let outcome = question.decide(context.host.limiter(), own_ns, now, &mut draft);
            answers.push((from, question.id(), outcome));
            next = (draft.bytes < ENTRY_BYTES_MAX).then(|| queue.try_recv().ok()).flatten();
        }
        if draft.lacks_room && !self.has_warned.swap(true, Ordering::Relaxed) {
            let rows = state.table.rows;
            tracing::warn!(target: LOG_TARGET, rows, "the voters' table is nearly full and turns away new rows; raise `max` in [memory] on the voters");
        }
        // Only an entry sweeps the table, so a full one needs entries even without rows.
        let is_needed = !draft.rows.is_empty() || draft.lacks_room || draft.needs_sweep;
        (
            answers,
            is_needed
                .then(|| Proposal::Rows(self.number, unix_ns, draft.rows.into_values().collect())),
        )
    }

    fn answer(&self, answers: Vec<Answers>, is_committed: bool) {
        for (to, id, outcome) in answers {
            let outcome = if is_committed { outcome } else { TakesOutcome::Uncertain };
            reply(&self.voter.context, &to, id, outcome);
        }
    }

    /// Returns the index of the entry, once it is applied and counts.
    async fn commit(&self, proposal: Proposal) -> Option<u64> {
        #[cfg(test)]
        if matches!(proposal, Proposal::Rows(..)) {
            drop(self.voter.rules.stall.subscribe().wait_for(|is_stalled| !is_stalled).await);
        }
        tokio::select! {
            biased;
            written = self.voter.raft.client_write(proposal) => written.ok().filter(|it| it.data).map(|it| it.log_id.index),
            () = self.ended() => None,
        }
    }

    async fn ended(&self) {
        drop(self.voter.leads.subscribe().wait_for(|term| *term != Some(self.term)).await);
    }
}

/// The committed table with the rows of the next entry on top.
struct Draft<'d> {
    table: &'d Table,
    plan: &'d Plan,
    margin: &'d Mutex<Option<TableMargin>>,
    marks: &'d mut BriefMarks,
    /// The member whose takes are being decided.
    sender: Arc<str>,
    rules: &'d Rules,
    epoch: u64,
    unix_ns: u64,
    rows: SortedMap<u64, TableRow>,
    /// The memory of `rows`.
    bytes: u64,
    bytes_max: u64,
    lacks_room: bool,
    /// A shadow limit has found no room, which is no reason for a warning.
    needs_sweep: bool,
}

impl Draft<'_> {
    /// Whether only a step of the clocks explains the date of `row`. Its age is then unknown, so it
    /// counts as new.
    fn is_from_future(&self, row: &TableRow) -> bool {
        row.unix_ns > self.unix_ns.saturating_add(2 * CLOCK_SPREAD_NS_MAX)
    }

    /// The bytes that are left until `percent` of the bound is in use.
    fn room_below(&self, percent: u64) -> u64 {
        self.bytes_max
            .saturating_mul(percent)
            .div_ceil(100)
            .saturating_sub(self.table.bytes + self.bytes)
    }

    /// Whether less than `percent` of the bound is in use.
    fn is_below(&mut self, percent: u64) -> bool {
        let is_below = self.room_below(percent) > 0;
        self.lacks_room |= !is_below;
        is_below
    }

    /// Whether a row of `limit` that no table lists may take `growth` more bytes.
    fn admits(&mut self, (limit, hash): (u16, u64), growth: u64) -> bool {
        let mut margin = self.margin.lock();
        if self.is_below(KEYS_PERCENT_MAX) {
            *margin = None;
            return true;
        }
        let free = self.room_below(100 - EXACT_LISTED_PERCENT);
        *margin = margin.take().or_else(|| TableMargin::new(self.plan, free));
        let bytes_of = |hash| self.read(hash).map_or(0, |(usage, _)| usage.table_bytes() as u64);
        match &mut *margin {
            Some(margin) => free > 0 && margin.admits((limit, hash), growth, bytes_of),
            None => bytes_of(hash) > 0 && self.is_below(100),
        }
    }
}

impl ExactTable for Draft<'_> {
    fn read(&self, hash: u64) -> Option<(&ExactUsage, i64)> {
        if let Some(row) = self.rows.get(&hash) {
            return (row.life_ns > 0).then_some((&row.usage, 0));
        }
        let stored = self.table.find(hash)?;
        if self.is_from_future(&stored.row) {
            return Some((&stored.row.usage, 0));
        }
        let (usage, age_ns) =
            (&stored.row.usage, self.unix_ns.wrapping_sub(stored.row.unix_ns).cast_signed());
        let has_margin = match usage.is_window() {
            true => !self.rules.has(Rule::FullWindowAge),
            false => self.rules.has(Rule::ClockMargin),
        };
        let margin_ns =
            if has_margin && stored.epoch != self.epoch { CLOCK_SPREAD_NS_MAX } else { 0 };
        Some((usage, age_ns.saturating_sub_unsigned(margin_ns)))
    }

    fn age_ns_max(&self, time: LeaderTime) -> Option<u64> {
        let spread_ns = if time.epoch == self.epoch { 0 } else { CLOCK_SPREAD_NS_MAX };
        self.unix_ns.saturating_add(spread_ns).checked_sub(time.unix_ns)
    }

    fn is_misdated(&self, hash: u64, life_ns: u64) -> bool {
        let row = self.rows.get(&hash).or_else(|| self.table.find(hash).map(|it| &it.row));
        let ends_early = |row| life_ns > 0 && end_ns(row) < self.unix_ns.saturating_add(life_ns);
        row.is_some_and(|row| ends_early(row) || self.is_from_future(row))
    }

    fn has_room(&mut self, hash: u64, owner: BucketOwner) -> bool {
        let growth = self.read(hash).map_or(ExactUsage::NOTHING.table_bytes(), |it| it.0.growth());
        match owner {
            _ if growth == 0 => true,
            BucketOwner::Listed => self.is_below(100),
            BucketOwner::Limit(limit) => self.admits((limit, hash), growth as u64),
            BucketOwner::Shadow => {
                self.needs_sweep |= self.room_below(SHADOW_PERCENT_MAX) == 0;
                !self.needs_sweep
            }
        }
    }

    /// Marks must not crowd out keys.
    fn has_room_for_mark(&mut self, mark: u64, is_brief: bool) -> bool {
        let ended = self.marks.take_ended(&self.sender, self.unix_ns, self.bytes_max);
        let has_room = !ended.is_empty() || self.is_below(MARKS_PERCENT_MAX);
        ended.into_iter().for_each(|mark| self.write(mark, ExactUsage::NOTHING, 0));
        if has_room && is_brief {
            self.marks.add(&self.sender, self.unix_ns, mark);
        }
        has_room
    }

    fn life_ns(&self, hash: u64) -> u64 {
        let row = self.rows.get(&hash).or_else(|| self.table.find(hash).map(|it| &it.row));
        row.map_or(0, |it| it.life_ns.saturating_sub(self.unix_ns.saturating_sub(it.unix_ns)))
    }

    fn write(&mut self, hash: u64, usage: ExactUsage, life_ns: u64) {
        let row = TableRow { hash, unix_ns: self.unix_ns, life_ns, usage };
        self.bytes += bytes_of(&row);
        self.bytes -= self.rows.insert(hash, row).as_ref().map_or(0, bytes_of);
    }
}
