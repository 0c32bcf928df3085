//! The body of `POST /v1/denials`, and the search on one node. Each member reads the body with its
//! own file, so the search also works while the files differ.

use std::borrow::Cow;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use compact::SortedMap;
use limiter::Request;
use limiter::internals::{
    ATTRIBUTES_MAX, Denials, Field, KEY_FIELD, ListedKey, MASK_PREFIX, NO_KEY, PATH_IGNORES,
    TOP_MINUTES_MAX, has_mask, most_lenient, shared_spelling,
};
use serde::{Deserialize, Serialize};
use serving::node::Node;
use wire::forwarded::{RequestReader, address_key};
use wire::normal_host;

use super::query::{RankedBy, TopOptions};
use super::top::TopJson;
use super::why_request::RequestJson;

const IP: &str = "ip";
const HOST: &str = "host";
/// The most rows in [`DenialSearch::listed`]. Each takes as long as a limit.
pub const LISTED_MAX: usize = 64;

/// Whose denials to find: a caller with these values, or else the one who sends `request`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct DenialSearch {
    /// The key. An address or a network also stands for the attribute `ip`.
    pub key: String,
    /// A key that is not text, in Base64.
    pub key_b64: String,
    /// The endpoint, for the limits that count by it.
    pub endpoint: String,
    /// The attributes, for the limits that count by them. Without a key, `ip` stands for that too.
    pub attributes: SortedMap<String, String>,
    /// A forwarded request, from which the node reads those values.
    pub request: Option<RequestJson>,
    /// Rows of `/v1/top`, whose text may be masked, shortened or joined from several values.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub listed: Vec<ListedKeyJson>,
}

/// Names a row of `/v1/top` by two of its fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ListedKeyJson {
    /// The limit or override that decided.
    pub limit_name: String,
    /// See [`super::top::KeyCountJson::id`].
    pub id: String,
}

impl DenialSearch {
    /// Replaces a masked key with the whole one, if the fleet's heavy hitters have that.
    pub(crate) async fn unmask(&mut self, node: &Arc<Node>) {
        if !self.key.contains(MASK_PREFIX) {
            return;
        }
        let options = TopOptions { minutes: TOP_MINUTES_MAX, limit: None, by: RankedBy::Units };
        let top = TopJson::of_fleet(node, options, u8::MAX, true).await;
        if let Some(row) = top.rows().find(|it| it.masked.as_ref() == Some(&self.key)) {
            self.key = row.key.clone().unwrap_or_default();
            self.key_b64 = row.key_b64.clone().unwrap_or_default();
        }
    }

    /// Searches the history of `node` alone.
    pub(super) fn run(&self, node: &Node, now_ns: u64) -> Result<Denials, SearchError> {
        let texts = [&self.key, &self.key_b64, &self.endpoint];
        let has_values = texts.iter().any(|it| !it.is_empty())
            || !self.attributes.is_empty()
            || !self.listed.is_empty();
        match (&self.request, has_values) {
            (None, true) => self.by_values(node, now_ns),
            (Some(sent), false) => Ok(by_request(node, now_ns, sent)),
            _ => Err(SearchError::NoCaller),
        }
    }

    /// The listeners spell addresses and endpoints differently, so this tries each spelling.
    fn by_values(&self, node: &Node, now_ns: u64) -> Result<Denials, SearchError> {
        let key = match (self.key.as_str(), self.key_b64.as_str()) {
            (key, "") => key.into(),
            ("", encoded) => STANDARD.decode(encoded).map_err(|_| SearchError::BinaryKey)?,
            _ => return Err(SearchError::BinaryKey),
        };
        let ip = self.attributes.get(IP);
        let address = address_in(ip.filter(|_| key.is_empty()).unwrap_or(&self.key));
        let mut caller = Request::check(b"", &key);
        let attributes = self.attributes.iter().map(|(name, it)| (name.as_bytes(), it.as_bytes()));
        let implied = address.filter(|_| ip.is_none()).map(|it| (IP.as_bytes(), it));
        for attribute in attributes.chain(implied) {
            caller.attributes.try_push(attribute).map_err(|_| SearchError::TooManyAttributes)?;
        }
        let listed = self.listed_keys().ok_or(SearchError::Listed)?;
        if has_mask(&caller) {
            if listed.is_empty() {
                return Err(SearchError::Mask);
            }
            return Ok(node.limiter().denials_with_listed(
                now_ns,
                &[Request::check(b"", b"")],
                &listed,
            ));
        }

        let settings = node.settings();
        let network = address.map(address_key);
        let sent = self.endpoint.as_bytes();
        let normal = settings.paths.endpoint(sent);
        let forwarded = shared_spelling(&normal, settings.request.has_case_sensitive_paths);
        let pasted = read_pasted(&settings.request, &caller);
        let mut readings: Vec<Request<'_>> = Vec::new();
        // A caller who is known by its address may have sent any key, or none.
        let unknown = address.map(|_| &b""[..]);
        let keyless = address.map(|_| NO_KEY);
        // A pasted key often brings a space along.
        let trimmed = Some(key.trim_ascii()).filter(|it| it.len() < key.len());
        for key in [Some(&key[..]), trimmed, address, network.as_deref(), keyless, unknown]
            .into_iter()
            .flatten()
        {
            let reading = |endpoint| {
                let mut request = caller.clone();
                request.key = key;
                request.endpoint = endpoint;
                request
            };
            readings.extend([sent, &normal, &forwarded].map(reading));
            // A key may have a segment of the path, which a gateway's request has in its shared spelling.
            let mut routed = reading(&normal);
            let router = most_lenient(settings.request.has_case_sensitive_paths);
            if routed.attributes.try_push((PATH_IGNORES.as_bytes(), router)).is_ok() {
                readings.push(routed);
            }
        }
        // `ip` may be a network, and only an address leads to the bucket of one.
        if let Some(address) = ip.and_then(|it| address_in(it)) {
            let mut others = readings.clone();
            let attributes = others.iter_mut().flat_map(|it| it.attributes.iter_mut());
            attributes.filter(|it| it.0 == IP.as_bytes()).for_each(|it| it.1 = address);
            readings.extend(others);
        }
        // A plain check has its values as they were sent, so both forms can have denials.
        let as_read: Vec<_> = readings.iter().map(|it| with_values(it, &pasted)).collect();
        readings.extend(as_read);
        Ok(node.limiter().denials_with_listed(now_ns, &readings, &listed))
    }

    /// `None` means that there are too many, or that an id is malformed.
    fn listed_keys(&self) -> Option<Vec<ListedKey<'_>>> {
        let keys = self.listed.iter().map(|it| {
            Some(ListedKey { rule: &it.limit_name, hash: u64::from_str_radix(&it.id, 16).ok()? })
        });
        (self.listed.len() <= LISTED_MAX).then(|| keys.collect())?
    }
}

type NamedValues<'a> = Vec<(&'a str, Cow<'a, [u8]>)>;

/// What `reader` makes of the values of `caller`, if they were copied from a request.
fn read_pasted<'a>(reader: &'a RequestReader, caller: &Request<'a>) -> NamedValues<'a> {
    let attribute =
        |name: &str| Some(caller.attributes.iter().find(|it| it.0 == name.as_bytes())?.1);
    let mut values = NamedValues::from_iter(attribute(HOST).map(|it| (HOST, normal_host(it))));
    for (name, source) in reader.sources() {
        let given = if name == KEY_FIELD { Some(caller.key) } else { attribute(name) };
        values.extend(given.map(|it| (name, source.read_pasted(it))));
    }
    values
}

fn with_values<'a>(request: &Request<'a>, values: &'a NamedValues<'_>) -> Request<'a> {
    let mut request = request.clone();
    for (name, value) in values {
        if *name == KEY_FIELD && !request.key.is_empty() {
            request.key = value;
        }
        let attributes = request.attributes.iter_mut();
        attributes.filter(|it| it.0 == name.as_bytes()).for_each(|it| it.1 = value);
    }
    request
}

fn by_request(node: &Node, now_ns: u64, sent: &RequestJson) -> Denials {
    let settings = node.settings();
    let pairs = sent.to_pairs();
    let raw = sent.to_raw(&pairs);
    let mut readings = settings.request.read(&raw);
    // The reader has put in an address, and perhaps a key, which must fail no condition.
    if raw.address.is_empty() {
        readings.attributes.retain(|it| it.name != IP);
        if settings.request.key.is_none() && !raw.has_added_key() {
            readings.key = Field::new(KEY_FIELD);
        }
    }
    node.limiter().denials_of_readings(now_ns, &readings)
}

/// The address in `text`, if that is an address, or a network as `rlnode top` shows it.
fn address_in(text: &str) -> Option<&[u8]> {
    let network = text.split_once('/').filter(|(_, prefix)| prefix.parse::<u8>().is_ok());
    let address = network.map_or(text, |(address, _)| address);
    address.parse::<IpAddr>().is_ok().then_some(address.as_bytes())
}

/// What the client must change about its search. It quotes no value, which may be a credential.
#[derive(Debug)]
pub(crate) enum SearchError {
    NoCaller,
    BinaryKey,
    TooManyAttributes,
    Mask,
    Listed,
}

impl fmt::Display for SearchError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoCaller => {
                f.write_str("give a `key`, an `endpoint` or `attributes`, or else only a `request`")
            }
            Self::BinaryKey => f.write_str("give `key_b64` in Base64, and without `key`"),
            Self::TooManyAttributes => write!(f, "give {ATTRIBUTES_MAX} attributes at most"),
            Self::Listed => {
                write!(
                    f,
                    "give {LISTED_MAX} rows at most in `listed`, each with an `id` from `/v1/top`"
                )
            }
            Self::Mask => {
                f.write_str("`rlnode top` has no key for this mask; give the value itself")
            }
        }
    }
}
