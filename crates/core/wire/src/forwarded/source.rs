//! Finds the values of one field in a request.
//!
//! A value is decoded as far as any application decodes it, so that no spelling gets a new bucket.

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

use limiter::forwarded::{Field, KEY_FIELD};

use super::RawRequest;
use super::target::query_in;
use super::text::{decode, decode_form, decode_where, split_once};

const COOKIE: &str = "cookie";
const CREDENTIAL_HEADERS: [&str; 2] = ["authorization", "proxy-authorization"];
const BASE64_DIGITS: &[u8; 64] =
    b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

/// Where the key or an attribute comes from.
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

    pub(super) fn read<'a>(&self, name: &'a str, request: &RawRequest<'a>) -> Field<'a> {
        let mut field = Field::new(name);
        match self {
            Self::Header(wanted) if wanted == COOKIE => {
                field.add(cookie_lines(request).collect::<Vec<_>>().join(&b"; "[..]));
            }
            Self::Header(wanted) => read_header(&mut field, wanted, request),
            Self::Cookie(wanted) => read_cookie(&mut field, wanted, request),
            Self::Parameter(wanted) => read_parameter(&mut field, wanted, request),
            Self::Query => field.add(decode_form(query_in(request.target))),
            Self::Gateway => {
                let prefix = if name == KEY_FIELD { "" } else { "attr." };
                field.add(request.added(prefix, name).unwrap_or_default());
            }
        }
        field
    }
}

fn read_header<'a>(field: &mut Field<'a>, wanted: &str, request: &RawRequest<'a>) {
    let has_scheme = CREDENTIAL_HEADERS.contains(&wanted);
    let lines = request.headers.iter().filter(|(name, _)| resembles(name, wanted));
    let found = lines.map(|(name, value)| {
        let value = value.trim_ascii();
        let value = if has_scheme { credentials(value) } else { value.into() };
        Occurrence { value, is_exact: name.eq_ignore_ascii_case(wanted.as_bytes()) }
    });
    add_all(field, found);
}

fn read_cookie<'a>(field: &mut Field<'a>, wanted: &str, request: &RawRequest<'a>) {
    let cookies = cookie_lines(request).flat_map(|line| line.split(|byte| *byte == b';'));
    let cookies = cookies.map(|cookie| split_once(cookie.trim_ascii(), b'='));
    let found =
        cookies.filter(|(name, _)| resembles(&decode(name), wanted)).map(|(name, value)| {
            let ([b'"', value @ .., b'"'] | value) = value.trim_ascii();
            Occurrence { value: decode(value), is_exact: name == wanted.as_bytes() }
        });
    // A browser sends the cookies of all matching paths, even one that the site has emptied.
    field.may_differ = true;
    add_all(field, found.filter(|it| !it.value.is_empty()));
}

fn read_parameter<'a>(field: &mut Field<'a>, wanted: &str, request: &RawRequest<'a>) {
    let found = query_in(request.target).split(|byte| *byte == b'&').filter_map(|parameter| {
        let (name, value) = split_once(parameter, b'=');
        resembles(&decode_form(name), wanted).then(|| Occurrence {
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
fn resembles(name: &[u8], wanted: &str) -> bool {
    let fold = |byte: u8| match byte {
        b'-' | b'.' | b' ' => b'_',
        _ => byte.to_ascii_lowercase(),
    };
    name.len() == wanted.len() && name.iter().copied().map(fold).eq(wanted.bytes().map(fold))
}

/// The value of `Authorization` without its scheme, which has many spellings.
fn credentials(value: &[u8]) -> Cow<'_, [u8]> {
    let (scheme, rest) =
        value.split_at(value.iter().position(u8::is_ascii_whitespace).unwrap_or(0));
    let rest = rest.trim_ascii();
    if scheme.eq_ignore_ascii_case(b"basic") { canonical_base64(rest).into() } else { rest.into() }
}

/// Rewrites what lenient decoders ignore: foreign bytes, the padding and the last digit's spare bits.
fn canonical_base64(text: &[u8]) -> Vec<u8> {
    let value_of = |byte: &u8| BASE64_DIGITS.iter().position(|digit| digit == byte);
    let mut values: Vec<_> = text.iter().filter_map(value_of).collect();
    let spare_bits = values.len() * 6 % 8;
    if let Some(last) = values.pop().filter(|_| spare_bits < 6) {
        values.push(last >> spare_bits << spare_bits);
    }
    let mut digits: Vec<_> = values.into_iter().map(|value| BASE64_DIGITS[value]).collect();
    digits.resize(digits.len().next_multiple_of(4), b'=');
    digits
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
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InvalidSource {
    /// The word before the colon is unknown.
    Kind,
    /// No request can have the name after it.
    Name,
    /// Not every gateway forwards `Host` among the headers.
    Host,
}

impl fmt::Display for InvalidSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Kind => "write `header:NAME`, `cookie:NAME`, `query:NAME`, `query` or `gateway`",
            Self::Name => "write one plain name after the colon, as in `header:X-Api-Key`",
            Self::Host => "use the attribute `host`, which every request has",
        })
    }
}

impl std::error::Error for InvalidSource {}
