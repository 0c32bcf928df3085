//! The ban that denies an explained request.

use limiter::internals::MatchedBan;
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
