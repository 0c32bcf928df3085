//! Records that nodes of the first release wrote (`audit/records`, format 1), read as they were.

use serde_json::Value;
use testkit::run_in;

use crate::pattern;
use crate::promise::{Promises, folder, text};

#[test]
fn records_of_the_first_release_are_read_with_the_same_numbers() {
    let place = tempfile::tempdir().expect("a folder");
    let records = folder().join("audit/records").display().to_string();
    let mut promises =
        Promises::new("the record of what a fleet let through, which nobody can make again");
    let report = |arguments: &[&str]| {
        let ended = run_in(place.path(), &[&["audit", &records], arguments].concat());
        assert_eq!(ended.code, Some(0), "`rlnode audit`: {ended:?}");
        ended.stdout
    };
    let expected = text("audit/report.json");
    promises
        .check("`rlnode audit --json`", &pattern::faults_of_text(&expected, &report(&["--json"])));

    let chosen = report(&["--limit", "per-key", "--keys", "1", "--json"]);
    let chosen: Value = serde_json::from_str(&chosen).expect("JSON");
    let limits = &chosen["clusters"][0]["limits"];
    let shown = (limits.as_array().map(Vec::len), limits[0]["worst"].as_array().map(Vec::len));
    let is_right = shown == (Some(1), Some(1));
    let faults = if is_right { Vec::new() } else { vec![format!("it shows {shown:?}: {chosen}")] };
    promises.check("`--limit` and `--keys` choose what is shown", &faults);
    let words = report(&[]);
    let facts = ["per-key", "log", "shop"].into_iter().filter(|fact| !words.contains(fact));
    let faults: Vec<_> = facts.map(|fact| format!("it does not say `{fact}`: {words}")).collect();
    promises.check("`rlnode audit` in words", &faults);
    promises.assert_kept();
}
