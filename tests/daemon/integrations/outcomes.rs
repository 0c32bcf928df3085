//! Every middleware protects a login as docs/guide/login.md says, with a shop at each of three nodes.
//!
//! The variable `SHOP_MODE` selects a variant of the [shop](super::middleware):
//!
//! | mode | middleware | routes |
//! |---|---|---|
//! | `login` | counts 401 and 403 as failures, with the default time-out and policy | `POST /login?password=P&ms=N` sleeps N ms. It answers 200 for `right`, throws for `crash`, and else answers 401. `GET /stream?ms=N` sleeps between the chunks `first` and `last`. |
//! | `own` | sends no headers, and refuses with 418 and `slow down` | as usual |

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use limiter::Op;
use markers::block;
use rustix::process::Signal;
use testkit::fleet::Fleet;
use testkit::http::{Response, request_bytes};
use testkit::time::{PATIENCE, pause};
use testkit::{Config, HttpConnection, Listener, Node, check, wait_until};

use super::middleware::{Shop, go_shop, node_shop, python_shop, shop_tests};
use crate::examples::{WebExample, example};

/// The failures that the guide's limit `login` admits.
const FAILURES: u64 = 5;
/// What the limit `all` admits.
const REQUESTS: u64 = 1_000;
const OTHER_LIMITS: &str = "
[[limit]]
name = 'all'
rate = '1000/1000d'

[[limit]]
name = 'streams'
endpoint = 'GET /stream'
concurrency = 1

[[limit]]
name = 'users'
endpoint = 'GET /users/*'
rate = '1/30d'
# The shop's own refusal has no reason, so this limit must not depend on the peers.
overdraft = 1
";

fn limits() -> String {
    let login = block(include_str!("../../../docs/guide/login.md"), "toml", "middleware");
    format!("{login}{OTHER_LIMITS}")
}

/// The nodes, and a shop for each. A *caller* is both an address and an API key.
struct Site {
    shops: Vec<Shop>,
    nodes: Vec<Node>,
}

impl Site {
    /// Sends a request to the first shop, and leaves the response unread.
    fn open(&self, method: &str, target: &str, caller: &str) -> TcpStream {
        let mut stream = TcpStream::connect(self.shops[0].address).expect("the shop listens");
        stream.set_read_timeout(Some(PATIENCE)).expect("a socket");
        let request = request_bytes(method, target, &headers(caller), b"");
        stream.write_all(&request).expect("the shop reads");
        stream
    }

    /// Waits until every reservation is settled, and every node has counted this much for `caller`.
    #[track_caller]
    fn await_counted(&self, caller: &str, requests: u64, failures: u64) {
        let what = format!("{requests} requests and {failures} failures of {caller}");
        for node in &self.nodes {
            wait_until(&what, PATIENCE, || {
                open_reservations(node) == 0
                    && left(node, "POST /login", "all", caller) == REQUESTS - requests
                    && left(node, "POST /login", "login", caller) == FAILURES - failures
            });
        }
    }
}

fn headers(caller: &str) -> [(&str, &str); 3] {
    [("X-Api-Key", caller), ("X-Forwarded-For", caller), ("Connection", "close")]
}

/// A member whose peers answer late denies a request with the reason `share`, although units are
/// left. A busy machine causes that, and no middleware can wait longer than the cluster needs.
fn is_denied_for_late_peers(response: &Response) -> bool {
    response.status == 429 && response.json()["reason"] == "share"
}

/// Sends a login, and retries it at the same shop while the peers are late, as the manual says.
fn log_in(shop: SocketAddr, query: &str, caller: &str, mut on_late: impl FnMut()) -> Response {
    let mut decided = None;
    wait_until("the peers", PATIENCE, || {
        let mut connection = HttpConnection::tcp(shop).expect("the shop listens");
        let response =
            connection.request("POST", &format!("/login?{query}"), &headers(caller), b"");
        decided = Some(response).filter(|it| !is_denied_for_late_peers(it));
        if decided.is_none() {
            on_late();
        }
        decided.is_some()
    });
    decided.expect("the wait has ended")
}

fn open_reservations(node: &Node) -> u64 {
    node.status()["reservations"]["open"].as_u64().expect("a number")
}

pub(super) fn left(node: &Node, endpoint: &str, limit: &str, caller: &str) -> u64 {
    let mut peek = check(endpoint, caller).with_op(Op::Peek).with_details(true);
    peek.attributes.push((b"ip", caller.as_bytes()));
    let details = node.client(Listener::Stream).details(&peek);
    details.into_iter().find(|(name, _)| name == limit).and_then(|it| it.1).expect("the limit")
}

/// Runs every case against the shop that `prepare` builds.
fn verify(prepare: impl Fn() -> Option<Command>) {
    if prepare().is_none() {
        return;
    }
    let fleet = Fleet::waiting(&["a", "b", "c"], &limits());
    let nodes = fleet.start();
    let start = |node: &Node, mode: &str| {
        let mut command = prepare().expect("it is installed");
        let log = File::options().create(true).append(true).open(fleet.folder().join("shops.log"));
        command.env("SHOP_MODE", mode).stderr(log.expect("a file"));
        Shop::start(command, &node.stream_path().display().to_string(), fleet.folder())
    };
    let site = Site { shops: nodes.iter().map(|node| start(node, "login")).collect(), nodes };

    successful_logins_use_up_only_other_limits(&site, "192.0.2.1");
    five_of_fifty_overlapping_guesses_are_verified(&site, "192.0.2.2", None);
    five_of_fifty_overlapping_guesses_are_verified(&site, "192.0.2.8", Some(&site.nodes[2]));
    an_exception_is_no_failure(&site, "192.0.2.3");
    a_hang_up_is_a_failure(&site, "192.0.2.4");
    a_stream_holds_its_slot(&site, "192.0.2.5");
    the_application_refuses_without_headers(&start(&site.nodes[0], "own"), "192.0.2.6");
    only_an_outage_lets_a_blocked_caller_pass(&site, "192.0.2.2");
    site.nodes.into_iter().for_each(Node::crash);
    without_a_node_the_shop_counts_the_failures(&site.shops[0]);
}

fn only_an_outage_lets_a_blocked_caller_pass(site: &Site, caller: &str) {
    let node = &site.nodes[0];
    let guess = || site.open("POST", "/login?password=wrong&ms=0", caller);
    let status = |stream: TcpStream| {
        let line = BufReader::new(stream).lines().next().expect("a line").expect("a response");
        line.split(' ').nth(1).expect("a status").to_owned()
    };
    node.signal(Signal::STOP);
    let delayed = guess();
    pause(Duration::from_millis(200));
    node.signal(Signal::CONT);
    assert_eq!(status(delayed), "429");

    node.signal(Signal::STOP);
    // The node may answer until the signal has reached all its threads.
    wait_until("the policy", PATIENCE, || status(guess()) == "401");
    node.signal(Signal::CONT);
    // Only a node's answer has these headers.
    wait_until("the node", PATIENCE, || {
        let response = site.shops[0].send("POST /login?password=right&ms=0", &headers(caller));
        response.status == 429 && response.header("RateLimit").is_some()
    });
}

/// Guesses were once free while the node was down.
fn without_a_node_the_shop_counts_the_failures(shop: &Shop) {
    let log_in = |password: &str, caller: &str| {
        shop.send(&format!("POST /login?password={password}&ms=0"), &headers(caller))
    };
    wait_until("the policy", PATIENCE, || log_in("right", "2001:db8::1").status == 200);
    assert_eq!([(); 7].map(|()| log_in("right", "2001:db8::1").status), [200; 7]);
    assert_eq!([(); 5].map(|()| log_in("wrong", "2001:db8::1").status), [401; 5]);
    let refused = log_in("right", "2001:db8::2");
    assert_eq!((refused.status, refused.header("RateLimit")), (429, None));
    assert!((1..=60).contains(&refused.number("Retry-After")));
    assert_eq!(log_in("wrong", "192.0.2.7").status, 401);
    assert_eq!(shop.send("GET /stream?ms=0", &headers("2001:db8::1")).status, 200);
}

fn successful_logins_use_up_only_other_limits(site: &Site, caller: &str) {
    for shop in site.shops.iter().flat_map(|shop| [shop; 7]) {
        let response = log_in(shop.address, "password=right&ms=0", caller, || ());
        assert_eq!(response.status, 200, "{}", response.text());
        assert!(response.header("RateLimit").is_some_and(|it| it.contains("\"all\"")));
    }
    site.await_counted(caller, 21, 0);
}

/// They go to one shop, because the guide allows a burst at several members to let further guesses
/// through. The other members must then count the five, and refuse the caller.
///
/// A `late` peer is stopped until the first guess has waited for it in vain.
fn five_of_fifty_overlapping_guesses_are_verified(site: &Site, caller: &str, late: Option<&Node>) {
    let shop = site.shops[0].address;
    let (report, late_guesses) = mpsc::channel();
    late.inspect(|node| node.signal(Signal::STOP));
    let statuses: Vec<_> = thread::scope(|scope| {
        let guess = |report: mpsc::Sender<()>| {
            let on_late = move || report.send(()).expect("the test keeps the receiver");
            scope.spawn(move || log_in(shop, "password=wrong&ms=200", caller, on_late).status)
        };
        let guesses: Vec<_> = std::iter::repeat_n(report, 50).map(guess).collect();
        // This also ends with the last guess.
        let _ = late_guesses.recv();
        late.inspect(|node| node.signal(Signal::CONT));
        guesses.into_iter().map(|it| it.join().expect("a status")).collect()
    });
    let count = |status| statuses.iter().filter(|it| **it == status).count();
    assert_eq!([401, 429].map(count), [5, 45], "{statuses:?}");
    site.await_counted(caller, FAILURES, FAILURES);
    for shop in &site.shops {
        assert_eq!(shop.send("POST /login?password=right&ms=0", &headers(caller)).status, 429);
    }
}

/// An outage of the database once locked honest users out.
fn an_exception_is_no_failure(site: &Site, caller: &str) {
    // Some servers answer 500, and others close the connection. The caller stays in either case.
    let _stream = site.open("POST", "/login?password=crash&ms=0", caller);
    site.await_counted(caller, 1, 0);
}

/// The caller resets the connection, because some WSGI servers notice only a write that fails.
fn a_hang_up_is_a_failure(site: &Site, caller: &str) {
    let stream = site.open("POST", "/login?password=right&ms=1500", caller);
    wait_until("the reservation", PATIENCE, || open_reservations(&site.nodes[0]) == 1);
    // The node answers a shop in order, so the handler runs once a later request has been decided.
    log_in(site.shops[0].address, "password=right&ms=0", caller, || ());
    socket2::SockRef::from(&stream).set_linger(Some(Duration::ZERO)).expect("a socket");
    drop(stream);
    site.await_counted(caller, 2, 1);
}

fn a_stream_holds_its_slot(site: &Site, caller: &str) {
    let status = |shop: &Shop| shop.send("GET /stream?ms=0", &headers(caller)).status;
    let open = || {
        let stream = BufReader::new(site.open("GET", "/stream?ms=1500", caller));
        stream.lines().map(|line| line.expect("the response"))
    };
    let mut lines = open();
    wait_until("the peers", PATIENCE, || {
        let line = lines.find(|line| line == "first" || line.contains("\"share\""));
        let has_begun = line.expect("the stream, or a denial for late peers") == "first";
        if !has_begun {
            lines = open();
        }
        has_begun
    });
    assert_eq!(site.shops.iter().map(status).collect::<Vec<_>>(), [429; 3]);
    assert!(lines.any(|line| line == "0"), "an empty chunk ends the body");
    wait_until("the slot", PATIENCE, || status(&site.shops[1]) == 200);
}

fn the_application_refuses_without_headers(shop: &Shop, caller: &str) {
    let [allowed, refused] = [(); 2].map(|()| shop.send("GET /users/7", &headers(caller)));
    assert_eq!((allowed.status, refused.status, &*refused.text()), (200, 418, "slow down"));
    assert!(refused.number("Retry-After") > 0);
    for (name, _) in allowed.headers.iter().chain(&refused.headers) {
        assert!(!name.to_lowercase().contains("ratelimit"), "{name}");
    }
}

shop_tests! {
    fastapi_protects_a_login => verify(|| python_shop("fastapi", "uvicorn", false));
    fastapi_on_trio_protects_a_login => verify(|| python_shop("fastapi", "trio", false));
    django_on_asgi_protects_a_login => verify(|| python_shop("django", "uvicorn", false));
    django_on_wsgi_protects_a_login => verify(|| python_shop("django", "gunicorn", false));
    flask_protects_a_login => verify(|| python_shop("flask", "gunicorn", false));
    express_4_protects_a_login => verify(|| node_shop("express4"));
    express_5_protects_a_login => verify(|| node_shop("express"));
    fastify_protects_a_login => verify(|| node_shop("fastify"));
    go_protects_a_login => verify(go_shop);
}

#[test]
fn tower_protects_a_login() {
    verify(|| example("shop"));
}

pub(super) fn verify_login_example(prepare: impl FnOnce(SocketAddr) -> Command) {
    let node = Node::start(&Config::new(&limits().replace("20 per 1h", "3 per 1h")));
    let example = WebExample::start(|address| {
        let mut command = prepare(address);
        command.env("RLNODE_ADDR", node.stream_path());
        command
    });
    let log_in = |account: &str, password: &str| {
        let mut connection = HttpConnection::tcp(example.address).expect("the example listens");
        let body = format!(r#"{{"account": "{account}", "password": "{password}"}}"#);
        let headers = [("Content-Type", "application/json")];
        connection.request("POST", "/login", &headers, body.as_bytes()).status
    };
    let in_turn = |account, password| {
        wait_until("the commits", PATIENCE, || open_reservations(&node) == 0);
        log_in(account, password)
    };
    assert_eq!(["ann"; 6].map(|it| in_turn(it, "right")), [200; 6]);
    assert_eq!(["ann", "Ann", " ANN", "aNN"].map(|it| in_turn(it, "guess")), [401, 401, 401, 429]);
    assert_eq!(["bob", "cy", "dee"].map(|it| in_turn(it, "guess")), [401, 401, 429]);
    node.end(Signal::KILL);
    assert_eq!(log_in("eve", "right"), 503);
}
