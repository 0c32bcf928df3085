//! The operator commands that a member replicates.

use limiter::internals::BlockedKey;
use limiter::{Operated, Operation, OperationError};
use tokio::sync::oneshot;

use super::Member;
use crate::sync::{OwnedGrant, SyncCommand};

impl Member {
    /// Applies an operator command here and replicates it to the peers.
    ///
    /// # Errors
    /// See [`OperationError`].
    pub async fn operate(
        &self,
        now_ns: u64,
        operation: &Operation<'_>,
    ) -> Result<Operated, OperationError> {
        let Some(grant) = OwnedGrant::from_operation(operation) else {
            // The sync thread replicates bans and overrides, and schedules their expiry.
            let result = self.limiter().operate(now_ns, operation);
            self.0.shared.flush.notify_one();
            return result;
        };
        let (reply, response) = oneshot::channel();
        if self.send(SyncCommand::Grant { grant, reply }).await
            && let Ok(result) = response.await
        {
            return result;
        }
        // The node has left the cluster, so the command applies only locally.
        self.limiter().operate(now_ns, operation)
    }

    /// Resets `keys` on every node. Returns those that must wait until this one has fewer hot buckets.
    ///
    /// # Errors
    /// Fails without changing anything if the member has not joined the cluster, or has left it.
    #[doc(hidden)]
    pub async fn end_blocks(
        &self,
        keys: Vec<BlockedKey>,
    ) -> Result<Vec<BlockedKey>, OperationError> {
        let (reply, response) = oneshot::channel();
        self.send(SyncCommand::EndBlocks { keys, reply }).await;
        response.await.unwrap_or(Err(OperationError::Starting))
    }
}
