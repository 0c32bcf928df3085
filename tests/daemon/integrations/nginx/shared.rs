//! What holds for both the Lua recipe and the module, except for their reports.

use std::io::{Read, Write};
use std::os::unix::net::UnixListener;
use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;
use testkit::http::request_bytes;
use testkit::time::{PATIENCE, pause};
use testkit::{Config, Stopwatch, wait_until};
use wire::{ReplyWriter, RequestFrame, Status};

use super::recipe::Recipe;
use super::{ONE_WORKER, assert_logs, assert_stock_site_is_unchanged_in, start};
use crate::integrations::flood::{assert_flood_passes_at_most, flood_during};
use crate::integrations::proxy::{
    assert_large_cost_passes, assert_limits, assert_outage, config, distant_cluster, installed,
};
use crate::integrations::site::{
    assert_local_limit, assert_no_refusal_is_stored, assert_open_while_starting,
    assert_stall_is_brief,
};
use crate::integrations::{Application, policy};

const TWO_PER_API_KEY: &str =
    "[request]\nkey = 'header:X-Api-Key'\n[[limit]]\nname = 'a'\npresent = 'key'\nrate = '2/h'\n";

pub(super) fn each_failure_mode_limits_and_outlasts_the_node(recipe: Recipe) {
    for (mode, statuses) in [("local", [10, 0, 0]), ("closed", [0, 0, 10])] {
        let lines = recipe.failure_mode(mode) + "access_log access.log rlnode;";
        let Some((proxy, node, application)) = recipe.run(&config(), &lines, &[]) else { return };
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

pub(super) fn a_frozen_node_delays_briefly_and_leaves_a_local_limit(recipe: Recipe) {
    let lines = format!(
        "location /open {{ {} proxy_pass http://application; }}",
        recipe.failure_mode("open")
    );
    // Each worker delays one request before it knows, and the assertion allows two.
    let two_workers = ("worker_processes 2;", "worker_processes 2;");
    let Some((proxy, node, _application)) = recipe.run(&config(), &lines, &[two_workers]) else {
        return;
    };
    assert_stall_is_brief(&proxy, &node);
    assert_local_limit(&proxy, 22);
    assert_eq!(proxy.connection().get("/open").status, 200);
}

pub(super) fn the_local_limit_counts_an_ipv6_network_as_one_caller(recipe: Recipe) {
    let edits: &[_] = match recipe {
        Recipe::Lua => {
            &[("limit = 1000,", "limit = 3,"), ("window_s = 10,", "window_s = 8640000,")]
        }
        Recipe::Module => &[("http {", "http { rlnode_local_limit 3 100d;")],
    };
    let Some((proxy, node, _application)) = recipe.run(&config(), super::ANY_ADDRESS, edits) else {
        return;
    };
    node.crash();
    crate::integrations::local_mode::assert_callers_are_those_of_the_node(proxy.address);
}

pub(super) fn requests_pass_while_the_node_starts(recipe: Recipe) {
    let Some(program) = recipe.program() else { return };
    let application = Application::start();
    assert_open_while_starting(|socket| {
        start(&program, &recipe.site(socket, &application, "", &[]))
    });
}

pub(super) fn the_site_answers_as_before_and_each_request_counts_once(recipe: Recipe) {
    let Some(program) = recipe.program() else { return };
    assert_stock_site_is_unchanged_in(&program, "stream", |node, site| {
        recipe.conf(&node.stream_path(), site, &[])
    });
}

pub(super) fn only_an_exempt_location_skips_the_check(recipe: Recipe) {
    let lines = "
        location /break { rewrite ^ /other break; proxy_pass http://application; }
        location /except { limit_except POST { allow all; } proxy_pass http://application; }
    ";
    let Some((proxy, _node, _application)) = recipe.run(&Config::of_rate("1/h"), lines, &[]) else {
        return;
    };
    let targets = ["http://localhost?q", "/break", "/except", "/static/a"];
    let statuses = targets.map(|it| proxy.connection().get(it).status);
    assert_eq!(statuses, [200, 429, 429, 404]);
}

pub(super) fn variables_add_values_and_options_shape_the_refusal(recipe: Recipe) {
    let limits = "[[limit]]\nname = 'a'\nendpoint = 'export'\nrate = '9/h'\nstatus = 403\n\
                  [[limit.override]]\nattributes = { plan = 'pro' }\nrate = '50/h'\n";
    let unused: Vec<_> = (0..20).map(|n| format!("arg_a{n}")).collect();
    let lines = [
        recipe.values(&[("key", "$arg_key"), ("endpoint", "export"), ("cost", "$arg_cost")]),
        recipe.attributes(&format!("{} plan", unused.join(" "))),
        "set $plan $arg_paid; error_page 403 /index.html; location = /index.html { root .; }"
            .into(),
    ]
    .concat();
    let edits = [recipe.error_pages()];
    let Some((proxy, _node, _application)) = recipe.run(&Config::new(limits), &lines, &edits)
    else {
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

pub(super) fn a_deferred_check_waits_for_distant_peers_and_holds_up_no_other(recipe: Recipe) {
    let Some(program) = recipe.program() else { return };
    let (cluster, application) = (distant_cluster(), Application::start());
    let lines = &recipe.values(&[("key", "$uri"), ("cost", "$arg_cost")]);
    let proxy = start(
        &program,
        &recipe.site(&cluster.nodes[0].stream_path(), &application, lines, &[ONE_WORKER]),
    );
    cluster.nodes[1].suspend();
    let mut deferred = proxy.connection();
    deferred.send(&request_bytes("GET", "/large?cost=80", &[], b"")).expect("it is sent");
    assert_eq!(proxy.connection().get("/small").number("X-RateLimit-Remaining"), 99);
    assert_eq!(application.take_request_count(), 1);
    cluster.nodes[1].signal(Signal::CONT);
    assert!(deferred.receive().expect("an answer").header("X-RateLimit-Limit").is_some());

    let lines = &recipe.values(&[("key", "$uri"), ("cost", "80")]);
    let conf = recipe.site(&cluster.nodes[0].stream_path(), &application, lines, &[]);
    assert_large_cost_passes(&start(&program, &conf));
}

pub(super) fn a_flood_is_limited(recipe: Recipe) {
    let Some(program) = recipe.program() else { return };
    let percent_of_due = if matches!(recipe, Recipe::Module) { 110 } else { 150 };
    assert_flood_passes_at_most(percent_of_due, 4_000, |node| {
        let proxy =
            start(&program, &recipe.site(&node.stream_path(), &Application::start(), "", &[]));
        (proxy.address, proxy)
    });
}

/// The link to the node needs some of the worker's connections.
pub(super) fn a_caller_who_takes_all_of_nginx_s_connections_is_limited(recipe: Recipe) {
    let few = [("worker_connections 16384;", "worker_connections 64;"), ONE_WORKER];
    let lines = "location /index.html { root .; }";
    let Some((proxy, _node, _application)) = recipe.run(&config(), lines, &few) else { return };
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

pub(super) fn a_flood_stays_limited_through_a_restart_a_freeze_and_a_kill(recipe: Recipe) {
    let Some((proxy, mut node, _application)) = recipe.run(&Config::of_rate("100/h"), "", &[])
    else {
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

pub(super) fn a_key_counts_behind_many_lines_and_large_cookies(recipe: Recipe) {
    let Some(curl) = installed("curl") else { return };
    for (listen, version) in [("PORT;", "--http1.1"), ("PORT http2;", "--http2-prior-knowledge")] {
        let config = Config::new(TWO_PER_API_KEY);
        let Some((proxy, _node, _application)) = recipe.run(&config, "", &[("PORT;", listen)])
        else {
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

pub(super) fn no_size_of_request_reaches_the_failure_mode(recipe: Recipe) {
    let lines = &format!("large_client_header_buffers 4 128k; {}", recipe.failure_mode("open"));
    let Some((proxy, _node, _application)) =
        recipe.run(&Config::of_rate("1/h"), lines, &[ONE_WORKER])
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

pub(super) fn a_queued_request_waits_for_its_turn(recipe: Recipe) {
    let limits = "[[limit]]\nname = 'a'\nalgorithm = 'leaky-bucket'\nrate = '4/s'\nqueue = true\n";
    let Some((proxy, _node, _application)) = recipe.run(&Config::new(limits), "", &[]) else {
        return;
    };
    let stopwatch = Stopwatch::start();
    assert_eq!(proxy.flood(3).0, [3, 0, 0]);
    assert!(stopwatch.elapsed_ms() >= 400, "two turns take 500 ms");
}

pub(super) fn a_node_that_is_too_old_is_named(recipe: Recipe) {
    let Some(program) = recipe.program() else { return };
    let folder = tempfile::tempdir().expect("a folder");
    let socket = folder.path().join("old.sock");
    let old_node = UnixListener::bind(&socket).expect("a socket");
    let edits = [ONE_WORKER, recipe.long_timeout()];
    let proxy = start(&program, &recipe.site(&socket, &Application::start(), "", &edits));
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

pub(super) fn no_cache_may_store_a_refusal(recipe: Recipe) {
    let own_page = "error_page 429 503 /index.html; location = /index.html { root .; }";
    for (mode, edits, status) in [("local", &[][..], 429), ("closed", &[recipe.error_pages()], 503)]
    {
        let lines = recipe.failure_mode(mode) + own_page;
        let Some((proxy, node, _application)) = recipe.run(&config(), &lines, edits) else {
            return;
        };
        assert_no_refusal_is_stored(&proxy, node, status);
    }
}

/// nginx serves these one after the other, unless they all hold a slot while they wait for the node.
pub(super) fn a_waiting_request_holds_no_slot_of_limit_conn(recipe: Recipe) {
    let zone = ("http {", "http { limit_conn_zone $binary_remote_addr zone=visitors:1m;");
    let lines =
        "limit_conn visitors 1; location = /image { empty_gif; } location = /now { return 204; }";
    let edits = [ONE_WORKER, zone, recipe.long_timeout()];
    let Some((proxy, node, _application)) = recipe.run(&config(), lines, &edits) else { return };
    node.suspend();
    let callers = [(); 5].map(|()| {
        let mut caller = proxy.connection();
        caller.send(&request_bytes("GET", "/image", &[], b"")).expect("it is sent");
        caller
    });
    assert_eq!(proxy.connection().get("/now").status, 204);
    node.signal(Signal::CONT);
    assert_eq!(callers.map(|mut it| it.receive().expect("an answer").status), [200; 5]);
}

pub(super) fn the_node_warns_of_an_added_address(recipe: Recipe) {
    let lines = format!("set $ip 192.0.2.1; {}", recipe.attributes("ip"));
    let Some((proxy, node, _application)) = recipe.run(&config(), &lines, &[]) else { return };
    assert_eq!(proxy.connection().get("/").status, 200);
    assert!(node.log().wait_for("ignores the `ip` that the gateway adds", PATIENCE));
}

/// One worker sends its reports and checks in order.
pub(super) fn the_policy_holds(recipe: Recipe) {
    use policy::gateways::{LUA, MODULE};
    policy::verify(
        if matches!(recipe, Recipe::Lua) { &LUA } else { &MODULE },
        |node, application| {
            let lines = "underscores_in_headers on;";
            let conf = recipe.site(&node.stream_path(), application, lines, &[ONE_WORKER]);
            Some(start(&recipe.program()?, &conf))
        },
    );
}
