//! `GET /v1/request`, without a gateway. `integrations/policy` sends odd requests through real ones.

use testkit::time::PATIENCE;
use testkit::{Config, Node, Response};

const REQUEST_LINE: [(&str, &str); 2] = [("X-Forwarded-Method", "GET"), ("X-Forwarded-Uri", "/")];
const CALLER: (&str, &str) = ("X-Forwarded-For", "192.0.2.1");

fn forward(node: &Node, query: &str, headers: &[(&str, &str)]) -> Response {
    let headers = [&REQUEST_LINE, headers].concat();
    node.connection().request("GET", &format!("/v1/request?{query}"), &headers, b"")
}

#[test]
fn the_address_is_the_last_that_a_proxy_has_written() {
    let node = Node::start(&Config::of_rate("1/h"));
    let other = ("X-Forwarded-For", "192.0.2.2");
    assert_eq!(forward(&node, "", &[CALLER]).status, 200);
    for (query, headers) in [
        ("", &[("X-Forwarded-For", "192.0.2.2, 192.0.2.1")][..]),
        ("", &[other, CALLER]),
        ("", &[CALLER, ("Client", "192.0.2.2")]),
        ("ip_header=Client", &[other, ("Client", "192.0.2.2"), ("Client", "::2,192.0.2.1")]),
        ("ip_header=Client", &[CALLER, ("Client", "")]),
        ("ip_header=Client", &[CALLER]),
    ] {
        assert_eq!(forward(&node, query, headers).status, 429, "{query} {headers:?}");
    }
    assert_eq!(forward(&node, "", &[other]).status, 200);
}

#[test]
fn a_mistake_of_the_gateway_is_named_and_spends_nothing() {
    let node = Node::start(&Config::of_rate("1/h"));
    let assert_refused = |response: Response, why: &str| {
        assert!(response.status == 400 && response.text().contains(why), "{}", response.text());
    };
    for (query, why) in [
        ("max_wait_ms=1&max_wait_ms=1", "`max_wait_ms` appears twice"),
        ("max_wait_ms=soon", "not a whole number"),
        ("ip_header=a+b", "not a header name"),
        ("cost=-1", "cost"),
    ] {
        assert_refused(forward(&node, query, &[CALLER]), why);
    }
    assert_refused(forward(&node, "", &[("X-Forwarded-Host", "a"); 2]), "appears twice");
    for header in REQUEST_LINE {
        assert_refused(forward(&node, "", &[CALLER, header]), "appears twice");
        let alone = node.connection().request("GET", "/v1/request", &[CALLER, header], b"");
        assert_refused(alone, "is missing");
    }
    assert_eq!(forward(&node, "", &[CALLER]).status, 200);
}

#[test]
fn a_limit_that_needs_reports_is_warned_of_once() {
    let limit = "[[limit]]\nname = 'failures'\nrate = '1/h'\ncount = { status = [401] }\n";
    let node = Node::start(&Config::new(limit));
    assert_eq!([(); 3].map(|()| forward(&node, "", &[CALLER]).status), [200; 3]);
    // This line follows all warnings in the log.
    node.connection().get("/v1/request");
    assert!(node.log().wait_for("is missing", PATIENCE));
    assert_eq!(node.log().count("has missed a response"), 1, "{}", node.log().text());
}

#[test]
fn a_queue_delays_nothing() {
    let limit = "[[limit]]\nname = 'queue'\nalgorithm = 'leaky-bucket'\nrate = '1/h'\n\
                 burst = 2\nqueue = true\n";
    let node = Node::start(&Config::new(limit));
    assert_eq!([(); 3].map(|()| forward(&node, "", &[CALLER]).status), [200, 200, 429]);
}

/// If Caddy cannot write its check, it misses the 431, and tries again for five seconds.
#[test]
fn a_gateway_can_finish_an_oversized_head_within_a_bound() {
    let node = Node::start(&Config::with_plenty());
    let mut connection = node.connection();
    let lines = "X: y\r\n".repeat(1_000);
    connection.send(format!("GET /v1/request HTTP/1.1\r\n{lines}").as_bytes()).unwrap();
    assert_eq!(connection.receive().unwrap().status, 431);
    let sent = (0..20_000).take_while(|_| connection.send(lines.as_bytes()).is_ok()).count();
    assert!((200..20_000).contains(&sent), "{sent}");
}

/// A verified user got a new bucket with each key that they invented, and could claim any plan.
#[test]
fn the_gateways_values_beat_those_of_the_caller() {
    let limits = "[[limit]]\nname = 'a'\nrate = '1/h'\n\
                  [[limit]]\nname = 'b'\nkey = '{ip}'\nrate = '99/h'\n\
                  [[limit]]\nname = 'c'\nkey = '{team}'\nrate = '1/h'\n";
    let request = "request = { key = 'header:K', attributes.team = 'header:Team' }";
    let node = Node::start(&Config::new(limits).top(request));
    let status = |query, header| forward(&node, query, &[CALLER, header]).status;
    assert_eq!(["1", "2"].map(|key| status("key=ann", ("K", key))), [200, 429]);
    assert_eq!(["1", "1"].map(|key| status("key=", ("K", key))), [200, 429]);
    assert_eq!(["1", "2"].map(|team| status("attr.team=red", ("Team", team))), [200, 429]);
    assert_eq!(["1", "1"].map(|team| status("", ("Team", team))), [200, 429]);
    assert_eq!(node.log().count("the node ignores"), 0);
}
