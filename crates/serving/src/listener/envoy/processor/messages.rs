//! The protobuf messages of `envoy.service.ext_proc.v3`.
//!
//! Only the fields that the node uses are declared. All text from Envoy is read as bytes, because
//! invalid UTF-8 from a caller would fail the call. A map is read as the list of its entries.

use prost::bytes::Bytes;

/// `ProcessingRequest`. One with a body or trailers has neither kind of headers.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct ProcessingRequest {
    #[prost(message, optional, tag = "2")]
    pub(super) request_headers: Option<HttpHeaders>,
    #[prost(message, optional, tag = "3")]
    pub(super) response_headers: Option<HttpHeaders>,
    #[prost(message, required, tag = "8")]
    pub(super) metadata_context: Metadata,
    /// The filter's `request_attributes` or `response_attributes`, under the filter's name.
    #[prost(message, repeated, tag = "9")]
    pub(super) attributes: Vec<Namespace>,
    /// Whether Envoy goes on without waiting for a reply.
    #[prost(bool, tag = "10")]
    pub(super) observability_mode: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct HttpHeaders {
    #[prost(message, required, tag = "1")]
    pub(super) headers: HeaderMap,
    /// Whether no body follows.
    #[prost(bool, tag = "3")]
    pub(super) end_of_stream: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct HeaderMap {
    #[prost(message, repeated, tag = "1")]
    pub(super) headers: Vec<HeaderValue>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct HeaderValue {
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) key: Bytes,
    #[prost(bytes = "bytes", tag = "3")]
    pub(super) raw_value: Bytes,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Metadata {
    #[prost(message, repeated, tag = "1")]
    pub(super) filter_metadata: Vec<Namespace>,
}

/// An entry of a `map<string, Struct>`.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Namespace {
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) name: Bytes,
    #[prost(message, required, tag = "2")]
    pub(super) values: Struct,
}

/// `google.protobuf.Struct`.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Struct {
    #[prost(message, repeated, tag = "1")]
    pub(super) fields: Vec<StructField>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct StructField {
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) name: Bytes,
    #[prost(message, required, tag = "2")]
    pub(super) value: Value,
}

/// `google.protobuf.Value`. A list, a struct or a null reads as an empty text.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Value {
    #[prost(double, optional, tag = "2")]
    pub(super) number: Option<f64>,
    #[prost(bytes = "bytes", tag = "3")]
    pub(super) text: Bytes,
    #[prost(bool, optional, tag = "4")]
    pub(super) boolean: Option<bool>,
}

/// `ProcessingResponse`, which has one of its first three fields.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct ProcessingResponse {
    #[prost(message, optional, tag = "1")]
    pub(super) request_headers: Option<HeadersResponse>,
    #[prost(message, optional, tag = "2")]
    pub(super) response_headers: Option<HeadersResponse>,
    #[prost(message, optional, tag = "7")]
    pub(super) immediate_response: Option<ImmediateResponse>,
    #[prost(message, optional, tag = "9")]
    pub(super) mode_override: Option<ProcessingMode>,
}

/// A field that is 0 asks for no bodies and no trailers.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct ProcessingMode {
    #[prost(uint32, tag = "2")]
    pub(super) response_header_mode: u32,
    #[prost(uint32, tag = "6")]
    pub(super) response_trailer_mode: u32,
}

/// `ProcessingMode.HeaderSendMode.SEND`.
pub(super) const SEND: u32 = 1;

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct HeadersResponse {
    #[prost(message, optional, tag = "1")]
    pub(super) response: Option<CommonResponse>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct CommonResponse {
    #[prost(message, required, tag = "2")]
    pub(super) header_mutation: HeaderMutation,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct ImmediateResponse {
    #[prost(message, required, tag = "1")]
    pub(super) status: HttpStatus,
    #[prost(message, required, tag = "2")]
    pub(super) headers: HeaderMutation,
    #[prost(string, tag = "3")]
    pub(super) body: String,
    /// Envoy's access log shows it as `%RESPONSE_CODE_DETAILS%`.
    #[prost(string, tag = "5")]
    pub(super) details: String,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct HttpStatus {
    #[prost(uint32, tag = "1")]
    pub(super) code: u32,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct HeaderMutation {
    #[prost(message, repeated, tag = "1")]
    pub(super) set_headers: Vec<HeaderValueOption>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct HeaderValueOption {
    #[prost(message, required, tag = "1")]
    pub(super) header: HeaderValue,
}
