//! The examples of `docs/connect` that need no gateway.

use std::fs;

use markers::block;
use testkit::{Config, Fixture, Node, run_in};

use super::proxy::replaced;

const DESCRIPTORS: &str = include_str!("../../../docs/connect/envoy-descriptors.md");
const ENVOY: &str = include_str!("../../../docs/connect/envoy.md");
const MIDDLEWARE: &str = include_str!("../../../docs/connect/middleware.md");
const MODULE: &str = include_str!("../../../docs/connect/recipes/nginx-module.md");
const MOVING: &str = include_str!("../../../docs/connect/recipes/moving.md");

#[test]
fn the_limits_are_valid() {
    for (page, name) in [
        (ENVOY, "responses"),
        (MIDDLEWARE, "per-address"),
        (MIDDLEWARE, "failures"),
        (MIDDLEWARE, "errors"),
        (MODULE, "basic"),
    ] {
        let fixture = Fixture::with_text(block(page, "toml", name));
        let ended = run_in(fixture.folder(), &["validate", "cluster.toml"]);
        assert_eq!(ended.code, Some(0), "{name}: {}", ended.stderr);
    }
}

#[test]
fn a_translated_limit_admits_as_much_at_once_as_its_original() {
    let headers = [
        ("X-Forwarded-For", "192.0.2.7"),
        ("X-Forwarded-Method", "GET"),
        ("X-Forwarded-Uri", "/"),
        ("X-Forwarded-Host", "shop.example"),
    ];
    // With a longer period, nothing refills during the test.
    for (name, period, admitted) in [
        ("limit_req", ("/min", "/day"), 6),
        ("stick-table", ("per 10s", "per 30d"), 20),
        ("incr", ("per 1m", "per 30d"), 100),
    ] {
        let limit = replaced(block(MOVING, "toml", name), &[period]);
        let node = Node::start(&Config::new(&limit));
        let mut gateway = node.connection();
        let statuses =
            (0..110).map(|_| gateway.request("GET", "/v1/request", &headers, b"").status);
        assert_eq!(statuses.filter(|&status| status == 200).count(), admitted, "{name}");
    }
}

#[test]
fn the_import_prints_what_the_page_shows() {
    let fixture = Fixture::with_text("");
    let source = block(DESCRIPTORS, "yaml", "ratelimit.yaml");
    fs::write(fixture.folder().join("ratelimit.yaml"), source).expect("a writable folder");
    let command = "$ rlnode import envoy ratelimit.yaml\n...\n";
    let shown = block(DESCRIPTORS, "console", "import").strip_prefix(command).expect(command);
    let ended = run_in(fixture.folder(), &["import", "envoy", "ratelimit.yaml"]);
    assert_eq!(ended.code, Some(0), "{}", ended.stderr);
    assert!(ended.stdout.contains(shown), "{}", ended.stdout);
}
