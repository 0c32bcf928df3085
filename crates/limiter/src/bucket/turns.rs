//! The turn of a call that meets several queues.
//!
//! A queue stores only the time at which it is idle, so it cannot keep an earlier turn free for another
//! call. If a slow queue could delay a call, its backlog would thus hold up all calls of a fast one.
//! Therefore only the fastest queue delays a call. Each slower one must be idle by that turn, and stays
//! unused until then.

use std::cmp::Reverse;

use super::local::BucketDenial;
use super::parameters::Parameters;
use crate::model::{Reason, Wait};

/// What one queue offers a call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct QueueOffer {
    /// The time until the calls ahead have drained.
    delay: Wait,
    /// The time that the call itself takes to drain, in nanoseconds. A free call counts as one unit here.
    length_ns: u64,
    is_free: bool,
}

impl QueueOffer {
    pub(crate) fn new(parameters: &Parameters, cost: u64, delay: Wait) -> Self {
        Self { delay, length_ns: parameters.refill_ns(cost.max(1)), is_free: cost == 0 }
    }

    /// The turn of a call with these `offers`. Of equally fast queues, the longest one decides.
    pub(crate) fn turn(offers: impl Iterator<Item = Self>) -> Wait {
        let fastest = offers.min_by_key(|it| (it.length_ns, Reverse(it.delay)));
        fastest.map_or(Wait::ZERO, |it| it.delay)
    }

    /// Returns for how long this queue is idle before `turn`. If it is still busy then, it denies the call.
    pub(crate) fn unused_before(self, turn: Wait, denial: &mut Option<BucketDenial>) -> Wait {
        if self.delay <= turn {
            // A free call needs no turn of its own.
            return Wait::from_ns(if self.is_free { 0 } else { turn.to_ns() - self.delay.to_ns() });
        }
        // Both queues drain meanwhile, so the call fits only once this one is idle.
        *denial = Some(match *denial {
            None | Some((Reason::Share, _)) => (Reason::Limit, self.delay),
            Some((reason, wait)) => (reason, wait.max(self.delay)),
        });
        Wait::ZERO
    }
}
