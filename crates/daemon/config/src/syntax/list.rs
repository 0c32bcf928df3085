//! Reads a list that is written in place, or that `{ file = "bots.txt" }` takes from a file.
//!
//! A file has one entry on each line. A file without any is an error, like `[]`: a download that
//! failed must neither lift a condition nor end an exemption. Only a list of bans may be empty.

use std::path::PathBuf;
use std::rc::Rc;

use toml::Spanned;
use toml::de::DeValue;

use super::error::{ConfigErrors, Problems, is_invisible};
use super::section::ConfigSection;

/// Returns the file with the name that the configuration gives.
pub(crate) type ListFiles<'f> = &'f dyn Fn(&str) -> Result<Rc<ListFile>, ConfigErrors>;

/// A decoded file, whose lines end in `\n`.
pub(crate) struct ListFile {
    path: PathBuf,
    text: String,
}

/// What a list contains.
pub(crate) struct ListOf<T> {
    pub(crate) parse: fn(&str) -> Result<T, String>,
    /// Each of these begins a comment, at the start of a line or after white space.
    pub(crate) comment_marks: &'static [char],
    /// Whether an entry matches nearly everything, as `*` does if `*bot*` is cut short.
    pub(crate) is_sweeping: fn(&T) -> bool,
    /// Whether a file without entries is valid. The caller must then look for a [`blank_file`].
    pub(crate) may_be_empty: bool,
}

impl<T> ListOf<T> {
    /// Takes the setting `name`. Invalid entries are reported and left out.
    pub(crate) fn take(
        &self,
        section: &mut ConfigSection<'_, '_>,
        name: &'static str,
        problems: &mut Problems,
    ) -> Vec<Spanned<T>> {
        let Some(value) = section.take(name) else { return Vec::new() };
        self.read(section, name, value, problems)
    }

    /// Reads `value`, which stands in the setting `name`. The entries of a file get its span.
    pub(crate) fn read(
        &self,
        section: &ConfigSection<'_, '_>,
        name: &'static str,
        value: &Spanned<DeValue<'_>>,
        problems: &mut Problems,
    ) -> Vec<Spanned<T>> {
        let mut entries = Vec::new();
        let Some(table) = value.get_ref().as_table() else {
            for text in section.strings(name, value, problems).unwrap_or_default() {
                match (self.parse)(text.get_ref()) {
                    Ok(entry) => entries.push(Spanned::new(text.span(), entry)),
                    Err(why) => problems.add(&text.span(), why),
                }
            }
            return entries;
        };
        let file = table.get("file").and_then(|it| it.get_ref().as_str());
        match file.filter(|it| !it.is_empty() && table.len() == 1).map(section.list_files()) {
            Some(Ok(file)) => {
                let read = self.read_file(&file, problems);
                entries.extend(read.into_iter().map(|it| Spanned::new(value.span(), it)));
            }
            Some(Err(errors)) => problems.add_about_file(errors.to_string()),
            None => problems.add(&value.span(), NO_FILE),
        }
        entries
    }

    fn read_file(&self, file: &ListFile, problems: &mut Problems) -> Vec<T> {
        let path = file.path.display();
        let lines = (1_usize..).zip(file.text.split_inclusive('\n'));
        let mut lines = lines.filter_map(|(at, it)| Some((at, self.read_line(it)?))).peekable();
        if lines.peek().is_none() && !self.may_be_empty {
            problems.add_about_file(format!("{path}: {EMPTY}"));
        }
        let mut entries = Vec::new();
        for (number, entry) in lines {
            match entry {
                Ok(entry) => entries.push(entry),
                Err(why) => problems.add_about_file(format!("{path}:{number}: {why}")),
            }
        }
        entries
    }

    /// Returns `None` for a line without an entry.
    fn read_line(&self, line: &str) -> Option<Result<T, String>> {
        let mut before_marks = line.match_indices(self.comment_marks).map(|(at, _)| &line[..at]);
        let uncommented = before_marks.find(|it| it.is_empty() || it.ends_with(is_padding));
        let text = uncommented.unwrap_or(line).trim_matches(is_padding);
        if text.is_empty() {
            return None;
        }
        if text.contains(|it: char| it.is_control() || is_invisible(it)) {
            return Some(Err(INVISIBLE.into()));
        }
        if text.starts_with('<') || text == "{" || text.starts_with("{\"") {
            return Some(Err(MARKUP.into()));
        }
        if text.starts_with(['"', '\'', '“', '‘']) || text.ends_with(',') {
            return Some(Err(PUNCTUATED.into()));
        }
        Some(match (self.parse)(text) {
            Ok(entry) if !line.ends_with('\n') && (self.is_sweeping)(&entry) => Err(CUT.into()),
            parsed => parsed,
        })
    }
}

impl ListFile {
    pub(crate) fn decode(path: PathBuf, bytes: &[u8]) -> Result<Self, ConfigErrors> {
        match crate::encoding::decode(bytes) {
            Ok(text) => Ok(Self { path, text: text.replace("\r\n", "\n").replace('\r', "\n") }),
            Err(error) => Err(ConfigErrors::about_file(&path, error.to_string())),
        }
    }
}

/// The file that the setting `name` names, if it has not even a comment. A failed download leaves
/// such a file, or a single line end if a script echoes the result.
pub(crate) fn blank_file(section: &ConfigSection<'_, '_>, name: &str) -> Option<PathBuf> {
    let table = section.table().get(name)?.get_ref().as_table()?;
    let file = section.list_files()(table.get("file")?.get_ref().as_str()?).ok()?;
    file.text.chars().all(is_padding).then(|| file.path.clone())
}

/// Joined files have byte order marks within, and `copy` on Windows appends Ctrl-Z.
fn is_padding(character: char) -> bool {
    character.is_whitespace() || matches!(character, '\u{feff}' | '\u{1a}')
}

const NO_FILE: &str =
    "this table must name a file and nothing else; write `{ file = \"list.txt\" }`";
const EMPTY: &str = "the list is empty; if you intend that, write an entry that matches nobody, \
                     such as `192.0.2.0`";
const INVISIBLE: &str = "the entry has a tab or an invisible character; remove it";
const MARKUP: &str =
    "this is HTML or JSON, such as a download's error page; write one entry per line";
const PUNCTUATED: &str = "the entry has quotes or a final comma; write it alone on its line";
const CUT: &str = "the file seems to be cut short in this entry, which matches very many requests; \
                   if you intend the entry, end its line";
