//! What the HTTP/2 library answers by itself: the calls and the connections that it refuses.

use h2::Reason;

use super::head::{self, HEAD_BYTES, Head};

/// What the library refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Refused {
    /// One call.
    Call(Reason),
    /// The connection, with all of its calls.
    Connection(Reason),
}

/// Follows the frames to one client.
#[derive(Debug, Default)]
pub(super) struct Sent {
    /// The head of a frame, and the payload up to the reason if it has one.
    beginning: Vec<u8>,
    /// Bytes of the frame that are still to come behind that.
    left: usize,
}

impl Sent {
    /// Takes the next `bytes` to the client, and calls `note` for each refusal in them.
    pub(super) fn follow(&mut self, mut bytes: &[u8], mut note: impl FnMut(Refused)) {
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
                let length = Head::parse(&self.beginning).map_or(0, |head| head.length);
                self.left = length.saturating_sub(self.beginning.len() - HEAD_BYTES);
                self.beginning.clear();
            }
        }
    }

    /// How many bytes the beginning lacks.
    fn missing(&self) -> usize {
        let with_reason = |head: Head| {
            HEAD_BYTES
                + match head.kind {
                    head::RST_STREAM => head.length.min(4),
                    head::GOAWAY => head.length.min(8),
                    _ => 0,
                }
        };
        Head::parse(&self.beginning).map_or(HEAD_BYTES, with_reason) - self.beginning.len()
    }
}

/// What the frame refuses that begins like this.
fn refused(beginning: &[u8]) -> Option<Refused> {
    let kind = Head::parse(beginning)?.kind;
    let reason = || Some(Reason::from(u32::from_be_bytes(*beginning.last_chunk()?)));
    match kind {
        // A call that the client cancelled, or that has its answer already, is not refused.
        head::RST_STREAM => reason()
            .filter(|reason| {
                ![Reason::NO_ERROR, Reason::CANCEL, Reason::STREAM_CLOSED].contains(reason)
            })
            .map(Refused::Call),
        head::GOAWAY => {
            reason().filter(|reason| *reason != Reason::NO_ERROR).map(Refused::Connection)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// SETTINGS, an answer, a call refused, one cancelled, PING, and the end of the connection with a text.
    const FRAMES: &[u8] = b"\0\0\x06\x04\0\0\0\0\0\0\x03\0\0\x01\0\
        \0\0\x04\0\x01\0\0\0\x01\x03\x07\x03\x07\
        \0\0\x04\x03\0\0\0\0\x03\0\0\0\x01\
        \0\0\x04\x03\0\0\0\0\x05\0\0\0\x08\
        \0\0\x08\x06\0\0\0\0\0\0\0\0\0\0\0\0\x0b\
        \0\0\x0b\x07\0\0\0\0\0\0\0\0\x05\0\0\0\x0bwhy";

    proptest! {
        #[test]
        fn refusals_are_seen_however_the_frames_are_cut(cuts in prop::collection::vec(1..9_usize, 1..200)) {
            let (mut sent, mut seen, mut rest) = (Sent::default(), Vec::new(), FRAMES);
            for cut in cuts.into_iter().chain([FRAMES.len()]) {
                let (bytes, after) = rest.split_at(cut.min(rest.len()));
                sent.follow(bytes, |refused| seen.push(refused));
                rest = after;
            }
            let want =
                [Refused::Call(Reason::PROTOCOL_ERROR), Refused::Connection(Reason::ENHANCE_YOUR_CALM)];
            prop_assert_eq!(seen, want);
        }
    }
}
