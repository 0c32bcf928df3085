//! Reads a request that a middleware forwards: like a gateway's, and then with the values of its options.

use std::borrow::Cow;
use std::time::Duration;

use limiter::internals::{Ambiguity, Field, KEY_FIELD, NO_KEY, Paid, Readings, Reserving};
use limiter::{Request, RequestError};

use super::proxies::FORWARDED_FOR;
use super::target::Endpoints;
use super::text::split_once;
use super::{Pair, RawRequest, RequestReader, header_key, single};

/// Proxies spread these lists over several lines, so honest callers repeat them. The first is the key.
const LIST_HEADERS: [&str; 2] = ["forwarded", FORWARDED_FOR];

/// What a middleware carries to the node. `client-protocol.md` describes each field.
#[derive(Clone, Debug)]
pub struct MiddlewareRequest<'a> {
    /// What the middleware adds. An empty key or endpoint adds none.
    pub added: Request<'a>,
    /// What the node does with the costs.
    pub mode: Mode,
    /// The id of the [`super::HeaderList`] that has chosen `headers`, or 0 if they are complete.
    pub list_id: u32,
    /// The method.
    pub method: &'a [u8],
    /// The escaped path with its query.
    pub target: &'a [u8],
    /// The caller's address, as text.
    pub address: &'a [u8],
    /// The value of `Host`.
    pub host: &'a [u8],
    /// The name of the header that has the key, in lower case, or empty.
    pub key_header: &'a [u8],
    /// What the middleware knows of mounts and of outer instances.
    pub notes: Vec<Note<'a>>,
    /// The lines of the caller's headers.
    pub headers: Vec<Pair<'a>>,
}

/// What the node does with the costs of a [`MiddlewareRequest`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// It spends them.
    Check,
    /// It spends them, and reserves the slots.
    Slots,
    /// It reserves them and the slots, with this time to live.
    Reserve(Option<Duration>),
    /// It only tests them.
    Peek,
}

impl Mode {
    /// What the limiter must reserve.
    pub fn reserving(self) -> Reserving {
        match self {
            Self::Check | Self::Peek => Reserving::Nothing,
            Self::Slots => Reserving::Slots,
            Self::Reserve(ttl) => Reserving::Costs(ttl),
        }
    }
}

/// A fact about a [`MiddlewareRequest`] that few requests have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Note<'a> {
    /// The application may route by this path too.
    Path(&'a [u8]),
    /// The same, but an outer middleware has counted the request with it.
    Paid(&'a [u8]),
    /// That middleware has not spent this unit.
    Owed(&'a [u8]),
    /// It holds no slots.
    OwedSlots,
}

impl<'a> MiddlewareRequest<'a> {
    /// Returns the caller's request, without what the middleware adds.
    pub fn to_raw(&self) -> RawRequest<'_> {
        let Self { method, target, address, host, headers, .. } = self;
        RawRequest { method, target, address, host, headers, added: &[], wants_statuses: true }
    }

    /// Tests the bounds of the added values.
    ///
    /// # Errors
    /// As [`Request::validate`], except that the key may be empty.
    pub fn validate(&self) -> Result<(), RequestError> {
        if !self.added.key.is_empty() {
            return self.added.validate();
        }
        let mut keyed = self.added.clone();
        keyed.key = NO_KEY;
        keyed.validate()
    }

    /// Returns `None` if the middleware leaves the key to the node's file.
    fn key(&self) -> Option<Result<Field<'a>, Ambiguity>> {
        if !self.added.key.is_empty() {
            return Some(Ok(single(KEY_FIELD, self.added.key.into())));
        }
        let name = str::from_utf8(self.key_header).ok().filter(|it| !it.is_empty())?;
        let lines = self.headers.iter().filter(|it| it.0.eq_ignore_ascii_case(self.key_header));
        let key = middleware_key(name, lines.map(|(_, line)| *line));
        Some(key.map(|key| single(KEY_FIELD, if key.is_empty() { NO_KEY.into() } else { key })))
    }

    /// The endpoints of the request, if it had `path` in place of its own.
    fn endpoints_at(&self, path: &[u8]) -> (Endpoints, Option<Ambiguity>) {
        if !self.added.endpoint.is_empty() {
            return ([self.added.endpoint.to_vec()].into(), None);
        }
        let target = [path, split_once(self.target, b'?').1].join(&b'?');
        RawRequest { target: &target, ..self.to_raw() }.endpoints()
    }

    #[cold]
    fn apply_notes(&self, readings: &mut Readings<'a>) {
        let mut paid = Paid::default();
        for note in &self.notes {
            match *note {
                Note::Path(path) | Note::Paid(path) => {
                    let (endpoints, ambiguity) = self.endpoints_at(path);
                    if matches!(note, Note::Paid(_)) {
                        paid.endpoints.extend(endpoints.iter().cloned());
                    }
                    readings.ambiguity = readings.ambiguity.max(ambiguity);
                    readings.path_starts.push(readings.endpoints.len());
                    readings.endpoints.extend(endpoints);
                }
                Note::Owed(unit) => paid.owed_units.push(unit),
                Note::OwedSlots => paid.owes_slots = true,
            }
        }
        readings.paid = (!paid.endpoints.is_empty()).then(|| Box::new(paid));
    }
}

impl RequestReader {
    /// Like [`Self::read`]. The added values keep their spaces, and may replace `ip` and `host`.
    pub fn read_middleware<'a>(&'a self, request: &'a MiddlewareRequest<'a>) -> Readings<'a> {
        let (raw, added) = (request.to_raw(), &request.added);
        let mut readings = self.read(&raw);
        if !added.endpoint.is_empty() {
            (readings.endpoints, readings.ambiguity) = request.endpoints_at(b"");
        }
        match request.key() {
            Some(Ok(key)) => readings.key = key,
            Some(Err(ambiguity)) => {
                readings.key = single(KEY_FIELD, NO_KEY.into());
                readings.ambiguity = Some(ambiguity);
            }
            None => {}
        }
        for (name, value) in added.attributes.iter().filter(|(_, value)| !value.is_empty()) {
            // No file can name another attribute.
            let Ok(name) = str::from_utf8(name) else { continue };
            let field = single(name, (*value).into());
            match readings.attributes.iter_mut().find(|it| it.name == name) {
                Some(known) => *known = field,
                None => readings.attributes.push(field),
            }
        }
        if readings.relay.is_some() {
            let address = readings.attributes[0].first();
            readings.relay = self.relay_of(&raw, address, readings.key.first());
        }
        readings.costs.clone_from(&added.costs);
        readings.details = added.details;
        readings.is_peek = request.mode == Mode::Peek;
        if !request.notes.is_empty() {
            request.apply_notes(&mut readings);
        }
        readings
    }
}

/// Like [`header_key`], for the header that the options of a middleware name.
///
/// # Errors
/// Fails if an application could read two different keys.
pub fn middleware_key<'a>(
    name: &str,
    lines: impl Iterator<Item = &'a [u8]>,
) -> Result<Cow<'a, [u8]>, Ambiguity> {
    header_key(name, lines.take(if LIST_HEADERS.contains(&name) { 1 } else { usize::MAX }))
}
