//! The clients of the soak. They only record their answers.

use std::iter::repeat_with;
use std::time::Duration;

use limiter::Op;
use rng::Rng;
use testkit::{Listener, Node, NodeClient, Stopwatch, Traffic, check, frame_of};

/// The burst of the last three limits.
pub(super) const UNITS: u64 = 100;
pub(super) const LIMITS: &str = "\
    [[limit]]\nname = 'login'\noverdraft = 0\nendpoint = '/login'\nrate = '5/15m'\n\
    [[limit]]\nname = 'burst'\noverdraft = 0\nendpoint = '/burst'\nrate = '10/s'\n\
    [[limit]]\nname = 'known'\noverdraft = 0\nendpoint = '/known'\nrate = '100/365d'\n\
    [[limit]]\nname = 'contended'\noverdraft = 0\nendpoint = '/contended'\nrate = '100/365d'\n\
    [[limit]]\nname = 'flood'\noverdraft = 0\nendpoint = '/flood'\nrate = '100/365d'\n";
/// No fault has this period, so the floods meet each of its phases.
pub(super) const FLOOD_EVERY_MS: u64 = 1_730;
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

/// The clients of one spell.
pub(super) struct Clients {
    /// It runs for the whole soak, and names the flooding keys.
    clock: Stopwatch,
    known_keys: u64,
    /// Each result says whether it comes from the sick node.
    traffic: Traffic<(bool, Vec<Exchange>)>,
}

impl Clients {
    pub(super) fn new(clock: Stopwatch, known_keys: u64) -> Self {
        Self { clock, known_keys, traffic: Traffic::new(clock) }
    }

    /// Sends about five frames a second to `node`, all within their limits.
    pub(super) fn send_honestly(&mut self, node: &Node, is_sick: bool, mut rng: Rng) {
        let Self { clock, known_keys, .. } = *self;
        let known_per_frame = known_keys.div_ceil(15_000).min(wire::CHECKS_MAX as u64);
        let mut timing = rng.fork(1);
        let pauses = repeat_with(move || Duration::from_micros(timing.below(400_000)));
        self.add(node, is_sick, pauses, move || {
            let new_key = rng.below(u64::MAX);
            let is_calm = clock.elapsed_ms() % FLOOD_EVERY_MS >= FLOOD_LASTS_MS;
            vec![match rng.below(8) {
                0..4 if is_calm => (Caller::Login, vec![new_key]),
                4 if is_calm => (Caller::Burst, vec![new_key; 4]),
                _ => (Caller::Known, (0..known_per_frame).map(|_| rng.below(known_keys)).collect()),
            }]
        });
    }

    /// Uses new keys at `node`, at the same moments as the clients of all other nodes.
    pub(super) fn flood(&mut self, node: &Node, is_sick: bool) {
        let clock = self.clock;
        let pauses_ms = repeat_with(move || FLOOD_EVERY_MS - clock.elapsed_ms() % FLOOD_EVERY_MS);
        self.add(node, is_sick, pauses_ms.map(Duration::from_millis), move || {
            let key = clock.elapsed_ms() / FLOOD_EVERY_MS;
            let frames = [(Caller::Flood, 25), (Caller::Flood, 25), (Caller::Contended, 10)];
            frames.map(|(caller, checks)| (caller, vec![key; checks])).into()
        });
    }

    /// Sends `frames` after each pause, until the node fails to answer.
    fn add(
        &mut self,
        node: &Node,
        is_sick: bool,
        pauses: impl Iterator<Item = Duration> + Send + 'static,
        mut frames: impl FnMut() -> Vec<(Caller, Vec<u64>)> + Send + 'static,
    ) {
        let mut connection = Some(node.client(Listener::Stream));
        self.traffic.add_client(pauses, move || {
            let client = connection.as_mut()?;
            let exchanges: Vec<_> =
                frames().into_iter().map(|(caller, keys)| caller.exchange(client, keys)).collect();
            connection.take_if(|_| exchanges.iter().any(|it| it.passed.is_none()));
            Some((is_sick, exchanges))
        });
    }

    /// Returns the exchanges of the healthy nodes, and those of the sick one.
    pub(super) fn stop(self) -> [Vec<Exchange>; 2] {
        let mut all = [Vec::new(), Vec::new()];
        for (is_sick, exchanges) in self.traffic.stop().into_iter().flatten().map(|it| it.result) {
            all[usize::from(is_sick)].extend(exchanges);
        }
        all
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
