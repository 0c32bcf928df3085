//! Finds the requests that one rule of a limit counts now, and that another will count.
//!
//! A move is reported unless the conditions rule it out, so none is missed. Keys that the same rules
//! list move together, and are judged once.

use std::collections::{HashMap, HashSet};

use compact::{CompactSort, SortedMap};
use limiter::Plan;
use limiter::internals::{Precedence, Rule};

use super::loss::{Cause, ChangedLimit, Loss};
use super::selector_of;
use crate::lint::{Budget, Conditions, has_bucket};

/// Returns the moves out of the rules that are `kept`, or `None` if the budget does not suffice.
pub(super) fn find<'p>(
    limit: &ChangedLimit<'p>,
    kept: &[&Rule],
    budget: &Budget,
) -> Option<Vec<Loss<'p>>> {
    let before = limit.before.iter().map(|rule| (rule.id(), selector_of(limit.old, rule)));
    let after = limit.after.iter().map(|rule| (rule.id(), selector_of(limit.new, rule)));
    // With the same overrides, the limit's own conditions only decide whether a request counts.
    if kept.is_empty() || before.skip(1).eq(after.skip(1)) {
        return Some(Vec::new());
    }
    let kept: HashSet<u64> = kept.iter().map(|rule| rule.id()).collect();
    let old = Version::new(limit.old, limit.before);
    let new = Version::new(limit.new, limit.after);
    let mut moves: SortedMap<(usize, usize), Vec<&[u8]>> = SortedMap::new();
    for ([in_old, in_new], keys) in group_keys([&old, &new]) {
        let before = old.rules_for(&in_old);
        let after = new.rules_for(&in_new);
        budget.affords(before.len() + after.len()).then_some(())?;
        let stable = stable_rules(&before, &after);
        let targets: Vec<_> = after.iter().filter(|it| has_bucket(it.rule)).collect();
        let mut changed_targets = targets.clone();
        changed_targets.retain(|it| !stable.contains(&it.rule.id()));
        for from in before.iter().filter(|it| kept.contains(&it.rule.id())) {
            // Of two stable rules, the same one wins in both files.
            let is_stable = stable.contains(&from.rule.id());
            for to in if is_stable { &changed_targets } else { &targets } {
                let pair = (from.index, to.index);
                // The unlisted keys come first. If they move, a list would understate the loss.
                let is_open_to_all = moves.get(&pair).is_some_and(Vec::is_empty);
                if !is_open_to_all && may_move((from, &before), (to, &after), budget)? {
                    moves.entry(pair).or_default().extend(&keys);
                }
            }
        }
    }
    let losses = moves.into_iter().map(|((from, to), keys)| Loss {
        rule: &limit.before[from],
        keys,
        cause: Cause::Moved(&limit.after[to]),
    });
    Some(losses.collect())
}

/// The rules of a limit in one file.
struct Version<'p> {
    rules: Vec<Candidate<'p>>,
    /// The indices of those that list no keys.
    keyless: Vec<usize>,
}

struct Candidate<'p> {
    /// The limit itself has 0.
    index: usize,
    rule: &'p Rule,
    keys: &'p [Vec<u8>],
    /// All conditions but the keys.
    conditions: Conditions<'p>,
    precedence: Precedence,
}

impl<'p> Version<'p> {
    fn new(plan: &'p Plan, rules: &'p [Rule]) -> Self {
        let candidates = rules.iter().enumerate().map(|(index, rule)| Candidate {
            index,
            rule,
            keys: selector_of(plan, rule).keys(),
            conditions: Conditions::new(selector_of(plan, rule)).without_keys(),
            precedence: plan.precedence(rule.at()),
        });
        let rules: Vec<_> = candidates.collect();
        let keyless = rules.iter().filter(|it| it.keys.is_empty()).map(|it| it.index).collect();
        Self { rules, keyless }
    }

    /// The rules that can apply to a key which the rules at `listing` list, in the file's order.
    fn rules_for(&self, listing: &[usize]) -> Vec<&Candidate<'p>> {
        let mut indices = [listing, &self.keyless].concat();
        indices.compact_sort();
        indices.dedup();
        // No override applies without its limit.
        if indices.first() != Some(&0) {
            return Vec::new();
        }
        indices.into_iter().map(|index| &self.rules[index]).collect()
    }
}

/// The indices of the rules that list a key, in the old file and in the new one.
type Listings = [Vec<usize>; 2];

/// Groups the listed keys. The first group is empty, and stands for all other keys.
fn group_keys<'p>(versions: [&Version<'p>; 2]) -> SortedMap<Listings, Vec<&'p [u8]>> {
    let mut listings: SortedMap<&[u8], Listings> = SortedMap::new();
    for (side, version) in versions.into_iter().enumerate() {
        for rule in &version.rules {
            for key in rule.keys {
                listings.entry(key).or_default()[side].push(rule.index);
            }
        }
    }
    let mut groups = SortedMap::from([(Listings::default(), Vec::new())]);
    for (key, listing) in listings {
        groups.entry(listing).or_default().push(key);
    }
    groups
}

/// The identities of rules that have the same conditions, ranks and order in both files.
fn stable_rules(before: &[&Candidate<'_>], after: &[&Candidate<'_>]) -> HashSet<u64> {
    let successors: HashMap<_, _> = after.iter().map(|it| (it.rule.id(), it)).collect();
    let mut stable = HashSet::new();
    let mut last_index = 0;
    for old in before {
        if let Some(new) = successors.get(&old.rule.id())
            && new.index >= last_index
            && new.conditions == old.conditions
            && new.keys.is_empty() == old.keys.is_empty()
        {
            stable.insert(old.rule.id());
            last_index = new.index;
        }
    }
    stable
}

/// Whether `from` may win a request among the rules `before`, and `to` among those `after`.
fn may_move<'p>(
    (from, before): (&Candidate<'p>, &[&Candidate<'p>]),
    (to, after): (&Candidate<'p>, &[&Candidate<'p>]),
    budget: &Budget,
) -> Option<bool> {
    budget.affords(1).then_some(())?;
    // Such a request meets both rules, and the limit's own conditions in both files.
    let in_old = [&from.conditions, &before[0].conditions];
    let in_new = [&to.conditions, &after[0].conditions];
    if from.rule.id() == to.rule.id()
        || in_old.iter().any(|old| in_new.iter().any(|new| old.excludes(new, budget)))
    {
        return Some(false);
    }
    budget.affords(before.len() + after.len()).then_some(())?;
    let also_matches = |rival: &Conditions<'p>| {
        in_old.into_iter().chain(in_new).any(|met| rival == met || rival.covers(met, budget))
    };
    let is_beaten = |rule: &Candidate<'p>, rivals: &[&Candidate<'p>]| {
        let mut stronger = rivals.iter().filter(|it| it.precedence.always_beats(&rule.precedence));
        stronger.any(|it| also_matches(&it.conditions))
    };
    Some(!is_beaten(from, before) && !is_beaten(to, after))
}
