//! Docs, comments and messages use the terms of docs/glossary.md.

use crate::tree::Tree;
use crate::{Findings, assert_finds, assert_holds};

/// Private words, and the words to write instead.
const PRIVATE: [(&[&str], &str); 15] = [
    (&["whoever", "whom", "nobody", "somebody", "anybody", "everybody"], "who it is"),
    (&["owe", "owes", "owed"], "pending, or backlog"),
    (&["door", "doors"], "listener"),
    (&["asker", "askers"], "client"),
    (&["a life", "its life", "earlier life", "later life", "new life"], "incarnation"),
    (&["a heal", "the heal"], "resync"),
    (&["held check", "held checks"], "deferred check"),
    (&["carried limit", "carried limits"], "per-request limit"),
    (&["in force"], "active"),
    (&["at rest"], "idle"),
    (&["in motion"], "hot"),
    (&["trouble", "weather", "fate", "blip", "blips"], "fault, outage, or link profile"),
    (&["anew"], "again"),
    (&["for want of"], "missing"),
    (&["mend", "mends", "mended"], "fix"),
];

/// The first release wrote these files, or they list the private words.
const EXEMPT: [&str; 2] = ["tests/compatibility/", "tests/house/words.rs"];

/// Files that are checked whole, like the scripts.
const PROSE: [&str; 6] = [".md", ".toml", ".lua", ".py", "openapi.json", ".ci/run"];

fn words_are_plain(tree: &Tree) -> Findings {
    let mut findings = Findings::new();
    for (path, text) in tree.files() {
        let prose = prose_of(path, text);
        let words: Vec<_> = words(&prose).collect();
        for (start, (number, _)) in words.iter().enumerate() {
            let starts_here = |phrase: &&&str| {
                let mut following = words[start..].iter().map(|(_, word)| word);
                phrase.split(' ').all(|it| following.next().is_some_and(|word| word == it))
            };
            for (phrases, plain) in PRIVATE {
                if let Some(phrase) = phrases.iter().find(starts_here) {
                    findings.push(format!("{path}:{number}: instead of `{phrase}`, write {plain}"));
                }
            }
        }
    }
    findings
}

/// The part of a file that the rule covers. Every word keeps its line.
fn prose_of(path: &str, text: &str) -> String {
    let is_in = |roots: &[&str]| roots.iter().any(|root| path.starts_with(root));
    if is_in(&EXEMPT) {
        String::new()
    } else if path.ends_with(".rs") {
        without_code(text)
    } else if is_in(&["scripts/"]) || PROSE.iter().any(|ending| path.ends_with(ending)) {
        text.to_owned()
    } else {
        String::new()
    }
}

#[derive(Clone, Copy)]
enum Token {
    Comment,
    String,
    Code,
}

/// Keeps the comments, strings and line breaks of Rust source.
fn without_code(mut source: &str) -> String {
    let mut kept = String::new();
    while !source.is_empty() {
        let (token, len) = first_token(source);
        let (text, rest) = source.split_at(len);
        match token {
            Token::Comment | Token::String => kept.extend([text, " "]),
            Token::Code => kept.extend(text.matches('\n')),
        }
        source = rest;
    }
    kept
}

/// The kind and length of the token at the start of `source`.
fn first_token(source: &str) -> (Token, usize) {
    if source.starts_with("//") {
        return (Token::Comment, source.find('\n').unwrap_or(source.len()));
    }
    for (open, close) in [("r\"", "\""), ("r#\"", "\"#"), ("r##\"", "\"##")] {
        if let Some(rest) = source.strip_prefix(open) {
            let len = rest.find(close).expect("a raw string ends");
            return (Token::String, open.len() + len + close.len());
        }
    }
    if source.starts_with('"') {
        let (bytes, mut end) = (source.as_bytes(), 1);
        while bytes[end] != b'"' {
            end += if bytes[end] == b'\\' { 2 } else { 1 };
        }
        return (Token::String, end + 1);
    }
    let quote = ["'\"'", "'\\\"'"].into_iter().find(|quote| source.starts_with(quote));
    (Token::Code, quote.map_or_else(|| source.ceil_char_boundary(1), str::len))
}

/// The words of `prose` in lower case, with their lines. A released name keeps the marks that set it
/// apart, as in `` `door` ``, `"door"`, `--door` and `door=udp`, and so matches no private word.
fn words(prose: &str) -> impl Iterator<Item = (usize, String)> {
    (1..).zip(prose.lines()).flat_map(|(number, line)| {
        line.split_whitespace().filter_map(move |word| {
            let is_quoted = word.matches('"').count() >= 2;
            let word = word.replace("\\n", "");
            let word = word.trim_matches(|c| !is_quoted && "\".,;:!?()[]*/#\\".contains(c));
            (!word.is_empty()).then(|| (number, word.trim_end_matches("'s").to_lowercase()))
        })
    })
}

#[test]
fn every_word_is_plain() {
    assert_holds(words_are_plain);
}

#[test]
fn finds_private_words_in_docs_and_accepts_released_names() {
    let page = "Whoever asks.\nThe file is in\nforce. `door`, \"doors\": --door door=udp, indoors";
    assert_finds(words_are_plain, &[("a.md", page)], &["a.md:1", "a.md:2: instead of `in force`"]);
}

#[test]
fn finds_private_words_in_comments_and_messages_but_not_in_code() {
    let code = "let door = '\"'; // It is owed.\nf(door , \"door\", r\"\\\", \"\\\" try anew\");";
    assert_finds(
        words_are_plain,
        &[("a.rs", code)],
        &["a.rs:1: instead of `owed`", "a.rs:2: instead of `anew`"],
    );
}
