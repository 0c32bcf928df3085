//! The calls with which members ask each other for reports.

use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout};

use super::Member;
use crate::query::{PeerQuery, PeerReply};
use crate::sync::{AskedPeer, SyncCommand};

/// Two queries from each peer of the largest cluster. The member declines further ones.
const WAITING_MAX: usize = 2 * limiter::internals::MEMBERS_MAX;

impl Member {
    /// Sends `body` to every linked peer, and waits at most `max_wait` for the replies. Returns them
    /// with the peers' names. Requires a tokio runtime with timers.
    #[doc(hidden)]
    pub async fn ask_peers(&self, body: &[u8], max_wait: Duration) -> Vec<(String, PeerReply)> {
        let mut deadline = std::pin::pin!(sleep(max_wait));
        let (reply, asked) = oneshot::channel();
        let ask = async {
            self.send(SyncCommand::AskPeers { body: body.to_vec(), reply }).await;
            asked.await.unwrap_or_default()
        };
        let mut replies = Vec::new();
        for AskedPeer { name, reply } in timeout(max_wait, ask).await.unwrap_or_default() {
            let reply = tokio::select! {
                biased;
                body = reply => match body {
                    Ok(body) if body.is_empty() => PeerReply::Declined,
                    Ok(body) => PeerReply::Body(body),
                    Err(_) => PeerReply::Silent,
                },
                () = &mut deadline => PeerReply::Silent,
            };
            replies.push((name, reply));
        }
        replies
    }

    /// Returns the peers' queries, to the first caller only. Until then the member declines them.
    #[must_use]
    #[doc(hidden)]
    pub fn take_queries(&self) -> Option<mpsc::Receiver<PeerQuery>> {
        let (sender, receiver) = mpsc::channel(WAITING_MAX);
        self.0.shared.query_server.set(sender).is_ok().then_some(receiver)
    }
}
