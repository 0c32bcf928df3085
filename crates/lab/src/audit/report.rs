//! Judges the findings against each limit's ceiling. These types define `rlnode audit --json`.

use compact::SortedMap;
use config::wait::MAX_WAIT_MAX;
use limiter::Rate;
use limiter::internals::bound::{Circumstances, ceiling_of_audit, ceiling_of_fast};
use serde::Serialize;

use super::examine::{AuditFindings, ClusterFindings, LimitFindings, Unrecorded, UsageTotals};
use super::survey::{RecordedIncarnation, Unjudged};
use crate::worst_window::{RateBound, UsageWindow};

/// A member that does not acknowledge within this time is overloaded or unreachable.
const ACKNOWLEDGED_WITHIN_NS: u64 = 500_000_000;
const NS_PER_MS: u64 = 1_000_000;

/// The output of `rlnode audit`.
#[derive(Debug, Serialize)]
pub struct AuditReport {
    /// No limit is above its ceiling.
    pub within: bool,
    /// One entry per cluster, and one per incarnation of a standalone node.
    pub(super) clusters: Vec<ClusterReport>,
    /// Files that could not be read to their end.
    pub(super) damaged: Vec<DamageReport>,
    /// Files that were skipped as duplicates.
    pub(super) copies: Vec<String>,
}

/// A file that could not be read to its end.
#[derive(Debug, Serialize)]
pub(super) struct DamageReport {
    pub(super) file: String,
    /// The offset of the first unreadable byte.
    pub(super) at_byte: u64,
    pub(super) what: String,
}

/// The results for one cluster.
#[derive(Debug, Serialize)]
pub(super) struct ClusterReport {
    /// Empty for a standalone node.
    pub(super) cluster: String,
    /// The largest member count that any node reported.
    pub(super) members: usize,
    /// Incarnations that peers saw but that have no records.
    pub(super) unrecorded: Vec<UnrecordedReport>,
    /// Members that have no records and that no recorded node ever saw.
    pub(super) unmet: usize,
    /// The usage records examined: those of the selected limits, for keys that all nodes sampled.
    pub(super) spends: u64,
    /// One key in this many is recorded.
    pub(super) sample: u32,
    /// Unix time of the first and the last record in milliseconds.
    pub(super) from_unix_ms: i64,
    pub(super) until_unix_ms: i64,
    /// The largest error in the time between records of two nodes. `None` means that some clock was
    /// not measured, so the audit trusts the wall clocks.
    pub(super) clock_error_us: Option<u64>,
    /// The largest contradiction between two measurements of one clock offset.
    pub(super) clock_disagreement_us: u64,
    /// The number of known or possible partitions. `split_ms` is their total length.
    pub(super) splits: usize,
    pub(super) split_ms: u64,
    /// Usage records that arrived too late to be sorted.
    pub(super) late: u64,
    pub(super) nodes: Vec<IncarnationReport>,
    pub(super) limits: Vec<AuditLimitReport>,
    /// Limits that count by windows or a log, which are not judged.
    pub(super) unjudged: Vec<UnjudgedReport>,
}

/// A limit that is not judged.
#[derive(Debug, Serialize)]
pub(super) struct UnjudgedReport {
    pub(super) limit: String,
    /// The algorithm's name in the configuration file.
    pub(super) algorithm: String,
    pub(super) spends: u64,
    /// Units of allowed checks.
    pub(super) admitted: u64,
}

/// An incarnation that has no records.
#[derive(Debug, Serialize)]
pub(super) struct UnrecordedReport {
    pub(super) node: String,
    pub(super) life: String,
    /// When peers first saw it. `until_unix_ms` is when they last reached it.
    pub(super) from_unix_ms: i64,
    pub(super) until_unix_ms: i64,
}

/// One incarnation of a node.
#[derive(Debug, Serialize)]
pub(super) struct IncarnationReport {
    pub(super) node: String,
    pub(super) life: String,
    pub(super) version: String,
    pub(super) files: usize,
    pub(super) spends: u64,
    pub(super) from_unix_ms: i64,
    pub(super) until_unix_ms: i64,
    /// The time that its files cover.
    pub(super) covered_ms: u64,
    /// Usage records that the node reported as lost.
    pub(super) missing_spends: u64,
    /// Files that the node deleted to stay within its size limit.
    pub(super) removed_files: u64,
    /// Files before the last one that are absent from the input.
    pub(super) missing_files: u64,
    /// Whether it shut down cleanly, so that no records are missing at the end.
    pub(super) ended: bool,
    /// The largest error of its clock offset, if measured.
    pub(super) clock_error_us: Option<u64>,
}

/// The result of comparing a limit's worst window with its ceiling.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum CeilingVerdict {
    /// The worst window outside partitions is within the ceiling.
    Within,
    /// The window exceeds the ceiling.
    Above,
    /// The window exceeds the ceiling, but the limit had debits or refunds. The ceiling covers only
    /// checks.
    NotStated,
    /// No check was allowed while all members reached each other: there is nothing to judge.
    Nothing,
}

/// The results for one limit.
#[derive(Debug, Serialize)]
pub(super) struct AuditLimitReport {
    pub(super) limit: String,
    pub(super) rate_count: u64,
    pub(super) rate_period_ns: u64,
    pub(super) burst: u64,
    /// `overdraft`, or `balanced` without one. Files of old releases can also have `fast`.
    pub(super) accuracy: &'static str,
    #[serde(skip)]
    pub(super) overdraft: u32,
    pub(super) shadow: bool,
    /// Whether the parameters varied. If so, the report has the most generous ones.
    pub(super) numbers_differ: bool,
    pub(super) keys: u64,
    #[serde(flatten)]
    pub(super) totals: TotalsReport,
    pub(super) by_node: SortedMap<String, TotalsReport>,
    /// The proven bound on units above `burst + rate * t` while all members reach each other.
    pub(super) ceiling: u64,
    pub(super) judgement: CeilingVerdict,
    /// The window that was judged.
    pub(super) judged: Option<WindowReport>,
    /// The worst window of each reported key, partitions included.
    pub(super) worst: Vec<WindowReport>,
}

/// Sums over usage records.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct TotalsReport {
    pub(super) spends: u64,
    /// Units of allowed checks.
    pub(super) admitted: u64,
    pub(super) debited: u64,
    pub(super) refunded: u64,
}

/// The usage of one bucket in one window.
#[derive(Clone, Debug, Serialize)]
pub(super) struct WindowReport {
    /// The hash of the bucket.
    pub(super) key: String,
    pub(super) from_unix_ns: i64,
    pub(super) length_ns: u64,
    /// Units used, minus refunds.
    pub(super) units: i64,
    pub(super) debited: i64,
    pub(super) nodes: Vec<String>,
    /// Thousandths of a unit above `burst + rate * length`. A negative value is headroom.
    pub(super) excess_milliunits: i64,
    /// With `excess_most`, the range of the overshoot in whole units, given the clock error. `None`
    /// means that the error is unknown.
    pub(super) excess_least: Option<i64>,
    pub(super) excess_most: Option<i64>,
}

impl AuditReport {
    /// Judges the findings.
    pub fn new(findings: &AuditFindings) -> Self {
        let clusters: Vec<_> = findings.clusters.iter().map(ClusterReport::new).collect();
        let is_above = |limit: &AuditLimitReport| limit.judgement == CeilingVerdict::Above;
        let damaged = findings.damages.iter().map(|(path, damage)| DamageReport {
            file: path.display().to_string(),
            at_byte: damage.at_byte,
            what: damage.what.to_string(),
        });
        Self {
            within: !clusters.iter().flat_map(|cluster| &cluster.limits).any(is_above),
            damaged: damaged.collect(),
            copies: findings.copies.iter().map(|path| path.display().to_string()).collect(),
            clusters,
        }
    }
}

impl ClusterReport {
    fn new(found: &ClusterFindings) -> Self {
        let incarnations = found.incarnations.iter().enumerate();
        let nodes: Vec<_> = incarnations
            .map(|(index, incarnation)| IncarnationReport::new(found, index, incarnation))
            .collect();
        let split_ns: u64 =
            found.partitions.iter().map(|(from, until)| until.abs_diff(*from)).sum();
        let unix_ms = |at_ns| found.alignment.wall_ns(at_ns).div_euclid(1_000_000);
        let unrecorded = |missing: &Unrecorded| UnrecordedReport {
            node: missing.node.clone(),
            life: format!("{:016x}", missing.incarnation),
            from_unix_ms: unix_ms(missing.from_ns),
            until_unix_ms: unix_ms(missing.until_ns),
        };
        Self {
            cluster: found.incarnations[0].begin.cluster.clone(),
            members: found.members,
            unrecorded: found.unrecorded.iter().map(unrecorded).collect(),
            unmet: found.unmet,
            spends: found.limits.iter().map(|limit| limit.totals().spends).sum(),
            sample: found.sample,
            from_unix_ms: nodes
                .iter()
                .map(|node| node.from_unix_ms)
                .min()
                .expect("a cluster has a node"),
            until_unix_ms: nodes
                .iter()
                .map(|node| node.until_unix_ms)
                .max()
                .expect("a cluster has a node"),
            clock_error_us: found.alignment.between_ns().map(|ns| ns.div_ceil(1_000)),
            clock_disagreement_us: found.alignment.disagreement_ns.div_ceil(1_000),
            splits: found.partitions.len(),
            split_ms: split_ns / NS_PER_MS,
            late: found.late,
            nodes,
            limits: found.limits.iter().map(|limit| AuditLimitReport::new(found, limit)).collect(),
            unjudged: found.unjudged.iter().cloned().map(UnjudgedReport::from).collect(),
        }
    }
}

impl IncarnationReport {
    fn new(found: &ClusterFindings, index: usize, incarnation: &RecordedIncarnation) -> Self {
        let (from_ns, until_ns) = incarnation.covered.ends().unwrap_or((0, 0));
        let unix_ms = |at_ns| {
            let common_ns = found.alignment.common(index, at_ns);
            found.alignment.wall_ns(common_ns).div_euclid(1_000_000)
        };
        let numbers = incarnation.files.iter().map(|file| file.number);
        let last = numbers.max().expect("an incarnation has a file");
        let here = incarnation.files.len() as u64;
        Self {
            node: incarnation.begin.node.clone(),
            life: format!("{:016x}", incarnation.begin.incarnation),
            version: incarnation.begin.version.clone(),
            files: incarnation.files.len(),
            spends: incarnation.spends,
            from_unix_ms: unix_ms(from_ns),
            until_unix_ms: unix_ms(until_ns),
            covered_ms: incarnation.covered.total_ns() / NS_PER_MS,
            missing_spends: incarnation.gaps.iter().map(|gap| gap.spends).sum(),
            removed_files: incarnation.removed,
            missing_files: last.saturating_sub(here),
            ended: incarnation.has_end,
            clock_error_us: found.alignment.offsets[index].error_ns.map(|ns| ns.div_ceil(1_000)),
        }
    }
}

impl AuditLimitReport {
    fn new(found: &ClusterFindings, limit: &LimitFindings) -> Self {
        let parameters = &limit.limit;
        let intervals = found.incarnations.iter().map(|it| it.begin.sync_interval_ns);
        let circumstances = Circumstances {
            members: found.members,
            rate: Rate { count: parameters.count, period_ns: parameters.period_ns },
            burst: parameters.burst,
            sync_interval_ns: intervals.max().expect("a cluster has a node"),
            acknowledged_within_ns: ACKNOWLEDGED_WITHIN_NS,
            held_ns: u64::try_from(MAX_WAIT_MAX.as_nanos()).expect("the longest wait is short"),
        };
        let ceiling_of = if parameters.fast { ceiling_of_fast } else { ceiling_of_audit };
        let ceiling = ceiling_of(&circumstances, parameters.leeway);
        let totals = limit.totals();
        let bound = limit.bound();
        let judged = limit.judged(found.members);
        let has_only_checks = totals.debited == 0 && totals.refunded == 0;
        let judgement = match judged {
            None => CeilingVerdict::Nothing,
            Some((_, window)) if bound.overshoot(window) <= bound.ticks(ceiling) => {
                CeilingVerdict::Within
            }
            Some(_) if has_only_checks => CeilingVerdict::Above,
            Some(_) => CeilingVerdict::NotStated,
        };
        let show =
            |(hash, window): &(u64, UsageWindow)| WindowReport::new(found, &bound, *hash, window);
        let by_node = found.nodes.iter().zip(&limit.by_node);
        Self {
            limit: parameters.name.clone(),
            rate_count: parameters.count,
            rate_period_ns: parameters.period_ns,
            burst: parameters.burst,
            accuracy: match parameters.leeway.overdraft {
                _ if parameters.fast => "fast",
                0 => "balanced",
                _ => "overdraft",
            },
            overdraft: parameters.leeway.overdraft,
            shadow: parameters.shadow,
            numbers_differ: limit.differs,
            keys: limit.keys,
            totals: totals.into(),
            by_node: by_node.map(|(name, totals)| (name.clone(), (*totals).into())).collect(),
            ceiling,
            judgement,
            judged: judged.map(show),
            worst: limit.worst.iter().map(show).collect(),
        }
    }
}

impl From<Unjudged> for UnjudgedReport {
    fn from(limit: Unjudged) -> Self {
        let Unjudged { name, algorithm, spends, admitted } = limit;
        Self { limit: name, algorithm, spends, admitted }
    }
}

impl From<UsageTotals> for TotalsReport {
    fn from(totals: UsageTotals) -> Self {
        let UsageTotals { spends, admitted, debited, refunded } = totals;
        Self { spends, admitted, debited, refunded }
    }
}

impl WindowReport {
    fn new(found: &ClusterFindings, bound: &RateBound, hash: u64, window: &UsageWindow) -> Self {
        let overshoot = bound.overshoot(window);
        let narrow = |units: i128| {
            i64::try_from(units).unwrap_or(if units < 0 { i64::MIN } else { i64::MAX })
        };
        let named = |(index, name): (usize, &String)| {
            (window.nodes >> index.min(63) & 1 == 1).then(|| name.clone())
        };
        let error = found.alignment.between_ns().map(|ns| bound.refill(ns));
        // The records of one node share a clock, so their distance is exact.
        let is_single_node = window.nodes.count_ones() == 1;
        let least =
            |error: i128| if is_single_node { overshoot } else { overshoot.saturating_sub(error) };
        Self {
            key: format!("{hash:016x}"),
            from_unix_ns: found.alignment.wall_ns(window.from_ns),
            length_ns: window.length_ns(),
            units: window.units,
            debited: window.debited,
            nodes: found.nodes.iter().enumerate().filter_map(named).collect(),
            excess_milliunits: narrow(bound.milliunits(overshoot, false)),
            excess_least: error.map(|error| narrow(bound.units(least(error), false))),
            excess_most: error
                .map(|error| narrow(bound.units(overshoot.saturating_add(error), true))),
        }
    }
}
