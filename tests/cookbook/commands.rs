//! Runs the commands of `docs/guide/reservations.md` against a real node.

use std::collections::BTreeMap;

use testkit::{Config, Node, run};

const PAGE: &str = include_str!("../../docs/guide/reservations.md");

/// Joins the page's code blocks in `language`.
fn blocks(language: &str) -> String {
    markers::blocks_in(PAGE, language).map(|block| block.text).collect()
}

fn reservation_id(output: &str) -> Option<&str> {
    output.lines().find_map(|line| line.strip_prefix("reservation ")?.split(' ').next())
}

/// The clauses of `output`, without those that depend on the time of the run.
fn clauses(output: &str) -> Vec<&str> {
    let is_timed = |it: &str| it.starts_with("full again in") || it.starts_with("would pass in");
    output.lines().flat_map(|line| line.split("; ")).filter(|it| !is_timed(it)).collect()
}

#[test]
fn the_reservations_print_what_the_guide_shows() {
    let node = Node::start(&Config::new(&blocks("toml")));
    let address = node.http().to_string();
    let session = blocks("console");
    let mut real_ids: BTreeMap<&str, String> = BTreeMap::new();
    for step in session.split("$ rlnode ").skip(1) {
        let (command, shown) = step.split_once('\n').expect("a command has output");
        let words = command.split(' ').map(|it| real_ids.get(it).map_or(it, String::as_str));
        let words: Vec<_> = words.chain(["--addr", address.as_str(), "--timeout", "10s"]).collect();
        let mut printed = run(&words).stdout;
        if let Some(shown_id) = reservation_id(shown) {
            let real_id = reservation_id(&printed).expect(command).to_owned();
            printed = printed.replace(&real_id, shown_id);
            real_ids.insert(shown_id, real_id);
        }
        assert_eq!(clauses(&printed), clauses(shown), "{command}");
    }
    assert!(real_ids.len() >= 4, "{real_ids:?}");
}
