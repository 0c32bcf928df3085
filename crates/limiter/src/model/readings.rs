//! A request that applications could read in several ways.
//!
//! A *reading* takes one spelling of the endpoint and one value of each field. The limiter cannot
//! know which reading the application serves, so it counts the request in the buckets of all.

use std::borrow::Cow;
use std::fmt;

use smallvec::SmallVec;

use super::request::{ATTRIBUTES_MAX, Costs, Request};

/// The most combinations of values in a request. Each costs a search, and can create buckets.
pub const READINGS_MAX: usize = 16;
/// The name of the key among the fields, as in a key template.
pub const KEY_FIELD: &str = super::Selector::KEY;

/// All readings of one check.
#[derive(Clone, Debug)]
pub struct Readings<'a> {
    /// The spellings of the endpoint, at least one. `{endpoint}` in a key derives from the first.
    pub endpoints: SmallVec<[Vec<u8>; 1]>,
    /// Whether the site tells `/Login` from `/login`.
    pub is_case_sensitive: bool,
    /// The key. Unlike that of a [`Request`], it may be absent.
    pub key: Field<'a>,
    /// The attributes. Only [`ATTRIBUTES_MAX`] of them may have a value.
    pub attributes: Vec<Field<'a>>,
    /// As [`Request::costs`].
    pub costs: Costs<'a>,
    /// As [`Request::details`].
    pub details: bool,
}

impl<'a> Readings<'a> {
    /// Returns the key and then the attributes.
    pub fn fields(&self) -> impl Iterator<Item = &Field<'a>> {
        std::iter::once(&self.key).chain(&self.attributes)
    }

    /// Returns a request for each combination of values. An absent key is empty there.
    /// Of a field that fails `varies`, only the first value is taken.
    pub(crate) fn combinations<'r>(
        &'r self,
        endpoint: &'r [u8],
        varies: impl Fn(&Field<'_>) -> bool,
    ) -> Result<Vec<Request<'r>>, Ambiguity> {
        let count_of =
            |it: &Field<'_>| if it.values.len() > 1 && varies(it) { it.values.len() } else { 1 };
        let mut first = Request::check(endpoint, self.key.first());
        first.costs.extend(self.costs.iter().copied());
        first.details = self.details;
        let mut requests = vec![first];
        for value in self.key.values().take(count_of(&self.key)).skip(1) {
            requests.push(Request { key: value, ..requests[0].clone() });
        }
        for field in &self.attributes {
            let before = requests.len();
            let count = count_of(field);
            if before * count > READINGS_MAX {
                return Err(Ambiguity::TooManyValues);
            }
            (1..count).for_each(|_| requests.extend_from_within(..before));
            for (group, value) in requests.chunks_mut(before).zip(field.values()) {
                for request in group.iter_mut().filter(|_| !value.is_empty()) {
                    let pushed = request.attributes.try_push((field.name.as_bytes(), value));
                    pushed.map_err(|_| Ambiguity::TooManyAttributes)?;
                }
            }
        }
        if requests.len() > READINGS_MAX { Err(Ambiguity::TooManyValues) } else { Ok(requests) }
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
        // One value beyond the bound shows that there are too many.
        if self.values.len() <= READINGS_MAX && !self.values.contains(&value) {
            self.values.push(value);
        }
    }

    /// Returns the distinct values in the order in which they were added.
    pub fn values(&self) -> impl Iterator<Item = &[u8]> {
        self.values.iter().map(|value| &**value)
    }

    /// Returns the first value, or an empty one.
    pub fn first(&self) -> &[u8] {
        self.values().next().unwrap_or_default()
    }

    pub(crate) fn is_contradictory(&self) -> bool {
        !self.may_differ && self.values().filter(|value| !value.is_empty()).count() > 1
    }
}

/// Why the readings of a request cannot be counted. Nothing was changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ambiguity {
    /// An enforced limit would count by a field for which the caller has sent different values.
    TwoKeys,
    /// The caller has repeated values too often.
    TooManyValues,
    /// The gateway has added more of the limits' attributes than a check can have.
    TooManyAttributes,
}

impl fmt::Display for Ambiguity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TwoKeys => f.write_str("the request has two different keys; send one"),
            Self::TooManyValues => {
                f.write_str("the request repeats a header, cookie or parameter too often")
            }
            Self::TooManyAttributes => write!(
                f,
                "the request has more than {ATTRIBUTES_MAX} attributes, with `ip` and `host`; let \
                 the gateway add fewer"
            ),
        }
    }
}

impl std::error::Error for Ambiguity {}
