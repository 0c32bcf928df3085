//! Writes the imported configuration as TOML.

use config::descriptor::ValuePattern;

use config::display::toml_string as quoted;

use super::compile::{Compiled, LimitTable, MappingTable};
use super::finding::ImportFinding;
use super::reference::Amount;

/// Where the node listens, as in the manual.
const LISTEN: &str = "[listen]\nenvoy = \"127.0.0.1:7481\"\n";

/// Formats the configuration, with a header comment for each finding that may change decisions.
pub(super) fn write(compiled: &Compiled, sources: &[&str], findings: &[ImportFinding]) -> String {
    let mut text = String::new();
    comment(&mut text, &format!("Made by `rlnode import envoy {}`.", sources.join(" ")));
    for finding in findings.iter().filter(|finding| finding.changes_decisions) {
        comment(&mut text, &format!("Differs from the source: {finding}"));
    }
    text.push('\n');
    if compiled.mappings.iter().any(names_path_as_sent) {
        comment(&mut text, "Some values are paths that have a query or are not in normal form.");
        text.push_str("paths = \"as-sent\"\n\n");
    }
    text.push_str(LISTEN);
    for limit in &compiled.limits {
        text.push('\n');
        write_limit(&mut text, limit);
    }
    for mapping in &compiled.mappings {
        text.push('\n');
        write_mapping(&mut text, mapping);
    }
    text
}

/// Returns whether path normalisation would stop a value of `mapping` from matching.
fn names_path_as_sent(mapping: &MappingTable) -> bool {
    let values = mapping.descriptor.iter().filter_map(|entry| entry.split_once('='));
    values.into_iter().any(|(_, values)| ValuePattern::parse(values).normal_path().is_some())
}

fn write_limit(text: &mut String, limit: &LimitTable) {
    comment(
        text,
        &format!("{} ({}:{})", limit.location.path, limit.location.file, limit.location.line),
    );
    text.push_str("[[limit]]\n");
    set(text, "name", &quoted(&limit.name));
    set(text, "endpoint", &quoted(&limit.endpoint));
    if limit.key != "{key}" {
        set(text, "key", &quoted(&limit.key));
    }
    match limit.amount {
        Amount::Unlimited => set(text, "unlimited", "true"),
        Amount::Per { count: 0, .. } => set(text, "deny", "true"),
        Amount::Per { count, window } => {
            set(text, "algorithm", &quoted("fixed-window"));
            set(text, "limit", &quoted(&format!("{count} per {window}")));
        }
    }
    if limit.is_shadow {
        set(text, "shadow", "true");
    }
}

fn write_mapping(text: &mut String, mapping: &MappingTable) {
    if mapping.is_dead_end {
        comment(text, "No limit: Envoy's service stops at a descriptor without one.");
    }
    text.push_str("[[envoy]]\n");
    set(text, "domain", &quoted(&mapping.domain));
    let entries: Vec<_> = mapping.descriptor.iter().map(|entry| quoted(entry)).collect();
    set(text, "descriptor", &format!("[{}]", entries.join(", ")));
    set(text, "key", &quoted(&mapping.key));
    set(text, "endpoint", &quoted(&mapping.endpoint));
    if !mapping.attributes.is_empty() {
        let attribute =
            |(name, value): &(String, String)| format!("{} = {}", quoted(name), quoted(value));
        let attributes: Vec<_> = mapping.attributes.iter().map(attribute).collect();
        set(text, "attributes", &format!("{{ {} }}", attributes.join(", ")));
    }
    if !mapping.is_dead_end {
        set(text, "always_charge", "true");
    }
}

fn set(text: &mut String, name: &str, value: &str) {
    text.extend([name, " = ", value, "\n"]);
}

fn comment(text: &mut String, line: &str) {
    text.push_str("# ");
    text.extend(line.chars().map(|c| if c.is_control() { ' ' } else { c }));
    text.push('\n');
}
