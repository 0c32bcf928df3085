//! Credential files that are commented out, missing, cut off or mixed up.

use std::fs;

use testkit::resp::RespClient;
use testkit::run_in;
use testkit::time::PATIENCE;

use super::*;

fn read(node: &Node, name: &str) -> String {
    fs::read_to_string(node.fixture().folder().join(name)).expect("a file")
}

fn write(node: &Node, name: &str, text: &str) {
    write_private(&node.fixture().folder().join(name), text);
}

/// Asserts that a reload reports `why`, that a restart fails for it, and that the rights hold.
#[track_caller]
fn assert_keeps_its_credentials(node: &mut Node, why: &str) {
    let reported = reload(node);
    assert!(reported.contains(why), "{reported}");
    let ended = node.try_restart();
    assert!(ended.code == Some(1) && ended.stderr.contains(why), "{ended:?}");
    let mut http = https(node, None);
    assert_eq!([status(&mut http, "shop"), status(&mut http, "nobody")], [200, 401]);
}

#[test]
fn a_comment_withdraws_the_admin_token_even_from_open_connections() {
    let (node, _) = start(CALLERS);
    let mut redis = RespClient::connect(&node);
    redis.line(&format!("auth {}", token("admin")));
    redis.map("rl.check k e");
    let commented = format!("#{}", token("admin"));
    write(&node, "admin", &commented);
    assert_eq!(reload(&node), "[]");
    for sent in [commented, token("admin")] {
        let headers = [("Rlnode-Token", &*sent)];
        assert_eq!(https(&node, None).request("GET", "/v1/top", &headers, b"").status, 401);
    }
    assert!(redis.line("rl.reset k e").error().starts_with("NOAUTH"));
}

#[test]
fn a_comment_withdraws_a_token_although_another_line_is_faulty() {
    let (node, _) = start(CALLERS);
    for name in ["admin", "shop"] {
        assert_eq!(status(&mut https(&node, None), name), 200);
        write(&node, name, &format!("#{}\n{} # the new one\n", token(name), token("new")));
        assert!(reload(&node).contains("a comment needs a line of its own"));
        assert_eq!(status(&mut https(&node, None), name), 401);
    }
}

#[test]
fn a_callers_lost_file_affects_no_other_and_opens_nothing() {
    let (mut node, _) = start(CALLERS);
    write(&node, "shop", "");
    assert_keeps_its_credentials(&mut node, "is empty");

    let fixture = node.fixture().clone();
    fs::remove_file(fixture.folder().join("shop")).expect("a file");
    node.stop();
    let mut node = fixture.start();
    assert!(node.log().wait_for("caller `shop`: the token file", PATIENCE));
    node.restart();
    let mut http = https(&node, None);
    assert_eq!([status(&mut http, "shop"), status(&mut http, "billing")], [401, 200]);
}

#[test]
fn only_a_configuration_that_says_so_opens_a_closed_node() {
    let (mut node, _) = start(CALLERS);
    let file = node.fixture().config_path();
    let whole = fs::read_to_string(&file).expect("a file");
    write_private(&file, &whole.replace(CALLERS, ""));
    assert_keeps_its_credentials(&mut node, "may be cut off");
    write_private(&file, &format!("access.anonymous = \"check\"\n{}", whole.replace(CALLERS, "")));
    assert_eq!(reload(&node), "[]");
    assert_eq!(status(&mut https(&node, None), "nobody"), 200);
}

#[test]
fn a_chain_that_clients_would_reject_replaces_no_working_one() {
    let (mut node, root) = start(CALLERS);
    let upper = TestAuthority::new(node.fixture().folder(), "upper", Some(&root));
    let lower = TestAuthority::new(node.fixture().folder(), "lower", Some(&upper));
    lower.issue_server("server", &["127.0.0.1"]);
    root.issue_expired_caller("expired", "expired");
    let parts = ["server.crt", "lower.crt", "upper.crt", "expired.crt"].map(|it| read(&node, it));
    write(&node, "server.crt", &parts[..3].concat());
    assert_eq!(reload(&node), "[]");
    for (length, why) in
        [(1, "lacks the"), (2, "lacks the"), (4, "an intermediate that has expired")]
    {
        write(&node, "server.crt", &parts[..length].concat());
        assert_keeps_its_credentials(&mut node, why);
    }

    // No client needs the expired certificate, so that chain works too.
    let fixture = node.fixture().clone();
    node.stop();
    let mut node = fixture.start();
    root.issue_expired_caller("server", "localhost");
    assert_keeps_its_credentials(&mut node, "replace it");
}

#[test]
fn an_authority_is_withdrawn_while_the_nodes_key_is_unusable() {
    let (node, _) = start(CALLERS);
    let folder = node.fixture().folder();
    TestAuthority::new(folder, "leaked", None).issue_caller("thief", "shop.example");
    let sound = read(&node, "access-ca.crt");
    let leaked = read(&node, "leaked.crt");
    write(&node, "access-ca.crt", &format!("{sound}{leaked}"));
    reload(&node);
    assert_eq!(status(&mut https(&node, Some("thief")), "nobody"), 200);

    write(&node, "server.key", "");
    write(&node, "access-ca.crt", &format!("{sound}# {}", leaked.replace('\n', "\n# ")));
    assert!(reload(&node).contains("server.key"));
    assert!(handshakes::failure(&node, "http", "thief").contains("alert"));
    assert_eq!(status(&mut https(&node, Some("shop")), "nobody"), 200);
}

#[test]
fn validate_refuses_a_callers_certificate_as_authority_and_quotes_no_secret() {
    let folder = tempfile::tempdir().expect("a folder");
    TestAuthority::install(folder.path()).issue_caller("shop", "shop");
    let secret = "9f2c41d87ab35e60c1";
    for (table, code, why) in [
        (TLS_TABLE.replace("access-ca", "shop"), 1, "has no authority"),
        (TLS_TABLE.replace("server.key", secret), 0, "cannot be read"),
        (format!("[[caller]]\nname = \"a\"\ntoken = \"{secret}\""), 1, "does not belong"),
        (format!("[[caller]]\nname = \"a\"\ntoken_file = \"{secret}\""), 0, "caller `a`"),
        (format!("admin = \"{secret}\""), 1, "admin"),
        (format!("[access]\nanonymous = \"{secret}\""), 1, "unknown right"),
        (secret.to_owned(), 1, "c.toml:1"),
    ] {
        let text =
            format!("{table}\n[listen]\nudp = false\n[[limit]]\nname = \"a\"\nrate = \"1/s\"");
        fs::write(folder.path().join("c.toml"), text).expect("a file");
        let ended = run_in(folder.path(), &["validate", "c.toml"]);
        assert!(ended.code == Some(code) && ended.stderr.contains(why), "{ended:?}");
        assert!(!ended.stderr.contains(secret), "{ended:?}");
    }
}
