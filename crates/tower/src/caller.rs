//! Finds the address and the key of a request's caller.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use http::HeaderName;
use http::request::Parts;
use limiter::Network;
use limiter::internals::{caller_network, forwarded_addresses};

/// One customer usually has a whole network of this size, so its addresses share a key.
const IPV6_PREFIX: u8 = 64;

/// Proxies and HTTP/2 spread these lists over several lines, so honest callers repeat them.
const LIST_HEADERS: [&str; 3] = ["cookie", "forwarded", "x-forwarded-for"];

/// Where a request's key comes from.
#[derive(Clone)]
pub(crate) enum CallerKey {
    Address,
    Header(HeaderName),
    Function(Arc<KeyFunction>),
}

type KeyFunction = dyn Fn(&Parts) -> Option<Vec<u8>> + Send + Sync;

impl CallerKey {
    /// Returns the key, which is empty for an anonymous caller. Returns `None` if the key is the
    /// address and the server did not provide one.
    pub(crate) fn key(&self, request: &Parts, address: Option<IpAddr>) -> Option<Vec<u8>> {
        let key = match self {
            Self::Address => return address.map(address_key),
            Self::Header(name) => request.headers.get(name).map(|value| value.as_bytes().to_vec()),
            Self::Function(function) => function(request),
        };
        Some(key.unwrap_or_default())
    }

    /// Whether the lines of the key header differ. The application might then serve another key than
    /// the one that is counted.
    pub(crate) fn is_ambiguous(&self, request: &Parts) -> bool {
        let Self::Header(name) = self else { return false };
        let mut lines = request.headers.get_all(name).iter();
        let first = lines.next();
        lines.any(|line| Some(line) != first) && !LIST_HEADERS.contains(&name.as_str())
    }
}

impl fmt::Debug for CallerKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address => f.write_str("the address"),
            Self::Header(name) => write!(f, "the header `{name}`"),
            Self::Function(_) => f.write_str("a function"),
        }
    }
}

pub(crate) fn address_key(address: IpAddr) -> Vec<u8> {
    let (address, prefix) = caller_network(address, IPV6_PREFIX);
    Network::new(address, prefix).expect("the prefix fits the family").to_string().into_bytes()
}

/// The proxies whose forwarding header counts.
#[derive(Clone, Debug)]
pub(crate) struct TrustedProxies {
    pub(crate) header: HeaderName,
    pub(crate) networks: Vec<Network>,
}

impl TrustedProxies {
    /// Follows the header from `peer` towards the client, as long as a trusted proxy wrote the
    /// entry. The client can forge all entries beyond that.
    fn follow(&self, request: &Parts, peer: IpAddr) -> IpAddr {
        let lines = request.headers.get_all(&self.header).into_iter().rev();
        let mut entries = lines.flat_map(|line| forwarded_addresses(line.as_bytes()));
        let mut sender = peer;
        while self.networks.iter().any(|network| network.contains(sender))
            && let Some(Some(earlier)) = entries.next()
        {
            sender = earlier;
        }
        sender
    }
}

/// Returns the client's address, if the server provides that of its peer.
pub(crate) fn client_address(request: &Parts, proxies: Option<&TrustedProxies>) -> Option<IpAddr> {
    let peer = peer_address(request)?.ip().to_canonical();
    Some(proxies.map_or(peer, |proxies| proxies.follow(request, peer)))
}

fn peer_address(request: &Parts) -> Option<SocketAddr> {
    #[cfg(feature = "axum")]
    {
        use axum::extract::connect_info::{ConnectInfo, MockConnectInfo};
        let real = request.extensions.get().map(|ConnectInfo(address)| *address);
        let mock = || request.extensions.get().map(|MockConnectInfo(address)| *address);
        if let Some(address) = real.or_else(mock) {
            return Some(address);
        }
    }
    request.extensions.get().copied()
}
