//! Tests the codec against frames that are written out byte by byte.

use proptest::prelude::*;

use super::writer::push_varint;
use super::*;

const HEALTH_CHECK: &[u8] = b"\x01\0\0\0\x01\0\0\x12supported-versions\x08\x032.0\
    \x0emax-frame-size\x03\xfc\xf0\x06\x0ccapabilities\x08\0\x0bhealthcheck\x11";

fn framed(frame: &[u8]) -> Vec<u8> {
    [&u32::try_from(frame.len()).unwrap().to_be_bytes(), frame].concat()
}

fn health_check_with(old: &[u8], new: &[u8]) -> Vec<u8> {
    let at = HEALTH_CHECK.windows(old.len()).position(|it| it == old).unwrap();
    framed(&[&HEALTH_CHECK[..at], new, &HEALTH_CHECK[at + old.len()..]].concat())
}

#[test]
fn a_frame_is_decoded_once_it_is_complete() {
    let bytes = framed(HEALTH_CHECK);
    assert!((0..bytes.len()).all(|end| matches!(decode(&bytes[..end]), Ok(None))));
    let (frame, length) = decode(&bytes).unwrap().unwrap();
    assert!(matches!(frame, SpopFrame::Hello { frame_bytes_max: 16_380, is_health_check: true }));
    assert_eq!(length, bytes.len());
}

#[test]
fn refuses_what_it_cannot_serve() {
    let too_long = u32::try_from(FRAME_BYTES_MAX + 1).unwrap().to_be_bytes().to_vec();
    for (bytes, error) in [
        (too_long, SpopError::TooLong),
        (b"POST / HTTP/1.1".to_vec(), SpopError::TooLong),
        (framed(b""), SpopError::Invalid),
        (framed(&[&b"\x03\0\0\0\x01"[..], &[0xff; 11]].concat()), SpopError::Invalid),
        (framed(b"\x03\0\0\0\0\x01\x01"), SpopError::Fragment),
        (health_check_with(b"2.0", b"1.0"), SpopError::Version),
        (health_check_with(b"\xfc\xf0\x06", b"\xf0\x01"), SpopError::FrameSize),
    ] {
        assert_eq!(decode(&bytes).unwrap_err(), error, "{bytes:?}");
    }
}

#[test]
fn yields_the_arguments_of_all_messages_until_an_error() {
    let bytes = framed(
        b"\x03\0\0\0\x01\x07\x01\x01a\x02\x01k\x08\x01\xff\x01n\0\x01b\0\
          \x01c\x03\x02ip\x06\xc0\0\x02\x07\x04cost\x04\x05\x01x\x08\x09cut",
    );
    let Ok(Some((SpopFrame::Notify(id, arguments), _))) = decode(&bytes) else { panic!() };
    assert_eq!(id, NotifyId { stream: 7, frame: 1 });
    let expected = [
        Ok((&b"k"[..], SpopValue::Bytes(b"\xff"))),
        Ok((b"n", SpopValue::Null)),
        Ok((b"ip", SpopValue::Ip([192, 0, 2, 7].into()))),
        Ok((b"cost", SpopValue::Signed(5))),
        Err(SpopError::Invalid),
    ];
    assert_eq!(arguments.collect::<Vec<_>>(), expected);
}

#[test]
fn an_ack_sets_variables_of_the_transaction() {
    let mut out = Vec::new();
    let mut ack = AckWriter::new(&mut out, NotifyId { stream: 240, frame: 1 });
    ack.set_text("a", "b");
    ack.set_number("n", 2_288);
    drop(ack);
    let expected =
        b"\x67\0\0\0\x01\xf0\0\x01\x01\x03\x02\x01a\x08\x01b\x01\x03\x02\x01n\x04\xf0\x80\0";
    assert_eq!(out, framed(expected));
}

#[test]
fn no_header_line_hides_behind_an_empty_name() {
    let lines = decode_header_lines(b"\x01a\x01b\0\0\x01c\0\0\0").unwrap();
    assert_eq!(lines, [(&b"a"[..], &b"b"[..]), (b"c", b"")]);
    assert_eq!(decode_header_lines(b"\x01a\x02b"), None);
}

proptest! {
    #[test]
    fn a_number_survives_a_round_trip(bits: u64, shift in 0..u64::BITS) {
        for number in [bits >> shift, u64::MAX >> shift] {
            let mut bytes = Vec::new();
            push_varint(&mut bytes, number);
            let mut reader = ByteReader::new(&bytes);
            prop_assert_eq!((read_varint(&mut reader), reader.len()), (Some(number), 0));
        }
    }
}
