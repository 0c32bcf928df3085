//! Opens the live page of a troubled fleet in a real browser.

use std::process::Command;

use testkit::process;
use testkit::time::PATIENCE;

use super::folder;
use super::proxy::installed;
use crate::cluster::fleet_views::TroubledFleet;
use crate::commands::operations::TOKEN;
use crate::commands::protected::protected_node;

/// The script leaves its screenshots in `clients/page` of the target folder.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_page_answers_by_keyboard_at_every_width_and_runs_no_key() {
    let Some((chromium, node)) = installed("chromium").zip(installed("node")) else { return };
    let troubled = TroubledFleet::start();
    let mut command = Command::new(node);
    command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/node/clients/page.mjs")).arg(chromium);
    command.arg(troubled.fleet.folder().join("browser"));
    command.arg(format!("http://{}/", troubled.nodes[0].http())).arg(TOKEN);
    command.arg(folder().join("page"));
    let protected = protected_node();
    command.arg(format!("http://{}/", protected.http()));
    let ended = process::finish_within(command, 12 * PATIENCE);
    assert_eq!(ended.code, Some(0), "{}{}", ended.stdout, ended.stderr);
}
