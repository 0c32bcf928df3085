//! `docs/connect/recipes/nginx.md`.

use testkit::time::PATIENCE;
use testkit::{Config, HttpConnection, Node};

use super::{
    ONE_WORKER, PROXYING, access_log, assert_logs, assert_no_key_bypasses_the_limit,
    assert_spellings_share_a_limit, assert_stock_site_is_unchanged, command, conf, login_limit,
    program, start, upstream, with_first_key,
};
use crate::clients::flood::assert_flood_is_limited;
use crate::clients::proxy::{
    LARGE_COST, Proxy, assert_deferred_request_passes, assert_limits, assert_outage, block, config,
    distant_cluster, fixture, replaced,
};
use crate::clients::site::{
    OVERVIEW, PER_HOST, assert_example, assert_limits_by_host, assert_local_limit,
    assert_open_while_starting, assert_repeated_key_gains_nothing, assert_stall_is_brief,
    example_with_gateway_key,
};
use crate::clients::{Application, free_port, local_mode};
use crate::limits::odd_paths::{LOGIN_LIMIT, ODD};

const PAGE: &str = include_str!("../../../../docs/connect/recipes/nginx.md");
const NODE: &str = "127.0.0.1:7480";
const KEY: &str = "set $rlnode_key $http_x_api_key;";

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
    assert_eq!(crate::clients::flood(proxy.address, "/open", 200).0, [200, 0, 0]);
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
fn no_spelling_of_a_path_escapes_its_limit() {
    let Some(program) = program() else { return };
    let (node, application) = (Node::start(&Config::new(LOGIN_LIMIT)), Application::start());
    let proxy = start(&program, &recipe(&node.http().to_string(), &application, "", &[]));
    let statuses = || ODD.map(|path| proxy.connection().get(path).status);
    assert_eq!([statuses(), statuses()], [[200; 4], [429; 4]]);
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
fn every_host_key_and_spelling_is_limited() {
    let Some((proxy, _node, _application)) = run(&Config::new(PER_HOST), "", &[]) else { return };
    assert_limits_by_host(&proxy);

    let (proxy, _node, _application) = run(&example_with_gateway_key(), KEY, &[]).unwrap();
    assert_example(&proxy);

    let (proxy, _node, _application) = run(&Config::of_rate("2/h"), KEY, &[]).unwrap();
    assert_no_key_bypasses_the_limit(&proxy);

    let accepting = [("if ($request_uri", "# ")];
    let (proxy, _node, _application) = run(&login_limit(), "", &accepting).unwrap();
    assert_spellings_share_a_limit(&proxy);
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
    let (_, section) = PAGE.split_once("## A node on another host").expect("the section");
    let rows = section.lines().filter(|it| it.starts_with("| `"));
    let rows: Vec<Vec<_>> = rows.map(|it| it.split('`').collect()).collect();
    let start = |token: &str| {
        // The first member of the tier has stopped.
        let members = [("server 127.0.0.1:1 down;", &*format!("server {};", node.http()))];
        let secured = tls.replace("TOKEN", token) + "proxy_pass https";
        let mut edits = Vec::from(members);
        edits.extend(rows.iter().map(|row| (row[1], row[3])));
        edits.push(("proxy_pass https", &secured));
        start(&program, &recipe("127.0.0.1:1", &application, "", &edits))
    };
    assert_eq!(start(&token).flood(110).0, [100, 10, 0]);
    assert_eq!(start("wrong").flood(1).0, [1, 0, 0]);
    assert!(node.log().wait_for("no caller with this token", PATIENCE));
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_repeated_key_gains_nothing() {
    let Some(program) = program() else { return };
    let handler = "proxy_pass http://inner_site;";
    let edits = [(handler, &*with_first_key(&program, handler))];
    let lines = block(OVERVIEW, "nginx", "example");
    let (proxy, _node, application) = run(&Config::of_rate("2/h"), lines, &edits).unwrap();
    assert_repeated_key_gains_nothing(&proxy, &application, "X-Api-Key");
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
