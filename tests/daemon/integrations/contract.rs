//! Tests the HTTP listener against `docs/openapi.json` with schemathesis. The node must accept
//! valid requests, refuse invalid ones, and send only responses that match the schema.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use super::downloaded;
use crate::commands::operations::{TOKEN, node_with_token_and_quota};

/// A schemathesis command that uses the settings in `http/` and writes its artefacts to `folder`.
fn schemathesis(program: &Path, url: &str, folder: &Path) -> Command {
    let root = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
    let settings = root.join("tests/daemon/integrations/http");
    let mut command = Command::new(program);
    command.arg("--config-file").arg(settings.join("schemathesis.toml"));
    command.arg("run").arg(root.join("docs/openapi.json"));
    command.args(["--url", url, "--header", &format!("Authorization: Bearer {TOKEN}")]);
    // Each call would replace the node. `restart.rs` tests the route.
    command.args(["--exclude-path", "/v1/restart"]);
    // This node is no voter, so the right answer looks like a failure.
    command.args(["--exclude-path", "/voterz"]);
    command.args(["--max-examples", "30", "--phases", "examples,coverage,fuzzing"]);
    command.args(["--continue-on-failure", "--no-color", "--generation-database", "none"]);
    command.env("SCHEMATHESIS_HOOKS", settings.join("hooks.py"));
    command.current_dir(folder).env("PYTHONDONTWRITEBYTECODE", "1").stdin(Stdio::null());
    command
}

/// Makes two runs of over 2,000 requests each. The first uses only ASCII, where the schema's bounds
/// in characters equal the node's bounds in bytes, so the node must accept every valid request. The
/// second uses any text.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_http_api_matches_the_openapi_schema() {
    let Some(program) = downloaded("venv/bin/schemathesis", "schemathesis") else { return };
    // The schema's examples name this limit, and only a calendar has a previous period.
    let node = node_with_token_and_quota(
        "algorithm = \"fixed-window\"\nlimit = \"100 per calendar-month\"",
    );
    let folder = tempfile::tempdir().expect("a folder");
    let url = format!("http://{}", node.http());
    for how in [["--generation-codec", "ascii"], ["--exclude-checks", "positive_data_acceptance"]] {
        let output =
            schemathesis(&program, &url, folder.path()).args(how).output().expect("it starts");
        let stdout = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success(), "{stdout}{}", String::from_utf8_lossy(&output.stderr));
        assert!(stdout.contains("Tested: 34"), "every operation: {stdout}");
    }
    let metrics = node.metrics();
    assert!(metrics.sum("rlnode_checks_total", &[("door", "http")]) > 500);
    assert!(metrics.sum("rlnode_operations_total", &[]) > 100);
}
