//! Concurrency limits behind a gateway: the cases that nginx and Envoy share.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use rustix::process::Signal;
use testkit::fleet::Fleet;
use testkit::http::request_bytes;
use testkit::time::{PATIENCE, pause};
use testkit::{Config, Node, wait_until};

use super::proxy::Proxy;
use super::{Application, free_port};

/// Starts the gateway between a node and an application, unless it is not installed.
pub(super) type Start = fn(&Node, &Application) -> Option<Proxy>;

const BY_KEY: &str = "[request]\nkey = 'header:X-Api-Key'\n";
/// It is shorter than a slot's first time to live, so that an expiry cannot pass for a release.
const SOON: Duration = Duration::from_secs(5);
pub(super) const SHORT_LEASE: &str = "lease = '3s'\n";
const BEYOND_SHORT_LEASE: Duration = Duration::from_secs(4);

/// A limit of `count` slots for each key. `rest` continues its table.
fn limits(count: u32, rest: &str) -> String {
    format!("{BY_KEY}[[limit]]\nname = 'slots'\nmissing = 'deny'\nconcurrency = {count}\n{rest}")
}

pub(super) struct Site {
    pub(super) proxy: Proxy,
    pub(super) node: Node,
}

impl Site {
    pub(super) fn start(start: Start, count: u32, rest: &str) -> Option<Self> {
        let listen = format!("envoy = '127.0.0.1:{}'", free_port());
        let node = Node::start(&Config::new(&limits(count, rest)).listen(&listen));
        Some(Self { proxy: start(&node, &application())?, node })
    }

    /// Waits until the node has no open reservation.
    #[track_caller]
    pub(super) fn await_released(&self) {
        wait_until("the slots are released", SOON, || open_reservations(&self.node) == 0);
    }
}

pub(super) fn open_reservations(node: &Node) -> u64 {
    node.status()["reservations"]["open"].as_u64().expect("a count")
}

/// An application whose responses last:
///
/// - `/wait` sends nothing, `/stream` half of its body, and `/socket` switches protocols.
/// - `/trailers` ends with trailers, and `/redirect` names `/stream`. Any other path gets 200.
fn application() -> Application {
    let listener = TcpListener::bind(("127.0.0.1", 0)).expect("a port");
    let address = listener.local_addr().expect("its address");
    thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            thread::spawn(move || serve(&stream));
        }
    });
    Application { address, requests: Arc::default() }
}

fn serve(mut stream: &TcpStream) -> io::Result<()> {
    let mut reader = BufReader::new(stream);
    loop {
        let head = read_head(&mut reader)?;
        let response = match head.split(' ').nth(1) {
            Some("/wait") => "",
            Some("/stream") => "200 OK\r\nX-Accel-Buffering: no\r\nContent-Length: 2\r\n\r\nx",
            Some("/socket") => "101 OK\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n",
            Some("/trailers") => {
                "200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nx\r\n0\r\nSum: 1\r\n\r\n"
            }
            Some("/redirect") => {
                "302 Found\r\nLocation: http://localhost/stream\r\nX-Accel-Redirect: /stream\r\n\
                 Content-Length: 0\r\n\r\n"
            }
            _ => "200 OK\r\nContent-Length: 1\r\n\r\nx",
        };
        if !response.is_empty() {
            stream.write_all(format!("HTTP/1.1 {response}").as_bytes())?;
        }
    }
}

fn read_head(reader: &mut impl BufRead) -> io::Result<String> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if reader.read_line(&mut head)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(head)
}

/// A request that lasts until it is dropped.
pub(super) struct Call(BufReader<TcpStream>);

impl Call {
    pub(super) fn send(proxy: &Proxy, key: &str, path: &str) -> Self {
        let mut headers = vec![("X-Api-Key", key)];
        if path == "/socket" {
            headers.extend([("Connection", "upgrade"), ("Upgrade", "websocket")]);
        }
        let mut stream = TcpStream::connect(proxy.address).expect("the gateway listens");
        stream.set_read_timeout(Some(PATIENCE)).expect("a socket");
        stream.write_all(&request_bytes("GET", path, &headers, b"")).expect("it is sent");
        Self(BufReader::new(stream))
    }

    /// Sends a request, and asserts that it passes.
    #[track_caller]
    pub(super) fn open(proxy: &Proxy, key: &str, path: &str) -> Self {
        let mut call = Self::send(proxy, key, path);
        let status = call.status();
        assert!([101, 200].contains(&status), "{status} for {path}: {}", proxy.log.text());
        call
    }

    #[track_caller]
    pub(super) fn status(&mut self) -> u16 {
        read_head(&mut self.0).expect("a response")[9..12].parse().expect("a status")
    }

    /// Reads until the response has had `end`.
    fn read_through(&mut self, end: &str) {
        let mut body = Vec::new();
        while !body.ends_with(end.as_bytes()) {
            let mut byte = [0];
            self.0.read_exact(&mut byte).expect("a body");
            body.extend(byte);
        }
    }
}

/// The status of a short request.
#[track_caller]
pub(super) fn status(proxy: &Proxy, key: &str) -> u16 {
    proxy.connection().request("GET", "/", &[("X-Api-Key", key)], b"").status
}

/// Ten of ten used to pass.
pub(super) fn two_of_ten_pass_and_a_hang_up_frees_a_slot(start: Start) {
    let Some(site) = Site::start(start, 2, "") else { return };
    let mut calls = [(); 10].map(|()| Call::send(&site.proxy, "ann", "/stream"));
    let mut statuses = calls.each_mut().map(Call::status);
    statuses.sort_unstable();
    assert_eq!((&statuses[..2], &statuses[2..]), (&[200; 2][..], &[429; 8][..]));
    assert_eq!(status(&site.proxy, "bob"), 200);
    drop(calls);
    site.await_released();

    let before_head = [(); 2].map(|()| Call::send(&site.proxy, "ann", "/wait"));
    wait_until("both have a slot", PATIENCE, || open_reservations(&site.node) == 2);
    assert_eq!(status(&site.proxy, "ann"), 429);
    drop(before_head);
    site.await_released();
    assert_eq!(status(&site.proxy, "ann"), 200);
}

pub(super) fn a_complete_response_frees_its_slot_but_no_other_unit(start: Start, path: &str) {
    let rate = "[[limit]]\nname = 'rate'\nrate = '20/day'\n";
    let Some(site) = Site::start(start, 1, rate) else { return };
    let end = if path == "/trailers" { "1\r\n\r\n" } else { "x" };
    let mut kept_alive = Vec::new();
    for _ in 0..20 {
        let mut call = Call::open(&site.proxy, "ann", path);
        call.read_through(end);
        kept_alive.push(call);
        site.await_released();
    }
    assert_eq!(status(&site.proxy, "ann"), 429);
    assert_eq!(site.node.status()["reservations"]["granted"], 20, "a denial takes no slot");
}

pub(super) fn a_stream_and_a_websocket_keep_their_slots_beyond_the_lease(start: Start) {
    let Some(site) = Site::start(start, 1, SHORT_LEASE) else { return };
    let paths = ["/stream", "/socket"];
    let calls = paths.map(|path| Call::open(&site.proxy, path, path));
    let waiting = Call::send(&site.proxy, "/wait", "/wait");
    pause(BEYOND_SHORT_LEASE);
    for key in paths.into_iter().chain(["/wait"]) {
        assert_eq!(status(&site.proxy, key), 429, "{key}");
    }
    drop((calls, waiting));
    site.await_released();
    assert_eq!(site.node.status()["reservations"]["expired"], 0);
}

pub(super) fn a_redirected_request_holds_one_slot(start: Start) {
    let Some(site) = Site::start(start, 2, "") else { return };
    let call = Call::open(&site.proxy, "ann", "/redirect");
    wait_until("one slot is taken", SOON, || open_reservations(&site.node) == 1);
    drop(call);
    site.await_released();
}

/// The gateway must give up on a frozen node within [`PATIENCE`], and let the request pass.
pub(super) fn a_late_answer_keeps_no_slot(start: Start) {
    let Some(site) = Site::start(start, 1, "") else { return };
    assert_eq!(status(&site.proxy, "bob"), 200);
    site.await_released();
    site.node.suspend();
    assert_eq!(status(&site.proxy, "ann"), 200);
    site.node.signal(Signal::CONT);
    pause(Duration::from_millis(500));
    site.await_released();
}

pub(super) fn a_flood_of_open_requests_shuts_nobody_out(start: Start) {
    let Some(site) = Site::start(start, 1, "[memory]\nreservations = 40\n") else { return };
    let flood =
        Vec::from_iter((0..50).map(|key| Call::open(&site.proxy, &key.to_string(), "/stream")));
    assert_eq!(open_reservations(&site.node), 30);
    assert_eq!(site.node.status()["reservations"]["refused"], 20);
    assert_eq!(["0", "ann"].map(|key| status(&site.proxy, key)), [429, 200]);
    let check = br#"{"key":"job","endpoint":"/"}"#;
    let json = [("Content-Type", "application/json")];
    let reserved = site.node.connection().request("POST", "/v1/reserve", &json, check);
    assert_eq!(reserved.json()["allowed"], true, "{reserved:?}");
    assert_eq!(problems(&site.node), ["no_slots"]);
    drop(flood);
    wait_until("the problem ends", SOON, || problems(&site.node).is_empty());
}

/// An operator's one trial made the status take the limit for one in which an application reserves.
#[test]
fn a_gateway_without_slots_is_a_problem_despite_one_reservation() {
    let headers = [
        ("X-Api-Key", "ann"),
        ("X-RateLimit-Key", "ann"),
        ("X-Forwarded-For", "192.0.2.7"),
        ("X-Forwarded-Method", "GET"),
        ("X-Forwarded-Uri", "/"),
    ];
    for route in ["/v1/request", "/v1/auth"] {
        let node = Node::start(&Config::new(&limits(2, "")));
        let json = [("Content-Type", "application/json")];
        let trial = node.connection().request("POST", "/v1/reserve", &json, br#"{"key": "bob"}"#);
        assert_eq!((trial.status, problems(&node)), (200, Vec::new()));
        for _ in 0..12 {
            assert_eq!(node.connection().request("GET", route, &headers, b"").status, 200);
        }
        wait_until(route, PATIENCE, || problems(&node) == ["no_slots"]);
    }
}

/// Asserts the kinds of the problems that the requests so far cause.
#[track_caller]
pub(super) fn assert_problems(node: &Node, expected: &[&str]) {
    // The node judges its requests once a second.
    pause(Duration::from_secs(2));
    wait_until("the status has judged the requests", PATIENCE, || problems(node) == expected);
}

/// The kinds of the status's problems.
fn problems(node: &Node) -> Vec<String> {
    let fleet = node.connection().get("/v1/fleet").json();
    let problems = fleet["attention"].as_array().expect("a list").iter();
    problems.map(|it| it["kind"].as_str().expect("a kind").to_owned()).collect()
}

pub(super) fn the_members_share_the_slots(start: Start) {
    let envoy = |name| format!("[node.{name}.listen]\nenvoy = '127.0.0.1:{}'\n", free_port());
    let file = limits(2, SHORT_LEASE) + &envoy("a") + &envoy("b") + &envoy("c");
    let fleet = Fleet::waiting(&["a", "b", "c"], &file);
    let nodes = fleet.start();
    let application = application();
    let hosts: Option<Vec<_>> = nodes.iter().map(|node| start(node, &application)).collect();
    let Some(hosts) = hosts else { return };
    let calls = [0, 1].map(|at| Call::open(&hosts[at], "ann", "/stream"));
    pause(BEYOND_SHORT_LEASE);
    assert_eq!([0, 1, 2].map(|at| status(&hosts[at], "ann")), [429; 3]);
    drop(calls);
    wait_until("the slots are free at the third host", SOON, || status(&hosts[2], "ann") == 200);
    assert!(nodes.iter().all(|node| node.status()["reservations"]["expired"] == 0));
}

/// Declares a test for each case that both gateways must pass.
macro_rules! slot_tests {
    ($start:expr) => {
        slot_tests!(
            $start,
            two_of_ten_pass_and_a_hang_up_frees_a_slot,
            a_stream_and_a_websocket_keep_their_slots_beyond_the_lease,
            a_redirected_request_holds_one_slot,
            a_late_answer_keeps_no_slot,
            a_flood_of_open_requests_shuts_nobody_out,
            the_members_share_the_slots,
        );
    };
    ($start:expr, $($case:ident,)+) => {$(
        #[test]
        #[ignore = "needs real clients: scripts/clients"]
        fn $case() {
            crate::integrations::slots::$case($start);
        }
    )+};
}
pub(super) use slot_tests;
