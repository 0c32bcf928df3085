//! Draws the checks of a fleet: a background load, and honest bursts amid it.
#![expect(clippy::float_arithmetic, reason = "loads are drawn before a run")]

use std::collections::HashMap;

use compact::CompactSort;

use super::FleetRun;
use super::fault::spells;
use crate::clock::{MS, SECOND};
use crate::workload::{Arrival, NodeSpread, PoissonLoad, WorkloadBuilder, unit};

/// The number of keys of a Zipf load.
pub const ZIPF_KEYS: usize = 100_000;
/// The time from one honest burst to the next.
const BURST_EVERY_NS: u64 = 40 * MS;
/// A user who moves from node to node sends this many checks, and pauses this long between them.
const LOGINS: u64 = 5;
const LOGIN_EVERY_NS: u64 = 100 * MS;

/// How the background load chooses its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FleetKeys {
    /// The k-th of [`ZIPF_KEYS`] keys has the weight 1/k. The first keys exceed most limits.
    Zipf,
    /// Every check is the first of a new key.
    New,
    /// Instead of a steady load, new keys ask for far more than their burst while a host is sick.
    Floods,
}

/// The checks of a run, in time order.
#[derive(Debug)]
pub(super) struct FleetChecks {
    pub(super) arrivals: Vec<Arrival>,
    /// The number of keys.
    pub(super) keys: usize,
    /// The keys from this one on belong to the honest bursts.
    pub(super) first_burst: usize,
}

pub(super) fn draw(run: &FleetRun) -> FleetChecks {
    let mut workload = WorkloadBuilder::new(run.seed);
    let (load, end_ns) = (PoissonLoad::of(run.per_s as f64 * run.nodes as f64), run.for_s * SECOND);
    let mut arrivals = workload.poisson(&NodeSpread::all(run.nodes), load, 0, end_ns).done();
    let first_burst = match run.keys {
        FleetKeys::Zipf => assign_zipf(&mut arrivals, &mut workload),
        FleetKeys::New => {
            arrivals.iter_mut().enumerate().for_each(|(key, arrival)| arrival.key = key);
            arrivals.len()
        }
        FleetKeys::Floods => {
            let keys = add_floods(&mut workload, run);
            arrivals = workload.done();
            keys
        }
    };
    let mut keys = first_burst;
    for index in 0..end_ns / BURST_EVERY_NS {
        let at_ns = index * BURST_EVERY_NS + workload.rng().below(BURST_EVERY_NS);
        add_burst(&mut workload, run, (index, keys), at_ns);
        keys += 1;
    }
    arrivals.extend(workload.done());
    arrivals.compact_sort_by_key(|arrival| arrival.at_ns);
    FleetChecks { arrivals, keys, first_burst }
}

/// Numbers the keys in the order of their first check, and returns how many occur.
fn assign_zipf(arrivals: &mut [Arrival], workload: &mut WorkloadBuilder) -> usize {
    let mut total = 0.0;
    let sum_up = |rank| {
        total += 1.0 / rank as f64;
        total
    };
    let sums: Vec<f64> = (1..=ZIPF_KEYS).map(sum_up).collect();
    let mut keys = HashMap::new();
    for arrival in arrivals {
        let (drawn, next) = (unit(workload.rng()) * total, keys.len());
        arrival.key = *keys.entry(sums.partition_point(|sum| *sum < drawn)).or_insert(next);
    }
    keys.len()
}

/// Adds three floods for each spell of a sick host, and returns the number of their keys.
fn add_floods(workload: &mut WorkloadBuilder, run: &FleetRun) -> usize {
    let burst = run.limit.burst;
    let mut keys = 0;
    for spell in spells(run.for_s * SECOND) {
        let [at_two, at_all, after_earning] = [0, 1, 2].map(|kind| keys + kind);
        // The two ends of the slow link compete.
        for node in 0..2 {
            workload.burst(node, at_two, burst * 3 / 2, spell.start + 10 * MS, 30 * MS);
        }
        // The host earns a large share of this key just before it falls sick.
        workload.burst(0, after_earning, burst / 4, spell.start - 45 * MS, 20 * MS);
        for node in 0..run.nodes {
            workload.burst(node, at_all, burst, spell.start + 20 * MS, MS);
            workload.burst(node, after_earning, burst, spell.start + 35 * MS, MS);
        }
        keys += 3;
    }
    keys
}

/// Adds the checks of an unused `key`, which take at most its burst. Five kinds take turns.
fn add_burst(
    workload: &mut WorkloadBuilder,
    run: &FleetRun,
    (index, key): (u64, usize),
    at_ns: u64,
) {
    let (burst, mut node) = (run.limit.burst, workload.rng().index(run.nodes));
    match index % 5 {
        0 => workload.burst(node, key, burst.div_ceil(2), at_ns, MS),
        1 => workload.burst(node, key, burst, at_ns, MS),
        2 => {
            for _ in 0..burst {
                let node = workload.rng().index(run.nodes);
                workload.burst(node, key, 1, at_ns, MS);
            }
        }
        3 => {
            for login in 0..LOGINS.min(burst) {
                workload.one(at_ns + login * LOGIN_EVERY_NS, node, key, 1);
                node = (node + 1) % run.nodes;
            }
        }
        _ => workload.one(at_ns, node, key, (burst * 2).div_ceil(5)),
    }
}
