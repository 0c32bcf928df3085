//! The module under a concurrency limit.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use testkit::time::{PATIENCE, pause};
use testkit::{Config, Node, wait_until};

use super::ONE_WORKER;
use super::module::{NOTICES, WORKER_ID, worker_id};
use super::recipe::Recipe::{Lua, Module};
use crate::integrations::Application;
use crate::integrations::proxy::Proxy;
use crate::integrations::slots::{
    Call, SHORT_LEASE, Site, a_complete_response_frees_its_slot_but_no_other_unit, assert_problems,
    slot_tests, status,
};

const LOCATIONS: &str = "
    location /socket {
        proxy_http_version 1.1;
        proxy_set_header Upgrade $http_upgrade;
        proxy_set_header Connection upgrade;
        proxy_pass http://application;
    }
    location /private { deny all; }
";

slot_tests!(start);

fn start(node: &Node, application: &Application) -> Option<Proxy> {
    start_with(node, application, &[])
}

fn start_patient(node: &Node, application: &Application) -> Option<Proxy> {
    start_with(node, application, &[Module.long_timeout(), ("PORT;", "PORT http2;")])
}

fn start_with(node: &Node, application: &Application, edits: &[(&str, &str)]) -> Option<Proxy> {
    let program = Module.program()?;
    let lines = [LOCATIONS, WORKER_ID].concat();
    let edits = [&[ONE_WORKER, NOTICES], edits].concat();
    Some(super::start(&program, &Module.site(&node.stream_path(), application, &lines, &edits)))
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_response_frees_its_slot() {
    a_complete_response_frees_its_slot_but_no_other_unit(start, "/");
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn one_slot_serves_a_connection_s_requests_whoever_answers_them() {
    let Some(site) = Site::start(start, 1, "") else { return };
    let mut connection = site.proxy.connection();
    for (path, status) in [("/", 200), ("/private", 403)].repeat(200) {
        assert_eq!(connection.request("GET", path, &[("X-Api-Key", "ann")], b"").status, status);
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_response_without_a_body_frees_its_slot_before_a_mirror_answers() {
    let Some(program) = Module.program() else { return };
    let mirror = TcpListener::bind(("127.0.0.1", 0)).expect("a port");
    let lines = format!(
        "location = /index.html {{ root .; mirror /copy; }} \
         location = /copy {{ internal; proxy_pass http://{}; }}",
        mirror.local_addr().expect("its address")
    );
    let node = Node::start(&Config::new("[[limit]]\nname = 'slots'\nconcurrency = 1\n"));
    let site = Module.site(&node.stream_path(), &Application::start(), &lines, &[ONE_WORKER]);
    let proxy = super::start(&program, &site);
    // The callers stay connected, since a hang-up would end their requests.
    let _callers = [("HEAD", "Accept", "200"), ("GET", "If-None-Match", "304")].map(
        |(method, header, status)| {
            let mut caller = TcpStream::connect(proxy.address).expect("it listens");
            write!(caller, "{method} /index.html HTTP/1.1\r\nHost: a\r\n{header}: *\r\n\r\n")
                .expect("it is sent");
            let mut start = [0; 12];
            caller.read_exact(&mut start).expect("an answer");
            assert!(start.ends_with(status.as_bytes()), "{}", start.escape_ascii());
            assert_eq!(proxy.connection().get("/").status, 200, "after {status}");
            caller
        },
    );
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn an_old_worker_renews_and_releases_after_a_reload() {
    let Some(site) = Site::start(start, 1, SHORT_LEASE) else { return };
    let call = Call::open(&site.proxy, "ann", "/stream");
    site.proxy.signal(Signal::HUP);
    pause(Duration::from_secs(4));
    assert_eq!(status(&site.proxy, "ann"), 429);
    drop(call);
    assert!(site.proxy.log.wait_for("exited with code 0", PATIENCE), "{}", site.proxy.log.text());
    assert_eq!(status(&site.proxy, "ann"), 200);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_slot_of_a_killed_worker_ends_long_before_its_lease() {
    let Some(site) = Site::start(start, 1, "lease = '1h'\n") else { return };
    let worker = Pid::from_raw(worker_id(&site.proxy).cast_signed()).expect("a process id");
    let _call = Call::open(&site.proxy, "ann", "/stream");
    kill_process(worker, Signal::KILL).expect("the worker runs");
    assert!(site.proxy.log.wait_for("exited on signal 9", PATIENCE));
    assert_eq!(status(&site.proxy, "ann"), 429);
    wait_until("the slot ends", 3 * PATIENCE, || status(&site.proxy, "ann") == 200);
}

/// The preface and settings of HTTP/2, and the stream 1 with `GET http://a/` and `X-Api-Key: a`.
const HTTP2_REQUEST: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0\
                               \0\0\x13\x01\x05\0\0\0\x01\x82\x86\x84\x01\x01a\0\x09x-api-key\x01a";
const HTTP2_CANCEL: &[u8] = b"\0\0\x04\x03\0\0\0\0\x01\0\0\0\x08";

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_request_that_ends_before_its_answer_keeps_no_slot() {
    let Some(site) = Site::start(start_patient, 1, "") else { return };
    site.node.suspend();
    let mut caller = site.proxy.connection();
    for bytes in [HTTP2_REQUEST, HTTP2_CANCEL] {
        caller.send(bytes).expect("it is sent");
        pause(Duration::from_millis(500));
    }
    site.node.signal(Signal::CONT);
    wait_until("the check", PATIENCE, || site.node.status()["reservations"]["granted"] == 1);
    site.await_released();
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn slots_outlast_a_handover_and_a_stop_of_the_node() {
    let Some(mut site) = Site::start(start, 1, "[storage]\ndir = 'state'\n") else { return };
    let [ann, bob] = ["ann", "bob"].map(|key| Call::open(&site.proxy, key, "/stream"));
    site.node.restart();
    assert_eq!(["ann", "bob"].map(|key| status(&site.proxy, key)), [429; 2]);

    let fixture = site.node.fixture().clone();
    site.node.end(Signal::TERM);
    drop(bob);
    site.node = fixture.start();
    wait_until("the link recovers", PATIENCE, || status(&site.proxy, "ann") == 429);
    wait_until("the release is repeated", PATIENCE, || status(&site.proxy, "bob") == 200);
    drop(ann);
    site.await_released();
    assert_eq!(site.node.status()["reservations"]["expired"], 0);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_recipe_that_cannot_report_the_end_is_a_problem() {
    let config = Config::new("[[limit]]\nname = 'slots'\nconcurrency = 99\n");
    for (recipe, expected) in [(Lua, &["no_slots"][..]), (Module, &[])] {
        let Some((proxy, node, _application)) = recipe.run(&config, "", &[]) else { return };
        assert_eq!(proxy.flood(10).0, [10, 0, 0]);
        assert_problems(&node, expected);
    }
}
