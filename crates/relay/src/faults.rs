//! Draws the faults of each datagram.
//!
//! The faults of the k-th datagram depend only on the seed, the direction, k and the link profile.

use std::time::Duration;

use rng::{Rng, mix, scale};

use crate::LinkProfile;

/// A reordered datagram waits up to the link's delay plus this, so that links without delay can
/// reorder too.
const REORDER_DELAY: Duration = Duration::from_millis(1);

/// Draws per datagram. The count is fixed, so that a change of profile shifts no later draw.
const DRAWS: u64 = 5;

/// The random stream of one direction, indexed by datagram number.
#[derive(Debug)]
pub(crate) struct FaultStream(Rng);

/// The faults of one datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DatagramFaults {
    pub(crate) is_lost: bool,
    pub(crate) is_duplicated: bool,
    /// Delay plus jitter. It does not change the order of datagrams.
    pub(crate) delay: Duration,
    /// An additional delay during which later datagrams may overtake, if any.
    pub(crate) reorder_delay: Option<Duration>,
}

impl FaultStream {
    pub(crate) fn new(seed: u64, from: usize, to: usize) -> Self {
        let sender = mix(mix(seed).wrapping_add(from as u64));
        Self(Rng::new(mix(sender.wrapping_add(to as u64))))
    }

    /// Draws the faults of datagram `number`, counted from 0.
    pub(crate) fn draw(&self, number: u64, profile: &LinkProfile) -> DatagramFaults {
        let draw = |which: u64| self.0.at(number.wrapping_mul(DRAWS).wrapping_add(which));
        let reorder_delay_max = profile.delay.saturating_add(REORDER_DELAY);
        DatagramFaults {
            is_lost: happens(draw(0), profile.loss_ppm),
            is_duplicated: happens(draw(1), profile.duplicate_ppm),
            delay: profile.delay.saturating_add(up_to(draw(2), profile.jitter)),
            reorder_delay: happens(draw(3), profile.reorder_ppm)
                .then(|| up_to(draw(4), reorder_delay_max)),
        }
    }
}

/// Returns true for `share_ppm` of a million draws.
fn happens(draw: u64, share_ppm: u32) -> bool {
    scale(draw, 999_999) < u64::from(share_ppm)
}

/// Maps a draw evenly to a time from zero to `max`, which saturates at `u64::MAX` ns.
fn up_to(draw: u64, max: Duration) -> Duration {
    let max_ns = u64::try_from(max.as_nanos()).unwrap_or(u64::MAX);
    Duration::from_nanos(scale(draw, max_ns))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn rough() -> LinkProfile {
        LinkProfile {
            delay: 5 * MS,
            jitter: 3 * MS,
            loss_ppm: 100_000,
            duplicate_ppm: 50_000,
            reorder_ppm: 20_000,
        }
    }

    fn draws(seed: u64, from: usize, to: usize) -> Vec<DatagramFaults> {
        let stream = FaultStream::new(seed, from, to);
        (0..1_000).map(|number| stream.draw(number, &rough())).collect()
    }

    #[test]
    fn seed_and_direction_determine_the_faults() {
        assert_eq!(draws(7, 0, 1), draws(7, 0, 1));
        assert_ne!(draws(7, 0, 1), draws(8, 0, 1));
        assert_ne!(draws(7, 0, 1), draws(7, 1, 0));
        assert_ne!(draws(7, 0, 1), draws(7, 0, 2));
    }

    /// Adding or reordering draws changes the meaning of every seed, and fails this test.
    #[test]
    fn the_draws_of_a_seed_are_stable() {
        let lost = |seed| {
            let stream = FaultStream::new(seed, 0, 1);
            let profile = LinkProfile { loss_ppm: 200_000, ..LinkProfile::default() };
            (0..20).filter(|number| stream.draw(*number, &profile).is_lost).collect::<Vec<u64>>()
        };
        assert_eq!((lost(1), lost(2)), (vec![0, 1, 3, 4, 10, 15], vec![5, 7, 8, 14]));
    }

    #[test]
    fn a_change_of_profile_shifts_no_later_draw() {
        let stream = FaultStream::new(7, 0, 1);
        let only_loss = LinkProfile { loss_ppm: rough().loss_ppm, ..LinkProfile::default() };
        for number in 0..1_000 {
            let (one, other) = (stream.draw(number, &rough()), stream.draw(number, &only_loss));
            assert_eq!(one.is_lost, other.is_lost);
        }
    }

    #[test]
    fn each_fault_occurs_at_about_its_probability() {
        const OF: u64 = 100_000;
        let stream = FaultStream::new(7, 0, 1);
        let share = |is_met: fn(&DatagramFaults) -> bool| {
            (0..OF).filter(|number| is_met(&stream.draw(*number, &rough()))).count()
        };
        // The bounds are six standard deviations of the binomial distribution.
        assert!((9_430..=10_570).contains(&share(|faults| faults.is_lost)));
        assert!((4_585..=5_415).contains(&share(|faults| faults.is_duplicated)));
        assert!((1_734..=2_266).contains(&share(|faults| faults.reorder_delay.is_some())));
        assert!((0..OF).all(|number| {
            let faults = stream.draw(number, &rough());
            (5 * MS..=8 * MS).contains(&faults.delay)
                && faults.reorder_delay.is_none_or(|extra| extra <= 6 * MS)
        }));
    }

    #[test]
    fn zero_ppm_means_never_and_a_million_means_always() {
        let all = 1_000_000;
        let worst = LinkProfile {
            loss_ppm: all,
            duplicate_ppm: all,
            reorder_ppm: all,
            ..LinkProfile::default()
        };
        let stream = FaultStream::new(7, 0, 1);
        for number in 0..10_000 {
            let faults = stream.draw(number, &LinkProfile::default());
            assert!(!faults.is_lost && !faults.is_duplicated && faults.reorder_delay.is_none());
            assert_eq!(faults.delay, Duration::ZERO);
            let faults = stream.draw(number, &worst);
            assert!(faults.is_lost && faults.is_duplicated && faults.reorder_delay.is_some());
        }
        assert!(!happens(u64::MAX, 999_999) && happens(0, 1) && !happens(0, 0));
        assert_eq!((up_to(u64::MAX, MS), up_to(0, MS)), (MS, Duration::ZERO));
        assert_eq!(up_to(u64::MAX, Duration::MAX), Duration::from_nanos(u64::MAX));
    }
}
