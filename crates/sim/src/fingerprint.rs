//! The fingerprint of a run. Runs with equal fingerprints had the same events in the same order.
//!
//! It covers what others can see of a node: each whole answer, and each byte of each frame, journal
//! and handover.
//! `scripts/fingerprints` compares it between two commits.

use std::fmt::Debug;

use limiter::{Decision, Verdict};
use rng::mix;
use wire::peer::decode_peer;

/// A running hash of events.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RunFingerprint {
    hash: u64,
    events: u64,
    /// Present if the events are to be listed.
    lines: Option<Vec<String>>,
}

impl RunFingerprint {
    /// A fingerprint without events. If it `lists` them, it keeps a line for each.
    pub fn new(lists: bool) -> Self {
        Self { hash: 0, events: 0, lines: lists.then(Vec::new) }
    }

    /// Adds an event of `node` that `numbers` identify.
    pub fn add(&mut self, at_ns: u64, node: usize, what: &str, numbers: &[u64]) {
        self.absorb(numbers);
        self.end_event(at_ns, node, what, || format!("{numbers:?}"));
    }

    /// Adds a decision with all its verdicts.
    pub fn add_decision(&mut self, at_ns: u64, node: usize, decision: &Decision<'_>) {
        let Decision { verdict, freshness, stale_ms, details, .. } = decision;
        self.absorb(&[*freshness as u64, u64::from(*stale_ms)]);
        for verdict in [verdict].into_iter().chain(details) {
            self.absorb_verdict(verdict);
        }
        self.end_event(at_ns, node, "decides", || format!("{decision:?}"));
    }

    /// Adds any other answer, by its debug text. That is too slow for every check.
    pub fn add_answer(&mut self, at_ns: u64, node: usize, what: &str, answer: &impl Debug) {
        let text = format!("{answer:?}");
        self.absorb(&[digest(text.as_bytes())]);
        self.end_event(at_ns, node, what, || text);
    }

    /// Adds a frame that `node` sends on the link or to the node `to`.
    pub fn add_frame(&mut self, at_ns: u64, node: usize, to: u64, frame: &[u8]) {
        self.absorb(&[to, digest(frame)]);
        self.end_event(at_ns, node, "sends", || match decode_peer(frame) {
            Ok(decoded) => format!("to {to}: {decoded:?}"),
            Err(_) => format!("to {to}: {frame:02x?}"),
        });
    }

    /// Adds bytes of another format than the peers' frames, which `describe` puts into words.
    pub fn add_bytes(
        &mut self,
        at_ns: u64,
        node: usize,
        what: &str,
        bytes: &[u8],
        describe: impl FnOnce() -> String,
    ) {
        self.absorb(&[digest(bytes)]);
        self.end_event(at_ns, node, what, describe);
    }

    /// The fingerprint.
    pub fn hash(&self) -> u64 {
        self.hash
    }

    /// The number of events.
    pub fn events(&self) -> u64 {
        self.events
    }

    /// One line for each event, if they are listed. It begins with the hash up to that event, so
    /// two runs part where their first words do, whatever the rest of the lines say.
    pub fn lines(&self) -> &[String] {
        self.lines.as_deref().unwrap_or_default()
    }

    fn absorb_verdict(&mut self, verdict: &Verdict<'_>) {
        let Verdict {
            limit_name,
            allowed,
            reason,
            shadow,
            limit,
            remaining,
            reset_after,
            retry_after,
            delay,
            window,
            ..
        } = *verdict;
        self.absorb(&[digest(limit_name.as_bytes()), allowed.into(), reason as u64, shadow.into()]);
        for units in [limit, remaining] {
            self.absorb(&[units.is_some().into(), units.unwrap_or_default()]);
        }
        self.absorb(&[reset_after, retry_after, delay, window].map(|wait| wait.to_ns()));
    }

    fn end_event(&mut self, at_ns: u64, node: usize, what: &str, details: impl FnOnce() -> String) {
        self.absorb(&[at_ns, node as u64, digest(what.as_bytes())]);
        self.events += 1;
        if let Some(lines) = &mut self.lines {
            lines.push(format!("{:016x} {at_ns} ns node {node} {what} {}", self.hash, details()));
        }
    }

    fn absorb(&mut self, words: &[u64]) {
        for word in words {
            self.hash = mix(self.hash.wrapping_mul(0x100_0000_01b3) ^ word);
        }
    }
}

/// The FNV-1a hash of `bytes`.
pub(crate) fn digest(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3)
    })
}

#[cfg(test)]
mod tests {
    use compact::SortedSet;
    use limiter::{Freshness, Reason, Wait};

    use super::*;

    fn hash_of(add: impl FnOnce(&mut RunFingerprint)) -> u64 {
        let mut fingerprint = RunFingerprint::default();
        add(&mut fingerprint);
        fingerprint.hash()
    }

    #[test]
    fn the_order_of_events_matters() {
        let traced = |events: &[u64]| {
            hash_of(|it| events.iter().for_each(|event| it.add(0, 0, "polls", &[*event])))
        };
        assert_eq!(traced(&[1, 2, 3]), traced(&[1, 2, 3]));
        assert_ne!(traced(&[1, 2, 3]), traced(&[1, 3, 2]));
    }

    #[test]
    fn every_field_of_a_decision_matters() {
        let mut verdict = Verdict::uncounted("api", Reason::Ok);
        verdict.limit = Some(0);
        verdict.remaining = Some(0);
        let changes: [fn(&mut Decision<'_>); 15] = [
            |_| {},
            |it| it.verdict.limit_name = "apj",
            |it| it.verdict.allowed = false,
            |it| it.verdict.reason = Reason::Share,
            |it| it.verdict.shadow = true,
            |it| it.verdict.limit = None,
            |it| it.verdict.remaining = None,
            |it| it.verdict.remaining = Some(1),
            |it| it.verdict.reset_after = Wait::NEVER,
            |it| it.verdict.retry_after = Wait::NEVER,
            |it| it.verdict.delay = Wait::NEVER,
            |it| it.verdict.window = Wait::NEVER,
            |it| it.freshness = Freshness::Split,
            |it| it.stale_ms = 1,
            |it| it.details.push(it.verdict),
        ];
        let hashes = changes.map(|change| {
            let mut decision = Decision::new(verdict, Freshness::Synced);
            change(&mut decision);
            hash_of(|it| it.add_decision(0, 0, &decision))
        });
        assert_eq!(SortedSet::from(hashes).len(), changes.len());
    }

    #[test]
    fn a_list_of_the_events_changes_no_hash() {
        let [silent, listing] = [false, true].map(|lists| {
            let mut fingerprint = RunFingerprint::new(lists);
            fingerprint.add_frame(7, 1, 2, b"\xff");
            fingerprint
        });
        assert_eq!((silent.hash(), silent.lines().len()), (listing.hash(), 0));
        assert_eq!(
            listing.lines(),
            [format!("{:016x} 7 ns node 1 sends to 2: [ff]", silent.hash())]
        );
    }
}
