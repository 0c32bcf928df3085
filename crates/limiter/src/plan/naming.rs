//! Validates the names of limits and overrides, and derives those of unnamed overrides.

use super::identity::unkeyed_hash;
use crate::model::{Limit, NAME_BYTES_MAX, Override, Selector};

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

/// The configured name, or one derived from the selector alone. It is thus equal on all nodes,
/// regardless of the override's position.
pub(crate) fn override_name(over: &Override) -> Result<String, String> {
    if let Some(name) = &over.name {
        check_name(name)?;
    }
    let Selector { endpoint, attributes, keys } = &over.selector;
    if endpoint.is_none() && attributes.is_empty() && keys.is_empty() {
        return Err("the override matches everything that its limit matches; give it `endpoint`, \
                    `attributes`, `match`, `present`, `absent`, `keys` or `ips`"
            .into());
    }
    if let Some(name) = &over.name {
        return Ok(name.clone());
    }
    let mut parts = Vec::new();
    if endpoint.is_some() {
        parts.push(listed(over.selector.endpoints()));
    }
    let mut pairs: Vec<_> = over.selector.named_pairs().collect();
    pairs.sort();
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
    entries.sort();
    entries.join(",")
}

/// An attribute with one of these in its name probably has a credential.
const SECRET_WORDS: [&str; 5] = ["key", "token", "secret", "auth", "password"];

impl Limit {
    /// Returns whether the values of the field `name` may identify callers, or be their credentials.
    #[doc(hidden)]
    pub fn may_be_key(&self, name: &str) -> bool {
        let lower = name.to_ascii_lowercase();
        self.key.contains(&format!("{{{name}}}"))
            || SECRET_WORDS.iter().any(|it| lower.contains(it))
    }
}

/// What stands for a derived name that has a caller's key.
#[derive(Debug)]
pub(crate) struct MaskedName {
    /// It has the override's position. A hash would let anybody test guesses of the key.
    pub(crate) text: String,
    /// The name stands for several keys or networks, so even a caller that matches must not see it.
    pub(crate) hides_from_caller: bool,
}

/// Returns the mask for the override of `limit` at `index`, if it needs one.
pub(crate) fn masked_name(limit: &Limit, index: usize) -> Option<MaskedName> {
    let over = &limit.overrides[index];
    let is_key = |name: &str| limit.may_be_key(name);
    let networks = over.selector.network_texts().count();
    let has_key_patterns = over.selector.match_lists().into_keys().any(is_key);
    let has_key = !over.selector.keys.is_empty()
        || networks > 0
        || has_key_patterns
        || over.selector.exact_attributes().any(|(name, _)| is_key(name));
    (over.name.is_none() && has_key).then(|| MaskedName {
        text: format!("{}/~{}", limit.name, index + 1),
        hides_from_caller: over.selector.keys.len() > 1 || networks > 1 || has_key_patterns,
    })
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
