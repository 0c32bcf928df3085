//! Limits the nodes that the tests of one program run at once, so that they do not starve each other.
//!
//! A test waits only once, before its first node or cluster, and keeps its permit until its thread
//! ends. Later nodes enlarge the permit without a wait, and so delay only tests that have not begun.
//! Tests thus never wait for each other in a circle, and no restart is held up in the middle of a
//! scenario.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::num::NonZero;
use std::sync::{Arc, Condvar, LazyLock, Mutex, MutexGuard};
use std::thread::{self, ThreadId, available_parallelism};
use std::time::Duration;

/// Two CPUs then run six clusters of three. With eight of them, nodes miss their timers.
const NODES_PER_CPU: usize = 10;
/// A test begins after this time even without room. It may hold a lock that the running tests need.
const WAIT_MAX: Duration = Duration::from_secs(120);

/// The room for one node that a test keeps busy against a deadline. On two CPUs, that leaves it
/// about as much CPU time as among six tests.
pub const BUSY_NODE: usize = 15;

static LIMIT: LazyLock<NodeLimit> = LazyLock::new(|| {
    let cpus = available_parallelism().map_or(1, NonZero::get);
    NodeLimit::new(cpus * NODES_PER_CPU, WAIT_MAX)
});

thread_local! {
    /// The harness gives each test its own thread.
    static PERMIT: RefCell<Option<NodePermit<'static>>> = const { RefCell::new(None) };
    /// Each running node that this thread has started holds a clone.
    static RUNNING: Arc<()> = Arc::new(());
}

/// Makes room for `nodes` nodes of the current test. Fleets and nodes call it themselves, so a test
/// needs it only for nodes that another program starts, and for a [`BUSY_NODE`].
pub fn make_room(nodes: usize) {
    // Only the harness names its threads. Any other thread works for a test that has begun.
    let may_wait = thread::current().name().is_some();
    PERMIT.with_borrow_mut(|permit| match permit {
        Some(permit) => permit.grow_to(nodes),
        None if may_wait => *permit = Some(LIMIT.acquire(nodes)),
        None => *permit = Some(LIMIT.acquire_at_once(nodes)),
    });
}

/// The nodes that the current test has room for.
pub fn room() -> usize {
    PERMIT.with_borrow(|permit| permit.as_ref().map_or(0, |permit| permit.nodes))
}

/// Makes room for one more node, which counts as running until the result is dropped.
pub(crate) fn add_node() -> Arc<()> {
    let node = RUNNING.with(Arc::clone);
    make_room(Arc::strong_count(&node) - 1);
    node
}

/// A semaphore that serves its callers in order, so that small tests cannot starve a large cluster.
#[derive(Debug)]
pub struct NodeLimit {
    nodes_max: usize,
    wait_max: Duration,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct State {
    nodes: usize,
    waiting: VecDeque<ThreadId>,
}

impl NodeLimit {
    pub fn new(nodes_max: usize, wait_max: Duration) -> Self {
        Self { nodes_max, wait_max, state: Mutex::default(), changed: Condvar::new() }
    }

    /// Waits until `nodes` fit. A cluster that exceeds the limit by itself waits until it is alone.
    pub fn acquire(&self, nodes: usize) -> NodePermit<'_> {
        let caller = thread::current().id();
        let must_wait = |state: &mut State| {
            let fits = state.nodes == 0 || state.nodes + nodes <= self.nodes_max;
            !fits || state.waiting.front() != Some(&caller)
        };
        let mut state = self.state();
        state.waiting.push_back(caller);
        let waited = self.changed.wait_timeout_while(state, self.wait_max, must_wait);
        let (mut state, _) = waited.expect("nothing panics under the lock");
        state.waiting.retain(|thread| *thread != caller);
        state.nodes += nodes;
        self.changed.notify_all();
        NodePermit { limit: self, nodes }
    }

    fn acquire_at_once(&self, nodes: usize) -> NodePermit<'_> {
        self.state().nodes += nodes;
        NodePermit { limit: self, nodes }
    }

    /// The nodes of all permits.
    pub fn nodes(&self) -> usize {
        self.state().nodes
    }

    /// The callers that wait for a permit.
    pub fn waiting(&self) -> usize {
        self.state().waiting.len()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("nothing panics under the lock")
    }
}

/// Room for some nodes, until it is dropped.
#[derive(Debug)]
#[must_use]
pub struct NodePermit<'l> {
    limit: &'l NodeLimit,
    nodes: usize,
}

impl NodePermit<'_> {
    /// Enlarges the permit to at least `nodes`. It never waits, and may exceed the limit.
    pub fn grow_to(&mut self, nodes: usize) {
        let more = nodes.saturating_sub(self.nodes);
        self.limit.state().nodes += more;
        self.nodes += more;
    }
}

impl Drop for NodePermit<'_> {
    fn drop(&mut self) {
        self.limit.state().nodes -= self.nodes;
        self.limit.changed.notify_all();
    }
}
