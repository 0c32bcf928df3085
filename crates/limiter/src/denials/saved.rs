//! What a node stores of the history, and how its next process takes that in.
//!
//! Loading adds to the history, so a process may deny before it loads.

use std::cmp::Reverse;

use compact::{CompactSort, SortedMap};

use super::{DenialHistory, Denier, is_active, removed_label};
use crate::denial_table::{DenialGap, DenialScope, SavedRun, is_kept};
use crate::plan::{ActivePlan, KeyTemplate};

/// Beyond this many stops in a week, the oldest two become one.
const STOPS_MAX: usize = 16;

/// Denials of one limit. They have no keys, only keyed hashes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SavedDenials {
    /// It is empty for the denials that belong to no limit.
    pub limit_name: String,
    /// Each replaces an earlier one of the same rule, sort and prefixes.
    pub deniers: Vec<SavedDenier>,
    /// They add to those that were saved before.
    pub runs: Vec<SavedRun>,
    /// Denials of this time were overwritten.
    pub lost: Option<DenialGap>,
}

/// How a rule hashes its denials with a bucket, or those without one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SavedDenier {
    /// The rule's id, or 0 for the denials that belong to no limit.
    pub rule_id: u64,
    /// As [`crate::Verdict::limit_name`].
    pub rule_name: String,
    /// The text of its key template.
    pub template: String,
    /// The prefix lengths of its IPv4 and IPv6 addresses.
    pub prefixes: [u8; 2],
    /// Which of the two sorts this is.
    pub has_buckets: bool,
    /// When a reload removed the rule.
    pub removed_ns: Option<u64>,
    /// When a reload last changed its conditions.
    pub edited_ns: Option<u64>,
}

impl DenialHistory {
    /// See [`crate::Limiter::save_denials`].
    pub(crate) fn save(
        &self,
        now_ns: u64,
        plan: &ActivePlan,
        scope: DenialScope,
    ) -> impl Iterator<Item = SavedDenials> + use<> {
        let mut registry = self.registry.lock();
        let unsaved = std::mem::take(&mut registry.unsaved);
        let mut tables = registry.tables.clone().into_iter().collect::<Vec<_>>();
        let deniers = registry.deniers.clone();
        drop(registry);

        let mut by_limit = SortedMap::<_, Vec<_>>::new();
        for (id, denier) in deniers {
            if scope == DenialScope::All || unsaved.contains(&id) {
                by_limit.entry(denier.limit_name.clone()).or_default().push(denier.to_saved(plan));
            }
        }
        // The next process then gives each table the same size again.
        tables.compact_sort_by_key(|(_, table)| Reverse(table.bytes()));
        tables.into_iter().filter_map(move |(limit_name, table)| {
            let deniers = by_limit.remove(&limit_name).unwrap_or_default();
            let (runs, lost) = table.save(now_ns, scope);
            let has_news = !deniers.is_empty() || !runs.is_empty();
            has_news.then_some(SavedDenials { limit_name, deniers, runs, lost })
        })
    }

    /// See [`crate::Limiter::load_denials`].
    pub(crate) fn load(
        &self,
        now_ns: u64,
        plan: &ActivePlan,
        saved: &SavedDenials,
        is_same_plan: bool,
    ) {
        let is_recent = |it: &&SavedDenier| it.removed_ns.is_none_or(|ns| is_kept(ns, now_ns));
        let deniers: Vec<_> = saved.deniers.iter().filter(is_recent).collect();
        if deniers.is_empty() && !self.registry.lock().tables.contains_key(&saved.limit_name) {
            return;
        }
        let table = self.registry.lock().table_of(&saved.limit_name, plan);
        for denier in deniers {
            let Some(template) = denier.template_in(plan) else { continue };
            let rule_name = match plan.rule_by_id(denier.rule_id) {
                Some(rule) => rule.label().to_owned(),
                // The position of an override without a name may now be that of another one.
                None if denier.rule_name.contains("/~") => removed_label(&saved.limit_name),
                None => denier.rule_name.clone(),
            };
            self.registry.lock().insert(Denier {
                rule_id: denier.rule_id,
                rule_name,
                limit_name: saved.limit_name.clone(),
                template,
                has_buckets: denier.has_buckets,
                active_ns: denier.removed_ns.unwrap_or(now_ns),
                edited_ns: if is_same_plan { denier.edited_ns } else { Some(now_ns) },
                table: table.clone(),
            });
        }
        table.load(now_ns, &saved.runs, saved.lost);
    }

    /// See [`crate::Limiter::denial_stops`].
    pub(crate) fn stops(&self) -> Vec<DenialGap> {
        self.registry.lock().stops.clone()
    }

    /// See [`crate::Limiter::set_denial_stops`].
    pub(crate) fn set_stops(&self, now_ns: u64, mut stops: Vec<DenialGap>) {
        stops.retain(|it| is_kept(it.until_ns, now_ns));
        let oldest = stops.drain(..stops.len().saturating_sub(STOPS_MAX - 1));
        let joined = oldest.reduce(|all, it| all.joined(Some(it)));
        self.registry.lock().stops = joined.into_iter().chain(stops).collect();
    }
}

impl Denier {
    fn to_saved(&self, plan: &ActivePlan) -> SavedDenier {
        let prefixes = self.template.prefixes();
        SavedDenier {
            rule_id: self.rule_id,
            rule_name: self.rule_name.clone(),
            template: self.template.to_text(),
            prefixes: [prefixes.v4, prefixes.v6],
            has_buckets: self.has_buckets,
            removed_ns: (!is_active(self.rule_id, plan)).then_some(self.active_ns),
            edited_ns: self.edited_ns,
        }
    }
}

impl SavedDenier {
    /// Prefers the template of the rule in `plan`, because only that can read a path. `None` means
    /// that no release has written this.
    fn template_in(&self, plan: &ActivePlan) -> Option<KeyTemplate> {
        let [v4 @ 1..=32, v6] = self.prefixes else { return None };
        let mut parsed = KeyTemplate::parse(&self.template, v6).ok()?;
        parsed.set_ipv4_prefix(v4);
        let active = plan.rule_by_id(self.rule_id).map(|rule| &rule.template);
        Some(active.filter(|it| it.prefixes() == parsed.prefixes()).cloned().unwrap_or(parsed))
    }
}
