//! Hides keys and tokens in the line that an error shows, because the error of a failed start
//! reaches the log.
//!
//! The file may not be valid TOML, so this reads only as much syntax as it must. If in doubt, it
//! hides too much.

use limiter::internals::bare_pattern;

/// Only so much of a name counts.
const NAME_BYTES_MAX: usize = 32;
/// A shorter word is too easy to guess to be a secret.
const SECRET_CHARS_MIN: usize = 9;
/// No token is shorter.
const TOKEN_CHARS_MIN: usize = 16;

/// A list that may have keys.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SecretList {
    /// `keys`, a list whose name is a slip for that, or a setting that is named like a credential.
    Keys,
    /// `ips`, where a key lands by mistake.
    Addresses,
}

/// Returns `line` with a `*` for each character of a key. `before` is the text above the line.
pub(crate) fn hide_keys(before: &str, line: &str) -> String {
    // A list begins at the last line that names a setting or a table.
    let first = before.lines().rev().find(|it| begins_item(it)).filter(|_| !begins_item(line));
    let mut list = first.filter(|it| !is_closed(it)).and_then(last_list);
    let mut starts = list_starts(line).peekable();
    let (mut shown, mut hides_word) = (String::with_capacity(line.len()), None);
    for (at, character) in line.char_indices() {
        // The rest of a line stays hidden after `keys`, because its end is uncertain.
        if let Some((_, next)) = starts.next_if(|(start, _)| *start <= at) {
            list = list.filter(|it| *it == SecretList::Keys).or(Some(next));
            hides_word = None;
        }
        let word = || line[at..].split(|it| !is_in_word(it)).next().unwrap_or("");
        let is_hidden = || match list {
            Some(SecretList::Keys) => true,
            Some(SecretList::Addresses) => !resembles_address(word()),
            None => resembles_token(word()),
        };
        hides_word = is_in_word(character).then(|| hides_word.unwrap_or_else(is_hidden));
        shown.push(if hides_word == Some(true) { '*' } else { character });
    }
    shown
}

/// Returns `message` with `***` for each word that `is_foreign` and could be a secret. A short word
/// cannot, and neither can a name like those of the settings.
pub fn hide_secrets(message: &str, is_foreign: impl Fn(&str) -> bool) -> String {
    let (mut shown, mut rest) = (String::with_capacity(message.len()), message);
    while let Some(start) = rest.find(is_in_word) {
        let end = rest[start..].find(|it| !is_in_word(it)).map_or(rest.len(), |len| start + len);
        let word = &rest[start..end];
        let is_name =
            word.trim_end_matches([':', '.']).chars().all(|it| matches!(it, 'a'..='z' | '_'));
        // A message cuts a long value, so only the start of a word counts.
        let head = word.char_indices().nth(SECRET_CHARS_MIN - 1).map(|(at, it)| at + it.len_utf8());
        let is_hidden = !is_name && head.is_some_and(|len| is_foreign(&word[..len]));
        shown.extend([&rest[..start], if is_hidden { "***" } else { word }]);
        rest = &rest[end..];
    }
    shown + rest
}

fn is_in_word(character: char) -> bool {
    character.is_alphanumeric() || "-_.+/:@~%=$!*&".contains(character)
}

/// Whether `word` is a UUID, or has a long run that mixes letters and digits, unlike a name.
pub(super) fn resembles_token(word: &str) -> bool {
    let is_mixed = |run: &str| {
        run.as_bytes().chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit()).count() > 2
    };
    let mut runs = word.split(|it: char| !it.is_ascii_alphanumeric());
    word.split('-').map(str::len).eq([8, 4, 4, 4, 12])
        || runs.any(|run| run.len() >= TOKEN_CHARS_MIN && is_mixed(run))
}

/// Whether `text` is an address or a network, or would be one without a slip.
pub(crate) fn resembles_address(text: &str) -> bool {
    let is_part =
        |it: &str| it.len() <= 5 && it.chars().all(|it| it.is_ascii_hexdigit() || it == '+');
    text.contains(['.', ':']) && text.split(['.', ':', '/', ',', ' ', '[', ']']).all(is_part)
}

fn last_list(line: &str) -> Option<SecretList> {
    list_starts(line).last().map(|(_, list)| list)
}

/// The offset after each `keys =` or `ips =`, in any of TOML's spellings.
fn list_starts(line: &str) -> impl Iterator<Item = (usize, SecretList)> {
    line.match_indices(['=', ':']).filter_map(|(at, _)| {
        let before = line[..at].trim_end_matches(['"', '\'', ' ', '\t']);
        let in_name =
            before.chars().rev().take_while(|it| it.is_ascii_alphanumeric() || *it == '_');
        let name =
            before[before.len() - in_name.take(NAME_BYTES_MAX).count()..].to_ascii_lowercase();
        let is_slip = || name.contains("key") || strsim::damerau_levenshtein(&name, "keys") <= 1;
        let is_list = line[at + 1..].trim_start().starts_with('[');
        let text = line[at + 1..].trim_start().strip_prefix(['"', '\'']);
        let text = text.and_then(|it| it.split(['"', '\'']).next()).unwrap_or_default();
        match name.as_str() {
            "key" if bare_pattern(text.as_bytes()).is_some() => Some((at + 1, SecretList::Keys)),
            "ips" => Some((at + 1, SecretList::Addresses)),
            "original_name" => Some((at + 1, SecretList::Keys)),
            name if name == "keys" || is_list && is_slip() => Some((at + 1, SecretList::Keys)),
            name if ["token", "secret", "password"].iter().any(|it| name.contains(it)) => {
                Some((at + 1, SecretList::Keys))
            }
            _ => None,
        }
    })
}

fn begins_item(line: &str) -> bool {
    let line = line.trim_start();
    let after_name =
        line.trim_start_matches(|it: char| it.is_ascii_alphanumeric() || "_-. ".contains(it));
    line.starts_with('[') || after_name.starts_with('=') || last_list(line).is_some()
}

fn is_closed(line: &str) -> bool {
    line.trim_end().ends_with(']')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_loses_only_long_words_of_the_line_that_are_no_names() {
        let line = r#""sk-live-51" = "10/x" # sync_intervall"#;
        let message = "`sk-live-51`, `10/x` or `sync_intervall`; write `calendar-day`";
        assert_eq!(
            hide_secrets(message, |word| line.contains(word)),
            "`***`, `10/x` or `sync_intervall`; write `calendar-day`"
        );
    }

    #[test]
    fn a_list_is_hidden_on_its_own_line_and_on_the_following_ones() {
        for (before, line, want) in [
            ("", r#"keys = ["sk_1", 'é-2']"#, r#"keys = ["****", '***']"#),
            ("", r#"ban = { "keys"=["a"] }"#, r#"ban = { "keys"=["*"] }"#),
            ("", "keys: [abc", "keys: [***"),
            ("keys = [\n  \"a=\",\n\n", r#"  "b==" "c""#, r#"  "***" "*""#),
            ("keys = [\n  \"a\",\n]\n", r#"rate = "1/x""#, r#"rate = "1/x""#),
            ("keys = [\"a\"]\n", "rate 5", "rate 5"),
            ("ips = [\n", r#"  "10.0.0.300","#, r#"  "10.0.0.300","#),
            ("", r#"ips = ["10.0.0.1", "sk_1"]"#, r#"ips = ["10.0.0.1", "****"]"#),
            ("", r#"kyes = ["sk_1"]"#, r#"kyes = ["****"]"#),
            ("API_Keys = [\n", r#"  "sk_1""#, r#"  "****""#),
            ("", r#"token = "open sesame""#, r#"token = "**** ******""#),
            ("", "admin = 01234abc89abcdef", "admin = ****************"),
            ("", "show_keys = yes", "show_keys = yes"),
        ] {
            assert_eq!(hide_keys(before, line), want);
        }
    }
}
