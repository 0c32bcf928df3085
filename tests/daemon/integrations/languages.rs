//! The clients and example applications in Python, Node and Go, against real nodes.

use std::cell::RefCell;
use std::io::{BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{ChildStdout, Command, Stdio};
use std::rc::Rc;

use rustix::process::Signal;
use serde_json::{Value, json};
use testkit::fleet::await_left;
use testkit::network::command_on;
use testkit::process::{self, Background};
use testkit::{Config, Fixture, Fleet, HttpConnection, Listener, Network, Node};

use super::downloaded;
use super::outcomes::verify_login_example;
use crate::client_contract::tls::{Secrets, a_name_stands_for_all_its_addresses};
use crate::client_contract::{Adapter, Contract, assert_has, one};
use crate::examples::{WebExample, node};
use crate::hosts;

/// A program that answers the messages of clients/conformance/README.md.
struct AdapterProgram {
    process: Background,
    output: BufReader<ChildStdout>,
}

/// Opens clients, and reuses the programs of dropped ones, because a start is slow.
fn opener(command: impl Fn() -> Command) -> impl Fn(&Value) -> Box<dyn Adapter> {
    let programs = RefCell::new(Vec::<Rc<RefCell<AdapterProgram>>>::new());
    move |settings| {
        let mut programs = programs.borrow_mut();
        let idle = programs.iter().find(|it| Rc::strong_count(it) == 1).cloned();
        let mut program = idle.unwrap_or_else(|| {
            let started = Rc::new(RefCell::new(AdapterProgram::start(command())));
            programs.push(Rc::clone(&started));
            started
        });
        let errors = program.call(&json!({"open": settings}));
        assert!(errors.is_empty(), "{errors:?}");
        Box::new(program)
    }
}

impl AdapterProgram {
    fn start(mut command: Command) -> Self {
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = Background(command.spawn().expect("the adapter starts"));
        let output = BufReader::new(process.0.stdout.take().expect("it is piped"));
        Self { process, output }
    }
}

impl Adapter for Rc<RefCell<AdapterProgram>> {
    fn call(&mut self, call: &Value) -> Vec<Value> {
        let mut program = self.borrow_mut();
        let input = program.process.0.stdin.as_mut().expect("it is piped");
        input.write_all(format!("{call}\n").as_bytes()).expect("the adapter reads");
        let mut line = String::new();
        program.output.read_line(&mut line).expect("the adapter writes text");
        serde_json::from_str(&line).expect("a list of results")
    }
}

pub(super) fn source(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("clients").join(path)
}

/// With `is_oldest`, the oldest supported frameworks hide the newest.
pub(super) fn with_package(mut command: Command, is_oldest: bool) -> Command {
    let oldest = is_oldest.then(|| super::folder().join("python/oldest"));
    let path = std::env::join_paths([source("python")].into_iter().chain(oldest));
    command.env("PYTHONPATH", path.expect("plain folders")).env("PYTHONDONTWRITEBYTECODE", "1");
    command
}

/// Verifies the contract, reservations, and that a node beyond loopback accepts the client's padding.
fn verify(program: &str, script: Option<&str>, arguments: &[&str], transports: &[Listener]) {
    let adapter = |command: Command| {
        let mut command = with_package(command, false);
        command.args(script.map(source)).args(arguments);
        command
    };
    let open = opener(|| adapter(Command::new(program)));
    Contract { open: &open, transports }.verify();
    reservations_are_granted_and_settled(&open, false);
    reservations_are_granted_and_settled(&open, true);
    a_commit_reaches_the_next_node_and_charges_once(&open);
    if hosts::is_permitted() {
        let folder = tempfile::tempdir().expect("a folder");
        let open = opener(|| adapter(hosts::command(folder.path(), program)));
        a_name_stands_for_all_its_addresses(folder.path(), &open);
    }

    let Some(network) = Network::open(2) else { return };
    let udp = format!("{}:7400", network.address(0));
    let listen = format!("udp = \"{udp}\"\nhttp = \"{}:0\"", network.address(0));
    let fixture = Fixture::new(
        &Config::of_rate("100/h").top("access.anonymous = ['check', 'read']").listen(&listen),
    );
    let _node = Node::spawn(fixture.clone(), fixture.command_on(network.host_process(0)));
    let open = opener(|| {
        let mut command = command_on(network.host_process(1), program);
        command.envs(std::env::vars_os().filter(|(name, _)| name == "PATH"));
        adapter(command)
    });
    let settings = json!({"addresses": [udp], "timeout_ms": 10_000, "on_silence": "deny"});
    let client = &mut *open(&settings);
    let result = one(client, json!({"key": "far", "details": true}));
    assert_has(&result, json!({"remaining": 99, "details": ["per-key"]}));
    let id = &ask(client, json!({"op": "reserve", "subject": "far"}))["id"];
    assert_has(&ask(client, json!({"op": "release", "subject": id})), json!({"outcome": "ok"}));
}

type OpenAdapter<'o> = &'o dyn Fn(&Value) -> Box<dyn Adapter>;

/// Makes one reserve or settlement. `subject` is the key or the id, and `cost`, `min_cost` and
/// `ttl_ms` are optional.
fn ask(client: &mut dyn Adapter, call: Value) -> Value {
    client.call(&Value::from_iter([("reservation", call)])).remove(0)
}

fn reservations_are_granted_and_settled(open: OpenAdapter<'_>, is_tls: bool) {
    let secrets = Secrets::new();
    let node = secrets.start(
        r#"
        [[limit]]
        name = "tokens"
        unit = "tokens"
        rate = "1000/1000d"

        [[limit]]
        name = "slots"
        concurrency = 2
        lease = "10m"
        "#,
    );
    let changes = if is_tls { json!({}) } else { json!({"addresses": [node.udp()]}) };
    let settings = secrets.settings(&[&node], changes);
    let client = &mut *open(&settings);
    let mut expect = |call: Value, want: Value| {
        let result = ask(client, call);
        assert_has(&result, want);
        result["id"].clone()
    };
    let range = |min: u64| {
        json!({"op": "reserve", "subject": "k", "cost": {"tokens": 700},
            "min_cost": {"tokens": min}, "ttl_ms": 300_000})
    };
    let first = expect(range(700), json!({"granted": {"tokens": 700}, "ttl_ms": 300_000}));
    expect(range(301), json!({"allowed": false, "id": null, "granted": {}, "silence": null}));
    let second = expect(range(100), json!({"allowed": true, "granted": {"tokens": 300}}));
    expect(json!({"op": "reserve", "subject": "k"}), json!({"limit_name": "slots", "id": null}));

    let renew = json!({"op": "renew", "subject": first, "ttl_ms": 3_600_000});
    expect(renew, json!({"outcome": "ok", "ttl_ms": 600_000}));
    let commit = json!({"op": "commit", "subject": first, "cost": {"tokens": 400}});
    expect(commit.clone(), json!({"outcome": "ok", "accepted": true, "ttl_ms": null}));
    expect(commit, json!({"outcome": "repeated", "accepted": false}));
    expect(json!({"op": "release", "subject": second}), json!({"outcome": "ok"}));
    expect(json!({"op": "release", "subject": "5".repeat(32)}), json!({"outcome": "unknown"}));
    expect(range(1), json!({"granted": {"tokens": 600}}));
}

/// The stalled node finds the first attempt in its socket when it resumes, so both nodes get one.
fn a_commit_reaches_the_next_node_and_charges_once(open: OpenAdapter<'_>) {
    let limit = "[[limit]]\nname = \"per-key\"\nrate = \"1000/1000d\"\n";
    let fleet = Fleet::new(&["a", "b"], limit);
    let nodes = fleet.start();
    let addresses: Vec<_> = nodes.iter().map(Node::stream_path).collect();
    let settings = json!({"addresses": addresses, "timeout_ms": 1_000, "on_silence": "deny"});
    let client = &mut *open(&settings);
    let id = &ask(client, json!({"op": "reserve", "subject": "k", "cost": 100}))["id"];
    await_left(&nodes[1], "k", 900);

    nodes[0].suspend();
    let settled = ask(client, json!({"op": "commit", "subject": id, "cost": 40}));
    nodes[0].signal(Signal::CONT);
    assert_has(&settled, json!({"outcome": "pending", "accepted": true}));
    await_left(&nodes[1], "k", 960);
    // The resumed node reports its partition quota until it has reached its peer again.
    await_left(&nodes[0], "k", 960);
}

pub(super) fn is_node_client_built() -> bool {
    let is_built = source("node/dist").exists();
    if !is_built {
        process::skip("the Node client is not built; run scripts/clients");
    }
    is_built
}

const ALL_TRANSPORTS: [Listener; 3] = [Listener::Udp, Listener::Stream, Listener::Seqpacket];

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_blocking_python_client_keeps_the_contract() {
    verify("python3", Some("python/tests/adapter.py"), &["blocking"], &ALL_TRANSPORTS);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_asyncio_client_keeps_the_contract() {
    verify("python3", Some("python/tests/adapter.py"), &["asyncio"], &ALL_TRANSPORTS);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_node_client_keeps_the_contract() {
    if is_node_client_built() {
        verify("node", Some("node/test/adapter.mjs"), &[], &[Listener::Udp, Listener::Stream]);
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_go_client_keeps_the_contract() {
    let Some(adapter) = downloaded("go-programs/adapter", "the Go client") else { return };
    verify(&adapter.to_string_lossy(), None, &[], &ALL_TRANSPORTS);
}

#[test]
#[ignore = "needs the whole machine: scripts/gate timers"]
fn the_default_time_out_suffices_on_a_quiet_machine() {
    let verify = |program: &str, script: Option<&str>, arguments: &[&str], transports| {
        let open = opener(|| {
            let mut command = with_package(Command::new(program), false);
            command.args(script.map(source)).args(arguments);
            command
        });
        Contract { open: &open, transports }.verify_default_time_out();
    };
    for runtime in ["blocking", "asyncio"] {
        verify("python3", Some("python/tests/adapter.py"), &[runtime], &ALL_TRANSPORTS);
    }
    if is_node_client_built() {
        verify("node", Some("node/test/adapter.mjs"), &[], &[Listener::Udp, Listener::Stream]);
    }
    let Some(adapter) = downloaded("go-programs/adapter", "the Go client") else { return };
    verify(&adapter.to_string_lossy(), None, &[], &ALL_TRANSPORTS);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_go_example_limits() {
    let Some(programs) = downloaded("go-programs", "the Go client") else { return };
    let node = node();
    let example = WebExample::start(|address| {
        let mut command = Command::new(programs.join("nethttp"));
        command.env("RLNODE_ADDR", node.udp().to_string()).env("PORT", address.port().to_string());
        command
    });
    example.assert_asks(node);
}

/// Runs a framework's example with rlnode, and the one with its usual limiter.
fn verify_examples([ours, usual]: [&str; 2], command: impl Fn(&str, SocketAddr) -> Command) {
    let node = node();
    let example = WebExample::start(|address| {
        let mut command = command(ours, address);
        command.env("RLNODE_ADDR", node.udp().to_string());
        command
    });
    example.assert_asks(node);
    WebExample::start(|address| command(usual, address)).assert_denies_one_key();
}

pub(super) fn python_server(program: &Path, is_oldest: bool) -> Command {
    let mut command = with_package(Command::new(program), is_oldest);
    command.current_dir(source("python/examples")).args(["--log-level", "error"]);
    command
}

pub(super) fn node_server(file: &str, address: SocketAddr) -> Command {
    let mut command = Command::new("node");
    command.arg(source("node/examples").join(file)).env("PORT", address.port().to_string());
    command
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_fastapi_examples_limit() {
    let Some(uvicorn) = downloaded("python/bin/uvicorn", "uvicorn") else { return };
    verify_examples(["fastapi_rlnode:app", "fastapi_slowapi:app"], |app, address| {
        let mut command = python_server(&uvicorn, false);
        command.args([app, "--port", &address.port().to_string()]);
        command
    });
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_django_examples_limit() {
    let Some(gunicorn) = downloaded("python/bin/gunicorn", "gunicorn") else { return };
    verify_examples(["django_rlnode", "django_with_ratelimit"], |app, address| {
        let mut command = python_server(&gunicorn, false);
        // The worker notices within this time-out that its parent was killed.
        command.args([
            app,
            "--no-control-socket",
            "--timeout",
            "10",
            "--bind",
            &address.to_string(),
        ]);
        command
    });
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_flask_example_counts_locally_in_an_outage() {
    let Some(gunicorn) = downloaded("python/bin/gunicorn", "gunicorn") else { return };
    let node = node();
    let example = WebExample::start(|address| {
        let mut command = python_server(&gunicorn, false);
        command.args(["flask_rlnode:app", "--no-control-socket", "--timeout", "10", "--bind"]);
        command.arg(address.to_string()).env("RLNODE_ADDR", node.udp().to_string());
        command
    });
    example.assert_asks(node);
    let status = |key| {
        let mut connection = HttpConnection::tcp(example.address).expect("the example listens");
        connection.request("GET", "/", &[("X-Api-Key", key)], b"").status
    };
    assert!((0..1_000).all(|_| status("flood") == 200));
    assert!((0..10_000).any(|_| status("flood") == 429));
    assert_eq!(status("honest"), 200);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_express_and_fastify_examples_limit() {
    if is_node_client_built() {
        verify_examples(["express-rlnode.mjs", "express-rate-limit.mjs"], node_server);
        verify_examples(["fastify-rlnode.mjs", "fastify-rate-limit.mjs"], node_server);
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_examples_of_the_guide_protect_a_login() {
    if is_node_client_built() {
        verify_login_example(|address| node_server("express-login.mjs", address));
    }
    let Some(uvicorn) = downloaded("python/bin/uvicorn", "uvicorn") else { return };
    verify_login_example(|address| {
        let mut command = python_server(&uvicorn, false);
        command.args(["fastapi_login:app", "--port", &address.port().to_string()]);
        command
    });
}
