//! The recipe for SPOE in front of the tier of `docs/operate/tier.md`.

use std::net::SocketAddr;
use std::path::Path;

use testkit::time::PATIENCE;

use super::spoe::start;
use crate::clients::Application;
use crate::clients::proxy::{Proxy, block, installed, replaced};
use crate::clients::tier::{PAGE, Tier};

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
    for edit in [
        ("edge.pem", "expired.pem"),
        ("edge.pem", "foreign.pem"),
        ("rlnode.internal", "other.internal"),
        ("access-ca.crt", "other/access-ca.crt"),
    ] {
        let gateway = gateway(&program, &tier, &application, &[edit]);
        assert!(gateway.log.wait_for("no server available", PATIENCE), "{}", gateway.log.text());
        tier.assert_is_refused(&gateway, edit.1);
    }
}
