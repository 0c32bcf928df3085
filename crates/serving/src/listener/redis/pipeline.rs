//! Submits the consecutive checks of a pipeline or a transaction as one batch.
//!
//! Any other command ends the batch, so all commands take effect in the order of their arrival.

use std::ops::ControlFlow;

use arrayvec::ArrayVec;
use limiter::Request;
use limiter::internals::BATCH_MAX;
use tokio::io::{AsyncRead, AsyncWrite};
use wire::resp::{Parsed, RespWriter, parse};

use super::command::{CheckParser, RedisCheck, RedisErrorText, check_parser, undecided_text};
use super::{RedisConnection, other_protocol};
use crate::node::labels::{ListenerFault, ListenerKind};
use crate::node::{BatchSubmission, Submission, Undecided};

impl<'n, S: AsyncRead + AsyncWrite + Unpin> RedisConnection<'n, S> {
    /// Answers the check that takes the first `length` bytes of `input`, and the checks that follow
    /// it directly. Returns the size of the answered commands.
    pub(super) fn execute_checks<'i>(
        &mut self,
        parser: CheckParser,
        arguments: &[&'i [u8]],
        length: usize,
        input: &'i [u8],
    ) -> usize {
        if length == input.len() {
            self.execute_batch::<1>(parser, arguments, length, input)
        } else {
            self.execute_batch::<BATCH_MAX>(parser, arguments, length, input)
        }
    }

    /// Answers up to `N` checks. A full batch takes a dozen pages of stack, which the function
    /// touches on entry. It stays out of line so that a single check does not pay for that.
    #[inline(never)]
    fn execute_batch<'i, const N: usize>(
        &mut self,
        parser: CheckParser,
        arguments: &[&'i [u8]],
        length: usize,
        input: &'i [u8],
    ) -> usize {
        let mut requests = ArrayVec::<_, N>::new();
        let mut checks = ArrayVec::<_, N>::new();
        match push_request(&mut requests, parser, arguments) {
            Ok(check) => checks.push((check, length)),
            Err(text) => {
                self.node.counters().count_fault(ListenerKind::Redis, ListenerFault::Malformed);
                self.reply().error(&text);
                return length;
            }
        }
        // An invalid command ends the batch too. It gets its error when it is first in the input.
        let mut rest = &input[length..];
        while !requests.is_full()
            && let Ok(Parsed::Command(arguments, length)) = &parse(rest)
            && other_protocol(rest, arguments).is_none()
            && let Some(parser) = check_parser(&self.session, arguments)
            && let Ok(check) = push_request(&mut requests, parser, arguments)
        {
            checks.push((check, *length));
            rest = &rest[*length..];
        }

        let (now_ns, mut taken) = (self.node.clock().now_ns(), 0);
        let (node, stall) = (self.node, self.session.stall);
        let max_wait = |index: usize| checks[index].0.max_wait.to_max_wait(node, stall, now_ns);
        let mut answered = 0;
        self.node.submit_batch(
            now_ns,
            &requests,
            ListenerKind::Redis,
            max_wait,
            |index, answer| {
                let (check, length) = checks[index];
                self.answer_check(now_ns, check, answer);
                taken += length;
                answered += 1;
                if self.must_write() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            },
        );
        node.count_requests(self.session.grant.caller, answered);
        taken
    }

    /// Writes the reply to a check, or reserves its place if the check is deferred.
    fn answer_check(
        &mut self,
        now_ns: u64,
        check: RedisCheck,
        answer: Result<BatchSubmission<'n, '_>, Undecided>,
    ) {
        let (node, version) = (self.node, self.session.version);
        let is_sampled = node.counters().count_frame(ListenerKind::Redis);
        match answer {
            Ok(Submission::Decided(decision)) => {
                (check.write)(&mut self.reply(), node, now_ns, decision);
                if is_sampled {
                    let took_ns = node.clock().now_ns().saturating_sub(now_ns);
                    node.counters().record_prompt_duration(ListenerKind::Redis, took_ns);
                }
            }
            Ok(Submission::Deferred(deferred)) => self.push_pending(Box::pin(async move {
                let decision = deferred.await;
                let mut out = Vec::new();
                let at_ns = node.clock().now_ns();
                (check.write)(&mut RespWriter::new(&mut out, version), node, at_ns, &decision);
                out
            })),
            Err(undecided) => self.reply().error(&undecided_text(undecided)),
        }
    }
}

/// Parses a command in place at the end of `requests`. An invalid command adds no request.
fn push_request<'i, const N: usize>(
    requests: &mut ArrayVec<Request<'i>, N>,
    parser: CheckParser,
    arguments: &[&'i [u8]],
) -> Result<RedisCheck, RedisErrorText> {
    let index = requests.len();
    requests.push(Request::check(b"", b""));
    parser(&arguments[1..], &mut requests[index]).inspect_err(|_| requests.truncate(index))
}
