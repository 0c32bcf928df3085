//! Gives the periods of idle customers the billing days of the leader's table.
//!
//! A stored period follows its customer's day only in a take, and a customer may send none before the former day.
//! So the leader peeks at every customer, once all members have its table.

use std::collections::BTreeMap;

use crate::billing::tables_differ;
use crate::bucket::GroupView;
use crate::handle::Limiter;
use crate::model::{TAKE_BUCKETS_MAX, Take, TakeBucket, TakeOp};

/// One leader's progress through the tables of the exact limits.
#[derive(Debug, Default)]
pub struct DaySweep {
    /// By the id of the rule.
    rounds: BTreeMap<u64, Round>,
}

#[derive(Debug, Default)]
struct Round {
    /// That of the table which all members had at the start of the round.
    digest: Option<u64>,
    /// A new round continues here, so frequent reloads starve no customer.
    next_slot: usize,
    slots_left: usize,
}

impl DaySweep {
    /// Returns the next peek that the leader must decide, if one is due. Checks wait behind it, so a
    /// step covers only about 256 customers.
    pub fn poll_take(&mut self, limiter: &Limiter, now_ns: u64) -> Option<Take> {
        let plan = limiter.state.pin();
        self.rounds.retain(|id, _| plan.rule_by_id(*id).is_some());
        for rule in plan.rules().iter().filter(|it| it.is_exact) {
            let Some(customers) = &rule.customers else { continue };
            let round = self.rounds.entry(rule.id).or_default();
            if tables_differ(&limiter.state.reactions, rule.rule_number) {
                round.digest = None;
                continue;
            }
            if round.digest != rule.customers_digest() {
                round.digest = rule.customers_digest();
                round.slots_left = customers.slots();
            }
            let slots = round.slots_left.min(TAKE_BUCKETS_MAX);
            // A missing member may have a newer table.
            if slots == 0 || !plan.lock_at(now_ns, 0).group().is_some_and(GroupView::is_whole) {
                continue;
            }
            let row_day = |hash| rule.parameters_of(hash)?.window()?.row_day();
            let buckets: Vec<_> = (round.next_slot..round.next_slot + slots)
                .filter_map(|slot| customers.hash_at(slot % customers.slots()))
                .filter(|hash| row_day(*hash).is_some())
                .map(|hash| TakeBucket { rule: rule.id, hash, cost: 0, least: 0, is_shadow: false })
                .collect();
            round.next_slot = (round.next_slot + slots) % customers.slots();
            round.slots_left -= slots;
            if !buckets.is_empty() {
                return Some(Take::new(TakeOp::Peek, buckets));
            }
        }
        None
    }
}
