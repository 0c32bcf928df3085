//! What the recipe for SPOE carries: requests and added values, the node's answer, and reports.

use std::fs::Permissions;
use std::io::{Read, Write};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;

use markers::block;
use testkit::time::PATIENCE;
use testkit::{Config, Fixture, Response, Stopwatch, wait_until};

use super::spoe::{FIRST_RULE, LAST_RULE, PAGE, start, start_all};
use crate::integrations::proxy::{Proxy, installed, replaced};
use crate::integrations::site::{RIGHT_PASSWORD, WRONG_PASSWORD, assert_only_a_body_counts};
use crate::integrations::{Application, policy, proxies};

const FAILURES: &str = "[[limit]]\nname = 'failures'\nrate = '2/h'\ncount = { status = [401] }\n";
const FAILING: (&str, &str) = ("Answer-Status", "401");

#[track_caller]
fn get(proxy: &Proxy, headers: &[(&str, &str)]) -> Response {
    proxy.connection().request("GET", "/", headers, b"")
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn every_refusal_holds_without_the_optional_lines() {
    let config = Config::new(
        "[[limit]]\nname = 'a'\nendpoint = '/a'\nrate = '1/h'\nstatus = 403\n\
         [[limit]]\nname = 'b'\nendpoint = '/b'\nrate = '1/h'\nstatus = 503\n",
    );
    let optional = ["statuses", "headers"].map(|name| (block(PAGE, "haproxy", name), ""));
    for (edits, refusals) in [(&[][..], [403, 503, 400]), (&optional[..], [429; 3])] {
        let Some((proxy, _node, application)) = start_all(&config, edits) else { return };
        let status = |path| proxy.connection().get(path).status;
        assert_eq!(["/a", "/b"].map(status), [200; 2]);
        assert_eq!(["/a", "/b", "/c/..;/a"].map(status), refusals);
        assert_eq!(application.take_request_count(), 2);
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn only_the_site_adds_values() {
    let config = Config::new("[[limit]]\nname = 'a'\nkey = '{client}'\nrate = '1/h'\n");
    let rule =
        replaced(block(PAGE, "haproxy", "values"), &[("ssl_c_s_dn(cn)", "req.fhdr(client)")]);
    let slots = (1..=6).map(|slot| {
        let rule = rule.trim_end().replace("add1", &format!("add{slot}"));
        format!("{rule} if {{ path /{slot} }}\n")
    });
    let rules = slots.collect::<Vec<_>>().concat() + FIRST_RULE;
    let Some((proxy, ..)) = &start_all(&config, &[(FIRST_RULE, &rules)]) else { return };
    for slot in 1..=6 {
        let client = format!("ann&cost=0,cost=0 attr.client={slot}");
        let statuses = ["bob", "cid"].map(|forged| {
            let headers = [("Client", &*client), ("attr.client", forged), ("cost", "0")];
            proxy.connection().request("GET", &format!("/{slot}"), &headers, b"").status
        });
        assert_eq!(statuses, [200, 429], "slot {slot}");
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_largest_request_that_haproxy_accepts_is_checked_and_served() {
    let rules =
        format!("    http-request set-var(txn.rlnode.key) str({})\n{FIRST_RULE}", "k".repeat(700));
    let Some((proxy, ..)) = &start_all(&Config::of_rate("99/h"), &[(FIRST_RULE, &rules)]) else {
        return;
    };
    let responses =
        (15_000..15_400).step_by(8).map(|bytes| get(proxy, &[("Cookie", &"c".repeat(bytes))]));
    let (served, refused): (Vec<_>, Vec<_>) = responses.partition(|it| it.status == 200);
    assert!(!served.is_empty() && !refused.is_empty(), "HAProxy's bound is elsewhere");
    assert!(served.iter().all(|it| it.header("RateLimit").is_some()));
    assert!(refused.iter().all(|it| it.header("Content-Type") == Some("text/html")), "{refused:?}");
}

/// HAProxy has one error for a message above its own bound, and another for one above the node's.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_request_that_exceeds_a_frame_is_refused() {
    let twice = format!("    http-request set-var(txn.rlnode.key) req.fhdr(cookie)\n{FIRST_RULE}");
    let large_buffers = ("defaults\n", "global\n    tune.bufsize 131072\ndefaults\n");
    for (edit, bytes) in [((FIRST_RULE, &*twice), 9_000), (large_buffers, 70_000)] {
        let Some((proxy, ..)) = &start_all(&Config::of_rate("9/h"), &[edit]) else { return };
        let statuses =
            [bytes, bytes / 2, bytes].map(|it| get(proxy, &[("Cookie", &"c".repeat(it))]).status);
        assert_eq!(statuses, [429, 200, 429], "{bytes}");
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_failure_counts_although_the_site_replaces_the_response() {
    let edits = [(
        "    server one",
        "    http-response redirect location /login if { status 401 }\n    server one",
    )];
    let Some((proxy, ..)) = &start_all(&Config::new(FAILURES), &edits) else { return };
    assert_eq!(proxy.flood(5).0, [5, 0, 0]);
    assert_eq!([(); 3].map(|()| get(proxy, &[FAILING]).status), [302, 302, 429]);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn haproxys_own_401_counts_and_a_denied_caller_learns_nothing() {
    let rules = block(PAGE, "haproxy", "auth").to_owned() + LAST_RULE;
    let users = "userlist staff\n    user ann insecure-password secret\ndefaults\n";
    let edits = [(LAST_RULE, &*rules), ("defaults\n", users)];
    let Some((proxy, ..)) = &start_all(&Config::new(FAILURES), &edits) else { return };
    let round = || [RIGHT_PASSWORD, WRONG_PASSWORD].map(|it| get(proxy, &[it]).status);
    assert_eq!([round(), round(), round()], [[200, 401], [200, 401], [429, 429]]);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_response_survives_a_node_that_freezes_before_its_report() {
    let server = TcpListener::bind("127.0.0.1:0").expect("a port");
    let own = format!("server one {} #", server.local_addr().expect("its address"));
    let Some((proxy, node, _)) = &start_all(&Config::new(FAILURES), &[("server one", &own)]) else {
        return;
    };
    let mut caller = proxy.connection();
    caller.send(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n").expect("it is sent");
    server.set_nonblocking(true).expect("an option");
    let mut accepted = None;
    let waited = Stopwatch::start();
    wait_until("the request passes", 2 * PATIENCE, || {
        assert!(
            waited.elapsed() < PATIENCE,
            "HAProxy's own answer: {:?}\n{}",
            caller.receive().map(|it| it.status),
            proxy.log.text()
        );
        accepted = server.accept().ok();
        accepted.is_some()
    });
    let (mut application, _) = accepted.expect("a connection");
    application.read_exact(&mut [0]).expect("a request");
    node.suspend();
    let stopwatch = Stopwatch::start();
    application.write_all(b"HTTP/1.1 401 No\r\nContent-Length: 0\r\n\r\n").expect("it is sent");
    assert_eq!(caller.receive().expect("an answer").status, 401);
    assert!(stopwatch.elapsed_ms() < 8_000, "{}", proxy.log.text());
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_token_goes_with_checks_and_reports() {
    const TOKEN: &str = "edge-0123456789abcdef";
    let Some(program) = installed("haproxy") else { return };
    let access = "[[caller]]\nname = 'edge'\ntoken_file = 'edge.token'\n[access]\nanonymous = ['read']\nopen_udp = true\n";
    let fixture =
        Fixture::new(&Config::new(&format!("{FAILURES}{access}")).listen("spoe = '127.0.0.1:0'"));
    let file = fixture.folder().join("edge.token");
    std::fs::write(&file, TOKEN).expect("a file");
    std::fs::set_permissions(&file, Permissions::from_mode(0o600)).expect("its own file");
    let node = fixture.start();
    let line = markers::span(PAGE, "token");
    let global = format!("global\n    setenv RLNODE_TOKEN {TOKEN}\n    {line}\ndefaults\n");
    let proxy =
        start(&program, node.address("spoe"), &Application::start(), &[("defaults\n", &global)]);
    assert_eq!([(); 3].map(|()| get(&proxy, &[FAILING]).status), [401, 401, 429]);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn callers_count_apart_behind_proxies() {
    for chain in proxies::CHAINS {
        let rules = chain.lines("haproxy", "haproxy") + FIRST_RULE;
        let edits =
            [(FIRST_RULE, &*rules), ("gpc1_rate(10s)", "gpc1_rate(1h)"), ("lt 1000", "lt 3")];
        let Some((proxy, node, _)) = start_all(&proxies::config(""), &edits) else { return };
        proxies::Chain::assert_unreadable_entry_gains_nothing(&proxy);
        chain.assert_also_without_node(&proxy, node);
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_policy_holds() {
    policy::verify(&policy::gateways::HAPROXY, |node, application| {
        Some(start(&installed("haproxy")?, node.address("spoe"), application, &[]))
    });
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn only_the_bytes_of_a_body_count() {
    assert_only_a_body_counts(|config| start_all(config, &[]));
}
