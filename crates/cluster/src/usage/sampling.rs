//! Decides when the members count a flood by [sampling](limiter::internals::Sampler), and with
//! which weight.
//!
//! 1. A member is *overloaded* if it is saturated or its checks are late, while replication takes more
//!    than a part of its time. It then measures its *capacity*: the deltas of a second of that work.
//! 2. While any member has one, all sample, and report their *load*: their samples a second, times
//!    the weight.
//! 3. The weight brings the sum of the loads down to a smaller part of the median capacity. If only one member has
//!    a capacity, only its own load counts. All compute the weight from the same reports, so they agree.
//! 4. A member gives up its capacity once the load has been small for a while.
//! 5. Keys on the plans that checks name stay exact, until some member finds that their deltas alone take half of the
//!    capacity. It reports that, and all then sample them too, with the same weight.
//!
//! The load is counted at the checks. Deltas would show it too late, because they wait in an overload.

use compact::{CompactSort, SortedMap};
use limiter::internals::{SampledGroup, SampledLimits, WEIGHT_MAX, WEIGHT_MIN};
use wire::peer::{LoadReport, write_load};

use crate::config::{MS, SECOND};
use crate::context::NodeContext;
use crate::link::membership::Membership;
use crate::output::encode;

/// Replication causes no overload with less than this fraction of a member's time.
const ONSET_PART: u64 = 4;
/// The samples may take this fraction of a member's capacity. That leaves room for the repair after a fault.
const CAPACITY_PART: u64 = 7;
/// With no more weight, the whole load is less than half of the capacity.
const NEEDLESS_WEIGHT_MAX: u64 = 3;
/// Sampling outlasts the flood by this time. A flood of denied checks adds nothing to the load, so it
/// shows only in a new overload, and that should be rare.
const LINGER_NS: u64 = 70 * SECOND;
/// A load falls to a third within this time, so that the weight outlasts the pause between two pulses.
const FALL_NS: u64 = 8 * SECOND;
/// A peer's report counts for this long.
const REPORT_NS: u64 = 10 * SECOND;

/// The thread's work is measured in periods of this length.
const PERIOD_NS: u64 = 250 * MS;
/// A period that takes this long was a stall.
const STALL_NS: u64 = SECOND;
/// A period may have had other work, so it changes the capacity by at most this fraction. Only an overloaded
/// one raises it by more.
const CAPACITY_STEP_PART: u64 = 64;

#[derive(Debug)]
pub(crate) struct Sampling {
    /// The start of the current period.
    period: Option<WorkReading>,
    /// Whether checks were late in it.
    has_late_checks: bool,
    /// The load of the last second or so.
    recent_load: u64,
    /// This node's report.
    own: LoadReport,
    /// When this node gives up its capacity.
    needed_until_ns: u64,
    /// The last report of each peer, and when it came. A peer that is cut off still has its load.
    reports: SortedMap<u8, (LoadReport, u64)>,
    /// The last round, and the load of all samples until then.
    round_ns: u64,
    sampled: u64,
    /// The same two for the keys on named plans, and until when this node wants them sampled.
    plans_sampled: u64,
    recent_plans_load: u64,
    plans_needed_until_ns: u64,
    limits: SampledLimits,
}

/// What the replication thread has done since its start.
#[derive(Clone, Copy, Debug)]
struct WorkReading {
    at_ns: u64,
    busy_ns: u64,
    deltas: u64,
}

impl Sampling {
    pub(crate) fn new(now_ns: u64) -> Self {
        Self {
            period: None,
            has_late_checks: false,
            recent_load: 0,
            own: LoadReport::default(),
            needed_until_ns: 0,
            reports: SortedMap::new(),
            round_ns: now_ns,
            sampled: 0,
            plans_sampled: 0,
            recent_plans_load: 0,
            plans_needed_until_ns: 0,
            limits: SampledLimits::NONE,
        }
    }

    pub(crate) fn limits(&self) -> SampledLimits {
        self.limits
    }

    /// Takes the time for which the replication thread has had work since its start.
    pub(crate) fn handle_work(
        &mut self,
        cx: &NodeContext,
        members: &Membership,
        busy_ns: u64,
        has_late_checks: bool,
    ) {
        self.has_late_checks |= has_late_checks;
        let deltas = cx.counts.deltas_sent + cx.counts.deltas_received;
        let end = WorkReading { at_ns: cx.now_ns, busy_ns, deltas };
        let start = *self.period.get_or_insert(end);
        let length_ns = cx.elapsed_ns(start.at_ns);
        if length_ns < PERIOD_NS.max(cx.config.sync_interval_ns) {
            return;
        }
        self.period = Some(end);
        let is_behind = std::mem::take(&mut self.has_late_checks) || cx.conditions.is_saturated;
        // Stalls and merges take time without any deltas.
        let has_stalled = cx.is_listening || length_ns > STALL_NS + cx.config.sync_interval_ns;
        if has_stalled || !members.is_whole() {
            return;
        }
        let worked_ns = end.busy_ns.saturating_sub(start.busy_ns);
        // In the large batches of an overload, a delta costs about half as much as afterwards.
        let measured = per_second(end.deltas - start.deltas, 2 * worked_ns);
        let capacity = self.own.capacity;
        let step = capacity.div_ceil(CAPACITY_STEP_PART);
        let is_overloaded = is_behind && worked_ns * ONSET_PART > length_ns;
        if !is_overloaded || !cx.limiter.replica().can_sample() {
            // A host that was slow only for a while must not sample for good.
            self.own.capacity = measured.clamp(capacity, capacity + step);
            return;
        }
        // Other work only lowers a figure, so the best one is the steadiest. Fixed costs can take a third
        // of the time, and a lower capacity would then raise the weight without end.
        let is_slower = 2 * worked_ns > length_ns;
        self.own.capacity = measured.max(if is_slower { capacity - step } else { capacity });
        self.needed_until_ns = cx.now_ns + LINGER_NS;
    }

    pub(crate) fn handle_report(&mut self, now_ns: u64, peer: u8, report: LoadReport) {
        self.reports.insert(peer, (report, now_ns));
    }

    /// Sets the weight for the sync round that begins, and reports to the peers.
    pub(crate) fn begin_round(&mut self, cx: &mut NodeContext, members: &Membership) {
        let elapsed_ns = cx.elapsed_ns(self.round_ns);
        self.round_ns = cx.now_ns;
        self.measure_load(cx, elapsed_ns);
        let age_ns_max = REPORT_NS + cx.config.sync_interval_ns;
        self.reports.retain(|_, (_, at_ns)| cx.elapsed_ns(*at_ns) <= age_ns_max);
        if cx.now_ns >= self.needed_until_ns {
            self.own.capacity = 0;
        }
        let weight = self.weight();
        if weight > NEEDLESS_WEIGHT_MAX {
            self.needed_until_ns = cx.now_ns + LINGER_NS;
        }
        self.judge_plans(cx, elapsed_ns);
        self.own.samples_plans = cx.now_ns < self.plans_needed_until_ns;
        if weight > 1 {
            members.broadcast(cx, &encode(|out| write_load(out, self.own)));
        }
        if weight > 1 || cx.limiter.sync_state().sampler.is_active() {
            let group = SampledGroup {
                members: members.size(),
                reached: members.reached(),
                is_whole: members.is_whole(),
                samples_plans: self.all_reports().any(|it| it.samples_plans),
            };
            self.limits = cx.limiter.replica().follow_weight(weight, group, elapsed_ns);
        }
    }

    fn measure_load(&mut self, cx: &NodeContext, elapsed_ns: u64) {
        let sampled = cx.limiter.sync_state().sampler.load();
        let new = sampled - std::mem::replace(&mut self.sampled, sampled);
        // The average so far counts as the checks of the second before this round. The first round counts
        // half: it also answers a backlog, and the tolerated debt would keep that peak for minutes.
        let earlier_ns = if self.recent_load > 0 { SECOND } else { elapsed_ns };
        self.recent_load = per_second(self.recent_load + new, earlier_ns + elapsed_ns);
        let fallen = per_second(self.own.load * (FALL_NS / SECOND), FALL_NS + elapsed_ns);
        self.own.load = self.recent_load.max(fallen);
    }

    /// Finds whether the keys on named plans alone would overload the members.
    fn judge_plans(&mut self, cx: &NodeContext, elapsed_ns: u64) {
        let sampled = cx.limiter.sync_state().sampler.plans_load();
        let new = sampled - std::mem::replace(&mut self.plans_sampled, sampled);
        self.recent_plans_load = per_second(self.recent_plans_load + new, SECOND + elapsed_ns);
        let load = self.recent_plans_load.saturating_mul(CAPACITY_PART);
        if self
            .median_report()
            .is_some_and(|(it, _)| load.div_ceil(it.capacity) > NEEDLESS_WEIGHT_MAX)
        {
            self.plans_needed_until_ns = cx.now_ns + LINGER_NS;
        }
    }

    fn all_reports(&self) -> impl Iterator<Item = &LoadReport> {
        self.reports.values().map(|(report, _)| report).chain([&self.own])
    }

    /// The report with the median capacity, and the number of members that have one.
    fn median_report(&self) -> Option<(&LoadReport, usize)> {
        let mut overloaded: Vec<_> = self.all_reports().filter(|it| it.capacity > 0).collect();
        overloaded.compact_sort_by_key(|it| it.capacity);
        Some((overloaded.get(overloaded.len() / 2)?, overloaded.len()))
    }

    fn weight(&self) -> u64 {
        let Some((median, overloaded)) = self.median_report() else { return 1 };
        // One slow host must not loosen the fleet, but a flood may hit only one.
        let load = match overloaded {
            1 => median.load,
            _ => self.all_reports().map(|it| it.load).fold(0, u64::saturating_add),
        };
        load.saturating_mul(CAPACITY_PART).div_ceil(median.capacity).clamp(WEIGHT_MIN, WEIGHT_MAX)
    }
}

fn per_second(count: u64, ns: u64) -> u64 {
    let rate = u128::from(count) * u128::from(SECOND) / u128::from(ns.max(1));
    u64::try_from(rate).unwrap_or(u64::MAX)
}
