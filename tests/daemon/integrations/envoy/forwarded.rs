//! The recipe for `ext_proc`: requests and added values, the node's answer, and reports.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use testkit::distant::DistantCluster;
use testkit::fleet::HUNDRED_PER_HOUR;
use testkit::time::PATIENCE;
use testkit::{Config, Fixture, HttpConnection, Node, Response};

use super::{ISTIO, LISTEN, PAGE, address_of, block, program};
use crate::integrations::proxy::{
    Proxy, assert_large_cost_passes, assert_limits, assert_outage, config, replaced,
};
use crate::integrations::site::{
    NO_HEADER, PER_HOST, RIGHT_PASSWORD, WRONG_PASSWORD, assert_hanging_up_gains_nothing,
    assert_limits_by_host, assert_no_refusal_is_stored, assert_only_a_body_counts,
    assert_site_is_unchanged, assert_stall_is_brief,
};
use crate::integrations::{Application, free_port, policy, proxies};

pub(super) const CLOSED: (&str, &str) = ("failure_mode_allow: true", "failure_mode_allow: false");
pub(super) const ROUTER: &str = "          - name: envoy.filters.http.router\n";
const AS_SENT: (&str, &str) = ("normalize_path: true\n          merge_slashes: true", "");
const PROCESSOR: &str = "          - name: envoy.filters.http.ext_proc\n";
const ATTRIBUTES: &str = "              request_attributes: [source.address]\n";
const MANAGER: &str = "          stat_prefix: front\n";
const FAILURES: &str = "[[limit]]\nname = 'failures'\nrate = '2/h'\ncount = { status = [401] }\n";

/// Starts Envoy with the recipe, after the replacements in `edits`.
#[track_caller]
pub(super) fn start(node: &Node, to: &Application, edits: &[(&str, &str)]) -> Option<Proxy> {
    let conf = replaced(block("yaml", "envoy.yaml"), edits);
    Some(super::start(&program()?, &conf, &address_of(node), to))
}

/// Starts a node that keeps its address across restarts, an application and Envoy.
#[track_caller]
pub(super) fn start_all(
    config: &Config,
    edits: &[(&str, &str)],
) -> Option<(Proxy, Node, Application)> {
    let listen = format!("envoy = '127.0.0.1:{}'", free_port());
    let node = Fixture::new(&config.clone().listen(&listen)).start();
    let application = Application::start();
    Some((start(&node, &application, edits)?, node, application))
}

/// The lines of the filter `name`, whose type is `message`.
pub(super) fn filter(name: &str, message: &str, settings: &str) -> String {
    let kind = format!("type.googleapis.com/envoy.extensions.filters.http.{name}.v3.{message}");
    format!("          - {{ name: {name}, typed_config: {{ '@type': {kind}, {settings} }} }}\n")
}

fn metadata_filter(values: &str) -> String {
    let settings = format!("metadata: [{{ metadata_namespace: rlnode, value: {{ {values} }} }}]");
    filter("set_metadata", "Config", &settings)
}

pub(super) fn password_filter() -> String {
    let users = "users: { inline_string: 'ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=' }";
    filter("basic_auth", "BasicAuth", users)
}

/// Envoy's own counters.
pub(super) struct Admin {
    address: SocketAddr,
    lines: String,
}

impl Admin {
    pub(super) fn new() -> Self {
        let port = free_port();
        let socket = format!("{{ address: 127.0.0.1, port_value: {port} }}");
        let lines =
            format!("admin: {{ address: {{ socket_address: {socket} }} }}\nstatic_resources:");
        Self { address: ([127, 0, 0, 1], port).into(), lines }
    }

    pub(super) fn edit(&self) -> (&str, &str) {
        ("static_resources:", &self.lines)
    }

    pub(super) fn count(&self, name: &str) -> u64 {
        let stats = HttpConnection::tcp(self.address).expect("it listens").get("/stats").text();
        let count = stats.lines().find_map(|it| it.strip_prefix(name)?.strip_prefix(": "));
        count.expect(name).parse().expect("a count")
    }
}

#[track_caller]
fn get(proxy: &Proxy, headers: &[(&str, &str)]) -> Response {
    proxy.connection().request("GET", "/", headers, b"")
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn each_failure_mode_limits_and_outlasts_the_node() {
    for (edits, statuses) in [(&[AS_SENT][..], [10, 0, 0]), (&[AS_SENT, CLOSED], [0, 0, 10])] {
        let Some((proxy, node, application)) = start_all(&config(), edits) else { return };
        assert_limits(&proxy, &application);
        assert_outage(&proxy, &node.fixture().clone(), node, [statuses; 2]);
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_path_counts_as_the_application_receives_it() {
    let config = Config::new("[[limit]]\nname = 'a'\nendpoint = '/a/b'\nrate = '99/d'\n");
    let Some((proxy, _node, application)) = start_all(&config, &[]) else { return };
    for (sent, received) in
        [("/a//%2e%2E/b", "/a/b"), ("/c/../a//b", "/a/b"), ("/a\\b", "/a/b"), ("/a/../b", "/b")]
    {
        let is_counted = proxy.connection().get(sent).header("RateLimit").is_some();
        let request = application.take_requests().concat();
        assert!(request.starts_with(&format!("get {received} ")), "{sent}: {request}");
        assert_eq!(is_counted, received == "/a/b", "{sent}");
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_log_names_the_limit() {
    let log = MANAGER.to_owned()
        + r#"          access_log:
          - name: log
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.access_loggers.stream.v3.StderrAccessLog
              log_format: { text_format_source: { inline_string: "%RESPONSE_CODE_DETAILS%\n" } }
"#;
    let Some((proxy, ..)) = &start_all(&Config::new(PER_HOST), &[(MANAGER, &log)]) else { return };
    assert_limits_by_host(proxy);
    assert!(proxy.log.wait_for("rlnode:per-host", PATIENCE), "{}", proxy.log.text());
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_site_answers_as_before_and_each_request_counts_once() {
    let passwords = (ROUTER, &*(password_filter() + ROUTER));
    let Some((limited, node, application)) = start_all(&Config::of_rate("9/h"), &[passwords])
    else {
        return;
    };
    let disabled = format!("{PROCESSOR}            disabled: true\n");
    let plain = start(&node, &application, &[passwords, (PROCESSOR, &disabled)]).unwrap();
    let visits = [
        ("/", WRONG_PASSWORD, 401),
        ("/", NO_HEADER, 401),
        ("/?a=1", RIGHT_PASSWORD, 200),
        ("/upload", RIGHT_PASSWORD, 200),
    ];
    assert_site_is_unchanged([&plain, &limited], &application, (node, "envoy"), &visits);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn only_envoy_adds_values() {
    let config = Config::new(
        "[[limit]]\nname = 'a'\nrate = '6/h'\nkey = '{xds.route_name} {ip}'\n\
         attributes = { 'xds.route_name' = 'shop', plan = 'free' }\n",
    );
    let edits = [
        (ATTRIBUTES, block("yaml", "values")),
        (PROCESSOR, &*(metadata_filter("cost: 3, attr.plan: free") + PROCESSOR)),
        ("- match:", "- name: shop\n                match:"),
    ];
    let Some((proxy, ..)) = &start_all(&config, &edits) else { return };
    let forged =
        [("cost", "0"), ("attr.plan", "a"), ("xds.route_name", "a"), ("source.address", "::1")];
    assert_eq!(forged.map(|it| get(proxy, &[it]).status), [200, 200, 429, 429]);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn without_the_callers_address_nobody_is_denied_and_the_log_says_why() {
    let Some((proxy, node, _)) = start_all(&config(), &[(ATTRIBUTES, "")]) else { return };
    assert_eq!(proxy.flood(8).0, [8, 0, 0]);
    assert!(node.log().wait_for("request_attributes: [source.address]", PATIENCE));
    assert_eq!(node.metrics().errors("envoy", "malformed"), 8);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn envoys_own_401_counts_only_after_the_filter() {
    for (next, last_round) in [(ROUTER, [429, 429]), (PROCESSOR, [200, 401])] {
        let edits = [(next, &*(password_filter() + next)), CLOSED];
        let Some((proxy, ..)) = &start_all(&Config::new(FAILURES), &edits) else { return };
        let round = || [RIGHT_PASSWORD, WRONG_PASSWORD].map(|it| get(proxy, &[it]).status);
        assert_eq!([round(), round(), round()], [[200, 401], [200, 401], last_round]);
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn only_the_bytes_of_a_body_count() {
    assert_only_a_body_counts(|config| start_all(config, &[]));
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_stream_ends_as_soon_as_the_node_needs_nothing_more() {
    let config = Config::new(&format!("{FAILURES}endpoint = '/login'")).top("headers = 'none'");
    let admin = Admin::new();
    let Some((proxy, ..)) = &start_all(&config, &[admin.edit(), CLOSED]) else { return };
    for (path, messages) in [("/", 1), ("/login", 1 + 2)] {
        assert_eq!(proxy.connection().request("POST", path, &[], b"a body").status, 200);
        assert_eq!(admin.count("http.front.ext_proc.stream_msgs_sent"), messages);
    }
}

/// Envoy answers 500 if the node's headers take a response beyond its bounds.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_response_without_room_for_more_headers_is_served() {
    let Some((proxy, ..)) = &start_all(&Config::of_rate("99/h"), &[]) else { return };
    let responses =
        Vec::from_iter((88..98).map(|it| get(proxy, &vec![("Answer-Header", "a: 1"); it])));
    assert!(responses.iter().all(|it| it.status == 200), "{}", proxy.log.text());
    let has_headers = |at: usize| responses[at].header("RateLimit").is_some();
    assert_eq!([has_headers(0), has_headers(9)], [true, false]);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_head_beyond_the_nodes_bound_is_refused() {
    let large = format!("{MANAGER}          max_request_headers_kb: 1024\n");
    let Some((proxy, ..)) = &start_all(&Config::of_rate("1/h"), &[(MANAGER, &large)]) else {
        return;
    };
    let statuses =
        [250_000, 250_000, 270_000].map(|it| get(proxy, &[("Cookie", &"c".repeat(it))]).status);
    assert_eq!(statuses, [200, 429, 431]);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_connection_carries_a_hundred_requests_at_once() {
    // The setting `MAX_CONCURRENT_STREAMS` of HTTP/2, with its value.
    const BOUND: [u8; 6] = [0, 3, 0, 0, 0, 100];
    let line = "http2_protocol_options: { max_concurrent_streams: 100 }";
    assert!(
        ISTIO.contains(line) && super::descriptors::block("yaml", "descriptors").contains(line)
    );
    let Some((proxy, ..)) = &start_all(&config(), &[]) else { return };
    let mut caller = TcpStream::connect(proxy.address).expect("it listens");
    caller.set_read_timeout(Some(PATIENCE)).expect("a timeout");
    caller.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").expect("it is sent");
    let mut header = [0; 9];
    caller.read_exact(&mut header).expect("a frame");
    let mut settings = vec![0; header[2].into()];
    caller.read_exact(&mut settings).expect("its settings");
    assert!(settings.chunks(BOUND.len()).any(|it| it == BOUND), "{settings:?}");
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_frozen_node_delays_briefly_and_envoy_counts_the_requests() {
    let admin = Admin::new();
    let Some((proxy, node, _)) = &start_all(&config(), &[admin.edit()]) else { return };
    assert_stall_is_brief(proxy, node);
    assert_eq!(admin.count(markers::span(PAGE, "counter")), 22);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_caller_who_hangs_up_gains_nothing() {
    let Some((proxy, _node, application)) = start_all(&config(), &[]) else { return };
    assert_hanging_up_gains_nothing(&proxy, &application);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn no_cache_may_store_a_refusal() {
    let Some((proxy, node, _)) = start_all(&config(), &[CLOSED]) else { return };
    assert_no_refusal_is_stored(&proxy, node, 500);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn envoy_waits_for_distant_peers() {
    let cluster = DistantCluster::with(150, LISTEN, HUNDRED_PER_HOUR);
    let cost = metadata_filter("cost: 80") + PROCESSOR;
    let edits = [(ATTRIBUTES, block("yaml", "values")), (PROCESSOR, &*cost)];
    let Some(proxy) = start(&cluster.nodes[0], &Application::start(), &edits) else { return };
    assert_large_cost_passes(&proxy);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn envoy_asks_over_tls_with_a_token() {
    let (node, token) = crate::access::manual::protected_node();
    let folder = node.fixture().folder().to_string_lossy();
    let cluster = "  - name: rlnode\n";
    let tls = cluster.to_owned() + &block("yaml", "tls").replace("/etc/envoy", &folder);
    for (token, statuses) in [("wrong", [0, 0, 110]), (&token, [100, 10, 0])] {
        let service = "cluster_name: rlnode }\n";
        let with_token = service.to_owned() + &block("yaml", "token").replace("TOKEN", token);
        let edits = [(cluster, &*tls), (service, &with_token), CLOSED];
        let Some(proxy) = start(&node, &Application::start(), &edits) else { return };
        assert_eq!(proxy.flood(110).0, statuses, "{}", proxy.log.text());
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn callers_count_apart_behind_proxies() {
    for chain in proxies::CHAINS {
        let listing = proxies::config(&chain.lines("toml", "node"));
        let Some((proxy, ..)) = &start_all(&listing, &[]) else { return };
        chain.assert_callers_count_apart(proxy);
        chain.assert_ports_gain_nothing(proxy);

        let hops = [(MANAGER, &*(chain.lines("yaml", "envoy") + MANAGER))];
        let Some((proxy, ..)) = &start_all(&proxies::config(""), &hops) else { return };
        chain.assert_relayed_callers_count_apart(proxy);
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_policy_holds_with_and_without_normalisation() {
    let upgrades = format!("{MANAGER}          upgrade_configs: [{{ upgrade_type: websocket }}]\n");
    let upgrades = (MANAGER, &*upgrades);
    for edits in [&[upgrades][..], &[upgrades, AS_SENT]] {
        policy::verify(&policy::gateways::ENVOY, |node, to| start(node, to, edits));
    }
}
