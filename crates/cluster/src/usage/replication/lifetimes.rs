//! Tells the peers with other quotas for how long this node keeps the usage that it has just counted.
//!
//! A node counts a batch as seen even if its quota lets the units expire at once. If it then got the long
//! quota while the peers that have that usage were away, its total would replace theirs. So such a peer
//! answers with the bucket. The question precedes the acknowledgement, for which a stopping peer waits.

use limiter::internals::{BucketLifetime, Delta, Members};
use wire::peer::write_lifetimes;

use crate::context::NodeContext;
use crate::link::membership::Membership;
use crate::output::Channel;

/// What some peers are to be told after a batch.
#[derive(Debug, Default)]
pub(super) struct Lifetimes {
    peers: Members,
    buckets: Vec<BucketLifetime>,
}

impl Lifetimes {
    /// Those of the buckets in `deltas`, for those of `peers` that have other quotas.
    pub(super) fn of(cx: &NodeContext, peers: Members, deltas: &[Delta]) -> Self {
        let peers = peers.intersection(cx.differing_peers);
        // An overload has no CPU for an answer to each delta, and a reload must not make its checks late.
        if peers.is_empty() || cx.limiter.sync_state().sampler.is_sampling() {
            return Self::default();
        }
        Self { peers, buckets: cx.limiter.replica().lifetimes(cx.now_ns, deltas) }
    }

    pub(super) fn send(&self, cx: &mut NodeContext, members: &Membership) {
        for peer in self.peers.iter() {
            let link = members.link(peer).id;
            cx.outbox.send_list(link, Channel::Ordered, &self.buckets, write_lifetimes);
        }
    }
}
