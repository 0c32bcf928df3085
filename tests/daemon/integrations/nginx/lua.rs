//! `docs/connect/recipes/nginx-lua.md`.

use rustix::process::Signal;
use testkit::time::PATIENCE;
use testkit::{Config, wait_until};

use super::recipe::{LAST_OPTION, Recipe, SOCKET, shared_tests};
use super::reports::{assert_failures_count_once, failures};
use super::{ONE_WORKER, command, conf, program};

shared_tests!(Recipe::Lua);

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_site_s_own_lua_can_make_the_check() {
    let lines = "
        location /own { rewrite_by_lua_block { rlnode_limiter:protect() ngx.exit(204) } }
        location /key { rewrite_by_lua_block { rlnode_limiter:access({ key = 'k' }) ngx.exit(204) } }
    ";
    let Some((proxy, _node, _application)) = Recipe::Lua.run(&Config::of_rate("1/h"), lines, &[])
    else {
        return;
    };
    let statuses = ["/", "/own", "/key", "/key"].map(|it| proxy.connection().get(it).status);
    assert_eq!(statuses, [200, 429, 204, 429]);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn each_failure_counts_once_beside_the_site_s_own_lua() {
    let lines = "
        location /own-log { auth_basic staff; log_by_lua_block { } }
        location /own-filter { auth_basic staff; header_filter_by_lua_block { } }
        location /both { auth_basic staff; log_by_lua_block { rlnode_limiter:log() } header_filter_by_lua_block { } }
    ";
    assert_failures_count_once(Recipe::Lua, lines, &["/own-log", "/own-filter", "/both"]);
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
        assert_refused_at_startup(Recipe::Lua.block("http"), option, output);
    }
}

/// Asserts that nginx ends with `output` if the file of the line `include` has `option`.
#[track_caller]
fn assert_refused_at_startup(include: &str, option: &str, output: &str) {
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
fn a_request_that_outlasts_a_reload_is_reported() {
    // The response comes after the old worker has closed its idle link.
    let lines = "location /slow { content_by_lua_block {
        ngx.log(ngx.ERR, 'the request has begun')
        while rlnode_limiter.link.state do ngx.sleep(0.05) end
        ngx.exit(401)
    } }";
    let Some((proxy, _node, _application)) = Recipe::Lua.run(&failures(1), lines, &[ONE_WORKER])
    else {
        return;
    };
    let mut slow = proxy.connection();
    slow.send(b"GET /slow HTTP/1.1\r\nHost: a\r\n\r\n").expect("it is sent");
    assert!(proxy.log.wait_for("the request has begun", PATIENCE));
    proxy.signal(Signal::HUP);
    assert_eq!(slow.receive().expect("an answer").status, 401);
    wait_until("the failure counts", PATIENCE, || proxy.connection().get("/").status == 429);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_report_beyond_the_queue_is_dropped_and_logged() {
    let lines = "location /many { content_by_lua_block {
        local token = ngx.var.rlnode_token
        for _ = 1, 70000 do ngx.var.rlnode_token = token rlnode_limiter:log() end
        ngx.print(rlnode_limiter.link.queued)
    } }";
    let Some((proxy, _node, _application)) = Recipe::Lua.run(&failures(1), lines, &[ONE_WORKER])
    else {
        return;
    };
    assert_eq!(proxy.connection().get("/many").text(), "65536");
    assert!(proxy.log.wait_for("too many checks are waiting", PATIENCE));
}
