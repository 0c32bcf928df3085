//! The bytes of the peer frames, which a node of the latest release must understand.
//! [`crate::recordings`] plays such a node.

pub(crate) mod reader;

use wire::peer::{PeerDecoded, PeerFrame, decode_peer, write_refused};

use crate::promise::{Promises, text};

const LOSS: &str =
    "fleets that are updated one node after another: their nodes refuse each other, or count apart";

/// The vectors are those of the tests of the codec, which read and write each of them.
#[test]
fn frames_of_nodes_are_as_they_were() {
    let mut promises = Promises::new(LOSS);
    for line in text("peers/vectors.txt").lines() {
        let (name, expected) = line.split_once(' ').expect("a name, a length and a hash");
        let frame = written(&format!("../../crates/wire/tests/peer/vectors/{name}"));
        let found = format!("{} {:016x}", frame.len(), fnv(&frame));
        let other = (found != expected).then(|| "its bytes are others".to_owned());
        let unread = decode_peer(&frame).err().map(|error| format!("{error:?}"));
        let faults: Vec<_> = other.into_iter().chain(unread).collect();
        promises.check(&format!("the frame `{name}`"), &faults);
    }
    promises.assert_kept();
}

#[test]
fn a_refusal_names_its_sender_as_it_did() {
    let _promise = Promises::new(LOSS);
    let frame = written("peers/refused_named.hex");
    let Ok(PeerDecoded::Frame(PeerFrame::Refused(read))) = decode_peer(&frame) else {
        panic!("the frame is not read as a refusal");
    };
    let mut rewritten = Vec::new();
    write_refused(&mut rewritten, read.refusal, &read.text, read.node.as_deref());
    assert_eq!(rewritten, frame);
}

/// The bytes of a frame that is written down: hexadecimal, `#` begins a comment.
fn written(file: &str) -> Vec<u8> {
    let text = text(file);
    let lines = text.lines().map(|line| line.split('#').next().unwrap_or(""));
    let digits = lines.flat_map(str::split_whitespace);
    digits.map(|byte| u8::from_str_radix(byte, 16).expect("two digits")).collect()
}

/// FNV-1a of 64 bits, which names bytes in a few lines.
fn fnv(bytes: &[u8]) -> u64 {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, step)
}
