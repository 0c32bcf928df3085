//! The Lua recipes of releases 0.4.0 and 0.5.0, with the current shipped files.

use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::thread;

use testkit::time::PATIENCE;
use testkit::{Config, Fixture, Node};

use super::lua::assert_refused_at_startup;
use super::recipe::{LAST_OPTION, SOCKET};
use super::{
    ONE_WORKER, access_log, assert_logs, assert_no_key_bypasses_the_limit,
    assert_spellings_share_a_limit, assert_stock_site_is_unchanged, conf, login_limit, program,
    start, upstream, with_first_key,
};
use crate::clients::flood::assert_flood_is_limited;
use crate::clients::proxy::{LUA, Proxy, assert_limits, assert_outage, config, replaced};
use crate::clients::site::{PER_HOST, assert_limits_by_host, assert_repeated_key_gains_nothing};
use crate::clients::{Application, free_port};

const INCLUDE: &str = "include /usr/share/rlnode/nginx/lua.conf;";
const SWITCH: &str = "set $rlnode on;";

/// The recipe of 0.5.0 for the node at `socket`. `lines` join the server.
fn recipe(socket: &Path, application: &Application, lines: &str, edits: &[(&str, &str)]) -> String {
    let location = format!("location / {{ {SWITCH} proxy_pass http://application; }}");
    let http =
        format!("{INCLUDE}{}server {{ listen PORT; {lines} {location} }}", upstream(application));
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
fn the_two_copied_modules_limit_and_outlast_the_node() {
    let copies = tempfile::tempdir().expect("a folder");
    for name in ["rlnode.lua", "rlnode_nginx.lua"] {
        std::fs::copy(Path::new(LUA).join(name), copies.path().join(name)).expect("a copy");
    }
    let lines = format!("set $rlnode_silent closed; {}", access_log());
    let edits = [(LUA, &*copies.path().to_string_lossy())];
    let Some((proxy, node, application)) = run(&config(), &lines, &edits) else { return };
    assert_limits(&proxy, &application);
    assert_outage(&proxy, &node.fixture().clone(), node, [[0, 0, 10]; 2]);
    for end in ["rlnode=allowed limit=", "rlnode=denied limit=per-key", "rlnode=silent limit="] {
        assert_logs(&proxy, end);
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn an_empty_attribute_and_a_fourteenth_are_warned_of_once() {
    for (count, warnings) in [(13, 0), (14, 1)] {
        let attributes: Vec<_> = (0..count).map(|n| format!("a{n} = 'arg_a{n}'")).collect();
        let options = format!("{LAST_OPTION} attributes = {{ {} }},", attributes.join(", "));
        let edits = [(LAST_OPTION, &*options), ONE_WORKER];
        let Some((proxy, _node, _application)) = run(&config(), "", &edits) else { return };
        for target in ["/?a0=x&a1=", "/?a1=", "/?a2="] {
            assert_eq!(proxy.connection().get(target).status, 200);
        }
        assert!(proxy.log.wait_for("`$arg_a2` is empty", PATIENCE), "{}", proxy.log.text());
        assert_eq!(proxy.log.count("is empty"), 2);
        assert_eq!(proxy.log.count("skips all limits"), warnings);
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_site_answers_as_before_and_each_request_counts_once() {
    assert_stock_site_is_unchanged("stream", |node, site| {
        let site = replaced(site, &[("listen PORT;", &format!("listen PORT; {SWITCH}"))]);
        let http = format!("{INCLUDE}{site}");
        conf(&http, &[(SOCKET, &node.stream_path().to_string_lossy())])
    });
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
fn a_repeated_key_gains_nothing() {
    let Some(program) = program() else { return };
    let handler = "proxy_pass http://application;";
    let edits = [(handler, &*with_first_key(&program, handler))];
    let lines =
        "set $rlnode_key $http_x_api_key; if ($http_x_api_key ~ [,[:cntrl:]]) { return 400; }";
    let (proxy, _node, application) = run(&Config::of_rate("2/h"), lines, &edits).unwrap();
    assert_repeated_key_gains_nothing(&proxy, &application, "X-Api-Key");
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn an_invalid_way_to_read_paths_is_refused_at_startup() {
    assert_refused_at_startup(INCLUDE, "paths = 'clean',", "`paths` is not \"normal\" or");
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
