//! Remembers where members left cleanly, so that silence at those addresses raises no alarm.

use std::net::SocketAddr;

use compact::SortedMap;

/// Every member of the largest cluster, in both address families. Beyond that, the address that
/// `peers` has not listed for the longest time makes room.
pub(super) const DEPARTURES_MAX: usize = 2 * limiter::internals::MEMBERS_MAX;

/// How long a departure outlasts its address in `peers`. Other nodes may get older answers from
/// DNS, but an address that returns much later belongs to a new host.
const UNLISTED_NS: u64 = 120_000_000_000;

/// How long a departure excuses a listed address. That is ample for a reboot, and for DNS to catch up.
/// A host that stays away longer has probably failed to start again.
const EXCUSED_NS: u64 = 900_000_000_000;

#[derive(Debug, Default)]
pub(super) struct Departures(SortedMap<SocketAddr, Departure>);

#[derive(Debug)]
struct Departure {
    node: String,
    /// `None` once the excuse has ended. The departure stays, so that peers cannot renew it.
    excused_until_ns: Option<u64>,
    expires_ns: u64,
}

impl Departures {
    pub(super) fn add(&mut self, now_ns: u64, address: SocketAddr, node: &str) {
        let departure = Departure {
            node: node.to_owned(),
            excused_until_ns: Some(now_ns + EXCUSED_NS),
            expires_ns: now_ns + UNLISTED_NS,
        };
        self.0.insert(address, departure);
        if self.0.len() > DEPARTURES_MAX
            && let Some((&oldest, _)) = self.0.iter().min_by_key(|(_, it)| it.expires_ns)
        {
            self.0.remove(&oldest);
        }
    }

    /// Drops the departures whose addresses `peers` has not listed for a while.
    pub(super) fn expire(&mut self, now_ns: u64, is_listed: impl Fn(SocketAddr) -> bool) {
        self.0.retain(|address, departure| {
            departure.excused_until_ns.take_if(|until_ns| now_ns >= *until_ns);
            if is_listed(*address) {
                departure.expires_ns = now_ns + UNLISTED_NS;
            }
            now_ns < departure.expires_ns
        });
    }

    pub(super) fn retain(&mut self, holds: impl Fn(SocketAddr, &str) -> bool) {
        self.0.retain(|address, departure| holds(*address, &departure.node));
    }

    pub(super) fn contains(&self, address: SocketAddr) -> bool {
        self.0.contains_key(&address)
    }

    /// Returns the member that left `address`, while that is an excuse.
    pub(super) fn node_at(&self, address: SocketAddr) -> Option<&str> {
        let departure = self.0.get(&address)?;
        departure.excused_until_ns.map(|_| departure.node.as_str())
    }

    pub(super) fn to_names(&self) -> SortedMap<SocketAddr, String> {
        self.0
            .keys()
            .filter_map(|&address| Some((address, self.node_at(address)?.to_owned())))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    #[test]
    fn a_departure_lasts_while_its_address_is_listed_and_a_little_longer() {
        let mut departures = Departures::default();
        departures.add(0, address(1), "a");
        departures.expire(2 * UNLISTED_NS, |_| true);
        departures.expire(3 * UNLISTED_NS - 1, |_| false);
        assert_eq!(departures.node_at(address(1)), Some("a"));
        departures.expire(3 * UNLISTED_NS, |_| false);
        assert_eq!(departures.node_at(address(1)), None);
    }

    #[test]
    fn a_listed_host_that_stays_away_loses_its_excuse() {
        let mut departures = Departures::default();
        departures.add(0, address(1), "a");
        departures.expire(EXCUSED_NS, |_| true);
        assert_eq!(departures.node_at(address(1)), None);
        assert!(departures.contains(address(1)) && departures.to_names().is_empty());
    }

    #[test]
    fn the_oldest_departure_makes_room() {
        let mut departures = Departures::default();
        (0..200).for_each(|port| departures.add(port.into(), address(port), "a"));
        assert_eq!(departures.to_names().len(), DEPARTURES_MAX);
        assert_eq!(departures.node_at(address(0)), None);
    }
}
