//! `[audit]`: the folder, sampling rate and size limit of the audit records.
//!
//! This module opens no files.

use std::path::{Path, PathBuf};

use toml::Spanned;

use super::listen::replace_node;
use crate::syntax::error::{Problems, quoted};
use crate::syntax::schema::{Schema, Setting, hash};
use crate::syntax::section::ConfigSection;
use crate::syntax::value::parse_size;
const DEFAULT_DIR: &str = "audit";
/// By default, the node records one key in this many.
const DEFAULT_SAMPLE: u32 = 64;
/// The sparsest sample: one key in this many.
const SAMPLE_MAX: u32 = 1_000_000;
/// The default of `max_bytes`.
const DEFAULT_MAX_BYTES: u64 = 64 << 20;
/// The smallest `max_bytes`: eight files of a few thousand spends each.
pub const AUDIT_BYTES_MIN: u64 = 1 << 20;
/// The largest `max_bytes`: every spend of a busy node for days.
pub const AUDIT_BYTES_MAX: u64 = 64 << 30;

pub(crate) const AUDIT: Schema<AuditSettings> = Schema {
    title: "in [audit]",
    settings: &[
        Setting::restart("dir", r#"dir = "audit""#, |it| hash(&it.dir)),
        Setting::restart("sample", r#"sample = "1/64""#, |it| hash(&it.sample)),
        Setting::restart("max_bytes", r#"max_bytes = "64MiB""#, |it| hash(&it.max_bytes)),
    ],
    refused: &[],
};

/// The `[audit]` settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditSettings {
    /// Folder of the files.
    pub dir: PathBuf,
    /// Which keys are recorded.
    pub sample: KeySample,
    /// Maximum total size of this node's files, from [`AUDIT_BYTES_MIN`] to [`AUDIT_BYTES_MAX`].
    pub max_bytes: u64,
}

/// Selects one key in `one_in` by its bucket hash, so that all nodes of a cluster record the same
/// keys. A sparser sample is a subset of every denser one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeySample {
    one_in: u32,
}

impl KeySample {
    /// Samples one key in `one_in`. Treats 0 as 1.
    pub fn one_in(one_in: u32) -> Self {
        Self { one_in: one_in.max(1) }
    }

    /// Returns N for a sample of one key in N.
    pub fn to_one_in(self) -> u32 {
        self.one_in
    }

    /// Whether the sample includes the bucket `hash`.
    pub fn takes(self, hash: u64) -> bool {
        // Mix the hash first, because its raw bits already select shards and table slots.
        const SPREAD: u64 = 0x9e37_79b9_7f4a_7c15;
        let place = hash.wrapping_mul(SPREAD) >> 32;
        place.wrapping_mul(u64::from(self.one_in)) >> 32 == 0
    }
}

/// Reads `[audit]` for `node`, resolving a relative `dir` against `folder`.
pub(crate) fn read_audit(
    mut section: ConfigSection<'_, '_>,
    folder: &Path,
    node: &str,
    problems: &mut Problems,
) -> AuditSettings {
    let parse_dir = |text: &str| match replace_node(text, node)? {
        path if path.is_empty() => Err("`dir` is empty; name a folder".to_owned()),
        path => Ok(PathBuf::from(path)),
    };
    let dir = section.take_parsed("dir", parse_dir, problems).map(Spanned::into_inner);
    let sample = section.take_parsed("sample", parse_sample, problems).map(Spanned::into_inner);
    let max_bytes = section.take_parsed("max_bytes", parse_max_bytes, problems);
    section.finish(problems);
    AuditSettings {
        dir: folder.join(dir.unwrap_or_else(|| PathBuf::from(DEFAULT_DIR))),
        sample: sample.unwrap_or_else(|| KeySample::one_in(DEFAULT_SAMPLE)),
        max_bytes: max_bytes.map_or(DEFAULT_MAX_BYTES, Spanned::into_inner),
    }
}

/// Parses a fraction such as `1/64`, which samples one key in 64.
fn parse_sample(text: &str) -> Result<KeySample, String> {
    let one_in = text.strip_prefix("1/").filter(|digits| !digits.starts_with(['+', '0']));
    match one_in.and_then(|digits| digits.parse().ok()) {
        Some(one_in) if one_in <= SAMPLE_MAX => Ok(KeySample::one_in(one_in)),
        _ => Err(format!(
            "{} is not a valid sampling rate; write `1/1`, which is every key, to `1/{SAMPLE_MAX}`",
            quoted(text)
        )),
    }
}

fn parse_max_bytes(text: &str) -> Result<u64, String> {
    match parse_size(text)? {
        bytes if (AUDIT_BYTES_MIN..=AUDIT_BYTES_MAX).contains(&bytes) => Ok(bytes),
        _ => Err(format!(
            "the size {} is out of range for `max_bytes`; write `{}MiB` to `{}GiB`",
            quoted(text),
            AUDIT_BYTES_MIN >> 20,
            AUDIT_BYTES_MAX >> 30
        )),
    }
}
