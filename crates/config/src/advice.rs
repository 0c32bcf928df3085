//! Tells the program's own words in a message from the values of a file.
//!
//! Both stand in backticks, and advice may repeat a value in another form. So this knows all words that
//! advice is made of, and takes any other text for a value. A test finds the words that it lacks.

use crate::file::SCHEMAS;

const UNITS: &str = "ns us ms s m min h d w KiB MiB GiB KB MB GB";
/// The words of advice, beyond those in the names and examples of the settings.
const WORDS: &str = r"
    accuracy all allow as-sent balanced charge deny early evict fast file files gateway host id log_max never none
    normal overflow period query refund return skip split synced units window with_unlisted words
    request.attributes fixed-window leaky-bucket sliding-log sliding-window token-bucket
    x-ratelimit x-ratelimit-delta ratelimit ratelimit-06 ratelimit-12
    ENTRY FILE FOLDER KEY LIMIT NAME PATH --node cookie:NAME header:NAME query:NAME tls://ADDRESS
    M UTC calendar-day calendar-week calendar-month calendar-year
    monday tuesday wednesday thursday friday saturday sunday 2026-03-15 2026-03-15T02:10:00Z 18:30:00+01:00
    0 6 234 567 1000 1-3 1/1 1/1000000 1.2E+15 42.0 0o600 :: ::1 0.0.0.0 192.0.2.0 2001:db8::7
    * ** *** . .. ..; ; _ - / \ # | > %00 %2F %5C //login /café /caf%C3%A9 /users/ /users/* /*.json /v1/auth
    .spoe bots.txt cluster.toml list.txt robots.txt GPTBot curl/*
    grep -i -v user-agent: a-z0-9 ^# cut -d: -f2 sed s/\\( :punct: \)/\1/g jq -r strings";

/// Whether `text`, which a message has in backticks, consists of the program's own words.
pub(crate) fn is_own_text(text: &str) -> bool {
    is_setting(text) || words_of(text).all(is_own_word)
}

/// Whether `text` is a command, or the name or the example of a setting.
pub(crate) fn is_setting(text: &str) -> bool {
    let name = text.trim_matches(['[', ']']);
    let mut settings = SCHEMAS.iter().flat_map(|schema| schema.examples());
    text.starts_with("rlnode ") || settings.any(|(it, example)| it == name || example == text)
}

fn is_own_word(word: &str) -> bool {
    // Advice puts the file's port after an address of its own.
    let with_port = word.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok());
    is_known(word)
        || with_port.is_some_and(|(address, _)| address.is_empty() || is_known(address))
        || is_quantity(word)
}

fn is_known(word: &str) -> bool {
    let examples = SCHEMAS.iter().flat_map(|schema| schema.examples());
    let texts = examples.flat_map(|(name, example)| [name, example]).chain([UNITS, WORDS]);
    texts.flat_map(words_of).any(|it| it == word)
}

/// Whether `word` is like `64GiB` or `10/2s`. Advice computes its bounds and examples.
fn is_quantity(word: &str) -> bool {
    let unit = word.trim_start_matches(|it: char| it.is_ascii_digit() || it == '/');
    word.starts_with(|it: char| it.is_ascii_digit()) && UNITS.split(' ').any(|it| it == unit)
}

fn words_of(text: &str) -> impl Iterator<Item = &str> {
    text.split(|it: char| it.is_whitespace() || "\"'=,[]{}".contains(it))
        .filter(|it| !it.is_empty())
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::*;

    /// The sources of the errors that a file can have.
    const SOURCES: [&str; 10] = [
        "src/customers",
        "src/descriptor",
        "src/file",
        "src/fit",
        "src/lint",
        "src/syntax",
        "src/table",
        "../../limiter/src/model",
        "../../limiter/src/plan",
        "../../core/wire/src/forwarded",
    ];

    /// The texts in backticks that the code under `path` has literally.
    fn quotes_in(path: &Path) -> Vec<String> {
        if let Ok(entries) = fs::read_dir(path) {
            return entries.flat_map(|it| quotes_in(&it.expect("an entry").path())).collect();
        }
        if path.extension().is_none_or(|it| it != "rs") || path.ends_with("tests.rs") {
            return Vec::new();
        }
        let text = fs::read_to_string(path).expect("a source").replace("\\\n", "");
        let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        let is_assertion =
            |line: &str| ["expect(", "assert", "unreachable!"].iter().any(|it| line.contains(it));
        let lines = code.lines().filter(|it| {
            !it.trim_start().starts_with("//") && !it.contains("'`'") && !is_assertion(it)
        });
        let quotes = lines.flat_map(|line| line.split('`').skip(1).step_by(2));
        let is_literal = |it: &&str| !it.replace("{{", "").replace("{ ", "").contains('{');
        quotes.filter(is_literal).map(|it| it.replace("\\\"", "\"").replace("\\\\", "\\")).collect()
    }

    #[test]
    fn all_advice_in_the_sources_is_known() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR"));
        let quotes: Vec<_> = SOURCES.iter().flat_map(|it| quotes_in(&root.join(it))).collect();
        assert!(quotes.len() > 200, "{quotes:?}");
        let unknown = quotes.iter().filter(|it| !is_own_text(it)).flat_map(|it| words_of(it));
        assert_eq!(
            Vec::from_iter(unknown.filter(|it| !is_own_word(it))),
            [""; 0],
            "add to `WORDS`"
        );
    }

    #[test]
    fn a_value_that_resembles_advice_is_not_taken_for_it() {
        for value in
            ["/admin", "10.1.0.0/16", "4711", "4711x", "hook:4711", "rate = \"zqx\"", "1/zqx"]
        {
            assert!(!is_own_text(value), "{value}");
        }
    }
}
