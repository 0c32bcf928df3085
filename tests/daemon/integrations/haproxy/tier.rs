//! The recipe for SPOE in front of the tier of `docs/operate/tier.md`.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use markers::block;
use testkit::process::finish;
use testkit::time::PATIENCE;

use super::spoe::start;
use crate::integrations::Application;
use crate::integrations::flood::{await_turn, flood_during};
use crate::integrations::proxy::{Proxy, installed, replaced};
use crate::integrations::tier::{PAGE, Tier};

/// Starts HAProxy with the page's lines, after the replacements in `edits`.
#[track_caller]
fn gateway(program: &Path, tier: &Tier, to: &Application, edits: &[(&str, &str)]) -> Proxy {
    let members = tier.fill_in(&replaced(block(PAGE, "haproxy", "members"), edits), "/etc/haproxy");
    let shipped = SocketAddr::from(([127, 0, 0, 1], 7482));
    start(program, shipped, to, &[(&format!("    server node {shipped}\n"), &members)])
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn one_limit_holds_and_a_lost_member_is_replaced() {
    let Some(program) = installed("haproxy") else { return };
    let tier = Tier::start();
    let application = Application::start();
    let first = gateway(&program, &tier, &application, &[]);
    // HAProxy 2.6 may send so few requests over one connection, so two more gateways get a member each.
    let [second, third] = ["192.0.2.1:7482", "192.0.2.2:7482"].map(|member| {
        let chosen = format!("{member} no-backup");
        let edits = [("default-server", "default-server backup"), (member, &*chosen)];
        gateway(&program, &tier, &application, &edits)
    });
    tier.assert_one_limit_holds(&[&first, &second, &third]);
    drop((second, third));
    tier.assert_fails_over(&first);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_wrong_certificate_gets_no_verdict_and_shows_in_a_log() {
    let Some(program) = installed("haproxy") else { return };
    let tier = Tier::start();
    tier.issue_wrong_certificates();
    let application = Application::start();
    for edit in [(" crt /etc/haproxy/edge.pem", ""), ("edge.pem", "caller-other.pem")] {
        tier.assert_is_refused(&gateway(&program, &tier, &application, &[edit]), edit.1);
    }
    assert!(tier.nodes.iter().any(|it| it.log().count("refus") > 0));
    // These fail the health checks too. The gateways start together, and so wait for that only once.
    let edits = [
        ("edge.pem", "expired.pem"),
        ("edge.pem", "foreign.pem"),
        ("rlnode.internal", "other.internal"),
        ("access-ca.crt", "other/access-ca.crt"),
    ];
    for (gateway, why) in edits.map(|it| (gateway(&program, &tier, &application, &[it]), it.1)) {
        assert!(gateway.log.wait_for("no server available", PATIENCE), "{}", gateway.log.text());
        tier.assert_is_refused(&gateway, why);
    }
}

/// With the shipped backend's settings, a flood's handshakes made HAProxy mark every busy member down.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_flood_is_limited_since_haproxy_3_1() {
    let Some(program) = installed("haproxy") else { return };
    let Some(wrk) = installed("wrk") else { return };
    // Older versions cannot bound their connections, as the page warns.
    let mut condition = Command::new(&program);
    condition.args(["-cc", "version_atleast(3.1)"]);
    if finish(condition).code != Some(0) {
        return;
    }
    let _turn = await_turn();
    let tier = Tier::start();
    let gateway = gateway(&program, &tier, &Application::start(), &[]);
    let (flooded, ()) = flood_during(&wrk, gateway.address, 1_000, 4, || ());
    // The failure mode would pass 1,000.
    assert!(flooded.passed < 200 && flooded.failed == 0, "{flooded:?}\n{}", gateway.log.text());
    assert!(flooded.denied > flooded.passed, "{flooded:?}");
}
