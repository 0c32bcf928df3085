//! Collects configuration errors and renders them with file, line, column and a caret.
//!
//! The other modules do the validation.

use compact::CompactSort;

use super::list::FileLine;
use super::secrets::{hide_keys, resembles_token};
use std::fmt;
use std::ops::Range;
use std::path::Path;

pub(crate) use crate::display::{is_invisible, printable};

/// The byte range of the file that a message refers to.
pub(crate) type SourceSpan = Range<usize>;

/// The most errors to show for one file. The rest are counted. Otherwise, another program's file
/// would bury the first error, which is the useful one.
pub const ERRORS_MAX: usize = 20;
/// The most warnings of one kind to show. The rest are counted.
pub(crate) const WARNINGS_MAX: usize = 20;
/// Bounds a quoted source line, so that a file without line breaks cannot flood the terminal.
const EXCERPT_CHARS_MAX: usize = 120;
/// Characters of a long source line shown before the caret.
const EXCERPT_CHARS_BEFORE: usize = 40;
/// Bounds an offending value that a message quotes.
const QUOTED_CHARS_MAX: usize = 64;
const HIDDEN_TOKEN: &str = "`***`";

/// The errors of one configuration file, which is rejected as a whole.
///
/// `Display` shows each message with its source line and a caret, if it has a position:
///
/// ```text
/// cluster.toml:4:1: unknown name `bursts` in [[limit]]; did you mean `burst`?
///   |
/// 4 | bursts = 60
///   | ^^^^^^
/// ```
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct ConfigErrors {
    file: String,
    errors: Vec<ConfigError>,
    /// The same with the keys and tokens that `errors` hide.
    whole: Vec<ConfigError>,
    omitted: usize,
}

impl ConfigErrors {
    /// One error about the file as a whole.
    pub fn about_file(file: &Path, message: impl Into<String>) -> Self {
        Self::about_rows(file, vec![message.into()])
    }

    /// The errors of a table, which must not be quoted. Each message has its own position.
    pub(crate) fn about_rows(file: &Path, messages: Vec<String>) -> Self {
        let errors =
            messages.into_iter().map(|message| ConfigError { message, at: None, with: None });
        let errors = Vec::from_iter(errors);
        Self { file: file.display().to_string(), whole: errors.clone(), errors, omitted: 0 }
    }

    /// The errors in line order: at least one, at most [`ERRORS_MAX`].
    pub fn errors(&self) -> &[ConfigError] {
        &self.errors
    }

    /// Returns the errors with their keys and tokens, for an operator. Without this they hide those,
    /// because the output of a start and of `rlnode validate` reaches logs.
    #[must_use]
    pub fn whole(&self) -> Self {
        Self { errors: self.whole.clone(), ..self.clone() }
    }

    /// Returns the errors without the lines of the file. The messages may still quote its values.
    #[must_use]
    pub fn without_source(&self) -> Self {
        let of_error = |error: &ConfigError| {
            let at = error.at.clone().map(|at| Excerpt { text: None, ..at });
            ConfigError { message: error.message.clone(), at, with: None }
        };
        Self { errors: self.errors.iter().map(of_error).collect(), ..self.clone() }
    }

    /// The number of errors that [`ConfigErrors::errors`] leaves out.
    pub fn omitted(&self) -> usize {
        self.omitted
    }
}

impl fmt::Display for ConfigErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, error) in self.errors.iter().enumerate() {
            if i > 0 {
                f.write_str("\n\n")?;
            }
            match &error.at {
                Some(at) => {
                    write!(f, "{}:{}:{}: {}", self.file, at.line, at.column, error.message)?;
                    let gutter = error.gutter_width();
                    at.render(f, gutter, '^', "")?;
                    if let Some(with) = &error.with {
                        with.render(f, gutter, '-', " the other one")?;
                    }
                }
                None => write!(f, "{}: {}", self.file, error.message)?,
            }
        }
        match self.omitted {
            0 => Ok(()),
            n => write!(f, "\n\n{}: and {n} more", self.file),
        }
    }
}

/// One error in a configuration file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigError {
    message: String,
    at: Option<Excerpt>,
    with: Option<Excerpt>,
}

impl ConfigError {
    /// Says what is wrong and what to do, in lower case, with the offending value in backticks.
    pub fn message(&self) -> &str {
        &self.message
    }

    /// The line of the error, from 1. `None` means that it concerns the whole file.
    pub fn line(&self) -> Option<usize> {
        self.at.as_ref().map(|at| at.line)
    }

    /// The line that this one conflicts with, if any.
    pub fn other_line(&self) -> Option<usize> {
        self.with.as_ref().map(|with| with.line)
    }

    fn gutter_width(&self) -> usize {
        let last = self.line().max(self.other_line()).unwrap_or(0);
        last.to_string().len()
    }
}

/// A source line and the part of it that a message is about.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Excerpt {
    line: usize,
    column: usize,
    /// The line, or the part of it around the caret, without control characters. `None` hides it.
    text: Option<String>,
    /// Characters of `text` before the caret.
    caret_start: usize,
    caret_len: usize,
}

impl Excerpt {
    fn render(
        &self,
        f: &mut fmt::Formatter<'_>,
        gutter: usize,
        mark: char,
        label: &str,
    ) -> fmt::Result {
        let (Some(text), blank) = (&self.text, "") else { return Ok(()) };
        write!(f, "\n{blank:gutter$} |\n{:>gutter$} | {text}", self.line)?;
        let start = self.caret_start;
        let marks = String::from(mark).repeat(self.caret_len);
        write!(f, "\n{blank:gutter$} | {blank:start$}{marks}{label}")
    }
}

/// The start offsets of all lines, to find the line of an offset without rescanning the text.
pub(crate) struct LineIndex<'t> {
    text: &'t str,
    starts: Vec<usize>,
}

impl<'t> LineIndex<'t> {
    pub(crate) fn new(text: &'t str) -> Self {
        let after_newlines = text.match_indices('\n');
        let starts = std::iter::once(0).chain(after_newlines.map(|(i, _)| i + 1)).collect();
        Self { text, starts }
    }

    pub(crate) fn text(&self) -> &'t str {
        self.text
    }

    /// Line of the byte at `offset`, from 1. An offset beyond the end is on the last line.
    pub(crate) fn line_at(&self, offset: usize) -> usize {
        self.starts.partition_point(|start| *start <= offset)
    }

    fn excerpt(&self, span: &SourceSpan, hide: fn(&str, &str) -> String) -> Excerpt {
        let line = self.line_at(span.start);
        let begin = self.starts[line - 1];
        let rest = &self.text[begin..];
        let source = rest.lines().next().unwrap_or("");
        let before =
            |offset: usize| source.char_indices().take_while(|(i, _)| begin + i < offset).count();
        let (first, last) = (before(span.start), before(span.end));
        let skipped = match source.chars().count() {
            n if n <= EXCERPT_CHARS_MAX => 0,
            _ => first.saturating_sub(EXCERPT_CHARS_BEFORE),
        };
        let hidden = hide(&self.text[..begin], source);
        let shown = hidden.chars().skip(skipped).take(EXCERPT_CHARS_MAX);
        let text: String = shown.map(|c| if c.is_control() { ' ' } else { c }).collect();
        let caret_start = first - skipped;
        let caret_len_max = text.chars().count().saturating_sub(caret_start).max(1);
        let caret_len = last.saturating_sub(first).clamp(1, caret_len_max);
        Excerpt {
            line,
            column: first + 1,
            text: Some(text.trim_end().into()),
            caret_start,
            caret_len,
        }
    }
}

/// The errors found so far. Keeps the first [`ERRORS_MAX`] and counts the rest.
#[derive(Default)]
pub(crate) struct Problems {
    found: Vec<ConfigProblem>,
    omitted: usize,
    /// The entries such as `Bearer KEY` whose list lacks `KEY`. Not every caller takes them as errors.
    pub(crate) lone_schemes: Vec<(SourceSpan, Option<FileLine>)>,
}

struct ConfigProblem {
    message: String,
    at: Option<SourceSpan>,
    with: Option<SourceSpan>,
}

impl ConfigProblem {
    /// `hide` gets the text above a line and the line, and returns what the error shows of that.
    fn to_error(&self, lines: &LineIndex<'_>, hide: fn(&str, &str) -> String) -> ConfigError {
        ConfigError {
            message: self.message.clone(),
            at: self.at.as_ref().map(|span| lines.excerpt(span, hide)),
            with: self.with.as_ref().map(|span| lines.excerpt(span, hide)),
        }
    }

    /// Puts back the offending value, if [`quoted`] has taken it for a token.
    fn to_whole_error(&self, lines: &LineIndex<'_>) -> ConfigError {
        let mut error = self.to_error(lines, |_, line| line.to_owned());
        let written = self.at.clone().and_then(|span| lines.text.get(span)).unwrap_or_default();
        let value = written.trim_matches(['"', '\'']);
        if resembles_token(value) {
            error.message = error.message.replacen(HIDDEN_TOKEN, &quoted_whole(value), 1);
        }
        error
    }
}

impl Problems {
    pub(crate) fn add(&mut self, at: &SourceSpan, message: impl Into<String>) {
        self.push(ConfigProblem { message: message.into(), at: Some(at.clone()), with: None });
    }

    /// Like [`Self::add`], but builds the message only if it will be shown.
    pub(crate) fn add_lazily(&mut self, at: &SourceSpan, message: impl FnOnce() -> String) {
        let shown = self.found.len() < ERRORS_MAX;
        self.add(at, if shown { message() } else { String::new() });
    }

    /// Reports a conflict between `at` and `with`.
    pub(crate) fn add_pair(
        &mut self,
        at: &SourceSpan,
        with: &SourceSpan,
        message: impl Into<String>,
    ) {
        let (at, with) = (Some(at.clone()), Some(with.clone()));
        self.push(ConfigProblem { message: message.into(), at, with });
    }

    /// Reports a problem with the file as a whole.
    pub(crate) fn add_about_file(&mut self, message: impl Into<String>) {
        self.push(ConfigProblem { message: message.into(), at: None, with: None });
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.found.is_empty()
    }

    fn push(&mut self, problem: ConfigProblem) {
        if self.found.len() < ERRORS_MAX {
            self.found.push(problem);
        } else {
            self.omitted += 1;
        }
    }

    /// Sorts the problems by position and attaches their source lines.
    pub(crate) fn into_errors(mut self, lines: &LineIndex<'_>, file: &Path) -> ConfigErrors {
        self.found.compact_sort_by_key(|problem| problem.at.as_ref().map(|span| span.start));
        ConfigErrors {
            file: file.display().to_string(),
            errors: self.found.iter().map(|it| it.to_error(lines, hide_keys)).collect(),
            whole: self.found.iter().map(|it| it.to_whole_error(lines)).collect(),
            omitted: self.omitted,
        }
    }
}

/// Warnings of one kind. Keeps the first [`WARNINGS_MAX`] and counts the rest.
#[derive(Default)]
pub(crate) struct BoundedWarnings {
    kept: Vec<String>,
    omitted: usize,
}

impl BoundedWarnings {
    /// Builds the warning only if it will be shown.
    pub(crate) fn add(&mut self, warning: impl FnOnce() -> String) {
        if self.kept.len() < WARNINGS_MAX {
            self.kept.push(warning());
        } else {
            self.omitted += 1;
        }
    }

    /// Ends the warnings with the number of omitted ones, which are about `topic`.
    pub(crate) fn finish(mut self, topic: &str) -> Vec<String> {
        if self.omitted > 0 {
            self.kept.push(format!("{} more warnings about {topic}", self.omitted));
        }
        self.kept
    }
}

/// Puts `value` in backticks for a message, truncated and escaped. A token is hidden.
pub(crate) fn quoted(value: &str) -> String {
    if resembles_token(value) { HIDDEN_TOKEN.to_owned() } else { quoted_whole(value) }
}

fn quoted_whole(value: &str) -> String {
    format!("`{}`", printable(value, QUOTED_CHARS_MAX))
}

/// Puts `value` in backticks in its full length, because the user is meant to copy it.
pub(crate) fn proposed(value: &str) -> String {
    format!("`{}`", printable(value, usize::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(text: &str, fill: impl FnOnce(&mut Problems)) -> String {
        let mut problems = Problems::default();
        fill(&mut problems);
        problems.into_errors(&LineIndex::new(text), Path::new("cluster.toml")).to_string()
    }

    #[test]
    fn shows_line_column_source_and_caret() {
        let text = "a = 1\n  bursts = 60\n";
        assert_eq!(
            shown(text, |p| p.add(&(8..14), "unknown name")),
            "cluster.toml:2:3: unknown name\n  |\n2 |   bursts = 60\n  |   ^^^^^^"
        );
    }

    #[test]
    fn shows_both_places_of_a_collision() {
        let text = "a\n\n\n\n\n\n\n\n\nb\n";
        assert_eq!(
            shown(text, |p| p.add_pair(&(10..11), &(0..1), "twice")),
            "cluster.toml:10:1: twice\n   |\n10 | b\n   | ^\n   |\n 1 | a\n   | - the other one"
        );
    }

    #[test]
    fn errors_come_by_line_and_those_about_the_file_first() {
        let text = "a\nb\n";
        let all = shown(text, |p| {
            p.add(&(2..3), "second");
            p.add(&(0..1), "first");
            p.add_about_file("whole");
        });
        let heads: Vec<_> = all.lines().filter(|line| line.contains(".toml")).collect();
        assert_eq!(
            heads,
            ["cluster.toml: whole", "cluster.toml:1:1: first", "cluster.toml:2:1: second"]
        );
    }

    #[test]
    fn errors_beyond_the_bound_are_counted() {
        let mut problems = Problems::default();
        for _ in 0..ERRORS_MAX + 3 {
            problems.add(&(0..1), "bad");
        }
        let errors = problems.into_errors(&LineIndex::new("x"), Path::new("f"));
        assert_eq!((errors.errors().len(), errors.omitted()), (ERRORS_MAX, 3));
        assert!(errors.to_string().ends_with("f: and 3 more"));
    }

    #[test]
    fn a_long_line_is_cut_around_the_caret() {
        let text = format!("{}bad{}", "x".repeat(5_000), "y".repeat(5_000));
        let all = shown(&text, |p| p.add(&(5_000..5_003), "long"));
        let lines: Vec<_> = all.lines().collect();
        assert!(lines[0].starts_with("cluster.toml:1:5001:"));
        assert!(lines.iter().all(|line| line.chars().count() <= EXCERPT_CHARS_MAX + 10));
        let caret = lines[3].find('^').expect("a caret");
        assert_eq!(&lines[2][caret..caret + 3], "bad");
    }

    #[test]
    fn columns_count_characters_and_control_characters_are_not_printed() {
        let all = shown("é = \u{1b}[31m\tx", |p| p.add(&(5..6), "escape"));
        assert!(all.starts_with("cluster.toml:1:5: escape"), "{all}");
        assert!(!all.contains('\u{1b}') && !all.contains('\t'));
    }

    #[test]
    fn a_span_over_lines_marks_the_first_only() {
        let all = shown("a = [\n1,\n2]", |p| p.add(&(4..11), "list"));
        assert!(all.ends_with("1 | a = [\n  |     ^"), "{all}");
    }

    #[test]
    fn a_span_at_or_beyond_the_end_still_has_a_caret() {
        for text in ["", "a", "a\n"] {
            let all = shown(text, |p| p.add(&(2..2), "end"));
            assert!(all.ends_with('^'), "{all}");
        }
    }

    #[test]
    fn repeated_values_are_short_and_printable() {
        assert_eq!(quoted("10"), "`10`");
        assert_eq!(quoted("a\u{7}\n"), "`a\\u{7}\\n`");
        let long = quoted(&"x".repeat(1_000));
        assert_eq!(long.chars().count(), QUOTED_CHARS_MAX + 3);
    }
}
