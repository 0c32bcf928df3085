//! Limits that count by the response, behind the Lua recipe or the module.
//!
//! One worker sends its reports and checks in order, so these tests can expect exact counts.

use std::net::TcpListener;

use testkit::http::request_bytes;
use testkit::time::PATIENCE;
use testkit::{Config, wait_until};

use super::ONE_WORKER;
use super::recipe::Recipe;
use crate::integrations::site::{RIGHT_PASSWORD, WRONG_PASSWORD};

const SITE: &str = "
    root .;
    log_subrequest on;
    auth_basic_user_file passwords;
    location /basic { auth_basic staff; proxy_pass http://application; }
    location /redirect { try_files /missing /basic; }
    location /page { auth_basic staff; error_page 401 /index.html; }
    location = /index.html { }
    location /subrequest { auth_request /sign-on; proxy_pass http://application; }
    location = /sign-on { return 204; }
";

/// The limit on bytes must neither delay nor double the count of a failure.
pub(super) fn failures(count: u32) -> Config {
    Config::new(&format!(
        "[[limit]]\nname = 'a'\nrate = '{count}/h'\ncount = {{ status = [401] }}\n\
         [[limit]]\nname = 'b'\nrate = '1000000/h'\ncount = {{ bytes = true }}\n"
    ))
}

pub(super) fn each_failure_counts_once_however_nginx_comes_to_it(recipe: Recipe) {
    assert_failures_count_once(recipe, "", &["/", "/basic", "/redirect", "/page", "/subrequest"]);
}

/// Asserts that three failures at each path spend a limit of three. `lines` join the [`SITE`].
#[track_caller]
pub(super) fn assert_failures_count_once(recipe: Recipe, lines: &str, paths: &[&str]) {
    let lines = recipe.values(&[("key", "$arg_key")]) + SITE + lines;
    let Some((proxy, _node, _application)) = recipe.run(&failures(3), &lines, &[ONE_WORKER]) else {
        return;
    };
    let statuses = |target: &str, headers: &[(&str, &str)]| {
        [(); 4].map(|()| proxy.connection().request("GET", target, headers, b"").status)
    };
    assert_eq!(statuses("/basic", &[RIGHT_PASSWORD]), [200; 4]);
    for path in paths {
        let found =
            statuses(&format!("{path}?key={path}"), &[WRONG_PASSWORD, ("Answer-Status", "401")]);
        assert_eq!(found, [401, 401, 401, 429], "{path}: {}", proxy.log.text());
    }
}

pub(super) fn a_withheld_body_does_not_put_off_the_report(recipe: Recipe) {
    let Some((proxy, _node, _application)) = recipe.run(&failures(2), SITE, &[ONE_WORKER]) else {
        return;
    };
    let mut connections = [(); 3].map(|()| proxy.connection());
    let statuses = connections.each_mut().map(|connection| {
        let head = b"POST /basic HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r\n";
        connection.send(head).and_then(|()| connection.receive()).expect("an answer").status
    });
    assert_eq!(statuses, [401, 401, 429]);
}

pub(super) fn bytes_are_reported_only_where_the_node_asks(recipe: Recipe) {
    let limits = "[[limit]]\nname = 'a'\nendpoint = '/file'\nrate = '250000/day'\ncount = { bytes = true }\n";
    let Some((proxy, node, _application)) = recipe.run(&Config::new(limits), "", &[ONE_WORKER])
    else {
        return;
    };
    let mut connection = proxy.connection();
    let statuses = ["/other", "/file", "/file", "/file", "/file", "/other"]
        .map(|path| connection.request("GET", path, &[("Answer-Bytes", "100000")], b"").status);
    assert_eq!(statuses, [200, 200, 200, 200, 429, 200]);
    assert_eq!(node.metrics().sum("rlnode_frames_total", &[("door", "stream")]), 6 + 2 * 3);
}

pub(super) fn a_hang_up_during_auth_delay_is_a_failure(recipe: Recipe) {
    let lines = "auth_basic staff; auth_basic_user_file passwords; auth_delay 1h;";
    let Some((proxy, _node, _application)) = recipe.run(&failures(1), lines, &[]) else { return };
    let mut guesser = proxy.connection();
    guesser.send(&request_bytes("GET", "/", &[WRONG_PASSWORD], b"")).expect("it is sent");
    assert!(proxy.log.wait_for("password mismatch", PATIENCE));
    drop(guesser);
    wait_until("the failure counts", PATIENCE, || {
        proxy.connection().request("GET", "/", &[RIGHT_PASSWORD], b"").status == 429
    });
}

pub(super) fn a_hung_sign_on_service_blocks_nobody(recipe: Recipe) {
    let service = TcpListener::bind(("127.0.0.1", 0)).expect("a port");
    service.set_nonblocking(true).expect("an open socket");
    let lines = format!(
        "satisfy any; auth_basic staff; auth_basic_user_file passwords; auth_request /sign-on; \
         location = /sign-on {{ proxy_pass http://{}; }}",
        service.local_addr().expect("it is bound")
    );
    let Some((proxy, node, _application)) = recipe.run(&failures(1), &lines, &[]) else { return };
    let mut user = proxy.connection();
    user.send(&request_bytes("GET", "/", &[], b"")).expect("it is sent");
    let mut unanswered = None;
    wait_until("nginx asks the service", PATIENCE, || {
        unanswered = service.accept().ok();
        unanswered.is_some()
    });
    drop(user);
    wait_until("the report arrives", PATIENCE, || {
        node.metrics().sum("rlnode_frames_total", &[("door", "stream")]) >= 2
    });
    assert_eq!(proxy.connection().request("GET", "/", &[RIGHT_PASSWORD], b"").status, 200);
}
