//! Lets a limit count responses or refusals instead of its checks.
//!
//! A check costs nothing in such a limit, but needs one unit to be left. If there is none, it is
//! denied like any check above a limit, so a lockout needs no rule of its own for this.

use std::fmt;
use std::sync::Arc;

use super::compile::{PlanError, compile};
use super::compiled::Plan;
use super::matching::Matcher;
use super::rule::Rule;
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

impl Plan {
    /// Lets the limit `name` and its overrides count `event`. Apply all other settings first.
    ///
    /// # Errors
    /// Fails if a limit is unknown, or does not suit the event.
    #[doc(hidden)]
    pub fn with_count(mut self, name: &str, event: CountedEvent) -> Result<Self, CountError> {
        let own = self.first_rule_of(name)?;
        let index = own.at.limit;
        if own.unit == DEFAULT_UNIT {
            return Err(CountError::Unit);
        }
        let trigger = match &event {
            CountedEvent::Response { selector, .. } => {
                let limit = &self.limits()[index];
                let selecting = Limit {
                    selector: selector.clone(),
                    key: limit.key.clone(),
                    ipv6_prefix: limit.ipv6_prefix,
                    ..Limit::new(name, Quota::Unlimited)
                };
                let (_, matcher) =
                    compile(&[selecting], &mut |_| false).map_err(CountError::Selector)?;
                Trigger::Response(Box::new(matcher))
            }
            CountedEvent::Refusal { limit } => {
                let other = self.first_rule_of(limit)?;
                if other.at.limit == index {
                    return Err(CountError::OwnRefusals);
                } else if other.template != own.template {
                    return Err(CountError::OtherKey);
                }
                Trigger::Refusal(other.at.limit)
            }
        };
        if self.rules_of_mut(index).any(|rule| rule.is_exact || rule.is_queue()) {
            return Err(CountError::ExactOrQueue);
        } else if self.rules_of_mut(index).all(|rule| rule.parameters().is_none()) {
            return Err(CountError::NoBucket);
        }
        let count = Arc::new(CompiledCount { event, trigger });
        self.rules_of_mut(index).for_each(|rule| rule.count = Some(Arc::clone(&count)));
        Ok(self)
    }

    fn first_rule_of(&self, name: &str) -> Result<&Rule, CountError> {
        let rule = self.rules.iter().find(|rule| rule.limit_name() == name);
        rule.ok_or_else(|| CountError::UnknownLimit(name.into()))
    }
}

impl Rule {
    /// Returns what the rule counts in place of its checks. See [`Plan::with_count`].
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

/// Why a limit cannot count an event. The configuration is at fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CountError {
    /// No limit has this name.
    UnknownLimit(String),
    /// The limit has the unit that every check spends.
    Unit,
    /// The limit needs its cost before it answers.
    ExactOrQueue,
    /// The limit admits or denies everything.
    NoBucket,
    /// The limit names itself.
    OwnRefusals,
    /// The named limit has other buckets.
    OtherKey,
    /// The event's selector is invalid.
    Selector(PlanError),
}

impl fmt::Display for CountError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::UnknownLimit(name) => {
                return write!(f, "there is no limit `{name}`; write the `name` of a limit");
            }
            Self::Selector(error) => &error.message,
            Self::Unit => "every check would count in the unit `requests`; drop `unit`",
            Self::ExactOrQueue => {
                "a limit with `count` learns of its usage only afterwards, so it can neither be \
                 exact nor queue; drop `exact` and `queue`"
            }
            Self::NoBucket => "this limit has no bucket to count in; give it a `rate` or `limit`",
            Self::OwnRefusals => {
                "a limit cannot count its own refusals; name another limit, or write `lockout`"
            }
            Self::OtherKey => {
                "the two limits differ in `key`, so a caller could pay for the refusals of others; \
                 give both the same `key`, `ipv4_prefix` and `ipv6_prefix`"
            }
        })
    }
}

impl std::error::Error for CountError {}
