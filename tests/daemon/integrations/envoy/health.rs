//! Envoy's health check. While it fails, all requests pass unchecked.

use std::io;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;

use parking_lot::Mutex;
use testkit::time::PATIENCE;
use testkit::tls::write_private;
use testkit::{Config, Fixture, Node, wait_until};

use super::forwarded::Admin;
use super::{ISTIO, LISTEN, block, program};
use crate::integrations::Application;
use crate::integrations::proxy::{Proxy, replaced};

const CLUSTER: &str = "  - name: rlnode\n";

/// Plays a service of Kubernetes: it takes each new connection to the current target.
struct Service {
    address: SocketAddr,
    state: Arc<Mutex<ServiceState>>,
}

struct ServiceState {
    target: SocketAddr,
    connections: usize,
}

impl Service {
    fn start(target: SocketAddr) -> Self {
        let listener = TcpListener::bind(("127.0.0.1", 0)).expect("a port");
        let address = listener.local_addr().expect("its address");
        let state = Arc::new(Mutex::new(ServiceState { target, connections: 0 }));
        let shared = Arc::clone(&state);
        thread::spawn(move || {
            for client in listener.incoming().map_while(Result::ok) {
                let mut state = shared.lock();
                state.connections += 1;
                let Ok(node) = TcpStream::connect(state.target) else { continue };
                relay(&client, &node);
                relay(&node, &client);
            }
        });
        Self { address, state }
    }

    /// Starts Envoy with `conf`, and waits for a few health checks.
    fn start_envoy(&self, conf: &str, admin: &Admin) -> Option<Proxy> {
        let port = self.address.port();
        let node = format!("socket_address: {{ address: 127.0.0.1, port_value: {port} }}");
        let conf = replaced(conf, &[admin.edit()]);
        let proxy = super::start(&program()?, &conf, &node, &Application::start());
        await_health_checks(admin);
        Some(proxy)
    }
}

fn relay(from: &TcpStream, to: &TcpStream) {
    let [mut from, mut to] = [from, to].map(|it| it.try_clone().expect("a descriptor"));
    thread::spawn(move || {
        // However one side ends, the other must learn of it.
        let _ = io::copy(&mut from, &mut to);
        let _ = to.shutdown(Shutdown::Both);
    });
}

fn await_health_checks(admin: &Admin) {
    let passed = || admin.count("cluster.rlnode.health_check.success");
    let due = passed() + 3;
    wait_until("health checks pass", PATIENCE, || passed() >= due);
}

/// The manual's recipe, with the cluster of Istio's file in place of its own.
fn with_istios_cluster() -> String {
    let (before, _) = block("yaml", "envoy.yaml").split_once(CLUSTER).expect("the cluster");
    let (_, cluster) = ISTIO.split_once("operation: ADD\n        value:\n").expect("the patch");
    let service = "rlnode.rlnode.svc.cluster.local, port_value: 8081";
    format!("{before}  -\n{}", replaced(cluster, &[(service, "127.0.0.1, port_value: 7481")]))
}

/// The check used to stay with the old pod, which says that it is stopping.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn istios_health_check_follows_a_rollout() {
    let [old, new] = [(); 2].map(|()| Node::start(&Config::of_rate("1/h").listen(LISTEN)));
    let service = Service::start(old.address("envoy"));
    let admin = Admin::new();
    let Some(proxy) = service.start_envoy(&with_istios_cluster(), &admin) else { return };
    assert_eq!(proxy.flood(3).0, [1, 2, 0]);

    service.state.lock().target = new.address("envoy");
    await_health_checks(&admin);
    // A stop is too short to be sure of meeting a check, and a freeze fails each check alike.
    old.suspend();
    await_health_checks(&admin);
    assert_eq!(admin.count("cluster.rlnode.health_check.failure"), 0);
    old.crash();
    await_health_checks(&admin);
    assert_eq!(proxy.flood(3).0, [1, 2, 0]);
}

/// Without the token, its connection was the oldest stranger, and so the first to make room.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn strangers_do_not_displace_a_health_check_with_the_token() {
    const TOKEN: &str = "edge-0123456789abcdef";
    const OPEN_FILES: u64 = 512;
    let callers = "[[caller]]\nname = 'edge'\ntoken_file = 'edge'\n[access]\nanonymous = ['read']\nopen_udp = true\n";
    let limit = "[[limit]]\nname = 'a'\nrate = '1/h'\n";
    let fixture = Fixture::new(&Config::new(&format!("{callers}{limit}")).listen(LISTEN));
    write_private(&fixture.folder().join("edge"), TOKEN);
    let command = fixture.command_after(&format!("ulimit -n {OPEN_FILES}"));
    let node = Node::spawn(fixture, command);
    let service = Service::start(node.address("envoy"));
    let probe = block("yaml", "probe-token").replace("TOKEN", TOKEN);
    let conf = replaced(block("yaml", "envoy.yaml"), &[("    - grpc_health_check: {}\n", &probe)]);
    let admin = Admin::new();
    let Some(_proxy) = service.start_envoy(&conf, &admin) else { return };

    let connections = service.state.lock().connections;
    let stranger = |_| TcpStream::connect(node.address("envoy")).expect("it listens");
    let _strangers = Vec::from_iter((0..=OPEN_FILES / 4).map(stranger));
    wait_until("one makes room", PATIENCE, || node.metrics().errors("envoy", "stranger_limit") > 0);
    await_health_checks(&admin);
    assert_eq!(service.state.lock().connections, connections);
}
