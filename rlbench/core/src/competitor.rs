//! Puts rlnode and governor behind one interface for timing.

use std::num::NonZeroU32;

use dashmap::DashMap;
use governor::clock::DefaultClock;
use governor::state::InMemoryState;
use governor::{DefaultKeyedRateLimiter, RateLimiter};

use crate::CoreResult;
use crate::case::rate_per_s;
use crate::clock::Stopwatch;
use crate::keys::{KEY_BYTES, KeyList};
use crate::rlnode::RlnodeLimiter;
use crate::variant::Variant;

type TunedMap = DashMap<[u8; KEY_BYTES], InMemoryState, ahash::RandomState>;

/// The limiter of a variant.
pub(crate) enum Competitor {
    Rlnode(Box<RlnodeLimiter>, Stopwatch),
    GovernorString(DefaultKeyedRateLimiter<String>),
    GovernorTuned(RateLimiter<[u8; KEY_BYTES], TunedMap, DefaultClock>),
}

impl Competitor {
    /// Creates an empty limiter with room for `keys` keys.
    pub(crate) fn new(variant: Variant, keys: u64) -> CoreResult<Self> {
        let rate = NonZeroU32::new(rate_per_s(keys)).expect("the rate is positive");
        let quota = governor::Quota::per_second(rate);
        Ok(match variant {
            Variant::GovernorString => Self::GovernorString(RateLimiter::keyed(quota)),
            Variant::GovernorTuned => {
                let (map, clock) = (TunedMap::default(), DefaultClock::default());
                Self::GovernorTuned(RateLimiter::new(quota, map, clock))
            }
            _ => Self::Rlnode(Box::new(RlnodeLimiter::new(variant, keys)?), Stopwatch::start()),
        })
    }

    /// Checks each of `keys`, and fails unless the limiter admits all.
    pub(crate) fn check(&self, keys: &KeyList) -> CoreResult<()> {
        let admitted = match self {
            Self::Rlnode(limiter, clock) => limiter.check(keys, || clock.elapsed_ns()),
            Self::GovernorString(limiter) => {
                keys.texts().filter(|key| limiter.check_key(&String::from(*key)).is_ok()).count()
            }
            Self::GovernorTuned(limiter) => {
                keys.bytes().iter().filter(|key| limiter.check_key(key).is_ok()).count()
            }
        };
        match keys.len() - admitted {
            0 => Ok(()),
            denied => Err(format!("it denied {denied} of {} checks", keys.len()).into()),
        }
    }

    /// Runs a sync round if the limiter is a member, and returns its duration in nanoseconds.
    pub(crate) fn sync(&self) -> u64 {
        let Self::Rlnode(limiter, clock) = self else { return 0 };
        let started_ns = clock.elapsed_ns();
        if limiter.sync(started_ns) == 0 { 0 } else { clock.elapsed_ns() - started_ns }
    }

    /// See [`RlnodeLimiter::verify`].
    pub(crate) fn verify(&self) -> CoreResult<()> {
        if let Self::Rlnode(limiter, _) = self { limiter.verify() } else { Ok(()) }
    }
}
