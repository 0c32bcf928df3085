//! Ends all blocks of a limit in small batches, between which checks and replication go on.

use std::collections::VecDeque;
use std::time::Duration;

use limiter::OperationError;
use limiter::internals::{BlockedKey, BucketId, TakeOp};
use tokio::time::{sleep, timeout};

use super::{Node, OperateError};

/// With the pause, this allows up to 12,800 keys a second. The peers must keep up with their deltas.
const BATCH_KEYS: usize = 128;
const BATCH_PAUSE: Duration = Duration::from_millis(10);
/// The command answers before `rlnode key` stops waiting.
const COMMAND_TIME_MAX: Duration = Duration::from_secs(45);

impl Node {
    /// Finds the keys for [`Self::end_blocks`]. This searches all buckets, so it needs a thread that
    /// may block.
    pub fn blocked_keys(&self, limit: &str) -> Result<Vec<BlockedKey>, OperationError> {
        if !self.engine.is_ready() {
            return Err(OperationError::Starting);
        }
        self.limiter().blocked_keys(self.clock().now_ns(), limit)
    }

    /// Resets `keys` in `limit` on all nodes, and returns how many. Those are not all if the time is up,
    /// or if a later batch fails. The caller must have authenticated the operator.
    pub async fn end_blocks(
        &self,
        limit: &str,
        keys: Vec<BlockedKey>,
    ) -> Result<usize, OperateError> {
        let mut command = EndBlocks { node: self, limit, changed: None };
        let result = timeout(COMMAND_TIME_MAX, command.run(keys.into())).await;
        match (command.changed, result) {
            (None, Ok(Err(error))) => Err(error),
            (changed, _) => Ok(changed.unwrap_or(0)),
        }
    }
}

/// A running command. It is logged when it is dropped, because its caller may hang up halfway.
struct EndBlocks<'n> {
    node: &'n Node,
    limit: &'n str,
    /// The number of keys that it has reset, or `None` until a batch has succeeded.
    changed: Option<usize>,
}

impl EndBlocks<'_> {
    async fn run(&mut self, mut keys: VecDeque<BlockedKey>) -> Result<(), OperateError> {
        let node = self.node;
        loop {
            let batch_len = keys.len().min(BATCH_KEYS);
            let batch: Vec<_> = keys.drain(..batch_len).collect();
            self.reset_at_leader(&batch).await?;
            let waiting = match node.member() {
                Some(member) => member.end_blocks(batch).await?,
                None => node.limiter().end_blocks(node.clock().now_ns(), batch, &mut Vec::new()),
            };
            *self.changed.get_or_insert(0) += batch_len - waiting.len();
            keys.extend(waiting);
            if keys.is_empty() {
                return Ok(());
            }
            sleep(BATCH_PAUSE).await;
        }
    }

    /// Clears the usage of `keys` if the limit is exact. A block names neither its override nor its
    /// bucket, so the leader gets every possibility.
    async fn reset_at_leader(&self, keys: &[BlockedKey]) -> Result<(), OperateError> {
        let plan = self.node.limiter().plan();
        for rule in plan.rules().iter().filter(|it| it.is_exact() && it.limit_name() == self.limit)
        {
            let rule_number = rule.rule_number();
            let hashes = keys.iter().copied().flat_map(BlockedKey::possible_hashes);
            let buckets: Vec<_> = hashes.map(|hash| BucketId { rule_number, hash }).collect();
            let reset = self.node.ask_leader(TakeOp::Refund, u64::MAX, &buckets);
            reset.await.map_err(OperateError::NoLeader)?;
        }
        Ok(())
    }
}

impl Drop for EndBlocks<'_> {
    fn drop(&mut self) {
        if let Some(changed) = self.changed {
            self.node.record_ended_blocks(self.limit, changed);
        }
    }
}
