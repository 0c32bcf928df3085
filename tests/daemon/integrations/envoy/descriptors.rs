//! The older recipe, with Envoy's rate limit filter: `docs/connect/envoy-descriptors.md`.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use rustix::process::Signal;
use testkit::distant::DistantCluster;
use testkit::http::request_bytes;
use testkit::time::PATIENCE;
use testkit::{Config, Fixture, HttpConnection, Node, wait_until};

use super::{LISTEN, address_of, program};
use crate::integrations::flood::assert_flood_is_limited;
use crate::integrations::proxy::{Proxy, replaced};
use crate::integrations::site::{
    NO_HEADER, PER_HOST, assert_limits_by_host, assert_no_refusal_is_stored,
    assert_repeated_key_gains_nothing, assert_site_is_unchanged, assert_stall_is_brief,
};
use crate::integrations::{Application, flood, free_port};

const PAGE: &str = include_str!("../../../../docs/connect/envoy-descriptors.md");
/// The documented rate limit actions for the client's address.
const ADDRESS: &str = r#"                  - actions:
                    - remote_address: {}
                    - request_headers: { header_name: ":authority", descriptor_key: ":authority", skip_if_absent: true }
                    - request_headers: { header_name: ":method", descriptor_key: method }
                    - request_headers: { header_name: ":path", descriptor_key: path, skip_if_absent: true }
"#;

#[track_caller]
pub(super) fn block(language: &str, name: &str) -> &'static str {
    markers::block(PAGE, language, name)
}

#[track_caller]
fn start(program: &Path, node: &str, application: &Application, denies: bool) -> Proxy {
    start_with(program, node, application, denies, |conf| conf)
}

/// Starts Envoy with the documented configuration, edited by `change`.
#[track_caller]
fn start_with(
    program: &Path,
    node: &str,
    application: &Application,
    denies: bool,
    change: impl Fn(String) -> String,
) -> Proxy {
    let (_, clusters) =
        super::block("yaml", "envoy.yaml").split_once("  clusters:").expect("clusters");
    let conf = format!("{}  clusters:{clusters}", block("yaml", "descriptors"));
    let mode = ("failure_mode_deny: false", &*format!("failure_mode_deny: {denies}"));
    super::start(program, &change(replaced(&conf, &[mode])), node, application)
}

fn config(listen: &str) -> Config {
    let file = block("toml", "node");
    // At the page's rate, a byte would come back during a slow test.
    let file =
        file.replace("unit = \"bytes\"\nrate = \"1000/h\"", "unit = \"bytes\"\nrate = \"1000/w\"");
    let limits = &file[file.find("[[limit]]").expect("the limits come after the listeners")..];
    Config::new(limits).listen(&format!("envoy = {listen}\n"))
}

/// Five requests pass and the rest get 429. Each documented header appears once, and no denied
/// request reaches the application.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn envoy_counts_and_denies() {
    let Some(program) = program() else { return };
    let (node, application) = (Node::start(&config("\"127.0.0.1:0\"")), Application::start());
    let envoy = start(&program, &address_of(&node), &application, false);
    let mut connection = HttpConnection::tcp(envoy.address).expect("a connection");
    for left in (0..5).rev() {
        let response = connection.get("/page");
        assert_eq!(response.status, 200, "{}", envoy.log.text());
        assert_eq!(response.header("x-ratelimit-limit"), Some("5, 5;w=3600;name=\"per-address\""));
        assert_eq!(response.number("x-ratelimit-remaining"), left);
        assert_eq!(response.header("retry-after"), None);
        let names: Vec<_> = response.headers.iter().map(|(name, _)| name.to_lowercase()).collect();
        let limits = names.iter().filter(|name| name.starts_with("x-ratelimit")).count();
        assert_eq!(limits, 3, "each header once: {names:?}");
    }
    for _ in 0..5 {
        let denied = connection.get("/page");
        assert_eq!((denied.status, denied.header("x-envoy-ratelimited")), (429, Some("true")));
        assert_eq!(denied.header("content-type"), Some("application/problem+json"));
        assert!((1..=720).contains(&denied.number("retry-after")));
        assert_eq!(denied.json()["limit_name"], "per-address");
        assert_eq!(denied.number("x-ratelimit-remaining"), 0);
    }
    assert_eq!(connection.get("/a%2Fpage").status, 400);
    assert_eq!(application.take_request_count(), 5);
    let checks = |outcome| node.metrics().checks("envoy", outcome);
    assert_eq!((checks("allowed"), checks("denied")), (5, 5));
}

/// A route with two rate limits sends two descriptors. If either is over its limit, the node denies
/// the request and charges neither.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn descriptors_of_one_request_are_spent_together() {
    const USER: &str = "[[limit]]\nname = \"per-user\"\nendpoint = \"user\"\nrate = \"3/h\"\n\
                        [[envoy]]\ndescriptor = [\"user\"]\nkey = \"{user}\"\nendpoint = \"user\"\n";
    let Some(program) = program() else { return };
    let file = block("toml", "node");
    // At the page's rate, a byte would come back during a slow test.
    let file =
        file.replace("unit = \"bytes\"\nrate = \"1000/h\"", "unit = \"bytes\"\nrate = \"1000/w\"");
    let limits = &file[file.find("[[limit]]").expect("the limits come after the listeners")..];
    let listen = "envoy = \"127.0.0.1:0\"\n";
    let node = Node::start(&Config::new(&format!("{limits}{USER}")).listen(listen));
    let application = Application::start();
    let more = "                  - actions:\n                    - request_headers: \
                { header_name: x-user, descriptor_key: user }\n";
    let envoy = start_with(&program, &address_of(&node), &application, false, |conf| {
        conf.replace(ADDRESS, &format!("{ADDRESS}{more}"))
    });
    let mut connection = HttpConnection::tcp(envoy.address).expect("a connection");
    let mut get = |user| {
        let response = connection.request("GET", "/page", &[("x-user", user)], b"");
        (response.status, response.number("x-ratelimit-remaining"))
    };
    assert_eq!(
        [(); 3].map(|()| get("alice")),
        [(200, 2), (200, 1), (200, 0)],
        "{}",
        envoy.log.text()
    );
    assert_eq!([(); 4].map(|()| get("alice")), [(429, 0); 4]);
    // The address has spent three units, not seven.
    assert_eq!([(); 3].map(|()| get("bob").0), [200, 200, 429]);
    assert_eq!(application.take_request_count(), 5);
}

/// The charge may create debt. The node denies further requests until the debt is repaid.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn bytes_are_charged_at_the_end_of_a_stream() {
    let Some(program) = program() else { return };
    let (node, application) = (Node::start(&config("\"127.0.0.1:0\"")), Application::start());
    let envoy = start(&program, &address_of(&node), &application, false);
    let mut connection = HttpConnection::tcp(envoy.address).expect("a connection");
    let mut get = || connection.request("GET", "/download", &[("x-user", "alice")], b"").status;
    let charged = || node.metrics().sum("rlnode_units_total", &[("limit", "traffic")]);
    assert_eq!(get(), 200);
    wait_until("the bytes are charged", Duration::from_secs(10), || charged() == 11);
    let mut passed = 1;
    while passed < 200 && get() == 200 {
        passed += 1;
        wait_until("the bytes are charged", Duration::from_secs(10), || charged() >= 11 * passed);
    }
    // 91 responses of 11 bytes make 1,001 bytes. A bucket in debt denies even a peek.
    assert_eq!(passed, 91);
    assert_eq!(application.take_request_count(), 91);
}

/// One descriptor admits a call and charges it, with the limit that an earlier filter has resolved.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn tokens_are_charged_against_the_limit_of_the_descriptor() {
    const FILTERS: &str = "          http_filters:\n";
    const METADATA: &str = "          - name: envoy.filters.http.set_metadata
            typed_config:
              \"@type\": type.googleapis.com/envoy.extensions.filters.http.set_metadata.v3.Config
              metadata:
              - { metadata_namespace: plan, value: { limit: { requests_per_unit: 100, unit: YEAR } } }
              - { metadata_namespace: io.envoy.ai_gateway, value: { llm_total_token: 40 } }
";
    let Some(program) = program() else { return };
    let node = Node::start(&Config::new(block("toml", "tokens")).listen("envoy = \"127.0.0.1:0\""));
    let application = Application::start();
    let rate_limits = block("yaml", "tokens").lines().map(|line| format!("{:20}{line}\n", ""));
    let rate_limits: String = rate_limits.collect();
    let envoy = start_with(&program, &address_of(&node), &application, true, |mut conf| {
        let start = conf.find("                    - actions:").expect("the limits of `/download`");
        let end = conf.find("              - match: { prefix: \"/\" }").expect("the next route");
        conf.replace_range(start..end, &rate_limits);
        conf.replace(FILTERS, &format!("{FILTERS}{METADATA}"))
    });
    let mut connection = HttpConnection::tcp(envoy.address).expect("a connection");
    let charged = || node.metrics().sum("rlnode_units_total", &[("limit", "cl.throttle")]);
    for (left, total) in [(100, 40), (60, 80), (20, 120)] {
        let response = connection.request("GET", "/download", &[("x-user", "alice")], b"");
        assert_eq!((response.status, response.number("x-ratelimit-remaining")), (200, left));
        wait_until("the tokens are charged", Duration::from_secs(10), || charged() == total);
    }
    assert_eq!(connection.request("GET", "/download", &[("x-user", "alice")], b"").status, 429);
    assert_eq!(application.take_request_count(), 3);
}

/// `failure_mode_deny` decides while the node is suspended or dead. Envoy uses the node again once
/// it returns.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_silent_node_fails_open_or_closed() {
    let Some(program) = program() else { return };
    for denies in [false, true] {
        let port = free_port();
        let fixture = Fixture::new(&config(&format!("\"127.0.0.1:{port}\"")));
        let (node, application) = (fixture.start(), Application::start());
        let address = format!("socket_address: {{ address: 127.0.0.1, port_value: {port} }}");
        let envoy = start(&program, &address, &application, denies);
        assert_eq!(flood(envoy.address, "/", 8).0, [5, 3, 0]);
        node.suspend();
        let (statuses, _) = flood(envoy.address, "/", 3);
        assert_eq!(statuses, if denies { [0, 0, 3] } else { [3, 0, 0] }, "silent, {denies}");
        node.signal(Signal::CONT);
        wait_until("the node answers again", Duration::from_secs(10), || {
            flood(envoy.address, "/", 1).0 == [0, 1, 0]
        });
        node.crash();
        let (statuses, _) = flood(envoy.address, "/", 5);
        assert_eq!(statuses, if denies { [0, 0, 5] } else { [5, 0, 0] }, "gone, {denies}");
        let node = fixture.start();
        wait_until("Envoy has found the node again", Duration::from_secs(30), || {
            flood(envoy.address, "/", 1).0[0] + flood(envoy.address, "/", 1).0[0] > 0
                && node.metrics().checks("envoy", "allowed") > 0
        });
        wait_until("it limits", Duration::from_secs(10), || flood(envoy.address, "/", 1).0[1] == 1);
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn envoy_connects_over_the_unix_socket() {
    let Some(program) = program() else { return };
    let (node, application) = (Node::start(&config("true")), Application::start());
    let path = node.stream_path().with_extension("envoy");
    let pipe = format!("pipe: {{ path: {} }}", path.display());
    let envoy = start(&program, &pipe, &application, true);
    assert_eq!(flood(envoy.address, "/", 9).0, [5, 4, 0], "{}", envoy.log.text());
}

/// Envoy sends the name of its cluster as `:authority`. Istio and Contour generate such names.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_limit_holds_whatever_the_cluster_is_called() {
    let Some(program) = program() else { return };
    for name in [
        "outbound|7481||rlnode.infra.svc.cluster.local",
        "extension/projectcontour/rlnode",
        "infra/rlnode/7481/da39a3ee5e",
        "rlnode, ünder \u{1f980}",
    ] {
        let (node, application) = (Node::start(&config("\"127.0.0.1:0\"")), Application::start());
        let named = |conf: String| {
            assert_eq!(conf.matches("name: rlnode").count(), 3);
            conf.replace("name: rlnode", &format!("name: \"{name}\""))
        };
        let envoy = start_with(&program, &address_of(&node), &application, false, named);
        assert_eq!(flood(envoy.address, "/", 8).0, [5, 3, 0], "{name}: {}", envoy.log.text());
        assert_eq!(node.metrics().errors("envoy", "malformed"), 0, "{name}");
    }
}

/// Sends invalid UTF-8, and a token near Envoy's size limit, on a route with several rate limits.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn no_client_header_bypasses_a_limit() {
    let Some(program) = program() else { return };
    let (node, application) = (Node::start(&config("\"127.0.0.1:0\"")), Application::start());
    let token = "                  - actions:\n                    - request_headers: \
                 { header_name: x-token, descriptor_key: token }\n";
    let envoy = start_with(&program, &address_of(&node), &application, false, |conf| {
        conf.replace(ADDRESS, &format!("{ADDRESS}{}", token.repeat(5)))
    });
    let mut connection = HttpConnection::tcp(envoy.address).expect("a connection");
    let long = [b't'; 55_000];
    let tokens: [&[u8]; 8] = [b"a", b"\xff", &long, b"b", b"caf\xe9", b"\xff", &long, b"c"];
    let statuses = tokens.map(|token| {
        let head = b"GET / HTTP/1.1\r\nHost: x\r\nX-Token: ";
        connection.send(&[head, token, b"\r\n\r\n"].concat()).expect("it is sent");
        connection.receive().expect("an answer").status
    });
    assert_eq!(statuses, [200, 200, 200, 200, 200, 429, 429, 429], "{}", envoy.log.text());
}

/// The first requests arrive before Envoy has read the node's HTTP/2 settings.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_burst_on_a_fresh_connection_is_limited() {
    let Some(program) = program() else { return };
    let (node, application) = (Node::start(&config("\"127.0.0.1:0\"")), Application::start());
    let envoy = start(&program, &address_of(&node), &application, false);
    let connect = |_| HttpConnection::tcp(envoy.address).expect("a connection");
    let mut connections: Vec<_> = (0..600).map(connect).collect();
    for connection in &mut connections {
        connection.send(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n").expect("it is sent");
    }
    let statuses = connections.iter_mut().map(|it| it.receive().expect("an answer").status);
    assert_eq!(statuses.filter(|status| *status == 200).count(), 5, "{}", envoy.log.text());
    assert_eq!(node.metrics().errors("envoy", "too_many_checks"), 0);
}

/// A node that admits three requests per hour and key at `endpoint`.
fn three_an_hour(endpoint: &str) -> Node {
    let limit =
        format!("[[limit]]\nname = \"per-user\"\nendpoint = \"{endpoint}\"\nrate = \"3/h\"\n");
    Node::start(&Config::new(&limit).listen("envoy = \"127.0.0.1:0\"\n"))
}

/// By default, Envoy skips a rate limit if the request lacks its header.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn requests_without_a_header_are_limited_as_documented() {
    const DENIED: [u16; 5] = [200, 200, 200, 429, 429];
    let Some(program) = program() else { return };
    let tables = || {
        let file = block("toml", "optional-header");
        Node::start(&Config::new(file).listen("envoy = \"127.0.0.1:0\"\n"))
    };
    for (node, name, without_header) in [
        (three_an_hour("user"), "users", [200; 5]),
        (three_an_hour("user"), "optional-header", DENIED),
        (three_an_hour("user"), "default", DENIED),
        (tables(), "optional-header", DENIED),
    ] {
        let application = Application::start();
        let rate_limits = block("yaml", name).lines().map(|line| format!("{:18}{line}\n", ""));
        let rate_limits: String = rate_limits.collect();
        let envoy = start_with(&program, &address_of(&node), &application, false, |conf| {
            assert_eq!(conf.matches(ADDRESS).count(), 1);
            conf.replace(ADDRESS, &rate_limits)
        });
        let mut connection = HttpConnection::tcp(envoy.address).expect("a connection");
        let mut get = |headers: &[(&str, &str)]| {
            [(); 5].map(|()| connection.request("GET", "/", headers, b"").status)
        };
        assert_eq!(get(&[]), without_header, "{name}");
        if name != "default" {
            assert_eq!(get(&[("x-user", "alice")]), DENIED, "{name}");
        }
    }
}

/// Envoy drops a descriptor whose cost is above 10^9 or not a number, so the request passes.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_cost_that_envoy_does_not_send_limits_nothing() {
    const BYTES: &str = "hits_addend: { format: \"%BYTES_SENT%\" }\n";
    const AFTERWARDS: &str = "                      apply_on_stream_done: true\n";
    let Some(program) = program() else { return };
    let (node, application) = (three_an_hour("traffic"), Application::start());
    let envoy = start_with(&program, &address_of(&node), &application, false, |conf| {
        assert_eq!((conf.matches(BYTES).count(), conf.matches(AFTERWARDS).count()), (1, 1));
        conf.replace(BYTES, &BYTES.replace("BYTES_SENT", "REQ(x-cost)")).replace(AFTERWARDS, "")
    });
    let mut connection = HttpConnection::tcp(envoy.address).expect("a connection");
    let mut get = |cost| {
        let headers = [("x-user", "alice"), ("x-cost", cost)];
        let status = connection.request("GET", "/download", &headers, b"").status;
        (status, node.metrics().sum("rlnode_units_total", &[("limit", "per-user")]))
    };
    assert_eq!(get("2"), (200, 2));
    assert_eq!(get("1000000000"), (429, 2));
    assert_eq!(get("1000000001"), (200, 2), "{}", envoy.log.text());
    assert_eq!(get("many"), (200, 2));
    assert_eq!(get("1"), (200, 3));
    assert_eq!(get("1"), (429, 3));
    assert!(envoy.log.text().contains("Invalid hits_addend"), "{}", envoy.log.text());
}

/// This also shows that Envoy sends its timeout as the deadline of the call.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn envoy_waits_for_distant_peers() {
    let Some(program) = program() else { return };
    let limit =
        "[[limit]]\nname = \"per-address\"\noverdraft = 0\nkey = \"{ip}\"\nrate = \"100/h\"";
    let cluster = DistantCluster::with(150, "envoy = \"127.0.0.1:0\"", limit);
    let (node, application) = (&cluster.nodes[0], Application::start());
    let envoy = start(&program, &address_of(node), &application, true);
    let mut burst = [(); 50].map(|()| HttpConnection::tcp(envoy.address).expect("a connection"));
    let request = request_bytes("GET", "/page", &[], b"");
    burst.iter_mut().for_each(|connection| connection.send(&request).expect("it is sent"));
    assert_eq!(burst.map(|mut it| it.receive().expect("a response").status), [200; 50]);
    assert_eq!(node.metrics().checks("envoy", "allowed"), 50);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn envoy_asks_over_tls_with_a_token() {
    let Some(program) = program() else { return };
    let ((node, token), application) =
        (crate::access::manual::protected_node(), Application::start());
    let tls = super::block("yaml", "tls")
        .replace("/etc/envoy", &node.fixture().folder().to_string_lossy());
    for (token, statuses) in [("wrong", [0, 0, 110]), (&token, [100, 10, 0])] {
        let service = "cluster_name: rlnode }\n";
        let with_token =
            service.to_owned() + "  " + &super::block("yaml", "token").replace("TOKEN", token);
        let change = |conf: String| conf.replace(service, &with_token) + &tls;
        let envoy = start_with(&program, &address_of(&node), &application, true, change);
        assert_eq!(flood(envoy.address, "/page", 110).0, statuses, "{}", envoy.log.text());
    }
    assert_eq!(node.metrics().errors("envoy", "forbidden"), 110);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_flood_is_limited() {
    let Some(program) = program() else { return };
    assert_flood_is_limited(2_000, |node| {
        let proxy = start(&program, &address_of(node), &Application::start(), false);
        (proxy.address, proxy)
    });
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_frozen_node_delays_briefly_and_envoy_counts_the_requests() {
    let Some(program) = program() else { return };
    let node = Node::start(&config("\"127.0.0.1:0\""));
    let admin = SocketAddr::from(([127, 0, 0, 1], free_port()));
    let envoy = start_with(&program, &address_of(&node), &Application::start(), false, |conf| {
        let socket = format!("{{ address: 127.0.0.1, port_value: {} }}", admin.port());
        format!("{conf}admin: {{ address: {{ socket_address: {socket} }} }}")
    });
    assert_stall_is_brief(&envoy, &node);
    let counter = markers::span(PAGE, "counter");
    let stats =
        HttpConnection::tcp(admin).expect("it listens").get("/stats?filter=ratelimit").text();
    assert!(stats.contains(&format!("{counter}: 22\n")), "{stats}");
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn every_host_is_limited_and_the_log_names_the_limit() {
    let Some(program) = program() else { return };
    let node = Node::start(&Config::new(PER_HOST).listen(LISTEN));
    let log = r#"stat_prefix: front
          access_log:
          - name: log
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.access_loggers.stream.v3.StderrAccessLog
              log_format: { text_format_source: { inline_string: "%RESPONSE_CODE% %RESP(x-ratelimit-limit)%\n" } }"#;
    let envoy = start_with(&program, &address_of(&node), &Application::start(), false, |conf| {
        conf.replace("stat_prefix: front", log)
    });
    assert_limits_by_host(&envoy);
    assert!(
        envoy.log.wait_for("429 1, 1;w=3600;name=\"per-host\"", PATIENCE),
        "{}",
        envoy.log.text()
    );
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_site_answers_as_before_and_each_request_counts_once() {
    let Some(program) = program() else { return };
    let (node, application) =
        (Node::start(&Config::of_rate("9/h").listen(LISTEN)), Application::start());
    let routes = r#"              routes:
              - match: { path: /old }
                redirect: { path_redirect: /new }
              - match: { path: /private }
                direct_response: { status: 403 }
"#;
    let header =
        "              response_headers_to_add: [{ header: { key: x-site, value: own } }]\n";
    let [plain, limited] = [String::new(), ADDRESS.to_owned()].map(|actions| {
        start_with(&program, &address_of(&node), &application, false, |conf| {
            let own = format!("{header}{routes}");
            replaced(&conf, &[(ADDRESS, &actions), ("              routes:\n", &own)])
        })
    });
    let visits = [("/?a=1", NO_HEADER, 200), ("/upload", NO_HEADER, 200)];
    for (target, status) in [("/old", 301), ("/private", 403)] {
        assert_eq!(limited.connection().get(target).status, status);
    }
    assert_site_is_unchanged([&plain, &limited], &application, (node, "envoy"), &visits);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_repeated_key_gains_nothing() {
    let Some(program) = program() else { return };
    let node = Node::start(&Config::of_rate("2/h").listen(LISTEN));
    let application = Application::start();
    let by_user = block("yaml", "users").lines().map(|line| format!("{:18}{line}\n", ""));
    let by_user: String = by_user.collect();
    let proxy = start_with(&program, &address_of(&node), &application, false, |conf| {
        replaced(&conf, &[(ADDRESS, &by_user)])
    });
    assert_repeated_key_gains_nothing(&proxy, &application, "x-user");
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn no_cache_may_store_a_refusal() {
    let Some(program) = program() else { return };
    let node = Node::start(&config("\"127.0.0.1:0\""));
    let envoy = start(&program, &address_of(&node), &Application::start(), true);
    assert_no_refusal_is_stored(&envoy, node, 500);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_limit_on_a_path_holds() {
    let Some(program) = program() else { return };
    let node = three_an_hour("GET /search");
    let envoy = start(&program, &address_of(&node), &Application::start(), true);
    assert_eq!(flood(envoy.address, "/search?q=1", 5).0, [3, 2, 0]);
    assert_eq!(flood(envoy.address, "/", 5).0, [5, 0, 0]);
}
