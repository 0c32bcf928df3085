//! Answers the [queries](super::query) of peers.

use std::sync::Arc;

use serving::node::Node;

use super::balance::Vacancy;
use super::denials::DenialsJson;
use super::fleet::{LimitValues, MemberReply};
use super::query::{Query, to_body};
use super::top::TopJson;

/// Returns this node's reply to a peer's query. `None` declines it.
pub(crate) async fn answer(node: &Arc<Node>, body: &[u8]) -> Option<Vec<u8>> {
    match serde_json::from_slice(body).ok()? {
        Query::Member { audience } => {
            Some(to_body(&MemberReply::of(node, node.member_report().await.as_ref(), audience)))
        }
        Query::Limits { unless } => {
            LimitValues::of(node, Some(&unless)).await.as_ref().map(to_body)
        }
        Query::Denials { search } => {
            DenialsJson::of_node(node, *search).await.ok().as_ref().map(to_body)
        }
        Query::Vacancy => Vacancy::of(node).as_ref().map(to_body),
        Query::Values => Some(to_body(&node.needed_values())),
        Query::Top(options) => {
            let node = Arc::clone(node);
            tokio::task::spawn_blocking(move || TopJson::reply(&node, &options)).await.ok()
        }
    }
}
