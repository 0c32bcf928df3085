//! Tests that docs/openapi.json and the tables of docs/reference/http.md list exactly the names
//! that the code accepts and returns.

use std::sync::Arc;

use axum::body::{Body, to_bytes};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Request, header};
use compact::SortedSet;
use serde_json::Value;
use serving::listener::http::guard::HttpClient;
use serving::listener::http::header_timeout::HEADER_TIMEOUT;
use serving::listener::http::reservation_body::{ParsedReserve, ParsedSettlement};
use serving::listener::http::{HttpService, check, parse_forwarded, routes};
use serving::node::Node;
use serving::node::labels::{CheckOutcome, ListenerFault, ListenerKind};
use serving::node::scripted::Scripted;
use tower::ServiceExt;

const MANUAL: &str = include_str!("../../../../docs/reference/http.md");
const CONTRACT: &str = include_str!("../../../../docs/openapi.json");

/// The first name in backticks in each row of the manual's `table`.
fn documented(table: &str) -> SortedSet<String> {
    let rows = markers::rows(MANUAL, table);
    rows.iter().filter_map(|row| row[0].split('`').nth(1)).map(ToOwned::to_owned).collect()
}

/// The full path of every field of the contract's schema `name`, after `prefix`. Paths that start
/// with one of `absent` are left out, because the test's response does not have them.
fn described(name: &str, prefix: &str, absent: &[&str]) -> SortedSet<String> {
    let contract: Value = serde_json::from_str(CONTRACT).expect("json");
    let mut fields = SortedSet::new();
    let mut pending = vec![(prefix.to_owned(), &contract["components"]["schemas"][name])];
    while let Some((path, schema)) = pending.pop() {
        if let Some(target) = schema["$ref"].as_str() {
            let pointer = target.trim_start_matches('#');
            pending.push((path.clone(), contract.pointer(pointer).expect(target)));
        }
        for list in ["allOf", "anyOf", "oneOf"] {
            let parts = schema[list].as_array().into_iter().flatten();
            pending.extend(parts.map(|part| (path.clone(), part)));
        }
        if let Some(items) = schema.get("items") {
            pending.push((format!("{}[].", path.trim_end_matches('.')), items));
        }
        for (field, inner) in schema["properties"].as_object().into_iter().flatten() {
            fields.insert(format!("{path}{field}"));
            pending.push((format!("{path}{field}."), inner));
        }
    }
    fields.retain(|field| !absent.iter().any(|start| field.starts_with(*start)));
    fields
}

/// The names that `text` has in backticks.
fn quoted(text: &str) -> SortedSet<String> {
    text.split('`').skip(1).step_by(2).map(ToOwned::to_owned).collect()
}

/// Collects the field names of `value` and of the elements of its arrays. With `has_paths`, the
/// latter get the prefix `list[].`.
fn members(value: &Value, prefix: &str, has_paths: bool, into: &mut SortedSet<String>) {
    for (name, member) in value.as_object().into_iter().flatten() {
        into.insert(format!("{prefix}{name}"));
        let inner = if has_paths { format!("{prefix}{name}[].") } else { String::new() };
        for element in member.as_array().into_iter().flatten() {
            members(element, &inner, has_paths, into);
        }
    }
}

async fn send(node: &Arc<Node>, mut request: Request<Body>) -> (HeaderMap, Value) {
    request.headers_mut().insert(header::HOST, HeaderValue::from_static("x"));
    let service = HttpService::new(Arc::clone(node), super::router);
    let (parts, body) = service.answer(request).await.into_parts();
    let body = to_bytes(body, usize::MAX).await.expect("a body");
    (parts.headers, serde_json::from_slice(&body).unwrap_or_default())
}

/// docs/openapi.json must have exactly the paths and methods of this listener.
#[tokio::test]
async fn the_contract_has_every_path_and_method_and_no_other() {
    let contract: Value = serde_json::from_str(CONTRACT).expect("json");
    let paths = contract["paths"].as_object().expect("paths");
    // An axum router cannot list its routes, so read them from the source.
    let source = [
        include_str!("mod.rs"),
        include_str!("../../../serving/src/listener/http/routes.rs"),
        include_str!("operations.rs"),
        include_str!("../../../serving/src/listener/http/reservations.rs"),
        include_str!("fleet.rs"),
    ]
    .concat();
    let routed: SortedSet<_> = source
        .split(".route(\"")
        .skip(1)
        .filter_map(|rest| rest.split('"').next())
        .map(ToOwned::to_owned)
        .collect();
    assert_eq!(paths.keys().cloned().collect::<SortedSet<_>>(), routed);
    let node = Node::with_burst(1);
    for (path, methods) in paths {
        let methods = methods.as_object().expect("methods");
        let described: Vec<_> = methods.keys().map(|it| it.to_uppercase()).collect();
        let uri = path.replace("{name}", "x");
        let router = routes::router(Arc::clone(&node), super::router).layer(HttpClient::operator());
        let request = Request::builder().method("DELETE").uri(uri).body(Body::empty());
        let response = router.oneshot(request.expect("a request")).await.expect("an answer");
        assert_eq!(response.status(), 405, "{path}");
        let allowed = response.headers()[header::ALLOW].to_str().expect("text");
        let allowed: Vec<_> = allowed.split(',').filter(|method| *method != "HEAD").collect();
        assert_eq!(allowed, described, "{path}");
    }
    let version = contract["info"]["version"].as_str();
    assert_eq!(version, Some(env!("CARGO_PKG_VERSION")));
}

#[tokio::test]
async fn the_contract_is_served() {
    let node = Node::with_burst(1);
    let (headers, served) = get(&node, "/v1/openapi.json").await;
    assert_eq!(headers[header::CONTENT_TYPE], "application/json");
    assert_eq!(served["openapi"], "3.1.0");
}

async fn get(node: &Arc<Node>, path: &str) -> (HeaderMap, Value) {
    send(node, Request::get(path).body(Body::empty()).expect("a request")).await
}

#[test]
fn every_field_of_a_request_is_documented_and_no_other() {
    let error = check::parse_body(br#"{"?":0}"#).expect_err("no field").to_string();
    let (_, taken) = error.split_once("expected one of ").expect("a list of fields");
    assert_eq!(documented("request-fields"), quoted(taken));
}

#[test]
fn every_field_of_a_reserve_and_a_settlement_is_documented_and_no_other() {
    const UNKNOWN: &[u8] = br#"{"?":0}"#;
    let taken = |error: Option<check::InvalidHttpRequest>| {
        let error = error.expect("no field").to_string();
        quoted(error.split_once("expected ").expect("a list of fields").1)
    };
    assert_eq!(described("Reserve", "", &[]), taken(ParsedReserve::from_body(UNKNOWN).err()));
    let parsers = [
        ParsedSettlement::from_commit,
        ParsedSettlement::from_release,
        ParsedSettlement::from_renew,
    ];
    for (schema, parse) in ["Commit", "Release", "Renew"].into_iter().zip(parsers) {
        assert_eq!(described(schema, "", &[]), taken(parse(UNKNOWN).err()), "{schema}");
    }
}

#[test]
fn every_parameter_of_a_gateway_is_documented_and_no_other() {
    let error = parse_forwarded("?=0", &HeaderMap::new()).expect_err("no parameter").to_string();
    let (_, taken) = error.split_once("expected ").expect("a list of parameters");
    let taken = taken.replace(" and ", ", ").split(", ").map(ToOwned::to_owned).collect();
    assert_eq!(documented("query-parameters"), taken);
}

#[tokio::test]
async fn every_field_of_an_answer_is_documented_and_no_other() {
    let node = Node::with_burst(1);
    let body = r#"{"checks":[{"key":"a","details":true},{"key":""}]}"#;
    let (_, answer) =
        send(&node, Request::post("/v1/check").body(body.into()).expect("text")).await;
    let mut given = SortedSet::new();
    members(&answer, "", true, &mut given);
    let of_commands = [
        "decisions[].left_out",
        "decisions[].more_left_out",
        "decisions[].by_attribute",
        "decisions[].per_node",
        "decisions[].last_plans",
    ];
    assert_eq!(described("Decisions", "", &of_commands), given);
}

#[tokio::test]
async fn every_header_and_field_of_a_denial_is_documented() {
    let node = Node::with_burst(1);
    get(&node, "/v1/auth?key=a").await;
    let (headers, problem) = get(&node, "/v1/auth?key=a").await;
    let general = [header::CONTENT_TYPE, header::CONTENT_LENGTH, header::CACHE_CONTROL];
    let given = headers.keys().filter(|name| !general.contains(name)).map(HeaderName::to_string);
    assert_eq!(documented("response-headers"), given.collect());

    let mut fields = SortedSet::new();
    members(&problem, "", false, &mut fields);
    assert!(fields.len() > 4, "{problem}");
    let paragraph = MANUAL.split("\n\n").find(|it| it.contains("`violated-policies`"));
    let named = quoted(paragraph.expect("the manual names that field"));
    let missing: Vec<_> = fields.difference(&named).cloned().collect();
    assert_eq!(missing, Vec::<String>::new());
}

#[tokio::test]
async fn every_field_of_the_status_is_documented_and_no_other() {
    let node = Node::with_burst(1);
    let (_, status) = get(&node, "/v1/status").await;
    let mut given = SortedSet::new();
    members(&status, "", true, &mut given);
    members(&status["file"], "file.", true, &mut given);
    members(&status["reservations"], "reservations.", true, &mut given);
    members(&status["process"], "process.", true, &mut given);
    members(&status["overload"], "overload.", true, &mut given);
    let absent =
        ["cluster", "storage", "audit", "exact", "customers[]", "ambiguous[]", "notices[]"];
    assert_eq!(described("Status", "", &absent), given);
}

#[tokio::test]
async fn every_field_of_the_cluster_is_documented_and_no_other() {
    let (node, _) = Scripted::node(1);
    let (_, status) = get(&node, "/v1/status").await;
    let mut given = SortedSet::new();
    // The keys of these maps are data: metric labels and entries of `peers`.
    let mut cluster = status["cluster"].clone();
    for object in ["refused", "refused_by_peers", "unresolved"] {
        cluster[object] = Value::Null;
    }
    members(&cluster, "cluster.", true, &mut given);
    let absent = [
        "cluster.cut_off.",
        "cluster.absent[]",
        "cluster.forgotten_members[]",
        "cluster.left_members[]",
    ];
    assert_eq!(described("Cluster", "cluster.", &absent), given);
}

#[test]
fn every_field_of_the_storage_is_documented_and_no_other() {
    let status =
        serde_json::to_value(serving::disk::storage::StorageStatus::default()).expect("JSON");
    let mut given = SortedSet::new();
    members(&status, "storage.", true, &mut given);
    assert_eq!(described("Storage", "storage.", &[]), given);
}

#[test]
fn every_field_of_the_voters_is_documented_and_no_other() {
    use crate::report::exact::{ExactJson, VoterJson};
    let exact = ExactJson { voters: vec![VoterJson::default()], ..ExactJson::default() };
    let mut given = SortedSet::new();
    paths(&serde_json::to_value(exact).expect("JSON"), "exact.", &mut given);
    assert_eq!(described("Exact", "exact.", &[]), given);
}

/// Collects the full path of every field of `value`, at any depth.
fn paths(value: &Value, prefix: &str, into: &mut SortedSet<String>) {
    for (name, member) in value.as_object().into_iter().flatten() {
        into.insert(format!("{prefix}{name}"));
        paths(member, &format!("{prefix}{name}."), into);
        for element in member.as_array().into_iter().flatten() {
            paths(element, &format!("{prefix}{name}[]."), into);
        }
    }
}

#[tokio::test]
async fn every_field_of_why_is_documented_and_no_other() {
    let (node, _) = Scripted::node(1);
    let lockout = limiter::Lockout::new(vec![std::time::Duration::from_secs(1)]).unwrap();
    let mut limits = node.limiter().plan().limits().to_vec();
    limits[0] = limits[0].clone().with_lockout(lockout);
    let plan = limiter::Plan::compile(limits, limiter::Unmatched::Allow).unwrap();
    node.limiter().replace(0, plan).unwrap();
    let (_, mut why) = get(&node, "/v1/why?endpoint=GET%20/&key=a").await;
    // The fields of peers are documented with the status.
    why["cluster"]["peers"] = Value::Null;
    why["exact"] = Value::Null;
    let mut given = SortedSet::new();
    paths(&why, "", &mut given);
    let body = r#"{"method":"GET","target":"/"}"#;
    let (_, mut why) = send(&node, Request::post("/v1/why").body(body.into()).expect("text")).await;
    why["cluster"] = Value::Null;
    why["limits"][0]["applied"]["count"] =
        serde_json::to_value(crate::report::why::CountWhy::default()).expect("JSON");
    let matched = crate::report::why_values::MatchedWhy { field: "a".into(), entry: "b".into() };
    why["limits"][0]["applied"]["matched"] = serde_json::to_value([matched]).expect("JSON");
    why["limits"][0]["rules"][0]["derived_name"] = "per-key/a=b".into();
    let ban = crate::report::why_ban::BanWhy { network: None, by_operator: false, line: None };
    why["ban"] = serde_json::to_value(ban).expect("JSON");
    why["overrides"] = serde_json::json!([crate::report::why_ban::OverrideWhy::default()]);
    // The keys of this map are data.
    why["request"]["readings"][0]["values"] = Value::Null;
    paths(&why, "", &mut given);
    let absent =
        ["cluster.peers[]", "exact.", "limits[].applied.customer", "limits[].applied.plan"];
    assert_eq!(described("Why", "", &absent), given);
}

#[test]
fn every_enum_value_of_a_response_is_documented() {
    let words = limiter::Reason::ALL.map(limiter::Reason::as_str).into_iter();
    let words = words.chain(limiter::Freshness::ALL.map(limiter::Freshness::as_str));
    let words = words
        .chain(ListenerKind::ALL.map(ListenerKind::as_str))
        .chain(CheckOutcome::ALL.map(CheckOutcome::as_str));
    for word in words {
        let spellings = [format!("`{word}`"), format!("\"{word}\"")];
        assert!(spellings.iter().any(|it| CONTRACT.contains(it.as_str())), "{word}");
    }
}

#[test]
fn every_documented_error_kind_exists() {
    let rows = markers::rows(MANUAL, "statuses");
    let kinds: SortedSet<String> = rows.iter().flat_map(|row| quoted(row[2])).collect();
    assert!(kinds.contains("malformed"), "{kinds:?}");
    let known: SortedSet<String> = ListenerFault::ALL.map(|fault| fault.as_str().to_owned()).into();
    assert!(kinds.is_subset(&known), "{kinds:?}");
}

/// If the node closed an idle connection first, it could lose a check that is on its way.
#[test]
fn every_recipe_closes_idle_connections_before_the_node() {
    let caddy = include_str!("../../../../docs/connect/recipes/caddy.md");
    for (page, setting) in [
        (include_str!("../../../../contrib/nginx/auth-http.conf"), "keepalive_timeout "),
        (markers::block(caddy, "caddyfile", "site"), "keepalive "),
    ] {
        let value = page.lines().find_map(|line| line.trim().strip_prefix(setting)).expect(setting);
        let seconds: u64 = value.trim_end_matches(['s', ';']).parse().expect(value);
        assert!((1..HEADER_TIMEOUT.as_secs()).contains(&seconds), "{setting}{value}");
    }
}
