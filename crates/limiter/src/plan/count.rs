//! Lets a limit count responses or refusals instead of its checks.
//!
//! A check costs nothing in such a limit, but needs one unit to be left. If there is none, it is
//! denied like any check above a limit, so a lockout needs no rule of its own for this.

use std::sync::Arc;

use hashbrown::HashMap;

use super::compile::{LimitSetting, PlanError, compile};
use super::matching::Matcher;
use super::rule::{Rule, RuleAt};
use crate::model::{CountedEvent, DEFAULT_UNIT, Limit, Quota};

/// A [`CountedEvent`] in a plan.
#[derive(Debug)]
pub(crate) struct CompiledCount {
    event: CountedEvent,
    trigger: Trigger,
}

#[derive(Debug)]
enum Trigger {
    /// The response to a request that the only rule of this matcher selects.
    Response(Box<Matcher>),
    /// A refusal by the limit with this index.
    Refusal(usize),
}

/// Gives the `rules` of `limits` what they count. It needs them all, because one may name a later one.
pub(super) fn compile_counts(limits: &[Limit], rules: &mut [Rule]) -> Result<(), PlanError> {
    let by_name: HashMap<&str, usize> = limits.iter().map(Limit::name).zip(0..).collect();
    for (index, limit) in limits.iter().enumerate() {
        let Some(event) = limit.counted_event() else { continue };
        let at = RuleAt { limit: index, override_index: None };
        let refuse = |why: &str| PlanError::of_setting(at, LimitSetting::Count, why);
        if limit.unit == DEFAULT_UNIT {
            return Err(refuse("every check would count in the unit `requests`; drop `unit`"));
        }
        let first_of = |limit: usize| rules.partition_point(|rule| rule.at.limit < limit);
        let own = first_of(index)..first_of(index + 1);
        let trigger = match event {
            CountedEvent::Response { selector, .. } => {
                let selecting = Limit::new(&limit.name, Quota::Unlimited)
                    .with_selector(selector.clone())
                    .with_key(&limit.key)
                    .with_ipv6_prefix(limit.ipv6_prefix);
                let (_, matcher) = compile(&[selecting], &mut |_| false)
                    .map_err(|error| refuse(&error.message))?;
                Trigger::Response(Box::new(matcher))
            }
            CountedEvent::Refusal { limit: name } => {
                let Some(&other) = by_name.get(name.as_str()) else {
                    return Err(refuse(&format!(
                        "there is no limit `{name}`; write the `name` of a limit"
                    )));
                };
                if other == index {
                    return Err(refuse(OWN_REFUSALS));
                }
                let key_of =
                    |at: usize| (&limits[rules[at].at.limit].key, rules[at].template.prefixes());
                if key_of(first_of(other)) != key_of(own.start) {
                    return Err(refuse(OTHER_KEY));
                }
                Trigger::Refusal(other)
            }
        };
        let own = &mut rules[own];
        if limit.is_exact || own.iter().any(Rule::is_queue) {
            return Err(refuse(EXACT_OR_QUEUE));
        }
        if own.iter().all(|rule| rule.parameters().is_none()) {
            return Err(refuse(
                "this limit has no bucket to count in; give it a `rate` or `limit`",
            ));
        }
        let count = Arc::new(CompiledCount { event: event.clone(), trigger });
        for rule in own {
            rule.count = Some(Arc::clone(&count));
        }
    }
    Ok(())
}

impl Rule {
    /// Returns what the rule counts in place of its checks. See [`Limit::with_count`].
    #[doc(hidden)]
    pub fn counted_event(&self) -> Option<&CountedEvent> {
        Some(&self.count.as_ref()?.event)
    }

    /// Selects the requests whose responses the rule counts.
    pub(crate) fn response_matcher(&self) -> Option<&Matcher> {
        match &self.count.as_ref()?.trigger {
            Trigger::Response(matcher) => Some(matcher),
            Trigger::Refusal(_) => None,
        }
    }

    /// The index of the limit whose refusals the rule counts.
    pub(crate) fn watched_limit(&self) -> Option<usize> {
        match self.count.as_ref()?.trigger {
            Trigger::Response(_) => None,
            Trigger::Refusal(limit) => Some(limit),
        }
    }
}

const EXACT_OR_QUEUE: &str = "a limit with `count` learns of its usage only afterwards, so it can \
     neither be exact nor queue; drop `exact` and `queue`";
const OWN_REFUSALS: &str =
    "a limit cannot count its own refusals; name another limit, or write `lockout`";
const OTHER_KEY: &str = "the two limits differ in `key`, so a caller could pay for the refusals of \
     others; give both the same `key`, `ipv4_prefix` and `ipv6_prefix`";
