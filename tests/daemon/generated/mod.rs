//! The generated parts of the manual are current. Each follows a hand-written head on its page.

mod alerts;
mod commands;

use std::path::Path;
use std::{env, fs};

/// The line that ends the hand-written head of a page.
const MARK: &str = "<!-- The rest is generated. Renew it with: \
                    RLNODE_WRITE_MANUAL=1 cargo test --test daemon generated -->\n";

/// Asserts that `page` ends with `generated`, or makes it so if `RLNODE_WRITE_MANUAL` is set.
#[expect(clippy::disallowed_methods, reason = "a developer sets the variable to renew the pages")]
#[track_caller]
fn assert_current(page: &str, generated: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(page);
    let text = fs::read_to_string(&path).expect("the page exists");
    let Some((head, rest)) = text.split_once(MARK) else { panic!("{page} lacks the line {MARK}") };
    if rest == generated {
        return;
    }
    assert!(
        env::var_os("RLNODE_WRITE_MANUAL").is_some(),
        "{page} is out of date; renew it with `RLNODE_WRITE_MANUAL=1 cargo test --test daemon \
         generated`\nthe first lines that differ: {:?}",
        rest.lines().zip(generated.lines()).find(|(old, new)| old != new),
    );
    fs::write(&path, [head, MARK, generated].concat()).expect("the page is writable");
}

/// Markdown that shows `text` as it is. Only its spans in backticks keep their meaning.
fn escape(text: &str) -> String {
    assert!(text.matches('`').count().is_multiple_of(2), "a backtick lacks its partner: {text}");
    let mut markdown = String::new();
    let mut is_code = false;
    for character in text.chars() {
        is_code ^= character == '`';
        // An underscore after a letter cannot begin an emphasis.
        let is_markup = "\\<[*&~".contains(character)
            || character == '_' && !markdown.ends_with(char::is_alphanumeric);
        if is_markup && !is_code {
            markdown.push('\\');
        }
        markdown.push(character);
    }
    markdown
}

/// A table of cells in Markdown, after a blank line.
fn table<const N: usize>(titles: [&str; N], rows: impl Iterator<Item = [String; N]>) -> String {
    let mut markdown = format!("\n| {} |\n|{}\n", titles.join(" | "), "---|".repeat(N));
    for row in rows {
        // A bar ends a cell even between backticks.
        markdown += &format!("| {} |\n", row.map(|cell| cell.replace('|', "\\|")).join(" | "));
    }
    markdown
}

#[test]
fn text_does_not_become_markup() {
    let cell = escape("<A|B> [x] *_z A_B `<A|B> [*]`");
    assert_eq!(
        table(["text"], [[cell]].into_iter()),
        "\n| text |\n|---|\n| \\<A\\|B> \\[x] \\*\\_z A_B `<A\\|B> [*]` |\n"
    );
}
