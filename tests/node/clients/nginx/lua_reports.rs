//! Limits that count by the response, behind `docs/connect/recipes/nginx-lua.md`.
//!
//! One worker sends its reports and checks in order, so these tests can expect exact counts.

use rustix::process::Signal;
use testkit::time::PATIENCE;
use testkit::{Config, wait_until};

use super::ONE_WORKER;
use super::lua::run;
use crate::clients::site::{RIGHT_PASSWORD, WRONG_PASSWORD};

const SITE: &str = r#"
    set $rlnode_key $arg_key;
    root .;
    log_subrequest on;
    auth_basic_user_file passwords;
    location /basic { auth_basic staff; proxy_pass http://application; }
    location /redirect { try_files /missing /basic; }
    location /page { auth_basic staff; error_page 401 /index.html; }
    location = /index.html { }
    location /subrequest { auth_request /sign-on; proxy_pass http://application; }
    location = /sign-on { return 204; }
    location /own-log { auth_basic staff; log_by_lua_block { } }
    location /own-filter { auth_basic staff; header_filter_by_lua_block { } }
    location /both { auth_basic staff; log_by_lua_block { rlnode_limiter:log() } header_filter_by_lua_block { } }
"#;

/// The limit on bytes must neither delay nor double the count of a failure.
fn failures(count: u32) -> Config {
    Config::new(&format!(
        "[[limit]]\nname = 'a'\nrate = '{count}/h'\ncount = {{ status = [401] }}\n\
         [[limit]]\nname = 'b'\nrate = '1000000/h'\ncount = {{ bytes = true }}\n"
    ))
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn each_failure_counts_once_however_nginx_comes_to_it() {
    let Some((proxy, _node, _application)) = run(&failures(3), SITE, &[ONE_WORKER]) else { return };
    let statuses = |target: &str, headers: &[(&str, &str)]| {
        [(); 4].map(|()| proxy.connection().request("GET", target, headers, b"").status)
    };
    assert_eq!(statuses("/basic", &[RIGHT_PASSWORD]), [200; 4]);
    for path in
        ["/", "/basic", "/redirect", "/page", "/subrequest", "/own-log", "/own-filter", "/both"]
    {
        let found =
            statuses(&format!("{path}?key={path}"), &[WRONG_PASSWORD, ("Answer-Status", "401")]);
        assert_eq!(found, [401, 401, 401, 429], "{path}: {}", proxy.log.text());
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_withheld_body_does_not_put_off_the_report() {
    let Some((proxy, _node, _application)) = run(&failures(2), SITE, &[ONE_WORKER]) else { return };
    let mut connections = [(); 3].map(|()| proxy.connection());
    let statuses = connections.each_mut().map(|connection| {
        let head = b"POST /basic HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r\n";
        connection.send(head).and_then(|()| connection.receive()).expect("an answer").status
    });
    assert_eq!(statuses, [401, 401, 429]);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn bytes_are_reported_only_where_the_node_asks() {
    let limits = "[[limit]]\nname = 'a'\nendpoint = '/file'\nrate = '250000/day'\ncount = { bytes = true }\n";
    let Some((proxy, node, _application)) = run(&Config::new(limits), "", &[ONE_WORKER]) else {
        return;
    };
    let mut connection = proxy.connection();
    let statuses = ["/other", "/file", "/file", "/file", "/file", "/other"]
        .map(|path| connection.request("GET", path, &[("Answer-Bytes", "100000")], b"").status);
    assert_eq!(statuses, [200, 200, 200, 200, 429, 200]);
    assert_eq!(node.metrics().sum("rlnode_frames_total", &[("door", "stream")]), 6 + 2 * 3);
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
    let Some((proxy, _node, _application)) = run(&failures(1), lines, &[ONE_WORKER]) else {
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
    let Some((proxy, _node, _application)) = run(&failures(1), lines, &[ONE_WORKER]) else {
        return;
    };
    assert_eq!(proxy.connection().get("/many").text(), "65536");
    assert!(proxy.log.wait_for("too many checks are waiting", PATIENCE));
}
