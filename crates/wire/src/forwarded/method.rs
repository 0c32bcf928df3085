//! Finds the methods that a request names beside its own.
//!
//! Many frameworks route a request by a header or a parameter that overrides its method, and others
//! ignore both. Some, such as WordPress, obey them whatever the request's own method is. The node
//! sees no body, and so no `_method` in a form.

use limiter::internals::{Ambiguity, Field};
use smallvec::SmallVec;

use super::RawRequest;
use super::source::{read_parameter, resembles};
use super::target::queries_in;
use super::text::split;

/// The headers that override a request's method.
pub const METHOD_HEADERS: [&str; 3] =
    ["x-http-method-override", "x-http-method", "x-method-override"];
const PARAMETER: &str = "_method";

/// Each further method costs a search for every spelling of the path. An honest client names one.
const OVERRIDES_MAX: usize = 2;

/// The methods that frameworks route. Any other word is no override, because an application may use
/// `_method` for the name of a procedure.
#[rustfmt::skip]
const METHODS: [&str; 23] = [
    "GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "TRACE", "CONNECT", "QUERY", "LINK",
    "UNLINK", "PURGE", "MERGE", "COPY", "MOVE", "LOCK", "UNLOCK", "MKCOL", "PROPFIND", "PROPPATCH",
    "REPORT", "SEARCH",
];

/// The distinct methods that override a request's own.
pub(super) type Overrides = SmallVec<[&'static str; OVERRIDES_MAX]>;

/// Returns the methods that an application may take in place of that of `request`.
pub(super) fn overrides(request: &RawRequest<'_>) -> Result<Overrides, Ambiguity> {
    let mut found = Overrides::new();
    for (name, value) in request.headers {
        if METHOD_HEADERS.iter().any(|header| resembles(name, header)) {
            add_each(&mut found, value, request.method)?;
        }
    }
    // A browser's preflight has the query of the request that follows it, which must count once.
    if request.method == b"OPTIONS" {
        return Ok(found);
    }
    for parameter in queries_in(request.target).flat_map(|query| split(query, b'&')) {
        // No spelling of the name begins with a letter, so this spares the decoding of most names.
        if parameter.first().is_none_or(u8::is_ascii_alphabetic) {
            continue;
        }
        let mut field = Field::new(PARAMETER);
        read_parameter(&mut field, PARAMETER, parameter);
        add_each(&mut found, field.first(), request.method)?;
    }
    Ok(found)
}

/// Proxies join repeated headers with commas, and frameworks differ in which entry they take.
fn add_each(found: &mut Overrides, list: &[u8], own: &[u8]) -> Result<(), Ambiguity> {
    for method in split(list, b',').filter_map(to_method) {
        if method.as_bytes().eq_ignore_ascii_case(own) || found.contains(&method) {
            continue;
        }
        if found.len() == OVERRIDES_MAX {
            return Err(Ambiguity::TooManyValues);
        }
        found.push(method);
    }
    Ok(())
}

/// JavaScript and Python take the upper case of Unicode, in which `poſt` is `POST`.
fn to_method(word: &[u8]) -> Option<&'static str> {
    let word = str::from_utf8(word).ok()?.trim();
    let upper = || word.chars().flat_map(char::to_uppercase);
    // The test of the length keeps a long list of junk cheap.
    METHODS.into_iter().find(|method| word.len() >= method.len() && upper().eq(method.chars()))
}
