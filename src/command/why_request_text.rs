//! Formats what `rlnode why` says only of forwarded requests and their responses.

use std::fmt::Write;

use config::display::escaped;
use server::report::why::CountWhy;
use server::report::why_request::{FieldWhy, ReadingWhy, RequestWhy};

/// Formats the values with their sources, and the readings if there are several.
pub(super) fn format_request(request: &RequestWhy) -> String {
    let mut text = String::from(if request.fields.is_empty() { "" } else { "values:\n" });
    for FieldWhy { name, source, values } in &request.fields {
        let values: Vec<_> = values.iter().map(|it| format_value(it.as_ref())).collect();
        let _ = writeln!(text, "  {:<10} {} ({source})", escaped(name), values.join(" or "));
    }
    for name in &request.ignored {
        let _ = writeln!(text, "** {}", format_ignored(name, &request.fields));
    }
    if request.readings.len() > 1 {
        for (number, reading) in (1..).zip(&request.readings) {
            let _ =
                writeln!(text, "reading {number}: {}", format_reading(reading, &request.fields));
        }
    }
    text
}

/// Warns that the answer is not about the added value `name`, and says how to give that value.
fn format_ignored(name: &str, fields: &[FieldWhy]) -> String {
    let name = name.strip_prefix("attr.").unwrap_or(name);
    let source = fields.iter().find(|it| it.name == name).map_or("", |it| &it.source);
    let name = escaped(name);
    let option = match source {
        "address" => "--ip ADDRESS",
        "host" => "it in the URL",
        _ => return format!("your `{name}` was ignored: the file takes none from the gateway"),
    };
    format!("your `{name}` was ignored: the file reads it from the request, so give {option}")
}

/// Names only the fields in which readings can differ.
fn format_reading(reading: &ReadingWhy, fields: &[FieldWhy]) -> String {
    let mut text = format_value(Some(&reading.endpoint));
    if reading.literal {
        text.push_str(" taken literally");
    }
    for field in fields.iter().filter(|it| it.values.len() > 1 && it.name != "endpoint") {
        let value = format_value(reading.values.get(&field.name));
        let _ = write!(text, ", {} {value}", escaped(&field.name));
    }
    if reading.banned {
        text.push_str("; banned");
    } else if reading.exempt {
        text.push_str("; in [allow]");
    }
    text
}

fn format_value(value: Option<&String>) -> String {
    value.map_or_else(|| "absent".into(), |it| format!("`{}`", escaped(it)))
}

/// Names the `readings` that a limit's entry is about, unless it is about all.
pub(super) fn format_scope(readings: &[usize], request: Option<&RequestWhy>) -> String {
    if request.is_none_or(|it| it.readings.len() == readings.len()) {
        return String::new();
    }
    let numbers: Vec<_> = readings.iter().map(|index| (index + 1).to_string()).collect();
    let noun = if numbers.len() == 1 { "reading" } else { "readings" };
    format!(" in {noun} {}", numbers.join(", "))
}

/// Names what a limit with `count` counts.
pub(super) fn format_event(count: &CountWhy) -> String {
    match &count.refusals {
        Some(limit) => format!("the refusals of `{limit}`"),
        None if count.bytes => "the bytes of responses".into(),
        None => "responses".into(),
    }
}

/// Says whether the response to this request would count.
pub(super) fn format_response(count: &CountWhy) -> String {
    let statuses: Vec<_> = count.statuses.iter().map(u16::to_string).collect();
    if !count.lacks.is_empty() {
        format!("would not count: {}", count.lacks.join(", "))
    } else if statuses.is_empty() {
        "would count".into()
    } else {
        format!("would count with the status {}", statuses.join(" or "))
    }
}
