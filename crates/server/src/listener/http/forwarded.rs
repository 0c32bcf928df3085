//! Parses the request that a gateway forwards to `GET /v1/auth`, from the query and the headers.
//!
//! Parsing is pure. A value that appears in both places is refused. Otherwise a gateway that passes
//! on its client's query would let the client choose its own identity.

use std::borrow::Cow;

use axum::http::{HeaderMap, HeaderName, StatusCode};
use config::descriptor::EMPTY_KEY;
use limiter::{ATTRIBUTES_MAX, COSTS_MAX, DEFAULT_UNIT, Op};

use super::check::{InvalidHttpRequest, MAX_WAIT_MS_MAX, ParsedCheck, key_of, too_many};

const METHOD: &str = "x-forwarded-method";
const URI: &str = "x-forwarded-uri";
const KEY: &str = "x-ratelimit-key";
const ENDPOINT: &str = "x-ratelimit-endpoint";
const COST: &str = "x-ratelimit-cost";
/// The rest of the header name is the attribute name, in lower case as in HTTP/2.
const ATTRIBUTE_PREFIX: &str = "x-ratelimit-attribute-";

/// A check that a gateway forwarded, and the status that it wants for a denial.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Forwarded {
    /// The check. It always requests details, because the response headers list every limit.
    pub check: ParsedCheck,
    /// The status of a denial: 429, or 403 for gateways that support no other.
    pub denied: StatusCode,
}

/// Parses a check from the URL's query, without its `?`, and from the headers.
///
/// The query is percent-decoded once, and `+` means a space. Headers are not decoded. The endpoint
/// is `endpoint` or `X-RateLimit-Endpoint`. Without those, it consists of `X-Forwarded-Method` and
/// the path of `X-Forwarded-Uri`, as in `GET /search`. The path loses its query but is not
/// normalised.
///
/// A gateway's client may omit the value that the gateway uses as the key. The key is then `-`, as
/// with Envoy, because a gateway that fails open would let a refused request pass.
///
/// # Errors
/// The request has neither a key nor a gateway header, a parameter is unknown or repeated, a number
/// is invalid, or a bound is exceeded.
pub fn parse_forwarded(query: &str, headers: &HeaderMap) -> Result<Forwarded, InvalidHttpRequest> {
    let mut raw = RawAuthQuery::from_query(query)?;
    raw.read_named_headers(headers)?;
    let header = |name| single_header(headers, name);
    let has_key = raw.key.is_some() || raw.key_b64.is_some();
    if has_key && headers.contains_key(KEY) {
        return Err(given_twice("the key", KEY));
    }
    let key = raw.key.or(header(KEY)?);
    // nginx omits empty headers, so any of the other headers also identifies a gateway.
    let is_from_gateway = headers.keys().any(|name| is_gateway_header(name.as_str()));
    let key = match key_of(key, raw.key_b64.as_deref()) {
        Ok(key) if key.is_empty() && is_from_gateway => EMPTY_KEY.to_vec(),
        Err(_) if !has_key && is_from_gateway => EMPTY_KEY.to_vec(),
        key => key?,
    };
    let endpoint = match (raw.endpoint, header(ENDPOINT)?) {
        (Some(_), Some(_)) => return Err(given_twice("the endpoint", ENDPOINT)),
        (Some(endpoint), None) | (None, Some(endpoint)) => endpoint,
        (None, None) => forwarded_endpoint(header(METHOD)?, header(URI)?),
    };
    let cost = match (raw.cost, header(COST)?) {
        (Some(_), Some(_)) => return Err(given_twice("the cost", COST)),
        (cost, other) => cost.or(other),
    };
    let cost = cost.map(|text| parse_cost(&text)).transpose()?;
    let mut costs = raw.costs;
    if let Some(cost) = cost {
        costs.push((DEFAULT_UNIT.as_bytes().to_vec(), cost));
    }
    if costs.len() > COSTS_MAX {
        return Err(too_many("costs", costs.len(), COSTS_MAX));
    }
    let attributes = with_header_attributes(raw.attributes, headers)?;
    if attributes.len() > ATTRIBUTES_MAX {
        return Err(too_many("attributes", attributes.len(), ATTRIBUTES_MAX));
    }
    let check = ParsedCheck {
        op: Op::Check,
        endpoint,
        key,
        attributes,
        costs,
        max_wait_ms: raw.max_wait_ms,
        details: true,
    };
    Ok(Forwarded { check, denied: raw.denied.unwrap_or(StatusCode::TOO_MANY_REQUESTS) })
}

/// Parses the query of `GET /v1/why`, without its `?`. It has the parameters of `GET /v1/auth`, and
/// headers are ignored.
///
/// # Errors
/// The same as for [`parse_forwarded`]. The parameters that only gateways need are refused too.
pub(super) fn parse_why(query: &str) -> Result<ParsedCheck, InvalidHttpRequest> {
    let raw = RawAuthQuery::from_query(query)?;
    if raw.denied.is_some() || raw.max_wait_ms.is_some() {
        let why = "`deny` and `max_wait_ms` do not apply to `/v1/why`; leave them out";
        return Err(InvalidHttpRequest::new(why));
    }
    if raw.key_header.is_some() || raw.ip_header.is_some() {
        return Err(InvalidHttpRequest::new(
            "`/v1/why` reads no headers; send `key` and `attr.ip`",
        ));
    }
    Ok(parse_forwarded(query, &HeaderMap::new())?.check)
}

/// The parameters of the query, before they are merged with the headers.
#[derive(Default)]
struct RawAuthQuery {
    endpoint: Option<Vec<u8>>,
    key: Option<Vec<u8>>,
    key_b64: Option<String>,
    key_header: Option<HeaderName>,
    ip_header: Option<HeaderName>,
    cost: Option<Vec<u8>>,
    costs: Vec<(Vec<u8>, u64)>,
    attributes: Vec<(Vec<u8>, Vec<u8>)>,
    max_wait_ms: Option<u64>,
    denied: Option<StatusCode>,
}

impl RawAuthQuery {
    fn from_query(query: &str) -> Result<Self, InvalidHttpRequest> {
        let mut raw = Self::default();
        raw.read_query(query)?;
        Ok(raw)
    }

    /// Takes the key and the address from the headers that the query names. Traefik needs this,
    /// because it cannot copy a value into a header of another name.
    fn read_named_headers(&mut self, headers: &HeaderMap) -> Result<(), InvalidHttpRequest> {
        if let Some(name) = &self.key_header {
            if self.key.is_some() || self.key_b64.is_some() {
                return Err(given_twice("the key", name.as_str()));
            }
            // `parse_forwarded` reads the default header itself.
            if name != KEY || !headers.contains_key(KEY) {
                let key = single_header(headers, name.as_str())?.filter(|key| !key.is_empty());
                self.key = Some(key.unwrap_or_else(|| EMPTY_KEY.to_vec()));
            }
        }
        if let Some(name) = &self.ip_header
            && let Some(address) = single_header(headers, name.as_str())?
            && !push_new(&mut self.attributes, b"ip", address)
        {
            return Err(given_twice("the address", name.as_str()));
        }
        Ok(())
    }

    fn read_query(&mut self, query: &str) -> Result<(), InvalidHttpRequest> {
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let name = percent_decoded(name);
            let value = percent_decoded(value).into_owned();
            let shown = String::from_utf8_lossy(&name).escape_debug().to_string();
            let is_new = match &*name {
                b"endpoint" => self.endpoint.replace(value).is_none(),
                b"key" => self.key.replace(value).is_none(),
                b"key_b64" => {
                    let text = String::from_utf8(value)
                        .map_err(|_| InvalidHttpRequest::new("`key_b64` is not base64"))?;
                    self.key_b64.replace(text).is_none()
                }
                b"key_header" => self.key_header.replace(parse_header_name(&value)?).is_none(),
                b"ip_header" => self.ip_header.replace(parse_header_name(&value)?).is_none(),
                b"cost" => self.cost.replace(value).is_none(),
                b"max_wait_ms" => self.max_wait_ms.replace(parse_max_wait(&value)?).is_none(),
                b"deny" => self.denied.replace(parse_denied(&value)?).is_none(),
                other => {
                    if let Some(name) = other.strip_prefix(b"attr.") {
                        push_new(&mut self.attributes, name, value)
                    } else if let Some(unit) = other.strip_prefix(b"cost.") {
                        push_new(&mut self.costs, unit, parse_cost(&value)?)
                    } else {
                        return Err(InvalidHttpRequest::new(format!(
                            "unknown parameter `{shown}`; expected endpoint, key, key_b64, cost, \
                             cost.UNIT, attr.NAME, key_header, ip_header, max_wait_ms and deny"
                        )));
                    }
                }
            };
            if !is_new {
                return Err(InvalidHttpRequest::new(format!(
                    "`{shown}` appears twice; send it once"
                )));
            }
        }
        Ok(())
    }
}

/// Appends a pair, and returns whether `name` is new.
fn push_new<T>(pairs: &mut Vec<(Vec<u8>, T)>, name: &[u8], value: T) -> bool {
    let is_new = pairs.iter().all(|(known, _)| known != name);
    pairs.push((name.to_vec(), value));
    is_new
}

/// The error for a value that is in both the query and a header.
fn given_twice(what: &str, header: &str) -> InvalidHttpRequest {
    InvalidHttpRequest::new(format!(
        "{what} is in the query and in the header `{header}`; leave one out, and do not \
         forward the client's query"
    ))
}

fn is_gateway_header(name: &str) -> bool {
    [KEY, ENDPOINT, COST, METHOD, URI].contains(&name) || name.starts_with(ATTRIBUTE_PREFIX)
}

type AttributePairs = Vec<(Vec<u8>, Vec<u8>)>;

/// Returns the value of a header, and refuses duplicates: one of them may come from the gateway's
/// client.
fn single_header(headers: &HeaderMap, name: &str) -> Result<Option<Vec<u8>>, InvalidHttpRequest> {
    let mut values = headers.get_all(name).iter();
    let first = values.next().map(|value| value.as_bytes().to_vec());
    match values.next() {
        None => Ok(first),
        Some(_) => Err(InvalidHttpRequest::new(format!(
            "the header `{name}` appears twice; make the gateway replace the client's header"
        ))),
    }
}

fn with_header_attributes(
    mut attributes: AttributePairs,
    headers: &HeaderMap,
) -> Result<AttributePairs, InvalidHttpRequest> {
    for header in headers.keys() {
        let Some(name) = header.as_str().strip_prefix(ATTRIBUTE_PREFIX) else { continue };
        if attributes.iter().any(|(known, _)| known == name.as_bytes()) {
            return Err(given_twice("an attribute", header.as_str()));
        }
        let value = single_header(headers, header.as_str())?.expect("a listed header has a value");
        attributes.push((name.as_bytes().to_vec(), value));
    }
    Ok(attributes)
}

/// Builds `METHOD PATH`, omitting a part that the gateway did not send.
fn forwarded_endpoint(method: Option<Vec<u8>>, uri: Option<Vec<u8>>) -> Vec<u8> {
    let path = uri.map(|mut uri| match uri.iter().position(|byte| *byte == b'?') {
        // nginx forwards `GET http://host?query` with an empty path.
        Some(0) => b"/".to_vec(),
        Some(end) => {
            uri.truncate(end);
            uri
        }
        None => uri,
    });
    match (method, path) {
        (Some(method), Some(path)) => [method, path].join(&b' '),
        (Some(only), None) | (None, Some(only)) => only,
        (None, None) => Vec::new(),
    }
}

fn parse_header_name(text: &[u8]) -> Result<HeaderName, InvalidHttpRequest> {
    HeaderName::from_bytes(text).map_err(|_| {
        let shown = text.escape_ascii();
        InvalidHttpRequest::new(format!("`{shown}` is not a header name, such as `X-Api-Key`"))
    })
}

fn parse_cost(text: &[u8]) -> Result<u64, InvalidHttpRequest> {
    parse_whole(text, "the cost", u64::MAX)
}

fn parse_max_wait(text: &[u8]) -> Result<u64, InvalidHttpRequest> {
    parse_whole(text, "`max_wait_ms`", MAX_WAIT_MS_MAX)
}

fn parse_whole(text: &[u8], what: &str, max: u64) -> Result<u64, InvalidHttpRequest> {
    let is_whole = !text.is_empty() && text.iter().all(u8::is_ascii_digit);
    let digits = std::str::from_utf8(text).ok().filter(|_| is_whole);
    let number = digits.and_then(|digits| digits.parse().ok()).filter(|number| *number <= max);
    number.ok_or_else(|| {
        let shown = String::from_utf8_lossy(text);
        let shown = shown.escape_debug();
        InvalidHttpRequest::new(format!("{what} `{shown}` is not a whole number from 0 to {max}"))
    })
}

fn parse_denied(text: &[u8]) -> Result<StatusCode, InvalidHttpRequest> {
    match text {
        b"429" => Ok(StatusCode::TOO_MANY_REQUESTS),
        b"403" => Ok(StatusCode::FORBIDDEN),
        _ => Err(InvalidHttpRequest::new("`deny` is the status of a denial: 429 or 403")),
    }
}

/// Percent-decodes once. A `%` that is not followed by two hexadecimal digits stands for itself.
fn percent_decoded(text: &str) -> Cow<'_, [u8]> {
    let bytes = text.as_bytes();
    if !bytes.iter().any(|byte| matches!(byte, b'%' | b'+')) {
        return Cow::Borrowed(bytes);
    }
    let mut percent_decoded = Vec::with_capacity(bytes.len());
    let mut rest = bytes;
    while let [byte, tail @ ..] = rest {
        let (byte, tail) = match (byte, tail) {
            (b'%', [high, low, after @ ..]) => match (hex(*high), hex(*low)) {
                (Some(high), Some(low)) => (high << 4 | low, after),
                _ => (b'%', tail),
            },
            (b'+', tail) => (b' ', tail),
            (byte, tail) => (*byte, tail),
        };
        percent_decoded.push(byte);
        rest = tail;
    }
    Cow::Owned(percent_decoded)
}

fn hex(digit: u8) -> Option<u8> {
    char::from(digit).to_digit(16).and_then(|value| u8::try_from(value).ok())
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    type Pairs<'p> = &'p [(&'static str, &'static [u8])];

    fn headers(pairs: Pairs<'_>) -> HeaderMap {
        pairs
            .iter()
            .map(|(name, value)| {
                let value = HeaderValue::from_bytes(value).expect("a header's value");
                (HeaderName::from_static(name), value)
            })
            .collect()
    }

    fn parsed(query: &str, pairs: Pairs<'_>) -> Forwarded {
        parse_forwarded(query, &headers(pairs)).expect(query)
    }

    fn refusal(query: &str) -> String {
        parse_forwarded(query, &HeaderMap::new()).expect_err(query).message
    }

    #[test]
    fn the_query_is_decoded_once() {
        let check = parsed("key=a%3Ab+c%2Bd%252F&endpoint=GET%20/x", &[]).check;
        assert_eq!(check.key, b"a:b c+d%2F");
        assert_eq!(check.endpoint, b"GET /x");
    }

    #[test]
    fn the_query_can_name_the_headers_of_the_key_and_the_address() {
        let query = "key_header=X-Api-Key&ip_header=X-Real-Ip";
        let sent: Pairs<'_> = &[("x-api-key", b"k"), ("x-real-ip", b"192.0.2.7")];
        assert_eq!(parsed(query, sent), parsed("key=k&attr.ip=192.0.2.7", &[]));
        assert_eq!(parsed(query, &[]), parsed("key=-", &[]));
        assert_eq!(parsed("key_header=X-RateLimit-Key", &[(KEY, b"k")]).check.key, b"k");
        for more in ["key=a", "key_b64=YQ", "attr.ip=a", "key_header=a"] {
            assert!(parse_forwarded(&format!("{query}&{more}"), &headers(sent)).is_err(), "{more}");
        }
        for more in [KEY, "x-api-key", "x-real-ip", "x-ratelimit-attribute-ip"] {
            let sent = headers(&[sent, &[(more, b"a")]].concat());
            assert!(parse_forwarded(query, &sent).is_err(), "{more}");
        }
        assert!(refusal("key_header=a+b").contains("`a b` is not a header name"));
        assert!(parse_why(query).is_err());
    }

    #[test]
    fn keys_are_bytes_in_the_query_and_in_headers() {
        assert_eq!(parsed("key=%ff%00", &[]).check.key, b"\xff\x00");
        assert_eq!(parsed("key_b64=/w==", &[]).check.key, b"\xff");
        assert_eq!(parsed("", &[(KEY, b"\xff%2F")]).check.key, b"\xff%2F");
        assert_eq!(parsed("key=100%&cost=1", &[]).check.key, b"100%");
        assert_eq!(parsed("key=%zz%4", &[]).check.key, b"%zz%4");
    }

    #[test]
    fn the_endpoint_comes_from_the_forwarded_method_and_path() {
        let forwarded: Pairs<'_> = &[(METHOD, b"POST"), (URI, b"/search%20x?q=1?2"), (KEY, b"k")];
        assert_eq!(parsed("", forwarded).check.endpoint, b"POST /search%20x");
        assert_eq!(parsed("endpoint=login", forwarded).check.endpoint, b"login");
        let named: Pairs<'_> = &[(METHOD, b"GET"), (ENDPOINT, b"named"), (KEY, b"k")];
        assert_eq!(parsed("", named).check.endpoint, b"named");
        assert_eq!(parsed("", &[(URI, b"/x"), (KEY, b"k")]).check.endpoint, b"/x");
        assert_eq!(parsed("key=k", &[]).check.endpoint, b"");
    }

    /// A gateway's client must not escape its limits by omitting its token.
    #[test]
    fn gateway_requests_without_a_key_share_one_key() {
        for (query, pairs) in [
            ("", &[(METHOD, &b"GET"[..]), (URI, b"/x")][..]),
            ("", &[(KEY, b"")]),
            ("key=", &[(URI, b"/x")]),
            ("key_b64=", &[(URI, b"/x")]),
            ("", &[(ENDPOINT, b"login")]),
            ("", &[("x-ratelimit-attribute-ip", b"::1")]),
        ] {
            assert_eq!(parsed(query, pairs).check.key, b"-", "{query}");
        }
        assert_eq!(parsed("key=", &[]).check.key, b"", "the limiter refuses it");
        let broken = parse_forwarded("key_b64=!", &headers(&[(URI, b"/x")]));
        assert!(broken.expect_err("no base64").message.contains("not base64"));
    }

    #[test]
    fn an_empty_path_means_the_root() {
        let uri: Pairs<'_> = &[(METHOD, b"GET"), (URI, b"?x=1"), (KEY, b"k")];
        assert_eq!(parsed("", uri).check.endpoint, b"GET /");
    }

    #[test]
    fn a_value_in_both_query_and_header_is_refused() {
        let pairs: Pairs<'_> = &[
            (KEY, b"header"),
            (ENDPOINT, b"login"),
            (COST, b"9"),
            ("x-ratelimit-attribute-plan", b"free"),
            (METHOD, b"GET"),
        ];
        for query in ["key=me", "key_b64=YQ", "endpoint=free", "cost=0", "attr.plan=pro"] {
            let refused = parse_forwarded(query, &headers(pairs)).expect_err(query).message;
            assert!(
                refused.contains("is in the query and in the header `x-ratelimit-"),
                "{refused}"
            );
        }
        let check = parsed("attr.ip=::1&cost.bytes=5&deny=403", pairs).check;
        assert_eq!((&*check.key, &*check.endpoint), (&b"header"[..], &b"login"[..]));
        assert_eq!(check.costs, [(b"bytes".to_vec(), 5), (b"requests".to_vec(), 9)]);
        let attributes = [(b"ip".to_vec(), b"::1".to_vec()), (b"plan".to_vec(), b"free".to_vec())];
        assert_eq!(check.attributes, attributes);
        // An explicit endpoint takes precedence over the forwarded method and path.
        let pairs: Pairs<'_> = &[(METHOD, b"GET"), (URI, b"/a")];
        assert_eq!(parsed("key=k&endpoint=login", pairs).check.endpoint, b"login");
    }

    #[test]
    fn a_duplicate_header_is_refused() {
        for name in [KEY, ENDPOINT, COST, METHOD, URI, "x-ratelimit-attribute-plan"] {
            let mut twice = headers(&[(KEY, b"k")]);
            twice.remove(name);
            for value in ["1", "2"] {
                twice.append(name, HeaderValue::from_static(value));
            }
            let query = if name == KEY { "" } else { "key=k" };
            twice.remove(if name == KEY { COST } else { KEY });
            let refused = parse_forwarded(query, &twice).expect_err(name).message;
            assert!(
                refused.starts_with(&format!("the header `{name}` appears twice")),
                "{refused}"
            );
        }
    }

    #[test]
    fn a_denial_is_429_or_on_request_403() {
        assert_eq!(parsed("key=k", &[]).denied, StatusCode::TOO_MANY_REQUESTS);
        assert_eq!(parsed("key=k&deny=403", &[]).denied, StatusCode::FORBIDDEN);
        assert!(refusal("key=k&deny=200").contains("429 or 403"));
    }

    #[test]
    fn errors_name_their_cause() {
        assert!(refusal("").contains("there is no key"));
        assert!(refusal("key=k&kye=x").contains("unknown parameter `kye`"));
        assert!(refusal("key=k&key=l").contains("`key` appears twice"));
        assert!(refusal("key=k&attr.a=1&attr.a=2").contains("`attr.a` appears twice"));
        assert!(refusal("key=k&key_b64=YQ").contains("both present"));
        for cost in ["-1", "1.5", "+1", "%2B1", "", "18446744073709551616", "x%0a"] {
            let message = refusal(&format!("key=k&cost={cost}"));
            assert!(message.contains("is not a whole number"), "{message}");
            assert!(!message.contains('\n'), "{message}");
        }
    }

    #[test]
    fn lists_are_bounded() {
        let attributes = |n: usize| (0..n).map(|i| format!("&attr.a{i}=v")).collect::<String>();
        let taken = parsed(&format!("key=k{}", attributes(ATTRIBUTES_MAX)), &[]);
        assert_eq!(taken.check.attributes.len(), ATTRIBUTES_MAX);
        let message = refusal(&format!("key=k{}", attributes(ATTRIBUTES_MAX + 1)));
        assert!(message.contains("16 at most"), "{message}");
        let message = refusal("key=k&cost=1&cost.a=1&cost.b=1&cost.c=1&cost.d=1");
        assert!(message.contains("4 at most"), "{message}");
    }

    #[test]
    fn a_gateway_can_set_max_wait() {
        let wait = |query: &str| parse_forwarded(query, &HeaderMap::new());
        let max_wait = |query: &str| wait(query).expect(query).check.max_wait_ms;
        assert_eq!(max_wait("key=a"), None);
        assert_eq!(max_wait("key=a&max_wait_ms=0"), Some(0));
        assert_eq!(max_wait("key=a&max_wait_ms=60000"), Some(MAX_WAIT_MS_MAX));
        for query in ["max_wait_ms=60001", "max_wait_ms=", "max_wait_ms=1&max_wait_ms=1"] {
            assert!(wait(&format!("key=a&{query}")).is_err(), "{query}");
        }
    }
}
