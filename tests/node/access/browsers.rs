//! Requests that a page of another site has caused.

use super::*;

/// A page emptied a key through its visitor's loopback address.
#[test]
fn only_gateways_may_pass_on_the_marks_of_another_site() {
    let node = Node::start(&Config::with_plenty());
    for (marks, status) in [
        ("Sec-Fetch-Site: cross-site\r\nContent-Type: application/json", 403),
        ("Origin: http://other.example\r\nContent-Type: text/plain", 403),
        ("Origin: null", 403),
        ("Origin: http://localhost:3000", 200),
        ("Origin: http://proxy.example\r\nContent-Type: application/json", 200),
        ("Origin: https://proxy.example\r\nSec-Fetch-Site: same-origin", 200),
        ("Content-Type: text/plain", 200),
    ] {
        let send = |line: &str| {
            let mut connection = HttpConnection::tcp(node.http()).expect("a connection");
            let head =
                format!("{line} HTTP/1.1\r\nHost: localhost:7480\r\n{marks}\r\nContent-Length: 11");
            connection
                .send(format!("{head}\r\n\r\n{{\"key\":\"k\"}}").as_bytes())
                .expect("it is sent");
            connection.receive().expect("a response").status
        };
        let lines = ["POST /v1/check", "POST /v1/reserve", "GET /v1/auth?key=k", "GET /"];
        assert_eq!(lines.map(send), [status, status, 200, 200], "{marks}");
    }
}
