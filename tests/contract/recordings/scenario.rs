//! The calls in a release's `scenario.toml`, which also explains each list.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Deserialize;
use serde_json::Value;
use testkit::http::request_bytes;
use testkit::time::PATIENCE;
use testkit::{HttpConnection, Node, Stopwatch, pause};

use crate::pattern;
use crate::promise::Promises;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Scenario {
    pub(crate) common: Vec<Call>,
    pub(crate) usage: Vec<Call>,
    pub(crate) apart: Vec<Call>,
    pub(super) checks: Vec<Call>,
    #[serde(default)]
    pub(crate) link: Vec<Call>,
    #[serde(default)]
    pub(crate) link_checks: Vec<Call>,
    #[serde(default)]
    pub(crate) standalone: Vec<Call>,
    #[serde(default)]
    pub(super) standalone_checks: Vec<Call>,
    #[serde(default)]
    pub(crate) stop: Vec<Call>,
    #[serde(default)]
    pub(super) stop_checks: Vec<Call>,
    #[serde(default)]
    pub(crate) owed: Vec<Call>,
    #[serde(default)]
    pub(super) owed_checks: Vec<Call>,
    #[serde(default)]
    pub(crate) unanswered: Vec<Call>,
    #[serde(default)]
    pub(crate) undelivered: Vec<Call>,
    #[serde(default)]
    pub(super) doubts_checks: Vec<Call>,
    pub(crate) exact_early: Vec<Call>,
    pub(crate) exact_late: Vec<Call>,
    pub(super) exact_checks: Vec<Call>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Call {
    route: String,
    pub(super) body: String,
    expected: String,
}

impl Call {
    /// How long the recorder waits, if this is no request.
    pub(crate) fn pause(&self) -> Option<Duration> {
        let time = || Duration::from_millis(self.body.parse().expect("milliseconds"));
        (self.route == "pause").then(time)
    }

    /// Sends the request with `id` in place of `{id}`. A check gets the longest wait.
    pub(super) fn send(&self, node: &Node, id: &str) -> HttpConnection {
        let mut connection = node.connection();
        connection.send(&self.to_bytes(id)).expect("the node listens");
        connection
    }

    fn to_bytes(&self, id: &str) -> Vec<u8> {
        let target = format!("/v1/{}", self.route);
        if self.route == "request" {
            let headers: BTreeMap<&str, &str> = serde_json::from_str(&self.body).expect("headers");
            return request_bytes("GET", &target, &Vec::from_iter(headers), b"");
        }
        let mut body: Value = serde_json::from_str(&self.body.replace("{id}", id)).expect("JSON");
        if matches!(&*self.route, "check" | "reserve") {
            body["max_wait_ms"] = 1_000.into();
        }
        request_bytes("POST", &target, &[], body.to_string().as_bytes())
    }

    pub(crate) fn ask(&self, node: &Node, id: &str) -> Value {
        self.send(node, id).receive().expect("a response").json()
    }

    pub(crate) fn faults(&self, response: &Value) -> Vec<String> {
        pattern::faults_of_text(&self.expected, &response.to_string())
    }
}

/// Repeats each of `calls` until it gets its answer, because a merge, an election or a change of the
/// keeper may be under way.
pub(super) fn await_answers(calls: &[Call], id: &str, node: &Node, promises: &mut Promises) {
    let waited = Stopwatch::start();
    for call in calls {
        let mut faults = call.faults(&call.ask(node, id));
        while !faults.is_empty() && waited.elapsed() < 3 * PATIENCE {
            pause(Duration::from_millis(20));
            faults = call.faults(&call.ask(node, id));
        }
        promises.check(&call.body, &faults);
    }
}
