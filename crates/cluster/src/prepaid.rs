//! Reservations as a peer of version 0.1.0 understands them: spent when they are made, and given back when
//! they end.
//!
//! Such a peer refills beside them, and does not get them back if its link is lost. So while one is reached,
//! a reservation lasts only for as long as its check is held.

use std::collections::HashMap;

use limiter::{Bucket, Delta, When};

/// What such a peer counts as spent and is only reserved here, with the time that it was told.
#[derive(Debug, Default)]
pub(crate) struct Prepaid(HashMap<Bucket, (u64, When)>);

impl Prepaid {
    /// `delta` for that peer.
    pub(crate) fn translate(&mut self, delta: Delta) -> Delta {
        let Some(units) = delta.reserved else { return delta };
        let (paid, paid_when) = self.0.remove(&delta.bucket).unwrap_or((0, delta.when));
        let spent = delta.spent.saturating_add_unsigned(units).saturating_sub_unsigned(paid);
        // Units go back to the time at which they count.
        let when = if spent > 0 { delta.when } else { paid_when };
        if units > 0 {
            self.0.insert(delta.bucket, (units, when));
        }
        Delta { spent, reserved: Some(0), level: None, when, ..delta }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_peer_counts_what_is_spent_and_what_is_reserved() {
        let mut prepaid = Prepaid::default();
        let mut told = |ns, spent, reserved| {
            let (bucket, when) = (Bucket { slot: 0, hash: 1 }, When::At { ns });
            let delta = Delta { bucket, spent, demand: 0, shift: 0, reserved, level: None, when };
            let told = prepaid.translate(delta);
            assert_eq!(told.reserved, reserved.map(|_| 0), "the peer cannot read units");
            (told.spent, told.when)
        };
        assert_eq!(told(1, 2, Some(80)), (82, When::At { ns: 1 }));
        assert_eq!(told(2, 3, None), (3, When::At { ns: 2 }));
        assert_eq!(told(3, 40, Some(40)), (0, When::At { ns: 1 }));
        assert_eq!(told(4, 0, Some(0)), (-40, When::At { ns: 1 }));
        assert_eq!(told(5, 7, Some(0)), (7, When::At { ns: 5 }));
        assert!(prepaid.0.is_empty());
    }
}
