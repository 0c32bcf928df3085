//! The clients of the soak. They only record their answers.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use limiter::Op;
use rng::Rng;
use testkit::{NodeClient, Stopwatch, check, frame_of, pause};

/// The burst of the last three limits.
pub(super) const UNITS: u64 = 100;
pub(super) const LIMITS: &str = "\
    [[limit]]\nname = 'login'\nendpoint = '/login'\nrate = '5/15m'\n\
    [[limit]]\nname = 'burst'\nendpoint = '/burst'\nrate = '10/s'\n\
    [[limit]]\nname = 'known'\nendpoint = '/known'\nrate = '100/365d'\n\
    [[limit]]\nname = 'contended'\nendpoint = '/contended'\nrate = '100/365d'\n\
    [[limit]]\nname = 'flood'\nendpoint = '/flood'\nrate = '100/365d'\n";
/// No fault has this period, so the floods meet each of its phases.
const FLOOD_EVERY_MS: u64 = 1_730;
/// A flood makes eight nodes on two CPUs late for a moment. No login or burst starts that soon
/// after one, or their denials would measure the machine.
const FLOOD_LASTS_MS: u64 = 300;

/// A kind of client. Each has its own limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Caller {
    Login,
    Burst,
    /// One of the keys that the soak has loaded.
    Known,
    /// It spends most of its limit at all nodes at once, so they must ask each other.
    Contended,
    Flood,
}

/// One frame of checks.
pub(super) struct Exchange {
    pub(super) caller: Caller,
    pub(super) keys: Vec<u64>,
    /// Whether each check passed. `None` means that no answer came.
    pub(super) passed: Option<Vec<bool>>,
    pub(super) latency: Duration,
}

/// What the clients of one spell share.
pub(super) struct Traffic {
    /// It runs for the whole soak, and names the flooding keys.
    pub(super) clock: Stopwatch,
    pub(super) known_keys: u64,
    pub(super) is_over: AtomicBool,
}

impl Traffic {
    /// Sends about five frames a second to one node, all within their limits.
    pub(super) fn send_honestly(&self, mut client: NodeClient, mut rng: Rng) -> Vec<Exchange> {
        let known_per_frame = self.known_keys.div_ceil(15_000).min(wire::CHECKS_MAX as u64);
        self.repeat(|| {
            pause(Duration::from_micros(rng.below(400_000)));
            let new_key = rng.below(u64::MAX);
            let is_calm = self.clock.elapsed_ms() % FLOOD_EVERY_MS >= FLOOD_LASTS_MS;
            vec![match rng.below(8) {
                0..4 if is_calm => Caller::Login.exchange(&mut client, vec![new_key]),
                4 if is_calm => Caller::Burst.exchange(&mut client, vec![new_key; 4]),
                _ => {
                    let keys = (0..known_per_frame).map(|_| rng.below(self.known_keys));
                    Caller::Known.exchange(&mut client, keys.collect())
                }
            }]
        })
    }

    /// Uses new keys at one node, at the same moments as the clients of all other nodes.
    pub(super) fn flood(&self, mut client: NodeClient) -> Vec<Exchange> {
        self.repeat(|| {
            let now_ms = self.clock.elapsed_ms();
            let key = now_ms / FLOOD_EVERY_MS + 1;
            pause(Duration::from_millis(key * FLOOD_EVERY_MS - now_ms));
            if self.is_over.load(Ordering::Relaxed) {
                return Vec::new();
            }
            let frames = [(Caller::Flood, 25), (Caller::Flood, 25), (Caller::Contended, 10)];
            frames.map(|(caller, checks)| caller.exchange(&mut client, vec![key; checks])).into()
        })
    }

    /// Calls `send` until the spell is over or the node fails to answer.
    fn repeat(&self, mut send: impl FnMut() -> Vec<Exchange>) -> Vec<Exchange> {
        let mut exchanges: Vec<Exchange> = Vec::new();
        while !self.is_over.load(Ordering::Relaxed)
            && exchanges.last().is_none_or(|it| it.passed.is_some())
        {
            exchanges.extend(send());
        }
        exchanges
    }
}

impl Caller {
    fn exchange(self, client: &mut NodeClient, keys: Vec<u64>) -> Exchange {
        let frame = self.frame(Op::Check, &keys);
        let clock = Stopwatch::start();
        let passed = ask(client, &frame, |it| it.allowed);
        Exchange { caller: self, keys, passed, latency: clock.elapsed() }
    }

    /// Encodes one request with the default wait for each key.
    pub(super) fn frame(self, op: Op, keys: &[u64]) -> Vec<u8> {
        let endpoint = format!("/{self:?}").to_lowercase();
        let keys: Vec<_> = keys.iter().map(u64::to_string).collect();
        frame_of(1, &keys.iter().map(|key| check(&endpoint, key).with_op(op)).collect::<Vec<_>>())
    }
}

/// Sends `frame`, and reads a field of each answer. Returns `None` unless all are decisions.
pub(super) fn ask<T>(
    client: &mut NodeClient,
    frame: &[u8],
    field: fn(&wire::DecodedAnswer<'_>) -> T,
) -> Option<Vec<T>> {
    client.send(frame).ok()?;
    let bytes = client.receive().ok()?;
    let Ok(wire::ServerFrame::Reply(reply)) = wire::decode_reply(&bytes) else { return None };
    reply.answers().map(|it| it.ok().as_ref().map(field)).collect()
}
