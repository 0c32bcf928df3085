//! Finds the limits that have stopped getting a value of their key, while the traffic goes on.
//!
//! Health checks and anonymous callers lack the key too, and at night they may be all that is left.
//! A key is therefore lost only if skipped checks have taken the place of the counted ones.
//! The fleet's report judges the limits that have never had their key.

use std::collections::HashMap;

use compact::SortedMap;
use config::display::escaped;
use limiter::internals::Rule;
use serving::node::findings::FindingKind;
use serving::node::skips::keyed_checks;
use wire::forwarded::Source;

use super::alarm::{PATIENCE_NS, RecentRate};
use super::{Found, NAMES_MAX, Observation};

/// Fewer checks a minute come and go by chance.
const PER_MINUTE_MIN: u64 = 20;
/// A key is not usual before so many checks have had it.
const KEYED_MIN: u64 = 50;
/// A rolling change of the gateways or callers may take this long to remove the key from all checks.
const ROLLOUT_NS: u64 = 10 * PATIENCE_NS;

#[derive(Default)]
pub(super) struct LostKeys {
    /// The limits that have had checks, by the id of their first rule.
    limits: HashMap<u64, KeyHistory>,
    /// The sources in `[request]` at the last poll.
    sources: Option<SortedMap<String, Source>>,
    /// When a reload has last changed the source of a field.
    edited_ns: SortedMap<String, u64>,
}

impl LostKeys {
    pub(super) fn poll(&mut self, seen: &Observation<'_>, found: &mut Found) {
        self.note_edits(seen);
        let mut known = std::mem::take(&mut self.limits);
        let mut by_field = SortedMap::<_, Vec<_>>::new();
        let mut counts = seen.rules.iter();
        for rules in seen.plan.rules().chunk_by(|a, b| a.at().limit == b.at().limit) {
            let keyed = rules.iter().zip(&mut counts).map(|(it, own)| keyed_checks(it, own)).sum();
            let skipped = rules.iter().map(Rule::skipped_count).sum();
            if keyed == 0 && skipped == 0 {
                continue;
            }
            let id = rules[0].id();
            let history = self.limits.entry(id).or_insert(known.remove(&id).unwrap_or_default());
            history.add_second(seen.now_ns, keyed, skipped);
            let Some(field) = rules.iter().find_map(Rule::lacking_field) else { continue };
            if history.poll_loss(seen.now_ns, self.edited_ns.get(field).copied()) {
                by_field.entry(field).or_default().push(rules[0].limit_name());
            }
        }
        for (field, limits) in by_field.into_iter().take(NAMES_MAX) {
            found.add(FindingKind::MissingAttribute, &limits, |limits| {
                format!(
                    "checks skip {limits}, because they have stopped bringing `{}`; send that \
                     value again, or correct its name in `[request]` or in the gateway; if it is \
                     optional, list it under `present`",
                    escaped(field)
                )
            });
        }
    }

    fn note_edits(&mut self, seen: &Observation<'_>) {
        let sources = seen.settings.request.sources();
        let sources = SortedMap::from_iter(sources.map(|(name, it)| (name.to_owned(), it.clone())));
        self.edited_ns.retain(|name, _| sources.contains_key(name));
        for (name, source) in &sources {
            if self.sources.as_ref().is_some_and(|before| before.get(name) != Some(source)) {
                self.edited_ns.insert(name.clone(), seen.now_ns);
            }
        }
        self.sources = Some(sources);
    }
}

#[derive(Default)]
struct KeyHistory {
    keyed_total: u64,
    skipped_total: u64,
    keyed: RecentRate,
    skipped: RecentRate,
    /// The traffic when a check last had the key.
    last_keyed: Option<Traffic>,
    /// The same when most checks last had it, unless it has long been optional since.
    last_usual: Option<Traffic>,
    is_lost: bool,
}

#[derive(Clone, Copy)]
struct Traffic {
    at_ns: u64,
    keyed_per_minute: u64,
    skipped_per_minute: u64,
}

impl KeyHistory {
    fn add_second(&mut self, now_ns: u64, keyed_total: u64, skipped_total: u64) {
        // A total shrinks when a reload removes an override.
        let keyed = keyed_total.saturating_sub(self.keyed_total);
        let skipped = skipped_total.saturating_sub(self.skipped_total);
        self.keyed_total = keyed_total;
        self.skipped_total = skipped_total;
        // The skips of this second may already belong to the fault.
        let skipped_per_minute = self.skipped.per_minute();
        self.keyed.add_second(keyed);
        self.skipped.add_second(skipped);
        if keyed == 0 {
            return;
        }
        let keyed_per_minute = self.keyed.per_minute();
        self.last_keyed = Some(Traffic { at_ns: now_ns, keyed_per_minute, skipped_per_minute });
        let is_usual = keyed_per_minute >= self.skipped.per_minute().max(PER_MINUTE_MIN);
        if is_usual && keyed_total >= KEYED_MIN {
            self.last_usual = self.last_keyed;
        }
        self.last_usual.take_if(|it| now_ns.saturating_sub(it.at_ns) > ROLLOUT_NS);
    }

    /// Returns whether the key is lost. A reload has changed its source at `edited_ns`.
    fn poll_loss(&mut self, now_ns: u64, edited_ns: Option<u64>) -> bool {
        let was_lost = std::mem::take(&mut self.is_lost);
        let Some(last) = self.last_keyed else { return false };
        if now_ns.saturating_sub(last.at_ns) < PATIENCE_NS {
            return false;
        }
        let is_edited = edited_ns.is_some_and(|ns| ns >= last.at_ns);
        let Some(before) = is_edited.then_some(last).or(self.last_usual) else { return false };
        let new_skips = self.skipped.per_minute().saturating_sub(before.skipped_per_minute);
        // A loss stays one when the traffic fades in the evening.
        let has_replaced_keys = was_lost || 2 * new_skips >= before.keyed_per_minute;
        self.is_lost = has_replaced_keys && new_skips >= PER_MINUTE_MIN;
        self.is_lost
    }
}
