//! Sends requests to all routes, as the listener does.

use axum::body::{Body, to_bytes};
use axum::http::{Method, Request as HttpRequest};
use serde_json::{Value, json};
use serving::listener::http::HttpService;
use serving::listener::http::routes::{self, BODY_BYTES_MAX};
use serving::node::scripted::Scripted;
use serving::node::{NodeReadiness, Submission};
use tower::ServiceExt;

use super::*;

struct Answer {
    status: StatusCode,
    headers: HeaderMap,
    body: String,
}

impl Answer {
    fn json(&self) -> Value {
        serde_json::from_str(&self.body).expect(&self.body)
    }

    fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(|value| value.to_str().expect("text"))
    }
}

async fn send(node: &Arc<Node>, method: Method, path: &str, body: impl Into<Body>) -> Answer {
    let request = HttpRequest::builder().method(method).uri(path).header("host", "x");
    let service = HttpService::new(Arc::clone(node), router);
    let response = service.answer(request.body(body.into()).expect("a request")).await;
    let (parts, body) = response.into_parts();
    let bytes = to_bytes(body, usize::MAX).await.expect("a body");
    let body = String::from_utf8(bytes.to_vec()).expect("text");
    Answer { status: parts.status, headers: parts.headers, body }
}

async fn get_of(node: &Arc<Node>, path: &str) -> Answer {
    send(node, Method::GET, path, Body::empty()).await
}

#[tokio::test]
async fn allowed_and_denied_checks_both_get_200() {
    let node = Node::with_burst(1);
    let body = r#"{"endpoint":"GET /","key":"alice"}"#;
    let allowed = send(&node, Method::POST, "/v1/check", body).await;
    assert_eq!((allowed.status, allowed.json()["allowed"].as_bool()), (StatusCode::OK, Some(true)));
    let denied = send(&node, Method::POST, "/v1/check", body).await;
    assert_eq!(denied.status, StatusCode::OK);
    let json = denied.json();
    assert_eq!(json["allowed"], false);
    assert_eq!(json["limit_name"], "per-key");
    assert_eq!(json["limit"], 1);
    assert_eq!(json["remaining"], 0);
    assert_eq!(json["reason"], "limit");
    assert_eq!(json["freshness"], "alone");
    let retry_after_ms = json["retry_after_ms"].as_u64().expect("a wait");
    assert!((3_590_000..=3_600_000).contains(&retry_after_ms), "{retry_after_ms}");
    assert!(json.get("details").is_none());
}

#[tokio::test]
async fn a_batch_is_answered_in_order_and_one_bad_check_stops_no_other() {
    let node = Node::with_burst(1);
    let body = r#"{"checks":[{"key":"a"},{"key":""},{"key":"a","details":true}]}"#;
    let answer = send(&node, Method::POST, "/v1/check", body).await;
    let decisions = answer.json()["decisions"].clone();
    assert_eq!(decisions[0]["allowed"], true);
    assert!(decisions[1]["error"].as_str().is_some_and(|error| error.contains("empty")));
    assert_eq!(decisions[2]["allowed"], false);
    assert_eq!(decisions[2]["details"][0]["limit_name"], "per-key");
    assert_eq!(node.counters().frames(ListenerKind::Http), 1);
}

#[tokio::test]
async fn why_predicts_the_decision_and_changes_nothing() {
    let node = Node::with_burst(2);
    node.set_readiness(NodeReadiness::Ready);
    let check = async || send(&node, Method::POST, "/v1/check", r#"{"key":"alice"}"#).await;
    check().await;
    let before = (node.limiter().counts(), node.limiter().usage());
    // The questions count as requests of their caller, and as nothing else.
    let metrics = async || {
        let text = get_of(&node, "/metrics").await.body;
        text.lines().filter(|it| !it.starts_with("rlnode_caller_requests")).collect::<String>()
    };
    let metrics_before = metrics().await;
    for key in ["alice", "bob"] {
        let explained = get_of(&node, &format!("/v1/why?endpoint=GET%20/&key={key}")).await;
        assert_eq!(explained.status, StatusCode::OK, "{}", explained.body);
        let applied = &explained.json()["limits"][0]["applied"];
        let level = if key == "alice" { 1 } else { 2 };
        assert_eq!(applied["bucket"]["level"], level, "{applied}");
        assert_eq!(applied["bucket"]["has_entry"], key == "alice");
        assert_eq!(explained.json()["next"]["allowed"], true);
    }
    assert_eq!((node.limiter().counts(), node.limiter().usage()), before);
    assert_eq!(metrics().await, metrics_before);
    check().await;
    let explained = get_of(&node, "/v1/why?key=alice").await.json();
    assert_eq!(
        (&explained["next"]["allowed"], &explained["next"]["reason"]),
        (&json!(false), &json!("limit"))
    );
    // The check comes a moment later, so its wait cannot exceed the predicted one.
    let waits_ms = |json: &Value| json["retry_after_ms"].as_u64().expect("a wait");
    let (submitted, explained) = (waits_ms(&check().await.json()), waits_ms(&explained["next"]));
    assert!(submitted > 0 && submitted <= explained, "{submitted} and {explained}");
}

#[tokio::test]
async fn why_parses_the_gateway_query_and_explains_errors() {
    let node = Node::with_burst(1);
    node.set_readiness(NodeReadiness::Ready);
    for (query, want) in [
        ("", "there is no key"),
        ("key=", "the key is empty"),
        ("key=a&deny=403", "leave them out"),
        ("key=a&max_wait_ms=5", "leave them out"),
        ("key=a&kee=b", "unknown parameter `kee`"),
    ] {
        let answer = get_of(&node, &format!("/v1/why?{query}")).await;
        assert_eq!(answer.status, StatusCode::BAD_REQUEST, "{query}");
        assert!(answer.body.contains(want), "{query}: {}", answer.body);
    }
    let costly = get_of(&node, "/v1/why?key=a&cost=2").await.json();
    assert_eq!(costly["next"]["retry_after_ms"], Value::Null);
    assert_eq!(costly["limits"][0]["applied"]["cost"], 2);
}

#[tokio::test]
async fn why_reports_deferred_checks_and_peers() {
    let (node, peer) = Scripted::node(10);
    let request = limiter::Request::check(b"GET /", b"alice");
    let now_ns = node.clock().now_ns();
    for _ in 0..5 {
        let _ = node.decide(now_ns, &request, ListenerKind::Udp);
    }
    let deferred = node.submit(now_ns, &request, ListenerKind::Udp, None);
    let Ok(Submission::Deferred(deferred)) = deferred else { panic!("the check must be deferred") };
    let explained = get_of(&node, "/v1/why?endpoint=GET%20/&key=alice").await.json();
    let bucket = &explained["limits"][0]["applied"]["bucket"];
    // The deferred check has reserved its unit, but no peer knows of that yet.
    let names = ["held", "reserved", "allowance", "in_flight", "remaining"];
    assert_eq!(names.map(|name| &bucket[name]), [1, 1, 5, 5, 5], "{bucket}");
    assert_eq!(
        (&explained["next"]["reason"], &explained["next"]["may_wait"]),
        (&json!("share"), &json!(true))
    );
    assert_eq!(explained["cluster"]["peers"][0]["unacknowledged"], 1);
    drop(deferred);
    let explained = get_of(&node, "/v1/why?endpoint=GET%20/&key=alice").await.json();
    assert_eq!(explained["limits"][0]["applied"]["bucket"]["held"], 0);
    peer.set_ready(false);
    let explained = get_of(&node, "/v1/why?key=alice").await.json();
    assert_eq!((&explained["next"], &explained["readiness"]), (&Value::Null, &json!("starting")));
}

#[tokio::test]
async fn a_bad_body_is_answered_with_a_problem_and_charges_nothing() {
    let node = Node::with_burst(1);
    for body in ["", "{", r#"{"key":"a","cost":-1}"#, r#"{"key":""}"#] {
        let answer = send(&node, Method::POST, "/v1/check", body).await;
        assert_eq!(answer.status, StatusCode::BAD_REQUEST, "{body}");
        assert_eq!(answer.header("content-type"), Some("application/problem+json"));
        assert_eq!(answer.json()["status"], 400);
    }
    assert_eq!(node.counters().faults(ListenerKind::Http, ListenerFault::Malformed), 3);
    assert_eq!(node.limiter().counts().rules[0].units, 0);
}

#[tokio::test]
async fn a_body_that_is_too_long_is_refused() {
    let node = Node::with_burst(1);
    let body = format!(r#"{{"key":"a"{}}}"#, " ".repeat(BODY_BYTES_MAX));
    let answer = send(&node, Method::POST, "/v1/check", body).await;
    assert_eq!(answer.status, StatusCode::PAYLOAD_TOO_LARGE);
    assert_eq!(node.counters().faults(ListenerKind::Http, ListenerFault::TooLarge), 1);
}

#[tokio::test]
async fn a_gateway_gets_200_then_429_with_headers() {
    let node = Node::with_burst(1);
    let allowed = get_of(&node, "/v1/auth?key=alice&endpoint=GET%20/").await;
    assert_eq!(allowed.status, StatusCode::OK);
    assert_eq!(allowed.header("x-ratelimit-limit"), Some("1"));
    assert_eq!(allowed.header("x-ratelimit-remaining"), Some("0"));
    assert_eq!(allowed.header("ratelimit"), Some("\"per-key\";r=0;t=3600"));
    assert_eq!(allowed.header("ratelimit-policy"), Some("\"per-key\";q=1;w=3600"));
    assert_eq!(allowed.header("retry-after"), None);
    assert_eq!(allowed.header("cache-control"), Some("no-store"));

    let denied = get_of(&node, "/v1/auth?key=alice").await;
    assert_eq!(denied.status, StatusCode::TOO_MANY_REQUESTS);
    assert_eq!(denied.header("retry-after"), Some("3600"));
    assert_eq!(denied.header("content-type"), Some("application/problem+json"));
    let problem = denied.json();
    assert_eq!(problem["type"], "https://iana.org/assignments/http-problem-types#quota-exceeded");
    assert_eq!(problem["violated-policies"], json!(["per-key"]));
    assert_eq!(problem["status"], 429);

    let forbidden = get_of(&node, "/v1/auth?key=alice&deny=403").await;
    assert_eq!(forbidden.status, StatusCode::FORBIDDEN);
    assert_eq!(forbidden.header("retry-after"), Some("3600"));
    assert_eq!(forbidden.body, "", "a gateway would close the connection");
}

#[tokio::test]
async fn a_wrong_method_gets_405_with_the_allowed_methods() {
    let node = Node::with_burst(1);
    for (method, path, allow) in [
        (Method::GET, "/v1/check", "POST"),
        (Method::POST, "/v1/auth?key=a", "GET"),
        (Method::HEAD, "/v1/auth?key=a", "GET"),
        (Method::DELETE, "/v1/status", "GET,HEAD"),
    ] {
        let answer = send(&node, method.clone(), path, Body::empty()).await;
        assert_eq!(answer.status, StatusCode::METHOD_NOT_ALLOWED, "{method} {path}");
        assert_eq!(answer.header("allow"), Some(allow), "{method} {path}");
    }
    assert_eq!(node.limiter().counts().rules[0].units, 0);
    assert_eq!(get_of(&node, "/nowhere").await.status, StatusCode::NOT_FOUND);
}

#[tokio::test]
async fn readiness_follows_the_node_and_a_stop_ends_connections() {
    let node = Node::with_burst(1);
    assert_eq!(get_of(&node, "/readyz").await.status, StatusCode::SERVICE_UNAVAILABLE);
    node.set_readiness(NodeReadiness::Ready);
    let ready = get_of(&node, "/readyz").await;
    assert_eq!((ready.status, &*ready.body), (StatusCode::OK, "ready\n"));
    assert_eq!(ready.header("connection"), None);
    node.set_readiness(NodeReadiness::Stopping);
    let stopping = get_of(&node, "/readyz").await;
    assert_eq!(stopping.status, StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!(stopping.header("connection"), Some("close"));
    assert_eq!(get_of(&node, "/livez").await.status, StatusCode::OK);
}

#[tokio::test]
async fn status_counts_decisions_and_deserialises() {
    let node = Node::with_burst(1);
    get_of(&node, "/v1/auth?key=alice").await;
    get_of(&node, "/v1/auth?key=alice").await;
    let answer = get_of(&node, "/v1/status").await;
    let status: NodeStatusJson = serde_json::from_str(&answer.body).expect("a status");
    assert_eq!(status.limits[0].name, "per-key");
    assert_eq!((status.limits[0].allowed, status.limits[0].denied), (1, 1));
    assert_eq!(status.store.entries, 1);
    let http =
        status.listeners.iter().find(|status| status.listener == "http").expect("the listener");
    assert_eq!((http.frames, http.checks["allowed"], http.checks["denied"]), (2, 1, 1));
}

#[tokio::test]
async fn metrics_come_in_the_format_that_is_accepted() {
    let node = Node::with_burst(1);
    let answer = get_of(&node, "/metrics").await;
    assert_eq!(answer.header("content-type"), Some("text/plain; version=0.0.4; charset=utf-8"));
    assert!(answer.body.contains("rlnode_unmatched_total 0"));
}

#[tokio::test]
async fn deferred_checks_of_a_body_wait_together_and_others_overtake_them() {
    let (node, peer) = Scripted::node(10);
    let many = vec![json!({"key": "bob", "max_wait_ms": 1_000}); 7];
    let body = json!({ "checks": many }).to_string();
    let submitted = tokio::spawn({
        let node = Arc::clone(&node);
        async move { send(&node, Method::POST, "/v1/check", body).await }
    });
    tokio::task::yield_now().await;
    let other = send(&node, Method::POST, "/v1/check", r#"{"key":"alice"}"#).await;
    assert_eq!(other.json()["allowed"], true);
    while !submitted.is_finished() {
        peer.acknowledge();
        tokio::task::yield_now().await;
    }
    let decisions = submitted.await.expect("no panic").json()["decisions"].clone();
    let left: Vec<_> = (0..7).map(|i| decisions[i]["remaining"].as_u64()).collect();
    assert_eq!(left, (3..10).rev().map(Some).collect::<Vec<_>>(), "{decisions}");
    assert_eq!(decisions[0]["freshness"], other.json()["freshness"]);
}

#[tokio::test]
async fn a_wait_of_0_is_denied_at_once_with_the_reason_share() {
    let (node, _peer) = Scripted::node(10);
    let body = r#"{"key":"bob","cost":6,"max_wait_ms":0}"#;
    let denied = send(&node, Method::POST, "/v1/check", body).await;
    assert_eq!(denied.json()["reason"], "share");
    assert_eq!(denied.json()["remaining"], 10);
}

#[tokio::test]
async fn a_node_that_starts_answers_503_and_decides_nothing() {
    let (node, peer) = Scripted::node(10);
    peer.set_ready(false);
    let answers = [
        send(&node, Method::POST, "/v1/check", r#"{"key":"a"}"#).await,
        send(&node, Method::POST, "/v1/check", r#"{"checks":[{"key":"a"},{"key":""}]}"#).await,
        get_of(&node, "/v1/auth?key=a").await,
        get_of(&node, "/readyz").await,
    ];
    for answer in &answers {
        assert_eq!(answer.status, StatusCode::SERVICE_UNAVAILABLE, "{}", answer.body);
    }
    assert!(answers[0].body.contains("does not have the cluster's usage"), "{}", answers[0].body);
    assert_eq!(answers[3].body, "starting\n");
    assert_eq!(node.counters().faults(ListenerKind::Http, ListenerFault::Starting), 4);
    assert_eq!(node.limiter().counts().rules[0].units, 0);
}

#[tokio::test]
async fn only_an_operator_may_forget_and_only_in_a_cluster() {
    let node = Node::with_burst(1);
    let path = "/v1/nodes/edge-3/forget";
    let refused = send(&node, Method::POST, path, Body::empty()).await;
    assert_eq!(refused.status, StatusCode::FORBIDDEN);
    assert!(refused.body.contains("at its unix socket"), "{}", refused.body);
    assert_eq!(get_of(&node, path).await.status, StatusCode::METHOD_NOT_ALLOWED);

    let request = HttpRequest::post(path).body(Body::empty()).expect("a request");
    let response = routes::router(Arc::clone(&node), router)
        .layer(HttpClient::operator())
        .oneshot(request)
        .await;
    let response = response.expect("an answer");
    assert_eq!(response.status(), StatusCode::CONFLICT);
    let body = to_bytes(response.into_body(), usize::MAX).await.expect("a body");
    let body = String::from_utf8(body.to_vec()).expect("text");
    assert!(body.contains("`edge-3`: this node is in no cluster"), "{body}");
}
