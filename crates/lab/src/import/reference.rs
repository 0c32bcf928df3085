//! Reads the YAML of Envoy's reference service: a domain and a tree of descriptors.
//!
//! The reader reports invalid settings and those that rlnode does not support.

use std::collections::HashMap;

use config::descriptor::ValuePattern;

use super::finding::{ImportFindings, SourceLocation};
use super::yaml::{YamlNode, YamlValue};

/// The descriptors of a domain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Domain {
    pub(super) name: String,
    pub(super) file: String,
    pub(super) descriptors: Vec<DescriptorNode>,
}

/// A node of the descriptor tree, which matches one entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DescriptorNode {
    pub(super) key: String,
    pub(super) values: ValuePattern,
    /// Whether all matching values share one bucket (`share_threshold`).
    pub(super) shares: bool,
    /// The limit of descriptors that end here.
    pub(super) limit: Option<DescriptorLimit>,
    /// The entries that may follow.
    pub(super) children: Vec<Self>,
    pub(super) location: SourceLocation,
}

/// The `rate_limit` of a descriptor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DescriptorLimit {
    pub(super) amount: Amount,
    pub(super) is_shadow: bool,
    pub(super) name: Option<String>,
}

/// The number of requests that a limit admits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Amount {
    /// All requests.
    Unlimited,
    /// `count` requests per fixed window. `window` uses our configuration syntax.
    Per { count: u32, window: &'static str },
}

/// The service's time units and the lengths that it gives them.
const WINDOWS: [(&str, &str); 7] = [
    ("second", "1s"),
    ("minute", "1m"),
    ("hour", "1h"),
    ("day", "1d"),
    ("week", "7d"),
    ("month", "30d"),
    ("year", "365d"),
];

/// The settings that do nothing while they are false or empty. Generators write them all.
const OPTIONAL: [&str; 8] = [
    "detailed_metric",
    "metadata",
    "quota_mode",
    "replaces",
    "shadow_mode",
    "share_threshold",
    "unlimited",
    "value_to_metric",
];

/// Reads the `document` of `file`.
///
/// # Errors
/// It has no domain.
pub(super) fn read(
    file: &str,
    document: &YamlNode,
    findings: &mut ImportFindings,
) -> Result<Domain, String> {
    let root = SourceLocation { file: file.into(), line: document.line, path: String::new() };
    let YamlValue::Table(entries) = &document.kind else {
        return Err(format!("{file}: there is no `domain` and no `descriptors` in it"));
    };
    let name = match document.at("domain") {
        Some(YamlNode { kind: YamlValue::Text(name), .. }) if !name.is_empty() => name.clone(),
        _ => return Err(format!("{file}: there is no `domain`; the service would refuse it too")),
    };
    for (name, node) in significant(entries) {
        if name != "domain" && name != "descriptors" {
            report_unknown(&root.at(node.line), name, findings);
        }
    }
    let descriptors = match document.at("descriptors") {
        Some(list) => read_list(list, &root, findings),
        None => Vec::new(),
    };
    Ok(Domain { name, file: file.into(), descriptors })
}

/// Yields the settings whose loss is worth a report. The service accepts a `name` anywhere, but uses
/// only that of a limit.
fn significant(entries: &[(String, YamlNode)]) -> impl Iterator<Item = &(String, YamlNode)> {
    entries.iter().filter(|(name, node)| {
        name != "name" && !(OPTIONAL.contains(&name.as_str()) && is_unset(node))
    })
}

fn is_unset(node: &YamlNode) -> bool {
    match &node.kind {
        YamlValue::Null => true,
        YamlValue::Text(text) => parse_bool(text) == Some(false),
        YamlValue::List(nodes) => nodes.is_empty(),
        YamlValue::Table(entries) => entries.is_empty(),
    }
}

fn report_unknown(location: &SourceLocation, name: &str, findings: &mut ImportFindings) {
    findings
        .differs(location, format!("`{}` is an unknown setting; left out", name.escape_debug()));
}

fn read_list(
    list: &YamlNode,
    parent: &SourceLocation,
    findings: &mut ImportFindings,
) -> Vec<DescriptorNode> {
    let YamlValue::List(nodes) = &list.kind else {
        findings.differs(&parent.at(list.line), "`descriptors` is not a list; left out");
        return Vec::new();
    };
    let mut read: Vec<DescriptorNode> = Vec::new();
    let mut lines: HashMap<(String, String), usize> = HashMap::new();
    for node in nodes {
        let Some(descriptor) = read_descriptor(node, parent, findings) else { continue };
        let own = (descriptor.key.clone(), descriptor.values.to_string());
        if let Some(first) = lines.get(&own) {
            findings.differs(&descriptor.location, format!("duplicate of line {first}; left out"));
            continue;
        }
        lines.insert(own, descriptor.location.line);
        read.push(descriptor);
    }
    read
}

fn read_descriptor(
    node: &YamlNode,
    parent: &SourceLocation,
    findings: &mut ImportFindings,
) -> Option<DescriptorNode> {
    let mut location = parent.at(node.line);
    let YamlValue::Table(entries) = &node.kind else {
        findings.differs(&location, "a descriptor that is not a table; left out");
        return None;
    };
    let key = match node.at("key") {
        Some(YamlNode { kind: YamlValue::Text(key), .. }) if !key.is_empty() => key.clone(),
        _ => {
            findings.differs(&location, "a descriptor without a `key`; left out");
            return None;
        }
    };
    let value = text_at(node, "value", &location, findings).filter(|value| !value.is_empty());
    let values = value.as_deref().map_or(ValuePattern::Any, ValuePattern::parse);
    let before = if parent.path.is_empty() { "" } else { " > " };
    let own = format!("{key}{values}");
    location.path = format!("{}{before}{}", parent.path, own.escape_debug());
    for (name, node) in significant(entries) {
        report(name, &location.at(node.line), findings);
    }
    let is_true = |name, findings: &mut ImportFindings| bool_at(node, name, &location, findings);
    let (is_shadow, is_quota) = (is_true("shadow_mode", findings), is_true("quota_mode", findings));
    let mut shares = is_true("share_threshold", findings);
    if shares && !matches!(values, ValuePattern::Wildcard(_)) {
        findings.differs(&location, "`share_threshold` without a `*` in `value`; left out");
        shares = false;
    }
    let limit = node.at("rate_limit").and_then(|it| read_limit(it, is_shadow, &location, findings));
    if is_quota && limit.is_some() {
        let message = "`quota_mode`: Envoy's service denies only if all such descriptors of a \
                       call exceed their limits, but rlnode denies if any does";
        findings.differs(&location, message);
    }
    let children = match node.at("descriptors") {
        Some(list) => read_list(list, &location, findings),
        None => Vec::new(),
    };
    Some(DescriptorNode { key, values, shares, limit, children, location })
}

/// Reports the descriptor setting `name` if the import ignores it.
fn report(name: &str, location: &SourceLocation, findings: &mut ImportFindings) {
    match name {
        "key" | "value" | "rate_limit" | "descriptors" | "shadow_mode" | "quota_mode"
        | "share_threshold" => {}
        "detailed_metric" | "value_to_metric" => {
            let message =
                format!("`{name}` has no counterpart: metrics are by limit, never by value");
            findings.ignored(location, message);
        }
        "metadata" => {
            findings.ignored(location, "`metadata` has no counterpart: responses carry none");
        }
        other => report_unknown(location, other, findings),
    }
}

fn read_limit(
    node: &YamlNode,
    is_shadow: bool,
    location: &SourceLocation,
    findings: &mut ImportFindings,
) -> Option<DescriptorLimit> {
    let location = location.at(node.line);
    let YamlValue::Table(entries) = &node.kind else {
        findings.differs(&location, "`rate_limit` is not a table; left out");
        return None;
    };
    for (name, node) in significant(entries) {
        if !["unit", "requests_per_unit", "unlimited", "name", "replaces"].contains(&name.as_str())
        {
            report_unknown(&location.at(node.line), name, findings);
        }
    }
    if let Some(replaces) = node.at("replaces").filter(|it| !is_unset(it)) {
        let message = "`replaces` has no counterpart: both limits apply. Send one descriptor or \
                       the other, or write an override";
        findings.differs(&location.at(replaces.line), message);
    }
    let amount = read_amount(node, &location, findings)?;
    Some(DescriptorLimit { amount, is_shadow, name: text_at(node, "name", &location, findings) })
}

fn read_amount(
    node: &YamlNode,
    location: &SourceLocation,
    findings: &mut ImportFindings,
) -> Option<Amount> {
    if bool_at(node, "unlimited", location, findings) {
        return Some(Amount::Unlimited);
    }
    let unit = text_at(node, "unit", location, findings).unwrap_or_default();
    let Some((_, window)) = WINDOWS.iter().find(|(own, _)| unit.eq_ignore_ascii_case(own)) else {
        let message =
            format!("the unit `{}` is not known; the limit is left out", unit.escape_debug());
        findings.differs(location, message);
        return None;
    };
    let count = match text_at(node, "requests_per_unit", location, findings) {
        // The service defaults to 0.
        None => Some(0),
        Some(text) => parse_count(&text),
    };
    let Some(count) = count else {
        let message = "`requests_per_unit` is not a whole number of 32 bits; the limit is left out";
        findings.differs(location, message);
        return None;
    };
    Some(Amount::Per { count, window })
}

fn text_at(
    node: &YamlNode,
    name: &str,
    location: &SourceLocation,
    findings: &mut ImportFindings,
) -> Option<String> {
    match node.at(name)? {
        YamlNode { kind: YamlValue::Text(text), .. } => Some(text.clone()),
        other => {
            findings
                .differs(&location.at(other.line), format!("`{name}` is not a scalar; left out"));
            None
        }
    }
}

fn bool_at(
    node: &YamlNode,
    name: &str,
    location: &SourceLocation,
    findings: &mut ImportFindings,
) -> bool {
    let Some(text) = text_at(node, name, location, findings) else { return false };
    parse_bool(&text).unwrap_or_else(|| {
        findings.differs(location, format!("`{name}` is neither `true` nor `false`; left out"));
        false
    })
}

fn parse_bool(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" | "y" => Some(true),
        "false" | "no" | "off" | "n" => Some(false),
        _ => None,
    }
}

/// Parses an integer of YAML 1.1, as the service does. A leading zero means octal.
fn parse_count(text: &str) -> Option<u32> {
    let text = text.replace('_', "").to_ascii_lowercase();
    let with_prefix = |(prefix, radix)| u32::from_str_radix(text.strip_prefix(prefix)?, radix).ok();
    [("0x", 16), ("0o", 8), ("0b", 2), ("0", 8), ("", 10)].into_iter().find_map(with_prefix)
}
