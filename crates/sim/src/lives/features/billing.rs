//! A customer with a monthly quota, whose row comes, goes and changes its billing day.
//!
//! Each life passes the midnight at which 15 January begins. The model is that of `usage.md` in the crate
//! `limiter`: each period is a counter, which gets what the hosts with its day admit.

use limiter::Op;

use super::file::DAY_NS;
use super::key::FeatureKey;
use crate::clock::{MS, SECOND};
use crate::lives::client::LifeClient;
use crate::lives::drive::LifeDriver;
use crate::scenario::MIDNIGHT_NS;

/// The billing days of the rows. Half of them come within the life.
pub(super) const DAYS: [u8; 4] = [MIDNIGHT_DAY, MIDNIGHT_DAY, OTHER_DAYS[0], OTHER_DAYS[1]];
pub(super) const OTHER_DAYS: [u8; 2] = [5, 20];
pub(super) const MIDNIGHT_DAY: u8 = 15;
/// The billing day of each period that a life meets, and its end in days after that midnight. A key
/// without a row has the first.
const PERIODS: [(u8, u64); 5] = [(1, 17), (5, 21), (15, 0), (15, 31), (20, 5)];
/// `semantics.md`: a window's end moves by up to 10 ms whenever a node loads it.
const EDGE_NS: u64 = 100 * MS;

pub(super) struct BilledCustomer {
    key: FeatureKey,
    /// The period of the last judgement, and all that have been left since the life began.
    judged: usize,
    left: Vec<usize>,
}

impl BilledCustomer {
    /// Gives `key` its first `units`.
    pub(super) fn new(key: FeatureKey, client: &mut LifeClient<'_>, units: i64) -> Self {
        let period = period_at(&key, client.driver, client.node);
        client.decide(&key.check(units).with_op(Op::Debit));
        key.count_in(client, key.account() + period, units);
        Self { key, judged: period, left: Vec::new() }
    }

    pub(super) fn act(&mut self, client: &mut LifeClient<'_>) {
        if unix_ns(client.driver).abs_diff(MIDNIGHT_NS) < EDGE_NS {
            return;
        }
        let period = period_at(&self.key, client.driver, client.node);
        let account = self.key.account() + period;
        let cost = client.driver.rng.between(1, 5).cast_signed();
        let reply = client.decide(&self.key.check(cost));
        if reply.is_allowed() {
            self.key.count_in(client, account, cost);
        }
        let least = client.driver.oracle.least_at(client.node, account);
        self.key.judge_reply(client, reply, least);
        self.judge_end(client.driver, period, reply.reset_ns);
    }

    pub(super) fn judge(&mut self, driver: &mut LifeDriver) {
        if unix_ns(driver).abs_diff(MIDNIGHT_NS) < EDGE_NS {
            return;
        }
        let period = period_at(&self.key, driver, 0);
        let account = self.key.account() + period;
        let replies = self.key.peek_everywhere(driver);
        replies.iter().for_each(|reply| self.judge_end(driver, period, reply.reset_ns));
        let is_in_doubt = self.key.judge_usage(driver, &replies, &driver.oracle.right(account));
        driver.tally.billing.count(is_in_doubt);
        if let Some(usage) = self.key.shown_usage(driver, &replies) {
            driver.oracle.agreed(driver.simulation.now_ns, account, usage);
        }
        if period != self.judged {
            let is_found = self.left.contains(&period);
            driver.tally.periods_found += u64::from(is_found);
            driver.tally.periods_begun += u64::from(!is_found);
            self.left.push(std::mem::replace(&mut self.judged, period));
        }
    }

    /// Every answer names the end of its `period`, even if that is unused.
    fn judge_end(&self, driver: &mut LifeDriver, period: usize, reset_ns: u64) {
        if end_ns(period).abs_diff(unix_ns(driver).saturating_add(reset_ns)) >= SECOND {
            let (key, days) = (&self.key, reset_ns.div_ceil(DAY_NS));
            driver.violated(&format!("{key}: {days} days are left of {:?}", PERIODS[period]));
        }
    }
}

/// The index in [`PERIODS`] that follows from the row of `node` and the time alone.
fn period_at(key: &FeatureKey, driver: &LifeDriver, node: usize) -> usize {
    let day = key.entry(driver, node).rows[key.index].map_or(1, |row| row.day);
    let is_running =
        |period: &usize| PERIODS[*period].0 == day && unix_ns(driver) < end_ns(*period);
    (0..PERIODS.len()).find(is_running).expect("a life lasts for minutes")
}

fn end_ns(period: usize) -> u64 {
    MIDNIGHT_NS + PERIODS[period].1 * DAY_NS
}

/// All wall clocks are right.
pub(super) fn unix_ns(driver: &LifeDriver) -> u64 {
    driver.simulation.scenario.wall_ns(0, driver.simulation.now_ns)
}
