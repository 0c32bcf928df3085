//! Submits the requests of a frame, a pipeline or an array in one call.
//!
//! The limiter then overlaps their cache misses. The node tests its readiness and updates its
//! counters once for all of them. The listeners own the requests and encode the answers.

use std::ops::ControlFlow;
use std::time::Duration;

use limiter::{Answer, Request};

use super::check::wait_of;
use super::labels::{CheckOutcome, ListenerFault, ListenerKind};
use super::{BatchSubmission, Node, Submission, Undecided};

impl Node {
    /// Does what [`Node::submit`] does for each of `requests` in order, and passes each result to
    /// `answer`. Both callbacks get the index of the request.
    ///
    /// If `answer` breaks, the remaining requests are neither decided nor counted.
    pub fn submit_batch<'n>(
        &'n self,
        now_ns: u64,
        requests: &[Request<'_>],
        listener: ListenerKind,
        max_wait: impl Fn(usize) -> Option<Duration>,
        mut answer: impl FnMut(usize, Result<BatchSubmission<'n, '_>, Undecided>) -> ControlFlow<()>,
    ) {
        // A single request has nothing to overlap with, and a starting node decides none.
        if requests.len() < 2 || !self.engine.is_ready() {
            let _ = requests.iter().enumerate().try_for_each(|(index, request)| {
                let submitted = self.submit(now_ns, request, listener, max_wait(index));
                let submitted = match submitted {
                    Ok(Submission::Decided(ref decision)) => Ok(Submission::Decided(decision)),
                    Ok(Submission::Deferred(deferred)) => Ok(Submission::Deferred(deferred)),
                    Err(undecided) => Err(undecided),
                };
                answer(index, submitted)
            });
            return;
        }
        self.evidence.note_checks(requests);
        let mut outcomes = [0; CheckOutcome::ALL.len()];
        let wait = |index| wait_of(max_wait(index));
        let may_defer = |index| self.engine.may_defer(wait(index));
        self.limiter().check_batch(now_ns, requests, may_defer, |index, checked| {
            let request = &requests[index];
            let submitted = match checked {
                Ok(Answer::Decided(ref decision)) => {
                    let outcome = CheckOutcome::new(request, decision);
                    outcomes[outcome as usize] += 1;
                    if outcome == CheckOutcome::Denied {
                        self.handle_denial(listener, decision, request.key, wait(index));
                    }
                    Ok(Submission::Decided(decision))
                }
                Ok(Answer::Held(ticket)) => {
                    let future = self.defer(ticket, request.key, listener, wait(index));
                    Ok(Submission::Deferred(future))
                }
                Err(error) => {
                    self.count_undecided(listener, ListenerFault::BadCheck);
                    Err(error.into())
                }
            };
            answer(index, submitted)
        });
        self.engine.flush_if_wanted();
        self.counters().count_checks(listener, outcomes);
    }
}

#[cfg(test)]
mod tests {
    use limiter::internals::BATCH_MAX;
    use limiter::{Decision, Op};
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;
    use crate::node::scripted::{NOW_NS, Scripted};

    const LISTENER: ListenerKind = ListenerKind::Udp;

    fn any_check() -> impl Strategy<Value = (Request<'static>, Option<Duration>)> {
        let key = select(&["", "a", "b", "c"][..]);
        let op = select(&[Op::Check, Op::Check, Op::Check, Op::Peek, Op::Debit, Op::Refund][..]);
        let request = (key, op, 0..4_u64).prop_map(|(key, op, cost)| {
            Request::check(b"/", key.as_bytes()).with_op(op).with_cost(cost)
        });
        (request, select(&[None, Some(Duration::ZERO), Some(Duration::MAX)][..]))
    }

    /// `None` stands for a deferred check.
    fn decision<'n>(
        it: &Result<Submission<'n, Decision<'n>>, Undecided>,
    ) -> Result<Option<Decision<'n>>, Undecided> {
        match it {
            Ok(Submission::Decided(decision)) => Ok(Some(decision.clone())),
            Ok(Submission::Deferred(_)) => Ok(None),
            Err(undecided) => Err(*undecided),
        }
    }

    proptest! {
        #[test]
        fn a_batch_answers_defers_and_counts_like_single_requests(
            checks in prop::collection::vec(any_check(), 0..3 * BATCH_MAX),
            last in 0..4 * BATCH_MAX,
            is_member: bool,
            is_ready in prop::bool::weighted(0.9),
        ) {
            let [single, batched] = [(); 2].map(|()| {
                let (member, peer) = Scripted::node(20);
                peer.set_ready(is_ready);
                if is_member { member } else { Node::with_burst(20) }
            });
            let (requests, waits): (Vec<_>, Vec<_>) = checks.into_iter().unzip();
            let submit = |index: usize| {
                single.submit(NOW_NS, &requests[index], LISTENER, waits[index])
            };
            let want: Vec<_> = (0..requests.len()).take(last + 1).map(submit).collect();
            let mut got = Vec::new();
            batched.submit_batch(NOW_NS, &requests, LISTENER, |index| waits[index], |index, it| {
                got.push(it.map(Submission::cloned));
                if index == last { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            });
            prop_assert!(got.iter().map(decision).eq(want.iter().map(decision)));
            prop_assert_eq!(batched.counted(LISTENER), single.counted(LISTENER));
        }
    }
}
