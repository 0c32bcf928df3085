//! The body of `POST /v1/why`, and what its response adds: how the node reads a forwarded request.

use compact::{CompactSort, SortedMap, SortedSet};
use limiter::Request;
use limiter::internals::{
    BucketId, CountedEvent, KEY_FIELD, PATH_IGNORES, READINGS_MAX, Reading, Readings, ReadingsWhy,
    Treatment, most_lenient,
};
use serde::{Deserialize, Serialize};
use serving::node::Node;
use serving::node::access::Audience;
use serving::node::forwarded::{BAD_REQUEST, INVALID, PASS};
use wire::forwarded::{Pair, RawRequest, RequestReader, Source};

use super::mismatch::describe_mismatch;
use super::why::{LimitOfWhy, NextWhy, WhyJson, limit_of};
use super::why_ban::{BanWhy, OverrideWhy};

/// A [`RawRequest`] as JSON. It may have credentials, so it travels in a body.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RequestJson {
    /// The method.
    pub method: String,
    /// The path with its query.
    pub target: String,
    /// The caller's address.
    #[serde(default)]
    pub address: String,
    /// The value of `Host`.
    #[serde(default)]
    pub host: String,
    /// The name and the value of each header line.
    #[serde(default)]
    pub headers: Vec<(String, String)>,
    /// See [`RawRequest::added`].
    #[serde(default)]
    pub added: SortedMap<String, String>,
}

/// How the node reads a forwarded request. Credentials are masked.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestWhy {
    /// 200 if the request passes, or else the caller's status. `None` means that the node is starting.
    pub status: Option<u16>,
    /// The cause of a 400.
    pub fault: Option<String>,
    /// The cause of the 400 that the request would get once the shadow limits are enforced.
    pub shadow_fault: Option<String>,
    /// The endpoint, the key and the attributes.
    pub fields: Vec<FieldWhy>,
    /// The names of the added values that the node does not read.
    pub ignored: Vec<String>,
    /// The readings, unless there is a fault.
    pub readings: Vec<ReadingWhy>,
}

/// The endpoint, the key or an attribute.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FieldWhy {
    /// The name, as in a key template.
    pub name: String,
    /// As `[request]` writes it, or `target`, `address`, `host` or `path`.
    pub source: String,
    /// Each value that an application may read. `None` means that the field is absent.
    pub values: Vec<Option<String>>,
}

/// See [`Reading`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadingWhy {
    /// The spelling of the endpoint.
    pub endpoint: String,
    /// Whether the router takes that spelling literally.
    pub literal: bool,
    /// The key and the attributes that are present.
    pub values: SortedMap<String, String>,
    /// Whether `[allow]` exempts it from all limits.
    pub exempt: bool,
    /// Whether it is banned.
    pub banned: bool,
}

impl WhyJson {
    /// Explains the answer that a gateway would get, without counting or changing anything.
    pub async fn of_forwarded(node: &Node, sent: &RequestJson, audience: Audience) -> Self {
        let pairs = sent.to_pairs();
        let raw = sent.to_raw(&pairs);
        // Without an answer, the report shows that there is no leader.
        let _ = node.refresh_exact(&exact_buckets(node, &raw).unwrap_or_default()).await;
        let mut report = Self::of_node(node, audience).await;
        let settings = node.settings();
        let reader = &settings.request;
        let ignored = sent.added.keys().filter(|name| !is_read(reader, name));
        let mut request =
            RequestWhy { ignored: ignored.cloned().collect(), ..RequestWhy::default() };
        let readings = reader.read(&raw);
        request.fields = fields_of(node, reader, sent, &readings);
        let now_ns = node.clock().now_ns();
        let (status, next) = match node.limiter().why_readings(now_ns, &readings) {
            Ok(why) => {
                let ban = node.limiter().matched_ban_of_readings(now_ns, &readings);
                report.ban = BanWhy::of(node, ban, audience);
                let hashes = Vec::from_iter(
                    why.treatments.iter().flat_map(|it| it.bucket).map(|it| it.hash),
                );
                let keys = Vec::from_iter(readings.key.values());
                report.overrides = OverrideWhy::of(node, &hashes, &keys, audience);
                let limits = why.treatments.iter().map(|it| describe(node, &why, it, audience));
                report.limits = limits.collect();
                fill_from_path(node, &why, &mut request.fields);
                request.shadow_fault = why.shadow_ambiguity.map(|it| it.to_string());
                request.readings = why.readings.iter().map(ReadingWhy::new).collect();
                let next = NextWhy::new(&why.next.verdict, why.may_wait);
                (if next.allowed { PASS } else { settings.denial_status(&next.limit_name) }, next)
            }
            Err(fault) => {
                request.fault = Some(fault.to_string());
                (BAD_REQUEST, NextWhy { reason: INVALID.into(), ..NextWhy::default() })
            }
        };
        if report.limits.is_empty() {
            report.other_limits = node.limiter().plan().limits().len() as u64;
        }
        if report.is_deciding() {
            request.status = Some(status);
            report.next = Some(next);
        }
        Self { request: Some(request), ..report }
    }
}

impl RequestJson {
    /// The headers, and then the added values.
    pub(super) fn to_pairs(&self) -> Vec<Pair<'_>> {
        let headers = self.headers.iter().map(|(name, it)| to_pair(name, it));
        headers.chain(self.added.iter().map(|(name, it)| to_pair(name, it))).collect()
    }

    /// `pairs` come from [`Self::to_pairs`].
    pub(super) fn to_raw<'a>(&'a self, pairs: &'a [Pair<'a>]) -> RawRequest<'a> {
        let (headers, added) = pairs.split_at(self.headers.len());
        RawRequest {
            method: self.method.as_bytes(),
            target: self.target.as_bytes(),
            address: self.address.as_bytes(),
            host: self.host.as_bytes(),
            headers,
            added,
            wants_statuses: false,
        }
    }
}

impl ReadingWhy {
    fn new(reading: &Reading) -> Self {
        Self {
            endpoint: text(&reading.endpoint),
            literal: reading.is_literal,
            values: reading.values.iter().map(|(name, it)| (name.clone(), text(it))).collect(),
            exempt: reading.is_exempt,
            banned: reading.is_banned,
        }
    }
}

/// The request's buckets, if the leader of the voters may have some of them.
fn exact_buckets(node: &Node, raw: &RawRequest<'_>) -> Option<Vec<BucketId>> {
    if !node.limiter().plan().rules().iter().any(limiter::internals::Rule::is_exact) {
        return None;
    }
    let settings = node.settings();
    let readings = settings.request.read(raw);
    let why = node.limiter().why_readings(node.clock().now_ns(), &readings).ok()?;
    let mut buckets: Vec<_> = why.treatments.iter().filter_map(|it| it.bucket).collect();
    buckets.compact_sort_by_key(|it| it.hash);
    buckets.dedup();
    Some(buckets)
}

/// Whether `reader` takes the value that a gateway adds under `name`.
fn is_read(reader: &RequestReader, name: &str) -> bool {
    match name.strip_prefix("attr.") {
        Some(attribute) => reader.attributes.contains_key(attribute),
        None => {
            let added = &[to_pair(name, "")];
            RawRequest { added, ..RawRequest::default() }.unknown_addition().is_none()
        }
    }
}

fn fields_of(
    node: &Node,
    reader: &RequestReader,
    sent: &RequestJson,
    readings: &Readings<'_>,
) -> Vec<FieldWhy> {
    let is_added = |name: &str| sent.added.get(name).is_some_and(|it| !it.trim_ascii().is_empty());
    let field_of = |name: &str, values: Vec<&[u8]>| {
        let named = reader.sources().find(|(it, _)| *it == name).map(|(_, source)| source);
        let source = match (named, name) {
            (_, "endpoint" | KEY_FIELD) if is_added(name) => Source::Gateway.to_string(),
            (Some(_), _) if is_added(&format!("attr.{name}")) => Source::Gateway.to_string(),
            (Some(source), _) => source.to_string(),
            (None, "endpoint") => "target".into(),
            (None, "host") => "host".into(),
            (None, _) => "address".into(),
        };
        let is_secret = named.is_some_and(Source::is_secret);
        let shown =
            |it: &[u8]| (!it.is_empty()).then(|| text(&node.limiter().mask_if(is_secret, it)));
        FieldWhy { name: name.into(), source, values: values.into_iter().map(shown).collect() }
    };
    let endpoint = field_of("endpoint", readings.endpoints.iter().map(Vec::as_slice).collect());
    // One value beyond the bound shows that there are many.
    let others =
        readings.fields().map(|it| field_of(it.name, it.values().take(READINGS_MAX + 1).collect()));
    std::iter::once(endpoint).chain(others).collect()
}

/// Gives the absent `fields` the values that the limits read from the path in their place.
fn fill_from_path(node: &Node, why: &ReadingsWhy<'_>, fields: &mut [FieldWhy]) {
    let router = most_lenient(node.settings().request.has_case_sensitive_paths);
    let mut values = SortedMap::<_, SortedSet<_>>::new();
    for Treatment { readings, bucket, .. } in &why.treatments {
        let request = Request::check(&why.readings[readings[0]].endpoint, b"");
        let request = request.with_attribute(PATH_IGNORES.as_bytes(), router);
        for (name, value) in
            bucket.iter().flat_map(|it| node.limiter().values_in_path(*it, &request))
        {
            values.entry(name).or_default().insert(Some(text(&value)));
        }
    }
    for field in fields.iter_mut().filter(|it| it.values.iter().all(Option::is_none)) {
        if let Some(values) = values.remove(&field.name) {
            field.source = "path".into();
            field.values = values.into_iter().collect();
        }
    }
}

fn describe(
    node: &Node,
    why: &ReadingsWhy<'_>,
    treatment: &Treatment<'_>,
    audience: Audience,
) -> LimitOfWhy {
    let Treatment { readings, limit, bucket, count_lacks } = treatment;
    let values = &why.readings[readings[0]].values;
    let values: Vec<_> = values.iter().map(|(name, it)| (name.as_str(), it.as_slice())).collect();
    let mut limit = limit_of(node, &why.plan, limit, bucket.map(|it| it.hash), &values, audience);
    limit.readings.clone_from(readings);
    let event = bucket.and_then(|it| why.plan.rule(it.rule_number)?.counted_event());
    if let Some(CountedEvent::Response { selector, .. }) = event {
        for lack in count_lacks {
            limit.add_count_lack(describe_mismatch(&why.plan, selector, lack, audience));
        }
    }
    if !why.next.verdict.allowed && !why.may_wait {
        limit.add_count_lack("the request does not pass".into());
    }
    limit
}

fn to_pair<'a>(name: &'a str, value: &'a str) -> Pair<'a> {
    (name.as_bytes(), value.as_bytes())
}

/// An escape in a cookie or parameter can stand for any byte.
fn text(bytes: &[u8]) -> String {
    str::from_utf8(bytes).map_or_else(|_| bytes.escape_ascii().to_string(), str::to_owned)
}
