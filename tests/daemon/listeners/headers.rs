//! The response headers of `/v1/auth`: presence, units and values.

use std::time::Duration;

use testkit::time::unix_ms;
use testkit::{Config, Listener, Node, Stopwatch, check, pause};

/// HD-01: both allowed and denied responses carry the reset time, which grows with usage.
#[test]
fn every_response_reports_the_reset() {
    let node =
        Node::start(&Config::new("[[limit]]\nname = \"slow\"\nrate = \"1/10s\"\nburst = 5\n"));
    let mut connection = node.connection();
    let stopwatch = Stopwatch::start();
    for (call, spent) in [1, 2, 3, 4, 5, 5].into_iter().enumerate() {
        let sent_at_ms = unix_ms();
        let response = connection.get("/v1/auth?key=alice");
        let elapsed_ms = stopwatch.elapsed_ms();
        let is_allowed = call < 5;
        assert_eq!(response.status, if is_allowed { 200 } else { 429 });
        assert_eq!(response.number("X-RateLimit-Limit"), 5);
        assert_eq!(response.number("X-RateLimit-Remaining"), 5 - spent);
        assert_eq!(response.header("Retry-After").is_some(), !is_allowed);
        assert_eq!(response.header("RateLimit-Policy"), Some("\"slow\";q=5;w=50"));

        // `t` is the time until the next unit, however many are missing.
        let reset_s = spent * 10;
        let in_ms = 10_000_u64;
        let least_s = in_ms.saturating_sub(elapsed_ms).div_ceil(1_000);
        let left = response.header("RateLimit").expect("the header");
        let start = format!("\"slow\";r={};t=", 5 - spent);
        let t: u64 = left.strip_prefix(&start).expect(left).parse().expect("whole seconds");
        assert!((least_s..=in_ms / 1_000).contains(&t), "{left}");
        if !is_allowed {
            assert_eq!(response.number("Retry-After"), t);
        }

        // HD-02: this header is a Unix time in seconds. The tolerance covers clock skew.
        let reset_at_s = response.number("X-RateLimit-Reset");
        let expected_s = (sent_at_ms + reset_s * 1_000 - elapsed_ms) / 1_000;
        assert!(reset_at_s.abs_diff(expected_s) <= 2, "{reset_at_s}, expected {expected_s}");
    }
}

/// HD-02: every listener reports the same reset time, and a check passes at that time.
#[test]
fn the_reset_is_accurate_and_in_the_right_unit() {
    let node = Node::start(&Config::new(
        "[[limit]]\nname = \"second\"\nattributes = { per = \"s\" }\nrate = \"1/s\"\n\
         [[limit]]\nname = \"minute\"\nattributes = { per = \"m\" }\nrate = \"1/60s\"\n\
         [[limit]]\nname = \"month\"\nattributes = { per = \"d\" }\nrate = \"1/30d\"\n",
    ));
    for (per, window_ms) in [("s", 1_000), ("m", 60_000), ("d", 2_592_000_000)] {
        for listener in Listener::ALL {
            let key = format!("{listener:?}");
            let sent_at_ms = unix_ms();
            let request = check("", &key).with_attribute(b"per", per.as_bytes());
            let answer = node.client(listener).decide(&request);
            assert_eq!(answer.reset_after_ms, Some(window_ms), "{listener:?}");
            let reset_at_ms = answer.reset_at_ms.expect("a date");
            let expected = sent_at_ms + window_ms;
            // The node samples the wall clock only once a second.
            assert!((expected - 1_000..expected + 2_000).contains(&reset_at_ms), "{listener:?}");
        }
    }
    let mut connection = node.connection();
    let first = connection.get("/v1/auth?key=auth&attr.per=s");
    let at_ms = first.number("X-RateLimit-Reset") * 1_000;
    assert_eq!(connection.get("/v1/auth?key=auth&attr.per=s").status, 429);
    pause(Duration::from_millis(at_ms.saturating_sub(unix_ms())));
    assert_eq!(connection.get("/v1/auth?key=auth&attr.per=s").status, 200);
}

/// HD-03: `Retry-After` is a whole number above 0 on each denial, and never on a success.
#[test]
fn retry_after_is_whole_and_above_0_on_each_denial() {
    let node = Node::start(&Config::of_rate("1/s"));
    let (allowed, denied) = allowed_and_denied(&node, Duration::from_millis(3_500));
    assert_eq!(allowed, 4, "at 0, 1, 2 and 3 seconds");
    assert!(denied > 100, "{denied}");
}

/// Checks one key repeatedly for `time`, and returns the allowed and denied counts. Asserts that
/// `Retry-After` is 1 on every denial and absent otherwise.
pub(crate) fn allowed_and_denied(node: &Node, time: Duration) -> (u64, u64) {
    let mut connection = node.connection();
    let stopwatch = Stopwatch::start();
    let (mut allowed, mut denied) = (0, 0);
    while stopwatch.elapsed() < time {
        let response = connection.get("/v1/auth?key=alice");
        match response.status {
            200 => {
                assert_eq!(response.header("Retry-After"), None);
                allowed += 1;
            }
            429 => {
                assert_eq!(response.header("Retry-After"), Some("1"));
                denied += 1;
            }
            other => panic!("{other}: {response:?}"),
        }
    }
    (allowed, denied)
}

/// HD-06: by default, callers that are denied together get the same exact wait.
#[test]
fn waits_have_no_jitter() {
    let node = Node::start(&Config::of_rate("1/60s"));
    let mut client = node.client(Listener::Stream);
    for chunk in 0..80 {
        let keys: Vec<String> = (0..125).map(|number| format!("{chunk}-{number}")).collect();
        let twice: Vec<_> = keys.iter().chain(&keys).map(|key| check("", key)).collect();
        let stopwatch = Stopwatch::start();
        let answers = client.decide_all(&twice);
        for answer in &answers[125..] {
            let answer = answer.as_ref().expect("a decision");
            assert!(!answer.allowed);
            stopwatch.assert_rest(answer.retry_after_ms, 60_000);
        }
    }
}

/// The deciding limit comes first, and supplies the values of the `X-RateLimit` headers.
#[test]
fn every_limit_that_applied_is_listed() {
    let node = Node::start(&Config::new(
        "[[limit]]\nname = \"wide\"\nkey = \"*\"\nrate = \"1000/h\"\n\
         [[limit]]\nname = \"narrow\"\nrate = \"2/h\"\n\
         [[limit]]\nname = \"watched\"\nrate = \"1/h\"\nshadow = true\n",
    ));
    let mut connection = node.connection();
    for (status, left) in [(200, 1), (200, 0), (429, 0)] {
        let response = connection.get("/v1/auth?key=alice");
        assert_eq!(response.status, status);
        assert_eq!(response.number("X-RateLimit-Limit"), 2);
        assert_eq!(response.number("X-RateLimit-Remaining"), left);
        let policy = "\"narrow\";q=2;w=3600, \"wide\";q=1000;w=3600";
        assert_eq!(response.header("RateLimit-Policy"), Some(policy));
        if status == 429 {
            assert_eq!(response.json()["violated-policies"], serde_json::json!(["narrow"]));
        }
    }
}

/// The node asks the limiter only for what the dialects and the body need.
#[test]
fn each_dialect_and_kind_of_denial_gets_its_limits() {
    let limits = "[[limit]]\nname = \"wide\"\nrate = \"9/h\"\n\
                  [[limit]]\nname = \"narrow\"\nrate = \"1/h\"\n";
    for (dialect, policy) in [
        ("ratelimit", Some("\"narrow\";q=1;w=3600, \"wide\";q=9;w=3600")),
        ("ratelimit-06", Some("1;w=3600, 9;w=3600")),
        ("x-ratelimit", None),
    ] {
        let node = Node::start(&Config::new(limits).top(&format!("headers = [\"{dialect}\"]")));
        let mut connection = node.connection();
        for (deny, status) in [(403, 200), (403, 403), (429, 429)] {
            let response = connection.get(&format!("/v1/auth?key=alice&deny={deny}"));
            assert_eq!((response.status, response.header("RateLimit-Policy")), (status, policy));
            if status == 429 {
                assert_eq!(response.json()["violated-policies"], serde_json::json!(["narrow"]));
            }
        }
    }
}

/// Calendar months differ in length.
#[test]
fn the_policy_reports_the_length_of_the_current_window() {
    let node = Node::start(&Config::new(
        "[[limit]]\nname = \"month\"\nattributes = { per = \"month\" }\n\
         algorithm = \"fixed-window\"\nlimit = \"1000 per calendar-month\"\n\
         [[limit]]\nname = \"log\"\nattributes = { per = \"log\" }\n\
         algorithm = \"sliding-log\"\nlimit = \"5 per 15m\"\n\
         [[limit]]\nname = \"sliding\"\nattributes = { per = \"sliding\" }\n\
         algorithm = \"sliding-window\"\nlimit = \"100 per min\"\n",
    ));
    let mut connection = node.connection();
    let mut policy = |per: &str| {
        let response = connection.get(&format!("/v1/auth?key=k&attr.per={per}"));
        assert_eq!(response.status, 200);
        assert_eq!(
            response.number("X-RateLimit-Remaining") + 1,
            response.number("X-RateLimit-Limit")
        );
        response.header("RateLimit-Policy").expect("the header").to_owned()
    };
    assert_eq!(policy("log"), "\"log\";q=5;w=900");
    assert_eq!(policy("sliding"), "\"sliding\";q=100;w=60");
    let months = [28, 29, 30, 31].map(|days| format!("\"month\";q=1000;w={}", days * 86_400));
    let month = policy("month");
    assert!(months.contains(&month), "{month}");
}

const SECONDARY: &str = "[[limit]]\nname = 'hourly'\nrate = '50/h'\n\
                         [[limit]]\nname = 'secondary'\nrate = '1/h'\nheaders = false\n";

#[test]
fn a_limit_without_headers_shows_only_in_the_wait_of_its_denial() {
    for dialects in ["['x-ratelimit', 'ratelimit']", "['x-ratelimit', 'ratelimit-06']"] {
        let node = Node::start(&Config::new(SECONDARY).top(&format!("headers = {dialects}")));
        let forwarded =
            [("X-Forwarded-Method", "GET"), ("X-Forwarded-Uri", "/"), ("X-Forwarded-For", "::2")];
        for (target, headers) in [("/v1/auth?key=a", &[][..]), ("/v1/request", &forwarded)] {
            let [passed, denied] =
                [(); 2].map(|()| node.connection().request("GET", target, headers, b""));
            assert_eq!((passed.status, passed.number("X-RateLimit-Limit")), (200, 50), "{target}");
            let policy = passed.header("RateLimit-Policy").expect("a list");
            assert!(policy.contains("50;w=3600") && !policy.contains(','), "{policy}");
            assert_eq!((denied.status, denied.header("Retry-After").is_some()), (429, true));
            let names = ["X-RateLimit-Limit", "RateLimit", "RateLimit-Limit", "RateLimit-Policy"];
            assert_eq!(names.map(|it| denied.header(it)), [None; 4], "{target}");
        }
    }
}

#[test]
fn a_frame_tells_a_middleware_when_to_hide_the_quota() {
    for (top, expected) in [("", [false, true]), ("headers = 'none'", [true, true])] {
        let node = Node::start(&Config::new(SECONDARY).top(top));
        let mut frame = Vec::new();
        let mut writer = wire::RequestWriter::new(&mut frame, 1);
        writer.want_headers(true);
        writer.check(&check("", "a"), None).unwrap();
        writer.finish();
        let mut client = node.client(Listener::Udp);
        let hidden = [50, 1].map(|limit| {
            client.send(&frame).unwrap();
            let bytes = client.receive().unwrap();
            let Ok(wire::ServerFrame::Reply(reply)) = wire::decode_reply(&bytes) else { panic!() };
            let answer = reply.answers().next().unwrap().unwrap();
            let fields = answer.header_values().unwrap();
            assert_eq!((answer.limit, fields.state.is_empty()), (Some(limit), fields.hides_quota));
            fields.hides_quota
        });
        assert_eq!(hidden, expected, "{top}");
    }
}
