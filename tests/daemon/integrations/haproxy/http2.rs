//! Runs the recipe for SPOE over HTTP/2, where a few connections carry thousands of requests.

use std::process::Command;
use std::time::Duration;

use testkit::{Config, Stopwatch, process};

use super::spoe::{start, start_all};
use crate::integrations::Application;
use crate::integrations::flood::{await_turn, recommended_cluster};
use crate::integrations::proxy::installed;

/// The fewest connections and the most streams that the page advises.
const GLOBAL: &str = "global\n    maxconn 4000\n    tune.h2.max-concurrent-streams 20\ndefaults\n";
const REQUESTS: u64 = 20_000;

/// HAProxy gives such a request an absolute target, and joins its cookies.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_node_reads_the_path_the_query_the_host_and_the_cookies() {
    let Some(h2load) = installed("h2load") else { return };
    let config = Config::new(
        "[request.attributes]\nsession = 'cookie:sid'\naction = 'query:action'\n\
         [[limit]]\nname = 'a'\nendpoint = 'GET /wiki'\nrate = '2/h'\n\
         attributes = { session = 'ann', action = 'edit', host = '127.0.0.1' }\n",
    );
    let Some((proxy, _node, _application)) = start_all(&config, &[]) else { return };
    let mut visits = Command::new(h2load);
    visits.args(["--requests=5", "--header=cookie: theme=dark", "--header=cookie: sid=ann"]);
    visits.arg(format!("http://{}/%77iki?action=edit", proxy.address));
    let report = process::finish_within(visits, Duration::from_secs(120)).stdout;
    assert!(report.contains(" 2 2xx, 0 3xx, 3 4xx"), "{report}");
}

/// Without a bound, HAProxy since 3.1 opens a connection for each check, and runs out of files.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_flood_of_ten_thousand_streams_is_limited_and_the_node_stays_up() {
    let Some(program) = installed("haproxy") else { return };
    let Some(h2load) = installed("h2load") else { return };
    let _turn = await_turn();
    let cluster = recommended_cluster();
    let application = Application::start();
    let node = cluster.nodes[0].address("spoe");
    let proxy = start(&program, node, &application, &[("defaults\n", GLOBAL)]);

    let mut flood = Command::new(h2load);
    flood.args(["--clients=500", "--max-concurrent-streams=20"]);
    flood.arg(format!("--requests={REQUESTS}"));
    flood.arg(format!("http://{}/", proxy.address));
    let stopwatch = Stopwatch::start();
    let report = process::finish_within(flood, Duration::from_secs(120)).stdout;

    let due = 100 + stopwatch.elapsed_ms() / 600;
    let passed = application.take_request_count() as u64;
    assert!((100..=due * 3 / 2).contains(&passed), "{due} are due: {report}{}", proxy.log.text());
    assert!(report.contains(&format!(" {} 4xx", REQUESTS - passed)), "{report}");
    assert_eq!(proxy.log.count("is DOWN"), 0, "{}", proxy.log.text());
}
