//! Rewrites the frames that a peer of an earlier release could not read, as they leave the node.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use limiter::BucketId;
use limiter::replication::{Delta, When};
use wire::peer::{
    LedgerStep, PeerDecoded, PeerFrame, decode_peer, is_receipts, write_ack, write_reservations,
};

use crate::config::LinkId;
use crate::link::membership::{Membership, PeerLink};
use crate::output::encode;
use crate::usage::replication::encode_batch;

/// In the middle of the clock's range, no time of a record saturates.
const MIDDLE_NS: u64 = 1 << 63;

/// The connections to earlier releases, none of which reads receipts.
#[derive(Debug, Default)]
pub(crate) struct Dialects(BTreeMap<LinkId, Dialect>);

#[derive(Debug)]
struct Dialect {
    is_old: bool,
    /// Present if the peer cannot decode earmarks. It gets them as usage, and later as refunds.
    prepaid: Option<Prepaid>,
}

impl Dialects {
    pub(super) fn add_link(&mut self, PeerLink { id, greeting, .. }: &PeerLink) {
        if !greeting.sends_receipts {
            let prepaid = (!greeting.reads_earmarks).then(Prepaid::default);
            self.0.insert(*id, Dialect { is_old: !greeting.merges, prepaid });
        }
    }

    /// Forgets the links that have ended. Their last frames must have left the outbox.
    pub(crate) fn retain_linked(&mut self, members: &Membership) {
        self.0.retain(|link, _| members.index_of_link(*link).is_some());
    }

    /// Gives `frame` the form that the peer on `link` understands.
    pub(crate) fn translate(&mut self, now_ns: u64, link: LinkId, frame: &mut Arc<[u8]>) {
        let dialect = self.0.get_mut(&link).filter(|it| it.is_old || is_receipts(frame));
        let Some(Dialect { prepaid, .. }) = dialect else { return };
        let Ok(PeerDecoded::Frame(decoded)) = decode_peer(frame) else {
            return debug_assert!(false, "a node can decode its own frames");
        };
        *frame = match (decoded, prepaid) {
            (PeerFrame::Receipts(receipts), _) => encode(|out| write_ack(out, receipts.next)),
            (PeerFrame::Batch(batch), Some(prepaid)) => {
                let deltas: Vec<_> = batch.deltas(now_ns).map(|it| prepaid.translate(it)).collect();
                encode_batch(batch.seq, now_ns, &deltas)
            }
            (PeerFrame::Reservations(changes), _)
                if matches!(changes.step, LedgerStep::BeforeUsage | LedgerStep::AfterUsage) =>
            {
                encode(|out| _ = write_reservations(out, MIDDLE_NS, &changes.records(MIDDLE_NS)))
            }
            _ => return,
        };
    }
}

/// The earmarked units that one peer counts as usage, with the time of that usage.
#[derive(Debug, Default)]
struct Prepaid(HashMap<BucketId, (u64, When)>);

impl Prepaid {
    /// Returns the form of `delta` that the peer understands.
    fn translate(&mut self, delta: Delta) -> Delta {
        let Some(units) = delta.earmarked else { return delta };
        let (paid, paid_when) = self.0.remove(&delta.bucket).unwrap_or((0, delta.when));
        let spent = delta.spent.saturating_add_unsigned(units).saturating_sub_unsigned(paid);
        // A refund must name the time of the usage that it cancels.
        let when = if spent > 0 { delta.when } else { paid_when };
        if units > 0 {
            self.0.insert(delta.bucket, (units, when));
        }
        Delta { spent, earmarked: Some(0), level: None, when, ..delta }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_peer_counts_usage_and_earmarks() {
        let mut prepaid = Prepaid::default();
        let mut sent = |ns, spent, earmarked| {
            let (bucket, when) = (BucketId { rule_number: 0, hash: 1 }, When::At { ns });
            let delta = Delta { bucket, spent, demand: 0, shift: 0, earmarked, level: None, when };
            let sent = prepaid.translate(delta);
            assert_eq!(sent.earmarked, earmarked.map(|_| 0), "the peer cannot read units");
            (sent.spent, sent.when)
        };
        assert_eq!(sent(1, 2, Some(80)), (82, When::At { ns: 1 }));
        assert_eq!(sent(2, 3, None), (3, When::At { ns: 2 }));
        assert_eq!(sent(3, 40, Some(40)), (0, When::At { ns: 1 }));
        assert_eq!(sent(4, 0, Some(0)), (-40, When::At { ns: 1 }));
        assert_eq!(sent(5, 7, Some(0)), (7, When::At { ns: 5 }));
        assert!(prepaid.0.is_empty());
    }
}
