//! Splits received bytes into frames, without doing I/O or decoding them.

use wire::{FRAME_BYTES_MAX, FrameError};

/// One byte more than the longest frame, so that a truncated datagram cannot pass as complete.
const BUFFER_BYTES: usize = FRAME_BYTES_MAX + 1;

/// A connection's receive buffer.
#[derive(Debug)]
pub(crate) struct Inbound {
    buffer: Box<[u8]>,
    /// The unread bytes are `start..end`.
    start: usize,
    end: usize,
    is_stream: bool,
}

impl Inbound {
    pub(crate) fn new(is_stream: bool) -> Self {
        Self { buffer: vec![0; BUFFER_BYTES].into(), start: 0, end: 0, is_stream }
    }

    /// Returns the free part of the buffer. It is not empty once all complete frames are consumed.
    pub(crate) fn space(&mut self) -> &mut [u8] {
        self.buffer.copy_within(self.start..self.end, 0);
        self.end -= self.start;
        self.start = 0;
        &mut self.buffer[self.end..]
    }

    /// Records that `len` bytes were read into [`Self::space`].
    pub(crate) fn handle_received(&mut self, len: usize) {
        self.end = (self.end + len).min(self.buffer.len());
    }

    /// Consumes the next frame if it is complete and `is_skipped`. Returns whether it did.
    pub(crate) fn skip_if(&mut self, is_skipped: impl FnOnce(&[u8]) -> bool) -> bool {
        let start = self.start;
        let skips = self.next_frame().is_ok_and(|frame| frame.is_some_and(is_skipped));
        if !skips {
            self.start = start;
        }
        skips
    }

    /// Returns the next complete frame of a stream, or the whole message on other transports.
    ///
    /// # Errors
    /// Fails on an invalid header, after which the stream is unusable.
    pub(crate) fn next_frame(&mut self) -> Result<Option<&[u8]>, FrameError> {
        let received = &self.buffer[self.start..self.end];
        if received.is_empty() {
            return Ok(None);
        }
        let length = if self.is_stream {
            match wire::frame_length(received)? {
                Some(length) if length <= received.len() => length,
                _ => return Ok(None),
            }
        } else {
            received.len()
        };
        let start = self.start;
        self.start += length;
        Ok(Some(&self.buffer[start..start + length]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use limiter::Request;
    use wire::RequestWriter;

    fn frame(id: u64, key_bytes: usize) -> Vec<u8> {
        let mut bytes = Vec::new();
        let key = vec![b'k'; key_bytes];
        let mut frame = RequestWriter::new(&mut bytes, id);
        frame.check(&Request::check(b"", &key), None).expect("one check fits");
        frame.finish();
        bytes
    }

    fn receive(inbound: &mut Inbound, bytes: &[u8]) {
        inbound.space()[..bytes.len()].copy_from_slice(bytes);
        inbound.handle_received(bytes.len());
    }

    #[test]
    fn stream_gives_the_same_frames_however_it_is_split() {
        let frames = [frame(1, 3), frame(2, 1_000), frame(3, 1)];
        let stream = frames.concat();
        for piece in [1, 7, 19, 20, 21, 500, stream.len()] {
            let mut inbound = Inbound::new(true);
            let mut read = Vec::new();
            for bytes in stream.chunks(piece) {
                receive(&mut inbound, bytes);
                while let Some(frame) = inbound.next_frame().expect("valid frames") {
                    read.push(frame.to_vec());
                }
            }
            assert_eq!(read, frames, "pieces of {piece}");
        }
    }

    #[test]
    fn stream_buffer_fits_the_longest_frame() {
        let mut longest = frame(7, 9);
        let length = u32::try_from(FRAME_BYTES_MAX).expect("a length of 16 bits");
        longest[4..8].copy_from_slice(&length.to_le_bytes());
        longest.resize(FRAME_BYTES_MAX, 0);
        let mut inbound = Inbound::new(true);
        receive(&mut inbound, &frame(6, 9));
        assert!(inbound.next_frame().expect("a valid frame").is_some());
        for bytes in longest.chunks(1_000) {
            assert_eq!(inbound.next_frame(), Ok(None));
            receive(&mut inbound, bytes);
        }
        assert_eq!(inbound.next_frame(), Ok(Some(&longest[..])));
    }

    #[test]
    fn garbage_ends_a_stream() {
        let mut inbound = Inbound::new(true);
        receive(&mut inbound, &[b'x'; 20]);
        assert_eq!(inbound.next_frame(), Err(FrameError::Magic));
    }

    #[test]
    fn datagram_is_one_frame_whatever_it_says_and_an_empty_one_is_none() {
        let mut inbound = Inbound::new(false);
        for bytes in [&b"x"[..], &[0; 100], &[1; BUFFER_BYTES]] {
            receive(&mut inbound, bytes);
            assert_eq!(inbound.next_frame(), Ok(Some(bytes)));
            assert_eq!(inbound.next_frame(), Ok(None));
        }
        receive(&mut inbound, b"");
        assert_eq!(inbound.next_frame(), Ok(None));
    }
}
