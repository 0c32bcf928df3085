//! HTTP as gateways, scripts and operators use it: `http/*.toml` has what they ask and what they get,
//! `http/openapi.txt` what the description says from which programs make clients.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::Value;
use testkit::{HttpConnection, Node, Response};

use crate::issued::Issued;
use crate::node::{start, start_beside};
use crate::pattern;
use crate::promise::{Promises, data, text};

/// A file of `http/`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Exchanges {
    /// What users lose if one of them is answered otherwise.
    loss: String,
    nodes: Vec<OneNode>,
}

/// Exchanges with one node, in their order.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct OneNode {
    /// Its configuration file.
    file: String,
    /// Other files beside it, readable for the node alone.
    #[serde(default)]
    beside: BTreeMap<String, String>,
    exchanges: Vec<Exchange>,
}

/// A request, and what is promised of its answer.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Exchange {
    promise: String,
    /// Method and target.
    ask: String,
    #[serde(default)]
    headers: BTreeMap<String, String>,
    #[serde(default)]
    body: String,
    /// It is asked over TCP, where nobody is known; else by the unix socket, as the node's own user.
    #[serde(default)]
    over_tcp: bool,
    /// The listener for `over_tcp`, if it is not `http`.
    listener: Option<String>,
    status: u16,
    /// Headers of the answer: their values, kinds of values, or `<none>` for one that is not there.
    #[serde(default)]
    told: BTreeMap<String, String>,
    /// The body as a pattern of JSON.
    json: Option<String>,
    /// The body as it is.
    text: Option<String>,
}

impl Exchange {
    /// Runs `exchanges` in their order.
    pub(crate) fn check_all(exchanges: &[Self], node: &Node, promises: &mut Promises) {
        let mut issued = Issued::default();
        for exchange in exchanges {
            let told = format!("{} (`{}`)", exchange.promise, exchange.ask);
            promises.check(&told, &exchange.faults(node, &mut issued));
        }
    }

    fn faults(&self, node: &Node, issued: &mut Issued) -> Vec<String> {
        let (method, target) = self.ask.split_once(' ').expect("a method and a target");
        let headers: Vec<_> = self.headers.iter().map(|(k, v)| (k.as_str(), v.as_str())).collect();
        let listener = self.listener.as_deref().unwrap_or("http");
        let mut connection = match self.over_tcp {
            true => HttpConnection::tcp(node.address(listener)).expect("the node listens"),
            false => node.connection(),
        };
        let body = issued.fill_in(&self.body);
        let answer = connection.request(method, target, &headers, body.as_bytes());
        issued.note_text(&answer.text());
        let mut faults = Vec::new();
        if answer.status != self.status {
            faults.push(format!("the status is {}, not {}", answer.status, self.status));
        }
        for (name, expected) in &self.told {
            faults.extend(fault_of_header(name, expected, &answer));
        }
        if let Some(expected) = &self.json {
            faults.extend(pattern::faults_of_text(expected, &answer.text()));
        }
        if let Some(expected) = self.text.as_ref().filter(|text| **text != answer.text()) {
            faults.push(format!("the body is `{}`, not `{expected}`", answer.text()));
        }
        faults
    }
}

fn fault_of_header(name: &str, expected: &str, answer: &Response) -> Option<String> {
    let found = answer.header(name);
    let is_right = match (expected, found) {
        ("<none>", found) => found.is_none(),
        (kind, Some(found)) if kind.starts_with('<') => {
            let found = found.parse::<u64>().map_or_else(|_| found.into(), Value::from);
            pattern::is_of_kind(kind, &found)
        }
        (expected, found) => found == Some(expected),
    };
    let shown = found.unwrap_or("not there");
    (!is_right).then(|| format!("the header `{name}` is `{shown}`, not `{expected}`"))
}

#[track_caller]
fn assert_answered(file: &str) {
    let Exchanges { loss, nodes } = data(file);
    let mut promises = Promises::new(&loss);
    for OneNode { file, beside, exchanges } in nodes {
        let node = start_beside(&file, &beside);
        Exchange::check_all(&exchanges, &node, &mut promises);
    }
    promises.assert_kept();
}

#[test]
fn checks_are_answered_as_they_were() {
    assert_answered("http/checks.toml");
}

#[test]
fn gateways_are_answered_as_they_were() {
    assert_answered("http/gateways.toml");
}

#[test]
fn forwarded_requests_are_answered_as_they_were() {
    assert_answered("http/requests.toml");
}

#[test]
fn operators_are_answered_as_they_were() {
    assert_answered("http/operators.toml");
}

#[test]
fn usage_is_listed_as_it_was() {
    assert_answered("http/customers.toml");
}

#[test]
fn checks_get_the_plans_that_they_name() {
    assert_answered("http/named_plans.toml");
}

#[test]
fn a_fleet_is_watched_as_it_was() {
    assert_answered("http/fleet.toml");
}

#[test]
fn the_node_tells_of_itself_as_it_did() {
    assert_answered("http/node.toml");
}

#[test]
fn reservations_are_answered_as_they_were() {
    assert_answered("http/reservations.toml");
}

#[test]
fn paths_and_addresses_are_read_as_they_were() {
    assert_answered("http/spellings.toml");
}

#[test]
fn callers_have_the_rights_that_they_had() {
    assert_answered("http/access.toml");
}

#[test]
fn lockouts_and_suspensions_work_as_they_did() {
    assert_answered("http/limits.toml");
}

/// Clients that were made from the description find all that it had.
#[test]
fn the_description_has_all_that_it_had() {
    let node = start("{listen}\n[[limit]]\nname = \"a\"\nrate = \"1/s\"\n");
    let found = lines_of(&node.connection().get("/v1/openapi.json").json());
    let mut promises = Promises::new("clients that were made from openapi.json");
    for line in text("http/openapi.txt").lines() {
        let is_gone = !found.contains(line);
        let faults = is_gone.then(|| "it is gone, or of another type".to_owned());
        promises.check(line, faults.as_slice());
    }
    promises.assert_kept();
}

/// What a description says of paths, parameters and fields, a line for each.
fn lines_of(description: &Value) -> BTreeSet<String> {
    let mut lines = BTreeSet::new();
    for (path, methods) in description["paths"].as_object().expect("paths") {
        for (method, call) in methods.as_object().expect("methods") {
            let call_name = format!("{} {path}", method.to_uppercase());
            for status in call["responses"].as_object().into_iter().flatten() {
                lines.insert(format!("{call_name}: {}", status.0));
            }
            for parameter in call["parameters"].as_array().into_iter().flatten() {
                let (place, name) = (&parameter["in"], &parameter["name"]);
                let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
                lines.insert(format!("{call_name}: {} {}", text(place), text(name)));
            }
        }
    }
    for (name, schema) in description["components"]["schemas"].as_object().expect("schemas") {
        describe(name, schema, &mut lines);
    }
    lines
}

fn describe(at: &str, schema: &Value, lines: &mut BTreeSet<String>) {
    if let Some(to) = schema["$ref"].as_str() {
        lines.insert(format!("{at}: {}", to.rsplit('/').next().unwrap_or(to)));
    }
    match &schema["type"] {
        Value::String(one) => drop(lines.insert(format!("{at}: {one}"))),
        Value::Array(several) => {
            let names: Vec<_> = several.iter().filter_map(Value::as_str).collect();
            lines.insert(format!("{at}: {}", names.join(" or ")));
        }
        _ => {}
    }
    for word in schema["enum"].as_array().into_iter().flatten() {
        lines.insert(format!("{at}: may be {word}"));
    }
    for (field, schema) in schema["properties"].as_object().into_iter().flatten() {
        describe(&format!("{at}.{field}"), schema, lines);
    }
    if schema["items"].is_object() {
        describe(&format!("{at}[]"), &schema["items"], lines);
    }
    for several in ["allOf", "anyOf", "oneOf"] {
        for schema in schema[several].as_array().into_iter().flatten() {
            describe(at, schema, lines);
        }
    }
}
