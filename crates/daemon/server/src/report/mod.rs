//! What a node tells about itself, as JSON or as metrics. The listeners serve these reports, and the
//! commands read them back.

pub mod ambiguous;
pub(crate) mod balance;
pub mod cluster_status;
pub mod customers;
pub mod decision;
pub mod denial_search;
pub mod denials;
pub mod diff;
pub mod distance;
pub mod exact;
pub mod fleet;
pub mod limits;
pub mod metrics;
mod mismatch;
pub mod query;
pub(crate) mod reply;
pub mod saturation;
pub mod status;
pub mod top;
pub mod why;
pub mod why_ban;
mod why_key;
pub mod why_request;
pub mod why_values;

/// Who reads a report that anyone may request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    /// An operator, who may see keys.
    Operator,
    /// Anyone else.
    Public,
}

impl Audience {
    /// The name of `rule`. That of an unnamed override may have keys.
    fn name_of(self, rule: &limiter::Rule) -> &str {
        match self {
            Self::Operator => rule.name(),
            Self::Public => rule.label(),
        }
    }

    /// The name of a `rule` that matches the reader's request, and so may show that request's key.
    fn name_of_match(self, rule: &limiter::Rule) -> &str {
        match self {
            Self::Operator => rule.name(),
            Self::Public => rule.answer_name(),
        }
    }
}
