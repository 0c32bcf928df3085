//! What a site with any recipe must do, whichever gateway serves it.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::path::Path;
use std::time::Duration;

use socket2::SockRef;
use testkit::fleet::Fleet;
use testkit::time::{PATIENCE, pause};
use testkit::{Config, HttpConnection, Node, Response, Stopwatch};

use super::Application;
use super::proxy::Proxy;

/// The user `ann` has the password `secret`.
pub(super) const RIGHT_PASSWORD: (&str, &str) = ("Authorization", "Basic YW5uOnNlY3JldA==");
pub(super) const WRONG_PASSWORD: (&str, &str) = ("Authorization", "Basic YW5uOndyb25n");
pub(super) const NO_HEADER: (&str, &str) = ("Accept", "*/*");

/// A target, a header, and the status that the site gives without rlnode. `/upload` gets 2 MiB.
pub(super) type Visit<'v> = (&'v str, (&'v str, &'v str), u16);

/// Asserts that the caller and the application see the same through both gateways, except for the
/// rate limit headers, and that each visit counts once at the listener `label`. It then kills the
/// node, and compares again.
#[track_caller]
pub(super) fn assert_site_is_unchanged(
    [plain, limited]: [&Proxy; 2],
    application: &Application,
    (node, label): (Node, &str),
    visits: &[Visit<'_>],
) {
    let compare = |visit: &Visit<'_>| {
        let expected = observe(plain, application, visit);
        assert_eq!(expected.0, visit.2, "{visit:?}: {}", plain.log.text());
        let found = observe(limited, application, visit);
        assert_eq!(found, expected, "{visit:?}: {}", limited.log.text());
    };
    for (count, visit) in (1..).zip(visits) {
        compare(visit);
        assert_eq!(node.metrics().checks(label, "allowed"), count, "{visit:?}");
    }
    node.crash();
    visits.iter().for_each(compare);
}

/// The status, and the lines of the response and of the requests that have reached the application.
fn observe(proxy: &Proxy, application: &Application, visit: &Visit<'_>) -> (u16, Vec<String>) {
    let (target, header, _) = *visit;
    let (method, upload) = if target == "/upload" { ("POST", 2 << 20) } else { ("GET", 0) };
    let Response { status, headers, body } =
        proxy.connection().request(method, target, &[header], &vec![b'x'; upload]);
    let mut lines: Vec<_> =
        headers.iter().map(|(name, value)| format!("{name}: {value}")).collect();
    lines.extend(application.take_requests().iter().flat_map(|it| it.lines().map(String::from)));
    let varies = ["ratelimit", "rlnode-address", "date: ", "modified", "etag", "-id: ", "-time: "];
    lines.retain(|line| !varies.iter().any(|word| line.to_lowercase().contains(word)));
    lines.sort();
    lines.push(String::from_utf8_lossy(&body).into_owned());
    let port = proxy.address.port().to_string();
    (status, lines.iter().map(|line| line.replace(&port, "PORT")).collect())
}

/// A limit of one request for each host name.
pub(super) const PER_HOST: &str = "[[limit]]\nname = 'per-host'\nkey = '{host}'\nrate = '1/h'\n";

/// Asserts that [`PER_HOST`] counts all spellings of a host together.
#[track_caller]
pub(super) fn assert_limits_by_host(proxy: &Proxy) {
    let statuses = ["shop.example", "Shop.Example.:8443", "[::1]", "[::1]:80"].map(|host| {
        let mut connection = proxy.connection();
        let request = format!("GET / HTTP/1.1\r\nHost: {host}\r\n\r\n");
        connection.send(request.as_bytes()).and_then(|()| connection.receive()).expect("an answer")
    });
    assert_eq!(statuses.map(|it| it.status), [200, 429, 200, 429], "{}", proxy.log.text());
}

/// Asserts that no second line of the key's `header` brings a spent key to the application, which may
/// read either line. The limit must allow each key two requests.
#[track_caller]
pub(super) fn assert_repeated_key_gains_nothing(
    proxy: &Proxy,
    application: &Application,
    header: &str,
) {
    let status = |keys: &[&str]| {
        let lines: Vec<_> = keys.iter().map(|key| (header, *key)).collect();
        proxy.connection().request("GET", "/", &lines, b"").status
    };
    assert_eq!([(); 3].map(|()| status(&["spent"])), [200, 200, 429], "{}", proxy.log.text());
    application.take_requests();
    // Many braces make the replacement of placeholders fail in Caddy 2.6.
    for other in ["invented", "", "spent", &"{".repeat(150)] {
        for keys in [["spent", other], [other, "spent"]] {
            assert!(status(&keys) < 500, "{keys:?}: {}", proxy.log.text());
            let received = application.take_requests().concat();
            assert!(!received.contains("spent"), "{keys:?}: {received}");
        }
    }
    assert_ne!(status(&["spent \t"]), 200, "the application strips that padding");
    assert_eq!(status(&["honest"]), 200);
}

/// Asserts that requests wait only at the start of a stall. A request that waited for the node would
/// take at least half a second.
#[track_caller]
pub(super) fn assert_stall_is_brief(proxy: &Proxy, node: &Node) {
    assert_eq!(proxy.flood(1).0, [1, 0, 0]);
    node.suspend();
    let stopwatch = Stopwatch::start();
    assert_eq!(proxy.flood(2).0, [2, 0, 0]);
    assert!(stopwatch.elapsed_ms() < 8_000, "{}", proxy.log.text());
    let is_quick = |_: &u8| {
        pause(Duration::from_millis(100));
        let stopwatch = Stopwatch::start();
        proxy.flood(1).0 == [1, 0, 0] && stopwatch.elapsed_ms() < 400
    };
    assert!((0..20).filter(is_quick).count() >= 18, "{}", proxy.log.text());
}

/// Asserts that an office is served without a node, and that a flood from it stops only that address.
/// The local limit has already let `passed` requests through.
#[track_caller]
pub(super) fn assert_local_limit(proxy: &Proxy, mut passed: u64) {
    let stopwatch = Stopwatch::start();
    while proxy.flood(1).0 == [1, 0, 0] {
        passed += 1;
        // A fixed window may end meanwhile.
        assert!(passed <= 2_000 + stopwatch.elapsed_ms() / 10, "the flood never stops");
        assert!(stopwatch.elapsed_ms() < 60_000, "this machine is too slow for a flood");
    }
    assert!(passed >= 1_000, "{passed}: {}", proxy.log.text());
    let mut other =
        HttpConnection::tcp_from([127, 0, 0, 2].into(), proxy.address).expect("a proxy");
    assert_eq!(other.get("/").status, 200);
}

/// Asserts that requests pass while a member waits for its peers. `start` starts a gateway for it.
#[track_caller]
pub(super) fn assert_open_while_starting(start: impl FnOnce(&Path) -> Proxy) {
    let fleet = Fleet::new(&["a", "b"], "[[limit]]\nname = 'plenty'\nrate = '9999/s'\n");
    let proxy = start(&fleet.fixture("a").socket_path());
    let node = fleet.spawn("a");
    let mut unready_requests = 0;
    while node.log().count("ready") == 0 {
        assert_eq!(proxy.flood(1).0, [1, 0, 0], "{}", proxy.log.text());
        unready_requests += 1;
        pause(Duration::from_millis(50));
    }
    assert!(unready_requests > 0, "the member was ready at once");
}

/// Asserts that a gateway fails open if `/v1/request` answers like a node that refuses its credential,
/// is too old or is starting, but not if it answers like a limit. An [`Application`] plays that node.
#[track_caller]
pub(super) fn assert_open_without_a_verdict(
    start: impl FnOnce(SocketAddr, &Application) -> Option<Proxy>,
) {
    let node = Application::start();
    let application = Application::start();
    let Some(proxy) = start(node.address, &application) else { return };
    for (status, served) in [("401", 1), ("404", 1), ("502", 1), ("403", 0), ("503", 0)] {
        proxy.connection().request("GET", "/", &[("Answer-Status", status)], b"");
        assert_eq!(application.take_request_count(), served, "{status}: {}", proxy.log.text());
    }
}

/// Asserts that a cache may store what the gateway serves, but not its first refusal. Returns the
/// status of that refusal.
#[track_caller]
fn assert_refusal_is_not_stored(proxy: &Proxy) -> u16 {
    let stopwatch = Stopwatch::start();
    loop {
        let response = proxy.connection().get("/");
        let is_refusal = response.status != 200;
        assert_eq!(
            response.header("Cache-Control"),
            is_refusal.then_some("no-store"),
            "{response:?}"
        );
        if is_refusal {
            return response.status;
        }
        assert!(stopwatch.elapsed_ms() < 60_000, "the gateway refuses nothing");
    }
}

/// Asserts that for a denial, and then without the node, where the failure mode must answer `status`.
#[track_caller]
pub(super) fn assert_no_refusal_is_stored(proxy: &Proxy, node: Node, status: u16) {
    assert_eq!(assert_refusal_is_not_stored(proxy), 429);
    node.crash();
    assert_eq!(assert_refusal_is_not_stored(proxy), status);
}

/// Asserts that a caller who has spent its five requests cannot reach the application by hanging up.
#[track_caller]
pub(super) fn assert_hanging_up_gains_nothing(proxy: &Proxy, application: &Application) {
    assert_eq!(proxy.flood(6).0, [5, 1, 0], "{}", proxy.log.text());
    for _ in 0..100 {
        let mut caller = TcpStream::connect(proxy.address).expect("it listens");
        caller.set_read_timeout(Some(PATIENCE)).expect("a timeout");
        // The request and its end then arrive in one packet.
        SockRef::from(&caller).set_tcp_cork(true).expect("a TCP socket");
        caller
            .write_all(b"POST / HTTP/1.1\r\nHost: shop\r\nContent-Length: 0\r\n\r\n")
            .expect("it is sent");
        caller.shutdown(Shutdown::Write).expect("it is connected");
        // The gateway may answer, close or reset the connection.
        let _ = caller.read(&mut [0]);
    }
    assert_eq!(application.take_request_count(), 5);
}

/// Asserts that a gateway that reports `Content-Length` knows which responses lack the body.
#[track_caller]
pub(super) fn assert_only_a_body_counts(start: fn(&Config) -> Option<(Proxy, Node, Application)>) {
    let config = Config::new(
        "[[limit]]\nname = 'a'\nrate = '1/d'\nburst = 50001\ncount = { bytes = true }\n",
    );
    let Some((proxy, ..)) = &start(&config) else { return };
    for (method, status) in [("HEAD", 200), ("GET", 304), ("GET", 200)] {
        let mut caller = TcpStream::connect(proxy.address).expect("it listens");
        let request = format!(
            "{method} / HTTP/1.1\r\nHost: a\r\nAnswer-Status: {status}\r\nAnswer-Bytes: 50000\r\n\
             Answer-Header: Connection: close\r\nConnection: close\r\n\r\n"
        );
        caller.write_all(request.as_bytes()).expect("it is sent");
        let mut response = String::new();
        caller.read_to_string(&mut response).expect("an answer");
        assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{method}: {response}");
    }
    let status = |()| proxy.connection().request("GET", "/", &[("Answer-Bytes", "1")], b"").status;
    assert_eq!([(); 2].map(status), [200, 429]);
}
