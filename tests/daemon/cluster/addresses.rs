//! Who is at an address: a host that has two, the successor of a crashed node, or a duplicate.

use std::fs;
use std::time::Duration;

use testkit::fleet::{HUNDRED_PER_HOUR, await_all_reachable, await_connected, await_left};
use testkit::network::{Network, command_on};
use testkit::stall::repeat_after_stall;
use testkit::time::PATIENCE;
use testkit::{Fleet, Node, process};

/// One certificate for all nodes, and one for each.
const CERTIFICATES: [&str; 2] = ["fleet", "{node}"];

/// A node doubts a link for a second, and loses a silent peer after three.
const STALL: Duration = Duration::from_millis(400);

/// Each address counted as a member, so the fleet was isolated and served half of the limit.
#[test]
fn hosts_with_two_addresses_count_once() {
    const PEERS: [&str; 4] =
        ["127.0.0.1:7401", "127.0.0.2:7401", "127.0.0.1:7402", "127.0.0.2:7402"];
    for certificate in CERTIFICATES {
        let Some(host) = Host::open(certificate) else { return };
        let nodes = [host.spawn("a", 7401, &PEERS), host.spawn("b", 7402, &PEERS)];
        let nodes = nodes.map(Node::await_ready);
        await_connected(&nodes);
        for node in &nodes {
            await_left(node, "unused", 100);
        }
    }
}

/// The successor was refused as a duplicate until the failure timeout. It calls from `127.0.0.1`,
/// which in the second case is not the address of the old link.
#[test]
fn a_crashed_node_is_not_its_own_duplicate() {
    for certificate in CERTIFICATES {
        for linked_at in ["127.0.0.1:7402", "127.0.0.2:7402"] {
            let Some(host) = Host::open(certificate) else { return };
            repeat_after_stall(&format!("{certificate} at {linked_at}"), STALL, |_| {
                let [a, b] = host.start_pair(linked_at);
                b.crash();
                let nodes = [a, host.spawn("b", 7402, &["127.0.0.1:7401"]).await_ready()];
                await_connected(&nodes);
                let log = nodes[0].log();
                assert!(log.wait_for("lost `b`", PATIENCE));
                let is_replaced = log.count("lost `b` (connection closed)") > 0;
                (is_replaced && log.count("another process") == 0).then_some(())
            });
        }
    }
}

#[test]
fn a_duplicate_does_not_displace_the_running_node() {
    for certificate in CERTIFICATES {
        let Some(host) = Host::open(certificate) else { return };
        repeat_after_stall(certificate, STALL, |_| {
            let [a, _b] = host.start_pair("127.0.0.1:7402");
            let duplicate = host.spawn("b", 7403, &["127.0.0.1:7401"]);
            let refusal = "refused by `a`: another process is named `b` too";
            let is_refused = duplicate.log().wait_for(refusal, PATIENCE)
                && a.log().wait_for("refused `b`", PATIENCE);
            (is_refused && a.log().count("lost `b`") == 0).then_some(())
        });
    }
}

/// A network namespace, in which the nodes listen on all addresses.
struct Host {
    network: Network,
    fleet: Fleet,
    certificate: &'static str,
}

impl Host {
    fn open(certificate: &'static str) -> Option<Self> {
        let network = Network::open(1)?;
        let fleet = Fleet::new(&["a", "b"], HUNDRED_PER_HOUR);
        fleet.run_cert(&["cert", "issue", "--node", "*"]);
        Some(Self { network, fleet, certificate })
    }

    /// Starts `b` alone, and then `a`, which dials it at `address`.
    fn start_pair(&self, address: &str) -> [Node; 2] {
        let b = self.spawn("b", 7402, &["127.0.0.1:7402"]).await_ready();
        let a = self.spawn("a", 7401, &[address]).await_ready();
        await_all_reachable(&a, 2);
        [a, b]
    }

    fn spawn(&self, name: &str, port: u16, peers: &[&str]) -> Node {
        let certificate = self.certificate;
        let file = format!("{port}.toml");
        let text = format!(
            "[listen]\nudp = false\nhttp = \"127.0.0.1:0\"\nunix = \"{port}.sock\"\n\
             [cluster]\nname = \"test\"\nlisten = \"0.0.0.0:{port}\"\npeers = {peers:?}\n\
             failure_timeout = \"3s\"\nforget_after = \"10m\"\n\
             tls = {{ ca = \"ca.pem\", cert = \"{certificate}.pem\", key = \"{certificate}.key\" }}\n\
             {HUNDRED_PER_HOUR}"
        );
        let folder = self.fleet.folder();
        fs::write(folder.join(&file), text).expect("the file is written");
        let mut command = command_on(self.network.host_process(0), process::rlnode_path());
        command.args(["--config", &file, "--node", name]).current_dir(folder).env("TMPDIR", folder);
        Node::spawn_unready(self.fleet.fixture(&port.to_string()), command)
    }
}
