//! Tests the relay over real sockets: addressing, blocked directions and link profiles.

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

use relay::{DirectionCounts, LinkProfile, Relay};

/// The receive timeout. Only a failing test reaches it.
const TIMEOUT: Duration = Duration::from_secs(9);

/// One socket per node, and a relay between them.
struct Ends {
    sockets: Vec<UdpSocket>,
    relay: Relay,
}

impl Ends {
    fn new(seed: u64, count: usize) -> Self {
        let sockets: Vec<_> = (0..count).map(|_| socket()).collect();
        let real: Vec<_> = sockets.iter().map(address_of).collect();
        let relay = Relay::start(seed, &real).expect("a relay");
        Self { sockets, relay }
    }

    fn send(&self, from: usize, to: usize, bytes: &[u8]) {
        self.sockets[from].send_to(bytes, self.relay.front(to)).expect("it is sent");
    }

    fn receive(&self, at: usize) -> (Vec<u8>, SocketAddr) {
        let mut buffer = [0; 2_000];
        let (length, source) = self.sockets[at].recv_from(&mut buffer).expect("a datagram arrives");
        (buffer[..length].to_vec(), source)
    }

    /// Receives numbered datagrams until the `end` marker.
    fn receive_numbers(&self, at: usize) -> Vec<u32> {
        let mut numbers = Vec::new();
        loop {
            let (bytes, _) = self.receive(at);
            match <[u8; 4]>::try_from(bytes.as_slice()) {
                Ok(number) => numbers.push(u32::from_be_bytes(number)),
                Err(_) => return numbers,
            }
        }
    }

    /// Sends `count` numbered datagrams and returns the numbers that arrived. Sends in batches, so
    /// that the socket buffers do not overflow.
    fn send_numbers(&self, from: usize, to: usize, count: u32, profile: LinkProfile) -> Vec<u32> {
        let mut arrived = Vec::new();
        for number in 0..count {
            self.relay.set_profile(from, to, profile);
            self.send(from, to, &number.to_be_bytes());
            if number % 50 == 49 {
                self.await_handled(from, to, u64::from(number) + 1 + u64::from(number / 50));
                self.relay.set_profile(from, to, LinkProfile::default());
                self.send(from, to, b"end");
                arrived.extend(self.receive_numbers(to));
            }
        }
        arrived
    }

    /// Waits until the relay has forwarded or dropped `count` datagrams.
    fn await_handled(&self, from: usize, to: usize, count: u64) {
        let decided = || {
            let counts = self.relay.counts(from, to);
            counts.forwarded - counts.duplicated + counts.lost + counts.blocked
        };
        while decided() < count {
            std::thread::yield_now();
        }
        assert_eq!(decided(), count);
    }
}

fn socket() -> UdpSocket {
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a socket");
    socket.set_read_timeout(Some(TIMEOUT)).expect("the timeout is valid");
    socket
}

fn address_of(socket: &UdpSocket) -> SocketAddr {
    socket.local_addr().expect("it is bound")
}

#[test]
fn datagrams_and_replies_come_from_the_front_of_the_sender() {
    let ends = Ends::new(1, 3);
    ends.send(0, 1, b"question");
    let (bytes, source) = ends.receive(1);
    assert_eq!((bytes.as_slice(), source), (&b"question"[..], ends.relay.front(0)));
    ends.sockets[1].send_to(b"answer", source).unwrap();
    let (bytes, source) = ends.receive(0);
    assert_eq!((bytes.as_slice(), source), (&b"answer"[..], ends.relay.front(1)));
    // A node that dials its own front reaches itself.
    ends.send(2, 2, b"me");
    assert_eq!(ends.receive(2), (b"me".to_vec(), ends.relay.front(2)));
    let once = |bytes| DirectionCounts { forwarded: 1, bytes, ..DirectionCounts::default() };
    assert_eq!((ends.relay.counts(0, 1), ends.relay.counts(1, 0)), (once(8), once(6)));
    assert_eq!(ends.relay.counts(0, 2), DirectionCounts::default());
}

#[test]
fn an_empty_and_a_large_datagram_pass_as_they_are() {
    let ends = Ends::new(1, 2);
    ends.send(0, 1, b"");
    assert_eq!(ends.receive(1).0, b"");
    let large = vec![7; 1_472];
    ends.send(0, 1, &large);
    assert_eq!(ends.receive(1).0, large);
}

#[test]
fn a_block_is_one_way_and_reversible() {
    let ends = Ends::new(1, 2);
    ends.relay.block(0, 1);
    ends.send(0, 1, b"unheard");
    ends.await_handled(0, 1, 1);
    ends.send(1, 0, b"heard");
    assert_eq!(ends.receive(0).0, b"heard");
    ends.relay.unblock(0, 1);
    ends.send(0, 1, b"again");
    assert_eq!(ends.receive(1).0, b"again");
    assert_eq!(ends.relay.counts(0, 1).blocked, 1);
    assert_eq!(ends.relay.counts(1, 0).blocked, 0);
}

#[test]
fn isolation_blocks_both_directions_of_one_node_only() {
    let ends = Ends::new(1, 3);
    ends.relay.isolate(2);
    for (from, to) in [(0, 2), (2, 0), (1, 2), (2, 1)] {
        ends.send(from, to, b"unheard");
        ends.await_handled(from, to, 1);
        assert_eq!(ends.relay.counts(from, to).blocked, 1);
    }
    for (from, to) in [(0, 1), (1, 0), (2, 2)] {
        ends.send(from, to, b"heard");
        assert_eq!(ends.receive(to).0, b"heard");
    }
    ends.relay.rejoin(2);
    for (from, to) in [(0, 2), (2, 0), (1, 2), (2, 1)] {
        ends.send(from, to, b"again");
        assert_eq!(ends.receive(to).0, b"again");
    }
}

#[test]
fn rejoining_keeps_other_isolations_and_blocks() {
    let ends = Ends::new(1, 4);
    ends.relay.isolate(2);
    ends.relay.isolate(3);
    ends.relay.block(3, 0);
    ends.relay.rejoin(3);
    for (from, to) in [(2, 3), (3, 2), (3, 0)] {
        ends.send(from, to, b"unheard");
        ends.await_handled(from, to, 1);
        assert_eq!(ends.relay.counts(from, to).blocked, 1, "{from} to {to}");
    }
    ends.send(0, 3, b"heard");
    assert_eq!(ends.receive(3).0, b"heard");
}

#[test]
fn a_datagram_from_an_unknown_source_is_dropped_and_counted() {
    let ends = Ends::new(1, 2);
    let stranger = socket();
    stranger.send_to(b"let me in", ends.relay.front(1)).unwrap();
    while ends.relay.unknown_sources() == 0 {
        std::thread::yield_now();
    }
    ends.send(0, 1, b"known");
    assert_eq!(ends.receive(1).0, b"known");
    assert_eq!(ends.relay.unknown_sources(), 1);
}

#[test]
fn loss_follows_the_seed_and_the_probability() {
    let profile = LinkProfile { loss_ppm: 200_000, ..LinkProfile::default() };
    let arrived = |seed| {
        let ends = Ends::new(seed, 2);
        let arrived = ends.send_numbers(0, 1, 2_000, profile);
        let lost = 2_000 - u64::try_from(arrived.len()).unwrap();
        assert_eq!(ends.relay.counts(0, 1).lost, lost);
        assert!(arrived.is_sorted());
        arrived
    };
    let first = arrived(7);
    assert_eq!(first, arrived(7));
    assert_ne!(first, arrived(8));
    // Six standard deviations.
    assert!((1_493..=1_707).contains(&first.len()), "{}", first.len());
}

#[test]
fn copies_follow_and_are_counted() {
    let ends = Ends::new(1, 2);
    let profile = LinkProfile { duplicate_ppm: 1_000_000, ..LinkProfile::default() };
    let arrived = ends.send_numbers(0, 1, 100, profile);
    let twice: Vec<_> = (0..100).flat_map(|number| [number, number]).collect();
    assert_eq!(arrived, twice);
    let counts = ends.relay.counts(0, 1);
    assert_eq!((counts.duplicated, counts.forwarded), (100, 202));
}

#[test]
fn only_reordering_changes_the_order() {
    let delay = Duration::from_millis(2);
    let jitter = LinkProfile { delay, jitter: delay, ..LinkProfile::default() };
    let ends = Ends::new(1, 2);
    let sent = (0..500).collect::<Vec<_>>();
    assert_eq!(ends.send_numbers(0, 1, 500, jitter), sent);
    assert_eq!(ends.relay.counts(0, 1).reordered, 0);
    let reordered = LinkProfile { delay, reorder_ppm: 200_000, ..LinkProfile::default() };
    let mut arrived = ends.send_numbers(1, 0, 500, reordered);
    assert!(!arrived.is_sorted());
    arrived.sort_unstable();
    assert_eq!(arrived, sent);
    assert!(ends.relay.counts(1, 0).reordered > 0);
}

/// An infinite delay fills the queue. The relay drops and counts the overflow, and can still stop.
#[test]
fn a_full_queue_drops_and_counts() {
    const CAPACITY: u64 = 16_384;
    let ends = Ends::new(1, 2);
    let stuck = LinkProfile { delay: Duration::MAX, ..LinkProfile::default() };
    ends.relay.set_profile(0, 1, stuck);
    let mut sent = 0;
    while ends.relay.counts(0, 1).overflowed == 0 {
        ends.send(0, 1, b"late");
        sent += 1;
    }
    assert!(sent > CAPACITY);
    assert_eq!(ends.relay.counts(0, 1).forwarded, 0);
    // The opposite direction has no delay, so it bypasses the queue.
    ends.send(1, 0, b"in time");
    assert_eq!(ends.receive(0).0, b"in time");
}

#[test]
fn a_relay_that_is_dropped_has_ended_its_threads_and_closed_its_fronts() {
    let ends = Ends::new(1, 3);
    let fronts = [0, 1, 2].map(|node| ends.relay.front(node));
    ends.relay.set_profile(0, 1, LinkProfile { delay: Duration::MAX, ..LinkProfile::default() });
    ends.send(0, 1, b"late");
    drop(ends.relay);
    for front in fronts {
        UdpSocket::bind(front).expect("the address is free");
    }
}

#[test]
fn invalid_address_lists_are_refused() {
    let refused = |addresses: &[&str]| {
        let real: Vec<SocketAddr> = addresses.iter().map(|it| it.parse().unwrap()).collect();
        Relay::start(1, &real).expect_err("it is refused").kind()
    };
    let invalid = io::ErrorKind::InvalidInput;
    assert_eq!(refused(&["127.0.0.1:1", "127.0.0.1:1"]), invalid);
    assert_eq!(refused(&["127.0.0.1:1", "[::1]:1"]), invalid);
    let many: Vec<_> = (1..=65).map(|port| format!("127.0.0.1:{port}")).collect();
    assert_eq!(refused(&many.iter().map(String::as_str).collect::<Vec<_>>()), invalid);
    assert!(Relay::start(1, &[]).is_ok());
}
