//! The accounts of the strangers' budget, and the choice of whom to evict. It does no I/O.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use compact::SortedSet;
use tokio::sync::Notify;

use crate::node::labels::ListenerKind;

/// The most strangers of all listeners. It is twice a storm of a thousand reconnections.
const STRANGERS_MAX: usize = 2_048;
/// A younger stranger keeps its place, or nobody would get as far as a credential in a storm. This
/// covers three round trips between continents.
const GRACE_NS: u64 = 500_000_000;
/// A listener can always have one in this many places, so a flood of the others does not delay it.
const RESERVE_DIVISOR: usize = 32;
/// The most bytes that all strangers are charged with.
const BYTES_MAX: usize = 16 << 20;
/// No stranger is evicted for so few bytes. They suffice for a TLS handshake and a credential.
const SHARE_BYTES: usize = BYTES_MAX / STRANGERS_MAX;
/// No protocol buffers more of a stranger's traffic. Without this cap, the lasting connection of a
/// probe would exceed the budget by itself.
const TRAFFIC_BYTES_MAX: usize = 1 << 20;

/// The number of a stranger, in the order of arrival.
pub(super) type Arrival = u64;

#[derive(Debug, Default)]
pub(super) struct StrangerLedger {
    places: usize,
    last_arrival: Arrival,
    accounts: HashMap<Arrival, Account>,
    /// The strangers that are not evicted.
    by_listener: [Crowd; ListenerKind::ALL.len()],
    /// Those of them with more than [`SHARE_BYTES`].
    large: SortedSet<Arrival>,
    staying_bytes: usize,
    /// An evicted stranger keeps its memory until its task runs again.
    evicted_bytes: usize,
}

#[derive(Debug)]
struct Account {
    listener: ListenerKind,
    host: Option<IpAddr>,
    since_ns: u64,
    charge: Charge,
    is_evicted: bool,
    on_eviction: Arc<Notify>,
}

/// An estimate of the memory that a stranger has added to that of an idle connection.
#[derive(Debug, Default)]
pub(super) struct Charge {
    /// All that it has sent and been sent, because any of that may still be in a buffer.
    pub(super) traffic_bytes: usize,
    /// What a protocol keeps for it besides.
    pub(super) held_bytes: usize,
}

impl Charge {
    fn bytes(&self) -> usize {
        self.traffic_bytes.min(TRAFFIC_BYTES_MAX) + self.held_bytes
    }
}

impl StrangerLedger {
    /// Strangers get at most a quarter of the process's `open_files_max`.
    pub(super) fn new(open_files_max: usize) -> Self {
        let places = (open_files_max / 4).clamp(RESERVE_DIVISOR, STRANGERS_MAX);
        Self { places, ..Self::default() }
    }

    /// Whether `listener` should accept another stranger now.
    pub(super) fn has_room(&self, now_ns: u64, listener: ListenerKind) -> bool {
        !self.is_full()
            || self.by_listener[listener as usize].len < self.places / RESERVE_DIVISOR
            || self.next_to_make_room(now_ns).is_some()
    }

    /// Opens an account. If all places are taken, an older stranger is evicted.
    pub(super) fn enter(
        &mut self,
        now_ns: u64,
        listener: ListenerKind,
        host: Option<IpAddr>,
        on_eviction: Arc<Notify>,
    ) -> Arrival {
        while self.is_full()
            && let Some(oldest) = self.next_to_make_room(now_ns)
        {
            self.evict(oldest);
        }
        self.last_arrival += 1;
        let charge = Charge::default();
        let account =
            Account { listener, host, since_ns: now_ns, charge, is_evicted: false, on_eviction };
        self.accounts.insert(self.last_arrival, account);
        self.by_listener[listener as usize].change(host, |it| it.insert(self.last_arrival));
        self.last_arrival
    }

    /// Changes a charge, unless its account is closed. Beyond the budget, the oldest of the large
    /// strangers are evicted. To evict the largest would hit a caller with a long first request.
    pub(super) fn charge(&mut self, arrival: Arrival, change: impl FnOnce(&mut Charge)) {
        let Some(account) = self.accounts.get_mut(&arrival) else { return };
        let total =
            if account.is_evicted { &mut self.evicted_bytes } else { &mut self.staying_bytes };
        *total -= account.charge.bytes();
        change(&mut account.charge);
        *total += account.charge.bytes();
        if account.is_evicted || account.charge.bytes() <= SHARE_BYTES {
            self.large.remove(&arrival);
        } else if self.evicted_bytes > BYTES_MAX {
            // Strangers grow faster than the evicted ones leave. This one runs, so it leaves at once.
            self.evict(arrival);
        } else {
            self.large.insert(arrival);
        }
        while self.staying_bytes > BYTES_MAX
            && let Some(&oldest) = self.large.first()
        {
            self.evict(oldest);
        }
    }

    /// Closes the account of a connection that has ended, or has turned out to be a caller's.
    pub(super) fn leave(&mut self, arrival: Arrival) {
        self.charge(arrival, |charge| *charge = Charge::default());
        if let Some(account) = self.accounts.remove(&arrival) {
            self.by_listener[account.listener as usize]
                .change(account.host, |it| it.remove(&arrival));
        }
    }

    pub(super) fn is_evicted(&self, arrival: Arrival) -> bool {
        self.accounts.get(&arrival).is_some_and(|it| it.is_evicted)
    }

    fn is_full(&self) -> bool {
        self.by_listener.iter().map(|it| it.len).sum::<usize>() >= self.places
    }

    /// The oldest stranger of the busiest host at the busiest listener, once it has had its time. A flood
    /// thus evicts its own connections, however long it delays the handshake of a caller.
    fn next_to_make_room(&self, now_ns: u64) -> Option<Arrival> {
        let (_, Reverse(oldest)) = self.by_listener.iter().max_by_key(|it| it.len)?.ranks.last()?;
        (now_ns.saturating_sub(self.accounts[oldest].since_ns) >= GRACE_NS).then_some(*oldest)
    }

    fn evict(&mut self, arrival: Arrival) {
        let account = self.accounts.get_mut(&arrival).expect("a listed stranger has an account");
        self.by_listener[account.listener as usize].change(account.host, |it| it.remove(&arrival));
        self.large.remove(&arrival);
        self.staying_bytes -= account.charge.bytes();
        self.evicted_bytes += account.charge.bytes();
        account.is_evicted = true;
        account.on_eviction.notify_one();
    }
}

/// The strangers at one listener.
#[derive(Debug, Default)]
struct Crowd {
    len: usize,
    by_host: HashMap<Option<IpAddr>, SortedSet<Arrival>>,
    /// For each host, the number of its strangers and the oldest of them.
    ranks: SortedSet<(usize, Reverse<Arrival>)>,
}

impl Crowd {
    fn change(
        &mut self,
        host: Option<IpAddr>,
        change: impl FnOnce(&mut SortedSet<Arrival>) -> bool,
    ) {
        let mut arrivals = self.by_host.remove(&host).unwrap_or_default();
        if let Some(&oldest) = arrivals.first() {
            self.len -= arrivals.len();
            self.ranks.remove(&(arrivals.len(), Reverse(oldest)));
        }
        change(&mut arrivals);
        if let Some(&oldest) = arrivals.first() {
            self.len += arrivals.len();
            self.ranks.insert((arrivals.len(), Reverse(oldest)));
            self.by_host.insert(host, arrivals);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::ListenerKind::{Http, Redis};
    use super::*;

    fn enter(ledger: &mut StrangerLedger, listener: ListenerKind, bytes: usize) -> Arrival {
        let arrival = ledger.enter(0, listener, None, Arc::default());
        ledger.charge(arrival, |it| it.traffic_bytes += bytes);
        arrival
    }

    fn evicted(ledger: &StrangerLedger) -> Vec<Arrival> {
        (1..=ledger.last_arrival).filter(|it| ledger.is_evicted(*it)).collect()
    }

    /// Fills the places that `listener` may take at once, and returns their number.
    fn flood(ledger: &mut StrangerLedger, listener: ListenerKind) -> usize {
        let next = || ledger.has_room(0, listener).then(|| enter(ledger, listener, SHARE_BYTES));
        std::iter::from_fn(next).take(2 * STRANGERS_MAX).count()
    }

    #[test]
    fn a_storm_waits_instead_of_evicting_and_leaves_other_listeners_their_reserve() {
        let mut ledger = StrangerLedger::new(usize::MAX);
        assert_eq!(flood(&mut ledger, Http), STRANGERS_MAX);
        assert_eq!(flood(&mut ledger, Redis), STRANGERS_MAX / RESERVE_DIVISOR);
        assert!(evicted(&ledger).is_empty());
        assert!(!ledger.has_room(GRACE_NS - 1, Http));
        assert!(ledger.has_room(GRACE_NS, Http));
    }

    #[test]
    fn the_oldest_of_the_busiest_host_and_listener_makes_room() {
        let mut ledger = StrangerLedger::new(1_024);
        enter(&mut ledger, Redis, 0);
        ledger.enter(0, Http, Some([10, 0, 0, 1].into()), Arc::default());
        let oldest = enter(&mut ledger, Http, 0);
        assert_eq!(flood(&mut ledger, Http), 253);
        ledger.enter(GRACE_NS, Redis, None, Arc::default());
        assert_eq!(evicted(&ledger), [oldest]);
    }

    #[test]
    fn a_long_request_evicts_neither_itself_nor_a_quiet_stranger() {
        let mut ledger = StrangerLedger::new(usize::MAX);
        enter(&mut ledger, Redis, 0);
        let large: Vec<_> = (0..512).map(|_| enter(&mut ledger, Redis, BYTES_MAX / 512)).collect();
        enter(&mut ledger, Http, BYTES_MAX / 256);
        assert_eq!(evicted(&ledger), large[..2]);
    }

    #[test]
    fn a_stranger_cannot_grow_while_the_evicted_fill_a_second_budget() {
        let mut ledger = StrangerLedger::new(usize::MAX);
        let all: Vec<_> = (0..34).map(|_| enter(&mut ledger, Http, BYTES_MAX / 16)).collect();
        assert_eq!(evicted(&ledger), [&all[..17], &all[33..]].concat());
        all.into_iter().for_each(|it| ledger.leave(it));
        assert_eq!([ledger.staying_bytes, ledger.evicted_bytes, ledger.large.len()], [0; 3]);
        assert_eq!(flood(&mut ledger, Http), STRANGERS_MAX);
    }

    #[test]
    fn a_lasting_probe_does_not_use_up_the_budget() {
        let mut ledger = StrangerLedger::new(usize::MAX);
        enter(&mut ledger, Http, 10 * BYTES_MAX);
        assert!(evicted(&ledger).is_empty());
    }
}
