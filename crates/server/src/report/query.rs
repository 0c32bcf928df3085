//! The reports that members ask of each other. Queries and replies are JSON, so that a later
//! release can add fields.

use member::internals::PeerReply;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serving::node::Node;
use serving::node::access::Audience;
use serving::node::awaited::NeededValue;

use super::denial_search::DenialSearch;

#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "report", rename_all = "snake_case")]
pub(super) enum Query {
    /// Asks for the peer's part of the fleet's status. Only an operator's has the file's values in errors.
    Member {
        #[serde(default)]
        audience: Audience,
    },
    /// Asks for the settings of the peer's limits, `unless` they have this digest.
    Limits { unless: String },
    /// Asks for the heavy hitters of the peer alone.
    Top(TopOptions),
    /// Asks for one caller's denials on the peer alone.
    Denials { search: Box<DenialSearch> },
    /// Asks whether the peer is new, and how many clients it has on TCP.
    Vacancy,
    /// Asks which of the values that its rules need have come.
    Values,
}

/// What to rank.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopOptions {
    /// 1 to [`limiter::internals::TOP_MINUTES_MAX`].
    pub minutes: u8,
    /// The name of a limit. `None` means all of them.
    pub limit: Option<String>,
    /// The measure of the ranking.
    pub by: RankedBy,
}

/// What makes a key one of the busiest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RankedBy {
    /// The number of its checks.
    #[default]
    Checks,
    /// The units that it has spent.
    Units,
}

/// Why a linked peer gave no report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NoReport {
    /// It is a program that embeds a member, or its report cannot be read.
    Declined,
    /// It did not reply in time.
    #[serde(other)]
    Silent,
}

/// Returns the report of each linked peer, with its name.
pub(super) async fn ask<T: DeserializeOwned>(
    node: &Node,
    query: &Query,
) -> Vec<(String, Result<T, NoReport>)> {
    let read = |reply| match reply {
        PeerReply::Body(body) => serde_json::from_slice(&body).map_err(|_| NoReport::Declined),
        PeerReply::Declined => Err(NoReport::Declined),
        PeerReply::Silent => Err(NoReport::Silent),
    };
    let replies = node.ask_peers(to_body(query)).await;
    replies.into_iter().map(|(name, reply)| (name, read(reply))).collect()
}

/// Returns what the linked peers know of the values that their rules need.
pub(crate) async fn ask_for_values(node: &Node) -> Vec<NeededValue> {
    let replies = ask::<Vec<NeededValue>>(node, &Query::Values).await;
    replies.into_iter().filter_map(|(_, reply)| reply.ok()).flatten().collect()
}

pub(super) fn to_body(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("reports have only maps with text keys")
}
