//! Handshakes that fail or never end, and the wall between callers and members.

use std::fs;
use std::io::Read;
use std::net::{Shutdown, TcpListener, TcpStream};

use rustix::process::Signal;
use testkit::fleet::HUNDRED_PER_HOUR;
use testkit::time::PATIENCE;
use testkit::{Fleet, run_in, wait_until};

use super::*;

/// The error with which the node ends a connection that has shown `certificate`.
pub(super) fn failure(node: &Node, listener: &str, certificate: &str) -> String {
    let (_stream, ended) =
        tunnel(node.tls_address(listener), node.fixture().folder(), Some(certificate));
    ended.join().expect("no panic").expect_err("a refusal").to_string()
}

#[test]
fn an_expired_or_foreign_certificate_gets_its_alert() {
    let (node, authority) = start(CALLERS);
    authority.issue_expired_caller("expired", "shop.example");
    TestAuthority::new(node.fixture().folder(), "other-ca", None)
        .issue_caller("foreign", "shop.example");
    for listener in ["tcp", "http", "redis", "envoy"] {
        for (certificate, alert) in
            [("expired", "CertificateExpired"), ("foreign", "UnknownCA"), ("server", "Unsupported")]
        {
            let error = failure(&node, listener, certificate);
            assert!(error.contains(alert), "{listener}: {error}");
        }
        wait_until("three failures", PATIENCE, || {
            node.metrics().errors(listener, "handshake") == 3
        });
    }
    assert!(node.log().wait_for("certificate expired", PATIENCE));
}

#[test]
fn silent_clients_make_room_for_a_caller_and_then_time_out() {
    let node = start_small(CALLERS);
    let open = |_| TcpStream::connect(node.tls_address("tcp")).expect("a connection");
    let silent: Vec<_> = (0..PLACES + 10).map(open).collect();
    assert_eq!(greet(&mut connect(&node, "tcp", Some("shop")), ""), None);
    assert!(node.log().wait_for("had to make room", PATIENCE));
    wait_until("all to fail", PATIENCE, || {
        node.metrics().errors("tcp", "handshake") == PLACES + 10
    });
    assert!(silent.into_iter().all(|mut it| it.read(&mut [0]).is_ok_and(|length| length == 0)));
}

/// The node used to sign for such clients, so that a storm of reconnections never ended.
#[test]
fn a_client_that_has_left_gets_no_signature() {
    let (node, _) = start(CALLERS);
    let recorder = TcpListener::bind("127.0.0.1:0").expect("a port");
    let _client = tunnel(recorder.local_addr().expect("a port"), node.fixture().folder(), None);
    let mut hello = [0; 4_096];
    let length = recorder.accept().and_then(|mut it| it.0.read(&mut hello)).expect("a hello");

    node.suspend();
    let [mut gone, mut waiting] = [(); 2].map(|()| {
        let mut stream = TcpStream::connect(node.tls_address("tcp")).expect("a connection");
        stream.write_all(&hello[..length]).expect("it is sent");
        stream
    });
    gone.shutdown(Shutdown::Write).expect("it is open");
    node.signal(Signal::CONT);
    assert_eq!(waiting.read(&mut [0]).ok(), Some(1));
    assert_eq!(gone.read(&mut [0]).ok(), Some(0));
}

/// A cluster of one member, with the files of `rlnode cert server` and `rlnode cert caller`.
fn fleet() -> Fleet {
    let own = "[node.a.listen]\nudp = false\ntcp = \"tls://127.0.0.1:0\"\n[[caller]]\nname = \"shop\"\ncertificate = \"shop\"";
    let fleet = Fleet::new(&["a"], &format!("{HUNDRED_PER_HOUR}{TLS_TABLE}{own}"));
    fleet.run_cert(&["cert", "server", "--name", "127.0.0.1"]);
    fleet.run_cert(&["cert", "caller", "--name", "shop"]);
    fleet
}

/// Adds the authority in `file` to those of the cluster.
fn trust_in_cluster(fleet: &Fleet, file: &str) {
    let both =
        ["ca.pem", file].map(|it| fs::read_to_string(fleet.folder().join(it)).expect("a file"));
    write_private(&fleet.folder().join("ca.pem"), &both.concat());
}

#[test]
fn callers_and_members_never_share_an_authority() {
    let fleet = fleet();
    let renewed = run_in(fleet.folder(), &["cert", "renew"]);
    assert_eq!(renewed.stdout.lines().count(), 1, "only the member's certificate: {renewed:?}");
    let node = fleet.start().remove(0);
    assert_eq!(greet(&mut connect(&node, "tcp", Some("caller-shop")), ""), None);

    trust_in_cluster(&fleet, "access-ca.crt");
    let reloaded = node.connection().request("POST", "/v1/reload", &[], b"").json();
    node.stop();
    let validated = run_in(fleet.folder(), &["validate", "cluster.toml", "--node", "a"]);
    assert_eq!(validated.code, Some(1));
    for text in [
        reloaded["not_renewed"].to_string(),
        validated.stderr,
        fleet.fixture("a").start_failing().stderr,
    ] {
        assert!(text.contains("a caller could join the cluster"), "{text}");
    }
}

#[test]
fn a_certificate_that_the_members_would_accept_is_no_callers() {
    let fleet = fleet();
    let root = TestAuthority::new(fleet.folder(), "root", None);
    let below = TestAuthority::new(fleet.folder(), "access-ca", Some(&root));
    below.issue_server("server", &["127.0.0.1"]);
    below.issue_caller("shop", "shop");
    trust_in_cluster(&fleet, "root.crt");
    let node = fleet.start().remove(0);
    failure(&node, "tcp", "shop");
    assert!(node.log().wait_for("the client's certificate could join the cluster", PATIENCE));
    let validated = run_in(fleet.folder(), &["validate", "cluster.toml", "--node", "a"]);
    assert!(validated.code == Some(1) && validated.stderr.contains("below `ca`"), "{validated:?}");
}
