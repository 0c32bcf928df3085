//! Says what the terms in the text of `rlnode explain` mean.

use super::columns::align;

/// The words by which a text uses a term, the term, and its meaning.
const TERMS: &[[&str; 3]] = &[
    [" x t", "t", "any length of time; `100 + 10/s x t` allows 150 in 5 s"],
    [
        "its share",
        "share",
        "the part of a key's remaining units that one member may admit on its own",
    ],
    [
        "for `share`",
        "`share`",
        "the reason of a denial if units were left, but the peers had not answered yet",
    ],
    ["opt in", "opt in", "a caller says that it can wait for as long as the peers need"],
    ["skipped", "skipped", "the other members stop waiting for a peer whose answer is overdue"],
    ["forgets", "forget", "stop counting a missing member, and take over its part of each limit"],
    ["isolated", "isolated", "cut off from the majority of the members"],
    [
        "partition quota",
        "partition quota",
        "n of N members that still reach each other may use n/N of a limit",
    ],
    [
        "overdraft",
        "overdraft",
        "what each member admits without asking, unless members compete for the key",
    ],
    [
        "voters",
        "voters",
        "the members that store the usage of exact limits, and elect a leader with Raft",
    ],
    ["overshoot", "overshoot", "what a cluster admits above the limit"],
    ["ceiling", "ceiling", "a proven bound on what a cluster admits above the limit"],
    [
        "worst found",
        "worst found",
        "the most that a simulated attack got above the limit; it is no forecast",
    ],
    [", scenario `", "scenario, seed", "they name the run of the simulator that found this attack"],
];

/// Returns a paragraph about the terms that `text` uses, or nothing if it uses none.
pub(super) fn format_terms(text: &str) -> String {
    let used = TERMS.iter().filter(|[words, ..]| text.contains(words));
    let rows: Vec<_> =
        used.map(|&[_, term, meaning]| vec![term.to_owned(), meaning.to_owned()]).collect();
    if rows.is_empty() {
        return String::new();
    }
    format!("\nTerms:\n{}", align("  ", &rows, &[]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn explains_only_the_terms_that_the_text_uses() {
        assert_eq!(format_terms("lets through  everything"), "");
        let want = "\nTerms:\n  overshoot  what a cluster admits above the limit\n";
        assert_eq!(format_terms("not proven:   the overshoot of a cluster"), want);
    }
}
