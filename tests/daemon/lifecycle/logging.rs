//! A slow, full or closed log never blocks the node. The node drops only lines that it cannot
//! write.

mod long;

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::{SocketAddr, UdpSocket};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::{CWD, FileType, Mode, OFlags, mknodat};
use rustix::process::{Pid, Resource, Rlimit, Signal, prlimit};
use testkit::fleet::{HUNDRED_PER_HOUR, await_all_reachable, await_reachable};
use testkit::log::Log;
use testkit::time::PATIENCE;
use testkit::{
    Config, Fixture, Fleet, HttpConnection, Listener, Node, check, frame_of, wait_until,
};

/// The node denies every check at this endpoint, and logs each denial at `debug`.
const DENIED: &str = "GET /denied";
/// Enough denials to overflow both a pipe and the log queue.
const MANY: usize = 20_000;
/// Checks in one frame.
const FRAME: usize = 200;

/// A fixture for a node that logs each denial with its key.
#[track_caller]
fn denying_fixture() -> Arc<Fixture> {
    let limits = format!(
        "[[limit]]\nname = \"per-key\"\nrate = \"1/h\"\nburst = 1_000_000\n\
         [[limit]]\nname = \"denied\"\nendpoint = \"{DENIED}\"\ndeny = true\n"
    );
    Fixture::new(&Config::new(&limits).top("show_keys = true"))
}

/// Spawns a node with this shell redirection of its standard error.
#[track_caller]
fn spawn(fixture: &Arc<Fixture>, redirection: &str) -> Node {
    let mut command = fixture.command_after(&format!("exec {redirection}"));
    command.args(["--log", "info,rlnode::node=debug"]);
    Node::spawn_unready(Arc::clone(fixture), command)
}

/// Like [`spawn`], but waits until the node is ready. It polls `/readyz`, because the log is
/// redirected.
#[track_caller]
fn start(fixture: &Arc<Fixture>, redirection: &str) -> Node {
    await_ready(spawn(fixture, redirection))
}

#[track_caller]
fn await_ready(mut node: Node) -> Node {
    wait_until("ready", PATIENCE, || {
        assert!(!node.has_ended(), "it ended");
        let connection = HttpConnection::unix(&node.http_path());
        connection.is_ok_and(|mut it| it.get("/readyz").status == 200)
    });
    node
}

/// A named pipe in a node's directory.
struct Pipe(PathBuf);

impl Pipe {
    #[track_caller]
    fn new(path: PathBuf) -> Self {
        mknodat(CWD, &path, FileType::Fifo, Mode::RUSR | Mode::WUSR, 0).expect("a pipe");
        Self(path)
    }

    /// Opens both ends, so that neither this call nor a later writer blocks.
    #[track_caller]
    fn open(&self) -> File {
        File::options().read(true).write(true).open(&self.0).expect("the pipe")
    }

    /// Replaces `opened` with a read-only handle, which sees EOF when the last writer closes. The
    /// node must already have the pipe open.
    #[track_caller]
    fn reader(&self, opened: File) -> File {
        let reader = File::open(&self.0).expect("the pipe");
        drop(opened);
        reader
    }

    /// Writes until the pipe is full.
    #[track_caller]
    fn fill(&self) {
        let nonblocking = i32::try_from(OFlags::NONBLOCK.bits()).expect("a flag");
        let mut options = File::options();
        let mut file =
            options.write(true).custom_flags(nonblocking).open(&self.0).expect("it has a reader");
        while file.write(&[b'-'; 512]).is_ok() {}
    }
}

/// Makes the node deny and log one check per key, in order.
#[track_caller]
fn deny(node: &Node, keys: std::ops::Range<usize>) {
    let mut client = node.client(Listener::Stream);
    let keys: Vec<_> = keys.map(|number| number.to_string()).collect();
    for keys in keys.chunks(FRAME) {
        let requests: Vec<_> = keys.iter().map(|key| check(DENIED, key)).collect();
        let answers = client.decide_all(&requests);
        assert!(answers.iter().all(|it| it.as_ref().is_ok_and(|answer| !answer.allowed)));
    }
}

/// The UDP address of a node that [`spawn`] started.
#[track_caller]
fn udp_address(node: &Node) -> SocketAddr {
    let status = node.status();
    let mut listeners = status["doors"].as_array().expect("a list").iter();
    let udp = listeners.find(|listener| listener["door"] == "udp").expect("UDP");
    udp["addresses"][0].as_str().and_then(|address| address.parse().ok()).expect("an address")
}

/// Asserts that the node answers over UDP, a unix socket and HTTP.
#[track_caller]
fn assert_answers(node: &Node) {
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a port");
    socket.set_read_timeout(Some(PATIENCE)).expect("a timeout");
    socket.send_to(&frame_of(1, &[check("/", "alice")]), udp_address(node)).expect("sent");
    socket.recv(&mut [0; 2_048]).expect("an answer over UDP");
    for listener in [Listener::Stream, Listener::HttpUnix] {
        assert!(node.client(listener).decide(&check("/", "alice")).allowed, "{listener:?}");
    }
}

/// Log lines that the node dropped for this reason.
#[track_caller]
fn dropped(node: &Node, reason: &str) -> u64 {
    node.metrics().sum("rlnode_log_lines_dropped_total", &[("reason", reason)])
}

/// Asserts that all lines are complete, that the denied keys count up from 0, and that a notice
/// gives the size of each gap. Returns the total number of keys and the number dropped.
#[track_caller]
fn read_denials<'l>(lines: impl IntoIterator<Item = &'l str>) -> (usize, usize) {
    let (mut next, mut missing) = (0, 0);
    for line in lines {
        assert!(line.starts_with("20") && line.contains("Z "), "half a line: {line}");
        let number = |(_, number): (&str, &str)| number.parse::<usize>().expect("a number");
        if let Some(key) = line.split_once(" key=").map(number) {
            assert_eq!(key, next, "{line}");
            next += 1;
        } else if let Some(lines) = line.split_once(" lines=").map(number) {
            next += lines;
            missing += lines;
        }
    }
    (next, missing)
}

/// Every member logs the loss of a peer. If a failed write were fatal, one crash would kill them
/// all.
#[test]
fn members_whose_log_has_no_reader_outlive_the_loss_of_another() {
    let names = ["a", "b", "c"];
    let fleet = Fleet::new(&names, HUNDRED_PER_HOUR);
    let pipes = names.map(|name| Pipe::new(fleet.folder().join(format!("{name}.log"))));
    let readers = pipes.each_ref().map(Pipe::open);
    let nodes = names.map(|name| spawn(&fleet.fixture(name), &format!("2>{name}.log")));
    let [a, b, c] = nodes.map(await_ready);
    [&a, &b, &c].iter().for_each(|node| await_all_reachable(node, names.len()));
    drop(readers);
    c.crash();
    for node in [&a, &b] {
        await_reachable(node, 2);
        assert_answers(node);
        assert!(dropped(node, "write") > 0, "it logged the loss");
    }
    a.stop();
    b.stop();
}

#[test]
fn a_node_without_a_log_starts_answers_and_stops() {
    for redirection in ["2>/dev/full", "2>&-"] {
        let node = start(&denying_fixture(), redirection);
        deny(&node, 0..FRAME);
        assert_answers(&node);
        node.stop();
    }
}

#[test]
fn logging_resumes_after_a_full_disk_and_reports_dropped_lines() {
    let fixture = denying_fixture();
    // A file size limit simulates a full disk.
    let node = start(&fixture, "2>>node.log; ulimit -S -f 64");
    let mut denied = 0;
    wait_until("a full disk", PATIENCE, || {
        deny(&node, denied..denied + FRAME);
        denied += FRAME;
        dropped(&node, "write") > 0
    });
    assert_answers(&node);
    let id = Pid::from_raw(i32::try_from(node.id()).expect("an id"));
    prlimit(id, Resource::Fsize, Rlimit { current: None, maximum: None }).expect("our process");
    deny(&node, denied..denied + FRAME);
    node.stop();
    let log = fs::read_to_string(fixture.folder().join("node.log")).expect("the log");
    let (keys, missing) = read_denials(log.lines());
    assert_eq!(keys, denied + FRAME);
    assert!(missing > 0, "{log}");
    assert!(log.trim_end().ends_with("stopped"), "{log}");
}

#[test]
fn a_stalled_reader_delays_no_answer_and_learns_how_many_lines_it_missed() {
    let fixture = denying_fixture();
    let pipe = Pipe::new(fixture.folder().join("node.log"));
    let opened = pipe.open();
    let node = start(&fixture, "2>node.log");
    deny(&node, 0..MANY);
    assert_answers(&node);
    let missing = dropped(&node, "queue");
    assert!(missing > 0);
    let log = Log::read(pipe.reader(opened));
    assert!(log.wait_for(" lines=", PATIENCE), "{}", log.text());
    deny(&node, MANY..MANY + FRAME);
    node.stop();
    assert!(log.wait_for(" stopped", PATIENCE), "{}", log.text());
    let (keys, reported) = read_denials(log.lines().iter().map(String::as_str));
    assert_eq!((keys, reported as u64), (MANY + FRAME, missing));
}

#[test]
fn a_stalled_reader_delays_no_stop() {
    let fixture = denying_fixture();
    let pipe = Pipe::new(fixture.folder().join("node.log"));
    let _stalled = pipe.open();
    let node = start(&fixture, "2>node.log");
    deny(&node, 0..MANY);
    node.stop();
}

#[test]
fn a_stop_flushes_the_log() {
    let fixture = denying_fixture();
    let pipe = Pipe::new(fixture.folder().join("node.log"));
    let opened = pipe.open();
    let mut node = start(&fixture, "2>node.log");
    let log = Log::read(pipe.reader(opened));
    // These lines fit in the queue, however slow the reader is.
    deny(&node, 0..10 * FRAME);
    node.signal(Signal::TERM);
    assert_eq!(node.wait(PATIENCE).code(), Some(0));
    assert!(log.wait_for(" stopped", PATIENCE), "{}", log.text());
    assert_eq!(read_denials(log.lines().iter().map(String::as_str)), (10 * FRAME, 0));
}

/// A fixture whose node logs a line and then fails to start.
#[track_caller]
fn failing_fixture() -> Arc<Fixture> {
    Fixture::new(&Config::of_rate("1/s").top("[admin]\ntoken_file = \"missing\""))
}

#[test]
fn a_failed_start_prints_its_error_after_the_log() {
    let fixture = failing_fixture();
    let pipe = Pipe::new(fixture.folder().join("node.log"));
    let opened = pipe.open();
    let mut node = spawn(&fixture, "2>node.log; ulimit -n 200");
    assert_eq!(node.wait(PATIENCE).code(), Some(1));
    let mut log = vec![0; 65_536];
    let length = (&opened).read(&mut log).expect("the pipe");
    let log = String::from_utf8_lossy(&log[..length]).into_owned();
    let lines: Vec<_> = log.lines().collect();
    let [.., logged, why] = lines[..] else { panic!("{log}") };
    assert!(logged.contains(" INFO ") && logged.contains("open files"), "{log}");
    assert!(why.starts_with("rlnode: ") && why.contains("missing"), "{log}");
}

#[test]
fn a_stalled_reader_does_not_block_a_failed_start() {
    let fixture = failing_fixture();
    let pipe = Pipe::new(fixture.folder().join("node.log"));
    let _stalled = pipe.open();
    pipe.fill();
    assert_eq!(spawn(&fixture, "2>node.log").wait(PATIENCE).code(), Some(1));
}

/// A named pipe simulates a configuration file on a hung disk.
#[test]
fn a_configuration_file_that_cannot_be_read_delays_no_answer_and_no_stop() {
    let node = start(&denying_fixture(), "2>/dev/null");
    let file = node.fixture().config_path();
    fs::remove_file(&file).expect("a writable file");
    let pipe = Pipe::new(file);
    let _writer = await_reader(&pipe.0);
    assert_answers(&node);
    node.stop();
}

/// Waits until another process opens the pipe for reading. The returned handle keeps that read
/// blocked.
#[track_caller]
fn await_reader(pipe: &Path) -> File {
    let nonblocking = i32::try_from(OFlags::NONBLOCK.bits()).expect("a flag");
    let mut writer = None;
    wait_until("a reader", PATIENCE, || {
        writer = File::options().write(true).custom_flags(nonblocking).open(pipe).ok();
        writer.is_some()
    });
    writer.expect("the wait succeeded")
}
