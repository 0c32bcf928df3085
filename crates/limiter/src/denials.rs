//! The history of denials: who was denied in the last day. It may change in any release.
//!
//! Each limit has a table of its own, so a flood on one erases nothing of another. A denial is kept
//! under the hash of its bucket, which the check has computed anyway. One without a bucket, such as
//! that of a ban, is kept under hashes of the caller's key and address.
//!
//! The history also keeps how each rule hashes. A search thus finds the denials of a rule that a
//! reload has removed, which is what follows a bad change. For the same reason, a rule's conditions
//! rule a caller out only for the time since a reload last changed them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;

pub(crate) use crate::denial_table::DenialKind;
use crate::denial_table::{DenialRun, DenialTable, RuleTables};
use crate::model::Request;
use crate::plan::{ActivePlan, BucketHasher, KeyTemplate, Rule};

/// How far back a search looks.
pub const KEPT_NS: u64 = 24 * 3_600_000_000_000;
/// The memory of all tables. Once it is used up, a further limit gets a single set.
const BYTES_MAX: usize = 32 << 20;
/// A new table divides the free memory by the number of limits, but by this at least.
const SHARES_MIN: usize = 32;
/// Stands for a rule's id in the denials that belong to no limit.
const NO_RULE: u64 = 0;
/// The bits of an IPv6 address that identify a caller without a bucket.
const IPV6_PREFIX: u8 = 64;

/// The result of a search.
#[derive(Debug, Default)]
pub struct Denials {
    /// The denials that were found, in no particular order.
    pub found: Vec<FoundDenials>,
    /// Further denials in the caller's buckets, by rules whose conditions the given values fail.
    pub ruled_out: Vec<FoundDenials>,
    /// When the history began. `None` means that the limiter keeps none.
    pub began_ns: Option<u64>,
    /// The limits that may have overwritten denials of the caller, each with the latest such time.
    pub overwritten: BTreeMap<String, u64>,
    /// The fields that the search lacks to look into further limits that have denied somebody.
    pub missing: BTreeSet<String>,
}

/// A run of denials by one rule.
#[derive(Debug)]
pub struct FoundDenials {
    /// As [`crate::Verdict::limit_name`].
    pub limit_name: String,
    /// The key template that has led to them. They belong to all callers with those values.
    pub by: String,
    /// How the requests were denied.
    pub kind: DenialKind,
    /// How often and when.
    pub run: DenialRun,
}

#[derive(Debug)]
pub(crate) struct DenialHistory {
    began_ns: OnceLock<u64>,
    registry: Mutex<Registry>,
    /// For the denials that belong to no limit.
    no_rule: RuleTables,
    /// `{key}` and `{ip}`, for denials without a bucket.
    caller_templates: [KeyTemplate; 2],
}

#[derive(Debug, Default)]
struct Registry {
    /// By the name of their limit.
    tables: BTreeMap<String, DenialTable>,
    bytes: usize,
    /// Each with the latest time at which its rule is known to have been active.
    deniers: BTreeMap<DenierId, (Arc<Denier>, u64)>,
    /// When a reload last changed the conditions of a rule among the deniers, by the rule's id.
    edited_ns: BTreeMap<u64, u64>,
}

/// The id of a rule, and the address prefixes of its buckets. A reload can change those alone.
type DenierId = (u64, Option<[u8; 2]>);

/// What a search needs of a rule that has denied.
#[derive(Clone, Debug)]
struct Denier {
    rule_id: u64,
    rule_name: String,
    limit_name: String,
    /// `None` for its denials without a bucket.
    template: Option<KeyTemplate>,
    table: DenialTable,
}

impl DenialHistory {
    pub(crate) fn new() -> Self {
        let parse = |text| KeyTemplate::parse(text, IPV6_PREFIX).expect("the template is valid");
        Self {
            began_ns: OnceLock::new(),
            registry: Mutex::default(),
            no_rule: RuleTables::default(),
            caller_templates: ["{key}", "{ip}"].map(parse),
        }
    }

    pub(crate) fn enable(&self, now_ns: u64) {
        self.began_ns.get_or_init(|| now_ns);
    }

    /// Keeps a denial by the bucket `hash` of `rule`.
    #[inline(always)]
    pub(crate) fn add(
        &self,
        now_ns: u64,
        plan: &ActivePlan,
        rule: &Rule,
        hash: u64,
        kind: DenialKind,
    ) {
        let shortcut = &rule.denial_tables.with_bucket;
        let register = move || self.register(now_ns, plan, Some(rule), Some(&rule.template));
        if let Some(table) = self.table(shortcut, register) {
            table.add(now_ns, hash, kind);
        }
    }

    /// Keeps a denial of `request` that involves no bucket, and perhaps no `rule`.
    pub(crate) fn add_without_bucket(
        &self,
        now_ns: u64,
        plan: &ActivePlan,
        hasher: &BucketHasher,
        rule: Option<&Rule>,
        request: &Request<'_>,
        kind: DenialKind,
    ) {
        let shortcut = &rule.map_or(&self.no_rule, |it| &*it.denial_tables).without_bucket;
        let register = || self.register(now_ns, plan, rule, None);
        let Some(table) = self.table(shortcut, register) else { return };
        let id = caller_id(rule.map_or(NO_RULE, Rule::id));
        let [by_key, by_address] = &self.caller_templates;
        // A forwarded request may have no key.
        for template in (!request.key.is_empty()).then_some(by_key).into_iter().chain([by_address])
        {
            if let Ok((hash, _)) = hasher.hash(id, template, request) {
                table.add(now_ns, hash, kind);
            }
        }
    }

    /// `None` means that nobody keeps a history.
    #[inline(always)]
    fn table<'t>(
        &self,
        shortcut: &'t OnceLock<DenialTable>,
        register: impl FnOnce() -> DenialTable,
    ) -> Option<&'t DenialTable> {
        if let Some(table) = shortcut.get() {
            return Some(table);
        }
        self.began_ns.get()?;
        Some(shortcut.get_or_init(register))
    }

    /// Makes `rule` known to searches, and returns the table of its limit.
    #[cold]
    fn register(
        &self,
        now_ns: u64,
        plan: &ActivePlan,
        rule: Option<&Rule>,
        template: Option<&KeyTemplate>,
    ) -> DenialTable {
        let Registry { tables, bytes, deniers, .. } = &mut *self.registry.lock();
        let limit_name = rule.map_or("", Rule::limit_name);
        let table = tables.entry(limit_name.to_owned()).or_insert_with(|| {
            let shares = plan.limits().len().max(SHARES_MIN);
            let table = DenialTable::new(BYTES_MAX.saturating_sub(*bytes) / shares);
            *bytes += table.bytes();
            table
        });
        let denier = Denier {
            rule_id: rule.map_or(NO_RULE, Rule::id),
            rule_name: rule.map_or("", Rule::label).to_owned(),
            limit_name: limit_name.to_owned(),
            template: template.cloned(),
            table: table.clone(),
        };
        let prefixes = template.map(|it| [it.prefixes().v4, it.prefixes().v6]);
        deniers.insert((denier.rule_id, prefixes), (Arc::new(denier), now_ns));
        table.clone()
    }

    /// Forgets the rules that have been gone for a day, as the plan `old` ends. Only a reload
    /// brings new rules, so nothing else needs to make room.
    pub(crate) fn handle_reload(&self, now_ns: u64, old: &ActivePlan, new: &ActivePlan) {
        // Long lists take a while to compare, so the registry must not stay locked.
        let mut edited: BTreeSet<_> = self.registry.lock().deniers.keys().map(|it| it.0).collect();
        edited.retain(|rule_id| is_edited(*rule_id, old, new));
        let Registry { tables, bytes, deniers, edited_ns } = &mut *self.registry.lock();
        edited_ns.retain(|_, at_ns| now_ns.saturating_sub(*at_ns) <= KEPT_NS);
        edited_ns.extend(edited.into_iter().map(|rule_id| (rule_id, now_ns)));
        deniers.retain(|&(rule_id, _), (denier, active_ns)| {
            if let Some(rule_name) = new_label(rule_id, old, new) {
                Arc::make_mut(denier).rule_name = rule_name;
            }
            if rule_id == NO_RULE || old.rule_by_id(rule_id).is_some() {
                *active_ns = now_ns;
            }
            now_ns.saturating_sub(*active_ns) <= KEPT_NS
        });
        let limits: BTreeSet<_> = deniers.values().map(|(it, _)| &it.limit_name).collect();
        tables.retain(|name, _| limits.contains(name));
        *bytes = tables.values().map(DenialTable::bytes).sum();
    }

    pub(crate) fn bytes(&self) -> usize {
        self.registry.lock().bytes
    }

    /// See [`crate::Limiter::denials`]. `ruled_out` has the ids of the rules that `readings` fail.
    pub(crate) fn search(
        &self,
        now_ns: u64,
        hasher: &BucketHasher,
        readings: &[Request<'_>],
        ruled_out: &BTreeSet<u64>,
    ) -> Denials {
        // A rule's first denial needs the registry, so it must not stay locked.
        let deniers: Vec<_> =
            self.registry.lock().deniers.values().map(|(it, _)| Arc::clone(it)).collect();
        let edited_ns = self.registry.lock().edited_ns.clone();
        let mut search = Search {
            hasher,
            readings,
            times_ns: now_ns.saturating_sub(KEPT_NS)..=now_ns,
            ruled_out,
            edited_ns,
            seen: BTreeSet::new(),
            result: Denials { began_ns: self.began_ns.get().copied(), ..Denials::default() },
        };
        for denier in deniers {
            match &denier.template {
                Some(template) => {
                    search.look_into(&denier, denier.rule_id, std::slice::from_ref(template));
                }
                None => {
                    search.look_into(&denier, caller_id(denier.rule_id), &self.caller_templates);
                }
            }
        }
        search.result
    }
}

/// The name for the earlier denials of a rule, if `new` changes it. The position of an override
/// without a name may now be that of another one.
fn new_label(rule_id: u64, old: &ActivePlan, new: &ActivePlan) -> Option<String> {
    if let Some(after) = new.rule_by_id(rule_id) {
        return Some(after.label().to_owned());
    }
    let removed = old.rule_by_id(rule_id).filter(|it| it.label() != it.name())?;
    Some(format!("{}/~removed", removed.limit_name()))
}

/// Whether `new` has removed a rule of `old`, or has given it other conditions. A list that only grows
/// does not count, because a caller who fails it now has failed it before.
fn is_edited(rule_id: u64, old: &ActivePlan, new: &ActivePlan) -> bool {
    let Some(before) = old.rule_by_id(rule_id).filter(|it| !it.is_carried()) else { return false };
    let Some(after) = new.rule_by_id(rule_id) else { return true };
    !old.selectors(before).zip(new.selectors(after)).all(|(old, new)| old.is_extended_by(new))
}

/// Takes the place of a rule's id in the hash of a caller, which must differ from that of a bucket.
fn caller_id(rule_id: u64) -> u64 {
    !rule_id
}

struct Search<'a, 'r> {
    hasher: &'a BucketHasher,
    readings: &'a [Request<'r>],
    times_ns: RangeInclusive<u64>,
    ruled_out: &'a BTreeSet<u64>,
    edited_ns: BTreeMap<u64, u64>,
    /// The hashes that were looked up. Readings and deniers can share one.
    seen: BTreeSet<u64>,
    result: Denials,
}

impl Search<'_, '_> {
    /// Tries `templates` until one finds denials, because the next would find those again.
    fn look_into(&mut self, denier: &Denier, id: u64, templates: &[KeyTemplate]) {
        let runs_len = |result: &Denials| result.found.len() + result.ruled_out.len();
        let found_before = runs_len(&self.result);
        let mut has_values = false;
        for template in templates {
            let complete = self.readings.iter().filter(|it| template.absent(it).next().is_none());
            let hashes: Vec<_> =
                complete.filter_map(|it| self.hasher.hash(id, template, it).ok()).collect();
            has_values |= !hashes.is_empty();
            hashes.into_iter().for_each(|(hash, _)| self.look_up(denier, template, hash));
            if runs_len(&self.result) > found_before {
                return;
            }
        }
        if !has_values && self.may_have_applied(denier, *self.times_ns.start()) {
            let absent = |reading| templates[0].absent(reading).map(str::to_owned);
            let nearest = self.readings.iter().min_by_key(|it| absent(*it).count());
            self.result.missing.extend(nearest.into_iter().flat_map(absent));
        }
    }

    fn look_up(&mut self, denier: &Denier, template: &KeyTemplate, hash: u64) {
        if !self.seen.insert(hash) {
            return;
        }
        let found = denier.table.find(hash, &self.times_ns);
        if let Some(lost_ns) = found.lost_ns
            && self.may_have_applied(denier, *self.times_ns.start())
        {
            let latest_ns = self.result.overwritten.entry(denier.limit_name.clone()).or_default();
            *latest_ns = lost_ns.max(*latest_ns);
        }
        for (kind, run) in found.runs {
            let list = match self.may_have_applied(denier, run.first_ns) {
                true => &mut self.result.found,
                false => &mut self.result.ruled_out,
            };
            let limit_name = denier.rule_name.clone();
            list.push(FoundDenials { limit_name, by: template.to_text(), kind, run });
        }
    }

    /// Whether the caller may have met the rule's conditions at some time since `since_ns`.
    fn may_have_applied(&self, denier: &Denier, since_ns: u64) -> bool {
        !self.ruled_out.contains(&denier.rule_id)
            || self.edited_ns.get(&denier.rule_id).is_some_and(|at_ns| since_ns <= *at_ns)
    }
}
