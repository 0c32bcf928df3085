//! Finds the denials of a caller of whom an operator knows some values.

use std::ops::RangeInclusive;
use std::sync::Arc;

use compact::{CompactSort, SortedMap, SortedSet};

use super::{
    DenialHistory, Denier, caller_id, is_searchable, is_value, own_id, part_hash, parts_of,
};
use crate::denial_table::{DenialGap, DenialKind, DenialRun, KEPT_NS, is_kept};
use crate::model::Request;
use crate::plan::{BucketHasher, KeySource, KeyTemplate};

/// The attribute that names a site, and no caller.
const HOST: &str = "host";

/// The result of a search.
#[derive(Debug, Default)]
pub struct Denials {
    /// The denials that were found, in no particular order.
    pub found: Vec<FoundDenials>,
    /// Further denials in the caller's buckets, by rules whose conditions the given values fail.
    pub ruled_out: Vec<FoundDenials>,
    /// The times of the last week in which no process kept the history. The first may begin at 0.
    pub stops: Vec<DenialGap>,
    /// The limits that may have overwritten denials of the caller, each with their time.
    pub overwritten: SortedMap<String, DenialGap>,
    /// The fields that the search lacks to look into further limits that have denied somebody.
    pub missing: SortedSet<String>,
}

/// A run of denials by one rule.
#[derive(Debug)]
pub struct FoundDenials {
    /// As [`crate::Verdict::limit_name`].
    pub limit_name: String,
    /// The key template or the part of it that has led to them. They belong to all callers with
    /// those values.
    pub by: String,
    /// The fields of the key that the rule reads from the path.
    pub path_fields: Vec<String>,
    /// How the requests were denied.
    pub kind: DenialKind,
    /// How often and when.
    pub run: DenialRun,
}

/// A key among the heavy hitters. Their text may be masked, shortened or joined from several values.
#[derive(Clone, Copy, Debug)]
pub struct ListedKey<'a> {
    /// See [`crate::internals::KeyCount::rule`].
    pub rule: &'a str,
    /// See [`crate::internals::KeyCount::denial_hash`].
    pub hash: u64,
}

impl DenialHistory {
    /// See [`crate::Limiter::denials`]. `ruled_out` has the ids of the rules that `readings` fail.
    pub(crate) fn search(
        &self,
        now_ns: u64,
        hasher: &BucketHasher,
        (readings, listed): (&[Request<'_>], &[ListedKey<'_>]),
        ruled_out: &SortedSet<u64>,
    ) -> Denials {
        // A rule's first denial needs the registry, so it must not stay locked.
        let deniers: Vec<_> = self.registry.lock().deniers.values().map(Arc::clone).collect();
        let mut stops = self.registry.lock().stops.clone();
        stops.retain(|it| is_kept(it.until_ns, now_ns));
        let mut search = Search {
            hasher,
            readings,
            times_ns: now_ns.saturating_sub(KEPT_NS)..=now_ns,
            ruled_out,
            seen: SortedSet::new(),
            result: Denials { stops, ..Denials::default() },
        };
        let denier_of = |key: &ListedKey<'_>| deniers.iter().rfind(|it| it.rule_name == key.rule);
        let listed: Vec<_> =
            listed.iter().filter_map(|it| Some((denier_of(it)?, it.hash))).collect();
        let is_listed = |denier: &Denier| listed.iter().any(|(it, _)| it.rule_id == denier.rule_id);
        for denier in &deniers {
            let has_searched = search.look_into(denier, &self.caller_templates);
            if !has_searched && !is_listed(denier) {
                search.note_missing(denier, &self.caller_templates);
            }
        }
        for (denier, hash) in &listed {
            if search.seen.contains(hash) {
                continue;
            }
            search.collect(denier, &denier.template.to_text(), *hash, |_| true);
            // The given values are not those behind the text, so other rules may have more.
            for name in denier.template.sources().filter(|it| is_value(it)).map(KeySource::name) {
                if deniers.iter().any(|it| it.template.reads(name) && !is_listed(it)) {
                    search.result.missing.insert(name.to_owned());
                }
            }
        }
        search.result
    }
}

struct Search<'a, 'r> {
    hasher: &'a BucketHasher,
    readings: &'a [Request<'r>],
    times_ns: RangeInclusive<u64>,
    ruled_out: &'a SortedSet<u64>,
    /// The hashes that were looked up. Readings and deniers can share one.
    seen: SortedSet<u64>,
    result: Denials,
}

/// The hashes to look up for one template or part, and its text.
type Lead = (String, Vec<u64>);

impl Search<'_, '_> {
    /// Follows the leads until one finds denials, because the next would find those again. Returns
    /// `false` if the readings have no value to search by.
    fn look_into(&mut self, denier: &Denier, caller_templates: &[KeyTemplate]) -> bool {
        let template = &denier.template;
        let mut id = denier.rule_id;
        let mut leads = Vec::new();
        if !denier.has_buckets {
            id = caller_id(id);
            leads.extend(caller_templates.iter().map(|it| self.by_whole_key(id, it)));
            id = own_id(id, template);
        }
        if denier.has_buckets || is_searchable(template) {
            leads.push(self.by_whole_key(id, template));
        }
        leads.extend(self.by_given_parts(id, template));
        let has_values = leads.iter().any(|(_, hashes)| !hashes.is_empty());
        let has_found = leads.iter().any(|lead| self.follow(denier, lead));
        if has_found && !denier.has_buckets {
            return true;
        }
        let mut has_guessed = false;
        for lead in self.by_key_as_attribute(id, template) {
            has_guessed |= self.follow(denier, &lead);
        }
        has_values || has_guessed
    }

    /// Notes the value that a search in `denier` lacks. One value of a key is enough.
    fn note_missing(&mut self, denier: &Denier, caller_templates: &[KeyTemplate]) {
        if !may_have_applied(self.ruled_out, denier, *self.times_ns.start()) {
            return;
        }
        let template = if denier.has_buckets { &denier.template } else { &caller_templates[0] };
        let is_wanted = |it: &&KeySource| is_value(it) && names_caller(template, it);
        let wanted = template.sources().find(is_wanted).map(KeySource::name);
        let nearest = self.readings.iter().min_by_key(|it| template.absent(it).count());
        let absent = nearest.into_iter().flat_map(|it| template.absent(it));
        let absent = absent.filter(|it| wanted.is_none_or(|wanted| wanted == *it));
        self.result.missing.extend(absent.map(str::to_owned));
    }

    fn by_whole_key(&self, id: u64, template: &KeyTemplate) -> Lead {
        let complete = self.readings.iter().filter(|it| template.absent(it).next().is_none());
        let hashes = complete.filter_map(|it| Some(self.hasher.hash(id, template, it).ok()?.0));
        (template.to_text(), hashes.collect())
    }

    /// Uses the values of the readings that lack others. The key comes first, as the most specific.
    fn by_given_parts(&self, id: u64, template: &KeyTemplate) -> Vec<Lead> {
        let mut parts: Vec<_> =
            parts_of(template).filter(|(_, it)| names_caller(template, it)).collect();
        parts.compact_sort_by_key(|(_, source)| **source != KeySource::Key);
        let lead = |part: (u64, &KeySource)| {
            let partial = self.readings.iter().filter(|it| template.absent(it).next().is_some());
            let hashes = partial.filter_map(|it| part_hash(self.hasher, id, template, part, it));
            (format!("{{{}}}", part.1.name()), hashes.collect())
        };
        parts.into_iter().map(lead).collect()
    }

    /// Tries the key as the value of each attribute that a reading lacks. An operator often knows
    /// only a customer's name, and not what the file calls it.
    fn by_key_as_attribute(&self, id: u64, template: &KeyTemplate) -> Vec<Lead> {
        let lead = |name: &str| {
            let lacking = self.readings.iter().filter(|it| !template.finds(name, it));
            let mut keys: SortedSet<_> = lacking.map(|it| it.key.to_vec()).collect();
            keys.remove(&b""[..]);
            // The spellings of a path share a bucket.
            if template.path_fields().any(|it| it == name) {
                keys = keys.into_iter().flat_map(|it| [it.to_ascii_lowercase(), it]).collect();
            }
            let part = parts_of(template).find(|(_, source)| source.name() == name);
            let hashes = keys.iter().filter_map(|key| {
                let request = Request::check(b"", b"").with_attribute(name.as_bytes(), key);
                match part {
                    Some(part) => part_hash(self.hasher, id, template, part, &request),
                    None => Some(self.hasher.hash(id, template, &request).ok()?.0),
                }
            });
            (format!("{{{name}}}"), hashes.collect())
        };
        let attributes = template.sources().filter(|it| is_value(it) && **it != KeySource::Key);
        attributes.map(KeySource::name).map(lead).collect()
    }

    /// Returns whether the lead has found denials.
    fn follow(&mut self, denier: &Denier, (by, hashes): &Lead) -> bool {
        let runs_len = |result: &Denials| result.found.len() + result.ruled_out.len();
        let found_before = runs_len(&self.result);
        let ruled_out = self.ruled_out;
        for hash in hashes {
            self.collect(denier, by, *hash, |since_ns| {
                may_have_applied(ruled_out, denier, since_ns)
            });
        }
        runs_len(&self.result) > found_before
    }

    /// `applies` tells whether the caller may have met the rule's conditions since some time.
    fn collect(&mut self, denier: &Denier, by: &str, hash: u64, applies: impl Fn(u64) -> bool) {
        if !self.seen.insert(hash) {
            return;
        }
        let found = denier.table.find(hash, &self.times_ns);
        if let Some(lost) = found.lost.filter(|_| applies(*self.times_ns.start())) {
            let known = self.result.overwritten.get(&denier.limit_name).copied();
            self.result.overwritten.insert(denier.limit_name.clone(), lost.joined(known));
        }
        for (kind, run) in found.runs {
            let list = match applies(run.first_ns) {
                true => &mut self.result.found,
                false => &mut self.result.ruled_out,
            };
            list.push(FoundDenials {
                limit_name: denier.rule_name.clone(),
                by: by.to_owned(),
                path_fields: denier.template.path_fields().map(str::to_owned).collect(),
                kind,
                run,
            });
        }
    }
}

/// Whether the caller may have met the conditions of `denier` at some time since `since_ns`.
fn may_have_applied(ruled_out: &SortedSet<u64>, denier: &Denier, since_ns: u64) -> bool {
    !ruled_out.contains(&denier.rule_id) || denier.edited_ns.is_some_and(|at_ns| since_ns <= at_ns)
}

/// Whether `source` tells callers apart, unlike a site or a segment of the path.
fn names_caller(template: &KeyTemplate, source: &KeySource) -> bool {
    source.name() != HOST && !template.path_fields().any(|it| it == source.name())
}
