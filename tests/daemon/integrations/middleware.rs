//! One table of spellings and callers, which every middleware must pass with its framework's router
//! and its own options. The node's file is the subject of the [policy cases](super::policy).
//!
//! Each framework serves the same *shop*. It takes the key from `X-Api-Key`, or from the header that
//! `SHOP_KEY_HEADER` names, and trusts `X-Forwarded-For`. Each handler answers `ran`.
//!
//! | route | besides that |
//! |---|---|
//! | `POST /login`, `POST /resetPassword`, `POST /orders/`, `GET /users/{id}` | |
//! | `POST /forgot` | a slow layer precedes the middleware |
//! | `/any` | takes every method, and allows every origin |
//! | `GET /api` | a layer behind the middleware answers its preflights |
//! | `GET /relay` | sets `X-RateLimit-Remaining` itself |
//! | `GET /twice` | passes the middleware twice |
//! | `GET /keys` | answers a line for each value of `X-Api-Key` that the framework offers |
//! | `GET /runs` | has no limit, and answers how often the handlers ran |
//! | any other `GET` | goes to a file server |
//!
//! The shops of FastAPI and Django also serve each route below `/shop`.

use std::fs::{self, File};
use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use limiter::Op;
use testkit::http::request_bytes;
use testkit::time::PATIENCE;
use testkit::tls::write_private;
use testkit::{Config, HttpConnection, Listener, Node, Response, check, pause, wait_until};

use super::languages::{is_node_client_built, source, with_package};
use super::policy::gateways::{ASGI, Gateway, MIDDLEWARE, WSGI};
use super::{downloaded, policy};
use crate::client_contract::tls::{OTHER_TOKEN, Secrets, TOKEN};
use crate::examples::{WebExample, example};
use crate::hosts;

/// Each limited route: its pattern, the usual request, and other spellings of that. A framework may
/// serve, redirect or refuse a spelling, but it must not serve one beyond the limit.
const SPELLINGS: [(&str, &str, &[&str]); 5] = [
    (
        "POST /login",
        "POST /login",
        &[
            "/login?a=1",
            "/%6cogin",
            "//login",
            "/login/",
            "/LOGIN",
            "/./login",
            "/a/../login",
            "/%2Flogin",
            "/login%0A",
            "/login;a",
            "/shop/login",
            "/shop//login",
            "http://shop/login",
        ],
    ),
    (
        "POST /resetPassword",
        "POST /resetPassword",
        &["/resetpassword", "/RESETPASSWORD/", "/reset%50assword", "/shop/resetPassword"],
    ),
    ("POST /orders/", "POST /orders/", &["/orders", "/orders//", "/Orders/", "/orders%2F"]),
    (
        "GET /users/{id}",
        "GET /users/7",
        &[
            "/users/a%2Fb",
            "/users/a%40b",
            "/users/%2F",
            "/Users/7/",
            "/users/",
            "/users/%0A",
            "/users/a%2F..%2F..%2Fb",
        ],
    ),
    (
        "GET /Files/a:b/*",
        "GET /Files/a:b/map",
        &[
            "/Files%2Fa:b%2fmap",
            "/Files/a%3Ab/map",
            "/%46iles/a:b//map",
            "/x/../Files/a:b/map",
            "/x%2F..%2FFiles/a:b/map",
            "/x%2f%2e%2e%2fFiles/a:b/map",
            "/.%2FFiles/a:b/map",
        ],
    ),
];
/// What each limit admits.
const LIMIT: usize = 3;
const ORIGIN: (&str, &str) = ("Origin", "https://shop.example");

fn limits() -> String {
    let patterns = SPELLINGS.iter().map(|(pattern, ..)| *pattern).chain(["/any", "/api", "/keys"]);
    let limit =
        |(at, it)| format!("[[limit]]\nname = 'l{at}'\nendpoint = '{it}'\nrate = '{LIMIT}/30d'\n");
    let by_address =
        format!("name = 'mail'\nendpoint = '/forgot'\nkey = '{{ip}}'\nrate = '{LIMIT}/30d'");
    let routes: String = patterns.enumerate().map(limit).collect();
    format!(
        "{routes}[[limit]]\n{by_address}\n\
         [[limit]]\nname = 'all'\nrate = '1000/1000d'\n\
         [ban]\nkeys = ['banned', 'old']\n"
    )
}

pub(super) struct Shop {
    _process: WebExample,
    pub(super) address: SocketAddr,
}

impl Shop {
    /// Starts a shop that asks the node at `node`, and serves the folder `files`.
    pub(super) fn start(mut command: Command, node: &str, files: &Path) -> Self {
        let mut chosen = None;
        let process = WebExample::start(|address| {
            chosen = Some(address);
            command.env("RLNODE_ADDR", node).env("FILES", files);
            command.env("PORT", address.port().to_string());
            command
        });
        Self { _process: process, address: chosen.expect("it has started") }
    }

    /// Sends `request`, a method and a target, on a connection of its own.
    pub(super) fn send(&self, request: &str, headers: &[(&str, &str)]) -> Response {
        let (method, target) = request.split_once(' ').expect("a method and a target");
        let mut connection = HttpConnection::tcp(self.address).expect("the shop listens");
        connection.request(method, target, headers, b"")
    }

    fn status(&self, request: &str, key: &str) -> u16 {
        self.send(request, &[("X-Api-Key", key)]).status
    }

    fn preflight(&self, path: &str, caller: &str) -> Response {
        let headers =
            [ORIGIN, ("Access-Control-Request-Method", "GET"), ("X-Forwarded-For", caller)];
        self.send(&format!("OPTIONS {path}"), &headers)
    }

    fn runs(&self) -> usize {
        self.send("GET /runs", &[]).text().trim().parse().expect("a number")
    }

    /// How often the handlers run during `requests`.
    fn runs_of(&self, requests: impl FnOnce()) -> usize {
        let before = self.runs();
        requests();
        self.runs() - before
    }
}

/// The requests of `key` that the general limit has counted.
fn counted(node: &Node, key: &str) -> u64 {
    let peeked = node.client(Listener::Stream).decide(&check("", key).with_op(Op::Peek));
    1_000 - peeked.remaining.expect("a limit applies")
}

/// Runs the table against the shop that `prepare` builds.
fn verify(prepare: impl Fn() -> Option<Command>) {
    if prepare().is_none() {
        return;
    }
    let node = Node::start(&Config::new(&limits()));
    let folder = tempfile::tempdir().expect("a folder");
    let (files, log) = (folder.path().join("public"), folder.path().join("log"));
    fs::create_dir_all(files.join("Files/a:b")).expect("a folder");
    fs::create_dir(files.join("x")).expect("a folder");
    fs::write(files.join("Files/a:b/map"), "ran").expect("a file");
    let start = |node: &str, variables: &[(&str, PathBuf)]| {
        let mut command = prepare().expect("it is installed");
        let log = File::options().create(true).append(true).open(&log);
        command.envs(variables.iter().cloned()).stderr(log.expect("a file"));
        Shop::start(command, node, &files)
    };
    let shop = start(&node.udp().to_string(), &[]);

    no_spelling_escapes_its_limit(&shop);
    no_second_key_header_revives_a_spent_key(&shop);
    a_comma_is_a_part_of_the_key(&shop, &node);
    a_caller_without_a_key_counts_under_its_address(&shop);
    a_request_counts_once(&shop, &node);
    browsers_behind_one_address_are_served(&shop);
    a_forged_preflight_is_counted_by_its_caller(&shop);
    a_caller_that_hangs_up_is_counted(&shop);

    let by_token = start(&node.udp().to_string(), &[("SHOP_KEY_HEADER", "Authorization".into())]);
    a_token_is_the_key_without_its_scheme(&by_token, &node);
    drop(by_token);

    node.crash();
    assert!((0..5).all(|_| shop.status("POST /login", "silence") == 200));
    assert_warns(&log, "the node does not answer");
    drop(shop);

    fs::remove_file(&log).expect("a log");
    the_policy_decides_until_the_credential_is_right(start, &log);
}

fn the_policy_decides_until_the_credential_is_right(
    start: impl Fn(&str, &[(&str, PathBuf)]) -> Shop,
    log: &Path,
) {
    let secrets = Secrets::new();
    let (node, token_file) = (secrets.start(&limits()), secrets.path("own.token"));
    write_private(&token_file, OTHER_TOKEN);
    let variables = [
        ("RLNODE_TOKEN_FILE", token_file.clone()),
        ("RLNODE_CA_FILE", secrets.path("access-ca.crt")),
        ("RLNODE_SERVER_NAME", hosts::NAME.into()),
    ];
    let shop = start(&format!("tls://{}", node.tcp()), &variables);
    assert!((0..5).all(|_| shop.status("POST /login", "refused") == 200));
    assert_eq!(counted(&node, "refused"), 0);
    assert_warns(log, "token");
    assert!(!fs::read_to_string(log).expect("a log").contains(OTHER_TOKEN));

    write_private(&token_file, TOKEN);
    wait_until("a denial", PATIENCE, || shop.status("POST /login", "accepted") == 429);
    a_request_counts_once(&shop, &node);
}

/// Five requests or more have had a reason for a warning with these `words`.
#[track_caller]
fn assert_warns(log: &Path, words: &str) {
    let warnings = || fs::read_to_string(log).expect("a log").matches(words).count();
    wait_until("a warning", PATIENCE, || warnings() > 0);
    assert!(warnings() < 5, "the warnings have a limited rate");
}

fn no_spelling_escapes_its_limit(shop: &Shop) {
    for (pattern, usual, others) in SPELLINGS {
        let statuses = [(); LIMIT + 1].map(|()| shop.status(usual, pattern));
        assert_eq!(statuses, [200, 200, 200, 429], "{usual}");
        let (method, _) = usual.split_once(' ').expect("a method and a target");
        for request in others.iter().map(|target| format!("{method} {target}")) {
            assert_ne!(shop.status(&request, pattern), 200, "{request}");
        }
    }
    // This path fits into a frame only if the server has decoded it.
    let long = format!("/users/a{}b", "%2F".repeat(21_830));
    for (method, target) in [("HEAD", "/users/7"), ("GET", &long)] {
        let runs = shop.runs_of(|| {
            let mut caller = HttpConnection::tcp(shop.address).expect("the shop listens");
            let headers = [("X-Api-Key", "GET /users/{id}"), ("Connection", "close")];
            // A server may hang up on a long path, and the body that a head announces never comes.
            drop(caller.send(&request_bytes(method, target, &headers, b"")));
            drop(caller.receive());
        });
        assert_eq!(runs, 0, "{method}");
    }
}

/// The first line once counted, although an application may read any of them.
fn no_second_key_header_revives_a_spent_key(shop: &Shop) {
    let send = |[first, second]: [&str; 2]| {
        shop.send("GET /keys", &[("X-Api-Key", first), ("x-api-key", second)])
    };
    for _ in 0..LIMIT {
        assert_eq!(shop.send("GET /keys", &[("X-Api-Key", "spent")]).text(), "spent");
    }
    for lines in [["spent", "new"], ["new", "spent"], ["spent", ""], ["", "spent"], ["spent"; 2]] {
        let response = send(lines);
        // A WSGI server joins the lines, so its application gets an unknown key.
        let is_joined = response.status == 200 && response.text() == lines.join(",");
        assert!(matches!(response.status, 400 | 429) || is_joined, "{lines:?}: {response:?}");
    }
    assert_eq!(send(["honest", "honest"]).status, 200);
    assert_eq!(shop.status("GET /keys", "Browser (KHTML, like Gecko)"), 200);
}

/// Node and WSGI once cut the key there, so that one caller could spend another's quota.
fn a_comma_is_a_part_of_the_key(shop: &Shop, node: &Node) {
    assert_eq!(shop.status("GET /relay", "ann,bob"), 200);
    assert_eq!(["ann,bob", "ann"].map(|key| counted(node, key)), [1, 0]);
}

fn a_caller_without_a_key_counts_under_its_address(shop: &Shop) {
    let status = |caller| shop.send("POST /login", &[("X-Forwarded-For", caller)]).status;
    assert_eq!([(); LIMIT + 1].map(|()| shop.status("POST /login", "192.0.2.8"))[LIMIT], 429);
    assert_eq!(["192.0.2.8"; LIMIT + 1].map(status), [200, 200, 200, 429]);
    let network = ["2001:db8::1", "2001:db8::2", "2001:db8::3", "2001:db8::4"];
    assert_eq!(network.map(status), [200, 200, 200, 429]);
}

/// Each spelling of `Bearer` once had a quota of its own, and escaped the bans.
fn a_token_is_the_key_without_its_scheme(shop: &Shop, node: &Node) {
    let status = |value| shop.send("POST /login", &[("Authorization", value)]).status;
    let spellings =
        ["Bearer secret", "bEARER  secret", "Token token=\"secret\"", "Bearer secret,x"];
    assert_eq!(spellings.map(status), [200, 200, 200, 429]);
    assert_eq!(counted(node, "secret"), LIMIT as u64);
    assert_eq!(["Bearer banned", "Bearer old", "bearer old"].map(status), [429; 3]);
    assert_eq!(["Basic YW5uOnD", "Basic YW5uOg==YWJj"].map(status), [200, 400]);
    assert_eq!(counted(node, "YW5uOnA="), 1);
}

fn a_request_counts_once(shop: &Shop, node: &Node) {
    for request in ["GET /twice", "GET /users/a%40b", "GET /Files/a%3Ab/map"] {
        assert_eq!((shop.status(request, request), counted(node, request)), (200, 1), "{request}");
    }
}

fn browsers_behind_one_address_are_served(shop: &Shop) {
    for customer in 0..20 {
        let preflight = shop.preflight("/api", "192.0.2.1");
        assert_eq!(preflight.status, 204, "{customer}");
        assert_eq!(preflight.header("Access-Control-Allow-Headers"), Some("x-api-key"));
        assert_eq!(shop.status("GET /api", &format!("customer-{customer}")), 200);
    }
    let asked = [
        ORIGIN,
        ("Access-Control-Request-Method", "GET"),
        ("Access-Control-Request-Headers", "x-other"),
        ("X-Forwarded-For", "192.0.2.1"),
    ];
    assert_eq!(shop.send("OPTIONS /api", &asked).status, 429, "no answer is known for that header");
    let calls = [(); LIMIT + 1].map(|()| shop.send("GET /api", &[ORIGIN, ("X-Api-Key", "busy")]));
    let [.., denial] = &calls;
    assert_eq!(
        (denial.status, denial.header("Access-Control-Allow-Origin")),
        (429, Some(ORIGIN.1))
    );
    let stranger = [("Origin", "https://other.example"), ("X-Api-Key", "busy")];
    assert_eq!(shop.send("GET /api", &stranger).header("Access-Control-Allow-Origin"), None);
}

fn a_forged_preflight_is_counted_by_its_caller(shop: &Shop) {
    // Ten requests come from ten addresses, which end in a digit each.
    for (start, runs) in [
        ("2001:db8:0:1::", LIMIT),
        ("198.51.100.", 10),
        ("::ffff:203.0.113.", 10),
        ("64:ff9b::192.0.2.1", 10),
        ("64:ff9b:1::c000:20", 10),
    ] {
        let forge =
            || (0..10).for_each(|end| drop(shop.preflight("/any", &format!("{start}{end}"))));
        assert_eq!(shop.runs_of(forge), runs, "{start}");
    }
    let mail =
        |end| shop.send("POST /forgot", &[("X-Forwarded-For", &format!("64:ff9b::192.0.2.{end}"))]);
    assert!((1..=5).all(|end| mail(end).status == 200), "the node's `{{ip}}` tells them apart too");
}

/// A close leaves the server time to learn the address. A reset may not, and such callers then share
/// the limit of one more address.
fn a_caller_that_hangs_up_is_counted(shop: &Shop) {
    for is_reset in [false, true] {
        let runs = shop.runs_of(|| {
            for _ in 0..12 {
                let mut stream = TcpStream::connect(shop.address).expect("the shop listens");
                let linger = is_reset.then_some(Duration::ZERO);
                socket2::SockRef::from(&stream).set_linger(linger).expect("a socket");
                let request = request_bytes("POST", "/forgot", &[], b"");
                stream.write_all(&request).expect("the shop reads");
            }
            pause(Duration::from_millis(700));
        });
        assert!(runs <= if is_reset { 2 * LIMIT } else { LIMIT }, "{runs} runs, reset: {is_reset}");
    }
}

/// With `is_oldest`, the shop runs on the oldest supported release of its framework.
pub(super) fn python_shop(framework: &str, server: &str, is_oldest: bool) -> Option<Command> {
    let python = downloaded("python/bin/python", "Python's frameworks")?;
    let mut command = with_package(Command::new(python), is_oldest);
    command.arg(source("python/tests/shop.py")).args([framework, server]);
    Some(command)
}

pub(super) fn node_shop(package: &str) -> Option<Command> {
    let mut command = Command::new("node");
    command.arg(source("node/test/shop.mjs")).arg(package);
    is_node_client_built().then_some(command)
}

pub(super) fn go_shop() -> Option<Command> {
    downloaded("go-programs/shop", "the Go client").map(Command::new)
}

/// Declares tests that need a shop in another language.
macro_rules! shop_tests {
    ($($name:ident => $call:expr;)+) => {$(
        #[test]
        #[ignore = "needs real clients: scripts/clients"]
        fn $name() {
            $call;
        }
    )+};
}
pub(super) use shop_tests;

#[track_caller]
fn verify_policy(gateway: &Gateway, shop: Option<Command>) {
    let Some(mut command) = shop else { return };
    let node = policy::start_node();
    command.env("SHOP_MODE", "policy");
    let shop = Shop::start(command, &node.udp().to_string(), node.fixture().folder());
    let faults = policy::find_faults(gateway, &node, shop.address, None);
    assert!(faults.is_empty(), "{faults}");
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn asgi_passes_the_table() {
    for (framework, is_oldest) in
        [("fastapi", false), ("fastapi", true), ("django", false), ("django", true)]
    {
        verify(|| python_shop(framework, "uvicorn", is_oldest));
    }
    verify(|| python_shop("fastapi", "trio", false));
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn wsgi_passes_the_table() {
    for (framework, is_oldest) in
        [("flask", false), ("flask", true), ("django", false), ("django", true)]
    {
        verify(|| python_shop(framework, "gunicorn", is_oldest));
    }
    verify(|| python_shop("flask", "eventlet", false));
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn express_and_fastify_pass_the_table() {
    for package in ["express4-oldest", "express4", "express", "fastify-oldest", "fastify"] {
        verify(|| node_shop(package));
    }
}

shop_tests! {
    go_passes_the_table => verify(go_shop);
    the_policy_holds_with_asgi => verify_policy(&ASGI, python_shop("none", "uvicorn", false));
    the_policy_holds_with_wsgi => verify_policy(&WSGI, python_shop("none", "gunicorn", false));
    the_policy_holds_with_express => verify_policy(&MIDDLEWARE, node_shop("express"));
    the_policy_holds_with_fastify => verify_policy(&MIDDLEWARE, node_shop("fastify"));
    the_policy_holds_with_go => verify_policy(&MIDDLEWARE, go_shop());
}

#[test]
fn tower_passes_the_table() {
    verify(|| example("shop"));
}

#[test]
fn the_policy_holds_with_tower() {
    verify_policy(&MIDDLEWARE, example("shop"));
}
