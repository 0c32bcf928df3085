//! Rules for documents: links resolve, the index lists every page, and no work is marked
//! unfinished.

use std::collections::BTreeSet;

use crate::tree::Tree;
use crate::{Findings, assert_finds, assert_holds};

const ARCHITECTURE: &str = "docs/internals/architecture.md";
/// Path suffixes of the files that are searched for markers of unfinished work.
const SOURCE_SUFFIXES: [&str; 8] =
    [".rs", ".toml", ".md", ".sh", "scripts/gate", ".ci/run", ".ci/extra", ".conf"];

/// Every relative link in a Markdown file resolves to a file, a folder or a heading.
fn links_resolve(tree: &Tree) -> Findings {
    let mut findings = Findings::new();
    for (path, text) in tree.ending_in(&[".md"]) {
        for (number, line) in unfenced_lines(text) {
            for link in links(line).filter(|link| !link.contains("://")) {
                if !link_resolves(tree, path, link) {
                    findings.push(format!("{path}:{number}: there is no `{link}`"));
                }
            }
        }
    }
    findings
}

fn link_resolves(tree: &Tree, from: &str, link: &str) -> bool {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() { Some(from.to_owned()) } else { resolve_path(from, file) };
    target.is_some_and(|target| match anchor {
        "" => tree.contains(&target),
        _ => tree.text(&target).is_some_and(|text| anchors(text).any(|it| it == anchor)),
    })
}

/// The numbered lines of a page, without its code blocks.
fn unfenced_lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut is_fenced = false;
    (1..).zip(text.lines()).filter(move |(_, line)| {
        is_fenced ^= line.trim_start().starts_with("```");
        !is_fenced
    })
}

/// The anchors that Markdown renderers derive from the headings of a page.
fn anchors(text: &str) -> impl Iterator<Item = String> {
    unfenced_lines(text).filter(|(_, line)| line.starts_with('#')).map(|(_, line)| {
        let heading = line.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        heading.replace(|c: char| !c.is_alphanumeric() && !"-_".contains(c), "")
    })
}

/// The index links to every page of the manual. The recipes have their own.
fn pages_are_indexed(tree: &Tree) -> Findings {
    let index = tree.text("docs/README.md").expect("the manual has an index");
    let pages = tree.ending_in(&[".md"]).filter_map(|(path, _)| path.strip_prefix("docs/"));
    pages
        .filter(|page| page.matches('/').count() < 2 && *page != "README.md")
        .filter(|page| !links(index).any(|link| link == *page))
        .map(|page| format!("docs/README.md: link to `{page}`"))
        .collect()
}

/// Targets of the inline links in a line of Markdown.
fn links(line: &str) -> impl Iterator<Item = &str> {
    line.split("](").skip(1).filter_map(|rest| rest.split([')', ' ']).next())
}

/// Resolves a relative link in the file `from`. Returns `None` if the link leaves the repository.
fn resolve_path(from: &str, link: &str) -> Option<String> {
    let mut parts: Vec<&str> = from.split('/').collect();
    parts.pop();
    for part in link.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()?),
            name => parts.push(name),
        }
    }
    Some(parts.join("/"))
}

/// No file contains a marker of unfinished work.
fn no_unfinished_markers(tree: &Tree) -> Findings {
    // The markers are split so that this file does not match them.
    let words =
        [concat!("TO", "DO"), concat!("FIX", "ME"), concat!("X", "XX"), concat!("HA", "CK")];
    let macros = [concat!("to", "do!"), concat!("unimple", "mented!")];
    let mut findings = Findings::new();
    for (path, text) in tree.ending_in(&SOURCE_SUFFIXES) {
        for (number, line) in (1..).zip(text.lines()) {
            let mut tokens = line.split(|c: char| !c.is_alphanumeric() && c != '_');
            let mark = macros.into_iter().find(|name| line.contains(name));
            if let Some(mark) = mark.or_else(|| tokens.find(|token| words.contains(token))) {
                findings.push(format!("{path}:{number}: finish it, or delete `{mark}`"));
            }
        }
    }
    findings
}

/// The reading path stays short, and each of its steps names functions that its files have.
fn reading_path_holds(tree: &Tree) -> Findings {
    let page = tree.text(ARCHITECTURE).unwrap_or_default();
    let parts: Vec<_> = page.split("\n## ").filter(|it| it.starts_with("Read ")).collect();
    assert!(!parts.is_empty(), "the headings of the path begin with `Read`");
    parts.into_iter().flat_map(|section| part_of_path_holds(tree, section)).collect()
}

fn part_of_path_holds(tree: &Tree, section: &str) -> Findings {
    const LINES_MAX: usize = 2_500;
    let sources = |text| -> BTreeSet<&str> {
        let links = links(text).filter(|link| link.ends_with(".rs"));
        links.filter_map(|link| tree.text(&resolve_path(ARCHITECTURE, link)?)).collect()
    };
    let mut findings = Findings::new();
    for cell in section.lines().filter_map(|row| row.split('|').nth(2)) {
        for name in cell.split('`').skip(1).step_by(2).filter_map(|it| it.rsplit(':').next()) {
            if !sources(cell).iter().any(|text| text.contains(&format!("fn {name}("))) {
                findings.push(format!("{ARCHITECTURE}: `{name}` is not in the linked file"));
            }
        }
    }
    let lines: usize = sources(section).iter().map(|text| text.lines().count()).sum();
    if lines > LINES_MAX {
        findings
            .push(format!("{ARCHITECTURE}: the reading path has {lines} lines; keep {LINES_MAX}"));
    }
    findings
}

#[test]
fn the_reading_path_is_short_and_true() {
    assert_holds(reading_path_holds);
}

#[test]
fn finds_a_long_and_outdated_reading_path() {
    let page = "# A\n## Read first\n## Read next\n| 1 | `A::new` and `gone` in [a](../../a.rs) | `text` |\n";
    let source = "fn new() {}\n".repeat(2_501);
    assert_finds(
        reading_path_holds,
        &[(ARCHITECTURE, page), ("a.rs", &source)],
        &["`gone`", "2501"],
    );
}

#[test]
fn every_link_resolves() {
    assert_holds(links_resolve);
}

#[test]
fn finds_broken_links() {
    let manual = "[up](../README.md#start) [gone](gone.md), [out](../../x) [web](https://x/y)\n\
                  ```\n[code](nowhere)\n```\n[here](#here) [folder](.) ![image](img/a.png \"A\")";
    assert_finds(
        links_resolve,
        &[("README.md", "## `Start`\n[docs](docs)"), ("docs/manual.md", manual)],
        &["`gone.md`", "`../../x`", "`#here`", "docs/manual.md:5: there is no `img/a.png`"],
    );
}

#[test]
fn the_index_lists_every_page() {
    assert_holds(pages_are_indexed);
}

#[test]
fn finds_a_page_that_the_index_does_not_list() {
    let files = [("docs/README.md", "[a](x/a.md)"), ("docs/x/a.md", ""), ("docs/x/b.md", "")];
    assert_finds(pages_are_indexed, &files, &["`x/b.md`"]);
}

#[test]
fn no_file_is_left_unfinished() {
    assert_holds(no_unfinished_markers);
}

#[test]
fn finds_markers_of_unfinished_work() {
    let code = format!(
        "fn f() {{\n    {}()\n}}\n// {}: later\n",
        concat!("to", "do!"),
        concat!("X", "XX")
    );
    assert_finds(
        no_unfinished_markers,
        &[
            ("a.rs", &code),
            ("b.md", "mktemp name.XXXXXX and todo lists are fine"),
            ("c.sh", concat!("# FIX", "ME")),
        ],
        &["a.rs:2", "a.rs:4", "c.sh:1"],
    );
}
