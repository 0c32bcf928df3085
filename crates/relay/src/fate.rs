//! Draws the faults of each datagram.
//!
//! The faults of the k-th datagram depend only on the seed, the direction, k and the link profile.

use std::time::Duration;

use rng::{Rng, mix, scale};

use crate::Weather;

/// A reordered datagram waits up to the link's delay plus this, so that links without delay can
/// reorder too.
const HELD_BACK: Duration = Duration::from_millis(1);

/// Draws per datagram. The count is fixed, so that a change of profile shifts no later draw.
const DRAWS: u64 = 5;

/// The random stream of one direction, indexed by datagram number.
#[derive(Debug)]
pub(crate) struct Stream(Rng);

/// The faults of one datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Fate {
    pub(crate) is_lost: bool,
    pub(crate) is_duplicated: bool,
    /// Delay plus jitter. It does not change the order of datagrams.
    pub(crate) takes: Duration,
    /// An additional delay during which later datagrams may overtake, if any.
    pub(crate) held_back: Option<Duration>,
}

impl Stream {
    pub(crate) fn new(seed: u64, from: usize, to: usize) -> Self {
        let sender = mix(mix(seed).wrapping_add(from as u64));
        Self(Rng::new(mix(sender.wrapping_add(to as u64))))
    }

    /// Draws the faults of datagram `number`, counted from 0.
    pub(crate) fn fate(&self, number: u64, weather: &Weather) -> Fate {
        let draw = |which: u64| self.0.at(number.wrapping_mul(DRAWS).wrapping_add(which));
        let longest_hold = weather.delay.saturating_add(HELD_BACK);
        Fate {
            is_lost: happens(draw(0), weather.loss_ppm),
            is_duplicated: happens(draw(1), weather.duplicate_ppm),
            takes: weather.delay.saturating_add(up_to(draw(2), weather.jitter)),
            held_back: happens(draw(3), weather.reorder_ppm).then(|| up_to(draw(4), longest_hold)),
        }
    }
}

/// Returns true for `share_ppm` of a million draws.
fn happens(draw: u64, share_ppm: u32) -> bool {
    scale(draw, 999_999) < u64::from(share_ppm)
}

/// Maps a draw evenly to a time from zero to `most`, which saturates at `u64::MAX` ns.
fn up_to(draw: u64, most: Duration) -> Duration {
    let most_ns = u64::try_from(most.as_nanos()).unwrap_or(u64::MAX);
    Duration::from_nanos(scale(draw, most_ns))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn rough() -> Weather {
        Weather {
            delay: 5 * MS,
            jitter: 3 * MS,
            loss_ppm: 100_000,
            duplicate_ppm: 50_000,
            reorder_ppm: 20_000,
        }
    }

    fn fates(seed: u64, from: usize, to: usize) -> Vec<Fate> {
        let stream = Stream::new(seed, from, to);
        (0..1_000).map(|number| stream.fate(number, &rough())).collect()
    }

    #[test]
    fn the_same_seed_and_direction_give_the_same_fates_and_others_do_not() {
        assert_eq!(fates(7, 0, 1), fates(7, 0, 1));
        assert_ne!(fates(7, 0, 1), fates(8, 0, 1));
        assert_ne!(fates(7, 0, 1), fates(7, 1, 0));
        assert_ne!(fates(7, 0, 1), fates(7, 0, 2));
    }

    /// Adding or reordering draws changes the meaning of every seed, and fails this test.
    #[test]
    fn a_seed_means_what_it_meant() {
        let lost = |seed| {
            let stream = Stream::new(seed, 0, 1);
            let weather = Weather { loss_ppm: 200_000, ..Weather::default() };
            (0..20).filter(|number| stream.fate(*number, &weather).is_lost).collect::<Vec<u64>>()
        };
        assert_eq!((lost(1), lost(2)), (vec![0, 1, 3, 4, 10, 15], vec![5, 7, 8, 14]));
    }

    #[test]
    fn a_change_of_weather_moves_no_later_draw() {
        let stream = Stream::new(7, 0, 1);
        let only_loss = Weather { loss_ppm: rough().loss_ppm, ..Weather::default() };
        for number in 0..1_000 {
            let (one, other) = (stream.fate(number, &rough()), stream.fate(number, &only_loss));
            assert_eq!(one.is_lost, other.is_lost);
        }
    }

    #[test]
    fn each_trouble_meets_about_its_share() {
        const OF: u64 = 100_000;
        let stream = Stream::new(7, 0, 1);
        let share = |is_met: fn(&Fate) -> bool| {
            (0..OF).filter(|number| is_met(&stream.fate(*number, &rough()))).count()
        };
        // The bounds are six standard deviations of the binomial distribution.
        assert!((9_430..=10_570).contains(&share(|fate| fate.is_lost)));
        assert!((4_585..=5_415).contains(&share(|fate| fate.is_duplicated)));
        assert!((1_734..=2_266).contains(&share(|fate| fate.held_back.is_some())));
        assert!((0..OF).all(|number| {
            let fate = stream.fate(number, &rough());
            (5 * MS..=8 * MS).contains(&fate.takes)
                && fate.held_back.is_none_or(|held| held <= 6 * MS)
        }));
    }

    #[test]
    fn nothing_happens_in_fair_weather_and_everything_at_a_million() {
        let all = 1_000_000;
        let worst =
            Weather { loss_ppm: all, duplicate_ppm: all, reorder_ppm: all, ..Weather::default() };
        let stream = Stream::new(7, 0, 1);
        for number in 0..10_000 {
            let fate = stream.fate(number, &Weather::default());
            assert!(!fate.is_lost && !fate.is_duplicated && fate.held_back.is_none());
            assert_eq!(fate.takes, Duration::ZERO);
            let fate = stream.fate(number, &worst);
            assert!(fate.is_lost && fate.is_duplicated && fate.held_back.is_some());
        }
        assert!(!happens(u64::MAX, 999_999) && happens(0, 1) && !happens(0, 0));
        assert_eq!((up_to(u64::MAX, MS), up_to(0, MS)), (MS, Duration::ZERO));
        assert_eq!(up_to(u64::MAX, Duration::MAX), Duration::from_nanos(u64::MAX));
    }
}
