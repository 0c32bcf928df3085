//! Asks the peers for reports. Callers with the same query share one round, so that no client of
//! this node can flood the fleet.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use member::internals::PeerReply;
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use super::Node;

/// The wait for the replies: a round trip around the world, with a lost packet or two.
const REPLY_TIMEOUT: Duration = Duration::from_millis(1_500);
/// How long after its start a round takes further callers.
const SHARED_FOR_NS: u64 = 250_000_000;
/// Only operators choose a query's body. A further one drops the oldest round.
const ROUNDS_MAX: usize = 8;

/// The recent rounds, oldest first.
#[derive(Debug, Default)]
pub(super) struct QueryRounds(Mutex<Vec<Arc<Round>>>);

#[derive(Debug, Default)]
struct Round {
    body: Vec<u8>,
    began_ns: u64,
    was_sent: AtomicBool,
    replies: OnceCell<Vec<(String, PeerReply)>>,
}

impl Node {
    /// Returns the reply of each linked peer to `body`, with its name.
    pub async fn ask_peers(&self, body: Vec<u8>) -> Vec<(String, PeerReply)> {
        let Some(member) = self.member() else { return Vec::new() };
        let round = self.queries.join(self.clock().now_ns(), body);
        let ask = || async {
            // The caller who sent the query has hung up.
            if round.was_sent.swap(true, Ordering::Relaxed) {
                tokio::time::sleep(Duration::from_nanos(SHARED_FOR_NS)).await;
            }
            member.ask_peers(&round.body, REPLY_TIMEOUT).await
        };
        round.replies.get_or_init(ask).await.clone()
    }
}

impl QueryRounds {
    fn join(&self, now_ns: u64, body: Vec<u8>) -> Arc<Round> {
        let mut rounds = self.0.lock();
        rounds.retain(|round| now_ns.saturating_sub(round.began_ns) < SHARED_FOR_NS);
        if let Some(same) = rounds.iter().find(|round| round.body == body) {
            return Arc::clone(same);
        }
        if rounds.len() == ROUNDS_MAX {
            rounds.remove(0);
        }
        let round = Arc::new(Round { body, began_ns: now_ns, ..Round::default() });
        rounds.push(Arc::clone(&round));
        round
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_queries_share_a_round_for_a_moment() {
        let rounds = QueryRounds::default();
        let first = rounds.join(0, vec![0]);
        assert!(Arc::ptr_eq(&first, &rounds.join(SHARED_FOR_NS - 1, vec![0])));
        assert!(!Arc::ptr_eq(&first, &rounds.join(1, vec![1])));
        assert!(!Arc::ptr_eq(&first, &rounds.join(SHARED_FOR_NS, vec![0])));
        (0..20).for_each(|body| drop(rounds.join(SHARED_FOR_NS, vec![body])));
        assert_eq!(rounds.0.lock().len(), ROUNDS_MAX);
    }
}
