//! Finds the endpoints that applications may take a request's target for.
//!
//! Servlet containers drop `;parameters`, and other servers decode `%2F` before they route. Such a
//! path has one endpoint for each of them. The limiter's matcher knows the smaller differences, such
//! as letter case.

use smallvec::SmallVec;

use super::Unreadable;
use super::text::{decode_where, split_once};
use crate::path::{normal, path_of};

/// Stands for a method that is not a word, which patterns could not tell from its path.
const OTHER_METHOD: &[u8] = b"OTHER";

/// Returns the distinct endpoints, beginning with the most reduced one.
pub(super) fn endpoints(
    method: &[u8],
    target: &[u8],
) -> Result<SmallVec<[Vec<u8>; 1]>, Unreadable> {
    let is_word = !method.is_empty() && method.iter().all(u8::is_ascii_alphabetic);
    let method = if is_word { method } else { OTHER_METHOD };
    let mut endpoints = SmallVec::new();
    let mut add = |path: &[u8]| {
        let mut endpoint = [method, path].join(&b' ');
        endpoint[..method.len()].make_ascii_uppercase();
        if !endpoints.contains(&endpoint) {
            endpoints.push(endpoint);
        }
    };
    let path = path_in(target)?;
    if path.iter().any(|byte| matches!(byte, b'%' | b';' | b'\\')) {
        // A proxy and the application behind it can each take one of these steps.
        let bare = without_parameters(path);
        let decoded = with_delimiters(path);
        let reduced = without_parameters(&with_delimiters(&bare));
        for spelling in [reduced, without_parameters(&decoded), decoded, bare] {
            add(&normal(unambiguous(&spelling)?));
        }
    }
    let normal_path = normal(unambiguous(path)?);
    add(&normal_path);
    if *normal_path != *path {
        add(path);
    }
    if let Some(rest) = after_authority(path) {
        add(&normal(&with_delimiters(rest)));
    }
    Ok(endpoints)
}

/// The text after the first `?` of `target`.
pub(super) fn query_in(target: &[u8]) -> &[u8] {
    split_once(target, b'?').1
}

/// The host of a target in absolute form, which outranks the header (RFC 9112, 3.2.2).
pub(super) fn host_in(target: &[u8]) -> Option<&[u8]> {
    let origin = &target[..target.len() - path_of(target)?.len()];
    origin.rsplit(|byte| matches!(byte, b'/' | b'@')).next().filter(|host| !host.is_empty())
}

fn path_in(target: &[u8]) -> Result<&[u8], Unreadable> {
    // Only some applications end the target at a `#`, and no browser sends one.
    if target.contains(&b'#') {
        return Err(Unreadable::Path);
    }
    match split_once(path_of(target).unwrap_or(target), b'?').0 {
        [] => Ok(b"/"),
        path @ (b"*" | [b'/', ..]) => Ok(path),
        _ => Err(Unreadable::Path),
    }
}

/// Refuses a dot segment or a NUL. Servers resolve those in too many ways to try them all.
fn unambiguous(path: &[u8]) -> Result<&[u8], Unreadable> {
    let decoded = decode_where(path, |byte| matches!(byte, b'.' | 0));
    let has_dots = decoded.split(|byte| *byte == b'/').any(|it| matches!(it, b"." | b".."));
    if has_dots || decoded.contains(&0) { Err(Unreadable::Path) } else { Ok(path) }
}

/// An application that resolves the target as a relative URL reads `//host/login` as `/login`.
fn after_authority(path: &[u8]) -> Option<&[u8]> {
    let is_slash = |byte: &u8| matches!(byte, b'/' | b'\\');
    let host_at = path.iter().position(|byte| !is_slash(byte)).filter(|at| *at > 1)?;
    let rest = &path[host_at..];
    Some(&rest[rest.iter().position(is_slash)?..])
}

fn without_parameters(path: &[u8]) -> Vec<u8> {
    let segments = path.split(|byte| *byte == b'/');
    segments.map(|segment| split_once(segment, b';').0).collect::<Vec<_>>().join(&b'/')
}

/// Decodes `/` and `;`. Windows and the URL standard take a backslash for a slash.
fn with_delimiters(path: &[u8]) -> Vec<u8> {
    let decoded = decode_where(path, |byte| matches!(byte, b'/' | b';' | b'\\'));
    decoded.iter().map(|byte| if *byte == b'\\' { b'/' } else { *byte }).collect()
}
