//! `rlbench customers --settings`: what a lockout and billing days cost, each beside the same limit
//! without the setting.

use std::fmt::Write;

use bench::clock;
use bench::error::BenchError;
use bench::process::Folder;
use limiter::{Limiter, StoreConfig};
use serde::Serialize;

use super::{
    CustomersOptions, KEY_BYTES, LIMIT, check_each, compare, key_of, load, ms_since, settled_bytes,
};
use crate::procfs::Machine;
use crate::report::{Page, Report, Table};

/// The memory cap is this much for each key, and at least a node's default.
const CAP_BYTES_PER_KEY: u64 = 1 << 10;
const CAP_BYTES_MIN: u64 = 1 << 30;

const LOGIN: &str = "[[limit]]\nname = 'login'\nalgorithm = 'sliding-log'\nlimit = '5 per 15m'\n";
const LOCKOUT: &str = "lockout = ['15m', '1h', '12h']";
const MONTHLY: &str = "[[limit]]\nname = 'api'\nalgorithm = 'fixed-window'\n\
                       limit = '10000 per calendar-month'\ntime_zone = 'Europe/Berlin'\n\
                       customers = 'customers.csv'\n\
                       plan = [{ name = 'p0', limit = '20000 per calendar-month' }, \
                       { name = 'p1', limit = '30000 per calendar-month' }, \
                       { name = 'p2', limit = '50000 per calendar-month' }]\n";
const BILLING_DAYS: &str = "columns = { billing_day = 'started' }";

const SCENARIOS: [Scenario; 3] = [
    Scenario {
        name: "lockout, every key blocked",
        limit: LOGIN,
        setting: LOCKOUT,
        checks: 6,
        blocks: 1,
    },
    Scenario {
        name: "lockout, no key blocked",
        limit: LIMIT,
        setting: LOCKOUT,
        checks: 1,
        blocks: 0,
    },
    Scenario { name: "billing days", limit: MONTHLY, setting: BILLING_DAYS, checks: 1, blocks: 0 },
];

/// A limit, and the line to add to it.
struct Scenario {
    name: &'static str,
    limit: &'static str,
    setting: &'static str,
    /// The checks of each key before the measurement.
    checks: u64,
    /// The blocks that they start for each key, with the setting.
    blocks: u64,
}

/// The report of `rlbench customers --settings`.
#[derive(Debug, Serialize)]
pub(crate) struct SettingsReport {
    machine: Machine,
    cases: Vec<SettingCase>,
}

/// Each pair has the figure without the setting, and then with it.
#[derive(Debug, Serialize)]
struct SettingCase {
    name: &'static str,
    keys: u64,
    /// Only for a limit with a table.
    load_ms: Option<[f64; 2]>,
    /// The growth of resident memory, by the table, the buckets and the blocks.
    bytes_per_key: [f64; 2],
    check_ns: [f64; 2],
    /// The median of the ratios within rounds.
    check_ratio: f64,
}

/// Runs the benchmark.
///
/// # Errors
/// Fails if the files cannot be written or read, or if a key lacks its bucket or block.
pub(crate) fn run(options: &CustomersOptions) -> Result<SettingsReport, BenchError> {
    let mut cases = Vec::new();
    for &rows in &options.rows {
        let folder = Folder::new()?;
        folder.write("customers.csv", &table_with_dates(rows))?;
        let keys: Vec<u8> = (0..rows).flat_map(|row| key_of(row).into_bytes()).collect();
        for scenario in &SCENARIOS {
            cases.push(scenario.measure(&folder, keys.as_chunks().0)?);
        }
    }
    Ok(SettingsReport { machine: Machine::this(), cases })
}

/// Each of the three plans meets each of the 31 days.
fn table_with_dates(rows: u64) -> String {
    let mut text = String::from("key,plan,started\n");
    for row in 0..rows {
        let _ = writeln!(text, "{},p{},2024-03-{:02}", key_of(row), row % 3, row % 31 + 1);
    }
    text
}

impl Scenario {
    fn measure(
        &self,
        folder: &Folder,
        keys: &[[u8; KEY_BYTES]],
    ) -> Result<SettingCase, BenchError> {
        let before = settled_bytes()?;
        let (without, without_ms) = Self { setting: "", blocks: 0, ..*self }.fill(folder, keys)?;
        let between = settled_bytes()?;
        let (with, with_ms) = self.fill(folder, keys)?;
        let growth = [between.saturating_sub(before), settled_bytes()?.saturating_sub(between)];
        let cost = compare([&without, &with], keys, 1);
        Ok(SettingCase {
            name: self.name,
            keys: keys.len() as u64,
            load_ms: with.plan().rules()[0].customers().map(|_| [without_ms, with_ms]),
            bytes_per_key: growth.map(|bytes| bytes as f64 / keys.len() as f64),
            check_ns: [cost.plain_ns, cost.customer_ns],
            check_ratio: cost.ratio,
        })
    }

    /// Returns a limiter that has checked all `keys`, and the milliseconds that it took to load.
    fn fill(
        &self,
        folder: &Folder,
        keys: &[[u8; KEY_BYTES]],
    ) -> Result<(Limiter, f64), BenchError> {
        let count = keys.len() as u64;
        let file = folder.write("cluster.toml", &[self.limit, self.setting].concat())?;
        let store = StoreConfig::new(CAP_BYTES_MIN.max(count * CAP_BYTES_PER_KEY), [7; 16]);
        let started_ns = clock::now_ns();
        let limiter = Limiter::new(load(&file)?, store);
        let load_ms = ms_since(started_ns);
        limiter.set_wall(clock::now_ns(), clock::unix_ns());
        (0..self.checks).for_each(|_| check_each(&limiter, keys, 1));

        let blocks: u64 = limiter.plan().blocks_started().map(|(_, blocks)| blocks).sum();
        let entries = limiter.usage().entries;
        if blocks != count * self.blocks || entries != count + blocks {
            let found = format!("{count} keys have {entries} entries and {blocks} blocks");
            return Err(BenchError::because(format!("cannot measure `{}`", self.name), found));
        }
        Ok((limiter, load_ms))
    }
}

impl Report for SettingsReport {
    fn page(&self) -> Page {
        let table = Table::of(self.cases.iter().flat_map(|it| [(it, 0), (it, 1)]))
            .label("case", |(it, _)| it.name)
            .label("setting", |&(_, side)| ["without", "with"][side])
            .column("keys", |(it, _)| it.keys)
            .column("load ms", |&(it, side)| it.load_ms.map(|ms| ms[side]))
            .column("resident bytes/key", |&(it, side)| it.bytes_per_key[side])
            .column("ns/check", |&(it, side)| it.check_ns[side])
            .column("ratio", |&(it, side)| [1.0, it.check_ratio][side]);
        Page::new(format!("the limiter on {}", self.machine)).table(table)
    }

    fn holds(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_scenario_gives_each_key_its_bucket_and_blocks() {
        let folder = Folder::new().unwrap();
        folder.write("customers.csv", &table_with_dates(100)).unwrap();
        let keys: String = (0..100).map(key_of).collect();
        for scenario in &SCENARIOS {
            scenario.fill(&folder, keys.as_bytes().as_chunks().0).unwrap();
        }
    }
}
