//! Finds an example in a Markdown page by its marker, so that headings and prose can change freely.
//!
//! A marker is the comment `<!--test:NAME-->`. It stands on the line before a code block or a table,
//! or directly before a code span. A block whose first line is `# NAME` needs no comment.
//!
//! Each lookup panics unless the page has the name exactly once. `packaging/checks/lib.sh` has the
//! lookup for shell scripts.

/// A fenced code block.
#[derive(Debug)]
pub struct Block<'p> {
    /// The line of the opening fence, counted from 1.
    pub line: usize,
    /// The text after the opening fence.
    pub language: &'p str,
    /// The name in the comment before the block.
    pub marker: Option<&'p str>,
    /// The code, without the margin that it has in a list or in a warning's box.
    pub text: String,
}

/// The code of the block `name` in `language`. A first line `# name` is left out.
///
/// The text is leaked, so that callers can mix it with string constants.
#[track_caller]
pub fn block(page: &str, language: &str, name: &str) -> &'static str {
    let label = format!("# {name}\n");
    let found = blocks_in(page, language).filter_map(|block| {
        if block.marker == Some(name) {
            return Some(block.text);
        }
        block.text.strip_prefix(&label).map(str::to_owned)
    });
    only(name, found).leak()
}

/// The cells of the table `name`, without its header.
#[track_caller]
pub fn rows<'p>(page: &'p str, name: &str) -> Vec<Vec<&'p str>> {
    let lines = after_marker(page, name).lines().skip(1).map(str::trim);
    let rows = lines.map_while(|line| line.strip_prefix('|')?.strip_suffix('|')).skip(2);
    let rows: Vec<_> = rows.map(|row| row.split('|').map(str::trim).collect()).collect();
    assert!(!rows.is_empty(), "no table follows the marker `{name}`");
    rows
}

/// The code span `name`, without its backticks.
#[track_caller]
pub fn span<'p>(page: &'p str, name: &str) -> &'p str {
    let span = after_marker(page, name).strip_prefix('`').and_then(|rest| rest.split_once('`'));
    let Some((code, _)) = span else { panic!("no code span follows the marker `{name}`") };
    code
}

/// Every block in `language`, in the page's order.
pub fn blocks_in<'p>(page: &'p str, language: &str) -> impl Iterator<Item = Block<'p>> {
    blocks(page).into_iter().filter(move |block| block.language == language)
}

/// Every block, in the page's order.
pub fn blocks(page: &str) -> Vec<Block<'_>> {
    let mut blocks = Vec::new();
    let mut marker = None;
    let mut lines = page.lines().zip(1..);
    while let Some((text, line)) = lines.next() {
        let content = text.trim_start_matches([' ', '>']);
        if let Some(language) = content.strip_prefix("```") {
            let margin = text.len() - content.len();
            let code = lines.by_ref().map(|(text, _)| text.get(margin..).unwrap_or(""));
            let text = code.take_while(|text| *text != "```").flat_map(|it| [it, "\n"]).collect();
            blocks.push(Block { line, language, marker, text });
        }
        marker = content.strip_prefix("<!--test:").and_then(|rest| rest.strip_suffix("-->"));
    }
    blocks
}

#[track_caller]
fn after_marker<'p>(page: &'p str, name: &str) -> &'p str {
    only(name, page.split(&format!("<!--test:{name}-->")).skip(1))
}

#[track_caller]
fn only<T>(name: &str, found: impl Iterator<Item = T>) -> T {
    let mut found: Vec<_> = found.collect();
    assert!(found.len() == 1, "the page marks {} examples as `{name}`, not one", found.len());
    found.remove(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = "1. Run <!--test:a-->`a`:\n\n   <!--test:b-->\n   ```sh\n   b\n\n     c\n   ```\n\
        ```sh\n# d\ne\n```\n<!--test:f-->\n| x | y |\n|---|---|\n| 1 | |\n\n| z |\n";

    #[test]
    fn finds_each_kind_of_example() {
        assert_eq!(span(PAGE, "a"), "a");
        assert_eq!(block(PAGE, "sh", "b"), "b\n\n  c\n");
        assert_eq!(block(PAGE, "sh", "d"), "e\n");
        assert_eq!(rows(PAGE, "f"), [["1", ""]]);
    }

    #[test]
    #[should_panic(expected = "marks 0 examples as `b`")]
    fn refuses_an_absent_marker() {
        block(PAGE, "toml", "b");
    }

    #[test]
    #[should_panic(expected = "marks 2 examples as `b`")]
    fn refuses_a_repeated_marker() {
        block(&PAGE.repeat(2), "sh", "b");
    }
}
