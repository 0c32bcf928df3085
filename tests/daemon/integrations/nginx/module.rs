//! `docs/connect/recipes/nginx-module.md`, with a healthy node.

use std::io::{BufRead, BufReader, Write};
use std::net::{Shutdown, TcpListener, TcpStream};

use rustix::process::Signal;
use testkit::fleet::Fleet;
use testkit::http::request_bytes;
use testkit::time::PATIENCE;
use testkit::{Config, HttpConnection, Node, process, wait_until};

use super::recipe::Recipe::{Lua, Module};
use super::recipe::{built_module, shared_tests};
use super::reports::failures;
use super::{ONE_WORKER, assert_logs, command, conf_loading, minor_version, start};
use crate::integrations::Application;
use crate::integrations::flood::allow_many_files;
use crate::integrations::proxy::{Proxy, assert_limits, config, replaced};
use crate::integrations::site::{RIGHT_PASSWORD, WRONG_PASSWORD};

/// The location that [`worker_id`] asks.
pub(super) const WORKER_ID: &str = "location = /worker { return 200 $pid; }";
/// The edit that spreads connections over all workers.
pub(super) const ALL_WORKERS: (&str, &str) = ("listen PORT", "listen PORT reuseport");
/// The edit that logs how workers end.
pub(super) const NOTICES: (&str, &str) = ("error_log stderr", "error_log stderr notice");

shared_tests!(Module);

pub(super) fn worker_id(proxy: &Proxy) -> u32 {
    proxy.connection().get("/worker").text().parse().expect("a process id")
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_request_counts_in_the_first_limited_location_as_it_was_sent() {
    let limits = "[[limit]]\nname = 'a'\nendpoint = 'POST /free/*'\nrate = '1/h'\n";
    let lines = "
        rlnode_key $request_uri;
        location /free/files { rlnode off; try_files /missing /inner; }
        location /free/named { rlnode off; try_files /missing @inner; }
        location /free/page { rlnode off; error_page 404 /inner; return 404; }
        location /free/accel { rlnode off; proxy_pass http://application; }
        location /free/sub { rlnode off; auth_request /inner; try_files /missing =204; }
        location /inner { try_files /missing @inner; }
        location @inner { proxy_pass_request_headers off; proxy_pass http://application; }
    ";
    let Some((proxy, _node, _application)) = Module.run(&Config::new(limits), lines, &[]) else {
        return;
    };
    let redirect = [("Answer-Header", "X-Accel-Redirect: /inner")];
    for (path, expected) in [
        ("/free/files", [200, 429]),
        ("/free/named", [200, 429]),
        ("/free/page", [404, 429]),
        ("/free/accel", [200, 429]),
        ("/free/sub", [204, 204]),
    ] {
        let post = |()| proxy.connection().request("POST", path, &redirect, b"").status;
        assert_eq!([(); 2].map(post), expected, "{path}: {}", proxy.log.text());
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_location_s_directives_hold_where_nginx_skips_a_set() {
    let lines = "
        rlnode off;
        rlnode_key $request_uri;
        location /break { rewrite ^ /other break; rlnode on; proxy_pass http://application; }
        location /except { rlnode on; limit_except POST { allow all; } proxy_pass http://application; }
        location /if { rlnode on; if ($uri) { } proxy_pass http://application; }
        location /outer { rlnode on; location /outer/inner { proxy_pass http://application; } }
    ";
    let Some((proxy, _node, _application)) = Module.run(&Config::of_rate("1/h"), lines, &[]) else {
        return;
    };
    let statuses = |path| [(); 2].map(|()| proxy.connection().get(path).status);
    assert_eq!(["/break", "/except", "/if", "/outer/inner"].map(statuses), [[200, 429]; 4]);
    assert_eq!(statuses("/"), [200; 2]);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn each_value_is_inherited_by_its_name_and_follows_real_ip() {
    let limits = "[[limit]]\nname = 'a'\nkey = '{ip}:{plan}'\nunit = 'tokens'\nrate = '100/day'\n";
    let lines = "
        rlnode_attribute plan free;
        rlnode_cost 10 tokens;
        location /more { rlnode_attribute other x; rlnode_cost 2; }
        location /pro { rlnode_attribute plan pro; rlnode_cost 3 tokens; }
        location /real { set_real_ip_from 127.0.0.1; }
    ";
    let Some((proxy, _node, _application)) = Module.run(&Config::new(limits), lines, &[]) else {
        return;
    };
    let get = |path| proxy.connection().request("GET", path, &[("X-Real-Ip", "192.0.2.1")], b"");
    let left = ["/", "/more", "/pro", "/real"].map(|it| get(it).number("X-RateLimit-Remaining"));
    assert_eq!(left, [90, 80, 97, 90]);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn odd_callers_get_their_answers() {
    let lines = "error_page 400 /index.html; location = /index.html { root .; }";
    let Some((proxy, _node, _application)) = Module.run(&Config::of_rate("2/h"), lines, &[]) else {
        return;
    };
    for (request, status) in [
        ("GET /index.html HTTP/1.0", "200"),
        ("\u{16}junk", "400"),
        ("\u{16}junk", "429"),
        ("PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\nExpect: 100-continue", "429"),
    ] {
        let mut stream = TcpStream::connect(proxy.address).expect("nginx listens");
        stream.set_read_timeout(Some(PATIENCE)).expect("a socket");
        stream.write_all(format!("{request}\r\n\r\n").as_bytes()).expect("nginx reads");
        stream.shutdown(Shutdown::Write).expect("a socket");
        let line = BufReader::new(stream).lines().next().expect(request).expect("text");
        assert_eq!(line.split(' ').nth(1), Some(status), "{request}");
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn invalid_directives_are_refused_with_their_line() {
    let Some(program) = Module.program() else { return };
    let folder = tempfile::tempdir().expect("a folder");
    for (lines, output) in [
        ("rlnode yes;", "it must be \"on\" or \"off\""),
        ("rlnode_failure_mode opne;", "invalid value \"opne\""),
        ("rlnode_socket unix:/a;", "needs an absolute path"),
        (&format!("rlnode_socket /{};", "a".repeat(107)), "too long for a unix socket"),
        ("rlnode_timeout 0;", "needs a time above 0"),
        ("rlnode_local_limit 0 10s;", "needs a count and whole seconds"),
        ("rlnode_local_limit 5 10ms;", "needs a count and whole seconds"),
        ("rlnode_attribute $host plan;", "without variables"),
        (&format!("rlnode_cost 1 {};", "a".repeat(65)), "1 to 64 bytes"),
        ("rlnode_cost 1; rlnode_cost 2 requests;", "is duplicate"),
        ("rlnode_cost tokens 5;", "needs a whole number"),
        (
            "rlnode_cost 1 a; rlnode_cost 1 b; rlnode_cost 1 c; rlnode_cost 1 d;
          server { listen unix:site.sock; rlnode_cost 1; }",
            "more than 4",
        ),
    ] {
        let conf = conf_loading(built_module().as_slice(), lines, &[]);
        std::fs::write(folder.path().join("nginx.conf"), conf).expect("a writable folder");
        let mut command = command(&program, folder.path());
        command.arg("-t");
        let ended = process::finish(command);
        assert_eq!(ended.code, Some(1), "{lines}");
        assert!(ended.stderr.contains(output) && ended.stderr.contains("nginx.conf:"), "{ended:?}");
    }
}

/// Debian loads a module as soon as it is installed, and both recipes define the same variables.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn loading_the_module_leaves_the_lua_recipe_as_it_is() {
    let Some(program) = Module.program() else { return };
    let load = format!("load_module {}; events {{", built_module().expect("it is built").display());
    let node = Node::start(&config());
    let application = Application::start();
    let lines = "access_log access.log rlnode;";
    let conf = Lua.site(&node.stream_path(), &application, lines, &[("events {", &load)]);
    let proxy = start(&program, &conf);
    assert_limits(&proxy, &application);
    assert_logs(&proxy, "rlnode=denied limit=per-key reason=limit");

    let both = format!("http {{ rlnode on; rlnode_socket {};", node.stream_path().display());
    let proxy = start(&program, &replaced(&conf, &[("http {", &both), NOTICES]));
    assert!(proxy.log.wait_for("another recipe", PATIENCE));
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_guesser_is_blocked_on_three_hosts_and_a_user_is_served() {
    let Some(program) = Module.program() else { return };
    let limits = "[request.attributes]\npassword = 'header:Authorization'\n[[limit]]\nname = 'a'\n\
                  rate = '6/day'\npresent = ['password']\ncount = { status = [401] }\n";
    let fleet = Fleet::waiting(&["a", "b", "c"], limits);
    let nodes = fleet.start();
    let application = Application::start();
    let lines = "auth_basic staff; auth_basic_user_file passwords;";
    let hosts = [0, 1, 2].map(|it| {
        start(&program, &Module.site(&nodes[it].stream_path(), &application, lines, &[ALL_WORKERS]))
    });
    let status = |host: &Proxy, caller: u8, password| {
        let connection = HttpConnection::tcp_from([127, 0, 0, caller].into(), host.address);
        connection.expect("nginx listens").request("GET", "/", &[password], b"").status
    };
    for host in hosts.iter().cycle().take(6) {
        assert_eq!(status(host, 2, WRONG_PASSWORD), 401);
    }
    for host in &hosts {
        // The right password adds no failure, so only those of the other hosts can block it.
        wait_until("the guesser is blocked", PATIENCE, || status(host, 2, RIGHT_PASSWORD) == 429);
        assert_eq!([(); 10].map(|()| status(host, 2, WRONG_PASSWORD)), [429; 10]);
        // A browser sends the password only after a challenge.
        let sign_in = |()| [("Accept", "*/*"), RIGHT_PASSWORD].map(|line| status(host, 3, line));
        assert_eq!([(); 10].map(sign_in), [[401, 200]; 10]);
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn only_the_statuses_that_count_are_reported() {
    let limits = "[[limit]]\nname = 'a'\nrate = '9/h'\ncount.status = [401, 422]\n\
                  [[limit]]\nname = 'b'\nrate = '2/h'\ncount.status = 404\n";
    let Some((proxy, node, _application)) = Module.run(&Config::new(limits), "", &[ONE_WORKER])
    else {
        return;
    };
    let mut connection = proxy.connection();
    let statuses = ["200", "403", "422", "404", "200", "404", "200"]
        .map(|status| connection.request("GET", "/", &[("Answer-Status", status)], b"").status);
    assert_eq!(statuses, [200, 403, 422, 404, 200, 404, 429]);
    assert_eq!(node.metrics().sum("rlnode_frames_total", &[("door", "stream")]), 7 + 3);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_withheld_body_does_not_put_off_the_bytes() {
    // The page has 14 bytes.
    let config = Config::new("[[limit]]\nname = 'a'\nrate = '20/day'\ncount = { bytes = true }\n");
    let lines = "location = /index.html { root .; }";
    let Some((proxy, _node, _application)) = Module.run(&config, lines, &[ONE_WORKER]) else {
        return;
    };
    let mut connections = [(); 3].map(|()| proxy.connection());
    let statuses = connections.each_mut().map(|connection| {
        let head = b"GET /index.html HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\n\r\n";
        connection.send(head).and_then(|()| connection.receive()).expect("an answer").status
    });
    assert_eq!(statuses, [200, 200, 429]);
}

/// An application at `/held`, whose responses the test writes.
struct HeldApplication(TcpListener);

impl HeldApplication {
    fn start() -> Self {
        let listener = TcpListener::bind(("127.0.0.1", 0)).expect("a port");
        socket2::SockRef::from(&listener).set_read_timeout(Some(PATIENCE)).expect("a socket");
        Self(listener)
    }

    fn location(&self) -> String {
        let address = self.0.local_addr().expect("its address");
        format!("location /held {{ proxy_pass http://{address}; }}")
    }

    /// Sends a request. Returns the caller's connection and the application's.
    fn hold(&self, proxy: &Proxy) -> (HttpConnection, TcpStream) {
        let mut caller = proxy.connection();
        caller.send(&request_bytes("GET", "/held", &[], b"")).expect("it is sent");
        let accepted = testkit::http::uninterrupted(|| self.0.accept());
        (caller, accepted.expect("the request passes").0)
    }
}

const FAILURE: &[u8] = b"HTTP/1.1 401 Unauthorized\r\nContent-Length: 0\r\n\r\n";

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_hung_application_blocks_nobody() {
    let hung = HeldApplication::start();
    let lines = hung.location() + "access_log access.log;";
    let Some((proxy, _node, _application)) = Module.run(&failures(1), &lines, &[ALL_WORKERS])
    else {
        return;
    };
    let (callers, _held): (Vec<_>, Vec<_>) = (0..30).map(|_| hung.hold(&proxy)).unzip();
    assert_eq!(proxy.flood(5).0, [5, 0, 0]);
    drop(callers);
    wait_until("the hang-ups", PATIENCE, || {
        proxy.file("access.log").matches(" 499 ").count() == 30
    });
    assert_eq!(proxy.flood(5).0, [5, 0, 0]);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_request_without_a_response_is_reported() {
    let hung = HeldApplication::start();
    let config = Config::new("[[limit]]\nname = 'a'\nrate = '1/h'\ncount = { status = [499] }\n");
    let Some((proxy, _node, _application)) = Module.run(&config, &hung.location(), &[]) else {
        return;
    };
    let (caller, _held) = hung.hold(&proxy);
    drop(caller);
    wait_until("the hang-up counts", PATIENCE, || proxy.connection().get("/").status == 429);
}

/// There are more reports than fit in flight, so the old worker must stay for the suspended node.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_reload_loses_no_report() {
    // A request takes several of the test's files.
    allow_many_files();
    let slow = HeldApplication::start();
    let lines = slow.location() + WORKER_ID;
    let config =
        Config::new("[[limit]]\nname = 'a'\nrate = '520/30d'\ncount = { status = [401] }\n");
    let edits = [ONE_WORKER, Module.long_timeout(), NOTICES];
    let Some((proxy, node, _application)) = Module.run(&config, &lines, &edits) else { return };
    let old_worker = worker_id(&proxy);
    let requests: Vec<_> = (0..520).map(|_| slow.hold(&proxy)).collect();
    proxy.signal(Signal::HUP);
    assert!(proxy.log.wait_for("gracefully shutting down", PATIENCE));
    node.suspend();
    for (mut caller, mut held) in requests {
        held.write_all(FAILURE).expect("nginx reads");
        assert_eq!(caller.receive().expect("an answer").status, 401);
    }
    node.signal(Signal::CONT);
    wait_until("the old worker exits", PATIENCE, || process::has_exited(old_worker));
    assert_eq!(proxy.connection().get("/").status, 429);
    assert_eq!(proxy.log.count("open socket"), 0, "{}", proxy.log.text());
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_status_after_early_hints_is_reported() {
    // An older nginx takes the hints for the response.
    if Module.program().is_none_or(|it| minor_version(&it) < 29) {
        return;
    }
    let hinting = HeldApplication::start();
    let lines = hinting.location() + "early_hints 1;";
    let Some((proxy, _node, _application)) = Module.run(&failures(1), &lines, &[]) else { return };
    let (_caller, mut held) = hinting.hold(&proxy);
    held.write_all(b"HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n").expect("nginx reads");
    held.write_all(FAILURE).expect("nginx reads");
    wait_until("the failure counts", PATIENCE, || proxy.connection().get("/").status == 429);
}
