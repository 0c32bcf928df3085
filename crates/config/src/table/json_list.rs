//! Says how to convert a list of networks that is published as JSON.
//!
//! A cloud's file also has the networks of machines that anybody can rent. So a file gets a command
//! that takes all networks only if nothing in it tells one network from another.

use std::hash::{DefaultHasher, Hash, Hasher};

use limiter::Network;
use serde_json::Value;

/// Returns the error message for a list whose file has `json`.
pub(super) fn advice(json: &str) -> &'static str {
    if is_one_list(json) { TAKE_ALL } else { SELECT }
}

fn is_one_list(json: &str) -> bool {
    if json.len() > JSON_BYTES_MAX {
        return false;
    }
    let Ok(root) = serde_json::from_str(json) else { return false };
    let mut networks = Vec::new();
    collect(&root, 0, &mut networks);
    let Some(first) = networks.first() else { return false };
    if networks.iter().any(|it| it.labels != first.labels) {
        return false;
    }
    // Most publishers have one field for IPv4, and another for IPv6.
    let (ipv4, ipv6): (Vec<&Found>, Vec<&Found>) = networks.iter().partition(|it| it.is_ipv4);
    [ipv4, ipv6].iter().all(|family| family.windows(2).all(|two| two[0].path == two[1].path))
}

/// A network in the file.
struct Found {
    is_ipv4: bool,
    /// A hash of the names of the fields that lead to it.
    path: u64,
    /// A hash of the fields without networks in the objects around it, such as `"service": "cdn"`.
    labels: u64,
}

/// Adds the networks in `value`, which is at `path`. The parser bounds the depth.
fn collect(value: &Value, path: u64, networks: &mut Vec<Found>) {
    match value {
        Value::String(text) => {
            if let Ok(network) = text.parse::<Network>() {
                networks.push(Found { is_ipv4: network.address.is_ipv4(), path, labels: 0 });
            }
        }
        Value::Array(items) => items.iter().for_each(|item| collect(item, path, networks)),
        Value::Object(fields) => {
            let start = networks.len();
            let mut labels = 0;
            for (name, field) in fields {
                let known = networks.len();
                collect(field, combined(path, name), networks);
                if networks.len() == known {
                    labels = combined(labels, &(name, field));
                }
            }
            for network in &mut networks[start..] {
                network.labels = combined(network.labels, &labels);
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

fn combined(hash: u64, part: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    (hash, part).hash(&mut hasher);
    hasher.finish()
}

/// A running node parses the file too, and its tree can take a hundred times this size. One
/// service's list is far smaller.
const JSON_BYTES_MAX: usize = 256 << 10;

/// Each publisher has its own fields, so the filter takes every string that looks like a network.
const TAKE_ALL: &str = concat!(
    "this is JSON, but a list has one network per line; make sure that it has no machines that a ",
    "cloud rents to its customers, and convert it with `jq -r '.. | strings | ",
    r#"select(test("^([0-9]+([.][0-9]+){3}|[0-9a-f:]*::[0-9a-f:.]*|"#,
    r#"[0-9a-f]+(:[0-9a-f]+){7})(/[0-9]+)?$"; "i"))' "#,
    "list.json > list.txt`"
);

const SELECT: &str = "this is JSON, but a list has one network per line; the file may have several \
                      services, such as machines that anybody can rent, so extract only the one \
                      that you mean, as docs/connect/proxies.md shows for CloudFront";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_service_gets_the_command() {
        for json in [
            r#"["192.0.2.1", "2001:db8::/32"]"#,
            r#"{"v4": ["192.0.2.0/24", "198.51.100.0/24"], "v6": ["2001:db8::/32"], "ok": true}"#,
            r#"{"at": "noon", "nets": [{"v4": "192.0.2.0/24"}, {"v6": "::1"}, {"v4": "10.0.0.1"}]}"#,
            r#"[{"net": "192.0.2.0/24", "use": "edge"}, {"net": "10.0.0.1", "use": "edge"}]"#,
        ] {
            assert_eq!(advice(json), TAKE_ALL, "{json}");
        }
    }

    /// The command once made every rented machine of a cloud a trusted proxy.
    #[test]
    fn a_file_that_may_have_several_services_gets_none() {
        let long = format!(r#"["192.0.2.1"{}]"#, " ".repeat(JSON_BYTES_MAX));
        for json in [
            r#"[{"net": "192.0.2.0/24", "use": "edge"}, {"net": "10.0.0.0/8", "use": "rent"}]"#,
            r#"[{"v4": "192.0.2.0/24", "use": "edge"}, {"v6": "2001:db8::/32", "use": "rent"}]"#,
            r#"[{"net": "192.0.2.0/24", "tags": ["edge"]}, {"net": "10.0.0.1", "tags": ["rent"]}]"#,
            r#"[{"id": "edge", "has": {"nets": ["::1"]}}, {"id": "rent", "has": {"nets": ["::2"]}}]"#,
            r#"{"hooks": ["192.0.2.0/24"], "runners": ["198.51.100.0/24"]}"#,
            r#"[{"net": "192.0.2.0/24", "use": "edge"}, {"net": "10."#,
            r#"{"error": "not found"}"#,
            &long,
        ] {
            assert_eq!(advice(json), SELECT, "{}", json.get(..200).unwrap_or(json));
        }
    }
}
