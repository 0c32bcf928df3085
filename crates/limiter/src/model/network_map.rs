//! Finds the networks that contain an address, for lists, bans and selectors.

use std::net::IpAddr;

use hashbrown::HashMap;
use smallvec::SmallVec;

use super::network::Network;

/// A map from networks to values. An address costs one lookup for each prefix length in use.
#[derive(Clone, Debug, Default)]
pub(crate) struct NetworkMap<T> {
    values: HashMap<Network, T>,
    /// The prefix lengths in use for IPv4 and IPv6, longest first.
    prefixes: [SmallVec<[u8; 8]>; 2],
}

impl<T> NetworkMap<T> {
    /// Returns the previous value of `network`, if any.
    pub(crate) fn insert(&mut self, network: Network, value: T) -> Option<T> {
        let prefixes = &mut self.prefixes[usize::from(network.address.is_ipv6())];
        if let Err(at) = prefixes.binary_search_by(|it| network.prefix.cmp(it)) {
            prefixes.insert(at, network.prefix);
        }
        self.values.insert(network, value)
    }

    pub(crate) fn entries(&self) -> &HashMap<Network, T> {
        &self.values
    }

    /// The prefix length and value of each network that contains `address`, smallest network first.
    pub(crate) fn containing(&self, address: IpAddr) -> impl Iterator<Item = (u8, &T)> {
        self.prefixes[usize::from(address.is_ipv6())].iter().filter_map(move |prefix| {
            Some((*prefix, self.values.get(&Network::new(address, *prefix)?)?))
        })
    }
}

impl<T: Default> FromIterator<(Network, T)> for NetworkMap<T> {
    fn from_iter<I: IntoIterator<Item = (Network, T)>>(entries: I) -> Self {
        let mut map = Self::default();
        for (network, value) in entries {
            map.insert(network, value);
        }
        map
    }
}
