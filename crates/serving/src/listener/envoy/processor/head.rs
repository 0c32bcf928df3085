//! Reads the head of a request or response from Envoy's message. Reading is pure.

use std::borrow::Cow;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use prost::bytes::Bytes;
use prost::{DecodeError, Message};
use wire::forwarded::{Pair, RawRequest, ResponseStatus, TrustedProxies};

use super::messages::{HttpHeaders, Namespace, ProcessingRequest, Value};

/// Envoy's attribute with the caller's address.
const ADDRESS: &[u8] = b"source.address";
/// Envoy's attribute with a response's status, before any rewording for gRPC.
const RESPONSE_CODE: &[u8] = b"response.code";
/// The dynamic metadata in which other filters add values.
const OWN_NAMESPACE: &[u8] = b"rlnode";

/// What a message carries.
#[derive(Debug)]
pub enum Head {
    /// The head of a request.
    Request(RequestHead),
    /// The head of its response.
    Response(ResponseHead),
    /// A body or trailers, which the node never asks for.
    Other,
}

impl Head {
    /// Decodes a `ProcessingRequest`.
    ///
    /// # Errors
    /// The message is no valid protobuf.
    pub fn decode(message: Bytes) -> Result<Self, DecodeError> {
        let ProcessingRequest {
            request_headers,
            response_headers,
            metadata_context,
            attributes,
            observability_mode,
        } = ProcessingRequest::decode(message)?;
        let metadata = metadata_context.filter_metadata;
        Ok(match (request_headers, response_headers) {
            (Some(headers), _) => Self::Request(RequestHead {
                headers,
                attributes,
                metadata,
                is_only_observed: observability_mode,
            }),
            (None, Some(headers)) => Self::Response(ResponseHead { headers, attributes }),
            (None, None) => Self::Other,
        })
    }
}

/// A caller's request, with the values that Envoy adds.
#[derive(Debug)]
pub struct RequestHead {
    headers: HttpHeaders,
    attributes: Vec<Namespace>,
    metadata: Vec<Namespace>,
    /// Whether Envoy lets the request pass whatever the node replies.
    pub(super) is_only_observed: bool,
}

impl RequestHead {
    /// Lends the request to `read`. Returns `None` if Envoy has not sent the caller's address.
    pub fn with_request<T>(
        &self,
        proxies: &TrustedProxies,
        read: impl FnOnce(&RawRequest<'_>) -> T,
    ) -> Option<T> {
        let mut address = None;
        let mut values: Vec<(Cow<'_, [u8]>, _)> = Vec::new();
        for field in self.attributes.iter().flat_map(|it| &it.values.fields) {
            match &*field.name {
                ADDRESS => address = Some(&*field.value.text),
                name => values.push(([b"attr.", name].concat().into(), to_text(&field.value))),
            }
        }
        let own = self.metadata.iter().filter(|it| it.name == OWN_NAMESPACE);
        for field in own.flat_map(|it| &it.values.fields) {
            values.push(((*field.name).into(), to_text(&field.value)));
        }
        let added: Vec<Pair<'_>> = values.iter().map(|(name, it)| (&**name, &**it)).collect();
        // No source can name a pseudo-header, so those may stay among the lines.
        let mut headers: Vec<_> = lines(&self.headers).collect();
        let address = without_port(address?);
        name_local_caller(&mut headers, address, proxies);
        Some(read(&RawRequest {
            method: value(&self.headers, ":method"),
            target: value(&self.headers, ":path"),
            address,
            host: value(&self.headers, ":authority"),
            headers: &headers,
            added: &added,
            wants_statuses: false,
        }))
    }
}

/// For a peer on loopback, Envoy puts the host's own address into `X-Forwarded-For`. A local job would
/// then look like a proxy, and lose its exemption.
fn name_local_caller<'h>(headers: &mut [Pair<'h>], address: &'h [u8], proxies: &TrustedProxies) {
    let local = match address {
        b"127.0.0.1" => IpAddr::V4(Ipv4Addr::LOCALHOST),
        b"::1" | b"[::1]" => IpAddr::V6(Ipv6Addr::LOCALHOST),
        _ => return,
    };
    let is_only_entry = |it: &&mut Pair<'_>| it.0 == b"x-forwarded-for" && !it.1.contains(&b',');
    // An Envoy that appends nothing may have got the entry from a trusted proxy.
    if let Some(line) = headers.iter_mut().find(is_only_entry).filter(|_| !proxies.contains(local))
    {
        line.1 = address;
    }
}

/// The application's response.
#[derive(Debug)]
pub struct ResponseHead {
    headers: HttpHeaders,
    attributes: Vec<Namespace>,
}

impl ResponseHead {
    /// The status, unless it is missing or no number.
    pub fn status(&self) -> Option<ResponseStatus<'_>> {
        let sent = to_status(value(&self.headers, ":status"))?;
        let grpc = value(&self.headers, "grpc-status");
        // If a request claims to be gRPC, Envoy rewords its own response as 200 with a gRPC code,
        // and most statuses share one code. Otherwise `:status` prevails, which a filter may have set.
        let may_be_reworded = sent == 200 && !grpc.is_empty();
        let http = if may_be_reworded { self.original_status().unwrap_or(sent) } else { sent };
        Some(ResponseStatus { http, grpc })
    }

    fn original_status(&self) -> Option<u16> {
        let mut fields = self.attributes.iter().flat_map(|it| &it.values.fields);
        let code = fields.find(|field| field.name == RESPONSE_CODE)?;
        to_status(&to_text(&code.value))
    }

    /// The `Content-Length`, if a body follows. None does after `HEAD`, or with the status 304.
    pub fn body_bytes(&self) -> Option<u64> {
        if self.headers.end_of_stream {
            return None;
        }
        str::from_utf8(value(&self.headers, "content-length")).ok()?.parse().ok()
    }

    pub(super) fn lines(&self) -> impl Iterator<Item = Pair<'_>> {
        lines(&self.headers)
    }
}

/// Envoy sends the names in lower case.
fn lines(headers: &HttpHeaders) -> impl Iterator<Item = Pair<'_>> {
    headers.headers.headers.iter().map(|line| (&*line.key, &*line.raw_value))
}

/// The value of the header `name`, which is empty if that is absent.
fn value<'h>(headers: &'h HttpHeaders, name: &str) -> &'h [u8] {
    lines(headers).find(|line| line.0 == name.as_bytes()).map_or(b"", |line| line.1)
}

fn to_status(text: &[u8]) -> Option<u16> {
    str::from_utf8(text).ok()?.parse().ok()
}

fn to_text(value: &Value) -> Cow<'_, [u8]> {
    match (value.number, value.boolean) {
        (Some(number), _) => number.to_string().into_bytes().into(),
        (_, Some(boolean)) => boolean.to_string().into_bytes().into(),
        (None, None) => (*value.text).into(),
    }
}

/// Envoy writes `192.0.2.7:4711` or `[2001:db8::7]:4711`. Rules and reports get the bare address,
/// as from other gateways.
fn without_port(address: &[u8]) -> &[u8] {
    let colon = address.iter().rposition(|byte| *byte == b':');
    match &address[..colon.unwrap_or(address.len())] {
        [b'[', bare @ .., b']'] => bare,
        bare if bare.contains(&b':') => address,
        bare => bare,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_says_whether_envoy_only_observes() {
        // Empty `request_headers`, and then the field 10 or nothing.
        for (bytes, is_only_observed) in [(&b"\x12\x00\x50\x01"[..], true), (b"\x12\x00", false)] {
            let Ok(Head::Request(head)) = Head::decode(bytes.into()) else { panic!("{bytes:?}") };
            assert_eq!(head.is_only_observed, is_only_observed);
        }
    }

    #[test]
    fn an_address_loses_only_its_port() {
        for (sent, bare) in [
            ("192.0.2.7:0", "192.0.2.7"),
            ("[2001:db8::7]:4711", "2001:db8::7"),
            ("2001:db8::7", "2001:db8::7"),
            ("/run/envoy.sock", "/run/envoy.sock"),
        ] {
            assert_eq!(without_port(sent.as_bytes()), bare.as_bytes());
        }
    }
}
