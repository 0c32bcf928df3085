//! The recipe for `ext_proc` under floods, of requests and of responses that take long.

use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::Duration;

use testkit::time::PATIENCE;
use testkit::{Config, Node, Stopwatch, process, wait_until};

use super::forwarded::{CLOSED, ROUTER, filter, start, start_all};
use super::program;
use crate::integrations::flood::{
    LIMIT, ask_honestly, assert_flood_passes_at_most, await_turn, flood_during, recommended_cluster,
};
use crate::integrations::proxy::{Proxy, installed};
use crate::integrations::{Application, flood};

/// Sends `requests` over HTTP/2, `streams` of them at once. The thread returns h2load's report.
fn send_streams(
    h2load: &Path,
    proxy: &Proxy,
    streams: u64,
    requests: u64,
) -> thread::JoinHandle<String> {
    let mut command = Command::new(h2load);
    command.args([format!("--clients={}", streams / 100), format!("--requests={requests}")]);
    command.args(["--max-concurrent-streams=100", &format!("http://{}/many", proxy.address)]);
    thread::spawn(|| process::finish_within(command, Duration::from_secs(180)).stdout)
}

#[track_caller]
fn assert_no_call_was_refused(node: &Node) {
    let refused = ["malformed", "too_many_checks"].map(|it| node.metrics().errors("envoy", it));
    assert_eq!(refused, [0, 0], "{}", node.log().text());
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_flood_is_limited() {
    if program().is_some() {
        assert_flood_passes_at_most(110, 2_000, |node| {
            let proxy = start(node, &Application::start(), &[]).unwrap();
            (proxy.address, proxy)
        });
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_flood_of_twenty_thousand_streams_is_limited() {
    const REQUESTS: u64 = 60_000;
    let Some(h2load) = installed("h2load") else { return };
    let _turn = await_turn();
    let cluster = recommended_cluster();
    let application = Application::start();
    let Some(proxy) = start(&cluster.nodes[0], &application, &[]) else { return };

    let stopwatch = Stopwatch::start();
    let report = send_streams(&h2load, &proxy, 20_000, REQUESTS).join().expect("h2load ends");
    let due = 100 + stopwatch.elapsed_ms() / 600;
    let passed = application.take_request_count() as u64;
    process::report(&format!("{passed} of {REQUESTS} streams passed, and {due} are due"));
    assert!((100..=due * 11 / 10).contains(&passed), "{due} are due: {report}");
    assert!(report.contains(&format!(" {} 4xx", REQUESTS - passed)), "{report}");
    assert_no_call_was_refused(&cluster.nodes[0]);
}

/// Envoy fails closed here, so that each lost call shows.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_flood_stays_limited_through_a_restart() {
    let Some(wrk) = installed("wrk") else { return };
    let _turn = await_turn();
    let Some((proxy, mut node, _)) = start_all(&Config::new(LIMIT), &[CLOSED]) else { return };
    let stopwatch = Stopwatch::start();
    let (flooded, honest) = flood_during(&wrk, proxy.address, 200, 6, || {
        node.restart();
        ask_honestly(proxy.address)
    });
    let most = (100 + stopwatch.elapsed_ms() / 600) * 11 / 10;
    assert!(flooded.passed <= most && flooded.denied > 0, "{flooded:?}, but {most} may pass");
    assert_eq!((flooded.failed, honest), (0, [200; 5]), "{}", proxy.log.text());
}

/// Each of them keeps a stream to the node open. Envoy plays the slow application itself.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_flood_of_delayed_responses_harms_nobody_through_a_restart() {
    const DELAYED: u64 = 5_000;
    let Some(h2load) = installed("h2load") else { return };
    let _turn = await_turn();
    let config = Config::new(
        "[[limit]]\nname = 'plenty'\nrate = '9999/h'\n\
         [[limit]]\nname = 'pages'\nendpoint = '/pages/*'\nkey = '{endpoint}'\nrate = '5/h'\n",
    );
    let delay = "delay: { fixed_delay: 20s, percentage: { numerator: 100 } }, \
                 abort: { http_status: 200, percentage: { numerator: 100 } }, \
                 headers: [{ name: ':path', string_match: { exact: /many } }]";
    let edits = [(ROUTER, &*(filter("fault", "HTTPFault", delay) + ROUTER)), CLOSED];
    let Some((proxy, mut node, _)) = start_all(&config, &edits) else { return };

    let delayed = send_streams(&h2load, &proxy, DELAYED, DELAYED);
    wait_until("all have passed", PATIENCE, || {
        node.metrics().checks("envoy", "allowed") == DELAYED
    });
    assert_eq!(flood(proxy.address, "/pages/before", 8).0, [5, 3, 0]);
    assert_no_call_was_refused(&node);
    let address = proxy.address;
    let meanwhile = thread::spawn(move || flood(address, "/pages/before", 1_000).0);
    node.restart();
    assert_eq!(meanwhile.join().expect("the requests end"), [0, 1_000, 0]);
    assert_eq!(flood(proxy.address, "/pages/after", 8).0, [5, 3, 0]);
    assert!(!delayed.is_finished(), "the responses have not outlasted the restart");
    let report = delayed.join().expect("h2load ends");
    assert!(report.contains(&format!(" {DELAYED} 2xx")), "{report}");
}
