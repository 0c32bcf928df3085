//! The response of `GET /v1/limits`, which `rlnode bench` also reads.

use limiter::Plan;
use serde::{Deserialize, Serialize};

/// The active limits and lists. They may name keys, so only operators see them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LimitsJson {
    /// As in the status.
    pub limits_hash: String,
    /// The text of a configuration file with only these limits and lists.
    pub toml: String,
}

impl LimitsJson {
    /// Describes `plan`. That takes long for many limits.
    pub fn of(plan: &Plan) -> Self {
        Self { limits_hash: limits_hash(plan), toml: config::write_limits(plan) }
    }
}

/// The text by which a node reports the fingerprint of `plan`.
pub fn limits_hash(plan: &Plan) -> String {
    format!("{:016x}", plan.fingerprint())
}
