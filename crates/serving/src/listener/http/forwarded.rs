//! Parses the request that a gateway forwards to `GET /v1/auth`, from the query and the headers.
//!
//! Parsing is pure. A value that appears in both places is refused. Otherwise a gateway that passes
//! on its client's query would let the client choose its own identity.

use std::borrow::Cow;
use std::fmt;
use std::sync::LazyLock;

use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use config::descriptor::EMPTY_KEY;
use limiter::Op;
use limiter::internals::{ATTRIBUTES_MAX, COSTS_MAX, DEFAULT_UNIT};
use wire::forwarded::header_key;

use super::check::{InvalidHttpRequest, MAX_WAIT_MS_MAX, ParsedCheck, key_of, too_many};

pub(super) const METHOD: &str = "x-forwarded-method";
pub(super) const URI: &str = "x-forwarded-uri";
const KEY: &str = "x-ratelimit-key";
const ENDPOINT: &str = "x-ratelimit-endpoint";
const COST: &str = "x-ratelimit-cost";
/// The rest of the header name is the attribute name, in lower case as in HTTP/2.
const ATTRIBUTE_PREFIX: &str = "x-ratelimit-attribute-";

/// Bytes of the request. They are copied only if they must be decoded or joined.
pub(super) type Text<'r> = Cow<'r, [u8]>;
type AttributePairs<'r> = Vec<(Text<'r>, Text<'r>)>;

/// A check that a gateway forwarded, and the status that it wants for a denial.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Forwarded<'r> {
    /// The check. It requests details, which a caller that needs none can turn off.
    pub check: ParsedCheck<Text<'r>>,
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
pub fn parse_forwarded<'r>(
    query: &'r str,
    headers: &'r HeaderMap,
) -> Result<Forwarded<'r>, InvalidHttpRequest> {
    let mut raw = RawAuthQuery::default();
    raw.read_query(query)?;
    raw.read_named_headers(headers)?;
    let sent = GatewayHeaders::find(headers);
    let has_key = raw.key.is_some() || raw.key_b64.is_some();
    if has_key && sent.key.value.is_some() {
        return Err(given_twice("the key", KEY));
    }
    let key = raw.key.or(sent.key.single(KEY)?.map(Cow::Borrowed));
    // nginx omits empty headers, so any of the other headers also identifies a gateway.
    let key = match key_of(key, raw.key_b64.as_deref()) {
        Ok(key) if key.is_empty() && sent.has_any => EMPTY_KEY.into(),
        Err(_) if !has_key && sent.has_any => EMPTY_KEY.into(),
        key => key?,
    };
    let endpoint = match (raw.endpoint, sent.endpoint.single(ENDPOINT)?.map(Cow::Borrowed)) {
        (Some(_), Some(_)) => return Err(given_twice("the endpoint", ENDPOINT)),
        (Some(endpoint), None) | (None, Some(endpoint)) => endpoint,
        (None, None) => forwarded_endpoint(sent.method.single(METHOD)?, sent.uri.single(URI)?),
    };
    let cost = match (raw.cost.as_deref(), sent.cost.single(COST)?) {
        (Some(_), Some(_)) => return Err(given_twice("the cost", COST)),
        (cost, other) => cost.or(other),
    };
    let cost = cost.map(parse_cost).transpose()?;
    let mut costs = raw.costs;
    if let Some(cost) = cost {
        costs.push((DEFAULT_UNIT.as_bytes().into(), cost));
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
pub fn parse_why(query: &str) -> Result<ParsedCheck<Text<'_>>, InvalidHttpRequest> {
    static NO_HEADERS: LazyLock<HeaderMap> = LazyLock::new(HeaderMap::new);
    let mut raw = RawAuthQuery::default();
    raw.read_query(query)?;
    if raw.denied.is_some() || raw.max_wait_ms.is_some() {
        let why = "`deny` and `max_wait_ms` do not apply to `/v1/why`; leave them out";
        return Err(InvalidHttpRequest::new(why));
    }
    if raw.key_header.is_some() || raw.ip_header.is_some() || raw.host_header.is_some() {
        return Err(InvalidHttpRequest::new(
            "`/v1/why` reads no headers; send `key`, `attr.ip` and `attr.host`",
        ));
    }
    Ok(parse_forwarded(query, &NO_HEADERS)?.check)
}

/// The parameters of the query, before they are merged with the headers.
#[derive(Default)]
struct RawAuthQuery<'r> {
    endpoint: Option<Text<'r>>,
    key: Option<Text<'r>>,
    key_b64: Option<String>,
    key_header: Option<HeaderName>,
    ip_header: Option<HeaderName>,
    host_header: Option<HeaderName>,
    cost: Option<Text<'r>>,
    costs: Vec<(Text<'r>, u64)>,
    attributes: AttributePairs<'r>,
    max_wait_ms: Option<u64>,
    denied: Option<StatusCode>,
}

impl<'r> RawAuthQuery<'r> {
    /// Takes the key, the address and the host from the headers that the query names. Traefik cannot
    /// copy a value into a header of another name, and neither it nor Caddy can normalise a host.
    fn read_named_headers(&mut self, headers: &'r HeaderMap) -> Result<(), InvalidHttpRequest> {
        if let Some(name) = &self.key_header {
            if self.key.is_some() || self.key_b64.is_some() {
                return Err(given_twice("the key", name.as_str()));
            }
            // `parse_forwarded` reads the default header itself.
            if name != KEY || !headers.contains_key(KEY) {
                let lines = headers.get_all(name).iter().map(HeaderValue::as_bytes);
                let key = header_key(name.as_str(), lines).map_err(|_| two_keys(name.as_str()))?;
                self.key = Some(if key.is_empty() { EMPTY_KEY.into() } else { key });
            }
        }
        if let Some(name) = &self.ip_header
            && let Some(address) = single_header(headers, name)?
            && !push_new(&mut self.attributes, b"ip".into(), address.into())
        {
            return Err(given_twice("the address", name.as_str()));
        }
        if let Some(name) = &self.host_header
            && let Some(host) = single_header(headers, name)?
            && !push_new(&mut self.attributes, b"host".into(), wire::normal_host(host))
        {
            return Err(given_twice("the host", name.as_str()));
        }
        Ok(())
    }

    fn read_query(&mut self, query: &'r str) -> Result<(), InvalidHttpRequest> {
        for (name, value) in query_pairs(query) {
            let shown =
                fmt::from_fn(|f| write!(f, "{}", String::from_utf8_lossy(&name).escape_debug()));
            let is_new = match &*name {
                b"endpoint" => self.endpoint.replace(value).is_none(),
                b"key" => self.key.replace(value).is_none(),
                b"key_b64" => {
                    let text = String::from_utf8(value.into_owned())
                        .map_err(|_| InvalidHttpRequest::new("`key_b64` is not base64"))?;
                    self.key_b64.replace(text).is_none()
                }
                b"key_header" => self.key_header.replace(parse_header_name(&value)?).is_none(),
                b"ip_header" => self.ip_header.replace(parse_header_name(&value)?).is_none(),
                b"host_header" => self.host_header.replace(parse_header_name(&value)?).is_none(),
                b"cost" => self.cost.replace(value).is_none(),
                b"max_wait_ms" => self.max_wait_ms.replace(parse_max_wait(&value)?).is_none(),
                b"deny" => self.denied.replace(parse_denied(&value)?).is_none(),
                _ => {
                    if let Some(name) = without_prefix(&name, b"attr.") {
                        push_new(&mut self.attributes, name, value)
                    } else if let Some(unit) = without_prefix(&name, b"cost.") {
                        push_new(&mut self.costs, unit, parse_cost(&value)?)
                    } else {
                        return Err(InvalidHttpRequest::new(format!(
                            "unknown parameter `{shown}`; expected endpoint, key, key_b64, cost, \
                             cost.UNIT, attr.NAME, key_header, ip_header, host_header, \
                             max_wait_ms and deny"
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

/// The decoded names and values of a query without its `?`.
pub(super) fn query_pairs(query: &str) -> impl Iterator<Item = (Text<'_>, Text<'_>)> {
    query.split('&').filter(|pair| !pair.is_empty()).map(|pair| {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        (percent_decoded(name), percent_decoded(value))
    })
}

/// Appends a pair, and returns whether `name` is new.
fn push_new<'r, T>(pairs: &mut Vec<(Text<'r>, T)>, name: Text<'r>, value: T) -> bool {
    let is_new = pairs.iter().all(|(known, _)| *known != name);
    pairs.push((name, value));
    is_new
}

fn without_prefix<'r>(text: &Text<'r>, prefix: &[u8]) -> Option<Text<'r>> {
    match text {
        Cow::Borrowed(text) => text.strip_prefix(prefix).map(Cow::Borrowed),
        Cow::Owned(text) => text.strip_prefix(prefix).map(|rest| rest.to_vec().into()),
    }
}

/// The error for a value that is in both the query and a header.
fn given_twice(what: &str, header: &str) -> InvalidHttpRequest {
    InvalidHttpRequest::new(format!(
        "{what} is in the query and in the header `{header}`; leave one out, and do not \
         forward the client's query"
    ))
}

/// The error for a repeated header: one of the values may come from the gateway's client.
fn repeated(header: &str) -> InvalidHttpRequest {
    InvalidHttpRequest::new(format!(
        "the header `{header}` appears twice; make the gateway replace the client's header"
    ))
}

fn two_keys(header: &str) -> InvalidHttpRequest {
    InvalidHttpRequest::new(format!("the header `{header}` has two different keys; send one"))
}

/// The headers with fixed names. One pass over a request costs less than hashing each name.
#[derive(Default)]
struct GatewayHeaders<'r> {
    key: SentHeader<'r>,
    endpoint: SentHeader<'r>,
    cost: SentHeader<'r>,
    method: SentHeader<'r>,
    uri: SentHeader<'r>,
    /// The request has one of these headers, or an attribute's.
    has_any: bool,
}

impl<'r> GatewayHeaders<'r> {
    fn find(headers: &'r HeaderMap) -> Self {
        let mut sent = Self::default();
        for (name, value) in headers {
            match name.as_str() {
                KEY => sent.key.add(value),
                ENDPOINT => sent.endpoint.add(value),
                COST => sent.cost.add(value),
                METHOD => sent.method.add(value),
                URI => sent.uri.add(value),
                name if name.starts_with(ATTRIBUTE_PREFIX) => {}
                _ => continue,
            }
            sent.has_any = true;
        }
        sent
    }
}

/// What a request has under one header name.
#[derive(Default)]
pub(super) struct SentHeader<'r> {
    value: Option<&'r [u8]>,
    is_repeated: bool,
}

impl<'r> SentHeader<'r> {
    pub(super) fn add(&mut self, value: &'r HeaderValue) {
        self.is_repeated = self.value.replace(value.as_bytes()).is_some();
    }

    /// Returns the value, and refuses duplicates.
    pub(super) fn single(&self, name: &str) -> Result<Option<&'r [u8]>, InvalidHttpRequest> {
        if self.is_repeated { Err(repeated(name)) } else { Ok(self.value) }
    }
}

fn single_header<'r>(
    headers: &'r HeaderMap,
    name: &HeaderName,
) -> Result<Option<&'r [u8]>, InvalidHttpRequest> {
    let mut sent = SentHeader::default();
    headers.get_all(name).iter().for_each(|value| sent.add(value));
    sent.single(name.as_str())
}

fn with_header_attributes<'r>(
    mut attributes: AttributePairs<'r>,
    headers: &'r HeaderMap,
) -> Result<AttributePairs<'r>, InvalidHttpRequest> {
    let in_query = attributes.len();
    for (header, value) in headers {
        let Some(name) = header.as_str().strip_prefix(ATTRIBUTE_PREFIX) else { continue };
        match attributes.iter().position(|(known, _)| *known == name.as_bytes()) {
            Some(at) if at < in_query => return Err(given_twice("an attribute", header.as_str())),
            Some(_) => return Err(repeated(header.as_str())),
            None => attributes.push((name.as_bytes().into(), value.as_bytes().into())),
        }
    }
    Ok(attributes)
}

/// Builds `METHOD PATH`, omitting a part that the gateway did not send.
fn forwarded_endpoint<'r>(method: Option<&'r [u8]>, uri: Option<&'r [u8]>) -> Text<'r> {
    let path = uri.map(|uri| match uri.iter().position(|byte| *byte == b'?') {
        // nginx forwards `GET http://host?query` with an empty path.
        Some(0) => b"/",
        Some(end) => &uri[..end],
        None => uri,
    });
    match (method, path) {
        (Some(method), Some(path)) => [method, path].join(&b' ').into(),
        _ => method.or(path).unwrap_or_default().into(),
    }
}

pub(super) fn parse_header_name(text: &[u8]) -> Result<HeaderName, InvalidHttpRequest> {
    HeaderName::from_bytes(text).map_err(|_| {
        let shown = text.escape_ascii();
        InvalidHttpRequest::new(format!("`{shown}` is not a header name, such as `X-Api-Key`"))
    })
}

fn parse_cost(text: &[u8]) -> Result<u64, InvalidHttpRequest> {
    parse_whole(text, "the cost", u64::MAX)
}

pub(super) fn parse_max_wait(text: &[u8]) -> Result<u64, InvalidHttpRequest> {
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
pub(super) fn percent_decoded(text: &str) -> Cow<'_, [u8]> {
    let bytes = text.as_bytes();
    if !bytes.iter().any(|byte| matches!(byte, b'%' | b'+')) {
        return Cow::Borrowed(bytes);
    }
    let mut decoded = Vec::with_capacity(bytes.len());
    for (index, word) in text.split('+').enumerate() {
        decoded.extend((index > 0).then_some(b' '));
        decoded.extend(percent_encoding::percent_decode_str(word));
    }
    Cow::Owned(decoded)
}

#[cfg(test)]
mod tests {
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

    /// A [`Forwarded`] that outlives its request.
    #[derive(Debug, PartialEq)]
    struct Owned {
        check: ParsedCheck,
        denied: StatusCode,
    }

    fn parsed(query: &str, pairs: Pairs<'_>) -> Owned {
        let headers = headers(pairs);
        let Forwarded { check, denied } = parse_forwarded(query, &headers).expect(query);
        let attributes = check.attributes.iter().map(|it| (it.0.to_vec(), it.1.to_vec()));
        let check = ParsedCheck {
            costs: check.costs.iter().map(|(unit, cost)| (unit.to_vec(), *cost)).collect(),
            max_wait_ms: check.max_wait_ms,
            ..ParsedCheck::from_bytes(&check.endpoint, &check.key, attributes.collect())
        };
        Owned { check, denied }
    }

    fn refusal(query: &str) -> String {
        parse_forwarded(query, &HeaderMap::new()).expect_err(query).message
    }

    #[test]
    fn the_query_is_decoded_once() {
        let check = parsed("key=a%3Ab+c%2Bd%252F&endpoint=GET%20/x", &[]).check;
        assert_eq!(check.key, b"a:b c+d%2F");
        assert_eq!(check.endpoint, b"GET /x");
        assert_eq!(
            parsed("%6bey=k&attr%2eip=a&cost.%62=2", &[]),
            parsed("key=k&attr.ip=a&cost.b=2", &[])
        );
    }

    #[test]
    fn the_host_from_a_named_header_is_normalised() {
        let query = "key=k&host_header=X-Forwarded-Host";
        let sent: Pairs<'_> = &[("x-forwarded-host", b"Shop.example:8443")];
        assert_eq!(parsed(query, sent), parsed("key=k&attr.host=shop.example", &[]));
        assert!(parse_forwarded(&format!("{query}&attr.host=a"), &headers(sent)).is_err());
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
        let token: Pairs<'_> = &[("authorization", b"bearer  k"), ("authorization", b"Bearer k")];
        assert_eq!(parsed("key_header=Authorization", token).check.key, b"k");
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
        let sent = headers(&[(URI, b"/x")]);
        let broken = parse_forwarded("key_b64=!", &sent);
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
        let max_wait = |query: &str| parsed(query, &[]).check.max_wait_ms;
        assert_eq!(max_wait("key=a"), None);
        assert_eq!(max_wait("key=a&max_wait_ms=0"), Some(0));
        assert_eq!(max_wait("key=a&max_wait_ms=60000"), Some(MAX_WAIT_MS_MAX));
        for query in ["max_wait_ms=60001", "max_wait_ms=", "max_wait_ms=1&max_wait_ms=1"] {
            assert!(refusal(&format!("key=a&{query}")).contains("`max_wait_ms`"), "{query}");
        }
    }
}
