//! Translates earmarks for peers of version 0.1.0, which see them as usage and later refunds.
//!
//! Such a peer refills the bucket meanwhile, and misses the refund if its link is lost. While one
//! is reachable, an earmark therefore lasts only as long as its deferred check.

use std::collections::HashMap;

use limiter::BucketId;
use limiter::replication::{Delta, When};

/// The earmarked units that one peer counts as usage, with the time of that usage.
#[derive(Debug, Default)]
pub(crate) struct Prepaid(HashMap<BucketId, (u64, When)>);

impl Prepaid {
    /// Returns the form of `delta` that the peer understands.
    pub(crate) fn translate(&mut self, delta: Delta) -> Delta {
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
