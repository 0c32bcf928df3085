//! The cases. They run in order, and each begins with a reload of the node's file.
//!
//! A row has verdicts and a request, which is sent once for each verdict.
//!
//! | in a verdict | means |
//! |---|---|
//! | `429`, `4xx` | the status; servers differ in how they refuse a malformed request |
//! | `200*5` | five times |
//! | `429/200` | the second status if the gateway lacks what the case needs; its headers must then differ |
//! | `~429` | soon, because the gateway reports the end of a response after the caller has it |
//! | `?429` | unless the gateway hides the request's last header from the application too |
//! | `hold`, `end` | the request passes and stays open; all open requests end |
//!
//! | in a request | means |
//! |---|---|
//! | `\|` | a header line follows |
//! | `@0.2`, `@proxy`, `@local` | the caller is 127.N.0.2 in case N, 127.0.9.1 or 127.0.0.1; the default is `@0.1` |
//! | `<4k>` | padding, as [`super::to_bytes`] expands it |
//! | `=>` | all rate limit headers of the response follow, and `*` ends a prefix |

use super::gateways::Ability::{self, Bytes, Headers, Lines, OwnList, Peer, Slots, Statuses};

pub(super) struct Case {
    pub(super) name: &'static str,
    pub(super) needs: Option<Ability>,
    pub(super) file: File,
    pub(super) rows: &'static [(&'static str, &'static str)],
}

pub(super) enum File {
    Text(&'static str),
    /// A page and the name of a file in it, with the rates of [`SCALED`].
    Manual(&'static str, &'static str),
}

/// Few requests reach these rates, and nothing refills during a test.
pub(super) const SCALED: [(&str, &str); 7] = [
    ("3000/min", "30/day"),
    ("600/min", "5/day"),
    ("300/min", "15/day"),
    ("120/min", "8/day"),
    ("100/min", "5/day"),
    ("60/min", "2/day"),
    ("20/15m", "3/15m"),
];

const COOKBOOK: &str = include_str!("../../../../docs/guide/cookbook.md");
const OVERVIEW: &str = include_str!("../../../../docs/connect/recipes/README.md");
const LOGIN: File = File::Manual(COOKBOOK, "policy-login");
const VALUES: File = File::Text(
    "request.key = 'header:X-Api-Key'
    request.attributes = { session = 'cookie:sid', token = 'query:token', user = 'gateway' }
    limit = [
        { name = 'all', key = '{ip}', rate = '1000/day' },
        { name = 'key', rate = '1/day' },
        { name = 'session', key = '{session}', rate = '1/day' },
        { name = 'token', key = '{token}', rate = '1/day' },
        { name = 'login', endpoint = ['POST /login', 'POST /login.*'], absent = ['user'], key = '{ip} {host}', rate = '1/day' },
        { name = 'page', endpoint = '/pages/*', key = '{endpoint}', rate = '1/day' },
        { name = 'deletions', endpoint = 'DELETE /items/*', key = '{ip}', rate = '1/day' },
    ]",
);
const EXEMPTIONS: File = File::Text(
    "request.attributes = { agent = 'header:User-Agent', from = 'header:From' }
    [[limit]]
    name = 'files'
    endpoint = '/files/*'
    key = '{ip}'
    rate = '1/day'
    status = 503
    override = [
        { name = 'styles', endpoint = '/files/*.css', unlimited = true },
        { name = 'monitor', match.from = 'monitor@*', unlimited = true },
    ]
    [[limit]]
    name = 'bots'
    match.agent = '*bot*'
    key = '*'
    rate = '1/day'
    status = 403",
);

#[rustfmt::skip]
pub(super) const CASES: &[Case] = &[
    Case { name: "the recipes' example", needs: None, file: File::Manual(OVERVIEW, "example"), rows: &[
        ("200*5 429", "GET /|X-Api-Key: alice"),
        ("200*6", "GET /"),
        ("200*4 429", "GET /|X-Api-Key: invented"),
    ] },
    Case { name: "a public API", needs: None, file: File::Manual(COOKBOOK, "policy-api"), rows: &[
        ("200*5 429", "GET /|Authorization: Bearer ann"),
        ("429", "GET /|Authorization: bEARER  ann|@0.2"),
        ("401*25 429", "GET /|Answer-Status: 401"),
        ("200", "GET /|Authorization: Bearer bob|@0.2"),
    ] },
    Case { name: "a site under AI crawlers", needs: None, file: File::Manual(COOKBOOK, "policy-crawlers"), rows: &[
        ("200*2 429", "GET /|User-Agent: Mozilla/5.0 (KHTML, like Gecko; GPTBot/1.2) =>"),
        ("429", "GET /|User-Agent: CCBot/2.0|@1.1"),
        ("200", "GET /robots.txt|User-Agent: CCBot/2.0"),
        ("200*5 503", "GET /search?q=a"),
        ("503", "GET /wiki/a/history|@1.1"),
        ("200*3 429", "GET /search.json|Cookie: a=1; sid=ann|@0.2"),
        ("200", "GET /search|Cookie: sid=ann|@1.1"),
        ("200*30 429", "GET /|User-Agent: Firefox|@0.3"),
    ] },
    Case { name: "a login's attempts", needs: None, file: LOGIN, rows: &[
        ("403", "POST /login|Sec-Fetch-Site: cross-site"),
        ("200*20 429", "POST /login|Sec-Fetch-Site: same-origin"),
        ("200*10 429", "GET /"),
        ("200", "POST /login|@0.2"),
    ] },
    Case { name: "a login's failures, and scanners", needs: Some(Statuses), file: LOGIN, rows: &[
        ("500*4", "POST /login|Answer-Status: 500"),
        ("401*2", "POST /login|Answer-Status: 401"),
        ("422", "POST /login.json|Answer-Status: 422"),
        ("429/200", "POST /login"),
        ("200", "POST /login|@0.2"),
        ("404*5 403/404", "GET /app/.env|Answer-Status: 404"),
        ("403/200", "GET /.git/config"),
        ("200", "GET /"),
    ] },
    Case { name: "keys", needs: None, file: VALUES, rows: &[
        ("200 429", "GET /|X-Api-Key: spent"),
        ("429", "GET /|x-API-kEY: \t spent \t"),
        ("?4xx", "GET /|Connection: X-Api-Key|X-Api-Key: spent"),
        ("?429", "GET /|X_Api_Key: spent"),
        ("200*2", "GET /|X-Api-Key:"),
        ("200 429", "GET /|X-Api-Key: <4k>1"),
        ("200", "GET /|X-Api-Key: <4k>2"),
        ("200 429", "GET /|X-Api-Key: \u{ff}\u{80}{http.request.uuid}%[uuid]$request_id"),
    ] },
    Case { name: "two keys", needs: Some(Lines), file: VALUES, rows: &[
        ("429/200", "GET /|X-Api-Key: spent|X-Api-Key: spent"),
        ("429/200", "GET /|X-Api-Key:|X-Api-Key: spent|X-Api-Key:"),
        ("400/200", "GET /|X-Api-Key: spent|X-Api-Key: other"),
        ("400/200", "GET /|X-Api-Key: other|X-Api-Key: spent"),
        ("400/200", "GET /|X-Api-Key: spent|X-Api-Key: <braces>"),
        ("200", "GET /|X-Api-Key: other"),
    ] },
    Case { name: "cookies", needs: None, file: VALUES, rows: &[
        ("200", "GET /|Cookie: sid=spent"),
        ("429", "GET /|Cookie: a=1;sid=spent ; b"),
        ("429", "GET /|Cookie: sid=\"spent\""),
        ("429", "GET /|Cookie: sid=%73pent"),
        ("429", "GET /|Cookie: sid=; sid=spent"),
        ("429", "GET /|Cookie: sid=new; sid=spent"),
        ("4xx", "GET /|Cookie: <200 cookies>sid=spent"),
        ("200", "GET /|Cookie: sid=new; sid=of-another-path"),
        ("200", "GET /|Cookie: xsid=spent; a=sid=spent; =; ;"),
        ("429", "GET /|Cookie: a=<4k>|Cookie: b=<4k>|Cookie: c=<4k>; sid=spent"),
        ("200", "GET /|Cookie: a=<4k>|Cookie: b=<4k>|Cookie: c=<4k>; sid=large"),
    ] },
    Case { name: "cookies in several lines", needs: Some(Lines), file: VALUES, rows: &[
        ("429/200", "GET /|Cookie: a=1|Cookie: sid=spent|Cookie: b=2"),
        ("429/200", "GET /|Cookie: sid=spent|Cookie: sid=newer"),
    ] },
    Case { name: "query parameters", needs: None, file: VALUES, rows: &[
        ("200", "GET /?token=sp+ent"),
        ("429", "GET /?%74oken=%73p%20ent"),
        ("429", "GET /?&=&%&%zz=%f&token&token=&token=sp+ent"),
        ("400", "GET /?token=new&token=sp+ent"),
        ("400", "GET /?token=sp+ent&token=new"),
        ("429", "GET /?token=sp+ent&token=sp%20ent"),
        ("429", "GET /?a=<4k>&token=sp+ent"),
        ("429", "GET /?a=<braces>&token=sp+ent"),
        ("429", "GET http://shop.example/?token=sp+ent"),
        ("200", "GET /?xtoken=sp+ent&a=%26token=sp+ent"),
        ("200 429", "GET /?token={http.request.uuid}"),
    ] },
    Case { name: "paths", needs: None, file: VALUES, rows: &[
        ("200", "POST /login"),
        ("429", "POST /login/"),
        ("429", "POST //%6cogin"),
        ("429", "POST /LOGIN/"),
        ("429", "POST /login.json"),
        ("429", "POST /login;a=1"),
        ("429", "POST /login?/../other"),
        ("429", "POST http://shop.example/login"),
        ("429", "POST /./login"),
        ("400", "POST /other/..;/login"),
        ("429", "POST /%6cogin?next=%2F"),
        ("400", "POST /other/../login"),
        ("400", "POST /other/%2e%2E/login"),
        ("400", "POST /other//%2e%2E/login"),
        ("400", "POST /login/x/.."),
        ("400", "POST /other%2f..%2flogin"),
        ("4xx", "POST /%2Flogin"),
        ("4xx", "POST a:http://shop.example/login"),
        ("4xx", "post /login"),
        ("200", "GET /login"),
        ("200", "POST /logins"),
        ("200", "GET /pages/one"),
        ("429", "GET /Pages//%4fne/"),
        ("429", "GET /pages/one;a=1"),
        ("200", "GET /pages/two"),
    ] },
    Case { name: "overrides of the method", needs: None, file: VALUES, rows: &[
        ("200", "POST /items/1?_method=DELETE|X-HTTP-Method-Override: DELETE"),
        ("429", "DELETE /items/1"),
        ("429", "POST /items/1|x-http-method-override: delete"),
        ("?429", "POST /items/1|X_HTTP_Method_Override: DELETE"),
        ("429", "POST /items/1|X-HTTP-Method: PUT|X-HTTP-Method: DELETE"),
        ("429", "GET /items/1|X-Method-Override: DELETE, PUT"),
        ("429", "POST //items/1?a=1&%5Fmethod=%44elete"),
        ("400", "POST /items/1?_method=PUT&_method=PATCH&_method=DELETE"),
        ("429", "DELETE /items/1?_method=GET"),
        ("200 429", "POST /login|X-HTTP-Method-Override: GET"),
        ("200", "OPTIONS /items/1?_method=DELETE"),
        ("200", "POST /items/1?_method=PUT"),
    ] },
    Case { name: "values that only the gateway may give", needs: Some(Peer), file: VALUES, rows: &[
        ("200", "POST /login"),
        ("429", "GET /?key=new|X-Api-Key: spent|Key: new|X-RateLimit-Key: new|Rlnode-Key: new"),
        ("429", "GET /a&key=new%3Fkey=new?%26key=new&key=new|X-Api-Key: spent"),
        ("429", "GET /v1/request?key=new&attr.session=new|Cookie: sid=spent|X-Api-Key: spent"),
        ("429", "GET /?attr.session=new|Cookie: sid=spent|X-RateLimit-Attribute-Session: new"),
        ("429", "POST /login?attr.user=ann&user=ann&cost=0&endpoint=/"),
        ("429", "POST /login|X-RateLimit-Attribute-User: ann|User: ann"),
        ("429", "POST /login|X-RateLimit-Cost: 0|X-RateLimit-Endpoint: /|Cost: 0"),
        ("429/200", "POST /login|X-Forwarded-For: 192.0.2.1|X-Forwarded-For: ::2|X-Real-Ip: ::3"),
        ("429", "POST /login|X-Forwarded-Method: GET|X-Forwarded-Uri: /|X-Forwarded-Uri: /"),
        ("429", "POST /login|X-Forwarded-Host: other.example"),
        ("429", "POST /login|Connection: X-Forwarded-For, X-Forwarded-Host, X-Forwarded-Uri"),
        ("429", "POST /login|Host: Shop.Example.:8443"),
        ("200", "POST /login|Host: [::1]"),
        ("429", "POST /login|Host: [::1]:80"),
    ] },
    Case { name: "attempts to make the check fail", needs: None, file: VALUES, rows: &[
        ("200", "POST /login"),
        ("429", "POST /login|Authorization: Bearer wrong|Rlnode-Token: wrong"),
        ("429", "POST /login|Expect: 100-continue|Content-Length: 5"),
        ("429", "POST /login|Connection: close|TE: trailers|Range: bytes=9-|If-None-Match: *"),
        ("429", "POST /login|Origin: https://other.example|Sec-Fetch-Site: cross-site"),
        ("429", "GET /|X-Api-Key: spent|Connection: Upgrade|Upgrade: websocket|Sec-WebSocket-Version: 13|Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA=="),
        ("429", "GET /|X-Api-Key: spent|Connection: Upgrade|Upgrade: \u{ff}"),
        ("429", "GET /v1/%72equest|X-Api-Key: spent"),
        ("429", "GET /<80 lines>|X-Api-Key: spent"),
        ("4xx", "GET /<80 lines><80 lines>|X-Api-Key: spent"),
        ("4xx", "GET /<80 lines><80 lines><28k of lines>|X-Api-Key: spent"),
        ("4xx", "GET /<28k of lines>|X-Api-Key: spent"),
        ("4xx", "GET /<28k of lines><28k of lines><28k of lines>|X-Api-Key: spent"),
        ("4xx", "GET /|Odd: \u{1}\u{7f}|X-Api-Key: spent"),
        ("4xx", "GET /%00%\u{ff}|X-Api-Key: spent"),
    ] },
    Case { name: "exemptions and statuses", needs: Some(Lines), file: EXEMPTIONS, rows: &[
        ("200 503", "GET /files/report"),
        ("200", "GET /files/site.css"),
        ("503", "GET /files/report;.css"),
        ("503", "GET /files/report?.css"),
        ("200", "GET /files/report|From: Monitor@shop.example"),
        ("503/200", "GET /files/report|From: monitor@shop.example|From: other"),
        ("503", "GET /files/report|From: other|From: monitor@shop.example"),
        ("200", "GET /|User-Agent: SomeBot/1"),
        ("403", "GET /|User-Agent: <4k> OTHERBOT"),
        ("403", "GET /|User-Agent: bot|User-Agent: browser"),
        ("?403", "GET /|User-Agent: browser|User-Agent: spent-bot"),
    ] },
    Case { name: "a reload that makes the node read another header", needs: None, file: File::Text(
        "request.attributes.plan = 'header:X-Plan'
        limit = [{ name = 'free', match.plan = 'free', deny = true, status = 403 }]",
    ), rows: &[
        ("403", "GET /|X-Plan: free"),
        ("200", "GET /|X-Plan: paid"),
    ] },
    Case { name: "a key in the query", needs: None, file: File::Text(
        "request.key = 'query:api_key'
        limit = [{ name = 'query', present = 'key', rate = '1/day' }]",
    ), rows: &[
        ("200 429", "GET /?api_key=ann"),
        ("200", "GET /?api_key=ann;n=1"),
        ("400", "GET /?api_key=ann&api_key=bob"),
        ("200", "GET /?api_key=bob"),
    ] },
    Case { name: "the node's trusted proxies", needs: Some(Peer), file: File::Text(
        "request.trusted_proxies = ['127.0.0.0/16', '203.0.113.0/24']
        limit = [{ name = 'visitor', key = '{ip}', rate = '1/day' }]",
    ), rows: &[
        ("200 429", "GET /|X-Forwarded-For: 192.0.2.1, 203.0.113.9|@proxy"),
        ("200", "GET /|X-Forwarded-For: 192.0.2.2|X-Forwarded-For: 203.0.113.9|@proxy"),
        ("429", "GET /|X-Forwarded-For: 198.51.100.1, 192.0.2.1:4711, 203.0.113.8|@proxy"),
        ("200", "GET /|X-Forwarded-For: 2001:db8::1|@proxy"),
        ("429", "GET /|X-Forwarded-For: 198.51.100.2, [2001:db8::1]:4711|@proxy"),
        ("200", "GET /"),
        ("429/200", "GET /|X-Forwarded-For: 192.0.2.3"),
    ] },
    Case { name: "an exempt proxy", needs: Some(Peer), file: File::Text(
        "request.key = 'header:X-Api-Key'
        allow.ips = ['127.0.0.0/16', '192.0.2.9']
        limit = [{ name = 'by-key', rate = '1/day' }, { name = 'by-address', key = '{ip}', rate = '2/day' }]",
    ), rows: &[
        ("200*3", "GET /|X-Api-Key: monitor|@proxy"),
        ("200*3", "GET /|X-Api-Key: job|@local"),
        ("200 429", "GET /|X-Api-Key: ann|X-Forwarded-For: 192.0.2.1|@proxy"),
        ("200*2 200/429", "GET /|X-Forwarded-For: 192.0.2.2|@proxy"),
        ("200", "GET /|X-Forwarded-For: 192.0.2.3|@proxy"),
        ("200*2 429", "GET /|X-Forwarded-For: 192.0.2.9"),
    ] },
    Case { name: "the default headers", needs: Some(Headers), file: File::Text(
        "limit = [
            { name = 'usual', rate = '9/day' },
            { name = 'hidden', endpoint = '/hidden', rate = '1/day', headers = false },
        ]",
    ), rows: &[
        ("200", "GET /hidden => RateLimit: \"usual\";r=8;t=9600|RateLimit-Policy: \"usual\";q=9;w=86400|X-RateLimit-Limit: 9|X-RateLimit-Remaining: 8|X-RateLimit-Reset: 1*"),
        ("429", "GET /hidden =>"),
        ("200/200", "GET /|Answer-Header: X-RateLimit-Remaining: 2 => RateLimit: *|RateLimit-Policy: *|X-RateLimit-Remaining: 2"),
        ("429", "GET /|Answer-Status: 429|Answer-Header: Retry-After: 7"),
    ] },
    Case { name: "the application's own list", needs: Some(OwnList), file: File::Text(
        "limit = [{ name = 'second', rate = '9/day' }]",
    ), rows: &[
        ("200/200", "GET /|Answer-Header: RateLimit: own => RateLimit: own|X-RateLimit-Limit: 9|X-RateLimit-Remaining: 8|X-RateLimit-Reset: *"),
    ] },
    Case { name: "older dialects", needs: Some(Headers), file: File::Text(
        "headers = ['x-ratelimit-delta', 'ratelimit-06']
        limit = [{ name = 'older', rate = '2/day' }]",
    ), rows: &[
        ("200/200", "GET / => RateLimit-Limit: 2|RateLimit-Policy: 2;w=86400|RateLimit-Remaining: 1|RateLimit-Reset: 43200|X-RateLimit-Limit: 2|X-RateLimit-Remaining: 1|X-RateLimit-Reset: 43200"),
        ("200/200", "GET /|Answer-Header: Upstream-RateLimit: 2 => RateLimit-Limit: 2|RateLimit-Policy: *|RateLimit-Remaining: 0|RateLimit-Reset: *|X-RateLimit-Limit: 2|X-RateLimit-Remaining: 0|X-RateLimit-Reset: *"),
    ] },
    Case { name: "the application's own older dialect", needs: Some(OwnList), file: File::Text(
        "headers = ['ratelimit-06']
        limit = [{ name = 'second', rate = '9/day' }]",
    ), rows: &[
        ("200/200", "GET /|Answer-Header: RateLimit-Limit: 1 => RateLimit-Limit: 1"),
    ] },
    Case { name: "the current draft", needs: None, file: File::Text(
        "headers = ['ratelimit-12']
        limit = [{ name = 'current', rate = '1/day', override = [{ endpoint = '/open', unlimited = true }] }]",
    ), rows: &[
        ("200 429", "GET / => RateLimit: \"current\";a=0;w=86*|RateLimit-Policy: \"current\";q=1;w=86400"),
        ("200", "GET /open =>"),
    ] },
    Case { name: "failures of gRPC", needs: Some(Statuses), file: File::Text(
        "request.key = 'query'
        limit = [
            { name = 'failed', endpoint = '/failed', present = 'key', rate = '2/h', count.status = 401 },
            { name = 'served', endpoint = '/served', present = 'key', rate = '2/h', count.status = 200 },
            { name = 'both', endpoint = '/both', present = 'key', rate = '2/h', count.status = [200, 401] },
            { name = 'broken', endpoint = '/broken', present = 'key', rate = '2/h', count.status = 500 },
        ]",
    ), rows: &[
        ("200*2 429/200", "GET /failed?a|Answer-Header: grpc-status: 16"),
        ("200*2 429/200", "GET /failed?b|Answer-Header: grpc-status: 16|Answer-Header: grpc-status: 0"),
        ("401*2 429/401", "GET /failed?c|Answer-Status: 401|Answer-Header: grpc-status: 0"),
        ("401*2 429/401", "GET /failed?d|Answer-Status: 401|Answer-Header: grpc-status: 14"),
        ("200*3", "GET /failed?e"),
        ("200*3", "GET /failed?f|Answer-Header: grpc-status: 0"),
        ("200*3", "GET /failed?g|Answer-Header: grpc-status: 14"),
        ("200*3", "GET /failed?h|Answer-Header: grpc-status-details-bin: 16"),
        ("200*2 429/200", "GET /served?a|Answer-Header: grpc-status: 16"),
        ("200*2 429/200", "GET /served?b|Answer-Header: grpc-status: odd"),
        ("200*2 429/200", "GET /both?a|Answer-Header: grpc-status: 16"),
        ("200*2 429/200", "GET /broken?a|Answer-Header: grpc-status: <2k digits>"),
        ("200*3", "GET /broken?b|Answer-Header: grpc-status:"),
    ] },
    Case { name: "bytes", needs: Some(Bytes), file: File::Text(
        "limit = [
            { name = 'bytes', rate = '1/day', burst = 50000, count.bytes = true },
            { name = 'beside', rate = '9/h', count.status = 401 },
        ]",
    ), rows: &[
        ("200*3", "GET /|Answer-Bytes: 20000"),
        ("~429/200", "GET /|Answer-Bytes: 0"),
    ] },
    Case { name: "slots", needs: Some(Slots), file: File::Text(
        "limit = [{ name = 'slots', concurrency = 1 }]",
    ), rows: &[
        ("hold", "POST /|Content-Length: 1"),
        ("429/200", "GET /"),
        ("200", "GET /|@0.2"),
        ("end ~200", "GET /"),
    ] },
];
