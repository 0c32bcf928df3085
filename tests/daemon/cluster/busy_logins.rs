//! The limits of docs/guide/login.md on members that are short of CPU.

use std::thread;
use std::time::Duration;

use markers::block;
use rustix::process::Signal;
use serde_json::{Value, json};
use testkit::{Fleet, HttpConnection, Node, pause, process};

const NAMES: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];
const LOGINS_PER_MEMBER: usize = 400;

#[test]
#[ignore = "needs an idle machine for a minute: scripts/long logins"]
fn eight_throttled_members_refuse_hardly_any_right_password() {
    let limits = block(include_str!("../../../docs/guide/login.md"), "toml", "middleware");
    let fleet = Fleet::with(&NAMES, "name = 'test'", limits);
    let nodes = fleet.start();
    let refused: usize = thread::scope(|scope| {
        let start = |(host, node)| {
            pause(Duration::from_millis(12));
            scope.spawn(move || refusals_under_quota(node, host))
        };
        let hosts: Vec<_> = nodes.iter().enumerate().map(start).collect();
        hosts.into_iter().map(|it| it.join().unwrap()).sum()
    });
    let logins = NAMES.len() * LOGINS_PER_MEMBER;
    process::report(&format!("{refused} of {logins} right passwords are refused"));
    assert!(refused * 1_000 <= logins);
}

/// Counts the refused logins of a node that stops for 30 ms of every 100. Each user logs in twice.
fn refusals_under_quota(node: &Node, host: usize) -> usize {
    thread::scope(|scope| {
        let users = (0..LOGINS_PER_MEMBER).map(|login| format!("10.0.{host}.{}", login / 2));
        let refusals = scope.spawn(|| users.filter(|ip| !logs_in(node, ip)).count());
        while !refusals.is_finished() {
            node.signal(Signal::STOP);
            pause(Duration::from_millis(30));
            node.signal(Signal::CONT);
            pause(Duration::from_millis(70));
        }
        refusals.join().expect("no panic")
    })
}

/// Makes the calls of the middleware and the handler, which get the needed wait too.
fn logs_in(node: &Node, ip: &str) -> bool {
    let mut connection = HttpConnection::unix(&node.http_path()).expect("the node listens");
    let mut post = |path, body: Value| {
        connection.request("POST", path, &[], body.to_string().as_bytes()).json()
    };
    let answers = ["POST /login", "account"].map(|endpoint| {
        let costs = json!({"failures": 1, "errors": 1});
        let call =
            json!({"key": ip, "endpoint": endpoint, "attributes": {"ip": ip}, "costs": costs});
        post("/v1/reserve", call)
    });
    pause(Duration::from_millis(20));
    for id in answers.iter().filter_map(|it| it["reservation"].get("id")) {
        assert_eq!(post("/v1/release", json!({"id": id}))["accepted"], true);
    }
    answers.iter().all(|it| it["allowed"] == true)
}
