//! Holds the figures against their thresholds, and advises on a bad result. The structs are the
//! JSON report.

use std::time::Duration;

use config::ceiling::ClusterProfile;
use limiter::{Accuracy, WhenIsolated};
use serde::Serialize;

use super::judge::{self, RuleFigures};
use super::limits::{Limits, TestedRule};
use super::recording::{Recording, TestedCluster};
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
        let context = Context { recording, run, thresholds };
        let limits: Vec<_> = met.into_iter().map(|(rule, it)| context.judge(rule, it)).collect();
        let mut problems = [recording.doubts.clone(), run.doubts(recording)].concat();
        problems.extend(
            limits.is_empty().then(|| "no request that matches a limit got a decision".into()),
        );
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
        let count = |is: fn(&super::recording::Check) -> bool| {
            recording.checks.iter().filter(|it| is(it)).count() as u64
        };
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
        let spared = recording
            .checks
            .iter()
            .filter(|check| !recording.cluster.faults.iter().any(|it| it.stops(check.node)));
        let (spared, unanswered) = spared.fold((0, 0), |(all, none), it| {
            (all + 1, none + u64::from(it.sent_ns.is_some() && it.answer.is_none()))
        });
        let (late, unanswered) =
            (percent(self.late, self.checks.max(1)), percent(unanswered, spared.max(1)));
        let late = (late > LATE_PERCENT_MAX).then(|| format!(
            "this machine could not keep the schedule: {late:.0} % of the checks left more than \
                 {} ms late; lower --rate, or use a machine with more idle CPUs", LATE_NS / NS_PER_MS));
        let unanswered = (unanswered > UNANSWERED_PERCENT_MAX).then(|| format!(
            "{unanswered:.1} % of the checks got no decision; lower --rate, and look for errors in \
                 `rlnode status`"));
        late.into_iter().chain(unanswered).collect()
    }
}

struct Context<'c> {
    recording: &'c Recording,
    run: RunFigures,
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
                None => promised.map(|it| it.worst_found as f64),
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
        let advise = |measure: &Measure| {
            match measure {
            Measure::Overshoot => self.advise_on_overshoot(rule),
            Measure::Denied => self.advise_on_denials(rule, &figures),
            Measure::Latency => "checks near the limit wait for the peers; raise the burst, shorten --max-wait, or set `accuracy = \"fast\"`".into(),
        }
        };
        RuleVerdict {
            name: rule.name().into(),
            quota: rule.describe(),
            unit: if rule.rule.has_slots() { "slots".into() } else { rule.limit.unit.clone() },
            burst,
            shadow: rule.limit.shadow,
            verdict: if exceeded.is_empty() { Outcome::Holds } else { Outcome::Fails },
            advice: exceeded.iter().map(advise).collect(),
            exceeded,
            promised,
            thresholds,
            figures,
        }
    }

    fn promise(&self, rule: TestedRule<'_>) -> Option<Promise> {
        let (cluster, burst) = (&self.recording.cluster, capacity(rule.quota()));
        let (members, accuracy) = (cluster.members.len(), rule.limit.accuracy);
        if members < 2 || burst == 0 {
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

    fn advise_on_overshoot(&self, rule: TestedRule<'_>) -> String {
        let (limit, is_split) = (rule.limit, self.run.split > 0);
        if !self.recording.cluster.is_one_cluster {
            "each node counts alone; join them in one cluster"
        } else if limit.shadow {
            "no check waits for a shadow limit; to test it as enforced, remove `shadow` in a copy of the file"
        } else if is_split && limit.when_isolated == WhenIsolated::Allow {
            "an isolated node admits everything; set `when_isolated = \"split\"`"
        } else if limit.accuracy == Accuracy::Fast {
            "each node may admit 8 extra units; set `accuracy = \"balanced\"`"
        } else if is_split || !self.recording.cluster.faults.is_empty() {
            "a node that fails takes its latest usage with it; lower the burst or `sync_interval`"
        } else {
            "usage reaches the peers late; look for lag in `rlnode status`, or lower `sync_interval`"
        }
        .into()
    }

    fn advise_on_denials(&self, rule: TestedRule<'_>, figures: &RuleFigures) -> String {
        let TestedCluster { members, wait_needed_ms, .. } = &self.recording.cluster;
        let reason = figures.honest_denied_by_reason.iter().max_by_key(|(_, count)| **count);
        let wait_ms = self.recording.max_wait_us.map(|us| u64::from(us) / 1000);
        match (reason.map_or("", |(reason, _)| reason), *wait_needed_ms) {
            ("full", _) => "the nodes are full; raise `max` or `reservations` in [memory]".into(),
            ("banned" | "deny", _) => "an operator's command covers the test's callers; see `rlnode key bans`".into(),
            ("isolated", _) => "an isolated node denies everything; set `when_isolated = \"split\"`".into(),
            _ if self.run.split > 0 => "nodes were missing peers, and then each has only its part of the limit; if that \
                 was no planned fault, read `rlnode status` and raise `failure_timeout`".into(),
            ("share", None) => "these nodes cannot wait for their peers as long as a check needs; upgrade them".into(),
            ("share", Some(needed_ms)) if wait_ms.is_some_and(|ms| ms < needed_ms) => format!("a check needs up to {needed_ms} ms to ask the peers; let the callers wait that long"),
            ("limit", _) if rule.rule.has_slots() => "a freed slot reaches the peers with the next sync round; raise `concurrency`, or \
                 lower `sync_interval`".into(),
            ("limit", _) => "other callers used these buckets, or usage arrived late; look for lag in `rlnode status`".into(),
            _ if capacity(rule.quota()) < members.len() as u64 => "the burst is below the number of members, so most checks must ask the peers; raise \
                 it, let the callers wait longer, or set `accuracy = \"fast\"`".into(),
            _ => "the peers answered too late; give the nodes more CPU, or let the callers wait longer".into(),
        }
    }
}
