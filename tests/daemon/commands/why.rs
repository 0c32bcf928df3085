//! `rlnode why URL`, with a node and with only its file.

use std::fs;

use serde_json::{Value, json};
use testkit::{Config, Fixture, Node, run, run_in};

use super::customers::command;

const POLICY: &str = r#"
[request]
key = "header:X-Api-Key"
attributes = { agent = "header:User-Agent", session = "cookie:sid", user = "gateway" }
[allow]
keys = ["monitor"]
[ban]
ips = ["203.0.113.0/24"]
[[limit]]
name = "per-key"
rate = "2/30d"
  [[limit.override]]
  name = "styles"
  endpoint = ["GET *.css", "GET /static/*"]
  unlimited = true
[[limit]]
name = "crawlers"
match = { agent = ["*bot*", "*spider*"] }
absent = ["session"]
key = "*"
rate = "1/30d"
status = 503
[[limit]]
name = "carts"
endpoint = "/cart"
key = "{session}"
missing = "deny"
rate = "1/30d"
status = 403
[[limit]]
name = "members"
present = ["user"]
key = "{user}"
rate = "9/30d"
[[limit]]
name = "guesses"
key = "{ip}"
count = { status = [401, 403], endpoint = "POST /login" }
rate = "5/30d"
[[limit]]
name = "stubborn"
count = { refusals = "per-key" }
rate = "2/30d"
status = 403
[[limit]]
name = "anonymous"
absent = ["key"]
key = "{ip}"
rate = "999/s"
"#;

/// Sends a request as a gateway does, and returns the status.
pub(super) fn forward(node: &Node, target: &str, headers: &[(&str, &str)]) -> u16 {
    let own = [
        ("X-Forwarded-Method", "GET"),
        ("X-Forwarded-Uri", target),
        ("X-Forwarded-Host", "example.com"),
        ("X-Forwarded-For", "192.0.2.1"),
    ];
    let headers = [&own, headers].concat();
    node.connection().request("GET", "/v1/request?max_wait_ms=1000", &headers, b"").status
}

fn why_of_file(fixture: &Fixture, words: &str, code: i32) -> String {
    let file = fixture.config_path().display().to_string();
    let words: Vec<_> = ["why", "--config", &file].into_iter().chain(words.split(' ')).collect();
    let ended = run_in(fixture.folder(), &words);
    assert_eq!(ended.code, Some(code), "{words:?}: {ended:?}");
    ended.stdout + &ended.stderr
}

#[test]
fn it_foretells_each_status() {
    const ANN: (&str, &str) = ("X-Api-Key", "ann");
    let node = Node::start(&Config::new(POLICY));
    let requests: [(&str, &[_], u16); 16] = [
        ("/", &[ANN], 200),
        ("/", &[ANN], 200),
        ("/a.css", &[ANN], 200),
        ("/report;.css", &[ANN], 429),
        ("/", &[("X_Api_Key", "ann")], 429),
        ("/a.css", &[ANN], 403),
        ("/", &[ANN, ("X-Api-Key", "bob")], 400),
        ("/a/../b", &[], 400),
        ("/", &[("User-Agent", "Bot/1")], 200),
        ("/", &[("User-Agent", "spider")], 503),
        ("/", &[("User-Agent", "spider"), ("X-Api-Key", "monitor")], 200),
        ("/", &[("User-Agent", "spider"), ("X_Api_Key", "monitor")], 503),
        ("/cart", &[], 403),
        ("/cart", &[("Cookie", "sid=a")], 200),
        ("/Cart/", &[("Cookie", "sid=b;sid=a")], 403),
        ("/cart", &[("Cookie", "sid=b;sid=c")], 200),
    ];
    for (target, headers, status) in requests {
        let flags: Vec<_> = headers.iter().map(|(name, it)| format!(" -H {name}:{it}")).collect();
        let text = command(&node, &format!("why {target}{}", flags.concat()), 0).stdout;
        assert!(text.starts_with(&format!("status {status}: ")), "{text}");
        assert_eq!(forward(&node, target, headers), status, "{text}");
    }
}

/// It blamed the limit, so the reader searched the file in vain.
#[test]
fn it_begins_with_an_operators_override() {
    let limits = "[request]\nkey = 'header:Authorization'\n\
                  [[limit]]\nname = 'api'\nendpoint = '/api'\nrate = '100/min'\nmissing = 'deny'\n";
    let node = Node::start(&Config::new(limits));
    let head = |words: &str| {
        let text = command(&node, &format!("why {words}"), 0).stdout;
        Vec::from_iter(text.lines().take(2)).join("\n")
    };
    for (flags, quota, end) in [
        ("--deny --for 30d", "deny", "it ends in "),
        ("--rate 1/h --for 30d", "1/h burst 1", "it ends in "),
        ("--rate 900/min", "900/min burst 900", "it lasts until"),
        ("--unlimited", "unlimited", "it lasts until"),
        ("--deny", "deny", "it lasts until"),
    ] {
        command(&node, &format!("key override acme --limit api {flags}"), 0);
        let named = format!(": an operator has set this key to `{quota}` in `api`; {end}");
        for words in ["/api acme", "/api -H Authorization:acme", "--key acme"] {
            assert!(head(words).contains(&format!("override{named}")), "{}", head(words));
        }
        assert!(head("/other acme").contains(&format!("override for other requests{named}")));
        assert!(!head("/api bob").contains("override"));
    }
    assert!(head("/api acme").contains("(deny): an operator's override denies the key"));
    let port = format!("http://{}", node.http());
    let stranger = run(&["why", "/api", "acme", "--addr", &port]).stdout;
    assert!(stranger.contains("the file or an operator's") && !stranger.contains("has set"));

    command(&node, "key end-override acme --limit api", 0);
    assert!(!head("/api acme").contains("override"));
    command(&node, "key ban acme", 0);
    assert!(head("--key acme").starts_with("ban: the key is banned by an operator"));
}

#[test]
fn it_counts_nothing() {
    let node = Node::start(&Config::new(POLICY));
    let counters = || {
        let metrics = node.metrics();
        let lines = metrics.text().lines().filter(|it| it.starts_with("rlnode_"));
        let lines = lines.filter(|it| it.contains("_total") && !it.contains("http"));
        // The journal writes its first frames on a timer, whatever the node is asked.
        let lines = lines.filter(|it| !it.starts_with("rlnode_storage_written_bytes_total"));
        lines.map(str::to_owned).collect::<Vec<_>>()
    };
    let before = counters();
    for (address, status) in [("192.0.2.1", 200), ("203.0.113.9", 429), ("unix:", 200)] {
        let body = json!({"method": "POST", "target": "/login", "address": address}).to_string();
        let why = node.connection().request("POST", "/v1/why", &[], body.as_bytes()).json();
        assert_eq!(why["request"]["status"], status, "{why}");
    }
    assert_eq!(counters(), before);
    assert!(!command(&node, "top --json", 0).stdout.contains("checks\": {"));
}

#[test]
fn a_file_alone_explains_the_values_and_each_limit() {
    let fixture = Fixture::new(&Config::new(POLICY));
    #[rustfmt::skip]
    let cases: [(&str, &[&str]); 8] = [
        ("https://Example.com/login#top -sS -d a=b -A Firefox -b sid=1", &[
            "endpoint   `POST /login` (target)",
            "key        absent (header:x-api-key)",
            "host       `example.com` (host)",
            "limit per-key: is skipped",
            "`agent` matches none of its patterns",
            "`session` is present",
            "the endpoint is not `/cart`",
            "`user` is absent",
            "would count with the status 401 or 403",
        ]),
        ("/report;.css -H X-Api-Key:ann", &[
            "reading 1: `GET /report`\nreading 2: `GET /report;.css`\n",
            "limit per-key in reading 2: lets it pass\n  looked at  `per-key/styles` decides",
            "limit crawlers: does not apply",
            "would not count: the endpoint is not `POST /login`",
            "the refusals of `per-key`",
        ]),
        ("/ --attribute user=ann --cost 10 --key k -H X-Api-Key:own --attribute agent=app", &[
            "status 429: denied by `per-key`",
            "limit members: denies it",
            "`ann` (gateway)",
            "`app` (gateway)",
            "`k` (gateway)",
            "the request does not pass",
        ]),
        ("/ --attribute ip=::1 --attribute host=a --attribute plan=pro", &[
            "so give --ip ADDRESS",
            "so give it in the URL",
            "`plan` was ignored: the file takes none from the gateway",
        ]),
        ("/ -H X-Api-Key:a -H X-Api-Key:b", &["status 400: the request has two", "`a` or `b`"]),
        ("/cart -H X-Api-Key:monitor", &["status 200: allowed by [allow]"]),
        ("/ --ip 203.0.113.9", &["status 429: denied before any limit"]),
        ("/ ann --cost 3", &["next check: denied by `per-key`"]),
    ];
    for (words, parts) in cases {
        let text = why_of_file(&fixture, words, 0);
        for part in parts {
            assert!(text.contains(part), "{part} in {text}");
        }
    }
}

#[test]
fn options_mean_what_they_do_in_curl() {
    let named =
        "[request.attributes]\nauth = \"header:Authorization\"\nagent = \"header:User-Agent\"";
    let limit = "[[limit]]\nname = \"ann\"\nattributes = { auth = \"YW5uOnB3\" }\ndeny = true";
    let fixture = Fixture::new(&Config::new(&format!("{named}\n{limit}")));
    fs::write(fixture.folder().join("headers"), "Host: b.example\r\nUser-Agent:\r\n")
        .expect("a file");
    let words = "http://a.example?q -I -u ann:pw -A bot -H @headers --key k --json";
    let why: Value = serde_json::from_str(&why_of_file(&fixture, words, 0)).expect("JSON");
    assert_eq!(why["next"]["reason"], "deny");
    let reading = &why["request"]["readings"][0];
    assert_eq!(reading["endpoint"], "HEAD /");
    let values = ["key", "host", "agent"].map(|name| reading["values"][name].as_str());
    assert_eq!(values, [Some("k"), Some("b.example"), None]);

    for (words, advice) in [
        ("example.com", "`https://`"),
        ("/ -H token", "`NAME: VALUE`"),
        ("/ -H @nothing", "cannot be read"),
        ("/ -b jar.txt", "`NAME=VALUE`"),
        ("http://ann:pw@example.com/", "--user"),
        ("/ ann -A bot", "cannot be used with"),
    ] {
        let text = why_of_file(&fixture, words, 2);
        assert!(text.contains(advice), "{text}");
    }
}
