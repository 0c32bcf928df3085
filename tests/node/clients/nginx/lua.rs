//! `docs/connect/recipes/nginx-lua.md`, except for its reports.

use std::io::{Read, Write};
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;
use testkit::http::request_bytes;
use testkit::time::{PATIENCE, pause};
use testkit::{Config, Node, Stopwatch, wait_until};
use wire::{ReplyWriter, RequestFrame, Status};

use super::{
    ONE_WORKER, access_log, assert_logs, assert_stock_site_is_unchanged, command, conf, program,
    start, upstream,
};
use crate::clients::flood::{assert_flood_is_limited, flood_during};
use crate::clients::proxy::{
    Proxy, assert_large_cost_passes, assert_limits, assert_outage, block, config, distant_cluster,
    installed,
};
use crate::clients::site::{
    PER_HOST, assert_example, assert_limits_by_host, assert_local_limit,
    assert_open_while_starting, assert_stall_is_brief, example,
};
use crate::clients::{Application, hostile};

const PAGE: &str = include_str!("../../../../docs/connect/recipes/nginx-lua.md");
pub(super) const SOCKET: &str = "/run/rlnode/rlnode.sock";
pub(super) const LAST_OPTION: &str = "window_s = 10,";
const TWO_PER_API_KEY: &str =
    "[request]\nkey = 'header:X-Api-Key'\n[[limit]]\nname = 'a'\nrate = '2/h'\n";

/// The recipe for the node at `socket`. `lines` join the server.
fn recipe(socket: &Path, application: &Application, lines: &str, edits: &[(&str, &str)]) -> String {
    let [http, location] = ["http", "location"].map(|name| block(PAGE, "nginx", name));
    let http =
        format!("{http}{}server {{ listen PORT; {lines} {location} }}", upstream(application));
    conf(&http, &[&[(SOCKET, &*socket.to_string_lossy())], edits].concat())
}

/// Starts a node with `config`, and the recipe in front of it.
pub(super) fn run(
    config: &Config,
    lines: &str,
    edits: &[(&str, &str)],
) -> Option<(Proxy, Node, Application)> {
    let program = program()?;
    let (node, application) = (Node::start(config), Application::start());
    let proxy = start(&program, &recipe(&node.stream_path(), &application, lines, edits));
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
        for end in [
            "rlnode=allowed limit= reason=",
            "rlnode=denied limit=per-key reason=limit",
            "rlnode=silent limit= reason=",
        ] {
            assert_logs(&proxy, end);
        }
        assert!(proxy.log.wait_for("rlnode: no answer: timeout", PATIENCE));
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_frozen_node_delays_briefly_and_leaves_a_local_limit() {
    let lines = "location /open { set $rlnode_silent open; proxy_pass http://application; }";
    let Some((proxy, node, _application)) = run(&config(), lines, &[]) else { return };
    assert_stall_is_brief(&proxy, &node);
    assert_local_limit(&proxy, 22);
    assert_eq!(proxy.connection().get("/open").status, 200);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn requests_pass_while_the_node_starts() {
    let Some(program) = program() else { return };
    let application = Application::start();
    assert_open_while_starting(|socket| start(&program, &recipe(socket, &application, "", &[])));
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_site_answers_as_before_and_each_request_counts_once() {
    assert_stock_site_is_unchanged("stream", |node, site| {
        let http = format!("{}{site}", block(PAGE, "nginx", "http"));
        conf(&http, &[(SOCKET, &node.stream_path().to_string_lossy())])
    });
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_complete_example_limits_by_key_and_address() {
    let Some((proxy, _node, _application)) = run(&example(), "", &[]) else { return };
    assert_example(&proxy);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn every_host_is_limited() {
    let Some((proxy, _node, _application)) = run(&Config::new(PER_HOST), "", &[]) else { return };
    assert_limits_by_host(&proxy);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn only_an_exempt_location_skips_the_check() {
    let lines = "
        location /break { rewrite ^ /other break; proxy_pass http://application; }
        location /except { limit_except POST { allow all; } proxy_pass http://application; }
        location /own { rewrite_by_lua_block { rlnode_limiter:protect() ngx.exit(204) } }
        location /key { rewrite_by_lua_block { rlnode_limiter:access({ key = 'k' }) ngx.exit(204) } }
    ";
    let Some((proxy, _node, _application)) = run(&Config::of_rate("1/h"), lines, &[]) else {
        return;
    };
    let targets = ["http://localhost?q", "/break", "/except", "/own", "/static/a", "/key", "/key"];
    let statuses = targets.map(|it| proxy.connection().get(it).status);
    assert_eq!(statuses, [200, 429, 429, 429, 404, 204, 429]);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn variables_add_values_and_options_shape_the_refusal() {
    let limits = "[[limit]]\nname = 'a'\nendpoint = 'export'\nrate = '9/h'\nstatus = 403\n\
                  [[limit.override]]\nattributes = { plan = 'pro' }\nrate = '50/h'\n";
    let unused: Vec<_> = (0..20).map(|n| format!("arg_a{n}")).collect();
    let lines = format!(
        "set $rlnode_key $arg_key; set $rlnode_endpoint export; set $rlnode_cost $arg_cost;
         set $plan $arg_paid; set $rlnode_attributes '{} plan';
         error_page 403 /index.html; location = /index.html {{ root .; }}",
        unused.join(" ")
    );
    let edits = [(LAST_OPTION, &*format!("{LAST_OPTION} error_pages = true,"))];
    let Some((proxy, _node, _application)) = run(&Config::new(limits), &lines, &edits) else {
        return;
    };
    let forged = [("plan", "pro"), ("attr.plan", "pro"), ("key", "new"), ("cost", "0")];
    let get = |target: &str| proxy.connection().request("GET", target, &forged, b"");
    let with_all = format!("/?{}=1&paid=pro", unused.join("=1&").replace("arg_", ""));
    let targets = ["/?cost=8", "/?key=ann", &with_all, "/?plan=pro&a1=x,attr.plan=pro"];
    assert_eq!(targets.map(|it| get(it).number("X-RateLimit-Remaining")), [1, 8, 49, 0]);
    assert_eq!(["/?cost=-1", "/?cost=1e0"].map(|it| get(it).status), [400; 2]);
    let denial = get("/");
    assert_eq!((denial.status, denial.text().as_str()), (403, "the start page"));
    assert!(denial.number("Retry-After") > 0);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn invalid_options_are_refused_at_startup() {
    for (option, output) in [
        ("silent = 'opne',", "`silent` is not \"open\", \"closed\" or \"local\""),
        ("limit = 0,", "`limit` is not a number of at least 1"),
        ("dict = 'other',", "`dict` is not the name of a lua_shared_dict"),
        ("unix = 'unix:/run/a',", "`unix` is not an absolute path"),
        ("unix = false, port = 7400,", "`unix` is not an absolute path"),
        ("paths = 'as-sent',", "`paths` is not an option here"),
        ("attributes = {},", "set `$rlnode_attributes`"),
    ] {
        assert_refused_at_startup(block(PAGE, "nginx", "http"), option, output);
    }
}

/// Asserts that nginx ends with `output` if the file of the line `include` has `option`.
#[track_caller]
pub(super) fn assert_refused_at_startup(include: &str, option: &str, output: &str) {
    let Some(program) = program() else { return };
    let folder = tempfile::tempdir().expect("a folder");
    let socket = folder.path().join("rlnode.sock");
    let options = format!("{LAST_OPTION} {option}");
    let conf = conf(include, &[(SOCKET, &socket.to_string_lossy()), (LAST_OPTION, &options)]);
    std::fs::write(folder.path().join("nginx.conf"), conf).expect("a writable folder");
    let ended = testkit::process::finish(command(&program, folder.path()));
    assert_ne!(ended.code, Some(0));
    assert!(ended.stderr.contains(output), "{output}: {}", ended.stderr);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_deferred_check_waits_for_distant_peers_and_holds_up_no_other() {
    let Some(program) = program() else { return };
    let (cluster, application) = (distant_cluster(), Application::start());
    let lines = "set $rlnode_key $uri; set $rlnode_cost $arg_cost;";
    let proxy = start(
        &program,
        &recipe(&cluster.nodes[0].stream_path(), &application, lines, &[ONE_WORKER]),
    );
    cluster.nodes[1].suspend();
    let mut deferred = proxy.connection();
    deferred.send(&request_bytes("GET", "/large?cost=80", &[], b"")).expect("it is sent");
    assert_eq!(proxy.connection().get("/small").number("X-RateLimit-Remaining"), 99);
    assert_eq!(application.take_request_count(), 1);
    cluster.nodes[1].signal(Signal::CONT);
    assert!(deferred.receive().expect("an answer").header("X-RateLimit-Limit").is_some());

    let lines = "set $rlnode_key $uri; set $rlnode_cost 80;";
    let conf = recipe(&cluster.nodes[0].stream_path(), &application, lines, &[]);
    assert_large_cost_passes(&start(&program, &conf));
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_flood_is_limited() {
    let Some(program) = program() else { return };
    assert_flood_is_limited(4_000, |node| {
        let proxy = start(&program, &recipe(&node.stream_path(), &Application::start(), "", &[]));
        (proxy.address, proxy)
    });
}

/// The link to the node needs two of the worker's connections.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_caller_who_takes_all_of_nginx_s_connections_is_limited() {
    let few = [("worker_connections 16384;", "worker_connections 64;"), ONE_WORKER];
    let lines = "location /index.html { root .; }";
    let Some((proxy, _node, _application)) = run(&config(), lines, &few) else { return };
    let request = request_bytes("GET", "/index.html", &[], b"");
    let mut connections = [(); 80].map(|()| {
        let mut connection = proxy.connection();
        // nginx closes the connections that it has no room for.
        let _ = connection.send(&request[..5]);
        pause(Duration::from_millis(5));
        connection
    });
    assert!(proxy.log.wait_for("worker_connections are not enough", PATIENCE));
    let caller = &mut connections[20];
    caller.send(&request.repeat(7)[5..]).expect("it is sent");
    let statuses = [(); 7].map(|()| caller.receive().expect("an answer").status);
    assert_eq!(statuses, [200, 200, 200, 200, 200, 429, 429], "{}", proxy.log.text());
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_flood_stays_limited_through_a_restart_a_freeze_and_a_kill() {
    let Some((proxy, mut node, _application)) = run(&Config::of_rate("100/h"), "", &[]) else {
        return;
    };
    let Some(wrk) = installed("wrk") else { return };
    let (flooded, ()) = flood_during(&wrk, proxy.address, 200, 4, || {
        node.restart();
        proxy.signal(Signal::HUP);
    });
    assert!(flooded.passed <= 101 && flooded.failed == 0, "{flooded:?}: {}", proxy.log.text());

    let (flooded, _node) = flood_during(&wrk, proxy.address, 200, 5, || {
        node.suspend();
        pause(Duration::from_millis(1_500));
        let fixture = node.fixture().clone();
        node.end(Signal::KILL);
        fixture.start()
    });
    // The local limit may begin a second window, and the new node has a full bucket.
    assert!((1_000..=2_101).contains(&flooded.passed) && flooded.failed == 0, "{flooded:?}");
    wait_until("the node decides again", PATIENCE, || {
        proxy.flood(1).1.header("X-RateLimit-Limit") == Some("100")
    });
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn hostile_requests_get_their_verdicts() {
    let Some((proxy, node, application)) = run(&hostile::config(), "", &[]) else { return };
    hostile::assert_verdicts(&proxy, &application, &node, "stream");
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_key_counts_behind_many_lines_and_large_cookies() {
    let Some(curl) = installed("curl") else { return };
    for (listen, version) in [("PORT;", "--http1.1"), ("PORT http2;", "--http2-prior-knowledge")] {
        let config = Config::new(TWO_PER_API_KEY);
        let Some((proxy, _node, _application)) = run(&config, "", &[("PORT;", listen)]) else {
            return;
        };
        let status = |key: &str| {
            let mut command = Command::new(&curl);
            command.args([version, "--noproxy", "*", "-so", "/dev/null", "-w", "%{http_code}"]);
            command.args((0..150).map(|n| format!("-HLine-{n}: x")));
            command.args((0..3).map(|n| format!("-HCookie: c{n}={}", "x".repeat(7_000))));
            command.args([format!("-HX-Api-Key: {key}"), format!("http://{}/", proxy.address)]);
            testkit::process::finish(command).stdout
        };
        assert_eq!(["a", "a", "a", "b"].map(status), ["200", "200", "429", "200"], "{version}");
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn no_size_of_request_reaches_the_failure_mode() {
    let lines = "large_client_header_buffers 4 128k; set $rlnode_silent open;";
    let Some((proxy, _node, _application)) = run(&Config::of_rate("1/h"), lines, &[ONE_WORKER])
    else {
        return;
    };
    assert_eq!(proxy.connection().get("/").status, 200);
    // They cross the size of a frame byte by byte, and together far exceed the socket's buffer.
    let connections: Vec<_> = (65_300..65_550)
        .map(|len| {
            let request = request_bytes("GET", "/", &[("Cookie", &"x".repeat(len))], b"");
            let mut connection = proxy.connection();
            connection.send(&request).expect("it is sent");
            connection
        })
        .collect();
    let mut statuses: Vec<_> =
        connections.into_iter().map(|mut it| it.receive().expect("an answer").status).collect();
    statuses.dedup();
    assert_eq!(statuses, [429, 431], "{}", proxy.log.text());
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_application_s_own_headers_displace_their_family() {
    let Some((proxy, _node, _application)) = run(&config(), "", &[]) else { return };
    let limit_headers = |own: &str| {
        let response = proxy.connection().request("GET", "/", &[("Answer-Header", own)], b"");
        let (name, value) = own.split_once(": ").expect("a header");
        assert_eq!(response.header(name), Some(value));
        let names = response.headers.iter().map(|(name, _)| name.to_lowercase());
        let mut names: Vec<_> = names.filter(|name| name.contains("ratelimit")).collect();
        names.sort();
        names.join(" ")
    };
    assert_eq!(
        limit_headers("x-ratelimit-remaining: 2"),
        "ratelimit ratelimit-policy x-ratelimit-remaining"
    );
    assert_eq!(
        limit_headers("ratelimit: own"),
        "ratelimit x-ratelimit-limit x-ratelimit-remaining x-ratelimit-reset"
    );
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_queued_request_waits_for_its_turn() {
    let limits = "[[limit]]\nname = 'a'\nalgorithm = 'leaky-bucket'\nrate = '4/s'\nqueue = true\n";
    let Some((proxy, _node, _application)) = run(&Config::new(limits), "", &[]) else { return };
    let stopwatch = Stopwatch::start();
    assert_eq!(proxy.flood(3).0, [3, 0, 0]);
    assert!(stopwatch.elapsed_ms() >= 400, "two turns take 500 ms");
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_node_that_is_too_old_is_named() {
    let Some(program) = program() else { return };
    let folder = tempfile::tempdir().expect("a folder");
    let socket = folder.path().join("old.sock");
    let old_node = UnixListener::bind(&socket).expect("a socket");
    let edits = [ONE_WORKER, (LAST_OPTION, &*format!("{LAST_OPTION} timeout_ms = 60000,"))];
    let proxy = start(&program, &recipe(&socket, &Application::start(), "", &edits));
    let mut caller = proxy.connection();
    caller.send(&request_bytes("GET", "/", &[], b"")).expect("it is sent");

    let (mut link, _) = old_node.accept().expect("nginx connects");
    let mut bytes = [0; 1_024];
    let len = link.read(&mut bytes).expect("a request");
    let request = RequestFrame::decode(&bytes[..len]).expect("a frame");
    assert_eq!(request.needed_wait(), Some(wire::NeededWait::AtMost(1_000_000)));
    let mut reply = Vec::new();
    let mut writer = ReplyWriter::new(&mut reply, request.id);
    writer.status(Status::UnsupportedOp);
    link.write_all(writer.finish()).expect("nginx reads");

    assert_eq!(caller.receive().expect("an answer").status, 200);
    assert!(proxy.log.wait_for("the node is too old", PATIENCE), "{}", proxy.log.text());
}
