//! Saves the usage of the buckets, and loads it in a later process or on another node.

use compact::SortedSet;

use crate::algorithm::Now;
use crate::bucket::{Parameters, PublishedUsage, Sampler, Spent};
use crate::history::{History, SharedHistory};
use crate::model::{
    BucketId, LoadCounts, LoadMode, PARTS, SaveScope, SavedBucket, SavedHistory, SavedUsage,
    StorePart, TailRow, When,
};
use crate::plan::Rule;
use crate::reactions::{load_limit_record, save_coverage};
use crate::remembered::{REMEMBERED, RememberedUsage};
use crate::repairs::BucketSet;
use crate::replica::{push_row, save_debts};
use crate::state::PinnedPlan;
use crate::store::{Filling, LockedShard, OpenBucket, SavedPart};

/// The buckets that a load visits under one lock at most.
const LOAD_MAX: usize = 256;

/// Saves and loads buckets. See [`crate::Limiter::saver`].
///
/// A reload waits for this handle, so keep it only for one step. The calls that save append to
/// `out` from the part `from` on, until it has at least `max` buckets. They return where to resume,
/// or `None` at the end of the store.
#[derive(Debug)]
pub struct Saver<'l> {
    plan: PinnedPlan<'l>,
    history: &'l SharedHistory,
    /// Only a member has one.
    sampler: Option<&'l Sampler>,
    /// See [`Self::after_reboot`].
    downtime_ns: u64,
}

impl<'l> Saver<'l> {
    pub(crate) fn new(
        plan: PinnedPlan<'l>,
        history: &'l SharedHistory,
        sampler: Option<&'l Sampler>,
    ) -> Self {
        Self { plan, history, sampler, downtime_ns: 0 }
    }

    /// Says that only the wall clock has measured this part of the ages in each [load](Self::load).
    #[must_use]
    pub fn after_reboot(self, downtime_ns: u64) -> Self {
        Self { downtime_ns, ..self }
    }

    /// Starts tracking changes for [`Self::save_changes`]. With `is_new`, every bucket counts as
    /// changed.
    pub fn track(&self, now_ns: u64, scope: SaveScope, is_new: bool) {
        self.plan.lock_each(now_ns).for_each(|mut shard| shard.track(scope, is_new));
        self.plan.rules().iter().for_each(|rule| rule.coverage().mark_unsaved());
    }

    /// Stops tracking the changes of `scope`.
    pub fn untrack(&self, now_ns: u64, scope: SaveScope) {
        self.plan.lock_each(now_ns).for_each(|mut shard| shard.untrack(scope));
    }

    /// Saves the buckets that have changed since their last such save, other than by refilling.
    /// For [`SaveScope::Lasting`], a member leaves out the usage that it has not published.
    pub fn save_changes(
        &self,
        now_ns: u64,
        scope: SaveScope,
        (from, max): (StorePart, usize),
        out: &mut Vec<SavedBucket>,
    ) -> Option<StorePart> {
        if let (SaveScope::All, StorePart::START, Some(sampler)) = (scope, from, self.sampler) {
            save_debts(&self.plan, sampler, out);
        }
        let next = self.plan.scan(now_ns, (from, max), out, |shard, out| {
            let first = out.len();
            shard.save_changes(scope, out);
            if scope == SaveScope::Lasting {
                self.drop_slots_per_node(shard, out, first);
            }
        });
        if next.is_none() {
            let is_due = |rule: &Rule| scope == SaveScope::All || rule.coverage().take_unsaved();
            save_coverage(&self.plan, is_due, out);
        }
        next
    }

    /// Saves every lasting bucket that is not full.
    pub fn save_lasting(
        &self,
        now_ns: u64,
        (from, max): (StorePart, usize),
        out: &mut Vec<SavedBucket>,
    ) -> Option<StorePart> {
        let next = self.plan.scan(now_ns, (from, max), out, |shard, out| {
            let first = out.len();
            shard.save_all(SaveScope::Lasting, SavedPart::Published, out);
            self.drop_slots_per_node(shard, out, first);
        });
        if next.is_none() {
            save_coverage(&self.plan, |_| true, out);
        }
        next
    }

    /// Removes a member's slots of limits per node from `out`, from the index `first` on. While the member
    /// is down, its peers take over its reservations, and nothing would then free those slots.
    fn drop_slots_per_node(
        &self,
        shard: &LockedShard<'_>,
        out: &mut Vec<SavedBucket>,
        first: usize,
    ) {
        let has_own_slots = |rule: &Rule| rule.is_per_node() && rule.has_slots();
        if shard.replicates() && self.plan.rules().iter().any(has_own_slots) {
            let is_own =
                |it: &mut SavedBucket| self.plan.rule_by_id(it.rule).is_some_and(has_own_slots);
            out.extract_if(first.., is_own).for_each(drop);
        }
    }

    /// Loads buckets that were saved `age_ns` ago. A member does not replicate them. Those of a rule
    /// that the plan lacks are retired.
    ///
    /// A window or log keeps its times only if `now_ns` is larger than their age.
    pub fn load(
        &self,
        now_ns: u64,
        age_ns: u64,
        buckets: &[SavedBucket],
        mode: LoadMode,
    ) -> LoadCounts {
        let plan = &self.plan;
        let mut load = BucketLoad { downtime_ns: self.downtime_ns, ..BucketLoad::new(mode) };
        let is_same_shard = |a: &SavedBucket, b: &SavedBucket| {
            plan.store.shard_of(a.hash) == plan.store.shard_of(b.hash)
        };
        for run in buckets.chunks(LOAD_MAX).flat_map(|chunk| chunk.chunk_by(is_same_shard)) {
            let mut shard = plan.lock(now_ns, run[0].hash);
            shard.filling = if mode == LoadMode::Replace { Filling::Load } else { Filling::Whole };
            // The shard may have seen a later time than the caller.
            let age_ns = age_ns.saturating_add(shard.now.ns - now_ns);
            for saved in run {
                if !load_limit_record(plan, self.sampler, saved, Some(mode)) {
                    load.add(&mut shard, saved, age_ns);
                }
            }
            load.counts.dropped += shard.shed;
        }
        load.counts
    }

    /// Notes that a load may have missed buckets, so that reports vouch for no earlier usage.
    pub fn note_incomplete(&self) {
        self.plan.rules().iter().for_each(|rule| rule.coverage().end());
    }

    /// Notes that checks may have passed uncounted since the Unix time `stored_ns`, when the loaded usage was last
    /// stored. Reports still vouch for the periods that had ended by then.
    pub fn note_interruption(&self, stored_ns: u64) {
        self.plan.rules().iter().for_each(|rule| rule.interrupt_coverage(stored_ns));
    }

    /// Gives the rules that a reload has brought back their retired buckets. Returns the replicated
    /// rules that have got any.
    pub(crate) fn restore(&self, now_ns: u64) -> BucketSet {
        let mut load = BucketLoad::new(LoadMode::Larger);
        let mut rules = SortedSet::new();
        for mut shard in self.plan.lock_each(now_ns) {
            for saved in shard.take_retired(|rule| self.plan.counting_rule(rule).is_some()) {
                let rule = self.plan.rule_of_saved(saved.rule, saved.hash);
                rules.extend(rule.filter(|it| it.is_replicated()).map(|it| it.rule_number));
                load.add(&mut shard, &saved, 0);
            }
        }
        let mut restored = BucketSet::default();
        rules.into_iter().for_each(|rule_number| restored.add_rule(rule_number));
        restored
    }
}

/// # A member's history
///
/// Saved buckets and saved history belong together only if the last changes of both were saved
/// under one [`crate::Limiter::lock_history`].
impl Saver<'_> {
    /// Saves the rows of the tail from the part `from` on, until `out` has at least `max` pieces.
    /// For [`SaveScope::Lasting`], it saves only what has changed since the last such call.
    pub fn save_tail(
        &self,
        scope: SaveScope,
        (from, max): (u16, usize),
        out: &mut Vec<SavedHistory>,
    ) -> Option<u16> {
        let is_incremental = scope == SaveScope::Lasting;
        self.history.with_rows(|history| {
            for part in from..PARTS {
                if out.len() >= max {
                    return Some(part);
                } else if is_incremental && !history.has_unsaved(part) {
                    continue;
                }
                let has_own = self.plan.has_own_quotas(part);
                let rule_of = |row: &TailRow| {
                    let id = row.bucket;
                    let is_in = |it: Option<&Parameters>| it.is_none_or(|it| it.is_in(scope));
                    let is_saved = match has_own {
                        true => {
                            let shard = self.plan.lock(0, id.hash);
                            shard.remembers(id) || is_in(shard.parameters_of(id))
                        }
                        false => is_in(self.plan.parameters_of(id)),
                    };
                    self.plan
                        .rule(id.rule_number)
                        .filter(|_| is_saved || row.is_reset())
                        .map(Rule::id)
                };
                history.save_part((part, is_incremental), rule_of, out);
            }
            None
        })
    }

    /// Saves the versions of the origins, like [`Self::save_tail`].
    pub fn save_origins(&self, scope: SaveScope, out: &mut Vec<SavedHistory>) {
        self.history.with(|history| history.origins.save(scope == SaveScope::Lasting, out));
    }

    /// Makes the whole history count as changed.
    pub fn resave_history(&self) {
        self.history.with(History::mark_unsaved);
    }

    /// Gives a member a gap, because its loaded history may claim usage that its buckets lack.
    pub fn note_loss(&self, now_ns: u64, unix_ns: u64) {
        if self.plan.lock_at(now_ns, 0).group().is_some() {
            let end_ns = unix_ns.saturating_add(self.plan.lifetime_ns);
            self.history.with(|history| history.extend_gap(now_ns, end_ns));
        }
    }

    /// Loads `pieces`. The buckets must be loaded first. Loading all origins before any row saves
    /// the memory of the rows that were dropped since.
    pub fn load_history(&self, now_ns: u64, pieces: &[SavedHistory]) {
        self.history.with_rows(|history| {
            for piece in pieces {
                match piece {
                    SavedHistory::Origin(origin, runs) => history.origins.load(*origin, runs),
                    SavedHistory::Clear(part) => history.clear_part(*part),
                    SavedHistory::Row(rule, row) => {
                        let (id, hash) = (row.saved_rule(*rule), row.bucket.hash);
                        let Some(rule) = self.plan.rule_of_saved(id, hash) else { continue };
                        let Some(index) = history.origins.index(row.origin) else { continue };
                        let bucket = BucketId { rule_number: rule.rule_number, ..row.bucket };
                        push_row(&self.plan, history, now_ns, (index, &TailRow { bucket, ..*row }));
                    }
                }
            }
        });
    }
}

/// Loads saved buckets one after the other.
struct BucketLoad {
    mode: LoadMode,
    counts: LoadCounts,
    /// Whether the last bucket had another quota. Its remembered usage directly follows it.
    is_converted: bool,
    /// See [`Saver::after_reboot`].
    downtime_ns: u64,
}

impl BucketLoad {
    fn new(mode: LoadMode) -> Self {
        Self { mode, counts: LoadCounts::default(), is_converted: false, downtime_ns: 0 }
    }

    fn add(&mut self, shard: &mut LockedShard<'_>, saved: &SavedBucket, age_ns: u64) {
        let plan = shard.plan;
        let mode = self.mode;
        let Some(rule) = plan.rule_of_saved(saved.rule, saved.hash) else {
            if let Some(rule) = plan.rule_of_saved(saved.rule ^ REMEMBERED, saved.hash) {
                let id = BucketId { rule_number: rule.rule_number, hash: saved.hash };
                shard.load_remembered(id, (&saved.usage, age_ns), self.is_converted);
            } else {
                shard.load_retired(saved, age_ns);
                self.counts.unknown += u64::from(saved.usage != SavedUsage::Nothing);
            }
            return;
        };
        let id = BucketId { rule_number: rule.rule_number, hash: saved.hash };
        let id = if mode == LoadMode::Larger {
            shard.raise_plan(id)
        } else {
            shard.set_plan(id);
            id
        };
        let window = shard.parameters_of(id).and_then(Parameters::window);
        let usage = window.and_then(|it| it.with_own_length(&saved.usage));
        let corrected = usage.map(|usage| SavedBucket { usage, ..*saved });
        let saved = corrected.as_ref().unwrap_or(saved);
        let known_age_ns = age_ns.saturating_sub(self.downtime_ns);
        // The downtime is too long if the clock was behind before it. A period still ends when its name says.
        let by_name_ns = window.and_then(|it| it.age_by_name(&saved.usage, shard.now));
        let age_ns = by_name_ns.unwrap_or(age_ns).clamp(known_age_ns, age_ns);
        self.note_conversion(shard, rule, id, &saved.usage, age_ns);
        let terms = saved.terms.filter(|terms| rule.is_carried() && terms.make_a_bucket());
        let is_loaded = shard.with(id, |shard, bucket| {
            let own = bucket.terms();
            let is_newer = own.is_none() || mode == LoadMode::Replace;
            if let Some(terms) = terms.filter(|terms| is_newer && own != Some(*terms)) {
                shard.set_terms(bucket, terms);
            }
            let has_no_room = terms.is_some() && bucket.terms().is_none();
            !has_no_room && load(shard, bucket, (&saved.usage, age_ns), mode)
        });
        self.counts.dropped += u64::from(!is_loaded);
        if self.downtime_ns > 0 {
            self.keep_outlived(shard, id, &saved.usage, known_age_ns);
        }
    }

    /// Notes whether the bucket `id` was `saved` under another quota, and so lacks the usage of other periods.
    fn note_conversion(
        &mut self,
        shard: &LockedShard<'_>,
        rule: &Rule,
        id: BucketId,
        saved: &SavedUsage,
        age_ns: u64,
    ) {
        self.is_converted = has_other_quota(shard.parameters_of(id), saved, shard.now);
        self.counts.converted += u64::from(self.is_converted);
        if self.is_converted
            && let SavedUsage::Window { units, .. } = *saved
            && units != [0; 3]
            && rule.has_calendar()
        {
            rule.coverage().note_moved(id.hash, shard.now.unix_ns.saturating_sub(age_ns));
        }
    }

    /// Keeps a period that only the downtime has ended, in case the wall clock is wrong.
    fn keep_outlived(
        &mut self,
        shard: &mut LockedShard<'_>,
        id: BucketId,
        saved: &SavedUsage,
        known_age_ns: u64,
    ) {
        let Some(parameters) = shard.parameters_of(id) else { return };
        if let Some(usage) = RememberedUsage::outlived(saved, known_age_ns, parameters, shard.now) {
            shard.remember_outlived(id, usage);
            // The journal must get it, because the next start takes the whole age for known.
            self.counts.converted += 1;
        }
    }
}

/// Returns `false` if the shard has no room for the usage.
fn load(
    shard: &mut LockedShard<'_>,
    bucket: &mut OpenBucket<'_>,
    saved: (&SavedUsage, u64),
    mode: LoadMode,
) -> bool {
    // Unreplicated usage drains by the level that the bucket had until now.
    shard.advance(bucket);
    let is_published = mode == LoadMode::Published && shard.replicates_bucket(bucket.id);
    let Some((parameters, usage)) = bucket.split() else { return true };
    let mut spent = Spent::load(saved, parameters, shard.group().map(|it| it.size), shard.now);
    if mode != LoadMode::Replace && !is_published {
        spent = usage.spent.larger(spent, parameters, shard.now);
    }
    let growth = spent.footprint().beyond(usage.spent.footprint() + usage.kept_entry());
    let has_room = shard.book(bucket, growth);
    if has_room && is_published {
        let usage = PublishedUsage { total: spent, apart: Vec::new() };
        let is_written = shard.replicated(bucket).write_published(usage);
        let (id, (parameters, usage)) = (bucket.id, bucket.split().expect("it has parameters"));
        shard.remember_rest((id, parameters, usage), saved, true);
        return is_written;
    }
    if has_room {
        let (id, (parameters, usage)) = (bucket.id, bucket.split().expect("it has parameters"));
        usage.spent = spent;
        shard.remember_rest((id, parameters, usage), saved, mode == LoadMode::Replace);
    } else {
        shard.report_dropped(bucket);
    }
    has_room
}

/// Whether the `saved` usage ages otherwise than it does under the `parameters` of its bucket.
fn has_other_quota(parameters: Option<&Parameters>, saved: &SavedUsage, now: Now) -> bool {
    let Some(parameters) = parameters else { return false };
    match *saved {
        SavedUsage::Level { per_ns, per_unit, .. } => parameters
            .level()
            .is_none_or(|level| level.per_ns() != per_ns || level.per_unit() != per_unit),
        SavedUsage::Window { start_ms, length_ms, .. } => {
            parameters.is_other_counter(When::Window { start_ms, length_ms }, now)
                || parameters
                    .window()
                    .is_none_or(|it| it.is_sliding() && it.length_ms() > length_ms)
        }
        SavedUsage::Log(_) => {
            let periods = saved.log_period_ms().zip(parameters.counter());
            periods.is_some_and(|(saved_ms, log)| log.period().to_ns() / 1_000_000 > saved_ms)
        }
        SavedUsage::Nothing => false,
    }
}
