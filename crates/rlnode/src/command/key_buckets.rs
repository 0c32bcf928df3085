//! Sends a `key` command to the buckets of one key, and says which ones it left out.

use config::display::{count, escaped};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use server::report::customers::{LeftOutJson, LeftOutRule};

use super::key_notes::{self, flags};

/// The outcome of a command for the buckets of one key.
pub(super) struct KeyOutcome {
    /// The node's response. With `--all`, it sums up all responses.
    pub(super) answer: Value,
    /// One line for each limit or override that the command did not reach.
    pub(super) notes: Vec<String>,
}

impl KeyOutcome {
    /// Sends `body`. If `is_all`, this sends it again for each further bucket that the node names.
    ///
    /// # Errors
    /// The first request has failed.
    pub(super) fn of(
        body: &Map<String, Value>,
        is_all: bool,
        send: impl Fn(Map<String, Value>) -> Result<Value, String>,
    ) -> Result<Self, String> {
        let mut answer = send(body.clone())?;
        // An earlier release names none.
        let mut others = LeftOutJson::deserialize(&answer).unwrap_or_default();
        let mut notes = Vec::new();
        others.left_out.retain(|rule| {
            let why = match &rule.reached_by {
                Some(by) if is_all => {
                    let mut body = body.clone();
                    body.insert("endpoint".into(), json!(by.endpoint));
                    body.insert("attributes".into(), json!(by.attributes));
                    // A peek takes no limit.
                    if answer.get("changed").is_some() {
                        body.entry("limit_name").or_insert(json!(rule.limit_name));
                    }
                    match send(body) {
                        Ok(more) => {
                            add(&mut answer, &more, &rule.limit_name);
                            return false;
                        }
                        Err(error) => error,
                    }
                }
                _ => remedy(rule),
            };
            notes.push(format!("left out `{}`: {why}", escaped(&rule.limit_name)));
            true
        });
        let more = others.more_left_out.map(|more| count(more, "more limit"));
        notes.extend(more.map(|more| format!("left out {more}; name one with --limit")));
        let key = body.get("key").and_then(Value::as_str).unwrap_or_default();
        notes.extend(others.by_attribute.iter().map(|rule| {
            let remedy = key_notes::by_attribute(rule, key).unwrap_or_else(|| remedy(rule));
            format!("`{}` can deny this caller too: {remedy}", escaped(&rule.limit_name))
        }));
        notes.extend(key_notes::of_address(body));
        if let Some(left_out) = answer.get_mut("left_out") {
            *left_out = json!(others.left_out);
        }
        Ok(Self { answer, notes })
    }
}

/// Points `body` at a bucket of its limit, if the `peek` of the key shows that it reaches none.
pub(super) fn aim_at_limit(body: &mut Map<String, Value>, peek: &Value) {
    let Some(limit) = body.get("limit_name").and_then(Value::as_str) else { return };
    let is_of_limit = |name: &str| name == limit || name.split('/').next() == Some(limit);
    let details = peek["details"].as_array().into_iter().flatten();
    if details.filter_map(|it| it["limit_name"].as_str()).any(is_of_limit) {
        return;
    }
    let others = LeftOutJson::deserialize(peek).unwrap_or_default().left_out.into_iter();
    if let Some(by) = others.filter(|it| is_of_limit(&it.limit_name)).find_map(|it| it.reached_by) {
        body.insert("endpoint".into(), json!(by.endpoint));
        body.insert("attributes".into(), json!(by.attributes));
    }
}

/// Adds to `answer` what `more` says about the rule `name`.
fn add(answer: &mut Value, more: &Value, name: &str) {
    for field in ["changed", "units"] {
        if let Some((sum, more)) = answer[field].as_u64().zip(more[field].as_u64()) {
            answer[field] = sum.saturating_add(more).into();
        }
    }
    let is_named = |detail: &&Value| detail["limit_name"] == name;
    if let Some(details) = answer.get_mut("details").and_then(Value::as_array_mut) {
        details.extend(more["details"].as_array().into_iter().flatten().filter(is_named).cloned());
    }
}

/// Says how to reach `rule`.
fn remedy(rule: &LeftOutRule) -> String {
    let Some(by) = &rule.reached_by else {
        let template = escaped(&rule.key_template);
        return format!(
            "it counts by `{template}`; select a bucket with --endpoint or --attribute"
        );
    };
    match flags(by) {
        flags if flags.is_empty() => "add --all, or drop --endpoint and --attribute".into(),
        flags => format!("add --all, or give {flags}"),
    }
}
