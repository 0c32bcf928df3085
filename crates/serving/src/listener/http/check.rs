//! The parsed form of a request, and the parser for the JSON body of `POST /v1/check`.
//!
//! Parsing is pure: it turns bytes into requests or an error message, and decides nothing.

use std::borrow::Cow;
use std::fmt;
use std::marker::PhantomData;
use std::ops::Deref;
use std::time::Duration;

use base64::Engine;
use base64::engine::DecodePaddingMode;
use base64::engine::general_purpose::{GeneralPurpose, GeneralPurposeConfig};
use limiter::internals::{ATTRIBUTES_MAX, COSTS_MAX, DEFAULT_UNIT};
use limiter::{Op, Request};
use serde::de::value::MapAccessDeserializer;
use serde::de::{Deserialize, Deserializer, Error as _, MapAccess, Unexpected, Visitor};

use wire::path::Paths;

/// The maximum number of checks in one body, the same as in one frame.
pub const CHECKS_MAX: usize = wire::CHECKS_MAX;
/// The largest `max_wait_ms`. A client that would wait longer has no use for a limiter.
pub const MAX_WAIT_MS_MAX: u64 = 60_000;

/// A parsed request whose byte strings have the type `B`. By default it owns them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ParsedCheck<B = Vec<u8>> {
    /// The operation.
    pub op: Op,
    /// The endpoint, which may be empty.
    pub endpoint: B,
    /// The identity of the caller. The limiter validates its length.
    pub key: B,
    /// Attribute names and values, at most [`ATTRIBUTES_MAX`].
    pub attributes: Vec<(B, B)>,
    /// Costs by unit, at most [`COSTS_MAX`]. An empty list means one request.
    pub costs: Vec<(B, u64)>,
    /// How long the check may be deferred, in milliseconds, at most [`MAX_WAIT_MS_MAX`]. `None`
    /// means the node's default. A node without peers never defers a check.
    pub max_wait_ms: Option<u64>,
    /// Whether to report every limit that applied.
    pub details: bool,
}

impl ParsedCheck {
    /// A check that costs one request.
    pub fn new(
        endpoint: Option<String>,
        key: Vec<u8>,
        attributes: Option<Pairs<String>>,
    ) -> Result<Self, InvalidHttpRequest> {
        let attributes = attributes.map_or_else(Vec::new, |pairs| pairs.0);
        if attributes.len() > ATTRIBUTES_MAX {
            return Err(too_many("attributes", attributes.len(), ATTRIBUTES_MAX));
        }
        let bytes = |(name, value): (String, String)| (name.into_bytes(), value.into_bytes());
        let attributes = attributes.into_iter().map(bytes).collect();
        Ok(Self::from_bytes(endpoint.unwrap_or_default().as_bytes(), &key, attributes))
    }

    /// A check that costs one request, from bytes.
    pub(crate) fn from_bytes(
        endpoint: &[u8],
        key: &[u8],
        attributes: Vec<(Vec<u8>, Vec<u8>)>,
    ) -> Self {
        Self {
            op: Op::Check,
            endpoint: endpoint.to_vec(),
            key: key.to_vec(),
            attributes,
            costs: Vec::new(),
            max_wait_ms: None,
            details: false,
        }
    }
}

impl<B: Deref<Target = [u8]> + From<Vec<u8>>> ParsedCheck<B> {
    /// How long the check may be deferred, on a route whose default is `default_wait`.
    pub(super) fn max_wait_or(&self, default_wait: Duration) -> Duration {
        self.max_wait_ms.map_or(default_wait, Duration::from_millis)
    }

    /// Normalises the endpoint according to `paths`, because a gateway forwards raw paths.
    #[must_use]
    pub fn with_paths(mut self, paths: Paths) -> Self {
        if let Cow::Owned(endpoint) = paths.endpoint(&self.endpoint) {
            self.endpoint = endpoint.into();
        }
        self
    }

    /// Borrows the data as a request for the limiter.
    #[inline]
    pub fn to_request(&self) -> Request<'_> {
        let attributes = self.attributes.iter().map(|(name, value)| (&**name, &**value));
        let costs = self.costs.iter().map(|(unit, cost)| (&**unit, *cost));
        let mut request = Request::check(&self.endpoint, &self.key);
        request.op = self.op;
        request.details = self.details;
        // The fields are public, so they may exceed the bounds. The excess is ignored.
        request.attributes.extend(attributes.take(ATTRIBUTES_MAX));
        request.costs.extend(costs.take(COSTS_MAX));
        request
    }
}

/// The parsed body of `POST /v1/check`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CheckBody {
    /// One check, answered by one decision.
    One(Box<ParsedCheck>),
    /// `{"checks": [...]}`: 1 to [`CHECKS_MAX`], answered by a list.
    Many(Vec<ParsedCheck>),
}

/// An invalid request, with a message for the client. Nothing was charged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct InvalidHttpRequest {
    pub(super) message: String,
    pub(super) is_too_many: bool,
}

impl InvalidHttpRequest {
    /// A request that is malformed, as `message` says.
    pub fn new(message: impl Into<String>) -> Self {
        Self { message: message.into(), is_too_many: false }
    }
}

/// Parses the body of `POST /v1/check`.
///
/// # Errors
/// The body is not JSON of the documented form, has an unknown field, or exceeds a bound.
pub fn parse_body(body: &[u8]) -> Result<CheckBody, InvalidHttpRequest> {
    let JsonObject::<RawCheckBody>(raw) = parse_json(body)?;
    raw.validate_body()
}

/// Parses `body` as exactly one JSON value. An error names the path of the offending field.
pub fn parse_json<'b, T: Deserialize<'b>>(body: &'b [u8]) -> Result<T, InvalidHttpRequest> {
    // Tracking the path allocates for each field, so only an invalid body is parsed with it.
    if let Ok(value) = serde_json::from_slice(body) {
        return Ok(value);
    }
    let mut json = serde_json::Deserializer::from_slice(body);
    let value = serde_path_to_error::deserialize(&mut json).map_err(|error| {
        let path = error.path().to_string();
        let inner = error.into_inner();
        match path.as_str() {
            "." | "?" => InvalidHttpRequest::new(inner.to_string()),
            path => InvalidHttpRequest::new(format!("`{path}`: {inner}")),
        }
    })?;
    json.end().map_err(|error| InvalidHttpRequest::new(error.to_string()))?;
    Ok(value)
}

/// Decodes standard or URL-safe base64, with or without padding.
pub(super) fn from_base64(text: &str) -> Option<Vec<u8>> {
    const CONFIG: GeneralPurposeConfig =
        GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent);
    let alphabet = if text.contains(['-', '_']) {
        base64::alphabet::URL_SAFE
    } else {
        base64::alphabet::STANDARD
    };
    GeneralPurpose::new(&alphabet, CONFIG).decode(text).ok()
}

/// Encodes standard base64, with padding.
pub fn to_base64(bytes: &[u8]) -> String {
    base64::engine::general_purpose::STANDARD.encode(bytes)
}

/// Returns the key, which a request must give either as text or as base64.
pub fn key_of<B: From<Vec<u8>>>(
    text: Option<B>,
    base64: Option<&str>,
) -> Result<B, InvalidHttpRequest> {
    match (text, base64) {
        (Some(key), None) => Ok(key),
        (None, Some(base64)) => from_base64(base64).map(B::from).ok_or_else(|| {
            InvalidHttpRequest::new("`key_b64` is not base64; encode the key's bytes")
        }),
        (None, None) => Err(InvalidHttpRequest::new("there is no key; send `key`, or `key_b64`")),
        (Some(_), Some(_)) => {
            Err(InvalidHttpRequest::new("`key` and `key_b64` are both present; send one of them"))
        }
    }
}

/// Amounts by unit.
pub(super) type OwnedCosts = Vec<(Vec<u8>, u64)>;

/// Returns at most [`COSTS_MAX`] amounts. A request gives either one in `requests` under the name
/// `field`, or several by unit under the plural of that name.
pub(super) fn costs_of(
    field: &str,
    one: Option<JsonU64>,
    by_unit: Option<Pairs<JsonU64>>,
) -> Result<OwnedCosts, InvalidHttpRequest> {
    match (one, by_unit) {
        (None, None) => Ok(Vec::new()),
        (Some(JsonU64(cost)), None) => Ok(vec![(DEFAULT_UNIT.as_bytes().to_vec(), cost)]),
        (None, Some(Pairs(costs))) if costs.len() > COSTS_MAX => {
            Err(too_many(&format!("{field}s"), costs.len(), COSTS_MAX))
        }
        (None, Some(Pairs(costs))) => {
            Ok(costs.into_iter().map(|(unit, cost)| (unit.into_bytes(), cost.0)).collect())
        }
        (Some(_), Some(_)) => Err(InvalidHttpRequest::new(format!(
            "`{field}` and `{field}s` are both present; name the unit `requests` in `{field}s`"
        ))),
    }
}

/// The body, or one of its `checks`, before validation.
#[derive(Default, PartialEq, serde::Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct RawCheckBody {
    pub(super) checks: Option<Vec<JsonObject<RawCheckBody>>>,
    pub(super) op: Option<JsonOp>,
    pub(super) endpoint: Option<String>,
    pub(super) key: Option<String>,
    pub(super) key_b64: Option<String>,
    pub(super) attributes: Option<Pairs<String>>,
    pub(super) cost: Option<JsonU64>,
    pub(super) costs: Option<Pairs<JsonU64>>,
    pub(super) max_wait_ms: Option<JsonU64>,
    pub(super) details: Option<bool>,
}

/// An operation that deserialises only from a string.
#[derive(PartialEq)]
pub(super) struct JsonOp(Op);

impl JsonOp {
    const WORDS: &[&str] = &["check", "peek", "debit", "refund"];

    fn from_word(word: &str) -> Option<Op> {
        match word {
            "check" => Some(Op::Check),
            "peek" => Some(Op::Peek),
            "debit" => Some(Op::Debit),
            "refund" => Some(Op::Refund),
            _ => None,
        }
    }
}

impl<'de> Deserialize<'de> for JsonOp {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct OpVisitor;

        impl Visitor<'_> for OpVisitor {
            type Value = JsonOp;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "one of `{}`", JsonOp::WORDS.join("`, `"))
            }

            fn visit_str<E: serde::de::Error>(self, word: &str) -> Result<JsonOp, E> {
                let op = JsonOp::from_word(word);
                op.map(JsonOp).ok_or_else(|| E::unknown_variant(word, JsonOp::WORDS))
            }
        }

        deserializer.deserialize_str(OpVisitor)
    }
}

/// A `T` that must be a JSON object. A derived `Deserialize` would also accept an array of the
/// fields in order.
#[derive(PartialEq)]
pub struct JsonObject<T>(pub T);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for JsonObject<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct ObjectVisitor<T>(PhantomData<T>);

        impl<'de, T: Deserialize<'de>> Visitor<'de> for ObjectVisitor<T> {
            type Value = JsonObject<T>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<JsonObject<T>, A::Error> {
                T::deserialize(MapAccessDeserializer::new(map)).map(JsonObject)
            }
        }

        deserializer.deserialize_map(ObjectVisitor(PhantomData))
    }
}

fn validate_all(
    checks: Vec<JsonObject<RawCheckBody>>,
) -> Result<Vec<ParsedCheck>, InvalidHttpRequest> {
    if checks.is_empty() {
        return Err(InvalidHttpRequest::new("`checks` is empty; send at least one"));
    }
    if checks.len() > CHECKS_MAX {
        let message = format!("`checks` has {} elements; send {CHECKS_MAX} at most", checks.len());
        return Err(InvalidHttpRequest { message, is_too_many: true });
    }
    checks
        .into_iter()
        .enumerate()
        .map(|(i, JsonObject(check))| {
            check.validate().map_err(|error| {
                InvalidHttpRequest::new(format!("`checks[{i}]`: {}", error.message))
            })
        })
        .collect()
}

impl RawCheckBody {
    fn validate_body(mut self) -> Result<CheckBody, InvalidHttpRequest> {
        match self.checks.take() {
            None => self.validate().map(Box::new).map(CheckBody::One),
            Some(checks) if self == Self::default() => validate_all(checks).map(CheckBody::Many),
            Some(_) => Err(InvalidHttpRequest::new(
                "`checks` is mixed with fields of a single check; move them into its elements",
            )),
        }
    }

    pub(super) fn validate(self) -> Result<ParsedCheck, InvalidHttpRequest> {
        if self.checks.is_some() {
            return Err(InvalidHttpRequest::new(
                "`checks` is nested inside `checks`; send one list",
            ));
        }
        let key = key_of(self.key.map(String::into_bytes), self.key_b64.as_deref())?;
        let check = ParsedCheck::new(self.endpoint, key, self.attributes)?;
        let costs = costs_of("cost", self.cost, self.costs)?;
        let max_wait_ms = self.max_wait_ms.map(|wait| wait.0);
        if max_wait_ms.is_some_and(|wait| wait > MAX_WAIT_MS_MAX) {
            return Err(InvalidHttpRequest::new(format!(
                "`max_wait_ms` is above {MAX_WAIT_MS_MAX}; send less, or leave it out"
            )));
        }
        Ok(ParsedCheck {
            op: self.op.map_or(Op::Check, |op| op.0),
            costs,
            max_wait_ms,
            details: self.details.unwrap_or(false),
            ..check
        })
    }
}

pub(super) fn too_many(what: &str, count: usize, max: usize) -> InvalidHttpRequest {
    InvalidHttpRequest::new(format!("there are {count} {what}; send {max} at most"))
}

/// An integer from 0 to 2^64 - 1. Negative, fractional and larger numbers are refused, not
/// truncated.
#[derive(Clone, Copy, PartialEq)]
pub struct JsonU64(pub u64);

impl<'de> Deserialize<'de> for JsonU64 {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct U64Visitor;

        impl Visitor<'_> for U64Visitor {
            type Value = JsonU64;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "a whole number from 0 to {}", u64::MAX)
            }

            fn visit_u64<E: serde::de::Error>(self, number: u64) -> Result<JsonU64, E> {
                Ok(JsonU64(number))
            }
        }

        deserializer.deserialize_u64(U64Visitor)
    }
}

/// The members of a JSON object, in order. Duplicate names are refused.
#[derive(PartialEq)]
pub struct Pairs<T>(pub(super) Vec<(String, T)>);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Pairs<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct PairsVisitor<T>(PhantomData<T>);

        impl<'de, T: Deserialize<'de>> Visitor<'de> for PairsVisitor<T> {
            type Value = Pairs<T>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "an object of names and values")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Pairs<T>, A::Error> {
                // One pair above the largest bound is enough for the caller to refuse the list.
                const PAIRS_MAX: usize =
                    if ATTRIBUTES_MAX > COSTS_MAX { ATTRIBUTES_MAX } else { COSTS_MAX };
                let mut pairs: Vec<(String, T)> = Vec::new();
                while let Some((name, value)) = map.next_entry::<String, T>()? {
                    if pairs.iter().any(|(known, _)| *known == name) {
                        return Err(A::Error::custom(format!("`{name}` appears twice")));
                    }
                    if pairs.len() > PAIRS_MAX {
                        let expected = format!("{PAIRS_MAX} members at most");
                        return Err(A::Error::invalid_value(Unexpected::Map, &expected.as_str()));
                    }
                    pairs.push((name, value));
                }
                Ok(Pairs(pairs))
            }
        }

        deserializer.deserialize_map(PairsVisitor(PhantomData))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn one(body: &str) -> ParsedCheck {
        match parse_body(body.as_bytes()) {
            Ok(CheckBody::One(check)) => *check,
            other => panic!("{body}: {other:?}"),
        }
    }

    fn refusal(body: &str) -> String {
        match parse_body(body.as_bytes()) {
            Err(error) => error.message,
            Ok(checks) => panic!("{body} was accepted: {checks:?}"),
        }
    }

    #[test]
    fn a_key_is_enough() {
        let check = one(r#"{"key":"alice"}"#);
        assert_eq!(check.key, b"alice");
        assert_eq!(check.op, Op::Check);
        assert_eq!(check.endpoint, b"");
        assert!(check.costs.is_empty() && !check.details && check.max_wait_ms.is_none());
    }

    #[test]
    fn every_field_arrives_in_the_request() {
        let check = one(
            r#"{"op":"debit","endpoint":"POST /x","key_b64":"/w==","details":true,"max_wait_ms":3,
                "costs":{"bytes":18446744073709551615,"requests":0},
                "attributes":{"plan":"pro","ip":"::1"}}"#,
        );
        let request = check.to_request();
        assert_eq!(request.op, Op::Debit);
        assert_eq!(request.endpoint, b"POST /x");
        assert_eq!(request.key, [0xff]);
        assert!(request.details);
        assert_eq!(request.costs.as_slice(), [(&b"bytes"[..], u64::MAX), (&b"requests"[..], 0)]);
        assert_eq!(
            request.attributes.as_slice(),
            [(&b"plan"[..], &b"pro"[..]), (&b"ip"[..], &b"::1"[..])]
        );
        assert_eq!(check.max_wait_ms, Some(3));
    }

    #[test]
    fn cost_is_of_the_default_unit() {
        assert_eq!(one(r#"{"key":"a","cost":7}"#).costs, [(b"requests".to_vec(), 7)]);
    }

    #[test]
    fn numbers_that_are_not_whole_and_unsigned_are_refused() {
        for number in ["-1", "1.5", "1e3", "18446744073709551616", "\"1\"", "true"] {
            let message = refusal(&format!(r#"{{"key":"a","cost":{number}}}"#));
            assert!(message.starts_with("`cost`: "), "{message}");
            assert!(message.contains("a whole number from 0 to 18446744073709551615"), "{message}");
        }
        let message = refusal(r#"{"key":"a","costs":{"bytes":-1}}"#);
        assert!(message.starts_with("`costs.bytes`: "), "{message}");
    }

    #[test]
    fn unknown_fields_are_refused_by_name() {
        let message = refusal(r#"{"key":"a","ednpoint":"x"}"#);
        assert!(message.contains("unknown field `ednpoint`"), "{message}");
        let message = refusal(r#"{"checks":[{"key":"a"},{"key":"a","quota":1}]}"#);
        assert!(message.contains("checks[1]"), "{message}");
        assert!(message.contains("unknown field `quota`"), "{message}");
    }

    #[test]
    fn a_key_is_given_once() {
        assert!(refusal("{}").contains("there is no key"));
        assert!(refusal(r#"{"key":"a","key_b64":"YQ"}"#).contains("both present"));
        assert!(refusal(r#"{"key_b64":"!"}"#).contains("not base64"));
        assert!(refusal(r#"{"key":"a","key":"b"}"#).contains("duplicate field `key`"));
        assert!(refusal(r#"{"key":"a","cost":1,"costs":{}}"#).contains("both present"));
    }

    #[test]
    fn base64_comes_in_either_alphabet_padded_or_not() {
        for text in ["+/8=", "+/8", "-_8=", "-_8"] {
            assert_eq!(from_base64(text).as_deref(), Some(&[0xfb, 0xff][..]), "{text}");
        }
    }

    #[test]
    fn lists_are_bounded() {
        let attributes = |n: usize| {
            let pairs: Vec<_> = (0..n).map(|i| format!(r#""a{i}":"v""#)).collect();
            format!(r#"{{"key":"k","attributes":{{{}}}}}"#, pairs.join(","))
        };
        assert_eq!(one(&attributes(ATTRIBUTES_MAX)).attributes.len(), ATTRIBUTES_MAX);
        assert!(refusal(&attributes(ATTRIBUTES_MAX + 1)).contains("16 at most"));
        refusal(&attributes(1_000));

        let costs = r#"{"key":"k","costs":{"a":1,"b":1,"c":1,"d":1,"e":1}}"#;
        assert!(refusal(costs).contains("4 at most"));

        let checks =
            |n: usize| format!(r#"{{"checks":[{}]}}"#, vec![r#"{"key":"k"}"#; n].join(","));
        assert!(refusal(&checks(0)).contains("is empty"));
        assert!(matches!(
            parse_body(checks(CHECKS_MAX).as_bytes()),
            Ok(CheckBody::Many(checks)) if checks.len() == CHECKS_MAX
        ));
        assert!(refusal(&checks(CHECKS_MAX + 1)).contains("256 at most"));
        assert!(refusal(r#"{"key":"k","max_wait_ms":60001}"#).contains("above 60000"));
    }

    #[test]
    fn a_name_that_comes_twice_is_refused() {
        let message = refusal(r#"{"key":"k","attributes":{"a":"1","a":"2"}}"#);
        assert!(message.contains("`a` appears twice"), "{message}");
    }

    #[test]
    fn a_batch_does_not_mix_with_a_single_check() {
        assert!(refusal(r#"{"checks":[{"key":"a"}],"key":"b"}"#).contains("mixed with fields"));
        assert!(refusal(r#"{"checks":[{"checks":[]}]}"#).contains("inside `checks`"));
    }

    #[test]
    fn the_body_must_be_one_json_object() {
        for body in ["", "null", "[]", "{", r#"{"key":"a"} x"#, r#""key""#] {
            refusal(body);
        }
        refusal(&"[".repeat(100_000));
        // An array is not a request, although serde could read its elements as the fields.
        let message = refusal(r#"[null,null,"GET /","arr"]"#);
        assert!(message.contains("invalid type: sequence, expected an object"), "{message}");
        let message = refusal(r#"{"checks":[{"key":"a"},[null,null,"GET /","arr"]]}"#);
        assert!(message.starts_with("`checks[1]`: "), "{message}");
        assert!(message.contains("invalid type: sequence, expected an object"), "{message}");
        let message = refusal(r#"{"checks":[{"key":"a"},{"key":"a","cost":-1}]}"#);
        assert!(message.starts_with("`checks[1].cost`: "), "{message}");
    }

    #[test]
    fn op_must_be_a_known_string() {
        for op in [r#"{"debit":null}"#, r#"["debit"]"#, "2", r#""reset""#, r#""Check""#] {
            let message = refusal(&format!(r#"{{"key":"a","op":{op}}}"#));
            assert!(message.starts_with("`op`: "), "{message}");
            assert!(message.contains("one of `check`, `peek`, `debit`, `refund`"), "{message}");
        }
        let message = refusal(r#"{"checks":[{"key":"a","op":{"debit":null}}]}"#);
        assert!(message.starts_with("`checks[0].op`: "), "{message}");
        assert_eq!(one(r#"{"key":"a","op":null}"#).op, Op::Check);
        assert_eq!(one(r#"{"key":"a","op":"de\u0062it"}"#).op, Op::Debit);
    }
}
