//! The wait trailer and the notice.

use limiter::Request;
use wire::{
    FRAME_BYTES_MAX, FrameError, NeededWait, RequestFrame, RequestWriter, WriteError,
    decode_notice, decode_reply, frame_length, write_notice,
};

use crate::vectors::bytes;

fn frame(wait: Option<NeededWait>, key: &[u8], is_padded: bool) -> Vec<u8> {
    let mut out = Vec::new();
    let mut writer = RequestWriter::new(&mut out, 7);
    writer.want_wait(wait);
    writer.check(&Request::check(b"GET /", key), None).expect("one check fits");
    if is_padded { writer.pad_for_reply() } else { writer }.finish();
    out
}

fn needed_wait(frame: &[u8]) -> Option<NeededWait> {
    RequestFrame::decode(frame).expect("a valid frame").needed_wait()
}

#[test]
fn the_trailer_round_trips_with_and_without_padding() {
    let vector = bytes(include_str!("vectors/request_wait.hex"));
    assert_eq!(frame(Some(NeededWait::Announced), b"alice", false), vector);
    for wait in [None, Some(NeededWait::AtMost(0)), Some(NeededWait::Announced)] {
        assert_eq!(needed_wait(&frame(wait, b"alice", false)), wait);
        assert_eq!(needed_wait(&frame(wait, b"alice", true)), wait);
    }
}

#[test]
fn only_a_record_that_fills_its_frame_displaces_the_trailer() {
    let wait = Some(NeededWait::Announced);
    let key = vec![b'k'; FRAME_BYTES_MAX - frame(wait, b"", false).len() + 1];
    assert_eq!(needed_wait(&frame(wait, &key, false)), None);
    assert_eq!(needed_wait(&frame(wait, &key[1..], false)), wait);
    let mut out = Vec::new();
    let mut writer = RequestWriter::new(&mut out, 7);
    writer.want_wait(wait);
    writer.check(&Request::check(b"GET /", &key[15..]), None).unwrap();
    assert_eq!(writer.check(&Request::check(b"", b"k"), None), Err(WriteError::Full));
}

#[test]
fn a_notice_has_the_bytes_of_its_vector_and_is_neither_request_nor_reply() {
    let (vector, mut written) = (bytes(include_str!("vectors/notice.hex")), Vec::new());
    write_notice(&mut written, 7, 650_000);
    assert_eq!(written, vector);
    assert_eq!((decode_notice(&vector), frame_length(&vector)), (Some(650_000), Ok(Some(24))));
    assert_eq!(RequestFrame::decode(&vector).err(), Some(FrameError::Kind(4)));
    assert_eq!(decode_reply(&vector).err(), Some(FrameError::Kind(4)));
    for at in [0, 2, 3, 4, 16] {
        let mut broken = vector.clone();
        broken[at] ^= 1;
        assert_eq!(decode_notice(&broken), None, "byte {at}");
    }
}
