//! Metrics count every check once, have a bounded number of series, and start at 0.

use std::time::Duration;

use limiter::{Op, Request};
use testkit::time::PATIENCE;
use testkit::{Config, Listener, Metrics, Node, Stopwatch, check, wait_until};

const TWO_LIMITS: &str = "[[limit]]\nname = \"api\"\nendpoint = \"/api/*\"\nrate = \"100/h\"\n\
                          [[limit]]\nname = \"login\"\nendpoint = \"/login\"\nrate = \"5/h\"\n";

/// MT-01: no number of keys, endpoints or clients adds a series, and a scrape stays quick.
#[test]
fn no_key_endpoint_or_client_adds_a_series() {
    let node = Node::start(&Config::new(TWO_LIMITS));
    node.client(Listener::Udp).decide(&check("/api/x", "first"));
    let before = node.metrics();
    let mut client = node.client(Listener::Stream);
    let names: Vec<String> = (0..20_480).map(|number| format!("{number}")).collect();
    for names in names.chunks(256) {
        let requests: Vec<_> = names
            .iter()
            .enumerate()
            .map(|(at, name)| match at % 4 {
                0 => check(name, "alice"),
                _ => Request::check(b"/api/x", name.as_bytes()),
            })
            .collect();
        assert!(client.decide_all(&requests).iter().all(Result::is_ok));
    }
    for _ in 0..200 {
        node.client(Listener::Udp).decide(&check("/login", "ports"));
    }
    let mut fastest = Duration::MAX;
    for _ in 0..3 {
        let stopwatch = Stopwatch::start();
        let after = node.metrics();
        fastest = fastest.min(stopwatch.elapsed());
        assert_eq!(series_of(&after), series_of(&before));
        assert_eq!(after.sum("rlnode_unmatched_total", &[]), 20_480 / 4);
    }
    assert!(fastest < Duration::from_millis(100), "a scrape took {fastest:?}");
}

/// The series names, except histogram buckets, which appear only once they have samples.
fn series_of(metrics: &Metrics) -> Vec<String> {
    let is_steady = |name: &&str| !name.contains("_bucket");
    metrics.names().into_iter().filter(is_steady).map(str::to_owned).collect()
}

/// MT-03: at each listener, the outcomes sum to the number of calls, whatever their costs. Peeks
/// have their own outcome.
#[test]
fn every_check_is_counted_once() {
    let node = Node::start(&Config::of_rate("10/h").with_refunds());
    for listener in Listener::ALL {
        let mut client = node.client(listener);
        for _ in 0..100 {
            client.decide(&check("", "shared"));
        }
        for _ in 0..10 {
            client.decide(&check("", "shared").with_op(Op::Peek));
            assert!(client.try_decide(&check("", "")).is_err());
        }
        let own = format!("{listener:?}");
        for _ in 0..4 {
            client.decide(&check("", &own).with_cost(3));
        }
        client.decide(&check("", &own).with_op(Op::Debit).with_cost(2));
        client.decide(&check("", &own).with_op(Op::Refund).with_cost(2));
    }
    // Protocol errors do not count as checks.
    for _ in 0..10 {
        node.client(Listener::Stream).send(b"GET / HTTP/1.1\r\n\r\n").expect("it is sent");
        let refused = node.connection().request("POST", "/v1/check", &[], b"{");
        assert_eq!(refused.status, 400);
    }
    // The stream client did not wait for replies, so the counter may lag.
    wait_until("every fault is counted", PATIENCE, || {
        node.metrics().errors("stream", "malformed") == 10
    });
    let metrics = node.metrics();
    let mut passed = 0;
    for (listener, listeners) in [("udp", 1), ("stream", 1), ("seqpacket", 1), ("http", 2)] {
        let (allowed, denied) =
            (metrics.checks(listener, "allowed"), metrics.checks(listener, "denied"));
        assert_eq!(allowed + denied, 104 * listeners, "{listener}");
        assert_eq!(metrics.checks(listener, "error"), 10 * listeners, "{listener}");
        assert_eq!(metrics.checks(listener, "peek"), 10 * listeners, "{listener}");
        assert_eq!(metrics.checks(listener, "debit"), listeners, "{listener}");
        assert_eq!(metrics.checks(listener, "refund"), listeners, "{listener}");
        assert_eq!(metrics.errors(listener, "bad_check"), 10 * listeners, "{listener}");
        passed += allowed;
    }
    assert_eq!(passed, 10 + 3 * 5);
    assert_eq!(metrics.errors("stream", "malformed"), 10);
    assert_eq!(metrics.errors("http", "malformed"), 10);
    let of_limit = |outcome| {
        let labels = [("limit", "per-key"), ("outcome", outcome)];
        metrics.sum("rlnode_decisions_total", &labels)
    };
    assert_eq!(of_limit("allowed"), passed);
    assert_eq!(of_limit("denied"), 104 * 5 - passed);
    assert_eq!(of_limit("peek"), 10 * 5);
}

/// MT-03: `/v1/auth` uses the same counters as other checks.
#[test]
fn auth_requests_are_counted() {
    let node = Node::start(&Config::of_rate("10/h"));
    let mut connection = node.connection();
    for _ in 0..30 {
        connection.get("/v1/auth?key=alice");
    }
    connection.get("/v1/auth?kye=alice");
    let metrics = node.metrics();
    assert_eq!(metrics.checks("http", "allowed"), 10);
    assert_eq!(metrics.checks("http", "denied"), 20);
    assert_eq!(metrics.errors("http", "malformed"), 1);
    assert_eq!(metrics.sum("rlnode_units_total", &[("limit", "per-key")]), 10);
}

/// MT-04: the series for unused limits and for errors exist from the start.
#[test]
fn every_series_starts_at_0() {
    let node = Node::start(&Config::new(TWO_LIMITS));
    let start = node.metrics();
    for limit in ["api", "login"] {
        for outcome in ["allowed", "denied"] {
            let labels = [("limit", limit), ("outcome", outcome)];
            assert_eq!(start.sum("rlnode_decisions_total", &labels), 0);
        }
    }
    for listener in Listener::ALL {
        assert_eq!(start.checks(listener.label(), "allowed"), 0);
        assert_eq!(start.errors(listener.label(), "malformed"), 0);
    }
    assert_eq!(start.sum("rlnode_build_info", &[("version", env!("CARGO_PKG_VERSION"))]), 1);
    assert_eq!(start.sum("rlnode_build_info", &[("node", "n1")]), 1);

    node.client(Listener::Udp).decide(&check("/login", "alice"));
    let after = node.metrics();
    assert_eq!(after.sum("rlnode_decisions_total", &[("limit", "login")]), 1);
    assert_eq!(after.sum("rlnode_decisions_total", &[("limit", "api")]), 0);
    assert_eq!(series_of(&after), series_of(&start));
}

/// `GET /v1/status` has the same figures as the metrics.
#[test]
fn status_reports_the_counters() {
    let node = Node::start(&Config::of_rate("10/h"));
    for _ in 0..12 {
        node.client(Listener::Stream).decide(&check("", "alice"));
    }
    let status = node.status();
    assert_eq!(status["node"], "n1");
    assert_eq!(status["readiness"], "ready");
    assert_eq!(status["freshness"], "alone");
    assert_eq!(status["entries"], 1);
    assert_eq!(status["limits"][0]["name"], "per-key");
    assert_eq!(status["limits"][0]["allowed"], 10);
    assert_eq!(status["limits"][0]["denied"], 2);
    assert_eq!(status["limits"][0]["units"], 10);
    let listeners = status["doors"].as_array().expect("a list of listeners");
    let stream = listeners
        .iter()
        .find(|listener| listener["door"] == "stream")
        .expect("the stream listener");
    assert_eq!(stream["checks"]["allowed"], 10);
    assert_eq!(stream["addresses"][0], node.stream_path().display().to_string());
}

#[test]
fn the_key_of_an_unnamed_override_is_no_label() {
    let node = Node::start(&Config::new(
        r#"
        [[limit]]
        name = "by-key"
        rate = "1/s"
        override = [{ keys = ["sk-secret"], rate = "2/s" }, { attributes = { plan = "pro" }, rate = "3/s" }]

        [[limit]]
        name = "by-attribute"
        rate = "1/s"
        override = [{ attributes = { Api-Key = "sk-secret" }, rate = "2/s" }]

        [[limit]]
        name = "by-token"
        key = "{token}"
        rate = "1/s"
        override = [{ attributes = { token = "sk-secret" }, rate = "2/s" }]
        "#,
    ));
    let text = node.connection().get("/metrics").text();
    assert!(!text.contains("sk-secret"), "{text}");
    assert!(["by-key/~", "by-token/~", "by-key/~2"].iter().all(|it| text.contains(it)), "{text}");
}
