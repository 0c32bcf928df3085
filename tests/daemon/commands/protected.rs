//! The commands against nodes with TLS and callers.

use serving::host::certificate::{AccessAuthority, CertificateUse};
use serving::host::clock::unix_s;
use testkit::fleet::HUNDRED_PER_HOUR;
use testkit::time::PATIENCE;
use testkit::tls::{TLS_TABLE, TestAuthority, write_private, write_self_signed};
use testkit::{Config, Ended, Fixture, Fleet, Node, process, wait_until};

use super::operations::TOKEN;

const LISTEN: &str = r#"
tcp = ["127.0.0.1:0", "tls://127.0.0.1:0"]
http = ["127.0.0.1:0", "tls://127.0.0.1:0"]
"#;

const CALLERS: &str = r#"
[admin]
token_file = "admin"
[access]
open_udp = true
[[caller]]
name = "shop"
token_file = "shop"
certificate = "shop"
[[caller]]
name = "monitor"
token_file = "monitor"
rights = ["read"]
"#;

/// The token of each caller is [`TOKEN`] and its name.
pub(crate) fn protected_node() -> Node {
    let config = Config::new(&format!("{TLS_TABLE}{CALLERS}{HUNDRED_PER_HOUR}"));
    let fixture = Fixture::new(&config.listen(LISTEN));
    let authority = TestAuthority::install(fixture.folder());
    authority.issue_caller("shop", "shop");
    authority.issue_expired_caller("old", "shop");
    TestAuthority::new(fixture.folder(), "other-ca", None).issue_caller("foreign", "shop");
    for name in ["admin", "shop", "monitor", "wrong"] {
        let tokens = format!("\n{TOKEN}{name}\r\n{TOKEN}{name}-next\n");
        write_private(&fixture.folder().join(name), &tokens);
    }
    fixture.start()
}

/// Runs `line` as a shell would, with its leading variables. The node's authority is trusted.
fn command(node: &Node, address: &str, line: &str) -> Ended {
    let (variables, words): (Vec<_>, Vec<_>) =
        line.split_whitespace().partition(|it| it.starts_with("RLNODE_"));
    let mut command = process::rlnode_in(node.fixture().folder(), &words);
    command.env("RLNODE_ADDR", address).env("RLNODE_CA_FILE", "access-ca.crt");
    command.envs(variables.iter().filter_map(|it| it.split_once('=')));
    let ended = process::finish_within(command, 6 * PATIENCE);
    assert!(!format!("{ended:?}").contains(TOKEN), "{ended:?}");
    ended
}

#[track_caller]
fn expect(node: &Node, address: &str, line: &str, code: i32, words: &str) -> String {
    let ended = command(node, address, line);
    let text = ended.stdout + &ended.stderr;
    assert!(ended.code == Some(code) && text.contains(words), "{line} at {address}: {text}");
    text
}

/// The addresses of HTTP and of the binary protocol.
fn with_tls(node: &Node) -> [String; 2] {
    [format!("https://{}", node.tls_address("http")), format!("tls://{}", node.tls_address("tcp"))]
}

#[test]
fn readers_and_operators_work_over_https() {
    let node = protected_node();
    let [https, tls] = with_tls(&node);
    for (line, words) in [
        ("status --token-file monitor", " (TLS)"),
        ("RLNODE_TOKEN_FILE=monitor status --fleet", "nothing needs attention"),
        (&format!("RLNODE_TOKEN={TOKEN}monitor why / alice"), "100"),
        ("RLNODE_TOKEN_FILE=wrong explain --token-file monitor", "0 allowed"),
        ("top --token-file admin --server-name localhost", "on 1 node"),
        ("key ban mallory --token-file admin", "done"),
        ("reload --token-file admin", "reloaded"),
    ] {
        expect(&node, &https, line, 0, words);
    }
    expect(&node, &https, "status", 2, "give the token with --token-file");
    expect(&node, &https, "status --token-file shop", 2, "lacks the right `read`");
    expect(&node, &https, "reload --token-file shop", 1, "the admin token");
    expect(&node, &https, "RLNODE_TOKEN_FILE=gone status", 2, "`gone` cannot be read");
    // On the node's host, any other port leads to the unix socket, which needs no token.
    expect(&node, &tls, "RLNODE_TOKEN_FILE=gone status", 0, "ready");
    expect(&node, &https["https://".len()..], "status --token-file monitor", 0, "ready");

    write_self_signed(node.fixture().folder(), "server", "127.0.0.1");
    expect(&node, &tls, "reload", 0, "reloaded");
    expect(&node, &https, "status --token-file monitor --ca-file server.crt", 0, "ready");
}

#[test]
fn a_caller_reserves_and_commits_with_a_token_or_a_certificate() {
    let node = protected_node();
    let ([https, tls], tcp) = (with_tls(&node), format!("tcp://{}", node.tcp()));
    let (token, certificate) = ("--token-file shop", "--cert-file shop.crt --key-file shop.key");
    let variables = "RLNODE_CERT_FILE=shop.crt RLNODE_KEY_FILE=shop.key";
    let secured = [token, certificate, variables].map(|it| [(&https, it), (&tls, it)]);
    for (address, options) in secured.into_iter().flatten().chain([(&tcp, token)]) {
        let options = format!("{options} --timeout 5000");
        let text = expect(&node, address, &format!("check / a --reserve {options}"), 0, "allowed");
        let id = text.split("reservation ").nth(1).expect("an id");
        expect(&node, address, &format!("commit {} --cost 2 {options}", &id[..32]), 0, "");
    }
}

#[test]
fn each_refusal_says_why_and_that_nothing_was_spent() {
    let node = protected_node();
    for address in with_tls(&node) {
        for (options, words) in [
            ("", "token"),
            ("--token-file wrong", "token"),
            ("--token-file monitor", "right `check`"),
            ("--cert-file old.crt --key-file old.key", "has expired"),
            ("--cert-file foreign.crt --key-file foreign.key", "`client_ca`"),
            ("--token-file shop --ca-file other-ca.crt", "is not trusted"),
            ("--token-file shop --server-name other", "name"),
        ] {
            let line = format!("check / a --timeout 5000 {options}");
            let text = expect(&node, &address, &line, 2, words);
            assert!(text.contains("nothing was spent"), "{text}");
        }
        expect(&node, &address, "check / a --cert-file shop.crt", 2, "key");
        expect(&node, &address, "check / a --ca-file shop", 2, "`shop`");
    }
    assert_eq!(node.status()["limits"][0]["allowed"], 0);
}

#[test]
fn a_mistaken_scheme_is_explained() {
    let node = protected_node();
    for plain in [format!("http://{}", node.http()), format!("tcp://{}", node.tcp())] {
        let line = "check / a --token-file shop --ca-file access-ca.crt";
        expect(&node, &plain, line, 2, "would be used without TLS");
    }
    expect(&node, &format!("https://{}", node.http()), "status", 2, "is that a port with TLS?");
    expect(&node, &format!("http://{}", node.tls_address("http")), "status", 2, "`https://`");
}

#[test]
fn a_load_test_takes_a_protected_node_or_its_file() {
    let node = protected_node();
    let [https, _] = with_tls(&node);
    for nodes in ["--members 1", &format!("--nodes {https} --token-file admin --yes")] {
        let ended =
            command(&node, "", &format!("bench --config cluster.toml --duration 1s {nodes}"));
        assert!(ended.stdout.contains("legitimate checks"), "{ended:?}");
    }
}

#[test]
fn the_fleet_notes_a_peers_open_listener_and_warns_of_its_certificate() {
    let tables = format!(
        "{TLS_TABLE}[access]\nanonymous = [\"check\", \"read\"]\n[node.b.listen]\ntcp = \"tls://0.0.0.0:0\"\n"
    );
    let fleet = Fleet::new(&["a", "b"], &(tables + HUNDRED_PER_HOUR));
    let files = AccessAuthority::create(unix_s()).expect("an authority");
    write_private(&fleet.folder().join("access-ca.crt"), &files.certificate);
    let authority = AccessAuthority::read(&files).expect("its own files");
    let issue = |days_ago: i64, days| {
        let issued_s = unix_s() - days_ago * 86_400;
        let files = authority.issue(CertificateUse::Server, &["localhost".into()], issued_s, days);
        let files = files.expect("a certificate");
        write_private(&fleet.folder().join("server.key"), &files.key);
        write_private(&fleet.folder().join("server.crt"), &files.certificate);
    };
    issue(0, 7);
    let nodes = fleet.start();
    let await_status = |code, words| {
        wait_until(words, 2 * PATIENCE, || {
            let socket = nodes[0].http_path().display().to_string();
            let ended = command(&nodes[0], &socket, "status --fleet");
            ended.code == Some(code) && ended.stdout.contains(words)
        });
    };
    let ends_s = || nodes[1].metrics().sum("rlnode_listener_certificate_end_time_seconds", &[]);
    await_status(0, "notice   b: ");
    let first_ends_s = ends_s();
    issue(91, 100);
    await_status(1, "a, b: the certificate of the listeners expires in 8 days");
    assert_eq!((ends_s() - first_ends_s) / 86_400, 2);
}
