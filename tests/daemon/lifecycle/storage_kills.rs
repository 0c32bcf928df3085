//! Kills a node at random moments and damages its newest write. The store must always open, with at
//! most the stated loss.

use std::fs;
use std::path::Path;
use std::time::Duration;

use limiter::{Op, Request};
use rng::Rng;
use testkit::time::unix_ms;
use testkit::{Config, Fixture, Listener, Node, Stopwatch, check, pause, process};

use super::storage::{STORAGE, files};

/// The keys of the load. There are enough for the journal to rewrite itself every few steps.
const KEYS: usize = 20_000;
/// The keys of one frame. The first is a probe, whose usage the test follows.
const FRAME_KEYS: usize = 200;
/// A crash may lose the usage of this time.
const LOSS_MAX: Duration = Duration::from_secs(2);
/// Longer than the loss, so that some lives must leave something.
const LIFE_MS_MAX: u64 = 2_600;

#[test]
fn four_kills_lose_at_most_two_seconds_each() {
    // All tests share the machine, so a step of the journal can be late.
    kill_repeatedly(4, unix_ms(), LOSS_MAX + Duration::from_millis(300));
}

#[test]
#[ignore = "takes minutes: scripts/long kills"]
fn a_thousand_kills_lose_at_most_two_seconds_each() {
    const NODES: u64 = 10;
    let seed = unix_ms();
    let losses: Vec<_> = std::thread::scope(|scope| {
        let kill =
            |node| scope.spawn(move || kill_repeatedly(1_000 / NODES, seed + node, LOSS_MAX));
        let threads: Vec<_> = (0..NODES).map(kill).collect();
        threads.into_iter().map(|thread| thread.join().expect("no failure")).collect()
    });
    process::report(&format!("1,000 kills; the longest loss was {:?}", losses.iter().max()));
}

/// Returns the age of the oldest check that a kill has lost.
fn kill_repeatedly(kills: u64, seed: u64, loss_max: Duration) -> Duration {
    process::report(&format!("seed {seed}"));
    let limit = "[[limit]]\nname = \"l\"\nrate = \"1/30d\"\nburst = 1000\n";
    let fixture = Fixture::new(&Config::new(&format!("{STORAGE}{limit}")));
    let keys: Vec<_> = (0..KEYS).map(|key| key.to_string()).collect();
    let frames: Vec<Vec<_>> = keys
        .chunks(FRAME_KEYS)
        .map(|keys| keys.iter().map(|key| check("", key)).collect())
        .collect();
    let (mut rng, mut longest) = (Rng::new(seed), Duration::ZERO);
    let mut node = fixture.start();
    for kill in 0..kills {
        // Only a life that outlasts the permitted loss shows that anything is stored.
        let life_ms = if kill == 0 { LIFE_MS_MAX } else { rng.below(LIFE_MS_MAX) };
        let (before, life) = (used(&node, &frames), Duration::from_millis(life_ms));
        let (clock, mut client) = (Stopwatch::start(), node.client(Listener::Stream));
        // When each check of each probe was answered.
        let mut answered = vec![Vec::new(); frames.len()];
        for index in (0..frames.len()).cycle().take_while(|_| clock.elapsed() < life) {
            assert!(
                client
                    .decide_all(&frames[index])
                    .into_iter()
                    .all(|it| it.is_ok_and(|it| it.allowed))
            );
            answered[index].push(clock.elapsed());
            pause(Duration::from_millis(5));
        }
        let killed = clock.elapsed();
        node.crash();
        tear_next_write(&fixture.folder().join("usage-n1"), &mut rng);
        if rng.below(4) == 0 {
            // This one dies while it loads, or in its first write.
            let starting = Node::spawn_unready(fixture.clone(), fixture.command());
            pause(Duration::from_millis(rng.below(60)));
            starting.crash();
        }
        node = fixture.start();
        for ((before, after), answered) in
            before.into_iter().zip(used(&node, &frames)).zip(answered)
        {
            let kept = after.checked_sub(before).filter(|kept| *kept <= answered.len());
            let kept = kept.unwrap_or_else(|| panic!("kill {kill}: from {before} to {after}"));
            let loss = answered.get(kept).map_or(Duration::ZERO, |at| killed - *at);
            assert!(loss <= loss_max, "kill {kill} lost {loss:?}");
            longest = longest.max(loss);
        }
    }
    longest
}

/// The units that the probe of each frame has used.
fn used(node: &Node, frames: &[Vec<Request<'_>>]) -> Vec<usize> {
    let peeks: Vec<_> = frames.iter().map(|frame| frame[0].clone().with_op(Op::Peek)).collect();
    let answers = node.client(Listener::Stream).decide_all(&peeks).into_iter();
    let left = answers.map(|answer| answer.expect("an answer").remaining.expect("a count"));
    left.map(|left| usize::try_from(1_000 - left).expect("a small number")).collect()
}

/// Does what a power loss can do to a write that was not synced: the newest file gains bytes that
/// are truncated, reordered or corrupted. They are copies of earlier frames, which must not
/// replace later ones.
fn tear_next_write(dir: &Path, rng: &mut Rng) {
    let Some(file) = files(dir).into_iter().rfind(|file| file.extension().is_none()) else {
        return;
    };
    let mut bytes = fs::read(&file).expect("a file");
    let mut place = |length: usize| usize::try_from(rng.below(length as u64 + 1)).expect("small");
    let mut torn = bytes[..place(bytes.len().min(100_000))].to_vec();
    let at = place(torn.len());
    match place(3) {
        0 => torn.clear(),
        1 => torn.rotate_left(at / 512 * 512),
        2 => torn[at..].iter_mut().take(512).for_each(|byte| *byte = 0),
        _ => torn[at..].iter_mut().take(1).for_each(|byte| *byte ^= 0x10),
    }
    bytes.append(&mut torn);
    fs::write(file, bytes).expect("a file");
}
