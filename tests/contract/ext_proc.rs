//! Envoy's external processor, asked with the messages of Envoy. One stream carries one request.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;
use serde::Deserialize;
use serde_json::{Value, json};
use testkit::Node;
use testkit::time::PATIENCE;

use self::messages::{
    Field, HeaderMap, HeaderMutation, HeaderValue, HttpHeaders, Metadata, Namespace,
    ProcessingRequest, ProcessingResponse, Struct, Text,
};
use crate::envoy::{PREFIX_BYTES, status_of};
use crate::node::start;
use crate::pattern;
use crate::promise::{Promises, data};

const PROCESS: &str = "http://node/envoy.service.ext_proc.v3.ExternalProcessor/Process";

type Pairs = BTreeMap<String, String>;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Streams {
    /// What users lose if one of them is answered otherwise.
    loss: String,
    /// The configuration file of the node.
    file: String,
    streams: Vec<Stream>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Stream {
    promise: String,
    /// The head of the caller's request.
    request: Pairs,
    /// The filter's `request_attributes`.
    #[serde(default)]
    attributes: Pairs,
    /// The dynamic metadata `rlnode`.
    #[serde(default)]
    metadata: Pairs,
    /// The head of the application's response.
    response: Option<Pairs>,
    /// A pattern of what [`summary`] makes of the node's messages.
    replies: String,
}

#[test]
fn forwarded_requests_are_processed_as_they_were() {
    let Streams { loss, file, streams } = data("envoy/processor.toml");
    let node = start(&file);
    let mut promises = Promises::new(&loss);
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    for stream in streams {
        let played = async { tokio::time::timeout(PATIENCE, stream.play(&node)).await };
        let faults = match runtime.block_on(played) {
            Ok(Ok(found)) => pattern::faults_of_text(&stream.replies, &found.to_string()),
            Ok(Err(error)) => vec![format!("no reply: {error}")],
            Err(_) => vec!["no reply".to_owned()],
        };
        promises.check(&stream.promise, &faults);
    }
    promises.assert_kept();
}

impl Stream {
    /// Sends the messages over a connection of its own, and reads until the node ends the stream.
    async fn play(&self, node: &Node) -> Result<Value, h2::Error> {
        let socket = tokio::net::TcpStream::connect(node.address("envoy")).await;
        let (client, connection) = h2::client::handshake(socket.expect("the node listens")).await?;
        let connection = tokio::spawn(connection);
        let request = http::Request::post(PROCESS)
            .header("content-type", "application/grpc")
            .header("te", "trailers");
        let mut client = client.ready().await?;
        let (answer, mut sender) =
            client.send_request(request.body(()).expect("a request"), false)?;
        // A refusal may close the stream before the message has left. The answer reports any failure.
        let _ = sender.send_data(self.to_bytes(), true);
        let (head, mut body) = answer.await?.into_parts();
        let mut replies = Vec::new();
        while let Some(data) = body.data().await {
            replies.extend_from_slice(&data?);
        }
        let trailers = body.trailers().await?.unwrap_or_default();
        connection.abort();
        Ok(summary(status_of(&head.headers).or(status_of(&trailers)), &replies))
    }

    fn to_bytes(&self) -> Bytes {
        let request = ProcessingRequest {
            request_headers: Some(head_of(&self.request)),
            metadata_context: Some(Metadata { filter: namespace("rlnode", &self.metadata) }),
            attributes: Some(namespace("envoy.filters.http.ext_proc", &self.attributes)),
            ..ProcessingRequest::default()
        };
        let mut bytes = framed(&request);
        if let Some(response) = &self.response {
            let response_headers = Some(head_of(response));
            bytes.extend(framed(&ProcessingRequest { response_headers, ..Default::default() }));
        }
        bytes.into()
    }
}

fn head_of(lines: &Pairs) -> HttpHeaders {
    let mut headers = Vec::new();
    for (name, value) in lines {
        headers.push(HeaderValue { key: name.clone(), raw_value: value.clone() });
    }
    HttpHeaders { headers: HeaderMap { headers } }
}

fn namespace(name: &str, values: &Pairs) -> Namespace {
    let mut fields = Vec::new();
    for (name, text) in values {
        fields.push(Field { name: name.clone(), value: Text { text: text.clone() } });
    }
    Namespace { name: name.into(), values: Struct { fields } }
}

fn framed(message: &ProcessingRequest) -> Vec<u8> {
    let message = message.encode_to_vec();
    let length = u32::try_from(message.len()).expect("short").to_be_bytes();
    [&[0][..], &length, &message].concat()
}

/// Joins the `status` of gRPC and all messages into one object. `headers` are those for the caller.
fn summary(status: Option<i32>, mut replies: &[u8]) -> Value {
    let mut summary = json!({ "status": status, "passes": false, "refusal": null });
    while let Some(([_, length @ ..], rest)) = replies.split_first_chunk::<PREFIX_BYTES>() {
        let (message, rest) = rest.split_at(u32::from_be_bytes(*length) as usize);
        replies = rest;
        let reply = ProcessingResponse::decode(message).expect("a response");
        if reply.request_headers.is_some() {
            summary["passes"] = true.into();
        }
        if let Some(mode) = reply.mode_override {
            summary["response_header_mode"] = mode.response_header_mode.into();
        }
        if let Some(reply) = reply.response_headers {
            summary["headers"] = headers_of(reply.response.header_mutation);
        }
        if let Some(refusal) = reply.immediate_response {
            let body = serde_json::from_str::<Value>(&refusal.body).ok();
            summary["refusal"] =
                json!({ "code": refusal.status.code, "details": refusal.details, "body": body });
            summary["headers"] = headers_of(refusal.headers);
        }
    }
    summary
}

fn headers_of(mutation: HeaderMutation) -> Value {
    let lines = mutation.set_headers.into_iter().map(|option| option.header);
    lines.map(|line| (line.key.to_ascii_lowercase(), line.raw_value)).collect()
}

/// The messages as Envoy has them, by the numbers of their fields.
mod messages {
    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct ProcessingRequest {
        #[prost(message, optional, tag = "2")]
        pub(super) request_headers: Option<HttpHeaders>,
        #[prost(message, optional, tag = "3")]
        pub(super) response_headers: Option<HttpHeaders>,
        #[prost(message, optional, tag = "8")]
        pub(super) metadata_context: Option<Metadata>,
        #[prost(message, optional, tag = "9")]
        pub(super) attributes: Option<Namespace>,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct HttpHeaders {
        #[prost(message, required, tag = "1")]
        pub(super) headers: HeaderMap,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct HeaderMap {
        #[prost(message, repeated, tag = "1")]
        pub(super) headers: Vec<HeaderValue>,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct HeaderValue {
        #[prost(string, tag = "1")]
        pub(super) key: String,
        #[prost(string, tag = "3")]
        pub(super) raw_value: String,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct Metadata {
        #[prost(message, required, tag = "1")]
        pub(super) filter: Namespace,
    }

    /// The only entry of a `map<string, Struct>`.
    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct Namespace {
        #[prost(string, tag = "1")]
        pub(super) name: String,
        #[prost(message, required, tag = "2")]
        pub(super) values: Struct,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct Struct {
        #[prost(message, repeated, tag = "1")]
        pub(super) fields: Vec<Field>,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct Field {
        #[prost(string, tag = "1")]
        pub(super) name: String,
        #[prost(message, required, tag = "2")]
        pub(super) value: Text,
    }

    /// A `google.protobuf.Value` with a string.
    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct Text {
        #[prost(string, tag = "3")]
        pub(super) text: String,
    }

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

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct ProcessingMode {
        #[prost(uint32, tag = "2")]
        pub(super) response_header_mode: u32,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct HeadersResponse {
        #[prost(message, required, tag = "1")]
        pub(super) response: CommonResponse,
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
}
