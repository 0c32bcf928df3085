//! A cluster with one limit that does not refill, for tests that add up usage.

use limiter::{Limit, Quota};

use super::disk::{Disk, quotas};
use super::network::{Network, config};
use crate::NodeSettings;
use crate::config::SECOND;

pub(super) const FIVE: [&str; 5] = ["a", "b", "c", "d", "e"];

/// A cluster that has run for so long that its nodes no longer hold their tails.
pub(super) struct Fleet {
    pub(super) net: Network,
    pub(super) names: &'static [&'static str],
    pub(super) quota: Quota,
    pub(super) settings: NodeSettings,
}

impl Fleet {
    /// Members are forgotten after two seconds.
    pub(super) fn each(size: usize) -> impl Iterator<Item = Self> {
        Self::with(size, NodeSettings { forget_after_ns: 2 * SECOND, ..config("", size) })
    }

    pub(super) fn with(size: usize, settings: NodeSettings) -> impl Iterator<Item = Self> {
        quotas().into_iter().map(move |quota| {
            let mut fleet = Self {
                net: Network::new(),
                names: &FIVE[..size],
                quota,
                settings: settings.clone(),
            };
            fleet.net.walls.extend(FIVE.map(|name| (name, 0)));
            fleet.names.iter().for_each(|name| fleet.start_empty(name));
            fleet.net.run(4 * SECOND);
            fleet
        })
    }

    pub(super) fn settings(&self, name: &str) -> NodeSettings {
        NodeSettings { node: name.into(), ..self.settings.clone() }
    }

    pub(super) fn start_empty(&mut self, name: &'static str) {
        self.net.start(name, self.settings(name), vec![Limit::new("l", self.quota.clone())]);
    }

    pub(super) fn start(&mut self, name: &'static str, disk: &Disk) {
        let settings = self.settings(name);
        disk.start(&mut self.net, (name, settings), &self.quota);
    }

    pub(super) fn stop(&mut self, name: &'static str) -> Disk {
        Disk::after_stop(&mut self.net, name)
    }

    pub(super) fn spend(&mut self, name: &str, units: usize) {
        self.net.spend_all(name, units);
        self.net.run(SECOND);
    }

    pub(super) fn cut_off(&mut self, name: &'static str) {
        self.names.iter().for_each(|other| self.net.partition(name, other));
        self.net.run(SECOND);
    }

    pub(super) fn forks(&self) -> u64 {
        self.names.iter().map(|name| self.net.counts(name).forks).sum()
    }

    /// Ends all partitions, and asserts that all nodes count `units`.
    #[track_caller]
    pub(super) fn assert_used(&mut self, units: u64) {
        self.net.reconnect();
        self.net.run(6 * SECOND);
        for name in self.names {
            let found = (self.net.members(name).0, 300 - self.net.level_key(name, b"alice"));
            assert_eq!(found, (self.names.len(), units), "{name}, {:?}", self.quota);
        }
    }
}

/// A fleet with the real hold, whose groups forget each other within seconds.
pub(super) fn holding(size: usize, forget_isolated_after_ns: Option<u64>) -> Fleet {
    let (forget_after_ns, keep_for_ns) = (2 * SECOND, crate::DEFAULT_KEEP_FOR_NS);
    let settings =
        NodeSettings { forget_after_ns, forget_isolated_after_ns, keep_for_ns, ..config("", size) };
    Fleet::with(size, settings).next().unwrap()
}
