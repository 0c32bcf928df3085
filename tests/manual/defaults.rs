//! No example has a line that only repeats a default. A reader would take such a line for a needed one.

use std::fs;
use std::path::Path;

use config::diff::{Baseline, Diff};
use config::{Config, HostContext};

use crate::configurations::{CLUSTER, complete, is_manifest, parse, write_named_files};
use crate::page::{Page, REPOSITORY};

/// The settings of `example` whose removal changes nothing. `finish` turns it into a whole file.
fn repeated_defaults(example: &str, finish: impl Fn(&str) -> Option<String>) -> Vec<String> {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let whole = finish(example).expect("the example is TOML");
    write_named_files(&parse(&whole).expect("the file is TOML"), folder.path());
    let load = |text: &str| load_for_fleets(&finish(text)?, folder.path());
    let with_all = load(example).unwrap_or_else(|| panic!("an invalid example:\n{whole}"));
    let lines: Vec<_> = example.split_inclusive('\n').collect();
    let mut table = "";
    let mut found = Vec::new();
    for (at, line) in lines.iter().map(|it| it.trim()).enumerate() {
        if line.starts_with('[') {
            table = line;
        }
        let Some((name, _)) = line.split_once(" = ").filter(|_| !line.starts_with('#')) else {
            continue;
        };
        // `complete` supplies what every `[cluster]` needs, and a node reads only its own table.
        let is_required = table == "[cluster]" && CLUSTER.iter().any(|(it, _)| *it == name.trim());
        if is_required || table.starts_with("[node.") {
            continue;
        }
        let without = load(&[&lines[..at], &lines[at + 1..]].concat().concat());
        if without.is_some_and(|it| it.iter().zip(&with_all).all(|(a, b)| mean_the_same(a, b))) {
            found.push(line.to_owned());
        }
    }
    found
}

/// Loads `text` as it is, and as a pair would fit it. A line that matters only in a rare, large
/// fleet does not belong in an example.
fn load_for_fleets(text: &str, folder: &Path) -> Option<Vec<Config>> {
    let fitted_to =
        |hosts| format!("# rlnode has fitted these limits to this many hosts: {hosts}\n");
    let load = |top: String| {
        let file = folder.join("cluster.toml");
        fs::write(&file, top + text).expect("a writable folder");
        let environment = client::internals::Environment::default();
        let name = if text.contains("[node.a]") { "a" } else { "edge-1" }.into();
        config::load(&file, &HostContext { name, environment }).ok()
    };
    [String::new(), fitted_to(2)].into_iter().map(load).collect()
}

fn mean_the_same(one: &Config, other: &Config) -> bool {
    let values = one.setting_values();
    let baseline = Baseline {
        plan: &one.plan,
        live: &one.live,
        active: &values,
        started: &values,
        has_other_secret: false,
    };
    let diff = Diff::between(baseline, other);
    // The table of an example lists no customer of its plans.
    let plans = |config: &Config| {
        let sources = config.customer_sources();
        format!("{:?}", Vec::from_iter(sources.map(|(_, source)| source)))
    };
    diff.limits.is_empty()
        && diff.lists.is_empty()
        && diff.also_changed.is_empty()
        && diff.needs_restart.is_empty()
        && plans(one) == plans(other)
        // The status is critical while a needed attribute has no source.
        && one.live.needs.undeclared == other.live.needs.undeclared
}

fn in_whole_file(file: &str) -> Vec<String> {
    repeated_defaults(file, |text| Some(text.to_owned()))
}

#[test]
fn no_example_of_the_manual_repeats_a_default() {
    let pages = Page::all();
    let blocks = pages.iter().flat_map(|page| page.blocks_in("toml"));
    let mut found = Vec::new();
    for block in blocks.filter(|block| !is_manifest(&block.text)) {
        let lines = repeated_defaults(&block.text, |text| complete(text).ok());
        found.extend(lines.iter().map(|line| format!("{block}: {line}")));
    }
    assert!(found.is_empty(), "{}", found.join("\n"));
}

#[test]
fn no_shipped_file_repeats_a_default() {
    let read = |name: &str| fs::read_to_string(Path::new(REPOSITORY).join(name)).expect(name);
    let values = read("packaging/helm/rlnode/values.yaml");
    let after = values.split_once("\nconfig: |\n").expect("the chart has a default file").1;
    let of_chart = after.split_inclusive('\n').take_while(|it| it.starts_with([' ', '\n']));
    let mut files = vec![of_chart.collect::<String>()];
    files.extend(SHIPPED.map(read));
    for peers in [&[][..], &["--peer", "a,b"], &["--peer", "a,b,c"]] {
        for rate in ["100/min", "100/h"] {
            files.push(
                testkit::run(&[&["init", "-o", "-", "--limit", rate], peers].concat()).stdout,
            );
        }
    }
    for file in files {
        assert_eq!(in_whole_file(&file), [""; 0], "{file}");
    }
}

#[test]
fn finds_a_line_that_repeats_a_default() {
    let limit = "[[limit]]\nname = 'a'\nrate = '100/min'\n";
    for line in ["burst = 100", "evict = true", "when_late = 'allow'"] {
        assert_eq!(in_whole_file(&format!("{limit}{line}\n")), [line]);
    }
    for line in ["fit_limits = true", "unmatched = 'allow'"] {
        assert_eq!(in_whole_file(&format!("{line}\n{limit}")), [line]);
    }
    let login = |rate| format!("[[limit]]\nname = 'a'\nrate = '{rate}'\noverdraft = 1\n");
    assert_eq!(in_whole_file(&login("20/h")), ["overdraft = 1"]);
    // Only a fleet of up to six hosts gets this overdraft by itself.
    assert_eq!(in_whole_file(&login("5/15m")), [""; 0]);
}

const SHIPPED: [&str; 4] = [
    "cluster.toml",
    "examples/three-nodes.toml",
    "packaging/cluster.toml",
    "packaging/image/cluster.toml",
];

/// Its gateway forwards requests before its application has sent a check, and the status was critical then.
#[test]
fn the_guide_to_plans_declares_the_attributes_that_its_limits_need() {
    let page = Page::read("docs/guide/plans.md");
    let file: String = page.blocks_in("toml").map(|block| block.text.clone() + "\n").collect();
    let folder = tempfile::tempdir().expect("a temporary directory");
    write_named_files(&parse(&file).expect("the file is TOML"), folder.path());
    let configs = load_for_fleets(&file, folder.path()).expect("the file is valid");
    let undeclared = &configs[0].live.needs.undeclared;
    assert!(undeclared.is_empty(), "{undeclared:?}");
}
