//! The life in which one host has a wrong clock for some seconds, or lacks the limits.
//!
//! No other host's usage may be lost. What that host has served meanwhile must count too, or each list must say
//! that it is partial. Before the mistake, none may say so. The usual faults follow it.

use limiter::internals::{KeyReport, ListedPeriod};
use limiter::{Limit, Overdraft, Plan, Quota, Unmatched};
use rng::Rng;

use super::LifeRun;
use super::drive::LifeDriver;
use super::periods::{SPANS, calendar_limit, limit_name};
use crate::clock::{MS, SECOND};
use crate::fingerprint::RunFingerprint;
use crate::process::KeyRequest;
use crate::scenario::{LimitSpec, MIDNIGHT_NS};

const KEYS: usize = 12;
const ACCOUNTS: usize = SPANS.len() * KEYS;
/// The days by which a wrong clock is ahead. They lead into the next, the former and distant periods, and to 1970.
const WRONG_DAYS: [i64; 8] = [1, -1, 2, 35, -20, 400, -400, -20_000];
const DAY_MS: i64 = 86_400_000;
const QUIET_NS: u64 = 4 * SECOND;
/// The buckets follow the right clock once it has held as long as the wrong one. The peers then get the mark.
const MENDED_NS: u64 = 9 * SECOND;
/// A new process trusts its clock after a minute, in which a stored bucket keeps the period of a wrong one.
const FIRST_HOLD_NS: u64 = 62 * SECOND;

#[derive(Clone, Copy, Debug)]
enum Mistake {
    Clock { ahead_days: i64, is_from_boot: bool },
    NoLimits { is_from_start: bool },
}

/// Which totals must say that they are partial.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Marks {
    None,
    TooLow,
    /// The model does not know what a crash has lost.
    Any,
}

/// Runs the life of `seed`, whose events continue `fingerprint`.
pub(super) fn run(
    seed: u64,
    narrates: bool,
    fingerprint: RunFingerprint,
) -> Result<LifeRun, String> {
    // The hosts replace this limit by `plan` at once.
    let specs = [LimitSpec::balanced(1, 1, SECOND)];
    let mut driver = LifeDriver::new(seed, Rng::new(seed).fork(39), &specs, ACCOUNTS, narrates)?;
    driver.simulation.fingerprint = fingerprint;
    // The counts begin just before the periods do.
    driver.simulation.scenario.unix_ns = MIDNIGHT_NS - SECOND;
    driver.begin_with_plan(plan);
    driver.recover(2 * SECOND, |_| {})?;
    serve(&mut driver, SECOND, None)?;
    driver.recover(SECOND, |_| {})?;
    judge(&mut driver, Marks::None);

    let (node, is_from_start) = (driver.rng.index(driver.hosts.len()), driver.rng.chance(500_000));
    let mistake = if driver.rng.chance(700_000) {
        driver.tally.wrong_clocks += 1;
        Mistake::Clock { ahead_days: driver.rng.one_of(&WRONG_DAYS), is_from_boot: is_from_start }
    } else {
        driver.tally.lacked_limits += 1;
        Mistake::NoLimits { is_from_start }
    };
    driver.narrate(node, || format!("{mistake:?}"));
    mistake.begin(&mut driver, node)?;
    let for_ns = driver.rng.between(1_500, 3_000) * MS;
    serve(&mut driver, for_ns, Some(node))?;
    mistake.end(&mut driver, node);
    driver.recover(MENDED_NS, |_| {})?;
    judge(&mut driver, Marks::TooLow);

    driver.run_round(|driver| request(driver, None))?;
    driver.recover(QUIET_NS, |_| {})?;
    let end_ns = driver.simulation.now_ns + FIRST_HOLD_NS;
    while lists_another_period(&mut driver) && driver.simulation.now_ns < end_ns {
        driver.recover(QUIET_NS, |_| {})?;
    }
    judge(&mut driver, Marks::Any);
    Ok(driver.finish())
}

fn plan(overdraft: &Overdraft) -> Plan {
    let limits = [0, 1].map(|index| calendar_limit(index, overdraft));
    Plan::compile(limits.to_vec(), Unmatched::Deny).expect("the limits are valid")
}

fn plan_without_limits(_: &Overdraft) -> Plan {
    let limit = Limit::new("other", Quota::Unlimited);
    Plan::compile(vec![limit], Unmatched::Allow).expect("the limit is valid")
}

impl Mistake {
    fn begin(self, driver: &mut LifeDriver, node: usize) -> Result<(), String> {
        match self {
            Self::Clock { ahead_days, is_from_boot } => {
                if is_from_boot {
                    driver.reboot(node)?;
                }
                driver.simulation.scenario.walls[node].ahead_ms = ahead_days * DAY_MS;
            }
            Self::NoLimits { is_from_start } => {
                driver.set_plan(node, plan_without_limits);
                if is_from_start {
                    driver.reboot(node)?;
                } else {
                    driver.reload(node);
                }
                driver.oracle.lost(node, 0);
            }
        }
        while !driver.is_awake(node) {
            driver.tick()?;
        }
        Ok(())
    }

    fn end(self, driver: &mut LifeDriver, node: usize) {
        driver.narrate(node, || "is mended".into());
        match self {
            Self::Clock { .. } => driver.simulation.scenario.walls[node].ahead_ms = 0,
            Self::NoLimits { .. } => {
                driver.set_plan(node, plan);
                driver.reload(node);
            }
        }
    }
}

fn serve(driver: &mut LifeDriver, for_ns: u64, mistaken: Option<usize>) -> Result<(), String> {
    let end_ns = driver.simulation.now_ns + for_ns;
    while driver.simulation.now_ns < end_ns {
        request(driver, mistaken);
        driver.tick()?;
    }
    Ok(())
}

/// Sends one check. If the `mistaken` node admits it, it may count or not.
fn request(driver: &mut LifeDriver, mistaken: Option<usize>) {
    let (account, cost) = (driver.rng.index(ACCOUNTS), driver.rng.between(1, 9));
    let Some(mut client) = driver.any_client() else { return };
    if !client.decide(&key_of(account).costing(cost)).is_allowed() {
        return;
    }
    let (now_ns, node) = (client.now_ns(), client.node);
    let answer = client.driver.oracle.answered(now_ns, (node, account), cost.cast_signed());
    if mistaken == Some(node) {
        client.driver.oracle.doubt(answer);
    }
    client.driver.narrate(node, || format!("account {account}: +{cost}"));
}

fn key_of(account: usize) -> KeyRequest {
    KeyRequest::new(account / KEYS, account % KEYS)
}

/// Asks each node for the running total of each key.
fn judge(driver: &mut LifeDriver, marks: Marks) {
    for account in 0..ACCOUNTS {
        let right = driver.oracle.right(account);
        let lists = (0..driver.hosts.len()).filter_map(|node| current(driver, node, account));
        let lists: Vec<_> = lists.collect();
        let is_right = |total: &Total| {
            let is_marked_rightly = match marks {
                Marks::None => !total.is_partial,
                Marks::TooLow => total.is_partial || total.used == *right.end(),
                Marks::Any => true,
            };
            total.is_running && right.contains(&total.used) && is_marked_rightly
        };
        driver.tally.mistakes.count(lists.iter().any(|it| it.is_partial));
        if !lists.iter().all(is_right) {
            driver.violated(&format!("account {account} has served {right:?}, not {lists:?}"));
        }
    }
}

fn lists_another_period(driver: &mut LifeDriver) -> bool {
    let mut each = (0..driver.hosts.len()).flat_map(|node| (0..ACCOUNTS).map(move |it| (node, it)));
    each.any(|(node, account)| current(driver, node, account).is_some_and(|it| !it.is_running))
}

#[derive(Debug)]
struct Total {
    /// Whether it is that of the period that really runs.
    is_running: bool,
    used: i64,
    is_partial: bool,
}

fn current(driver: &mut LifeDriver, node: usize, account: usize) -> Option<Total> {
    let local_ns = driver.simulation.scenario.clocks[node].local(driver.simulation.now_ns);
    let reader = driver.serving(node)?.limiter.usage_reader(&limit_name(account / KEYS));
    let reader = reader.expect("every host has the limit again");
    let KeyReport { period, omissions, .. } =
        reader.report(local_ns, &key_of(account).costing(1), ListedPeriod::Current);
    let period = period.expect("the limit has a calendar");
    Some(Total {
        is_running: period.start_ms * MS == MIDNIGHT_NS,
        used: period.used.cast_signed(),
        is_partial: !omissions.is_empty(),
    })
}
