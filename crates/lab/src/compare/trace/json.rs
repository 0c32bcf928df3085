//! Splits a line that ends in a JSON object. Nested fields get names such as `request.uri`.

use limiter::internals::READINGS_MAX;
use serde_json::{Map, Value};

use super::agent;
use super::fields::LineFields;
use super::timestamp::is_time_of_day;

/// Returns the fields of the object, or `None` if the line has none. A prefix may precede it.
pub(super) fn fields(line: &str) -> Option<LineFields<'_>> {
    let (prefix, object) = line.split_at(line.find('{')?);
    if prefix.ends_with(|c: char| !c.is_whitespace() && c != ':') && !prefix.ends_with("#011") {
        return None;
    }
    let mut fields = LineFields::default();
    for (name, value) in serde_json::from_str::<Map<String, Value>>(object).ok()? {
        flatten(name, value, &mut fields);
    }
    if let Some((time, logger)) = console_columns(prefix) {
        fields.push("logger", logger);
        fields.push("ts", time);
    }
    Some(fields)
}

/// Returns the line that Docker, journald or a log shipper has wrapped in an object.
pub(super) fn wrapped_line<'f>(fields: &'f LineFields<'_>) -> Option<&'f str> {
    fields.first(["log", "message"]).map(|(_, line)| line.trim())
}

/// Whether the line describes a request that the log has once more. Caddy writes such a line after
/// an error, and Traefik for the check that it sends to the node.
pub(super) fn is_second_mention(fields: &LineFields<'_>) -> bool {
    let starts = ["http.log.error", "http.handlers."];
    let logger = fields.first(["logger"]);
    logger.is_some_and(|(_, logger)| starts.iter().any(|it| logger.starts_with(it)))
        || matches!(fields.first(["RouterName"]), Some((_, "rlnode@file")))
}

/// The JSON parser bounds the depth of this recursion.
fn flatten(name: String, value: Value, fields: &mut LineFields<'_>) {
    match value {
        Value::Object(_) if name.len() > PARENT_NAME_BYTES_MAX => {}
        Value::Object(object) => {
            for (inner, value) in object {
                flatten(format!("{name}.{inner}"), value, fields);
            }
        }
        // Caddy writes each header as a list of values.
        Value::Array(list) if list.len() > 1 && list.iter().all(Value::is_string) => {
            // One value beyond the bound shows the node that there are too many.
            for value in list.into_iter().take(READINGS_MAX + 1) {
                flatten(name.clone(), value, fields);
            }
        }
        Value::Array(list) => flatten(name, list.into_iter().next().unwrap_or_default(), fields),
        Value::String(text) if agent::is_encoded(&name) => {
            fields.push(name, agent::decode_escapes(&text));
        }
        Value::String(text) => fields.push(name, text),
        Value::Null => fields.push(name, ""),
        Value::Number(_) | Value::Bool(_) => fields.push(name, value.to_string()),
    }
}

/// Returns the time and the logger of Caddy's console format, which writes
/// `2026/12/01 08:00:00.125 INFO http.log.access` before the object. rsyslog escapes its tabs.
fn console_columns(prefix: &str) -> Option<(String, &str)> {
    let words: Vec<_> = prefix.split("#011").flat_map(str::split_whitespace).collect();
    let logger = words.iter().position(|word| word.starts_with("http."))?;
    let time = match words[..logger] {
        [.., date, time, _level] if is_time_of_day(time) => format!("{date} {time}"),
        [.., time, _level] => time.to_owned(),
        _ => return None,
    };
    Some((time, words[logger]))
}

/// Each nested field repeats the name of its parent, so a long one would multiply the memory.
const PARENT_NAME_BYTES_MAX: usize = 256;
