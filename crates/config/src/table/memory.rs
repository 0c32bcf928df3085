//! `[memory]`: the size limits of the bucket tables and of the reservations.

use limiter::internals::DEFAULT_RESERVATIONS_MAX;
use limiter::{Plan, StoreConfig, WhenFull};
use toml::Spanned;

use crate::syntax::error::{Problems, quoted};
use crate::syntax::schema::{Schema, Setting, hash};
use crate::syntax::section::ConfigSection;
use crate::syntax::value::parse_size;

pub(crate) const MEMORY: Schema<MemoryConfig> = Schema {
    title: "in [memory]",
    settings: &[
        Setting::restart("max", r#"max = "1GiB""#, |it| hash(&it.max_bytes)),
        Setting::restart("max_entries", "max_entries = 1_000_000", |it| hash(&it.max_entries)),
        Setting::restart("when_full", r#"when_full = "overflow""#, |it| hash(&it.when_full)),
        Setting::reload("reservations", "reservations = 200_000", |it| hash(&it.reservations)),
    ],
    refused: &[],
};

/// The default of `memory.max`, on a host with enough memory.
pub const DEFAULT_MEMORY_BYTES: u64 = 1 << 30;
/// By default, the tables get at most this part of the host's memory. A member's history adds a
/// quarter, and a restart doubles both, which leaves a sixth for the processes and their connections.
const HOST_PART: u64 = 3;
/// The minimum of `memory.max`. Less would not fit a few thousand keys.
pub const MEMORY_BYTES_MIN: u64 = 1 << 20;
/// The maximum of `memory.max`.
///
/// The node allocates every table header at startup: 128 bytes per 311,440 bytes of memory. That is
/// 220,000 tables and 28 MB at this bound, and would be a thousand times more for 64 TiB. A node of
/// this size was measured only while empty: it was ready in 0.1 s, with 42 MB resident.
pub const MEMORY_BYTES_MAX: u64 = 64 << 30;
/// The maximum of `memory.max_entries`. It exceeds any memory, so a larger value is a typo.
pub const ENTRIES_MAX: u64 = 1_000_000_000_000;
/// The maximum of `memory.reservations`. Every node keeps all of them, in a gigabyte at this bound.
pub const RESERVATIONS_MAX: u64 = 1_000_000;

/// The size limits of the bucket tables and of the reservations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryConfig {
    /// Memory for the tables, in bytes: [`MEMORY_BYTES_MIN`] to [`MEMORY_BYTES_MAX`].
    pub max_bytes: u64,
    /// Whether the file leaves `max_bytes` to the node.
    pub is_max_default: bool,
    /// The entry limit, 1 to [`ENTRIES_MAX`]. `None` means as many as fit in the memory.
    pub max_entries: Option<u64>,
    /// How a new key is treated when the tables are full and no bucket is idle.
    pub when_full: WhenFull,
    /// The most open reservations, 1 to [`RESERVATIONS_MAX`].
    pub reservations: usize,
}

impl Default for MemoryConfig {
    fn default() -> Self {
        Self {
            max_bytes: DEFAULT_MEMORY_BYTES,
            is_max_default: true,
            max_entries: None,
            when_full: WhenFull::Overflow,
            reservations: DEFAULT_RESERVATIONS_MAX,
        }
    }
}

impl MemoryConfig {
    /// The limits for a process that may use `host_bytes`. A `max` that the file sets stays.
    pub(crate) fn within(self, host_bytes: u64) -> Self {
        if !self.is_max_default {
            return self;
        }
        Self {
            max_bytes: (host_bytes / HOST_PART).clamp(MEMORY_BYTES_MIN, DEFAULT_MEMORY_BYTES),
            ..self
        }
    }

    /// Warns if the keys that `plan` lists do not fit into the memory that can be set aside.
    pub(crate) fn listed_warning(&self, plan: &Plan, is_member: bool) -> Option<String> {
        let unbounded = StoreConfig::new(self.max_bytes, [0; 16]);
        let store = unbounded.with_entries_max(self.max_entries);
        let percent = Some(store.listed_percent(plan, is_member)).filter(|it| *it > 100)?;
        let setting =
            if unbounded.listed_percent(plan, is_member) > 100 { "max" } else { "max_entries" };
        Some(format!(
            "the listed customers may not fit: they need {percent} % of the memory that can be set \
             aside for them; raise `{setting}` in [memory]"
        ))
    }
}

pub(crate) fn read_memory(
    mut section: ConfigSection<'_, '_>,
    problems: &mut Problems,
) -> MemoryConfig {
    let default = MemoryConfig::default();
    let parse_max = |text: &str| match parse_size(text)? {
        bytes if (MEMORY_BYTES_MIN..=MEMORY_BYTES_MAX).contains(&bytes) => Ok(bytes),
        _ => Err(format!(
            "the size {} is out of range for `max`; write `{}MiB` to `{}GiB`",
            quoted(text),
            MEMORY_BYTES_MIN >> 20,
            MEMORY_BYTES_MAX >> 30
        )),
    };
    let max = section.take_parsed("max", parse_max, problems);
    let max_entries = section.take_integer("max_entries", 1..=ENTRIES_MAX, problems);
    let words = [
        ("overflow", Ok(WhenFull::Overflow)),
        ("allow", Ok(WhenFull::Allow)),
        ("deny", Ok(WhenFull::Deny)),
    ];
    let when_full = section.take_word("when_full", &words, problems);
    let reservations = section.take_integer("reservations", 1..=RESERVATIONS_MAX, problems);
    let reservations = reservations.map(|it| usize::try_from(*it.get_ref()).expect("in range"));
    section.finish(problems);
    MemoryConfig {
        is_max_default: max.is_none(),
        max_bytes: max.map_or(default.max_bytes, Spanned::into_inner),
        max_entries: max_entries.map(Spanned::into_inner),
        when_full: when_full.unwrap_or(default.when_full),
        reservations: reservations.unwrap_or(default.reservations),
    }
}
