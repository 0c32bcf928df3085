//! The agent for HAProxy: `spoe/messages.toml` has the arguments of messages, and the variables that
//! their acks set.

use std::collections::BTreeMap;
use std::os::unix::net::UnixStream;

use serde::Deserialize;
use serde_json::Value;
use testkit::Stopwatch;
use testkit::spop::{SpopClient, notify};
use testkit::time::PATIENCE;

use crate::node::start;
use crate::promise::{Promises, data};
use crate::{metrics, pattern};

const LOSS: &str = "sites whose HAProxy asks the node through SPOE";

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Messages {
    file: String,
    messages: Vec<Message>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Message {
    promise: String,
    arguments: BTreeMap<String, String>,
    /// Only the unix socket needs no token.
    #[serde(default)]
    over_tcp: bool,
    /// The variables, as a pattern.
    sets: Value,
    #[serde(default)]
    leaves_unset: Vec<String>,
    #[serde(default)]
    takes_ms_min: u64,
}

#[test]
fn haproxy_is_answered_as_it_was() {
    let Messages { file, messages } = data("spoe/messages.toml");
    let mut promises = Promises::new(LOSS);
    let node = start(&file);
    let socket = UnixStream::connect(node.path("spoe")).expect("the node listens");
    socket.set_read_timeout(Some(PATIENCE)).expect("a time");
    let mut local = SpopClient::over(socket);
    for message in messages {
        let mut arguments: Vec<_> = message.arguments.iter().map(|it| (&**it.0, &**it.1)).collect();
        // A forwarded request begins with its target.
        arguments.sort_by_key(|(name, _)| *name != "target");
        let waited = Stopwatch::start();
        let ack = match message.over_tcp {
            true => SpopClient::connect(&node).check(&arguments),
            false => local.check(&arguments),
        };
        let typed = |text: &str| text.parse::<u64>().map_or_else(|_| text.into(), Value::from);
        let found = ack.values.iter().map(|(name, text)| (name, typed(text))).collect();
        let mut faults = pattern::faults(&message.sets, &found);
        let unwanted = message.leaves_unset.iter().filter(|name| ack.get(name).is_some());
        faults.extend(unwanted.map(|name| format!("it sets `{name}`")));
        if waited.elapsed_ms() < message.takes_ms_min {
            faults.push("the ack comes early".to_owned());
        }
        promises.check(&message.promise, &faults);
    }
    promises.assert_kept();
    metrics::assert_kept("metrics/spoe.txt", node.metrics().text());
}

/// The variable `report` is opaque, so no file can hold this message.
#[test]
fn a_report_counts_as_it_did() {
    let _promise = Promises::new(LOSS);
    let limit = "name = 'traffic'\nrate = '1000/10d'\ncount = { status = [206], bytes = true }";
    let node = start(&format!("{{listen}}\nspoe = '127.0.0.1:0'\n[[limit]]\n{limit}"));
    let mut client = SpopClient::connect(&node);
    let request = [("target", "/"), ("method", "GET"), ("address", "192.0.2.1")];
    for (status, bytes) in [("200", "1000"), ("206", "600"), ("206", "400")] {
        let ack = client.check(&request);
        assert_eq!(ack.get("verdict"), Some("allowed"));
        let token = &*ack.binaries["report"];
        let report =
            [("report", token), ("status", status.as_bytes()), ("bytes", bytes.as_bytes())];
        client.send(&notify(1, &report));
        client.receive();
    }
    assert_eq!(client.check(&request).get("denied_by"), Some("traffic"));
}

#[test]
fn a_report_may_have_a_grpc_status() {
    let _promise = Promises::new(LOSS);
    let limit = "name = 'failures'\nrate = '1/10d'\ncount = { status = [401] }";
    let node = start(&format!("{{listen}}\nspoe = '127.0.0.1:0'\n[[limit]]\n{limit}"));
    let mut client = SpopClient::connect(&node);
    let request = [("target", "/"), ("method", "POST"), ("address", "192.0.2.1")];
    let ack = client.check(&request);
    let report = [("report", &*ack.binaries["report"]), ("status", b"200"), ("grpc_status", b"16")];
    client.send(&notify(1, &report));
    client.receive();
    assert_eq!(client.check(&request).get("denied_by"), Some("failures"));
}
