//! Judges the blocks of one key, by `docs/guide/lockouts.md` and `docs/reference/rare-cases.md`.
//!
//! A lockout has two steps. The short block is over at each judgement. The long one outlasts the life
//! and every refill, so any `retry_after` shows it. Three rules apply:
//!
//! - **No block is invented.** Each needs an earlier denial that may have been an excess. The long
//!   block needs two, with the short block between them.
//! - **No block is missed.** On a whole cluster, the denial of a key that has surely used its limit
//!   starts the next block, once the key's reservations have ended.
//! - **No block is lost.** A block that a node has shown lasts like an answer in the oracle.

use limiter::Reason;

use super::file::DAY_NS;
use super::key::FeatureKey;
use crate::clock::SECOND;
use crate::lives::client::{LifeClient, Reply};
use crate::lives::drive::LifeDriver;
use crate::lives::oracle::{AnswerId, UsageOracle};

pub(super) const SHORT_BLOCK_NS: u64 = 2 * SECOND;
pub(super) const LONG_BLOCK_NS: u64 = 300 * DAY_NS;
/// On a whole cluster, all nodes hear of a return or a new file within this time.
const NEWS_NS: u64 = SECOND;
/// A pending block is decided this long after the key's last reservation has ended.
const PENDING_NS: u64 = 3 * SECOND;

#[derive(Default)]
pub(super) struct BlockModel {
    denials: Vec<Denial>,
    /// Marks the first answer that has shown the short block, with its time.
    first_step: Option<(AnswerId, u64)>,
    /// Marks each node's first answer that has shown the long block, with its time.
    sightings: Vec<(AnswerId, u64)>,
    resets: Vec<AnswerId>,
    /// Marks the last judgement. A node that has it knows of all earlier blocks.
    judged: Option<(AnswerId, u64)>,
    due: Option<DueBlock>,
    /// A node that has shown the short block, and the end that it has named.
    running: Option<(usize, u64)>,
    returned_ns: u64,
    /// When the hosts' files of this limit were last equal, and when they last differed.
    equal_ns: u64,
    differed_ns: u64,
    /// Whether the last judgement has found the long block.
    pub(super) was_blocked: bool,
    /// Whether a fault may have left a reservation open for good.
    pub(super) may_stay_pending: bool,
}

struct Denial {
    at_ns: u64,
    /// Whether the key may have asked for more than its limit.
    is_excess: bool,
    /// Whether no block may follow, unless a fault comes first.
    is_dismissed: bool,
    /// Whether the key may have had its short block before.
    may_be_second: bool,
    /// The reset that has ended its block.
    reset: Option<AnswerId>,
}

/// A block that must start at `node`.
struct DueBlock {
    node: usize,
    is_long: bool,
    is_seen: bool,
    was_pending: bool,
    deadline_ns: u64,
}

impl BlockModel {
    /// Follows an attempt that was denied with the reason `limit`. Successful logins will give back
    /// the `returning` units.
    pub(super) fn handle_denial(
        &mut self,
        key: &FeatureKey,
        client: &mut LifeClient<'_>,
        returning: i64,
    ) {
        let (node, now_ns) = (client.node, client.now_ns());
        let driver = &mut *client.driver;
        let oracle = &driver.oracle;
        let limit = key.size(driver, node).units;
        let most = oracle.most_at(node, key.account());
        // "Denied attempts count towards a block."
        let denied = self.denials_at(oracle, node).count();
        let asked = most + 1 + i64::try_from(denied).expect("there are few");
        // A pending block "starts only if none of the key's units is returned meanwhile".
        let is_only_reserved = returning > 0 && most - returning < limit;
        // No block starts if "the cluster's other members have a different quota for the limit".
        let knows_other_quota = now_ns > self.equal_ns + NEWS_NS
            && (0..driver.hosts.len()).any(|peer| key.size(driver, peer).units != limit);
        let is_earlier_excess = |it: &Denial| it.is_excess && it.at_ns + SHORT_BLOCK_NS <= now_ns;
        let denial = Denial {
            at_ns: now_ns,
            is_excess: asked > limit,
            is_dismissed: driver.is_whole && (is_only_reserved || knows_other_quota),
            may_be_second: self.denials_at(oracle, node).any(is_earlier_excess),
            reset: None,
        };
        self.denials.push(denial);
        let is_certain = oracle.least_at(node, key.account()) >= limit
            && self.is_settled(key, driver, node)
            && !self.may_stay_pending;
        if is_certain && self.due.is_none() && self.is_clear_of_news(driver) {
            // A peer may start the same block until it hears of the first one.
            let is_long = self.first_step.is_some_and(|(mark, seen_ns)| {
                seen_ns + SHORT_BLOCK_NS + NEWS_NS <= now_ns && oracle.is_sure_at(node, mark)
            });
            let deadline_ns = now_ns + PENDING_NS;
            self.due =
                Some(DueBlock { node, is_long, is_seen: false, was_pending: false, deadline_ns });
        }
        driver.narrate(node, || format!("{key}: denied"));
        self.look(key, client);
    }

    /// A return dismisses a pending block. Within the lag, it also takes back one that a peer has
    /// started before it heard of the return.
    pub(super) fn handle_return(&mut self, now_ns: u64) {
        self.returned_ns = now_ns;
        self.due = None;
        self.running = None;
        self.sightings.retain(|(_, seen_ns)| seen_ns + NEWS_NS < now_ns);
        self.first_step.take_if(|(_, seen_ns)| *seen_ns + NEWS_NS >= now_ns);
    }

    /// A reset "ends a block and returns the key to the first step", as far as its node knows them.
    pub(super) fn handle_reset(&mut self, key: &FeatureKey, client: &mut LifeClient<'_>) {
        let reset = mark(key, client, "is reset");
        self.resets.push(reset);
        self.first_step = None;
        self.sightings.clear();
        let oracle = &client.driver.oracle;
        let known = self.judged.filter(|(mark, _)| oracle.is_sure_at(client.node, *mark));
        let Some((_, known_ns)) = known else { return };
        for denial in self.denials.iter_mut().filter(|it| it.at_ns < known_ns) {
            denial.reset = denial.reset.filter(|it| oracle.is_sure(*it)).or(Some(reset));
        }
    }

    /// Judges any `reply`, and notes a long block that it shows. Right after a return, that may be the
    /// block of a peer that has yet to hear of the return, and then takes it back.
    pub(super) fn judge_reply(
        &mut self,
        key: &FeatureKey,
        client: &mut LifeClient<'_>,
        reply: Reply,
    ) {
        let (node, now_ns) = (client.node, client.now_ns());
        let oracle = &client.driver.oracle;
        let has_block = self.sightings.iter().any(|(mark, _)| oracle.is_sure_at(node, *mark));
        if !is_long_block(reply) {
            if has_block {
                client
                    .driver
                    .violated(&format!("{key}: node {node} has lost the block: {reply:?}"));
            }
        } else if !self.may_have_long_block(oracle, node) {
            client.driver.violated(&format!("{key}: node {node} has invented a long block"));
        } else if !has_block
            && now_ns > self.returned_ns + NEWS_NS
            && self.is_settled(key, client.driver, node)
        {
            self.sightings.push((mark(key, client, "has the long block"), now_ns));
        }
    }

    /// Follows one tick, at whose end the key `is_reserved` if it has open reservations.
    pub(super) fn follow(&mut self, key: &FeatureKey, driver: &mut LifeDriver, is_reserved: bool) {
        let now_ns = driver.simulation.now_ns;
        let differs =
            (1..driver.hosts.len()).any(|node| key.entry(driver, node) != key.entry(driver, 0));
        *if differs { &mut self.differed_ns } else { &mut self.equal_ns } = now_ns;
        if !driver.is_whole {
            // "An open reservation can count towards a block if a member hears of it [...] late."
            let recent =
                self.denials.iter_mut().rev().take_while(|it| now_ns < it.at_ns + PENDING_NS);
            recent.for_each(|denial| denial.is_dismissed = false);
        }
        if !self.is_clear_of_news(driver) {
            self.due = None;
            self.running = None;
        }
        self.watch_running(key, driver);
        self.watch_due(key, driver, is_reserved);
    }

    /// The short block must last until the end that its node has named.
    fn watch_running(&mut self, key: &FeatureKey, driver: &mut LifeDriver) {
        let Some((node, ends_ns)) = self.running else { return };
        let now_ns = driver.simulation.now_ns;
        let mut client = driver.client(node).expect("every node of a whole cluster serves");
        if client.decide(&key.peek(0)).reason == Reason::Limit {
            return;
        }
        self.running = None;
        client.driver.tally.blocks_expired += 1;
        if now_ns < ends_ns {
            client.driver.violated(&format!("{key}: node {node} has ended the short block early"));
        }
    }

    /// The block that is due must start in time, which counts from the end of the reservations.
    fn watch_due(&mut self, key: &FeatureKey, driver: &mut LifeDriver, is_reserved: bool) {
        let now_ns = driver.simulation.now_ns;
        let Some(due) = &mut self.due else { return };
        if is_reserved {
            due.was_pending |= !due.is_seen;
            due.deadline_ns = now_ns + PENDING_NS;
        }
        let mut client = driver.client(due.node).expect("every node of a whole cluster serves");
        self.look(key, &mut client);
        let Some(due) = self.due.take_if(|it| it.is_seen || it.deadline_ns <= now_ns) else {
            return;
        };
        client.driver.tally.blocks_due += 1;
        client.driver.tally.blocks_pending += u64::from(due.was_pending);
        if !due.is_seen {
            let step = if due.is_long { "long" } else { "short" };
            client
                .driver
                .violated(&format!("{key}: node {} has started no {step} block", due.node));
        }
    }

    /// Peeks without a cost, which only a block or a debt denies. Under `count`, an empty bucket does too.
    fn look(&mut self, key: &FeatureKey, client: &mut LifeClient<'_>) {
        let (node, now_ns) = (client.node, client.now_ns());
        let reply = client.decide(&key.peek(0));
        self.judge_reply(key, client, reply);
        let is_denied = reply.reason == Reason::Limit;
        // During a fault, a short wait may also be that for a missing member.
        let is_short_block =
            client.driver.is_whole && is_denied && reply.retry_ns <= SHORT_BLOCK_NS;
        if let Some(due) = self.due.as_mut().filter(|it| it.node == node) {
            due.is_seen |= if due.is_long { is_long_block(reply) } else { is_denied };
        }
        if !is_short_block {
            return;
        }
        if !self.denials_at(&client.driver.oracle, node).any(|it| it.is_excess) {
            client.driver.violated(&format!("{key}: node {node} has invented a short block"));
        } else if self.first_step.is_none()
            && now_ns > self.returned_ns + NEWS_NS
            && self.is_settled(key, client.driver, node)
        {
            self.running = Some((node, now_ns + reply.retry_ns));
            self.first_step = Some((mark(key, client, "has the short block"), now_ns));
        }
    }

    /// Judges the `replies` of all nodes after they have recovered. Returns whether the key is blocked.
    pub(super) fn judge(
        &mut self,
        key: &FeatureKey,
        driver: &mut LifeDriver,
        replies: &[Reply],
    ) -> bool {
        let now_ns = driver.simulation.now_ns;
        let oracle = &driver.oracle;
        let must_be = self.sightings.iter().any(|(mark, _)| oracle.is_sure(*mark));
        let may_be = self.may_have_long_block(oracle, 0);
        let blocked: Vec<_> = replies.iter().map(|it| is_long_block(*it)).collect();
        let is_blocked = blocked.contains(&true);
        if (blocked.contains(&false) && (is_blocked || must_be)) || (is_blocked && !may_be) {
            driver.violated(&format!(
                "{key}: blocked: {blocked:?}; it must be: {must_be}, may be: {may_be}"
            ));
        }
        driver.tally.blocks.count(may_be && !must_be);

        driver.tally.blocks_reset += u64::from(self.was_blocked && !may_be);
        self.was_blocked = is_blocked;
        let marks = marks_account(key);
        self.judged = Some((driver.oracle.announced(now_ns, marks, 0), now_ns));
        if is_blocked && self.resets.iter().all(|it| driver.oracle.is_sure(*it)) {
            self.sightings.push((driver.oracle.announced(now_ns, marks, 0), 0));
        }
        driver.oracle.spread(now_ns);
        is_blocked
    }

    /// The denials that may have left a block or a step at `node`.
    fn denials_at(&self, oracle: &UsageOracle, node: usize) -> impl Iterator<Item = &Denial> {
        let is_reset =
            move |it: &Denial| it.reset.is_some_and(|reset| oracle.is_sure_at(node, reset));
        self.denials.iter().filter(move |it| !it.is_dismissed && !is_reset(it))
    }

    fn may_have_long_block(&self, oracle: &UsageOracle, node: usize) -> bool {
        self.denials_at(oracle, node).any(|it| it.is_excess && it.may_be_second)
    }

    /// Whether no return or reset can still reach `node`, and end a block there.
    fn is_settled(&self, key: &FeatureKey, driver: &LifeDriver, node: usize) -> bool {
        driver.oracle.has_returns(node, key.account())
            && self.resets.iter().all(|it| driver.oracle.is_sure_at(node, *it))
    }

    /// Whether the cluster is whole, and all nodes know that they have the same limit.
    fn is_clear_of_news(&self, driver: &LifeDriver) -> bool {
        driver.is_whole
            && driver.simulation.now_ns > self.differed_ns.max(self.returned_ns) + NEWS_NS
    }
}

fn is_long_block(reply: Reply) -> bool {
    (LONG_BLOCK_NS - DAY_NS..=LONG_BLOCK_NS).contains(&reply.retry_ns)
}

/// Lets the oracle follow an `event` that the client's node has just seen.
fn mark(key: &FeatureKey, client: &mut LifeClient<'_>, event: &str) -> AnswerId {
    let now_ns = client.now_ns();
    client.driver.narrate(client.node, || format!("{key}: {event}"));
    client.driver.oracle.answered(now_ns, (client.node, marks_account(key)), 0)
}

fn marks_account(key: &FeatureKey) -> usize {
    key.account() + 1
}
