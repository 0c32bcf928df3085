//! Finds the rules that apply to a request. [`matcher`] explains how.

mod considered;
mod foreign;
mod index;
mod matcher;
mod networks;
mod pattern;
mod spelling;

pub use considered::{CONSIDERED_MAX, Consideration, Considered, Fit, Lack};
pub(crate) use index::PatternId;
pub(crate) use matcher::{Conditions, ListedKeys, Matched, Matcher, Rank, RuleIndex};
pub(crate) use networks::NetworkMap;
pub(crate) use pattern::Pattern;
pub use pattern::endpoint_elsewhere;
