//! Scans outgoing frames for the calls and connections that `h2` refuses on its own.

use h2::Reason;

use super::head::{self, HEAD_BYTES, Http2Header};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Http2Refusal {
    /// One call.
    Call(Reason),
    /// The connection, with all of its calls.
    Connection(Reason),
}

/// An incremental parser for the frames sent to one client.
#[derive(Debug, Default)]
pub(super) struct OutboundFrames {
    /// The header of the current frame, and its payload through the error code, if it has one.
    beginning: Vec<u8>,
    /// The bytes of the current frame that remain to be skipped.
    left: usize,
}

impl OutboundFrames {
    /// Consumes the next outgoing `bytes`, and calls `note` for each refusal in them.
    pub(super) fn feed(&mut self, mut bytes: &[u8], mut note: impl FnMut(Http2Refusal)) {
        while !bytes.is_empty() {
            let wanted = if self.left > 0 { self.left } else { self.missing() };
            let (taken, rest) = bytes.split_at(wanted.min(bytes.len()));
            bytes = rest;
            if self.left > 0 {
                self.left -= taken.len();
                continue;
            }
            self.beginning.extend_from_slice(taken);
            if self.missing() == 0 {
                refused(&self.beginning).into_iter().for_each(&mut note);
                let length =
                    Http2Header::parse(&self.beginning).expect("the header is complete").length;
                self.left = length.saturating_sub(self.beginning.len() - HEAD_BYTES);
                self.beginning.clear();
            }
        }
    }

    /// The number of bytes that `beginning` still needs.
    fn missing(&self) -> usize {
        let with_reason = |head: Http2Header| {
            HEAD_BYTES
                + match head.kind {
                    head::RST_STREAM => head.length.min(4),
                    head::GOAWAY => head.length.min(8),
                    _ => 0,
                }
        };
        Http2Header::parse(&self.beginning).map_or(HEAD_BYTES, with_reason) - self.beginning.len()
    }
}

/// The refusal in the frame that starts with `beginning`, if any.
fn refused(beginning: &[u8]) -> Option<Http2Refusal> {
    let kind = Http2Header::parse(beginning)?.kind;
    let reason = || Some(Reason::from(u32::from_be_bytes(*beginning.last_chunk()?)));
    match kind {
        // Resetting a cancelled or already answered call is not a refusal.
        head::RST_STREAM => reason()
            .filter(|reason| {
                ![Reason::NO_ERROR, Reason::CANCEL, Reason::STREAM_CLOSED].contains(reason)
            })
            .map(Http2Refusal::Call),
        head::GOAWAY => {
            reason().filter(|reason| *reason != Reason::NO_ERROR).map(Http2Refusal::Connection)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// SETTINGS, a response, a refused call, a cancelled call, PING, and GOAWAY with debug data.
    const FRAMES: &[u8] = b"\0\0\x06\x04\0\0\0\0\0\0\x03\0\0\x01\0\
        \0\0\x04\0\x01\0\0\0\x01\x03\x07\x03\x07\
        \0\0\x04\x03\0\0\0\0\x03\0\0\0\x01\
        \0\0\x04\x03\0\0\0\0\x05\0\0\0\x08\
        \0\0\x08\x06\0\0\0\0\0\0\0\0\0\0\0\0\x0b\
        \0\0\x0b\x07\0\0\0\0\0\0\0\0\x05\0\0\0\x0bwhy";

    proptest! {
        #[test]
        fn refusals_are_found_across_writes(sizes in prop::collection::vec(1..9_usize, 1..200)) {
            let (mut sent, mut seen, mut rest) = (OutboundFrames::default(), Vec::new(), FRAMES);
            for size in sizes.into_iter().chain([FRAMES.len()]) {
                let (bytes, after) = rest.split_at(size.min(rest.len()));
                sent.feed(bytes, |refused| seen.push(refused));
                rest = after;
            }
            let want = [
                Http2Refusal::Call(Reason::PROTOCOL_ERROR),
                Http2Refusal::Connection(Reason::ENHANCE_YOUR_CALM),
            ];
            prop_assert_eq!(seen, want);
        }
    }
}
