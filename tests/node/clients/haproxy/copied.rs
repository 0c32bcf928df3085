//! The recipes for SPOE that users have copied from earlier releases, with the shipped files.

use std::sync::Arc;

use testkit::{Config, Node};

use super::spoe::{self, INSTALLED, LAST_RULE, PAGE, QUEUE, SHIPPED, assert_queues, queue};
use super::{ABORT_ON_CLOSE, assert_hanging_up_gains_nothing, assert_limits_by_host, logging};
use crate::clients::Application;
use crate::clients::proxy::{
    Proxy, RECIPES_0_5, RECIPES_0_6, assert_limits, assert_outage, block, config, installed,
};
use crate::clients::site::{PER_HOST, assert_repeated_key_gains_nothing};

const KEY: &str = "(txn.rlnode.key) src";
const DENIAL: &str = "    http-request return status 429";

/// Starts the frontend of 0.5.0 with the shipped backend, after the replacements in `edits`.
#[track_caller]
fn start_all(config: &Config, edits: &[(&str, &str)]) -> Option<(Proxy, Node, Application)> {
    let copied =
        [(&*spoe::rules(), block(RECIPES_0_5, "haproxy", "frontend")), (INSTALLED, SHIPPED)];
    spoe::start_all(config, &[&copied[..], edits].concat())
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_recipe_of_0_5_limits_and_queues() {
    let Some(program) = installed("haproxy") else { return };
    let application = Application::start();
    let start_copied = |node: &Node| {
        let address = node.address("spoe");
        let edits = [
            (&*spoe::rules(), block(RECIPES_0_5, "haproxy", "frontend")),
            (&spoe::backend(address), block(RECIPES_0_5, "haproxy", "backend")),
            (LAST_RULE, &queue(RECIPES_0_5)),
            (INSTALLED, SHIPPED),
            ("127.0.0.1:7482", &address.to_string()),
        ];
        spoe::start(&program, address, &application, &edits)
    };
    let node = spoe::fixture(&config()).start();
    let proxy = start_copied(&node);
    assert_limits(&proxy, &application);
    assert_outage(&proxy, &Arc::clone(node.fixture()), node, [[10, 0, 0]; 2]);
    let node = spoe::fixture(&Config::new(QUEUE)).start();
    assert_queues(&start_copied(&node));
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn no_request_gets_around_the_limit() {
    let inputs = "(txn.rlnode.key) req.fhdr(x-key)\n    \
        http-request set-var(txn.rlnode.cost) req.fhdr(x-cost)\n    \
        http-request set-var(txn.rlnode.endpoint) path if { req.fhdr(x-twice) -m found }";
    let Some((proxy, node, _)) = &start_all(&Config::of_rate("1/h"), &[(KEY, inputs)]) else {
        return;
    };
    let status = |path: &str, headers| proxy.connection().request("GET", path, headers, b"").status;
    let long = format!("/{}", "a".repeat(14_000));
    assert_eq!([status(&long, &[]), status("/", &[("X-Key", "")])], [200, 429]);
    let long_key = [("X-Key", &*long)];
    assert_eq!([status("/", &long_key), status("/", &long_key)], [200, 429]);
    assert_eq!(status("/", &[("X-Key", "ann"), ("X-Cost", "-1")]), 429);
    // The path is in the message twice, which then exceeds a frame.
    assert_eq!(status(&long, &[("X-Key", "ann"), ("X-Twice", "1")]), 429);
    assert_eq!(status("http://localhost", &[("X-Key", "ann")]), 200);
    assert_eq!(node.metrics().checks("spoe", "allowed"), 3);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn it_logs_the_limit_and_fails_closed() {
    let rules = logging(RECIPES_0_5) + block(RECIPES_0_5, "haproxy", "closed") + DENIAL;
    let Some((proxy, node, _application)) = start_all(&Config::new(PER_HOST), &[(DENIAL, &rules)])
    else {
        return;
    };
    assert_limits_by_host(&proxy);
    node.crash();
    assert_eq!(proxy.flood(1).0, [0, 0, 1]);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_lines_of_the_upgrade_notes_mend_it() {
    let errors = [("-m int 3 5", "-m int 3:5 259"), ABORT_ON_CLOSE];
    let Some((proxy, _node, application)) = start_all(&config(), &errors) else { return };
    assert_hanging_up_gains_nothing(&proxy, &application);

    let by_header = "deny status 400 if { req.hdr_cnt(x-api-key) gt 1 }\n    \
        http-request set-var(txn.rlnode.key) req.hdr(x-api-key)";
    let key = [(&*format!("set-var{KEY}"), by_header)];
    let Some((proxy, _node, application)) = start_all(&Config::of_rate("2/h"), &key) else {
        return;
    };
    assert_repeated_key_gains_nothing(&proxy, &application, "X-Api-Key");

    let Some((proxy, ..)) = &start_all(&Config::new(QUEUE), &[(LAST_RULE, &queue(PAGE))]) else {
        return;
    };
    assert_queues(proxy);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_recipe_of_0_6_limits_and_queues() {
    let [current, copied] = [PAGE, RECIPES_0_6]
        .map(|page| block(page, "haproxy", "frontend").replace(INSTALLED, SHIPPED));
    let edits = [(&*current, &*copied), (LAST_RULE, &queue(RECIPES_0_6))];
    let Some((proxy, _node, application)) = spoe::start_all(&config(), &edits) else { return };
    assert_limits(&proxy, &application);
    let Some((proxy, ..)) = &spoe::start_all(&Config::new(QUEUE), &edits) else { return };
    assert_queues(proxy);
}
