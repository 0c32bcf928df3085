//! HTTP/1.1 edge cases: alternative encodings, and ambiguities that allow request smuggling.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};

use rustix::process::Signal;
use testkit::config::PLENTY;
use testkit::http::request_bytes;
use testkit::time::PATIENCE;
use testkit::{Config, Node, wait_until};

const BODY: &str = r#"{"key":"alice"}"#;

/// Sends `bytes` on a new connection, and reads until the node closes it.
#[track_caller]
fn exchange(node: &Node, bytes: &[u8]) -> String {
    let mut stream = TcpStream::connect(node.http()).expect("the node listens");
    stream.set_read_timeout(Some(PATIENCE)).expect("a timeout");
    stream.write_all(bytes).expect("it is sent");
    let mut response = Vec::new();
    stream.read_to_end(&mut response).expect("the node closes");
    String::from_utf8(response).expect("text")
}

/// Extracts the status codes from raw responses.
fn statuses(response: &str) -> Vec<&str> {
    // A body need not end with a line break, so a status line may begin anywhere.
    let codes = response.split("HTTP/1.").skip(1).filter_map(|rest| rest.get(2..5));
    codes.filter(|code| code.bytes().all(|byte| byte.is_ascii_digit())).collect()
}

/// A raw `POST /v1/check`. `headers` must declare the length of the body.
fn post(headers: &str, body: &str) -> String {
    format!("POST /v1/check HTTP/1.1\r\nHost: x\r\n{headers}\r\n{body}")
}

/// Peeks at the remaining units of the key in [`BODY`].
#[track_caller]
fn left(node: &Node) -> u64 {
    let peek = br#"{"key":"alice","op":"peek"}"#;
    let response = node.connection().request("POST", "/v1/check", &[], peek);
    response.json()["remaining"].as_u64().expect("a number")
}

/// Waits for `count` errors of `kind`. The node closes a connection before it counts the error.
#[track_caller]
fn wait_until_counted(node: &Node, kind: &str, count: u64) {
    wait_until("every refusal is counted", PATIENCE, || {
        node.metrics().errors("http", kind) == count
    });
}

/// A final pipelined request, which closes the connection.
const LAST: &str = "GET /livez HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";

#[test]
fn expect_100_continue_is_honoured() {
    let node = Node::start(&Config::with_plenty());
    let mut connection = node.connection();
    let length = BODY.len();
    let head = post(&format!("Expect: 100-continue\r\nContent-Length: {length}\r\n"), "");
    for spent in 1..=2 {
        connection.send(head.as_bytes()).expect("it is sent");
        assert_eq!(connection.receive().expect("an interim response").status, 100);
        connection.send(BODY.as_bytes()).expect("it is sent");
        let response = connection.receive().expect("an answer");
        assert_eq!(
            (response.status, &response.json()["remaining"]),
            (200, &(PLENTY - spent).into())
        );
    }
    // A request without a body gets no interim response.
    let response = connection.request("GET", "/livez", &[("Expect", "100-continue")], b"");
    assert_eq!((response.status, &*response.text()), (200, "alive\n"));
}

#[test]
fn chunked_bodies_are_reassembled() {
    let node = Node::start(&Config::with_plenty());
    let (first, second) = BODY.split_at(6);
    let chunks = format!(
        "{:x}\r\n{first}\r\n{:X};note=1\r\n{second}\r\n0\r\nTrailer: x\r\n\r\n",
        first.len(),
        second.len()
    );
    let request = post("Transfer-Encoding: chunked\r\n", &chunks);
    let mut connection = node.connection();
    connection.send(request.repeat(3).as_bytes()).expect("it is sent");
    for spent in 1..=3 {
        let response = connection.receive().expect("an answer");
        assert_eq!(
            (response.status, &response.json()["remaining"]),
            (200, &(PLENTY - spent).into())
        );
    }
}

/// A gateway may resolve conflicting lengths differently, so the following bytes could be a
/// smuggled request.
#[test]
fn nothing_is_read_after_a_body_of_ambiguous_length() {
    let node = Node::start(&Config::with_plenty());
    let length = BODY.len();
    let refused = [
        format!("Content-Length: {length}\r\nContent-Length: {}\r\n", length + 1),
        format!("Content-Length: +{length}\r\n"),
        format!("Content-Length: -{length}\r\n"),
        format!("Content-Length: {length}, {}\r\n", length + 1),
        "Content-Length: 99999999999999999999\r\n".to_owned(),
        "Transfer-Encoding: gzip\r\n".to_owned(),
        format!("Transfer-Encoding: xchunked\r\nContent-Length: {length}\r\n"),
    ];
    for headers in &refused {
        let response = exchange(&node, (post(headers, BODY) + LAST).as_bytes());
        assert_eq!(statuses(&response), ["400"], "{headers}");
    }
    let counted = u64::try_from(refused.len()).expect("a few");
    wait_until_counted(&node, "malformed", counted);
    for size in ["zz", "ffffffffffffffffff", "-1"] {
        let bytes = post("Transfer-Encoding: chunked\r\n", &format!("{size}\r\n"));
        let response = exchange(&node, (bytes + LAST).as_bytes());
        assert_eq!(statuses(&response), ["400"], "{size}");
        assert!(response.contains("application/problem+json"), "{response}");
    }
    assert_eq!(left(&node), PLENTY, "nothing was charged");

    // `Transfer-Encoding` overrides `Content-Length`, and the node then closes the connection.
    let chunks = format!("{length:x}\r\n{BODY}\r\n0\r\n\r\n");
    for headers in [
        "Content-Length: 3\r\nTransfer-Encoding: chunked\r\n",
        "Transfer-Encoding: chunked\r\nContent-Length: 3\r\n",
    ] {
        let response = exchange(&node, (post(headers, &chunks) + LAST).as_bytes());
        assert_eq!(statuses(&response), ["200"], "{headers}");
        assert!(response.contains("connection: close"), "{response}");
    }
    assert_eq!(left(&node), PLENTY - 2);
}

#[test]
fn an_unexpected_body_is_skipped() {
    let node = Node::start(&Config::with_plenty());
    let request = "GET /v1/auth?key=alice HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\n\r\nhello";
    let response = exchange(&node, [request, LAST].concat().as_bytes());
    assert_eq!(statuses(&response), ["200", "200"]);
    assert!(response.ends_with("alive\n"), "{response}");
}

#[test]
fn nothing_is_read_after_connection_close() {
    let node = Node::start(&Config::with_plenty());
    let request = "GET /v1/auth?key=alice HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
    let response = exchange(&node, request.repeat(3).as_bytes());
    assert_eq!(statuses(&response), ["200"]);
    assert_eq!(left(&node), PLENTY - 1);
}

#[test]
fn head_has_no_body_and_charges_nothing() {
    let node = Node::start(&Config::with_plenty());
    let head = |target: &str| {
        let head = format!("HEAD {target} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
        exchange(&node, head.as_bytes())
    };
    let response = head("/livez");
    assert_eq!(statuses(&response), ["200"]);
    assert!(
        response.contains("\r\ncontent-length: 6\r\n") && response.ends_with("\r\n\r\n"),
        "{response}"
    );
    for (target, allowed) in [("/v1/auth?key=alice", "GET"), ("/v1/check", "POST")] {
        let response = head(target);
        assert_eq!(statuses(&response), ["405"], "{target}");
        assert!(response.contains(&format!("\r\nallow: {allowed}\r\n")), "{response}");
        assert!(response.ends_with("\r\n\r\n"), "{response}");
    }
    assert_eq!(left(&node), PLENTY);
}

#[test]
fn unsupported_methods_get_405_with_allow() {
    let node = Node::start(&Config::with_plenty());
    let mut connection = node.connection();
    for method in ["OPTIONS", "TRACE", "PUT", "NEW-ONE"] {
        for (target, allowed) in [("/v1/check", "POST"), ("/v1/auth?key=alice", "GET")] {
            let response = connection.request(method, target, &[], b"");
            assert_eq!(response.status, 405, "{method} {target}");
            assert_eq!(response.header("Allow"), Some(allowed), "{method} {target}");
            assert_eq!(response.header("Content-Type"), Some("application/problem+json"));
        }
    }
    assert_eq!(left(&node), PLENTY);
}

#[test]
fn an_absolute_url_is_equivalent_to_its_path() {
    let node = Node::start(&Config::with_plenty());
    let mut connection = node.connection();
    for (spent, target) in [(1, "http://elsewhere:1/v1/auth?key=alice"), (2, "/v1/auth?key=alice")]
    {
        let response = connection.get(target);
        assert_eq!(response.status, 200, "{target}");
        assert_eq!(response.number("X-RateLimit-Remaining"), PLENTY - spent);
    }
}

#[test]
fn http_1_0_closes_without_keep_alive() {
    let node = Node::start(&Config::with_plenty());
    let once = "GET /livez HTTP/1.0\r\n\r\n";
    let response = exchange(&node, once.as_bytes());
    assert!(response.starts_with("HTTP/1.0 200 ") && response.ends_with("alive\n"), "{response}");
    let kept = "GET /livez HTTP/1.0\r\nConnection: keep-alive\r\n\r\n";
    let response = exchange(&node, [kept, kept, once].concat().as_bytes());
    assert_eq!(statuses(&response), ["200", "200", "200"]);
}

/// Tests both sides of each bound.
#[test]
fn url_length_and_header_count_are_bounded() {
    let node = Node::start(&Config::with_plenty());
    let with_headers = |count: usize| {
        // `Host` and `Connection` are two of them.
        let more: String = (2..count).map(|number| format!("X{number}: y\r\n")).collect();
        format!("GET /livez HTTP/1.1\r\nHost: x\r\nConnection: close\r\n{more}\r\n")
    };
    let of_length = |bytes: usize| {
        let rest = "a".repeat(bytes - 1);
        format!("GET /{rest} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
    };
    for (request, status) in [
        (with_headers(100), "200"),
        (with_headers(101), "431"),
        (of_length(65_534), "404"),
        (of_length(65_535), "414"),
    ] {
        let response = exchange(&node, request.as_bytes());
        assert_eq!(statuses(&response), [status]);
    }
    wait_until_counted(&node, "too_large", 2);
}

/// Each request closes its connection, charges nothing, and counts as an error.
#[test]
fn malformed_http_is_refused() {
    let node = Node::start(&Config::with_plenty());
    let head = "GET /v1/auth?key=alice HTTP/1.1\r\nHost: x\r\n";
    let refused: [Vec<u8>; 6] = [
        format!("{head}X: a\r\n b\r\n\r\n").into(),
        format!("{head}X : a\r\n\r\n").into(),
        format!("{head}X: \0\r\n\r\n").into(),
        b"GET /v1/auth?key=alice HTTP/2.0\r\nHost: x\r\n\r\n".into(),
        b"GET /v1/auth?key=alice bob HTTP/1.1\r\nHost: x\r\n\r\n".into(),
        b"GET /v1/auth?key=alice\xff HTTP/1.1\r\nHost: x\r\n\r\n".into(),
    ];
    for bytes in &refused {
        let shown = String::from_utf8_lossy(bytes);
        assert_eq!(statuses(&exchange(&node, bytes)), ["400"], "{shown}");
    }
    // An HTTP/2 client gets no response, because it could not parse one.
    assert_eq!(exchange(&node, b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"), "");
    wait_until_counted(&node, "malformed", 7);
    assert_eq!(left(&node), PLENTY);
    let good = [request_bytes("GET", "/livez", &[], b""), LAST.into()].concat();
    assert_eq!(statuses(&exchange(&node, &good)), ["200", "200"]);
}

/// A gateway may route by `Host`, so the header must be unambiguous.
#[test]
fn a_request_names_one_host() {
    let node = Node::start(&Config::with_plenty());
    let body = format!("Content-Length: {}\r\n", BODY.len());
    let routes = ["POST /v1/check", "GET /v1/auth?key=alice"];
    for route in routes {
        for hosts in ["", "Host: a\r\nHost: a\r\n", "Host: a\r\nhost: b\r\n"] {
            let request = format!("{route} HTTP/1.1\r\n{hosts}{body}\r\n{BODY}");
            let response = exchange(&node, request.as_bytes());
            assert_eq!(statuses(&response), ["400"], "{request}");
            assert!(response.contains("exactly one `Host` header"), "{response}");
        }
    }
    wait_until_counted(&node, "malformed", 6);
    assert_eq!(left(&node), PLENTY, "nothing was charged");
    for route in routes {
        let old = format!("{route} HTTP/1.0\r\n{body}\r\n{BODY}");
        assert_eq!(statuses(&exchange(&node, old.as_bytes())), ["200"], "{route}");
    }
}

/// A pipe into `socat` got no answer if the end of its input arrived together with the request.
#[test]
fn a_client_that_has_closed_its_sending_side_gets_its_responses() {
    let node = Node::start(&Config::with_plenty());
    let check = request_bytes("POST", "/v1/check", &[], BODY.as_bytes());
    let get = |target| request_bytes("GET", target, &[], b"");
    for (bytes, want) in [
        (get("/v1/auth?key=a"), &["200"][..]),
        (get("/v1/fleet"), &["200"]),
        (check.repeat(2), &["200", "200"]),
        (check[..check.len() - 1].to_vec(), &["400"]),
    ] {
        node.suspend();
        let mut stream = TcpStream::connect(node.http()).expect("the node listens");
        stream.set_read_timeout(Some(PATIENCE)).expect("a timeout");
        stream.write_all(&bytes).expect("it is sent");
        stream.shutdown(Shutdown::Write).expect("it is open");
        node.signal(Signal::CONT);
        let mut response = String::new();
        stream.read_to_string(&mut response).expect("the node closes");
        assert_eq!(statuses(&response), want, "{response}");
    }
}
