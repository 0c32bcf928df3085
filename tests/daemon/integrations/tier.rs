//! The members of `docs/operate/tier.md`, and what each gateway in front of them must do.

use std::fs;
use std::net::IpAddr;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use markers::block;
use rustix::process::Signal;
use tempfile::TempDir;
use testkit::address::on_loopback;
use testkit::fleet::await_connected;
use testkit::process::{finish, rlnode_path};
use testkit::time::PATIENCE;
use testkit::{Fixture, Node, Response, Stopwatch, pause, wait_until};

use super::proxy::{Proxy, replaced};

pub(super) const PAGE: &str = include_str!("../../../docs/operate/tier.md");
const NAMES: [&str; 3] = ["a", "b", "c"];
const LIMIT: usize = 30;
/// The page's promise for a killed member.
const UNCHECKED_MAX: Duration = Duration::from_secs(2);
/// This many callers keep all workers of nginx busy, and make HAProxy use several connections.
const CALLERS: usize = 8;

/// Three members with the file of `rlnode init`. The folder also has the gateways' certificates.
pub(super) struct Tier {
    pub(super) nodes: Vec<Node>,
    pub(super) hosts: Vec<IpAddr>,
    folder: Arc<TempDir>,
}

impl Tier {
    pub(super) fn start() -> Self {
        let folder = Arc::new(tempfile::tempdir().expect("a folder"));
        let hosts: Vec<_> = on_loopback(NAMES.len()).iter().map(|it| it.ip()).collect();
        let peers: Vec<_> = hosts.iter().map(ToString::to_string).collect();
        let script = format!(
            "rlnode init --limit {LIMIT}/h --peer {}\n\
             rlnode cert init --dir certs\n\
             rlnode cert issue --dir certs --node '*'\n{}",
            peers.join(","),
            block(PAGE, "sh", "certificates")
        );
        shell(folder.path(), &script);

        let file = folder.path().join("cluster.toml");
        let mut text = fs::read_to_string(&file).expect("`init` has written it");
        let (listen, tables) = block(PAGE, "toml", "members").split_once("\n\n").expect("tables");
        text =
            replaced(&text, &[("name = \"per-key\"\n", "name = \"per-key\"\npresent = 'key'\n")]);
        text.push_str(tables);
        text.push_str("[request]\nkey = 'header:X-Api-Key'\n");
        for (name, host) in NAMES.iter().zip(&peers) {
            let table = format!("[node.{name}.listen]");
            let listen = replaced(listen, &[("[listen]", &table), ("0.0.0.0", host)]);
            text.push_str(&format!(
                "{listen}\nhttp = '{host}:0'\nunix = '{name}.sock'\n\
                 [node.{name}.cluster]\nlisten = '{host}:7401'\n"
            ));
        }
        fs::write(file, text).expect("a writable folder");

        let starting = NAMES.map(|name| {
            let fixture = Fixture::shared(&folder, name);
            let command = fixture.command();
            Node::spawn_unready(fixture, command)
        });
        let nodes = Vec::from(starting.map(Node::await_ready));
        await_connected(&nodes);
        Self { nodes, hosts, folder }
    }

    pub(super) fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// `text` with the members' addresses in place of the page's, and the tier's folder for `etc`.
    #[track_caller]
    pub(super) fn fill_in(&self, text: &str, etc: &str) -> String {
        let text = replaced(text, &[(etc, &self.folder().to_string_lossy())]);
        (1..).zip(&self.hosts).fold(text, |text, (number, host)| {
            replaced(&text, &[(&format!("192.0.2.{number}:"), &format!("{host}:"))])
        })
    }

    /// Issues the unusable certificates `caller-other`, `expired`, and `foreign`, with an
    /// authority `other/access-ca.crt` that has signed only the last. Each also gets a `.pem`.
    pub(super) fn issue_wrong_certificates(&self) {
        shell(
            self.folder(),
            "rlnode cert caller --name other
             rlnode cert caller --name edge --dir other
             cp other/caller-edge.crt foreign.crt
             cp other/caller-edge.key foreign.key
             cp caller-edge.key expired.key
             openssl req -new -key expired.key -subj /CN=edge -addext subjectAltName=DNS:edge |
                 openssl x509 -req -copy_extensions copy -CA access-ca.crt -CAkey access-ca.key \
                 -days 0 -out expired.crt
             for stem in caller-other expired foreign; do cat $stem.crt $stem.key > $stem.pem; done",
        );
        // The expired certificate is valid in the second of its issue.
        pause(Duration::from_millis(1_100));
    }

    /// The checks that each member has decided.
    fn checks(&self) -> Vec<u64> {
        self.nodes.iter().map(|it| it.metrics().sum("rlnode_checks_total", &[])).collect()
    }

    /// Asserts that a key gets one limit through gateways that use several members.
    #[track_caller]
    pub(super) fn assert_one_limit_holds(&self, gateways: &[&Proxy]) {
        for gateway in gateways {
            wait_until("it checks", PATIENCE, || (0..20).all(|_| is_checked(&ask(gateway, "-"))));
        }
        let before = self.checks();
        let mut passed = 0;
        for gateway in gateways.iter().cycle().take(4 * LIMIT) {
            let response = ask(gateway, "spent");
            assert!(is_checked(&response), "{response:?}\n{}", gateway.log.text());
            passed += usize::from(response.status == 200);
            pause(Duration::from_millis(10));
        }
        let used = self.checks().iter().zip(before).filter(|(now, then)| *now > then).count();
        assert!(used > 1, "a single member has decided all checks");
        // The file of `init` allows an overdraft, but two members on their own would pass 60.
        assert!(passed.abs_diff(LIMIT) < LIMIT / 2, "{passed} of {LIMIT} have passed");
    }

    /// Asserts that no member checks the requests of `gateway`, and that these pass promptly.
    #[track_caller]
    pub(super) fn assert_is_refused(&self, gateway: &Proxy, why: &str) {
        let before = self.checks();
        let stopwatch = Stopwatch::start();
        for _ in 0..3 {
            let response = ask(gateway, "refused");
            assert_eq!((response.status, is_checked(&response)), (200, false), "{why}");
        }
        assert!(stopwatch.elapsed() < Duration::from_secs(3), "{why}: {:?}", stopwatch.elapsed());
        assert_eq!(self.checks(), before, "{why}");
    }

    /// Freezes a member that `gateway` uses, and later kills one. Asserts that the others take over.
    #[track_caller]
    pub(super) fn assert_fails_over(&self, gateway: &Proxy) {
        let frozen = self.busiest(gateway);
        frozen.suspend();
        wait_until("the gateway avoids the frozen member", PATIENCE, || {
            last_unchecked(gateway, Duration::from_millis(500)).is_none()
        });
        frozen.signal(Signal::CONT);
        await_connected(&self.nodes);

        self.busiest(gateway).signal(Signal::KILL);
        let last = last_unchecked(gateway, UNCHECKED_MAX + Duration::from_millis(500));
        assert!(last.is_none_or(|it| it <= UNCHECKED_MAX), "{last:?}\n{}", gateway.log.text());
    }

    /// The member that decides most of the requests that `gateway` gets now.
    fn busiest(&self, gateway: &Proxy) -> &Node {
        let before = self.checks();
        last_unchecked(gateway, Duration::from_millis(200));
        let grown = self.checks().into_iter().zip(before).map(|(now, then)| now - then);
        let (checks, node) = grown.zip(&self.nodes).max_by_key(|it| it.0).expect("a member");
        assert!(checks > 0, "{}", gateway.log.text());
        node
    }
}

/// Sends requests for `time`, and returns when the last unchecked one was answered. Asserts that
/// none gets an error.
fn last_unchecked(gateway: &Proxy, time: Duration) -> Option<Duration> {
    let stopwatch = Stopwatch::start();
    let call = || {
        let mut last = None;
        while stopwatch.elapsed() < time {
            let response = ask(gateway, &stopwatch.elapsed().as_nanos().to_string());
            assert!([200, 429].contains(&response.status), "{response:?}");
            if !is_checked(&response) {
                last = Some(stopwatch.elapsed());
            }
            pause(Duration::from_millis(50));
        }
        last
    };
    thread::scope(|scope| {
        let callers = [(); CALLERS].map(|()| scope.spawn(call));
        callers.into_iter().filter_map(|it| it.join().expect("no request fails")).max()
    })
}

#[track_caller]
fn ask(gateway: &Proxy, key: &str) -> Response {
    gateway.connection().request("GET", "/", &[("X-Api-Key", key)], b"")
}

/// Only a member's answer has this header.
fn is_checked(response: &Response) -> bool {
    response.header("X-RateLimit-Limit").is_some()
}

#[track_caller]
fn shell(folder: &Path, script: &str) {
    let mut command = Command::new("/bin/sh");
    command.args(["-ec", &format!("rlnode() {{ \"$0\" \"$@\"; }}\n{script}"), rlnode_path()]);
    command.current_dir(folder);
    let ended = finish(command);
    assert_eq!(ended.code, Some(0), "{ended:?}");
}
