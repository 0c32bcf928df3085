//! Runs the configuration from `docs/connect/recipes/traefik.md` in real Traefik.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use testkit::time::PATIENCE;
use testkit::{Config, HttpConnection, Node, wait_until};

use super::flood::assert_flood_is_limited;
use super::proxy::{
    LARGE_COST, Proxy, RECIPES_0_5, RECIPES_0_6, assert_deferred_request_passes, assert_outage,
    assert_search_override, block, config, distant_cluster, fixture, installed, replaced,
};
use super::site::{
    NO_HEADER, PER_HOST, RIGHT_PASSWORD, WRONG_PASSWORD, assert_example, assert_limits_by_host,
    assert_local_limit, assert_no_refusal_is_stored, assert_open_without_a_verdict,
    assert_site_is_unchanged, assert_stall_is_brief, example,
};
use super::{Application, folder, free_port, hostile, local_mode, proxies};

const PAGE: &str = include_str!("../../../docs/connect/recipes/traefik.md");
/// Traefik must contact no other host.
const OFFLINE: &str = "global:\n  checkNewVersion: false\n  sendAnonymousUsage: false\n";
const LOCAL: &str = "        fallback: local-limit\n";
const OPEN: &str = "        fallback: ping@internal\n";
/// This router responds without a check, as soon as Traefik has loaded the routes.
const PROBE: (&str, &str) = (
    "  routers:\n",
    "  routers:\n    probe:\n      entryPoints: [web, rlnode]\n      rule: Path(`/routes-are-loaded`)\n      \
     service: ping@internal\n",
);

/// Starts the recipe with `changes` to its routes. Returns `None` if Traefik is missing.
#[track_caller]
fn traefik(node: SocketAddr, application: &Application, changes: &[(&str, &str)]) -> Option<Proxy> {
    traefik_of(PAGE, node, application, changes)
}

#[track_caller]
fn traefik_of(
    page: &str,
    node: SocketAddr,
    application: &Application,
    changes: &[(&str, &str)],
) -> Option<Proxy> {
    let program = program()?;
    let entries = [(); 2].map(|()| SocketAddr::from(([127, 0, 0, 1], free_port())));
    let [web, inner, node, at] =
        [entries[0], entries[1], node, application.address].map(|it| it.to_string());
    let inner = ("127.0.0.1:7479", inner.as_str());
    let conf =
        replaced(block(page, "yaml", "static"), &[(":8000", &web), inner, ("/etc/traefik/", "")]);
    let pairs = [inner, ("127.0.0.1:7480", &node), ("127.0.0.1:8080", &at), PROBE];
    let routes = replaced(block(page, "yaml", "dynamic"), &[&pairs, changes].concat());
    let log = block(PAGE, "yaml", "log");
    let conf = format!("{OFFLINE}{conf}{log}  filePath: access.log\n");
    let proxy = Proxy::start(
        entries[0].port(),
        &[("traefik.yml", &conf), ("dynamic.yml", &routes)],
        |_| {
            let mut command = Command::new(program);
            command.arg("--configFile=traefik.yml");
            command
        },
    );
    for entry in entries {
        wait_until("Traefik loading its routes", Duration::from_secs(20), || {
            HttpConnection::tcp(entry)
                .is_ok_and(|mut it| it.get("/routes-are-loaded").status == 200)
        });
    }
    Some(proxy)
}

/// Tests the recipe with one `fallback`, under which ten requests get `statuses` during an outage.
#[track_caller]
fn assert_recipe(fallback: &str, statuses: [usize; 3]) {
    let ((fixture, address), application) = (fixture(&config()), Application::start());
    let node = fixture.start();
    let Some(proxy) = traefik(address, &application, &[(LOCAL, fallback)]) else { return };
    for sent in 0..8 {
        let other = format!("192.0.2.{sent}");
        let own = [
            ("X-Forwarded-For", other.as_str()),
            ("X-Forwarded-Method", "POST"),
            ("X-Forwarded-Uri", "/search"),
            ("X-RateLimit-Key", &other),
            ("X-RateLimit-Cost", "0"),
        ];
        let response = proxy.connection().request("GET", "/page?cost=0", &own, b"");
        assert_eq!(response.status, if sent < 5 { 200 } else { 429 }, "{response:?}");
    }
    assert_eq!(application.take_request_count(), 5);
    assert_eq!(node.connection().get("/v1/auth?key=127.0.0.1").status, 429, "the caller's key");
    let (_, denial) = proxy.flood(1);
    let wait = denial.number("Retry-After");
    assert!((690..=720).contains(&wait), "{denial:?}");
    assert_eq!(denial.header("RateLimit"), Some(format!("\"per-key\";r=0;t={wait}").as_str()));
    assert_eq!(denial.header("RateLimit-Policy"), Some("\"per-key\";q=5;w=3600"));
    assert_eq!(denial.json()["status"], 429);
    assert_search_override(&proxy, true);
    assert_outage(&proxy, &fixture, node, [statuses; 2]);
    assert_eq!(proxy.flood(1).1.status, if fallback == OPEN { 200 } else { 503 }, "no node runs");
}

/// Requests pass while the node is suspended or dead.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn traefik_limits_and_fails_open() {
    assert_recipe(OPEN, [10, 0, 0]);
}

/// Requests get 503 while the node is suspended or dead.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn traefik_limits_and_fails_closed() {
    assert_recipe(block(PAGE, "yaml", "closed"), [0, 0, 10]);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_frozen_node_delays_briefly_and_leaves_a_local_limit() {
    let (node, application) = (Node::start(&config()), Application::start());
    let Some(proxy) = traefik(node.http(), &application, &[]) else { return };
    assert_stall_is_brief(&proxy, &node);
    assert_local_limit(&proxy, 22);
    let is_unchecked = |line: &&str| {
        line.contains(r#""RouterName":"rlnode@file""#)
            && line.contains(r#""DownstreamContentSize":2,"#)
    };
    assert!(proxy.file("access.log").lines().filter(is_unchecked).count() >= 1_000);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn every_host_and_key_is_limited() {
    let (node, application) = (Node::start(&Config::new(PER_HOST)), Application::start());
    let Some(proxy) = traefik(node.http(), &application, &[]) else { return };
    assert_limits_by_host(&proxy);
    wait_until("the limit's name in the log", PATIENCE, || {
        proxy.file("access.log").contains(r#""downstream_Ratelimit":"\"per-host\";r=0"#)
    });

    let node = Node::start(&example());
    assert_example(&traefik(node.http(), &application, &[]).unwrap());
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_site_answers_as_before_and_each_request_counts_once() {
    let (node, application) = (Node::start(&Config::of_rate("100/h")), Application::start());
    let own = r"
  middlewares:
    secure: { headers: { stsSeconds: 86400, forceSTSHeader: true } }
    staff: { basicAuth: { users: ['ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ='] } }
";
    let sites = ["[secure, staff]", "[rlnode, secure, staff]"].map(|list| {
        let list = format!("middlewares: {list}");
        traefik(
            node.http(),
            &application,
            &[("middlewares: [rlnode]", &list), ("\n  middlewares:\n", own)],
        )
    });
    let [Some(plain), Some(limited)] = sites else { return };
    let visits = [
        ("/", WRONG_PASSWORD, 401),
        ("/", NO_HEADER, 401),
        ("/?a=1", RIGHT_PASSWORD, 200),
        ("/upload", RIGHT_PASSWORD, 200),
    ];
    assert_site_is_unchanged([&plain, &limited], &application, (node, "http"), &visits);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_flood_is_limited() {
    if program().is_some() {
        assert_flood_is_limited(1_000, |node| {
            let proxy = traefik(node.http(), &Application::start(), &[]).unwrap();
            (proxy.address, proxy)
        });
    }
}

pub(super) fn program() -> Option<PathBuf> {
    let downloaded = Some(folder().join("traefik/bin/traefik")).filter(|it| it.exists());
    downloaded.or_else(|| installed("traefik"))
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn traefik_waits_for_distant_peers() {
    let (cluster, application) = (distant_cluster(), Application::start());
    let Some(proxy) = traefik(cluster.nodes[0].http(), &application, &[LARGE_COST]) else { return };
    assert_deferred_request_passes(&proxy, &cluster.nodes[0]);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn hostile_requests_get_their_verdicts() {
    let node = Node::start(&hostile::config());
    let application = Application::start();
    let Some(proxy) = traefik(node.http(), &application, &[]) else { return };
    hostile::assert_verdicts(&proxy, &application, &node, "http");
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn an_answer_without_a_verdict_causes_no_outage() {
    assert_open_without_a_verdict(|node, application| traefik(node, application, &[]));
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_recipes_of_earlier_releases_limit() {
    for page in [RECIPES_0_5, RECIPES_0_6] {
        let node = Node::start(&config());
        let Some(proxy) = traefik_of(page, node.http(), &Application::start(), &[]) else {
            return;
        };
        assert_eq!(proxy.flood(8).0, [5, 3, 0], "{}", proxy.log.text());
        assert_search_override(&proxy, true);
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn no_cache_may_store_a_refusal() {
    let application = Application::start();
    let small = ("average: 100\n        burst: 1000", "average: 1\n        burst: 1");
    for (change, status) in [(small, 429), ((LOCAL, block(PAGE, "yaml", "closed")), 503)] {
        let node = Node::start(&config());
        let Some(proxy) = traefik(node.http(), &application, &[change]) else { return };
        assert_no_refusal_is_stored(&proxy, node, status);
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn callers_count_apart_behind_proxies() {
    const ENTRY: &str = "    asDefault: true\n";
    let start = PAGE.find("    rlnode:\n      forwardAuth").expect("the first middleware");
    let end = PAGE.find("    rlnode-no-store:").expect("the one that stays");
    let small = [("average: 100", "average: 1\n        period: 1h"), ("burst: 1000", "burst: 3")];
    for chain in proxies::CHAINS {
        let entry = chain.lines("yaml", "traefik-static") + ENTRY;
        let middlewares = chain.lines("yaml", "traefik-dynamic");
        let page = replaced(PAGE, &[(ENTRY, &entry), (&PAGE[start..end], &middlewares)]);
        let node = Node::start(&proxies::config(&chain.lines("toml", "node")));
        let Some(proxy) = traefik_of(&page, node.http(), &Application::start(), &small) else {
            return;
        };
        chain.assert_also_without_node(&proxy, node);
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_local_limit_counts_an_ipv6_network_as_one_caller() {
    let nowhere = SocketAddr::from(([127, 0, 0, 1], free_port()));
    let edits = [("average: 100", "average: 1\n        period: 1h"), ("burst: 1000", "burst: 3")];
    let Some(proxy) = traefik(nowhere, &Application::start(), &edits) else { return };
    // Only the inner entry point believes `X-Forwarded-For`, in which `forwardAuth` names the caller.
    let conf = proxy.file("traefik.yml");
    let inner = conf.split('"').filter_map(|it| it.parse().ok()).find(|it| *it != proxy.address);
    local_mode::assert_network_is_one_caller(inner.expect("its address"), "/v1/request");
}
