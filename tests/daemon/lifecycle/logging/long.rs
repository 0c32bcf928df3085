//! A soak test: five nodes crash, pause, restart and reload while their logs are slow, stalled,
//! full or closed.

use std::fs::{self, File};
use std::io::Read;
use std::iter::repeat;
use std::net::{SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rng::Rng;
use rustix::process::Signal;
use testkit::fleet::await_all_reachable;
use testkit::http::request_bytes;
use testkit::{
    Fixture, Fleet, HttpConnection, Node, Stopwatch, Traffic, check, frame_of, pause, process,
};

use super::{Pipe, await_ready, spawn, udp_address};
use crate::recommended;

const NODES: [&str; 5] = ["a", "b", "c", "d", "e"];
const SEED: u64 = 77;
/// The default duration. [`SECONDS_VARIABLE`] overrides it.
const SECONDS: u64 = 600;
const SECONDS_VARIABLE: &str = "RLNODE_LONG_SECONDS";
/// The deadline for an answer or a stop.
const DEADLINE: Duration = Duration::from_secs(8);
const FAULT_INTERVAL: Duration = Duration::from_millis(500);
/// The pause between one client's requests. All clients together send a few thousand per second.
const CHECK_INTERVAL: Duration = Duration::from_millis(1);
/// A UDP reply may get lost, so clients retry.
const UDP_TRIES: u32 = 4;

/// The fault in a node's log.
#[derive(Clone, Copy, Debug)]
enum LogFault {
    /// The reader consumes about 10 kB per second.
    Slow,
    /// The reader never reads.
    Stalled,
    /// The disk is full.
    Full,
    /// The reader goes away once the node is ready.
    Closed,
}

const LOG_FAULTS: [LogFault; 4] =
    [LogFault::Slow, LogFault::Stalled, LogFault::Full, LogFault::Closed];

/// Limits that deny most of the load, which produces many log lines. `number` varies the
/// parameters.
fn limits(number: usize) -> String {
    format!(
        "[[limit]]\nname = \"hot\"\nendpoint = \"GET /hot\"\nrate = \"{}/s\"\n\
         [[limit]]\nname = \"limit-{number}\"\nrate = \"1000/s\"\n\
         {}endpoint = \"GET /init\"\n",
        10 + number,
        recommended::limit("init", &format!("{}/s", 10 + number))
    )
}

/// The state of a node that its client needs.
#[derive(Debug)]
struct Target {
    fixture: Arc<Fixture>,
    udp: Mutex<SocketAddr>,
    /// Odd while the node is stopped, paused or starting, and so need not answer.
    disturbances: AtomicU64,
}

impl Target {
    /// Begins or ends a period in which the node need not answer.
    fn disturb(&self) {
        self.disturbances.fetch_add(1, Ordering::SeqCst);
    }

    /// Sends a check over UDP and one over HTTP. The node must answer unless it is disturbed.
    /// Returns `None` without an answer over HTTP.
    fn probe(&self, socket: &UdpSocket) -> Option<()> {
        let before = self.disturbances.load(Ordering::SeqCst);
        let is_excused =
            || !before.is_multiple_of(2) || self.disturbances.load(Ordering::SeqCst) != before;
        if is_excused() {
            return None;
        }
        let (name, address) = (self.fixture.node(), *self.udp.lock().expect("no panic"));
        let checks = ["GET /hot", "GET /init"].map(|endpoint| check(endpoint, "alice"));
        let has_answered = (0..UDP_TRIES).any(|_| {
            let sent = socket.send_to(&frame_of(1, &checks), address);
            (sent.is_ok() && socket.recv(&mut [0; 2_048]).is_ok()) || is_excused()
        });
        assert!(has_answered, "`{name}` does not answer over UDP");
        let path = self.fixture.socket_path().with_extension("http");
        let answer = HttpConnection::unix(&path).and_then(|mut connection| {
            connection.send(&request_bytes("GET", "/v1/auth?key=alice", &[], b""))?;
            connection.receive()
        });
        assert!(answer.is_ok() || is_excused(), "`{name}` does not answer over HTTP: {answer:?}");
        answer.ok().map(drop)
    }
}

/// A node and its log.
struct Member {
    node: Node,
    target: Arc<Target>,
    log: LogFault,
    pipe: Pipe,
    /// The read end of the log, until a reader takes it.
    unread: Option<File>,
}

impl Member {
    /// Starts a node, which is not ready yet.
    #[track_caller]
    fn spawn(fleet: &Fleet, target: Arc<Target>, log: LogFault) -> Self {
        let fixture = fleet.fixture(target.fixture.node());
        let name = format!("{}.log", fixture.node());
        let pipe = Pipe::new(fleet.folder().join(&name));
        let unread = Some(pipe.open());
        let node = match log {
            LogFault::Full => spawn(&fixture, "2>/dev/full"),
            LogFault::Slow | LogFault::Stalled | LogFault::Closed => {
                spawn(&fixture, &format!("2>{name}"))
            }
        };
        Self { node, target, log, pipe, unread }
    }

    /// Waits until the node is ready. From then on, it must answer.
    #[track_caller]
    fn await_ready(mut self) -> Self {
        self.node = await_ready(self.node);
        match self.log {
            LogFault::Slow => {
                let unread = self.unread.take().expect("it is not read yet");
                let reader = self.pipe.reader(unread);
                std::thread::spawn(move || read_slowly(reader));
            }
            LogFault::Closed => self.unread = None,
            LogFault::Stalled | LogFault::Full => {}
        }
        fs::remove_file(&self.pipe.0).expect("our own pipe");
        *self.target.udp.lock().expect("no panic") = udp_address(&self.node);
        self.target.disturb();
        self
    }

    /// Suspends the process while `meanwhile` runs.
    #[track_caller]
    fn pause(&self, meanwhile: impl FnOnce()) {
        self.target.disturb();
        self.node.suspend();
        meanwhile();
        self.node.signal(Signal::CONT);
        self.target.disturb();
    }

    /// Sends `signal`, and asserts the exit code. `None` means that the signal kills the process.
    #[track_caller]
    fn end(mut self, signal: Signal, code: Option<i32>) -> Arc<Target> {
        self.target.disturb();
        self.node.signal(signal);
        let status = self.node.wait(DEADLINE);
        assert_eq!(status.code(), code, "`{}`: {status:?}", self.target.fixture.node());
        self.target
    }
}

/// Reads so slowly that the pipe and the queue are full most of the time.
fn read_slowly(mut log: File) {
    let mut some = [0; 1_000];
    while log.read(&mut some).is_ok_and(|bytes| bytes > 0) {
        pause(Duration::from_millis(100));
    }
}

#[expect(clippy::disallowed_methods, reason = "`scripts/long log SECONDS` sets it")]
fn duration() -> Duration {
    let seconds = std::env::var(SECONDS_VARIABLE).ok();
    Duration::from_secs(seconds.map_or(SECONDS, |it| it.parse().expect("a number of seconds")))
}

/// Injects a seeded sequence of faults into a cluster.
struct Injector {
    fleet: Fleet,
    rng: Rng,
    members: Vec<Member>,
    fault_counts: [usize; 4],
}

impl Injector {
    /// Starts all nodes at once.
    #[track_caller]
    fn start() -> Self {
        let (fleet, mut rng) = (Fleet::new(&NODES, &limits(0)), Rng::new(SEED));
        let members = NODES.map(|name| {
            let target = Arc::new(Target {
                fixture: fleet.fixture(name),
                udp: Mutex::new(([127, 0, 0, 1], 0).into()),
                disturbances: AtomicU64::new(1),
            });
            Member::spawn(&fleet, target, random_log_fault(&mut rng))
        });
        let members = members.map(Member::await_ready).into();
        Self { fleet, rng, members, fault_counts: [0; 4] }
    }

    /// Crashes, restarts, pauses or reloads one node. During a pause, another node crashes.
    #[track_caller]
    fn inject(&mut self) {
        let fault = self.rng.index(self.fault_counts.len());
        self.fault_counts[fault] += 1;
        let member = self.members.remove(self.rng.index(self.members.len()));
        let member = match fault {
            0 => self.replace(member, Signal::KILL, None),
            1 => self.replace(member, Signal::TERM, Some(0)),
            2 => {
                let other = self.members.remove(0);
                let mut replaced = None;
                member.pause(|| replaced = Some(self.replace(other, Signal::KILL, None)));
                self.members.extend(replaced);
                member
            }
            _ => {
                self.fleet.write("name = \"test\"", &limits(self.fault_counts[fault]));
                member.node.signal(Signal::HUP);
                member
            }
        };
        self.members.push(member);
    }

    #[track_caller]
    fn replace(&mut self, member: Member, signal: Signal, code: Option<i32>) -> Member {
        let target = member.end(signal, code);
        Member::spawn(&self.fleet, target, random_log_fault(&mut self.rng)).await_ready()
    }
}

fn random_log_fault(rng: &mut Rng) -> LogFault {
    LOG_FAULTS[rng.index(LOG_FAULTS.len())]
}

/// No node exits on its own, and every node answers and stops in time.
#[test]
#[ignore = "ten minutes: scripts/long log"]
fn five_nodes_survive_faults_with_broken_logs() {
    let (clock, duration) = (Stopwatch::start(), duration());
    let mut injector = Injector::start();
    let mut traffic = Traffic::new(clock);
    for member in &injector.members {
        let target = Arc::clone(&member.target);
        let socket = UdpSocket::bind("127.0.0.1:0").expect("a port");
        socket.set_read_timeout(Some(DEADLINE / UDP_TRIES)).expect("a timeout");
        traffic.add_client(repeat(CHECK_INTERVAL), move || target.probe(&socket));
    }
    while clock.elapsed() < duration {
        pause(FAULT_INTERVAL);
        injector.inject();
        assert!(traffic.is_running(), "a node did not answer");
        for member in &mut injector.members {
            assert!(!member.node.has_ended(), "`{}` exited", member.target.fixture.node());
        }
    }
    for member in &injector.members {
        await_all_reachable(&member.node, NODES.len());
    }
    let [crashes, restarts, pauses, reloads] = injector.fault_counts;
    let answers = traffic.stop().iter().flatten().count();
    process::report(&format!(
        "{answers} answers over UDP and HTTP in {:?}; {crashes} crashes, {restarts} restarts, {pauses} \
         pauses each with a crash of another, {reloads} reloads",
        clock.elapsed()
    ));
    for member in injector.members {
        member.end(Signal::TERM, Some(0));
    }
}
