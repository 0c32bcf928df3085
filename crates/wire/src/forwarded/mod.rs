//! Reads a request that a gateway forwards as its caller has sent it.
//!
//! This module decides for all gateways what an odd value means. Where applications differ, it does
//! not guess: it passes all [`Readings`] to the limiter, which counts each. Where it cannot list them
//! all, it says so, and the limiter refuses the request if a rule depends on that. Reading never
//! fails, so nothing that a caller sends leads to a gateway's failure mode.

mod header_list;
mod method;
mod middleware;
mod proxies;
mod source;
mod status;
mod target;
#[cfg(test)]
mod tests;
mod text;

use std::borrow::Cow;
use std::collections::BTreeMap;

use limiter::internals::{
    Ambiguity, Field, KEY_FIELD, Readings, Relay, UNIX_PEER_PREFIX, caller_network,
    forwarded_addresses,
};
use limiter::{Costs, Network};

pub use self::header_list::HeaderList;
pub use self::method::METHOD_HEADERS;
pub use self::middleware::{MiddlewareRequest, Mode, Note, middleware_key};
pub use self::proxies::TrustedProxies;
pub use self::source::{InvalidSource, Source, header_key};
pub use self::status::ResponseStatus;
use self::target::Endpoints;
pub use self::target::Spellings;
use crate::normal_host;

/// The attributes that every forwarded request has: the caller's address, and the site's name.
pub const BUILT_IN_ATTRIBUTES: [&str; 2] = [IP, HOST];
const IP: &str = "ip";
const HOST: &str = "host";
/// Callers without an address share this one, so that its limits still apply.
const NO_ADDRESS: &[u8] = b"-";
/// One customer usually has a whole network of this size, so its addresses share a key.
const IPV6_PREFIX: u8 = 64;

/// A name and its value.
pub type Pair<'a> = (&'a [u8], &'a [u8]);

/// What a gateway carries to the node.
#[derive(Clone, Copy, Debug, Default)]
pub struct RawRequest<'a> {
    /// The method.
    pub method: &'a [u8],
    /// The path with its query, or a whole URL.
    pub target: &'a [u8],
    /// The caller's address, as text. Of a list, the last element counts.
    pub address: &'a [u8],
    /// The value of `Host` or `:authority`.
    pub host: &'a [u8],
    /// Each line of the caller's headers.
    pub headers: &'a [Pair<'a>],
    /// What the gateway adds: `key`, `endpoint`, `cost`, `cost.UNIT` and `attr.NAME`. The caller
    /// must have no way to add a pair.
    pub added: &'a [Pair<'a>],
    /// Whether the gateway asks which statuses count, and will report no others.
    pub wants_statuses: bool,
}

impl<'a> RawRequest<'a> {
    /// Returns the path as it was sent, without the query.
    pub fn path(&self) -> &'a [u8] {
        target::path_in(self.target)
    }

    /// Returns the name of an added value that means nothing to the node, if there is one.
    pub fn unknown_addition(&self) -> Option<&'a [u8]> {
        self.added.iter().map(|(name, _)| *name).find(|name| {
            !matches!(
                text::split_once(name, b'.'),
                (b"key" | b"endpoint", []) | (b"cost", _) | (b"attr", [_, ..])
            )
        })
    }

    /// Returns whether the gateway has added a key.
    pub fn has_added_key(&self) -> bool {
        self.added("", KEY_FIELD).is_some()
    }

    /// Returns the name of a built-in attribute that the gateway adds in vain, if there is one.
    pub fn overruled_addition(&self) -> Option<&'static str> {
        BUILT_IN_ATTRIBUTES.into_iter().find(|name| self.added("attr.", name).is_some())
    }

    /// The last value that the gateway has added under `prefix` and `name`, unless it is empty.
    fn added(&self, prefix: &str, name: &str) -> Option<&'a [u8]> {
        let is_named =
            |it: &&Pair<'_>| it.0.strip_prefix(prefix.as_bytes()) == Some(name.as_bytes());
        let (_, value) = self.added.iter().rfind(is_named)?;
        Some(value.trim_ascii()).filter(|value| !value.is_empty())
    }

    /// The spellings of the endpoint with the request's own method, and then with each override.
    fn endpoints(&self) -> (Endpoints, Option<Ambiguity>) {
        let (mut endpoints, ambiguity) = target::endpoints(self.method, self.target);
        let overrides = match method::overrides(self) {
            Ok(overrides) => overrides,
            // Unlike an ambiguous path, this one matters to a rule for all paths, as `DELETE *`.
            Err(too_many) => return (endpoints, Some(too_many)),
        };
        let own_count = endpoints.len();
        for method in overrides {
            for index in 0..own_count {
                let (_, path) = text::split_once(&endpoints[index], b' ');
                endpoints.push([method.as_bytes(), path].join(&b' '));
            }
        }
        (endpoints, ambiguity)
    }

    fn costs(&self) -> Result<Costs<'a>, Ambiguity> {
        let mut costs = Costs::new();
        // The limiter takes the first cost of a unit.
        for (name, amount) in self.added.iter().rev().filter(|(_, amount)| !amount.is_empty()) {
            if let Some(unit @ [] | [b'.', unit @ ..]) = name.strip_prefix(b"cost") {
                let amount = text::whole_number(amount).ok_or(Ambiguity::Cost)?;
                costs.try_push((unit, amount)).map_err(|_| Ambiguity::Cost)?;
            }
        }
        Ok(costs)
    }
}

/// Where the values of a request come from. No other value leaves this module.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequestReader {
    /// The source of the key, for requests to which the gateway adds none. Without a source, the
    /// key of those is the address.
    pub key: Option<Source>,
    /// The source of each attribute, but for the [`BUILT_IN_ATTRIBUTES`]. A value from the gateway
    /// beats it.
    pub attributes: BTreeMap<String, Source>,
    /// Whether the site tells `/Login` from `/login`.
    pub has_case_sensitive_paths: bool,
    /// The proxies whose entries in `X-Forwarded-For` replace the gateway's address.
    pub trusted_proxies: TrustedProxies,
}

impl RequestReader {
    /// Reads `request`, in a time that is linear in its size.
    pub fn read<'a>(&'a self, request: &RawRequest<'a>) -> Readings<'a> {
        let (endpoints, ambiguity) = match request.added("", "endpoint") {
            Some(endpoint) => ([endpoint.to_vec()].into(), None),
            None => request.endpoints(),
        };
        // Every limit depends on the cost, so that ambiguity prevails.
        let (costs, ambiguity) = match request.costs() {
            Ok(costs) => (costs, ambiguity),
            Err(invalid) => (Costs::new(), Some(invalid)),
        };
        let address = self.address_of(request);
        let key = match (&self.key, request.added("", KEY_FIELD)) {
            (Some(source), _) => source.read(KEY_FIELD, request),
            (None, Some(key)) => single(KEY_FIELD, key.into()),
            (None, None) => single(
                KEY_FIELD,
                match &address {
                    Cow::Borrowed(sent) => address_key(sent),
                    Cow::Owned(found) => address_key(found).into_owned().into(),
                },
            ),
        };
        let relay = self.relay_of(request, &address, key.first());
        let host = target::host_in(request.target).unwrap_or(request.host);
        let built_in = [single(IP, address), single(HOST, normal_host(host))];
        let named = self.attributes.iter().map(|(name, source)| source.read(name, request));
        Readings {
            endpoints,
            path_starts: Vec::new(),
            paid: None,
            relay,
            is_peek: false,
            is_case_sensitive: self.has_case_sensitive_paths,
            key,
            attributes: built_in.into_iter().chain(named).collect(),
            costs,
            details: false,
            ambiguity,
        }
    }

    /// Returns the address of the caller of `request`.
    #[inline]
    pub fn address_of<'a>(&self, request: &RawRequest<'a>) -> Cow<'a, [u8]> {
        match self.trusted_proxies.caller_of(request) {
            Some(caller) => caller.to_string().into_bytes().into(),
            None if request.address.is_empty() => NO_ADDRESS.into(),
            None => request.address.into(),
        }
    }

    /// What the visitors would share, if `request` counts under the `address` of a private proxy.
    #[inline]
    fn relay_of(&self, request: &RawRequest<'_>, address: &[u8], key: &[u8]) -> Option<Relay> {
        if !request.is_relayed_by(address, &self.trusted_proxies) {
            return None;
        }
        Some(if *address_key(address) == *key { Relay::AddressAndKey } else { Relay::Address })
    }

    /// Returns the name and the source of the key, if it has one, and of each attribute.
    pub fn sources(&self) -> impl Iterator<Item = (&str, &Source)> {
        let attributes = self.attributes.iter().map(|(name, source)| (name.as_str(), source));
        self.key.iter().map(|source| (KEY_FIELD, source)).chain(attributes)
    }
}

/// Whether a local proxy has named `address`, so that it may select a bucket but no exemption.
fn is_claimed(address: &[u8]) -> bool {
    address.len() > UNIX_PEER_PREFIX.len() && address.starts_with(UNIX_PEER_PREFIX.as_bytes())
}

fn single<'a>(name: &'a str, value: Cow<'a, [u8]>) -> Field<'a> {
    let mut field = Field::new(name);
    field.add(value);
    field
}

/// The key of a caller at `address`.
pub fn address_key(address: &[u8]) -> Cow<'_, [u8]> {
    // A bare IPv4 address has only one spelling.
    if address.iter().all(|byte| byte.is_ascii_digit() || *byte == b'.') || is_claimed(address) {
        return address.into();
    }
    let Some(Some(parsed)) = forwarded_addresses(address).next() else { return NO_ADDRESS.into() };
    let (first, prefix) = caller_network(parsed, IPV6_PREFIX);
    Network::new(first, prefix).expect("the prefix fits the family").to_string().into_bytes().into()
}
