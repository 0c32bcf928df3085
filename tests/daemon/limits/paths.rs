//! Path normalisation at the listeners for gateways: all spellings of a path are one endpoint.

use std::fs;
use std::time::Duration;

use testkit::http::percent_encoded;
use testkit::time::PATIENCE;
use testkit::{Config, HttpConnection, Listener, Node, check, run, run_in, wait_until};

use crate::grpc::{Descriptor, GrpcClient, call};

/// Spellings of `/login` that a gateway accepts from its clients.
pub(crate) const LOGIN: [&str; 10] = [
    "/login",
    "/login?x=1",
    "/%6cogin",
    "//login",
    "/./login",
    "/a/../login",
    "/%6Cogin?",
    "/a//%2E%2e///login#top",
    "/%6c%6f%67%69%6e?next=/a/../b",
    "/login?%zz",
];

/// One limit on a path, and one on each key.
fn config() -> Config {
    let login = "[[limit]]\nname = \"login\"\nendpoint = \"POST /login\"\nrate = \"100/h\"\n";
    let per_key = "[[limit]]\nname = \"per-key\"\nrate = \"1000/h\"\n";
    Config::new(&[login, per_key].concat()).listen("envoy = \"127.0.0.1:0\"")
}

/// Sends a gateway's request, and returns the name and remaining units of the deciding limit.
#[track_caller]
fn auth(connection: &mut HttpConnection, target: &str, headers: &[(&str, &str)]) -> (String, u64) {
    let response = connection.request("GET", target, headers, b"");
    assert_eq!(response.status, 200, "{target} {headers:?}: {response:?}");
    let state = response.header("RateLimit").expect("a limit");
    let name = state.split('"').nth(1).expect("its name");
    (name.to_owned(), response.number("X-RateLimit-Remaining"))
}

#[test]
fn a_gateways_path_is_one_endpoint_however_it_is_spelled() {
    let node = Node::start(&config());
    let mut connection = node.connection();
    let mut left = 100;
    for path in LOGIN {
        let endpoint = format!("POST {path}");
        let in_query = format!("/v1/auth?key=k&endpoint={}", percent_encoded(endpoint.as_bytes()));
        let forwarded = [("X-Forwarded-Method", "POST"), ("X-Forwarded-Uri", path)];
        let named = [("X-RateLimit-Endpoint", endpoint.as_str())];
        for (target, headers) in
            [("/v1/auth?key=k", &forwarded[..]), ("/v1/auth?key=k", &named), (&in_query, &[])]
        {
            left -= 1;
            assert_eq!(auth(&mut connection, target, headers), ("login".into(), left), "{path}");
        }
        // `/v1/why` finds the same bucket.
        let why = connection.get(&in_query.replace("/v1/auth", "/v1/why")).json();
        let applied = &why["limits"][0]["applied"];
        assert_eq!(applied["bucket"]["remaining"], left, "{path}: {why}");
    }
    // These are other paths.
    for path in ["/Login", "/login/", "/%256cogin", "/login%3F"] {
        let forwarded = [("X-Forwarded-Method", "POST"), ("X-Forwarded-Uri", path)];
        assert_eq!(auth(&mut connection, "/v1/auth?key=k", &forwarded).0, "per-key", "{path}");
    }
}

/// Envoy sends `:path` with its query, under the name that its operator chose.
#[test]
fn a_path_of_envoy_is_one_endpoint_however_it_is_spelled() {
    let mapped = "[[limit]]\nname = \"mapped\"\nendpoint = \"POST /login\"\n\
                  attributes = { at = \"/login\" }\nkey = \"{key}\"\nrate = \"100/h\"\n\
                  [[limit]]\nname = \"whole\"\nendpoint = \"whole\"\nrate = \"100/h\"\n\
                  [[limit]]\nname = \"usual\"\nendpoint = \"GET /login\"\nrate = \"100/h\"\n\
                  [[envoy]]\ndescriptor = [\"verb\", \"route\"]\nendpoint = \"{verb} {route}\"\n\
                  key = \"{route}\"\nattributes = { at = \"{route}\" }\n\
                  [[envoy]]\ndescriptor = [\"route=/login\"]\nendpoint = \"whole\"\nkey = \"all\"\n";
    let node = Node::start(&Config::new(mapped).listen("envoy = \"127.0.0.1:0\""));
    let mut client = GrpcClient::connect(&node);
    for (path, left) in LOGIN.into_iter().zip((0..100).rev()) {
        let descriptors = [
            Descriptor::of(&[("verb", "POST"), ("route", path)]),
            Descriptor::of(&[("route", path)]),
            Descriptor::of(&[("remote_address", "192.0.2.7"), ("method", "GET"), ("path", path)]),
        ];
        let reply = client.check(&call("edge", &descriptors)).expect("an answer");
        let actual: Vec<_> = reply.statuses.iter().map(|it| (&*it.name, it.remaining)).collect();
        assert_eq!(actual, [("mapped", left), ("whole", left), ("usual", left)], "{path}");
    }
}

/// Applications choose their own endpoint names, which need not be paths.
#[test]
fn endpoints_from_applications_are_not_normalised() {
    let limit = |name: &str, endpoint: &str| {
        format!("[[limit]]\nname = \"{name}\"\nendpoint = \"{endpoint}\"\nrate = \"100/h\"\n")
    };
    let limits = limit("query", "/a?b") + &limit("path", "/a");
    let node = Node::start(&Config::new(&limits).top("paths = 'normal'"));
    for listener in Listener::ALL {
        let mut client = node.client(listener);
        for (endpoint, name) in [("/a?b", "query"), ("/a", "path"), ("//a", "")] {
            assert_eq!(client.decide(&check(endpoint, "k")).limit_name, name, "{listener:?}");
        }
    }
}

/// The setting `paths` applies to both `/v1/auth` and the Envoy listener.
#[test]
fn a_reload_switches_path_normalisation() {
    let node = Node::start(&config());
    let path = node.fixture().config_path();
    let text = fs::read_to_string(&path).expect("the file");
    let socket = node.stream_path().display().to_string();
    let named = |uri: &str| {
        let forwarded = [("X-Forwarded-Method", "POST"), ("X-Forwarded-Uri", uri)];
        let over_http = auth(&mut node.connection(), "/v1/auth?key=k", &forwarded).0;
        let descriptor = Descriptor::of(&[("user", "k"), ("method", "POST"), ("path", uri)]);
        let reply = GrpcClient::connect(&node).check(&call("edge", &[descriptor]));
        (over_http, reply.expect("an answer").statuses.remove(0).name)
    };
    let both = |http: &str, envoy: &str| (http.to_owned(), envoy.to_owned());
    assert_eq!(named("//login?x"), both("login", "login"));
    for (line, of_slashes, of_query) in [
        ("paths = \"as-sent\"\n", both("per-key", "per-key"), both("login", "per-key")),
        ("paths = \"normal\"\n", both("login", "login"), both("login", "login")),
    ] {
        fs::write(&path, format!("{line}{text}")).expect("a writable file");
        let reloaded = run(&["reload", "--addr", &socket]);
        assert_eq!(reloaded.code, Some(0), "{reloaded:?}");
        assert_eq!((named("//login"), named("/login?x")), (of_slashes, of_query), "{line}");
    }
    fs::write(&path, format!("paths = \"clean\"\n{text}")).expect("a writable file");
    let refused = run(&["reload", "--addr", &socket]);
    assert_ne!(refused.code, Some(0));
    assert!(refused.stderr.contains("`paths`"), "{refused:?}");
}

/// The file stays valid, and the warning gives the spelling that would match.
#[test]
fn unnormalised_patterns_get_a_warning() {
    let limits = "[[limit]]\nname = \"a\"\nendpoint = \"/caf\u{e9}\"\nrate = \"1/s\"\n\
                  [[limit]]\nname = \"all\"\nrate = \"1/s\"\n\
                  [[limit.override]]\nname = \"b\"\nendpoint = \"GET /a//{id}\"\nrate = \"1/s\"\n\
                  [[limit]]\nname = \"c\"\nendpoint = \"/%6cogin\"\nrate = \"1/s\"\n\
                  [[limit]]\nname = \"d\"\nendpoint = \"/search?q=*\"\nrate = \"1/s\"\n\
                  [[limit]]\nname = \"fine\"\nendpoint = \"/users/{id}\"\nrate = \"1/s\"\n\
                  [[limit]]\nname = \"named\"\nendpoint = \"a?b\"\nrate = \"1/s\"\n\
                  [[envoy]]\ndescriptor = [\"path=/x?y=1\"]\nkey = \"k\"\n";
    let folder = tempfile::tempdir().expect("a folder");
    let validate = |top: &str| {
        fs::write(folder.path().join("c.toml"), format!("{top}{limits}"))
            .expect("a writable folder");
        let ended = run_in(folder.path(), &["validate", "c.toml", "--node", "a"]);
        assert_eq!(ended.code, Some(0), "{ended:?}");
        ended.stdout + &ended.stderr
    };
    let output = validate("paths = \"normal\"\n");
    let warned: Vec<_> = output.lines().filter(|line| line.contains("normal form")).collect();
    let wanted = [
        ("`a`", "write `/caf%C3%A9`"),
        ("`all/b`", "write `GET /a/{id}`"),
        ("`c`", "write `/login`"),
        ("`d`", "write `/search`"),
        ("`path=/x?y=1`", "write `path=/x`"),
    ];
    assert_eq!(warned.len(), wanted.len(), "{output}");
    for (line, (named, spelling)) in warned.iter().zip(wanted) {
        assert!(line.contains(named) && line.contains(spelling), "{line}");
    }
    assert!(!validate("paths = \"as-sent\"\n").contains("normal form"));
}

#[test]
fn listed_paths_that_no_gateway_would_send_need_a_decision() {
    let folder = tempfile::tempdir().expect("a folder");
    for (top, keys, is_valid) in [
        ("", "'GET /%7Ebob'", false),
        ("", "'/a|b', '/x'", false),
        ("", "'GET /%7Ebob', 'GET /~bob'", true),
        ("paths = 'as-sent'", "'GET /%7Ebob'", true),
    ] {
        let limit = "[[limit]]\nname = 'a'\nrate = '3/h'\nkey = '{endpoint}'";
        let text = format!("{top}\n{limit}\nkeys = [{keys}]\n");
        fs::write(folder.path().join("c.toml"), text).expect("a writable folder");
        let ended = run_in(folder.path(), &["validate", "c.toml", "--node", "a"]);
        assert_eq!(ended.code == Some(0), is_valid, "{ended:?}");
        assert_eq!(ended.stderr.contains("a path in `keys`"), !is_valid, "{ended:?}");
    }
}

/// One such endpoint turned the normalisation of all paths off, so that `//login` had no limit.
#[test]
fn an_endpoint_that_needs_escapes_matches_in_both_spellings_and_leaves_other_paths_normal() {
    let limit = |name: &str, endpoint: &str| {
        format!("[[limit]]\nname = '{name}'\nendpoint = '{endpoint}'\nrate = '3/h'\n")
    };
    let limits = [limit("a", "/caf\u{e9}"), limit("b", "/a|b/*"), limit("login", "/login")];
    let node = Node::start(&Config::new(&limits.concat()));
    assert_eq!(node.log().count(" WARN "), 0, "{}", node.log().text());
    let status = |endpoint| {
        let header = ("X-RateLimit-Endpoint", endpoint);
        node.connection().request("GET", "/v1/auth?key=alice", &[header], b"").status
    };
    for [written, escaped, doubled] in [
        ["/caf\u{e9}", "/caf%c3%a9", "//caf%C3%A9"],
        ["/a|b/c", "/a%7Cb/c", "/a|b//c"],
        ["/login", "/%6Cogin", "//login"],
    ] {
        let of_application = node.client(Listener::Stream).decide(&check(written, "alice"));
        assert_eq!(of_application.remaining, Some(2), "{written}");
        assert_eq!([written, escaped, doubled].map(status), [200, 200, 429], "{written}");
    }
}

#[test]
fn an_unnormalised_path_is_refused_with_lines_that_keep_its_limit() {
    let rule = |lines: &str| format!("[[limit]]\nname = 'a'\nrate = '2/h'\n{lines}\n");
    let as_sent = "paths = \"as-sent\"";
    let folder = tempfile::tempdir().expect("a folder");
    for (lines, advice) in [
        ("endpoint = '/caf%c3%a9'", "endpoint = [\"/caf%c3%a9\", \"/caf%C3%A9\"]"),
        ("endpoint = '/index.php?action=login'", as_sent),
        ("endpoint = '//login'", as_sent),
        ("override = [{ name = 'b', endpoint = '/%61', deny = true }]", "endpoint = \"/a\""),
        ("override = [{ endpoint = '/%61', deny = true }]", "paths = \"normal\""),
        ("[[envoy]]\ndescriptor = ['path=/caf\u{e9}']\nkey = 'k'", "path=/caf%C3%A9"),
        ("[[envoy]]\ndescriptor = ['path=/x?y=1']\nkey = 'k'", as_sent),
    ] {
        fs::write(folder.path().join("c.toml"), rule(lines)).expect("a writable folder");
        let ended = run_in(folder.path(), &["validate", "c.toml", "--node", "a"]);
        assert!(
            ended.code != Some(0) && ended.stderr.contains(&format!("`{advice}`")),
            "{ended:?}"
        );
    }

    let statuses = |config: Config, endpoints: [&str; 3]| {
        let node = Node::start(&config);
        endpoints.map(|endpoint| {
            let header = ("X-RateLimit-Endpoint", endpoint);
            node.connection().request("GET", "/v1/auth?key=alice", &[header], b"").status
        })
    };
    let listed = Config::new(&rule("endpoint = ['/caf%c3%a9', '/caf%C3%A9']"));
    assert_eq!(statuses(listed, ["/caf\u{e9}", "/caf%c3%a9", "//caf%C3%A9"]), [200, 200, 429]);
    let with_query = Config::new(&rule("endpoint = '/index.php?action=login'")).top(as_sent);
    assert_eq!(statuses(with_query, ["/index.php?action=login"; 3]), [200, 200, 429]);
}

/// A gateway that fails open admits refused requests, so a client must not be able to cause a
/// refusal.
#[test]
fn values_from_a_gateways_client_are_never_refused() {
    let node = Node::start(&Config::of_rate("2/h"));
    let mut connection = node.connection();
    let long = "x".repeat(30_000);
    let token = "t".repeat(1_100);
    let spellings: [(&[u8], &[u8], &[u8]); 6] = [
        (b"/caf\xc3\xa9", b"alice", b"192.0.2.7"),
        (b"/caf\xe9%zz\xff?\xff", b"\xff\xfe", b"unix:"),
        (b"", b"", b""),
        (b"?x", b"\"\t ,", b"not an address"),
        (long.as_bytes(), b"bob", b"::1"),
        (b"/", token.as_bytes(), b"192.0.2.7, 10.0.0.1"),
    ];
    for (uri, key, ip) in spellings {
        let shown = String::from_utf8_lossy(key).into_owned();
        for status in [200, 200, 429] {
            let mut bytes =
                b"GET /v1/auth HTTP/1.1\r\nHost: rlnode\r\nX-Forwarded-Method: GET".to_vec();
            for (name, value) in [
                ("X-Forwarded-Uri", uri),
                ("X-RateLimit-Key", key),
                ("X-RateLimit-Attribute-Ip", ip),
            ] {
                bytes.extend([b"\r\n", name.as_bytes(), b": ", value].concat());
            }
            connection.send(&[&bytes, &b"\r\n\r\n"[..]].concat()).expect("it is sent");
            assert_eq!(connection.receive().expect("an answer").status, status, "{shown}");
        }
    }
    // nginx omits the header if the token is missing.
    let keyless = [("X-Forwarded-Method", "GET"), ("X-Forwarded-Uri", "/")];
    assert_eq!(connection.request("GET", "/v1/auth", &keyless, b"").status, 429, "the empty key");
    assert_eq!(node.metrics().errors("http", "malformed"), 0);
}

/// The node logs such refusals at most once a minute.
#[test]
fn a_refused_gateway_request_is_counted_and_logged() {
    let node = Node::start(&Config::of_rate("2/h"));
    for _ in 0..5 {
        assert_eq!(node.connection().get("/v1/auth?kye=alice").status, 400);
    }
    // A control character in the token makes this invalid HTTP.
    let mut connection = node.connection();
    let broken = b"GET /v1/auth HTTP/1.1\r\nHost: x\r\nX-RateLimit-Key: a\x01\r\n\r\n";
    connection.send(broken).expect("it is sent");
    assert_eq!(connection.receive().expect("an answer").status, 400);
    wait_until("each is counted", PATIENCE, || node.metrics().errors("http", "malformed") == 6);
    assert!(node.log().wait_for("unknown parameter `kye`", Duration::from_secs(5)));
    assert_eq!(
        node.log().count("a gateway that fails open did not limit it"),
        1,
        "{}",
        node.log().text()
    );
}
