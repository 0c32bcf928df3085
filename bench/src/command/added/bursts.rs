//! Sends bursts alongside the steady load. Like a page load, a burst is several simultaneous
//! requests for a new key. The first requests use the node's share of the bucket. The node defers
//! the rest until its peers know of the demand.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bench::clock::{self, NS_PER_MS, NS_PER_S};
use bench::convert::to_usize;
use bench::error::BenchError;
use bench::keys::Keys;

use crate::traffic::{LoadTally, LoadTarget, Shape, SteadyClient, Until};

/// Requests of a burst.
pub(super) const AT_ONCE: u64 = 8;
/// The capacity of a burst's bucket. The bucket covers a burst, but a node's share does not. The
/// share is a third with two peers, and half of two thirds while one peer is missing.
pub(super) const UNITS: u64 = 15;
/// The interval between the starts of two bursts.
pub(super) const EVERY_NS: u64 = 50 * NS_PER_MS;
/// A rate so high that the requests of a burst are due together.
const AT_ONCE_PER_S: u64 = NS_PER_S;

/// Sends bursts until `stop` is set, for keys from `first_key` upwards. `pause` waits between
/// bursts.
///
/// # Errors
/// Fails if a request gets no response, or `pause` fails.
pub(super) fn send(
    target: &LoadTarget,
    first_key: u64,
    stop: &AtomicBool,
    mut pause: impl FnMut(Duration) -> Result<(), BenchError>,
) -> Result<LoadTally, BenchError> {
    let shape = Shape {
        connections: to_usize(AT_ONCE),
        window: 1,
        checks: 1,
        checks_per_s: Some(AT_ONCE_PER_S),
    };
    let mut client = SteadyClient::open(target, shape, Keys::runs(first_key, AT_ONCE))?;
    let mut sum = LoadTally::new();
    let mut due_ns = clock::now_ns();
    while !stop.load(Ordering::Relaxed) {
        sum.add(&client.run(Until::Sent(AT_ONCE))?);
        // After a late burst, skip the missed ones instead of catching up.
        due_ns = (due_ns + EVERY_NS).max(clock::now_ns());
        pause(Duration::from_nanos(due_ns - clock::now_ns().min(due_ns)))?;
    }
    Ok(sum)
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;
    use std::thread;

    use bench::generator::ServerAddress;

    use super::*;
    use crate::traffic::codec::{Codec, PageCodec};

    #[test]
    fn a_burst_exceeds_the_share_but_fits_the_bucket() {
        const { assert!(UNITS / 3 < AT_ONCE && UNITS * 2 / 3 / 2 < AT_ONCE) };
        const { assert!(UNITS * 2 / 3 > AT_ONCE) };
    }

    #[test]
    fn every_burst_uses_a_new_key() {
        let listener = TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let address = ServerAddress::Tcp(listener.local_addr().unwrap());
        let target = LoadTarget { address, codec: Codec::Get(PageCodec::new("/", false)) };
        let stop = AtomicBool::new(false);
        let mut bursts = 0;
        let (tally, mut keys) = thread::scope(|scope| {
            let serving: Vec<_> = (0..AT_ONCE)
                .map(|_| {
                    scope.spawn(|| {
                        let (stream, _) = listener.accept().unwrap();
                        let mut writer = stream.try_clone().unwrap();
                        let mut keys = Vec::new();
                        for line in BufReader::new(stream).lines().map_while(Result::ok) {
                            if let Some(key) = line.strip_prefix("X-Api-Key: ") {
                                keys.push(key.to_owned());
                                let response = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n";
                                writer.write_all(response).unwrap();
                            }
                        }
                        keys
                    })
                })
                .collect();
            let tally = send(&target, 5, &stop, |time| {
                bursts += 1;
                assert!(time.as_nanos() <= bursts * u128::from(EVERY_NS));
                stop.store(bursts == 2, Ordering::Relaxed);
                Ok(())
            });
            let keys = serving.into_iter().flat_map(|server| server.join().unwrap());
            (tally.unwrap(), keys.collect::<Vec<_>>())
        });
        assert_eq!((tally.answered, tally.allowed), (2 * AT_ONCE, 2 * AT_ONCE));
        keys.sort_unstable();
        let expected = [5, 6].map(|number| vec![format!("key:{number:016x}"); 8]).concat();
        assert_eq!(keys, expected);
    }
}
