//! Reads typed values from one TOML table, with their positions, and reports unknown settings.
//!
//! The callers decide what the values mean and whether they fit together.

use std::ops::RangeInclusive;

use compact::CompactSort;
use toml::Spanned;
use toml::de::{DeString, DeTable, DeValue};

use super::error::{Problems, SourceSpan, quoted};
use super::list::ListFiles;
use super::schema::Names;

/// The longest unknown name that gets a suggestion. The edit distance costs more for long names.
const NEAR_NAME_BYTES_MAX: usize = 64;

/// A name and its value in a table of strings.
pub(crate) type StringPair<'v> = (Spanned<&'v str>, Spanned<&'v str>);

/// A table that is being read.
///
/// The `take_*` methods return `None` if a setting is absent, or after reporting it as invalid.
/// [`ConfigSection::finish`] reports the settings that were never taken.
pub(crate) struct ConfigSection<'v, 'a> {
    schema: &'static dyn Names,
    /// Every table of the file, to say where a misplaced setting belongs.
    schemas: &'static [&'static dyn Names],
    table: &'v DeTable<'a>,
    span: SourceSpan,
    taken: Vec<&'static str>,
    list_files: ListFiles<'v>,
}

impl<'v, 'a> ConfigSection<'v, 'a> {
    /// The top level of a file whose tables have `schemas`.
    pub(crate) fn top(
        schema: &'static dyn Names,
        schemas: &'static [&'static dyn Names],
        table: &'v DeTable<'a>,
        list_files: ListFiles<'v>,
    ) -> Self {
        Self { schema, schemas, table, span: 0..0, taken: Vec::new(), list_files }
    }

    /// A table within this one.
    pub(crate) fn nested(
        &self,
        schema: &'static dyn Names,
        table: &'v DeTable<'a>,
        span: SourceSpan,
    ) -> Self {
        Self { schema, table, span, taken: Vec::new(), ..*self }
    }

    /// The span of the table's header, or of the whole table if it is inline.
    pub(crate) fn span(&self) -> &SourceSpan {
        &self.span
    }

    pub(crate) fn table(&self) -> &'v DeTable<'a> {
        self.table
    }

    pub(super) fn list_files(&self) -> ListFiles<'v> {
        self.list_files
    }

    /// The span of the key `name`, if present.
    pub(crate) fn name_span(&self, name: &str) -> Option<SourceSpan> {
        self.table.get_key_value(name).map(|(key, _)| key.span())
    }

    /// The position of the value of `name`.
    pub(crate) fn value_span(&self, name: &str) -> Option<SourceSpan> {
        self.table.get(name).map(Spanned::span)
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.table.contains_key(name)
    }

    /// Takes a value of any type.
    pub(crate) fn take(&mut self, name: &'static str) -> Option<&'v Spanned<DeValue<'a>>> {
        debug_assert!(
            self.schema.example(name).is_some(),
            "`{name}` is not declared for this table"
        );
        self.taken.push(name);
        self.table.get(name)
    }

    pub(crate) fn take_string(
        &mut self,
        name: &'static str,
        problems: &mut Problems,
    ) -> Option<Spanned<&'v str>> {
        let value = self.take(name)?;
        match value.get_ref().as_str() {
            Some(text) => Some(Spanned::new(value.span(), text)),
            None => self.wrong_type(name, value, "a string", problems),
        }
    }

    /// Takes a string and converts it with `parse`.
    pub(crate) fn take_parsed<T>(
        &mut self,
        name: &'static str,
        parse: impl FnOnce(&str) -> Result<T, String>,
        problems: &mut Problems,
    ) -> Option<Spanned<T>> {
        let text = self.take_string(name, problems)?;
        match parse(text.get_ref()) {
            Ok(value) => Some(Spanned::new(text.span(), value)),
            Err(message) => {
                problems.add(&text.span(), message);
                None
            }
        }
    }

    /// Takes one of `words`. A word that maps to `Err` is rejected with that message.
    pub(crate) fn take_word<T: Copy>(
        &mut self,
        name: &'static str,
        words: &[(&'static str, Result<T, &'static str>)],
        problems: &mut Problems,
    ) -> Option<T> {
        let parse = |text: &str| match words.iter().find(|(word, _)| *word == text) {
            Some((_, Ok(value))) => Ok(*value),
            Some((word, Err(why))) => Err(format!("`{word}` is refused for `{name}`: {why}")),
            None => {
                let accepted = words.iter().filter(|(_, value)| value.is_ok());
                let list: Vec<_> = accepted.map(|(word, _)| format!("`{word}`")).collect();
                let text = quoted(text);
                Err(format!("unknown value {text} for `{name}`; write {}", list.join(" or ")))
            }
        };
        Some(self.take_parsed(name, parse, problems)?.into_inner())
    }

    pub(crate) fn take_bool(
        &mut self,
        name: &'static str,
        problems: &mut Problems,
    ) -> Option<Spanned<bool>> {
        let value = self.take(name)?;
        match value.get_ref().as_bool() {
            Some(is) => Some(Spanned::new(value.span(), is)),
            None => self.wrong_type(name, value, "`true` or `false`", problems),
        }
    }

    pub(crate) fn take_integer(
        &mut self,
        name: &'static str,
        range: RangeInclusive<u64>,
        problems: &mut Problems,
    ) -> Option<Spanned<u64>> {
        let value = self.take(name)?;
        let Some(integer) = value.get_ref().as_integer() else {
            return self.wrong_type(name, value, "a whole number", problems);
        };
        let number = u64::from_str_radix(integer.as_str(), integer.radix()).ok();
        match number.filter(|number| range.contains(number)) {
            Some(number) => Some(Spanned::new(value.span(), number)),
            None => {
                let text = quoted(&integer.to_string());
                let (min, max) = range.into_inner();
                problems.add(
                    &value.span(),
                    format!("{text} is out of range for `{name}`; write {min} to {max}"),
                );
                None
            }
        }
    }

    /// Takes a non-empty list of strings. A single string counts as a list of one.
    pub(crate) fn take_strings(
        &mut self,
        name: &'static str,
        problems: &mut Problems,
    ) -> Option<Vec<Spanned<&'v str>>> {
        let value = self.take(name)?;
        self.strings(name, value, problems)
    }

    /// Like [`Self::take_strings`], for a `value` that stands in the setting `name`.
    pub(super) fn strings<'s>(
        &self,
        name: &'static str,
        value: &'s Spanned<DeValue<'_>>,
        problems: &mut Problems,
    ) -> Option<Vec<Spanned<&'s str>>> {
        if let Some(text) = value.get_ref().as_str() {
            return Some(vec![Spanned::new(value.span(), text)]);
        }
        let Some(array) = value.get_ref().as_array() else {
            return self.wrong_type(name, value, "a list of strings", problems);
        };
        if array.is_empty() {
            problems.add(&value.span(), format!("`{name}` is empty; leave it out"));
            return None;
        }
        let mut texts = Vec::with_capacity(array.len());
        for item in array.iter() {
            match item.get_ref().as_str() {
                Some(text) => texts.push(Spanned::new(item.span(), text)),
                None => return self.wrong_type(name, item, "a list of strings", problems),
            }
        }
        Some(texts)
    }

    /// Takes a non-empty table of strings, such as `{ plan = "pro" }`, ordered by name.
    pub(crate) fn take_string_table(
        &mut self,
        name: &'static str,
        problems: &mut Problems,
    ) -> Option<Vec<StringPair<'v>>> {
        let value = self.take(name)?;
        let Some(table) = value.get_ref().as_table() else {
            return self.wrong_type(name, value, "a table of strings", problems);
        };
        if table.is_empty() {
            problems.add(&value.span(), format!("`{name}` is empty; leave it out"));
            return None;
        }
        let mut pairs = Vec::with_capacity(table.len());
        for (key, item) in table.iter() {
            match item.get_ref().as_str() {
                Some(text) => pairs.push((
                    Spanned::new(key.span(), key.get_ref().as_ref()),
                    Spanned::new(item.span(), text),
                )),
                None => return self.wrong_type(name, item, "a table of strings", problems),
            }
        }
        Some(pairs)
    }

    /// Takes a nested table.
    pub(crate) fn take_section(
        &mut self,
        name: &'static str,
        schema: &'static dyn Names,
        problems: &mut Problems,
    ) -> Option<ConfigSection<'v, 'a>> {
        let value = self.take(name)?;
        match value.get_ref().as_table() {
            Some(table) => Some(self.nested(schema, table, value.span())),
            None => self.wrong_type(name, value, "a table", problems),
        }
    }

    /// Takes an array of tables, in file order.
    pub(crate) fn take_sections(
        &mut self,
        name: &'static str,
        schema: &'static dyn Names,
        problems: &mut Problems,
    ) -> Option<Vec<ConfigSection<'v, 'a>>> {
        let value = self.take(name)?;
        let Some(array) = value.get_ref().as_array() else {
            return self.wrong_type(name, value, "a list of tables", problems);
        };
        let mut sections = Vec::with_capacity(array.len());
        for item in array.iter() {
            match item.get_ref().as_table() {
                Some(table) => sections.push(self.nested(schema, table, item.span())),
                None => return self.wrong_type(name, item, "a list of tables", problems),
            }
        }
        Some(sections)
    }

    /// Reports every setting that was not taken, in the order of the file.
    pub(crate) fn finish(self, problems: &mut Problems) {
        let is_taken = |key: &Spanned<DeString<'_>>| self.taken.contains(&key.get_ref().as_ref());
        let mut unknown: Vec<_> = self.table.keys().filter(|key| !is_taken(key)).collect();
        unknown.compact_sort_by_key(|key| key.span().start);
        for key in unknown {
            problems.add_lazily(&key.span(), || self.unknown(key.get_ref()));
        }
    }

    fn unknown(&self, name: &str) -> String {
        if let Some(why) = self.schema.refusal(name) {
            return why.into();
        }
        let (shown, title) = (quoted(name), self.schema.title());
        let known: Vec<_> = self.schema.examples().into_iter().map(|(known, _)| known).collect();
        let near = nearest(name, known.iter().copied());
        let holders =
            self.schemas.iter().filter(|it| it.example(name).is_some()).map(|it| it.title());
        let nested_first = |holder: &&str| !holder.starts_with(title.trim_end_matches(']'));
        let instead = match (holders.min_by_key(nested_first), near) {
            (Some(holder), Some(near)) => format!("it belongs {holder}, or did you mean `{near}`?"),
            (Some(holder), None) => format!("it belongs {holder}"),
            (None, Some(near)) => format!("did you mean `{near}`?"),
            (None, None) => format!("the names known there are {}", known.join(", ")),
        };
        format!("unknown name {shown} {title}; {instead}")
    }

    /// Reports that `value` is not of the `expected` type. Returns `None` for the caller to pass
    /// on.
    pub(crate) fn wrong_type<T>(
        &self,
        name: &str,
        value: &Spanned<DeValue<'_>>,
        expected: &str,
        problems: &mut Problems,
    ) -> Option<T> {
        let found = match value.get_ref() {
            DeValue::String(_) => "a string",
            DeValue::Integer(_) => "a whole number",
            DeValue::Float(_) => "a floating-point number",
            DeValue::Boolean(_) => "`true` or `false`",
            DeValue::Datetime(_) => "a date",
            DeValue::Array(_) => "a list",
            DeValue::Table(_) => "a table",
        };
        let example = self.schema.example(name).expect("only declared settings are read");
        problems.add(
            &value.span(),
            format!("`{name}` takes {expected}, not {found}; write it like `{example}`"),
        );
        None
    }
}

/// Finds the name in `known` of which `name` is probably a misspelling.
pub(crate) fn nearest<'k>(name: &str, known: impl Iterator<Item = &'k str>) -> Option<&'k str> {
    if name.len() > NEAR_NAME_BYTES_MAX {
        return None;
    }
    let normal = name.to_ascii_lowercase().replace('-', "_");
    let distances = known.map(|candidate| {
        let comparable = candidate.to_ascii_lowercase().replace('-', "_");
        (strsim::damerau_levenshtein(&normal, &comparable), candidate)
    });
    let (distance, candidate) = distances.min_by_key(|(distance, _)| *distance)?;
    // A third of the letters may differ: `bursts`, `endpont`, but not `http` for `unix`.
    (distance <= 1.max(candidate.len() / 3)).then_some(candidate)
}
