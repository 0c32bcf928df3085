//! A request that applications could read in several ways.
//!
//! A *reading* takes one spelling of the endpoint and one value of each field. The limiter cannot
//! know which reading the application serves, so it counts the request in the buckets of all.

use std::borrow::Cow;

use smallvec::SmallVec;

use super::ambiguity::Ambiguity;
use super::request::{Costs, Op, Request};

/// The most combinations of values in a request. Each costs a search, and can create buckets.
pub const READINGS_MAX: usize = 16;
/// The name of the key among the fields, as in a key template.
pub const KEY_FIELD: &str = super::Selector::KEY;

/// All readings of one check.
#[derive(Clone, Debug)]
pub struct Readings<'a> {
    /// The spellings of the endpoint, at least one. `{endpoint}` in a key derives from the first.
    pub endpoints: SmallVec<[Vec<u8>; 1]>,
    /// Where in `endpoints` the spellings of each further path begin, such as one with a mount prefix.
    pub path_starts: Vec<usize>,
    /// What an outer middleware has counted of this request.
    pub paid: Option<Box<Paid<'a>>>,
    /// Whether the address is that of a proxy.
    pub relay: Option<Relay>,
    /// Whether the request spends nothing.
    pub is_peek: bool,
    /// Whether the site tells `/Login` from `/login`.
    pub is_case_sensitive: bool,
    /// The key. Unlike that of a [`Request`], it may be absent.
    pub key: Field<'a>,
    /// The attributes. Only [`crate::internals::ATTRIBUTES_MAX`] of them may have a value.
    pub attributes: Vec<Field<'a>>,
    /// As [`Request::costs`].
    pub costs: Costs<'a>,
    /// As [`Request::details`].
    pub details: bool,
    /// Why the endpoints or the costs may be incomplete. The plan decides whether that matters.
    pub ambiguity: Option<Ambiguity>,
}

/// The rules in which a request has been counted already.
#[derive(Clone, Debug, Default)]
pub struct Paid<'a> {
    /// The endpoints that have selected those rules.
    pub endpoints: SmallVec<[Vec<u8>; 1]>,
    /// The units that have not been spent in them.
    pub owed_units: Vec<&'a [u8]>,
    /// Whether the request holds no slots in them.
    pub owes_slots: bool,
}

/// What the visitors share whom a proxy with a private address forwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relay {
    /// The attribute `ip`.
    Address,
    /// That attribute, and the key, which derives from it.
    AddressAndKey,
}

impl<'a> Readings<'a> {
    /// A check with one `endpoint`, no attributes and the usual cost.
    pub fn new(endpoint: Vec<u8>, key: Field<'a>) -> Self {
        Self {
            endpoints: [endpoint].into(),
            path_starts: Vec::new(),
            paid: None,
            relay: None,
            is_peek: false,
            is_case_sensitive: false,
            key,
            attributes: Vec::new(),
            costs: Costs::new(),
            details: false,
            ambiguity: None,
        }
    }

    /// Returns the spellings of each path.
    pub(crate) fn paths(&self) -> impl Iterator<Item = &[Vec<u8>]> {
        let starts = self.path_starts.iter().copied();
        let ends = starts.clone().chain([self.endpoints.len()]);
        std::iter::once(0).chain(starts).zip(ends).map(|(start, end)| &self.endpoints[start..end])
    }

    /// Returns the key and then the attributes.
    pub fn fields(&self) -> impl Iterator<Item = &Field<'a>> {
        std::iter::once(&self.key).chain(&self.attributes)
    }

    /// Returns the request with the first key and no attributes. An absent key is empty there.
    pub(crate) fn bare_request<'r>(&'r self, endpoint: &'r [u8]) -> Request<'r> {
        let mut request = Request::check(endpoint, self.key.first());
        request.costs.extend(self.costs.iter().copied());
        request.op = if self.is_peek { Op::Peek } else { Op::Check };
        request.details = self.details;
        request.spellings = &self.endpoints;
        request.is_case_sensitive = self.is_case_sensitive;
        request
    }

    /// Returns a request for each combination of values, unless they or the attributes are too many.
    pub(crate) fn combinations<'r>(&'r self, endpoint: &'r [u8]) -> Option<Vec<Request<'r>>> {
        let mut requests = vec![self.bare_request(endpoint)];
        for key in self.key.values().skip(1).take(READINGS_MAX) {
            requests.push(Request { key, ..requests[0].clone() });
        }
        for field in &self.attributes {
            let before = requests.len();
            let count = field.values.len();
            if before * count > READINGS_MAX {
                return None;
            }
            (1..count).for_each(|_| requests.extend_from_within(..before));
            for (group, value) in requests.chunks_mut(before).zip(field.values()) {
                for request in group.iter_mut().filter(|_| !value.is_empty()) {
                    request.attributes.try_push((field.name.as_bytes(), value)).ok()?;
                }
            }
        }
        (requests.len() <= READINGS_MAX).then_some(requests)
    }
}

/// The key or an attribute, with each value that an application might read for it.
#[derive(Clone, Debug)]
pub struct Field<'a> {
    /// [`KEY_FIELD`], or the name of the attribute.
    pub name: &'a str,
    /// Honest callers send different values too, so those are no [`Ambiguity::TwoKeys`].
    pub may_differ: bool,
    values: SmallVec<[Cow<'a, [u8]>; 1]>,
}

impl<'a> Field<'a> {
    /// A field that is absent in every reading.
    pub fn new(name: &'a str) -> Self {
        Self { name, may_differ: false, values: SmallVec::new() }
    }

    /// Adds a possible value. An empty one adds a reading in which the field is absent.
    pub fn add(&mut self, value: impl Into<Cow<'a, [u8]>>) {
        let value = value.into();
        // A search of all values would take quadratic time. The request's size bounds their number.
        if !self.values.iter().take(READINGS_MAX).any(|known| *known == value) {
            self.values.push(value);
        }
    }

    /// Returns the values in the order in which they were added. Only those beyond the first
    /// [`READINGS_MAX`] may repeat.
    pub fn values(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        self.values.iter().map(|value| &**value)
    }

    /// Returns the first value, or an empty one.
    pub fn first(&self) -> &[u8] {
        self.values().next().unwrap_or_default()
    }

    pub(crate) fn is_contradictory(&self) -> bool {
        !self.may_differ && self.values().filter(|value| !value.is_empty()).nth(1).is_some()
    }
}

impl<'r> Request<'r> {
    /// Gives the request one value of the [`Field`] `name`. An empty one leaves that field absent.
    pub(crate) fn set_field(&mut self, name: &'r str, value: &'r [u8]) -> Result<(), Ambiguity> {
        if name == KEY_FIELD {
            self.key = value;
        } else if !value.is_empty() && self.attributes.try_push((name.as_bytes(), value)).is_err() {
            return Err(Ambiguity::TooManyAttributes);
        }
        Ok(())
    }
}
