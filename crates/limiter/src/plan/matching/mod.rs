//! Finds the rules that apply to a request. [`matcher`] explains how.

mod considered;
mod field;
mod foreign;
mod index;
mod matcher;
mod partial;
mod path_values;
mod pattern;
mod precedence;
mod routes;
mod spelling;
mod values;
mod wildcard;
mod words;

pub use considered::{CONSIDERED_MAX, Consideration, Considered, Fit, Lack};
pub(crate) use index::PatternId;
pub(crate) use matcher::{Conditions, EndpointList, ListedKeys, Matched, Matcher, Rank, RuleIndex};
pub(crate) use path_values::PathValues;
pub use path_values::{ROUTE_FIELD, endpoint_fills};
pub use pattern::{InvalidPattern, check_endpoint, endpoint_elsewhere};
pub(crate) use pattern::{PathPattern, Pattern, Segment, matches_every_path};
pub use precedence::Precedence;
pub(crate) use routes::Routes;
pub use routes::most_lenient;
pub use spelling::{PATH_IGNORES, shared_spelling};
pub(crate) use values::ValueLists;
pub use values::check_value_pattern;
