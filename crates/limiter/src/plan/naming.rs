//! Validates the names of limits and overrides, and derives those of unnamed overrides.
//!
//! A derived name is the override's identity, and has the values of its conditions. Everybody but an
//! operator gets the neutral name instead.

use compact::CompactSort;

use super::identity::unkeyed_hash;
use crate::model::{Limit, NAME_BYTES_MAX, Override, ip};

const PLAN_NAME_CHARS_MAX: usize = 64;

pub(crate) fn check_name(name: &str) -> Result<(), String> {
    let printable = |c: char| matches!(c, ' '..='~') && !matches!(c, '"' | '\\' | '/');
    if name.is_empty() || name.len() > NAME_BYTES_MAX || !name.chars().all(printable) {
        return Err(format!(
            "the name `{}` is not 1 to {NAME_BYTES_MAX} printable ASCII characters without `\"`, \
             `\\` and `/`",
            name.escape_debug()
        ));
    }
    Ok(())
}

/// A plan's name comes from a customer database, and goes into no header or label.
pub(super) fn check_plan_name(name: &str) -> Result<(), String> {
    if !(1..=PLAN_NAME_CHARS_MAX).contains(&name.chars().count()) || name.contains(char::is_control)
    {
        return Err(format!(
            "the name `{}` is not 1 to {PLAN_NAME_CHARS_MAX} printable characters",
            name.escape_debug()
        ));
    }
    Ok(())
}

/// A derived name may have any printable character.
pub(super) fn check_original_name(over: &Override) -> Result<(), String> {
    let Some(name) = &over.original_name else { return Ok(()) };
    let is_printable = name.bytes().all(|it| matches!(it, b' '..=b'~'));
    if !is_printable || !(1..=NAME_BYTES_MAX).contains(&name.len()) {
        return Err(format!(
            "`original_name` is not 1 to {NAME_BYTES_MAX} printable ASCII characters; copy it from \
             `rlnode diff --show-keys`"
        ));
    }
    Ok(())
}

/// The configured name, or one derived from the selector alone. It is thus equal on all nodes,
/// regardless of the override's position.
pub(crate) fn override_name(over: &Override) -> Result<String, String> {
    if let Some(name) = &over.name {
        check_name(name)?;
    }
    let keys = &over.selector.keys;
    if over.selector.has_only_keys() && keys.is_empty() {
        return Err("the override matches everything that its limit matches; give it `endpoint`, \
                    `attributes`, `match`, `present`, `absent`, `keys` or `ips`"
            .into());
    }
    if let Some(name) = &over.name {
        return Ok(name.clone());
    }
    let mut parts = Vec::new();
    if over.selector.endpoint().is_some() {
        parts.push(listed(over.selector.endpoints()));
    }
    let mut pairs = over.selector.attributes.clone();
    pairs.extend(over.selector.networks().map(|it| (ip::ATTRIBUTE.to_owned(), it.to_string())));
    pairs.compact_sort();
    parts.extend(pairs.iter().map(|(name, value)| {
        format!("{}={}", printable(name.as_bytes()), printable(value.as_bytes()))
    }));
    for (name, entries) in over.selector.match_lists() {
        let texts = entries.iter().map(|it| match it.is_word {
            true => format!("<{}>", it.text),
            false => it.text.to_owned(),
        });
        parts.push(format!("{}~{}", printable(name.as_bytes()), listed(texts)));
    }
    for (word, names) in [("present", over.selector.present()), ("absent", over.selector.absent())]
    {
        parts.extend((!names.is_empty()).then(|| format!("{word}:{}", listed(names))));
    }
    if !keys.is_empty() {
        parts.push(format!("key={}", listed(keys)));
    }
    Ok(shortened(parts.join(";")))
}

fn listed(entries: impl IntoIterator<Item = impl AsRef<[u8]>>) -> String {
    let mut entries: Vec<String> = entries.into_iter().map(|it| printable(it.as_ref())).collect();
    entries.compact_sort();
    entries.join(",")
}

/// The neutral name of the override of `limit` at `index`, unless it has a `name`. It has the
/// position, because a hash of the conditions would let anybody test guesses of a secret.
pub(super) fn neutral_name(limit: &Limit, index: usize) -> Option<String> {
    limit.overrides[index].name.is_none().then(|| format!("{}/~{}", limit.name, index + 1))
}

/// Percent-encodes separators and all bytes outside printable ASCII.
fn printable(bytes: &[u8]) -> String {
    let mut out = String::with_capacity(bytes.len());
    for byte in bytes {
        match byte {
            b' '..=b'~' if !b"\"\\%,;=".contains(byte) => out.push(char::from(*byte)),
            _ => out.push_str(&format!("%{byte:02X}")),
        }
    }
    out
}

/// Abbreviates an overlong name to a prefix and a hash.
fn shortened(name: String) -> String {
    if name.len() <= NAME_BYTES_MAX {
        return name;
    }
    format!("{}~{:016x}", &name[..NAME_BYTES_MAX - 17], unkeyed_hash(name.as_bytes()))
}
