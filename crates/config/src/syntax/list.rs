//! Reads a list. Each of its items is an entry, a `{ file = "bots.txt" }` of entries, or in `match`
//! also `{ words = LIST }`. A single item needs no brackets.
//!
//! A file has one entry on each line. A file without any is an error, like `[]`: a download that
//! failed must neither lift a condition nor end an exemption. Only a list of bans may be empty.

use std::cell::OnceCell;
use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;

use compact::CompactSort;
use limiter::Network;
use limiter::internals::NetworkList;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::error::{ConfigErrors, Problems, SourceSpan, is_invisible};
use super::section::ConfigSection;
use crate::display::escaped;

/// Returns the file with the name that the configuration gives.
pub(crate) type ListFiles<'f> = &'f dyn Fn(&str) -> Result<Rc<ListFile>, ConfigErrors>;

/// A decoded file, whose lines end in `\n`.
pub(crate) struct ListFile {
    path: Arc<PathBuf>,
    text: String,
    /// The number of the file, if its content is to be left open.
    stand_in: Option<u16>,
    /// What the first call of [`ListOf::take_shared`] has read.
    networks: OnceCell<SharedNetworks>,
}

/// The networks of one file, which all limits that name it share.
#[derive(Clone)]
pub(crate) struct SharedNetworks {
    pub(crate) list: NetworkList,
    pub(crate) lines: SortedLines,
}

/// Each network with its first line, sorted by network. A running node keeps those of its bans, and a
/// map would be twice as large.
pub(crate) type SortedLines = Arc<[(Network, FileLine)]>;

/// The lines of those `entries` that come from a file.
pub(crate) fn sorted_lines(entries: &[ListEntry<Network>]) -> SortedLines {
    let mut lines: Vec<_> =
        entries.iter().filter_map(|it| Some((it.value, it.line.clone()?))).collect();
    // The sort is stable, so the first line of a repeated network remains.
    lines.compact_sort_by_key(|(network, _)| *network);
    lines.dedup_by_key(|(network, _)| *network);
    lines.into()
}

/// One entry of a list.
pub(crate) struct ListEntry<T> {
    pub(crate) value: T,
    /// The item of the list that is the entry, or that names its file.
    pub(crate) span: SourceSpan,
    /// `None` means that the entry is written in the configuration.
    pub(crate) line: Option<FileLine>,
}

/// A line of a list's file. It shows as `blocked.txt:7`.
#[derive(Clone, Debug)]
pub struct FileLine {
    path: Arc<PathBuf>,
    number: usize,
}

impl fmt::Display for FileLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", escaped(&self.path.to_string_lossy()), self.number)
    }
}

/// What a list contains.
pub(crate) struct ListOf<T: 'static> {
    pub(crate) parse: fn(&str) -> Result<T, String>,
    /// Returns an entry with this number that no real list has.
    pub(crate) stand_in: fn([u8; 3]) -> String,
    /// Each of these begins a comment, at the start of a line or after white space.
    pub(crate) comment_marks: &'static [char],
    /// Whether an entry matches nearly everything, as `*` does if `*bot*` is cut short.
    pub(crate) is_sweeping: fn(&T) -> bool,
    /// Whether a file without entries is valid. The caller must then look for a [`blank_file`].
    pub(crate) may_be_empty: bool,
    /// What `{ words = LIST }` contains, if this list may have that.
    pub(crate) words: Option<&'static Self>,
    /// Says what to do about a file with this JSON, if such lists are published like that.
    pub(crate) json_advice: Option<fn(&str) -> &'static str>,
}

impl<T> ListOf<T> {
    /// Takes the setting `name`. Invalid entries are reported and left out.
    pub(crate) fn take(
        &self,
        section: &mut ConfigSection<'_, '_>,
        name: &'static str,
        problems: &mut Problems,
    ) -> Vec<ListEntry<T>> {
        let Some(value) = section.take(name) else { return Vec::new() };
        self.read(section, name, value, problems)
    }

    /// Reads `value`, which stands in the setting `name`.
    pub(crate) fn read(
        &self,
        section: &ConfigSection<'_, '_>,
        name: &'static str,
        value: &Spanned<DeValue<'_>>,
        problems: &mut Problems,
    ) -> Vec<ListEntry<T>> {
        self.read_items(section, name, nonempty_items(name, value, problems), problems)
    }

    fn read_items<'v, 'i: 'v>(
        &self,
        section: &ConfigSection<'_, '_>,
        name: &'static str,
        items: impl IntoIterator<Item = &'v Spanned<DeValue<'i>>>,
        problems: &mut Problems,
    ) -> Vec<ListEntry<T>> {
        let mut entries = Vec::new();
        for item in items {
            match item.get_ref() {
                DeValue::String(text) => match (self.parse)(text) {
                    Ok(value) => entries.push(ListEntry { value, span: item.span(), line: None }),
                    Err(why) => problems.add(&item.span(), why),
                },
                DeValue::Table(table) => {
                    let table = Spanned::new(item.span(), table);
                    entries.extend(self.read_table(section, name, &table, problems));
                }
                _ => {
                    section.wrong_type::<()>(name, item, "a list of strings", problems);
                    break;
                }
            }
        }
        entries
    }

    fn read_table(
        &self,
        section: &ConfigSection<'_, '_>,
        name: &'static str,
        table: &Spanned<&DeTable<'_>>,
        problems: &mut Problems,
    ) -> Vec<ListEntry<T>> {
        let span = table.span();
        let table = *table.get_ref();
        if let Some((words, list)) = self.words.zip(table.get("words")) {
            // A single string is more likely the name of a file than a word.
            if table.len() == 1 && matches!(list.get_ref(), DeValue::Array(_) | DeValue::Table(_)) {
                return words.read(section, name, list, problems);
            }
            problems.add(&span, NO_WORDS);
            return Vec::new();
        }
        match file_name(table).map(section.list_files()) {
            Some(Ok(file)) => return self.read_file(&file, &span, problems),
            Some(Err(errors)) => problems.add_about_file(errors.to_string()),
            None => problems.add(&span, NO_FILE),
        }
        Vec::new()
    }

    fn read_file(
        &self,
        file: &ListFile,
        span: &SourceSpan,
        problems: &mut Problems,
    ) -> Vec<ListEntry<T>> {
        if let Some([high, low]) = file.stand_in.map(u16::to_be_bytes) {
            // The limiter has stricter rules for a single endpoint than for a list.
            let entries = [1, 2].map(|number| ListEntry {
                value: (self.parse)(&(self.stand_in)([high, low, number])).expect("a valid entry"),
                span: span.clone(),
                line: Some(FileLine { path: Arc::clone(&file.path), number: number.into() }),
            });
            return entries.into();
        }
        let path = file.path.display();
        if let Some(advice) = self.json_advice.filter(|_| is_json(&file.text)) {
            let json = file.text.trim_matches(is_padding);
            problems.add_about_file(format!("{path}: {}", advice(json)));
            return Vec::new();
        }
        let lines = (1_usize..).zip(file.text.split_inclusive('\n'));
        let mut lines = lines.filter_map(|(at, it)| Some((at, self.read_line(it)?))).peekable();
        if lines.peek().is_none() && !self.may_be_empty {
            problems.add_about_file(format!("{path}: {EMPTY}"));
        }
        let mut entries = Vec::new();
        for (number, entry) in lines {
            match entry {
                Ok(value) => {
                    let line = Some(FileLine { path: Arc::clone(&file.path), number });
                    entries.push(ListEntry { value, span: span.clone(), line });
                }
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

impl ListOf<Network> {
    /// Like [`Self::take`], but reads each file only once, so only one kind of list may call it. Returns
    /// the networks that are written in place, and those of each file.
    pub(crate) fn take_shared(
        &self,
        section: &mut ConfigSection<'_, '_>,
        name: &'static str,
        problems: &mut Problems,
    ) -> (Vec<Network>, Vec<SharedNetworks>) {
        let Some(value) = section.take(name) else { return Default::default() };
        let mut files = Vec::new();
        let mut others = Vec::new();
        for item in nonempty_items(name, value, problems) {
            let file = item.get_ref().as_table().and_then(file_name).map(section.list_files());
            let Some(Ok(file)) = file else {
                others.push(item);
                continue;
            };
            let shared = file.networks.get_or_init(|| {
                let lines = sorted_lines(&self.read_file(&file, &item.span(), problems));
                SharedNetworks { list: lines.iter().map(|(network, _)| *network).collect(), lines }
            });
            files.push(shared.clone());
        }
        let written = self.read_items(section, name, others, problems);
        (written.into_iter().map(|it| it.value).collect(), files)
    }
}

impl ListFile {
    /// Stands for the file with this `number`, whatever a download may put into it.
    pub(crate) fn stand_in(number: u16) -> Self {
        Self {
            path: Arc::default(),
            text: String::new(),
            stand_in: Some(number),
            networks: OnceCell::new(),
        }
    }

    pub(crate) fn decode(path: PathBuf, bytes: &[u8]) -> Result<Self, ConfigErrors> {
        match crate::encoding::decode(bytes) {
            Ok(text) => Ok(Self {
                path: Arc::new(path),
                text: text.replace("\r\n", "\n").replace('\r', "\n"),
                stand_in: None,
                networks: OnceCell::new(),
            }),
            Err(error) => Err(ConfigErrors::about_file(&path, error.to_string())),
        }
    }
}

/// The stand-in for an endpoint, a pattern or a word.
pub(crate) fn stand_in_text([a, b, c]: [u8; 3]) -> String {
    format!("{STAND_IN_START}{a}-{b}-{c}")
}

pub(crate) fn stand_in_network([a, b, c]: [u8; 3]) -> String {
    format!("{STAND_IN_OCTET}.{a}.{b}.{c}")
}

pub(crate) fn is_stand_in(pattern: &str) -> bool {
    pattern.trim_start_matches('*').starts_with(STAND_IN_START)
}

pub(crate) fn is_stand_in_network(network: &Network) -> bool {
    matches!(network.address, IpAddr::V4(it) if it.octets()[0] == STAND_IN_OCTET)
}

/// The first file of the setting `name` that has not even a comment. A failed download leaves such a
/// file, or a single line end if a script echoes the result.
pub(crate) fn blank_file(section: &ConfigSection<'_, '_>, name: &str) -> Option<PathBuf> {
    items_of(section.table().get(name)?).iter().find_map(|item| {
        let file = section.list_files()(file_name(item.get_ref().as_table()?)?).ok()?;
        file.text.chars().all(is_padding).then(|| file.path.to_path_buf())
    })
}

/// Whether `value` has a list from a file, at any depth.
pub(crate) fn names_file(value: &DeValue<'_>) -> bool {
    match value {
        DeValue::Array(items) => items.iter().any(|it| names_file(it.get_ref())),
        DeValue::Table(table) => {
            table.iter().any(|(name, it)| name.get_ref() == "file" || names_file(it.get_ref()))
        }
        _ => false,
    }
}

fn nonempty_items<'v, 'i>(
    name: &str,
    list: &'v Spanned<DeValue<'i>>,
    problems: &mut Problems,
) -> &'v [Spanned<DeValue<'i>>] {
    let items = items_of(list);
    if items.is_empty() {
        problems.add(&list.span(), format!("`{name}` is empty; leave it out"));
    }
    items
}

fn items_of<'v, 'i>(list: &'v Spanned<DeValue<'i>>) -> &'v [Spanned<DeValue<'i>>] {
    list.get_ref().as_array().map_or(std::slice::from_ref(list), |array| array)
}

fn file_name<'t>(table: &'t DeTable<'_>) -> Option<&'t str> {
    table.get("file")?.get_ref().as_str().filter(|it| !it.is_empty() && table.len() == 1)
}

fn is_json(text: &str) -> bool {
    let mut start = text.chars().filter(|it| !is_padding(*it));
    matches!((start.next(), start.next()), (Some('{' | '['), Some('"' | '{')))
}

/// Joined files have byte order marks within, and `copy` on Windows appends Ctrl-Z.
fn is_padding(character: char) -> bool {
    character.is_whitespace() || matches!(character, '\u{feff}' | '\u{1a}')
}

const STAND_IN_START: &str = "/from-a-list-file-";
/// No caller has such an address, because it is reserved.
const STAND_IN_OCTET: u8 = 241;

const NO_FILE: &str =
    "this table must name a file and nothing else; write `{ file = \"list.txt\" }`";
const NO_WORDS: &str = "`words` stands alone in its table, and takes a list; write \
                        `{ words = { file = \"bots.txt\" } }` or `{ words = [\"GPTBot\"] }`";
const EMPTY: &str = "the list is empty; if you intend that, write an entry that matches nobody, \
                     such as `192.0.2.0`";
const INVISIBLE: &str = "the entry has a tab or an invisible character; remove it";
const MARKUP: &str =
    "this is HTML or JSON, such as a download's error page; write one entry per line";
const PUNCTUATED: &str = "the entry has quotes or a final comma; write it alone on its line";
const CUT: &str = "the file seems to be cut short in this entry, which matches very many requests; \
                   if you intend the entry, end its line";
