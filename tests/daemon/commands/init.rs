//! `rlnode init` fits its file to the fleet, and the manual describes that file.

use std::fs;

use markers::{block, rows};
use testkit::{run, run_in};

const ACCURACY: &str = include_str!("../../../docs/reference/accuracy.md");
const CHOOSING: &str = include_str!("../../../docs/guide/choosing.md");
const EDGE_HOSTS: &str = include_str!("../../../docs/guide/edge-hosts.md");

/// The file for `rate` and this many names in `--peer`. It must get no warning.
#[track_caller]
fn written(rate: &str, peers: usize) -> String {
    let peers: Vec<_> = (1..=peers).map(|host| format!("edge-{host}")).collect();
    let ended = run(&["init", "-o", "-", "--limit", rate, "--peer", &peers.join(",")]);
    assert!(ended.code == Some(0) && ended.stderr.is_empty(), "{ended:?}");
    ended.stdout
}

/// With the whole burst as its overdraft, `5/min` passed 25 requests on five hosts.
#[test]
fn the_overdraft_fits_the_rate_and_the_hosts() {
    for (rate, peers, overdraft, passes_late) in [
        ("5/min", 5, 1, false),
        ("5/min", 3, 1, false),
        ("5/15m", 2, 1, false),
        ("10/min", 5, 1, false),
        ("24/min", 2, 2, false),
        ("10/s", 64, 8, true),
        ("100/min", 64, 1, true),
        ("100/h", 26, 4, false),
        ("30/min", 2, 8, true),
        // One name can stand for many hosts.
        ("30/min", 1, 2, true),
    ] {
        let file = written(rate, peers);
        let text = crate::recommended::settings(&file);
        assert!(text.starts_with(&format!("overdraft = {overdraft}\nevict = true\n")), "{text}");
        assert_eq!(text.contains("\nwhen_late = \"allow\"\n"), passes_late, "{text}");
    }
}

#[test]
fn the_guide_shows_the_settings_that_init_writes() {
    let settings = |text: &str| -> Vec<String> {
        let lines = text.lines().filter(|line| !line.contains("# add for"));
        let bare = lines.map(|line| line.split('#').next().unwrap().trim().to_owned());
        bare.filter(|line| !line.is_empty()).collect()
    };
    let file = block(EDGE_HOSTS, "toml", "In cluster.toml");
    let (shown, _) = file.split_once("# add everything below").unwrap();
    assert_eq!(settings(shown), settings(&written("100/min", 5)));
}

#[test]
fn the_manual_has_the_figures_of_explain() {
    let folder = tempfile::tempdir().unwrap();
    for row in rows(ACCURACY, "fleets") {
        let cells: Vec<_> = row.iter().map(|cell| cell.replace(',', "")).collect();
        let [members, overdraft, price, late_price, wait, ceiling] = cells.try_into().unwrap();
        let text = written("100/min", members.parse().unwrap());
        fs::write(folder.path().join("cluster.toml"), text).unwrap();
        let ended =
            run_in(folder.path(), &["explain", "per-key", "--verbose", "--config", "cluster.toml"]);
        for want in [
            "accuracy      each node may use its overdraft".to_owned(),
            format!("admits {overdraft} units of a key"),
            format!("at once can get {price} units more"),
            format!("key can get {late_price} units more than the limit, and then waits {wait} "),
            format!("x t + {ceiling} in any window"),
        ] {
            assert!(ended.stdout.contains(&want), "no `{want}` in {ended:?}");
        }
    }
}

/// What `rlnode explain` says of the limit in the file for five hosts, after these further lines.
#[track_caller]
fn explained(lines: &str) -> String {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let text = written("100/min", 5) + lines;
    fs::write(folder.path().join("cluster.toml"), text).expect("a writable folder");
    let ended =
        run_in(folder.path(), &["explain", "per-key", "--verbose", "--config", "cluster.toml"]);
    assert_eq!(ended.code, Some(0), "{ended:?}");
    ended.stdout
}

/// The number that begins `text`, with or without the word "about" before it.
#[track_caller]
fn leading_number(text: &str) -> u64 {
    let word = text.split_whitespace().find(|word| *word != "about");
    word.and_then(|word| word.parse().ok()).unwrap_or_else(|| panic!("no number begins {text}"))
}

/// The worst attacks change whenever the simulator's search stores a better one.
#[test]
fn the_table_of_modes_has_the_figures_of_explain() {
    const BURST: u64 = 100;
    let exact =
        "exact = true\n[exact]\nvoters = [\"edge-1\", \"edge-2\", \"edge-3\"]\ndir = \"votes\"\n";
    let modes = ["", "overdraft = 8\n", "overdraft = 0\n", exact];
    let rows = rows(CHOOSING, "modes");
    assert_eq!(rows.len(), modes.len());
    for (row, mode) in rows.into_iter().zip(modes) {
        let output = explained(mode);
        // An exact limit has no such line, because no attack gains anything.
        let excess =
            output.split_once("  worst found:").map_or(0, |(_, rest)| leading_number(rest));
        assert_eq!(leading_number(row[2]), BURST + excess, "{row:?}\n{output}");
        let (_, at_most) = output.split_once("\n  worst case ").expect("the line `worst case`");
        assert_eq!(leading_number(row[3]), leading_number(at_most), "{row:?}\n{output}");
    }
}

#[test]
fn the_guide_shows_the_lines_that_explain_prints() {
    let command = "$ rlnode explain per-key --config cluster.toml\n";
    let shown = block(CHOOSING, "console", "explain").strip_prefix(command).expect(command);
    let output = explained("");
    for line in shown.lines().filter(|line| *line != "...") {
        assert!(output.lines().any(|printed| printed == line), "no `{line}` in {output}");
    }
}
