//! The plain life: five limits that never change, under checks, refunds, grants and resets.

use limiter::internals::BucketId;
use limiter::{Op, Operation};
use rng::Rng;

use super::LifeRun;
use super::drive::LifeDriver;
use crate::clock::SECOND;
use crate::process::{KeyRequest, scratch_member};
use crate::scenario::{LimitSpec, SimAlgorithm};

/// Every limit has this many units a year, so that nothing refills within a run.
const UNITS: u64 = 2_000;
pub(super) const YEAR_NS: u64 = 365 * 86_400 * SECOND;
pub(super) const ALGORITHMS: [SimAlgorithm; 5] = [
    SimAlgorithm::TokenBucket,
    SimAlgorithm::LeakyBucket,
    SimAlgorithm::FixedWindow,
    SimAlgorithm::SlidingWindow,
    SimAlgorithm::SlidingLog,
];
const KEYS: usize = 12 * ALGORITHMS.len();
/// Only these first keys get refunds and grants that overlap other returns.
const WILD_KEYS: usize = 2 * ALGORITHMS.len();
const ROUNDS: usize = 3;
/// The nodes must agree once they have been whole for this long.
const QUIET_NS: u64 = 4 * SECOND;

pub(super) fn run(seed: u64, narrates: bool) -> Result<LifeRun, String> {
    let specs =
        ALGORITHMS.map(|algorithm| LimitSpec::balanced(UNITS, UNITS, YEAR_NS).by(algorithm));
    let mut driver = LifeDriver::new(seed, Rng::new(seed).fork(30), &specs, KEYS, narrates)?;
    let plan = driver.simulation.scenario.plan(0).map_err(|error| format!("{error:?}"))?;
    let scratch = scratch_member(plan);
    let key = |key| {
        let request = KeyRequest::new(key % ALGORITHMS.len(), key);
        request.bucket(&scratch).map(|bucket| (request, bucket))
    };
    let keys: Vec<_> = (0..KEYS).map(key).collect::<Option<_>>().ok_or("a key has no bucket")?;
    if driver.rng.chance(250_000) {
        // The nodes form their clusters apart.
        driver.split(8 * SECOND);
    }
    for _ in 0..ROUNDS {
        driver.run_round(|driver| {
            if driver.rng.chance(500_000) {
                request(driver, &keys);
            }
        })?;
        driver.recover(QUIET_NS, |_| {})?;
        judge(&mut driver, &keys);
    }
    Ok(driver.finish())
}

/// Sends one random request to one random node.
fn request(driver: &mut LifeDriver, keys: &[(KeyRequest, BucketId)]) {
    let node = driver.rng.index(driver.hosts.len());
    let key = driver.rng.index(KEYS);
    let Some(mut client) = driver.client(node) else { return };
    let LifeDriver { rng, oracle, .. } = &mut *client.driver;
    let cost = rng.between(1, 5);
    let kind = rng.below(16);
    let may_return = key < WILD_KEYS || oracle.has_returns(node, key);
    let least = oracle.least_at(node, key);
    let request = keys[key].0.costing(cost);
    let signed = cost.cast_signed();
    let units = match kind {
        0 => -client.operate(&Operation::Reset { request, limit: None }),
        1 if may_return => -client.operate(&Operation::Grant { request, limit: None, units: cost }),
        // The answer to a refund does not say how much it returns.
        2 if may_return && least > signed => {
            client.decide(&request.with_op(Op::Refund));
            -signed
        }
        _ => signed * i64::from(client.decide(&request).is_allowed()),
    };
    drop(client);
    if units != 0 {
        let now_ns = driver.simulation.now_ns;
        // A grant that finds less than its units leaves no usage, and so is a reset.
        let answer = if kind == 0 || (-signed < units && units < 0) {
            driver.oracle.reset(now_ns, (node, key), -units)
        } else {
            driver.oracle.answered(now_ns, (node, key), units)
        };
        // A level that may have been full has perhaps rounded a fraction up to this unit.
        if units == -1 && least <= 0 && ALGORITHMS[key % ALGORITHMS.len()].is_bucket() {
            driver.oracle.doubt(answer);
        }
        driver.tally.returns += u64::from(units < 0);
        driver.narrate(node, || format!("key {key}: {units:+}"));
    }
}

fn judge(driver: &mut LifeDriver, keys: &[(KeyRequest, BucketId)]) {
    let running: Vec<_> = (0..driver.hosts.len()).filter(|node| driver.is_awake(*node)).collect();
    for (key, (_, bucket)) in keys.iter().enumerate() {
        let used: Vec<_> =
            running.iter().map(|node| driver.simulation.used(*node, *bucket, UNITS)).collect();
        let right = driver.oracle.right(key);
        driver.tally.plain.count(right.start() != right.end());
        let is_right = |units: &i128| {
            *units == used[0] && i64::try_from(*units).is_ok_and(|it| right.contains(&it))
        };
        if !used.iter().all(is_right) {
            let algorithm = ALGORITHMS[key % ALGORITHMS.len()].as_str();
            driver.violated(&format!("key {key}, {algorithm}: {used:?} used, right is {right:?}"));
        } else if let Some(total) = used.first().and_then(|it| i64::try_from(*it).ok()) {
            driver.oracle.agreed(driver.simulation.now_ns, key, total);
        }
    }
}
