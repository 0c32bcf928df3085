//! The compiled limits: which rules apply to a request, and which bucket each rule counts it in.

mod active;
mod allowances;
mod combinations;
mod compile;
mod compiled;
mod count;
mod customers;
mod exact;
mod fingerprint;
mod identity;
mod lists;
mod lockout;
mod long;
mod matching;
mod named;
mod names;
mod naming;
mod other_buckets;
mod overdraft;
mod owners;
mod per_node;
mod plan_names;
mod readings;
mod rule;
mod secrets;
mod settings;
mod succession;
mod template;
mod ties;

pub(crate) use active::{ActivePlan, RuleChange};
pub use active::{ReplaceError, Replaced};
pub(crate) use combinations::Combinations;
pub use compile::{LimitSetting, NetworkConflict, OVERRIDES_MAX, PlanError};
pub use compiled::Plan;
pub use customers::{
    CUSTOMER_KEY_BYTES_MAX, CUSTOMER_PLANS_MAX, CUSTOMERS_MAX, CustomerError, CustomerPlan,
    CustomerPlanId, CustomerTable, CustomerTableBuilder,
};
pub(crate) use identity::{BucketHasher, unit_id, unkeyed_hash};
pub use lists::ListConflict;
pub(crate) use lists::{Bans, ListedBy, Listing, OpaqueAddress};
pub use long::DigestKey;
pub(crate) use long::{Digester, is_abbreviation};
pub use matching::{CONSIDERED_MAX, Consideration, Considered, Fit, Lack, endpoint_elsewhere};
pub use matching::{
    InvalidPattern, PATH_IGNORES, Precedence, ROUTE_FIELD, check_endpoint, check_value_pattern,
    endpoint_fills, most_lenient, shared_spelling,
};
pub(crate) use matching::{Matched, Routes, RuleIndex};
pub(crate) use named::NamedPlans;
pub use named::{limit_part, plans_of};
pub(crate) use names::Names;
pub use other_buckets::OtherBuckets;
pub(crate) use owners::MemoryBudget;
pub(crate) use plan_names::PlanName;
pub use rule::{Rule, RuleAt, RuleGenerations};
pub(crate) use secrets::{FormerMask, KeyText};
pub use secrets::{MASK_BYTES, MASK_PREFIX, has_mask, is_mask, may_be_secret};
pub(crate) use template::{HasOpaqueAddress, KeySource, KeyTemplate, MissingAttribute};
