//! Hides listed keys in the line that an error shows, because the errors of a start reach the log.
//!
//! The file may not be valid TOML, so this reads only as much syntax as it must. If in doubt, it
//! hides too much.

const KEYS: &str = "keys";

/// Returns `line` with a `*` for each character of a key. `before` is the text above the line.
pub(super) fn hide_keys(before: &str, line: &str) -> String {
    // A list begins at the last line that names a setting or a table.
    let first = before.lines().rev().find(|it| begins_item(it)).filter(|_| !begins_item(line));
    let mut is_in_list = first.is_some_and(|it| list_start(it).is_some() && !is_closed(it));
    let start = list_start(line);
    let mut shown = String::with_capacity(line.len());
    for (at, character) in line.char_indices() {
        is_in_list |= Some(at) == start;
        let is_key = character.is_alphanumeric() || "-_.+/:@~%=$!*&".contains(character);
        shown.push(if is_in_list && is_key { '*' } else { character });
    }
    shown
}

/// The offset after `keys =`, in any of TOML's spellings.
fn list_start(line: &str) -> Option<usize> {
    line.match_indices(KEYS).find_map(|(at, _)| {
        let is_whole = !line[..at].ends_with(|it: char| it.is_alphanumeric() || it == '_');
        let rest = line[at + KEYS.len()..].trim_start_matches(['"', '\'', ' ', '\t']);
        let value = rest.strip_prefix(['=', ':']).filter(|_| is_whole)?;
        Some(line.len() - value.len())
    })
}

fn begins_item(line: &str) -> bool {
    let line = line.trim_start();
    let after_name =
        line.trim_start_matches(|it: char| it.is_ascii_alphanumeric() || "_-. ".contains(it));
    line.starts_with('[') || after_name.starts_with('=') || list_start(line).is_some()
}

fn is_closed(line: &str) -> bool {
    line.trim_end().ends_with(']')
}

#[cfg(test)]
mod tests {
    use super::*;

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
            ("", "show_keys = yes", "show_keys = yes"),
        ] {
            assert_eq!(hide_keys(before, line), want);
        }
    }
}
