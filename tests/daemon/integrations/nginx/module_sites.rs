//! The sites that the manual builds with the module.

use markers::{block, span};
use testkit::{Config, HttpConnection, Node, free_port};

use super::recipe::MODULE_PAGE;
use super::recipe::Recipe::Module;
use super::{ONE_WORKER, start, upstream};
use crate::integrations::proxy::replaced;
use crate::integrations::{Application, proxies};

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn verified_users_have_their_own_limits_and_failed_sign_ons_are_bounded() {
    verify_users(false);
    verify_users(true);
}

fn verify_users(has_claimed_key: bool) {
    let Some(program) = Module.program() else { return };
    let mut limits = replaced(block(MODULE_PAGE, "toml", "verified"), &[("00/min", "0/day")]);
    if has_claimed_key {
        let source = "[request]\nkey = 'header:X-Api-Key'\n[request.attributes]";
        let present = ("present = [", "present = ['key', ");
        limits = replaced(&limits, &[("[request.attributes]", source), present]);
    }
    let node = Node::start(&Config::new(&limits).top("ban.keys = ['banned']"));
    let application = Application::start();
    let sign_on = Application::start();
    let inner = format!("127.0.0.1:{}", free_port());
    let site = replaced(
        Module.block("verified"),
        &[
            ("listen 8000", "listen PORT"),
            ("127.0.0.1:8001", &inner),
            ("//sign-on", &format!("//{}", sign_on.address)),
        ],
    );
    let underscores = ("http {", "http { underscores_in_headers on;");
    let edits = [ONE_WORKER, Module.long_timeout(), underscores];
    let proxy = start(
        &program,
        &Module.conf(&node.stream_path(), &(upstream(&application) + &site), &edits),
    );
    // Of forty requests, returns how many reach the sign-on service and the application.
    let reached = |address: u8, verdict: (&str, &str)| {
        let mut caller = HttpConnection::tcp_from([127, 0, 0, address].into(), proxy.address)
            .expect("nginx listens");
        for number in 0..40 {
            let forged = format!("192.0.2.{number}");
            let names = ["X-User", "X_User", "X-Api-Key", "X-Real-IP"];
            let headers = [&[verdict][..], &names.map(|name| (name, &*forged))].concat();
            caller.request("POST", "/", &headers, b"a body");
        }
        [sign_on.take_request_count(), application.take_request_count()]
    };
    assert_eq!(reached(2, ("Answer-Header", "X-User: ann")), [40, 10]);
    assert_eq!(reached(2, ("Answer-Header", "X-User: bob")), [40, 10]);
    assert_eq!(reached(3, ("Answer-Header", "X-User: ann")), [40, 0]);
    assert_eq!(reached(3, ("Answer-Status", "401")), [30, 0]);
    assert_eq!(reached(4, ("Answer-Status", "403")), [30, 0]);
    assert_eq!(reached(3, ("Answer-Header", "X-User: guessed")), [0, 0]);
    if !has_claimed_key {
        let nameless = reached(2, ("Answer-Status", "200"));
        assert_eq!(nameless, [40, 10], "a nameless user counts by address");
    }
    assert_eq!(reached(2, ("Answer-Header", "X-User: banned")), [40, 0]);
    proxy.connection().get("http://shop.example/");
    assert!(application.take_requests().concat().contains("host: shop.example"));
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn no_host_header_lifts_the_limit_of_a_named_site() {
    let page = include_str!("../../../../docs/connect/recipes/moving.md");
    let limit = format!("[[limit]]\nname = 'shop'\nrate = '1/h'\n{}\n", span(page, "condition"));
    let lines = format!("server_name shop.example; {}", span(page, "directive"));
    let Some((proxy, _node, _application)) = Module.run(&Config::new(&limit), &lines, &[]) else {
        return;
    };
    let targets = ["http://shop.example/", "http://other.example/", "/"];
    assert_eq!(targets.map(|it| proxy.connection().get(it).status), [200, 429, 429]);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_documented_directives_set_the_cost() {
    let lines = Module.block("directives");
    let Some((proxy, _node, _application)) = Module.run(&Config::of_rate("10/day"), lines, &[])
    else {
        return;
    };
    assert_eq!([(); 3].map(|()| proxy.connection().get("/").status), [200, 200, 429]);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn downloads_count_by_their_bytes() {
    let limit = replaced(block(MODULE_PAGE, "toml", "downloads"), &[("10000000000/h", "1000/day")]);
    let Some((proxy, _node, _application)) = Module.run(&Config::new(&limit), "", &[ONE_WORKER])
    else {
        return;
    };
    let get = |()| proxy.connection().request("GET", "/", &[("Answer-Bytes", "600")], b"").status;
    assert_eq!([(); 3].map(get), [200, 200, 429]);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn callers_count_apart_behind_proxies() {
    for chain in proxies::CHAINS {
        let edits = [("http {", "http { rlnode_local_limit 3 1h;")];
        let site = Module.run(&proxies::config(""), &chain.lines("nginx", "nginx"), &edits);
        let Some((proxy, node, _)) = site else { return };
        chain.assert_also_without_node(&proxy, node);
    }
}
