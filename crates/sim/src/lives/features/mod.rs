//! The life with features: lockouts, billing days and quotas that change, while files are rolled out.
//!
//! `file` draws the limits and tables, and `rollout` takes them to the hosts. Each key has a client
//! and a model, in `plans`, `billing` or `logins`. A model sees only the files, the faults and the
//! answers. Where it accepts more than one answer, a comment gives the reason, mostly from the manual.

mod billing;
mod blocks;
mod file;
mod key;
mod logins;
mod plans;
mod rollout;

use std::rc::Rc;

use limiter::Op;
use rng::Rng;

use self::billing::BilledCustomer;
pub(super) use self::file::FeatureFile;
use self::file::{Feature, KEYS};
use self::key::{ACCOUNTS, FeatureKey};
use self::logins::LoginCaller;
use self::plans::PlanCustomer;
use self::rollout::Rollout;
use super::LifeRun;
use super::drive::{LifeDriver, TICK_NS};
use crate::clock::SECOND;
use crate::fingerprint::RunFingerprint;
use crate::scenario::{LimitSpec, MIDNIGHT_NS};

const ROUNDS: usize = 2;
/// Each customer begins with this usage.
const FIRST_UNITS: i64 = 100;
/// Each round begins with this much traffic on a whole cluster, where the models are strictest.
const WHOLE_NS: u64 = 6 * SECOND;
/// The nodes must agree once they have been whole for this long. A new keeper of reservations waits
/// for two seconds, and then a pending block may start and end.
const QUIET_NS: u64 = 7 * SECOND;
/// A late change of the billing days begins this long before midnight.
const EVE_NS: u64 = SECOND;
/// `keys.md`: "A command arrives at every reachable node within a second." So does usage.
const SPREAD_NS: u64 = SECOND;

/// Runs the life of `seed`, whose events continue `fingerprint`.
pub(super) fn run(
    seed: u64,
    narrates: bool,
    fingerprint: RunFingerprint,
) -> Result<LifeRun, String> {
    // The hosts replace this limit by their file at once.
    let specs = [LimitSpec::balanced(1, 1, SECOND)];
    let mut driver = LifeDriver::new(seed, Rng::new(seed).fork(33), &specs, ACCOUNTS, narrates)?;
    driver.simulation.fingerprint = fingerprint;
    let seconds = driver.rng.between(8, 40);
    driver.simulation.scenario.unix_ns = MIDNIGHT_NS - seconds * SECOND;
    driver.narrate(0, || format!("midnight comes at {seconds} s"));
    let mut clients = FeatureClients::begin(&mut driver)?;
    for _ in 0..ROUNDS {
        clients.logins.iter_mut().for_each(|it| it.begin_round(&mut driver));
        for _ in 0..WHOLE_NS / TICK_NS {
            clients.act(&mut driver);
            driver.tick()?;
        }
        driver.run_round(|driver| clients.act(driver))?;
        clients.judge(&mut driver)?;
    }
    clients.judge_enlarged(&mut driver)?;
    if driver.rng.chance(250_000) {
        clients.kill_a_busy_host(&mut driver)?;
        clients.judge_enlarged(&mut driver)?;
    }
    Ok(driver.finish())
}

struct FeatureClients {
    rollout: Rollout,
    plans: Vec<PlanCustomer>,
    billed: Vec<BilledCustomer>,
    logins: Vec<LoginCaller>,
}

impl FeatureClients {
    /// Forms the cluster with a random file, and gives each key its first usage.
    fn begin(driver: &mut LifeDriver) -> Result<Self, String> {
        let file = Rc::new(FeatureFile::draw(&mut driver.rng));
        driver.begin_with(&file);
        driver.recover(SECOND, |_| {})?;
        let rollout = Rollout::new(Rc::clone(&file));
        let mut clients =
            Self { rollout, plans: Vec::new(), billed: Vec::new(), logins: Vec::new() };
        for (limit, entry) in file.limits.iter().enumerate() {
            driver.narrate(0, || format!("all have limit {limit}: {entry}"));
            for key in (0..KEYS).map(|index| FeatureKey::new(limit, index)) {
                let mut client = driver.any_client().ok_or("the cluster has not formed")?;
                if let Feature::Logins(kind) = entry.feature {
                    clients.logins.push(LoginCaller::new(key, kind, &mut client));
                    continue;
                }
                if entry.feature == Feature::Billing {
                    clients.billed.push(BilledCustomer::new(key, &mut client, FIRST_UNITS));
                    continue;
                }
                client.decide(&key.check(FIRST_UNITS).with_op(Op::Debit));
                key.count(&mut client, FIRST_UNITS);
                clients.plans.push(PlanCustomer::new(key));
            }
        }
        driver.recover(SPREAD_NS, |driver| clients.follow(driver))?;
        Ok(clients)
    }

    /// Sends the requests of one tick, and sometimes begins a rollout.
    fn act(&mut self, driver: &mut LifeDriver) {
        let is_eve = billing::unix_ns(driver) + EVE_NS == MIDNIGHT_NS;
        if self.rollout.is_done() && is_eve && driver.rng.chance(600_000) {
            self.rollout.begin_too_late(driver);
        } else if self.rollout.is_done() && driver.rng.chance(5_000) {
            self.rollout.begin_any(driver);
        }
        self.follow(driver);
        if let Some(customer) = pick(&mut driver.rng, &mut self.plans, 120_000)
            && let Some(mut client) = driver.any_client()
        {
            customer.act(&mut client);
        }
        if let Some(customer) = pick(&mut driver.rng, &mut self.billed, 80_000)
            && let Some(mut client) = self.rollout.billed_client(driver)
        {
            customer.act(&mut client);
        }
        if let Some(caller) = pick(&mut driver.rng, &mut self.logins, 200_000) {
            caller.act(driver);
        }
    }

    /// Lets the models see what the last tick has changed, and the rollout go on.
    fn follow(&mut self, driver: &mut LifeDriver) {
        self.plans.iter_mut().for_each(|it| it.follow(driver));
        self.logins.iter_mut().for_each(|it| it.follow(driver));
        let now_ns = driver.simulation.now_ns;
        if driver.is_whole && now_ns.is_multiple_of(10 * TICK_NS) {
            driver.oracle.spread_until(now_ns, now_ns.saturating_sub(SPREAD_NS));
        }
        if self.rollout.is_step_due(now_ns) {
            self.rollout.advance(driver);
            // The successor in a handover answers at once, by its new file.
            self.follow(driver);
        }
    }

    /// Rolls out an edit, and kills a host whose last journal step has met units that it has published since.
    /// Chance alone would hardly bring these together.
    fn kill_a_busy_host(&mut self, driver: &mut LifeDriver) -> Result<(), String> {
        let edited = Rc::new(self.rollout.file.edited(&mut driver.rng));
        self.rollout.begin(driver, edited);
        self.finish_rollout(driver)?;
        driver.recover(SPREAD_NS, |driver| self.follow(driver))?;
        // While a member is missing, the others keep the rows that a merge could count twice.
        let [node, absent] = [(); 2].map(|()| driver.rng.index(driver.hosts.len()));
        if absent != node {
            driver.cut_off(absent, 3 * SECOND);
        }
        for customer in &mut self.plans {
            customer.act(&mut driver.client(node).ok_or("a host of a whole cluster is silent")?);
        }
        driver.save(node);
        for _ in 0..driver.rng.between(10, 45) {
            self.follow(driver);
            driver.tick()?;
        }
        driver.kill(node);
        driver.recover(SPREAD_NS, |driver| self.follow(driver))
    }

    /// Gives every key its largest quota, under which all usage shows, and judges it.
    fn judge_enlarged(&mut self, driver: &mut LifeDriver) -> Result<(), String> {
        let enlarged = Rc::new(self.rollout.file.enlarged());
        self.rollout.begin(driver, enlarged);
        self.judge(driver)
    }

    /// Runs until every host has got its file, and every call has ended.
    fn finish_rollout(&mut self, driver: &mut LifeDriver) -> Result<(), String> {
        while !(self.rollout.is_done() && self.logins.iter().all(LoginCaller::is_idle)) {
            self.follow(driver);
            driver.tick()?;
        }
        Ok(())
    }

    /// Ends the rollout and the calls, lets the cluster recover, and judges every key.
    fn judge(&mut self, driver: &mut LifeDriver) -> Result<(), String> {
        self.finish_rollout(driver)?;
        driver.recover(QUIET_NS, |driver| self.follow(driver))?;
        self.plans.iter_mut().for_each(|it| it.judge(driver));
        self.billed.iter_mut().for_each(|it| it.judge(driver));
        self.logins.iter_mut().for_each(|it| it.judge(driver));
        Ok(())
    }
}

/// Returns one of `clients` with a chance of `ppm`.
fn pick<'c, C>(rng: &mut Rng, clients: &'c mut [C], ppm: u64) -> Option<&'c mut C> {
    let index = rng.index(clients.len());
    rng.chance(ppm).then(|| &mut clients[index])
}
