//! Reads what a run cost the nodes and the machine, from the nodes' metrics and from `/proc`.

use load_test::clock::{self, NS_PER_S};
use load_test::error::BenchError;
use load_test::local::{LocalCluster, LocalNode};
use load_test::units::percent;
use serde::Serialize;

use crate::procfs::{MachineTime, ProcessActivity};

/// The cost of one run. Rates are means over the nodes, including those without load.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(crate) struct NodeFigures {
    /// The checks that the nodes count as deferred, in percent of all decided checks.
    pub(crate) deferred_percent: f64,
    /// Batches that a node sent. Each goes to every peer.
    pub(crate) batches_per_s: f64,
    /// CPU time of a node, in percent of one CPU.
    pub(crate) cpu_percent: f64,
    /// Partitions, resyncs and joins of all nodes.
    pub(crate) splits: u64,
    /// Idle time of the whole machine.
    pub(crate) idle_percent: f64,
}

/// The counters of a cluster and its machine at one moment.
#[derive(Debug)]
pub(crate) struct ClusterReading {
    at_ns: u64,
    machine: MachineTime,
    nodes: Vec<NodeReading>,
}

#[derive(Debug)]
struct NodeReading {
    activity: ProcessActivity,
    deferred: u64,
    batches: u64,
    splits: u64,
}

impl ClusterReading {
    /// Reads the current counters.
    ///
    /// # Errors
    /// Fails if a node has exited or does not report its metrics.
    pub(crate) fn of(cluster: &LocalCluster) -> Result<Self, BenchError> {
        Ok(Self {
            at_ns: clock::now_ns(),
            machine: MachineTime::now()?,
            nodes: cluster.nodes().iter().map(NodeReading::of).collect::<Result<_, _>>()?,
        })
    }

    /// The cost since `before`, in which the nodes decided `checks` checks.
    pub(crate) fn since(&self, before: &Self, checks: u64) -> NodeFigures {
        let pairs = || self.nodes.iter().zip(&before.nodes);
        let increase = |counter: fn(&NodeReading) -> u64| -> u64 {
            pairs().map(|(now, before)| counter(now) - counter(before)).sum()
        };
        let node_ns = (self.at_ns - before.at_ns) * self.nodes.len() as u64;
        let per_s = |count: u64| count as f64 * NS_PER_S as f64 / node_ns as f64;
        let cpu_ns = pairs().map(|(now, before)| now.activity.cpu_ns_since(&before.activity)).sum();
        let machine = self.machine.since(before.machine);
        NodeFigures {
            deferred_percent: percent(increase(|node| node.deferred), checks.max(1)),
            batches_per_s: per_s(increase(|node| node.batches)),
            cpu_percent: percent(cpu_ns, node_ns),
            splits: increase(|node| node.splits),
            idle_percent: percent(machine.idle, machine.total),
        }
    }
}

impl NodeReading {
    fn of(node: &LocalNode) -> Result<Self, BenchError> {
        let metrics = node.metrics()?;
        let value = |series: &str| metrics.value(&format!("rlnode_cluster_{series}"));
        Ok(Self {
            activity: ProcessActivity::of(node.pid())?,
            deferred: value("held_total")?,
            batches: value("batches_total{direction=\"sent\"}")?,
            splits: value("splits_total")? + value("heals_total")? + value("joins_total")?,
        })
    }
}
