//! Requests that a page of another site has caused.

use super::*;

const BROWSER: &str = "User-Agent: Mozilla/5.0 (X11; Linux x86_64)";
const SPENDING: [&str; 3] = ["POST /v1/check", "POST /v1/reserve", "GET /v1/auth?key=k"];
const READING: [&str; 4] = ["GET /v1/status", "GET /v1/fleet", "GET /v1/why?key=k", "GET /metrics"];

fn send(mut connection: HttpConnection, line: &str, headers: &str) -> u16 {
    let request =
        format!("{line} HTTP/1.1\r\n{headers}\r\nContent-Length: 11\r\n\r\n{{\"key\":\"k\"}}");
    connection.send(request.as_bytes()).expect("it is sent");
    connection.receive().expect("a response").status
}

fn plain(node: &Node) -> HttpConnection {
    HttpConnection::tcp(node.http()).expect("a connection")
}

/// Asserts the status of every route that needs a right. The page and the probes always answer.
#[track_caller]
fn assert_status(node: &Node, headers: &str, status: u16) {
    for line in SPENDING.into_iter().chain(READING) {
        assert_eq!(send(plain(node), line, headers), status, "{line}\n{headers}");
    }
    for line in ["GET /", "GET /readyz", "GET /livez"] {
        assert_eq!(send(plain(node), line, headers), 200, "{line}\n{headers}");
    }
}

/// A page emptied a key with a picture from its visitor's loopback address.
#[test]
fn a_page_of_another_site_can_neither_spend_nor_read() {
    let (node, _) = start("");
    for (marks, status) in [
        ("Sec-Fetch-Site: cross-site\r\nContent-Type: application/json", 403),
        ("Origin: http://other.example\r\nContent-Type: text/plain", 403),
        ("Origin: null", 403),
        ("Origin: http://localhost:3000", 200),
        ("Origin: http://proxy.example\r\nContent-Type: application/json", 200),
        ("Origin: https://proxy.example\r\nSec-Fetch-Site: same-origin", 200),
        ("Sec-Fetch-Site: none\r\nSec-Purpose: prefetch", 403),
        ("Sec-Fetch-Site: none", 200),
        ("Content-Type: text/plain", 200),
    ] {
        assert_status(&node, &format!("Host: localhost:7480\r\n{marks}"), status);
    }
    let picture = "Host: localhost\r\nSec-Fetch-Site: cross-site";
    assert_eq!(send(https(&node, None), "GET /v1/auth?key=k", picture), 403);
}

#[test]
fn a_browser_needs_a_name_that_only_this_host_has() {
    let (node, _) = start("");
    for (host, of_browser, of_program) in [
        // `ssh -L` may use any local port.
        ("localhost:9000", 200, 200),
        ("127.0.0.1:7480", 200, 200),
        ("[::1]:7480", 200, 200),
        ("limits.LOCALHOST", 200, 200),
        ("other.example:7480", 403, 403),
        ("localhost.other.example", 403, 403),
        ("127.0.0.1.other.example:7480", 403, 403),
        ("0.0.0.0:7480", 403, 200),
        ("[::ffff:7f00:1]:7480", 403, 200),
        ("rlnode", 403, 200),
    ] {
        assert_status(&node, &format!("Host: {host}\r\n{BROWSER}"), of_browser);
        assert_status(&node, &format!("Host: {host}"), of_program);
    }
    let socket = HttpConnection::unix(&node.http_path()).expect("a connection");
    for connection in [https(&node, None), socket] {
        assert_eq!(send(connection, "GET /v1/status", "Host: limits.example"), 200);
    }
    let notices = node.connection().get("/v1/fleet").text();
    assert!(notices.contains("`Host` names another site"), "{notices}");
}

#[test]
fn gateways_and_clients_with_a_token_are_not_tested() {
    let (node, _) = start("");
    let visitor = format!("Host: shop.example\r\n{BROWSER}\r\nSec-Fetch-Site: cross-site");
    let forwarded = "X-Forwarded-Method: GET\r\nX-Forwarded-Uri: /";
    for (line, added, status) in [
        ("GET /v1/request", forwarded, 200),
        ("GET /v1/auth", forwarded, 200),
        ("GET /v1/auth", "X-RateLimit-Key: k", 200),
        ("GET /v1/auth?key=k", "X-Real-IP: 192.0.2.7", 200),
        ("GET /v1/status", "X-Forwarded-For: 192.0.2.7", 200),
        ("GET /v1/status", &format!("Authorization: Bearer {}", token("admin")), 200),
        ("GET /v1/status", "Authorization: Bearer made-up", 403),
        // No gateway passes on a visitor's write.
        ("POST /v1/check", "X-Forwarded-For: 192.0.2.7", 403),
    ] {
        assert_eq!(send(plain(&node), line, &format!("{visitor}\r\n{added}")), status, "{added}");
    }
}
