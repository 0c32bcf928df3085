//! One key in one limit, and what the models of all features ask about it.

use std::fmt;
use std::ops::RangeInclusive;

use limiter::{Op, Reason, Request};

use super::file::{KEYS, LIMITS, LimitEntry, Size, limit_name};
use crate::lives::client::{LifeClient, Reply};
use crate::lives::drive::LifeDriver;
use crate::lives::oracle::AnswerId;
use crate::process::KeyRequest;

/// The oracle has this many accounts for each key. The first has its usage.
const ACCOUNTS_PER_KEY: usize = 5;
pub(super) const ACCOUNTS: usize = LIMITS * KEYS * ACCOUNTS_PER_KEY;

pub(super) struct FeatureKey {
    limit: usize,
    pub(super) index: usize,
    request: KeyRequest,
    /// Whether the key has met one of the cases that `cluster.md` excepts from "all nodes agree".
    pub(super) may_differ: bool,
}

impl FeatureKey {
    pub(super) fn new(limit: usize, index: usize) -> Self {
        Self { limit, index, request: KeyRequest::new(limit, index), may_differ: false }
    }

    pub(super) fn account(&self) -> usize {
        (self.limit * KEYS + self.index) * ACCOUNTS_PER_KEY
    }

    pub(super) fn limit_name(&self) -> String {
        limit_name(self.limit)
    }

    pub(super) fn check(&self, cost: i64) -> Request<'_> {
        self.request.costing(cost.cast_unsigned()).with_details(true)
    }

    pub(super) fn peek(&self, cost: i64) -> Request<'_> {
        self.check(cost).with_op(Op::Peek)
    }

    /// Its limit in the file that `node` has loaded.
    pub(super) fn entry<'d>(&self, driver: &'d LifeDriver, node: usize) -> &'d LimitEntry {
        &driver.hosts[node].loaded.as_ref().expect("the host has started").limits[self.limit]
    }

    pub(super) fn size(&self, driver: &LifeDriver, node: usize) -> Size {
        self.entry(driver, node).size_of(self.index)
    }

    /// Records that the client's node has counted `units`, or returned them if they are negative.
    pub(super) fn count(&self, client: &mut LifeClient<'_>, units: i64) -> AnswerId {
        self.count_in(client, self.account(), units)
    }

    /// Records that a grant of the `asked` units has returned these `units`. One that finds fewer leaves
    /// no usage, and so is a reset.
    pub(super) fn count_grant(
        &self,
        client: &mut LifeClient<'_>,
        units: i64,
        asked: u64,
    ) -> AnswerId {
        if units.unsigned_abs() == asked {
            return self.count(client, -units);
        }
        let now_ns = client.now_ns();
        client.driver.tally.returns += 1;
        client.driver.narrate(client.node, || format!("{self}: -{units} by a reset"));
        client.driver.oracle.reset(now_ns, (client.node, self.account()), units)
    }

    pub(super) fn count_in(
        &self,
        client: &mut LifeClient<'_>,
        account: usize,
        units: i64,
    ) -> AnswerId {
        let now_ns = client.now_ns();
        client.driver.tally.returns += u64::from(units < 0);
        client.driver.narrate(client.node, || format!("{self}: {units:+}"));
        client.driver.oracle.answered(now_ns, (client.node, account), units)
    }

    /// Judges a `reply` at any time: a node never forgets the `least` usage that it surely has.
    pub(super) fn judge_reply(&self, client: &mut LifeClient<'_>, reply: Reply, least: i64) {
        let most_left = (self.size(client.driver, client.node).units - least).max(0);
        if reply.remaining > most_left {
            let node = client.node;
            client
                .driver
                .violated(&format!("{self}: node {node} has used {least}, but says {reply:?}"));
        }
    }

    /// Peeks for one unit at each node of a cluster that has recovered.
    pub(super) fn peek_everywhere(&self, driver: &mut LifeDriver) -> Vec<Reply> {
        let nodes = 0..driver.hosts.len();
        let replies: Vec<_> =
            nodes.filter_map(|node| Some(driver.client(node)?.decide(&self.peek(1)))).collect();
        driver.narrate(0, || {
            format!(
                "{self}: is judged with {:?} left",
                replies.iter().map(|it| it.remaining).collect::<Vec<_>>()
            )
        });
        replies
    }

    /// The usage that the `replies` of [`Self::peek_everywhere`] show. An empty bucket hides its debt.
    pub(super) fn shown_usage(&self, driver: &LifeDriver, replies: &[Reply]) -> Option<i64> {
        let remaining = replies.first()?.remaining;
        let do_agree = replies.iter().all(|it| it.remaining == remaining);
        (do_agree && remaining > 0).then(|| self.size(driver, 0).units - remaining)
    }

    /// Judges the `replies` of [`Self::peek_everywhere`]: all nodes must count the same usage, and
    /// that must be `right`. Returns whether more than one answer was right.
    pub(super) fn judge_usage(
        &self,
        driver: &mut LifeDriver,
        replies: &[Reply],
        right: &RangeInclusive<i64>,
    ) -> bool {
        let units = self.size(driver, 0).units;
        let left = (units - right.end()).max(0)..=(units - right.start()).max(0);
        let is_right = |reply: &Reply| {
            let reason = if reply.remaining > 0 { Reason::Ok } else { Reason::Limit };
            (self.may_differ || reply.remaining == replies[0].remaining)
                && left.contains(&reply.remaining)
                && reply.reason == reason
                && (reply.retry_ns == 0) == reply.is_allowed()
        };
        if !replies.iter().all(is_right) {
            let algorithm = self.entry(driver, 0).algorithm.as_str();
            let said: Vec<_> = replies.iter().map(|it| (it.remaining, it.reason)).collect();
            driver.violated(&format!(
                "{self}, {algorithm}: {left:?} of {units} are left, not {said:?}"
            ));
        }
        left.start() != left.end()
    }

    /// The same for a key with one account, which then goes on from the usage that the nodes show.
    pub(super) fn judge_account(&mut self, driver: &mut LifeDriver, replies: &[Reply]) -> bool {
        let is_in_doubt = self.judge_usage(driver, replies, &driver.oracle.right(self.account()));
        if let Some(usage) = self.shown_usage(driver, replies) {
            driver.oracle.agreed(driver.simulation.now_ns, self.account(), usage);
            self.may_differ = false;
        }
        is_in_doubt
    }
}

impl fmt::Display for FeatureKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "limit {} key {}", self.limit, self.index)
    }
}
