//! Builds the messages that tell Envoy what to do with a request or its response.

use hyper::StatusCode;
use prost::bytes::Bytes;
use wire::problem::MEDIA_TYPE;

use super::head::ResponseHead;
use super::messages::{
    CommonResponse, HeaderMutation, HeaderValue, HeaderValueOption, HeadersResponse, HttpStatus,
    ImmediateResponse, ProcessingMode, ProcessingResponse, SEND,
};
use crate::node::GatewayAnswer;
use crate::node::forwarded::INVALID;
use crate::node::headers::RateLimitHeaders;

/// Envoy's default bounds on a response's headers. It answers 500 if added headers exceed one.
const LINES_MAX: usize = 100;
const LINES_BYTES_MAX: usize = 60 * 1024;
/// A cache in front must not serve one caller's refusal to others.
const NO_STORE: (&str, &str) = ("cache-control", "no-store");

/// Lets the request pass unchanged, and asks for its response's head.
///
/// Envoy closes the stream once it has nothing more to send. A request that `holds_slots` thus asks
/// for trailers too, which keeps the stream open until the response ends.
pub(super) fn pass(holds_slots: bool) -> ProcessingResponse {
    let response_trailer_mode = if holds_slots { SEND } else { 0 };
    ProcessingResponse {
        request_headers: Some(HeadersResponse::default()),
        mode_override: Some(ProcessingMode { response_header_mode: SEND, response_trailer_mode }),
        ..Default::default()
    }
}

/// Lets a response go on unchanged.
pub(super) fn pass_response() -> ProcessingResponse {
    ProcessingResponse { response_headers: Some(HeadersResponse::default()), ..Default::default() }
}

pub(super) fn refuse(answer: &GatewayAnswer<'_>) -> ProcessingResponse {
    let lines = answer.headers.iter().map(|(header, value)| (header.name(), value));
    let cause = if answer.denied_by.is_empty() { answer.reason } else { answer.denied_by };
    respond(ImmediateResponse {
        status: HttpStatus { code: answer.status.into() },
        headers: mutation(lines.chain([("content-type", MEDIA_TYPE), NO_STORE])),
        body: answer.body(),
        details: details(cause),
    })
}

pub(super) fn refuse_oversized() -> ProcessingResponse {
    respond(ImmediateResponse {
        status: HttpStatus { code: StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE.as_u16().into() },
        headers: mutation([NO_STORE].into_iter()),
        body: String::new(),
        details: details(INVALID),
    })
}

/// Adds `headers` to `response`, but for the dialects that the application sends itself. Returns
/// `None` if the response has no room for them.
pub(super) fn add_headers(
    headers: &RateLimitHeaders,
    response: &ResponseHead,
) -> Option<ProcessingResponse> {
    let has_own = |prefix: &[u8]| response.lines().any(|(name, _)| name.starts_with(prefix));
    let has_own_legacy = has_own(b"x-ratelimit-");
    let has_own_ietf = has_own(b"ratelimit");
    let is_taken = |name: &str| if name.starts_with("X-") { has_own_legacy } else { has_own_ietf };
    let added = headers.iter().map(|(header, value)| (header.name(), value));
    let added = added.filter(|(name, _)| !is_taken(name));

    let sizes = || {
        let own = response.lines().map(|(name, value)| name.len() + value.len());
        own.chain(added.clone().map(|(name, value)| name.len() + value.len()))
    };
    if sizes().count() > LINES_MAX || sizes().sum::<usize>() > LINES_BYTES_MAX {
        return None;
    }
    let response = Some(CommonResponse { header_mutation: mutation(added) });
    Some(ProcessingResponse {
        response_headers: Some(HeadersResponse { response }),
        ..Default::default()
    })
}

fn respond(response: ImmediateResponse) -> ProcessingResponse {
    ProcessingResponse { immediate_response: Some(response), ..Default::default() }
}

fn details(cause: &str) -> String {
    ["rlnode:", cause].concat()
}

fn mutation<'v>(lines: impl Iterator<Item = (&'static str, &'v str)>) -> HeaderMutation {
    let to_option = |(name, value): (&'static str, &str)| HeaderValueOption {
        header: HeaderValue {
            key: name.into(),
            raw_value: Bytes::copy_from_slice(value.as_bytes()),
        },
    };
    HeaderMutation { set_headers: lines.map(to_option).collect() }
}
