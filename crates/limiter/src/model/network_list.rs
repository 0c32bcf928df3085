//! The networks of a selector. A list may have millions of them, so all its users share one copy.

use std::net::IpAddr;
use std::sync::Arc;

use super::network::{InvalidNetwork, Network};
use super::network_map::NetworkMap;

/// A set of networks, ready for lookups. Its clones share their memory, also within a plan.
#[derive(Clone, Debug)]
pub struct NetworkList(Arc<Contents>);

#[derive(Debug)]
struct Contents {
    sorted: Box<[Network]>,
    map: NetworkMap<()>,
    /// The lowest address as text, which an example of a request can borrow.
    first_address: String,
    /// The fields of a network are public, so an entry may be no valid one.
    fault: Option<InvalidNetwork>,
}

impl NetworkList {
    pub(crate) fn as_slice(&self) -> &[Network] {
        &self.0.sorted
    }

    /// Equal for the clones of one list, and for no other list that is alive.
    pub(crate) fn id(&self) -> usize {
        Arc::as_ptr(&self.0).addr()
    }
}

impl FromIterator<Network> for NetworkList {
    fn from_iter<I: IntoIterator<Item = Network>>(networks: I) -> Self {
        let mut sorted: Vec<Network> = networks.into_iter().collect();
        let mut fault = None;
        for odd in sorted.iter_mut().filter(|it| Network::new(it.address, it.prefix) != Some(**it))
        {
            match format!("{}/{}", odd.address, odd.prefix).parse() {
                Ok(normal) => *odd = normal,
                Err(error) => fault = Some(error),
            }
        }
        sorted.sort_unstable();
        sorted.dedup();
        let map = sorted.iter().map(|network| (*network, ())).collect();
        let first_address = sorted.first().map(|it| it.address.to_string()).unwrap_or_default();
        Self(Arc::new(Contents { sorted: sorted.into(), map, first_address, fault }))
    }
}

/// The union of some lists, none of which is empty.
#[derive(Clone, Debug, Default)]
pub struct Networks(Vec<NetworkList>);

impl Networks {
    pub(crate) fn add(&mut self, list: NetworkList) {
        if !list.as_slice().is_empty() && self.0.iter().all(|it| it.id() != list.id()) {
            self.0.push(list);
        }
    }

    pub(crate) fn lists(&self) -> &[NetworkList] {
        &self.0
    }

    /// Returns whether there is no network, and so no condition.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the number of entries. A network counts once for each list that has it.
    pub fn entries_len(&self) -> usize {
        self.0.iter().map(|list| list.as_slice().len()).sum()
    }

    /// Returns each network once, in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = Network> + Clone + use<'_> {
        let mut rests: Vec<&[Network]> = self.0.iter().map(NetworkList::as_slice).collect();
        std::iter::from_fn(move || {
            let lowest = *rests.iter().filter_map(|rest| rest.first()).min()?;
            for rest in &mut rests {
                *rest = rest.strip_prefix(&[lowest]).unwrap_or(rest);
            }
            Some(lowest)
        })
    }

    pub(crate) fn fault(&self) -> Option<&InvalidNetwork> {
        self.0.iter().find_map(|list| list.0.fault.as_ref())
    }

    /// Whether `network` itself is an entry.
    pub(crate) fn has(&self, network: Network) -> bool {
        self.0.iter().any(|list| list.0.map.entries().contains_key(&network))
    }

    pub(crate) fn contains(&self, address: IpAddr) -> bool {
        self.0.iter().any(|list| list.0.map.containing(address).next().is_some())
    }

    /// The prefix length of the smallest network that contains `address`.
    pub(crate) fn longest_prefix(&self, address: IpAddr) -> Option<u8> {
        let smallest = self.0.iter().filter_map(|list| list.0.map.containing(address).next());
        smallest.map(|(prefix, ())| prefix).max()
    }

    /// Whether some address is in both.
    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        self.iter().any(|it| other.contains(it.address))
            || other.iter().any(|it| self.contains(it.address))
    }

    pub(crate) fn first_address(&self) -> Option<&str> {
        let lowest = self.0.iter().min_by_key(|list| list.as_slice()[0])?;
        Some(&lowest.0.first_address)
    }
}

impl PartialEq for Networks {
    fn eq(&self, other: &Self) -> bool {
        let are_clones = self.0.iter().map(NetworkList::id).eq(other.0.iter().map(NetworkList::id));
        are_clones || self.iter().eq(other.iter())
    }
}

impl Eq for Networks {}
