//! The module and its relays in front of the tier of `docs/operate/tier.md`.

use std::fs;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use markers::block;
use tempfile::TempDir;
use testkit::log::Log;
use testkit::process::{Background, skip};
use testkit::time::PATIENCE;
use testkit::wait_until;

use super::command;
use super::module::ALL_WORKERS;
use super::recipe::Recipe::Module;
use crate::integrations::Application;
use crate::integrations::proxy::{Proxy, gateway_root, replaced};
use crate::integrations::tier::{PAGE, Tier};

const GATEWAY_FILE: &str = include_str!("../../../../contrib/nginx/tier-gateway.conf");
const MEMBER_FILE: &str = include_str!("../../../../contrib/nginx/tier-member.conf");
const STREAM_MODULE: &str = "usr/lib/nginx/modules/ngx_stream_module.so";
/// The folder that `rlnode-tier.service` creates.
const RUNTIME_FOLDER: &str = "/run/rlnode-tier";

/// The nginx of `rlnode-tier.service`. It runs as one process, so that a kill leaves no worker.
struct Relay {
    _process: Background,
    folder: TempDir,
}

impl Relay {
    #[track_caller]
    fn start(program: &Path, conf: &str, is_listening: impl Fn(&Path) -> bool) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let conf = replaced(
            conf,
            &[
                (
                    &format!("/{STREAM_MODULE}"),
                    &gateway_root().join(STREAM_MODULE).to_string_lossy(),
                ),
                (RUNTIME_FOLDER, &folder.path().to_string_lossy()),
                ("user www-data;", "daemon off; master_process off;"),
            ],
        );
        fs::write(folder.path().join("nginx.conf"), conf).expect("a writable folder");
        let mut child =
            command(program, folder.path()).stderr(Stdio::piped()).spawn().expect("nginx runs");
        let log = Log::read(child.stderr.take().expect("it is piped"));
        let mut process = Background(child);
        wait_until("the relay listening", PATIENCE, || {
            assert!(!process.has_ended(), "it ended:\n{}", log.text());
            is_listening(folder.path())
        });
        Self { _process: process, folder }
    }
}

/// A tier with a relay on each member.
struct RelayedTier {
    program: PathBuf,
    tier: Tier,
    application: Application,
    _relays: Vec<Relay>,
}

impl RelayedTier {
    fn start() -> Option<Self> {
        let program = Module.program()?;
        if !gateway_root().join(STREAM_MODULE).exists() {
            skip("libnginx-mod-stream is not installed");
            return None;
        }
        let tier = Tier::start();
        let relays = tier.nodes.iter().zip(&tier.hosts).map(|(node, host)| {
            let conf = replaced(
                MEMBER_FILE,
                &[
                    ("worker_processes auto;", "worker_processes 1;"),
                    ("0.0.0.0", &host.to_string()),
                    ("/etc/rlnode", &tier.folder().to_string_lossy()),
                    (super::recipe::SOCKET, &node.stream_path().to_string_lossy()),
                ],
            );
            Relay::start(&program, &conf, |_| TcpStream::connect((*host, 7404)).is_ok())
        });
        let relays = relays.collect();
        Some(Self { program, tier, application: Application::start(), _relays: relays })
    }

    /// Starts a site with four workers, and its relay after the replacements in `edits`.
    #[track_caller]
    fn gateway(&self, edits: &[(&str, &str)]) -> (Proxy, Relay) {
        let conf = self.tier.fill_in(&replaced(GATEWAY_FILE, edits), "/etc/nginx");
        let relay = Relay::start(&self.program, &conf, |folder| folder.join("nginx.pid").exists());
        let line = block(PAGE, "nginx", "http").trim();
        let name = line.strip_prefix(&format!("rlnode_socket {RUNTIME_FOLDER}/"));
        let socket = relay.folder.path().join(name.expect(line).trim_end_matches(';'));
        let site = Module.site(&socket, &self.application, "", &[ALL_WORKERS]);
        (super::start(&self.program, &site), relay)
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn one_limit_holds_and_a_lost_member_is_replaced() {
    let Some(relayed) = RelayedTier::start() else { return };
    let (first, _first_relay) = relayed.gateway(&[]);
    let (second, _second_relay) = relayed.gateway(&[]);
    relayed.tier.assert_one_limit_holds(&[&first, &second]);
    relayed.tier.assert_fails_over(&first);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_wrong_certificate_gets_no_verdict_and_shows_in_the_log() {
    let Some(relayed) = RelayedTier::start() else { return };
    relayed.tier.issue_wrong_certificates();
    for edit in [
        ("proxy_ssl_certificate", "# proxy_ssl_certificate"),
        ("caller-edge", "caller-other"),
        ("caller-edge", "expired"),
        ("caller-edge", "foreign"),
        ("rlnode.internal", "other.internal"),
        ("access-ca.crt", "other/access-ca.crt"),
    ] {
        let (gateway, _relay) = relayed.gateway(&[edit]);
        relayed.tier.assert_is_refused(&gateway, edit.1);
        assert!(gateway.log.wait_for("rlnode: no answer", PATIENCE), "{}", gateway.log.text());
    }
}
