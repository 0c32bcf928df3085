//! The part of the contract that only TCP has: credentials, rounds and goaways.

use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;
use testkit::address::on_loopback;
use testkit::config::PLENTY;
use testkit::fleet::left;
use testkit::stall::{FIRST_CALL_MARGIN, repeat_after_stall};
use testkit::time::PATIENCE;
use testkit::tls::{TestAuthority, write_private, write_self_signed};
use testkit::{Config, Node, Stopwatch, pause, wait_until};

use super::interruption::Interruption;
use super::{Adapter, Contract, LONG_MS, SHORT_MS, assert_has, await_limit, batch, one, race};
use crate::hosts;

pub(crate) const TOKEN: &str = "the-secret-of-the-shop-0123456789abcdef";
pub(crate) const OTHER_TOKEN: &str = "the-secret-of-no-one-yet-0123456789abcdef";
const READER_TOKEN: &str = "the-secret-of-the-reader-0123456789abcdef";
const PORT: u16 = 7400;

/// The certificates and tokens of some nodes, and of their callers `shop` and `reader`.
pub(crate) struct Secrets {
    folder: TempDir,
    authority: TestAuthority,
}

impl Secrets {
    pub(crate) fn new() -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let authority = TestAuthority::new(folder.path(), "access-ca", None);
        authority.issue_server("server", &[hosts::NAME]);
        write_private(&folder.path().join("shop.token"), TOKEN);
        write_private(&folder.path().join("reader.token"), READER_TOKEN);
        Self { folder, authority }
    }

    pub(crate) fn path(&self, file: &str) -> PathBuf {
        self.folder.path().join(file)
    }

    /// Writes `file` from `parts`, each as an editor on Windows saves it.
    fn join_from_windows(&self, file: &str, parts: &[&str]) {
        let save = |part: &&str| format!("\u{feff}{}", self.read(part).replace('\n', "\r\n"));
        write_private(&self.path(file), &parts.iter().map(save).collect::<String>());
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.path(file)).expect("a file")
    }

    /// Starts a node whose TLS address stays the same after a restart.
    pub(crate) fn start(&self, limits: &str) -> Node {
        self.start_at("tls://", on_loopback(1)[0].ip(), limits)
    }

    fn start_at(&self, scheme: &str, ip: IpAddr, limits: &str) -> Node {
        let (folder, at) = (self.folder.path().display(), SocketAddr::new(ip, PORT));
        let tables = format!(
            r#"{limits}
            [tls]
            cert = "{folder}/server.crt"
            key = "{folder}/server.key"
            client_ca = "{folder}/access-ca.crt"

            [access]
            open_udp = true

            [[caller]]
            name = "shop"
            token_file = "{folder}/shop.token"
            certificate = "shop"
            rights = ["check", "refund"]

            [[caller]]
            name = "reader"
            token_file = "{folder}/reader.token"
            rights = ["read"]
            "#
        );
        let listen = format!("tcp = '{scheme}{at}'\nudp = '{at}'\nhttp = 'tls://127.0.0.1:0'");
        Node::start(&Config::new(&tables).listen(&listen))
    }

    /// The settings of a patient client that trusts `nodes`, with `changes`. Null removes a setting.
    pub(crate) fn settings(&self, nodes: &[&Node], changes: Value) -> Value {
        let addresses: Vec<_> = nodes.iter().map(|it| format!("tls://{}", it.tcp())).collect();
        let mut settings = json!({
            "addresses": addresses, "timeout_ms": LONG_MS, "on_silence": "deny", "token": TOKEN,
            "ca_file": self.path("access-ca.crt"), "server_name": hosts::NAME,
        });
        let all = settings.as_object_mut().expect("an object");
        all.extend(changes.as_object().expect("an object").clone());
        all.retain(|_, value| !value.is_null());
        settings
    }

    /// The changes that show the certificate `stem` instead of the token.
    fn certificate(&self, stem: &str) -> Value {
        let [cert, key] = ["crt", "key"].map(|it| self.path(&format!("{stem}.{it}")));
        json!({"token": null, "cert_file": cert, "key_file": key})
    }
}

impl Contract<'_> {
    pub(super) fn verify_sessions(&self) {
        let secrets = &Secrets::new();
        let mut node = secrets.start(&plenty("first"));
        self.valid_credentials_are_welcome(secrets, &node);
        self.each_certificate_of_the_ca_file_is_trusted();
        self.other_credentials_are_errors(secrets, &node);
        self.a_renewed_certificate_ends_the_errors(secrets, &node);
        self.an_interrupted_handshake_costs_no_check(secrets, &node);
        self.a_restart_leaves_no_request_unchecked(secrets, &mut node);
        self.a_stop_leaves_no_request_unchecked(secrets, &node);
        self.a_token_rotates(secrets, &node);
        assert_eq!(node.log().count("the-secret"), 0);
    }

    fn valid_credentials_are_welcome(&self, secrets: &Secrets, node: &Node) {
        secrets.authority.issue_caller("shop", "shop");
        write_private(&secrets.path("untidy.token"), &format!("\u{feff}\r\n {TOKEN} \r\nnext\r\n"));
        secrets.join_from_windows("windows.crt", &["shop.crt"]);
        secrets.join_from_windows("windows.key", &["shop.key"]);
        let plain = secrets.start_at("", on_loopback(1)[0].ip(), &plenty("first"));
        let stranger = Secrets::new();
        let untrusted = stranger.start(&plenty("untrusted"));
        for changes in [
            json!({}),
            json!({"token": null, "token_file": secrets.path("untidy.token")}),
            secrets.certificate("shop"),
            secrets.certificate("windows"),
            json!({"addresses": [format!("tcp://{}", plain.tcp())]}),
            secrets.settings(&[&untrusted, node], json!({})),
        ] {
            let client = &mut *(self.open)(&secrets.settings(&[node], changes.clone()));
            let result = one(client, json!({"key": "k"}));
            assert_eq!(result["limit_name"], "first", "{changes}: {result}");
        }
    }

    /// Each of the trusted files but the root was once refused by some of the clients.
    fn each_certificate_of_the_ca_file_is_trusted(&self) {
        let issued = &Secrets::new();
        let folder = issued.folder.path();
        let issuing = TestAuthority::new(folder, "issuing", Some(&issued.authority));
        issuing.issue_server("server", &[hosts::NAME]);
        issuing.issue_server("sibling", &[hosts::NAME]);
        let own = issued.read("server.crt");
        write_private(&issued.path("own.crt"), &own);
        write_private(&issued.path("server.crt"), &(own + &issued.read("issuing.crt")));
        issued.join_from_windows("joined.crt", &["sibling.crt", "access-ca.crt"]);

        let self_signed = &Secrets::new();
        write_self_signed(self_signed.folder.path(), "server", hosts::NAME);
        write_self_signed(self_signed.folder.path(), "sibling", hosts::NAME);

        for (secrets, trusted) in [
            (issued, &["access-ca.crt", "issuing.crt", "own.crt", "joined.crt"][..]),
            (self_signed, &["server.crt"]),
        ] {
            let node = secrets.start(&plenty("first"));
            let check = |file: &str, name: &str| {
                let changes = json!({"ca_file": secrets.path(file), "server_name": name});
                one(&mut *(self.open)(&secrets.settings(&[&node], changes)), json!({"key": "k"}))
            };
            for file in trusted {
                assert_eq!(check(file, hosts::NAME)["limit_name"], "first", "{file}");
                assert_eq!(check(file, "other.test")["error"], "credential", "{file}");
            }
            assert_eq!(check("sibling.crt", hosts::NAME)["error"], "credential");
        }
    }

    fn other_credentials_are_errors(&self, secrets: &Secrets, node: &Node) {
        secrets.authority.issue_caller("unknown", "unknown");
        secrets.authority.issue_expired_caller("expired", "shop");
        TestAuthority::new(secrets.folder.path(), "other-ca", None).issue_caller("foreign", "shop");
        let with_dead_entry = json!([format!("tls://{}", node.tcp()), secrets.path("none.sock")]);
        for (changes, hint) in [
            (json!({"token": null}), "requires"),
            (json!({"token": OTHER_TOKEN}), "token"),
            (json!({"token": OTHER_TOKEN, "addresses": with_dead_entry}), "token"),
            (json!({"token": READER_TOKEN}), "right"),
            (secrets.certificate("unknown"), "certificate"),
            (secrets.certificate("expired"), "expired"),
            (secrets.certificate("foreign"), "certificate"),
            (json!({"ca_file": secrets.path("other-ca.crt")}), "certificate"),
            (json!({"ca_file": null}), "certificate"),
            (json!({"server_name": "other.test"}), "certificate"),
            (json!({"server_name": null}), "certificate"),
        ] {
            let client = &mut *(self.open)(&secrets.settings(&[node], changes.clone()));
            // The later calls meet the backoff.
            for _ in 0..3 {
                let result = one(client, json!({"key": "refused"}));
                assert_eq!(result["error"], "credential", "{changes}: {result}");
                let message = result["message"].as_str().expect("a message").to_lowercase();
                assert!(message.contains(hint), "{changes}: {message}");
                assert!(!message.contains("the-secret"), "{message}");
            }
        }
        assert_eq!(left(node, "refused"), PLENTY);
    }

    fn a_renewed_certificate_ends_the_errors(&self, secrets: &Secrets, node: &Node) {
        secrets.authority.issue_expired_caller("renewed", "shop");
        let client = &mut *(self.open)(&secrets.settings(&[node], secrets.certificate("renewed")));
        assert_has(&one(client, json!({"key": "k"})), json!({"error": "credential"}));
        secrets.authority.issue_caller("renewed", "shop");
        await_limit(client, "first");
    }

    pub(super) fn the_default_time_out_outlasts_a_slow_handshake(&self) {
        let secrets = Secrets::new();
        let node = &secrets.start(&plenty("first"));
        repeat_after_stall("an answer to a first call", FIRST_CALL_MARGIN, |attempt| {
            let client = &mut *(self.open)(&secrets.settings(&[node], json!({"timeout_ms": null})));
            let key = format!("slow-handshake-{attempt}");
            let handshake = Duration::from_millis(200);
            node.suspend();
            let stopwatch = Stopwatch::start();
            thread::scope(|scope| {
                scope.spawn(|| {
                    pause(handshake);
                    node.signal(Signal::CONT);
                });
                let result = one(client, json!({"key": key}));
                assert!(stopwatch.elapsed() >= handshake, "the call did not wait: {result}");
                assert!(left(node, &key) >= PLENTY - 1, "the check was spent twice");
                assert_eq!(result["allowed"], result["silence"].is_null(), "{result}");
                (result["limit_name"] == "first").then_some(())
            })
        });
    }

    fn an_interrupted_handshake_costs_no_check(&self, secrets: &Secrets, node: &Node) {
        let plain = &secrets.start_at("", on_loopback(1)[0].ip(), &plenty("first"));
        for (scheme, node, interruption) in [
            ("tls", node, Interruption::Close),
            ("tls", node, Interruption::Reset),
            ("tcp", plain, Interruption::Close),
            ("tcp", plain, Interruption::Reset),
            ("tcp", plain, Interruption::Goaway),
        ] {
            let addresses = [format!("{scheme}://{}", interruption.before(node.tcp()))];
            let client = &mut *(self.open)(&secrets.settings(&[], json!({"addresses": addresses})));
            let key = format!("{scheme}-{interruption:?}");
            let result = one(client, json!({"key": key}));
            assert_eq!(result["remaining"], PLENTY - 1, "{key}: {result}");
        }
    }

    fn a_restart_leaves_no_request_unchecked(&self, secrets: &Secrets, node: &mut Node) {
        secrets.join_from_windows("bundle.crt", &["other-ca.crt", "access-ca.crt"]);
        let [mut busy, mut idle] = [json!({}), json!({"ca_file": secrets.path("bundle.crt")})]
            .map(|changes| (self.open)(&secrets.settings(&[node], changes)));
        await_limit(&mut *idle, "first");
        // The idle client keeps its authorities when their file is cut off.
        let bundle = secrets.read("bundle.crt");
        write_private(&secrets.path("bundle.crt"), &bundle[..bundle.len() - 100]);
        let keys = check_during(&mut *busy, || node.restart());
        let peeks = keys.iter().map(|key| json!({"key": key, "op": "peek"}));
        for peek in batch(&mut *idle, peeks.collect()) {
            assert_has(&peek, json!({"remaining": PLENTY - 1}));
        }
    }

    fn a_stop_leaves_no_request_unchecked(&self, secrets: &Secrets, node: &Node) {
        let preferred = secrets.start(&plenty("preferred"));
        let client = &mut *(self.open)(&secrets.settings(&[&preferred, node], json!({})));
        await_limit(client, "preferred");
        check_during(client, || preferred.stop());
    }

    fn a_token_rotates(&self, secrets: &Secrets, node: &Node) {
        let (own, accepted) = (secrets.path("own.token"), secrets.path("shop.token"));
        write_private(&own, TOKEN);
        let [mut rotating, mut old, mut new] =
            [json!({"token": null, "token_file": own}), json!({}), json!({"token": OTHER_TOKEN})]
                .map(|changes| (self.open)(&secrets.settings(&[node], changes)));
        let mut await_error = |client: &mut dyn Adapter, error: Value| {
            wait_until("the node to read its tokens", PATIENCE, || {
                assert_has(&one(&mut *rotating, json!({"key": "k"})), json!({"allowed": true}));
                one(client, json!({"key": "k"}))["error"] == error
            });
        };
        await_error(&mut *old, Value::Null);
        write_private(&accepted, &format!("{TOKEN}\n{OTHER_TOKEN}\n"));
        await_error(&mut *new, Value::Null);
        write_private(&own, OTHER_TOKEN);
        write_private(&accepted, OTHER_TOKEN);
        await_error(&mut *old, json!("credential"));
        await_error(&mut *new, Value::Null);
    }
}

/// Verifies a client whose process sees the [`hosts`] of `folder`. `cluster/tier.rs` covers Rust.
pub(crate) fn a_name_stands_for_all_its_addresses(
    folder: &Path,
    open: &dyn Fn(&Value) -> Box<dyn Adapter>,
) {
    let secrets = Secrets::new();
    let ips: Vec<_> = on_loopback(3).iter().map(SocketAddr::ip).collect();
    let start =
        |(at, ip): (usize, &IpAddr)| secrets.start_at("tls://", *ip, &plenty(&format!("n{at}")));
    let mut nodes: Vec<_> = ips.iter().enumerate().map(start).map(Some).collect();
    hosts::write(folder, ips.clone());
    race::verify(&ips, open);
    let open = |scheme: &str, timeout_ms: u64| {
        let addresses = [format!("{scheme}://{}:{PORT}", hosts::NAME)];
        let changes =
            json!({"addresses": addresses, "server_name": null, "timeout_ms": timeout_ms});
        open(&secrets.settings(&[], changes))
    };
    let await_node = |client: &mut dyn Adapter| {
        let mut index = None::<usize>;
        wait_until("an answer", PATIENCE, || {
            let result = one(client, json!({"key": "k"}));
            index = result["limit_name"].as_str().and_then(|it| it.strip_prefix('n')?.parse().ok());
            index.is_some()
        });
        index.expect("the wait has ended")
    };
    for scheme in ["tls", "udp"] {
        let client = &mut *open(scheme, SHORT_MS);
        let frozen = nodes[await_node(client)].as_ref().expect("it runs");
        frozen.suspend();
        await_node(client);
        frozen.signal(Signal::CONT);
    }
    let client = &mut *open("tls", LONG_MS);
    for _ in 0..2 {
        let used = nodes[await_node(client)].take().expect("it runs");
        check_during(client, || used.stop());
    }
}

pub(super) fn plenty(name: &str) -> String {
    format!("[[limit]]\nname = '{name}'\nrate = '1/h'\nburst = {PLENTY}\n")
}

/// Checks before, during and after `event`, and returns the keys. A node must allow each check.
///
/// Each has its own key, because a standalone node does not add up what both processes of a restart
/// have charged to one key (docs/reference/rare-cases.md#a-refund-is-undone-by-a-restart).
fn check_during(client: &mut dyn Adapter, event: impl FnOnce() + Send) -> Vec<String> {
    let mut keys = Vec::new();
    let mut check = || {
        let new_keys = [0, 1, 2, 3].map(|index| format!("during-{}", keys.len() + index));
        let checks = new_keys.each_ref().map(|key| json!({"key": key}));
        for result in client.call(&json!({"checks": checks, "concurrent": true})) {
            assert_has(&result, json!({"allowed": true, "silence": null}));
        }
        keys.extend(new_keys);
    };
    check();
    thread::scope(|scope| {
        let event = scope.spawn(event);
        while !event.is_finished() {
            check();
        }
    });
    check();
    keys
}
