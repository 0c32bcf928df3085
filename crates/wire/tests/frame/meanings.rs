//! Tests the codec against `vectors/meanings.json`, like the clients in other languages.

use limiter::{Freshness, Op, Reason, Request, Wait};
use serde_json::{Value, json};
use wire::{DecodedAnswer, DecodedDetail, RequestWriter, ServerFrame, Status};

use crate::reply;
use crate::vectors::bytes;

fn entries(list: &str) -> Vec<(Value, u64, Vec<u8>)> {
    entries_in(include_str!("vectors/meanings.json"), list)
}

/// The entries of one list of `meanings`, each with its id and the bytes of its file.
pub(crate) fn entries_in(meanings: &str, list: &str) -> Vec<(Value, u64, Vec<u8>)> {
    let all: Value = serde_json::from_str(meanings).expect("JSON");
    let entry = |entry: &Value| {
        let name = text(&entry["file"]);
        let file = format!("{}/tests/frame/vectors/{name}", env!("CARGO_MANIFEST_DIR"));
        let vector = bytes(&std::fs::read_to_string(file).expect("the file exists"));
        (entry.clone(), text(&entry["id"]).parse().expect("a number"), vector)
    };
    assert!(!items(&all[list]).is_empty());
    items(&all[list]).iter().map(entry).collect()
}

pub(crate) fn text(value: &Value) -> &str {
    value.as_str().expect("a string")
}

pub(crate) fn items(value: &Value) -> &[Value] {
    value.as_array().expect("a list")
}

fn write_check(writer: &mut RequestWriter<'_>, check: &Value) {
    let latin_1 = text(&check["key"]).chars().map(|c| u8::try_from(c).expect("Latin-1"));
    let key: Vec<u8> = latin_1.collect();
    let mut request = Request::check(text(&check["endpoint"]).as_bytes(), &key);
    request.op = match text(&check["op"]) {
        "check" => Op::Check,
        "peek" => Op::Peek,
        "debit" => Op::Debit,
        "refund" => Op::Refund,
        other => panic!("unknown operation `{other}`"),
    };
    request.details = check["details"] == true;
    for pair in items(&check["attributes"]) {
        request.attributes.push((text(&pair[0]).as_bytes(), text(&pair[1]).as_bytes()));
    }
    for pair in items(&check["costs"]) {
        request.costs.push((text(&pair[0]).as_bytes(), pair[1].as_u64().expect("an amount")));
    }
    let max_wait_us = check["max_wait_us"].as_u64().map(|us| u32::try_from(us).expect("32 bits"));
    writer.want_headers(check["headers"] == true);
    writer.check(&request, max_wait_us).expect("it fits");
}

fn ns(wait: Wait) -> Option<u64> {
    (wait != Wait::NEVER).then(|| wait.to_ns())
}

fn describe_detail(detail: DecodedDetail<'_>) -> Value {
    json!({
        "limit_name": detail.limit_name,
        "allowed": detail.allowed,
        "reason": detail.reason.map(Reason::as_str),
        "shadow": detail.shadow,
        "limit": detail.limit,
        "remaining": detail.remaining,
        "reset_after_ns": ns(detail.reset_after),
        "retry_after_ns": ns(detail.retry_after),
        "delay_ns": ns(detail.delay),
    })
}

pub(crate) fn describe(answer: Result<DecodedAnswer<'_>, Status>) -> Value {
    let answer = match answer {
        Ok(answer) => answer,
        Err(status) => return json!({"status": status.to_u8()}),
    };
    json!({
        "allowed": answer.allowed,
        "limit_name": answer.limit_name,
        "reason": answer.reason.map(Reason::as_str),
        "freshness": answer.freshness.map(Freshness::as_str),
        "limit": answer.limit,
        "remaining": answer.remaining,
        "reset_after_ns": ns(answer.reset_after),
        "reset_at_ms": answer.reset_at_ms,
        "retry_after_ns": ns(answer.retry_after),
        "delay_ns": ns(answer.delay),
        "stale_ms": answer.stale_ms,
        "details_cut": answer.details_cut,
        "headers": answer.header_values().map(|fields| [fields.state, fields.policy]),
        "details": answer.details.map(describe_detail).collect::<Vec<_>>(),
    })
}

#[test]
fn requests_encode_to_their_vectors() {
    for (entry, id, vector) in entries("requests") {
        let mut written = Vec::new();
        let mut writer = RequestWriter::new(&mut written, id);
        items(&entry["checks"]).iter().for_each(|check| write_check(&mut writer, check));
        writer.finish();
        assert_eq!(written, vector, "{}", entry["file"]);
    }
}

#[test]
fn replies_decode_to_their_meanings() {
    for (entry, id, vector) in entries("replies") {
        let reply = reply(&vector);
        let answers: Vec<_> = reply.answers().map(describe).collect();
        assert_eq!((reply.id, &answers[..]), (id, items(&entry["answers"])), "{}", entry["file"]);
    }
}

#[test]
fn errors_decode_to_their_meanings() {
    for (entry, want_id, vector) in entries("errors") {
        let frame = wire::decode_reply(&vector).expect("a valid frame");
        let ServerFrame::Error { id, code, versions } = frame else { panic!("{frame:?}") };
        assert_eq!(id, want_id);
        assert_eq!(json!([code.to_u16(), versions]), json!([entry["code"], entry["versions"]]));
    }
}
