//! Splits the text logs of web servers and proxies.
//!
//! Each parser looks for the time and reads outwards from there, so most prefixes do not matter.

use std::borrow::Cow;

use memchr::{memchr, memchr2};

use super::TraceOptions;
use super::address::{begins_with_address, has_address, is_address, without_port};
use super::fields::{LineFields, USUAL_FIELDS, split_request};
use LogToken::{Bracketed, Quoted, Word};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LogToken<'a> {
    Word(&'a str),
    Quoted(&'a str),
    Bracketed(&'a str),
}

/// The parts of a line. A part that the format lacks is empty.
#[derive(Default)]
struct AccessLine<'a> {
    address: &'a str,
    /// The whole forwarding list, if `address` begins one.
    list: Option<String>,
    user: &'a str,
    request: &'a str,
    agent: &'a str,
    referer: &'a str,
    host: &'a str,
    status: &'a str,
    bytes: &'a str,
    forwarded_for: &'a str,
    /// The client's place in the common format, if other addresses stand before it.
    last_address: &'a str,
    /// The arrival of the request, if the line begins with another time.
    arrival: Option<&'a str>,
    /// Whether the format has no escapes with a backslash.
    is_literal: bool,
}

/// Returns the fields of `line`, or `None` if it has another format.
pub(super) fn fields<'a>(line: &'a str, options: &TraceOptions) -> Option<LineFields<'a>> {
    let tokens = tokens(line);
    let is_time = |text| options.times.parse_date(text).is_some();
    let (time, parts, after) = tokens.iter().enumerate().find_map(|(index, token)| {
        let (before, after) = (&tokens[..index], &tokens[index + 1..]);
        let parts = match *token {
            Bracketed(time) if is_time(time) => envoy(after)
                .filter(|_| time.ends_with('Z'))
                .or_else(|| haproxy(before, after))
                .or_else(|| common(before, after)),
            Word(time) if is_time(time) => load_balancer(after),
            _ => None,
        };
        Some((token.text(), parts?, after))
    })?;
    let is_literal = parts.is_literal || memchr(b'\\', line.as_bytes()).is_none();
    let decoded = |text: &'a str| if is_literal { Cow::Borrowed(text) } else { unescaped(text) };
    let mut fields = LineFields::default();
    fields.push("time", parts.arrival.filter(|it| is_time(it)).unwrap_or(time));
    let fixed = |value: &'a str| decoded(if value == "-" { "" } else { value });
    let values = [
        parts.list.map_or_else(|| fixed(parts.address), Cow::Owned),
        fixed(parts.user),
        fixed(parts.request),
        fixed(parts.agent),
        fixed(parts.forwarded_for),
        fixed(parts.last_address),
    ];
    for (name, value) in FIXED_FIELDS.into_iter().zip(values) {
        fields.push(name, value);
    }
    for (name, value) in [
        ("referer", parts.referer),
        ("host", parts.host),
        ("status", parts.status),
        ("bytes", parts.bytes),
    ] {
        if !value.is_empty() {
            fields.push(name, decoded(value));
        }
    }
    // A caller could forge an earlier pair: in HAProxy's captures, or with a quote in Envoy's line.
    let last_quoted = after.iter().rposition(|token| token.quoted().is_some());
    let appended = &after[last_quoted.unwrap_or(after.len())..];
    for (name, value) in appended.iter().filter_map(LogToken::pair) {
        // Sites append `cost=` or `time=` for the duration of a request, and `key=` for a cache.
        if !options.names.would_guess(name) && !options.wanted.is_supplied(name, &fields) {
            fields.push(name, decoded(value));
        }
    }
    Some(fields)
}

/// Decodes the `\x22` of nginx, and the `\"`, `\\` and `\t` of Apache.
fn unescaped(text: &str) -> Cow<'_, str> {
    if !text.contains('\\') {
        return text.into();
    }
    let from_hex = |digits: &[u8]| u8::from_str_radix(str::from_utf8(digits).ok()?, 16).ok();
    let mut plain = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    loop {
        let (byte, after) = match rest {
            [b'\\', b'x', high, low, after @ ..] => {
                from_hex(&[*high, *low]).map_or((b'\\', &rest[1..]), |byte| (byte, after))
            }
            [b'\\', b't', after @ ..] => (b'\t', after),
            [b'\\', byte @ (b'"' | b'\\'), after @ ..] | [byte, after @ ..] => (*byte, after),
            [] => return String::from_utf8_lossy(&plain).into_owned().into(),
        };
        plain.push(byte);
        rest = after;
    }
}

/// The token at `index` if it is a number, and otherwise nothing.
fn number_at<'a>(tokens: &[LogToken<'a>], index: usize) -> &'a str {
    tokens.get(index).map(LogToken::text).filter(|it| it.parse::<u64>().is_ok()).unwrap_or_default()
}

/// The common and combined formats of nginx, Apache and Traefik:
/// `client ident user [time] "request" status bytes "referer" "agent" "forwarded for"`.
fn common<'a>(before: &[LogToken<'a>], after: &[LogToken<'a>]) -> Option<AccessLine<'a>> {
    let user = before.last()?.text();
    // A custom format may have a host before the request. A malformed request can be any text.
    let start = match after {
        [Word(_) | Quoted(_), Quoted(line), ..] if split_request(line).is_some() => 1,
        [Quoted(_), ..] => 0,
        _ => return None,
    };
    let quoted = |index| after[start..].iter().filter_map(LogToken::quoted).nth(index);
    let before = without_log_prefix(before);
    let address = client(before)?;
    Some(AccessLine {
        address,
        list: list_from(address, before),
        last_address: before.iter().nth_back(2).map_or("", LogToken::text),
        arrival: None,
        is_literal: false,
        user,
        request: quoted(0)?,
        host: "",
        status: number_at(after, start + 1),
        bytes: number_at(after, start + 2),
        referer: quoted(1).unwrap_or_default(),
        agent: quoted(2).unwrap_or_default(),
        // Traefik has the name of its router here.
        forwarded_for: quoted(3).filter(|it| has_address(it)).unwrap_or_default(),
    })
}

/// Finds the client among a virtual host, a forwarding list, the ident and the user.
fn client<'a>(tokens: &[LogToken<'a>]) -> Option<&'a str> {
    let texts = || tokens.iter().map(|token| without_priority(token.text()));
    // An address with a port is more likely Apache's virtual host.
    let bare = texts().filter_map(|text| text.split(',').next()).find(|text| is_address(text));
    // `grep` writes the name of the file before each line.
    let after_colons = || texts().filter_map(|text| Some(text.split_once(':')?.1));
    let after_file = || after_colons().find(|text| begins_with_address(text));
    let host_name = texts().nth(texts().skip(1).position(|ident| ident == "-").unwrap_or(0));
    // The word before the ident is the client, even if the virtual host before it is an address.
    let with_port =
        || texts().find(|it| begins_with_address(it)).and(host_name.filter(|name| *name != "-"));
    bare.or_else(with_port).or_else(after_file).or(host_name)
}

/// Joins the forwarding list that begins with `client`. Without quotes, it spans several tokens.
fn list_from(client: &str, tokens: &[LogToken<'_>]) -> Option<String> {
    let start = tokens.iter().position(|token| token.text().contains(client))?;
    let first = Some(tokens[start].text()).filter(|text| text.contains(','))?;
    let mut list = first[first.find(client)?..].to_owned();
    for token in &tokens[start + 1..] {
        if !list.ends_with(',') {
            break;
        }
        list.push_str(token.text());
    }
    Some(list)
}

/// Removes the prefix of syslog, journald or Docker Compose. Its host may be an address.
fn without_log_prefix<'t, 'a>(tokens: &'t [LogToken<'a>]) -> &'t [LogToken<'a>] {
    let is_tag = |token: &LogToken<'_>| match *token {
        Word("|") => true,
        // nginx writes `unix:` for the client of a unix socket.
        Word(word) => word.ends_with(':') && word != "unix:" && !is_address(word),
        _ => false,
    };
    match tokens {
        [first, ..] if begins_with_address(first.text()) => tokens,
        // RFC 5424 begins with `<priority>1 time host program process id`.
        [Word(version), _, _, _, _, _, rest @ ..] if version.ends_with(">1") => rest,
        // The search leaves out the user, whose name the client chooses.
        [front @ .., _] => front.iter().position(is_tag).map_or(tokens, |tag| &tokens[tag + 1..]),
        [] => tokens,
    }
}

/// Removes the `<6>` that a program writes directly before a line for journald.
fn without_priority(word: &str) -> &str {
    word.split_once('>').map_or(word, |(_, rest)| rest)
}

/// The default formats of Envoy and Istio: `[time] "request"`, at least six fields, and
/// `"forwarded for" "agent" "id" "authority" "upstream"`.
fn envoy<'a>(after: &[LogToken<'a>]) -> Option<AccessLine<'a>> {
    let [Quoted(request), Word(_), Word(_), Word(_), Word(_), _, _, rest @ ..] = after else {
        return None;
    };
    let headers = &rest[rest.iter().position(|token| token.quoted().is_some())?..];
    let [Quoted(forwarded_for), Quoted(agent), Quoted(_), Quoted(host), Quoted(_), istio @ ..] =
        headers
    else {
        return None;
    };
    // Istio continues with the cluster, two local addresses and the client.
    let peer = istio.get(3).map(LogToken::text).filter(|it| begins_with_address(it));
    let address = peer.unwrap_or(forwarded_for);
    let status = number_at(after, 1);
    // Two durations stand between the size and the headers.
    let bytes = number_at(after, after.len() - headers.len() - 3);
    Some(AccessLine {
        address,
        request,
        agent,
        host,
        status,
        bytes,
        forwarded_for,
        is_literal: true,
        ..AccessLine::default()
    })
}

/// HAProxy's `httplog`, `httpslog` and `tcplog`:
/// `client:port [time] frontend backend/server timers … "request"`.
fn haproxy<'a>(before: &[LogToken<'a>], after: &[LogToken<'a>]) -> Option<AccessLine<'a>> {
    let ([.., Word(peer)], [Word(_), Word(server), Word(timers), rest @ ..]) = (before, after)
    else {
        return None;
    };
    let address = without_port(without_priority(peer))?;
    let request = rest.iter().rev().find_map(LogToken::quoted).unwrap_or_default();
    // `tcplog` has neither a request nor a response.
    let response = if request.is_empty() { &[] } else { rest };
    let status = number_at(response, 0);
    let bytes = number_at(response, 1);
    let line =
        AccessLine { address, request, status, bytes, is_literal: true, ..AccessLine::default() };
    (server.contains('/') && timers.contains('/')).then_some(line)
}

/// AWS load balancers: `time balancer client:port`, eight fields, and `"request" "agent"`.
fn load_balancer<'a>(after: &[LogToken<'a>]) -> Option<AccessLine<'a>> {
    let [Word(_), Word(peer), _, _, _, _, _, _, _, _, Quoted(request), Quoted(agent), ..] = after
    else {
        return None;
    };
    let address = without_port(peer).filter(|it| begins_with_address(it))?;
    // An Application Load Balancer has `request_creation_time` here.
    let arrival = after.get(19).map(LogToken::text);
    let status = number_at(after, 6);
    let bytes = number_at(after, 9);
    Some(AccessLine { address, request, agent, status, bytes, arrival, ..AccessLine::default() })
}

impl<'a> LogToken<'a> {
    fn text(&self) -> &'a str {
        let (Word(text) | Quoted(text) | Bracketed(text)) = self;
        text
    }

    fn quoted(&self) -> Option<&'a str> {
        matches!(self, Quoted(_)).then(|| self.text())
    }

    /// The name and the value of `name=value` or `name="value"`.
    fn pair(&self) -> Option<(&'a str, &'a str)> {
        let Word(word) = *self else { return None };
        let (name, value) = split_name(word)?;
        Some((name, split_quoted(value).map_or(value, |(inner, _)| inner.text())))
    }
}

fn tokens(line: &str) -> Vec<LogToken<'_>> {
    let mut tokens = Vec::with_capacity(USUAL_FIELDS);
    let mut rest = line.trim_start();
    while !rest.is_empty() && tokens.len() < TOKENS_MAX {
        let (token, after) = split_quoted(rest)
            .or_else(|| split_bracketed(rest))
            .or_else(|| split_quoted_pair(rest))
            .unwrap_or_else(|| {
                let (word, after) = rest.split_once([' ', '\t']).unwrap_or((rest, ""));
                (Word(word), after)
            });
        tokens.push(token);
        rest = after.trim_start();
    }
    tokens
}

fn split_quoted(text: &str) -> Option<(LogToken<'_>, &str)> {
    let text = text.strip_prefix('"')?;
    let bytes = text.as_bytes();
    let mut end = memchr2(b'"', b'\\', bytes)?;
    while bytes[end] == b'\\' {
        end += 2 + memchr2(b'"', b'\\', bytes.get(end + 2..)?)?;
    }
    Some((Quoted(&text[..end]), &text[end + 1..]))
}

/// `name="a b"` is one word.
fn split_quoted_pair(text: &str) -> Option<(LogToken<'_>, &str)> {
    let (_, rest) = split_quoted(split_name(text)?.1)?;
    let is_whole = rest.is_empty() || rest.starts_with([' ', '\t']);
    is_whole.then(|| (Word(&text[..text.len() - rest.len()]), rest))
}

/// Splits `name=` from the start of `text`.
fn split_name(text: &str) -> Option<(&str, &str)> {
    let len = text.bytes().position(|it| !it.is_ascii_alphanumeric() && !b"_-.".contains(&it))?;
    let (name, rest) = text.split_at(len);
    Some((name, rest.strip_prefix('=')?))
}

/// `[::1]:80` is a word, and so is a user name with an opening bracket.
fn split_bracketed(text: &str) -> Option<(LogToken<'_>, &str)> {
    let (inner, rest) = text.strip_prefix('[')?.split_once(']')?;
    (!inner.contains('[') && !rest.starts_with(':')).then_some((Bracketed(inner), rest))
}

/// The fields that every line has beside its time, even if they are empty.
pub(super) const FIXED_FIELDS: [&str; 6] =
    ["address", "user", "request", "agent", "x_forwarded_for", "last_address"];
/// The parsers ignore further tokens. This bounds the work on a line of stray quotes.
const TOKENS_MAX: usize = 256;
