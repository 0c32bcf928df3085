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
    markdown: String,
}

/// A fenced code block. It displays as its path and line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Block {
    path: String,
    line: usize,
    /// The name in its marker, or empty.
    pub(crate) marker: String,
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
        let blocks = markers::blocks(markdown).into_iter().map(|block| Block {
            path: path.to_owned(),
            line: block.line,
            marker: block.marker.unwrap_or_default().to_owned(),
            language: block.language.to_owned(),
            text: block.text,
        });
        Self { path: path.to_owned(), blocks: blocks.collect(), markdown: markdown.to_owned() }
    }

    pub(crate) fn blocks_in(&self, language: &str) -> impl Iterator<Item = &Block> {
        self.blocks.iter().filter(move |block| block.language == language)
    }

    #[track_caller]
    pub(crate) fn code(&self, language: &str, name: &str) -> &'static str {
        markers::block(&self.markdown, language, name)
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
    let markdown = "1. Run:\n\n   <!--test:task-->\n   ```console\n   $ a \\\n     b\n   # c\n\n   $ d\n   ```\n";
    let page = Page::parse("a.md", markdown);
    let [block] = &page.blocks[..] else { panic!("{page:?}") };
    assert_eq!(format!("{block} {}", block.marker), "a.md:4 task");
    let step = |command: &str, shown: &str| Step { command: command.into(), shown: shown.into() };
    assert_eq!(block.steps(), [step("a \\\n  b\n", "# c\n\n"), step("d\n", "")]);
}
