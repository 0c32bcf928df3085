//! The adapters of the async and the blocking Rust client.

use std::net::SocketAddr;
use std::time::Duration;

use client::limiter::Op;
use client::{
    Addresses, Answer, Client, Credentials, Error, OnSilence, Options, Rate, Reason, Request,
    Source,
};
use serde_json::{Value, json};
use testkit::Listener;
use testkit::address::on_loopback;
use tokio::runtime::Runtime;

use super::{Adapter, Contract, race};
use crate::hosts;

const TRANSPORTS: [Listener; 3] = [Listener::Udp, Listener::Stream, Listener::Seqpacket];

#[test]
fn the_async_client_keeps_the_contract() {
    Contract { open: &open_async, transports: &TRANSPORTS }.verify();
}

#[test]
fn the_blocking_client_keeps_the_contract() {
    Contract { open: &open_blocking, transports: &TRANSPORTS }.verify();
}

#[test]
#[ignore = "needs the whole machine: scripts/gate timers"]
fn the_default_time_out_suffices_on_a_quiet_machine() {
    Contract { open: &open_async, transports: &TRANSPORTS }.verify_default_time_out();
    Contract { open: &open_blocking, transports: &TRANSPORTS }.verify_default_time_out();
}

/// Both clients share their rounds.
#[test]
fn a_round_races_its_addresses() {
    hosts::in_namespaces("a_round_races_its_addresses", |folder| {
        let ips: Vec<_> = on_loopback(3).iter().map(SocketAddr::ip).collect();
        hosts::write(folder, ips.clone());
        race::verify(&ips, &open_blocking);
    });
}

fn open_async(settings: &Value) -> Box<dyn Adapter> {
    let runtime = Runtime::new().expect("a runtime");
    let (addresses, options) = parse(settings);
    let client = runtime
        .block_on(async { Client::with_credentials(addresses, options, credentials(settings)) });
    Box::new((client.expect("valid options"), runtime))
}

fn open_blocking(settings: &Value) -> Box<dyn Adapter> {
    let (addresses, options) = parse(settings);
    Box::new(
        client::blocking::Client::with_credentials(addresses, options, credentials(settings))
            .expect("valid options"),
    )
}

impl Adapter for (Client, Runtime) {
    fn call(&mut self, call: &Value) -> Vec<Value> {
        let (client, runtime) = self;
        if call["concurrent"] == false {
            let requests: Vec<_> = checks(call).map(to_request).collect();
            let answers = runtime.block_on(client.check_batch(&requests));
            return answers.into_iter().map(to_result).collect();
        }
        let spawn = |check: &Value| {
            let (client, check) = (client.clone(), check.clone());
            runtime.spawn(async move { client.check_batch(&[to_request(&check)]).await.remove(0) })
        };
        let tasks: Vec<_> = checks(call).map(spawn).collect();
        tasks.into_iter().map(|task| to_result(runtime.block_on(task).expect("no panic"))).collect()
    }
}

/// This client serves one thread, so its single calls take turns.
impl Adapter for client::blocking::Client {
    fn call(&mut self, call: &Value) -> Vec<Value> {
        let requests: Vec<_> = checks(call).map(to_request).collect();
        let batches = requests.chunks(if call["concurrent"] == true { 1 } else { usize::MAX });
        batches.flat_map(|batch| self.check_batch(batch)).map(to_result).collect()
    }
}

fn parse(settings: &Value) -> (Addresses, Options) {
    let number = |value: &Value| value.as_u64().expect("a number");
    let policy = &settings["on_silence"];
    let on_silence = match policy.as_str() {
        Some("allow") => OnSilence::Open,
        Some(_) => OnSilence::Closed,
        None => {
            let period = Duration::from_millis(number(&policy["period_ms"]));
            OnSilence::local(Rate::per(number(&policy["count"]), period)).expect("a valid rate")
        }
    };
    let list = settings["addresses"].as_array().expect("a list").iter().filter_map(Value::as_str);
    let timeout =
        settings["timeout_ms"].as_u64().map_or(client::DEFAULT_TIMEOUT, Duration::from_millis);
    let addresses = list.collect::<Vec<_>>().join(",").parse().expect("valid addresses");
    (addresses, Options { timeout, on_silence, ..Options::default() })
}

fn credentials(settings: &Value) -> Credentials {
    let all = settings.as_object().expect("an object").iter();
    all.fold(Credentials::default(), |credentials, (name, value)| {
        match (name.as_str(), value.as_str()) {
            ("token", Some(token)) => credentials.with_token(token),
            ("token_file", Some(path)) => credentials.with_token_file(path),
            ("ca_file", Some(path)) => credentials.with_ca_file(path),
            ("cert_file", Some(path)) => credentials.with_cert_file(path),
            ("key_file", Some(path)) => credentials.with_key_file(path),
            ("server_name", Some(name)) => credentials.with_server_name(name),
            _ => credentials,
        }
    })
}

fn checks(call: &Value) -> impl Iterator<Item = &Value> {
    call["checks"].as_array().expect("a list").iter()
}

fn to_request(check: &Value) -> Request<'_> {
    fn bytes(value: &Value) -> &[u8] {
        value.as_str().unwrap_or_default().as_bytes()
    }
    let mut request = Request::check(bytes(&check["endpoint"]), bytes(&check["key"]));
    request.details = check["details"] == true;
    request.op = match check["op"].as_str() {
        Some("peek") => Op::Peek,
        Some("debit") => Op::Debit,
        Some("refund") => Op::Refund,
        _ => Op::Check,
    };
    for (name, value) in check["attributes"].as_object().into_iter().flatten() {
        request.attributes.push((name.as_bytes(), bytes(value)));
    }
    for (unit, cost) in check["costs"].as_object().into_iter().flatten() {
        request.costs.push((unit.as_bytes(), cost.as_u64().expect("a number")));
    }
    request
}

fn to_result(answer: Result<Answer, Error>) -> Value {
    let answer = match answer {
        Ok(answer) => answer,
        Err(error) if error.refusal().is_some() => {
            return json!({"error": "credential", "message": error.to_string()});
        }
        Err(error) => return json!({"error": error.to_string()}),
    };
    let silence = match answer.source {
        Source::Node => None,
        Source::Fallback(silence) => Some(silence.as_str()),
    };
    json!({
        "allowed": answer.allowed,
        "silence": silence,
        "limit_name": answer.limit_name,
        "limit": answer.limit,
        "remaining": answer.remaining,
        "retry_after_ms": answer.retry_after.map(|wait| wait.as_nanos().div_ceil(1_000_000)),
        "reason": answer.reason.map(Reason::as_str),
        "details": answer.details.iter().map(|detail| &detail.limit_name).collect::<Vec<_>>(),
    })
}
