//! Rules for documents: links resolve, and the index lists every page.

use crate::tree::Tree;
use crate::{Findings, assert_finds, assert_holds};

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
