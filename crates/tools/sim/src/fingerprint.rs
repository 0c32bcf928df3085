//! The fingerprint of a run. Runs with equal fingerprints had the same events in the same order.

use rng::mix;

/// A running hash of events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RunFingerprint {
    hash: u64,
    events: u64,
}

impl RunFingerprint {
    /// Adds the event that `words` identify.
    pub fn add(&mut self, words: &[u64]) {
        self.events += 1;
        for word in words {
            self.hash = mix(self.hash.wrapping_mul(0x100_0000_01b3) ^ word);
        }
    }

    /// The fingerprint.
    pub fn hash(&self) -> u64 {
        self.hash
    }

    /// The number of events.
    pub fn events(&self) -> u64 {
        self.events
    }
}

/// The FNV-1a hash of `bytes`.
pub(crate) fn digest(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_order_of_events_matters() {
        let traced = |events: &[u64]| {
            let mut fingerprint = RunFingerprint::default();
            events.iter().for_each(|event| fingerprint.add(&[*event]));
            fingerprint
        };
        assert_eq!(traced(&[1, 2, 3]), traced(&[1, 2, 3]));
        assert_ne!(traced(&[1, 2, 3]).hash(), traced(&[1, 3, 2]).hash());
        assert_eq!(traced(&[1, 2]).events(), 2);
        assert_ne!(digest(b"ab"), digest(b"ba"));
    }
}
