//! The ban and the key overrides that concern an explained request.

use limiter::internals::{MatchedBan, MatchedOverride};
use serde::{Deserialize, Serialize};
use serving::node::Node;
use serving::node::access::Audience;

/// A ban of a key or network.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BanWhy {
    /// The banned network. `None` means that the key is banned, which may be a secret.
    pub network: Option<String>,
    /// Whether an operator's command has made the ban. Otherwise it is in `[ban]`.
    pub by_operator: bool,
    /// The list's file and the line in it, as `blocked.txt:7`, if the ban comes from one.
    pub line: Option<String>,
}

impl BanWhy {
    /// Only an operator may read the bans and the names of files.
    pub(super) fn of(node: &Node, ban: Option<MatchedBan>, audience: Audience) -> Option<Self> {
        let MatchedBan { network, is_by_operator } = ban?;
        if audience != Audience::Operator {
            return None;
        }
        let line = match network {
            Some(network) if !is_by_operator => {
                node.settings().ban_lines.find(network).map(ToString::to_string)
            }
            _ => None,
        };
        Some(Self { network: network.map(|it| it.to_string()), by_operator: is_by_operator, line })
    }
}

/// An override that an operator has given for the caller.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OverrideWhy {
    /// `name` or `name/override`.
    pub limit_name: String,
    /// The quota, as text.
    pub quota: String,
    /// The time until it ends. `None` means that only an operator ends it.
    pub remaining_ms: Option<u64>,
    /// Whether the request uses its bucket. Otherwise it covers other requests of the key.
    pub applies: bool,
}

impl OverrideWhy {
    /// `hashes` name the request's buckets. Only an operator may read the overrides.
    pub(super) fn of(node: &Node, hashes: &[u64], keys: &[&[u8]], audience: Audience) -> Vec<Self> {
        if audience != Audience::Operator {
            return Vec::new();
        }
        let describe = |MatchedOverride { overridden, applies, .. }| Self {
            quota: config::describe_override(&overridden.quota),
            limit_name: overridden.limit,
            remaining_ms: overridden.for_ns.map(|ns| ns.div_ceil(1_000_000)),
            applies,
        };
        let matched = node.limiter().matched_overrides(node.clock().now_ns(), hashes, keys);
        matched.into_iter().map(describe).collect()
    }
}
