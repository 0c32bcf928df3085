//! Finds the values of one field in a request.
//!
//! A value is decoded as far as common frameworks decode it, so that its spellings share a bucket.

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

use limiter::internals::{Ambiguity, Field, KEY_FIELD, credentials};
use smallvec::{SmallVec, smallvec};

use super::RawRequest;
use super::target::queries_in;
use super::text::{
    decode, decode_cookie, decode_form, decode_where, may_have_whitespace, split, split_once,
};

pub(super) const COOKIE: &str = "cookie";
const CREDENTIAL_HEADERS: [&str; 2] = ["authorization", "proxy-authorization"];

/// Where the key or an attribute comes from, unless the gateway adds it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// `header:NAME`, with the name in lower case.
    Header(String),
    /// `cookie:NAME`.
    Cookie(String),
    /// `query:NAME`.
    Parameter(String),
    /// `query`: all of it.
    Query,
    /// `gateway`: only the gateway can add the value.
    Gateway,
}

impl Source {
    /// Returns whether the values are credentials, which nobody may be shown.
    pub fn is_secret(&self) -> bool {
        match self {
            Self::Header(name) => name == COOKIE || CREDENTIAL_HEADERS.contains(&name.as_str()),
            Self::Cookie(_) => true,
            Self::Parameter(_) | Self::Query | Self::Gateway => false,
        }
    }

    /// Returns what the node reads from a value that somebody has copied from a request, with or
    /// without its name: `abc` for `Bearer abc`, and for `Authorization: Bearer abc`.
    pub fn read_pasted<'a>(&self, text: &'a [u8]) -> Cow<'a, [u8]> {
        let text = text.trim_ascii();
        let after_name = |wanted: &str, separator: u8| match split_once(text, separator) {
            (name, value @ [_, ..]) if resembles(name, wanted) => value.trim_ascii(),
            _ => text,
        };
        match self {
            Self::Header(name) if CREDENTIAL_HEADERS.contains(&name.as_str()) => {
                credentials(after_name(name, b':')).swap_remove(0)
            }
            Self::Header(name) => after_name(name, b':').into(),
            Self::Cookie(name) => decode_cookie(after_name(name, b'=')),
            Self::Parameter(name) => decode_form(after_name(name, b'=')),
            Self::Query => decode_form(text),
            Self::Gateway => text.into(),
        }
    }

    pub(super) fn read<'a>(&self, name: &'a str, request: &RawRequest<'a>) -> Field<'a> {
        let mut field = Field::new(name);
        // The gateway may have verified its value, whereas the caller's is only a claim.
        let prefix = if name == KEY_FIELD { "" } else { "attr." };
        if let Some(added) = request.added(prefix, name) {
            field.add(added);
            return field;
        }
        match self {
            Self::Header(wanted) if wanted == COOKIE => {
                field.add(join_cookies(cookie_lines(request)));
            }
            Self::Header(wanted) => read_header(&mut field, wanted, request),
            Self::Cookie(wanted) => read_cookie(&mut field, wanted, request),
            Self::Parameter(wanted) => {
                queries_in(request.target).for_each(|it| read_parameter(&mut field, wanted, it));
            }
            Self::Query => queries_in(request.target).for_each(|it| field.add(decode_form(it))),
            Self::Gateway => field.add(Cow::default()),
        }
        field
    }
}

/// Returns the key that a gateway's request has if these are the `lines` of its header `name`, which
/// is in lower case. The result is empty for a caller without a key.
///
/// # Errors
/// Fails if an application could read two different keys.
pub fn header_key<'a>(
    name: &str,
    lines: impl Iterator<Item = &'a [u8]>,
) -> Result<Cow<'a, [u8]>, Ambiguity> {
    if name == COOKIE {
        return Ok(join_cookies(lines.map(<[u8]>::trim_ascii)).into());
    }
    let has_scheme = CREDENTIAL_HEADERS.contains(&name);
    let mut keys = lines.flat_map(|line| read_line(line, has_scheme)).filter(|it| !it.is_empty());
    let key = keys.next().unwrap_or_default();
    if keys.all(|other| other == key) { Ok(key) } else { Err(Ambiguity::TwoKeys) }
}

#[inline]
fn read_line(line: &[u8], has_scheme: bool) -> SmallVec<[Cow<'_, [u8]>; 2]> {
    let value = line.trim_ascii();
    if has_scheme { credentials(value) } else { smallvec![value.into()] }
}

fn join_cookies<'a>(lines: impl Iterator<Item = &'a [u8]>) -> Vec<u8> {
    lines.collect::<Vec<_>>().join(&b"; "[..])
}

fn read_header<'a>(field: &mut Field<'a>, wanted: &str, request: &RawRequest<'a>) {
    let has_scheme = CREDENTIAL_HEADERS.contains(&wanted);
    let lines = request.headers.iter().filter(|(name, _)| resembles(name, wanted));
    let found = lines.flat_map(|(name, value)| {
        let values = read_line(value, has_scheme);
        let is_exact = name.eq_ignore_ascii_case(wanted.as_bytes());
        values.into_iter().map(move |value| Occurrence { value, is_exact })
    });
    add_all(field, found);
}

fn read_cookie<'a>(field: &mut Field<'a>, wanted: &str, request: &RawRequest<'a>) {
    let cookies = cookie_lines(request).flat_map(|line| split(line, b';'));
    let read = |cookie: &'a [u8], is_whole: bool| {
        let (name, value) = split_once(cookie, b'=');
        let is_exact = is_whole && name == wanted.as_bytes();
        resembles(&decode(name), wanted)
            .then(|| Occurrence { value: decode_cookie(value), is_exact })
    };
    let found = cookies.map(<[u8]>::trim_ascii).flat_map(|cookie| {
        // Python's parser begins another cookie after a space.
        let words = cookie.split(u8::is_ascii_whitespace);
        let has_several =
            may_have_whitespace(cookie) && words.clone().skip(1).any(|word| word.contains(&b'='));
        let inner = has_several.then_some(words).into_iter().flatten();
        read(cookie, true).into_iter().chain(inner.filter_map(move |word| read(word, false)))
    });
    // A browser sends the cookies of all matching paths, even one that the site has emptied.
    field.may_differ = true;
    add_all(field, found.filter(|it| !it.value.is_empty()));
}

pub(super) fn read_parameter<'a>(field: &mut Field<'a>, wanted: &str, query: &'a [u8]) {
    let found = query.split(|byte| *byte == b'&').filter_map(|parameter| {
        let (name, value) = split_once(parameter, b'=');
        // PHP ends a name at a NUL, and several frameworks read `name[]` as a list for `name`.
        let decoded = decode_form(name);
        let (cut, _) = split_once(&decoded, 0);
        let stem = cut.strip_suffix(b"[]").unwrap_or(cut);
        (resembles(cut, wanted) || resembles(stem, wanted)).then(|| Occurrence {
            value: decode_form(value),
            is_exact: *decode_where(name, |_| true) == *wanted.as_bytes(),
        })
    });
    add_all(field, found);
}

fn cookie_lines<'a>(request: &RawRequest<'a>) -> impl Iterator<Item = &'a [u8]> {
    let lines = request.headers.iter().filter(|it| it.0.eq_ignore_ascii_case(COOKIE.as_bytes()));
    lines.map(|(_, line)| line.trim_ascii())
}

/// A value whose name [`resembles`] the wanted one.
struct Occurrence<'a> {
    value: Cow<'a, [u8]>,
    /// Every application accepts this spelling of the name.
    is_exact: bool,
}

/// An application may take any of the values, or none if it accepts none of their names.
fn add_all<'a>(field: &mut Field<'a>, found: impl Iterator<Item = Occurrence<'a>>) {
    let mut is_certain = false;
    for Occurrence { value, is_exact } in found {
        field.add(value);
        is_certain |= is_exact;
    }
    if !is_certain {
        field.add(Cow::default());
    }
}

/// Whether some applications take `name` for `wanted`. ASP.NET ignores case, and CGI and PHP turn
/// separators into underscores.
pub(super) fn resembles(name: &[u8], wanted: &str) -> bool {
    let fold = |byte: u8| match byte {
        b'-' | b'.' | b' ' | b'[' => b'_',
        _ => byte.to_ascii_lowercase(),
    };
    name.len() == wanted.len() && name.iter().copied().map(fold).eq(wanted.bytes().map(fold))
}

impl FromStr for Source {
    type Err = InvalidSource;

    fn from_str(text: &str) -> Result<Self, InvalidSource> {
        let (kind, name) = match (text, text.split_once(':')) {
            ("query", _) => return Ok(Self::Query),
            ("gateway", _) => return Ok(Self::Gateway),
            (_, parts) => parts.ok_or(InvalidSource::Kind)?,
        };
        let name = name.trim();
        let source = match kind {
            "header" if name.eq_ignore_ascii_case("host") => return Err(InvalidSource::Host),
            "header" => Self::Header(name.to_ascii_lowercase()),
            "cookie" => Self::Cookie(name.into()),
            "query" => Self::Parameter(name.into()),
            _ => return Err(InvalidSource::Kind),
        };
        let is_foreign = |it: char| match kind {
            "header" => !it.is_ascii_alphanumeric() && !"-_.".contains(it),
            _ => it.is_whitespace() || it.is_control() || "=;,&?*%".contains(it),
        };
        if name.is_empty() || name.contains(is_foreign) {
            Err(InvalidSource::Name)
        } else {
            Ok(source)
        }
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Header(name) => write!(f, "header:{name}"),
            Self::Cookie(name) => write!(f, "cookie:{name}"),
            Self::Parameter(name) => write!(f, "query:{name}"),
            Self::Query => f.write_str("query"),
            Self::Gateway => f.write_str("gateway"),
        }
    }
}

/// Why a text names no [`Source`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidSource {
    /// The word before the colon is unknown.
    #[error("write `header:NAME`, `cookie:NAME`, `query:NAME`, `query` or `gateway`")]
    Kind,
    /// No request can have the name after it.
    #[error("write one plain name after the colon, as in `header:X-Api-Key`")]
    Name,
    /// Not every gateway forwards `Host` among the headers.
    #[error("use the attribute `host`, which every request has")]
    Host,
}
