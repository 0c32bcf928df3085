//! Drops the state of idle buckets, a few table positions at a time.

use super::pools::RecordPeek;
use super::shard::Shard;
use crate::algorithm::{Algorithm, Count, Counter, Now, TokenBucket};
use crate::bucket::{Allowance, BucketRecord, Parameters, Spent};
use crate::model::{BucketId, BucketOwner};
use crate::plan::Plan;

const MS_NS: u64 = 1_000_000;
/// The positions that a new key may search for an idle bucket when the shard is full.
pub(super) const EVICTION_POSITIONS: usize = 64;
/// The least time between two coolings. Cooling forgets a small rest of demand, and the ceiling
/// assumes that this happens at most once a second.
const COOL_EVERY_NS: u64 = 1_000_000_000;
/// A member keeps the per-request parameters of a full bucket this long. A peer sends them one
/// frame ahead of its usage, and is lost within three seconds if that frame does not come.
const TERMS_GRACE_NS: u64 = 3_000_000_000;

/// What one step of the sweep did.
pub(super) struct SweepStep {
    pub(super) dropped: u64,
    /// The size of the table, if the step reached its end.
    pub(super) finished: Option<usize>,
}

/// What the sweep must do with a bucket.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Chore {
    /// It stores usage or per-request parameters that it no longer needs.
    Drop,
    /// Its calendar period has ended. It must take the next one, or it would occupy the
    /// [shared bounds](super::windows) of the old one too.
    Advance,
    /// It has only a finished period, and must leave its room to a new key.
    GiveWay,
}

/// Visits the next `positions`, but stops at the end of the table and releases memory there. `crowded` is
/// the owner that lacks room, if any.
pub(super) fn sweep(
    shard: &mut Shard,
    positions: usize,
    now: Now,
    plan: &Plan,
    crowded: Option<BucketOwner>,
) -> SweepStep {
    if shard.sweep_at == 0 {
        shard.pass_started_ms =
            u32::try_from((now.ns - shard.swept_ns) / MS_NS).unwrap_or(u32::MAX);
        drain(shard, now, plan);
        cool(shard, now.ns);
    }
    let (entries, start) = (shard.used.entries, shard.sweep_at as usize);
    let end = shard.table.positions().min(start + positions);
    for position in start..end {
        if let Some((id, chore)) = chore_at(shard, position, now, plan, crowded)
            && !shard.remove_bare_level(id, position)
            // To open the bucket would end a held tally before it can expire.
            && !(shard.has_tally(id) && shard.group().is_some_and(|group| !group.is_whole()))
        {
            perform(shard, id, chore, now, plan);
        }
    }
    shard.sweep_at = u16::try_from(end).expect("a table is small");
    let finished = (end == shard.table.positions()).then_some(end);
    if finished.is_some() {
        shard.sweep_at = 0;
        shard.swept_ns += u64::from(shard.pass_started_ms) * MS_NS;
        shard.shrink(false);
        // Not every allocation announces itself.
        shard.has_moved = true;
    }
    SweepStep { dropped: (entries - shard.used.entries).into(), finished }
}

fn perform(shard: &mut Shard, id: BucketId, chore: Chore, now: Now, plan: &Plan) {
    if chore == Chore::GiveWay
        && let Some(rule) = plan.rule(id.rule_number)
    {
        rule.note_no_room(id.hash, now);
    }
    shard.update(id, |shard, record| {
        if chore == Chore::Advance {
            return advance(record, plan.parameters_of(id), now);
        }
        record.usage.spent = Spent::Nothing;
        if record.usage.hot.is_none() && record.own.as_deref().and_then(Allowance::terms).is_some()
        {
            shard.replace_own(id, record, None);
        }
    });
}

#[cold]
fn advance(record: &mut BucketRecord, of_rule: Option<&Parameters>, now: Now) {
    if let Some((parameters, usage)) = record.split(of_rule)
        && let (Some(window), Spent::Count(Count::Window(count))) =
            (parameters.window(), &mut usage.spent)
    {
        *count = window.count_at(Some(*count), now);
    }
}

/// Whether the next eviction would find an idle bucket, or one that gives way to `owner`.
pub(super) fn could_evict(shard: &Shard, now: Now, plan: &Plan, owner: BucketOwner) -> bool {
    (shard.sweep_at as usize..)
        .take(EVICTION_POSITIONS)
        .filter_map(|at| chore_at(shard, at, now, plan, Some(owner)))
        .any(|(_, chore)| chore != Chore::Advance)
}

/// Whether the finished period of the bucket `id` must go if `owner` lacks room. A limit that does not evict
/// would otherwise deny new keys for a whole further period. The keys of a table keep theirs.
fn gives_way(id: BucketId, plan: &Plan, owner: BucketOwner) -> bool {
    owner != BucketOwner::Listed
        && plan.rule(id.rule_number).is_some_and(|it| !it.evicts && it.owner_of(id.hash) == owner)
}

/// The bucket at `position`, if the sweep must do something with it.
#[inline]
fn chore_at(
    shard: &Shard,
    position: usize,
    now: Now,
    plan: &Plan,
    crowded: Option<BucketOwner>,
) -> Option<(BucketId, Chore)> {
    let (id, RecordPeek { own, full_at, count, hot, unreplicated }) = shard.table.peek(position)?;
    // Draining unreplicated usage needs the time at which the level became full.
    if unreplicated.is_some() {
        return None;
    }
    let parameters = own.and_then(Allowance::parameters).or_else(|| plan.parameters_of(id));
    let algorithm = parameters.map(|parameters| (parameters, &parameters.algorithm));
    let has_terms = own.and_then(Allowance::terms).is_some();
    let is_idle = match (full_at, count.as_deref(), algorithm) {
        // Without usage, only per-request parameters are left to drop. A hot state still needs them.
        (None, None, _) => has_terms && hot.is_none(),
        (Some(full_at), _, Some((parameters, Algorithm::Level(level)))) => {
            let grace_ns = || grace_ns(shard, parameters, has_terms, crowded.is_some());
            let is_full = |at_ns| TokenBucket::missing(full_at, level.tick(at_ns)) == 0;
            is_full(now.ns) && is_full(now.ns.wrapping_sub(grace_ns()))
        }
        (_, Some(count), Some((_, Algorithm::Count(counter)))) => {
            let gives_way = || crowded.is_some_and(|owner| gives_way(id, plan, owner));
            return Some((id, chore_of_count(counter, count, now, gives_way)?));
        }
        // No parameters can read this usage any more, so it decides nothing.
        _ => true,
    };
    is_idle.then_some((id, Chore::Drop))
}

/// What the sweep must do with the `count` of a window or log, if anything.
#[inline]
fn chore_of_count(
    counter: &Counter,
    count: &Count,
    now: Now,
    gives_way: impl FnOnce() -> bool,
) -> Option<Chore> {
    let is_only_finished =
        || counter.finished(Some(count), now) > 0 && counter.missing(Some(count), now) == 0;
    if gives_way() && is_only_finished() {
        return Some(Chore::GiveWay);
    }
    if let (Counter::Window(window), Count::Window(count)) = (counter, count)
        && now.ns >= count.ends_ns
        && window.kept_ns(count, now.ns).is_some_and(|ns| ns > 0)
    {
        return Some(Chore::Advance);
    }
    counter.is_idle(count, now.ns).then_some(Chore::Drop)
}

/// How long a level with `parameters` keeps its record after it has become full.
#[inline]
fn grace_ns(shard: &Shard, parameters: &Parameters, has_terms: bool, is_crowded: bool) -> u64 {
    match &shard.peers {
        Some(_) if has_terms => TERMS_GRACE_NS,
        Some(peers) if !is_crowded => peers.sync.sampler.holding_ns(parameters),
        _ => 0,
    }
}

/// Ages all unreplicated usage up to `now`.
pub(super) fn drain(shard: &mut Shard, now: Now, plan: &Plan) {
    shard.update_unreplicated(|id, record, group| {
        if let Some((parameters, usage)) = record.split(plan.parameters_of(id)) {
            usage.drain(parameters, group, now);
        }
    });
}

/// Drops the hot state of idle buckets, unless that happened less than [`COOL_EVERY_NS`] ago.
pub(super) fn cool(shard: &mut Shard, now_ns: u64) {
    let Some(peers) = shard.peers.as_mut().filter(|it| now_ns - it.cooled_ns >= COOL_EVERY_NS)
    else {
        return;
    };
    peers.cooled_ns = now_ns;
    let idle = shard.table.hot(|hot| {
        hot.fade(now_ns);
        hot.is_idle()
    });
    peers.shrink_to(usize::from(shard.used.hot) - idle.len());
    for id in idle {
        shard.update(id, |_, record| record.usage.hot = None);
    }
}
