//! Generates broken, mistaken and malicious messages for each listener. The node answers some kinds
//! with an error, and closes the connection on others.

use rng::Rng;

use super::listener::AbusedListener;
use crate::traffic::codec::grpc;
use crate::traffic::codec::resp::write_command;

/// Messages generated per listener. The sender cycles through them.
const MESSAGES: usize = 64;
const NOISE_BYTES: usize = 96;

/// A frame header with a valid magic and version.
fn header(length: u32, count: u16) -> Vec<u8> {
    let mut bytes = b"RL\x01\x01".to_vec();
    bytes.extend_from_slice(&length.to_le_bytes());
    bytes.extend_from_slice(&7_u64.to_le_bytes());
    bytes.extend_from_slice(&[0, 0]);
    bytes.extend_from_slice(&count.to_le_bytes());
    bytes
}

/// Returns the garbage for a listener. `seed` determines the random bytes.
pub(super) fn messages(listener: AbusedListener, seed: u64) -> Vec<Vec<u8>> {
    let mut rng = Rng::new(seed);
    let mut noise =
        || -> Vec<u8> { (0..NOISE_BYTES).map(|_| rng.next_u64().to_be_bytes()[0]).collect() };
    (0..MESSAGES).map(|number| message(listener, number, noise())).collect()
}

fn message(listener: AbusedListener, number: usize, noise: Vec<u8>) -> Vec<u8> {
    match listener {
        AbusedListener::Udp | AbusedListener::Stream | AbusedListener::Seqpacket => {
            frame(number, noise)
        }
        AbusedListener::Http => http(number, noise),
        AbusedListener::Redis => redis(number, noise),
        AbusedListener::Envoy => envoy(number, noise),
    }
}

fn frame(number: usize, noise: Vec<u8>) -> Vec<u8> {
    match number % 4 {
        0 => noise,
        // A valid header with malformed records.
        1 => [header(20 + 96, 3), noise].concat(),
        // A check without a key.
        2 => [header(20 + 14, 1), vec![14, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]].concat(),
        // An impossible length.
        _ => header(u32::MAX, 1),
    }
}

fn http(number: usize, noise: Vec<u8>) -> Vec<u8> {
    let post = |body: &[u8]| {
        let head =
            format!("POST /v1/check HTTP/1.1\r\nHost: x\r\nContent-Length: {}\r\n\r\n", body.len());
        [head.as_bytes(), body].concat()
    };
    match number % 4 {
        0 => noise,
        1 => post(br#"{"endpoint":"GET /","key":"#),
        2 => post(br#"{"key":"alice","colour":"red"}"#),
        _ => b"GET /nowhere HTTP/1.1\r\nHost: x\r\n\r\n".to_vec(),
    }
}

fn redis(number: usize, noise: Vec<u8>) -> Vec<u8> {
    let mut out = Vec::new();
    match number % 4 {
        0 => out = [noise, b"\r\n".to_vec()].concat(),
        1 => write_command(&mut out, &[b"FLUSHALL"]),
        2 => write_command(&mut out, &[b"CL.THROTTLE", b"alice", b"many", b"1", b"-60"]),
        _ => out.extend_from_slice(b"*99999999\r\n$-7\r\n"),
    }
    out
}

fn envoy(number: usize, noise: Vec<u8>) -> Vec<u8> {
    const UNKNOWN_FRAME: u8 = 0xfe;
    let mut out = Vec::new();
    match number % 4 {
        0 => out = noise,
        // A call with a malformed message.
        1 => {
            out.extend_from_slice(grpc::PREFACE);
            grpc::call(&mut out, 1, &noise);
        }
        // A frame of an unknown type.
        2 => {
            out.extend_from_slice(grpc::PREFACE);
            grpc::frame(&mut out, UNKNOWN_FRAME, 0xff, 0, &noise);
        }
        _ => out.extend_from_slice(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n"),
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn garbage_is_varied_and_seeded_for_every_listener() {
        for listener in AbusedListener::ALL {
            let made = messages(listener, 7);
            assert_eq!(made.len(), MESSAGES);
            assert_eq!(made, messages(listener, 7));
            assert_ne!(made, messages(listener, 8));
            let mut first_bytes: Vec<_> = made[..4].to_vec();
            first_bytes.sort_unstable();
            first_bytes.dedup();
            assert_eq!(first_bytes.len(), 4, "{listener}");
            assert!(made.iter().all(|message| !message.is_empty()));
        }
    }

    #[test]
    fn no_garbage_frame_is_a_valid_request() {
        for message in messages(AbusedListener::Udp, 1) {
            let is_sound = wire::RequestFrame::decode(&message).is_ok_and(|frame| {
                frame.checks().all(|check| check.is_ok_and(|it| !it.request.key.is_empty()))
            });
            assert!(!is_sound, "{message:?}");
        }
    }
}
