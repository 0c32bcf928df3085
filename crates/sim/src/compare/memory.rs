//! How much memory an algorithm takes for a key, as the limiter itself counts it.

use limiter::{Request, Usage};

use super::SimAlgorithm;
use super::exact_node::ExactNode;
use super::lane::store;
use super::parameters::ComparedParameters;
use crate::workload::Arrival;

/// The number of keys that make the same calls. They fill a table of 2,048 places to about the
/// average load factor. Dividing by four keeps that load factor in a smaller table.
const KEYS: usize = 1_500;
const KEYS_MIN: usize = 20;
/// Bounds the work of one measurement: more calls mean fewer keys.
const DECISIONS_MAX: usize = 100_000;

/// The memory of the tables when they were largest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TableMemory {
    /// Bytes of the tables.
    pub bytes: u64,
    /// The keys in the tables at that time.
    pub keys: u64,
    /// The calls that shared the overflow bucket because the store was full.
    pub overflowed: u64,
}

impl TableMemory {
    /// Bytes per key, rounded up.
    pub fn bytes_per_key(&self) -> u64 {
        self.bytes.div_ceil(self.keys.max(1))
    }

    /// Keeps `usage` if it has more bytes, or the same bytes and more keys.
    pub(super) fn sample(&mut self, usage: Usage) {
        if (usage.table_bytes, usage.entries) > (self.bytes, self.keys) {
            (self.bytes, self.keys) = (usage.table_bytes, usage.entries);
        }
    }
}

/// Replays the busiest period of `arrivals` for many keys. A single key would only measure the
/// minimum size of a table.
pub(super) fn measure(
    algorithm: SimAlgorithm,
    parameters: &ComparedParameters,
    start_unix_ns: u64,
    arrivals: &[Arrival],
) -> Result<TableMemory, String> {
    let arrivals = fullest(arrivals, parameters.rate.period_ns);
    let mut keys = KEYS;
    while keys > KEYS_MIN && keys * arrivals.len() > DECISIONS_MAX {
        keys /= 4;
    }
    let names: Vec<String> = (0..keys).map(|key| format!("client-{key}")).collect();
    let store = store(keys as u64 * 2);
    let mut node = ExactNode::new(parameters.plan(algorithm)?, store, start_unix_ns);
    let mut memory = TableMemory::default();
    for arrival in arrivals {
        let unix_ns = start_unix_ns.saturating_add(arrival.at_ns);
        for name in &names {
            let request = Request::check(b"", name.as_bytes()).with_cost(arrival.cost);
            node.decide(unix_ns, &request).map_err(|error| error.to_string())?;
        }
        memory.sample(node.limiter().usage());
    }
    Ok(memory)
}

/// The arrivals of the busiest period.
fn fullest(arrivals: &[Arrival], period_ns: u64) -> &[Arrival] {
    let (mut first, mut fullest) = (0, 0..0);
    for (index, arrival) in arrivals.iter().enumerate() {
        while arrival.at_ns - arrivals[first].at_ns >= period_ns {
            first += 1;
        }
        if index + 1 - first > fullest.len() {
            fullest = first..index + 1;
        }
    }
    &arrivals[fullest]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fullest_period_is_found() {
        let arrival = |at_ns| Arrival { at_ns, node: 0, key: 0, cost: 1 };
        let arrivals = [0, 10, 12, 19, 20, 31].map(arrival);
        assert_eq!(fullest(&arrivals, 10), &[10, 12, 19].map(arrival));
        assert!(fullest(&[], 10).is_empty());
    }

    #[test]
    fn the_largest_tables_count() {
        let usage = |entries, table_bytes| {
            let mut usage = Usage::default();
            usage.entries = entries;
            usage.table_bytes = table_bytes;
            usage
        };
        let mut memory = TableMemory::default();
        for seen in [usage(1, 100), usage(3, 100), usage(2, 100), usage(2, 80)] {
            memory.sample(seen);
        }
        assert_eq!((memory.bytes, memory.keys, memory.bytes_per_key()), (100, 3, 34));
    }
}
