//! Lets only as many load tests run at once as the machine has CPUs.
//!
//! Such a test waits for most of its time, but it has many threads. Eight of them on two CPUs leave
//! a node too little time to answer.

use std::num::NonZero;
use std::sync::{Condvar, Mutex, MutexGuard};
use std::thread::available_parallelism;

/// A load test usually starts this many nodes of its own.
const LOAD_NODES: usize = 3;

static RUNNING: Mutex<usize> = Mutex::new(0);
static HAS_ENDED: Condvar = Condvar::new();

/// The right to load the machine, until it is dropped.
#[must_use]
pub struct Turn(());

impl Turn {
    /// Waits until a CPU has no load test.
    pub fn take() -> Self {
        // Room comes first, so that the holder of a turn never waits for a test that needs one.
        crate::node_limit::make_room(LOAD_NODES);
        let cpus = available_parallelism().map_or(1, NonZero::get);
        let free = HAS_ENDED.wait_while(running(), |running| *running >= cpus);
        *free.expect("nothing panics under the lock") += 1;
        Self(())
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        *running() -= 1;
        HAS_ENDED.notify_one();
    }
}

fn running() -> MutexGuard<'static, usize> {
    RUNNING.lock().expect("nothing panics under the lock")
}
