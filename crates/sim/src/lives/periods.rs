//! The life in which a day and a month end, and each node must then list their totals.
//!
//! It has the faults of the other lives, and makes sure of those that matter here: a cut across midnight, a
//! stop of all hosts, and a flood that evicts. A total may be too low only if its list says why.
//!
//! In every second life, the checks of most keys name their plans, and keep changing them. No flood excuses those.

use limiter::internals::{KeyReport, ListedPeriod, Omission};
use limiter::{
    BillingDay, Calendar, CalendarSpan, CustomerPlan, CustomerTable, Limit, Op, Operation,
    Overdraft, Plan, Quota, Selector, Unmatched, Window,
};
use rng::Rng;

use super::LifeRun;
use super::client::LifeClient;
use super::drive::{LifeDriver, TICK_NS};
use crate::clock::{MS, SECOND};
use crate::fingerprint::RunFingerprint;
use crate::process::KeyRequest;
use crate::scenario::{LimitSpec, MIDNIGHT_NS, endpoint};

/// Both periods end at [`MIDNIGHT_NS`], which begins 15 January in this zone too.
const ZONE: &str = "Europe/London";
pub(super) const SPANS: [CalendarSpan; 2] = [CalendarSpan::Day, CalendarSpan::Month];
const UNITS: u64 = 2_000;
/// Each limit's table lists the first keys, and the first of those are unlimited.
const LISTED_KEYS: usize = 12;
const UNLIMITED_KEYS: usize = 6;
/// Each key gets so few answers that most lose none in a crash. The later ones are so light that a
/// flood may evict them.
const KEYS: usize = 36;
const HEAVY_KEYS: usize = 18;
const ACCOUNTS: usize = SPANS.len() * KEYS;
/// The plans that checks name, with their units. `None` is unlimited. Heavy keys exhaust the small one.
const PLANS: [(&str, Option<u64>); 3] =
    [("large", Some(3_000)), ("small", Some(40)), ("partner", None)];
/// The store of a life with floods, and the new keys of each of its ticks.
const FLOODED_ENTRIES: u64 = 256;
const FLOOD_KEYS_PER_TICK: usize = 2;
/// `semantics.md`: a window's end moves by up to 10 ms whenever a node loads it.
const EDGE_NS: u64 = 100 * MS;
const QUIET_NS: u64 = 4 * SECOND;

/// Runs the life of `seed`, whose events continue `fingerprint`.
pub(super) fn run(
    seed: u64,
    narrates: bool,
    fingerprint: RunFingerprint,
) -> Result<LifeRun, String> {
    // The hosts replace this limit by `plan` at once.
    let specs = [LimitSpec::balanced(1, 1, SECOND)];
    let mut driver = LifeDriver::new(seed, Rng::new(seed).fork(36), &specs, ACCOUNTS, narrates)?;
    driver.simulation.fingerprint = fingerprint;
    let seconds = driver.rng.between(4, 7);
    driver.simulation.scenario.unix_ns = MIDNIGHT_NS - seconds * SECOND;
    let has_floods = driver.rng.chance(250_000);
    if has_floods {
        driver.simulation.scenario.entries_min = FLOODED_ENTRIES;
        driver.tally.floods += 1;
    }
    let mut plan_rng = Rng::new(seed).fork(38);
    let names_plans = plan_rng.chance(500_000);
    driver.narrate(0, || {
        format!("midnight comes at {seconds} s; floods: {has_floods}; named plans: {names_plans}")
    });
    driver.begin_with_plan(if names_plans { |it| plan(true, it) } else { |it| plan(false, it) });
    driver.recover(SECOND, |_| {})?;

    let mut clients = PeriodClients { has_floods, flooded: 0, names_plans, plan_rng };
    driver.run_round(|driver| clients.act(driver))?;
    while unix_ns(&driver) < MIDNIGHT_NS + SECOND {
        clients.act(&mut driver);
        driver.tick()?;
    }
    if driver.rng.chance(500_000) {
        (0..driver.hosts.len()).try_for_each(|node| driver.stop(node, false))?;
    }
    driver.recover(QUIET_NS, |_| {})?;
    clients.judge(&mut driver);
    // These faults meet buckets that have nothing but a finished period.
    driver.run_round(|driver| clients.act(driver))?;
    driver.recover(QUIET_NS, |_| {})?;
    clients.judge(&mut driver);
    Ok(driver.finish())
}

/// The limit with the span `index` of [`SPANS`].
pub(super) fn calendar_limit(index: usize, overdraft: &Overdraft) -> Limit {
    Limit::new(limit_name(index), calendar_quota(index, UNITS))
        .with_selector(Selector::default().with_endpoints([endpoint(index)]))
        .with_overdraft(overdraft.clone())
}

fn calendar_quota(index: usize, limit: u64) -> Quota {
    let day = BillingDay::new(1, 15).expect("the day exists");
    let window = Window::Calendar(Calendar::new(SPANS[index], ZONE).expect("the zone exists"));
    Quota::FixedWindow { limit, window }.with_billing_day(day)
}

fn plan(names_plans: bool, overdraft: &Overdraft) -> Plan {
    let limits = [0, 1].map(|index| {
        let (limit, quota) = (calendar_limit(index, overdraft), |it| calendar_quota(index, it));
        let plans = PLANS.map(|(name, units)| (name, units.map_or(Quota::Unlimited, quota)));
        if names_plans { limit.with_named_plans("plan", plans) } else { limit }
    });
    let plan = Plan::compile(limits.to_vec(), Unmatched::Deny).expect("the limits are valid");
    limits.iter().fold(plan, |plan, limit| {
        let mut table = CustomerTable::builder(limit).expect("the limit counts by its key");
        for key in 0..LISTED_KEYS {
            let quota = if key < UNLIMITED_KEYS { Quota::Unlimited } else { limit.quota().clone() };
            let id = table.add_plan(CustomerPlan::new(None, quota)).expect("the plan is valid");
            table.add_row(KeyRequest::new(0, key).costing(1).key, id).expect("the key is new");
        }
        plan.with_customers(limit.name(), table.finish()).expect("the table suits the limit")
    })
}

pub(super) fn limit_name(index: usize) -> String {
    format!("limit-{index}")
}

/// All wall clocks are right.
fn unix_ns(driver: &LifeDriver) -> u64 {
    driver.simulation.scenario.wall_ns(0, driver.simulation.now_ns)
}

struct PeriodClients {
    has_floods: bool,
    /// The keys that the flood has used up.
    flooded: usize,
    names_plans: bool,
    /// It draws only the plans, so that they change none of the faults.
    plan_rng: Rng,
}

impl PeriodClients {
    /// Whether the checks of `account` name plans. Some listed, heavy and light keys never do.
    fn is_named(&self, account: usize) -> bool {
        self.names_plans && !account.is_multiple_of(3)
    }

    /// The plan that the next request of `account` names.
    fn draw_plan(&mut self, account: usize) -> Option<&'static str> {
        // A node that meets a key first under an unknown plan takes it for a stranger, whom a flood may evict.
        let choices = PLANS.len() + usize::from(!self.has_floods);
        let plan = PLANS.get(self.plan_rng.index(choices)).map_or("unknown", |it| it.0);
        self.is_named(account).then_some(plan)
    }

    fn act(&mut self, driver: &mut LifeDriver) {
        let now_ns = unix_ns(driver);
        let is_eve = (now_ns..now_ns + TICK_NS).contains(&(MIDNIGHT_NS - SECOND));
        if is_eve && driver.rng.chance(500_000) {
            let for_ns = driver.rng.between(2, 6) * SECOND;
            driver.split(for_ns);
        }
        if now_ns.abs_diff(MIDNIGHT_NS) < EDGE_NS {
            return;
        }
        let is_last_period = now_ns < MIDNIGHT_NS;
        let account = driver.rng.index(ACCOUNTS);
        let is_sent = is_last_period || driver.rng.chance(100_000);
        let Some(mut client) = driver.any_client() else { return };
        if is_sent {
            request(&mut client, account, self.draw_plan(account), is_last_period);
        }
        for _ in 0..if self.has_floods { FLOOD_KEYS_PER_TICK } else { 0 } {
            self.flooded += 1;
            client.decide(
                &KeyRequest::new(self.flooded % SPANS.len(), KEYS + self.flooded).costing(2),
            );
        }
    }

    /// Asks each node for the total of each key.
    fn judge(&self, driver: &mut LifeDriver) {
        for account in 0..ACCOUNTS {
            let right = driver.oracle.right(account);
            let lists = (0..driver.hosts.len()).filter_map(|node| previous(driver, node, account));
            let lists: Vec<_> = lists.collect();
            let is_listed = account % KEYS < LISTED_KEYS;
            let is_stranger = !is_listed && !self.is_named(account);
            // The counts of every life begin within the period, which excuses nothing else.
            let is_excused = |omissions: &[Omission]| {
                self.has_floods
                    && omissions
                        .iter()
                        .any(|it| *it == Omission::Loss || (*it == Omission::Flood && is_stranger))
            };
            let is_right = |(used, omissions): &(i64, Vec<Omission>)| {
                let is_whole = right.contains(used) && *used == lists[0].0;
                let blames_flood = omissions.contains(&Omission::Flood);
                (is_whole || (is_excused(omissions) && used <= right.end()))
                    && (!blames_flood || (self.has_floods && !is_listed))
            };
            let is_partial = lists.iter().any(|it| is_excused(&it.1));
            driver.tally.previous.count(is_partial || right.start() != right.end());
            if !lists.iter().all(is_right) {
                driver.violated(&format!(
                    "account {account} has ended with {right:?}, not {lists:?}"
                ));
            } else if let Some((used, _)) = lists.first().filter(|_| !is_partial) {
                driver.oracle.agreed(driver.simulation.now_ns, account, *used);
            }
        }
    }
}

/// Sends one request for `account`. The oracle counts it only if it `is_last_period`.
fn request(client: &mut LifeClient<'_>, account: usize, plan: Option<&str>, is_last_period: bool) {
    let (node, key) = (client.node, KeyRequest::new(account / KEYS, account % KEYS));
    let LifeDriver { rng, oracle, .. } = &mut *client.driver;
    let cost = if account % KEYS < HEAVY_KEYS { rng.between(1, 50) } else { 1 };
    let (mut request, signed) = (key.costing(cost), cost.cast_signed());
    if let Some(plan) = plan {
        request = request.with_attribute(b"plan", plan.as_bytes());
    }
    // Eviction could leave a refund without the usage that it cancels.
    let may_refund = account % KEYS < LISTED_KEYS
        && oracle.has_returns(node, account)
        && oracle.least_at(node, account) > signed;
    let units = match rng.below(8) {
        0 if !is_last_period => client.operate(&Operation::Reset { request, limit: None }),
        1 if !is_last_period || may_refund => {
            client.decide(&request.with_op(Op::Refund));
            -signed
        }
        _ => signed * i64::from(client.decide(&request).is_allowed()),
    };
    if is_last_period && units != 0 {
        let now_ns = client.now_ns();
        client.driver.oracle.answered(now_ns, (node, account), units);
        client.driver.narrate(node, || format!("account {account}: {units:+} as {plan:?}"));
    }
}

/// The finished period of `account` as `node` lists it.
fn previous(driver: &mut LifeDriver, node: usize, account: usize) -> Option<(i64, Vec<Omission>)> {
    let local_ns = driver.simulation.scenario.clocks[node].local(driver.simulation.now_ns);
    let reader = driver.serving(node)?.limiter.usage_reader(&limit_name(account / KEYS));
    let reader = reader.expect("every host has the limit");
    let key = KeyRequest::new(account / KEYS, account % KEYS);
    let KeyReport { period, omissions, .. } =
        reader.report(local_ns, &key.costing(1), ListedPeriod::Previous);
    Some((period.expect("the limit has a calendar").used.cast_signed(), omissions))
}
