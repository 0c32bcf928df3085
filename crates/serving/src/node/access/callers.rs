//! Shows the operator who calls, and whom the node refuses.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::num::NonZero;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::available_parallelism;

use compact::SortedMap;
use parking_lot::Mutex;

use super::grant::{AccessRefusal, CallerId, ClientOrigin, Grant};
use crate::host::log::Throttle;
use crate::node::Node;
use crate::node::counters::own_shard;
use crate::node::labels::{ListenerFault, ListenerKind};

const LOG_TARGET: &str = "rlnode::access";

/// So many refusals within [`SPAN_NS`] come from an application, and not from a person's typo.
const REFUSALS_MIN: usize = 20;
const SPAN_NS: u64 = 60_000_000_000;
/// Refunds can be rare, and each refused one leaves a key charged, so the status shows it for long.
const REFUND_SPAN_NS: u64 = 60 * SPAN_NS;
/// A member names at most so many refused callers, so that its report fits in a reply.
const NOTICES_MAX: usize = 5;

/// The requests and refusals of all callers.
#[derive(Debug)]
pub(in crate::node) struct CallerActivity {
    /// Sharded by thread, because one caller often sends all requests.
    requests: Box<[[AtomicU64; CallerId::COUNT]]>,
    /// The times of the last [`REFUSALS_MIN`] refusals, oldest first.
    refused_ns: Mutex<VecDeque<u64>>,
    last_refusals: Mutex<SortedMap<CallerId, LastRefusal>>,
    /// The last refusal that has hit only a refund. No check passes unchecked because of it.
    refused_refund: Mutex<Option<LastRefusal>>,
}

#[derive(Clone, Copy, Debug)]
struct LastRefusal {
    at_ns: u64,
    listener: ListenerKind,
    client: Option<SocketAddr>,
    refusal: AccessRefusal,
}

impl CallerActivity {
    pub(in crate::node) fn new() -> Self {
        let shards = available_parallelism().map_or(1, NonZero::get);
        Self {
            requests: (0..shards).map(|_| [const { AtomicU64::new(0) }; _]).collect(),
            refused_ns: Mutex::default(),
            last_refusals: Mutex::default(),
            refused_refund: Mutex::default(),
        }
    }

    /// Frees the id of a former caller for a new one.
    pub(super) fn forget(&self, id: CallerId) {
        self.requests.iter().for_each(|shard| shard[id.index()].store(0, Ordering::Relaxed));
        self.last_refusals.lock().remove(&id);
    }

    /// Ends the report of a refund that other rights have refused.
    pub(super) fn forget_refused_refund(&self) {
        *self.refused_refund.lock() = None;
    }

    fn record(&self, last: LastRefusal) {
        if last.refusal.is_only_of_refund() {
            *self.refused_refund.lock() = Some(last);
            return;
        }
        let mut times = self.refused_ns.lock();
        if times.len() == REFUSALS_MIN {
            times.pop_front();
        }
        times.push_back(last.at_ns);
        drop(times);
        self.last_refusals.lock().insert(last.refusal.caller(), last);
    }

    fn has_frequent_refusals(&self, now_ns: u64) -> bool {
        let times = self.refused_ns.lock();
        times.len() == REFUSALS_MIN && now_ns.saturating_sub(times[0]) < SPAN_NS
    }
}

impl Node {
    /// Counts a request, and tests whether its client has the `right`. A refusal is reported.
    #[inline]
    pub(crate) fn admit(
        &self,
        listener: ListenerKind,
        origin: &ClientOrigin,
        grant: Grant,
        right: config::Right,
    ) -> Result<(), AccessRefusal> {
        self.count_requests(grant.caller, 1);
        grant.require(right).inspect_err(|it| self.report_refusal(listener, origin, *it))?;
        if grant.caller == CallerId::WRONG {
            self.report_wrong_credential(listener, origin);
        }
        Ok(())
    }

    /// Tests whether the client of an admitted call may refund. A refusal is reported.
    pub(crate) fn admit_refund(
        &self,
        listener: ListenerKind,
        origin: &ClientOrigin,
        grant: Grant,
    ) -> Result<(), AccessRefusal> {
        let admitted = grant.require(config::Right::Refund);
        admitted.inspect_err(|refusal| self.report_refusal(listener, origin, *refusal))
    }

    /// Counts requests, whether they are answered or refused.
    #[inline]
    pub(crate) fn count_requests(&self, caller: CallerId, count: usize) {
        if caller != CallerId::LOCAL {
            own_shard(&self.callers.requests)[caller.index()]
                .fetch_add(count as u64, Ordering::Relaxed);
        }
    }

    /// The requests of each caller. No `[[caller]]` can have parentheses in its name.
    pub fn requests_by_caller(&self) -> Vec<(String, u64)> {
        let unnamed = [
            ("(anonymous)", CallerId::ANONYMOUS),
            ("(wrong)", CallerId::WRONG),
            ("(admin)", CallerId::ADMIN),
        ];
        let sum = |id: CallerId| {
            self.callers.requests.iter().map(|it| it[id.index()].load(Ordering::Relaxed)).sum()
        };
        let access = self.access();
        let named = access.ids.iter().map(|(name, id)| (name.as_str(), *id));
        named.chain(unnamed).map(|(name, id)| (name.to_owned(), sum(id))).collect()
    }

    /// Logs, once a minute, a client that only the anonymous rights still let in.
    #[cold]
    fn report_wrong_credential(&self, listener: ListenerKind, origin: &ClientOrigin) {
        static THROTTLE: Throttle = Throttle::new();
        if !self.access().ids.is_empty()
            && let ClientOrigin::Network { address, names } = origin
            && let Some(held_back) = THROTTLE.pass(self.clock().now_ns())
        {
            tracing::warn!(
                target: LOG_TARGET,
                door = listener.as_str(),
                client = address.map(tracing::field::display),
                certificate = names.as_ref().map(tracing::field::debug),
                held_back,
                "a client has a wrong credential, and is answered only because of `anonymous`"
            );
        }
    }

    /// Counts a refusal, and logs at most one per minute and listener.
    #[cold]
    pub(crate) fn report_refusal(
        &self,
        listener: ListenerKind,
        origin: &ClientOrigin,
        refusal: AccessRefusal,
    ) {
        self.counters().count_fault(listener, ListenerFault::Forbidden);
        self.announce_refusal(listener, origin, refusal);
    }

    /// Like [`Self::report_refusal`], for a listener that counts the fault itself.
    #[cold]
    pub(crate) fn announce_refusal(
        &self,
        listener: ListenerKind,
        origin: &ClientOrigin,
        refusal: AccessRefusal,
    ) {
        static THROTTLES: [Throttle; ListenerKind::ALL.len()] = [const { Throttle::new() }; _];
        let (address, names) = match origin {
            ClientOrigin::Network { address, names } => (*address, names.as_ref()),
            ClientOrigin::Owner | ClientOrigin::Local => (None, None),
        };
        self.record_refusal(listener, address, refusal);
        if let Some(held_back) = THROTTLES[listener as usize].pass(self.clock().now_ns()) {
            tracing::warn!(
                target: LOG_TARGET,
                door = listener.as_str(),
                client = address.map(tracing::field::display),
                caller = self.caller_name(refusal.caller()),
                certificate = names.map(tracing::field::debug),
                held_back,
                "a client was refused: {refusal}"
            );
        }
    }

    /// Notes for the fleet's status that a credential or a certificate has kept a client out.
    pub(crate) fn record_refusal(
        &self,
        listener: ListenerKind,
        client: Option<SocketAddr>,
        refusal: AccessRefusal,
    ) {
        let at_ns = self.clock().now_ns();
        self.callers.record(LastRefusal { at_ns, listener, client, refusal });
    }

    /// Whether it has refused many clients in the last minute.
    pub fn is_refusing_clients(&self) -> bool {
        self.callers.has_frequent_refusals(self.clock().now_ns())
    }

    /// Says whom it has refused in the last minute. Callers come before unknown clients.
    pub fn refusal_notices(&self) -> Vec<String> {
        let now_ns = self.clock().now_ns();
        let refusals = self.callers.last_refusals.lock();
        let recent = refusals.values().rev().filter(|it| now_ns.saturating_sub(it.at_ns) < SPAN_NS);
        recent.take(NOTICES_MAX).map(|last| self.describe_refusal(last)).collect()
    }

    /// Says whose refund it has refused in the last hour, unless the rights have changed since.
    pub fn refused_refund(&self) -> Option<String> {
        let last = (*self.callers.refused_refund.lock())?;
        let age_ns = self.clock().now_ns().saturating_sub(last.at_ns);
        (age_ns < REFUND_SPAN_NS).then(|| self.describe_refusal(&last))
    }

    fn describe_refusal(&self, last: &LastRefusal) -> String {
        let LastRefusal { listener, client, refusal, .. } = last;
        let name = self.caller_name(refusal.caller());
        let who = name.map_or("a client".to_owned(), |name| format!("the caller `{name}`"));
        let from = client.map(|it| format!(" from {}", it.ip())).unwrap_or_default();
        format!("`{}` has refused {who}{from}: {refusal}", listener.as_str())
    }

    fn caller_name(&self, id: CallerId) -> Option<String> {
        self.access().ids.iter().find(|(_, it)| **it == id).map(|(name, _)| name.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_many_recent_refusals_are_frequent() {
        let callers = CallerActivity::new();
        let refuse = |at_ns| {
            let refusal = AccessRefusal::NoCredential;
            callers.record(LastRefusal {
                at_ns,
                listener: ListenerKind::Tcp,
                client: None,
                refusal,
            });
        };
        (0..19).for_each(refuse);
        assert!(!callers.has_frequent_refusals(19));
        (19..100).for_each(refuse);
        assert!(callers.has_frequent_refusals(SPAN_NS));
        assert!(!callers.has_frequent_refusals(SPAN_NS + 80));
    }

    #[test]
    fn strangers_do_not_push_callers_out_of_the_notices() {
        let node = Node::with_burst(1);
        let refuse = |refusal| node.record_refusal(ListenerKind::Http, None, refusal);
        for id in CallerId::of_callers() {
            let grant = Grant { rights: config::Rights::NONE, caller: id };
            refuse(AccessRefusal::NoRight(grant, config::Right::Read));
            refuse(AccessRefusal::WrongCredential);
        }
        let notices = node.refusal_notices();
        assert_eq!(notices.len(), NOTICES_MAX);
        assert!(notices.iter().all(|it| it.contains("lacks the right")), "{notices:?}");
    }
}
