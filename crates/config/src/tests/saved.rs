//! Files as people save, paste and type them give the same result, or a message with the cause.

use super::*;
use crate::syntax::error::WARNINGS_MAX;

#[test]
fn encodings_and_line_ends_do_not_change_the_result() {
    let meaning = |bytes: &[u8]| {
        let config = parse(bytes, Path::new("c.toml"), &node("a")).expect("a valid file");
        let Config { plan, lists, limit_settings, listen, cluster, warnings, .. } = config;
        format!("{:?}", (plan.limits(), lists, limit_settings, listen, cluster, warnings))
    };
    let original = FULL.replace("mallory", "josé");
    let expected = meaning(original.as_bytes());
    for line_end in ["\n", "\r\n", "\r", " \t\n"] {
        for mark in ["", "\u{feff}"] {
            let text = format!("{mark}{}", original.replace('\n', line_end));
            assert_eq!(meaning(text.as_bytes()), expected);
            for to_bytes in [u16::to_le_bytes, u16::to_be_bytes] {
                let marked = format!("\u{feff}{}", original.replace('\n', line_end));
                let bytes: Vec<_> = marked.encode_utf16().flat_map(to_bytes).collect();
                assert_eq!(meaning(&bytes), expected);
            }
        }
    }
}

#[test]
fn an_error_names_the_character_that_causes_it() {
    for (line, cause) in [
        ("endpoint = “GET /a”", "`“` is a curly quote"),
        ("endpoint = \"/a”", "`”` is a curly quote"),
        ("keys = [\"a\\\"\", ‘b’]", "`‘` is a curly quote"),
        ("burst\u{a0}= 5", "a no-break space (U+00A0)"),
        ("burst =\u{a0}5", "a no-break space (U+00A0)"),
        ("\u{3000}burst = 5", "a typographic space (U+3000)"),
        ("burst = 5\u{200b}", "an invisible character (U+200B)"),
        ("\u{feff}[memory]", "a byte order mark"),
        ("```", "code fence"),
        ("burst = 5\rshadow = true", "carriage return"),
        ("keys = \"it’s\" x # “fine”", "this is not toml"),
        ("endpoint = \"get /x\"", "write `GET /x`"),
        ("endpoint = \"GET /x \"", "has a space"),
        ("endpoint = \"GET\u{a0}/x\"", "`GET\\u{a0}/x`"),
        ("when_late = \"Allow\"", "write `deny` or `allow`"),
    ] {
        let (at, message) = only_error(&format!("{ONE_LIMIT}{line}\n"));
        assert!(at == Some(4) && message.contains(cause), "{line}: {at:?} {message}");
    }
}

#[test]
fn a_string_that_is_probably_mistyped_gets_a_warning() {
    for (lines, cause) in [
        ("keys = ['a', 'secret ']", "`keys` has white space"),
        ("[ban]\nkeys = 'secret\u{200b}'", "(U+200B)"),
        ("keys = '“secret”'", "a curly quote"),
        ("keys = 'jose\u{301}'", "an accent"),
        ("keys = 'jos\u{fffd}'", "failed conversion"),
        ("attributes = { rate = ' low' }", "`attributes` has white space"),
        ("attributes = { 'plan ' = 'pro' }", "`attributes` has white space"),
        ("unit = 'requests\u{a0}'", "a no-break space"),
        ("unit = 'Requests'", "write `requests`"),
        ("key = '{tenant}:{IP}'", "write `{ip}`"),
        ("[audit]\ndir = 'audit '", "`dir` has white space"),
        ("[[envoy]]\nkey = 'k'\ndescriptor = 'plan = pro'", "next to the `=`"),
    ] {
        let text = format!("{ONE_LIMIT}{lines}");
        let [warning] = accepted(&text).warnings.try_into().expect(lines);
        assert!(warning.starts_with(&format!("line {}: ", text.lines().count())), "{warning}");
        assert!(warning.contains(cause) && !warning.contains("secret"), "{warning}");
    }
    let plain = "[[limit]]\nname = 'a b'\nrate = ' 1/s '\nkey = '{Tenant}'\nkeys = 'José d’Or'";
    assert_eq!(accepted(plain).warnings, [""; 0]);
}

#[test]
fn warnings_about_strings_beyond_the_bound_are_counted() {
    let keys: Vec<_> = (0..WARNINGS_MAX + 3).map(|n| format!("{n} ")).collect();
    let warnings = accepted(&format!("{ONE_LIMIT}keys = {keys:?}")).warnings;
    assert_eq!(warnings[WARNINGS_MAX..], ["3 more warnings about strings"]);
}
