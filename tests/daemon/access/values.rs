//! Only operators see the values of the file. Each one here has a marker, which no answer, metric or
//! line of the log may have.

use std::fs::{self, File};
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use serde_json::json;
use testkit::fleet::await_connected;
use testkit::resp::{RespClient, Value};
use testkit::spop::SpopClient;
use testkit::time::PATIENCE;
use testkit::tls::write_private;
use testkit::{
    Config, Fixture, Fleet, HttpConnection, Listener, Node, Response, check, run_in, wait_until,
};

use crate::grpc::{Descriptor, GrpcClient, call};

/// The first is short and in lower case, so that it looks like no secret. The second begins each network.
const MARKERS: [&str; 2] = ["zqx", "198.18."];

const LISTEN: &str = r#"
redis = "127.0.0.1:0"
envoy = "127.0.0.1:0"
spoe = "127.0.0.1:0"
metrics = "127.0.0.1:0"
"#;

/// The network in both lists causes a warning.
const FILE: &str = r#"
[admin]
token_file = "admin"

[audit]
sample = "1/1"
dir = "audit"

[access]
anonymous = ["check", "refund", "read"]

[request]
key = "header:X-Api-Key"
attributes = { pass = "header:X-Pass", agent = "header:User-Agent", session = "cookie:sid" }

[allow]
keys = ["zqx-friend"]
ips = ["198.18.5.0/24"]

[ban]
keys = ["zqx-foe"]
ips = { file = "bans.txt" }

[[limit]]
name = "per-address"
key = "{ip}"
rate = "1000/h"

[[limit]]
name = "l"
present = ["key"]
rate = "1000/h"
override = [
  { keys = ["zqx-key"], rate = "3/h" },
  { attributes = { pass = "zqx-pass" }, rate = "3/h" },
  { match = { pass = "zqx-pattern*" }, endpoint = "/pattern", rate = "3/h" },
  { match = { agent = { words = ["zqxword"] } }, endpoint = "/word", rate = "3/h" },
  { match = { agent = { words = { file = "bots.txt" } } }, endpoint = "/bot", rate = "3/h" },
  { endpoint = "/zqx-hook", rate = "3/h" },
  { endpoint = ["/status", "/zqx-other-hook"], rate = "3/h" },
  { ips = ["198.18.1.0/24"], rate = "3/h" },
  { attributes = { session = "zqx-cookie" }, endpoint = "/session", rate = "3/h" },
]

[[limit]]
name = "hook"
key = "{ip}"
endpoint = "/zqx-limit"
attributes = { pass = "zqx-limit" }
rate = "3/h"

[[limit]]
name = "failures"
key = "{ip}"
rate = "3/h"
count = { status = [401], endpoint = "/zqx-login", attributes = { pass = "zqx-count" } }

[[limit]]
name = "plans"
present = ["key"]
rate = "1000/h"
customers = "customers.csv"
plan = [{ name = "pro", rate = "2000/h" }]
"#;

/// A caller's key, path and further attribute.
type Caller = (&'static str, &'static str, (&'static str, &'static str));

const NO_PASS: (&str, &str) = ("pass", "none");
/// One for each override of `l`, in their order. The cache of a site can hand their answers to anybody.
const CALLERS: [Caller; 9] = [
    ("zqx-key", "/", NO_PASS),
    ("ann", "/", ("pass", "zqx-pass")),
    ("ann", "/pattern", ("pass", "zqx-pattern-1")),
    ("ann", "/word", ("agent", "a zqxword")),
    ("ann", "/bot", ("agent", "a zqxbot")),
    ("ann", "/zqx-hook", NO_PASS),
    ("ann", "/status", NO_PASS),
    ("ann", "/", ("ip", "198.18.1.7")),
    ("ann", "/session", ("session", "zqx-cookie")),
];
const LISTED: [Caller; 4] = [
    ("zqx-friend", "/", NO_PASS),
    ("zqx-foe", "/", NO_PASS),
    ("zqx-row", "/", NO_PASS),
    ("ann", "/", ("ip", "198.18.6.7")),
];

fn start() -> Node {
    let mappings = ["pass", "agent", "ip", "session"].map(|name| {
        format!(
            "[[envoy]]\ndomain = '{name}'\ndescriptor = ['site=zqx-site', 'key', 'route', 'value']\n\
             key = '{{key}}'\nendpoint = '{{route}}'\nattributes = {{ {name} = '{{value}}' }}\n"
        )
    });
    let fixture =
        Fixture::new(&Config::new(&format!("{FILE}{}", mappings.concat())).listen(LISTEN));
    write_private(&fixture.folder().join("admin"), "zqx-0123456789abcdef");
    for (name, text) in [
        ("bans.txt", "198.18.5.0/24\n198.18.6.0/24\n"),
        ("bots.txt", "zqxbot\n"),
        ("customers.csv", "key,plan\nzqx-row,pro\n"),
    ] {
        write_finished(&fixture, name, text);
    }
    let mut command = fixture.command();
    command.env("RLNODE_LOG", "info,rlnode=debug");
    Node::spawn(fixture, command)
}

/// Writes a file that looks old, so that the node does not wait for its end.
fn write_finished(fixture: &Fixture, name: &str, text: &str) {
    let draft = fixture.folder().join("draft");
    fs::write(&draft, text).expect("a writable folder");
    File::open(&draft).and_then(|it| it.set_modified(UNIX_EPOCH)).expect("file I/O");
    fs::rename(draft, fixture.folder().join(name)).expect("file I/O");
}

#[track_caller]
fn assert_clean(what: &str, text: &str) {
    let text = text.to_lowercase();
    assert!(!MARKERS.iter().any(|it| text.contains(it)), "{what} has a value: {text}");
}

fn stranger(node: &Node) -> HttpConnection {
    HttpConnection::tcp(node.http()).expect("the node listens")
}

fn whole(response: &Response) -> String {
    format!("{response:?} {}", response.text())
}

/// What the command prints for an operator.
fn operate(node: &Node, words: &str) -> String {
    let address = node.http_path().display().to_string();
    let words: Vec<_> = words.split(' ').chain(["--addr", &address]).collect();
    let ended = run_in(node.fixture().folder(), &words);
    ended.stdout + &ended.stderr
}

#[track_caller]
fn assert_reports_clean(node: &Node) {
    for path in ["/", "/v1/status", "/v1/fleet", "/metrics", "/readyz", "/voterz"] {
        let response = stranger(node).get(path);
        assert!(response.status == 200 || path == "/voterz", "{path}: {response:?}");
        assert_clean(path, &whole(&response));
    }
    assert_clean("the log", &node.log().text());
}

/// The answers to `caller` in each protocol that carries its values.
fn answers(node: &Node, (key, path, (name, value)): Caller) -> Vec<String> {
    let endpoint = format!("GET {path}");
    let request = check(&endpoint, key).with_attribute(name.as_bytes(), value.as_bytes());
    let detailed = request.clone().with_details(true);
    let mut answers = Vec::new();
    for listener in Listener::ALL {
        let mut client = node.client(listener);
        answers.push(format!("{:?} {:?}", client.decide(&request), client.details(&detailed)));
    }
    let mut redis = RespClient::connect(node);
    redis.send(&testkit::resp::command(&["RL.CHECK", key, &endpoint, "ATTR", name, value]));
    answers.push(text_of(&redis.receive()));
    let attribute = format!("attr.{name}");
    let added = if name == "ip" { "address" } else { &attribute };
    let arguments = [("target", path), ("method", "GET"), ("key", key), (added, value)];
    answers.push(format!("{:?}", SpopClient::connect(node).check(&arguments)));
    let entries = [("site", "zqx-site"), ("key", key), ("route", &endpoint), ("value", value)];
    let reply = GrpcClient::connect(node).check(&call(name, &[Descriptor::of(&entries)]));
    answers.push(format!("{:?}", reply.expect("an answer")));

    let cookie = format!("sid={value}");
    let mut headers = vec![("X-Forwarded-Method", "GET"), ("X-Forwarded-Uri", path)];
    headers.push(("X-Api-Key", key));
    headers.push(("X-Forwarded-For", if name == "ip" { value } else { "192.0.2.1" }));
    headers.extend(match name {
        "pass" => Some(("X-Pass", value)),
        "agent" => Some(("User-Agent", value)),
        "session" => Some(("Cookie", cookie.as_str())),
        _ => None,
    });
    answers.push(whole(&stranger(node).request("GET", "/v1/request", &headers, b"")));
    let query = [("key", key), ("endpoint", &endpoint), (&attribute, value)]
        .map(|(name, it)| format!("{name}={}", testkit::http::percent_encoded(it.as_bytes())));
    for route in ["/v1/auth", "/v1/why"] {
        answers.push(whole(&stranger(node).get(&format!("{route}?{}", query.join("&")))));
    }
    answers
}

/// `Debug` would show the bytes of a text as numbers.
fn text_of(value: &Value) -> String {
    match value {
        Value::Bulk(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        Value::Array(items) => items.iter().map(text_of).collect(),
        other => format!("{other:?}"),
    }
}

#[test]
fn no_listener_shows_a_value_to_anybody_but_an_operator() {
    let node = start();
    for (position, caller) in (1..).zip(CALLERS) {
        for answer in answers(&node, caller) {
            assert!(answer.contains(&format!("l/~{position}")), "{caller:?}: {answer}");
            assert_clean("an answer", &answer);
        }
    }
    for answer in LISTED.into_iter().flat_map(|caller| answers(&node, caller)) {
        assert_clean("an answer", &answer);
    }
    // An explanation repeats the request, so this one has no marker.
    let request = json!({
        "method": "GET", "target": "/word", "address": "192.0.2.9",
        "headers": [["X-Api-Key", "bob"], ["X-Pass", "none"], ["Cookie", "sid=none"]],
    });
    let explain = |mut connection: HttpConnection| {
        connection.request("POST", "/v1/why", &[], request.to_string().as_bytes()).text()
    };
    let (public, private) = (explain(stranger(&node)), explain(node.connection()));
    assert!(public.contains("l/~2") && public.contains("has another value"), "{public}");
    assert_clean("an explanation", &public);
    for path in ["/v1/limits", "/v1/top", "/v1/keys/bans", "/v1/keys/overrides"] {
        assert_eq!(stranger(&node).get(path).status, 401, "{path}");
    }
    let mut scraper = HttpConnection::tcp(node.address("metrics")).expect("the node listens");
    let metrics = scraper.get("/metrics").text();
    assert!(metrics.contains("limit=\"l/~9\""), "{metrics}");
    assert_clean("the port for metrics", &metrics);
    assert!(node.log().wait_for("l/~9", PATIENCE) && node.log().count("is not banned") == 1);
    assert_reports_clean(&node);

    for value in ["l/pass=zqx-pass", "zqx-key", "/zqx-hook", "zqx-limit", "zqx-count", "/zqx-login"]
    {
        assert!(private.contains(value), "{value}: {private}");
    }
    assert!(!private.contains("zqx-cookie"), "no explanation has a credential: {private}");
    let limits = node.connection().get("/v1/limits").json();
    let limits = limits["toml"].as_str().expect("a file");
    let (_, from_second) = limits.split_once("# l/~2\n").expect("a comment with the name");
    assert!(from_second.split("# l/~3").next().is_some_and(|it| it.contains("zqx-pass")));
    assert!(["zqxbot", "zqx-foe", "198.18.6.0/24"].iter().all(|it| limits.contains(it)));

    let fixture = Arc::clone(node.fixture());
    node.stop();
    let files = fs::read_dir(fixture.folder().join("audit")).expect("the audit's folder");
    let records = files.flat_map(|it| fs::read(it.expect("an entry").path()).expect("a file"));
    let records = String::from_utf8_lossy(&Vec::from_iter(records)).into_owned();
    assert!(records.contains("l/~1") && !records.contains("zqx-"), "{records}");
}

#[test]
fn commands_take_the_neutral_name_and_the_derived_one() {
    let node = start();
    let mut client = node.client(Listener::Udp);
    let request = check("", "zqx-key");
    for name in ["l/~1", "l/key=zqx-key"] {
        let explained = run_in(
            node.fixture().folder(),
            &["explain", name, "--config", &node.fixture().config_path().to_string_lossy()],
        );
        assert!(explained.stdout.contains("override `l/~1`"), "{explained:?}");
        assert!(explained.stdout.contains("zqx-key"), "{explained:?}");

        assert_eq!(client.decide(&request).remaining, Some(2));
        fs::write(node.fixture().folder().join("keys"), "zqx-key\n").expect("a file");
        let usage = operate(&node, &format!("usage --limit {name} --keys keys --csv"));
        assert!(usage.contains("zqx-key,l/key=zqx-key,,counted,3,1,"), "{usage}");
        let body = json!({ "key": "zqx-key", "limit_name": name }).to_string();
        let reset = node.connection().request("POST", "/v1/keys/reset", &[], body.as_bytes());
        assert_eq!(reset.json()["changed"], 1, "{}", reset.text());

        operate(&node, &format!("key override zqx-key --limit {name} --deny"));
        assert!(!client.decide(&request).allowed);
        assert!(operate(&node, "key overrides").contains("in l/~1"));
        operate(&node, &format!("key end-override zqx-key --limit {name}"));
    }
}

#[test]
fn a_file_that_fails_shows_its_values_only_to_an_operator() {
    let mut node = start();
    let valid = fs::read_to_string(node.fixture().config_path()).expect("the file");
    let twice = "{ keys = [\"zqx-key\"], deny = true },".repeat(2);
    for (right, wrong) in [
        ("\"198.18.1.0/24\"", "\"198.18.1.1/24\""),
        ("\"/zqx-hook\"", "\"/zqx/{a\""),
        ("{ pass = \"zqx-pass\" }", "{ pass = \"zqx-pass\" }, zqx = 1"),
        ("pass = \"zqx-count\"", "pass = zqx"),
        ("{ keys = [\"zqx-key\"], rate = \"3/h\" },", &twice),
    ] {
        fs::write(node.fixture().config_path(), valid.replace(right, wrong)).expect("a file");
        let told = operate(&node, "reload");
        assert!(told.contains("cluster.toml:"), "{wrong}: {told}");
        assert_eq!(node.try_restart().code, Some(1), "{wrong}");
        let status = stranger(&node).get("/v1/status").json();
        for error in [&status["file"]["error"], &status["process"]["restart_error"]] {
            assert!(error.as_str().is_some_and(|it| it.contains("cluster.toml:")), "{status}");
        }
        assert_reports_clean(&node);
        let shown = node.status().to_string();
        assert!(MARKERS.iter().any(|it| shown.contains(it)), "{wrong}: {shown}");
    }
    fs::write(node.fixture().config_path(), valid).expect("a file");
    for (name, wrong, right) in [
        ("bans.txt", "198.18.6.1/24\n", "198.18.5.0/24\n"),
        ("customers.csv", "key,plan\nzqx-row,zqx-plan\n", "key,plan\nzqx-row,pro\n"),
    ] {
        write_finished(node.fixture(), name, wrong);
        assert!(operate(&node, "reload").contains(name));
        assert_reports_clean(&node);
        write_finished(node.fixture(), name, right);
    }
    operate(&node, "reload");
    wait_until("the warning of a reload", PATIENCE, || node.log().count("is not banned") > 1);
    assert_reports_clean(&node);
}

#[test]
fn an_operator_sees_a_misplaced_token_and_everybody_the_advice() {
    let node = start();
    let token = "zqx1live2abc3def4ghi5";
    let valid = fs::read_to_string(node.fixture().config_path()).expect("the file");
    let wrong = valid.replacen("rate = \"1000/h\"", &format!("rate = \"{token}\""), 1);
    fs::write(node.fixture().config_path(), wrong).expect("a file");
    for words in ["reload", "status", "status --fleet"] {
        let told = operate(&node, words);
        assert!(told.contains(&format!("`{token}`")) && !told.contains("***"), "{words}: {told}");
    }
    let public = stranger(&node).get("/v1/status").text();
    assert!(public.contains("`10/min`") && node.log().wait_for("`10/min`", PATIENCE), "{public}");
    assert_reports_clean(&node);
}

#[test]
fn a_peer_with_another_file_shows_its_values_only_to_an_operator() {
    let limits = |own: &str| {
        format!(
            "[[limit]]\nname = 'l'\nrate = '100/h'\nendpoint = ['/*', '/zqx-{own}']\n\
             [[limit.override]]\nattributes = {{ pass = 'zqx-{own}' }}\nunlimited = true\n\
             [[limit]]\nname = 'f'\nrate = '100/h'\ncount = {{ status = 401, endpoint = '/zqx-{own}' }}\n"
        )
    };
    let fleet = Fleet::new(&["a", "b"], &limits("b"));
    let file = fleet.folder().join("b.toml");
    fs::copy(fleet.folder().join("cluster.toml"), &file).expect("a copy");
    fleet.write("name = \"test\"", &limits("a"));
    let command =
        testkit::process::rlnode_in(fleet.folder(), &["--config", "b.toml", "--node", "b"]);
    let nodes = [fleet.spawn("a"), Node::spawn_unready(fleet.fixture("b"), command)];
    let nodes = nodes.map(Node::await_ready);
    await_connected(&nodes);
    let text = fs::read_to_string(&file).expect("the file");
    fs::write(&file, text + "[ban]\nips = '198.18.1.1/24'\n").expect("a file");
    assert!(operate(&nodes[1], "reload").contains("198.18.1.1"));

    wait_until("the differences", PATIENCE, || {
        let report = stranger(&nodes[0]).get("/v1/fleet").text();
        report.contains("`l` differs in `endpoint`") && report.contains("the reload failed")
    });
    nodes.iter().for_each(assert_reports_clean);
    wait_until("the values", PATIENCE, || operate(&nodes[0], "status --fleet").contains("/zqx-b"));
    assert!(operate(&nodes[0], "status --fleet").contains("198.18.1.1"));
}
