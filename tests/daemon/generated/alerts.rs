//! The tables of alerts in `docs/reference/problems.md`, from the shipped rules for Prometheus.

use super::{assert_current, escape, table};

const RULES: &str = include_str!("../../../contrib/prometheus/rlnode.rules.yml");

#[test]
fn the_page_of_problems_has_every_alert() {
    let mut markdown = String::new();
    for group in RULES.split("- name: ").skip(1) {
        markdown += &format!("\n### The group `{}`\n", first_line(group));
        let rows = group.split("- alert: ").skip(1).map(row);
        markdown += &table(["alert", "severity", "after", "message"], rows);
    }
    assert_current("docs/reference/problems.md", &markdown);
}

/// The cells for the text of a rule, which begins with its name.
fn row(rule: &str) -> [String; 4] {
    let name = first_line(rule);
    let field = |start: &str| rule.lines().find_map(|line| line.trim().strip_prefix(start));
    let enclosed = |start: &str, end: char| {
        let value = field(start).and_then(|rest| rest.strip_suffix(end));
        value.unwrap_or_else(|| panic!("`{name}` needs a line `{start}...{end}`"))
    };
    [
        format!("`{name}`"),
        enclosed("labels: {severity: ", '}').to_owned(),
        field("for: ").unwrap_or("at once").to_owned(),
        message(enclosed("summary: \"", '"')),
    ]
}

/// Shows a template such as `{{ $labels.job }}` as its name in italics.
fn message(summary: &str) -> String {
    let mut parts = summary.split("{{ $");
    let mut markdown = escape(parts.next().expect("a split is never empty"));
    for part in parts {
        let (variable, text) = part.split_once(" }}").expect("the template ends");
        markdown += &format!("*{}*{}", variable.trim_start_matches("labels."), escape(text));
    }
    markdown
}

fn first_line(text: &str) -> &str {
    text.lines().next().expect("a name")
}
