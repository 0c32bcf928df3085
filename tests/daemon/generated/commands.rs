//! The commands and flags in `docs/reference/cli.md`, from the binary's `--help`.

use testkit::run;

use super::{assert_current, escape, table};

/// The command whose options are those that many others share. The page lists them only once.
const WITH_COMMON_OPTIONS: &[&str] = &["key", "bans"];
const CREDENTIALS: &str = "Credentials";

/// A part of a help text, without the line breaks that fit it to a terminal.
#[derive(Debug, PartialEq)]
enum Block {
    Paragraph(String),
    Usage(Vec<String>),
    List { title: String, entries: Vec<Entry> },
}

/// A command, argument, flag or example.
#[derive(Debug, PartialEq)]
struct Entry {
    name: String,
    /// The description, and then a line for each possible value.
    lines: Vec<String>,
}

#[test]
fn the_page_of_commands_has_every_command_and_flag() {
    let mut common = Vec::new();
    for block in help(WITH_COMMON_OPTIONS) {
        if let Block::List { entries, .. } = block {
            common.extend(entries.into_iter().filter(|entry| !entry.is_help()));
        }
    }
    let mut markdown = "\n## Common options\n".to_owned();
    markdown += &list(&[], "Options", &common);
    markdown += &section(&[], &common);

    // The manual page comes from the same definitions, so it shows whether `parse` has lost any.
    let manual = run(&["man"]).stdout;
    assert_eq!(markdown.matches("# `rlnode").count(), manual.matches("\n.TH ").count());
    for flag in manual.split("\\fB\\-\\-").skip(1) {
        let (name, _) = flag.split_once("\\fR").expect("the bold type ends");
        let name = name.replace("\\-", "-");
        let is_listed = [' ', '`'].iter().any(|end| markdown.contains(&format!("--{name}{end}")));
        assert!(is_listed || name == "help", "the page lacks `--{name}`");
    }
    assert_current("docs/reference/cli.md", &markdown);
}

/// The section of the command with the words `path`, and then those of its subcommands.
fn section(path: &[&str], common: &[Entry]) -> String {
    let level = if path.len() < 2 { "##" } else { "###" };
    let mut markdown = format!("\n{level} `{}`\n", [&["rlnode"], path].concat().join(" "));
    let mut below = String::new();
    let mut taken = Vec::new();
    for block in help(path) {
        match block {
            Block::Paragraph(text) => {
                markdown += &format!("\n{}.\n", escape(text.trim_end_matches('.')));
            }
            Block::Usage(lines) => markdown += &format!("\n```text\n{}\n```\n", lines.join("\n")),
            Block::List { title, entries } if title == CREDENTIALS => {
                assert!(entries.iter().all(|entry| common.contains(entry)), "{path:?}");
                taken.push("credentials".to_owned());
            }
            Block::List { title, mut entries } => {
                entries.retain(|entry| !entry.is_help());
                for entry in entries.extract_if(.., |entry| common.contains(entry)) {
                    let flag = entry.name.split(' ').next().expect("an entry has a name");
                    taken.push(format!("`{flag}`"));
                }
                if !entries.is_empty() {
                    markdown += &list(path, &title, &entries);
                }
                for entry in entries.iter().filter(|entry| entry.is_command()) {
                    below += &section(&[path, &[entry.name.as_str()]].concat(), common);
                }
            }
        }
    }
    if !taken.is_empty() {
        markdown += &format!("\n[Common options](#common-options): {}.\n", taken.join(", "));
    }
    markdown + &below
}

/// A table of `entries`, in which each subcommand of `path` links to its section.
fn list(path: &[&str], title: &str, entries: &[Entry]) -> String {
    let rows = entries.iter().map(|entry| {
        let mut name = format!("`{}`", entry.name);
        if entry.is_command() {
            let anchor = [&["rlnode"], path, &[entry.name.as_str()]].concat().join("-");
            name = format!("[{name}](#{anchor})");
        }
        let lines: Vec<_> = entry.lines.iter().map(|line| escape(line.trim())).collect();
        [name, lines.join("<br>")]
    });
    table([&escape(title), "Meaning"], rows)
}

fn help(path: &[&str]) -> Vec<Block> {
    let ended = run(&[path, &["--help"]].concat());
    assert_eq!(ended.code, Some(0), "{path:?}: {ended:?}");
    parse(&ended.stdout)
}

/// Reads both of clap's layouts: a description stands either beside its name, or below it.
fn parse(help: &str) -> Vec<Block> {
    // A flag without a short form has this indentation, and every description has more.
    const NAME_INDENT_MAX: usize = 6;
    let mut blocks = Vec::new();
    let mut follows_blank = true;
    for line in help.lines() {
        let text = line.trim();
        let indent = line.len() - line.trim_start().len();
        match blocks.last_mut() {
            _ if text.is_empty() => {}
            Some(Block::Paragraph(paragraph)) if !follows_blank => {
                *paragraph += &format!(" {text}");
            }
            Some(Block::Usage(lines)) if indent > 0 => lines.push(text.to_owned()),
            Some(Block::List { entries, .. }) if indent > NAME_INDENT_MAX => {
                entries.last_mut().expect("a description follows a name").push(text);
            }
            Some(Block::List { entries, .. }) if indent > 0 => entries.push(Entry::new(text)),
            _ => blocks.push(Block::new(text)),
        }
        follows_blank = text.is_empty();
    }
    blocks
}

impl Block {
    fn new(first_line: &str) -> Self {
        if let Some(usage) = first_line.strip_prefix("Usage: ") {
            Self::Usage(vec![usage.to_owned()])
        } else if let Some(title) = first_line.strip_suffix(':') {
            Self::List { title: title.to_owned(), entries: Vec::new() }
        } else {
            Self::Paragraph(first_line.to_owned())
        }
    }
}

impl Entry {
    fn new(first_line: &str) -> Self {
        let (name, description) = first_line.split_once("  ").unwrap_or((first_line, ""));
        Self { name: name.to_owned(), lines: vec![description.trim().to_owned()] }
    }

    /// Adds a further line of the help to the description.
    fn push(&mut self, text: &str) {
        if let Some((value, meaning)) = text.strip_prefix("- ").and_then(|it| it.split_once(':')) {
            self.lines.push(format!("`{value}`: {}", meaning.trim()));
        } else if text != "Possible values:" {
            // The default belongs to the flag, and not to its last possible value.
            let index = if text.starts_with("[default: ") { 0 } else { self.lines.len() - 1 };
            self.lines[index] = format!("{} {text}", self.lines[index]).trim().to_owned();
        }
    }

    fn is_help(&self) -> bool {
        ["help", "-h, --help"].contains(&self.name.as_str())
    }

    fn is_command(&self) -> bool {
        self.name.starts_with(|first: char| first.is_ascii_lowercase()) && !self.name.contains(' ')
    }
}
