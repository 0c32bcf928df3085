//! Sums up the peaks of the buckets of one limit, override or plan.

use std::cmp::Reverse;

use compact::SortedMap;
use config::is_shared_key;
use limiter::internals::Rule;
use limiter::{Limit, Plan};

use super::demands::Bucket;
use super::doubts::ProxySigns;
use super::peak::Shape;
use super::report::{CallerReport, Candidate, Suggestion};
use super::swarm::SwarmSigns;

/// Peaks that differ by less than one part in this many share a point of the curve.
const CURVE_STEPS: u64 = 50;

pub(super) struct Tally<'p> {
    pub(super) rule: &'p Rule,
    pub(super) limit: &'p Limit,
    plan_name: Option<&'p str>,
    pub(super) shape: Shape<'p>,
    pub(super) callers: u64,
    callers_by_peak: SortedMap<u64, u64>,
    /// The highest come first, with the [samples](Bucket::samples) of their calls.
    busiest: SortedMap<Reverse<Rank>, Vec<u64>>,
    listed_max: usize,
    pub(super) proxy_signs: ProxySigns,
    pub(super) swarm_signs: SwarmSigns,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    pub(super) peak: u64,
    pub(super) calls: u64,
    hash: u64,
}

impl<'p> Tally<'p> {
    pub(super) fn new(
        plan: &'p Plan,
        rule: &'p Rule,
        plan_name: Option<&'p str>,
        shape: Shape<'p>,
        listed_max: usize,
    ) -> Self {
        Self {
            rule,
            limit: &plan.limits()[rule.at().limit],
            plan_name,
            shape,
            callers: 0,
            callers_by_peak: SortedMap::new(),
            busiest: SortedMap::new(),
            listed_max,
            proxy_signs: ProxySigns::default(),
            swarm_signs: SwarmSigns::default(),
        }
    }

    pub(super) fn add(&mut self, bucket: &Bucket, peak: u64) {
        self.callers += 1;
        *self.callers_by_peak.entry(peak).or_default() += 1;
        self.proxy_signs.add(bucket);
        self.swarm_signs.add(bucket.calls, peak);
        let rank = Rank { peak, calls: bucket.calls, hash: bucket.hash };
        self.busiest.insert(Reverse(rank), bucket.samples.clone());
        if self.busiest.len() > self.listed_max {
            self.busiest.pop_last();
        }
    }

    pub(super) fn is_shared(&self) -> bool {
        is_shared_key(self.limit.key())
    }

    /// The smallest limit that spares `per_mille` of the callers.
    pub(super) fn sparing(&self, per_mille: u64) -> u64 {
        let mut spared = 0;
        for (peak, callers) in &self.callers_by_peak {
            spared += callers;
            if spared * 1_000 >= self.callers * per_mille {
                return *peak;
            }
        }
        unreachable!("the highest peak spares all, and a tally has a caller")
    }

    /// The callers for [`Suggestion::busiest`], with the samples of their calls.
    pub(super) fn listed(&self) -> impl Iterator<Item = (Rank, &[u64])> {
        let first_figure = self.sparing(990);
        // Among few callers, a scraper sets even the first figure, and the reader must see that.
        let threshold = if first_figure == self.sparing(1_000) { 0 } else { first_figure };
        let busiest = self.busiest.iter().map(|(Reverse(rank), samples)| (*rank, &samples[..]));
        busiest.filter(move |(rank, _)| rank.peak > threshold)
    }

    pub(super) fn to_report(
        &self,
        busiest: Vec<CallerReport>,
        warnings: Vec<String>,
    ) -> Suggestion {
        Suggestion {
            limit: self.rule.label().to_owned(),
            plan: self.plan_name.map(str::to_owned),
            unit: self.limit.unit().to_owned(),
            shared: self.is_shared(),
            callers: self.callers,
            configured: self.candidate(self.shape.configured),
            spares_99: self.candidate(self.sparing(990)),
            spares_99_9: self.candidate(self.sparing(999)),
            spares_all: self.candidate(self.sparing(1_000)),
            busiest,
            curve: self.curve(),
            warnings,
        }
    }

    fn candidate(&self, count: u64) -> Candidate {
        let above = self.callers_by_peak.iter().filter(|(peak, _)| **peak > count);
        Candidate {
            count,
            burst: self.shape.burst_at(count),
            text: self.shape.describe(count),
            hits: above.map(|(_, callers)| callers).sum(),
        }
    }

    fn curve(&self) -> Vec<(u64, u64)> {
        let mut curve = Vec::new();
        let mut hits = self.callers;
        let mut peaks = self.callers_by_peak.iter().peekable();
        while let Some((&first, callers)) = peaks.next() {
            hits -= callers;
            let mut limit = first;
            while let Some((&near, callers)) =
                peaks.next_if(|it| it.0 - first < first / CURVE_STEPS)
            {
                hits -= callers;
                limit = near;
            }
            curve.push((limit, hits));
        }
        curve
    }
}
