//! Finds the address and the key of a request's caller.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use http::request::Parts;
use http::{HeaderName, HeaderValue};
use limiter::Network;
use limiter::internals::{UNIX_PEER_PREFIX, caller_network, forwarded_addresses};
use wire::forwarded::middleware_key;

/// One customer usually has a whole network of this size, so its addresses share a key.
const IPV6_PREFIX: u8 = 64;

const FORWARDED_FOR: &str = "x-forwarded-for";

/// Where a request's key comes from.
#[derive(Clone)]
pub(crate) enum CallerKey {
    Address,
    Header(HeaderName),
    Function(Arc<KeyFunction>),
}

type KeyFunction = dyn Fn(&Parts) -> Option<Vec<u8>> + Send + Sync;

impl CallerKey {
    /// Returns the key, which is empty if the request or the options have none. Returns `None` if an
    /// application could read two keys from the header, and so might serve another than the counted one.
    pub(crate) fn key(&self, request: &Parts) -> Option<Vec<u8>> {
        match self {
            Self::Address => Some(Vec::new()),
            Self::Header(name) => {
                let lines = request.headers.get_all(name).into_iter().map(HeaderValue::as_bytes);
                middleware_key(name.as_str(), lines).ok().map(Vec::from)
            }
            Self::Function(function) => Some(function(request).unwrap_or_default()),
        }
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

/// Where a request comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallerAddress {
    /// The peer, or the caller that a trusted proxy has named.
    Known(IpAddr),
    /// The caller that a local proxy has named. It must get no exemption.
    Claimed(IpAddr),
}

impl CallerAddress {
    pub(crate) fn to_key(self) -> Vec<u8> {
        let (tag, address) = match self {
            Self::Known(address) => ("", address),
            Self::Claimed(address) => (UNIX_PEER_PREFIX, address),
        };
        let (address, prefix) = caller_network(address, IPV6_PREFIX);
        let network = Network::new(address, prefix).expect("the prefix fits the family");
        format!("{tag}{network}").into_bytes()
    }

    pub(crate) fn to_attribute(self) -> Vec<u8> {
        match self {
            Self::Known(address) => address.to_string().into_bytes(),
            Self::Claimed(_) => self.to_key(),
        }
    }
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
        let mut entries = senders(request, &self.header);
        let mut sender = peer;
        while self.networks.iter().any(|network| network.contains(sender))
            && let Some(Some(earlier)) = entries.next()
        {
            sender = earlier;
        }
        sender
    }
}

/// The server has put no peer into the request's extensions.
pub(crate) struct UnknownPeer;

/// Returns the client's address. A peer on a unix socket has none, unless it forwards one.
pub(crate) fn client_address(
    request: &Parts,
    proxies: Option<&TrustedProxies>,
) -> Result<Option<CallerAddress>, UnknownPeer> {
    let default = const { HeaderName::from_static(FORWARDED_FOR) };
    let header = proxies.map_or(&default, |proxies| &proxies.header);
    let named = || senders(request, header).next().flatten();
    let Some(peer) = peer::<SocketAddr>(request) else {
        peer::<tokio::net::unix::SocketAddr>(request).ok_or(UnknownPeer)?;
        return Ok(named().map(CallerAddress::Claimed));
    };
    let peer = peer.ip().to_canonical();
    Ok(Some(match proxies {
        Some(proxies) => CallerAddress::Known(proxies.follow(request, peer)),
        None if peer.is_loopback()
            && let Some(named) = named().filter(|it| *it != peer) =>
        {
            CallerAddress::Claimed(named)
        }
        None => CallerAddress::Known(peer),
    }))
}

/// The entries of a forwarding header, the nearest first.
fn senders(request: &Parts, header: &HeaderName) -> impl Iterator<Item = Option<IpAddr>> {
    let lines = request.headers.get_all(header).into_iter().rev();
    lines.flat_map(|line| forwarded_addresses(line.as_bytes()))
}

fn peer<A: Send + Sync + 'static>(request: &Parts) -> Option<&A> {
    #[cfg(feature = "axum")]
    {
        use axum::extract::connect_info::{ConnectInfo, MockConnectInfo};
        let real = request.extensions.get::<ConnectInfo<A>>().map(|it| &it.0);
        let mock = || request.extensions.get::<MockConnectInfo<A>>().map(|it| &it.0);
        if let Some(address) = real.or_else(mock) {
            return Some(address);
        }
    }
    request.extensions.get()
}
