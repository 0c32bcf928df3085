//! Finds a caller who escapes all limits by the headers, cookies or parameters that it sends.
//!
//! It takes a request of each limit, varies what a caller can choose, and asks the plan's own
//! matcher. So a warning always has a request behind it. Only the application can tell an invented
//! value from a real one, so this is no error.

use compact::{CompactSort, SortedMap};
use limiter::internals::{CountedEvent, Rule};
use limiter::{Missing, Quota, Request, Selector, Unmatched};
use wire::forwarded::Source;

use super::conditions::{Conditions, fill_segments, split_method};
use super::{Budget, LintedLimit, Policy, has_bucket};
use crate::syntax::error::quoted;

/// Stands for a value or a segment that the file does not know.
pub(super) const MADE_UP: &str = "made-up";
/// No caller has it, because it is reserved.
pub(super) const STRANGER: &str = "240.0.0.1";
/// The literal value of any other header may be a secret.
pub(super) const PUBLIC_HEADERS: [&str; 5] =
    ["user-agent", "referer", "origin", "x-forwarded-for", "x-real-ip"];
/// Nobody takes these for secrets.
const FLAGS: [&str; 4] = ["1", "true", "yes", "on"];
/// An application answers an invented key with one of these.
const REJECTIONS: [u16; 2] = [401, 403];
/// The matcher passes over this many rules for one step of the [`Budget`].
const RULES_PER_STEP: usize = 16;

/// The value of each field. An empty one is absent.
pub(super) type Values<'p> = SortedMap<&'p str, &'p str>;

/// One limit per address cures all escapes, so this names only the first.
pub(super) fn warning(policy: &Policy<'_>) -> Option<String> {
    let search = Search::new(policy)?;
    search.enforced().find_map(|limit| {
        let sources = limit.fields().into_iter().filter_map(|it| search.chosen.get(it));
        let sources = Vec::from_iter(sources.map(|it| quoted(&it.to_string())));
        (!sources.is_empty() && search.can_escape(limit)?).then(|| {
            format!(
                "a caller escapes the limit {} by choosing or omitting {}, and no other limit \
                 stops it then; add a limit with `key = \"{{ip}}\"` and without conditions",
                quoted(limit.limit.name()),
                sources.join(" or ")
            )
        })
    })
}

pub(super) struct Search<'p> {
    policy: &'p Policy<'p>,
    /// The fields that a caller chooses.
    chosen: SortedMap<&'p str, &'p Source>,
    budget: Budget,
}

/// What a limit does with a caller's requests, from the mildest to the strictest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Effect {
    /// It applies, but the request lacks a value of its key.
    Lacks,
    Skips,
    Exempts,
    /// It counts, but the caller can take a new bucket.
    Counts,
    Stops,
    /// It denies them at once, whatever it counts.
    Denies,
}

impl<'p> Search<'p> {
    /// `None` means that the file has no `[request]`.
    pub(super) fn new(policy: &'p Policy<'p>) -> Option<Self> {
        let chosen = policy.request?.sources().filter(|(_, source)| **source != Source::Gateway);
        Some(Self { policy, chosen: chosen.collect(), budget: Budget::new() })
    }

    pub(super) fn is_chosen(&self, field: &str) -> bool {
        self.chosen.contains_key(field)
    }

    /// The key, and the attributes that some limit reads.
    pub(super) fn fields(&self) -> impl Iterator<Item = &'p str> {
        self.policy.plan.attribute_names().chain([Selector::KEY])
    }

    pub(super) fn unmatched(&self) -> Unmatched {
        self.policy.plan.unmatched()
    }

    pub(super) fn enforced(&self) -> impl Iterator<Item = &'p LintedLimit<'p>> {
        self.policy.limits.iter().filter(|it| !it.limit.is_shadow())
    }

    /// Whether `target` restricts one variant of a request, while nothing stops the same or another.
    /// Here and below, `None` means that the search has given up.
    fn can_escape(&self, target: &'p LintedLimit<'p>) -> Option<bool> {
        self.spend(self.policy.plan.rules().len())?;
        let conditions = &target.conditions;
        let address = conditions.networks.iter().next().map(|it| it.address.to_string());
        let mut variants = self.variants(target);
        for values in &mut variants {
            values.insert("ip", address.as_deref().unwrap_or(STRANGER));
        }
        let any = conditions.endpoints.is_empty().then_some(&"*");
        for endpoint in conditions.endpoints.iter().chain(any).map(|it| example_endpoint(it)) {
            let mut is_restricted = false;
            let mut is_free = false;
            for values in &variants {
                let request = to_request(&endpoint, values)?;
                let effect = self.effect(target, &request)?;
                is_restricted |= effect >= Effect::Counts;
                is_free = is_free || (effect < Effect::Stops && self.is_free(target, &request)?);
            }
            if is_restricted && is_free {
                return Some(true);
            }
        }
        Some(false)
    }

    /// A caller omits or invents all its values, and then may meet the conditions of `target`, of one
    /// of its overrides, or of all exemptions in the file.
    fn variants(&self, target: &'p LintedLimit<'p>) -> Vec<Values<'p>> {
        let overrides = self.enforced().flat_map(|it| &it.overrides);
        let exemptions = overrides.filter(|(rule, _)| *rule.quota() == Quota::Unlimited);
        let mut guesses = vec![Values::new()];
        guesses.push(exemptions.flat_map(|(_, it)| self.guess(it)).collect());
        guesses.extend(target.all_conditions().map(|(_, it)| self.guess(it)));
        guesses.compact_sort();
        guesses.dedup();

        // A parameter in a condition selects a page, as the path does. Another page is no escape.
        let mut fixed = example_values(&target.conditions);
        fixed.retain(|it, _| {
            !matches!(self.chosen.get(it), Some(Source::Header(_) | Source::Cookie(_)))
        });
        let declared = self.policy.request.into_iter().flat_map(|it| it.sources().map(|it| it.0));
        let invented = declared.chain([Selector::KEY, "host"]).map(|it| (it, MADE_UP));
        let invented = Values::from_iter(invented);
        let mut omitted = invented.clone();
        omitted.retain(|it, _| !self.chosen.contains_key(it));

        let layers =
            guesses.iter().flat_map(|it| [[&omitted, it, &fixed], [&invented, it, &fixed]]);
        layers.map(|layers| layers.into_iter().flat_map(Values::clone).collect()).collect()
    }

    /// The values for `conditions` that a caller can send without knowing a secret.
    fn guess(&self, conditions: &'p Conditions<'p>) -> Values<'p> {
        let mut values = example_values(conditions);
        values.retain(|field, value| match self.chosen.get(field) {
            Some(Source::Header(name)) if PUBLIC_HEADERS.contains(&name.as_str()) => true,
            Some(Source::Header(_) | Source::Cookie(_)) if FLAGS.contains(value) => true,
            Some(_) => value.is_empty() || *value == MADE_UP || value.contains('*'),
            None => false,
        });
        values
    }

    fn is_free(&self, target: &LintedLimit<'_>, request: &Request<'_>) -> Option<bool> {
        // A site rejects an invented API key, but serves an invented agent or cookie.
        let is_rejected = target.fields().into_iter().all(|field| match self.chosen.get(field) {
            Some(Source::Header(name)) => !PUBLIC_HEADERS.contains(&name.as_str()),
            source => !matches!(source, Some(Source::Cookie(_))),
        });
        let mut is_matched = false;
        for limit in self.enforced() {
            match self.effect(limit, request)? {
                Effect::Denies => return Some(false),
                Effect::Stops if meets_invented_keys(limit.rule, is_rejected) => {
                    return Some(false);
                }
                effect => is_matched |= effect > Effect::Skips,
            }
        }
        Some(is_matched || self.unmatched() == Unmatched::Allow)
    }

    pub(super) fn effect(&self, limit: &LintedLimit<'_>, request: &Request<'_>) -> Option<Effect> {
        self.spend(self.policy.plan.rules().len().div_ceil(RULES_PER_STEP))?;
        let Some(rule) = self.policy.plan.deciding_in(limit.rule.at().limit, request) else {
            return Some(Effect::Skips);
        };
        let mut chosen = limit.key_fields.iter().filter(|it| self.chosen.contains_key(*it));
        let is_absent = |field: &&str| match *field {
            Selector::KEY => request.key.is_empty(),
            _ => request.attributes.iter().all(|(name, _)| *name != field.as_bytes()),
        };
        let reads_key = has_bucket(rule) || (limit.has_table && rule.at().override_index.is_none());
        let lacks_key = reads_key && chosen.clone().any(is_absent);
        Some(match rule.unlisted_quota() {
            _ if lacks_key && limit.limit.missing() == Missing::Deny => Effect::Denies,
            _ if lacks_key => Effect::Lacks,
            Quota::Deny => Effect::Denies,
            _ if !reads_key => Effect::Exempts,
            _ if chosen.next().is_some() => Effect::Counts,
            _ => Effect::Stops,
        })
    }

    fn spend(&self, steps: usize) -> Option<()> {
        self.budget.affords(steps).then_some(())
    }
}

/// Whether the requests of a caller who invents its keys count in `rule`.
pub(super) fn meets_invented_keys(rule: &Rule, is_rejected: bool) -> bool {
    match rule.counted_event() {
        None => true,
        Some(CountedEvent::Response { selector, statuses, .. }) => {
            selector.endpoint().is_none()
                && (statuses.is_empty()
                    || (is_rejected && REJECTIONS.iter().any(|it| statuses.contains(it))))
        }
        Some(CountedEvent::Refusal { .. }) => false,
    }
}

pub(super) fn example_values<'p>(conditions: &'p Conditions<'p>) -> Values<'p> {
    let mut values = Values::from_iter(conditions.absent.iter().map(|it| (*it, "")));
    values.extend(conditions.present.iter().map(|it| (*it, MADE_UP)));
    for (field, patterns) in &conditions.patterns {
        // A pattern matches its own text.
        values.insert(field, patterns.iter().find(|it| it.contains('*')).unwrap_or(&patterns[0]));
    }
    values.extend(conditions.exact.clone());
    values
}

pub(super) fn example_endpoint(pattern: &str) -> String {
    let (method, path) = split_method(pattern);
    let root = if path.starts_with('*') { "/" } else { "" };
    let path = fill_segments(path, "*").replace('*', MADE_UP);
    format!("{} {root}{path}", method.unwrap_or("GET"))
}

pub(super) fn to_request<'r>(endpoint: &'r str, values: &Values<'r>) -> Option<Request<'r>> {
    let mut request = Request::check(endpoint.as_bytes(), b"");
    for (&field, &value) in values.iter().filter(|(_, value)| !value.is_empty()) {
        match field {
            Selector::KEY => request.key = value.as_bytes(),
            _ => request.attributes.try_push((field.as_bytes(), value.as_bytes())).ok()?,
        }
    }
    Some(request)
}
