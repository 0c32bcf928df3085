//! Finds the stored forms of a banned key: its mask, its mask under a former secret, or the key itself.

use super::command::{Banned, CommandTarget};
use super::stored_key;
use crate::model::{
    BEARER, KEY_FIELD, OperationError, Request, SCHEMES, Subject, also_reached_key, bare_key,
};
use crate::plan::{Digester, FormerMask, MASK_BYTES, may_be_secret};
use crate::state::LimiterState;

/// The targets of a ban of `subject`. It replaces the `active` ones in whatever form they have.
pub(super) fn to_begin(
    state: &LimiterState,
    active: &[Banned],
    subject: &Subject,
) -> Result<Vec<CommandTarget>, OperationError> {
    let Subject::Key(key) = subject else { return Ok(vec![CommandTarget::Ban(subject.clone())]) };
    let digester = state.hasher.digester();
    let mut targets = Vec::new();
    for key in banned_keys(key)? {
        let mut forms = Vec::from_iter(forms_of(digester, active, &key).map(<[u8]>::to_vec));
        if forms.is_empty() {
            forms.push(match may_be_secret(KEY_FIELD, &key) {
                true => digester.mask(&key).into_owned(),
                false => stored_key(state, &Request::check(b"", &key)),
            });
        }
        targets.extend(forms.into_iter().map(|it| CommandTarget::Ban(Subject::Key(it))));
    }
    Ok(targets)
}

/// The targets of the `active` bans that apply to `subject`. Those include a ban of `Bearer KEY`.
pub(super) fn to_end(
    state: &LimiterState,
    active: &[Banned],
    subject: &Subject,
) -> Result<Vec<CommandTarget>, OperationError> {
    let Subject::Key(key) = subject else { return Ok(vec![CommandTarget::Ban(subject.clone())]) };
    let mut keys = banned_keys(key)?;
    // A mask hides its scheme, so this tries the common ones.
    let with_schemes = SCHEMES.map(|scheme| [scheme.as_bytes(), b" ", key].concat());
    keys.extend(with_schemes.into_iter().filter(|it| bare_key(it).as_ref() == Some(key)));
    let forms = keys.iter().flat_map(|it| forms_of(state.hasher.digester(), active, it));
    let reaching = stored_keys(active).filter(|it| also_reached_key(it).as_ref() == Some(key));
    Ok(forms.chain(reaching).map(|it| CommandTarget::Ban(Subject::Key(it.to_vec()))).collect())
}

/// The `active` bans as an operator sees them. A ban may be older than the reason to mask its key.
pub(crate) fn listed_bans(state: &LimiterState, mut active: Vec<Banned>) -> Vec<Banned> {
    let are_credentials = state.plan().is_secret(KEY_FIELD);
    for ban in &mut active {
        let Subject::Key(key) = &mut ban.subject else { continue };
        if FormerMask::from_stored(key).is_some() {
            key.truncate(MASK_BYTES);
        } else if are_credentials || may_be_secret(KEY_FIELD, key) {
            *key = state.hasher.digester().mask(key).into_owned();
        }
    }
    active
}

/// The keys that a ban of `key` must store. A ban of `Token KEY` stops `KEY` too, but a check finds only
/// the scheme `Bearer` behind a mask.
fn banned_keys(key: &[u8]) -> Result<Vec<Vec<u8>>, OperationError> {
    // No request can have a key outside the bounds.
    Request::check(b"", key).validate().map_err(OperationError::Request)?;
    let is_hidden =
        |bare: &Vec<u8>| may_be_secret(KEY_FIELD, key) && key != [BEARER, bare].concat();
    Ok([key.to_vec()].into_iter().chain(bare_key(key).filter(is_hidden)).collect())
}

/// The stored keys of the `active` bans of `key`, which may be a mask.
fn forms_of<'b>(
    digester: &Digester,
    active: &'b [Banned],
    key: &[u8],
) -> impl Iterator<Item = &'b [u8]> {
    let number = digester.mask_number(key);
    stored_keys(active).filter(move |stored| match FormerMask::from_stored(stored) {
        Some(former) => Digester::with_key(&former.digest_key).mask_number(key) == former.number,
        None => digester.mask_number(stored) == number,
    })
}

fn stored_keys(active: &[Banned]) -> impl Iterator<Item = &[u8]> {
    active.iter().filter_map(|ban| match &ban.subject {
        Subject::Key(key) => Some(&key[..]),
        Subject::Network(_) => None,
    })
}
