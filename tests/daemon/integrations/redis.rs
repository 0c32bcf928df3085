//! Third-party Redis clients: pipelines, RESP2 and RESP3, and a dead node.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use testkit::resp::redis_address;
use testkit::{Config, Node, process};

use super::{downloaded, folder};

const LIMITS: &str = "[[limit]]\nname = \"per-key\"\nrate = \"100/h\"\n";

fn node() -> Node {
    Node::start(&Config::new(LIMITS).listen("redis = \"127.0.0.1:0\"\n"))
}

fn script(name: &str) -> PathBuf {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR"));
    folder.join("tests/daemon/integrations/redis").join(name)
}

/// Runs `program`, and returns its output.
#[track_caller]
fn run(program: &Path, arguments: &[&str]) -> String {
    let output = Command::new(program).args(arguments).stdin(Stdio::null()).output();
    let output = output.expect("it starts");
    let stdout = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    assert!(output.status.success(), "{stdout}: {}", String::from_utf8_lossy(&output.stderr));
    stdout
}

/// Runs `program` with `input` on its standard input, and returns its output.
#[track_caller]
fn run_with_input(program: &Path, arguments: &[&str], input: &str) -> String {
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.spawn().expect("it starts");
    let mut stdin = child.stdin.take().expect("piped");
    stdin.write_all(input.as_bytes()).expect("it reads");
    drop(stdin);
    let output = child.wait_with_output().expect("it ends");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Runs a client script. Ten of its twenty calls must pass, and checks must work inside and outside
/// a transaction. Against a dead node, the script must print `gone`.
#[track_caller]
fn assert_client_works(program: &Path, before: &[&str], after: &[&str]) {
    let node = node();
    let port = redis_address(&node).port().to_string();
    let arguments = [before, &[&port], after].concat();
    assert_eq!(run(program, &arguments), "10 10 10 98 1 1 0");
    let malformed = [("door", "redis"), ("kind", "malformed")];
    assert_eq!(node.metrics().sum("rlnode_errors_total", &malformed), 0, "no errors");
    drop(node);
    assert_eq!(run(program, &arguments), "gone");
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn redis_py() {
    let Some(python) = downloaded("venv/bin/python", "redis-py") else { return };
    for version in ["2", "3"] {
        assert_client_works(&python, &[&script("redis_py.py").display().to_string()], &[version]);
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn node_redis() {
    if downloaded("node_modules/redis", "node-redis").is_none() {
        return;
    }
    let (script, modules) = (script("node_redis.mjs"), folder());
    let before = [&*script.display().to_string(), &modules.display().to_string()];
    for version in ["2", "3"] {
        assert_client_works(Path::new("node"), &before, &[version]);
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn ioredis() {
    if downloaded("node_modules/ioredis", "ioredis").is_none() {
        return;
    }
    let (script, modules) = (script("ioredis.mjs"), folder());
    let before = [&*script.display().to_string(), &modules.display().to_string()];
    assert_client_works(Path::new("node"), &before, &[]);
}

/// Covers commands given as arguments, on standard input and with `--pipe`, and a transaction.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn redis_cli() {
    if Command::new("redis-cli").arg("--version").output().is_err() {
        return process::skip("redis-cli is not installed; run scripts/clients");
    }
    let node = node();
    let port = redis_address(&node).port().to_string();
    let cli = Path::new("redis-cli");
    let call = |words: &str| {
        let words: Vec<&str> = words.split(' ').collect();
        run(cli, &[&["-p", &port], &words[..]].concat())
    };
    assert_eq!(call("PING"), "PONG");
    assert_eq!(call("CL.THROTTLE cli 9 10 3600"), "0\n10\n9\n-1\n360");
    let output =
        run_with_input(cli, &["-p", &port], "MULTI\nPING\nCL.THROTTLE two 9 10 3600\nEXEC\n");
    assert_eq!(output, "OK\nQUEUED\nQUEUED\nPONG\n0\n10\n9\n-1\n360\n");
    let output = run_with_input(cli, &["-p", &port], &"CL.THROTTLE cli 9 10 3600\n".repeat(20));
    let numbers: Vec<&str> = output.lines().collect();
    assert_eq!(numbers.len(), 100, "{output}");
    let passed = numbers.chunks(5).filter(|answer| answer[0] == "0").count();
    assert_eq!(passed, 9, "{output}");
    let output =
        run_with_input(cli, &["-p", &port, "--pipe"], &"RL.PEEK alice GET\r\n".repeat(500));
    assert!(output.contains("errors: 0, replies: 500"), "{output}");
    drop(node);
    let gone = Command::new(cli).args(["-p", &port, "PING"]).output().expect("it starts");
    assert!(String::from_utf8_lossy(&gone.stderr).contains("refused"), "{gone:?}");
}
