//! Keeps the billing period of a customer the same on members whose tables differ.
//!
//! `algorithm/window/billing.rs` says which of two periods prevails. This module lets them meet: a
//! member that loads a new billing day tells its peers, or the leader of the exact limits.

use crate::algorithm::{Count, WindowCount};
use crate::bucket::{Parameters, ReplicatedBucket, Spent};
use crate::model::{
    Calendar, ExactUsage, Quota, RuleNumber, SavedUsage, SnapshotEntry, TAKE_BUCKETS_MAX, Take,
    TakeBucket, TakeNote, TakeOp, When,
};
use crate::reactions::Reactions;
use crate::state::{LimiterState, PinnedPlan};

/// A reload tells the leader at most this many days, because checks wait behind them. The leader's sweep
/// applies the others once all members have the table.
const ANNOUNCED_DAYS_MAX: usize = 4_096;
/// Marks an added row in [`TakeBucket::least`], for which a peek has no other use.
const ADDED_ROW: u64 = 1;

/// Announces the billing days that the last reload of a member has added or changed.
pub(crate) fn handle_reload(state: &LimiterState) {
    let plan = state.plan();
    let mut exact = Vec::new();
    for (id, from) in plan.moves.in_shard(0, |_| 0) {
        let rule = plan.rule(id.rule_number).expect("a rule with moves still exists");
        let to = rule.parameters_of(id.hash).expect("a rule with moves still counts");
        if !has_new_day(from, to) || rule.is_per_node {
            continue;
        }
        if !rule.is_remote {
            state.reactions.repairs.add_period(id);
        } else if exact.len() < ANNOUNCED_DAYS_MAX {
            let least = if from.is_unlisted() { ADDED_ROW } else { 0 };
            let bucket =
                TakeBucket { rule: rule.id, hash: id.hash, cost: 0, least, is_shadow: false };
            exact.push((bucket, (to.algorithm.to_quota(false), rule.unit_id)));
        }
    }
    let calls = exact.chunks(TAKE_BUCKETS_MAX).map(|chunk| {
        let (buckets, quotas) = chunk.iter().cloned().unzip();
        let mut take = Take::new(TakeOp::Peek, buckets);
        take.notes.push(TakeNote::Quotas(quotas));
        state.uplink.send(take, false)
    });
    if !exact.is_empty() {
        *state.announced_days.lock() = calls.collect();
    }
}

fn has_new_day(from: &Parameters, to: &Parameters) -> bool {
    from.window().zip(to.window()).is_some_and(|(from, to)| {
        from.billing_day().is_some() && to.row_day().is_some() && from.row_day() != to.row_day()
    })
}

/// Follows a peer's delta from the time `when`. A peer that counts in a rival period gets this node's.
#[inline]
pub(crate) fn handle_delta(reactions: &Reactions, bucket: &ReplicatedBucket<'_>, when: When) {
    if is_rival(bucket, when) {
        reactions.repairs.add_period(bucket.id);
    }
}

#[inline]
fn is_rival(bucket: &ReplicatedBucket<'_>, when: When) -> bool {
    let When::Window { start_ms, .. } = when else { return false };
    let Some(Count::Window(count)) = bucket.usage.spent.count() else { return false };
    bucket.parameters.window().is_some_and(|it| it.is_unknown_to(count, start_ms))
}

/// Follows a comparison with a peer's `states`. Once all members have one table, its days apply, even
/// if no member has seen them change because all have started empty, one by one. A peer with a rival
/// period then gets this node's. While the tables differ, neither might ever accept the other's.
pub(crate) fn handle_comparison(
    reactions: &Reactions,
    plan: &PinnedPlan<'_>,
    now_ns: u64,
    states: &[SnapshotEntry],
) {
    let row_day = |id| plan.parameters_of(id)?.window()?.row_day();
    for entry in states.iter().filter(|it| row_day(it.bucket).is_some()) {
        let id = entry.bucket;
        let mut shard = plan.lock(now_ns, id.hash);
        let read = shard.read_replicated(id, |it| (with_row_day(it), is_rival(it, entry.when)));
        let Some((revised, has_rival)) = read else { continue };
        if (revised.is_none() && !has_rival) || tables_differ(reactions, id.rule_number) {
            continue;
        }
        if let Some(count) = revised {
            shard.with_replicated(id, |it| it.usage.spent = Spent::Count(Count::Window(count)));
        }
        reactions.repairs.add_period(id);
    }
}

/// The count of `bucket` with the day of its row, if it has another and no member is missing.
fn with_row_day(bucket: &ReplicatedBucket<'_>) -> Option<WindowCount> {
    let window = bucket.parameters.window().filter(|_| bucket.peers.group.is_whole())?;
    let Count::Window(count) = bucket.usage.spent.count()? else { return None };
    let count =
        Some(window.count_at(Some(*count), bucket.now)).filter(|it| window.has_other_day(it))?;
    let revised = window.resume(count, window.window(&count, bucket.now).1, bucket.now)?;
    // The only member with a newer table may just be restarting. If the row's day has passed, it would end
    // the period, and that usage could not return with the member.
    (revised.current >= count.current).then_some(revised)
}

/// A row that a member has told the leader in [`handle_reload`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct AnnouncedRow<'t> {
    calendar: &'t Calendar,
    /// The member's former table lacked it. It may return with an outdated day, so it is no change.
    is_added: bool,
}

impl<'t> AnnouncedRow<'t> {
    /// Returns the row of the bucket `asked` with the `sent` quota, if `take` is an announcement.
    pub(crate) fn from_take(take: &Take, asked: TakeBucket, sent: &'t Quota) -> Option<Self> {
        let calendar = sent.calendar()?;
        (take.op == TakeOp::Peek && take.buckets.iter().all(|it| it.cost == 0))
            .then_some(Self { calendar, is_added: asked.least == ADDED_ROW })
    }
}

/// Gives the leader's `parameters` for an exact bucket the latest billing day. That is the one which a
/// member has `announced`, or else the `stored` one, while the leader's table may be older.
/// Returns whether the day thus comes from a member's row.
pub(crate) fn follow_latest_day(
    reactions: &Reactions,
    rule_number: RuleNumber,
    parameters: &mut Parameters,
    announced: Option<AnnouncedRow<'_>>,
    stored: Option<&ExactUsage>,
) -> bool {
    let Some(window) = parameters.window_mut() else { return false };
    let Some(own) = window.calendar().filter(|it| it.billing_day().is_some()) else { return false };
    let stored = match stored {
        Some(&ExactUsage(SavedUsage::Window { start_ms, length_ms, .. })) => {
            window.prevailing_day(start_ms, length_ms)
        }
        _ => None,
    };
    let has_day = stored.or(window.row_day()).is_some();
    let day = match announced.filter(|it| it.calendar.span() == own.span()) {
        Some(row) if !(row.is_added && has_day) => row.calendar.billing_day(),
        _ => stored.filter(|_| stored != window.row_day() && tables_differ(reactions, rule_number)),
    };
    if day.is_some() {
        window.set_row_day(day);
    }
    day.is_some()
}

pub(crate) fn tables_differ(reactions: &Reactions, rule_number: RuleNumber) -> bool {
    reactions.lockouts.differing_rules.lock().contains(&rule_number)
}
