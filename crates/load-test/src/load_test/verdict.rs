//! Holds the figures against their thresholds. The structs are the JSON report.

use std::time::Duration;

use limiter::WhenIsolated;
use serde::Serialize;

use super::advice::{self, ON_STALLS};
use super::baseline;
use super::blocks::{LOCKOUT_THRESHOLDS, LockoutThresholds};
use super::figures::RuleFigures;
use super::judge::Judge;
use super::lasting::SETTLE_MARGIN_NS;
use super::limits::{Limits, TestedRule};
use super::promise::{Promise, default_overshoot, stalled_overshoot};
use super::recording::{Check, Recording, TestedCluster, Waits};
use super::stalls::{StalledTimes, THREADS_PER_CHECK};
use super::traffic::scaled;
use crate::clock::NS_PER_MS;
use crate::convert::to_ns;
use crate::error::BenchError;
use crate::exact::{SLOT_TRANSIT_NS, capacity, refill_rate};
use crate::local::THROTTLE_STOP_NS;
use crate::units::{ms, percent};

/// The default bound on the honest checks that are denied, in percent.
const DENIED_PERCENT_MAX: f64 = 0.5;
/// One key may lose this many times that part. Without such a bound, enough other callers would
/// hide one that starves.
const KEY_DENIED_FACTOR: f64 = 10.0;
/// The needed wait leaves a deferred check this long beyond its round trips.
const WAIT_MARGIN_NS: u64 = 50 * NS_PER_MS;
/// Any machine delays checks by this much, so a limit must bear it.
const BEARABLE_NS_MIN: u64 = 8 * NS_PER_MS;
/// A longer delay holds up a whole sync round at the default interval, which can harm any limit.
const BEARABLE_NS_MAX: u64 = 200 * NS_PER_MS;
/// A run has no verdict if more than this percentage of its checks left over [`LATE_NS`] late.
/// The same bound applies to its time in long stalls, and to the honest checks that lateness spoils.
const LATE_PERCENT_MAX: f64 = 5.0;
const LATE_NS: u64 = 50 * NS_PER_MS;
/// The same for checks without a decision, apart from those of a node that a fault has stopped.
const UNANSWERED_PERCENT_MAX: f64 = 1.0;

/// The bounds that the user has set. `None` selects the default.
#[derive(Clone, Copy, Debug, Default)]
pub struct Thresholds {
    /// By default, the worst overshoot that the simulator has found, plus the price of any overdraft.
    /// Only that default also demands that no overshoot lasts.
    pub overshoot: Option<OvershootBound>,
    /// The honest checks that may be denied, in parts per million. By default 0.5 %, and no bound
    /// under faults other than a slow member.
    pub denied_ppm: Option<u32>,
    /// The p99 of the latency. By default no bound.
    pub latency: Option<Duration>,
}

/// A bound on the overshoot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OvershootBound {
    /// In the unit of each limit.
    Units(u64),
    /// In parts per million of each limit's burst.
    Ppm(u32),
}

/// The result of a test, or of one limit in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// Every figure is within its threshold.
    Holds,
    /// A figure exceeds its threshold, or the nodes are not one cluster.
    Fails,
    /// The run cannot tell.
    Inconclusive,
}

/// The report of `rlnode bench`.
#[derive(Debug, Serialize)]
pub struct Verdict {
    /// The result of the whole test.
    #[serde(rename = "verdict")]
    pub outcome: Outcome,
    /// What is wrong with the run or the cluster, as sentences.
    pub(super) problems: Vec<String>,
    pub(super) limits: Vec<RuleVerdict>,
    /// The other limits, overrides and plans of the file. `left_out` or `--limit` is the reason.
    #[serde(skip)]
    pub(super) untested: Vec<String>,
    pub(super) left_out: Vec<String>,
    #[serde(skip)]
    pub(super) untested_bursts: Vec<String>,
    pub(super) cluster: TestedCluster,
    pub(super) run: RunFigures,
}

/// How the run itself went. Counts are in checks.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct RunFigures {
    pub(super) started_unix_ms: u64,
    pub(super) length_ms: u64,
    pub(super) checks: u64,
    /// Sent late, or not at all.
    pub(super) late: u64,
    pub(super) unanswered: u64,
    /// Decided by a node that was missing members.
    pub(super) split: u64,
    /// The longest time for which the machine kept the test or a local node from running.
    pub(super) stall_ms_max: u64,
    /// The percentage of the loaded nodes' checks that waited for the peers, if the nodes tell.
    pub(super) waited_percent: Option<f64>,
}

/// The result of one limit, override or plan.
#[derive(Debug, Serialize)]
pub(super) struct RuleVerdict {
    pub(super) name: String,
    pub(super) quota: String,
    /// `requests`, another unit of cost, or `slots`.
    pub(super) unit: String,
    /// 0 if it counts nothing.
    pub(super) burst: u64,
    pub(super) shadow: bool,
    pub(super) verdict: Outcome,
    /// The figures that exceed their thresholds.
    pub(super) exceeded: Vec<Measure>,
    pub(super) advice: Vec<String>,
    /// Why the run has not tested its overshoot, and what to do.
    pub(super) not_shown: Option<String>,
    /// `None` for a shadow limit in a cluster. No check waits for it, so nothing bounds it.
    pub(super) promised: Option<Promise>,
    pub(super) thresholds: AppliedThresholds,
    #[serde(flatten)]
    pub(super) figures: RuleFigures,
}

/// A figure that has a threshold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Measure {
    Overshoot,
    LastingOvershoot,
    Denied,
    Latency,
    MissedBlocks,
    NeedlessBlocks,
}

#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct AppliedThresholds {
    pub(super) overshoot: Option<f64>,
    pub(super) lasting_overshoot: Option<f64>,
    pub(super) denied_percent: Option<f64>,
    pub(super) key_denied_percent: Option<f64>,
    pub(super) p99_ms: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) lockout: Option<LockoutThresholds>,
}

impl Verdict {
    /// Judges a run.
    ///
    /// # Errors
    /// Fails if the recording has no valid limits.
    pub fn of(recording: &Recording, thresholds: &Thresholds) -> Result<Self, BenchError> {
        let (limits, run) = (Limits::parse(&recording.limits)?, RunFigures::of(recording));
        let judge = Judge::new(&limits, recording);
        let rules = limits.rules().filter(|it| recording.rules.binary_search(&it.number()).is_ok());
        let judged = rules.map(|rule| (rule, judge.figures(rule, &StalledTimes::default())));
        let (met, unmet): (Vec<_>, Vec<_>) = judged.partition(|(_, figures)| figures.checks > 0);
        let untested = limits.names_without(met.iter().map(|(rule, _)| rule.number()));
        let mut left_out = recording.left_out.clone();
        match &unmet[..] {
            [] => {}
            [(rule, _)] => left_out.push(format!("`{}`: no request matched it", rule.name())),
            [(rule, _), more @ ..] => left_out.push(format!(
                "`{}` and {} more: no request matched them",
                rule.name(),
                more.len()
            )),
        }
        let mut problems = run.doubts(recording);
        let context = Context { recording, thresholds, judge, is_in_doubt: !problems.is_empty() };
        let limits: Vec<_> = met.into_iter().map(|(rule, it)| context.judge(rule, it)).collect();
        problems.extend(long_stalls(recording));
        if !context.is_in_doubt {
            problems.extend(limits.iter().filter_map(|it| it.doubt(&run)));
        }
        problems.extend(
            limits.is_empty().then(|| "no request that matches a limit got a decision".into()),
        );
        if problems.is_empty() {
            problems.extend(baseline::nothing_shown(&limits, thresholds));
        }
        let is_whole = recording.cluster.is_one_cluster;
        let outcome = if !is_whole || limits.iter().any(|it| it.verdict == Outcome::Fails) {
            Outcome::Fails
        } else if problems.is_empty() {
            Outcome::Holds
        } else {
            Outcome::Inconclusive
        };
        if !is_whole {
            let problem = "the nodes are not members of one cluster, so each admits the whole limit; \
                           give them the same [cluster] table, and read `rlnode status`";
            problems.insert(0, problem.into());
        }
        Ok(Self {
            outcome,
            problems,
            limits,
            untested,
            left_out,
            untested_bursts: recording.untested_bursts.clone(),
            cluster: recording.cluster.clone(),
            run,
        })
    }

    /// Renders the report as JSON.
    pub fn to_json(&self) -> String {
        serde_json::to_string_pretty(self).expect("every key is text")
    }
}

impl RunFigures {
    fn of(recording: &Recording) -> Self {
        let count =
            |is: fn(&Check) -> bool| recording.checks.iter().filter(|it| is(it)).count() as u64;
        Self {
            started_unix_ms: recording.unix_ns / NS_PER_MS,
            length_ms: recording.length_ns.div_ceil(NS_PER_MS),
            checks: recording.checks.len() as u64,
            late: count(|it| it.sent_ns.is_none_or(|ns| ns - it.due_ns > LATE_NS)),
            unanswered: count(|it| it.sent_ns.is_some() && it.answer.is_none()),
            split: count(|it| it.answer.as_ref().is_some_and(|it| it.is_split)),
            stall_ms_max: recording
                .stalls
                .iter()
                .map(|it| it.lost_ns / NS_PER_MS)
                .fold(0, u64::max),
            waited_percent: recording
                .waits
                .map(|Waits { checks, waited }| percent(waited, checks.max(1))),
        }
    }

    fn doubts(&self, recording: &Recording) -> Vec<String> {
        let is_stopped = |check: &&Check| recording.cluster.faults.iter().any(|it| it.stops(check));
        let spared = recording.checks.iter().filter(|check| !is_stopped(check));
        let (spared, unanswered) = spared.fold((0, 0), |(all, none), it| {
            (all + 1, none + u64::from(it.sent_ns.is_some() && it.answer.is_none()))
        });
        let (late, unanswered) =
            (percent(self.late, self.checks.max(1)), percent(unanswered, spared.max(1)));
        let mut doubts = Vec::new();
        if late > LATE_PERCENT_MAX {
            doubts.push(format!(
                "this machine could not keep the schedule: {late:.0} % of the checks left more \
                 than {} ms late; {ON_STALLS}",
                LATE_NS / NS_PER_MS
            ));
        }
        if unanswered > UNANSWERED_PERCENT_MAX {
            doubts.push(format!(
                "{unanswered:.1} % of the checks got no decision; lower --rate, and look for \
                 errors in `rlnode status`"
            ));
        } else if self.unanswered > self.checks / 2 {
            doubts.push("the faults left most checks without a decision; shorten them".into());
        }
        doubts
    }
}

impl RuleVerdict {
    /// Why it has no verdict, although the run as a whole went well.
    fn doubt(&self, run: &RunFigures) -> Option<String> {
        let name = &self.name;
        if self.verdict != Outcome::Inconclusive {
            None
        } else if !self.exceeded.is_empty() {
            Some(format!(
                "this machine stalled for up to {} ms, which may explain the figures of `{name}`; \
                 {ON_STALLS}",
                run.stall_ms_max
            ))
        } else if is_spoiled(&self.figures) {
            Some(format!(
                "this machine sent checks so unevenly that legitimate callers exceeded `{name}`; \
                 {ON_STALLS}"
            ))
        } else if is_crowded_out(&self.figures) {
            Some(format!(
                "other limits left `{name}` no legitimate check, so its denials are untested; choose \
                 limits with --limit, or raise --duration"
            ))
        } else {
            // It has only `not_shown`, which leaves the other limits their verdict.
            None
        }
    }
}

/// Says so if long stalls took enough of the run to hide a failure. One outside of them still counts.
fn long_stalls(recording: &Recording) -> Option<String> {
    let stalls_ns = recording.stalls.iter().map(|it| it.lost_ns);
    let lost_ns = stalls_ns.filter(|ns| *ns > BEARABLE_NS_MAX).fold(0, u64::saturating_add);
    (percent(lost_ns, recording.length_ns) > LATE_PERCENT_MAX).then(|| {
        let ms = lost_ns / NS_PER_MS;
        format!("this machine kept the test or its nodes from running for {ms} ms; {ON_STALLS}")
    })
}

fn is_crowded_out(figures: &RuleFigures) -> bool {
    figures.honest_checks == 0 && figures.crowded_out > 0
}

fn is_spoiled(figures: &RuleFigures) -> bool {
    percent(figures.spoiled, (figures.spoiled + figures.honest_checks).max(1)) > LATE_PERCENT_MAX
}

impl AppliedThresholds {
    fn is_exceeded(&self, measure: Measure, figures: &RuleFigures) -> bool {
        let lockout = figures.lockout.zip(self.lockout);
        match measure {
            Measure::Overshoot => self.overshoot.is_some_and(|most| figures.overshoot > most),
            Measure::LastingOvershoot => {
                let lasting = figures.lasting_overshoot.zip(self.lasting_overshoot);
                lasting.is_some_and(|(units, most)| units > most)
            }
            Measure::Denied => self.denies_too_many(figures) || self.starves_a_key(figures),
            Measure::Latency => self.p99_ms.is_some_and(|most| figures.p99_ms > most),
            Measure::MissedBlocks => lockout.is_some_and(|(it, most)| it.missed > most.missed),
            Measure::NeedlessBlocks => {
                lockout.is_some_and(|(it, most)| it.honest_keys_blocked > most.honest_keys_blocked)
            }
        }
    }

    pub(super) fn denies_too_many(&self, figures: &RuleFigures) -> bool {
        let denied = percent(figures.honest_denied, figures.honest_checks.max(1));
        self.denied_percent.is_some_and(|most| denied > most)
    }

    pub(super) fn starves_a_key(&self, figures: &RuleFigures) -> bool {
        figures
            .worst_key
            .zip(self.key_denied_percent)
            .is_some_and(|(key, most)| key.percent() > most)
    }
}

struct Context<'c> {
    recording: &'c Recording,
    thresholds: &'c Thresholds,
    judge: Judge<'c>,
    /// Whether the run as a whole went too badly for a verdict.
    is_in_doubt: bool,
}

impl Context<'_> {
    fn judge(&self, rule: TestedRule<'_>, figures: RuleFigures) -> RuleVerdict {
        let burst = capacity(rule.quota());
        let promised = Promise::of_fleet(self.recording, rule);
        let of_ppm = |ppm: u32| f64::from(ppm) / 10_000.0;
        let stays_whole = !self.recording.cluster.has_outages();
        let denied_percent =
            self.thresholds.denied_ppm.map(of_ppm).or(stays_whole.then_some(DENIED_PERCENT_MAX));
        // A user's own bound allows that much overshoot, however long it lasts.
        let must_settle =
            stays_whole && self.recording.judges_lasting && self.thresholds.overshoot.is_none();
        let thresholds = AppliedThresholds {
            overshoot: match self.thresholds.overshoot {
                Some(OvershootBound::Units(units)) => Some(units as f64),
                Some(OvershootBound::Ppm(ppm)) => Some(burst as f64 * of_ppm(ppm) / 100.0),
                // The pace of a queue does not depend on its burst. Each peer may send one call too.
                None if figures.is_by_turns => {
                    let peers = self.recording.cluster.members.len().saturating_sub(1) as u64;
                    default_overshoot(self.recording, rule).map(|units| units.min(peers) as f64)
                }
                None => default_overshoot(self.recording, rule).map(|units| units as f64),
            },
            lasting_overshoot: figures.lasting_overshoot.and(must_settle.then_some(0.0)),
            denied_percent,
            key_denied_percent: denied_percent.map(|it| (it * KEY_DENIED_FACTOR).min(100.0)),
            p99_ms: self.thresholds.latency.map(|it| ms(to_ns(it))),
            lockout: figures.lockout.and(stays_whole.then_some(LOCKOUT_THRESHOLDS)),
        };
        let mut exceeded = vec![Measure::Overshoot, Measure::Denied, Measure::Latency];
        exceeded.extend([
            Measure::MissedBlocks,
            Measure::NeedlessBlocks,
            Measure::LastingOvershoot,
        ]);
        exceeded.retain(|it| thresholds.is_exceeded(*it, &figures));
        // A figure counts against the cluster only if no stall of the machine can explain it.
        let is_certain = |measure: &Measure| {
            if *measure == Measure::Overshoot && self.is_exact_on_any_machine(rule) {
                return true;
            }
            let delay_ns = self.explaining_delay_ns(rule, *measure, &figures);
            let excused = StalledTimes::new(&self.recording.stalls, delay_ns);
            !self.is_in_doubt
                && thresholds.is_exceeded(*measure, &self.judge.figures(rule, &excused))
        };
        let not_shown = baseline::why_not_shown(
            self.recording,
            rule,
            &figures,
            thresholds.overshoot,
            self.thresholds,
        );
        let is_tested = not_shown.is_none() && !is_crowded_out(&figures) && !is_spoiled(&figures);
        let advise = |measure: &Measure| match measure {
            Measure::Overshoot => advice::on_overshoot(self.recording, rule).into(),
            Measure::LastingOvershoot => advice::ON_LASTING_OVERSHOOT.into(),
            Measure::Denied => advice::on_denials(self.recording, rule, &figures),
            Measure::Latency => advice::on_latency(rule),
            Measure::MissedBlocks => advice::ON_MISSED_BLOCKS.into(),
            Measure::NeedlessBlocks => advice::ON_NEEDLESS_BLOCKS.into(),
        };
        RuleVerdict {
            name: rule.name().into(),
            quota: rule.describe(),
            unit: if rule.rule.has_slots() { "slots".into() } else { rule.limit.unit().to_owned() },
            burst,
            shadow: rule.limit.is_shadow(),
            verdict: match exceeded[..] {
                [] if is_tested => Outcome::Holds,
                _ if exceeded.iter().any(is_certain) => Outcome::Fails,
                _ => Outcome::Inconclusive,
            },
            advice: exceeded.iter().map(advise).collect(),
            not_shown,
            exceeded,
            promised,
            thresholds,
            figures,
        }
    }

    /// A stall can isolate a member, so an exact limit must deny then.
    fn is_exact_on_any_machine(&self, rule: TestedRule<'_>) -> bool {
        self.recording.cluster.members.len() < 2
            || (rule.rule.is_exact() && rule.limit.when_isolated() == WhenIsolated::Deny)
    }

    /// The shortest delay of checks that can explain why `measure` is above its threshold.
    fn explaining_delay_ns(
        &self,
        rule: TestedRule<'_>,
        measure: Measure,
        figures: &RuleFigures,
    ) -> u64 {
        if let (Measure::Latency, Some(most)) = (measure, self.thresholds.latency) {
            return to_ns(Duration::from_secs_f64(figures.p99_ms / 1e3).saturating_sub(most));
        }
        if measure == Measure::LastingOvershoot {
            return SETTLE_MARGIN_NS;
        }
        // The user has asked for stops of this length, so only a longer stall excuses anything.
        if self.recording.cluster.is_throttled {
            return THROTTLE_STOP_NS * THREADS_PER_CHECK;
        }
        // A delay harms a check that cannot wait that long, or a key whose checks pile up meanwhile.
        let wait_ns = self.recording.max_wait_us.map_or(WAIT_MARGIN_NS, |us| {
            let round_trip_us = self.recording.cluster.round_trip_us.unwrap_or_default();
            // A wait far below the round trip is too short on any machine.
            u64::from(us).abs_diff(round_trip_us).saturating_mul(1_000)
        });
        let pile_up_ns = match refill_rate(rule.quota()) {
            Some(rate) => scaled(capacity(rule.quota()), rate.period_ns, rate.count),
            None if rule.rule.has_slots() => SLOT_TRANSIT_NS,
            None => u64::MAX,
        };
        let harmful_ns = wait_ns.min(pile_up_ns).clamp(BEARABLE_NS_MIN, BEARABLE_NS_MAX);
        // A node that stalls for a few milliseconds is skipped, however long its callers wait.
        // That needs to explain only what the longer stalls do not.
        if measure == Measure::Overshoot {
            let excused = StalledTimes::new(&self.recording.stalls, harmful_ns);
            let unexplained = self.judge.figures(rule, &excused).overshoot;
            if unexplained <= stalled_overshoot(self.recording, rule) as f64 {
                return BEARABLE_NS_MIN;
            }
        }
        harmful_ns
    }
}
