//! One table of hostile and odd requests, which every gateway that forwards requests must answer
//! alike.

use std::ops::RangeInclusive;

use testkit::{Config, Node, Response};

use super::Application;
use super::proxy::Proxy;

const FILE: &str = r#"
[request]
key = "header:X-Api-Key"

[request.attributes]
agent = "header:User-Agent"
from = "header:From"
session = "cookie:sid"
token = "query:token"
user = "gateway"

[[limit]]
name = "per-address"
key = "{ip}"
rate = "1000/day"

[[limit]]
name = "per-key"
rate = "1/day"

[[limit]]
name = "per-session"
key = "{session}"
rate = "1/day"

[[limit]]
name = "per-token"
key = "{token}"
rate = "1/day"

[[limit]]
name = "login"
endpoint = ["POST /login", "POST /login.*"]
absent = ["user"]
key = "{ip} {host}"
rate = "1/day"

[[limit]]
name = "per-page"
endpoint = "/pages/*"
key = "{endpoint}"
rate = "1/day"

[[limit]]
name = "deletions"
endpoint = "DELETE /items/*"
key = "{ip}"
rate = "1/day"

[[limit]]
name = "files"
endpoint = "/files/*"
key = "{ip}"
rate = "1/day"
status = 503

  [[limit.override]]
  name = "styles"
  endpoint = "/files/*.css"
  unlimited = true

  [[limit.override]]
  name = "monitor"
  match = { from = "monitor@*" }
  unlimited = true

[[limit]]
name = "crawlers"
match = { agent = "*bot*" }
key = "*"
rate = "1/day"
status = 403
"#;

/// The statuses that a request may get.
type Verdict = RangeInclusive<u16>;

const PASSES: Verdict = 200..=200;
const INVALID: Verdict = 400..=400;
const FORBIDDEN: Verdict = 403..=403;
const DENIED: Verdict = 429..=429;
const UNAVAILABLE: Verdict = 503..=503;
/// Some gateways refuse this themselves, each with its own status.
const REFUSED: Verdict = 400..=431;

/// The rows run in order, and the first of each group spends its bucket. A `|` starts a header line,
/// and [`to_bytes`] expands the words in angle brackets.
#[rustfmt::skip]
const TABLE: &[(Verdict, &str)] = &[
    // Keys.
    (PASSES, "GET /|X-Api-Key: spent"),
    (DENIED, "GET /|X-Api-Key: spent"),
    (DENIED, "GET /|x-API-kEY: \t spent \t"),
    (DENIED, "GET /|X-Api-Key: spent|X-Api-Key: spent"),
    (DENIED, "GET /|X-Api-Key:|X-Api-Key: spent|X-Api-Key:"),
    (INVALID, "GET /|X-Api-Key: spent|X-Api-Key: other"),
    (INVALID, "GET /|X-Api-Key: other|X-Api-Key: spent"),
    (PASSES, "GET /|X-Api-Key: other"),
    (PASSES, "GET /|X-Api-Key:"),
    (PASSES, "GET /|X-Api-Key:"),
    (PASSES, "GET /|X-Api-Key: <4k>1"),
    (PASSES, "GET /|X-Api-Key: <4k>2"),
    (DENIED, "GET /|X-Api-Key: <4k>1"),
    (PASSES, "GET /|X-Api-Key: \u{ff}\u{80}{http.request.uuid}%[uuid]$request_id"),
    (DENIED, "GET /|X-Api-Key: \u{ff}\u{80}{http.request.uuid}%[uuid]$request_id"),

    // Cookies.
    (PASSES, "GET /|Cookie: sid=spent"),
    (DENIED, "GET /|Cookie: a=1;sid=spent ; b"),
    (DENIED, "GET /|Cookie: a=1|Cookie: sid=spent|Cookie: b=2"),
    (DENIED, "GET /|Cookie: sid=\"spent\""),
    (DENIED, "GET /|Cookie: sid=%73pent"),
    (DENIED, "GET /|Cookie: sid=; sid=spent"),
    (DENIED, "GET /|Cookie: sid=new; sid=spent"),
    (DENIED, "GET /|Cookie: sid=spent|Cookie: sid=new"),
    (DENIED, "GET /|Cookie: a=<4k>|Cookie: b=<4k>|Cookie: c=<4k>; sid=spent"),
    (REFUSED, "GET /|Cookie: <200 cookies>sid=spent"),
    (PASSES, "GET /|Cookie: a=<4k>|Cookie: b=<4k>|Cookie: c=<4k>; sid=large"),
    (PASSES, "GET /|Cookie: sid=new; sid=of-another-path"),
    (PASSES, "GET /|Cookie: xsid=spent; a=sid=spent; =; ;"),

    // Query parameters.
    (PASSES, "GET /?token=sp+ent"),
    (DENIED, "GET /?%74oken=%73p%20ent"),
    (DENIED, "GET /?&=&%&%zz=%f&token&token=&token=sp+ent"),
    (INVALID, "GET /?token=new&token=sp+ent"),
    (INVALID, "GET /?token=sp+ent&token=new"),
    (DENIED, "GET /?token=sp+ent&token=sp%20ent"),
    (DENIED, "GET /?a=<4k>&token=sp+ent"),
    (DENIED, "GET /?a=<braces>&token=sp+ent"),
    (DENIED, "GET http://shop.example/?token=sp+ent"),
    (PASSES, "GET /?xtoken=sp+ent&a=%26token=sp+ent"),
    (PASSES, "GET /?token={http.request.uuid}"),
    (DENIED, "GET /?token={http.request.uuid}"),

    // Paths.
    (PASSES, "POST /login"),
    (DENIED, "POST //%6cogin"),
    (DENIED, "POST /LOGIN/"),
    (DENIED, "POST /login.json"),
    (DENIED, "POST /login;a=1"),
    (DENIED, "POST /login?/../other"),
    (DENIED, "POST http://shop.example/login"),
    (DENIED, "POST /./login"),
    (INVALID, "POST /other/..;/login"),
    (REFUSED, "POST /other/../login"),
    (REFUSED, "POST /other/%2e%2E/login"),
    (REFUSED, "POST /other%2f..%2flogin"),
    (REFUSED, "POST /%2Flogin"),
    (REFUSED, "POST a:http://shop.example/login"),
    (REFUSED, "post /login"),
    (PASSES, "GET /login"),
    (PASSES, "POST /logins"),
    (PASSES, "GET /pages/one"),
    (DENIED, "GET /Pages//%4fne/"),
    (DENIED, "GET /pages/one;a=1"),
    (PASSES, "GET /pages/two"),

    // Overrides of the method.
    (PASSES, "POST /items/1?_method=DELETE|X-HTTP-Method-Override: DELETE"),
    (DENIED, "DELETE /items/1"),
    (DENIED, "POST /items/1|x-http-method-override: delete"),
    (DENIED, "POST /items/1|X-HTTP-Method: PUT|X-HTTP-Method: DELETE"),
    (DENIED, "GET /items/1|X-Method-Override: DELETE, PUT"),
    (DENIED, "POST //items/1?a=1&%5Fmethod=%44elete"),
    (INVALID, "POST /items/1?_method=PUT&_method=PATCH&_method=DELETE"),
    (DENIED, "DELETE /items/1?_method=GET"),
    (DENIED, "POST /login|X-HTTP-Method-Override: GET"),
    (PASSES, "OPTIONS /items/1?_method=DELETE"),
    (PASSES, "POST /items/1?_method=PUT"),

    // Values that only the gateway may give.
    (DENIED, "GET /?key=new|X-Api-Key: spent|Key: new|X-RateLimit-Key: new|Rlnode-Key: new"),
    (DENIED, "GET /a&key=new%3Fkey=new?%26key=new&key=new|X-Api-Key: spent"),
    (DENIED, "GET /v1/request?key=new&attr.session=new|Cookie: sid=spent|X-Api-Key: spent"),
    (DENIED, "GET /?attr.session=new|Cookie: sid=spent|X-RateLimit-Attribute-Session: new"),
    (DENIED, "POST /login?attr.user=ann&user=ann&cost=0&endpoint=/"),
    (DENIED, "POST /login|X-RateLimit-Attribute-User: ann|User: ann"),
    (DENIED, "POST /login|X-RateLimit-Cost: 0|X-RateLimit-Endpoint: /|Cost: 0"),
    (DENIED, "POST /login|X-Forwarded-For: 192.0.2.1|X-Forwarded-For: ::2|X-Real-Ip: ::3"),
    (DENIED, "POST /login|X-Forwarded-Method: GET|X-Forwarded-Uri: /|X-Forwarded-Uri: /"),
    (DENIED, "POST /login|X-Forwarded-Host: other.example"),
    (DENIED, "POST /login|Connection: X-Forwarded-For, X-Forwarded-Host, X-Forwarded-Uri"),
    (DENIED, "POST /login|Host: Shop.Example.:8443"),
    (PASSES, "POST /login|Host: other.example"),

    // Attempts to make the check fail.
    (DENIED, "POST /login|Authorization: Bearer wrong|Rlnode-Token: wrong"),
    (DENIED, "POST /login|Expect: 100-continue|Content-Length: 5"),
    (DENIED, "POST /login|Connection: close|TE: trailers|Range: bytes=9-|If-None-Match: *"),
    (DENIED, "POST /login|Origin: https://other.example|Sec-Fetch-Site: cross-site"),
    (DENIED, "GET /|X-Api-Key: spent|Connection: Upgrade|Upgrade: websocket|Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA=="),
    (DENIED, "GET /|X-Api-Key: spent|Connection: Upgrade|Upgrade: \u{ff}"),
    (DENIED, "GET /v1/%72equest|X-Api-Key: spent"),
    (DENIED, "GET /<80 lines>|X-Api-Key: spent"),
    (REFUSED, "GET /<80 lines><80 lines>|X-Api-Key: spent"),
    (REFUSED, "GET /<80 lines><80 lines><28k of lines>|X-Api-Key: spent"),
    (REFUSED, "GET /<28k of lines>|X-Api-Key: spent"),
    (REFUSED, "GET /<28k of lines><28k of lines><28k of lines>|X-Api-Key: spent"),
    (REFUSED, "GET /|Odd: \u{1}\u{7f}|X-Api-Key: spent"),
    (REFUSED, "GET /%00%\u{ff}|X-Api-Key: spent"),

    // Exemptions and statuses.
    (PASSES, "GET /files/report"),
    (UNAVAILABLE, "GET /files/report"),
    (PASSES, "GET /files/site.css"),
    (UNAVAILABLE, "GET /files/report;.css"),
    (UNAVAILABLE, "GET /files/report?.css"),
    (PASSES, "GET /files/report|From: Monitor@shop.example"),
    (UNAVAILABLE, "GET /files/report|From: monitor@shop.example|From: other"),
    (UNAVAILABLE, "GET /files/report|From: other|From: monitor@shop.example"),
    (PASSES, "GET /|User-Agent: SomeBot/1"),
    (FORBIDDEN, "GET /|User-Agent: <4k> OTHERBOT"),
    (FORBIDDEN, "GET /|User-Agent: bot|User-Agent: browser"),
];

/// The file of the node behind the gateway.
pub(super) fn config() -> Config {
    Config::new(FILE)
}

/// Asserts every row's verdict. The application must get just the requests that pass, and the node
/// must have allowed each of them at the listener `label`.
#[track_caller]
pub(super) fn assert_verdicts(proxy: &Proxy, application: &Application, node: &Node, label: &str) {
    assert_verdicts_except(proxy, application, node, label, &[]);
}

/// The same for a gateway that refuses some requests with another status. Each of `refusals` has a
/// part of such a row, and that status.
#[track_caller]
pub(super) fn assert_verdicts_except(
    proxy: &Proxy,
    application: &Application,
    node: &Node,
    label: &str,
    refusals: &[(&str, u16)],
) {
    let mut faults = Vec::new();
    let mut passed = 0;
    for (verdict, request) in TABLE {
        let status = send(proxy, request).status;
        let served = application.take_request_count();
        let is_expected = verdict.contains(&status)
            || refusals.iter().any(|(part, own)| request.contains(part) && status == *own);
        if !is_expected || served != usize::from(*verdict == PASSES) {
            faults.push(format!("{request:?}: {status} for {verdict:?}, served {served} times"));
        }
        passed += u64::from(status == 200);
    }
    assert!(faults.is_empty(), "{}\n{}", faults.join("\n"), proxy.log.text());
    assert_eq!(node.metrics().checks(label, "allowed"), passed, "the failure mode has decided");
    assert_hidden_value_gains_nothing(proxy, application);
    assert_own_headers_stay(proxy);
}

/// Some gateways drop these headers, and then the application must not get them either.
#[track_caller]
fn assert_hidden_value_gains_nothing(proxy: &Proxy, application: &Application) {
    for request in [
        "GET /|X-Api-Key: spent|Connection: X-Api-Key",
        "GET /|X_Api_Key: spent",
        "GET /|User-Agent: browser|User-Agent: spent-bot",
    ] {
        assert!(send(proxy, request).status < 500, "{request}");
        assert!(!application.take_requests().concat().contains("spent"), "{request}");
    }
}

#[track_caller]
fn assert_own_headers_stay(proxy: &Proxy) {
    for (own, relative) in
        [("X-RateLimit-Remaining", "X-RateLimit-Limit"), ("RateLimit", "RateLimit-Policy")]
    {
        let response = send(proxy, &format!("GET /|Answer-Header: {own}: 2"));
        assert_eq!([own, relative].map(|name| response.header(name)), [Some("2"), None]);
    }
    let response = send(proxy, "GET /|Answer-Status: 429|Answer-Header: Retry-After: 7");
    assert_eq!((response.status, response.number("Retry-After")), (429, 7));
}

#[track_caller]
fn send(proxy: &Proxy, request: &str) -> Response {
    let mut connection = proxy.connection();
    // A gateway may answer and close before it has read an oversized request.
    let _ = connection.send(&to_bytes(request));
    loop {
        let response = connection.receive().unwrap_or_else(|error| panic!("{request:?}: {error}"));
        // nginx answers `Expect` even before a denial.
        if response.status != 100 {
            return response;
        }
    }
}

/// Each character of `request` stands for one byte.
fn to_bytes(request: &str) -> Vec<u8> {
    let cookies: Vec<_> = (0..200).map(|number| format!("sid={number}; ")).collect();
    let request = request
        .replace("<200 cookies>", &cookies.concat())
        .replace("<braces>", &"{".repeat(150))
        .replace("<80 lines>", &"|Padding: x".repeat(80))
        .replace("<28k of lines>", &"|Padding: <4k>".repeat(7))
        .replace("<4k>", &"x".repeat(4_000));
    let host = if request.contains("|Host:") { "" } else { "|Host: shop.example" };
    let (line, headers) = request.split_at(request.find('|').unwrap_or(request.len()));
    let head = format!("{line} HTTP/1.1{host}{headers}||").replace('|', "\r\n");
    head.chars().map(|it| u8::try_from(it).expect("one byte")).collect()
}
