//! Requests to the limiter.
//!
//! A request borrows from the buffer that it was decoded from, so it needs no allocation.

use arrayvec::ArrayVec;

use super::limit::DEFAULT_UNIT;
use super::quota::Rate;

/// The maximum length of a request value, in bytes. It equals the longest message that `rlnode`
/// accepts, so no listener rejects or truncates a value. Values are hashed and never stored, so
/// this bounds time, not memory.
pub const VALUE_BYTES_MAX: usize = 256 * 1024;
/// Longest key, in bytes.
pub const KEY_BYTES_MAX: usize = VALUE_BYTES_MAX;
/// Longest endpoint, in bytes.
pub const ENDPOINT_BYTES_MAX: usize = VALUE_BYTES_MAX;
/// The maximum number of attributes in a request.
pub const ATTRIBUTES_MAX: usize = 16;
/// Longest attribute name, in bytes.
pub const ATTRIBUTE_NAME_BYTES_MAX: usize = 64;
/// Longest attribute value, in bytes.
pub const ATTRIBUTE_VALUE_BYTES_MAX: usize = VALUE_BYTES_MAX;
/// The maximum number of named costs in a request.
pub const COSTS_MAX: usize = 4;
/// Longest name of a cost's unit, in bytes.
pub const UNIT_BYTES_MAX: usize = 64;

/// The key of a caller without one. If it has the attribute `ip`, it counts under that address.
pub const NO_KEY: &[u8] = b"-";

/// Attributes of a request: name and value, opaque bytes, compared exactly.
pub type Attributes<'a> = ArrayVec<(&'a [u8], &'a [u8]), ATTRIBUTES_MAX>;

/// Costs of a request by unit. An empty unit name means `requests`.
pub type Costs<'a> = ArrayVec<(&'a [u8], u64), COSTS_MAX>;

/// What to do with the buckets that a request matches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Op {
    /// Spend the cost if every enforced limit has enough units. Otherwise change nothing.
    Check,
    /// Answer as a check would, and change nothing whatever the cost.
    Peek,
    /// Spend unconditionally, into bounded debt. Use this for costs that are known only afterwards.
    Debit,
    /// Return units that an earlier check or debit spent, up to the bucket's capacity.
    Refund,
    /// Make the buckets full again. This is an operator command, not meant for clients.
    Reset,
}

/// The token bucket parameters that a request supplies.
///
/// A bucket uses the parameters of the last request that could have changed it, and keeps its usage
/// in units. If the rate and burst cannot be counted exactly in 64 bits, the rate is rounded down
/// until they can.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Terms {
    /// The refill rate.
    pub rate: Rate,
    /// Capacity, in units; at least 1.
    pub burst: u64,
}

/// A request to the limiter.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Request<'a> {
    /// The operation.
    pub op: Op,
    /// The endpoint being called, such as `POST /search`, `/users/7` or `login`. It may contain any
    /// bytes or be empty.
    pub endpoint: &'a [u8],
    /// The caller's identity: opaque bytes, at least one and at most 256 KiB. The key `-` stands for
    /// a caller without a key, and has a bucket for each value of the attribute `ip`.
    pub key: &'a [u8],
    /// Further named values that limits can match or use in key templates.
    pub attributes: ArrayVec<(&'a [u8], &'a [u8]), ATTRIBUTES_MAX>,
    /// The costs by unit. The default is 1 for `requests`, and 0 for every other unit.
    pub costs: Costs<'a>,
    /// Report every limit that applied, not only the one that decided.
    pub details: bool,
    /// Parameters supplied by the client. If they are set, only the per-request limit
    /// ([`crate::internals::CARRIED`]) applies.
    #[doc(hidden)]
    pub terms: Option<Terms>,
    /// The [endpoints](super::Readings::endpoints) of a forwarded request. A plain check has none.
    pub(crate) spellings: &'a [Vec<u8>],
    /// The index of the spelling that this reading takes.
    pub(crate) spelling: u8,
    /// Whether the site of a forwarded request tells `/Login` from `/login`.
    pub(crate) is_case_sensitive: bool,
}

impl<'a> Request<'a> {
    /// A check of `key` at `endpoint` that costs one request.
    #[inline]
    pub fn check(endpoint: &'a [u8], key: &'a [u8]) -> Self {
        Self {
            op: Op::Check,
            endpoint,
            key,
            attributes: Attributes::new(),
            costs: Costs::new(),
            details: false,
            terms: None,
            spellings: &[],
            spelling: 0,
            is_case_sensitive: false,
        }
    }

    /// Makes the per-request limit decide this request, with the parameters `terms`.
    #[doc(hidden)]
    pub fn with_terms(mut self, terms: Terms) -> Self {
        self.terms = Some(terms);
        self
    }

    /// Sets the operation.
    pub fn with_op(mut self, op: Op) -> Self {
        self.op = op;
        self
    }

    /// Sets [`Self::details`].
    pub fn with_details(mut self, details: bool) -> Self {
        self.details = details;
        self
    }

    /// Sets the cost in `requests`. A cost of 0 is a peek.
    ///
    /// # Panics
    /// Panics if the request already has 4 costs. Decoders must check that bound for
    /// untrusted input.
    pub fn with_cost(self, cost: u64) -> Self {
        self.with_unit_cost(DEFAULT_UNIT.as_bytes(), cost)
    }

    /// Adds a cost in `unit`. Panics like [`Request::with_cost`].
    pub fn with_unit_cost(mut self, unit: &'a [u8], cost: u64) -> Self {
        self.costs.push((unit, cost));
        self
    }

    /// Adds an attribute.
    ///
    /// # Panics
    /// Panics if the request already has 16 attributes.
    pub fn with_attribute(mut self, name: &'a [u8], value: &'a [u8]) -> Self {
        self.attributes.push((name, value));
        self
    }

    /// Returns whether this is a peek, or a check that costs nothing in any unit.
    #[inline]
    pub fn is_peek(&self) -> bool {
        let costs_nothing =
            || self.cost_in(DEFAULT_UNIT) == 0 && self.costs.iter().all(|(_, cost)| *cost == 0);
        self.op == Op::Peek || (self.op == Op::Check && !self.costs.is_empty() && costs_nothing())
    }

    /// Whether this is the peek by which clients and gateways test that the node is alive.
    pub(crate) fn is_probe(&self) -> bool {
        self.op == Op::Peek
            && self.key == NO_KEY
            && self.endpoint.is_empty()
            && self.attributes.is_empty()
    }

    /// The cost in `unit`. It defaults to 1 for `requests`, and to 0 for other units.
    pub(crate) fn cost_in(&self, unit: &str) -> u64 {
        let is_default = unit == DEFAULT_UNIT;
        for (name, cost) in &self.costs {
            if *name == unit.as_bytes() || (is_default && name.is_empty()) {
                return *cost;
            }
        }
        u64::from(is_default)
    }

    pub(crate) fn attribute(&self, name: &str) -> Option<&'a [u8]> {
        self.attributes.iter().find(|(n, _)| *n == name.as_bytes()).map(|(_, value)| *value)
    }

    /// Checks the bounds that the types do not enforce, as [`crate::Limiter::decide`] does.
    ///
    /// # Errors
    /// Reports the first violated bound.
    #[inline]
    pub fn validate(&self) -> Result<(), RequestError> {
        if self.key.is_empty() {
            return Err(RequestError::KeyEmpty);
        }
        if self.key.len() > KEY_BYTES_MAX {
            return Err(RequestError::KeyTooLong);
        }
        if self.endpoint.len() > ENDPOINT_BYTES_MAX {
            return Err(RequestError::EndpointTooLong);
        }
        match (&*self.attributes, &*self.costs) {
            ([], []) => Ok(()),
            ([(name, value)], []) if is_valid_attribute(name, value) => Ok(()),
            _ => self.validate_lists(),
        }
    }

    fn validate_lists(&self) -> Result<(), RequestError> {
        for (i, (name, value)) in self.attributes.iter().enumerate() {
            let named_before = self.attributes[..i].iter().any(|(n, _)| n == name);
            if !is_valid_attribute(name, value) || named_before {
                return Err(RequestError::Attribute);
            }
        }
        validate_costs(&self.costs)
    }
}

#[inline(always)]
fn is_valid_attribute(name: &[u8], value: &[u8]) -> bool {
    (1..=ATTRIBUTE_NAME_BYTES_MAX).contains(&name.len()) && value.len() <= ATTRIBUTE_VALUE_BYTES_MAX
}

/// Checks that no unit is too long or named twice.
pub(crate) fn validate_costs<'a>(costs: &Costs<'a>) -> Result<(), RequestError> {
    for (i, (unit, _)) in costs.iter().enumerate() {
        let canonical = |u: &&'a [u8]| if u.is_empty() { DEFAULT_UNIT.as_bytes() } else { *u };
        let named_before = costs[..i].iter().any(|(u, _)| canonical(u) == canonical(unit));
        if unit.len() > UNIT_BYTES_MAX || named_before {
            return Err(RequestError::Cost);
        }
    }
    Ok(())
}

/// Why a request cannot be decided. The caller is at fault, and nothing was changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RequestError {
    /// The key is empty.
    #[error("the key is empty; send 1 to {KEY_BYTES_MAX} bytes")]
    KeyEmpty,
    /// The key is longer than 256 KiB.
    #[error("the key is longer than {KEY_BYTES_MAX} bytes")]
    KeyTooLong,
    /// The endpoint is longer than 256 KiB.
    #[error("the endpoint is longer than {ENDPOINT_BYTES_MAX} bytes")]
    EndpointTooLong,
    /// An attribute has no name, is too long, or is named twice.
    #[error(
        "an attribute has no name, is named twice, or is longer than \
         {ATTRIBUTE_NAME_BYTES_MAX} bytes of name or {ATTRIBUTE_VALUE_BYTES_MAX} of value"
    )]
    Attribute,
    /// A cost's unit is too long, or named twice.
    #[error("a cost's unit is named twice or is longer than {UNIT_BYTES_MAX} bytes")]
    Cost,
    /// The request's parameters are invalid, or the plan has no per-request limit.
    #[error(
        "the request's burst, count and period are invalid: each must be at least 1, the \
         rate at most one unit per nanosecond, and burst * period / count at most 146 \
         years"
    )]
    Terms,
}
