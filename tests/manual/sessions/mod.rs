//! Runs the `console` blocks against real nodes.
//!
//! Each page has a set-up, which creates the state that its text describes, and lets a [`Reader`]
//! follow the sessions. Every session must be followed, or be in [`RUN_ELSEWHERE`] or [`NOT_RUN`].

mod guide;
mod members;
mod nodes;
mod reader;
mod standalone;
mod terminal;

use std::fs;
use std::path::Path;

use testkit::process::skip;

use crate::page::{Block, Page, REPOSITORY};
use reader::Reader;
use terminal::Terminal;

/// Declares a test for each set-up, and lists the pages, so that none is listed without a test.
macro_rules! set_ups {
    ($($page:literal => $module:ident::$set_up:ident,)*) => {
        const PAGES_WITH_SET_UP: &[&str] = &[$($page),*];
        $(
            #[test]
            fn $set_up() {
                follow_page($page, $module::$set_up);
            }
        )*
    };
}

set_ups! {
    "docs/connect/recipes/README.md" => standalone::recipes,
    "docs/guide/before-production.md" => guide::before_production,
    "docs/guide/exact.md" => guide::exact,
    "docs/guide/how-it-works.md" => guide::how_it_works,
    "docs/guide/lockouts.md" => guide::lockouts,
    "docs/guide/pacing.md" => guide::pacing,
    "docs/guide/policies.md" => guide::policies,
    "docs/operate/cluster.md" => members::cluster,
    "docs/operate/customers.md" => standalone::customers,
    "docs/operate/floods.md" => standalone::floods,
    "docs/operate/keys.md" => standalone::keys,
    "docs/operate/monitoring.md" => members::monitoring,
    "docs/operate/procedures.md" => members::procedures,
    "docs/operate/restart.md" => members::restart,
    "docs/operate/running.md" => standalone::running,
    "docs/operate/security.md" => standalone::security,
    "docs/operate/storage.md" => standalone::storage,
    "docs/operate/troubleshooting.md" => members::troubleshooting,
}

/// The pages whose sessions another test runs, and that test.
const RUN_ELSEWHERE: [(&str, &str); 5] = [
    ("README.md", "tests/daemon/readme.rs"),
    ("docs/connect/envoy-descriptors.md", "tests/daemon/integrations/manual.rs"),
    ("docs/connect/java.md", "tests/daemon/integrations/tls.rs"),
    ("docs/guide/choosing.md", "tests/daemon/commands/init.rs"),
    ("docs/guide/reservations.md", "tests/cookbook/commands.rs"),
];

/// The page and marker of each session that no test runs, and the reason.
const NOT_RUN: [(&str, &str, &str); 6] = [
    ("docs/connect/middleware.md", "response", "needs an application with a middleware"),
    ("docs/connect/recipes/README.md", "flood", "needs a gateway on port 80"),
    ("docs/guide/before-production.md", "overload", "needs an overload"),
    ("docs/guide/login.md", "guesses", "needs a gateway on port 80, and sudo"),
    ("docs/operate/cluster.md", "sampling-status", "its `rlnode status` needs an overload"),
    ("docs/operate/troubleshooting.md", "overload", "needs an overload"),
];

fn follow_page(path: &str, set_up: fn(&mut Reader)) {
    let page = Page::read(path);
    for program in ["curl", "jq", "openssl"] {
        let is_used = page.blocks.iter().any(|block| block.text.contains(program));
        if is_used && !Terminal::without_node().has_program(program) {
            skip(&format!("sessions of the manual: {program} is not installed"));
            return;
        }
    }
    let mut reader = Reader::new(page);
    set_up(&mut reader);
    assert_excused(path, reader.unread());
}

/// Asserts that the page's `unread` sessions are exactly those in [`NOT_RUN`].
#[track_caller]
fn assert_excused<'a>(page: &str, unread: impl Iterator<Item = &'a Block>) {
    let unread: Vec<_> = unread.map(|block| block.marker.as_str()).collect();
    let excused: Vec<_> = NOT_RUN.iter().filter(|it| it.0 == page).map(|it| it.1).collect();
    assert_eq!(
        unread, excused,
        "{page}: follow each session by its marker, or add it to `NOT_RUN`"
    );
}

#[test]
fn no_page_has_a_forgotten_session() {
    for page in Page::all() {
        let path = page.path.as_str();
        if !PAGES_WITH_SET_UP.contains(&path) && !RUN_ELSEWHERE.iter().any(|it| it.0 == path) {
            assert_excused(path, page.blocks_in("console"));
        }
    }
    for (page, test) in RUN_ELSEWHERE {
        let source = fs::read_to_string(Path::new(REPOSITORY).join(test)).expect(test);
        assert!(source.contains(&format!("/{page}\")")), "{test} no longer includes {page}");
    }
}

#[test]
#[should_panic(expected = "a.md: follow each session")]
fn finds_a_forgotten_session() {
    let page = Page::parse("a.md", "```console\n$ rlnode status\n```\n");
    assert_excused(&page.path, page.blocks_in("console"));
}
