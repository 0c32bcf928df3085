//! Rules for the size of the first pages, for their guarantee, and for the pages that released
//! programs name.

use crate::tree::Tree;
use crate::{Findings, assert_finds, assert_holds};

/// Newcomers read this page and the README from start to end.
const EDGE_HOSTS: &str = "docs/guide/edge-hosts.md";
/// As `wc -w` counts them.
const EDGE_HOSTS_WORDS_MAX: usize = 1_500;
const README_LINES_MAX: usize = 130;

/// Whoever rewords this must check that [`GUARANTEE_TESTS`] still hold it.
const GUARANTEE: &str = "In a cluster without a recent failure, overload or lack of memory, \
    a token bucket on the whole fleet's requests gives a key at most one burst per node at once, \
    and takes the excess out of the key's later refill.";
const GUARANTEE_PAGES: [&str; 2] = ["README.md", "docs/guide/how-it-works.md"];
/// The file and the name of the test for the bursts, and of that for the repayment.
const GUARANTEE_TESTS: [(&str, &str); 2] = [
    (
        "crates/tools/sim/tests/behaviour/worst_case.rs",
        "no_flood_with_short_pauses_beats_the_line_at_most",
    ),
    (
        "crates/tools/sim/tests/behaviour/overdrafts.rs",
        "a_bucket_pays_the_price_once_and_a_window_in_every_period",
    ),
];

/// The pages that a released program, file, alert or chart names, each with the topic that it
/// promises there.
const RELEASED_LINKS: [(&str, &str); 14] = [
    ("docs/guide/install.md", "node.pem"),
    ("docs/guide/reservations.md", "commit"),
    ("docs/internals/figures.md", "## Overshoot"),
    ("docs/internals/replication.md", "the tail"),
    ("docs/operate/cluster.md", "[cluster]"),
    ("docs/operate/keys.md", "token"),
    ("docs/operate/kubernetes.md", "Changing the voters' volumes"),
    ("docs/operate/monitoring.md", "rlnode.rules.yml"),
    ("docs/operate/running.md", "## Memory"),
    ("docs/operate/storage.md", "[storage]"),
    ("docs/reference/configuration.md", "[[limit]]"),
    ("docs/reference/http.md", "# Paths"),
    ("docs/reference/protocol.md", "frame"),
    ("docs/tools/audit.md", "rlnode audit"),
];

fn first_pages_are_short(tree: &Tree) -> Findings {
    let mut findings = Findings::new();
    let words = tree.text(EDGE_HOSTS).unwrap_or_default().split_whitespace().count();
    if words > EDGE_HOSTS_WORDS_MAX {
        findings.push(format!(
            "{EDGE_HOSTS}: {words} words; leave out a topic to keep {EDGE_HOSTS_WORDS_MAX}"
        ));
    }
    let lines = tree.text("README.md").unwrap_or_default().lines().count();
    if lines > README_LINES_MAX {
        findings.push(format!("README.md: {lines} lines; keep {README_LINES_MAX}"));
    }
    findings
}

/// Both pages state the guarantee word for word, and its tests are in the default run.
fn guarantee_is_stated_and_tested(tree: &Tree) -> Findings {
    let mut findings = Findings::new();
    for page in GUARANTEE_PAGES {
        let words: Vec<_> = tree.text(page).unwrap_or_default().split_whitespace().collect();
        if !words.join(" ").contains(GUARANTEE) {
            findings.push(format!("{page}: state the guarantee as `{GUARANTEE}`"));
        }
    }
    for (path, name) in GUARANTEE_TESTS {
        let start = format!("\n\n#[test]\nfn {name}()");
        if !tree.text(path).unwrap_or_default().contains(&start) {
            findings.push(format!("{path}: the manual's guarantee needs the test `{name}`"));
        }
    }
    findings
}

fn released_links_hold(tree: &Tree) -> Findings {
    RELEASED_LINKS
        .into_iter()
        .filter(|(page, topic)| tree.text(page).is_none_or(|text| !text.contains(topic)))
        .map(|(page, topic)| format!("{page}: a release sends its users here for `{topic}`"))
        .collect()
}

#[test]
fn the_first_pages_keep_their_budgets() {
    assert_holds(first_pages_are_short);
}

#[test]
fn finds_a_long_guide_and_a_long_readme() {
    let text = &*"word\n".repeat(3_000);
    let files = [("docs/tools/a.md", text), (EDGE_HOSTS, text), ("README.md", text)];
    assert_finds(first_pages_are_short, &files, &["edge-hosts.md: 3000", "3000 lines"]);
}

#[test]
fn the_guarantee_is_one_tested_sentence() {
    assert_holds(guarantee_is_stated_and_tested);
}

#[test]
fn finds_a_reworded_guarantee_and_an_ignored_test() {
    let [readme, guide] = GUARANTEE_PAGES;
    let [(kept_path, kept_name), (ignored_path, ignored_name)] = GUARANTEE_TESTS;
    let reworded = GUARANTEE.replace("one burst", "two bursts");
    let wrapped = GUARANTEE.replace(", ", ",\n");
    let kept = format!("\n\n#[test]\nfn {kept_name}() {{}}");
    let ignored = format!("\n\n#[test]\n#[ignore]\nfn {ignored_name}() {{}}");
    let files = [
        (readme, reworded.as_str()),
        (guide, wrapped.as_str()),
        (kept_path, kept.as_str()),
        (ignored_path, ignored.as_str()),
    ];
    assert_finds(guarantee_is_stated_and_tested, &files, &[readme, ignored_name]);
}

#[test]
fn the_links_of_releases_lead_to_their_topics() {
    assert_holds(released_links_hold);
}

#[test]
fn finds_a_page_and_a_topic_that_are_gone() {
    let mut files = RELEASED_LINKS;
    files[1].1 = "something else";
    assert_finds(released_links_hold, &files[1..], &["install.md", "reservations.md"]);
}
