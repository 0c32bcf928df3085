//! Envoy's rate limit service and the health service of gRPC, asked with the messages of Envoy.

use bytes::Bytes;
use http::HeaderMap;
use prost::Message;
use serde::Deserialize;
use serde_json::{Value, json};
use testkit::Node;
use testkit::time::PATIENCE;

use crate::issued::Issued;
use crate::node::start;
use crate::pattern;
use crate::promise::{Promises, data};

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Calls {
    /// What users lose if one of them is answered otherwise.
    loss: String,
    /// The configuration file of the node.
    file: String,
    calls: Vec<Call>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Call {
    promise: String,
    /// A caller's token, for the metadata.
    token: Option<String>,
    #[serde(default)]
    domain: String,
    #[serde(default)]
    descriptors: Vec<Asked>,
    #[serde(default)]
    hits: u32,
    /// The service is asked for its health instead.
    health: Option<String>,
    /// A method of Kuadrant's service is called instead. `hits` is the amount of a `Reserve` or `Commit`.
    kuadrant: Option<String>,
    ttl_s: Option<u64>,
    #[serde(default)]
    reservation_id: String,
    /// The reply as a pattern; `{"status": N}` is the status of gRPC where there is none.
    reply: String,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Asked {
    entries: Vec<(String, String)>,
    hits: Option<u64>,
    #[serde(default)]
    is_negative: bool,
    /// Requests per unit, and the number of the unit.
    limit: Option<(u32, i32)>,
    unit_multiplier: Option<u32>,
}

/// The messages as Envoy has them, by the numbers of their fields.
mod messages {
    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct RateLimitRequest {
        #[prost(string, tag = "1")]
        pub(super) domain: String,
        #[prost(message, repeated, tag = "2")]
        pub(super) descriptors: Vec<Descriptor>,
        #[prost(uint32, tag = "3")]
        pub(super) hits_addend: u32,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct Descriptor {
        #[prost(message, repeated, tag = "1")]
        pub(super) entries: Vec<Text>,
        #[prost(message, optional, tag = "2")]
        pub(super) limit: Option<RateLimitOverride>,
        /// `google.protobuf.UInt64Value`.
        #[prost(message, optional, tag = "3")]
        pub(super) hits_addend: Option<Number>,
        #[prost(bool, tag = "4")]
        pub(super) is_negative_hits: bool,
    }

    /// A name and a value: of an entry, and of a header.
    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct Text {
        #[prost(string, tag = "1")]
        pub(super) key: String,
        #[prost(string, tag = "2")]
        pub(super) value: String,
    }

    /// A message whose first field is a number: a value, a duration, the state of a service.
    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct Number {
        #[prost(uint64, tag = "1")]
        pub(super) value: u64,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct RateLimitResponse {
        #[prost(int32, tag = "1")]
        pub(super) overall_code: i32,
        #[prost(message, repeated, tag = "2")]
        pub(super) statuses: Vec<Status>,
        #[prost(message, repeated, tag = "3")]
        pub(super) response_headers_to_add: Vec<Text>,
        #[prost(string, tag = "5")]
        pub(super) raw_body: String,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct Status {
        #[prost(int32, tag = "1")]
        pub(super) code: i32,
        #[prost(message, optional, tag = "2")]
        pub(super) current_limit: Option<RateLimit>,
        #[prost(uint32, tag = "3")]
        pub(super) limit_remaining: u32,
        #[prost(message, optional, tag = "4")]
        pub(super) duration_until_reset: Option<Number>,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct RateLimit {
        #[prost(uint32, tag = "1")]
        pub(super) requests_per_unit: u32,
        #[prost(int32, tag = "2")]
        pub(super) unit: i32,
        #[prost(string, tag = "3")]
        pub(super) name: String,
        #[prost(message, optional, tag = "4")]
        pub(super) unit_multiplier: Option<u32>,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct RateLimitOverride {
        #[prost(uint32, tag = "1")]
        pub(super) requests_per_unit: u32,
        #[prost(int32, tag = "2")]
        pub(super) unit: i32,
        #[prost(message, optional, tag = "3")]
        pub(super) unit_multiplier: Option<u32>,
    }

    /// Kuadrant's messages. A request begins with the domain and the descriptors, like Envoy's.
    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct ReserveRest {
        #[prost(uint64, tag = "3")]
        pub(super) amount: u64,
        #[prost(message, optional, tag = "4")]
        pub(super) ttl: Option<Number>,
    }

    #[derive(Clone, PartialEq, prost::Message, serde::Serialize)]
    pub(super) struct ReserveResponse {
        #[prost(int32, tag = "1")]
        pub(super) code: i32,
        #[prost(string, optional, tag = "2")]
        pub(super) reservation_id: Option<String>,
        #[prost(uint64, tag = "3")]
        pub(super) reserved_amount: u64,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct CommitRest {
        #[prost(string, tag = "3")]
        pub(super) reservation_id: String,
        #[prost(uint64, tag = "4")]
        pub(super) actual_amount: u64,
    }
}

use messages::{
    CommitRest, Descriptor, Number, RateLimitOverride, RateLimitRequest, RateLimitResponse,
    ReserveResponse, ReserveRest, Text,
};

const ASK: &str = "/envoy.service.ratelimit.v3.RateLimitService/ShouldRateLimit";
const KUADRANT: &str = "/kuadrant.service.ratelimit.v1.RateLimitService";
const HEALTH: &str = "/grpc.health.v1.Health/Check";
/// A message has five bytes before it.
pub(crate) const PREFIX_BYTES: usize = 5;

impl Call {
    /// Asks over a connection of its own and gives what Envoy reads.
    async fn ask(&self, node: &Node) -> Result<Value, h2::Error> {
        let stream = tokio::net::TcpStream::connect(node.address("envoy")).await;
        let (client, connection) = h2::client::handshake(stream.expect("the node listens")).await?;
        let connection = tokio::spawn(connection);
        let (path, message) = match (&self.health, &self.kuadrant) {
            (Some(service), _) => {
                let service = Text { key: service.clone(), value: String::new() };
                (HEALTH.to_owned(), service.encode_to_vec())
            }
            (None, Some(method)) => (format!("{KUADRANT}/{method}"), self.kuadrant_message(method)),
            (None, None) => (ASK.to_owned(), self.message().encode_to_vec()),
        };
        let mut request = http::Request::post(format!("http://node{path}"))
            .header("content-type", "application/grpc")
            .header("te", "trailers");
        if let Some(token) = &self.token {
            request = request.header("authorization", format!("Bearer {token}"));
        }
        let mut client = client.ready().await?;
        let (answer, mut body) =
            client.send_request(request.body(()).expect("a request"), false)?;
        let length = u32::try_from(message.len()).expect("short").to_be_bytes();
        // A refusal may close the stream before the message has left. The answer reports any failure.
        let _ = body.send_data(Bytes::from([&[0][..], &length, &message].concat()), true);
        let (head, mut body) = answer.await?.into_parts();
        let mut message = Vec::new();
        while let Some(data) = body.data().await {
            message.extend_from_slice(&data?);
        }
        let status =
            status_of(&head.headers).or(status_of(&body.trailers().await?.unwrap_or_default()));
        connection.abort();
        let message = message.get(PREFIX_BYTES..).unwrap_or_default();
        Ok(match (status, &self.health) {
            (Some(0), Some(_)) => {
                json!({ "health": Number::decode(message).expect("a state").value })
            }
            (Some(0), None) => match self.kuadrant.as_deref() {
                Some("Reserve") => json!(ReserveResponse::decode(message).expect("a response")),
                Some("Commit") => json!({ "released": bool::decode(message).expect("a response") }),
                _ => shown(RateLimitResponse::decode(message).expect("a response")),
            },
            (status, _) => json!({ "status": status }),
        })
    }

    fn kuadrant_message(&self, method: &str) -> Vec<u8> {
        let (amount, reservation_id) = (self.hits.into(), self.reservation_id.clone());
        let ttl = self.ttl_s.map(|value| Number { value });
        let rest = match method {
            "Reserve" => ReserveRest { amount, ttl }.encode_to_vec(),
            "Commit" => CommitRest { reservation_id, actual_amount: amount }.encode_to_vec(),
            _ => return self.message().encode_to_vec(),
        };
        [RateLimitRequest { hits_addend: 0, ..self.message() }.encode_to_vec(), rest].concat()
    }

    fn message(&self) -> RateLimitRequest {
        let entry =
            |(key, value): &(String, String)| Text { key: key.clone(), value: value.clone() };
        let descriptor = |it: &Asked| Descriptor {
            entries: it.entries.iter().map(entry).collect(),
            hits_addend: it.hits.map(|value| Number { value }),
            limit: it.limit.map(|(requests_per_unit, unit)| RateLimitOverride {
                requests_per_unit,
                unit,
                unit_multiplier: it.unit_multiplier,
            }),
            is_negative_hits: it.is_negative,
        };
        let descriptors = self.descriptors.iter().map(descriptor).collect();
        RateLimitRequest { domain: self.domain.clone(), descriptors, hits_addend: self.hits }
    }
}

pub(crate) fn status_of(headers: &HeaderMap) -> Option<i32> {
    headers.get("grpc-status")?.to_str().ok()?.parse().ok()
}

fn shown(response: RateLimitResponse) -> Value {
    let statuses = response.statuses.into_iter().map(|status| {
        let limit = status.current_limit.map(|limit| {
            json!({
                "name": limit.name,
                "requests_per_unit": limit.requests_per_unit,
                "unit": limit.unit,
                "unit_multiplier": limit.unit_multiplier,
            })
        });
        let reset_s = status.duration_until_reset.map(|reset| reset.value);
        json!({
            "code": status.code,
            "current_limit": limit,
            "limit_remaining": status.limit_remaining,
            "reset_s": reset_s,
        })
    });
    let headers = response.response_headers_to_add.into_iter().map(|it| (it.key, it.value.into()));
    json!({
        "overall_code": response.overall_code,
        "statuses": statuses.collect::<Vec<_>>(),
        "headers": headers.collect::<serde_json::Map<_, _>>(),
        "body": serde_json::from_str::<Value>(&response.raw_body).ok(),
    })
}

#[test]
fn envoy_is_answered_as_it_was() {
    assert_answered("envoy/calls.toml");
}

#[test]
fn paths_with_a_query_are_matched_as_they_were() {
    assert_answered("envoy/paths.toml");
}

#[test]
fn denied_costs_are_charged_as_they_were() {
    assert_answered("envoy/charges.toml");
}

#[test]
fn hosts_are_matched_as_they_were() {
    assert_answered("envoy/hosts.toml");
}

#[test]
fn kuadrant_and_limits_in_descriptors_are_answered_as_they_were() {
    assert_answered("envoy/kuadrant.toml");
}

#[test]
fn multipliers_and_merged_descriptors_are_answered_as_they_were() {
    assert_answered("envoy/descriptors.toml");
}

#[test]
fn callers_have_the_rights_that_they_had() {
    assert_answered("envoy/access.toml");
}

#[track_caller]
fn assert_answered(file: &str) {
    let Calls { loss, file, calls } = data(file);
    let node = start(&file);
    let mut promises = Promises::new(&loss);
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let mut issued = Issued::default();
    for mut call in calls {
        call.reservation_id = issued.fill_in(&call.reservation_id);
        let expected = serde_json::from_str(&call.reply).expect("a pattern of JSON");
        let asked = async { tokio::time::timeout(PATIENCE, call.ask(&node)).await };
        let faults = match runtime.block_on(asked) {
            Ok(Ok(reply)) => {
                issued.note(&reply);
                pattern::faults(&expected, &reply)
            }
            Ok(Err(error)) => vec![format!("no reply: {error}")],
            Err(_) => vec!["no reply".to_owned()],
        };
        promises.check(&call.promise, &faults);
    }
    promises.assert_kept();
}
