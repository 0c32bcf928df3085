//! Builds a call from the named fields of a line, whatever the format of that line was.

use std::borrow::{Borrow, Cow};
use std::iter;

use wire::forwarded::{Source, address_key};
use wire::path::{Paths, normal};

use super::address::{Caller, Choice, first_in, is_forwarded_for};
use super::decimal::Decimal;
use super::timestamp::{LoggedTime, is_time_of_day};
use super::{CallKind, NO_KEY, TraceCall, TraceOptions, printable, printable_excerpt};

/// The field that holds each part of a call. With `None`, the reader tries the usual names.
#[derive(Clone, Debug, Default)]
pub struct FieldNames {
    /// The time.
    pub time: Option<String>,
    /// The key.
    pub key: Option<String>,
    /// The client's address.
    pub address: Option<String>,
    /// The HTTP method.
    pub method: Option<String>,
    /// The path, the URL or the whole request line.
    pub path: Option<String>,
    /// The cost.
    pub cost: Option<String>,
}

/// The names and values of one line.
#[derive(Debug)]
pub(super) struct LineFields<'a> {
    pairs: Vec<(Cow<'a, str>, Cow<'a, str>)>,
    /// The [`name_bit`] of each name. A line is asked for some fifty names, and has few of them.
    name_bits: u128,
}

/// A call, and how sure the reader is about it.
#[derive(Debug)]
pub(super) struct ParsedCall {
    pub(super) call: TraceCall,
    pub(super) is_zone_assumed: bool,
    /// Whether the file itself calls this field `key`.
    pub(super) is_key_declared: bool,
    /// Whether the reader had to choose between addresses that could each be the client.
    pub(super) is_address_ambiguous: bool,
    pub(super) choice: Choice,
    /// Whether an IP address stands in for the key.
    pub(super) is_keyed_by_address: bool,
    /// Why the peer stands in for the address in a named field.
    pub(super) why_peer: Option<String>,
    /// Why the line has no key. If no line has one, the field is probably wrong.
    pub(super) why_keyless: Option<String>,
}

/// What a caller has asked for. A part that the line lacks is empty.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RequestLine<'a> {
    /// It is also empty if the line names the endpoint itself.
    pub(super) method: &'a str,
    pub(super) target: &'a str,
}

impl TraceOptions {
    /// Whether a column of this name can supply the key.
    pub(super) fn is_key(&self, name: &str) -> bool {
        let is_in_query =
            matches!(self.wanted.reader.key, Some(Source::Parameter(_) | Source::Query));
        let paths = candidates(&self.names.path, &PATHS).filter(|_| is_in_query);
        self.names.keys().chain(paths).any(|it| is_same_name(it, name))
            || self.wanted.is_key_field(name)
    }
}

impl FieldNames {
    /// Whether a column of this name can supply the time.
    pub(super) fn is_time(&self, name: &str) -> bool {
        candidates(&self.time, &TIMES).any(|it| is_same_name(it, name))
    }

    /// Whether the reader would take a field of this name for a part of the call, although the user
    /// has not named it.
    pub(super) fn would_guess(&self, name: &str) -> bool {
        let named = [&self.time, &self.key, &self.address, &self.method, &self.path, &self.cost];
        let usual = [&TIMES[..], &ADDRESSES, &METHODS, &PATHS, &[KEY, "cost"]];
        usual.into_iter().flatten().any(|it| is_same_name(it, name))
            && !named.into_iter().flatten().any(|it| is_same_name(it, name))
    }

    fn keys(&self) -> impl Iterator<Item = &str> {
        let addresses = self.addresses().filter(|_| self.key.is_none());
        let peers = if self.is_key_forwarded_for() { &PEERS[..] } else { &[] };
        candidates(&self.key, &[KEY]).chain(addresses).chain(peers.iter().copied())
    }

    /// A request that has passed no proxy, such as a health check, lacks the proxy's header. A node
    /// then counts its peer.
    fn addresses(&self) -> impl Iterator<Item = &str> {
        let usual = if self.address.is_some() { &PEERS[..] } else { &ADDRESSES };
        self.address.as_deref().into_iter().chain(usual.iter().copied())
    }

    fn is_key_forwarded_for(&self) -> bool {
        self.key.as_deref().is_some_and(is_forwarded_for)
    }

    /// Whether a key from the field `name` is the caller's address.
    fn is_address(&self, name: &str) -> bool {
        let mut fields = self.address.as_deref().into_iter().chain(ADDRESSES).chain(FORWARDED_FOR);
        fields.any(|it| is_same_name(it, name))
    }
}

impl Default for LineFields<'_> {
    fn default() -> Self {
        Self { pairs: Vec::with_capacity(USUAL_FIELDS), name_bits: 0 }
    }
}

impl<'a> LineFields<'a> {
    pub(super) fn push(&mut self, name: impl Into<Cow<'a, str>>, value: impl Into<Cow<'a, str>>) {
        let name = name.into();
        self.name_bits |= name_bit(&name);
        self.pairs.push((name, value.into()));
    }

    /// Returns the first of `names` that has a value, and that value. Logs write `-` for none.
    pub(super) fn first<'n>(
        &self,
        names: impl IntoIterator<Item = &'n str>,
    ) -> Option<(&'n str, &str)> {
        let value = |name| self.value(name).filter(|it| !it.is_empty() && *it != "-");
        names.into_iter().find_map(|name| Some((name, value(name)?)))
    }

    /// Returns all values of the first of `names` that the line has. Caddy and Traefik write
    /// `REDACTED` for a credential, which would make one caller of all.
    pub(super) fn all<'s>(&'s self, names: &'s [impl AsRef<str>]) -> impl Iterator<Item = &'s str> {
        let name = names.iter().map(AsRef::as_ref).find(|name| self.value(name).is_some());
        let fields =
            self.pairs.iter().filter(move |it| name.is_some_and(|name| is_same_name(&it.0, name)));
        fields.map(|(_, value)| value.trim()).filter(|it| !["", "-", "REDACTED"].contains(it))
    }

    /// Returns the name and value of the key. In a key's own field, `-` is a key, as for a node.
    fn key<'n>(&self, names: &'n FieldNames) -> Option<(&'n str, &str)> {
        let own = names.key.as_deref().unwrap_or(KEY);
        match self.value(own) {
            Some("-") if !names.is_key_forwarded_for() => Some((own, "-")),
            _ => self.first(names.keys()),
        }
    }

    fn value(&self, name: &str) -> Option<&str> {
        if self.name_bits & name_bit(name) == 0 {
            return None;
        }
        let exact = self.pairs.iter().find(|(it, _)| it == name);
        let (_, value) =
            exact.or_else(|| self.pairs.iter().find(|(it, _)| is_same_name(it, name)))?;
        Some(value)
    }

    pub(super) fn to_call(&self, options: &TraceOptions) -> Result<ParsedCall, String> {
        let names = &options.names;
        let LoggedTime { unix_ns, is_zone_assumed } = self.time(options)?;
        let (endpoint, request) = self.endpoint(names, options.paths).unwrap_or_default();
        let found = self.key(names);
        if found.is_none() && !self.may_lack_key(options, &endpoint) {
            return Err(self.missing("key", &names.key));
        }
        let (key_name, key) = found.unwrap_or((names.key.as_deref().unwrap_or(KEY), NO_KEY));
        let key_as_caller = found
            .filter(|(name, _)| names.is_address(name))
            .map(|field| Caller::of_field(self, field, &options.wanted.reader));
        // Only two options can give the key another field than the address.
        let has_one_field = names.key.is_none() || names.address.is_none();
        let caller = match &key_as_caller {
            Some(caller) if has_one_field => caller,
            _ => &self.caller(options, key)?,
        };
        let key = key_as_caller.as_ref().map_or(key, |it| &it.address);
        let address = &*caller.address;
        let agent = self.all(&options.wanted.agent_fields).next().unwrap_or_default();
        let mut call = TraceCall {
            unix_ns,
            key: key.into(),
            endpoint,
            cost: self.cost(names, request)?,
            address: if address.len() <= ADDRESS_BYTES_MAX { address.into() } else { Vec::new() },
            agent: agent[..agent.floor_char_boundary(AGENT_BYTES_MAX)].into(),
            ..TraceCall::default()
        };
        options.wanted.add_texts(&mut call, self, request);
        options.wanted.add_numbers(&mut call, self)?;
        let is_keyed_by_address = !options.wanted.has_key_source()
            && key_as_caller.as_ref().is_some_and(|it| it.choice != Choice::NoAddress);
        // The node's reader has already done this for a forwarded request.
        if is_keyed_by_address && call.kind == CallKind::Check {
            call.key = address_key(key.as_bytes()).into_owned();
        }
        for (part, len) in [("key", call.key.len()), ("endpoint", call.endpoint.len())] {
            if len > TEXT_BYTES_MAX {
                return Err(format!("its {part} is longer than {TEXT_BYTES_MAX} bytes"));
            }
        }
        let is_keyless =
            found.is_none() && (names.key.is_some() || !options.wanted.has_key_source());
        let is_address_named =
            names.address.is_some() || names.key.is_some() && key_as_caller.is_some();
        let is_open =
            !is_address_named && matches!(caller.choice, Choice::Single | Choice::NoAddress);
        let others = OTHER_ADDRESSES.iter().filter_map(|name| self.value(name)).chain([key]);
        Ok(ParsedCall {
            call,
            is_zone_assumed,
            is_key_declared: is_same_name(key_name, KEY),
            is_address_ambiguous: is_open && others.filter_map(first_in).any(|it| it != address),
            choice: caller.choice,
            is_keyed_by_address,
            why_peer: self.why_peer(names),
            why_keyless: is_keyless.then(|| self.missing("key", &names.key)),
        })
    }

    /// Tells a request without a key from a line that is no request, or whose client is unknown.
    fn may_lack_key(&self, options: &TraceOptions, endpoint: &[u8]) -> bool {
        let named = options.names.key.as_deref();
        let is_for_key = |name: &str| {
            is_same_name(name, named.unwrap_or(KEY)) || options.wanted.is_key_field(name)
        };
        // Caddy and Traefik write no field for a header that the caller has not sent.
        let may_omit_field = named.is_some() || options.wanted.has_key_source();
        may_omit_field && !endpoint.is_empty()
            || self.pairs.iter().any(|(name, _)| is_for_key(name))
    }

    fn time(&self, options: &TraceOptions) -> Result<LoggedTime, String> {
        let named = &options.names.time;
        let parse = |time: &str| match self.first(["date"]) {
            Some((_, date)) if is_time_of_day(time) => {
                options.times.parse(&format!("{date} {time}"))
            }
            _ => options.times.parse(time),
        };
        let mut times = candidates(named, &TIMES).filter_map(|it| Some(parse(self.first([it])?.1)));
        let first = times.next().ok_or_else(|| self.missing("time", named))??;
        // Next to a field with a date, a small `time` is the duration of the request.
        let is_dated = |time: &LoggedTime| time.unix_ns >= YEAR_2000_NS;
        Ok(iter::once(first).chain(times.flatten()).find(is_dated).unwrap_or(first))
    }

    /// Finds the caller of a line whose `key` is not from the field of its address.
    fn caller<'s>(&'s self, options: &TraceOptions, key: &'s str) -> Result<Caller<'s>, String> {
        let named = &options.names.address;
        let field = self.first(options.names.addresses());
        let caller = field.map(|field| Caller::of_field(self, field, &options.wanted.reader));
        if named.is_some() {
            return caller.ok_or_else(|| self.missing("address", named));
        }
        // A field that the user did not name may have a street or e-mail address.
        let caller = caller.unwrap_or(Caller::without_address(""));
        if caller.choice == Choice::NoAddress
            && let Some(address) = first_in(key)
        {
            return Ok(Caller { address, choice: Choice::Single });
        }
        Ok(caller)
    }

    /// Explains that the line lacks the field of the address, if the user has named one.
    fn why_peer(&self, names: &FieldNames) -> Option<String> {
        let named = if names.is_key_forwarded_for() { &names.key } else { &names.address };
        let is_absent = self.first([named.as_deref()?]).is_none();
        is_absent.then(|| self.missing("address", named))
    }

    fn endpoint(&self, names: &FieldNames, paths: Paths) -> Option<(Vec<u8>, RequestLine<'_>)> {
        let method = self.first(candidates(&names.method, &METHODS)).map(|(_, it)| it.trim());
        let target = candidates(&names.path, &PATHS).find_map(|name| {
            let value = self.value(name)?.trim();
            match split_request(value) {
                Some((method, path)) => Some((Some(method), path)),
                None => is_target(value).then_some((None, value)),
            }
        });
        if names.method.is_none()
            && names.path.is_none()
            && let Some(endpoint) = self.first(["endpoint"]).map(|(_, it)| it.trim())
        {
            let method = method.filter(|_| endpoint.starts_with('/'));
            let prefix = method.map(|it| it.to_ascii_uppercase() + " ").unwrap_or_default();
            let target = target.filter(|_| !endpoint.is_empty()).map_or("", |(_, it)| it);
            return Some(((prefix + endpoint).into(), RequestLine { method: "", target }));
        }
        let (request_method, path) = target?;
        let method = request_method.or(method);
        let request = RequestLine { method: method.unwrap_or_default(), target: path };
        let path = match paths {
            // Like the node, this still drops the query.
            Paths::AsSent if path.starts_with('/') => {
                path.split_once('?').map_or(path, |(path, _)| path).as_bytes().into()
            }
            _ => normal(path.as_bytes()),
        };
        let endpoint = match method {
            Some(method) => Some([method.to_ascii_uppercase().as_bytes(), b" ", &path].concat()),
            // Without its method, a path escapes `POST /login`. Only the user can accept that.
            None => (names.path.is_some() && names.method.is_none()).then(|| path.to_vec()),
        };
        Some((endpoint?, request))
    }

    fn cost(&self, names: &FieldNames, request: RequestLine<'_>) -> Result<u64, String> {
        let named = &names.cost;
        let has_path = || self.first(candidates(&names.path, &PATHS)).is_some();
        let is_request =
            || !request.method.is_empty() || (has_path() && self.value("endpoint").is_none());
        // In a log of HTTP requests, `cost` is usually the duration. A trace has a field `endpoint`.
        if named.is_none() && is_request() {
            return Ok(1);
        }
        match self.value(named.as_deref().unwrap_or("cost")).map(str::trim) {
            None if named.is_some() => Err(self.missing("cost", named)),
            None | Some("") => Ok(1),
            Some(text) => parse_count("cost", text),
        }
    }

    /// Explains that the line lacks the part which the flag `--{flag}` names.
    fn missing(&self, flag: &str, named: &Option<String>) -> String {
        let names: Vec<_> = self.pairs.iter().map(|(name, _)| name.as_ref()).collect();
        match named {
            Some(name) if self.value(name).is_some() => format!("its `{name}` is empty"),
            Some(name) => format!("it has no field `{name}`, only {}", listed(&names)),
            None => format!("it has no {flag}; `--{flag}` can name one of {}", listed(&names)),
        }
    }
}

/// Lists field names in a message.
pub(in crate::compare) fn listed(names: &[impl Borrow<str>]) -> String {
    printable(&format!("`{}`", names.join("`, `")), LIST_CHARS_MAX)
}

fn candidates<'n>(named: &'n Option<String>, usual: &'n [&str]) -> impl Iterator<Item = &'n str> {
    named.as_deref().into_iter().chain(usual.iter().copied().filter(|_| named.is_none()))
}

/// Compares names as people do: `Client IP` is `client_ip`.
pub(super) fn is_same_name(a: &str, b: &str) -> bool {
    a.len() == b.len() && iter::zip(a.bytes(), b.bytes()).all(|(a, b)| plain(a) == plain(b))
}

fn plain(byte: u8) -> u8 {
    if matches!(byte, b'-' | b' ') { b'_' } else { byte.to_ascii_lowercase() }
}

/// A cheap hash, which is equal for the [same names](is_same_name).
fn name_bit(name: &str) -> u128 {
    let last = name.bytes().next_back().map_or(0, plain);
    1 << ((27 * name.len() + usize::from(last)) % 128)
}

/// Returns the method and the target of a request line such as `GET /search?q=x HTTP/1.1`.
pub(super) fn split_request(line: &str) -> Option<(&str, &str)> {
    let mut words = line.split(' ').filter(|word| !word.is_empty());
    let (method, target) = (words.next()?, words.next()?);
    let is_method = method.bytes().all(|byte| byte.is_ascii_uppercase())
        || method.bytes().all(|byte| byte.is_ascii_alphabetic()) && is_target(target);
    is_method.then_some((method, target))
}

fn is_target(text: &str) -> bool {
    text.starts_with('/') || text == "*" || text.contains("://")
}

/// Parses a cost, or another number that a message calls `name`.
pub(super) fn parse_count(name: &str, text: &str) -> Result<u64, String> {
    parse_cost(text).map_err(|why| format!("its {name} `{}` {why}", printable_excerpt(text)))
}

fn parse_cost(text: &str) -> Result<u64, &'static str> {
    if let Some((_, places)) = text.rsplit_once(['.', ','])
        && places.len() == 3
        && places.bytes().all(|byte| byte.is_ascii_digit())
    {
        return Err("may have decimals or a thousands separator; save it with digits only");
    }
    let cost = text.parse().ok().or_else(|| Decimal::parse(text)?.to_whole());
    cost.ok_or("is not a whole number of at most 64 bits")
}

/// The longest key or endpoint. It is the longest request line that nginx accepts by default.
pub(super) const TEXT_BYTES_MAX: usize = 8 << 10;
/// No real address or host name is longer.
pub(super) const ADDRESS_BYTES_MAX: usize = 256;
/// Crawlers give their names at the end of about 200 bytes.
const AGENT_BYTES_MAX: usize = 256;
/// Room for this many saves the lists of a combined log line from growing.
pub(super) const USUAL_FIELDS: usize = 12;
const LIST_CHARS_MAX: usize = 400;
const YEAR_2000_NS: u64 = 946_684_800_000_000_000;

// The usual names, in order of preference. A test compares them with formats.md.
const KEY: &str = "key";
const TIMES: [&str; 12] = [
    // Traefik also writes `time`, but that is the end of the request in whole seconds.
    "StartUTC",
    "time",
    "time_iso8601",
    "timestamp",
    "@timestamp",
    "msec",
    "ts",
    "time_local",
    "start_time",
    "request_date",
    "datetime",
    "date",
];
const ADDRESSES: [&str; 16] = [
    "remote_addr",
    "client_ip",
    "remote_ip",
    "request.client_ip",
    "request.remote_ip",
    "request.remote_addr",
    "ClientHost",
    "ClientAddr",
    "downstream_remote_address",
    "c-ip",
    "address",
    "ip",
    "x_forwarded_for",
    "http_x_forwarded_for",
    "request.headers.X-Forwarded-For",
    "last_address",
];
/// The first twelve have the address that has connected to the gateway.
pub(super) const PEERS: [&str; 12] = *ADDRESSES.first_chunk().expect("the list is longer");
pub(super) const FORWARDED_FOR: [&str; 5] = [
    "x_forwarded_for",
    "http_x_forwarded_for",
    "request.headers.X-Forwarded-For",
    "request_X-Forwarded-For",
    "cs(X-Forwarded-For)",
];
/// The last four may name another client than the field before them.
const OTHER_ADDRESSES: &[&str; 4] = ADDRESSES.last_chunk().expect("the list is longer");
const METHODS: [&str; 6] =
    ["request_method", "method", "http_method", "request.method", "RequestMethod", "cs-method"];
const PATHS: [&str; 14] = [
    "request",
    "request_uri",
    "uri",
    "path",
    "request.uri",
    "request.path",
    "RequestPath",
    "x-envoy-origin-path",
    "cs-uri-stem",
    "cs-uri",
    "http_request",
    "http_uri",
    "url",
    "endpoint",
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cost_is_a_whole_number_in_any_notation() {
        for text in ["25", "+25", "25.0", "25,00", "2.5E+01", "2.5e1", "250e-1"] {
            assert_eq!(parse_cost(text), Ok(25), "{text}");
        }
        assert_eq!(parse_cost("18446744073709551615"), Ok(u64::MAX));
        for text in ["-1", "-", "1.5", "18446744073709551616", "1e99", "NaN", "3 units"] {
            assert!(parse_cost(text).unwrap_err().contains("whole number"), "{text}");
        }
        for text in ["1.000", "1,234", "1,000,000"] {
            assert!(parse_cost(text).unwrap_err().contains("thousands"), "{text}");
        }
    }

    #[test]
    fn endpoints_have_no_query_and_no_host() {
        for (request, endpoint) in [
            ("GET /a/b?c=d#e HTTP/1.1", "GET /a/b"),
            ("GET http://x.example/a?b HTTP/1.1", "GET /a"),
            ("GET http://x.example HTTP/1.1", "GET /"),
            ("get //a/%62 HTTP/1.1", "GET /a/b"),
            ("OPTIONS * HTTP/1.0", "OPTIONS *"),
            ("\\x16\\x03\\x01", ""),
            ("-", ""),
            ("", ""),
        ] {
            let mut fields = LineFields::default();
            fields.push("request", request);
            let (read, _) =
                fields.endpoint(&FieldNames::default(), Paths::Normal).unwrap_or_default();
            assert_eq!(read, endpoint.as_bytes(), "{request}");
        }
    }

    #[test]
    fn the_manual_lists_the_usual_names_in_order() {
        let manual = include_str!("../../../formats.md");
        for names in [&TIMES[..], &ADDRESSES, &FORWARDED_FOR, &METHODS, &PATHS] {
            assert!(manual.contains(&listed(names)), "{}", listed(names));
        }
    }
}
