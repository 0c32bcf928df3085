//! Runs the scripted peers on one thread. Each has a QUIC endpoint, which the member dials.

use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::{self, JoinHandle};

use load_test::clock;
use load_test::error::BenchError;
use member::internals::transport::{
    CONNECTIONS_MAX, Channel, CloseCode, EVENTS_MAX, Endpoint, EndpointConfig, Event, Link,
};
use member::tls::Credentials;
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, timerfd_create, timerfd_settime,
};
use tokio::io::unix::AsyncFd;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

use super::peers::ScriptedPeers;

/// The name of the peers' thread.
pub(super) const PEERS_THREAD: &str = "scripted-peers";

/// The running peers. Dropping this stops them.
#[derive(Debug)]
pub(super) struct PeerLinks {
    pub(super) addresses: Vec<SocketAddr>,
    shared: Arc<Mutex<PeersState>>,
    /// The thread ends when the sender is dropped.
    thread: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

/// What the peers' thread shares with its owner.
#[derive(Debug)]
pub(super) struct PeersState {
    pub(super) peers: ScriptedPeers,
    /// The connection of each peer.
    links: Vec<Option<Link>>,
}

impl PeersState {
    /// Returns the UDP payload that the member has received and sent, in bytes.
    pub(super) fn member_bytes(&self) -> (u64, u64) {
        let each = self.links.iter().flatten().map(Link::udp_bytes);
        each.fold((0, 0), |sum, bytes| (sum.0 + bytes.0, sum.1 + bytes.1))
    }

    fn handle_event(&mut self, index: usize, event: Event, out: &mut Vec<u8>) {
        let current = self.links[index].as_ref().map(Link::id);
        let is_linked = self.peers.is_linked(index);
        match event {
            // A script cannot heal a partition, so a peer links only once.
            Event::Connected { link, .. } if is_linked => link.close_now(CloseCode::DONE),
            Event::Connected { link, .. } => self.links[index] = Some(link),
            Event::Frame { link, bytes, .. } if Some(link) == current => {
                self.peers.handle_frame(index, (clock::now_ns(), clock::unix_ms()), &bytes, out);
            }
            Event::Closed { link, .. } if is_linked && Some(link) == current => {
                self.peers.counts.broken_links += 1;
            }
            _ => {}
        }
    }
}

impl PeerLinks {
    /// Starts `count` peers on free ports of loopback.
    ///
    /// # Errors
    /// Fails if the system refuses a socket, a timer or the thread.
    pub(super) fn start(count: usize, credentials: &Credentials) -> Result<Self, BenchError> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(failed)?;
        let peers = ScriptedPeers::new(count, credentials.secret().bytes());
        let shared = Arc::new(Mutex::new(PeersState { peers, links: vec![None; count] }));
        let config = EndpointConfig {
            listen: SocketAddr::from(([127, 0, 0, 1], 0)),
            credentials,
            connections_max: CONNECTIONS_MAX,
            now: clock::now_ns,
        };
        let mut addresses = Vec::new();
        let mut tasks = JoinSet::new();
        for index in 0..count {
            let _context = runtime.enter();
            let (sender, events) = mpsc::channel(EVENTS_MAX);
            let endpoint = Endpoint::bind(&config, sender).map_err(failed)?;
            let timer = PreciseTimer::new().map_err(failed)?;
            addresses.push(endpoint.local());
            tasks.spawn(serve(index, Arc::clone(&shared), (endpoint, events), timer));
        }
        let (stop, stopped) = oneshot::channel();
        let run = move || {
            let _ = runtime.block_on(stopped);
            runtime.block_on(tasks.shutdown());
        };
        let thread = thread::Builder::new().name(PEERS_THREAD.into()).spawn(run).map_err(failed)?;
        Ok(Self { addresses, shared, thread: Some((stop, thread)) })
    }

    /// Locks the state. The peers stand still meanwhile.
    pub(super) fn lock(&self) -> MutexGuard<'_, PeersState> {
        lock(&self.shared)
    }
}

impl Drop for PeerLinks {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.thread.take() {
            drop(stop);
            // A panic of the thread has printed its message already.
            let _ = thread.join();
        }
    }
}

async fn serve(
    index: usize,
    shared: Arc<Mutex<PeersState>>,
    (_endpoint, mut events): (Endpoint, mpsc::Receiver<Event>),
    mut timer: PreciseTimer,
) {
    let mut event = None;
    loop {
        let due_ns = step(index, &mut lock(&shared), event);
        event = tokio::select! {
            Some(event) = events.recv() => Some(event),
            () = timer.wait_until(due_ns) => None,
        };
    }
}

/// Handles `event`, sends what is due, and returns the time of the next step.
fn step(index: usize, state: &mut PeersState, event: Option<Event>) -> u64 {
    let mut out = Vec::new();
    if let Some(event) = event {
        state.handle_event(index, event, &mut out);
    }
    let due_ns = state.peers.poll(index, clock::now_ns(), &mut out);
    if let Some(link) = state.links[index].as_ref().filter(|_| !out.is_empty()) {
        // A failure closes the link, which an event reports.
        let _ = link.send(Channel::Ordered, out.into());
    }
    due_ns
}

fn lock(shared: &Mutex<PeersState>) -> MutexGuard<'_, PeersState> {
    shared.lock().expect("no holder of the lock has panicked")
}

fn failed(error: impl std::fmt::Display) -> BenchError {
    BenchError::because("cannot start the scripted peers", error)
}

/// Tokio's timers have a resolution of a millisecond. The batches of several peers would then arrive
/// together, and save the member wake-ups that it has in a real fleet.
struct PreciseTimer {
    timer: AsyncFd<OwnedFd>,
    armed_ns: Option<u64>,
}

impl PreciseTimer {
    fn new() -> io::Result<Self> {
        let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
        let timer = timerfd_create(TimerfdClockId::Monotonic, flags)?;
        #[expect(deprecated, reason = "nothing else can close or replace this owned descriptor")]
        let timer = AsyncFd::new(timer)?;
        Ok(Self { timer, armed_ns: None })
    }

    /// An earlier wait that was cancelled may end this one early.
    async fn wait_until(&mut self, due_ns: u64) {
        if self.armed_ns.replace(due_ns) != Some(due_ns) {
            let it_value = clock::timespec(due_ns);
            let time = Itimerspec { it_interval: clock::timespec(0), it_value };
            timerfd_settime(self.timer.get_ref(), TimerfdTimerFlags::ABSTIME, &time)
                .expect("the timer and the time are valid");
        }
        self.timer.readable().await.expect("the runtime outlives its tasks").clear_ready();
        self.armed_ns = None;
    }
}
