//! The module with failing nodes, workers and callers. `scripts/nginx-module --sanitize` sees the most here.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::os::unix::net::{UnixListener, UnixStream};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use parking_lot::Mutex;
use rng::Rng;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use testkit::http::request_bytes;
use testkit::time::{PATIENCE, pause};
use testkit::{Config, Response, Stopwatch, wait_until};

use super::module::{ALL_WORKERS, NOTICES, WORKER_ID, worker_id};
use super::recipe::Recipe::Module;
use super::{ONE_WORKER, start};
use crate::integrations::Application;
use crate::integrations::proxy::{Proxy, config};

const REFUSAL: &str =
    include_str!("../../../../crates/wire/tests/frame/vectors/gateway_reply_refused.hex");
/// The edit that makes nginx take most of a request's memory from `malloc`, where ASan guards it.
const SMALL_POOLS: (&str, &str) = ("http {", "http { request_pool_size 112;");
const HEADER_BYTES: usize = 20;
const LENGTH_AT: usize = 4;
const ID_AT: usize = 8;

/// A reply that refuses with 403, and has the id 0.
fn refusal() -> Vec<u8> {
    let words = REFUSAL.lines().flat_map(|it| it.split_whitespace().take_while(|it| *it != "#"));
    let mut reply: Vec<_> = words.map(|it| u8::from_str_radix(it, 16).expect("a byte")).collect();
    reply[ID_AT] = 0;
    reply
}

fn refusal_with(at: usize, byte: u8) -> Vec<u8> {
    let mut reply = refusal();
    reply[at] = byte;
    reply
}

/// A worker that fails closed, and a node that sends the [`refusal`] unless it has a `next_reply`.
struct ScriptedSite {
    proxy: Proxy,
    next_reply: Arc<Mutex<Option<Vec<u8>>>>,
    _folder: TempDir,
}

impl ScriptedSite {
    fn start(edits: &[(&str, &str)]) -> Option<Self> {
        let program = Module.program()?;
        let folder = tempfile::tempdir().expect("a folder");
        let socket = folder.path().join("scripted.sock");
        let listener = UnixListener::bind(&socket).expect("a socket");
        let next_reply = Arc::default();
        let script = Arc::clone(&next_reply);
        thread::spawn(move || {
            for link in listener.incoming().map_while(Result::ok) {
                while answer_frame(&link, &script).is_ok() {}
            }
        });
        let lines = Module.failure_mode("closed");
        let edits = [&[ONE_WORKER, SMALL_POOLS], edits].concat();
        let proxy = start(&program, &Module.site(&socket, &Application::start(), &lines, &edits));
        Some(Self { proxy, next_reply, _folder: folder })
    }

    /// The response to a request that gets `reply`. Afterwards, the worker must hear the node again.
    fn response_after(&self, reply: Vec<u8>) -> Response {
        *self.next_reply.lock() = Some(reply);
        let response = self.proxy.connection().get("/");
        wait_until("the link recovers", PATIENCE, || {
            self.proxy.connection().get("/").status == 403
        });
        assert_eq!(self.proxy.log.count("exited"), 0, "{}", self.proxy.log.text());
        response
    }
}

fn answer_frame(mut link: &UnixStream, next_reply: &Mutex<Option<Vec<u8>>>) -> io::Result<()> {
    let mut header = [0; HEADER_BYTES];
    link.read_exact(&mut header)?;
    let len = u16::from_le_bytes([header[LENGTH_AT], header[LENGTH_AT + 1]]);
    link.read_exact(&mut vec![0; usize::from(len) - HEADER_BYTES])?;
    let mut reply = next_reply.lock().take().unwrap_or_else(refusal);
    for (byte, id) in reply.iter_mut().zip(header).skip(ID_AT).take(8) {
        *byte ^= id;
    }
    // The worker must also put a frame together from pieces.
    reply.chunks(17).try_for_each(|piece| link.write_all(piece))
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_cut_or_garbled_record_never_passes() {
    let Some(site) = ScriptedSite::start(&[Module.long_timeout()]) else { return };
    let len = refusal().len();
    for at in HEADER_BYTES + 4..len {
        let mut cut = refusal_with(LENGTH_AT, at.try_into().expect("a short reply"));
        cut.truncate(at);
        assert_eq!(site.response_after(cut).status, 503, "cut at {at}");
    }
    for at in HEADER_BYTES..len {
        for byte in [0, b'\n', 0x7f] {
            let response = site.response_after(refusal_with(at, byte));
            assert!([403, 503].contains(&response.status), "{byte} at {at}: {response:?}");
        }
    }
    assert_eq!(site.response_after(refusal_with(len - 1, b'\r')).status, 503, "a split header");
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_broken_frame_leads_to_the_failure_mode_and_the_link_recovers() {
    let Some(site) = ScriptedSite::start(&[]) else { return };
    for (fault, reply) in [
        ("another magic", refusal_with(0, b'H')),
        ("an error", refusal_with(3, 3)),
        ("a notice alone", refusal_with(3, 4)),
        ("no length", refusal_with(LENGTH_AT, 0)),
        ("too long", refusal_with(LENGTH_AT + 3, 0xff)),
        ("another id", refusal_with(ID_AT + 7, 1)),
        ("half a frame", refusal()[..50].to_vec()),
    ] {
        assert_eq!(site.response_after(reply).status, 503, "{fault}");
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_stalled_worker_does_not_blame_the_node() {
    let edits = [ONE_WORKER, ("http {", "http { rlnode_timeout 2s;")];
    let Some((proxy, node, _application)) = Module.run(&config(), WORKER_ID, &edits) else {
        return;
    };
    node.suspend();
    let mut caller = proxy.connection();
    caller.send(&request_bytes("GET", "/", &[], b"")).expect("it is sent");
    let worker = Pid::from_raw(worker_id(&proxy).cast_signed()).expect("a process id");
    // Each of these answers shows that the worker has had another turn.
    worker_id(&proxy);
    kill_process(worker, Signal::STOP).expect("the worker runs");
    pause(Duration::from_millis(2_200));
    kill_process(worker, Signal::CONT).expect("the worker runs");
    worker_id(&proxy);
    node.signal(Signal::CONT);
    assert_eq!(caller.receive().expect("an answer").number("X-RateLimit-Remaining"), 4);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn all_workers_share_the_local_limit_and_a_reload_keeps_it() {
    let limit = ("http {", "http { rlnode_local_limit 3 20y;");
    let edits = [ALL_WORKERS, limit, NOTICES];
    let Some((proxy, node, _application)) = Module.run(&config(), "", &edits) else { return };
    node.crash();
    assert_eq!((0..20).filter(|_| proxy.connection().get("/").status == 200).count(), 3);
    proxy.signal(Signal::HUP);
    wait_until("the old workers exit", PATIENCE, || proxy.log.count("exited with code 0") == 4);
    let refusal = proxy.connection().get("/");
    assert_eq!(refusal.json()["status"], 429);
    assert!(refusal.number("Retry-After") > 0);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_worker_whose_connections_are_all_taken_finds_a_new_node() {
    let few = [("worker_connections 16384;", "worker_connections 64;"), ONE_WORKER];
    let Some((proxy, node, _application)) = Module.run(&config(), WORKER_ID, &few) else { return };
    worker_id(&proxy);
    let fixture = node.fixture().clone();
    node.crash();
    let _callers = [(); 80].map(|()| {
        let mut caller = proxy.connection();
        // nginx closes the connections that it has no room for.
        let _ = caller.send(b"GET /");
        pause(Duration::from_millis(5));
        caller
    });
    assert!(proxy.log.wait_for("worker_connections are not enough", PATIENCE));
    let node = fixture.start();
    wait_until("the probe", PATIENCE, || {
        node.metrics().sum("rlnode_frames_total", &[("door", "stream")]) > 0
    });
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn nginx_may_end_requests_whose_checks_are_queued_or_in_flight() {
    let hurry = ("events {", "worker_shutdown_timeout 50ms; events {");
    let edits = [ONE_WORKER, NOTICES, hurry, Module.long_timeout()];
    let Some((proxy, node, _application)) = Module.run(&config(), WORKER_ID, &edits) else {
        return;
    };
    node.suspend();
    let callers: Vec<_> = (0..530)
        .map(|_| {
            let mut caller = proxy.connection();
            caller.send(&request_bytes("GET", "/", &[], b"")).expect("it is sent");
            caller
        })
        .collect();
    worker_id(&proxy);
    proxy.signal(Signal::QUIT);
    assert!(callers.into_iter().all(|mut it| it.receive().is_err()));
    node.signal(Signal::CONT);
    assert!(proxy.log.wait_for("exited with code 0", PATIENCE), "{}", proxy.log.text());
    assert_eq!(node.metrics().sum("rlnode_frames_total", &[("door", "stream")]), 512);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_coarse_timer_does_not_multiply_the_timeout() {
    let coarse = ("events {", "timer_resolution 500ms; events {");
    let Some((proxy, node, _application)) = Module.run(&config(), "", &[coarse]) else { return };
    node.suspend();
    let stopwatch = Stopwatch::start();
    assert_eq!(proxy.connection().get("/").status, 200);
    assert!(stopwatch.elapsed_ms() < 8_000, "twenty such rounds take ten seconds");
}

/// The preface and settings of HTTP/2, and the stream 1 with `GET http://a/`.
const HTTP2_REQUEST: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0\
                               \0\0\x06\x01\x05\0\0\0\x01\x82\x86\x84\x01\x01a";
const HTTP2_CANCEL: &[u8] = b"\0\0\x04\x03\0\0\0\0\x01\0\0\0\x08";

/// Sends requests, and closes or resets their connections at random, some of them after `last_words`.
fn hang_up(proxy: &Proxy, rng: &mut Rng, request: &[u8], last_words: &[u8]) {
    let mut callers = Vec::new();
    for _ in 0..200 {
        let mut caller = TcpStream::connect(proxy.address).expect("nginx listens");
        let linger = rng.one_of(&[None, Some(Duration::ZERO)]);
        socket2::SockRef::from(&caller).set_linger(linger).expect("a socket");
        caller.write_all(request).expect("nginx reads");
        callers.push(caller);
        pause(Duration::from_micros(rng.below(1_000)));
        while !callers.is_empty() && rng.below(2) == 0 {
            let mut caller = callers.swap_remove(rng.index(callers.len()));
            // nginx may have closed first.
            let _ = caller.write_all(rng.one_of(&[last_words, &[]]));
        }
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn callers_who_hang_up_leave_nothing_behind_whatever_the_node_does() {
    // Most requests are delayed for hours, so a worker can exit only if it has noticed every hang-up.
    let config = Config::new(
        "[[limit]]\nname = 'a'\nalgorithm = 'leaky-bucket'\nrate = '150/day'\nqueue = true\n\
         [[limit]]\nname = 'b'\nrate = '1000000/h'\ncount = { bytes = true }\n",
    );
    let upload = b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r\n";
    let page = "location = / { error_page 404 = /page; return 404; }";
    let mut rng = Rng::new(1);
    for (listen, lines, request, last_words) in [
        (";", "", &upload[..], &b"half"[..]),
        (";", page, upload, b"the body."),
        (" http2;", "", HTTP2_REQUEST, HTTP2_CANCEL),
    ] {
        let listen = format!("PORT{listen}");
        let edits = [("PORT;", &*listen), ALL_WORKERS, NOTICES, SMALL_POOLS];
        let Some((proxy, mut node, _application)) = Module.run(&config, lines, &edits) else {
            return;
        };
        // Callers who have left before a worker starts cause no check.
        wait_until("the checks", PATIENCE, || {
            hang_up(&proxy, &mut rng, request, last_words);
            node.metrics().checks("stream", "allowed") > 1
        });
        node.suspend();
        hang_up(&proxy, &mut rng, request, last_words);
        node.signal(Signal::CONT);
        thread::scope(|scope| {
            scope.spawn(|| hang_up(&proxy, &mut rng, request, last_words));
            node.restart();
        });
        node.suspend();
        hang_up(&proxy, &mut rng, request, last_words);
        node.end(Signal::KILL);
        proxy.signal(Signal::QUIT);
        wait_until("the workers exit", PATIENCE, || proxy.log.count("exited") >= 4);
        let counts = ["exited with code 0", "open socket"].map(|it| proxy.log.count(it));
        assert_eq!(counts, [4, 0], "{}", proxy.log.text());
    }
}
