//! Finds the worst windows and the totals of each limit in a cluster's records.
//!
//! At most [`BUCKETS_MAX`] buckets are in memory. If the files contain more, the audit makes
//! several passes, each for a subset of the buckets.

use std::collections::{HashMap, HashSet};
use std::path::PathBuf;

use compact::{CompactSort, SortedMap, SortedSet};
use config::KeySample;
use limiter::Rate;
use serving::disk::audit::record::LimitRecord;

use super::clocks::{Alignment, align};
use super::reader::FileDamage;
use super::survey::{RecordedIncarnation, Survey, Unjudged};
use super::timeline::{Timeline, UsageEvent};
use crate::worst_window::{RateBound, UsageWindow, WindowSearch};

/// The most buckets in one pass over the files. They take about 200 MB.
pub const BUCKETS_MAX: usize = 500_000;

/// Selects the limits and buckets to report.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuditOptions {
    /// The name of the only limit to examine. `None` means all limits.
    pub limit: Option<String>,
    /// How many of the worst buckets to keep per limit. 0 counts as 1.
    pub keys: usize,
}

/// The result of examining a set of audit files.
#[derive(Debug)]
pub struct AuditFindings {
    /// The findings of each cluster, sorted by name.
    pub clusters: Vec<ClusterFindings>,
    /// The files that could not be read to their end.
    pub damages: Vec<(PathBuf, FileDamage)>,
    /// The files that were skipped as duplicates.
    pub copies: Vec<PathBuf>,
}

/// The findings for nodes that share a secret.
///
/// Each incarnation of a standalone node counts as its own cluster, because it starts with full
/// buckets.
#[derive(Debug)]
pub struct ClusterFindings {
    /// The incarnations that have records.
    pub incarnations: Vec<RecordedIncarnation>,
    /// The node names, sorted. Windows refer to them by index.
    pub nodes: Vec<String>,
    /// The incarnations that peers saw but that have no records.
    pub unrecorded: Vec<Unrecorded>,
    /// The number of members that have no records and that no recorded node ever saw.
    pub unmet: usize,
    /// The largest member count that any node reported, or 1 without a cluster.
    pub members: usize,
    /// The audit examines one key in this many: the sparsest sample of any node.
    pub sample: u32,
    /// The mapping to the common clock.
    pub alignment: Alignment,
    /// The periods of known or possible partition, on the common clock.
    pub partitions: Vec<(i64, i64)>,
    /// The number of usage records that arrived too late to be sorted.
    pub late: u64,
    /// The findings of each limit, sorted by name.
    pub limits: Vec<LimitFindings>,
    /// The window and log limits, which have no rate and burst to judge by.
    pub unjudged: Vec<Unjudged>,
}

/// An incarnation that peers saw but that has no records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unrecorded {
    /// The node's name.
    pub node: String,
    /// The random id of the incarnation.
    pub incarnation: u64,
    /// When a peer first saw it, on the common clock.
    pub from_ns: i64,
    /// When a peer last reached it.
    pub until_ns: i64,
}

/// The findings for one limit.
#[derive(Clone, Debug)]
pub struct LimitFindings {
    /// The name and the parameters.
    pub limit: LimitRecord,
    /// Whether the parameters varied. If so, `limit` has the most generous ones.
    pub differs: bool,
    /// The number of recorded keys.
    pub keys: u64,
    /// The usage, by node index.
    pub by_node: Vec<UsageTotals>,
    /// The worst window of each reported key, worst first.
    pub worst: Vec<(u64, UsageWindow)>,
    /// The worst window outside all partitions, if any.
    pub worst_connected: Option<(u64, UsageWindow)>,
}

/// Sums over usage records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UsageTotals {
    /// The number of records.
    pub spends: u64,
    /// Units of allowed checks.
    pub admitted: u64,
    /// Units of debits.
    pub debited: u64,
    /// Units of refunds.
    pub refunded: u64,
}

impl UsageTotals {
    fn add(&mut self, event: &UsageEvent) {
        self.spends += 1;
        let sum = match event.units {
            ..0 => &mut self.refunded,
            _ if event.is_check => &mut self.admitted,
            _ => &mut self.debited,
        };
        *sum = sum.saturating_add(event.units.unsigned_abs());
    }

    /// Returns the saturating sum of both.
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        Self {
            spends: self.spends.saturating_add(other.spends),
            admitted: self.admitted.saturating_add(other.admitted),
            debited: self.debited.saturating_add(other.debited),
            refunded: self.refunded.saturating_add(other.refunded),
        }
    }
}

/// Examines the files at `paths`.
///
/// # Errors
/// Fails if there are too many incarnations, or if the selected limit has no records.
pub fn examine(paths: &[PathBuf], options: &AuditOptions) -> Result<AuditFindings, String> {
    examine_within(paths, options, BUCKETS_MAX)
}

/// Like [`examine`], with at most `buckets_max` buckets in memory.
pub(super) fn examine_within(
    paths: &[PathBuf],
    options: &AuditOptions,
    buckets_max: usize,
) -> Result<AuditFindings, String> {
    let Survey { incarnations, limits, differing, damages, copies, .. } = Survey::of(paths)?;
    let is_wanted =
        |limit: &LimitRecord| options.limit.as_ref().is_none_or(|wanted| *wanted == limit.name);
    let others = incarnations.iter().flat_map(|it| it.unjudged.values());
    let unjudged: SortedSet<_> = others.map(|limit| limit.name.clone()).collect();
    let is_unjudged = options.limit.as_ref().is_some_and(|wanted| unjudged.contains(wanted));
    let is_known = is_unjudged || limits.values().any(is_wanted);
    if let Some(wanted) = &options.limit
        && !incarnations.is_empty()
        && !is_known
    {
        let judged = limits.values().map(|limit| &limit.name);
        let names: Vec<_> = judged.chain(&unjudged).map(|name| format!("`{name}`")).collect();
        return Err(format!(
            "no usage of `{wanted}` is recorded; limits with usage: {}",
            names.join(", ")
        ));
    }
    let limits: SortedMap<_, _> = limits.into_iter().filter(|(_, it)| is_wanted(it)).collect();
    let mut groups: SortedMap<_, Vec<RecordedIncarnation>> = SortedMap::new();
    for incarnation in incarnations {
        let key = (incarnation.begin.cluster.clone(), incarnation.begin.fingerprint);
        groups.entry(key).or_default().push(incarnation);
    }
    let clusters = groups.into_values().map(|incarnations| {
        let mut findings = ClusterFindings::new(incarnations, options.limit.as_deref());
        findings.find(&limits, options.keys.max(1), buckets_max.max(1));
        for found in &mut findings.limits {
            found.differs = differing.contains(&found.limit.id);
        }
        findings
    });
    Ok(AuditFindings { clusters: clusters.collect(), damages, copies })
}

impl ClusterFindings {
    fn new(incarnations: Vec<RecordedIncarnation>, wanted: Option<&str>) -> Self {
        let alignment = align(&incarnations.iter().collect::<Vec<_>>());
        let mut nodes: Vec<_> = incarnations.iter().map(|it| it.begin.node.clone()).collect();
        nodes.compact_sort();
        nodes.dedup();
        let unrecorded = unrecorded(&incarnations, &alignment);
        let members = incarnations.iter().map(|it| usize::from(it.members)).fold(1, usize::max);
        let names: HashSet<_> =
            nodes.iter().chain(unrecorded.iter().map(|missing| &missing.node)).collect();
        let unmet = members.saturating_sub(names.len());
        let sample = incarnations
            .iter()
            .map(|it| it.begin.sample)
            .max()
            .expect("a cluster has an incarnation");
        let partitions = partitions(&incarnations, &alignment);
        let (late, limits) = (0, Vec::new());
        let mut unjudged = SortedMap::<u64, Unjudged>::new();
        for (id, limit) in incarnations.iter().flat_map(|incarnation| &incarnation.unjudged) {
            let is_wanted = wanted.is_none_or(|wanted| wanted == limit.name);
            match unjudged.get_mut(id) {
                Some(all) => {
                    all.spends = all.spends.saturating_add(limit.spends);
                    all.admitted = all.admitted.saturating_add(limit.admitted);
                }
                None if is_wanted => drop(unjudged.insert(*id, limit.clone())),
                None => {}
            }
        }
        Self {
            incarnations,
            nodes,
            unrecorded,
            unmet,
            members,
            sample,
            alignment,
            partitions,
            late,
            limits,
            unjudged: unjudged.into_values().collect(),
        }
    }

    /// Finds the worst windows, in as many passes as `buckets_max` requires.
    fn find(&mut self, limits: &SortedMap<u64, LimitRecord>, keys: usize, buckets_max: usize) {
        let mut found: SortedMap<u64, LimitFindings> = SortedMap::new();
        let mut subsets = vec![HashSubset { of: 1, index: 0 }];
        while let Some(subset) = subsets.pop() {
            let mut pass = ExaminePass {
                cluster: self,
                limits,
                subset,
                buckets_max,
                buckets: HashMap::new(),
                postponed: Vec::new(),
                totals: HashMap::new(),
            };
            let late = pass.read();
            let ExaminePass { buckets, postponed, totals, .. } = pass;
            subsets.extend(postponed);
            let nodes = self.nodes.len();
            for ((id, hash), bucket) in buckets {
                let limit = &limits[&id];
                let found = found.entry(id).or_insert_with(|| LimitFindings::new(limit, nodes));
                found.add(hash, &bucket, keys);
            }
            for ((id, node), totals) in totals {
                let found = found.get_mut(&id).expect("the totals come from these buckets");
                found.by_node[node] = found.by_node[node].plus(totals);
            }
            self.late = self.late.max(late);
        }
        self.limits = found.into_values().collect();
        self.limits.compact_sort_by(|a, b| a.limit.name.cmp(&b.limit.name));
    }
}

/// Lists the incarnations that peers saw but that have no records, sorted by name and time.
fn unrecorded(incarnations: &[RecordedIncarnation], alignment: &Alignment) -> Vec<Unrecorded> {
    let recorded: HashSet<_> =
        incarnations.iter().map(|it| (it.begin.node.as_str(), it.begin.incarnation)).collect();
    let mut seen: SortedMap<_, (i64, i64)> = SortedMap::new();
    for (index, incarnation) in incarnations.iter().enumerate() {
        for ((node, peer), (from, until)) in &incarnation.peers {
            if recorded.contains(&(node.as_str(), *peer)) {
                continue;
            }
            let (from, until) = (alignment.common(index, *from), alignment.common(index, *until));
            let known = seen.entry((node.clone(), *peer)).or_insert((from, until));
            *known = (known.0.min(from), known.1.max(until));
        }
    }
    let missing = seen.into_iter().map(|((node, incarnation), (from_ns, until_ns))| Unrecorded {
        node,
        incarnation,
        from_ns,
        until_ns,
    });
    let mut missing: Vec<_> = missing.collect();
    missing.compact_sort_by(|a, b| {
        (&a.node, a.from_ns, a.incarnation).cmp(&(&b.node, b.from_ns, b.incarnation))
    });
    missing
}

/// Merges the partitions that the nodes saw into sorted, disjoint periods on the common clock.
fn partitions(incarnations: &[RecordedIncarnation], alignment: &Alignment) -> Vec<(i64, i64)> {
    let error_ns = i64::try_from(alignment.between_ns().unwrap_or(0)).unwrap_or(i64::MAX);
    let mut spans = Vec::new();
    for (index, incarnation) in incarnations.iter().enumerate() {
        spans.extend(incarnation.partitions.iter().map(|(from, until)| {
            let (from, until) = (alignment.common(index, from), alignment.common(index, until));
            (from.saturating_sub(error_ns), until.saturating_add(error_ns))
        }));
    }
    spans.compact_sort();
    let mut merged: Vec<(i64, i64)> = Vec::new();
    for (from, until) in spans {
        match merged.last_mut() {
            Some(last) if from <= last.1 => last.1 = last.1.max(until),
            _ => merged.push((from, until)),
        }
    }
    merged
}

/// The buckets whose hash is `index` modulo `of`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct HashSubset {
    of: u64,
    index: u64,
}

impl HashSubset {
    fn contains(self, hash: u64) -> bool {
        hash % self.of == self.index
    }

    fn halves(self) -> [Self; 2] {
        let of = self.of.saturating_mul(2);
        [Self { of, index: self.index }, Self { of, index: self.index + self.of }]
    }
}

/// One pass over the files, for a subset of the buckets.
struct ExaminePass<'a> {
    cluster: &'a ClusterFindings,
    limits: &'a SortedMap<u64, LimitRecord>,
    subset: HashSubset,
    buckets_max: usize,
    buckets: HashMap<(u64, u64), AuditedUsage>,
    /// The subsets that did not fit and need passes of their own.
    postponed: Vec<HashSubset>,
    /// Sums by limit and node.
    totals: HashMap<(u64, usize), UsageTotals>,
}

#[derive(Clone, Debug, Default)]
struct AuditedUsage {
    all: WindowSearch,
    connected: WindowSearch,
    /// The number of partitions that had ended at this bucket's previous event.
    partitions_ended: usize,
    /// Sums by node. A list suffices, because a key reaches few nodes.
    totals: Vec<(usize, UsageTotals)>,
}

impl ExaminePass<'_> {
    /// Runs the pass and returns the number of late records.
    fn read(&mut self) -> u64 {
        let cluster = self.cluster;
        let incarnations: Vec<_> = cluster.incarnations.iter().collect();
        let node_of = |incarnation: &&RecordedIncarnation| {
            cluster.nodes.iter().position(|name| *name == incarnation.begin.node)
        };
        let nodes: Vec<_> = incarnations
            .iter()
            .map(|incarnation| node_of(incarnation).expect("`nodes` lists every name"))
            .collect();
        let bounds: HashMap<_, _> =
            self.limits.iter().map(|(id, limit)| (*id, bound_of(limit))).collect();
        let sample = KeySample::one_in(cluster.sample);
        let mut timeline = Timeline::new(&incarnations, &cluster.alignment);
        let mut partitions_ended = 0;
        for event in timeline.by_ref() {
            let Some(bound) = bounds.get(&event.limit) else { continue };
            if !sample.takes(event.hash) || !self.subset.contains(event.hash) {
                continue;
            }
            while cluster
                .partitions
                .get(partitions_ended)
                .is_some_and(|(_, until)| *until < event.at_ns)
            {
                partitions_ended += 1;
            }
            let is_connected = cluster
                .partitions
                .get(partitions_ended)
                .is_none_or(|(from, _)| event.at_ns < *from);
            let node = nodes[event.incarnation];
            let bucket = self.buckets.entry((event.limit, event.hash)).or_default();
            bucket.all.record(bound, event.at_ns, event.units, event.is_check, node);
            if bucket.partitions_ended != partitions_ended {
                // The ceiling does not apply to a window that spans a partition.
                bucket.connected.restart();
                bucket.partitions_ended = partitions_ended;
            }
            if is_connected {
                bucket.connected.record(bound, event.at_ns, event.units, event.is_check, node);
            }
            match bucket.totals.iter_mut().find(|(of, _)| *of == node) {
                Some((_, totals)) => totals.add(&event),
                None => {
                    let mut totals = UsageTotals::default();
                    totals.add(&event);
                    bucket.totals.push((node, totals));
                }
            }
            // Over the memory bound: keep half of the hashes and leave the rest for a later pass.
            while self.buckets.len() > self.buckets_max && self.subset.of < 1 << 32 {
                let [kept, postponed] = self.subset.halves();
                self.subset = kept;
                self.postponed.push(postponed);
                self.buckets.retain(|(_, hash), _| kept.contains(*hash));
            }
        }
        for ((id, _), bucket) in &self.buckets {
            for (node, totals) in &bucket.totals {
                let sum = self.totals.entry((*id, *node)).or_default();
                *sum = sum.plus(*totals);
            }
        }
        timeline.late()
    }
}

impl LimitFindings {
    fn new(limit: &LimitRecord, nodes: usize) -> Self {
        Self {
            limit: limit.clone(),
            differs: false,
            keys: 0,
            by_node: vec![UsageTotals::default(); nodes],
            worst: Vec::new(),
            worst_connected: None,
        }
    }

    fn add(&mut self, hash: u64, bucket: &AuditedUsage, keys: usize) {
        self.keys += 1;
        let bound = self.bound();
        if let Some(window) = bucket.connected.worst() {
            let is_worse =
                |(_, known): &(u64, UsageWindow)| bound.overshoot(window) > bound.overshoot(known);
            if self.worst_connected.as_ref().is_none_or(is_worse) {
                self.worst_connected = Some((hash, *window));
            }
        }
        if let Some(window) = bucket.all.worst() {
            let index = self.worst.partition_point(|(other, known)| {
                (bound.overshoot(known), *other) > (bound.overshoot(window), hash)
            });
            if index < keys {
                self.worst.insert(index, (hash, *window));
                self.worst.truncate(keys);
            }
        }
    }

    /// Returns the worst window to which the ceiling applies, if any.
    pub fn judged(&self, members: usize) -> Option<&(u64, UsageWindow)> {
        if members > 1 { self.worst_connected.as_ref() } else { self.worst.first() }
    }

    /// Returns the bound that an exact limiter would keep.
    pub fn bound(&self) -> RateBound {
        bound_of(&self.limit)
    }

    /// Sums over all nodes.
    pub fn totals(&self) -> UsageTotals {
        self.by_node.iter().fold(UsageTotals::default(), |sum, totals| sum.plus(*totals))
    }
}

fn bound_of(limit: &LimitRecord) -> RateBound {
    RateBound::new(Rate { count: limit.count, period_ns: limit.period_ns }, limit.burst)
}
