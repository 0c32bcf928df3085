//! Finds the worst windows and the totals of each limit in a cluster's records.
//!
//! At most [`BUCKETS_MAX`] buckets are in memory. If the files contain more, the audit makes
//! several passes, each for a subset of the buckets.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::path::PathBuf;

use limiter::Rate;
use server::audit::record::LimitRecord;
use server::audit::recorder::Sample;

use super::clocks::{Alignment, align};
use super::reader::Damage;
use super::survey::{Life, Survey, Unjudged};
use super::timeline::{Event, Timeline};
use crate::worst_window::{RateBound, UsageWindow, WindowSearch};

/// The most buckets in one pass over the files. They take about 200 MB.
pub const BUCKETS_MAX: usize = 500_000;

/// Selects the limits and buckets to report.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Options {
    /// The name of the only limit to examine. `None` means all limits.
    pub limit: Option<String>,
    /// How many of the worst buckets to keep per limit. 0 counts as 1.
    pub keys: usize,
}

/// The result of examining a set of audit files.
#[derive(Debug)]
pub struct Findings {
    /// The findings of each cluster, sorted by name.
    pub clusters: Vec<ClusterFindings>,
    /// The files that could not be read to their end.
    pub damages: Vec<(PathBuf, Damage)>,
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
    pub lives: Vec<Life>,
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
    pub unsettled: Vec<(i64, i64)>,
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
    pub life: u64,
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
    pub by_node: Vec<Totals>,
    /// The worst window of each reported key, worst first.
    pub worst: Vec<(u64, UsageWindow)>,
    /// The worst window outside all partitions, if any.
    pub worst_settled: Option<(u64, UsageWindow)>,
}

/// Sums over usage records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// The number of records.
    pub spends: u64,
    /// Units of allowed checks.
    pub admitted: u64,
    /// Units of debits.
    pub debited: u64,
    /// Units of refunds.
    pub refunded: u64,
}

impl Totals {
    fn take(&mut self, event: &Event) {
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
pub fn examine(paths: &[PathBuf], options: &Options) -> Result<Findings, String> {
    examine_within(paths, options, BUCKETS_MAX)
}

/// Like [`examine`], with at most `buckets_max` buckets in memory.
pub(super) fn examine_within(
    paths: &[PathBuf],
    options: &Options,
    buckets_max: usize,
) -> Result<Findings, String> {
    let Survey { lives, limits, differing, damages, copies, .. } = Survey::of(paths)?;
    let is_wanted =
        |limit: &LimitRecord| options.limit.as_ref().is_none_or(|wanted| *wanted == limit.name);
    let others = lives.iter().flat_map(|life| life.unjudged.values());
    let unjudged: BTreeSet<_> = others.map(|limit| limit.name.clone()).collect();
    let is_unjudged = options.limit.as_ref().is_some_and(|wanted| unjudged.contains(wanted));
    let is_known = is_unjudged || limits.values().any(is_wanted);
    if let Some(wanted) = &options.limit
        && !lives.is_empty()
        && !is_known
    {
        let judged = limits.values().map(|limit| &limit.name);
        let names: Vec<_> = judged.chain(&unjudged).map(|name| format!("`{name}`")).collect();
        return Err(format!(
            "no usage of `{wanted}` is recorded; limits with usage: {}",
            names.join(", ")
        ));
    }
    let limits: BTreeMap<_, _> = limits.into_iter().filter(|(_, it)| is_wanted(it)).collect();
    let mut groups: BTreeMap<_, Vec<Life>> = BTreeMap::new();
    for life in lives {
        let key = (life.begin.cluster.clone(), life.begin.fingerprint);
        groups.entry(key).or_default().push(life);
    }
    let clusters = groups.into_values().map(|lives| {
        let mut findings = ClusterFindings::new(lives, options.limit.as_deref());
        findings.find(&limits, options.keys.max(1), buckets_max.max(1));
        for found in &mut findings.limits {
            found.differs = differing.contains(&found.limit.id);
        }
        findings
    });
    Ok(Findings { clusters: clusters.collect(), damages, copies })
}

impl ClusterFindings {
    fn new(lives: Vec<Life>, wanted: Option<&str>) -> Self {
        let alignment = align(&lives.iter().collect::<Vec<_>>());
        let mut nodes: Vec<_> = lives.iter().map(|life| life.begin.node.clone()).collect();
        nodes.sort();
        nodes.dedup();
        let unrecorded = unrecorded(&lives, &alignment);
        let members = lives.iter().map(|life| usize::from(life.members)).fold(1, usize::max);
        let names: HashSet<_> =
            nodes.iter().chain(unrecorded.iter().map(|missing| &missing.node)).collect();
        let unmet = members.saturating_sub(names.len());
        let sample =
            lives.iter().map(|life| life.begin.sample).max().expect("a cluster has an incarnation");
        let unsettled = unsettled(&lives, &alignment);
        let (late, limits) = (0, Vec::new());
        let mut unjudged = BTreeMap::<u64, Unjudged>::new();
        for (id, limit) in lives.iter().flat_map(|life| &life.unjudged) {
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
            lives,
            nodes,
            unrecorded,
            unmet,
            members,
            sample,
            alignment,
            unsettled,
            late,
            limits,
            unjudged: unjudged.into_values().collect(),
        }
    }

    /// Finds the worst windows, in as many passes as `buckets_max` requires.
    fn find(&mut self, limits: &BTreeMap<u64, LimitRecord>, keys: usize, buckets_max: usize) {
        let mut found: BTreeMap<u64, LimitFindings> = BTreeMap::new();
        let mut parts = vec![Part { of: 1, index: 0 }];
        while let Some(part) = parts.pop() {
            let mut reading = PartReading {
                cluster: self,
                limits,
                part,
                buckets_max,
                buckets: HashMap::new(),
                left: Vec::new(),
                totals: HashMap::new(),
            };
            let late = reading.read();
            let PartReading { buckets, left, totals, .. } = reading;
            parts.extend(left);
            let nodes = self.nodes.len();
            for ((id, hash), bucket) in buckets {
                let limit = &limits[&id];
                let found = found.entry(id).or_insert_with(|| LimitFindings::new(limit, nodes));
                found.take(hash, &bucket, keys);
            }
            for ((id, node), totals) in totals {
                let found = found.get_mut(&id).expect("the totals come from these buckets");
                found.by_node[node] = found.by_node[node].plus(totals);
            }
            self.late = self.late.max(late);
        }
        self.limits = found.into_values().collect();
        self.limits.sort_by(|a, b| a.limit.name.cmp(&b.limit.name));
    }
}

/// Lists the incarnations that peers saw but that have no records, sorted by name and time.
fn unrecorded(lives: &[Life], alignment: &Alignment) -> Vec<Unrecorded> {
    let here: HashSet<_> =
        lives.iter().map(|life| (life.begin.node.as_str(), life.begin.life)).collect();
    let mut seen: BTreeMap<_, (i64, i64)> = BTreeMap::new();
    for (index, life) in lives.iter().enumerate() {
        for ((node, peer), (from, until)) in &life.peers {
            if here.contains(&(node.as_str(), *peer)) {
                continue;
            }
            let (from, until) = (alignment.common(index, *from), alignment.common(index, *until));
            let known = seen.entry((node.clone(), *peer)).or_insert((from, until));
            *known = (known.0.min(from), known.1.max(until));
        }
    }
    let missing = seen.into_iter().map(|((node, life), (from_ns, until_ns))| Unrecorded {
        node,
        life,
        from_ns,
        until_ns,
    });
    let mut missing: Vec<_> = missing.collect();
    missing.sort_by(|a, b| (&a.node, a.from_ns, a.life).cmp(&(&b.node, b.from_ns, b.life)));
    missing
}

/// Merges the partitions that the nodes saw into sorted, disjoint periods on the common clock.
fn unsettled(lives: &[Life], alignment: &Alignment) -> Vec<(i64, i64)> {
    let error_ns = i64::try_from(alignment.between_ns().unwrap_or(0)).unwrap_or(i64::MAX);
    let mut spans = Vec::new();
    for (index, life) in lives.iter().enumerate() {
        spans.extend(life.unsettled.iter().map(|(from, until)| {
            let (from, until) = (alignment.common(index, from), alignment.common(index, until));
            (from.saturating_sub(error_ns), until.saturating_add(error_ns))
        }));
    }
    spans.sort_unstable();
    let mut apart: Vec<(i64, i64)> = Vec::new();
    for (from, until) in spans {
        match apart.last_mut() {
            Some(last) if from <= last.1 => last.1 = last.1.max(until),
            _ => apart.push((from, until)),
        }
    }
    apart
}

/// The buckets whose hash is `index` modulo `of`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Part {
    of: u64,
    index: u64,
}

impl Part {
    fn holds(self, hash: u64) -> bool {
        hash % self.of == self.index
    }

    fn halves(self) -> [Self; 2] {
        let of = self.of.saturating_mul(2);
        [Self { of, index: self.index }, Self { of, index: self.index + self.of }]
    }
}

/// One pass over the files, for a subset of the buckets.
struct PartReading<'a> {
    cluster: &'a ClusterFindings,
    limits: &'a BTreeMap<u64, LimitRecord>,
    part: Part,
    buckets_max: usize,
    buckets: HashMap<(u64, u64), Bucket>,
    /// The subsets that did not fit and need passes of their own.
    left: Vec<Part>,
    /// Sums by limit and node.
    totals: HashMap<(u64, usize), Totals>,
}

#[derive(Clone, Debug, Default)]
struct Bucket {
    all: WindowSearch,
    settled: WindowSearch,
    /// The number of partitions that had ended at this bucket's previous event.
    over: usize,
    /// Sums by node. A list suffices, because a key reaches few nodes.
    totals: Vec<(usize, Totals)>,
}

impl PartReading<'_> {
    /// Runs the pass and returns the number of late records.
    fn read(&mut self) -> u64 {
        let cluster = self.cluster;
        let lives: Vec<_> = cluster.lives.iter().collect();
        let node_of = |life: &&Life| cluster.nodes.iter().position(|name| *name == life.begin.node);
        let nodes: Vec<_> =
            lives.iter().map(|life| node_of(life).expect("`nodes` lists every name")).collect();
        let bounds: HashMap<_, _> =
            self.limits.iter().map(|(id, limit)| (*id, bound_of(limit))).collect();
        let sample = Sample::one_in(cluster.sample);
        let mut timeline = Timeline::new(&lives, &cluster.alignment);
        let mut over = 0;
        for event in timeline.by_ref() {
            let Some(bound) = bounds.get(&event.limit) else { continue };
            if !sample.takes(event.hash) || !self.part.holds(event.hash) {
                continue;
            }
            while cluster.unsettled.get(over).is_some_and(|(_, until)| *until < event.at_ns) {
                over += 1;
            }
            let is_settled =
                cluster.unsettled.get(over).is_none_or(|(from, _)| event.at_ns < *from);
            let node = nodes[event.life];
            let bucket = self.buckets.entry((event.limit, event.hash)).or_default();
            bucket.all.record(bound, event.at_ns, event.units, event.is_check, node);
            if bucket.over != over {
                // The ceiling does not apply to a window that spans a partition.
                bucket.settled.restart();
                bucket.over = over;
            }
            if is_settled {
                bucket.settled.record(bound, event.at_ns, event.units, event.is_check, node);
            }
            match bucket.totals.iter_mut().find(|(of, _)| *of == node) {
                Some((_, totals)) => totals.take(&event),
                None => {
                    let mut totals = Totals::default();
                    totals.take(&event);
                    bucket.totals.push((node, totals));
                }
            }
            // Over the memory bound: keep half of the hashes and leave the rest for a later pass.
            while self.buckets.len() > self.buckets_max && self.part.of < 1 << 32 {
                let [kept, left] = self.part.halves();
                self.part = kept;
                self.left.push(left);
                self.buckets.retain(|(_, hash), _| kept.holds(*hash));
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
            by_node: vec![Totals::default(); nodes],
            worst: Vec::new(),
            worst_settled: None,
        }
    }

    fn take(&mut self, hash: u64, bucket: &Bucket, keys: usize) {
        self.keys += 1;
        let bound = self.bound();
        if let Some(window) = bucket.settled.worst() {
            let is_worse =
                |(_, known): &(u64, UsageWindow)| bound.overshoot(window) > bound.overshoot(known);
            if self.worst_settled.as_ref().is_none_or(is_worse) {
                self.worst_settled = Some((hash, *window));
            }
        }
        if let Some(window) = bucket.all.worst() {
            let place = self.worst.partition_point(|(other, known)| {
                (bound.overshoot(known), *other) > (bound.overshoot(window), hash)
            });
            if place < keys {
                self.worst.insert(place, (hash, *window));
                self.worst.truncate(keys);
            }
        }
    }

    /// Returns the worst window to which the ceiling applies, if any.
    pub fn judged(&self, members: usize) -> Option<&(u64, UsageWindow)> {
        if members > 1 { self.worst_settled.as_ref() } else { self.worst.first() }
    }

    /// Returns the bound that an exact limiter would keep.
    pub fn bound(&self) -> RateBound {
        bound_of(&self.limit)
    }

    /// Sums over all nodes.
    pub fn totals(&self) -> Totals {
        self.by_node.iter().fold(Totals::default(), |sum, totals| sum.plus(*totals))
    }
}

fn bound_of(limit: &LimitRecord) -> RateBound {
    RateBound::new(Rate { count: limit.count, period_ns: limit.period_ns }, limit.burst)
}
