//! Turns the arguments of HAProxy's message into a check. Parsing is pure.
//!
//! The operator chooses the names of the arguments, and the caller many of their values. HAProxy may
//! pass a request that gets no verdict, so only a wrong name may lead to that.

use std::borrow::Cow;
use std::fmt;

use config::descriptor::EMPTY_KEY;
use limiter::{ATTRIBUTES_MAX, COSTS_MAX, DEFAULT_UNIT, Request};
use wire::path::Paths;
use wire::spop::{Arguments, SpopValue};

/// Bytes of the frame. They are copied only if they must be converted or joined.
pub(super) type Text<'f> = Cow<'f, [u8]>;

/// The check in a frame.
#[derive(Clone, Debug, Default)]
pub struct SpoeMessage<'f> {
    key: Text<'f>,
    endpoint: Text<'f>,
    attributes: Vec<(Text<'f>, Text<'f>)>,
    /// `None` stands for a value that is not a whole number.
    costs: Vec<(Text<'f>, Option<u64>)>,
    pub(super) token: Option<Text<'f>>,
    /// With this, the message is no check. It only asks for an ack after that time.
    pub(super) delay_ms: Option<u64>,
}

/// A fault in HAProxy's configuration. Nothing was charged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InvalidMessage<'f> {
    /// The arguments cannot be decoded.
    Malformed,
    /// An argument has this unknown name.
    Unknown(&'f [u8]),
    /// There are more attributes or costs than a check may have.
    TooMany,
    /// A report has an unknown argument, or an invalid number.
    Report,
}

impl<'f> SpoeMessage<'f> {
    /// Reads the arguments, and normalises the endpoint and the attribute `host`. An argument without
    /// a value counts as absent.
    ///
    /// # Errors
    /// An argument is malformed or unknown, or there are too many.
    pub fn parse(arguments: Arguments<'f>, paths: Paths) -> Result<Self, InvalidMessage<'f>> {
        let mut message = Self::default();
        let (mut endpoint, mut method, mut path) = (None, None, None);
        let (mut attribute_count, mut cost_count) = (0, 0);
        for argument in arguments {
            let (name, value) = argument.map_err(|_| InvalidMessage::Malformed)?;
            let value = to_text(value);
            match name {
                b"key" => message.key = value.unwrap_or_default(),
                b"endpoint" => endpoint = value,
                b"method" => method = value,
                b"path" => path = value,
                b"token" => message.token = value,
                b"delay_ms" => message.delay_ms = value.and_then(|it| to_whole(&it)).or(Some(0)),
                _ => {
                    if let Some(name) = name.strip_prefix(b"attr.") {
                        attribute_count += 1;
                        message.attributes.extend(value.map(|it| attribute(name, it)));
                    } else {
                        let unit = unit_of(name).ok_or(InvalidMessage::Unknown(name))?;
                        cost_count += 1;
                        message.costs.extend(value.map(|it| (unit.into(), to_whole(&it))));
                    }
                }
            }
            // Absent values count too, or a caller could exceed a bound by sending more headers.
            if attribute_count > ATTRIBUTES_MAX || cost_count > COSTS_MAX {
                return Err(InvalidMessage::TooMany);
            }
        }
        let endpoint = endpoint.unwrap_or_else(|| match (method, path) {
            // HAProxy finds no path in `GET http://host?query`.
            (Some(method), path) => [&*method, path.as_deref().unwrap_or(b"/")].join(&b' ').into(),
            (None, path) => path.unwrap_or_default(),
        });
        message.endpoint = match paths.endpoint(&endpoint) {
            Cow::Owned(normal) => normal.into(),
            Cow::Borrowed(_) => endpoint,
        };
        Ok(message)
    }

    /// Borrows the check for the limiter. Returns `None` if a cost is not a whole number.
    pub fn to_request(&self) -> Option<Request<'_>> {
        let key = if self.key.is_empty() { EMPTY_KEY } else { &self.key };
        let mut request = Request::check(&self.endpoint, key);
        request.attributes.extend(self.attributes.iter().map(|(name, value)| (&**name, &**value)));
        for (unit, cost) in &self.costs {
            request.costs.push((unit, (*cost)?));
        }
        Some(request)
    }

    /// Copies the check, so that it outlives its frame. It leaves out the token.
    pub(super) fn to_owned_check(&self) -> SpoeMessage<'static> {
        let own = |text: &Text<'_>| Cow::Owned(text.to_vec());
        SpoeMessage {
            key: own(&self.key),
            endpoint: own(&self.endpoint),
            attributes: self.attributes.iter().map(|(name, it)| (own(name), own(it))).collect(),
            costs: self.costs.iter().map(|(unit, cost)| (own(unit), *cost)).collect(),
            ..SpoeMessage::default()
        }
    }
}

impl fmt::Display for InvalidMessage<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Malformed => f.write_str("its arguments are malformed"),
            Self::Unknown(name) => write!(
                f,
                "unknown argument `{}`; expected key, endpoint, method, path, cost, cost.UNIT, \
                 attr.NAME, delay_ms and token",
                name[..name.len().min(NAME_BYTES_SHOWN)].escape_ascii()
            ),
            Self::Report => f.write_str(
                "a report takes only a token, grpc_status, and the numbers status and bytes",
            ),
            Self::TooMany => {
                write!(f, "it may have at most {ATTRIBUTES_MAX} attributes and {COSTS_MAX} costs")
            }
        }
    }
}

const NAME_BYTES_SHOWN: usize = 64;

/// Converts a value as HAProxy does where it needs a string.
pub(super) fn to_text(value: SpopValue<'_>) -> Option<Text<'_>> {
    let text = match value {
        SpopValue::Null => return None,
        SpopValue::Bytes(bytes) => return Some(bytes.into()),
        SpopValue::Boolean(is_set) => u8::from(is_set).to_string(),
        SpopValue::Signed(number) => number.to_string(),
        SpopValue::Unsigned(number) => number.to_string(),
        SpopValue::Ip(address) => address.to_string(),
    };
    Some(text.into_bytes().into())
}

fn attribute<'f>(name: &'f [u8], value: Text<'f>) -> (Text<'f>, Text<'f>) {
    let value = match value {
        Cow::Borrowed(host) if name == b"host" => wire::normal_host(host),
        value => value,
    };
    (name.into(), value)
}

fn unit_of(name: &[u8]) -> Option<&[u8]> {
    if name == b"cost" { Some(DEFAULT_UNIT.as_bytes()) } else { name.strip_prefix(b"cost.") }
}

/// Accepts only digits, like the other listeners.
pub(super) fn to_whole(text: &[u8]) -> Option<u64> {
    str::from_utf8(text).ok().filter(|_| text.iter().all(u8::is_ascii_digit))?.parse().ok()
}
