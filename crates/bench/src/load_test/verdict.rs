//! Holds the figures against their thresholds. The structs are the JSON report.

use std::time::Duration;

use config::ceiling::ClusterProfile;
use serde::Serialize;

use super::advice;
use super::judge::{self, RuleFigures};
use super::limits::{Limits, TestedRule};
use super::recording::{Check, Recording, TestedCluster};
use crate::clock::NS_PER_MS;
use crate::convert::to_ns;
use crate::error::BenchError;
use crate::exact::capacity;
use crate::units::{ms, percent};

/// The default bound on the honest checks that are denied, in percent.
const DENIED_PERCENT_MAX: f64 = 0.5;
/// A run has no verdict if more than this percentage of its checks left over [`LATE_NS`] late.
const LATE_PERCENT_MAX: f64 = 5.0;
const LATE_NS: u64 = 50 * NS_PER_MS;
/// The same for checks without a decision, apart from those of a node that a fault has stopped.
const UNANSWERED_PERCENT_MAX: f64 = 1.0;

/// The bounds that the user has set. `None` selects the default.
#[derive(Clone, Copy, Debug, Default)]
pub struct Thresholds {
    /// By default, the lowest figure that `rlnode explain` gives.
    pub overshoot: Option<OvershootBound>,
    /// The honest checks that may be denied, in parts per million. By default 0.5 %, and no bound
    /// under faults.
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
    /// The run says nothing about the limits.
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
    pub(super) left_out: Vec<String>,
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
}

/// The result of one limit or override.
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
    Denied,
    Latency,
}

/// The overshoot that `rlnode explain` gives for this cluster, in units.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Promise {
    /// `None` means that no ceiling is proven for this algorithm, or under faults.
    pub(super) proven: Option<u64>,
    /// The worst that the simulator's search has found. It searches with token buckets.
    pub(super) worst_found: u64,
}

#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct AppliedThresholds {
    pub(super) overshoot: Option<f64>,
    pub(super) denied_percent: Option<f64>,
    pub(super) p99_ms: Option<f64>,
}

impl Verdict {
    /// Judges a run.
    ///
    /// # Errors
    /// Fails if the recording has no valid limits.
    pub fn of(recording: &Recording, thresholds: &Thresholds) -> Result<Self, BenchError> {
        let (limits, run) = (Limits::parse(&recording.limits)?, RunFigures::of(recording));
        let judged = judge::measure(&limits, recording).into_iter();
        let (met, unmet): (Vec<_>, Vec<_>) = judged.partition(|(_, figures)| figures.checks > 0);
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
        let context = Context { recording, thresholds };
        let limits: Vec<_> = met.into_iter().map(|(rule, it)| context.judge(rule, it)).collect();
        let mut problems = run.doubts(recording);
        let untested = limits.iter().filter(|it| it.verdict == Outcome::Inconclusive);
        problems.extend(untested.map(|it| {
            format!(
                "other limits left `{}` no honest check, so its denials are untested; choose \
                 limits with --limit, or raise --duration",
                it.name
            )
        }));
        problems.extend(
            limits.is_empty().then(|| "no request that matches a limit got a decision".into()),
        );
        if problems.is_empty()
            && limits.iter().all(|it| it.is_unreached() && it.exceeded.is_empty())
        {
            problems.push(
                "no key reached a limit, so no overshoot was tested; remove stricter limits on the \
                 same key from a copy of the file, or raise --rate or --duration"
                    .into(),
            );
        }
        let is_whole = recording.cluster.is_one_cluster;
        let outcome = match limits.iter().all(|it| it.verdict == Outcome::Holds) && is_whole {
            _ if !problems.is_empty() => Outcome::Inconclusive,
            true => Outcome::Holds,
            false => Outcome::Fails,
        };
        problems.extend((!is_whole).then(|| {
            "the nodes are not members of one cluster, so each admits the whole limit; give them \
             the same [cluster] table, and read `rlnode status`"
                .into()
        }));
        Ok(Self { outcome, problems, limits, left_out, cluster: recording.cluster.clone(), run })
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
                 than {} ms late; lower --rate, or use a machine with more idle CPUs",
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

struct Context<'c> {
    recording: &'c Recording,
    thresholds: &'c Thresholds,
}

impl Context<'_> {
    fn judge(&self, rule: TestedRule<'_>, figures: RuleFigures) -> RuleVerdict {
        let (burst, promised) = (capacity(rule.quota()), self.promise(rule));
        let of_ppm = |ppm: u32| f64::from(ppm) / 10_000.0;
        let is_undisturbed = self.recording.cluster.faults.is_empty();
        let thresholds = AppliedThresholds {
            overshoot: match self.thresholds.overshoot {
                Some(OvershootBound::Units(units)) => Some(units as f64),
                Some(OvershootBound::Ppm(ppm)) => Some(burst as f64 * of_ppm(ppm) / 100.0),
                None => promised.map(|it| it.worst_found.min(self.unshared_half(rule)) as f64),
            },
            denied_percent: self
                .thresholds
                .denied_ppm
                .map(of_ppm)
                .or(is_undisturbed.then_some(DENIED_PERCENT_MAX)),
            p99_ms: self.thresholds.latency.map(|it| ms(to_ns(it))),
        };
        let denied_percent = percent(figures.honest_denied, figures.honest_checks.max(1));
        let measures = [
            (Measure::Overshoot, figures.overshoot, thresholds.overshoot),
            (Measure::Denied, denied_percent, thresholds.denied_percent),
            (Measure::Latency, figures.p99_ms, thresholds.p99_ms),
        ];
        let exceeded = measures
            .into_iter()
            .filter(|(_, figure, most)| most.is_some_and(|most| *figure > most));
        let exceeded: Vec<_> = exceeded.map(|(measure, ..)| measure).collect();
        let advise = |measure: &Measure| match measure {
            Measure::Overshoot => advice::on_overshoot(self.recording, rule).into(),
            Measure::Denied => advice::on_denials(self.recording, rule, &figures),
            Measure::Latency => advice::ON_LATENCY.into(),
        };
        RuleVerdict {
            name: rule.name().into(),
            quota: rule.describe(),
            unit: if rule.rule.has_slots() { "slots".into() } else { rule.limit.unit.clone() },
            burst,
            shadow: rule.limit.shadow,
            verdict: match (&exceeded[..], figures.honest_checks, figures.crowded_out) {
                ([], 0, 1..) => Outcome::Inconclusive,
                ([], ..) => Outcome::Holds,
                _ => Outcome::Fails,
            },
            advice: exceeded.iter().map(advise).collect(),
            exceeded,
            promised,
            thresholds,
            figures,
        }
    }

    /// Half the overshoot of members that share nothing. The worst attack on a small limit comes
    /// close to all of it, so it could not tell a cluster from such members. Faults and `fast`
    /// limits have no such bound, because they do act alone for a while.
    fn unshared_half(&self, rule: TestedRule<'_>) -> u64 {
        let cluster = &self.recording.cluster;
        if !cluster.faults.is_empty() || rule.limit.accuracy == limiter::Accuracy::Fast {
            return u64::MAX;
        }
        let others = cluster.members.len().saturating_sub(1) as u64;
        capacity(rule.quota()).saturating_mul(others) / 2
    }

    fn promise(&self, rule: TestedRule<'_>) -> Option<Promise> {
        let (cluster, burst) = (&self.recording.cluster, capacity(rule.quota()));
        let (members, accuracy) = (cluster.members.len(), rule.limit.accuracy);
        if members < 2 || burst == 0 || rule.rule.is_exact() {
            return Some(Promise { proven: Some(0), worst_found: 0 });
        }
        if rule.limit.shadow {
            return None;
        }
        let [undisturbed, disturbed] = config::worst_overshoot(accuracy, members, burst);
        if !cluster.faults.is_empty() {
            return Some(Promise { proven: None, worst_found: disturbed });
        }
        let sync_interval_ns = cluster.sync_interval_ms.saturating_mul(NS_PER_MS);
        let profile =
            ClusterProfile { members, sync_interval_ns, round_trip_us: cluster.round_trip_us };
        let proven = profile.ceiling(accuracy, rule.quota());
        // One find stands for all small bursts, and the ceiling of the smallest is lower.
        Some(Promise { proven, worst_found: undisturbed.min(proven.unwrap_or(u64::MAX)) })
    }
}
