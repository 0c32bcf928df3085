//! The schema of a table: its settings, an example of each, and when a change takes effect.
//!
//! Error messages, the report of a reload and the test of the manual all follow from the schemas.

use std::fmt::Debug;
use std::hash::{DefaultHasher, Hasher};

/// The settings of a table that is read into a `T`.
pub(crate) struct Schema<T: 'static> {
    /// The table as messages refer to it, such as `in [listen]`.
    pub(crate) title: &'static str,
    pub(crate) settings: &'static [Setting<T>],
    /// Names that are rejected with a specific message.
    pub(crate) refused: &'static [(&'static str, &'static str)],
}

impl<T> Schema<T> {
    /// Returns the values that the settings have in `table`.
    pub(crate) fn values(&self, table: &T) -> SettingValues {
        let mut values = Vec::new();
        for Setting { name, source, .. } in self.settings {
            let own = match source {
                Source::Value(applied, hash) => vec![SettingValue::new(*applied, hash(table))],
                Source::Table(values) => values(table).0,
                Source::None => continue,
            };
            values.extend(own.into_iter().map(|value| value.under(name)));
        }
        SettingValues(values)
    }

    /// Like [`Schema::values`], for a table that only a restart can add or remove.
    pub(crate) fn values_if_present(&self, table: Option<&T>) -> SettingValues {
        let mut values = vec![SettingValue::new(Applied::AtRestart, table.is_some().into())];
        values.extend(table.into_iter().flat_map(|table| self.values(table).0));
        SettingValues(values)
    }
}

/// One setting of a table that is read into a `T`.
pub(crate) struct Setting<T> {
    name: &'static str,
    /// A line for error messages.
    example: &'static str,
    source: Source<T>,
}

/// Where a `T` has the value of a setting.
enum Source<T> {
    Value(Applied, fn(&T) -> u64),
    Table(fn(&T) -> SettingValues),
    None,
}

impl<T> Setting<T> {
    /// A setting that takes effect at the next restart. `value` returns its [`hash`].
    pub(crate) const fn restart(
        name: &'static str,
        example: &'static str,
        value: fn(&T) -> u64,
    ) -> Self {
        Self { name, example, source: Source::Value(Applied::AtRestart, value) }
    }

    /// A setting that a reload applies. `value` returns its [`hash`].
    pub(crate) const fn reload(
        name: &'static str,
        example: &'static str,
        value: fn(&T) -> u64,
    ) -> Self {
        Self { name, example, source: Source::Value(Applied::AtReload, value) }
    }

    /// A nested table.
    pub(crate) const fn table(
        name: &'static str,
        example: &'static str,
        values: fn(&T) -> SettingValues,
    ) -> Self {
        Self { name, example, source: Source::Table(values) }
    }

    /// A setting that a reload reports as a part of something else, such as its limit.
    pub(crate) const fn plain(name: &'static str, example: &'static str) -> Self {
        Self { name, example, source: Source::None }
    }
}

/// The part of a [`Schema`] that does not depend on its type: what a file may write in the table.
pub(crate) trait Names {
    fn title(&self) -> &'static str;

    /// The name and the example of each setting.
    fn examples(&self) -> Vec<(&'static str, &'static str)>;

    /// The example of the setting `name`, if the table has it.
    fn example(&self, name: &str) -> Option<&'static str>;

    /// The message for `name`, if the table rejects it.
    fn refusal(&self, name: &str) -> Option<&'static str>;
}

impl<T> Names for Schema<T> {
    fn title(&self) -> &'static str {
        self.title
    }

    fn examples(&self) -> Vec<(&'static str, &'static str)> {
        self.settings.iter().map(|it| (it.name, it.example)).collect()
    }

    fn example(&self, name: &str) -> Option<&'static str> {
        self.settings.iter().find(|it| it.name == name).map(|it| it.example)
    }

    fn refusal(&self, name: &str) -> Option<&'static str> {
        self.refused.iter().find(|(refused, _)| *refused == name).map(|(_, why)| *why)
    }
}

/// When a change of a setting takes effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Applied {
    /// A running node applies it when it reloads the file.
    AtReload,
    /// Only a new process applies it.
    AtRestart,
}

/// The values of a file's settings, as hashes.
#[derive(Clone, Debug)]
pub struct SettingValues(Vec<SettingValue>);

impl SettingValues {
    /// Names the settings that are `applied` in this way and have another value in `other`. Both
    /// sides must have a setting, so a table that was added or removed shows once, by its own name.
    pub fn differing(&self, other: &Self, applied: Applied) -> Vec<String> {
        let differs = |own: &&SettingValue| {
            own.applied == applied
                && other.0.iter().any(|it| it.name == own.name && it.hash != own.hash)
        };
        self.0.iter().filter(differs).map(|it| it.name.clone()).collect()
    }

    #[cfg(test)]
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|it| it.name.as_str())
    }
}

#[derive(Clone, Debug)]
struct SettingValue {
    /// The path from the enclosing table, such as `tls.ca`.
    name: String,
    applied: Applied,
    hash: u64,
}

impl SettingValue {
    fn new(applied: Applied, hash: u64) -> Self {
        Self { name: String::new(), applied, hash }
    }

    /// Puts `name` in front of the path.
    fn under(self, name: &str) -> Self {
        let dot = if self.name.is_empty() { "" } else { "." };
        Self { name: format!("{name}{dot}{}", self.name), ..self }
    }
}

/// Hashes a value. Only programs of one version compare hashes, so neither they nor the `Debug`
/// format have to be stable.
pub(crate) fn hash(value: &impl Debug) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(format!("{value:?}").as_bytes());
    hasher.finish()
}
