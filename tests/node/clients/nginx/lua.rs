//! `docs/connect/recipes/nginx-lua.md`, and the configuration that release 0.4.0 recommended.

use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::thread;
use std::time::Duration;

use rustix::process::Signal;
use testkit::http::request_bytes;
use testkit::time::{PATIENCE, pause};
use testkit::{Config, Fixture, Node, wait_until};

use super::{
    ONE_WORKER, access_log, assert_logs, assert_no_key_bypasses_the_limit,
    assert_spellings_share_a_limit, assert_stock_site_is_unchanged, command, conf, login_limit,
    program, start, upstream, with_first_key,
};
use crate::clients::flood::{assert_flood_is_limited, flood_during};
use crate::clients::proxy::{
    LUA, Proxy, assert_large_cost_passes, assert_limits, assert_outage, block, config,
    distant_cluster, installed, replaced,
};
use crate::clients::site::{
    OVERVIEW, PER_HOST, assert_example, assert_limits_by_host, assert_local_limit,
    assert_open_while_starting, assert_repeated_key_gains_nothing, assert_stall_is_brief, example,
};
use crate::clients::{Application, free_port};

const PAGE: &str = include_str!("../../../../docs/connect/recipes/nginx-lua.md");
const SOCKET: &str = "/run/rlnode/rlnode.sock";
const SWITCH: &str = "set $rlnode on;";
const LAST_OPTION: &str = "window_s = 10,";

/// The recipe for the node at `socket`. `lines` join the server.
fn recipe(socket: &Path, application: &Application, lines: &str, edits: &[(&str, &str)]) -> String {
    let [http, location] = ["http", "location"].map(|name| block(PAGE, "nginx", name));
    let http =
        format!("{http}{}server {{ listen PORT; {lines} {location} }}", upstream(application));
    conf(&http, &[&[(SOCKET, &*socket.to_string_lossy())], edits].concat())
}

/// Starts a node with `config`, and the recipe in front of it.
fn run(config: &Config, lines: &str, edits: &[(&str, &str)]) -> Option<(Proxy, Node, Application)> {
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
        for end in ["rlnode=allowed limit=", "rlnode=denied limit=per-key", "rlnode=silent limit="]
        {
            assert_logs(&proxy, end);
        }
        assert!(proxy.log.wait_for("rlnode: no answer: timeout", PATIENCE));
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_frozen_node_delays_briefly_and_leaves_a_local_limit() {
    let lines = "location /open { set $rlnode on; set $rlnode_silent open; proxy_pass http://application; }";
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
        let site = replaced(site, &[("listen PORT;", &format!("listen PORT; {SWITCH}"))]);
        let http = format!("{}{site}", block(PAGE, "nginx", "http"));
        conf(&http, &[(SOCKET, &node.stream_path().to_string_lossy())])
    });
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_complete_example_limits_by_key_and_address() {
    let lines = block(OVERVIEW, "nginx", "example");
    let Some((proxy, _node, _application)) = run(&example(), lines, &[]) else { return };
    assert_example(&proxy);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn every_host_key_and_spelling_is_limited() {
    let Some((proxy, _node, _application)) = run(&Config::new(PER_HOST), "", &[]) else { return };
    assert_limits_by_host(&proxy);

    let lines = "set $rlnode_key $http_x_api_key;";
    let (proxy, _node, _application) = run(&Config::of_rate("2/h"), lines, &[]).unwrap();
    assert_no_key_bypasses_the_limit(&proxy);

    let accepting = format!("{LAST_OPTION} ambiguous_paths = true,");
    let (proxy, node, application) = run(&login_limit(), "", &[(LAST_OPTION, &accepting)]).unwrap();
    assert_spellings_share_a_limit(&proxy);

    let as_sent = [(LAST_OPTION, &*format!("{LAST_OPTION} paths = 'as-sent',"))];
    let proxy =
        start(&program().unwrap(), &recipe(&node.stream_path(), &application, "", &as_sent));
    assert_eq!(["/login?x", "//login"].map(|path| proxy.connection().get(path).status), [429, 200]);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn variables_and_options_shape_the_check_and_the_refusal() {
    let limits = "[[limit]]\nname = 'a'\nendpoint = 'export'\nrate = '9/h'\n\
                  [[limit.override]]\nattributes = { plan = 'pro' }\nrate = '50/h'\n";
    let lines = r#"
        set $rlnode on; set $rlnode_endpoint export; set $rlnode_cost $arg_cost;
        error_page 429 /index.html; root .;
        location = /index.html { }
        location /free { set $rlnode off; proxy_pass http://application; }
        location /own { rewrite_by_lua_block { rlnode_limiter:protect() ngx.exit(204) } }
    "#;
    let options =
        format!("{LAST_OPTION} error_pages = true, attributes = {{ plan = 'arg_plan' }},");
    let Some((proxy, _node, _application)) =
        run(&Config::new(limits), lines, &[(LAST_OPTION, &options)])
    else {
        return;
    };
    let get = |target| proxy.connection().get(target);
    assert_eq!(get("/?cost=8").number("X-RateLimit-Remaining"), 1);
    assert_eq!(get("/?plan=pro").number("X-RateLimit-Remaining"), 49);
    let targets = ["/?cost=-1", "/?cost=1e0", "/own", "/own", "/free"];
    assert_eq!(targets.map(|it| get(it).status), [400, 400, 204, 429, 200]);
    let denial = get("/");
    assert_eq!((denial.status, denial.text().as_str()), (429, "the start page"));
    assert!(denial.number("Retry-After") > 0);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn invalid_options_are_refused_at_startup() {
    let Some(program) = program() else { return };
    let application = Application::start();
    for (option, output) in [
        ("silent = 'opne',", "`silent` is not \"open\", \"closed\" or \"local\""),
        ("limit = 0,", "`limit` is not a number of at least 1"),
        ("dict = 'other',", "`dict` is not the name of a lua_shared_dict"),
        ("paths = 'clean',", "`paths` is not \"normal\" or \"as-sent\""),
        ("unix = 'unix:/run/a',", "`unix` is not an absolute path"),
    ] {
        let folder = tempfile::tempdir().expect("a folder");
        let edit = [(LAST_OPTION, &*format!("{LAST_OPTION} {option}"))];
        let conf = recipe(Path::new(SOCKET), &application, "", &edit);
        let conf = conf.replace("PORT", &format!("127.0.0.1:{}", free_port()));
        std::fs::write(folder.path().join("nginx.conf"), conf).expect("a writable folder");
        let ended = testkit::process::finish(command(&program, folder.path()));
        assert_ne!(ended.code, Some(0));
        assert!(ended.stderr.contains(output), "{output}: {}", ended.stderr);
    }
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
    let lines = "location /index.html { set $rlnode on; root .; }";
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

/// As the manual of release 0.4.0 printed it.
const RELEASED: &str = r#"
lua_package_path "/etc/nginx/lua/?.lua;;";
lua_shared_dict rlnode 1m;

init_by_lua_block {
    limiter = require("rlnode_nginx").new({
        address = "127.0.0.1",
        port = 7400,
        silent = "open",
    })
}
server {
    listen PORT;
    location / {
        if ($request_uri ~* "^[^?]*(%2f|/([.]|%2e){1,2}(/|[?#]|$))") { return 400; }
        access_by_lua_block {
            local attributes = { ip = ngx.var.remote_addr, ["path-ignores"] = "all" }
            limiter:access({ key = ngx.var.remote_addr, attributes = attributes })
        }
        proxy_pass http://application;
    }
}
"#;

fn released(program: &Path, node: SocketAddr, application: &Application, silent: &str) -> Proxy {
    let port = node.port().to_string();
    let edits = [("/etc/nginx/lua", LUA), ("7400", &port), ("silent = \"open\",", silent)];
    start(program, &conf(&(upstream(application) + &replaced(RELEASED, &edits)), &[]))
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_released_recipe_keeps_its_failure_modes() {
    let Some(program) = program() else { return };
    for (silent, counts) in [
        ("", [[10, 0, 0]; 2]),
        ("silent = 'closed', timeout_ms = 300,", [[0, 0, 10]; 2]),
        ("silent = 'local', limit = 5, window_s = 86400000,", [[5, 5, 0], [0, 10, 0]]),
    ] {
        let address = SocketAddr::from(([127, 0, 0, 1], free_port()));
        let fixture = Fixture::new(&config().listen(&format!("udp = \"{address}\"")));
        let (node, application) = (fixture.start(), Application::start());
        let proxy = released(&program, address, &application, silent);
        assert_limits(&proxy, &application);
        assert_outage(&proxy, &fixture, node, counts);
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_flood_of_the_released_recipe_is_limited() {
    let Some(program) = program() else { return };
    assert_flood_is_limited(4_000, |node| {
        let proxy = released(&program, node.udp(), &Application::start(), "");
        (proxy.address, proxy)
    });
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_lost_datagram_is_sent_again_and_never_fails_open() {
    let Some(program) = program() else { return };
    let (node, application) = (Node::start(&Config::with_plenty()), Application::start());
    let lossy = UdpSocket::bind("127.0.0.1:0").expect("a port");
    let proxy = released(&program, lossy.local_addr().expect("it is bound"), &application, "");
    let onward = UdpSocket::bind("127.0.0.1:0").expect("a port");
    onward.connect(node.udp()).expect("an address");
    thread::spawn(move || {
        let (mut bytes, mut has_lost) = ([0; 2_048], false);
        while let Ok((length, from)) = lossy.recv_from(&mut bytes) {
            let text = String::from_utf8_lossy(&bytes[..length]);
            let is_lost = text.contains("/always")
                || text.contains("/once") && !std::mem::replace(&mut has_lost, true);
            if !is_lost
                && let Ok(length) =
                    onward.send(&bytes[..length]).and_then(|_| onward.recv(&mut bytes))
            {
                lossy.send_to(&bytes[..length], from).expect("a reply");
            }
        }
    });
    for (target, status) in [("/once", 200), ("/always", 503)] {
        let mut connection = proxy.connection();
        let waiting = thread::spawn(move || connection.get(target));
        while !waiting.is_finished() {
            assert!(proxy.flood(1).1.header("X-RateLimit-Limit").is_some(), "{}", proxy.log.text());
        }
        let response = waiting.join().expect("an answer");
        assert_eq!(response.status, status);
        assert_eq!(response.header("X-RateLimit-Limit").is_some(), status == 200);
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_repeated_key_gains_nothing() {
    let Some(program) = program() else { return };
    let handler = "proxy_pass http://application;";
    let edits = [(handler, &*with_first_key(&program, handler))];
    let lines = block(OVERVIEW, "nginx", "example");
    let (proxy, _node, application) = run(&Config::of_rate("2/h"), lines, &edits).unwrap();
    assert_repeated_key_gains_nothing(&proxy, &application, "X-Api-Key");
}
