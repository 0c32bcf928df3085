//! Every decodable reply frame survives a round trip, except that its details may be truncated.
#![no_main]

use limiter::{Decision, Reserved, Verdict};
use rlnode_fuzz::fuzz_target;
use wire::frame::{FORWARDED_REPLY_BYTES_MAX, GatewayReply};
use wire::{
    DecodedAnswer, DecodedDetail, FRAME_BYTES_MAX, LIMIT_NAME_BYTES_MAX, ReplyFrame, ReplyWriter,
    ServerFrame, Status, decode_reply, frame_length, write_error,
};

fuzz_target!(|bytes: &[u8]| {
    if wire::decode_session(bytes).is_some() {
        assert_eq!(frame_length(bytes), Ok(Some(bytes.len())));
    }
    if let Ok(Some(token)) = wire::decode_hello(bytes) {
        let mut written = Vec::new();
        wire::write_hello(&mut written, 0, token);
        assert_eq!(wire::decode_hello(&written), Ok(Some(token)));
    }
    match decode_reply(bytes) {
        Ok(ServerFrame::Reply(reply)) => check_reply(bytes, &reply),
        Ok(ServerFrame::Error { id, code, .. }) => {
            let mut written = Vec::new();
            write_error(&mut written, id, code);
            let again = decode_reply(&written).expect("the encoded frame decodes");
            let ServerFrame::Error { id: id_again, code: code_again, .. } = again else {
                panic!("an error became {again:?}")
            };
            assert_eq!((id_again, code_again), (id, code));
        }
        Err(_) => {}
    }
});

fn check_reply(bytes: &[u8], reply: &ReplyFrame<'_>) {
    assert_eq!(frame_length(bytes), Ok(Some(bytes.len())));
    let answers: Vec<Result<DecodedAnswer<'_>, Status>> = reply.answers().collect();
    assert_eq!(answers.len(), reply.len());
    if bytes.len() <= FORWARDED_REPLY_BYTES_MAX {
        answers.iter().flatten().filter_map(DecodedAnswer::forwarded).for_each(check_forwarded);
    }
    let decided: Option<Vec<_>> = answers.iter().map(decision_of).collect();
    let Some(decided) = decided else {
        return;
    };

    let mut written = Vec::new();
    let reserves = answers.iter().flatten().filter_map(DecodedAnswer::reservation).count();
    let mut writer = ReplyWriter::bounded(&mut written, reply.id, answers.len(), FRAME_BYTES_MAX)
        .with_extra_bytes(reserves * wire::RESERVATION_BYTES_MAX);
    for (answer, decided) in answers.iter().zip(decided) {
        let answer = answer.as_ref().ok();
        let settled = answer.and_then(DecodedAnswer::settled);
        match (decided, settled, answer.and_then(DecodedAnswer::reservation)) {
            (Err(status), ..) => writer.status(status),
            (_, Some(settled), _) => writer.settled(settled),
            (Ok((decision, reset_at_ms)), _, None) => writer.decision(&decision, reset_at_ms),
            (Ok((decision, reset_at_ms)), _, reservation) => {
                writer.reserved(&Reserved::new(decision, reservation), reset_at_ms, None);
            }
        }
    }
    writer.finish();
    assert!(written.len() <= FRAME_BYTES_MAX);
    let Ok(ServerFrame::Reply(again)) = decode_reply(&written) else {
        panic!("the encoded frame does not decode as a reply")
    };
    assert_eq!((again.id, again.len()), (reply.id, reply.len()));
    for (answer, again) in answers.iter().zip(again.answers()) {
        match (answer, &again) {
            (Ok(answer), Ok(again)) => assert_same(answer, again),
            (Err(status), Err(again)) => assert_eq!(status, again),
            _ => panic!("{answer:?} became {again:?}"),
        }
    }
}

fn check_forwarded(answer: GatewayReply<'_>) {
    if answer.limit_name.len() > LIMIT_NAME_BYTES_MAX {
        return;
    }
    let mut written = Vec::new();
    let mut writer = ReplyWriter::new(&mut written, 1);
    writer.forwarded(&answer);
    writer.finish();
    let Ok(ServerFrame::Reply(again)) = decode_reply(&written) else {
        panic!("the encoded frame does not decode as a reply")
    };
    assert_eq!(again.answers().flatten().find_map(|it| it.forwarded()), Some(answer));
}

fn assert_same(answer: &DecodedAnswer<'_>, again: &DecodedAnswer<'_>) {
    assert_eq!(answer.settled(), again.settled());
    if answer.settled().is_some() {
        return;
    }
    assert_eq!(answer.reservation(), again.reservation());
    let head = |a: &DecodedAnswer<'_>| {
        (a.allowed, a.reason, a.freshness, a.limit, a.remaining, a.stale_ms)
    };
    let times = |a: &DecodedAnswer<'_>| (a.reset_after, a.reset_at_ms, a.retry_after, a.delay);
    assert_eq!(head(answer), head(again));
    assert_eq!(times(answer), times(again));
    assert_eq!(answer.limit_name, again.limit_name);
    assert!(again.details.len() <= answer.details.len());
    assert_eq!(again.details_cut, again.details.len() < answer.details.len());
    assert!(answer.details.clone().zip(again.details.clone()).all(|(a, b)| a == b));
}

type Decided<'a> = Result<(Decision<'a>, Option<u64>), Status>;

/// Reconstructs the decision behind an answer. Returns `None` if no node of this version could have
/// sent the answer.
fn decision_of<'a>(answer: &Result<DecodedAnswer<'a>, Status>) -> Option<Decided<'a>> {
    let answer = match answer {
        Ok(answer) => answer,
        Err(status) => return Some(Err(*status)),
    };
    let details: Option<Vec<_>> =
        answer.details.clone().map(|detail| verdict_of(&detail)).collect();
    let verdict = verdict_of(&DecodedDetail {
        limit_name: answer.limit_name,
        allowed: answer.allowed,
        reason: answer.reason,
        shadow: false,
        limit: answer.limit,
        remaining: answer.remaining,
        reset_after: answer.reset_after,
        retry_after: answer.retry_after,
        delay: answer.delay,
    });
    let decision = {
        let mut decision = Decision::new(verdict?, answer.freshness?);
        decision.stale_ms = answer.stale_ms;
        decision.details = details?;
        decision
    };
    Some(Ok((decision, answer.reset_at_ms)))
}

fn verdict_of<'a>(detail: &DecodedDetail<'a>) -> Option<Verdict<'a>> {
    (detail.limit_name.len() <= LIMIT_NAME_BYTES_MAX).then_some({
        let mut verdict = Verdict::uncounted(detail.limit_name, detail.reason?);
        verdict.allowed = detail.allowed;
        verdict.shadow = detail.shadow;
        verdict.limit = detail.limit;
        verdict.remaining = detail.remaining;
        verdict.reset_after = detail.reset_after;
        verdict.retry_after = detail.retry_after;
        verdict.delay = detail.delay;
        verdict
    })
}
