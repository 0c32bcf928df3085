//! `lockout`, and what a file cannot combine with it or with billing days.

use super::{accepted, only_error};

#[test]
fn every_time_of_a_lockout_is_part_of_the_fingerprint_and_is_written_back() {
    let lines = [
        "",
        "lockout = '1m'",
        "lockout = ['1m', '1h']",
        "lockout = ['1m', '1h']\nlockout_forget_after = '2h'",
    ];
    let fingerprints = lines.map(|line| {
        let plan = accepted(&format!("[[limit]]\nname = 'a'\nrate = '5/h'\n{line}")).plan;
        assert_eq!(accepted(&crate::write_limits(&plan)).plan.fingerprint(), plan.fingerprint());
        plan.fingerprint()
    });
    assert_eq!(compact::SortedSet::from(fingerprints).len(), lines.len());
}

#[test]
fn what_cannot_work_is_refused() {
    let nine = format!("rate = '5/h'\nlockout = {:?}", ["1m"; 9]);
    for (lines, expected) in [
        ("concurrency = 5\nlockout = '1m'", "only reserved"),
        ("unlimited = true\nlockout = '1m'", "counts nothing"),
        ("rate = '5/h'\nlockout = ['1h', '1m']", "shortest first"),
        ("rate = '5/h'\nlockout = '500ms'", "from `1s`"),
        (&nine, "1 to 8 steps"),
        ("rate = '5/h'\nlockout_forget_after = '1h'", "without a lockout"),
        ("rate = '5/h'\nlockout = '1m'\nlockout_forget_after = '1h'", "nothing to forget"),
        ("rate = '5/h'\nlockout = ['1s', '2s']\nlockout_forget_after = '1h'", "`2000s`"),
        ("rate = '5/h'\ncustomers = 'c.csv'\ncolumns = { billing_day = 'd' }", "monthly or yearly"),
        ("rate = '5/h'\ndeny_in_overrides = true", "without a table"),
    ] {
        let (line, message) = only_error(&format!("[[limit]]\nname = 'a'\n{lines}"));
        assert!(line.is_some() && message.contains(expected), "{message}\n{lines}");
    }
}
