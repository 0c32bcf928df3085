//! Finds the caller of a line. The node's own functions parse each address, and choose among the
//! entries of `X-Forwarded-For`.

use std::borrow::Cow;
use std::net::IpAddr;

use limiter::internals::forwarded_addresses;
use wire::forwarded::{Pair, RawRequest, RequestReader};

use super::fields::{FORWARDED_FOR, LineFields, PEERS, is_same_name};

/// Who has sent a request.
#[derive(Debug)]
pub(super) struct Caller<'l> {
    /// An IP address without its port, unless the choice is [`Choice::NoAddress`].
    pub(super) address: Cow<'l, str>,
    pub(super) choice: Choice,
}

/// How the reader has arrived at a caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Choice {
    /// The field has another text, such as a host name.
    NoAddress,
    /// The field has one address.
    Single,
    /// The field is a list, and the file does not say which entry to believe.
    FirstEntry,
    /// The file's proxies have decided. The header may begin with another address.
    ByProxies { hides_caller: bool },
}

impl<'l> Caller<'l> {
    pub(super) fn without_address(text: &'l str) -> Self {
        Self { address: text.into(), choice: Choice::NoAddress }
    }

    /// The caller of `line`, whose field `name` has the address or the list `value`.
    pub(super) fn of_field(
        line: &'l LineFields<'_>,
        (name, value): (&str, &'l str),
        reader: &RequestReader,
    ) -> Self {
        if !reader.trusted_proxies.networks().is_empty()
            && let Some(caller) = Self::behind_proxies(line, (name, value), reader)
        {
            return caller;
        }
        let Some(address) = first_in(value) else { return Self::without_address(value) };
        let has_others = value.contains(',') && last_in(value).is_none_or(|last| last != address);
        Self { address, choice: if has_others { Choice::FirstEntry } else { Choice::Single } }
    }

    /// The caller that a node would count. `None` means that the line has no header to read, or no
    /// address to begin with.
    fn behind_proxies(
        line: &'l LineFields<'_>,
        (name, value): (&str, &'l str),
        reader: &RequestReader,
    ) -> Option<Self> {
        let mut peer = value;
        let mut header_field = name;
        if is_forwarded_for(name) {
            // Without a peer, the last entry stands for it, as in a request to `/v1/request`.
            let logged = line.first(PEERS).filter(|(_, it)| begins_with_address(it));
            peer = logged.map_or(value, |(_, it)| it);
        } else if !value.contains(',') {
            (header_field, _) = line.first(FORWARDED_FOR)?;
        }
        let header_fields = [header_field];
        let to_header = |list| (&b"x-forwarded-for"[..], str::as_bytes(list));
        let headers: Vec<Pair<'_>> = line.all(&header_fields).map(to_header).collect();
        let request =
            RawRequest { address: peer.as_bytes(), headers: &headers, ..RawRequest::default() };
        let counted = reader.address_of(&request);
        let address = last_in(str::from_utf8(&counted).ok()?)?.into_owned();
        let hides_caller = reader.trusted_proxies.hides_caller(&request);
        Some(Self { address: address.into(), choice: Choice::ByProxies { hides_caller } })
    }
}

/// Whether the field `name` has the header `X-Forwarded-For`.
pub(super) fn is_forwarded_for(name: &str) -> bool {
    FORWARDED_FOR.iter().any(|it| is_same_name(it, name))
}

pub(super) fn is_address(text: &str) -> bool {
    text.parse::<IpAddr>().is_ok()
}

pub(super) fn begins_with_address(list: &str) -> bool {
    first_in(list).is_some()
}

pub(super) fn has_address(list: &str) -> bool {
    forwarded_addresses(list.as_bytes()).any(|entry| entry.is_some())
}

/// Returns the first address of a forwarding list, without port or brackets. A single address is
/// a list of one.
pub(super) fn first_in(list: &str) -> Option<Cow<'_, str>> {
    last_in(list.split(',').next()?.trim())
}

fn last_in(list: &str) -> Option<Cow<'_, str>> {
    // A bare address keeps its spelling, under which people search their logs.
    if is_address(list) {
        return Some(list.into());
    }
    Some(forwarded_addresses(list.as_bytes()).next()??.to_string().into())
}

/// Removes the port from `host:port`. HAProxy writes IPv6 addresses like this too.
pub(super) fn without_port(text: &str) -> Option<&str> {
    let (host, port) = text.rsplit_once(':')?;
    port.parse::<u16>().is_ok().then_some(host)
}
