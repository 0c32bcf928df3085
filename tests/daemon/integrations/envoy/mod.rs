//! Runs the configurations from `docs/connect/envoy*.md` in real Envoy.

mod descriptors;
mod floods;
mod forwarded;
mod health;
mod reports;
mod slots;

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use testkit::Node;

use super::proxy::{Proxy, replaced};
use super::{Application, downloaded, free_port};

const PAGE: &str = include_str!("../../../../docs/connect/envoy.md");
const ISTIO: &str = include_str!("../../../../packaging/helm/istio.yaml");
const LISTEN: &str = "envoy = \"127.0.0.1:0\"\n";

#[track_caller]
fn block(language: &str, name: &str) -> &'static str {
    markers::block(PAGE, language, name)
}

/// Starts Envoy with `conf`, which has the documented addresses.
#[track_caller]
fn start(program: &Path, conf: &str, node: &str, application: &Application) -> Proxy {
    let port = free_port();
    let socket = |port: u16| format!("{{ address: 127.0.0.1, port_value: {port} }}");
    let pairs = [
        (&*socket(10_000), &*socket(port)),
        (&socket(8080), &socket(application.address.port())),
        (&format!("socket_address: {}", socket(7481)), node),
    ];
    Proxy::start(port, &[("envoy.yaml", &replaced(conf, &pairs))], |_| {
        let mut command = Command::new(program);
        command.args(["-c", "envoy.yaml", "--concurrency", "1", "--disable-hot-restart"]);
        command.args(["--log-level", "warning", "--file-flush-interval-msec", "100"]);
        command
    })
}

fn address_of(node: &Node) -> String {
    let status = node.status();
    let listeners = status["doors"].as_array().expect("listeners").clone();
    let listener =
        listeners.into_iter().find(|listener| listener["door"] == "envoy").expect("the listener");
    let tcp =
        listener["addresses"].as_array().expect("addresses").iter().filter_map(|it| it.as_str());
    let tcp = tcp.filter_map(|it| it.parse::<SocketAddr>().ok()).next().expect("an address");
    format!("socket_address: {{ address: 127.0.0.1, port_value: {} }}", tcp.port())
}

pub(super) fn program() -> Option<std::path::PathBuf> {
    downloaded("venv/lib/*/site-packages/envoy/_bin/envoy", "Envoy")
}
