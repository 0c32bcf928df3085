//! Runs the configuration from `docs/connect/recipes/nginx-lua.md` in real nginx, and compares the
//! codec of `contrib/lua` with the Rust one.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use limiter::Request;
use testkit::process::skip;
use testkit::{Config, Fixture};
use wire::RequestWriter;

use super::proxy::{
    LUA, Proxy, assert_large_cost_passes, assert_limits, assert_outage, block, config,
    distant_cluster, installed, replaced,
};
use super::{Application, free_port};
use crate::limits::paths::LOGIN;

const PAGE: &str = include_str!("../../../docs/connect/recipes/nginx-lua.md");
/// The documented timeout and its replacement. A busy test machine may stall the node for over 20
/// ms.
const TIMEOUT: (&str, &str) = ("port = 7400,", "port = 7400, timeout_ms = 300,");
const OPEN: &str = "        silent = \"open\",\n";
const AS_SENT: &str = "        paths = \"as-sent\",\n";
const MODULES: &str = "/usr/lib/nginx/modules";

/// The nginx binary, if its Lua module is installed.
#[track_caller]
fn program() -> Option<PathBuf> {
    let program = installed("nginx")?;
    let module = Path::new(MODULES).join("ngx_http_lua_module.so");
    if !module.exists() {
        skip("the Lua module of nginx is not installed");
        return None;
    }
    Some(program)
}

/// Wraps the contents of an `http` block and a `server` block in a complete file.
fn conf(http: &str, server: &str, port: u16, application: Option<&Application>) -> String {
    let modules: String = ["ndk_http_module.so", "ngx_http_lua_module.so"]
        .iter()
        .map(|name| format!("load_module {MODULES}/{name};\n"))
        .collect();
    let upstream = application.map_or(String::new(), |application| {
        format!("upstream application {{ server {}; keepalive 8; }}\n", application.address)
    });
    format!(
        "{modules}daemon off;\nworker_processes 2;\npid nginx.pid;\nerror_log stderr warn;\n\
         events {{ worker_connections 256; }}\n\
         http {{\naccess_log off;\nclient_body_temp_path body;\nproxy_temp_path proxy;\n\
         fastcgi_temp_path fastcgi;\nuwsgi_temp_path uwsgi;\nscgi_temp_path scgi;\n{upstream}{http}\n\
         server {{\nlisten 127.0.0.1:{port};\nproxy_http_version 1.1;\n\
         proxy_set_header Connection \"\";\n{server}}}\n}}\n"
    )
}

/// The recipe for the node at `node`. `silent` replaces the option for an unresponsive node.
fn recipe(silent: &str, port: u16, node: SocketAddr, application: &Application) -> String {
    let at = format!("port = {},", node.port());
    let pairs = [TIMEOUT, ("/etc/nginx/lua", LUA), ("port = 7400,", &at), (OPEN, silent)];
    let http = replaced(block(PAGE, "nginx", "http"), &pairs);
    conf(&http, block(PAGE, "nginx", "location"), port, Some(application))
}

#[track_caller]
fn nginx(program: &Path, port: u16, conf: &str) -> Proxy {
    Proxy::start(port, &[("nginx.conf", conf)], |folder| {
        let mut command = Command::new(program);
        command.arg("-p").arg(folder).args(["-e", "stderr", "-c", "nginx.conf"]);
        command
    })
}

/// A fixture whose UDP address stays the same across restarts.
fn fixture(config: &Config) -> (Arc<Fixture>, SocketAddr) {
    let address = SocketAddr::from(([127, 0, 0, 1], free_port()));
    (Fixture::new(&config.clone().listen(&format!("udp = \"{address}\""))), address)
}

/// Tests the recipe with one failure mode. See [`assert_outage`] for `counts`.
#[track_caller]
fn assert_recipe(silent: &str, counts: [[usize; 3]; 2]) {
    let Some(program) = program() else { return };
    let ((fixture, address), application) = (fixture(&config()), Application::start());
    let (node, port) = (fixture.start(), free_port());
    let proxy = nginx(&program, port, &recipe(silent, port, address, &application));
    assert_limits(&proxy, &application);
    assert_outage(&proxy, &fixture, node, counts);
}

/// Requests pass while the node is suspended or dead.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn nginx_with_lua_limits_and_fails_open() {
    assert_recipe(OPEN, [[10, 0, 0]; 2]);
}

/// Requests get 503 while the node is suspended or dead.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn nginx_with_lua_limits_and_fails_closed() {
    assert_recipe(&OPEN.replace("open", "closed"), [[0, 0, 10]; 2]);
}

/// nginx admits five requests across all its workers while the node is suspended or dead.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn nginx_with_lua_falls_back_to_a_local_limit() {
    assert_recipe(block(PAGE, "nginx", "local"), [[5, 5, 0], [0, 10, 0]]);
}

/// Every key must be limited, even a missing one, because a refused check fails open.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn no_key_bypasses_the_limit() {
    let Some(program) = program() else { return };
    let ((fixture, address), application) = (fixture(&config()), Application::start());
    let (_node, port) = (fixture.start(), free_port());
    let conf = recipe(OPEN, port, address, &application);
    let conf = replaced(&conf, &[("key = ngx.var.remote_addr,", "key = ngx.var.http_x_api_key,")]);
    let proxy = nginx(&program, port, &conf);
    let mut connection = proxy.connection();
    let mut statuses = |headers: &[(&str, &str)]| {
        [(); 6].map(|()| connection.request("GET", "/page", headers, b"").status)
    };
    let limited = [200, 200, 200, 200, 200, 429];
    let long = "t".repeat(1_100);
    for key in ["alice", "a\u{1}", "\u{e9}", &long, &format!("{long}x")] {
        assert_eq!(statuses(&[("X-Api-Key", key)]), limited, "{key}: {}", proxy.log.text());
    }
    assert_eq!(statuses(&[]), limited);
    assert_eq!(statuses(&[("X-Api-Key", "")]), [429; 6], "an empty key counts as a missing one");
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn one_path_has_one_limit_however_it_is_spelled() {
    let Some(program) = program() else { return };
    let limit = "[[limit]]\nname = \"login\"\nendpoint = \"GET /login\"\nrate = \"10/h\"\n";
    let ((fixture, address), application) = (fixture(&Config::new(limit)), Application::start());
    let (_node, port) = (fixture.start(), free_port());
    // Without the rule that refuses some of the spellings, the client sees them all.
    let conf = replaced(&recipe(OPEN, port, address, &application), &[("if ($request_uri", "# ")]);
    let proxy = nginx(&program, port, &conf);
    let mut connection = proxy.connection();
    for (path, left) in LOGIN.into_iter().zip((0..10).rev()) {
        let response = connection.get(path);
        assert_eq!(
            (response.status, response.number("X-RateLimit-Remaining")),
            (200, left),
            "{path}"
        );
    }
    for path in LOGIN.into_iter().chain(["http://localhost/login?x"]) {
        assert_eq!(connection.get(path).status, 429, "{path}");
    }
    drop(proxy);

    // The operator can turn path normalisation off.
    let port = free_port();
    let conf = replaced(&recipe(OPEN, port, address, &application), &[(OPEN, AS_SENT)]);
    let proxy = nginx(&program, port, &conf);
    assert_eq!(["/login?x", "//login"].map(|path| proxy.connection().get(path).status), [429, 200]);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn invalid_options_are_refused_at_startup() {
    let Some(program) = program() else { return };
    let application = Application::start();
    let address = SocketAddr::from(([127, 0, 0, 1], 7400));
    for (silent, output) in [
        ("silent = \"opne\",", "`silent` is not \"open\", \"closed\" or \"local\""),
        ("silent = \"local\",", "`limit` is not a number of at least 1"),
        ("dict = \"other\",", "`dict` is not the name of a lua_shared_dict"),
        ("paths = \"clean\",", "`paths` is not \"normal\" or \"as-sent\""),
    ] {
        let folder = tempfile::tempdir().expect("a folder");
        let conf = recipe(silent, free_port(), address, &application);
        std::fs::write(folder.path().join("nginx.conf"), conf).expect("a writable folder");
        let mut command = Command::new(&program);
        command.arg("-p").arg(folder.path()).args(["-e", "stderr", "-c", "nginx.conf"]);
        let ended = testkit::process::finish(command);
        assert_ne!(ended.code, Some(0));
        assert!(ended.stderr.contains(output), "{output}: {}", ended.stderr);
    }
}

/// Runs `code` as an nginx request handler, and returns its output.
#[track_caller]
fn run_lua(program: &Path, code: &str) -> String {
    let port = free_port();
    let http = format!("lua_package_path \"{LUA}/?.lua;;\";");
    let server = format!("location / {{ content_by_lua_block {{ {code} }} }}\n");
    let proxy = nginx(program, port, &conf(&http, &server, port, None));
    let response = proxy.connection().get("/");
    assert_eq!(response.status, 200, "{}", proxy.log.text());
    response.text()
}

/// The Lua encoder matches the Rust encoder byte for byte.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn lua_encodes_the_same_request_frames() {
    let Some(program) = program() else { return };
    let output = run_lua(
        &program,
        r#"
        local rlnode = require("rlnode")
        local checks = {
            { id = 7, key = "alice", endpoint = "GET /" },
            { id = 2 ^ 48, key = "\0\255", cost = 2 ^ 53,
              attributes = { plan = "pro", ip = "192.0.2.7" } },
            { id = 0, key = ("k"):rep(1100), endpoint = ("e"):rep(64364), cost = 0 },
        }
        for _, check in ipairs(checks) do
            ngx.say((rlnode.question(check):gsub(".", function(c) return ("%02x"):format(c:byte()) end)))
        end
        for _, fault in ipairs({
            { key = "" }, { key = ("k"):rep(65474) }, { cost = -1 }, { cost = 1.5 }, { id = 2 ^ 49 },
            { endpoint = 1 }, { attributes = { [""] = "x" } }, { attributes = { x = 1 } },
        }) do
            fault.id = fault.id or 1
            fault.key = fault.key or "k"
            ngx.say(tostring(rlnode.question(fault)))
        end
        "#,
    );
    // These fill a frame of the maximum size.
    let (long_key, long_endpoint) = ("k".repeat(1_100), "e".repeat(64_364));
    let two = Request::check(b"", b"\0\xff")
        .with_unit_cost(b"", 1 << 53)
        .with_attribute(b"ip", b"192.0.2.7")
        .with_attribute(b"plan", b"pro");
    let requests = [
        (7, Request::check(b"GET /", b"alice")),
        (1 << 48, two),
        (0, Request::check(long_endpoint.as_bytes(), long_key.as_bytes()).with_unit_cost(b"", 0)),
    ];
    let mut lines = output.lines();
    for (id, request) in requests {
        assert_eq!(lines.next(), Some(frame_of(id, &request).as_str()), "{id}");
    }
    assert_eq!(lines.collect::<Vec<_>>(), ["nil"; 8]);
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn frame_of(id: u64, request: &Request<'_>) -> String {
    let mut frame = Vec::new();
    let mut writer = RequestWriter::new(&mut frame, id);
    writer.check(request, None).expect("it fits");
    writer.finish();
    hex(&frame)
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn lua_normalises_paths_like_the_node() {
    let Some(program) = program() else { return };
    let list = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/node/paths.tsv");
    let code = r#"
        local rlnode = require("rlnode")
        for line in io.lines("LIST") do
            local sent = line:match("^[^\t]*")
            ngx.say(sent, "\t", rlnode.normal(sent))
        end
    "#;
    let output = run_lua(&program, &code.replace("LIST", list));
    assert_eq!(output, std::fs::read_to_string(list).expect("the list"));
}

/// The decoder rejects truncated replies, and survives corrupted ones.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn lua_decodes_only_valid_replies() {
    let Some(program) = program() else { return };
    let golden = include_str!("../../../crates/wire/tests/frame/vectors/reply_allowed.hex");
    let golden = golden.lines().filter_map(|line| line.split('#').next());
    let allowed: String = golden.flat_map(str::split_whitespace).collect();
    // A permanent denial: the flags are clear, and the wait is all ones.
    let mut denied = allowed.clone();
    denied.replace_range(46..48, "00");
    denied.replace_range(120..136, &"ff".repeat(8));
    let output = run_lua(
        &program,
        &r#"
        local rlnode = require("rlnode")
        local function bytes(hex)
            return (hex:gsub("..", function(c) return string.char(tonumber(c, 16)) end))
        end
        local function say(answer)
            local lines = {}
            for name, value in pairs(rlnode.headers(answer)) do
                lines[#lines + 1] = name .. ": " .. value
            end
            table.sort(lines)
            ngx.say(tostring(answer.allowed), " ", answer.reason, " ", table.concat(lines, ", "))
        end
        local allowed = bytes("ALLOWED")
        say(assert(rlnode.answer(allowed)))
        say(assert(rlnode.answer(bytes("DENIED"))))
        say({ allowed = true, reason = "ok", limit_name = "a", limit = 9, remaining = 0, reset_after_s = 90 })
        say({ allowed = false, reason = "banned", limit_name = "", retry_after_s = 60 })
        for length = 0, #allowed - 1 do
            assert(rlnode.answer(allowed:sub(1, length)) == nil, length)
        end
        local read = 0
        for at = 1, #allowed do
            for _, value in ipairs({ 0, 1, 127, 255 }) do
                local changed = allowed:sub(1, at - 1) .. string.char(value) .. allowed:sub(at + 1)
                local answer = rlnode.answer(changed)
                if answer then
                    rlnode.headers(answer)
                    read = read + 1
                end
            end
        end
        ngx.say(read > 0)
        "#
        .replace("ALLOWED", &allowed)
        .replace("DENIED", &denied),
    );
    let lines: Vec<_> = output.lines().collect();
    assert_eq!(
        lines,
        [
            "true ok RateLimit: \"per-key\";r=99;t=1, X-RateLimit-Limit: 100, \
             X-RateLimit-Remaining: 99, X-RateLimit-Reset: 1700000001",
            "false ok RateLimit: \"per-key\";r=99, X-RateLimit-Limit: 100, \
             X-RateLimit-Remaining: 99, X-RateLimit-Reset: 1700000001",
            "true ok RateLimit: \"a\";r=0, X-RateLimit-Limit: 9, X-RateLimit-Remaining: 0",
            "false banned Retry-After: 60",
            "true",
        ]
    );
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn nginx_with_lua_waits_for_distant_peers() {
    let Some(program) = program() else { return };
    let (cluster, application, port) = (distant_cluster(), Application::start(), free_port());
    let large = ("key = ngx.var.remote_addr", "key = ngx.var.uri, cost = 80");
    let conf = recipe(OPEN, port, cluster.nodes[0].udp(), &application);
    let conf = replaced(&conf, &[(" timeout_ms = 300,", ""), large]);
    assert_large_cost_passes(&nginx(&program, port, &conf));
}
