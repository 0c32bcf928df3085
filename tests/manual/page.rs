//! Finds the pages of the manual, and their code blocks.

use std::fmt;
use std::fs;
use std::path::Path;

/// A Markdown file.
#[derive(Debug)]
pub(crate) struct Page {
    /// Relative to the repository.
    pub(crate) path: String,
    pub(crate) blocks: Vec<Block>,
}

/// A fenced code block. It displays as its path and line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Block {
    path: String,
    line: usize,
    /// The nearest heading above, without its `#`.
    pub(crate) heading: String,
    pub(crate) language: String,
    pub(crate) text: String,
}

/// A command of a `console` block, and the output that follows it.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Step {
    pub(crate) command: String,
    pub(crate) shown: String,
}

impl Page {
    /// Reads the README, and every page that describes tasks.
    pub(crate) fn all() -> Vec<Self> {
        let mut paths = vec!["README.md".to_owned()];
        for folder in ["docs/guide", "docs/connect", "docs/operate"] {
            find_pages(folder, &mut paths);
        }
        paths.sort();
        paths.iter().map(|path| Self::read(path)).collect()
    }

    pub(crate) fn read(path: &str) -> Self {
        Self::parse(path, &fs::read_to_string(Path::new(REPOSITORY).join(path)).expect(path))
    }

    pub(crate) fn parse(path: &str, markdown: &str) -> Self {
        let mut blocks = Vec::new();
        let mut heading = "";
        let mut lines = markdown.lines().zip(1..);
        while let Some((text, line)) = lines.next() {
            if text.starts_with('#') {
                heading = text.trim_start_matches(['#', ' ']);
            }
            // A block in a list or in a warning's box has the margin of its fence on every line.
            let Some((margin, language)) = text.split_once("```") else { continue };
            if !margin.chars().all(|it| matches!(it, ' ' | '>')) {
                continue;
            }
            let code = lines.by_ref().map(|(text, _)| text.get(margin.len()..).unwrap_or(""));
            let code = code.take_while(|text| *text != "```");
            blocks.push(Block {
                path: path.to_owned(),
                line,
                heading: heading.to_owned(),
                language: language.to_owned(),
                text: code.flat_map(|text| [text, "\n"]).collect(),
            });
        }
        Self { path: path.to_owned(), blocks }
    }

    pub(crate) fn blocks_in(&self, language: &str) -> impl Iterator<Item = &Block> {
        self.blocks.iter().filter(move |block| block.language == language)
    }

    /// The text of the first block in `language` under `heading`.
    #[track_caller]
    pub(crate) fn code(&self, heading: &str, language: &str) -> String {
        let block = self.blocks_in(language).find(|block| block.heading == heading);
        let Some(block) = block else { panic!("{}: no `{language}` under `{heading}`", self.path) };
        block.text.clone()
    }
}

impl Block {
    /// Splits a `console` block at its prompts.
    pub(crate) fn steps(&self) -> Vec<Step> {
        let mut steps = Vec::<Step>::new();
        for line in self.text.split_inclusive('\n') {
            if let Some(command) = line.strip_prefix("$ ") {
                steps.push(Step { command: command.to_owned(), shown: String::new() });
                continue;
            }
            let Some(step) = steps.last_mut() else { panic!("{self}: begin with `$ `") };
            let is_continued = step.command.ends_with("\\\n");
            if is_continued { &mut step.command } else { &mut step.shown }.push_str(line);
        }
        steps
    }
}

impl fmt::Display for Block {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{}", self.path, self.line)
    }
}

fn find_pages(folder: &str, paths: &mut Vec<String>) {
    for entry in fs::read_dir(Path::new(REPOSITORY).join(folder)).expect(folder) {
        let entry = entry.expect("a readable folder");
        let path = format!("{folder}/{}", entry.file_name().display());
        if entry.path().is_dir() {
            find_pages(&path, paths);
        } else if entry.path().extension().is_some_and(|it| it == "md") {
            paths.push(path);
        }
    }
}

pub(crate) const REPOSITORY: &str = env!("CARGO_MANIFEST_DIR");

#[test]
fn reads_a_session_in_a_list() {
    let markdown =
        "## Task\n1. Run:\n\n   ```console\n   $ a \\\n     b\n   # c\n\n   $ d\n   ```\n";
    let page = Page::parse("a.md", markdown);
    let [block] = &page.blocks[..] else { panic!("{page:?}") };
    assert_eq!(format!("{block} {}", block.heading), "a.md:4 Task");
    let step = |command: &str, shown: &str| Step { command: command.into(), shown: shown.into() };
    assert_eq!(block.steps(), [step("a \\\n  b\n", "# c\n\n"), step("d\n", "")]);
}
