//! A member's part in the exact limits, and the questions that operators put to their leader.
//!
//! Checks need none of this: the limiter defers them, and the member waits for the answer.

use std::future::poll_fn;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use exact::Exact;
use limiter::internals::{BucketId, TakeOp, TakenBucket};
use tokio::sync::watch;
use tokio::time::timeout;

use super::Node;

/// An operator's question outlasts a change of the leader.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(1_500);

/// The service, once the daemon has started it.
#[derive(Debug, Default)]
pub struct ExactState {
    /// It is set once a file has had voters.
    pub service: OnceLock<Arc<Exact>>,
    has_ended: watch::Sender<bool>,
}

/// Says that the service has ended when it is dropped, also by a panic.
#[derive(Debug)]
pub struct EndGuard(watch::Sender<bool>);

impl Drop for EndGuard {
    fn drop(&mut self) {
        self.0.send_replace(true);
    }
}

impl ExactState {
    /// Returns a value whose drop announces the end of the service's thread.
    pub fn end_guard(&self) -> EndGuard {
        EndGuard(self.has_ended.clone())
    }

    /// Waits until a service has started and ended.
    pub async fn ended(&self) {
        drop(self.has_ended.subscribe().wait_for(|has_ended| *has_ended).await);
    }
}

/// The leader of the exact limits has not answered. It may still have acted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the leader of the exact limits did not answer; see `rlnode status`, and peek at the key before you repeat a change"
)]
pub struct NoLeader;

impl Node {
    /// The voters, if the node's file has any.
    pub fn exact_status(&self) -> Option<exact::Status> {
        self.exact.service.get().map(|it| it.status()).filter(|it| !it.voters.is_empty())
    }

    /// Whether this node is a voter, and cannot use its folder.
    pub fn has_voter_fault(&self) -> bool {
        let mut voters = self.exact_status().into_iter().flat_map(|it| it.voters);
        voters.any(|it| it.name == self.name() && it.fault.is_some())
    }

    /// Fetches the usage of those `buckets` that are exact, so that the limiter can report it.
    pub async fn refresh_exact(&self, buckets: &[BucketId]) -> Result<(), NoLeader> {
        self.ask_leader(TakeOp::Peek, 0, buckets).await.map(drop)
    }

    /// Applies `op` to those `buckets` that are exact, and returns the answer for each.
    pub(super) async fn ask_leader(
        &self,
        op: TakeOp,
        cost: u64,
        buckets: &[BucketId],
    ) -> Result<Vec<TakenBucket>, NoLeader> {
        let replies = self.limiter().ask_leader(op, cost, buckets);
        if !replies.is_empty() && self.limiter().uplink().is_isolated() {
            return Err(NoLeader);
        }
        let answers = async {
            let mut taken = Vec::new();
            for reply in &replies {
                poll_fn(|context| reply.poll_end(context)).await;
                taken.extend(reply.take()?);
            }
            Some(taken)
        };
        timeout(ANSWER_TIMEOUT, answers).await.ok().flatten().ok_or(NoLeader)
    }
}
