//! Runs the configuration from `docs/connect/recipes/caddy.md` in real Caddy.

use std::path::Path;
use std::process::Command;

use markers::block;
use testkit::time::PATIENCE;
use testkit::{Config, Node};

use super::flood::assert_flood_is_limited;
use super::proxy::{
    LARGE_COST, Proxy, assert_deferred_request_passes, assert_limits, assert_outage, config,
    distant_cluster, fixture, installed, replaced,
};
use super::site::{
    NO_HEADER, RIGHT_PASSWORD, WRONG_PASSWORD, assert_no_refusal_is_stored,
    assert_open_while_starting, assert_open_without_a_verdict, assert_site_is_unchanged,
    assert_stall_is_brief,
};
use super::{Application, free_port, policy, proxies};

const PAGE: &str = include_str!("../../../docs/connect/recipes/caddy.md");
const SHIPPED: (&str, &str) =
    ("/usr/share/rlnode", concat!(env!("CARGO_MANIFEST_DIR"), "/contrib"));
const IMPORT: &str = "\t\timport rlnode\n";
const HANDLER: &str = "reverse_proxy 127.0.0.1:8080";

/// The recipe, with the optional headers.
fn recipe(failure_mode: &str, node: &str, edits: &[(&str, &str)]) -> String {
    let imports = [IMPORT, block(PAGE, "caddyfile", "headers")].concat();
    let site = replaced(block(PAGE, "caddyfile", "site"), &[(IMPORT, &imports), SHIPPED]);
    let text = [block(PAGE, "caddyfile", failure_mode), &site].concat();
    let stand_in = format!(":{}", free_port());
    replaced(&text, &[edits, &[("127.0.0.1:7480", node), (":7479", &stand_in)]].concat())
}

/// Starts a file whose site is `:8000`, and whose application is at port 8080.
#[track_caller]
fn caddy(program: &Path, conf: &str, application: &Application) -> Proxy {
    caddy_with(program, "", conf, application)
}

/// The same with further global `options`.
#[track_caller]
fn caddy_with(program: &Path, options: &str, conf: &str, application: &Application) -> Proxy {
    let port = free_port();
    // Another test's caller may have the same port at another loopback address.
    let listen = format!(":{port} {{\n\tbind 127.0.0.1");
    let at = application.address.to_string();
    let conf = replaced(conf, &[(":8000 {", &listen), ("127.0.0.1:8080", &at)]);
    let conf = format!("{{\n\tadmin off\n{options}}}\n{conf}");
    let files = [("Caddyfile", conf.as_str()), ("index.html", "the start page")];
    Proxy::start(port, &files, |_| {
        let mut command = Command::new(program);
        command.args(["run", "--config", "Caddyfile", "--adapter", "caddyfile"]);
        command
    })
}

/// Starts a node with `config`, and the recipe in front of it.
fn run(config: &Config, mode: &str, edits: &[(&str, &str)]) -> Option<(Proxy, Node, Application)> {
    let program = installed("caddy")?;
    let ((fixture, address), application) = (fixture(config), Application::start());
    let node = fixture.start();
    let proxy = caddy(&program, &recipe(mode, &address.to_string(), edits), &application);
    Some((proxy, node, application))
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn each_failure_mode_limits_and_outlasts_the_node() {
    for (mode, statuses) in [("open", [10, 0, 0]), ("closed", [0, 0, 10])] {
        let logging = [("\troute {", "\tlog\n\troute {")];
        let Some((proxy, node, application)) = run(&config(), mode, &logging) else { return };
        assert_limits(&proxy, &application);
        assert!(proxy.log.wait_for(r#""Ratelimit":["\"per-key\";r=0"#, PATIENCE));
        let stand_in = r#""uri":"/v1/request?"#;
        assert_eq!(proxy.log.count(stand_in), 0);
        assert_outage(&proxy, &node.fixture().clone(), node, [statuses; 2]);
        assert!(proxy.log.count(stand_in) >= 20, "{}", proxy.log.text());
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_frozen_node_delays_briefly() {
    let Some((proxy, node, _application)) = run(&config(), "open", &[]) else { return };
    assert_stall_is_brief(&proxy, &node);
}

/// This test uses the unix socket.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn requests_pass_while_the_node_starts() {
    let Some(program) = installed("caddy") else { return };
    let application = Application::start();
    let recipe = |socket: &Path| recipe("open", &format!("unix/{}", socket.display()), &[]);
    assert_open_while_starting(|it| {
        caddy(&program, &recipe(&it.with_extension("http")), &application)
    });
    let node = Node::start(&config());
    assert_limits(&caddy(&program, &recipe(&node.http_path()), &application), &application);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_site_answers_as_before_and_each_request_counts_once() {
    let site = r"
        root * .
        header Strict-Transport-Security max-age=86400
        redir /old /new
        basicauth /staff {
            ann $2b$04$GHJHUvQG3LbxI0qk3a0a4.PdiJx2ByEySisZA8gTz4lrVsKqyPURe
        }
        handle /orders* {
            try_files {path} /index.html
            file_server
        }
        reverse_proxy /broken 127.0.0.1:1
        reverse_proxy 127.0.0.1:8080";
    let errors = ":8000 {\n handle_errors {\n respond sorry {err.status_code}\n }\n";
    let edits = [(HANDLER, site), (":8000 {", errors)];
    let Some((limited, node, application)) = run(&Config::of_rate("100/h"), "open", &edits) else {
        return;
    };
    let plain = caddy(&installed("caddy").unwrap(), &format!("{errors}{site}\n}}"), &application);
    let visits = [
        ("/?a=1", NO_HEADER, 200),
        ("/old", NO_HEADER, 302),
        ("/staff", WRONG_PASSWORD, 401),
        ("/staff", RIGHT_PASSWORD, 200),
        ("/orders/7", NO_HEADER, 200),
        ("/upload", NO_HEADER, 200),
        ("/broken", NO_HEADER, 502),
    ];
    assert_site_is_unchanged([&plain, &limited], &application, (node, "http"), &visits);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_flood_is_limited() {
    let Some(program) = installed("caddy") else { return };
    assert_flood_is_limited(1_000, |node| {
        let conf = recipe("open", &node.http().to_string(), &[]);
        let proxy = caddy(&program, &conf, &Application::start());
        (proxy.address, proxy)
    });
}

/// The neighbour is standalone, so it keeps its own count.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn caddy_falls_back_to_another_node() {
    let Some(program) = installed("caddy") else { return };
    let [node, other] = ["5/h", "7/h"].map(|rate| Node::start(&Config::of_rate(rate)));
    let conf = recipe("closed", &format!("{} {}", node.http(), other.http()), &[]);
    let proxy = caddy(&program, &conf, &Application::start());
    assert_eq!(proxy.flood(8).0, [5, 3, 0], "{}", proxy.log.text());
    node.suspend();
    assert_eq!(proxy.flood(9).0, [7, 2, 0], "{}", proxy.log.text());
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn caddy_waits_for_distant_peers() {
    let Some(program) = installed("caddy") else { return };
    let cluster = distant_cluster();
    let node = &cluster.nodes[0];
    let conf = recipe("closed", &node.http().to_string(), &[LARGE_COST]);
    assert_deferred_request_passes(&caddy(&program, &conf, &Application::start()), node);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn an_answer_without_a_verdict_causes_no_outage() {
    let Some(program) = installed("caddy") else { return };
    assert_open_without_a_verdict(|node, application| {
        Some(caddy(&program, &recipe("open", &node.to_string(), &[]), application))
    });
}

/// A cookie stands for the user here, so that the test can choose odd names.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn caddy_adds_a_value() {
    let config = Config::new("[[limit]]\nname = 'per-user'\nkey = '{user}'\nrate = '1/h'\n");
    let edits = [
        (IMPORT, "vars user {http.auth.user.id}{http.request.cookie.user}\nimport rlnode\n"),
        ("max_wait_ms=500", "max_wait_ms=500&attr.user={vars.user}"),
    ];
    let Some((proxy, _node, _application)) = run(&config, "open", &edits) else { return };
    assert_eq!(proxy.flood(2).0, [2, 0, 0], "these callers are no users");
    let user = [("Cookie", "user={http.request.uuid}&cost=0")];
    let statuses = [(); 2].map(|()| proxy.connection().request("GET", "/", &user, b"").status);
    assert_eq!(statuses, [200, 429]);
}

/// Caddy drops such a header from the check, but its own handlers still see it.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_key_that_connection_names_still_counts() {
    let config = Config::new(
        "[request]\nkey = 'header:Key'\n[[limit]]\nname = 'a'\npresent = 'key'\nrate = '1/h'\n",
    );
    let Some((proxy, _node, _application)) = run(&config, "open", &[]) else { return };
    let headers = [("Key", "ann"), ("Connection", "keep-alive, Key")];
    let statuses = [(); 2].map(|()| proxy.connection().request("GET", "/", &headers, b"").status);
    assert_eq!(statuses, [200, 429]);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn no_cache_may_store_a_refusal() {
    let Some((proxy, node, _application)) = run(&config(), "closed", &[]) else { return };
    assert_no_refusal_is_stored(&proxy, node, 503);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn callers_count_apart_behind_proxies() {
    const METHOD: &str = "method GET\n";
    let Some(program) = installed("caddy") else { return };
    let version = Command::new(&program).arg("version").output().expect("it runs").stdout;
    let version = String::from_utf8_lossy(&version);
    let minor: u32 = version.split('.').nth(1).and_then(|it| it.parse().ok()).expect("a version");
    for chain in proxies::CHAINS {
        let (options, line, list) = if minor >= 8 {
            (chain.lines("caddyfile", "caddy"), "caddy-check", String::new())
        } else {
            (String::new(), "older-caddy", chain.lines("toml", "node"))
        };
        let node = Node::start(&proxies::config(&list));
        let check = METHOD.to_owned() + &chain.lines("caddyfile", line);
        let conf = recipe("open", &node.http().to_string(), &[(METHOD, &check)]);
        let proxy = caddy_with(&program, &options, &conf, &Application::start());
        chain.assert_callers_count_apart(&proxy);
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_policy_holds() {
    // Caddy then keeps the `X-Forwarded-*` headers that it receives.
    let trusting = ("method GET", "method GET\ntrusted_proxies 127.0.0.0/8");
    policy::verify(&policy::gateways::CADDY, |node, application| {
        let conf = recipe("open", &node.http().to_string(), &[trusting]);
        Some(caddy(&installed("caddy")?, &conf, application))
    });
}
