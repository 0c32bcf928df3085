//! The protobuf messages of Envoy's rate limit service (`envoy.service.ratelimit.v3`), of
//! Kuadrant's (`kuadrant.service.ratelimit.v1`) and of the gRPC health service.
//!
//! Only the fields that the node uses are declared. The decoder skips the others.

const SECOND_NS: u64 = 1_000_000_000;

/// `RateLimitRequest`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RateLimitRequest {
    /// The domain of the Envoy filter that makes the call.
    #[prost(string, tag = "1")]
    pub domain: String,
    /// The descriptors. Each gets its own status in the response.
    #[prost(message, repeated, tag = "2")]
    pub descriptors: Vec<RateLimitDescriptor>,
    /// The cost of descriptors without their own `hits_addend`. 0 means 1.
    #[prost(uint32, tag = "3")]
    pub hits_addend: u32,
}

impl RateLimitRequest {
    /// The cost of one of its descriptors.
    pub(super) fn cost_of(&self, descriptor: &RateLimitDescriptor) -> u64 {
        descriptor.hits_addend.map_or(self.hits_addend.max(1).into(), |addend| addend.value)
    }
}

/// `RateLimitDescriptor`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RateLimitDescriptor {
    /// Names and values.
    #[prost(message, repeated, tag = "1")]
    pub entries: Vec<DescriptorEntry>,
    /// The descriptor's own limit.
    #[prost(message, optional, tag = "2")]
    pub limit: Option<RateLimitOverride>,
    /// The cost. 0 makes the check a peek.
    #[prost(message, optional, tag = "3")]
    pub hits_addend: Option<UInt64Value>,
    /// Whether the cost is a refund.
    #[prost(bool, tag = "4")]
    pub is_negative_hits: bool,
}

impl RateLimitDescriptor {
    /// Yields the name and the value of each entry.
    pub fn pairs(&self) -> impl Iterator<Item = (&str, &[u8])> {
        self.entries.iter().map(|entry| (entry.key.as_str(), entry.value.as_slice()))
    }
}

/// `RateLimitDescriptor.Entry`.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct DescriptorEntry {
    /// The name.
    #[prost(string, tag = "1")]
    pub key: String,
    /// The value. The schema declares a string, but Envoy copies raw header bytes into it. Invalid
    /// UTF-8 would fail the call, and Envoy would then let the request pass.
    #[prost(bytes = "vec", tag = "2")]
    pub value: Vec<u8>,
}

/// `RateLimitDescriptor.RateLimitOverride`.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct RateLimitOverride {
    /// Units per unit of time.
    #[prost(uint32, tag = "1")]
    pub requests_per_unit: u32,
    /// The unit of time. The schema's `RateLimitUnit` has the same numbers as [`Unit`].
    #[prost(enumeration = "Unit", tag = "2")]
    pub unit: i32,
    /// How many of those units the period has. Absent or 0 means one.
    #[prost(message, optional, tag = "3")]
    pub unit_multiplier: Option<u32>,
}

/// `google.protobuf.UInt64Value`.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct UInt64Value {
    /// The number.
    #[prost(uint64, tag = "1")]
    pub value: u64,
}

/// `google.protobuf.Duration`.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Duration {
    /// Whole seconds.
    #[prost(int64, tag = "1")]
    pub seconds: i64,
    /// The fraction of a second, in nanoseconds.
    #[prost(int32, tag = "2")]
    pub nanos: i32,
}

impl Duration {
    /// Returns `None` if the duration is negative.
    pub fn to_std(self) -> Option<std::time::Duration> {
        let (seconds, nanos) = (self.seconds.try_into().ok()?, self.nanos.try_into().ok()?);
        // The seconds have a spare bit, so the carry of the nanoseconds cannot overflow.
        Some(std::time::Duration::new(seconds, nanos))
    }
}

/// `RateLimitResponse`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RateLimitResponse {
    /// The result that Envoy acts on.
    #[prost(enumeration = "Code", tag = "1")]
    pub overall_code: i32,
    /// One status per descriptor, in request order.
    #[prost(message, repeated, tag = "2")]
    pub statuses: Vec<DescriptorStatus>,
    /// Headers that Envoy adds to its response to the client.
    #[prost(message, repeated, tag = "3")]
    pub response_headers_to_add: Vec<HeaderValue>,
    /// Body of the response to a denied request.
    #[prost(bytes = "vec", tag = "5")]
    pub raw_body: Vec<u8>,
}

/// `RateLimitResponse.Code`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Code {
    /// Never sent.
    Unknown = 0,
    /// The request is allowed.
    Ok = 1,
    /// The request is denied.
    OverLimit = 2,
}

/// `RateLimitResponse.DescriptorStatus`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct DescriptorStatus {
    /// The result for this descriptor alone.
    #[prost(enumeration = "Code", tag = "1")]
    pub code: i32,
    /// The deciding limit, if any applies.
    #[prost(message, optional, tag = "2")]
    pub current_limit: Option<CurrentLimit>,
    /// Whole units left.
    #[prost(uint32, tag = "3")]
    pub limit_remaining: u32,
    /// The time until the bucket is idle.
    #[prost(message, optional, tag = "4")]
    pub duration_until_reset: Option<Duration>,
}

/// `RateLimitResponse.RateLimit`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct CurrentLimit {
    /// Units per unit of time.
    #[prost(uint32, tag = "1")]
    pub requests_per_unit: u32,
    /// The unit of time.
    #[prost(enumeration = "Unit", tag = "2")]
    pub unit: i32,
    /// Name of the limit.
    #[prost(string, tag = "3")]
    pub name: String,
    /// How many units of time the period has. Absent means one.
    #[prost(message, optional, tag = "4")]
    pub unit_multiplier: Option<u32>,
}

/// `RateLimitResponse.RateLimit.Unit`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Unit {
    /// None of the others.
    Unknown = 0,
    /// A second.
    Second = 1,
    /// A minute.
    Minute = 2,
    /// An hour.
    Hour = 3,
    /// A day of 86,400 seconds.
    Day = 4,
    /// Thirty days.
    Month = 5,
    /// 365 days.
    Year = 6,
    /// Seven days.
    Week = 7,
}

impl Unit {
    /// Every unit that has a length.
    pub(super) const KNOWN: [Self; 7] =
        [Self::Second, Self::Minute, Self::Hour, Self::Day, Self::Week, Self::Month, Self::Year];

    /// The unit's length, unless it is unknown.
    pub(super) fn to_ns(self) -> Option<u64> {
        let seconds = match self {
            Self::Unknown => return None,
            Self::Second => 1,
            Self::Minute => 60,
            Self::Hour => 3_600,
            Self::Day => 86_400,
            Self::Week => 7 * 86_400,
            Self::Month => 30 * 86_400,
            Self::Year => 365 * 86_400,
        };
        Some(seconds * SECOND_NS)
    }
}

/// `HeaderValue` of `envoy.config.core.v3`.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct HeaderValue {
    /// Name, in lower case.
    #[prost(string, tag = "1")]
    pub key: String,
    /// Value.
    #[prost(string, tag = "2")]
    pub value: String,
}

/// Kuadrant's `ReserveRequest`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct KuadrantReserveRequest {
    /// The domain, as in [`RateLimitRequest`].
    #[prost(string, tag = "1")]
    pub domain: String,
    /// The descriptors, which get one reservation.
    #[prost(message, repeated, tag = "2")]
    pub descriptors: Vec<RateLimitDescriptor>,
    /// The estimate for each descriptor.
    #[prost(uint64, tag = "3")]
    pub amount: u64,
    /// The time to live.
    #[prost(message, optional, tag = "4")]
    pub ttl: Option<Duration>,
}

/// Kuadrant's `ReserveResponse`.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct KuadrantReserveResponse {
    /// Whether the reservation was granted.
    #[prost(enumeration = "Code", tag = "1")]
    pub code: i32,
    /// The reservation's id. It is empty on a denial.
    #[prost(string, tag = "2")]
    pub reservation_id: String,
    /// The granted units. It is 0 on a denial.
    #[prost(uint64, tag = "3")]
    pub reserved_amount: u64,
}

/// Kuadrant's `CommitRequest`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct KuadrantCommitRequest {
    /// The domain of the reservation.
    #[prost(string, tag = "1")]
    pub domain: String,
    /// The descriptors of the reservation.
    #[prost(message, repeated, tag = "2")]
    pub descriptors: Vec<RateLimitDescriptor>,
    /// The reservation's id. It is empty if the gateway got none.
    #[prost(string, tag = "3")]
    pub reservation_id: String,
    /// The real cost for each descriptor.
    #[prost(uint64, tag = "4")]
    pub actual_amount: u64,
}

/// Kuadrant's `CommitResponse`.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct KuadrantCommitResponse {
    /// Whether the commit ended an open reservation.
    #[prost(bool, tag = "1")]
    pub reservation_released: bool,
}

/// `grpc.health.v1.HealthCheckRequest`.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct HealthCheckRequest {
    /// The service name. An empty name means the whole server.
    #[prost(string, tag = "1")]
    pub service: String,
}

/// `grpc.health.v1.HealthCheckResponse`.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct HealthCheckResponse {
    /// The health of the service.
    #[prost(enumeration = "ServingStatus", tag = "1")]
    pub status: i32,
}

/// `grpc.health.v1.HealthCheckResponse.ServingStatus`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum ServingStatus {
    /// Never sent.
    Unknown = 0,
    /// The node is ready for checks.
    Serving = 1,
    /// The node is starting or stopping.
    NotServing = 2,
    /// The service does not exist. Only `Watch` returns this status.
    ServiceUnknown = 3,
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;

    /// A call encoded by the Python package `xds-protos` 1.85.0: `RateLimitRequest(domain="edge",
    /// hits_addend=7, descriptors=[...]).SerializeToString()`. The first descriptor has its own
    /// `limit`, and the others have `hits_addend` 300 and 0.
    const CALL: &[u8] = b"\x0a\x04edge\x12\x1e\x0a\x0a\x0a\x04path\x12\x02/x\
        \x0a\x0a\x0a\x04user\x12\x02\xc3\xa9\
        \x12\x04\x08\x09\x10\x02\x12\x0a\x0a\x03\x0a\x01a\x1a\x03\x08\xac\x02\
        \x12\x0a\x0a\x06\x0a\x01b\x12\x01c\x1a\x00\
        \x18\x07";
    /// `RateLimitResponse(overall_code=OVER_LIMIT, statuses=[...], ...)` of the same package.
    const ANSWER: &[u8] = b"\x08\x02\x12\x02\x08\x01\x12 \x08\x02\x12\x11\x08\x05\x10\x03\
        \x1a\x0bper-address\x18\xff\xff\
        \xff\xff\x0f\"\x03\x08\xd0\x05\x1a\x12\x0a\x0bretry-after\x12\x03720*\x02{}";

    fn entry(key: &str, value: &str) -> DescriptorEntry {
        DescriptorEntry { key: key.into(), value: value.into() }
    }

    #[test]
    fn decodes_a_request_from_the_reference_encoder() {
        let descriptor = |entries, hits: Option<u64>| RateLimitDescriptor {
            entries,
            limit: None,
            hits_addend: hits.map(|value| UInt64Value { value }),
            is_negative_hits: false,
        };
        let call = RateLimitRequest {
            domain: "edge".into(),
            descriptors: vec![
                RateLimitDescriptor {
                    limit: Some(RateLimitOverride {
                        requests_per_unit: 9,
                        unit: 2,
                        unit_multiplier: None,
                    }),
                    ..descriptor(vec![entry("path", "/x"), entry("user", "é")], None)
                },
                descriptor(vec![entry("a", "")], Some(300)),
                descriptor(vec![entry("b", "c")], Some(0)),
            ],
            hits_addend: 7,
        };
        assert_eq!(RateLimitRequest::decode(CALL).expect("a message"), call);
        // That package lacks the refund field, a boolean with tag 4.
        let refund =
            RateLimitDescriptor::decode(&b"\x0a\x03\x0a\x01a\x20\x01"[..]).expect("a message");
        assert!(refund.is_negative_hits);
    }

    #[test]
    fn converts_every_duration_that_is_not_negative() {
        let ms = |seconds, nanos| Duration { seconds, nanos }.to_std().map(|it| it.as_millis());
        assert_eq!(ms(1, 500_000_000), Some(1_500));
        assert_eq!((ms(-1, 0), ms(0, -1)), (None, None));
        assert!(ms(i64::MAX, i32::MAX).is_some());
    }

    #[test]
    fn encodes_a_response_like_the_reference_encoder() {
        let status = |code: Code| DescriptorStatus { code: code.into(), ..Default::default() };
        let limit = CurrentLimit {
            unit_multiplier: None,
            requests_per_unit: 5,
            unit: Unit::Hour.into(),
            name: "per-address".into(),
        };
        let answer = RateLimitResponse {
            overall_code: Code::OverLimit.into(),
            statuses: vec![
                status(Code::Ok),
                DescriptorStatus {
                    current_limit: Some(limit),
                    limit_remaining: u32::MAX,
                    duration_until_reset: Some(Duration { seconds: 720, nanos: 0 }),
                    ..status(Code::OverLimit)
                },
            ],
            response_headers_to_add: vec![HeaderValue {
                key: "retry-after".into(),
                value: "720".into(),
            }],
            raw_body: b"{}".to_vec(),
        };
        assert_eq!(answer.encode_to_vec(), ANSWER);
    }
}
