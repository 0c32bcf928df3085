//! The active plan, and how it takes over from its predecessor.

use std::ops::Deref;
use std::sync::{Arc, OnceLock, Weak};

use hashbrown::HashMap;

use super::compiled::Plan;
use super::customers::{CustomerMoves, CustomerTable};
use super::identity::BucketHasher;
use super::named::limit_part;
use super::names::Names;
use super::owners::MemoryBudget;
use super::rule::{Rule, RuleGenerations};
use crate::bucket::{Parameters, Space};
use crate::model::{
    BucketId, NO_KEY, Quota, RULES_MAX, RuleNumber, also_reached_key, has_short_scheme,
};
use crate::repairs::BucketSet;

/// A plan that a limiter has activated. A shard adopts it when it is first locked with it.
#[derive(Debug)]
pub(crate) struct ActivePlan {
    pub(crate) plan: Arc<Plan>,
    /// The number of plans that were active before.
    pub(crate) generation: u32,
    /// The longest time that a level may go unread before its ticks become ambiguous.
    pub(crate) horizon_ns: u64,
    /// The same for the previous plan.
    pub(crate) previous_horizon_ns: u64,
    /// The longest time that the usage of any rule can count.
    pub(crate) lifetime_ns: u64,
    /// The capacity of each shard, which depends on the algorithms in use. The store sets it.
    pub(crate) space: Space,
    /// How the owners of the buckets divide that. The store sets it too.
    pub(crate) budget: MemoryBudget,
    /// The rules of the previous plan whose buckets must change.
    pub(crate) changes: HashMap<RuleNumber, RuleChange>,
    /// The previous plan, if some of its rules are removed. It ends with the reload, because its tables
    /// may be large.
    previous: Option<Weak<Plan>>,
    /// The customers whose buckets must change.
    pub(crate) moves: CustomerMoves,
    /// The number of each rule, by its id. No check needs it.
    rule_numbers: OnceLock<HashMap<u64, RuleNumber>>,
    /// That of each limit and override, by the [`limit_part`] of its id.
    limit_numbers: OnceLock<HashMap<u64, RuleNumber>>,
    /// The bucket of `KEY`, by that of each listed `Bearer KEY`. Only key overrides need it.
    bare_buckets: OnceLock<HashMap<u64, BareBucket>>,
}

#[derive(Debug)]
struct BareBucket {
    hash: u64,
    /// The mask of `KEY`, if the entry may as well be a name, as `Token Labs` is.
    short_mask: Option<Box<[u8]>>,
}

#[derive(Debug)]
pub(crate) enum RuleChange {
    /// The rule is gone, or no longer counts.
    Removed,
    /// The rule had these parameters before.
    From(Parameters),
}

impl ActivePlan {
    pub(crate) fn first(mut plan: Plan, names: &Names, hasher: &BucketHasher) -> Self {
        for (rule_number, rule) in (0..=RuleNumber::MAX).zip(plan.all_rules_mut()) {
            rule.name_at = names.intern(rule.label()).expect("the names of one plan fit");
            rule.counters = Some(Arc::default());
            rule.rule_number = rule_number;
            activate(rule, hasher);
        }
        plan.index_numbers();
        plan.link_plan_rules();
        plan.assign_owners();
        plan.all_rules_mut().for_each(Rule::choose_sampling);
        Self::unchanged(Arc::new(plan), 0)
    }

    /// A plan for which no bucket must change.
    fn unchanged(plan: Arc<Plan>, generation: u32) -> Self {
        let levels = plan.all_parameters().filter_map(Parameters::level);
        let horizon_ns = levels.map(|level| level.horizon_ns()).min().unwrap_or(u64::MAX);
        Self {
            lifetime_ns: plan.all_parameters().map(Parameters::lifetime_ns).max().unwrap_or(0),
            plan,
            generation,
            horizon_ns,
            previous_horizon_ns: horizon_ns,
            space: Space::default(),
            budget: MemoryBudget::default(),
            changes: HashMap::new(),
            previous: None,
            moves: CustomerMoves::default(),
            rule_numbers: OnceLock::new(),
            limit_numbers: OnceLock::new(),
            bare_buckets: OnceLock::new(),
        }
    }

    /// Makes `plan` the successor of this one. A rule that stays keeps its rule number, and its
    /// counters unless its label changes.
    pub(crate) fn next(
        &self,
        mut plan: Plan,
        names: &Names,
        hasher: &BucketHasher,
    ) -> Result<(Self, Replaced), ReplaceError> {
        let mut previous: HashMap<_, _> = self.all_rules().map(|rule| (rule.id(), rule)).collect();
        // A new rule cannot take a rule number that this reload frees. A shard that still has the
        // old rule's buckets would mistake them for the new rule's.
        let mut free =
            (0..=RuleNumber::MAX).filter(|rule_number| self.rule(*rule_number).is_none());
        let mut changes = HashMap::new();
        let mut moves = CustomerMoves::default();
        for rule in plan.all_rules_mut() {
            rule.name_at = names.intern(rule.label()).ok_or(ReplaceError::Names)?;
            rule.generations =
                generations(previous.get(&rule.id()).copied(), rule, self.generation + 1);
            activate(rule, hasher);
            let Some(old) = previous.remove(&rule.id()) else {
                rule.counters = Some(Arc::default());
                rule.rule_number = free.next().ok_or(ReplaceError::RuleNumbers)?;
                continue;
            };
            rule.rule_number = old.rule_number;
            // The label may have been another override's. Its metrics would seem to leap by the
            // counts that this one brings along, whereas monitors understand a reset.
            let has_same_label = rule.label() == old.label();
            rule.counters =
                if has_same_label { old.counters.clone() } else { Some(Arc::default()) };
            let has_changed = rule.quota != old.quota;
            if rule.parameters().is_some() {
                moves.add(old, rule, has_changed);
                if let Some(from) = old.parameters().filter(|_| has_changed) {
                    changes.insert(old.rule_number, RuleChange::From(from.clone()));
                }
            }
        }
        let replaced = Replaced::between(self, &plan);
        let dropped = self.dropped_by(&plan);
        changes.extend(dropped.iter().map(|rule| (rule.rule_number, RuleChange::Removed)));
        plan.index_numbers();
        plan.link_plan_rules();
        plan.assign_owners();
        plan.all_rules_mut().for_each(Rule::choose_sampling);
        moves.sort();
        let next = Self::unchanged(Arc::new(plan), self.generation + 1);
        let previous = (!dropped.is_empty()).then(|| Arc::downgrade(&self.plan));
        let previous_horizon_ns = self.horizon_ns;
        Ok((Self { previous_horizon_ns, changes, previous, moves, ..next }, replaced))
    }

    /// The successor of this plan with the same rules, for another capacity of the shards.
    pub(crate) fn renewed(&self) -> Self {
        Self::unchanged(Arc::clone(&self.plan), self.generation + 1)
    }

    /// The rule with this [`Rule::id`]. A limit stands in for each plan that it lacks.
    pub(crate) fn rule_by_id(&self, id: u64) -> Option<&Rule> {
        let rule_numbers = || self.all_rules().map(|rule| (rule.id(), rule.rule_number)).collect();
        let limit_numbers =
            || self.rules().iter().map(|rule| (limit_part(rule.id), rule.rule_number)).collect();
        let of_limit = || self.limit_numbers.get_or_init(limit_numbers).get(&limit_part(id));
        self.rule(*self.rule_numbers.get_or_init(rule_numbers).get(&id).or_else(of_limit)?)
    }

    /// The hash of the bucket of `KEY`, if `hash` is that of a row or of `keys` like `Bearer KEY`. For an entry
    /// with a short scheme, the override's `stored_key` must show that it was meant for `KEY`.
    pub(crate) fn bare_bucket(
        &self,
        hasher: &BucketHasher,
        hash: u64,
        stored_key: &[u8],
    ) -> Option<u64> {
        let all = self.bare_buckets.get_or_init(|| {
            let mut all = HashMap::new();
            for rule in self.rules().iter().filter(|rule| rule.template.is_key()) {
                let hash_of = |key: &[u8]| hasher.hash_listed(rule.id, &rule.template, key);
                let rows = rule.customers().into_iter().flat_map(|it| it.keys_after(b""));
                for entry in rows.chain(self.keys_of(rule).iter().map(Vec::as_slice)) {
                    let Some(key) = also_reached_key(entry) else { continue };
                    let short_mask =
                        has_short_scheme(entry).then(|| hasher.digester().mask(&key).into());
                    all.insert(hash_of(entry), BareBucket { hash: hash_of(&key), short_mask });
                }
            }
            all
        });
        let bare = all.get(&hash)?;
        bare.short_mask.as_deref().is_none_or(|it| it == stored_key).then_some(bare.hash)
    }

    /// Like [`Self::rule_by_id`], unless the rule counts nothing. Its buckets are retired then.
    pub(crate) fn counting_rule(&self, id: u64) -> Option<&Rule> {
        self.rule_by_id(id).filter(|rule| rule.parameters().is_some() || rule.is_carried())
    }

    /// The rule under which the bucket `hash` counts, if it was saved with the rule `id`.
    pub(crate) fn rule_of_saved(&self, id: u64, hash: u64) -> Option<&Rule> {
        let rule = self.counting_rule(id)?;
        Some(if rule.id() == id { rule } else { self.stand_in(rule, hash) })
    }

    /// The previous plan, if some of its rules are removed. Only a shard that adopts this one may ask.
    pub(crate) fn previous_with_removed(&self) -> Option<Arc<Plan>> {
        let previous = self.previous.as_ref()?.upgrade();
        Some(previous.expect("a reload holds the previous plan until all shards have left it"))
    }

    /// The parameters that the bucket `id` had in the previous plan, unless it is gone.
    pub(crate) fn previous_parameters(&self, id: BucketId) -> Option<&Parameters> {
        // A row does not say how a bucket counts that has the plan of a check.
        let moved = self.moves.find(id.hash).filter(|_| self.limit_bucket(id) == id);
        moved.or_else(|| match self.changes.get(&id.rule_number) {
            None => self.parameters_of(id),
            Some(RuleChange::Removed) => None,
            Some(RuleChange::From(parameters)) => Some(parameters),
        })
    }

    /// The buckets whose usage lasts longer than under the previous plan.
    pub(crate) fn lengthened(&self) -> BucketSet {
        let mut changes = BucketSet::default();
        let replicated = |number| self.rule(number).filter(|it| it.is_replicated());
        for (id, from) in self.moves.in_shard(0, |_| 0) {
            let to = replicated(id.rule_number).and_then(|it| it.parameters_of(id.hash));
            if to.is_some_and(|to| to.outlasts(from)) {
                changes.add(id);
            }
        }
        for (number, change) in &self.changes {
            let (RuleChange::From(from), Some(rule)) = (change, replicated(*number)) else {
                continue;
            };
            if rule.parameters().is_some_and(|to| to.outlasts(from)) {
                changes.add_rule(*number);
                continue;
            }
            // A new row has no move if its limit has changed in the same reload.
            let rows = rule.customers.iter().flat_map(|it| it.hashes());
            for hash in rows.filter(|hash| self.moves.find(*hash).is_none()) {
                if rule.parameters_of(hash).is_some_and(|to| to.outlasts(from)) {
                    changes.add(BucketId { rule_number: *number, hash });
                }
            }
        }
        changes
    }

    pub(crate) fn is_removed(&self, rule_number: RuleNumber) -> bool {
        matches!(self.changes.get(&rule_number), Some(RuleChange::Removed))
    }

    /// The rule numbers whose buckets are retired.
    pub(crate) fn removed(&self) -> impl Iterator<Item = RuleNumber> {
        self.changes.keys().copied().filter(|rule_number| self.is_removed(*rule_number))
    }
}

/// The generations of the rule `new`, which replaces `old` in the plan of `generation`.
fn generations(old: Option<&Rule>, new: &Rule, generation: u32) -> RuleGenerations {
    let Some(old) = old.filter(|old| old.generations().is_some()) else {
        return RuleGenerations { gained: generation, changed: generation };
    };
    if old.quota == new.quota && !has_edited_plan(old, new) {
        return old.generations;
    }
    RuleGenerations { changed: generation, ..old.generations }
}

/// Whether a named plan has another quota in `new`. The quotas and billing days of single rows do not
/// count: they change all the time, and [`ActivePlan::lengthened`] repairs only their buckets.
fn has_edited_plan(old: &Rule, new: &Rule) -> bool {
    let before = named_plans(old);
    named_plans(new).iter().any(|(name, quota)| before.get(name).is_some_and(|it| it != quota))
}

fn named_plans(rule: &Rule) -> HashMap<&str, &Quota> {
    let mut quotas = HashMap::new();
    for plan in rule.customers().into_iter().flat_map(CustomerTable::plans) {
        // A row may name a plan and replace its quota. The table has the original first.
        if let Some(name) = plan.name.as_deref() {
            quotas.entry(name).or_insert(&plan.quota);
        }
    }
    quotas
}

fn activate(rule: &mut Rule, hasher: &BucketHasher) {
    rule.summarise();
    if let Some(customers) = &mut rule.customers {
        customers.activate(hasher, rule.id, &rule.template);
        rule.template.has_keyless_row = customers.table.contains(NO_KEY) && rule.template.is_key();
    }
}

impl Deref for ActivePlan {
    type Target = Plan;

    fn deref(&self) -> &Plan {
        &self.plan
    }
}

/// The number of limits and overrides that a reload kept, changed, added and removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Replaced {
    /// Unchanged rules.
    pub kept: usize,
    /// Rules whose parameters, table, matching or behaviour changed. They keep their usage.
    pub changed: usize,
    /// New rules. One that was removed before gets its usage back.
    pub added: usize,
    /// Removed rules, whose usage is kept until it expires.
    pub removed: usize,
}

impl Replaced {
    fn between(old: &Plan, new: &Plan) -> Self {
        let [old, new] = [old, new].map(|plan| -> HashMap<_, _> {
            let rules = plan.rules().iter().zip(plan.rule_digests());
            rules.map(|(rule, digest)| (rule.id, (digest, rule.customers_digest()))).collect()
        });
        let both = new.keys().filter(|id| old.contains_key(*id)).count();
        let kept = new.iter().filter(|(id, digests)| old.get(*id) == Some(digests)).count();
        Self { kept, changed: both - kept, added: new.len() - both, removed: old.len() - both }
    }
}

/// Why a running limiter cannot replace its limits. The previous limits stay active.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReplaceError {
    /// The table of all limit names used since startup is full. A restart clears it.
    #[error("too many different limit names were used since the node started; restart it")]
    Names,
    /// The old and new rules together need more rule numbers than exist.
    #[error(
        "the old and new limits and overrides together exceed {RULES_MAX}; remove the \
         old ones first, then add the new ones"
    )]
    RuleNumbers,
}
