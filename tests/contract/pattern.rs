//! Comparing an answer with one of a release: nothing is gone, nothing has another type.
//!
//! An expected text in angle brackets stands for any value of a type: `<number>`, `<text>`, `<bool>`,
//! `<list>`, `<object>`; with `?`, as in `<number?>`, also for null; `<5..9>` for a number from 5 to 9,
//! where time goes by. `["<each>", X]` is a list of at least
//! one element, all of which are as X. Everything else stands for itself. An object may have more fields.

use serde_json::Value;

/// What in `found` is not as `expected` says; empty if all is.
pub(crate) fn faults(expected: &Value, found: &Value) -> Vec<String> {
    let mut faults = Vec::new();
    compare("", expected, found, &mut faults);
    faults
}

/// The same for texts of JSON.
pub(crate) fn faults_of_text(expected: &str, found: &str) -> Vec<String> {
    let expected = serde_json::from_str(expected)
        .unwrap_or_else(|error| panic!("the expected answer is no JSON: {error}\n{expected}"));
    match serde_json::from_str(found) {
        Ok(found) => faults(&expected, &found),
        Err(error) => vec![format!("the answer is no JSON ({error}): {found}")],
    }
}

/// A pattern for the fields and types of `value`. It leaves out nulls, whose type is unknown.
pub(crate) fn shape_of(value: &Value) -> Value {
    match value {
        Value::Object(fields) => {
            let typed = fields.iter().filter(|(_, it)| !it.is_null());
            typed.map(|(name, it)| (name.clone(), shape_of(it))).collect()
        }
        Value::Array(_) => "<list>".into(),
        Value::Bool(_) => "<bool>".into(),
        Value::Number(_) => "<number>".into(),
        Value::String(_) => "<text>".into(),
        Value::Null => Value::Null,
    }
}

fn compare(at: &str, expected: &Value, found: &Value, faults: &mut Vec<String>) {
    match (expected, found) {
        (Value::String(kind), _) if kind.starts_with('<') && kind.ends_with('>') => {
            if !is_of_kind(kind, found) {
                faults.push(format!("`{at}` is {found}, expected {kind}"));
            }
        }
        (Value::Object(fields), Value::Object(found)) => {
            for (name, expected) in fields {
                let at = if at.is_empty() { name.clone() } else { format!("{at}.{name}") };
                match found.get(name) {
                    Some(found) => compare(&at, expected, found, faults),
                    None => faults.push(format!("there is no field `{at}`")),
                }
            }
        }
        (Value::Array(expected), Value::Array(found)) => match expected.as_slice() {
            [Value::String(each), element] if each == "<each>" => {
                if found.is_empty() {
                    faults.push(format!("`{at}` is empty"));
                }
                for (index, found) in found.iter().enumerate() {
                    compare(&format!("{at}[{index}]"), element, found, faults);
                }
            }
            _ if expected.len() != found.len() => {
                faults.push(format!("`{at}` has {} elements, not {}", found.len(), expected.len()));
            }
            _ => {
                for (index, (expected, found)) in expected.iter().zip(found).enumerate() {
                    compare(&format!("{at}[{index}]"), expected, found, faults);
                }
            }
        },
        _ if expected == found => {}
        _ => faults.push(format!("`{at}` is {found}, not {expected}")),
    }
}

/// Whether `found` is what a text in angle brackets stands for.
pub(crate) fn is_of_kind(kind: &str, found: &Value) -> bool {
    let name = kind.trim_matches(['<', '>']);
    if let Some((from, to)) = name.split_once("..") {
        let bound = |text: &str| text.parse::<u64>().expect("a whole number");
        return found.as_u64().is_some_and(|found| (bound(from)..=bound(to)).contains(&found));
    }
    match name.trim_end_matches('?') {
        _ if found.is_null() => name.ends_with('?'),
        "number" => found.is_number(),
        "text" => found.is_string(),
        "bool" => found.is_boolean(),
        "list" => found.is_array(),
        "object" => found.is_object(),
        _ => panic!("`{kind}` is no kind of value"),
    }
}

#[test]
fn finds_what_is_gone_or_of_another_type_and_takes_what_is_new() {
    let expected =
        r#"{"a": "<number>", "b": {"c": "<text?>"}, "d": ["<each>", {"e": 1}], "f": [1]}"#;
    let kept =
        r#"{"a": 7, "b": {"c": null, "new": 1}, "d": [{"e": 1}, {"e": 1}], "f": [1], "new": 2}"#;
    assert_eq!(faults_of_text(expected, kept), [""; 0]);
    let broken = r#"{"a": "7", "b": {}, "d": [{"e": 1}, {"e": 2}], "f": [1, 2]}"#;
    let found = faults_of_text(expected, broken);
    let places = ["`a`", "`b.c`", "`d[1].e`", "`f`"];
    assert_eq!(found.len(), places.len(), "{found:?}");
    assert!(found.iter().zip(places).all(|(fault, place)| fault.contains(place)), "{found:?}");
}
