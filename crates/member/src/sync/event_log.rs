//! Logs cluster events, one line each, and suppresses repeats.

use std::collections::HashMap;

use cluster::ClusterEvent;
use tracing::{debug, info, warn};
use wire::peer::RefusalReason;

use crate::status::CutOff;

const LOG_TARGET: &str = "member::sync::journal";

/// The minimum interval between identical warnings.
const REPEAT_AFTER_NS: u64 = 60_000_000_000;

/// A shorter time without any link is normal while hosts start or restart.
const CUT_OFF_GRACE_NS: u64 = 3_000_000_000;

/// The maximum number of remembered lines. A full table is cleared.
const REMEMBERED_MAX: usize = 256;

#[derive(Debug, Default)]
pub(super) struct EventLog {
    /// When each line, or kind of line, was last logged.
    logged_at_ns: HashMap<String, u64>,
    cut_off_since_ns: Option<u64>,
    /// The transport's count of retries at the last look.
    retried: u64,
}

impl EventLog {
    pub(super) fn write(&mut self, now_ns: u64, event: &ClusterEvent) {
        match event {
            // These occur at every start: a node dials itself, or two nodes dial each other.
            ClusterEvent::Refused {
                refusal: RefusalReason::Itself | RefusalReason::Busy, ..
            } => {
                debug!(target: LOG_TARGET, "{event}");
            }
            // The node that took the command logs it.
            ClusterEvent::Dismissed { .. } => {}
            ClusterEvent::Refused { .. } => self.refused(now_ns, event.to_string()),
            ClusterEvent::Lost { .. }
            | ClusterEvent::LimitsDiffer { .. }
            | ClusterEvent::Rejoins { .. }
            | ClusterEvent::JoinedWithGap
            | ClusterEvent::Forked { .. } => {
                warn!(target: LOG_TARGET, "{event}");
            }
            ClusterEvent::TailFull => self.refused(now_ns, event.to_string()),
            ClusterEvent::Clock { peer, is_off, .. } => {
                // Leave the skew out of the key: a flapping peer reports a new value each time.
                let state = if *is_off { "off" } else { "near" };
                if self.is_new(now_ns, &format!("clock of `{peer}` {state}")) {
                    warn!(target: LOG_TARGET, "{event}");
                }
            }
            ClusterEvent::Linked { .. }
            | ClusterEvent::Counted { .. }
            | ClusterEvent::Forgotten { .. }
            | ClusterEvent::Formed { .. }
            | ClusterEvent::Joined { .. } => info!(target: LOG_TARGET, "{event}"),
        }
    }

    /// Logs a refusal at most once a minute, because a refused peer retries every second.
    pub(super) fn refused(&mut self, now_ns: u64, line: String) {
        if self.is_new(now_ns, &line) {
            warn!(target: LOG_TARGET, "{line}");
        }
    }

    /// Logs why startup is blocked, at most once a minute even if the details change.
    pub(super) fn kept_out(&mut self, now_ns: u64, reason: &str) {
        if self.is_new(now_ns, "kept out") {
            warn!(target: LOG_TARGET, "this node stays `starting`: {reason}");
        }
    }

    /// Logs once a minute why this node has no link, if that lasts. `None` ends the condition.
    pub(super) fn cut_off(&mut self, now_ns: u64, cause: Option<&CutOff>) {
        let since_ns = self.cut_off_since_ns.unwrap_or(now_ns);
        self.cut_off_since_ns = cause.map(|_| since_ns);
        if let Some(cause) = cause
            && now_ns.saturating_sub(since_ns) >= CUT_OFF_GRACE_NS
            && self.is_new(now_ns, "cut off")
        {
            warn!(target: LOG_TARGET, "{cause}");
        }
    }

    /// Warns once a minute while the transport's count of retries grows.
    pub(super) fn crowded(&mut self, now_ns: u64, retried: u64) {
        if std::mem::replace(&mut self.retried, retried) < retried && self.is_new(now_ns, "crowded")
        {
            warn!(
                target: LOG_TARGET,
                "unfinished handshakes crowd the peers' port, so diallers must prove their \
                 addresses; let only the cluster's hosts reach that port"
            );
        }
    }

    fn is_new(&mut self, now_ns: u64, line: &str) -> bool {
        if self
            .logged_at_ns
            .get(line)
            .is_some_and(|at| now_ns.saturating_sub(*at) < REPEAT_AFTER_NS)
        {
            return false;
        }
        if self.logged_at_ns.len() >= REMEMBERED_MAX {
            self.logged_at_ns.clear();
        }
        self.logged_at_ns.insert(line.to_owned(), now_ns);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_the_same_refusal_once_a_minute() {
        let mut event_log = EventLog::default();
        assert!(event_log.is_new(0, "a"));
        assert!(!event_log.is_new(REPEAT_AFTER_NS - 1, "a"));
        assert!(event_log.is_new(1, "b"));
        assert!(event_log.is_new(REPEAT_AFTER_NS, "a"));
    }

    #[test]
    fn bounds_the_remembered_lines() {
        let mut event_log = EventLog::default();
        for number in 0..10 * REMEMBERED_MAX {
            event_log.is_new(0, &number.to_string());
        }
        assert!(event_log.logged_at_ns.len() <= REMEMBERED_MAX);
    }

    #[test]
    fn warns_only_if_the_node_stays_cut_off() {
        let cause = CutOff { problem: String::new(), remedy: String::new() };
        let mut event_log = EventLog::default();
        for (step, is_cut_off) in (0..).zip([true, false, true, true, true]) {
            event_log.cut_off(step * CUT_OFF_GRACE_NS, is_cut_off.then_some(&cause));
        }
        assert_eq!(event_log.logged_at_ns["cut off"], 3 * CUT_OFF_GRACE_NS);
    }
}
