//! The history of denials: who was denied in the last week. It may change in any release.
//!
//! Each limit has a table of its own, so a flood on one erases nothing of another. A denial is kept
//! under the hash of its bucket, which the check has computed anyway, and under one of each value
//! if the key has several. One without a bucket, such as that of a ban, is also kept under hashes
//! of the caller's key and address.
//!
//! The history also keeps how each rule hashes. A search thus finds the denials of a rule that
//! a reload has removed, which is what follows a bad change. For the same reason, a rule's conditions
//! rule a caller out only for the time since a reload last changed them.

mod saved;
mod search;

use std::sync::{Arc, OnceLock};

use compact::{SortedMap, SortedSet};
use parking_lot::Mutex;
use smallvec::SmallVec;

pub use self::saved::{SavedDenials, SavedDenier};
pub use self::search::{Denials, FoundDenials, ListedKey};
pub(crate) use crate::denial_table::DenialKind;
use crate::denial_table::{DenialGap, DenialTable, RuleTables, is_kept};
use crate::model::{KEY_FIELD, NO_KEY, Request, ip};
use crate::plan::{ActivePlan, BucketHasher, KeySource, KeyTemplate, ROUTE_FIELD, Rule};

/// The memory of all tables. Once it is used up, a further limit gets a single set.
const BYTES_MAX: usize = 32 << 20;
/// A new table divides the free memory by the number of limits, but by this at least.
const SHARES_MIN: usize = 8;
/// Stands for a rule's id in the denials that belong to no limit.
const NO_RULE: u64 = 0;
/// The bits of an IPv6 address that identify a caller without a bucket.
const IPV6_PREFIX: u8 = 64;

/// The hashes under which a denial is kept beside that of its bucket.
pub(crate) type PartHashes = SmallVec<[u64; 4]>;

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
    tables: SortedMap<String, DenialTable>,
    bytes: usize,
    deniers: SortedMap<DenierId, Arc<Denier>>,
    /// The deniers that have changed since they were saved.
    unsaved: SortedSet<DenierId>,
    /// The times in which no process kept this history, oldest first.
    stops: Vec<DenialGap>,
}

/// The id of a rule, and the address prefixes of its buckets. A reload can change those alone.
type DenierId = (u64, Option<[u8; 2]>);

/// What a search needs of a rule that has denied.
#[derive(Clone, Debug)]
struct Denier {
    rule_id: u64,
    rule_name: String,
    limit_name: String,
    /// That of the rule, or `{key}` without one.
    template: KeyTemplate,
    /// A rule has one denier for its denials with a bucket, and one for the others.
    has_buckets: bool,
    /// The latest time at which the rule is known to have been active.
    active_ns: u64,
    /// When a reload last changed the rule's conditions.
    edited_ns: Option<u64>,
    table: DenialTable,
}

impl Denier {
    fn id(&self) -> DenierId {
        let prefixes = self.template.prefixes();
        (self.rule_id, self.has_buckets.then_some([prefixes.v4, prefixes.v6]))
    }
}

impl Registry {
    /// The table of a limit of `plan` or of an earlier one. The first call makes it.
    fn table_of(&mut self, limit_name: &str, plan: &ActivePlan) -> DenialTable {
        let table = self.tables.entry(limit_name.to_owned()).or_insert_with(|| {
            let shares = plan.limits().len().max(SHARES_MIN);
            let table = DenialTable::new(BYTES_MAX.saturating_sub(self.bytes) / shares);
            self.bytes += table.bytes();
            table
        });
        table.clone()
    }

    /// Replaces any denier with the same id, and keeps the time of its last edit.
    fn insert(&mut self, mut denier: Denier) {
        let before = self.deniers.get(&denier.id()).and_then(|it| it.edited_ns);
        denier.edited_ns = denier.edited_ns.max(before);
        self.unsaved.insert(denier.id());
        self.deniers.insert(denier.id(), Arc::new(denier));
    }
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
        if self.began_ns.set(now_ns).is_ok() {
            self.registry.lock().stops.push(DenialGap { since_ns: 0, until_ns: now_ns });
        }
    }

    /// Keeps a denial by `rule` under the `hash` of its bucket, or under one of its [`part_hashes`].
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
        let register = move || self.register(now_ns, plan, Some(rule), true);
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
        let register = || self.register(now_ns, plan, rule, false);
        let Some(table) = self.table(shortcut, register) else { return };
        let id = caller_id(rule.map_or(NO_RULE, Rule::id));
        let [by_key, by_address] = &self.caller_templates;
        // A forwarded request may have no key.
        let templates = (!request.key.is_empty()).then_some(by_key).into_iter().chain([by_address]);
        let own = rule.map(|it| &it.template).filter(|it| is_searchable(it));
        let own = own.map(|it| (own_id(id, it), it));
        let mut hashes =
            own.map_or_else(PartHashes::new, |(id, it)| part_hashes(hasher, id, it, request));
        for (id, template) in templates.map(|it| (id, it)).chain(own) {
            let hash = hasher.hash(id, template, request).ok().map(|(hash, _)| hash);
            hashes.extend(hash.filter(|it| !hashes.contains(it)));
        }
        hashes.into_iter().for_each(|hash| table.add(now_ns, hash, kind));
    }

    /// The hash under which [`Self::add_without_bucket`] keeps the key of `rule`, or else the caller's.
    pub(crate) fn hash_without_bucket(
        &self,
        hasher: &BucketHasher,
        rule: Option<&Rule>,
        request: &Request<'_>,
    ) -> Option<u64> {
        let template = rule.map_or(&self.caller_templates[0], |it| &it.template);
        let id = caller_id(rule.map_or(NO_RULE, Rule::id));
        let (hash, _) = hasher.hash(own_id(id, template), template, request).ok()?;
        is_searchable(template).then_some(hash)
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.began_ns.get().is_some()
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
        has_buckets: bool,
    ) -> DenialTable {
        let mut registry = self.registry.lock();
        let limit_name = rule.map_or("", Rule::limit_name);
        let table = registry.table_of(limit_name, plan);
        registry.insert(Denier {
            rule_id: rule.map_or(NO_RULE, Rule::id),
            rule_name: rule.map_or("", Rule::label).to_owned(),
            limit_name: limit_name.to_owned(),
            template: rule.map_or(&self.caller_templates[0], |it| &it.template).clone(),
            has_buckets,
            active_ns: now_ns,
            edited_ns: None,
            table: table.clone(),
        });
        table
    }

    /// Forgets the rules that have been gone for a week, as the plan `old` ends. Only a reload
    /// brings new rules, so nothing else needs to make room.
    pub(crate) fn handle_reload(&self, now_ns: u64, old: &ActivePlan, new: &ActivePlan) {
        // Long lists take a while to compare, so the registry must not stay locked.
        let mut edited: SortedSet<_> = self.registry.lock().deniers.keys().map(|it| it.0).collect();
        edited.retain(|rule_id| is_edited(*rule_id, old, new));
        let Registry { tables, bytes, deniers, unsaved, .. } = &mut *self.registry.lock();
        deniers.retain(|&(rule_id, _), denier| {
            let denier = Arc::make_mut(denier);
            if let Some(rule_name) = new_label(rule_id, old, new) {
                denier.rule_name = rule_name;
            }
            if edited.contains(&rule_id) {
                denier.edited_ns = Some(now_ns);
            }
            if is_active(rule_id, old) {
                denier.active_ns = now_ns;
            }
            is_kept(denier.active_ns, now_ns)
        });
        *unsaved = deniers.keys().copied().collect();
        let limits: SortedSet<_> = deniers.values().map(|it| &it.limit_name).collect();
        tables.retain(|name, _| limits.contains(name));
        *bytes = tables.values().map(DenialTable::bytes).sum();
    }

    pub(crate) fn bytes(&self) -> usize {
        self.registry.lock().bytes
    }
}

/// One hash for each value that `request` has in `template`, if that has several. `id` is that
/// of the rule.
pub(crate) fn part_hashes(
    hasher: &BucketHasher,
    id: u64,
    template: &KeyTemplate,
    request: &Request<'_>,
) -> PartHashes {
    parts_of(template).filter_map(|part| part_hash(hasher, id, template, part, request)).collect()
}

/// The searchable sources of `template` with their positions, if it has several sources.
fn parts_of(template: &KeyTemplate) -> impl Iterator<Item = (u64, &KeySource)> {
    let has_several = template.sources().nth(1).is_some();
    (1..).zip(template.sources()).filter(move |(_, it)| has_several && is_value(it))
}

/// `None` means that `request` lacks the value.
fn part_hash(
    hasher: &BucketHasher,
    id: u64,
    template: &KeyTemplate,
    (position, source): (u64, &KeySource),
    request: &Request<'_>,
) -> Option<u64> {
    let value = template.value(source, request).filter(|it| !it.as_slice().is_empty())?;
    // The callers without a key count apart, by their addresses.
    let is_keyless = *source == KeySource::Key && request.key == NO_KEY;
    let digest = match request.attribute(ip::ATTRIBUTE).filter(|_| is_keyless) {
        Some(address) => {
            let address = ip::normalise(address, template.prefixes());
            hasher.digester().digest(&[NO_KEY, address.as_slice()].concat())
        }
        None => hasher.digester().digest(value.as_slice()),
    };
    let digest = u64::from_le_bytes(*digest.first_chunk().expect("a digest has 16 bytes"));
    // The lowest bits of a hash are not kept.
    Some(digest ^ id ^ (position << 32))
}

/// Whether somebody may look for denials by `source` alone. A path is no such value.
fn is_value(source: &KeySource) -> bool {
    match source {
        KeySource::Key => true,
        KeySource::Endpoint => false,
        KeySource::Attribute(name) => name != ROUTE_FIELD,
    }
}

fn is_searchable(template: &KeyTemplate) -> bool {
    template.sources().any(is_value)
}

fn is_active(rule_id: u64, plan: &ActivePlan) -> bool {
    rule_id == NO_RULE || plan.rule_by_id(rule_id).is_some()
}

/// The name for the earlier denials of a rule, if `new` changes it. The position of an override
/// without a name may now be that of another one.
fn new_label(rule_id: u64, old: &ActivePlan, new: &ActivePlan) -> Option<String> {
    if let Some(after) = new.rule_by_id(rule_id) {
        return Some(after.label().to_owned());
    }
    let removed = old.rule_by_id(rule_id).filter(|it| it.label() != it.name())?;
    Some(removed_label(removed.limit_name()))
}

fn removed_label(limit_name: &str) -> String {
    format!("{limit_name}/~removed")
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

/// The id for a rule's own key in its denials without a bucket. Unless that is the caller's key or
/// address, it differs from their `caller_id`, so that a search can tell which value has matched.
fn own_id(caller_id: u64, template: &KeyTemplate) -> u64 {
    let is_callers =
        template.single_source().is_some_and(|it| [KEY_FIELD, ip::ATTRIBUTE].contains(&it.name()));
    caller_id ^ if is_callers { 0 } else { 1 << 63 }
}
