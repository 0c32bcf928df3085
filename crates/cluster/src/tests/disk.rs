//! What a node stores, and how its next process loads that.

use limiter::internals::{LoadMode, SaveScope, SavedBucket, SavedHistory, StorePart};
use limiter::{Limit, Quota, Rate, Window};

use super::network::Network;
use crate::config::{MS, SECOND};
use crate::{NodeSettings, Restored};

const YEAR_NS: u64 = 365 * 86_400 * SECOND;

/// 300 units a year, by each algorithm.
pub(super) fn quotas() -> [Quota; 4] {
    [
        Quota::TokenBucket { rate: Rate { count: 300, period_ns: YEAR_NS }, burst: 300 },
        Quota::FixedWindow { limit: 300, window: Window::Period(YEAR_NS) },
        Quota::SlidingWindow { limit: 300, period_ns: YEAR_NS },
        Quota::SlidingLog { limit: 300, period_ns: YEAR_NS },
    ]
}

pub(super) struct Disk {
    pub(super) buckets: Vec<SavedBucket>,
    /// A journal of format 1 has none.
    pub(super) history: Vec<SavedHistory>,
    saved_ns: u64,
    is_unshared: bool,
}

impl Disk {
    pub(super) fn save(net: &mut Network, name: &str) -> Self {
        let (saved_ns, mut buckets, mut history) = (net.now_ns, Vec::new(), Vec::new());
        let node = net.node(name);
        let saver = node.limiter.saver();
        saver.save_lasting(saved_ns, (StorePart::START, usize::MAX), &mut buckets);
        saver.save_origins(SaveScope::All, &mut history);
        saver.save_tail(SaveScope::All, (0, usize::MAX), &mut history);
        let is_unshared = node.cluster.has_unshared_usage();
        Self { buckets, history, saved_ns, is_unshared }
    }

    /// Stops a node in order, and returns what it has saved.
    pub(super) fn after_stop(net: &mut Network, name: &'static str) -> Self {
        let now_ns = net.now_ns;
        net.node(name).cluster.leave(now_ns);
        net.run(100 * MS);
        let disk = Self::save(net, name);
        net.crash(name);
        disk
    }

    /// Starts a node with this usage, and one limit of `quota`.
    pub(super) fn start(
        &self,
        net: &mut Network,
        (name, config): (&'static str, NodeSettings),
        quota: &Quota,
    ) {
        net.start(name, config, vec![Limit::new("l", quota.clone())]);
        self.load(net, name);
    }

    /// Loads this usage into a node that has just started.
    pub(super) fn load(&self, net: &mut Network, name: &str) {
        let (now_ns, age_ns) = (net.now_ns, net.now_ns - self.saved_ns);
        let node = net.node(name);
        node.limiter.saver().load(now_ns, age_ns, &self.buckets, LoadMode::Replace);
        node.limiter.saver().load_history(now_ns, &self.history);
        let is_unshared = self.is_unshared;
        node.cluster.restore(now_ns, Restored { age_ns: Some(age_ns), is_unshared });
    }
}
