//! Passes each check of a request frame to `rateguard` and encodes its decisions as a reply frame.

use std::borrow::Cow;

use limiter::internals::DEFAULT_UNIT;
use limiter::{Freshness, Op, Reason, Request, Verdict, Wait};
use rateguard::Guard;
use wire::{DecodedCheck, ERROR_BYTES, ReplyWriter, RequestFrame, Status};

/// Answers request frames with the decisions of one node.
#[derive(Debug)]
pub(crate) struct Answerer {
    guard: Guard,
    /// The limit name that every answer reports.
    name: String,
    /// The expected size of the cluster.
    members: usize,
}

impl Answerer {
    /// Wraps `guard`, which is one of `members` nodes. Answers report the limit as `name`.
    pub(crate) fn new(guard: Guard, name: String, members: usize) -> Self {
        Self { guard, name, members }
    }

    /// Appends the reply to `frame` to `out`, with one answer per check, in order. A malformed
    /// frame uses no units. As in rlnode, it gets an error frame or no reply.
    pub(crate) fn answer(&self, frame: &[u8], out: &mut Vec<u8>) {
        let request = match RequestFrame::decode(frame) {
            Ok(request) => request,
            Err(error) => {
                // As in rlnode, an error frame is never longer than its request.
                if let Some(code) = error.code().filter(|_| frame.len() >= ERROR_BYTES) {
                    wire::write_error(out, wire::frame_id(frame), code);
                }
                return;
            }
        };
        let mut reply = ReplyWriter::new(out, request.id);
        for check in request.checks() {
            match check.and_then(|check| self.decide(&check)) {
                Ok(decision) => reply.decision(&decision, None),
                Err(status) => reply.status(status),
            }
        }
        reply.finish();
    }

    /// Decides one check. `rateguard` counts only single requests per key: it has no peek, debit,
    /// refund or cost.
    fn decide(&self, check: &DecodedCheck<'_>) -> Result<limiter::Decision<'_>, Status> {
        let request = &check.request;
        request.validate()?;
        if request.op != Op::Check || cost(request) != 1 {
            return Err(Status::UnsupportedOp);
        }
        let retry_after = match self.guard.check(&key_text(request.key)) {
            rateguard::Decision::Allow => None,
            rateguard::Decision::Deny { retry_after } => {
                Some(u64::try_from(retry_after.as_nanos()).unwrap_or(u64::MAX))
            }
        };
        Ok(limiter::Decision::new(self.verdict(retry_after), self.freshness()))
    }

    /// `rateguard` reports only the decision and the retry time. Capacity, remainder and reset time
    /// are encoded as all ones, which means no value.
    fn verdict(&self, retry_after_ns: Option<u64>) -> Verdict<'_> {
        let allowed = retry_after_ns.is_none();
        let reason = if allowed { Reason::Ok } else { Reason::Limit };
        let mut verdict = Verdict::uncounted(&self.name, reason);
        verdict.reset_after = Wait::NEVER;
        verdict.retry_after = Wait::from_ns(retry_after_ns.unwrap_or(0));
        verdict
    }

    fn freshness(&self) -> Freshness {
        if self.members == 1 {
            Freshness::Alone
        } else if self.guard.cluster_size() < self.members {
            Freshness::Split
        } else {
            Freshness::Synced
        }
    }
}

/// Returns the cost in the default unit. Other units are free, as under an rlnode limit that does
/// not count them.
fn cost(request: &Request<'_>) -> u64 {
    let is_counted = |unit: &[u8]| unit.is_empty() || unit == DEFAULT_UNIT.as_bytes();
    request.costs.iter().find(|(unit, _)| is_counted(unit)).map_or(1, |(_, amount)| *amount)
}

/// Converts a key to the string that `rateguard` needs, mapping each byte to the character with
/// that code. ASCII stays unchanged, and distinct keys stay distinct.
fn key_text(key: &[u8]) -> Cow<'_, str> {
    match std::str::from_utf8(key) {
        Ok(text) if text.is_ascii() => Cow::Borrowed(text),
        _ => Cow::Owned(key.iter().copied().map(char::from).collect()),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use rateguard::Limit;
    use wire::{ErrorCode, RequestWriter, ServerFrame, decode_reply};

    use super::*;

    const BURST: u32 = 40;

    /// A single node whose limit does not refill during a test.
    fn answerer() -> Answerer {
        let limit = Limit::per_hour(1).burst(BURST);
        let guard = Guard::builder().bind("127.0.0.1:0").default_limit(limit).spawn().unwrap();
        Answerer::new(guard, "test".into(), 1)
    }

    fn frame_of(requests: &[Request<'_>]) -> Vec<u8> {
        let mut frame = Vec::new();
        let mut writer = RequestWriter::new(&mut frame, 42);
        for request in requests {
            writer.check(request, None).unwrap();
        }
        writer.finish();
        frame
    }

    /// Whether each check was allowed, or its status.
    fn answers(answerer: &Answerer, frame: &[u8]) -> Vec<Result<bool, Status>> {
        let mut out = Vec::new();
        answerer.answer(frame, &mut out);
        let ServerFrame::Reply(reply) = decode_reply(&out).unwrap() else {
            panic!("no reply: {out:?}");
        };
        assert_eq!(reply.id, 42);
        reply.answers().map(|answer| answer.map(|answer| answer.allowed)).collect()
    }

    #[tokio::test]
    async fn a_frame_of_64_checks_gets_64_answers_of_which_the_burst_is_allowed() {
        let answerer = answerer();
        let frame = frame_of(&vec![Request::check(b"GET /", b"alice"); 64]);
        let allowed = answers(&answerer, &frame);
        let expected: Vec<_> = (0..64).map(|index| Ok(index < BURST)).collect();
        assert_eq!(allowed, expected);
    }

    #[tokio::test]
    async fn an_answer_says_what_the_node_knows_and_no_more() {
        let answerer = answerer();
        let mut out = Vec::new();
        answerer.answer(&frame_of(&vec![Request::check(b"", b"k"); 41]), &mut out);
        let Ok(ServerFrame::Reply(reply)) = decode_reply(&out) else { panic!("no reply") };
        let answers: Vec<_> = reply.answers().map(Result::unwrap).collect();
        let (first, last) = (&answers[0], &answers[40]);
        assert_eq!((first.reason, first.retry_after), (Some(Reason::Ok), Wait::ZERO));
        assert_eq!((last.allowed, last.reason), (false, Some(Reason::Limit)));
        assert!(last.retry_after > Wait::ZERO && last.retry_after != Wait::NEVER);
        assert_eq!((last.limit_name, last.limit, last.remaining), ("test", None, None));
        assert_eq!(last.freshness, Some(Freshness::Alone));
    }

    #[tokio::test]
    async fn what_rateguard_cannot_do_is_refused_for_that_check_alone() {
        let check = Request::check(b"", b"k");
        let frame = frame_of(&[
            check.clone().with_op(Op::Peek),
            check.clone().with_op(Op::Debit),
            check.clone().with_op(Op::Refund),
            check.clone().with_cost(2),
            check.clone().with_cost(0),
            check.clone().with_unit_cost(b"", 3),
            check.clone().with_cost(1),
            check.with_unit_cost(b"bytes", 5),
        ]);
        let unsupported = Err(Status::UnsupportedOp);
        let mut expected = vec![unsupported; 6];
        expected.extend([Ok(true); 2]);
        assert_eq!(answers(&answerer(), &frame), expected);
    }

    #[tokio::test]
    async fn a_check_that_breaks_a_bound_gets_the_status_that_rlnode_gives_it() {
        let long = [b'k'; limiter::internals::KEY_BYTES_MAX + 1];
        let mut frame = frame_of(&[Request::check(b"", b"kk"), Request::check(b"", b"k")]);
        // Set the first record's key length to 0. The decoder skips the remaining bytes.
        frame[wire::HEADER_BYTES + 10] = 0;
        assert_eq!(answers(&answerer(), &frame), [Err(Status::KeyEmpty), Ok(true)]);
        assert_eq!(
            Request::check(b"", &long).validate().map_err(Status::from),
            Err(Status::KeyTooLong)
        );
    }

    #[tokio::test]
    async fn bad_frames_decide_nothing_and_are_dropped_or_told_so() {
        let answerer = answerer();
        let good = frame_of(&vec![Request::check(b"", b"k"); 2]);
        let with = |at: usize, byte: u8| {
            let mut frame = good.clone();
            frame[at] = byte;
            frame
        };
        let dropped = [vec![], b"RL".to_vec(), with(0, b'x'), with(3, 2), good[..23].to_vec()];
        for frame in dropped {
            let mut out = Vec::new();
            answerer.answer(&frame, &mut out);
            assert_eq!(out, [], "{frame:?}");
        }
        for (frame, code) in [
            (with(2, 9), ErrorCode::Version),
            (with(4, 21), ErrorCode::Malformed),
            (with(16, 1), ErrorCode::UnknownFlags),
            (with(18, 0), ErrorCode::Malformed),
            (with(19, 2), ErrorCode::TooManyChecks),
            (with(20, 200), ErrorCode::Malformed),
        ] {
            let mut out = Vec::new();
            answerer.answer(&frame, &mut out);
            let told =
                matches!(decode_reply(&out), Ok(ServerFrame::Error { code: c, .. }) if c == code);
            assert!(told, "{code:?} for {frame:?}: {out:?}");
        }
        let spent = answers(&answerer, &frame_of(&vec![Request::check(b"", b"k"); 64]));
        let allowed = spent.iter().filter(|answer| **answer == Ok(true)).count();
        assert_eq!(allowed, BURST as usize, "a bad frame spent something");
    }

    #[test]
    fn no_two_keys_become_one() {
        let keys: [&[u8]; 6] = [b"alice", b"\xe9", "é".as_bytes(), b"\xff", "ÿ".as_bytes(), b"e"];
        let texts: HashSet<_> = keys.into_iter().map(key_text).collect();
        assert_eq!(texts.len(), keys.len());
        assert_eq!(key_text(b"api:tenant-42"), "api:tenant-42");
    }
}
