//! The application of docs/guide/plans.md, with its database and a node that has the page's limits.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use markers::{block, blocks_in};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;
use testkit::http::request_bytes;
use testkit::process::finish;
use testkit::time::PATIENCE;
use testkit::{Config, HttpConnection, Node, Response, pause, wait_until};

use super::downloaded;
use super::languages::{python_server, source};
use crate::examples::WebExample;

const PAGE: &str = include_str!("../../../docs/guide/plans.md");
const MICRODOLLARS_PER_TOKEN: u64 = 15;

/// The file that the page builds up.
fn limits() -> String {
    blocks_in(PAGE, "toml").map(|block| block.text).collect()
}

#[track_caller]
fn shell(folder: &Path, script: &str) {
    let mut command = Command::new("sh");
    command.current_dir(folder).args(["-ec", script]);
    let ended = finish(command);
    assert_eq!(ended.code, Some(0), "{ended:?}");
}

struct Api {
    process: Option<WebExample>,
    address: SocketAddr,
    node: Node,
    folder: TempDir,
}

impl Api {
    fn start(limits: &str, is_oldest: bool) -> Option<Self> {
        let uvicorn = downloaded("python/bin/uvicorn", "uvicorn")?;
        let folder = tempfile::tempdir().expect("a folder");
        let schema = source("python/examples/multi_tenant_api.sql");
        shell(folder.path(), &format!("sqlite3 api.db < '{}'", schema.display()));
        shell(folder.path(), block(PAGE, "sh", "export"));
        let table = folder.path().join("customers.csv");
        let exported = fs::read_to_string(&table).expect("the export");
        assert!(exported.lines().eq(block(PAGE, "csv", "exported").lines()), "{exported}");

        let limits = limits.replace("customers.csv", &table.to_string_lossy());
        let node = Node::start(&Config::new(&limits));
        let process = WebExample::start(|address| {
            let mut command = python_server(&uvicorn, is_oldest);
            command.args(["--timeout-graceful-shutdown", "1"]);
            command.args(["multi_tenant_api:app", "--port", &address.port().to_string()]);
            command.env("RLNODE_ADDR", node.stream_path());
            command.env("API_DB", folder.path().join("api.db"));
            command
        });
        Some(Self { address: process.address, process: Some(process), node, folder })
    }

    /// A call to the model `large`.
    fn request(customer: &str, prompt: &str, max_tokens: u64) -> Vec<u8> {
        let key = format!("key-{customer}");
        let headers = [("X-Api-Key", key.as_str()), ("Content-Type", "application/json")];
        let body = json!({"model": "large", "prompt": prompt, "max_tokens": max_tokens});
        request_bytes("POST", "/v1/chat", &headers, body.to_string().as_bytes())
    }

    fn call(&self, customer: &str, prompt: &str, max_tokens: u64) -> HttpConnection {
        let mut connection = HttpConnection::tcp(self.address).expect("the application listens");
        let request = Self::request(customer, prompt, max_tokens);
        connection.send(&request).expect("the application reads");
        connection
    }

    fn response(&self, customer: &str, prompt: &str, max_tokens: u64) -> Response {
        self.call(customer, prompt, max_tokens).receive().expect("a whole response")
    }

    fn rate_limit(&self, customer: &str) -> Value {
        let mut connection = HttpConnection::tcp(self.address).expect("the application listens");
        let key = format!("key-{customer}");
        connection.request("GET", "/rate_limit", &[("X-Api-Key", &key)], b"").json()
    }

    /// What `org` has used of `limit`. It asks the node, because the application may have ended.
    fn used(&self, org: &str, limit: &str) -> u64 {
        let plan = [("acme", "pro"), ("bolt", "basic")].into_iter().find(|it| it.0 == org);
        let mut peek = json!({"key": "-", "op": "peek", "details": true});
        peek["attributes"] = json!({"org": org, "project": "any"});
        if let Some((_, plan)) = plan {
            peek["attributes"]["plan"] = plan.into();
        }
        let headers = [("Content-Type", "application/json")];
        let body = peek.to_string();
        let answer = self.node.connection().request("POST", "/v1/check", &headers, body.as_bytes());
        let answer = answer.json();
        let mut details = answer["details"].as_array().expect("details").iter();
        let detail = details.find(|it| it["limit_name"] == limit).expect(limit);
        let number = |name: &str| detail[name].as_u64().expect(name);
        number("limit") - number("remaining")
    }

    /// The application settles after the response has ended.
    #[track_caller]
    fn await_usage(&self, org: &str, tokens: u64, slots: u64) {
        wait_until(&format!("{tokens} tokens and {slots} slots of {org}"), PATIENCE, || {
            let used = ["monthly", "in-flight"].map(|limit| self.used(org, limit));
            used == [MICRODOLLARS_PER_TOKEN * tokens, slots]
        });
    }
}

#[test]
fn the_page_shows_parts_of_its_application() {
    let example = fs::read_to_string(source("python/examples/multi_tenant_api.py")).unwrap();
    let shown: Vec<_> = blocks_in(PAGE, "python").collect();
    assert!(!shown.is_empty() && shown.iter().all(|block| example.contains(&block.text)));
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn an_upgrade_in_the_database_raises_the_quota_and_keeps_the_usage() {
    let Some(api) = Api::start(&limits(), false) else { return };
    assert_eq!(api.response("bolt", "one two", 10).status, 200);
    api.await_usage("bolt", 4, 0);
    let monthly = || {
        let figures = &api.rate_limit("bolt")["monthly"];
        ["limit", "remaining"].map(|name| figures[name].as_u64().unwrap())
    };
    assert_eq!(monthly(), [20_000_000, 20_000_000 - 60]);
    let upgrade = "update subscriptions set plan = 'pro' where org = 'bolt'";
    shell(api.folder.path(), &format!("sqlite3 api.db \"{upgrade}\""));
    assert_eq!(monthly(), [500_000_000, 500_000_000 - 60]);
    assert_eq!(api.rate_limit("cove")["monthly"]["limit"], 1_000_000, "it has cancelled");
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn critical_calls_pass_while_normal_ones_have_taken_their_places() {
    let limits = limits().replace("concurrency = 80", "concurrency = 2");
    let Some(api) = Api::start(&limits, false) else { return };
    let _streams = [(); 2].map(|()| api.call("bolt", "think", 99));
    api.await_usage("bolt", 200, 2);
    assert_eq!(api.response("acme", "hello", 1).status, 503);
    assert_eq!(api.response("acme-checkout", "hello", 1).status, 200);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_application_charges_what_it_has_streamed() {
    [false, true].into_iter().for_each(assert_charges_each_end);
}

fn assert_charges_each_end(is_oldest: bool) {
    let Some(api) = Api::start(&limits(), is_oldest) else { return };
    assert_eq!(api.response("acme", "to be or not", 4096).text(), "to be or not ");
    api.await_usage("acme", 4 + 4, 0);

    assert_eq!(api.response("acme", "refuse", 4096).status, 502);
    api.await_usage("acme", 8, 0);

    // uvicorn logs the traceback of this failure.
    assert!(api.call("acme", "one two fail four", 4096).receive().is_err());
    api.await_usage("acme", 8 + 4 + 2, 0);

    let mut disconnecting = TcpStream::connect(api.address).expect("the application answers");
    disconnecting.set_read_timeout(Some(PATIENCE)).expect("the application answers");
    disconnecting
        .write_all(&Api::request("acme", "one two think", 4096))
        .expect("the application answers");
    assert!(
        BufReader::new(&disconnecting)
            .lines()
            .any(|line| line.expect("the application answers") == "two ")
    );
    api.await_usage("acme", 14 + 3 + 4096, 1);
    drop(disconnecting);
    api.await_usage("acme", 14 + 3 + 2, 0);

    let _open = api.call("acme", "one think", 100);
    api.await_usage("acme", 19 + 2 + 100, 1);
    let server = Pid::from_child(&api.process.as_ref().expect("it runs").process.0);
    kill_process(server, Signal::TERM).expect("a signal");
    api.await_usage("acme", 19 + 2 + 1, 0);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_application_cuts_a_response_to_a_small_budget() {
    let Some(api) = Api::start(&limits(), false) else { return };
    let prompt = "word ".repeat(1200);
    assert_eq!(api.response("cove", &prompt, 4096).text(), "word ".repeat(800));
    api.await_usage("cove", 2000, 0);
    let denial = api.response("cove", &prompt, 4096);
    assert_eq!((denial.status, denial.json()), (429, json!({"detail": "tokens"})));
    assert!((1..=37).contains(&denial.number("Retry-After")), "{denial:?}");

    api.node.suspend();
    assert_eq!(api.response("acme", "hello", 1).status, 503);
    api.node.signal(Signal::CONT);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_application_keeps_its_slots_until_it_crashes() {
    let limits = limits().replace("\"30s\"", "\"3s\"");
    let Some(mut api) = Api::start(&limits, false) else { return };
    let _streams = [(); 2].map(|()| api.call("cove", "think", 99));
    api.await_usage("cove", 200, 2);
    pause(Duration::from_secs(4));
    let denial = api.response("cove", "hello", 99);
    assert_eq!((denial.status, denial.json()), (429, json!({"detail": "in-flight"})));

    api.process = None;
    api.await_usage("cove", 200, 0);
}
