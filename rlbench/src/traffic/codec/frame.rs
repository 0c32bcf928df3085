//! The local frame protocol, encoded by `rlnode-wire`.

use limiter::{Freshness, Reason, Request};
use load_test::keys::Keys;
use wire::{FrameError, RequestWriter, ServerFrame, decode_reply, frame_length};

use super::{ENDPOINT, ReplyCounts};

pub(super) fn encode(out: &mut Vec<u8>, id: u64, keys: &mut Keys, checks: usize, is_padded: bool) {
    let mut frame = RequestWriter::new(out, id);
    for _ in 0..checks {
        let (key, address) = keys.next_caller();
        let mut request = Request::check(ENDPOINT.as_bytes(), &key);
        if let Some(address) = &address {
            request = request.with_attribute(b"ip", address.as_bytes());
        }
        let written = frame.check(&request, None);
        debug_assert!(written.is_ok(), "the command line bounds the checks of a frame");
    }
    let frame = if is_padded { frame.pad_for_reply() } else { frame };
    frame.finish();
}

pub(super) fn read(bytes: &[u8], checks: usize) -> Result<Option<ReplyCounts>, FrameError> {
    let length = match frame_length(bytes)? {
        Some(length) if length <= bytes.len() => length,
        _ => return Ok(None),
    };
    let mut answered = ReplyCounts { bytes: length, ..ReplyCounts::default() };
    match decode_reply(&bytes[..length])? {
        ServerFrame::Reply(reply) => {
            answered.id = Some(reply.id);
            for answer in reply.answers() {
                let Ok(answer) = answer else {
                    answered.failed += 1;
                    continue;
                };
                answered.allowed += u64::from(answer.allowed);
                answered.denied += u64::from(!answer.allowed);
                answered.share += u64::from(answer.reason == Some(Reason::Share));
                let is_whole =
                    matches!(answer.freshness, Some(Freshness::Synced | Freshness::Stale) | None);
                answered.apart += u64::from(!is_whole);
            }
        }
        ServerFrame::Error { id, .. } => {
            answered.id = Some(id);
            answered.failed = checks as u64;
        }
    }
    Ok(Some(answered))
}

pub(super) fn read_echo(bytes: &[u8], checks: usize) -> Result<Option<ReplyCounts>, FrameError> {
    let length = frame_length(bytes)?.filter(|length| *length <= bytes.len());
    let (id, allowed) = (Some(wire::frame_id(bytes)), checks as u64);
    Ok(length.map(|bytes| ReplyCounts { bytes, id, allowed, ..ReplyCounts::default() }))
}

#[cfg(test)]
mod tests {
    use load_test::keys::key_text;
    use wire::{ErrorCode, ReplyWriter, RequestFrame, Status, write_error};

    use super::*;

    #[test]
    fn a_request_is_a_frame_with_a_check_per_key() {
        let mut out = Vec::new();
        encode(&mut out, 7, &mut Keys::sequence(0, 10), 3, false);
        let frame = RequestFrame::decode(&out).unwrap();
        assert_eq!((frame.id, frame.len()), (7, 3));
        for (number, check) in (0..).zip(frame.checks()) {
            let request = check.unwrap().request;
            assert_eq!(request.key, key_text(number));
            assert_eq!(request.endpoint, ENDPOINT.as_bytes());
        }
        assert!(!frame.covers_reply());
    }

    #[test]
    fn a_padded_request_covers_its_reply() {
        let mut out = Vec::new();
        encode(&mut out, 7, &mut Keys::sequence(0, 10), 1, true);
        assert!(RequestFrame::decode(&out).unwrap().covers_reply());
    }

    #[test]
    fn an_answer_that_is_not_complete_is_waited_for() {
        let mut bytes = Vec::new();
        let mut reply = ReplyWriter::new(&mut bytes, 9);
        reply.status(Status::KeyEmpty);
        reply.finish();
        let whole =
            ReplyCounts { bytes: bytes.len(), id: Some(9), failed: 1, ..ReplyCounts::default() };
        for end in 0..bytes.len() {
            assert_eq!(read(&bytes[..end], 1), Ok(None));
        }
        bytes.push(b'R');
        assert_eq!(read(&bytes, 1), Ok(Some(whole)));
    }

    #[test]
    fn an_error_frame_fails_every_check_of_its_request() {
        let mut bytes = Vec::new();
        write_error(&mut bytes, 4, ErrorCode::Busy);
        let answered = read(&bytes, 16).unwrap().unwrap();
        assert_eq!((answered.id, answered.failed, answered.allowed), (Some(4), 16, 0));
    }

    #[test]
    fn rejects_a_malformed_frame() {
        assert_eq!(read(b"HTTP/1.1 200 OK\r\n", 1), Err(FrameError::Magic));
    }
}
