//! Measures how long all peers take to acknowledge the batches of one incarnation.

use std::collections::VecDeque;

use wire::peer::{PeerDecoded, PeerFrame, decode_peer};

/// Batches that some other node has not acknowledged.
#[derive(Clone, Debug)]
pub(crate) struct OpenBatches {
    /// The sequence number and send time of each batch.
    sent: VecDeque<(u64, u64)>,
    /// For each node, the sequence number after the last batch that it acknowledged.
    next: Vec<u64>,
}

impl OpenBatches {
    pub(crate) fn new(node: usize, nodes: usize) -> Self {
        let mut next = vec![0; nodes];
        // A node does not acknowledge its own batches.
        next[node] = u64::MAX;
        Self { sent: VecDeque::new(), next }
    }

    pub(crate) fn sent(&mut self, seq: u64, now_ns: u64) {
        self.sent.push_back((seq, now_ns));
    }

    /// Handles a frame from `peer`. If it completes the acknowledgement of any batches, returns the
    /// age of the oldest, in ns.
    pub(crate) fn received(&mut self, peer: usize, frame: &[u8], now_ns: u64) -> Option<u64> {
        let next = match decode_peer(frame) {
            Ok(PeerDecoded::Frame(PeerFrame::Receipts(frame))) => frame.next,
            _ => return None,
        };
        self.next[peer] = self.next[peer].max(next);
        let by_all = self.next.iter().copied().min().expect("the list includes this node");
        let mut longest_ns = None;
        while let Some((_, at_ns)) = self.sent.front().filter(|(seq, _)| *seq < by_all) {
            longest_ns = longest_ns.max(Some(now_ns - at_ns));
            self.sent.pop_front();
        }
        longest_ns
    }

    /// The age of the oldest open batch in ns, or 0 if no batch is open.
    pub(crate) fn open_for_ns(&self, now_ns: u64) -> u64 {
        self.sent.front().map_or(0, |(_, at_ns)| now_ns - at_ns)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use wire::peer::write_receipts;

    fn ack(next: u64) -> Vec<u8> {
        let mut frame = Vec::new();
        write_receipts(&mut frame, next, []);
        frame
    }

    #[test]
    fn a_batch_is_open_until_the_last_node_has_acknowledged_it() {
        let mut open = OpenBatches::new(1, 3);
        open.sent(4, 100);
        open.sent(5, 200);
        assert_eq!(open.received(0, &ack(6), 300), None);
        assert_eq!(open.open_for_ns(350), 250);
        assert_eq!(open.received(2, &ack(5), 400), Some(300));
        assert_eq!(open.open_for_ns(450), 250);
        assert_eq!(open.received(2, &ack(6), 500), Some(300));
        assert_eq!(open.open_for_ns(600), 0);
    }
}
