//! A customer whose quota shrinks or gets a shorter period, and later returns.
//!
//! The model is that of `usage.md` in the crate `limiter`: once the customer has a large quota again, all
//! usage counts. That includes the time in between, unless that was in other fixed windows.

use limiter::Operation;

use super::file::{BRIEF, KEYS, SMALL};
use super::key::FeatureKey;
use crate::clock::SECOND;
use crate::lives::client::LifeClient;
use crate::lives::drive::LifeDriver;
use crate::scenario::SimAlgorithm;

/// Only these first keys of a limit get units back.
const RETURNING_KEYS: usize = KEYS / 2;

pub(super) struct PlanCustomer {
    pub(super) key: FeatureKey,
    /// Whether the small or brief quota has hidden usage since a large one was last judged.
    was_shrunk: bool,
    /// Until then, a brief fixed window may have usage.
    brief_until_ns: u64,
}

impl PlanCustomer {
    pub(super) fn new(key: FeatureKey) -> Self {
        Self { key, was_shrunk: false, brief_until_ns: 0 }
    }

    /// Sends a random check, grant or reset.
    pub(super) fn act(&mut self, client: &mut LifeClient<'_>) {
        let counts_apart = self.counts_apart(client.driver, client.node);
        let now_ns = client.now_ns();
        let LifeDriver { rng, oracle, .. } = &mut *client.driver;
        let cost = rng.between(1, 5).cast_signed();
        let may_return =
            self.key.index < RETURNING_KEYS && oracle.has_returns(client.node, self.key.account());
        let choice = rng.below(24);
        // A grant goes to the present window. A reset also reaches the others, and reports their sum.
        let is_readable = !counts_apart || (choice == 0 && now_ns > self.brief_until_ns);
        if choice > 2 || !may_return || !is_readable {
            return self.check(client, cost);
        }
        let request = self.key.check(cost);
        let (operation, asked) = match choice {
            0 => (Operation::Reset { request, limit: None }, u64::MAX),
            _ => (Operation::Grant { request, limit: None, units: 5 }, 5),
        };
        let units = client.operate(&operation);
        if units > 0 {
            self.key.count_grant(client, units, asked);
        }
    }

    fn check(&mut self, client: &mut LifeClient<'_>, cost: i64) {
        let reply = client.decide(&self.key.check(cost));
        if self.counts_apart(client.driver, client.node) {
            self.brief_until_ns = client.now_ns() + 2 * SECOND;
            return;
        }
        if reply.is_allowed() {
            let is_unknown = client.driver.oracle.least_at(client.node, self.key.account()) <= 0;
            let answer = self.key.count(client, cost);
            // `usage.md`: "A key without any usage has nothing to remember", so these units expire here. A
            // peer with usage or a longer quota counts them.
            if is_unknown && self.key.size(client.driver, client.node) == BRIEF {
                client.driver.oracle.doubt(answer);
                self.key.may_differ = true;
            }
        }
        if self.shows_usage(client.driver, client.node) {
            let least = client.driver.oracle.least_at(client.node, self.key.account());
            self.key.judge_reply(client, reply, least);
        }
    }

    /// Notes whether some host has a quota that hides usage.
    pub(super) fn follow(&mut self, driver: &LifeDriver) {
        let is_shrunk = |node| [BRIEF, SMALL].contains(&self.key.size(driver, node));
        self.was_shrunk |= (0..driver.hosts.len()).any(is_shrunk);
    }

    pub(super) fn judge(&mut self, driver: &mut LifeDriver) {
        let replies = self.key.peek_everywhere(driver);
        if !self.shows_usage(driver, 0) {
            return;
        }
        let right = driver.oracle.right(self.key.account());
        let is_in_doubt = self.key.judge_account(driver, &replies);
        driver.tally.plans.count(is_in_doubt);
        if self.key.size(driver, 0) != SMALL && std::mem::take(&mut self.was_shrunk) {
            driver.tally.recalls += u64::from(*right.start() > BRIEF.units);
        }
    }

    /// Whether `node` counts in brief fixed windows, which are counters of their own.
    fn counts_apart(&self, driver: &LifeDriver, node: usize) -> bool {
        self.key.entry(driver, node).algorithm == SimAlgorithm::FixedWindow
            && self.key.size(driver, node) == BRIEF
    }

    /// Whether the quota at `node` must count all usage. The brief one forgets it. A small bucket or log
    /// owes at most one quota, so a return may free other units.
    fn shows_usage(&self, driver: &LifeDriver, node: usize) -> bool {
        match self.key.size(driver, node) {
            BRIEF => false,
            SMALL => self.key.index >= RETURNING_KEYS || self.key.entry(driver, node).is_window(),
            _ => true,
        }
    }
}
