//! `docs/connect/recipes/nginx.md`.

use markers::block;
use testkit::time::PATIENCE;
use testkit::{Config, HttpConnection, Node};

use super::{
    ONE_WORKER, PROXYING, access_log, assert_logs, assert_stock_site_is_unchanged, command, conf,
    program, start, upstream,
};
use crate::integrations::flood::assert_flood_is_limited;
use crate::integrations::proxy::{
    LARGE_COST, Proxy, assert_deferred_request_passes, assert_limits, assert_outage, config,
    distant_cluster, fixture, replaced,
};
use crate::integrations::site::{
    assert_local_limit, assert_no_refusal_is_stored, assert_open_while_starting,
    assert_open_without_a_verdict, assert_stall_is_brief,
};
use crate::integrations::{Application, free_port, local_mode, policy};

const PAGE: &str = include_str!("../../../../docs/connect/recipes/nginx.md");
const NODE: &str = "127.0.0.1:7480";
const TWO_PER_API_KEY: &str =
    "[request]\nkey = 'header:X-Api-Key'\n[[limit]]\nname = 'a'\nmissing = 'deny'\nrate = '2/h'\n";

/// The recipe's check in front of `site`, whose `listen` is `listen PORT;`. `lines` join the new server.
fn in_front_of(site: &str, node: &str, lines: &str, edits: &[(&str, &str)]) -> String {
    let [http, front, listen] = ["http", "front", "site"].map(|name| block(PAGE, "nginx", name));
    let site = site.replace("listen PORT;", listen);
    let front = replaced(front, &[("listen 8000;", &format!("listen PORT; {lines}"))]);
    let inner = format!(":{}", free_port());
    let own = [(NODE, node), (":8001", &inner)];
    conf(&format!("{http}{front}{site}"), &[&own, edits].concat())
}

fn recipe(node: &str, application: &Application, lines: &str, edits: &[(&str, &str)]) -> String {
    let site = format!("{}server {{ listen PORT; {PROXYING} }}", upstream(application));
    in_front_of(&site, node, lines, edits)
}

/// Starts a node with `config`, and the recipe in front of it.
fn run(config: &Config, lines: &str, edits: &[(&str, &str)]) -> Option<(Proxy, Node, Application)> {
    let program = program()?;
    let ((fixture, address), application) = (fixture(config), Application::start());
    let node = fixture.start();
    let proxy = start(&program, &recipe(&address.to_string(), &application, lines, edits));
    Some((proxy, node, application))
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn each_failure_mode_limits_and_outlasts_the_node() {
    for (mode, statuses) in [("local", [10, 0, 0]), ("closed", [0, 0, 10])] {
        let lines = format!("set $rlnode_silent {mode}; {}", access_log());
        let Some((proxy, node, application)) = run(&config(), &lines, &[]) else { return };
        assert_limits(&proxy, &application);
        assert_outage(&proxy, &node.fixture().clone(), node, [statuses; 2]);
        for end in ["rlnode=allowed limit=", "rlnode=denied limit=per-key", "rlnode=silent limit="]
        {
            assert_logs(&proxy, end);
        }
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_frozen_node_delays_briefly_and_leaves_a_local_limit() {
    let lines = "location /open { set $rlnode_silent open; proxy_pass http://application; }";
    let Some((proxy, node, _application)) = run(&config(), lines, &[ONE_WORKER]) else { return };
    assert_stall_is_brief(&proxy, &node);
    node.crash();
    assert_local_limit(&proxy, 22);
    assert_eq!(crate::integrations::flood(proxy.address, "/open", 200).0, [200, 0, 0]);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn requests_pass_while_the_node_starts() {
    let Some(program) = program() else { return };
    let application = Application::start();
    assert_open_while_starting(|socket| {
        let node = format!("unix:{}", socket.with_extension("http").display());
        start(&program, &recipe(&node, &application, "", &[]))
    });
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_site_answers_as_before_and_each_request_counts_once() {
    assert_stock_site_is_unchanged("http", |node, site| {
        in_front_of(site, &node.http().to_string(), "", &[])
    });
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_policy_holds() {
    policy::verify(&policy::gateways::AUTH_REQUEST, |node, application| {
        let lines = "underscores_in_headers on;";
        Some(start(&program()?, &recipe(&node.http().to_string(), application, lines, &[])))
    });
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn only_a_node_without_a_verdict_leads_to_the_failure_mode() {
    assert_open_without_a_verdict(|node, application| {
        Some(start(&program()?, &recipe(&node.to_string(), application, "", &[])))
    });
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn no_cache_may_store_a_refusal() {
    let Some((proxy, node, _application)) = run(&config(), "set $rlnode_silent closed;", &[])
    else {
        return;
    };
    assert_no_refusal_is_stored(&proxy, node, 503);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn nginx_refuses_the_check_in_a_server_whose_authentication_it_would_replace() {
    let Some(program) = program() else { return };
    let application = Application::start();
    for lines in ["satisfy any;", "auth_request /sign-on;"] {
        let folder = tempfile::tempdir().expect("a folder");
        let conf = recipe(NODE, &application, lines, &[]).replace("PORT", "8000");
        std::fs::write(folder.path().join("nginx.conf"), conf).expect("a writable folder");
        let mut test = command(&program, folder.path());
        test.arg("-t");
        let ended = testkit::process::finish(test);
        assert!(ended.stderr.contains("directive is duplicate"), "{lines}: {}", ended.stderr);
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_site_gets_the_host_that_was_checked() {
    let site = "server { listen PORT; add_header X-Long $arg_long$arg_long; return 200 $host; }";
    let (Some(program), node) = (program(), Node::start(&config())) else { return };
    let proxy = start(&program, &in_front_of(site, &node.http().to_string(), "", &[]));
    let long = format!("GET /?long={} HTTP/1.0\r\n\r\n", "x".repeat(4_000));
    for (request, host) in
        [("GET http://other/ HTTP/1.1\r\nHost: shop\r\n\r\n", "other"), (&long, "_")]
    {
        let mut connection = proxy.connection();
        connection.send(request.as_bytes()).expect("it is sent");
        assert_eq!(connection.receive().expect("an answer").text(), host);
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn nginx_s_own_403_is_no_denial() {
    let lines = "location /private { deny all; }";
    let Some((proxy, _node, _application)) = run(&config(), lines, &[]) else { return };
    let response = proxy.connection().get("/private");
    assert_eq!((response.status, response.header("Content-Type")), (403, Some("text/html")));
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_site_s_values_beat_the_file_s() {
    let lines = "set $rlnode_key $http_x_user; location /shop { set $rlnode_cost $arg_cost; \
                 set $rlnode_endpoint orders; proxy_pass http://application; }";
    let limits = format!("{TWO_PER_API_KEY}endpoint = 'orders'\n");
    let Some((proxy, _node, _application)) = run(&Config::new(&limits), lines, &[]) else { return };
    let status = |caller: u8, user: &str, target: &str| {
        let connection = HttpConnection::tcp_from([127, 0, 0, caller].into(), proxy.address);
        let headers = [("X-User", user), ("X-Api-Key", "shared")];
        connection.expect("it listens").request("GET", target, &headers, b"").status
    };
    // Callers whose key is empty count by their address.
    let long = "t".repeat(1_100);
    for (caller, user) in
        [(1, "ann"), (1, "\u{e9}"), (1, &long), (1, "127.0.0.1"), (1, ""), (2, "")]
    {
        let statuses = [(); 3].map(|()| status(caller, user, "/shop"));
        assert_eq!(statuses, [200, 200, 429], "{user}: {}", proxy.log.text());
    }
    let targets = ["/shop?cost=x", "/shop?cost=2", "/shop", "/"];
    assert_eq!(targets.map(|target| status(1, "bob", target)), [400, 200, 429, 200]);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn no_header_of_the_caller_misleads_the_node() {
    let config = Config::new(TWO_PER_API_KEY);
    let Some((proxy, _node, _application)) = run(&config, "recursive_error_pages on;", &[]) else {
        return;
    };
    let status = |more: &[(&str, &str)]| {
        let headers = [&[("X-Api-Key", "ann")], more].concat();
        proxy.connection().request("POST", "/", &headers, b"body").status
    };
    assert_eq!([(); 3].map(|()| status(&[])), [200, 200, 429]);
    for header in [
        ("Rlnode-Key", "other"),
        ("Rlnode-Cost", "0"),
        ("Rlnode-Token", "wrong"),
        ("Authorization", "Bearer wrong"),
        ("Origin", "https://other.example"),
        ("Connection", "X-Api-Key"),
        ("X-Forwarded-Method", "GET"),
        ("X-Forwarded-Uri", "/"),
        ("X-Forwarded-Host", "other"),
    ] {
        assert_eq!(status(&[header]), 429, "{header:?}");
    }
    // nginx accepts control characters in a header, unlike the node.
    assert_eq!(status(&[("X-Note", "a\u{1}")]), 400);
    assert_eq!(status(&[("X-Note", "a"); 200]), 431);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn denials_keep_the_connection_to_the_node() {
    let Some((proxy, node, _application)) = run(&config(), "", &[ONE_WORKER]) else { return };
    assert_eq!(proxy.flood(100).0, [5, 95, 0]);
    let accepted = node.metrics().sum("rlnode_connections_accepted_total", &[("door", "http")]);
    assert!(accepted < 20, "{accepted}");
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_flood_is_limited() {
    let Some(program) = program() else { return };
    assert_flood_is_limited(1_000, |node| {
        let conf = recipe(&node.http().to_string(), &Application::start(), "", &[]);
        let proxy = start(&program, &conf);
        (proxy.address, proxy)
    });
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn nginx_waits_for_distant_peers() {
    let Some(program) = program() else { return };
    let (cluster, application) = (distant_cluster(), Application::start());
    let node = &cluster.nodes[0];
    let conf = recipe(&node.http().to_string(), &application, "", &[LARGE_COST]);
    assert_deferred_request_passes(&start(&program, &conf), node);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn nginx_asks_over_tls_and_a_refused_token_causes_no_outage() {
    let Some(program) = program() else { return };
    let ((node, token), application) =
        (crate::access::manual::protected_node(), Application::start());
    let tls = block(PAGE, "nginx", "tls");
    let tls = tls.replace("/etc/nginx", &node.fixture().folder().to_string_lossy());
    let rows = markers::rows(PAGE, "tls-changes");
    let start = |token: &str| {
        // The first member of the tier has stopped.
        let members = [("server 127.0.0.1:1 down;", &*format!("server {};", node.http()))];
        let secured = tls.replace("TOKEN", token) + "proxy_pass https";
        let mut edits = Vec::from(members);
        edits.extend(rows.iter().map(|row| (row[0].trim_matches('`'), row[1].trim_matches('`'))));
        edits.push(("proxy_pass https", &secured));
        start(&program, &recipe("127.0.0.1:1", &application, "", &edits))
    };
    assert_eq!(start(&token).flood(110).0, [100, 10, 0]);
    assert_eq!(start("wrong").flood(1).0, [1, 0, 0]);
    assert!(node.log().wait_for("no caller with this token", PATIENCE));
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn callers_share_a_connection_to_the_site_and_keep_their_addresses() {
    let Some(program) = program() else { return };
    let node = Node::start(&config());
    let site = "server { listen PORT; return 200 '$connection_requests $remote_addr'; }";
    let conf = in_front_of(site, &node.http().to_string(), "", &[ONE_WORKER]);
    let proxy = start(&program, &conf);
    for caller in 1..=20 {
        let connection = HttpConnection::tcp_from([127, 0, 0, caller].into(), proxy.address);
        let response = connection.expect("it listens").get("/");
        assert_eq!(response.text(), format!("{caller} 127.0.0.{caller}"));
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_local_limit_counts_an_ipv6_network_as_one_caller() {
    let edits = [("rate=100r/s", "rate=1r/m"), ("burst=1000", "burst=2")];
    let Some((proxy, node, _application)) = run(&config(), super::ANY_ADDRESS, &edits) else {
        return;
    };
    node.crash();
    local_mode::assert_callers_are_those_of_the_node(proxy.address);
}
