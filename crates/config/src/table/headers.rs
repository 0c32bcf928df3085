//! `headers`: selects the rate limit headers that a gateway's clients receive.

use crate::dialect::{Dialect, Dialects};
use crate::syntax::error::{Problems, quoted};
use crate::syntax::section::ConfigSection;

/// Turns off all of these headers except `Retry-After`.
const NONE: &str = "none";

pub(crate) fn read_headers(top: &mut ConfigSection<'_, '_>, problems: &mut Problems) -> Dialects {
    let Some(words) = top.take_strings("headers", problems) else { return Dialects::default() };
    let mut dialects = Dialects::NONE;
    for word in &words {
        let text = *word.get_ref();
        let found = Dialect::ALL.into_iter().find(|dialect| dialect.as_str() == text);
        let problem = match found {
            None if text == NONE && words.len() == 1 => continue,
            None if text == NONE => format!("`{NONE}` cannot be combined with other values"),
            None => {
                let known = Dialect::ALL.map(|dialect| format!("`{}`", dialect.as_str()));
                let known = known.join(", ");
                format!("unknown value {} for `headers`; write {known} or `{NONE}`", quoted(text))
            }
            Some(dialect) if dialects.has(dialect) => {
                format!("`headers` has `{text}` twice; drop one")
            }
            Some(dialect) => {
                let is_conflict = |it: &Dialect| dialects.has(*it) && it.conflicts_with(dialect);
                let Some(other) = Dialect::ALL.into_iter().find(is_conflict) else {
                    dialects = dialects.with(dialect);
                    continue;
                };
                let other = other.as_str();
                format!("`{text}` and `{other}` give the same headers another meaning; choose one")
            }
        };
        problems.add(&word.span(), problem);
    }
    dialects
}

/// Whether the headers describe the `limit`.
pub(super) fn read_limit_headers(
    limit: &mut ConfigSection<'_, '_>,
    problems: &mut Problems,
) -> bool {
    let Some(value) = limit.take("headers") else { return true };
    let has_headers = value.get_ref().as_bool();
    if has_headers.is_none() {
        let message = "`headers` takes a boolean in a limit, and the choice of headers belongs at the \
                       top of the file; to leave this limit out of them, write it like `headers = false`";
        problems.add(&value.span(), message);
    }
    has_headers.unwrap_or(true)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use client::internals::Environment;

    use super::*;
    use crate::{HostContext, parse};

    fn read(line: &str) -> Result<Dialects, String> {
        let node = HostContext { name: "n".to_owned(), environment: Environment::default() };
        let text = format!("{line}\n[[limit]]\nname = \"a\"\nrate = \"1/s\"\n");
        let config = parse(text.as_bytes(), Path::new("f.toml"), &node);
        config.map(|config| config.live.headers).map_err(|errors| errors.to_string())
    }

    #[test]
    fn the_file_chooses_dialects() {
        let both = Dialects::NONE.with(Dialect::XRateLimit).with(Dialect::RateLimit);
        assert_eq!(read(""), Ok(both));
        assert_eq!(read("headers = [\"ratelimit\", \"x-ratelimit\"]"), Ok(both));
        assert_eq!(read("headers = \"none\""), Ok(Dialects::NONE));
        for dialect in Dialect::ALL {
            let line = format!("headers = \"{}\"", dialect.as_str());
            assert_eq!(read(&line), Ok(Dialects::NONE.with(dialect)));
        }
    }

    #[test]
    fn a_dialect_in_a_limit_is_sent_to_the_top_of_the_file() {
        let error = read("[[limit]]\nname = 'b'\nrate = '1/s'\nheaders = 'none'").unwrap_err();
        assert!(error.contains("f.toml:4:") && error.contains("top of the file"), "{error}");
    }

    #[test]
    fn dialects_that_contradict_each_other_are_refused() {
        for (line, want) in [
            ("headers = \"ietf\"", "unknown value `ietf` for `headers`; write `x-ratelimit`, "),
            ("headers = [\"none\", \"ratelimit\"]", "`none` cannot be combined with other values"),
            ("headers = [\"ratelimit\", \"ratelimit\"]", "`headers` has `ratelimit` twice"),
            (
                "headers = [\"ratelimit-06\", \"ratelimit\"]",
                "give the same headers another meaning",
            ),
            ("headers = [\"x-ratelimit\", \"x-ratelimit-delta\"]", "another meaning; choose one"),
            ("headers = []", "`headers` is empty"),
            ("headers = 6", "a list of strings"),
        ] {
            let error = read(line).expect_err(line);
            assert!(error.contains(want), "{line}: {error}");
        }
    }
}
