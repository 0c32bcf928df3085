//! Credentials and processes that change under open connections.

use std::fs;

use testkit::resp::{RespClient, Value};
use testkit::time::PATIENCE;
use testkit::{check, frame_of, wait_until};
use wire::{SessionFrame, decode_session};

use super::*;

fn next_frame(stream: &mut UnixStream) -> Option<SessionFrame> {
    decode_session(&read_frame(stream).expect("a frame"))
}

fn logged_in(node: &Node) -> (RespClient, UnixStream) {
    let (mut redis, mut frames) = (RespClient::connect(node), connect(node, "tcp", None));
    assert_eq!(redis.line(&format!("auth default {}", token("shop"))), Value::Word("OK".into()));
    assert_eq!(greet(&mut frames, &token("shop")), None);
    (redis, frames)
}

#[test]
fn a_token_rotates_even_while_the_file_is_invalid() {
    let (node, _) = start(CALLERS);
    let (file, mut http) = (node.fixture().folder().join("shop"), https(&node, None));
    let (mut redis, mut frames) = logged_in(&node);
    fs::write(node.fixture().config_path(), "[").expect("a file");

    write_private(&file, &format!("{}\r\n{}\r\n", token("new"), token("shop")));
    wait_until("the new token", PATIENCE, || status(&mut http, "new") == 200);
    frames.write_all(&frame_of(1, &[check("", "k")])).expect("it is sent");
    assert_eq!((status(&mut http, "shop"), next_frame(&mut frames)), (200, None));

    write_private(&file, &token("new"));
    assert_eq!(next_frame(&mut frames), Some(SessionFrame::Goaway));
    assert_eq!(
        read_frame(&mut frames).expect_err("the end").kind(),
        std::io::ErrorKind::UnexpectedEof
    );
    assert!(redis.line("rl.check k e").error().starts_with("NOAUTH"));
    assert_eq!((status(&mut http, "shop"), redis.rest()), (401, String::new()));

    write_private(&file, &format!("#{}", token("new")));
    wait_until("the last token to go", PATIENCE, || status(&mut http, "new") == 401);
}

#[test]
fn an_unusable_file_keeps_its_last_content_and_holds_up_no_other() {
    let (node, _) = start(CALLERS);
    let (folder, mut old) = (node.fixture().folder(), https(&node, None));
    let is_reported = |file: &str| node.status().to_string().contains(file);
    fs::copy(folder.join("shop.key"), folder.join("server.key")).expect("a file");
    write_private(&folder.join("shop"), "short");
    write_private(&folder.join("billing"), &token("new"));
    wait_until("the new token", PATIENCE, || {
        status(&mut old, "new") == 200 && is_reported("server.key")
    });
    assert_eq!(status(&mut https(&node, None), "shop"), 200);

    fs::copy(folder.join("shop.crt"), folder.join("server.crt")).expect("a file");
    wait_until("a refusal", PATIENCE, || is_reported("is not for servers"));
    assert_eq!(status(&mut https(&node, None), "shop"), 200);

    TestAuthority::install(folder).issue_caller("shop", "shop.example");
    wait_until("the new certificate", PATIENCE, || !is_reported("server.crt"));
    assert_eq!(
        [status(&mut https(&node, Some("shop")), "nobody"), status(&mut old, "shop")],
        [200; 2]
    );
}

#[test]
fn the_first_caller_closes_a_running_node_once_its_token_is_there() {
    let (mut node, _) = start("");
    let (file, mut http) = (node.fixture().config_path(), https(&node, None));
    let caller = "\n[[caller]]\nname = \"late\"\ntoken_file = \"late\"";
    write_private(&file, &(fs::read_to_string(&file).expect("a file") + caller));
    let reloaded = node.connection().request("POST", "/v1/reload", &[], b"");
    assert!(reloaded.text().contains("cannot be read"), "{}", reloaded.text());
    assert_eq!(node.try_restart().code, Some(1));
    assert_eq!(status(&mut http, "late"), 200);
    write_private(&file.with_file_name("late"), &token("late"));
    wait_until("the node to close", PATIENCE, || status(&mut http, "nobody") == 401);
    assert_eq!(status(&mut http, "late"), 200);
}

#[test]
fn a_restart_keeps_a_redis_login_and_moves_the_clients_of_tls() {
    let (mut node, _) = start(CALLERS);
    let (mut redis, mut frames) = logged_in(&node);
    node.restart();
    assert_eq!(next_frame(&mut frames), Some(SessionFrame::Goaway));
    assert_eq!(redis.map("rl.check k e")["allowed"], Value::Integer(1));
    assert!(redis.line("rl.refund k e").error().starts_with("NOPERM"));
    assert_eq!(status(&mut https(&node, None), "shop"), 200);
    logged_in(&node);
}
