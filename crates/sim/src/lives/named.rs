//! The life in which checks name their plans, and keep changing them.
//!
//! It has the faults of the other lives, and in one life of four a flood of strangers that overfills the store.
//! Under the largest plan, every node must then count all that any plan has admitted.

use limiter::{Limit, Op, Overdraft, Plan, Request, Selector, Unmatched};
use rng::Rng;

use super::LifeRun;
use super::client::LifeClient;
use super::drive::LifeDriver;
use super::plain::{ALGORITHMS, YEAR_NS};
use crate::clock::SECOND;
use crate::fingerprint::RunFingerprint;
use crate::process::KeyRequest;
use crate::scenario::{LimitSpec, endpoint};

/// Each has so many units a year, so that nothing refills within a run. The limits lack the last one, which
/// therefore has their own quota.
const PLANS: [(&str, u64); 4] =
    [("large", 2_000), ("medium", 1_500), ("small", 10), ("unknown", 40)];
/// The plans before this index are known, so a flood must not evict their keys.
const UNKNOWN: usize = 3;
/// Each limit has so many.
const KEYS: usize = 3;
const ACCOUNTS: usize = ALGORITHMS.len() * KEYS;
const ROUNDS: usize = 2;
/// The store of a life with floods, and the new keys of each of its ticks.
const FLOODED_ENTRIES: u64 = 512;
const FLOOD_KEYS_PER_TICK: usize = 2;
const QUIET_NS: u64 = 4 * SECOND;

/// Runs the life of `seed`, whose events continue `fingerprint`.
pub(super) fn run(
    seed: u64,
    narrates: bool,
    fingerprint: RunFingerprint,
) -> Result<LifeRun, String> {
    // The hosts replace this limit by `plan` at once.
    let specs = [LimitSpec::balanced(1, 1, SECOND)];
    let mut driver = LifeDriver::new(seed, Rng::new(seed).fork(37), &specs, ACCOUNTS, narrates)?;
    driver.simulation.fingerprint = fingerprint;
    let has_floods = driver.rng.chance(250_000);
    if has_floods {
        driver.simulation.scenario.entries_min = FLOODED_ENTRIES;
        driver.tally.floods += 1;
    }
    driver.narrate(0, || format!("checks name their plans; floods: {has_floods}"));
    driver.begin_with_plan(plan);
    driver.recover(SECOND, |_| {})?;
    let mut clients = NamingClients { plans: [0; ACCOUNTS], has_floods, flooded: 0 };
    for _ in 0..ROUNDS {
        driver.run_round(|driver| clients.act(driver))?;
        driver.recover(QUIET_NS, |_| {})?;
        (0..ACCOUNTS).for_each(|account| judge(&mut driver, account));
    }
    Ok(driver.finish())
}

fn plan(overdraft: &Overdraft) -> Plan {
    let limits = ALGORITHMS.into_iter().enumerate().map(|(index, algorithm)| {
        let quota = |units| LimitSpec::balanced(units, units, YEAR_NS).by(algorithm).quota();
        let plans = PLANS[..UNKNOWN].iter().map(|(name, units)| (*name, quota(*units)));
        Limit::new(format!("limit-{index}"), quota(PLANS[UNKNOWN].1))
            .with_selector(Selector::default().with_endpoints([endpoint(index)]))
            .with_overdraft(overdraft.clone())
            .with_named_plans("plan", plans)
    });
    Plan::compile(limits.collect(), Unmatched::Deny).expect("the limits are valid")
}

struct NamingClients {
    /// The plan that each account has now.
    plans: [usize; ACCOUNTS],
    has_floods: bool,
    /// The keys that the flood has used up.
    flooded: usize,
}

impl NamingClients {
    fn act(&mut self, driver: &mut LifeDriver) {
        let account = driver.rng.index(ACCOUNTS);
        // The first key of each limit alternates as fast as it can.
        if driver.rng.chance(if account.is_multiple_of(KEYS) { 1_000_000 } else { 100_000 }) {
            let plan = driver.rng.index(if self.has_floods { UNKNOWN } else { PLANS.len() });
            driver.tally.plan_changes += u64::from(plan != self.plans[account]);
            self.plans[account] = plan;
        }
        let Some(mut client) = driver.any_client() else { return };
        check(&mut client, account, self.plans[account]);
        for _ in 0..if self.has_floods { FLOOD_KEYS_PER_TICK } else { 0 } {
            self.flooded += 1;
            let stranger = KeyRequest::new(self.flooded % ALGORITHMS.len(), KEYS + self.flooded);
            // They use more of their quota than any customer of a large plan.
            client.decide(&stranger.costing(3));
        }
    }
}

fn key_of(account: usize) -> KeyRequest {
    KeyRequest::new(account / KEYS, account % KEYS)
}

fn naming(key: &KeyRequest, cost: u64, plan: usize) -> Request<'_> {
    key.costing(cost).with_attribute(b"plan", PLANS[plan].0.as_bytes())
}

/// Sends a check of `account`. No plan may show less usage than its node surely has.
fn check(client: &mut LifeClient<'_>, account: usize, plan: usize) {
    let (name, units) = PLANS[plan];
    let cost = client.driver.rng.between(1, 5);
    let reply = client.decide(&naming(&key_of(account), cost, plan));
    let node = client.node;
    let now_ns = client.now_ns();
    if reply.is_allowed() {
        client.driver.oracle.answered(now_ns, (node, account), cost.cast_signed());
    }
    client
        .driver
        .narrate(node, || format!("account {account}: {cost} as {name}: {:?}", reply.reason));
    let least = client.driver.oracle.least_at(node, account);
    if reply.remaining > (units.cast_signed() - least).max(0) {
        let what = format!(
            "account {account}: node {node} has used {least} of {units}, but says {reply:?}"
        );
        client.driver.violated(&what);
    }
}

/// Peeks under the largest plan at each node of a cluster that has recovered.
fn judge(driver: &mut LifeDriver, account: usize) {
    let key = key_of(account);
    let peek = naming(&key, 1, 0).with_op(Op::Peek);
    let nodes = 0..driver.hosts.len();
    let left = nodes.filter_map(|node| Some(driver.client(node)?.decide(&peek).remaining));
    let used: Vec<_> = left.map(|units| PLANS[0].1.cast_signed() - units).collect();
    let right = driver.oracle.right(account);
    driver.tally.named.count(right.start() != right.end());
    if !used.iter().all(|units| *units == used[0] && right.contains(units)) {
        let algorithm = ALGORITHMS[account / KEYS].as_str();
        driver.violated(&format!(
            "account {account}, {algorithm}: {used:?} used, right is {right:?}"
        ));
    } else if let Some(units) = used.first() {
        driver.oracle.agreed(driver.simulation.now_ns, account, *units);
    }
}
