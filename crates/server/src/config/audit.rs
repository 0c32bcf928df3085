//! `[audit]`: the folder, sampling rate and size limit of the audit records.
//!
//! This module opens no files.

use std::path::{Path, PathBuf};

use toml::Spanned;

use super::error::{Problems, quoted};
use super::listen::replace_node;
use super::section::ConfigSection;
use super::value::parse_size;
use crate::audit::{
    AuditSettings, DEFAULT_MAX_BYTES, DEFAULT_SAMPLE, KeySample, MAX_BYTES_MAX, MAX_BYTES_MIN,
    SAMPLE_MAX,
};

const DEFAULT_DIR: &str = "audit";

/// Reads `[audit]` for `node`, resolving a relative `dir` against `folder`.
pub(super) fn read_audit(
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
        bytes if (MAX_BYTES_MIN..=MAX_BYTES_MAX).contains(&bytes) => Ok(bytes),
        _ => Err(format!(
            "the size {} is out of range for `max_bytes`; write `{}MiB` to `{}GiB`",
            quoted(text),
            MAX_BYTES_MIN >> 20,
            MAX_BYTES_MAX >> 30
        )),
    }
}
