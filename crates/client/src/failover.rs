//! Chooses the node for a frame, as `docs/connect/clients.md` describes. This module does no I/O
//! and reads no clock.
//!
//! A check must not be sent twice, so a frame that goes to a dead node is lost. A client therefore
//! sends checks only to nodes that are up, and tests the others with a peek.

use std::io;
use std::time::Duration;

use limiter::{Op, Request};

use crate::answer::Silence;
use crate::packing::FrameOutcome;
use crate::tcp::RoundWait;
use crate::{Backoff, Refusal, clock};

/// The health of each node of a list.
#[derive(Debug)]
pub(crate) struct Failover {
    nodes: Vec<NodeHealth>,
    backoff: Backoff,
}

#[derive(Clone, Copy, Debug, Default)]
struct NodeHealth {
    /// Why the node is down, in terms of a check that was not sent. `None` means that it is up.
    down: Option<Silence>,
    /// Set if the node is down for a credential.
    refusal: Option<Refusal>,
    failures: u32,
    retry_at_ns: u64,
    /// When the latest test ends. A time needs no clean-up if the testing call is cancelled.
    tested_until_ns: u64,
}

/// One frame's progress through the list.
#[derive(Debug)]
pub(crate) struct FrameRoute {
    node: usize,
    deadline_ns: u64,
    silence: Silence,
}

/// The next exchange with a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NodeAttempt {
    /// The node's position in the list.
    pub(crate) node: usize,
    /// Whether to send [`test_request`] instead of the frame.
    pub(crate) is_test: bool,
    pub(crate) timeout: Duration,
    /// Whether to wait for a TCP connection outside the time-out. A test does not while a node is up.
    pub(crate) awaits_round: bool,
}

impl FrameRoute {
    pub(crate) fn new(now_ns: u64, timeout: Duration) -> Self {
        let deadline_ns = now_ns.saturating_add(clock::to_ns(timeout));
        Self { node: 0, deadline_ns, silence: UNTESTED }
    }

    /// Leaves `wait` out of the frame's time-out.
    pub(crate) fn handle_wait(&mut self, wait: &RoundWait) {
        self.deadline_ns = self.deadline_ns.saturating_add(wait.spent_ns);
    }
}

impl Failover {
    /// Returns `None` for a single node, which gets every frame.
    pub(crate) fn new(nodes: usize, backoff: Backoff) -> Option<Self> {
        let health = NodeHealth { down: Some(UNTESTED), ..NodeHealth::default() };
        (nodes > 1).then(|| Self { nodes: vec![health; nodes], backoff })
    }

    /// Lets the next frame try every node.
    pub(crate) fn end_backoffs(&mut self) {
        self.nodes.iter_mut().for_each(|health| health.retry_at_ns = 0);
    }

    /// Returns what to send next.
    ///
    /// # Errors
    /// No node or no time is left. No node has spent anything for the frame.
    pub(crate) fn poll_attempt(
        &mut self,
        route: &mut FrameRoute,
        now_ns: u64,
    ) -> Result<NodeAttempt, Silence> {
        let left_ns = route.deadline_ns.saturating_sub(now_ns);
        // A node that this frame has passed cannot take it, even if a late reply has marked it up.
        let is_any_up = self.nodes[route.node..].iter().any(|health| health.down.is_none());
        while let Some(health) = self.nodes.get_mut(route.node).filter(|_| left_ns > 0) {
            let attempt = |is_test: bool, timeout_ns| {
                let timeout = Duration::from_nanos(timeout_ns);
                let awaits_round = !is_test || !is_any_up;
                Ok(NodeAttempt { node: route.node, is_test, timeout, awaits_round })
            };
            let Some(silence) = health.down else { return attempt(false, left_ns) };
            if now_ns >= health.retry_at_ns && (now_ns >= health.tested_until_ns || !is_any_up) {
                health.tested_until_ns = now_ns + left_ns / 2;
                return attempt(true, left_ns / 2);
            }
            route.silence = silence;
            route.node += 1;
        }
        Err(route.silence)
    }

    /// Returns the outcome of a frame that no node has taken. A refusal outweighs the `silence`.
    pub(crate) fn to_outcome(&self, silence: Silence) -> FrameOutcome {
        match self.nodes.iter().find_map(|health| health.refusal) {
            Some(refusal) => FrameOutcome::Failed(refusal.to_error()),
            None => FrameOutcome::Silent(silence),
        }
    }

    /// Records how `attempt` ended. Returns whether that is the result of the frame.
    pub(crate) fn handle_outcome(
        &mut self,
        route: &mut FrameRoute,
        attempt: NodeAttempt,
        outcome: &FrameOutcome,
        now_ns: u64,
    ) -> bool {
        let health = &mut self.nodes[attempt.node];
        health.refusal =
            if let FrameOutcome::Failed(error) = outcome { error.refusal() } else { None };
        let Some(silence) = outcome.silence().or(health.refusal.and(Some(REFUSED))) else {
            *health = NodeHealth::default();
            return !attempt.is_test;
        };
        route.silence = as_unsent(silence);
        route.node += 1;
        health.down = Some(route.silence);
        health.tested_until_ns = 0;
        // Frames that fail together count as one failure.
        if now_ns >= health.retry_at_ns {
            let delay = self.backoff.delay(health.failures);
            health.retry_at_ns = now_ns.saturating_add(clock::to_ns(delay));
            health.failures = health.failures.saturating_add(1);
        }
        !attempt.is_test && silence.may_have_been_spent()
    }
}

/// The request that tests a node.
pub(crate) fn test_request() -> Request<'static> {
    Request::check(b"", b"-").with_op(Op::Peek)
}

/// The cause to report for a check that was not sent, because an earlier frame met `silence`.
fn as_unsent(silence: Silence) -> Silence {
    match silence {
        Silence::TimedOut => Silence::Unreachable(io::ErrorKind::TimedOut),
        Silence::Lost(kind) => Silence::Unreachable(kind),
        Silence::Garbled => Silence::Unreachable(io::ErrorKind::InvalidData),
        other => other,
    }
}

/// What a refusal counts as, where it is treated like a silence.
pub const REFUSED: Silence = Silence::Unreachable(io::ErrorKind::PermissionDenied);
const UNTESTED: Silence = Silence::Unreachable(io::ErrorKind::NotConnected);

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_nanos(80);
    const BACKOFF_NS: u64 = 1_000;
    const ANSWER: Option<Silence> = None;
    const TIME_OUT: Option<Silence> = Some(Silence::TimedOut);

    fn pair() -> Failover {
        let backoff = Duration::from_nanos(BACKOFF_NS);
        Failover::new(2, Backoff::new(backoff, backoff)).expect("two nodes")
    }

    /// Routes a frame to nodes that always respond with `responses`. A time-out takes its time.
    /// Returns the attempts, as in `test 0 (40)`, and the frame's silence.
    fn route(
        failover: &mut Failover,
        mut now_ns: u64,
        responses: [Option<Silence>; 2],
    ) -> (String, Option<Silence>) {
        let (mut route, mut attempts) = (FrameRoute::new(now_ns, TIMEOUT), Vec::new());
        let silence = loop {
            let attempt = match failover.poll_attempt(&mut route, now_ns) {
                Ok(attempt) => attempt,
                Err(silence) => break Some(silence),
            };
            let (kind, ns) = (if attempt.is_test { "test" } else { "send" }, attempt.timeout);
            attempts.push(format!("{kind} {} ({})", attempt.node, ns.as_nanos()));
            let response = responses[attempt.node];
            now_ns += if response == TIME_OUT { clock::to_ns(ns) } else { 0 };
            let outcome = response.map_or_else(FrameOutcome::empty, FrameOutcome::Silent);
            if failover.handle_outcome(&mut route, attempt, &outcome, now_ns) {
                break response;
            }
        };
        (attempts.join(", "), silence)
    }

    #[test]
    fn a_single_node_needs_no_failover() {
        assert!(Failover::new(1, Backoff::new(TIMEOUT, TIMEOUT)).is_none());
    }

    #[test]
    fn a_node_is_tested_once_before_it_gets_checks() {
        let mut failover = pair();
        assert_eq!(route(&mut failover, 0, [ANSWER; 2]).0, "test 0 (40), send 0 (80)");
        assert_eq!(route(&mut failover, 1, [ANSWER; 2]).0, "send 0 (80)");
    }

    #[test]
    fn a_frame_that_may_have_been_spent_is_not_sent_again() {
        for silence in [Silence::TimedOut, Silence::Garbled, Silence::Lost(io::ErrorKind::Other)] {
            let mut failover = pair();
            route(&mut failover, 0, [ANSWER; 2]);
            let responses = [Some(silence), ANSWER];
            assert_eq!(route(&mut failover, 0, responses), ("send 0 (80)".into(), Some(silence)));
            assert_eq!(route(&mut failover, 100, responses).0, "test 1 (40), send 1 (80)");
        }
    }

    #[test]
    fn a_frame_that_spent_nothing_moves_on() {
        for silence in [Silence::Starting, Silence::Overloaded, UNTESTED] {
            let mut failover = pair();
            route(&mut failover, 0, [ANSWER; 2]);
            let want = ("send 0 (80), test 1 (40), send 1 (80)".into(), None);
            assert_eq!(route(&mut failover, 0, [Some(silence), ANSWER]), want);
        }
    }

    #[test]
    fn a_stalled_node_costs_time_but_no_answer_until_it_returns() {
        let mut failover = pair();
        let want = ("test 0 (40), test 1 (20), send 1 (40)".into(), None);
        assert_eq!(route(&mut failover, 0, [TIME_OUT, ANSWER]), want);
        assert_eq!(route(&mut failover, BACKOFF_NS + 39, [ANSWER; 2]).0, "send 1 (80)");
        let returned = route(&mut failover, BACKOFF_NS + 40, [ANSWER; 2]);
        assert_eq!(returned.0, "test 0 (40), send 0 (80)");
    }

    #[test]
    fn failed_tests_report_a_check_that_spent_nothing() {
        let mut failover = pair();
        let unsent = Some(Silence::Unreachable(io::ErrorKind::TimedOut));
        let tested = ("test 0 (40), test 1 (20)".into(), unsent);
        assert_eq!(route(&mut failover, 0, [TIME_OUT; 2]), tested);
        assert_eq!(route(&mut failover, 100, [TIME_OUT; 2]), (String::new(), unsent));
    }

    #[test]
    fn a_late_reply_of_a_stopping_node_makes_no_call_skip_the_next_node() {
        let mut failover = pair();
        route(&mut failover, 0, [ANSWER; 2]);
        let [mut testing, mut moving, mut late] = [(); 3].map(|()| FrameRoute::new(0, TIMEOUT));
        let attempt = failover.poll_attempt(&mut late, 0).unwrap();
        for route in [&mut testing, &mut moving] {
            failover.handle_outcome(route, attempt, &FrameOutcome::Silent(UNTESTED), 0);
        }
        assert!(failover.poll_attempt(&mut testing, 0).unwrap().is_test);
        failover.handle_outcome(&mut late, attempt, &FrameOutcome::empty(), 0);
        assert_eq!(failover.poll_attempt(&mut moving, 0).map(|it| it.node), Ok(1));
    }

    #[test]
    fn other_calls_skip_a_node_under_test_only_if_another_is_up() {
        let mut failover = pair();
        let next = |failover: &mut Failover, now_ns| {
            failover.poll_attempt(&mut FrameRoute::new(now_ns, TIMEOUT), now_ns).unwrap().node
        };
        assert_eq!([next(&mut failover, 0), next(&mut failover, 1)], [0, 0]);
        route(&mut failover, 2, [TIME_OUT, ANSWER]);
        let nodes = [5_000, 5_039, 5_040].map(|now_ns| next(&mut failover, now_ns));
        assert_eq!(nodes, [0, 1, 0], "a cancelled test ends by itself");
    }
}
